/* See scalar.h. Dates outside the years 1 to 9999 are spelled as in PostgreSQL: 0044-03-15 BC,
 * infinity. */
#include "scalar.h"

#include <inttypes.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "base/calendar.h"
#include "platform/text.h"
#include "record/field_names.h"
#include "record/float.h"
#include "record/json_string.h"
#include "record/number.h"

_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "integers are copied by their low bytes");

enum { SECONDS_PER_DAY = 86400, NANOS_PER_SECOND = 1000000000 };

size_t pq_scalar_size(const struct pq_type *type)
{
    switch (type->id) {
    case DUCK_BOOLEAN:
    case DUCK_INT8:
    case DUCK_UINT8: return 1;
    case DUCK_INT16:
    case DUCK_UINT16: return 2;
    case DUCK_INT32:
    case DUCK_UINT32:
    case DUCK_FLOAT:
    case DUCK_DATE: return 4;
    case DUCK_UUID:
    case DUCK_INTERVAL: return 16;
    case DUCK_DECIMAL:
        return type->precision <= 4 ? 2 : type->precision <= 9 ? 4 : type->precision <= 18 ? 8 : 16;
    default: return 8;
    }
}

static bool is_unsigned(const struct pq_type *type)
{
    return type->id >= DUCK_UINT8 && type->id <= DUCK_UINT64;
}

static int64_t ticks_per_second(const struct pq_type *type)
{
    if (type->id == DUCK_TIMESTAMP_NS || type->id == DUCK_TIME_NS) return NANOS_PER_SECOND;
    return type->id == DUCK_TIMESTAMP_MS ? 1000 : 1000000;
}

/* Signed values are in two's complement. */

static struct rec_u128 from_int64(int64_t value)
{
    return (struct rec_u128){(uint64_t)value, value < 0 ? UINT64_MAX : 0};
}

static struct rec_u128 negate_if(bool is_negative, struct rec_u128 value)
{
    return is_negative ? rec_u128_subtract(rec_u128(0), value) : value;
}

static int count_digits(struct rec_u128 digits)
{
    int digit_count = 0;
    for (; !rec_u128_is_zero(digits); digit_count++) rec_u128_pop_digit(&digits);
    return digit_count;
}

bool pq_count_digits(struct myco_slice text, int *integer_digits, int *fraction_digits)
{
    struct rec_number number;
    if (!rec_is_number(text) || !rec_number_read(&number, text)) return false;
    *fraction_digits = number.exponent < 0 ? -number.exponent : 0;
    *integer_digits =
        rec_u128_is_zero(number.digits) ? 0 : count_digits(number.digits) + number.exponent;
    if (*integer_digits < 0) *integer_digits = 0;
    return *integer_digits + *fraction_digits <= PQ_DECIMAL_DIGITS_MAX;
}

/* Parses the usual short number, which is much faster than rec_number_read(). */
static bool read_small_number(struct rec_small_number *small, struct myco_slice text)
{
    const char *chars = text.data;
    return text.size - 1 < 15 && rec_is_digit(chars[text.size - 1]) && rec_small_read(small, text);
}

/* Sets *value to text × 10^scale. Fails unless that is an integer within `precision` digits. */
static bool parse_scaled(struct myco_slice text, int precision, int scale, struct rec_u128 *value)
{
    struct rec_small_number small;
    struct rec_number number;
    if (read_small_number(&small, text) && small.decimal_places <= scale &&
        (int)text.size - small.decimal_places + scale <= precision &&
        rec_small_rescale(&small, scale)) {
        *value = from_int64(small.digits);
        return true;
    }
    if (!rec_is_number(text) || !rec_number_read(&number, text)) return false;
    int decimal_shift = rec_u128_is_zero(number.digits) ? 0 : number.exponent + scale;
    for (; decimal_shift < 0; decimal_shift++)
        if (rec_u128_pop_digit(&number.digits) != 0) return false;
    if (count_digits(number.digits) + decimal_shift > precision) return false;
    /* The digits fit the precision, so they cannot overflow. */
    for (; decimal_shift > 0; decimal_shift--) (void)rec_u128_push_digit(&number.digits, 0);
    *value = negate_if(number.is_negative, number.digits);
    return true;
}

