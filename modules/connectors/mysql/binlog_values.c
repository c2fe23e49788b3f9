/* Converts the values in binary log row events. Each is printed as in a query result, and then
 * decoded like one, so that a copied row and a change of it have the same representation. */
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/calendar.h"
#include "base/utf8.h"
#include "connectors/mysql/binlog.h"
#include "record/float.h"

uint64_t binlog_read_le(struct myco_reader *reader, size_t size)
{
    struct myco_slice bytes = myco_read_bytes(reader, size);
    uint64_t value = 0;
    for (size_t i = bytes.size; i > 0; i--)
        value = value << 8 | ((const uint8_t *)bytes.data)[i - 1];
    return value;
}

static uint64_t binlog_read_big_endian(struct myco_reader *reader, size_t size)
{
    struct myco_slice bytes = myco_read_bytes(reader, size);
    uint64_t value = 0;
    for (size_t i = 0; i < bytes.size; i++) value = value << 8 | ((const uint8_t *)bytes.data)[i];
    return value;
}

static const uint32_t POWERS_OF_TEN[] = {
    1, 10, 100, 1000, 10000, 100000, 1000000, 10000000, 100000000, 1000000000};

/* Appends a separator, unless it is 0, and a number with at least `width` digits. */
static void print_digits(struct myco_buf *out, char separator, uint64_t value, unsigned width)
{
    char text[24], *end = text + sizeof text, *pos = end;
    do {
        *--pos = (char)('0' + value % 10);
        value /= 10;
    } while (value || end - pos < (ptrdiff_t)width);
    if (separator) *--pos = separator;
    myco_buf_bytes(out, pos, (size_t)(end - pos));
}

static bool print_integer(struct myco_buf *out, struct myco_reader *in, bool is_unsigned)
{
    size_t byte_count = myco_read_left(in);
    if (byte_count == 0 || byte_count > 8) return false;
    uint64_t value = binlog_read_le(in, byte_count), sign = UINT64_C(1) << (8 * byte_count - 1);
    if (is_unsigned || !(value & sign))
        print_digits(out, 0, value, 1);
    else
        print_digits(out, '-', sign - (value & (sign - 1)), 1);
    return true;
}

enum { PLAIN_DIGITS_MAX = 15 }; /* Beyond this many digits, MySQL prints an exponent. */

bool binlog_print_double(struct myco_buf *out, double value)
{
    if (!isfinite(value)) return false;
    if (signbit(value)) myco_buf_u8(out, '-');
    char text[REC_FLOAT_TEXT_MAX + 1], digits[REC_FLOAT_TEXT_MAX];
    text[rec_float_write(fabs(value), text)] = 0;
    /* rec_float_write() prints too many digits for a subnormal, so find the shortest form. */
    for (int decimals = 0; fpclassify(value) == FP_SUBNORMAL && decimals <= 16; decimals++) {
        int size = snprintf(text, sizeof text, "%.*e", decimals, fabs(value));
        if (rec_float_read(text, (size_t)size) == fabs(value)) break;
    }
    int digit_count = 0, point = 0; /* The value is 0.DIGITS times 10 to the power of `point`. */
    const char *pos = text;
    for (bool is_fraction = false; *pos && *pos != 'e'; pos++) {
        if (*pos == '.') {
            is_fraction = true;
            continue;
        }
        if (digit_count || *pos != '0') digits[digit_count++] = *pos;
        if (digit_count && !is_fraction) point++;
        if (!digit_count && is_fraction) point--;
    }
    if (*pos) point += (int)strtol(pos + 1, NULL, 10);
    while (digit_count && digits[digit_count - 1] == '0') digit_count--;
    if (digit_count == 0) {
        myco_buf_u8(out, '0');
    } else if (point <= -PLAIN_DIGITS_MAX || (point > PLAIN_DIGITS_MAX && digit_count <= point)) {
        myco_buf_printf(out, "%c%s%.*se%d", digits[0], digit_count > 1 ? "." : "", digit_count - 1,
            digits + 1, point - 1);
    } else {
        for (int i = point > 0 ? 0 : point - 1; i < digit_count || i < point; i++) {
            if (i == point) myco_buf_u8(out, '.');
            myco_buf_u8(out, (uint8_t)(i >= 0 && i < digit_count ? digits[i] : '0'));
        }
    }
    return true;
}

