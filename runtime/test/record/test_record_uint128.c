/* The 128-bit arithmetic for 32-bit CPUs: known results, and where the compiler has such integers, a
 * comparison with them. */
#define REC_UINT128_PLAIN
#include "record/uint128.h"
#include "tap.h"

static const struct rec_u128 largest = {UINT64_MAX, UINT64_MAX};

static bool is_equal(struct rec_u128 a, struct rec_u128 b)
{
    return a.low == b.low && a.high == b.high;
}

static void check_limits(void)
{
    static const char decimal[] = "340282366920938463463374607431768211455";
    struct rec_u128 value = {0};
    bool fits = true, is_reversed = true;
    for (const char *c = decimal; *c; c++) fits &= rec_u128_push_digit(&value, (unsigned)*c - '0');
    ok(fits && is_equal(value, largest), "2^128 - 1 is read from its digits");
    ok(!rec_u128_push_digit(&value, 0) && is_equal(value, largest), "a 40th digit overflows");
    rec_u128_pop_digit(&value);
    ok(!rec_u128_push_digit(&value, 6), "2^128 overflows in the addition");
    for (size_t i = sizeof decimal - 2; i-- > 0;)
        is_reversed &= rec_u128_pop_digit(&value) == (unsigned)decimal[i] - '0';
    ok(is_reversed && rec_u128_is_zero(value), "division by ten returns the digits");

    ok(rec_u128_multiply(rec_u128(UINT64_MAX), (struct rec_u128){1, 1}, &value) &&
            is_equal(value, largest),
        "(2^64 - 1) * (2^64 + 1) fits");
    ok(!rec_u128_multiply(rec_u128(UINT64_MAX), (struct rec_u128){2, 1}, &value),
        "(2^64 - 1) * (2^64 + 2) overflows");
    value = largest;
    struct rec_u128 remainder = rec_u128_divide(&value, (struct rec_u128){1, UINT64_C(1) << 63});
    ok(is_equal(value, rec_u128(1)) &&
            is_equal(remainder, (struct rec_u128){UINT64_MAX - 1, INT64_MAX}),
        "a divisor may use the highest bit");
}

#ifdef __SIZEOF_INT128__

static struct rec_u128 split(__uint128_t value)
{
    return (struct rec_u128){(uint64_t)value, (uint64_t)(value >> 64)};
}

/* Returns a number of random length. Half of them are next to a power of two. */
static __uint128_t next_operand(void)
{
    static __uint128_t state = 1;
    state = state * ((__uint128_t)0x9e3779b97f4a7c15 << 64 | 0xd1342543de82ef95) + 1;
    unsigned choice = (unsigned)(state >> 64), shift = choice % 128;
    return choice & 128 ? state >> shift : ((__uint128_t)1 << shift) + (choice >> 8) % 3 - 1;
}

static void check_against_compiler(void)
{
    int wrong = 0;
    for (int i = 0; i < 200000; i++) {
        __uint128_t a = next_operand(), b = next_operand(), product;
        struct rec_u128 result;
        bool fits = !__builtin_mul_overflow(a, b, &product);
        wrong += rec_u128_multiply(split(a), split(b), &result) != fits;
        wrong += fits && !is_equal(result, split(product));
        wrong += !is_equal(rec_u128_add(split(a), split(b)), split(a + b));
        wrong += !is_equal(rec_u128_subtract(split(a), split(b)), split(a - b));
        wrong += rec_u128_is_less(split(a), split(b)) != (a < b);
        if (b == 0) continue;
        result = split(a);
        wrong += !is_equal(rec_u128_divide(&result, split(b)), split(a % b));
        wrong += !is_equal(result, split(a / b));
    }
    ok(wrong == 0, "%d results differ from the compiler's", wrong);
}

#endif

int main(void)
{
    check_limits();
#ifdef __SIZEOF_INT128__
    check_against_compiler();
#endif
    return plan_done();
}
