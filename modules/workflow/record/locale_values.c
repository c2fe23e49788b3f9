/* Interprets dates and numbers whose meaning depends on the locale. See locale_values.h. */
#include "record/locale_values.h"

#include <stdio.h>
#include <string.h>

#include "platform/optional_result.h"
#include "record/datetime.h"

static const char *const notation_names[REC_NOTATION_COUNT] = {"", "dmy", "mdy", "comma", "point"};

const char *rec_notation_name(enum rec_notation notation)
{
    return notation_names[notation];
}

int rec_notation_find(struct myco_slice name)
{
    for (int i = 0; i < REC_NOTATION_COUNT; i++)
        if (rec_text_equals(name, notation_names[i])) return i;
    return -1;
}

struct cursor {
    const uint8_t *pos, *end;
};

/* Skips the next byte if it is `byte`, and returns whether it was. */
MYCO_OPTIONAL_RESULT static bool accept_byte(struct cursor *in, uint8_t byte)
{
    if (in->pos == in->end || *in->pos != byte) return false;
    in->pos++;
    return true;
}

/* Returns whether there were any spaces. */
MYCO_OPTIONAL_RESULT static bool skip_spaces(struct cursor *in)
{
    const uint8_t *start_pos = in->pos;
    while (accept_byte(in, ' ')) continue;
    return in->pos > start_pos;
}

/* Reads at most `limit` digits, and returns how many it read. */
static unsigned read_digits(struct cursor *in, unsigned limit, unsigned *value)
{
    unsigned digit_count = 0;
    for (*value = 0; digit_count < limit && in->pos < in->end && *in->pos >= '0' && *in->pos <= '9';
         digit_count++)
        *value = *value * 10 + (*in->pos++ - '0');
    return digit_count;
}

static struct cursor trimmed_cursor(const uint8_t *text, size_t size)
{
    struct cursor in = {text, text + size};
    skip_spaces(&in);
    while (in.end > in.pos && in.end[-1] == ' ') in.end--;
    return in;
}

struct local_date {
    unsigned first_part, second_part, year;
    uint8_t separator;
    bool has_time, has_short_year;
    bool is_padded; /* The day and the month have two digits each. */
    unsigned hour, minute, seconds;
    struct cursor fraction, zone; /* The original text. */
};

static bool accept_word(struct cursor *in, const char *word)
{
    size_t word_size = strlen(word);
    if ((size_t)(in->end - in->pos) < word_size) return false;
    for (size_t i = 0; i < word_size; i++)
        if ((in->pos[i] & ~0x20) != word[i]) return false;
    in->pos += word_size;
    return true;
}

static bool read_am_pm(struct cursor *in, struct local_date *date)
{
    bool is_pm = accept_word(in, "PM");
    if (!is_pm && !accept_word(in, "AM")) return true;
    if (date->hour < 1 || date->hour > 12) return false;
    date->hour = date->hour % 12 + (is_pm ? 12 : 0);
    return true;
}

static bool read_time_zone(struct cursor *in, struct local_date *date)
{
    unsigned hours, minutes;
    date->zone.pos = in->pos;
    if (accept_word(in, "UTC") || accept_word(in, "GMT") || accept_word(in, "Z")) {
        date->zone = (struct cursor){(const uint8_t *)"Z", (const uint8_t *)"Z" + 1};
    } else if (accept_byte(in, '+') || accept_byte(in, '-')) {
        if (read_digits(in, 2, &hours) != 2) return false;
        accept_byte(in, ':');
        if (read_digits(in, 2, &minutes) != 2 || hours > 23 || minutes > 59) return false;
        date->zone.end = in->pos;
    } else {
        date->zone.end = in->pos;
    }
    return in->pos == in->end;
}

static bool read_time(struct cursor *in, struct local_date *date)
{
    unsigned unused_fraction;
    date->has_time = true;
    if (!read_digits(in, 2, &date->hour) || !accept_byte(in, ':') ||
        !read_digits(in, 2, &date->minute))
        return false;
    if (accept_byte(in, ':')) {
        if (!read_digits(in, 2, &date->seconds)) return false;
        if (accept_byte(in, '.') || accept_byte(in, ',')) {
            date->fraction.pos = in->pos;
            if (!read_digits(in, 9, &unused_fraction)) return false;
            date->fraction.end = in->pos;
        }
    }
    skip_spaces(in);
    if (!read_am_pm(in, date)) return false;
    skip_spaces(in);
    return date->hour < 24 && date->minute < 60 && date->seconds < 61 && read_time_zone(in, date);
}