static bool print_float(struct myco_buf *out, struct myco_reader *in)
{
    uint32_t bits = (uint32_t)binlog_read_le(in, sizeof bits);
    float value;
    memcpy(&value, &bits, sizeof value);
    return binlog_print_double(out, (double)value);
}

/* Prints a DOUBLE. DOUBLE(M,D) gets exactly D decimals, to which its values are already rounded. */
static bool print_double(struct myco_buf *out, struct myco_reader *in, unsigned scale)
{
    uint64_t bits = binlog_read_le(in, sizeof bits);
    double value;
    memcpy(&value, &bits, sizeof value);
    if (!binlog_print_double(out, value) || out->failed) return out->failed;
    if (scale == BINLOG_ANY_SCALE) return true;
    const uint8_t *decimal_point = memchr(out->data, '.', out->size);
    size_t decimal_places = decimal_point ? (size_t)(out->data + out->size - decimal_point - 1) : 0;
    if (decimal_places > scale || memchr(out->data, 'e', out->size)) {
        myco_buf_clear(out);
        myco_buf_printf(out, "%.*f", (int)scale, value);
        return true;
    }
    if (!decimal_point && scale) myco_buf_u8(out, '.');
    for (; decimal_places < scale; decimal_places++) myco_buf_u8(out, '0');
    return true;
}

/* Reads MySQL's binary DECIMAL: groups of nine digits in four bytes, with a shorter group at each
 * end. The first bit is inverted, and a negative number has all its bits inverted. */
struct decimal_reader {
    struct myco_reader in;
    bool is_negative, has_begun;
};

static uint32_t read_digit_group(struct decimal_reader *decimal, unsigned digits)
{
    static const uint8_t sizes[] = {0, 1, 1, 2, 2, 3, 3, 4, 4, 4};
    unsigned group_bit_count = 8U * sizes[digits];
    uint64_t group_value = binlog_read_big_endian(&decimal->in, sizes[digits]);
    if (!decimal->has_begun) group_value ^= UINT64_C(1) << (group_bit_count - 1);
    if (decimal->is_negative) group_value ^= (UINT64_C(1) << group_bit_count) - 1;
    decimal->has_begun = true;
    if (group_value >= POWERS_OF_TEN[digits]) decimal->in.failed = true;
    return (uint32_t)group_value;
}

bool binlog_print_decimal(
    struct myco_buf *out, struct myco_slice value, unsigned precision, unsigned scale)
{
    if (value.size == 0 || scale > precision) return false;
    struct decimal_reader decimal = {.in = myco_reader(value.data, value.size),
        .is_negative = !(*(const uint8_t *)value.data & 0x80)};
    if (decimal.is_negative) myco_buf_u8(out, '-');
    bool has_digits = false;
    for (unsigned left = precision - scale; left > 0;) {
        unsigned digits = left % 9 ? left % 9 : 9;
        uint32_t group = read_digit_group(&decimal, digits);
        if (group || has_digits) print_digits(out, 0, group, has_digits ? digits : 1);
        has_digits = has_digits || group;
        left -= digits;
    }
    if (!has_digits) myco_buf_u8(out, '0');
    for (unsigned left = scale; left > 0;) {
        unsigned digits = left < 9 ? left : 9;
        print_digits(out, left == scale ? '.' : 0, read_digit_group(&decimal, digits), digits);
        left -= digits;
    }
    return myco_read_done(&decimal.in);
}

static void print_date(struct myco_buf *out, uint64_t year, uint64_t month, uint64_t day)
{
    print_digits(out, 0, year, 4);
    print_digits(out, '-', month, 2);
    print_digits(out, '-', day, 2);
}

