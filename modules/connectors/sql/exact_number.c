/* See exact_number.h. */
#include "connectors/sql/exact_number.h"

#include <ctype.h>
#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define EXACT_DIGITS_MAX 64 /* A number with more significant digits counts as inexact. */

struct parsed_number {
    char digits[EXACT_DIGITS_MAX + 1]; /* Without leading or trailing zeros; empty for 0. */
    int digit_count;
    int scale; /* Decimal places: -3 for 5e3. */
    bool is_exact, is_negative;
};

static bool parse_number(struct parsed_number *number, struct myco_slice text)
{
    const char *pos = text.data, *end = pos + text.size;
    bool in_fraction = false, has_digits = false;
    int count = 0; /* Includes trailing zeros. */
    *number = (struct parsed_number){0};
    while (pos < end && isspace((unsigned char)*pos)) pos++; /* Servers ignore these spaces too. */
    while (pos < end && isspace((unsigned char)end[-1])) end--;
    if (pos < end && (*pos == '-' || *pos == '+')) number->is_negative = *pos++ == '-';
    for (; pos < end && ((*pos >= '0' && *pos <= '9') || (*pos == '.' && !in_fraction)); pos++) {
        if (*pos == '.') {
            in_fraction = true;
            continue;
        }
        has_digits = true;
        number->scale += in_fraction;
        if (*pos == '0' && !count) continue;
        if (count < EXACT_DIGITS_MAX) number->digits[count] = *pos;
        count++;
        if (*pos != '0') number->digit_count = count;
    }
    if (has_digits && pos < end && (*pos == 'e' || *pos == 'E')) {
        char exponent[8] = {0};
        size_t size = (size_t)(end - pos) - 1;
        if (size == 0 || size >= sizeof exponent) return false;
        memcpy(exponent, pos + 1, size);
        char *parse_end;
        number->scale -= (int)strtol(exponent, &parse_end, 10);
        if (*parse_end) return false;
        pos = end;
    }
    number->is_exact = number->digit_count <= EXACT_DIGITS_MAX;
    if (number->is_exact) number->digits[number->digit_count] = '\0';
    number->scale = count ? number->scale - (count - number->digit_count) : 0;
    return has_digits && pos == end;
}

bool number_overflows_integer(struct myco_slice text, int bytes)
{
    char digits[NUMBER_INTEGER_TEXT_MAX];
    struct parsed_number number;
    if (!parse_number(&number, text) || number.scale > 0) return false;
    if (!number_format_integer(text, digits)) return true;
    errno = 0;
    long long value = strtoll(digits, NULL, 10);
    int unused_bits = 64 - 8 * bytes;
    return errno == ERANGE ||
           (long long)((unsigned long long)value << unused_bits) >> unused_bits != value;
}

/* Returns true if `number` is `value` rounded to its decimal places, in either direction for a tie.
 * This is much faster than printing `value`, but needs an exact power of ten. */
static bool is_rounded_from(const struct parsed_number *number, double value)
{
    if (number->digit_count > 18 || number->scale < 0 || number->scale > 22) return false;
    long long digits = strtoll(number->digits, NULL, 10);
    double high = (double)digits, low = (double)(digits - (long long)high), power = 1;
    for (int i = 0; i < number->scale; i++) power *= 10;
    return fabs(fma(fabs(value), power, -high) - low) <= 0.5;
}

bool number_fits_float(struct myco_slice text, int bytes)
{
    struct parsed_number number, reparsed;
    char original[EXACT_DIGITS_MAX + 16] = {0}, printed[EXACT_DIGITS_MAX + 16];
    if (!parse_number(&number, text)) return true;
    bool is_tiny = number.digit_count - number.scale < (bytes == 4 ? -36 : -306);
    if (number.digit_count <= (bytes == 4 ? 6 : 15) && !is_tiny) return true;
    if (!number.is_exact || text.size >= sizeof original) return false;
    memcpy(original, text.data, text.size);
    double value = bytes == 4 ? (double)strtof(original, NULL) : strtod(original, NULL);
    if (is_rounded_from(&number, value)) return true;
    int printed_size = snprintf(printed, sizeof printed, "%.*e", number.digit_count - 1, value);
    /* For a power of two, the shortest spelling need not be the closest one of its length. */
    if (bytes == 4 && strtof(printed, NULL) != (float)value) return true;
    if (strtod(original, NULL) == value && strtod(printed, NULL) != value) return true;
    return parse_number(&reparsed, (struct myco_slice){printed, (size_t)printed_size}) &&
           strcmp(number.digits, reparsed.digits) == 0 && number.scale == reparsed.scale;
}

size_t number_format_integer(struct myco_slice text, char digits[NUMBER_INTEGER_TEXT_MAX])
{
    struct parsed_number number;
    if (!parse_number(&number, text) || number.scale > 0 || !number.is_exact) return 0;
    size_t zero_count = number.digit_count ? (size_t)-number.scale : 1, size = 0;
    if (zero_count + (size_t)number.digit_count > NUMBER_INTEGER_TEXT_MAX - 2) return 0;
    if (number.is_negative && number.digit_count) digits[size++] = '-';
    memcpy(digits + size, number.digits, (size_t)number.digit_count);
    memset(digits + size + number.digit_count, '0', zero_count);
    size += (size_t)number.digit_count + zero_count;
    digits[size] = '\0';
    return size;
}

int number_scale(struct myco_slice text)
{
    struct parsed_number number;
    return parse_number(&number, text) ? number.scale : 0;
}

int number_integer_digits(struct myco_slice text)
{
    struct parsed_number number;
    return parse_number(&number, text) ? number.digit_count - number.scale : 0;
}