/* Parses dates such as 28/2/2023, 28-02-23 and 28.02.2023 6:30 PM. With `.` or `-` and a two-digit
 * year, the day and month must have two digits too, so that 1.2.34 is not a date. */
static bool read_date(struct local_date *date, const uint8_t *text, size_t size)
{
    struct cursor in = trimmed_cursor(text, size);
    *date = (struct local_date){0};
    unsigned digits = read_digits(&in, 2, &date->first_part);
    if (!digits || in.pos == in.end || !*in.pos || !strchr("/-.", *in.pos)) return false;
    date->separator = *in.pos++;
    digits += read_digits(&in, 2, &date->second_part);
    if (!accept_byte(&in, date->separator)) return false;
    unsigned year_digits = read_digits(&in, 4, &date->year);
    date->is_padded = digits == 4;
    date->has_short_year = year_digits == 2;
    if (date->has_short_year && (date->is_padded || date->separator == '/'))
        date->year += date->year > 68 ? 1900 : 2000;
    else if (year_digits != 4)
        return false;
    if (!date->first_part || !date->second_part || date->first_part > 31 ||
        date->second_part > 31 || (date->first_part > 12 && date->second_part > 12))
        return false;
    if (in.pos == in.end) return true;
    bool has_separator = accept_byte(&in, ',') || accept_byte(&in, 'T');
    return (skip_spaces(&in) || has_separator) && read_time(&in, date);
}

static bool has_ambiguous_two_digit_year(const struct local_date *date)
{
    return date->has_short_year && date->year >= 2030;
}

bool rec_short_date_read(struct rec_short_date *out, const uint8_t *text, size_t size)
{
    struct local_date date;
    if (!read_date(&date, text, size) || !date.has_short_year) return false;
    unsigned year = date.year % 100;
    *out = (struct rec_short_date){.first = (uint8_t)date.first_part,
        .second = (uint8_t)date.second_part,
        .year = (uint8_t)year,
        .has_date_separators = date.separator == '/' || (date.separator == '.' && date.has_time),
        .may_start_with_year = date.is_padded && date.second_part <= 12 && year >= 1 && year <= 31};
    return true;
}

bool rec_has_unlikely_year(const uint8_t *text, size_t size)
{
    struct local_date date;
    if (!read_date(&date, text, size) || date.has_short_year || date.has_time) return false;
    /* Accept 01.01.0001, 01.01.1753 and 31.12.9999: databases use them for "no start or end". */
    bool is_open_start =
        date.first_part == 1 && date.second_part == 1 && (date.year == 1 || date.year == 1753);
    bool is_sentinel_end = date.first_part + date.second_part == 31 + 12 && date.year % 1000 == 999;
    return !is_open_start && !is_sentinel_end && (date.year < 1800 || date.year > 2100);
}

static bool store_date(struct rec_batch *batch, struct rec_cell *cell,
    const struct local_date *date, enum rec_notation notation)
{
    unsigned day = notation == REC_DAY_FIRST ? date->first_part : date->second_part;
    unsigned month = notation == REC_DAY_FIRST ? date->second_part : date->first_part;
    struct rec_datetime datetime; /* Only for checking that the date exists. */
    char text[64];
    if (has_ambiguous_two_digit_year(date)) return false;
    int text_size = snprintf(text, sizeof text, "%04u-%02u-%02u", date->year, month, day);
    if (date->has_time) {
        size_t fraction = (size_t)(date->fraction.end - date->fraction.pos);
        size_t zone = (size_t)(date->zone.end - date->zone.pos);
        text_size += snprintf(text + text_size, sizeof text - (size_t)text_size,
            "T%02u:%02u:%02u%s%.*s%.*s", date->hour, date->minute, date->seconds,
            fraction ? "." : "", (int)fraction, fraction ? (const char *)date->fraction.pos : "",
            (int)zone, zone ? (const char *)date->zone.pos : "");
    }
    struct myco_slice iso_text = {text, (size_t)text_size};
    if (!rec_datetime_read(&datetime, iso_text)) return false;
    rec_set_text(batch, cell, date->has_time ? REC_TIMESTAMP : REC_DATE, iso_text);
    return true;
}

