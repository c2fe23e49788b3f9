/* Encodes a value as an SQL literal for a column of a known type. It rejects values that MySQL
 * would silently alter, even in strict mode: 1.005 in a decimal(8,2) is rounded, 2 in an enum
 * becomes its second label, and 26 as a year becomes 2026. */
#include <errno.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "connectors/mysql/mysql.h"
#include "connectors/sql/exact_number.h"
#include "platform/optional_result.h"
#include "record/datetime.h"
#include "record/float.h"
#include "record/json_string.h"
#include "record/number.h"

#define EXCERPT_SIZE_MAX 40

static int excerpt_size(struct myco_slice text)
{
    return text.size < EXCERPT_SIZE_MAX ? (int)text.size : EXCERPT_SIZE_MAX;
}

static const char *ellipsis_for(struct myco_slice text)
{
    return text.size > EXCERPT_SIZE_MAX ? "…" : "";
}

/* Writes the reason. Always returns ROWS_TOO_WIDE. */
MYCO_OPTIONAL_RESULT static enum rows_write_result reject_number(
    struct myco_buf *reason, struct myco_slice text, const char *problem)
{
    myco_buf_printf(reason, "%.*s%s %s", excerpt_size(text), (const char *)text.data,
        ellipsis_for(text), problem);
    return ROWS_TOO_WIDE;
}

static enum rows_write_result write_text(struct myco_buf *out, struct myco_slice text)
{
    const char *chars = text.data;
    size_t start = 0;
    myco_buf_u8(out, '\'');
    for (size_t i = 0; i < text.size; i++) {
        if (chars[i] != '\'' && chars[i] != '\\') continue;
        myco_buf_bytes(out, chars + start, i + 1 - start);
        start = i; /* The character is escaped by writing it twice. */
    }
    if (text.size) myco_buf_bytes(out, chars + start, text.size - start);
    myco_buf_u8(out, '\'');
    return ROWS_WRITTEN;
}

static enum rows_write_result write_bytes(struct myco_buf *out, struct myco_slice bytes)
{
    myco_buf_bytes(out, "x'", 2);
    rec_write_hex(out, bytes);
    myco_buf_u8(out, '\'');
    return ROWS_WRITTEN;
}

/* Writes a value as a JSON string literal. `length_max` is in characters, or 0 for no limit. */
static enum rows_write_result write_json(struct myco_buf *out, const struct rec_cell *cell,
    struct myco_slice text, size_t length_max, struct myco_buf *reason)
{
    bool is_raw = cell->type == REC_INTEGER || cell->type == REC_DECIMAL || cell->type == REC_MAP ||
                  cell->type == REC_LIST || cell->flags & REC_UNTYPED;
    struct myco_buf quoted = {0};
    if (!is_raw) {
        rec_json_quote(&quoted, text);
        text = myco_buf_unchecked_slice(&quoted);
    }
    enum rows_write_result result =
        rows_is_text_too_long(text, length_max, reason) ? ROWS_TOO_WIDE : write_text(out, text);
    if (quoted.failed) out->failed = true;
    myco_buf_free(&quoted);
    return result;
}

/* Returns whether an integer overflows `size` bytes. A negative size means unsigned. */
static bool is_out_of_range(const char *digits, int size)
{
    int integer_bytes = size < 0 ? -size : size;
    errno = 0;
    if (size < 0) {
        unsigned long long value = strtoull(digits, NULL, 10);
        return *digits == '-' || errno == ERANGE ||
               (integer_bytes < 8 && value >> 8 * integer_bytes);
    }
    return number_overflows_integer(myco_str(digits), integer_bytes);
}

static enum rows_write_result write_integer(
    struct myco_buf *out, struct myco_slice text, int size, struct myco_buf *reason)
{
    char digits[NUMBER_INTEGER_TEXT_MAX];
    bool has_fraction = number_scale(text) > 0;
    size_t length = has_fraction ? 0 : number_format_integer(text, digits);
    if (!length && !has_fraction && !rec_is_number(text))
        return write_text(out, text); /* Let the server report the error. */
    if (length && !is_out_of_range(digits, size)) {
        myco_buf_bytes(out, digits, length);
        return ROWS_WRITTEN;
    }
    if (!has_fraction) return reject_number(reason, text, "is out of range for the column");
    return reject_number(reason, text, "is not an integer, which the column requires");
}

