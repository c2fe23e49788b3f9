/* Encodes a value in PostgreSQL's COPY text format for a column of a known type. The server
 * silently alters some values: it rounds 1.005 for numeric(8,2), drops a timestamp's zone, and
 * reads 01/02/2026 according to its settings. This file rejects such values. */
#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include "connectors/sql/exact_number.h"
#include "platform/optional_result.h"
#include "postgres.h"
#include "record/json_string.h"
#include "record/nested_json.h"
#include "record/remove_nul.h"

#define REPEAT_BYTE(byte) (UINT64_C(0x0101010101010101) * (byte))

/* Finds the next backslash or control character, eight bytes at a time. */
static const uint8_t *find_special_char(const uint8_t *pos, const uint8_t *end)
{
    for (uint64_t word; end - pos >= 8; pos += 8) {
        memcpy(&word, pos, sizeof word);
        uint64_t slash = word ^ REPEAT_BYTE('\\');
        uint64_t found = ((slash - REPEAT_BYTE(1)) & ~slash) | ((word - REPEAT_BYTE(0x20)) & ~word);
        if (found & REPEAT_BYTE(0x80)) break;
    }
    while (pos < end && *pos >= 0x20 && *pos != '\\') pos++;
    return pos;
}

static void write_escaped(struct myco_buf *out, struct myco_slice text)
{
    static const char escape_letters[256] = {
        ['\\'] = '\\', ['\n'] = 'n', ['\r'] = 'r', ['\t'] = 't'};
    const uint8_t *run_start = text.data, *end = run_start + text.size,
                  *pos = find_special_char(run_start, end);
    for (; pos < end; pos = find_special_char(pos + 1, end)) {
        if (!escape_letters[*pos]) continue;
        myco_buf_bytes(out, run_start, (size_t)(pos - run_start));
        myco_buf_u8(out, '\\');
        myco_buf_u8(out, (uint8_t)escape_letters[*pos]);
        run_start = pos + 1;
    }
    myco_buf_bytes(out, run_start, (size_t)(end - run_start));
}

static enum rows_write_result write_text(
    struct myco_buf *out, struct myco_slice text, struct myco_buf *reason)
{
    if (memchr(text.data, 0, text.size)) {
        myco_buf_printf(reason,
            "the value contains a NUL character (\\u0000), which PostgreSQL cannot store in text: "
            "set nul = \"remove\", or change the column's type to bytea");
        return ROWS_REJECTED;
    }
    write_escaped(out, text);
    return ROWS_WRITTEN;
}

/* Writes an integer in plain digits, because the server would reject a spelling such as 1.0. */
static enum rows_write_result write_integer(
    struct myco_buf *out, struct myco_slice text, int bytes, struct myco_buf *reason)
{
    const char *type_name = bytes == 2 ? "smallint" : bytes == 4 ? "integer" : "bigint";
    int excerpt_size = text.size < 40 ? (int)text.size : 40;
    const char *ellipsis = text.size > 40 ? "…" : "";
    char digits[NUMBER_INTEGER_TEXT_MAX];
    size_t text_size = number_format_integer(text, digits);
    if (number_overflows_integer(text, bytes) || number_scale(text) > 0) {
        myco_buf_printf(reason,
            number_scale(text) > 0 ? "%.*s%s is not an integer, as required for the type %s"
                                   : "%.*s%s is too large for the type %s",
            excerpt_size, (const char *)text.data, ellipsis, type_name);
        return ROWS_TOO_WIDE;
    }
    if (!text_size) return write_text(out, text, reason); /* Let the server report the error. */
    myco_buf_bytes(out, digits, text_size);
    return ROWS_WRITTEN;
}

static bool is_number_storable(
    struct myco_slice text, const struct rows_column *column, struct myco_buf *reason)
{
    int excerpt_size = text.size < 40 ? (int)text.size : 40;
    const char *ellipsis = text.size > 40 ? "…" : "", *from = text.data;
    if (column->kind == PG_FLOAT && !number_fits_float(text, column->type_modifier)) {
        myco_buf_printf(reason, "%.*s%s has more digits than a floating-point column can store",
            excerpt_size, from, ellipsis);
        return false;
    }
    if (column->kind != PG_NUMERIC || column->type_modifier < 0) return true;
    int scale = number_scale(text), column_scale = ((column->type_modifier & 0x7ff) ^ 1024) - 1024;
    int integer_digits_max = (column->type_modifier >> 16) - column_scale;
    if (integer_digits_max >= 0 && number_integer_digits(text) > integer_digits_max) {
        myco_buf_printf(
            reason, "%.*s%s would overflow the column's precision", excerpt_size, from, ellipsis);
        return false;
    }
    if (scale > column_scale && (scale > 0 || number_integer_digits(text) > 0)) {
        myco_buf_printf(reason, "%.*s%s has %d decimal places, but the column stores only %d",
            excerpt_size, from, ellipsis, scale, column_scale);
        return false;
    }
    return true;
}

