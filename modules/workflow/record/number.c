/* Exact decimal comparison and arithmetic on numbers in text form. */
#include "record/number.h"

#include <stdio.h>
#include <string.h>

#define EXPONENT_MAX 1000000000000 /* Larger exponents saturate in comparisons. */

/* 10^20, which limits a non-terminating quotient to 20 digits. */
static const struct rec_u128 quotient_max = {.low = 0x6bc75e2d63100000, .high = 5};

/* The significant digits of a number's text, and the position of its decimal point. */
struct significand {
    const char *pos, *end;  /* The digits, which may include the point. */
    int64_t point_position; /* Digits before the point, with the exponent applied: -1 for 0.01. */
    bool negative, zero;
};

static int64_t read_exponent(const char *pos, const char *end)
{
    bool is_negative = pos < end && *pos == '-';
    if (pos < end && (*pos == '-' || *pos == '+')) pos++;
    int64_t value = 0;
    for (; pos < end && value < EXPONENT_MAX; pos++) value = value * 10 + (*pos - '0');
    return is_negative ? -value : value;
}

static struct significand parse_significand(struct myco_slice text)
{
    const char *pos = text.data, *end = pos + text.size;
    struct significand parsed = {.negative = pos < end && *pos == '-'};
    if (pos < end && (*pos == '-' || *pos == '+')) pos++;
    while (pos < end && *pos == '0') pos++;
    const char *digits = pos;
    while (pos < end && rec_is_digit(*pos)) pos++;
    parsed.point_position = pos - digits;
    if (pos < end && *pos == '.') {
        pos++;
        if (parsed.point_position == 0) {
            const char *zeros = pos;
            while (pos < end && *pos == '0') pos++;
            parsed.point_position = zeros - pos;
            digits = pos;
        }
        while (pos < end && rec_is_digit(*pos)) pos++;
    }
    parsed.pos = digits;
    parsed.end = pos;
    parsed.zero = digits == pos || (digits + 1 == pos && *digits == '.');
    if (pos < end) parsed.point_position += read_exponent(pos + 1, end);
    return parsed;
}

bool rec_is_number(struct myco_slice text)
{
    const char *pos = text.data, *end = pos + text.size;
    if (pos < end && (*pos == '-' || *pos == '+')) pos++;
    if (pos == end || !rec_is_digit(*pos)) return false;
    while (pos < end && rec_is_digit(*pos)) pos++;
    if (pos < end && *pos == '.') {
        if (++pos == end || !rec_is_digit(*pos)) return false;
        while (pos < end && rec_is_digit(*pos)) pos++;
    }
    if (pos == end) return true;
    if (*pos != 'e' && *pos != 'E') return false;
    pos++;
    if (pos < end && (*pos == '-' || *pos == '+')) pos++;
    if (pos == end) return false;
    while (pos < end && rec_is_digit(*pos)) pos++;
    return pos == end;
}

static char next_digit(struct significand *parsed)
{
    if (parsed->pos < parsed->end && *parsed->pos == '.') parsed->pos++;
    return parsed->pos < parsed->end ? *parsed->pos++ : '0';
}

static int compare_magnitude(struct significand a, struct significand b)
{
    if (a.zero || b.zero) return b.zero - a.zero;
    if (a.point_position != b.point_position) return a.point_position < b.point_position ? -1 : 1;
    while (a.pos < a.end || b.pos < b.end) {
        char left = next_digit(&a), right = next_digit(&b);
        if (left != right) return left < right ? -1 : 1;
    }
    return 0;
}

int rec_number_compare(struct myco_slice a, struct myco_slice b)
{
    struct rec_small_number small_a, small_b;
    int order;
    if (rec_small_read(&small_a, a) && rec_small_read(&small_b, b) &&
        rec_small_number_compare(small_a, small_b, &order))
        return order;
    struct significand left = parse_significand(a), right = parse_significand(b);
    if (left.zero && right.zero) return 0;
    bool left_negative = left.negative && !left.zero,
         right_negative = right.negative && !right.zero;
    if (left_negative != right_negative) return left_negative ? -1 : 1;
    int magnitude_order = compare_magnitude(left, right);
    return left_negative ? -magnitude_order : magnitude_order;
}

static void strip_trailing_zeros(struct rec_number *number, int32_t exponent_max)
{
    if (rec_u128_is_zero(number->digits)) {
        number->exponent = 0;
        return;
    }
    for (struct rec_u128 rest = number->digits;
         number->exponent < exponent_max && rec_u128_pop_digit(&rest) == 0; number->exponent++)
        number->digits = rest;
}

void rec_number_normalize(struct rec_number *number)
{
    strip_trailing_zeros(number, INT32_MAX);
}

bool rec_number_read(struct rec_number *number, struct myco_slice text)
{
    struct significand parsed = parse_significand(text);
    *number = (struct rec_number){.is_negative = parsed.negative};
    int64_t digit_count = 0;
    for (const char *pos = parsed.pos; pos < parsed.end; pos++) {
        if (*pos == '.') continue;
        if (!rec_u128_push_digit(&number->digits, (unsigned)(*pos - '0'))) return false;
        digit_count++;
    }
    int64_t exponent = parsed.point_position - digit_count;
    if (exponent > 1000 || exponent < -1000) return false;
    number->exponent = (int32_t)exponent;
    return true;
}