/* Writes a decimal without quotes, because the server would compare a quoted one as a float.
 * `size` is 256 * (the column's digits before the point) + (its digits after the point). */
static enum rows_write_result write_decimal(
    struct myco_buf *out, struct myco_slice text, int size, struct myco_buf *reason)
{
    int scale = number_scale(text), column_scale = size % 256;
    if (number_integer_digits(text) > size / 256)
        return reject_number(reason, text, "is out of range for the column");
    if (scale > column_scale) {
        myco_buf_printf(reason, "%.*s%s has %d decimal places, but the column stores only %d",
            excerpt_size(text), (const char *)text.data, ellipsis_for(text), scale, column_scale);
        return ROWS_TOO_WIDE;
    }
    bool is_plain = rec_is_number(text) && !memchr(text.data, 'e', text.size) &&
                    !memchr(text.data, 'E', text.size);
    if (!is_plain) return write_text(out, text);
    myco_buf_bytes(out, text.data, text.size);
    return ROWS_WRITTEN;
}

/* Rounds a value to a 4-byte float before writing it. The server compares FLOATs as doubles, so a
 * plain 0.1 would not match a stored 0.1, and it checks the range before it rounds. */
static enum rows_write_result write_float32(
    struct myco_buf *out, struct myco_slice text, struct myco_buf *reason)
{
    char digits[96] = {0}, *end = digits;
    if (text.size < sizeof digits) memcpy(digits, text.data, text.size);
    float value = strtof(digits, &end);
    if (end == digits || *end || !rec_is_number(text)) return write_text(out, text);
    if (isinf(value)) return reject_number(reason, text, "is out of range for the column");
    return write_text(out, (struct myco_slice){digits, rec_float_write((double)value, digits)});
}

static enum rows_write_result write_float(
    struct myco_buf *out, struct myco_slice text, int bytes, struct myco_buf *reason)
{
    if (number_fits_float(text, bytes))
        return bytes == 4 ? write_float32(out, text, reason) : write_text(out, text);
    return reject_number(reason, text, "has more digits than a floating-point column can store");
}

/* Returns false if MySQL would round a JSON number: all but 64-bit integers become doubles. */
static bool is_json_lossless(struct myco_slice json, struct myco_buf *reason)
{
    const char *pos = json.data, *end = pos + json.size;
    for (; pos < end; pos++) {
        if (*pos == '"') {
            for (pos++; pos < end && *pos != '"'; pos++) pos += *pos == '\\';
        } else if (*pos == '-' || (*pos >= '0' && *pos <= '9')) {
            struct myco_slice number = {pos, 1};
            bool is_integer = true;
            for (; pos + 1 < end && pos[1] && strchr("0123456789+-.eE", pos[1]);
                 pos++, number.size++)
                is_integer = is_integer && pos[1] >= '0' && pos[1] <= '9';
            char digits[NUMBER_INTEGER_TEXT_MAX];
            if (is_integer && number_format_integer(number, digits) &&
                !is_out_of_range(digits, *digits == '-' ? 8 : -8))
                continue;
            if (number_fits_float(number, 8) && abs(number_integer_digits(number)) < 308) continue;
            myco_buf_printf(reason, "MySQL would round the JSON number %.*s%s",
                excerpt_size(number), (const char *)number.data, ellipsis_for(number));
            return false;
        }
    }
    return true;
}

/* Returns the number of fractional digits, not counting trailing zeros. */
static int count_fraction_digits(struct myco_slice text)
{
    const char *decimal_point = memchr(text.data, '.', text.size),
               *end = (const char *)text.data + text.size;
    int digit_count = 0;
    for (const char *pos = decimal_point ? decimal_point + 1 : end;
         pos < end && *pos >= '0' && *pos <= '9'; pos++)
        if (*pos != '0') digit_count = (int)(pos - decimal_point);
    return digit_count;
}

