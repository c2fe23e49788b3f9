/* Unsigned 128-bit integers, which compilers for 32-bit CPUs lack. Addition and subtraction wrap
 * around, so the type can also hold a signed number in two's complement. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

struct rec_u128 {
    uint64_t low, high;
};

static inline struct rec_u128 rec_u128(uint64_t value)
{
    return (struct rec_u128){value, 0};
}

static inline bool rec_u128_is_zero(struct rec_u128 a)
{
    return !(a.low | a.high);
}

static inline bool rec_u128_is_less(struct rec_u128 a, struct rec_u128 b)
{
    return a.high != b.high ? a.high < b.high : a.low < b.low;
}

static inline struct rec_u128 rec_u128_add(struct rec_u128 a, struct rec_u128 b)
{
    uint64_t low = a.low + b.low;
    return (struct rec_u128){low, a.high + b.high + (low < a.low)};
}

static inline struct rec_u128 rec_u128_subtract(struct rec_u128 a, struct rec_u128 b)
{
    return (struct rec_u128){a.low - b.low, a.high - b.high - (a.low < b.low)};
}

/* rec_u128_multiply() returns false on overflow, and *product is then unspecified.
 * rec_u128_divide() replaces *a with the quotient, and returns the remainder. `b` must not be 0. */

#if defined(__SIZEOF_INT128__) && !defined(REC_UINT128_PLAIN)

static inline __uint128_t rec_u128_to_native(struct rec_u128 a)
{
    return (__uint128_t)a.high << 64 | a.low;
}

static inline struct rec_u128 rec_u128_from_native(__uint128_t a)
{
    return (struct rec_u128){(uint64_t)a, (uint64_t)(a >> 64)};
}

static inline bool rec_u128_multiply(struct rec_u128 a, struct rec_u128 b, struct rec_u128 *product)
{
    __uint128_t result;
    bool overflows = __builtin_mul_overflow(rec_u128_to_native(a), rec_u128_to_native(b), &result);
    *product = rec_u128_from_native(result);
    return !overflows;
}

static inline struct rec_u128 rec_u128_divide_wide(struct rec_u128 *a, struct rec_u128 b)
{
    __uint128_t dividend = rec_u128_to_native(*a), divisor = rec_u128_to_native(b);
    *a = rec_u128_from_native(dividend / divisor);
    return rec_u128_from_native(dividend % divisor);
}

#else

static inline struct rec_u128 rec_u128_multiply_words(uint64_t a, uint64_t b)
{
    uint64_t a_low = (uint32_t)a, a_high = a >> 32, b_low = (uint32_t)b, b_high = b >> 32;
    uint64_t first = a_high * b_low + (a_low * b_low >> 32);
    uint64_t second = a_low * b_high + (uint32_t)first;
    return (struct rec_u128){a * b, a_high * b_high + (first >> 32) + (second >> 32)};
}

static inline bool rec_u128_multiply(struct rec_u128 a, struct rec_u128 b, struct rec_u128 *product)
{
    uint64_t cross;
    *product = rec_u128_multiply_words(a.low, b.low);
    return !(a.high && b.high) &&
           !__builtin_mul_overflow(a.high | b.high, a.high ? b.low : a.low, &cross) &&
           !__builtin_add_overflow(product->high, cross, &product->high);
}

/* Long division: the bits of *a move into the remainder, and those of the quotient replace them. */
static inline struct rec_u128 rec_u128_divide_wide(struct rec_u128 *a, struct rec_u128 b)
{
    struct rec_u128 remainder = {0};
    for (int i = 0; i < 128; i++) {
        remainder = rec_u128_add(remainder, remainder);
        remainder.low |= a->high >> 63;
        *a = rec_u128_add(*a, *a);
        if (rec_u128_is_less(remainder, b)) continue;
        remainder = rec_u128_subtract(remainder, b);
        a->low |= 1;
    }
    return remainder;
}

#endif

static inline struct rec_u128 rec_u128_divide(struct rec_u128 *a, struct rec_u128 b)
{
    if (a->high | b.high) return rec_u128_divide_wide(a, b);
    uint64_t remainder = a->low % b.low;
    a->low /= b.low;
    return rec_u128(remainder);
}

/* Appends a decimal digit. Returns false on overflow, and then leaves *a unchanged. */
static inline bool rec_u128_push_digit(struct rec_u128 *a, unsigned digit)
{
    struct rec_u128 tens;
    if (!rec_u128_multiply(*a, rec_u128(10), &tens)) return false;
    struct rec_u128 sum = rec_u128_add(tens, rec_u128(digit));
    if (rec_u128_is_less(sum, tens)) return false;
    *a = sum;
    return true;
}

/* Removes the last decimal digit, and returns it. */
static inline unsigned rec_u128_pop_digit(struct rec_u128 *a)
{
    return (unsigned)rec_u128_divide(a, rec_u128(10)).low;
}