/* The server rounds money, and skips the thousands separator of lc_monetary wherever it is, so 12.5
 * can become 125. This checks the digits after the last separator. Three can be a group. */
static bool is_money_storable(struct myco_slice text, bool is_number,
    const struct rows_column *column, struct myco_buf *reason)
{
    const uint8_t *chars = text.data;
    size_t end = text.size, places = column->type_modifier & 0xff;
    while (end > 0 && !isdigit(chars[end - 1])) end--;
    size_t start = end;
    while (start > 0 && isdigit(chars[start - 1])) start--;
    if (start < 2 || !isdigit(chars[start - 2])) return true;
    if (chars[start - 1] != '.' && chars[start - 1] != ',') return true;
    bool is_fraction = chars[start - 1] == column->type_modifier >> 8;
    if (!is_fraction && !is_number && end - start >= 3) return true;
    if (is_number || end - start != 3)
        while (end > start && chars[end - 1] == '0') end--;
    if (is_fraction && end - start <= places) return true;
    myco_buf_printf(reason, "%.*s would be rounded or misread as money under this lc_monetary",
        text.size < 40 ? (int)text.size : 40, (const char *)text.data);
    return false;
}

struct time_scanner {
    const char *pos, *end;
    bool failed;
};

static void scan_digits(struct time_scanner *scan, int count)
{
    for (; count > 0; count--, scan->pos++) {
        if (scan->pos >= scan->end || *scan->pos < '0' || *scan->pos > '9') {
            scan->failed = true;
            return;
        }
    }
}

/* Skips the next character if it is one of `chars`, and returns whether it was. */
MYCO_OPTIONAL_RESULT static bool accept_char(struct time_scanner *scan, const char *chars)
{
    if (scan->failed || scan->pos >= scan->end || !strchr(chars, *scan->pos)) return false;
    scan->pos++;
    return true;
}

static void scan_separator_and_digits(struct time_scanner *scan, const char *separator, int count)
{
    if (!accept_char(scan, separator)) scan->failed = true;
    scan_digits(scan, count);
}

/* Scans a date. PostgreSQL's years may have up to seven digits. */
static void scan_date(struct time_scanner *scan)
{
    scan_digits(scan, 4);
    for (int more = 0; more < 3 && accept_char(scan, "0123456789"); more++) continue;
    scan_separator_and_digits(scan, "-", 2);
    scan_separator_and_digits(scan, "-", 2);
}

/* Scans the digits after a decimal point, and returns their number without trailing zeros. */
MYCO_OPTIONAL_RESULT static int scan_fraction(struct time_scanner *scan)
{
    int count = 0;
    for (const char *start = scan->pos; accept_char(scan, "0123456789");)
        if (scan->pos[-1] != '0') count = (int)(scan->pos - start);
    return count;
}

/* Scans a time, and returns its number of fractional digits without trailing zeros. */
static int scan_time(struct time_scanner *scan)
{
    scan_digits(scan, 2);
    scan_separator_and_digits(scan, ":", 2);
    if (accept_char(scan, ":")) scan_digits(scan, 2);
    return accept_char(scan, ".,") ? scan_fraction(scan) : 0;
}

/* Scans an optional time zone, and returns whether there is one other than UTC. */
static bool scan_zone(struct time_scanner *scan)
{
    struct myco_slice rest = {scan->pos, (size_t)(scan->end - scan->pos)};
    if (rec_text_equals(rest, " UTC")) scan->pos = scan->end;
    if (rest.size > 1 && scan->pos < scan->end && strchr("+-", scan->pos[1]))
        accept_char(scan, " ");
    if (accept_char(scan, "Z")) return false;
    const char *zone_start = scan->pos;
    if (!accept_char(scan, "+-")) return false;
    scan_digits(scan, 2);
    for (int i = 0; i < 2 && scan->pos < scan->end && *scan->pos != ' '; i++) {
        if (!accept_char(scan, ":") && i > 0) break; /* An old offset has seconds: +00:19:32. */
        scan_digits(scan, 2);
    }
    while (zone_start < scan->pos && strchr("+-0:", *zone_start)) zone_start++;
    return zone_start < scan->pos;
}