static bool matches_digit_pattern(struct myco_slice text, const char *pattern)
{
    const char *pos = text.data;
    if (text.size < strlen(pattern)) return false;
    for (; *pattern; pattern++, pos++)
        if (*pattern == '0' ? *pos < '0' || *pos > '9' : *pos != *pattern) return false;
    return true;
}

/* Returns whether `text` has the server's own format, which allows invalid dates and times such as
 * 0000-00-00, -12:30:00 and 838:59:59. The server validates such values itself. */
static bool is_mysql_datetime(struct myco_slice text, enum my_column_kind kind)
{
    static const char allowed[] = "0123456789-: .";
    const char *chars = text.data;
    for (size_t i = 0; i < text.size; i++)
        if (!strchr(allowed, chars[i]) || !chars[i]) return false;
    if (kind != MY_TIME) return matches_digit_pattern(text, "0000-00-00");
    struct myco_slice time_text = {
        chars + (text.size && *chars == '-'), text.size - (text.size && *chars == '-')};
    return matches_digit_pattern(time_text, "00:00:00") ||
           matches_digit_pattern(time_text, "000:00:00");
}

static enum rows_write_result write_datetime(struct myco_buf *out, struct myco_slice text,
    const struct rows_column *column, struct myco_buf *reason)
{
    struct rec_datetime moment;
    char formatted[REC_DATETIME_TEXT_MAX];
    const char *chars = text.data;
    enum my_column_kind kind = (enum my_column_kind)column->kind;
    bool is_parsed = rec_datetime_read(&moment, text) && moment.has_date == (kind != MY_TIME) &&
                     !(kind == MY_DATE && moment.has_time);
    if (!is_parsed && !is_mysql_datetime(text, kind)) {
        const char *expected = kind == MY_DATE   ? "a date such as 2026-12-24"
                               : kind == MY_TIME ? "a time such as 18:30:00"
                                                 : "a timestamp such as 2026-12-24T18:30:00Z";
        myco_buf_printf(
            reason, "'%.*s%s' is not %s", excerpt_size(text), chars, ellipsis_for(text), expected);
        return ROWS_REJECTED;
    }
    if (kind != MY_DATE && count_fraction_digits(text) > column->type_modifier) {
        myco_buf_printf(
            reason, "%.*s is more precise than the column can store", excerpt_size(text), chars);
        return ROWS_REJECTED;
    }
    /* MySQL accepts a zero month or day, but no other impossible date, such as 2026-02-31. */
    if (!is_parsed && column->is_created_from_source && kind != MY_TIME &&
        memcmp(chars + 5, "00", 2) != 0 && memcmp(chars + 8, "28", 2) > 0) {
        myco_buf_printf(reason, "%.10s is not a day of the calendar", chars);
        return ROWS_REJECTED;
    }
    if (!is_parsed) return write_text(out, text);
    if (kind != MY_TIMESTAMP && moment.has_zone && moment.offset_s != 0) {
        myco_buf_printf(reason, "%.*s has a time zone, which the column cannot store",
            excerpt_size(text), chars);
        return ROWS_REJECTED;
    }
    if (moment.has_zone) moment = rec_datetime_to_zone(moment, 0);
    moment.has_zone = false;
    return write_text(out, (struct myco_slice){formatted, rec_datetime_write(&moment, formatted)});
}

static enum rows_write_result write_boolean(
    struct myco_buf *out, bool is_true, enum my_column_kind kind)
{
    const char *literal = is_true ? "true" : "false";
    if (kind == MY_TEXT || kind == MY_LONG_TEXT || kind == MY_JSON || kind == MY_ENUM)
        return write_text(out, myco_str(literal));
    myco_buf_u8(out, is_true ? '1' : '0');
    return ROWS_WRITTEN;
}