/* Brings both numbers to the smaller exponent. Returns false on overflow. */
static bool align_exponents(struct rec_number *a, struct rec_number *b)
{
    struct rec_number *higher = a->exponent > b->exponent ? a : b, *lower = higher == a ? b : a;
    if (rec_u128_is_zero(higher->digits)) higher->exponent = lower->exponent;
    while (higher->exponent > lower->exponent) {
        if (!rec_u128_push_digit(&higher->digits, 0)) return false;
        higher->exponent--;
    }
    return true;
}

static const char overflow_message[] = "produces a result that needs more than 38 digits";

static const char *add_numbers(struct rec_number *result, struct rec_number a, struct rec_number b)
{
    if (!align_exponents(&a, &b)) return overflow_message;
    *result = a;
    if (a.is_negative == b.is_negative) {
        result->digits = rec_u128_add(a.digits, b.digits);
        return rec_u128_is_less(result->digits, a.digits) ? overflow_message : NULL;
    }
    bool is_a_larger = !rec_u128_is_less(a.digits, b.digits);
    result->digits =
        is_a_larger ? rec_u128_subtract(a.digits, b.digits) : rec_u128_subtract(b.digits, a.digits);
    result->is_negative = is_a_larger ? a.is_negative : b.is_negative;
    return NULL;
}

static const char *multiply_numbers(
    struct rec_number *result, struct rec_number a, struct rec_number b)
{
    result->is_negative = a.is_negative != b.is_negative;
    result->exponent = a.exponent + b.exponent;
    return rec_u128_multiply(a.digits, b.digits, &result->digits) ? NULL : overflow_message;
}

static const char *divide_numbers(
    struct rec_number *result, struct rec_number a, struct rec_number b)
{
    if (rec_u128_is_zero(b.digits)) return "cannot be divided by zero";
    struct rec_u128 quotient;
    bool is_exact;
    for (;; a.exponent--) {
        quotient = a.digits;
        is_exact = rec_u128_is_zero(rec_u128_divide(&quotient, b.digits));
        if (is_exact || !rec_u128_is_less(quotient, quotient_max)) break;
        if (!rec_u128_push_digit(&a.digits, 0)) break;
    }
    *result = (struct rec_number){.digits = quotient,
        .exponent = a.exponent - b.exponent,
        .is_negative = a.is_negative != b.is_negative};
    while (!is_exact && !rec_u128_is_less(result->digits, quotient_max))
        *result = rec_number_round(*result, -result->exponent - 1);
    strip_trailing_zeros(result, 0);
    return NULL;
}

static const char *modulo_numbers(
    struct rec_number *result, struct rec_number a, struct rec_number b)
{
    if (rec_u128_is_zero(b.digits)) return "cannot be divided by zero";
    if (!align_exponents(&a, &b)) return overflow_message;
    *result = a;
    result->digits = rec_u128_divide(&a.digits, b.digits);
    return NULL;
}

const char *rec_number_calculate(
    struct rec_number *result, char operation, struct rec_number a, struct rec_number b)
{
    switch (operation) {
    case '-': b.is_negative = !b.is_negative; return add_numbers(result, a, b);
    case '*': return multiply_numbers(result, a, b);
    case '/': return divide_numbers(result, a, b);
    case '%': return modulo_numbers(result, a, b);
    default: return add_numbers(result, a, b);
    }
}

struct rec_number rec_number_round(struct rec_number number, int places)
{
    if (-number.exponent <= places) return number;
    unsigned dropped_digit = 0;
    while (-number.exponent > places) {
        dropped_digit = rec_u128_pop_digit(&number.digits);
        number.exponent++;
    }
    number.digits = rec_u128_add(number.digits, rec_u128(dropped_digit >= 5));
    return number;
}

size_t rec_number_write(const struct rec_number *number, char text[REC_NUMBER_TEXT_MAX])
{
    char digits[48];
    int digit_count = 0, exponent = number->exponent;
    struct rec_u128 remaining = number->digits;
    do {
        digits[sizeof digits - (size_t)++digit_count] =
            (char)('0' + rec_u128_pop_digit(&remaining));
    } while (!rec_u128_is_zero(remaining));
    const char *first_digit = digits + sizeof digits - digit_count;
    char *dest = text;
    if (number->is_negative && !rec_u128_is_zero(number->digits)) *dest++ = '-';
    if (exponent > 40 || exponent < -70) {
        memcpy(dest, first_digit, (size_t)digit_count);
        dest += digit_count;
        return (size_t)(dest - text) + (size_t)snprintf(dest, 16, "e%d", exponent);
    }
    int integer_digits = digit_count + exponent;
    if (integer_digits <= 0) *dest++ = '0';
    for (int i = integer_digits < 0 ? integer_digits : 0; i < digit_count || i < integer_digits;
         i++) {
        if (i == integer_digits && exponent < 0) *dest++ = '.';
        *dest++ = i >= 0 && i < digit_count ? first_digit[i] : '0';
    }
    return (size_t)(dest - text);
}
