/* Exact decimal comparison (any length) and arithmetic (up to 38 digits, or else an error) on
 * numbers in text form. So 9007199254740993 differs from …992, and 0.1 + 0.2 is 0.3. */
#pragma once

#include <string.h>

#include "base/buf.h"
#include "platform/bytes.h"
#include "record/uint128.h"

static inline bool rec_is_digit(int byte)
{
    return byte >= '0' && byte <= '9';
}

enum { REC_NUMBER_TEXT_MAX = 96 };

/* Returns whether the text is a number such as 12, -1.50, +007 or 1e9. */
bool rec_is_number(struct myco_slice text);
/* Compares two valid numbers like strcmp(). */
int rec_number_compare(struct myco_slice a, struct myco_slice b);

/* A number of at most 17 characters, in a form that is fast: digits * 10^-decimal_places. */
struct rec_small_number {
    int64_t digits;
    int decimal_places;
};

static inline const char *rec_small_scan_digits(const char *pos, const char *end, int64_t *sum)
{
    for (unsigned digit; pos < end && (digit = (unsigned)(*pos - '0')) <= 9; pos++)
        *sum = *sum * 10 + digit;
    return pos;
}

/* Parses a valid number. Returns false if it is too long or has an exponent. */
static inline bool rec_small_read(struct rec_small_number *small, struct myco_slice text)
{
    const char *pos = text.data, *end = pos + text.size;
    int64_t magnitude = 0;
    if (text.size == 0 || text.size > 17) return false;
    bool is_negative = *pos == '-';
    pos = rec_small_scan_digits(pos + is_negative, end, &magnitude);
    const char *fraction_start = pos < end && *pos == '.' ? pos + 1 : pos;
    pos = rec_small_scan_digits(fraction_start, end, &magnitude);
    *small = (struct rec_small_number){
        is_negative ? -magnitude : magnitude, (int)(pos - fraction_start)};
    return pos == end;
}

/* Parses a number of at most 8 characters, reading 8 bytes. It processes all digits in one word,
 * because a loop over an unpredictable length would cause branch mispredictions. */
static inline bool rec_small_read_short(struct rec_small_number *small, struct myco_slice text)
{
    const uint64_t byte_ones = 0x0101010101010101;
    uint64_t digits, point;
    if (text.size - 1 > 7) return false;
    unsigned pad_bits = 64 - 8 * (unsigned)text.size;
    memcpy(&digits, text.data, 8);
    /* Shifts the last digit into the highest byte, and converts ASCII digits to values. */
    digits = myco_le64(digits) << pad_bits ^ '0' * byte_ones << pad_bits;
    point = digits ^ ('.' ^ '0') * byte_ones;
    point = (point - byte_ones) & ~point & 0x80 * byte_ones;
    small->decimal_places = 0;
    if (point) {
        unsigned bit = (unsigned)__builtin_ctzll(point) - 7;
        uint64_t low_mask = (1ull << bit) - 1;
        small->decimal_places = (int)(56 - bit) / 8;
        digits = (digits & low_mask) << 8 | (digits & ~(low_mask << 8 | 0xff));
    }
    if ((digits | (digits + 0x76 * byte_ones)) & 0x80 * byte_ones) return false;
    digits = digits * 10 + (digits >> 8); /* Combine 2, then 4, then 8 digits. */
    digits = (digits & 0xff000000ff) * (100 + (1000000ull << 32)) +
             (digits >> 16 & 0xff000000ff) * (1 + (10000ull << 32));
    small->digits = (int64_t)(digits >> 32);
    return true;
}

/* Pads the number to `places` decimal places, keeping its value. Returns false on overflow. */
static inline bool rec_small_rescale(struct rec_small_number *small, int places)
{
    static const int64_t powers[] = {1, 10, 100, 1000, 10000, 100000, 1000000};
    int extra_places = places - small->decimal_places;
    if (extra_places <= 0) return true;
    small->decimal_places = places;
    return extra_places < 7 &&
           !__builtin_mul_overflow(small->digits, powers[extra_places], &small->digits);
}

/* Sets `order` to -1, 0 or 1. Returns false if the numbers cannot be brought to the same scale. */
static inline bool rec_small_number_compare(
    struct rec_small_number a, struct rec_small_number b, int *order)
{
    if (!rec_small_rescale(&a, b.decimal_places) || !rec_small_rescale(&b, a.decimal_places))
        return false;
    *order = (a.digits > b.digits) - (a.digits < b.digits);
    return true;
}

/* A decimal number: digits * 10^exponent. */
struct rec_number {
    struct rec_u128 digits;
    int32_t exponent;
    bool is_negative;
};

/* Returns false if the number has more than 38 digits or an extreme exponent. */
bool rec_number_read(struct rec_number *number, struct myco_slice text);
/* Applies one of + - * / %. A quotient that does not terminate gets 20 digits. Returns NULL on
 * success, or else a phrase that completes an error message, such as "is divided by 0". */
const char *rec_number_calculate(
    struct rec_number *result, char operation, struct rec_number a, struct rec_number b);
/* Removes the trailing zeros of the digits, so that equal numbers are written identically. */
void rec_number_normalize(struct rec_number *number);
/* Rounds to `places` decimal places, with halves away from zero. */
struct rec_number rec_number_round(struct rec_number number, int places);
/* Formats a number, and returns the length. */
size_t rec_number_write(const struct rec_number *number, char text[REC_NUMBER_TEXT_MAX]);

static inline bool rec_is_all_digits(struct myco_slice text)
{
    const uint8_t *bytes = text.data;
    for (size_t i = 0; i < text.size; i++)
        if (!rec_is_digit(bytes[i])) return false;
    return text.size > 0;
}