/* Fast path for the most common format, 2026-12-24T18:30:00Z. */
static bool is_common_timestamp(struct myco_slice text)
{
    static const char pattern[] = "0000-00-00T00:00:00Z";
    const char *chars = text.data;
    if (text.size != sizeof pattern - 1) return false;
    for (size_t i = 0; i < sizeof pattern - 1; i++)
        if (pattern[i] == '0' ? chars[i] < '0' || chars[i] > '9' : chars[i] != pattern[i])
            return false;
    return true;
}

static bool reject_inexact(struct myco_slice text, struct myco_buf *reason)
{
    myco_buf_printf(reason, "%.*s is more precise than the column can store",
        text.size < 80 ? (int)text.size : 80, (const char *)text.data);
    return false;
}

static bool is_keyword(struct myco_slice text, const char *word)
{
    const uint8_t *chars = text.data;
    size_t size = 0;
    while (size < text.size && (chars[size] | 0x20) == word[size]) size++;
    return size == text.size && !word[size];
}

static bool is_time_storable(
    struct myco_slice text, const struct rows_column *column, struct myco_buf *reason)
{
    if (column->kind >= PG_TIMESTAMP && is_common_timestamp(text)) return true;
    struct time_scanner scan = {.pos = text.data, .end = (const char *)text.data + text.size};
    int fraction_digits = 0;
    bool has_zone = false;
    if (column->kind != PG_TIME && (is_keyword(text, "infinity") || is_keyword(text, "-infinity")))
        return true;
    if (column->kind != PG_TIME) scan_date(&scan);
    if (column->kind == PG_TIME || (column->kind != PG_DATE && accept_char(&scan, "T ")))
        fraction_digits = scan_time(&scan);
    if (column->kind == PG_DATE && scan.end - scan.pos > 3 && accept_char(&scan, "T "))
        while (accept_char(&scan, "0:.")) continue; /* A date loses nothing of midnight. */
    if (column->kind != PG_DATE) has_zone = scan_zone(&scan);
    if (column->kind != PG_TIME && scan.end - scan.pos == 3 && memcmp(scan.pos, " BC", 3) == 0)
        scan.pos = scan.end;
    if (scan.failed || scan.pos != scan.end) {
        const char *expected = column->kind == PG_DATE ? "a date such as 2026-12-24"
                               : column->kind == PG_TIME
                                   ? "a time such as 18:30:00"
                                   : "a timestamp such as 2026-12-24T18:30:00Z";
        myco_buf_printf(reason, "'%.*s' is not %s", text.size < 40 ? (int)text.size : 40,
            (const char *)text.data, expected);
        return false;
    }
    if (fraction_digits > column->type_modifier) return reject_inexact(text, reason);
    if (has_zone && column->kind != PG_TIMESTAMP_ZONE) {
        myco_buf_printf(reason, "%.*s has a time zone, which the column cannot store",
            (int)text.size, (const char *)text.data);
        return false;
    }
    return true;
}

/* The server knows many spellings of a zone, so this only looks for a date and at the fraction. */
static bool is_zoned_time_storable(struct myco_slice text, int precision, struct myco_buf *reason)
{
    struct time_scanner scan = {.pos = text.data, .end = (const char *)text.data + text.size};
    const char *point = memchr(text.data, '.', text.size);
    scan_date(&scan);
    bool has_date = !scan.failed;
    scan = (struct time_scanner){.pos = point ? point + 1 : scan.end, .end = scan.end};
    if (!has_date && scan_fraction(&scan) <= precision) return true;
    return reject_inexact(text, reason);
}

#define DAY_US   INT64_C(86400000000)
#define MONTH_US (30 * DAY_US)
#define YEAR_US  (12 * MONTH_US)

/* In microseconds. The last six are the fields of an interval. */
static const int64_t interval_steps[] = {
    1, 10, 100, 1000, 10000, 100000, 1000000, 60000000, 3600000000, DAY_US, MONTH_US, YEAR_US};