/* Prints HH:MM:SS from `clock`, which is (hours << 12) | (minutes << 6) | seconds. */
static void print_time_of_day(struct myco_buf *out, char separator, uint64_t clock)
{
    print_digits(out, separator, clock >> 12, 2);
    print_digits(out, ':', clock >> 6 & 63, 2);
    print_digits(out, ':', clock & 63, 2);
}

/* Prints a fraction of a second with `scale` digits. MySQL stores an even number of digits. */
static bool print_fraction(struct myco_buf *out, uint64_t fraction, unsigned scale)
{
    if (scale) print_digits(out, '.', scale % 2 ? fraction / 10 : fraction, scale);
    return fraction < POWERS_OF_TEN[scale + scale % 2];
}

static bool print_time(struct myco_buf *out, struct myco_reader *in, unsigned scale)
{
    unsigned frac_bits = (scale + 1) / 2 * 8;
    int64_t value =
        (int64_t)binlog_read_big_endian(in, 3 + frac_bits / 8) - (INT64_C(0x800000) << frac_bits);
    uint64_t magnitude = (uint64_t)llabs(value);
    print_time_of_day(out, value < 0 ? '-' : 0, magnitude >> frac_bits);
    return print_fraction(out, magnitude & ((UINT64_C(1) << frac_bits) - 1), scale);
}

static bool print_datetime(struct myco_buf *out, struct myco_reader *in, unsigned scale)
{
    uint64_t value = binlog_read_big_endian(in, 5) ^ UINT64_C(0x8000000000), months = value >> 22;
    print_date(out, months / 13, months % 13, value >> 17 & 31);
    print_time_of_day(out, ' ', value & 0x1ffff);
    return print_fraction(out, binlog_read_big_endian(in, (scale + 1) / 2), scale) &&
           months < 130000;
}

static bool print_timestamp(struct myco_buf *out, struct myco_reader *in, unsigned scale)
{
    int64_t seconds = (int64_t)binlog_read_big_endian(in, 4);
    uint64_t fraction = binlog_read_big_endian(in, (scale + 1) / 2);
    struct tm utc = {.tm_year = -1900, .tm_mon = -1}; /* 0 stands for 0000-00-00 00:00:00. */
    if (seconds || fraction) myco_utc_fields(seconds, &utc);
    int year = utc.tm_year + 1900, month = utc.tm_mon + 1;
    print_date(out, (uint64_t)year, (uint64_t)month, (uint64_t)utc.tm_mday);
    print_time_of_day(out, ' ', (uint64_t)(utc.tm_hour << 12 | utc.tm_min << 6 | utc.tm_sec));
    return print_fraction(out, fraction, scale);
}

static uint32_t map_code_point(struct myco_slice charset_map, size_t index)
{
    const uint8_t *code_points = charset_map.data;
    if (2 * index + 1 >= charset_map.size) return BINLOG_UNMAPPED;
    return (uint32_t)(code_points[2 * index] | code_points[2 * index + 1] << 8);
}

static uint32_t read_character(const struct binlog_column *column, struct myco_reader *in)
{
    if (column->encoding == BINLOG_UTF32) return (uint32_t)binlog_read_big_endian(in, 4);
    if (column->encoding == BINLOG_CHARSET_MAP) {
        size_t first = myco_read_u8(in);
        uint32_t code = map_code_point(column->charset_map, first);
        if (code != BINLOG_LEAD_BYTE) return code;
        if (!myco_read_left(in)) return BINLOG_UNMAPPED;
        return map_code_point(column->charset_map, 256 + (first << 8 | myco_read_u8(in)));
    }
    uint64_t (*read)(struct myco_reader *, size_t) =
        column->encoding == BINLOG_UTF16 ? binlog_read_big_endian : binlog_read_le;
    uint32_t first_unit = (uint32_t)read(in, 2);
    struct myco_reader next = *in;
    uint32_t second_unit = (uint32_t)read(&next, 2);
    if (first_unit >> 10 != 0x36 || second_unit >> 10 != 0x37) return first_unit;
    *in = next;
    return 0x10000 + ((first_unit & 0x3ff) << 10 | (second_unit & 0x3ff));
}