static enum rec_hint date_format_hint(const struct local_date *date)
{
    if (has_ambiguous_two_digit_year(date)) return REC_HINT_NO_CENTURY;
    if (date->first_part > 12) return REC_HINT_DAY_FIRST;
    if (date->second_part > 12) return REC_HINT_MONTH_FIRST;
    if (date->separator == '.') return REC_HINT_DOTTED_DATE;
    return date->first_part == date->second_part ? REC_HINT_SAME_DATE : REC_HINT_AMBIGUOUS_DATE;
}

/* The digit groups and separators of a number. In "1.234.567,5", the inner separator is a dot and
 * the last is a comma. */
struct locale_number {
    bool negative, has_exponent;
    unsigned first_digits, last_digits; /* The digit counts of the first and last group. */
    unsigned digit_group_count;
    bool has_thousands_groups; /* Inner groups have three digits, and the first has one to three. */
    uint8_t inner_separator;   /* The separator between all groups but the last two; 0 if none. */
    uint8_t last_separator;    /* The separator before the last group. */
    bool has_leading_zeros;    /* Suggests an identifier, such as a postcode, not a quantity. */
};

/* Reads a dot, a comma, or a space that can separate thousands. Returns 0 if there is none. */
static uint8_t read_separator(struct cursor *in)
{
    static const char *const spaces[] = {" ", "\xc2\xa0", "\xe2\x80\xaf", "\xe2\x80\x89"};
    if (accept_byte(in, ',')) return ',';
    if (accept_byte(in, '.')) return '.';
    for (size_t i = 0; i < sizeof spaces / sizeof *spaces; i++) {
        size_t size = strlen(spaces[i]);
        if ((size_t)(in->end - in->pos) <= size || memcmp(in->pos, spaces[i], size) != 0) continue;
        in->pos += size;
        return ' ';
    }
    return 0;
}

static unsigned skip_digits(struct cursor *in)
{
    const uint8_t *first_digit = in->pos;
    while (in->pos < in->end && *in->pos >= '0' && *in->pos <= '9') in->pos++;
    return (unsigned)(in->pos - first_digit);
}

static bool skip_exponent(struct cursor *in)
{
    if (!accept_byte(in, 'e') && !accept_byte(in, 'E')) return false;
    if (!accept_byte(in, '-')) accept_byte(in, '+');
    return skip_digits(in) > 0;
}

static bool read_number(struct locale_number *number, const uint8_t *text, size_t size)
{
    struct cursor in = trimmed_cursor(text, size);
    *number = (struct locale_number){.has_thousands_groups = true, .digit_group_count = 1};
    number->negative = accept_byte(&in, '-');
    if (!number->negative) accept_byte(&in, '+');
    const uint8_t *first_digit = in.pos;
    number->first_digits = number->last_digits = skip_digits(&in);
    number->has_leading_zeros = number->first_digits > 1 && *first_digit == '0';
    for (uint8_t separator; (separator = read_separator(&in));) {
        if (number->digit_group_count > 1) {
            number->has_thousands_groups &= number->last_digits == 3;
            if (number->inner_separator && number->inner_separator != number->last_separator)
                return false;
            number->inner_separator = number->last_separator;
        }
        number->last_separator = separator;
        number->last_digits = skip_digits(&in);
        number->digit_group_count++;
    }
    number->has_thousands_groups &=
        number->first_digits >= 1 && number->first_digits <= 3 && *first_digit != '0';
    if (in.pos < in.end) number->has_exponent = skip_exponent(&in);
    return in.pos == in.end && number->first_digits + number->last_digits > 0;
}

static enum rec_hint one_separator_hint(const struct locale_number *number, bool may_be_thousands)
{
    if (number->last_separator == ' ')
        return may_be_thousands ? REC_HINT_LONG_INTEGER : REC_HINT_OTHER;
    if (number->last_separator == ',' && !number->last_digits) return REC_HINT_OTHER;
    if (may_be_thousands)
        return number->last_separator == ',' ? REC_HINT_EITHER_COMMA : REC_HINT_EITHER_POINT;
    return number->last_separator == ',' ? REC_HINT_COMMA : REC_HINT_POINT;
}