enum { STEP_SECOND = 6, STEP_MINUTE, STEP_HOUR, STEP_DAY, STEP_MONTH, STEP_YEAR };

/* Returns the microseconds of the unit that `scan` has reached, or 0 if there is none. */
static int64_t find_interval_unit(const struct time_scanner *scan)
{
    static const struct {
        const char *prefix;
        int64_t us;
    } units[] = {{"mic", 1}, {"u", 1}, {"ms", 1000}, {"millis", 1000}, {"mil", 1000 * YEAR_US},
        {"mo", MONTH_US}, {"m", 60000000}, {"s", 1000000}, {"h", 3600000000}, {"dec", 10 * YEAR_US},
        {"d", DAY_US}, {"w", 7 * DAY_US}, {"y", YEAR_US}, {"c", 100 * YEAR_US}};
    for (size_t i = 0; i < sizeof units / sizeof *units; i++) {
        const char *pos = scan->pos, *prefix = units[i].prefix;
        while (*prefix && pos < scan->end && (*pos++ | 0x20) == *prefix) prefix++;
        if (!*prefix) return units[i].us;
    }
    return 0;
}

/* Returns whether the decimal `number` of `unit` is a multiple of `step`. The server converts no
 * hours to days and no days to months, and rounds a fraction of a year to months. */
static bool is_interval_term_exact(struct myco_slice number, int64_t unit, int64_t step)
{
    if (unit >= YEAR_US && step < MONTH_US) step = MONTH_US;
    if ((unit < DAY_US && step >= DAY_US) || (unit < MONTH_US && step >= MONTH_US))
        return !number_scale(number) && !number_integer_digits(number);
    const char *pos = number.data, *end = pos + number.size;
    int64_t whole = 0, fraction = 0;
    for (; pos < end && *pos != '.'; pos++) whole = (whole * 10 + (*pos - '0') * unit) % step;
    while (--end > pos) {
        fraction += (*end - '0') * unit;
        if (fraction % 10) return false;
        fraction /= 10;
    }
    return (whole + fraction) % step == 0;
}

/* Checks each number of an interval such as "1 mon 2.5 days", "1-2 3 04:05:06" or "P1MT5M". */
static bool is_interval_storable(
    struct myco_slice text, const struct rows_column *column, struct myco_buf *reason)
{
    struct time_scanner scan = {.pos = text.data, .end = (const char *)text.data + text.size};
    int step = column->type_modifier, last_field = step < STEP_SECOND ? STEP_SECOND : step;
    int field = 0; /* The field that the separator after the previous number implies. */
    bool is_iso_date = accept_char(&scan, "P");
    while (scan.pos < scan.end) {
        const char *start = scan.pos;
        while (accept_char(&scan, "0123456789")) continue;
        if (accept_char(&scan, ".")) scan_fraction(&scan);
        struct myco_slice number = {start, (size_t)(scan.pos - start)};
        if (!number.size) {
            if (*scan.pos++ == 'T') is_iso_date = false;
            continue;
        }
        bool is_clock = accept_char(&scan, ":");
        bool is_date = (!field || field > STEP_DAY) && accept_char(&scan, "-");
        while (accept_char(&scan, " ")) continue;
        int64_t unit = field ? 0 : find_interval_unit(&scan);
        if (unit == interval_steps[STEP_MINUTE] && is_iso_date) unit = MONTH_US;
        if (!field && (is_clock || is_date)) field = is_clock ? STEP_HOUR : STEP_YEAR;
        if (field == STEP_MINUTE && memchr(number.data, '.', number.size)) { /* It is mm:ss.f. */
            if (step == STEP_HOUR) return reject_inexact(text, reason);
            field = STEP_SECOND;
        }
        bool precedes_number = scan.pos < scan.end && strchr("+-0123456789", *scan.pos);
        if (!unit) unit = interval_steps[field ? field : precedes_number ? STEP_DAY : last_field];
        if (!is_interval_term_exact(number, unit, interval_steps[step]))
            return reject_inexact(text, reason);
        field = is_clock || is_date ? field - 1 : 0;
    }
    return true;
}

/* Returns whether `text` is MySQL's zero date 0000-00-00, with or without the time 00:00:00. */
static bool is_zero_date(struct myco_slice text)
{
    const char *chars = text.data;
    for (size_t i = 0; i < text.size; i++)
        if (!chars[i] || !strchr("0-: .", chars[i])) return false;
    return text.size >= 10;
}