static bool print_text(
    struct myco_buf *out, const struct binlog_column *column, struct myco_slice text)
{
    if (column->encoding == BINLOG_UTF8) {
        myco_buf_bytes(out, text.data, text.size);
        return true;
    }
    struct myco_reader in = myco_reader(text.data, text.size);
    while (!in.failed && myco_read_left(&in)) {
        uint32_t code = read_character(column, &in);
        if (code == BINLOG_UNMAPPED && column->encoding == BINLOG_CHARSET_MAP) return false;
        uint8_t utf8[4], *end = myco_utf8_encode(utf8, code);
        myco_buf_bytes(out, utf8, (size_t)(end - utf8));
    }
    return !in.failed;
}

static bool print_enum_or_set(
    struct myco_buf *out, const struct binlog_column *column, struct myco_reader *in)
{
    uint64_t value = binlog_read_le(in, column->fixed_size);
    if (column->kind == BINLOG_ENUM) /* 0 stands for an invalid label, which reads as "". */
        return value == 0 ||
               (value <= column->label_count && print_text(out, column, column->labels[value - 1]));
    for (uint32_t i = 0; value; i++, value >>= 1) {
        if (!(value & 1)) continue;
        if (out->size) myco_buf_u8(out, ',');
        if (i >= column->label_count || !print_text(out, column, column->labels[i])) return false;
    }
    return true;
}

/* Prints a dotted IPv4 address. MariaDB logs INET4, INET6 and UUID values as BINARY, without their
 * trailing zero bytes, so `bytes` must be padded. */

static void print_ipv4(struct myco_buf *out, const uint8_t *bytes)
{
    for (int i = 0; i < 4; i++) print_digits(out, i ? '.' : 0, bytes[i], 1);
}

/* Prints an address as MariaDB does: unlike inet_ntop(), it abbreviates even one zero group. */
static void print_ipv6(struct myco_buf *out, const uint8_t *bytes)
{
    unsigned groups[8];
    int gap_start = -1, gap_size = 0;
    for (int i = 0, zeros = 0; i < 8; i++, bytes += 2) {
        groups[i] = (unsigned)(bytes[0] << 8 | bytes[1]);
        zeros = groups[i] ? 0 : zeros + 1;
        if (zeros > gap_size) gap_start = i + 1 - zeros, gap_size = zeros;
    }
    if (gap_start == 0 && (gap_size == 6 || (gap_size == 5 && groups[5] == 0xffff))) {
        myco_buf_printf(out, "::%s", gap_size == 5 ? "ffff:" : "");
        print_ipv4(out, bytes - 4);
        return;
    }
    for (int i = 0; i < 8; i++) {
        if (i == gap_start) myco_buf_bytes(out, "::", 2);
        if (i < gap_start || i >= gap_start + gap_size)
            myco_buf_printf(out, "%s%x", i && i != gap_start + gap_size ? ":" : "", groups[i]);
    }
}

static bool print_inet_or_uuid(
    struct myco_buf *out, enum binlog_column_kind kind, struct myco_slice value)
{
    uint8_t bytes[16] = {0};
    if (value.size > sizeof bytes) return false;
    memcpy(bytes, value.data, value.size);
    if (kind == BINLOG_INET4) print_ipv4(out, bytes);
    if (kind == BINLOG_INET6) print_ipv6(out, bytes);
    for (int i = 0; kind == BINLOG_UUID && i < 16; i++)
        myco_buf_printf(out, "%s%02x", i >= 4 && i <= 10 && i % 2 == 0 ? "-" : "", bytes[i]);
    return true;
}