/* Returns whether the text exceeds the column's length, so that the caller can widen the column. */
static bool is_too_long(
    struct myco_slice text, const struct rows_column *column, struct myco_buf *reason)
{
    if (column->kind == MY_TEXT)
        return rows_is_text_too_long(text, (size_t)column->type_modifier, reason);
    if (!column->type_modifier || text.size <= (size_t)column->type_modifier) return false;
    myco_buf_printf(reason, "the value has %zu bytes, but the column allows at most %d", text.size,
        column->type_modifier);
    return true;
}

static enum rows_write_result write_value(struct myco_buf *out, struct rec_batch *batch,
    const struct rec_cell *cell, const struct rows_column *column, struct myco_buf *reason)
{
    enum my_column_kind kind = (enum my_column_kind)column->kind;
    if (cell->type == REC_NULL) {
        myco_buf_bytes(out, "null", 4);
        return ROWS_WRITTEN;
    }
    if (cell->type == REC_TRUE || cell->type == REC_FALSE)
        return write_boolean(out, cell->type == REC_TRUE, kind);
    struct myco_slice text = rec_plain_text(batch, cell);
    bool is_string = cell->type == REC_STRING;
    if (column->is_created_from_source && (kind == MY_DECIMAL || kind == MY_FLOAT) && is_string &&
        !rec_is_number(text)) {
        reject_number(reason, text, "is not a finite number");
        return ROWS_REJECTED; /* Widening the column would not help NaN or Infinity. */
    }
    switch (kind) {
    case MY_INTEGER: return write_integer(out, text, column->type_modifier, reason);
    case MY_DECIMAL: return write_decimal(out, text, column->type_modifier, reason);
    case MY_FLOAT: return write_float(out, text, column->type_modifier, reason);
    case MY_JSON: /* The modifier is -1 for MySQL's binary JSON, or else the length limit. */
        if (column->type_modifier >= 0)
            return write_json(out, cell, text, (size_t)column->type_modifier, reason);
        if (column->is_created_from_source && !is_string && !is_json_lossless(text, reason))
            return ROWS_REJECTED;
        return write_json(out, cell, text, 0, reason);
    case MY_BYTES:
        return is_too_long(text, column, reason) ? ROWS_TOO_WIDE : write_bytes(out, text);
    case MY_FIXED_BYTES:
        if (text.size >= (size_t)column->type_modifier) return write_bytes(out, text);
        myco_buf_printf(reason,
            "the value has %zu bytes, and MySQL would pad it to the column's fixed size of %d "
            "bytes",
            text.size, column->type_modifier);
        return ROWS_REJECTED;
    case MY_DATE:
    case MY_TIME:
    case MY_DATETIME:
    case MY_TIMESTAMP: return write_datetime(out, text, column, reason);
    case MY_YEAR:
        if (rec_text_equals(text, cell->type == REC_INTEGER ? "0" : "0000"))
            return write_text(out, myco_str("0000")); /* The string '0' would be the year 2000. */
        if (number_integer_digits(text) == 4 && number_scale(text) <= 0)
            return write_text(out, text);
        myco_buf_printf(reason, "%.*s is not a four-digit year such as 2026", excerpt_size(text),
            (const char *)text.data);
        return ROWS_REJECTED;
    case MY_ENUM:
        if (!rec_is_all_digits(text)) return write_text(out, text);
        myco_buf_printf(reason, "%.*s is not one of the values that the column allows",
            excerpt_size(text), (const char *)text.data);
        return ROWS_REJECTED;
    default:
        if (is_too_long(text, column, reason)) return ROWS_TOO_WIDE;
        return cell->type == REC_BYTES ? write_bytes(out, text) : write_text(out, text);
    }
}

static const char *const kind_names[] = {"text", "long", "integer", "decimal", "float", "bytes",
    "fixed", "json", "year", "word", "date", "time", "datetime", "timestamp", NULL};

const struct rows_format my_rows_format = {.type_name = "mycorrizal.mysql.rows",
    .kinds = kind_names,
    .separator = ",",
    .terminator = "",
    .write = write_value};