static bool parse_integer(
    const struct pq_type *type, struct myco_slice text, struct rec_u128 *value)
{
    if (!parse_scaled(text, 20, 0, value)) return false;
    uint64_t span = UINT64_MAX >> (64 - 8 * pq_scalar_size(type));
    struct rec_u128 above_lowest =
        rec_u128_add(*value, rec_u128(is_unsigned(type) ? 0 : span / 2 + 1));
    return !rec_u128_is_less(rec_u128(span), above_lowest);
}

static size_t format_scaled_decimal(struct rec_u128 value, int scale, char *text)
{
    int64_t narrow = (int64_t)value.low;
    if (!scale && value.high == from_int64(narrow).high) return rec_integer_write(narrow, text);
    char digits[48];
    char *end = digits + sizeof digits, *pos = end;
    bool is_negative = value.high >> 63;
    struct rec_u128 remaining = negate_if(is_negative, value);
    for (int count = 0; !rec_u128_is_zero(remaining) || count <= scale; count++) {
        if (count == scale && scale) *--pos = '.';
        *--pos = (char)('0' + rec_u128_pop_digit(&remaining));
    }
    if (is_negative) *--pos = '-';
    memcpy(text, pos, (size_t)(end - pos));
    return (size_t)(end - pos);
}

bool pq_is_nonfinite(struct myco_slice text)
{
    return rec_text_equals(text, "NaN") || rec_text_equals(text, "Infinity") ||
           rec_text_equals(text, "-Infinity");
}

static size_t format_float(double value, bool is_single, char *text)
{
    if (!isfinite(value))
        return (size_t)snprintf(text, PQ_TEXT_MAX, "%s",
            isnan(value) ? "NaN"
            : value < 0  ? "-Infinity"
                         : "Infinity");
    for (int digits = 6; is_single && digits <= 9; digits++) {
        snprintf(text, PQ_TEXT_MAX, "%.*g", digits, value);
        if (strtof(text, NULL) == (float)value) return rec_float_write(strtod(text, NULL), text);
    }
    return rec_float_write(value, text);
}

/* Parses a float, and fails unless it prints as the same number with the same number of digits. */
static bool parse_float(struct myco_slice text, bool is_single, void *out)
{
    char copy[PQ_TEXT_MAX], printed[PQ_TEXT_MAX];
    struct rec_small_number small;
    if (!is_single && read_small_number(&small, text)) {
        double value = rec_float_read(text.data, text.size);
        memcpy(out, &value, sizeof value);
        return true;
    }
    bool is_nonfinite = pq_is_nonfinite(text);
    if (text.size >= sizeof copy || (!is_nonfinite && !rec_is_number(text))) return false;
    memcpy(copy, text.data, text.size);
    copy[text.size] = 0;
    float single = is_single ? strtof(copy, NULL) : 0;
    double value = is_single ? (double)single : strtod(copy, NULL);
    if (is_single)
        memcpy(out, &single, sizeof single);
    else
        memcpy(out, &value, sizeof value);
    if (is_nonfinite) return true;
    if (!isfinite(value)) return false;
    if (!is_single && text.size <= 15 && isnormal(value)) return true;
    if (rec_number_compare(
            (struct myco_slice){printed, format_float(value, is_single, printed)}, text) == 0)
        return true;
    if (!strpbrk(copy, ".eE")) return false; /* An integer that would be rounded does not fit. */
    for (int digits = 1; digits <= (is_single ? 9 : 17); digits++) {
        snprintf(printed, sizeof printed, "%.*g", digits, value);
        if (rec_number_compare(myco_str(printed), text) == 0) return true;
    }
    return false;
}

static int64_t floor_divide(int64_t a, int64_t b)
{
    return a / b - (a % b < 0);
}

struct text_scanner {
    const char *pos, *end;
    bool failed;
};

static bool accept_char(struct text_scanner *scan, char c)
{
    if (scan->pos == scan->end || *scan->pos != c) return false;
    scan->pos++;
    return true;
}

static bool is_at_digit(const struct text_scanner *scan)
{
    return scan->pos < scan->end && *scan->pos >= '0' && *scan->pos <= '9';
}

static int64_t scan_number(
    struct text_scanner *scan, char separator, int min_digits, int max_digits, int64_t max_value)
{
    int64_t value = 0;
    int digit_count = 0;
    if (separator && !accept_char(scan, separator)) scan->failed = true;
    for (; digit_count < max_digits && is_at_digit(scan); digit_count++)
        value = value * 10 + (*scan->pos++ - '0');
    if (digit_count < min_digits || value > max_value) scan->failed = true;
    return value;
}