static enum rec_hint number_hint(const struct locale_number *number)
{
    bool may_be_thousands =
        number->has_thousands_groups && number->last_digits == 3 && !number->has_exponent;
    if (number->has_leading_zeros) return REC_HINT_OTHER;
    if (number->digit_group_count == 1)
        return number->first_digits > 3 ? REC_HINT_LONG_INTEGER : REC_HINT_INTEGER;
    if (number->digit_group_count == 2) return one_separator_hint(number, may_be_thousands);
    if (!number->has_thousands_groups || !number->last_digits || number->last_separator == ' ')
        return REC_HINT_OTHER;
    if (number->inner_separator != number->last_separator) /* 1.234,5 */
        return number->last_separator == ',' ? REC_HINT_GROUPS_COMMA : REC_HINT_GROUPS_POINT;
    if (!may_be_thousands) return REC_HINT_OTHER;
    if (number->last_separator == '.') return REC_HINT_MANY_POINTS;
    return number->first_digits == 3 ? REC_HINT_MANY_COMMAS : REC_HINT_GROUPS_POINT;
}

static bool is_ipv4_address(const uint8_t *text, size_t size)
{
    struct cursor in = trimmed_cursor(text, size);
    for (int i = 0; i < 4; i++) {
        unsigned octet;
        if (i && !accept_byte(&in, '.')) return false;
        const uint8_t *from = in.pos;
        unsigned digits = read_digits(&in, 3, &octet);
        if (!digits || octet > 255 || (digits > 1 && *from == '0')) return false;
    }
    return in.pos == in.end;
}

/* Rewrites a number with only its digits, a decimal point and its exponent. */
static bool store_number(struct rec_batch *batch, struct rec_cell *cell,
    const struct locale_number *number, enum rec_notation notation)
{
    uint8_t decimal_mark = notation == REC_DECIMAL_COMMA ? ',' : '.';
    uint8_t *out = rec_batch_reserve(batch, cell->size + 3), *to = out;
    if (!out) return true;
    struct cursor in = trimmed_cursor(batch->data + cell->offset, cell->size);
    bool has_point = false;
    if (number->negative) *to++ = '-';
    if (!number->first_digits) *to++ = '0';
    for (; in.pos < in.end; in.pos++) {
        bool is_exponent = *in.pos == 'e' || *in.pos == 'E';
        if (*in.pos >= '0' && *in.pos <= '9') *to++ = *in.pos;
        if (*in.pos == decimal_mark) *to++ = '.';
        has_point |= *in.pos == decimal_mark || is_exponent;
        if (!is_exponent) continue;
        memcpy(to, in.pos, (size_t)(in.end - in.pos));
        to += in.end - in.pos;
        break;
    }
    cell->size = (uint32_t)(to - out);
    cell->offset = rec_batch_commit_reserved(batch, cell->size);
    cell->type = has_point ? REC_DECIMAL : REC_INTEGER;
    cell->flags = REC_DIRTY;
    return true;
}

static bool is_null_marker(const uint8_t *text, size_t size)
{
    static const char *const placeholders[] = {"", "-", "--", "n/a", "na", "nan", "null", "none",
        "#n/a", "\\n", "?", ".", "00/00/0000", "unknown"};
    struct cursor in = trimmed_cursor(text, size);
    size = (size_t)(in.end - in.pos);
    for (size_t i = 0; i < sizeof placeholders / sizeof *placeholders; i++) {
        if (strlen(placeholders[i]) != size) continue;
        size_t k = 0;
        while (k < size && (in.pos[k] >= 'A' && in.pos[k] <= 'Z' ? in.pos[k] + 32 : in.pos[k]) ==
                               (uint8_t)placeholders[i][k])
            k++;
        if (k == size) return true;
    }
    return false;
}

static bool is_iso_timestamp(const uint8_t *text, size_t size)
{
    struct rec_datetime datetime;
    return size >= 16 && text[4] == '-' && text[13] == ':' &&
           rec_datetime_read(&datetime, (struct myco_slice){text, size});
}

enum rec_hint rec_classify_notation(const uint8_t *text, size_t size)
{
    struct local_date date;
    struct locale_number number;
    if (is_iso_timestamp(text, size)) return REC_HINT_ISO;
    if (is_null_marker(text, size)) return REC_HINT_EMPTY;
    if (read_date(&date, text, size)) return date_format_hint(&date);
    if (!read_number(&number, text, size)) return REC_HINT_OTHER;
    return number.digit_group_count == 4 && is_ipv4_address(text, size) ? REC_HINT_OTHER
                                                                        : number_hint(&number);
}