/* Rejects dates that MySQL can store but that do not exist: the year 0, 2026-00-00, 2026-02-31. */
static bool is_valid_calendar_date(struct myco_slice text, struct myco_buf *reason)
{
    static const long days[] = {0, 31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31};
    const char *chars = text.data;
    char date[11] = {0};
    if (text.size < 10 || chars[4] != '-' || chars[text.size - 1] == 'C') return true;
    memcpy(date, chars, 10);
    long year = strtol(date, NULL, 10), month = strtol(date + 5, NULL, 10);
    long day = strtol(date + 8, NULL, 10);
    bool is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    if (year > 0 && month >= 1 && month <= 12 && day >= 1 &&
        day <= days[month] - (month == 2 && !is_leap))
        return true;
    myco_buf_printf(reason, "%s is not a day of the calendar", date);
    return false;
}

static void write_without_nul(struct myco_buf *out, struct myco_slice text, bool is_json)
{
    struct myco_buf storage = {0};
    write_escaped(out, rec_remove_nul(text, is_json, &storage));
    if (storage.failed) out->failed = true;
    myco_buf_free(&storage);
}

/* The type modifier of a JSON column is 1 for jsonb, which cannot store \u0000, and 0 for json. */
static enum rows_write_result write_json(struct myco_buf *out, const struct rec_cell *cell,
    struct myco_slice text, const struct rows_column *column, struct myco_buf *reason)
{
    bool is_raw = cell->type == REC_INTEGER || cell->type == REC_DECIMAL || cell->type == REC_MAP ||
                  cell->type == REC_LIST || cell->flags & REC_UNTYPED;
    if (column->type_modifier && !column->removes_nul &&
        rec_find_nul(text, 0, is_raw) < text.size) {
        myco_buf_printf(reason,
            "the value contains a NUL character (\\u0000), which PostgreSQL cannot store in jsonb: "
            "set nul = \"remove\", or change the column's type to json");
        return ROWS_REJECTED;
    }
    struct myco_buf quoted = {0};
    if (!is_raw) {
        rec_json_quote(&quoted, text);
        text = myco_buf_unchecked_slice(&quoted);
    }
    if (column->removes_nul)
        write_without_nul(out, text, true);
    else
        write_escaped(out, text);
    if (quoted.failed) out->failed = true;
    myco_buf_free(&quoted);
    return ROWS_WRITTEN;
}

static bool is_storable(struct myco_slice text, bool is_number, const struct rows_column *type,
    struct myco_buf *reason);

/* Copies a part of a literal without its quotes, escapes and surrounding spaces. Returns the
 * position of the delimiter that ends it. */
static const char *unquote_part(
    const char *pos, const char *end, const char *delimiters, struct myco_buf *part)
{
    size_t size = part->size = 0;
    for (bool is_quoted = false; pos < end && (is_quoted || !strchr(delimiters, *pos)); pos++) {
        bool is_space = !is_quoted && isspace((uint8_t)*pos);
        if (pos + 1 < end && (*pos == '\\' || (is_quoted && *pos == '"' && pos[1] == '"'))) {
            pos++;
        } else if (*pos == '"') {
            is_quoted = !is_quoted;
            continue;
        }
        if (!is_space || size) myco_buf_u8(part, (uint8_t)*pos);
        if (!is_space) size = part->size;
    }
    part->size = size;
    return pos;
}

/* Checks the parts of a literal such as {1,"2"}, [1,2) or (a,,1). The server checks its syntax. */
static bool are_parts_storable(
    struct myco_slice text, const struct rows_column *type, struct myco_buf *reason)
{
    const char *delimiters = type->kind == PG_ARRAY    ? "{},"
                             : type->kind == PG_BOUNDS ? "{}[]()<>,"
                                                       : "(),";
    const char *pos = text.data, *end = pos + text.size;
    const char *brace = type->kind == PG_ARRAY && text.size ? memchr(pos, '{', text.size) : NULL;
    if (brace) pos = brace; /* Skips the dimensions in [0:1]={1,2}. */
    struct myco_buf storage = {0};
    bool is_exact = true;
    for (size_t index = 0; is_exact && pos < end && index < type->part_count; pos += pos < end) {
        pos = unquote_part(pos, end, delimiters, &storage);
        struct myco_slice part = myco_buf_unchecked_slice(&storage);
        if (part.size && !is_keyword(part, "null") && !is_keyword(part, "empty"))
            is_exact = !storage.failed && is_storable(part, false, &type->parts[index], reason);
        index += type->kind == PG_COMPOSITE && pos < end && *pos == ',';
    }
    myco_buf_free(&storage);
    return is_exact;
}