static int64_t scan_date(struct text_scanner *scan)
{
    bool is_bc = scan->end - scan->pos > 3 && memcmp(scan->end - 3, " BC", 3) == 0;
    if (is_bc) scan->end -= 3;
    int64_t year = scan_number(scan, 0, 4, 7, INT32_MAX);
    int64_t month = scan_number(scan, '-', 2, 2, 12), day = scan_number(scan, '-', 2, 2, 31);
    if (is_bc) year = 1 - year;
    int64_t epoch_days = myco_days_from_civil(year, (int)month, (int)day);
    if (!month || !day || epoch_days >= myco_days_from_civil(year, (int)month + 1, 1))
        scan->failed = true;
    return epoch_days;
}

/* Parses a time of day, and returns it as nanoseconds since midnight. */
static int64_t scan_time_of_day_ns(struct text_scanner *scan)
{
    int64_t seconds = scan_number(scan, 0, 2, 2, 23) * 3600, nanos = 0;
    seconds += scan_number(scan, ':', 2, 2, 59) * 60;
    if (accept_char(scan, ':')) seconds += scan_number(scan, 0, 2, 2, 59);
    if (accept_char(scan, '.'))
        for (int64_t unit = NANOS_PER_SECOND / 10; is_at_digit(scan); unit /= 10, scan->pos++) {
            if (!unit && *scan->pos != '0') scan->failed = true;
            nanos += unit * (*scan->pos - '0');
        }
    return seconds * NANOS_PER_SECOND + nanos;
}

/* Parses a time zone, if any, into its UTC offset in seconds. Returns whether there was one. */
static bool scan_zone(struct text_scanner *scan, int64_t *offset)
{
    if (accept_char(scan, 'Z')) return true;
    bool is_west = accept_char(scan, '-');
    if (!is_west && !accept_char(scan, '+')) return false;
    *offset = scan_number(scan, 0, 2, 2, 23) * 3600;
    if (accept_char(scan, ':') || is_at_digit(scan)) *offset += scan_number(scan, 0, 2, 2, 59) * 60;
    if (is_west) *offset = -*offset;
    return true;
}

static bool parse_datetime(const struct pq_type *type, struct myco_slice text, int64_t *value)
{
    struct text_scanner scan = {.pos = text.data, .end = (const char *)text.data + text.size};
    bool is_time = type->id == DUCK_TIME || type->id == DUCK_TIME_NS;
    int64_t infinity = type->id == DUCK_DATE ? INT32_MAX : INT64_MAX;
    if (!is_time && (rec_text_equals(text, "infinity") || rec_text_equals(text, "-infinity"))) {
        *value = *scan.pos == '-' ? -infinity : infinity;
        return true;
    }
    *value = is_time ? 0 : scan_date(&scan);
    if (type->id != DUCK_DATE) {
        if (!is_time && !accept_char(&scan, 'T') && !accept_char(&scan, ' ')) return false;
        int64_t nanos = scan_time_of_day_ns(&scan), offset = 0, ticks = ticks_per_second(type);
        bool has_zone = scan_zone(&scan, &offset) || type->flags & PQ_ASSUME_UTC;
        if (has_zone != ((type->flags & PQ_UTC) != 0)) return false;
        if (nanos % (NANOS_PER_SECOND / ticks)) return false;
        int64_t seconds = *value * SECONDS_PER_DAY - offset + nanos / NANOS_PER_SECOND;
        int64_t fraction = nanos % NANOS_PER_SECOND / (NANOS_PER_SECOND / ticks);
        /* With equal signs, the product overflows only if the sum does. */
        if (seconds < 0) seconds++, fraction -= ticks;
        if (__builtin_mul_overflow(seconds, ticks, value) ||
            __builtin_add_overflow(*value, fraction, value))
            return false;
    }
    return !scan.failed && scan.pos == scan.end && *value > -infinity && *value < infinity;
}

static char *put_digits(char *pos, int64_t value, int count)
{
    for (int i = count; i-- > 0; value /= 10) pos[i] = (char)('0' + value % 10);
    return pos + count;
}