static bool print_value(
    struct myco_buf *out, const struct binlog_column *column, struct myco_reader *in)
{
    struct myco_slice bytes = {in->at, myco_read_left(in)};
    unsigned scale = column->scale;
    uint64_t number;
    switch ((enum binlog_column_kind)column->kind) {
    case BINLOG_INTEGER: return print_integer(out, in, column->is_unsigned);
    case BINLOG_FLOAT: return print_float(out, in);
    case BINLOG_DOUBLE: return print_double(out, in, scale);
    case BINLOG_DECIMAL: return binlog_print_decimal(out, bytes, column->precision, scale);
    case BINLOG_YEAR:
        number = myco_read_u8(in);
        print_digits(out, 0, number ? 1900 + number : 0, 1);
        return true;
    case BINLOG_DATE:
        number = binlog_read_le(in, 3);
        print_date(out, number >> 9, number >> 5 & 15, number & 31);
        return number >> 9 <= 9999;
    case BINLOG_TIME: return scale <= 6 && print_time(out, in, scale);
    case BINLOG_DATETIME: return scale <= 6 && print_datetime(out, in, scale);
    case BINLOG_TIMESTAMP: return scale <= 6 && print_timestamp(out, in, scale);
    case BINLOG_JSON: return binlog_print_json(out, bytes);
    case BINLOG_ENUM:
    case BINLOG_SET: return print_enum_or_set(out, column, in);
    case BINLOG_UUID:
    case BINLOG_INET6:
    case BINLOG_INET4: return print_inet_or_uuid(out, (enum binlog_column_kind)column->kind, bytes);
    case BINLOG_BIT:
    case BINLOG_BYTES:
        myco_buf_bytes(out, bytes.data, bytes.size);
        for (size_t i = bytes.size; i < column->fixed_size; i++) myco_buf_u8(out, 0);
        return true;
    default: return print_text(out, column, bytes);
    }
}

bool binlog_read_value(struct rec_batch *batch, struct rec_cell *cell,
    const struct binlog_column *column, struct myco_slice value, struct myco_buf *scratch)
{
    static const uint8_t decodings[BINLOG_KIND_COUNT] = {[BINLOG_INTEGER] = MY_DECODE_NUMBER,
        [BINLOG_FLOAT] = MY_DECODE_FLOAT,
        [BINLOG_DOUBLE] = MY_DECODE_NUMBER,
        [BINLOG_DECIMAL] = MY_DECODE_DECIMAL,
        [BINLOG_BIT] = MY_DECODE_BITS,
        [BINLOG_YEAR] = MY_DECODE_NUMBER,
        [BINLOG_DATE] = MY_DECODE_DATE,
        [BINLOG_TIME] = MY_DECODE_TIME,
        [BINLOG_DATETIME] = MY_DECODE_DATETIME,
        [BINLOG_TIMESTAMP] = MY_DECODE_TIMESTAMP,
        [BINLOG_BYTES] = MY_DECODE_BYTES,
        [BINLOG_JSON_TEXT] = MY_DECODE_JSON,
        [BINLOG_JSON] = MY_DECODE_JSON,
        [BINLOG_UUID] = MY_DECODE_UUID}; /* The others are MY_DECODE_TEXT. */
    bool is_text = column->kind == BINLOG_TEXT || column->kind == BINLOG_JSON_TEXT;
    bool is_verbatim = (is_text && column->encoding == BINLOG_UTF8) ||
                       (column->kind == BINLOG_BYTES && value.size >= column->fixed_size);
    if (!is_verbatim) {
        struct myco_reader in = myco_reader(value.data, value.size);
        myco_buf_clear(scratch);
        if (!print_value(scratch, column, &in) || in.failed) return false;
        if (scratch->failed) {
            batch->failed = true;
            return true;
        }
        value = scratch->size ? myco_buf_unchecked_slice(scratch) : myco_str("");
    }
    my_decode_text(batch, cell, (enum my_decoding_kind)decodings[column->kind], value);
    return true;
}