/* Returns whether the server stores `text` unaltered, if it accepts it as a value of `type`. */
static bool is_storable(
    struct myco_slice text, bool is_number, const struct rows_column *type, struct myco_buf *reason)
{
    size_t limit = (size_t)type->type_modifier;
    switch ((enum pg_column_kind)type->kind) {
    case PG_INTEGER:
    case PG_BYTES:
    case PG_JSON: return true;
    case PG_TEXT: return !rows_is_text_too_long(text, limit, reason);
    case PG_NAME: /* The type "char" also has the spelling \ooo. */
        if (text.size <= limit || (text.size == 4 && *(const char *)text.data == '\\')) return true;
        myco_buf_printf(
            reason, "the value has %zu bytes, but the column allows at most %zu", text.size, limit);
        return false;
    case PG_NUMERIC:
    case PG_FLOAT: return is_number_storable(text, type, reason);
    case PG_MONEY: return is_money_storable(text, is_number, type, reason);
    case PG_INTERVAL: return is_interval_storable(text, type, reason);
    case PG_TIME_ZONE: return is_zoned_time_storable(text, type->type_modifier, reason);
    case PG_ARRAY:
    case PG_BOUNDS:
    case PG_COMPOSITE: return are_parts_storable(text, type, reason);
    default: return is_time_storable(text, type, reason);
    }
}

/* Returns false if a string for a bytea element may be base64. */
static bool is_plain_bytes(struct myco_slice text, struct myco_buf *reason)
{
    if (!text.size || text.size % 4) return true;
    for (const uint8_t *pos = text.data, *end = pos + text.size; pos < end; pos++)
        if (*pos != '=' && rec_base64_digit(*pos) < 0) return true;
    myco_buf_printf(
        reason, "an element of a bytea array may be base64: write it as \\x and hex digits");
    return false;
}

/* Writes a JSON string or object as a quoted array element, and returns whether it is storable. */
static bool write_element(struct myco_buf *out, struct myco_slice json,
    const struct rows_column *array, struct myco_buf *reason)
{
    struct myco_buf plain_text = {0}, quoted = {0};
    const uint8_t *chars = json.data;
    if (*chars == '"') {
        if (myco_buf_reserve(&plain_text, json.size))
            plain_text.size =
                rec_json_unescape(plain_text.data, (struct myco_slice){chars + 1, json.size - 2});
    } else {
        myco_buf_bytes(&plain_text, json.data, json.size);
    }
    for (size_t i = 0; i < plain_text.size; i++) {
        if (plain_text.data[i] == '"' || plain_text.data[i] == '\\') myco_buf_u8(&quoted, '\\');
        myco_buf_u8(&quoted, plain_text.data[i]);
    }
    myco_buf_u8(out, '"');
    write_escaped(out, myco_buf_unchecked_slice(&quoted));
    myco_buf_u8(out, '"');
    if (plain_text.failed || quoted.failed) out->failed = true;
    struct myco_slice text = myco_buf_unchecked_slice(&plain_text);
    bool is_exact = array->parts->kind == PG_BYTES ? is_plain_bytes(text, reason)
                                                   : is_storable(text, false, array->parts, reason);
    myco_buf_free(&plain_text);
    myco_buf_free(&quoted);
    return is_exact;
}

/* Converts a JSON list such as ["a",null,[1]] to the array literal {"a",null,{1}}. */
static enum rows_write_result write_array(struct myco_buf *out, struct myco_slice list,
    const struct rows_column *column, struct myco_buf *reason)
{
    const uint8_t *json = list.data;
    for (size_t pos = 0, size; pos < list.size; pos += size) {
        uint8_t c = json[pos];
        size = 1;
        if (c == '"' || c == '{') {
            struct rec_json_iter iterator = {
                .data = json, .next = (uint32_t)pos, .end = (uint32_t)list.size, .is_list = true};
            /* A value starts at `pos`, so the iterator finds it. */
            (void)rec_json_iter_next(&iterator);
            size = iterator.size;
            if (!write_element(out, myco_bytes(json + pos, size), column, reason))
                return ROWS_REJECTED;
        } else if (c == '-' || isdigit(c)) {
            size = strspn((const char *)json + pos, "0123456789+-.eE"); /* The list ends with ]. */
            myco_buf_bytes(out, json + pos, size);
            if (!is_storable(myco_bytes(json + pos, size), true, column->parts, reason))
                return ROWS_REJECTED;
        } else if (!strchr(" \t\r\n", c)) {
            myco_buf_u8(out, c == '[' ? '{' : c == ']' ? '}' : c);
        }
    }
    return ROWS_WRITTEN;
}