static char *put_time(char *pos, int64_t ticks, int64_t per_second)
{
    int64_t seconds = ticks / per_second,
            nanos = ticks % per_second * (NANOS_PER_SECOND / per_second);
    pos = put_digits(pos, seconds / 3600, 2);
    *pos++ = ':';
    pos = put_digits(pos, seconds / 60 % 60, 2);
    *pos++ = ':';
    pos = put_digits(pos, seconds % 60, 2);
    if (!nanos) return pos;
    *pos++ = '.';
    for (pos = put_digits(pos, nanos, 9); pos[-1] == '0';) pos--;
    return pos;
}

static size_t format_date(const struct pq_type *type, int64_t value, char *text)
{
    int64_t infinity = type->id == DUCK_DATE ? INT32_MAX : INT64_MAX;
    if (value == infinity || value == -infinity)
        return (size_t)snprintf(text, PQ_TEXT_MAX, "%sinfinity", value < 0 ? "-" : "");
    int64_t units_per_day = type->id == DUCK_DATE ? 1 : SECONDS_PER_DAY * ticks_per_second(type);
    int64_t epoch_days = floor_divide(value, units_per_day), month = 1;
    int64_t year = 1971 + floor_divide(epoch_days * 400, 146097);
    while (myco_days_from_civil(year, 1, 1) > epoch_days) year--;
    while (month < 12 && myco_days_from_civil(year, (int)month + 1, 1) <= epoch_days) month++;
    int64_t era_year = year > 0 ? year : 1 - year;
    char *pos =
        era_year > 9999 ? text + rec_integer_write(era_year, text) : put_digits(text, era_year, 4);
    *pos++ = '-';
    pos = put_digits(pos, month, 2);
    *pos++ = '-';
    pos = put_digits(pos, epoch_days - myco_days_from_civil(year, (int)month, 1) + 1, 2);
    if (type->id != DUCK_DATE) {
        *pos++ = 'T';
        pos = put_time(
            pos, (value % units_per_day + units_per_day) % units_per_day, ticks_per_second(type));
        if (type->flags & PQ_UTC) *pos++ = 'Z';
    }
    if (year <= 0) pos = myco_stpcpy(pos, " BC");
    return (size_t)(pos - text);
}

/* A file can hold any integer in a time column. One that is not a time of day stays a number. */
static size_t format_time(const struct pq_type *type, int64_t ticks, char *text, bool *is_string)
{
    if (type->id == DUCK_TIME_ZONED) ticks >>= 24; /* Drops the zone offset, which is always 0. */
    *is_string = ticks >= 0 && ticks <= SECONDS_PER_DAY * ticks_per_second(type);
    if (!*is_string) return rec_integer_write(ticks, text);
    return (size_t)(put_time(text, ticks, ticks_per_second(type)) - text);
}

static size_t format_interval(const void *value, char *text)
{
    struct {
        int32_t months, days;
        int64_t micros;
    } interval;
    memcpy(&interval, value, sizeof interval);
    size_t text_size = (size_t)snprintf(
        text, PQ_TEXT_MAX, "P%" PRId32 "M%" PRId32 "DT", interval.months, interval.days);
    text_size += format_scaled_decimal(from_int64(interval.micros / 1000), 3, text + text_size);
    text[text_size] = 'S';
    return text_size + 1;
}

/* DuckDB stores UUIDs with the highest bit inverted. */

static const char hex_digits[] = "0123456789abcdef";
static const char uuid_pattern[] = "xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx";
#define HIGHEST_BIT (UINT64_C(1) << 63)

static bool parse_uuid(struct myco_slice text, struct rec_u128 *value)
{
    const char *chars = text.data;
    struct rec_u128 bits = {0};
    if (text.size != sizeof uuid_pattern - 1) return false;
    for (size_t i = 0; i < text.size; i++) {
        int c = chars[i] >= 'A' && chars[i] <= 'F' ? chars[i] | 0x20 : chars[i];
        const char *digit = c ? strchr(hex_digits, c) : NULL;
        if (uuid_pattern[i] == '-' ? c != '-' : !digit) return false;
        if (!digit) continue;
        bits.high = bits.high << 4 | bits.low >> 60;
        bits.low = bits.low << 4 | (unsigned)(digit - hex_digits);
    }
    *value = (struct rec_u128){bits.low, bits.high ^ HIGHEST_BIT};
    return true;
}