bool rec_apply_notation(struct rec_batch *batch, struct rec_cell *cell, enum rec_notation notation)
{
    const uint8_t *text = batch->data + cell->offset;
    struct local_date date;
    struct locale_number number;
    if (cell->type != REC_STRING || notation == REC_AS_WRITTEN || is_null_marker(text, cell->size))
        return true;
    if (notation == REC_DAY_FIRST || notation == REC_MONTH_FIRST)
        return !read_date(&date, text, cell->size) || store_date(batch, cell, &date, notation);
    if (!read_number(&number, text, cell->size)) return true;
    enum rec_hint hint = number_hint(&number);
    if (hint == REC_HINT_OTHER || (number.last_separator && !number.last_digits)) return true;
    bool has_point =
        hint == REC_HINT_POINT || hint == REC_HINT_GROUPS_POINT || hint == REC_HINT_MANY_COMMAS;
    bool has_comma =
        hint == REC_HINT_COMMA || hint == REC_HINT_GROUPS_COMMA || hint == REC_HINT_MANY_POINTS;
    if (notation == REC_DECIMAL_COMMA ? has_point : has_comma) return false;
    return store_number(batch, cell, &number, notation);
}

enum rec_undecided rec_undecided_for_type(const char *type)
{
    if (strcmp(type, "date") == 0 || strcmp(type, "timestamp") == 0) return REC_UNDECIDED_DATES;
    if (strcmp(type, "integer") == 0 || strcmp(type, "number") == 0) return REC_UNDECIDED_NUMBERS;
    return REC_DECIDED;
}

static const char *choose_date_order(const struct rec_convention *convention, bool is_date_column,
    const struct local_date *date, enum rec_notation *notation)
{
    enum rec_hint hint = date_format_hint(date);
    if (!is_date_column && date->has_short_year && date->separator != '/' && !date->has_time)
        return "it could be a date or a code; set the column to \"date\" or \"text\" in `types`";
    if ((*notation = convention->dates)) return NULL;
    if (hint == REC_HINT_AMBIGUOUS_DATE)
        return "the first rows do not show the order of day and month; set dates = \"dmy\" or "
               "\"mdy\"";
    *notation = hint == REC_HINT_MONTH_FIRST ? REC_MONTH_FIRST : REC_DAY_FIRST;
    return NULL;
}

static const char *choose_decimal_separator(
    enum rec_notation convention, bool may_be_pair, enum rec_hint hint, enum rec_notation *notation)
{
    bool is_comma = convention == REC_DECIMAL_COMMA;
    if (hint == REC_HINT_GROUPS_COMMA || (hint == REC_HINT_COMMA && (is_comma || !may_be_pair)))
        *notation = convention ? convention : REC_DECIMAL_COMMA;
    else if (hint == REC_HINT_GROUPS_POINT || (hint == REC_HINT_POINT && is_comma))
        *notation = convention ? convention : REC_DECIMAL_POINT;
    if (hint < REC_HINT_MANY_POINTS) return NULL;
    if (!convention)
        return "the first rows do not show the decimal separator; set decimal = \".\" or \",\"";
    /* Unless the separator marks thousands or is a decimal comma, the value is right as written. */
    bool has_points = hint == REC_HINT_MANY_POINTS || hint == REC_HINT_EITHER_POINT;
    if (hint == REC_HINT_EITHER_COMMA || has_points == is_comma) *notation = convention;
    return NULL;
}

const char *rec_choose_notation(const struct rec_convention *convention,
    enum rec_undecided undecided, struct myco_slice text, enum rec_notation *notation)
{
    struct local_date date;
    bool is_date_column = undecided == REC_UNDECIDED_DATES;
    *notation = REC_AS_WRITTEN;
    if (read_date(&date, text.data, text.size)) {
        bool may_be_date = is_date_column || (undecided == REC_UNDECIDED_ANY &&
                                                 !rec_has_unlikely_year(text.data, text.size));
        if (!may_be_date || convention->keeps_dates) return NULL;
        return choose_date_order(convention, is_date_column, &date, notation);
    }
    if (is_date_column) return NULL;
    return choose_decimal_separator(
        undecided == REC_UNDECIDED_GROUPING ? REC_DECIMAL_POINT : convention->decimal,
        convention->has_comma_separator, rec_classify_notation(text.data, text.size), notation);
}