/* Returns whether the text is in bytea's hex format, as in a CSV file that COPY has written. */
static bool is_hex_format(struct myco_slice text)
{
    const uint8_t *chars = text.data;
    if (text.size < 2 || text.size % 2 || memcmp(chars, "\\x", 2) != 0) return false;
    for (size_t i = 2; i < text.size; i++)
        if (!isxdigit(chars[i])) return false;
    return true;
}

static enum rows_write_result write_value(struct myco_buf *out, struct rec_batch *batch,
    const struct rec_cell *cell, const struct rows_column *column, struct myco_buf *reason)
{
    if (cell->type == REC_NULL) {
        myco_buf_bytes(out, "\\N", 2);
        return ROWS_WRITTEN;
    }
    if (cell->type == REC_TRUE || cell->type == REC_FALSE) {
        const char *word = cell->type == REC_TRUE ? "true" : "false";
        myco_buf_bytes(out, word, strlen(word));
        return ROWS_WRITTEN;
    }
    struct myco_slice text = rec_plain_text(batch, cell);
    switch ((enum pg_column_kind)column->kind) {
    case PG_INTEGER:
        if (cell->type != REC_INTEGER || text.size > 2 * (size_t)column->type_modifier)
            return write_integer(out, text, column->type_modifier, reason);
        myco_buf_bytes(out, text.data, text.size);
        return ROWS_WRITTEN;
    case PG_NUMERIC:
    case PG_FLOAT:
        if (!is_number_storable(text, column, reason)) return ROWS_TOO_WIDE;
        break;
    case PG_DATE:
    case PG_TIME:
    case PG_TIMESTAMP:
    case PG_TIMESTAMP_ZONE:
        if (!is_time_storable(text, column, reason)) return ROWS_REJECTED;
        if (!column->is_created_from_source || column->kind == PG_TIME) break;
        if (is_zero_date(text)) return write_text(out, myco_str("-infinity"), reason);
        if (!is_valid_calendar_date(text, reason)) return ROWS_REJECTED;
        break;
    case PG_BYTES:
        if (cell->type == REC_STRING && cell->flags & REC_UNTYPED && is_hex_format(text)) break;
        myco_buf_bytes(out, "\\\\x", 3);
        rec_write_hex(out, text);
        return ROWS_WRITTEN;
    case PG_JSON: return write_json(out, cell, text, column, reason);
    default:
        if (column->kind == PG_ARRAY && cell->type == REC_LIST)
            return write_array(out, text, column, reason);
        if (column->is_microseconds && cell->type == REC_INTEGER) {
            size_t start = out->size;
            myco_buf_printf(out, "%.*s microseconds", (int)text.size, (const char *)text.data);
            if (!out->failed) text = myco_bytes(out->data + start, out->size - start);
            return is_interval_storable(text, column, reason) ? ROWS_WRITTEN : ROWS_REJECTED;
        }
        if (!is_storable(text, cell->type == REC_DECIMAL, column, reason))
            return column->kind == PG_TEXT ? ROWS_TOO_WIDE : ROWS_REJECTED;
        if (!column->removes_nul) break;
        write_without_nul(out, text, false);
        return ROWS_WRITTEN;
    }
    return write_text(out, text, reason);
}

static const char *const kind_names[] = {"text", "integer", "numeric", "float", "money", "bytes",
    "json", "name", "interval", "array", "bounds", "composite", "date", "time_zone", "time",
    "timestamp", "timestamp_zone", NULL};

const struct rows_format pg_rows_format = {.type_name = "mycorrizal.postgres.rows",
    .kinds = kind_names,
    .separator = "\t",
    .terminator = "\n",
    .prefixes_row_number = true,
    .write = write_value};