static size_t format_uuid(struct rec_u128 value, char *text)
{
    struct rec_u128 bits = {value.low, value.high ^ HIGHEST_BIT};
    memcpy(text, uuid_pattern, sizeof uuid_pattern);
    for (size_t i = sizeof uuid_pattern - 1; i-- > 0;) {
        if (text[i] == '-') continue;
        text[i] = hex_digits[bits.low & 15];
        bits = (struct rec_u128){bits.low >> 4 | bits.high << 60, bits.high >> 4};
    }
    return sizeof uuid_pattern - 1;
}

bool pq_scalar_parse(const struct pq_type *type, struct myco_slice text, void *out)
{
    struct rec_u128 value = {0};
    int64_t ticks = 0;
    bool ok;
    switch (type->id) {
    case DUCK_FLOAT:
    case DUCK_DOUBLE: return parse_float(text, type->id == DUCK_FLOAT, out);
    case DUCK_BOOLEAN:
        value.low = rec_text_equals(text, "true");
        ok = value.low || rec_text_equals(text, "false");
        break;
    case DUCK_DECIMAL: ok = parse_scaled(text, type->precision, type->scale, &value); break;
    case DUCK_UUID: ok = parse_uuid(text, &value); break;
    case DUCK_DATE:
    case DUCK_TIME:
    case DUCK_TIME_NS:
    case DUCK_TIMESTAMP:
    case DUCK_TIMESTAMP_MS:
    case DUCK_TIMESTAMP_NS:
        ok = parse_datetime(type, text, &ticks);
        value = from_int64(ticks);
        break;
    default:
        ok = type->id >= DUCK_INT8 && type->id <= DUCK_UINT64 && parse_integer(type, text, &value);
    }
    memcpy(out, &value, pq_scalar_size(type));
    return ok;
}

size_t pq_scalar_format(
    const struct pq_type *type, const void *value, char text[PQ_TEXT_MAX], bool *is_string)
{
    size_t value_size = pq_scalar_size(type);
    bool is_negative = !is_unsigned(type) && ((const uint8_t *)value)[value_size - 1] & 0x80;
    struct rec_u128 number = from_int64(is_negative ? -1 : 0);
    memcpy(&number, value, value_size);
    *is_string = true;
    switch (type->id) {
    case DUCK_FLOAT:
    case DUCK_DOUBLE: {
        double real =
            type->id == DUCK_FLOAT ? (double)*(const float *)value : *(const double *)value;
        *is_string = !isfinite(real);
        return format_float(real, type->id == DUCK_FLOAT, text);
    }
    case DUCK_UUID: return format_uuid(number, text);
    case DUCK_INTERVAL: return format_interval(value, text);
    case DUCK_TIME:
    case DUCK_TIME_NS:
    case DUCK_TIME_ZONED: return format_time(type, (int64_t)number.low, text, is_string);
    case DUCK_DATE:
    case DUCK_TIMESTAMP:
    case DUCK_TIMESTAMP_MS:
    case DUCK_TIMESTAMP_NS: return format_date(type, (int64_t)number.low, text);
    case DUCK_BOOLEAN:
        *is_string = false;
        return (size_t)(myco_stpcpy(text, number.low ? "true" : "false") - text);
    default: *is_string = false; return format_scaled_decimal(number, type->scale, text);
    }
}

int64_t pq_base64_decode(uint8_t *out, struct myco_slice text)
{
    const uint8_t *chars = text.data;
    if (text.size % 4 || (text.size && chars[text.size - 3] == '=')) return -1;
    return rec_read_base64(out, text);
}

int64_t pq_bytes_decode(uint8_t *out, struct myco_slice text)
{
    const char *chars = text.data;
    if (text.size < 2 || memcmp(chars, "\\x", 2) != 0) return pq_base64_decode(out, text);
    if (text.size % 2) return -1;
    for (size_t i = 2; i < text.size; i += 2) {
        const char *high = chars[i] ? strchr(hex_digits, chars[i]) : NULL;
        const char *low = chars[i + 1] ? strchr(hex_digits, chars[i + 1]) : NULL;
        if (!high || !low) return -1;
        *out++ = (uint8_t)((high - hex_digits) << 4 | (low - hex_digits));
    }
    return (int64_t)text.size / 2 - 1;
}
