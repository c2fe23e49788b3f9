/* See datetime.h. */
#include "record/datetime.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

#include "platform/optional_result.h"
#include "platform/text.h"

enum { SECONDS_PER_DAY = 86400 };

/* The date and time components parsed from a string. A missing component is -1. */
struct parsed_fields {
    int year, month, day, hour, minute, second;
    int day_of_year, am_pm; /* `am_pm` is 0 for AM and 1 for PM. */
    uint32_t nanos;
    uint8_t fraction_digits;
    bool has_zone, is_unix;
    int32_t offset_s;
    int64_t unix_s;
};

struct cursor {
    const char *pos, *end;
};

static bool is_leap_year(int year)
{
    return year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
}

static int days_in_month(int year, int month)
{
    static const int days[] = {31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31};
    return days[month - 1] + (month == 2 && is_leap_year(year));
}

/* Returns the days since 1970. The calculation starts years in March, to put leap days last. */
static int64_t days_from_civil(int year, int month, int day)
{
    int64_t shifted_year = year - (month <= 2) + 400;
    int64_t days_since_march_first = (153 * (month + (month > 2 ? -3 : 9)) + 2) / 5 + day - 1;
    return shifted_year * 365 + shifted_year / 4 - shifted_year / 100 + shifted_year / 400 +
           days_since_march_first - 719468 - 146097;
}

static void civil_from_days(int64_t days, int *year, int *month, int *day)
{
    int64_t shifted_days = days + 719468 + 146097, era = shifted_days / 146097,
            day_of_era = shifted_days % 146097;
    int64_t year_of_era =
        (day_of_era - day_of_era / 1460 + day_of_era / 36524 - day_of_era / 146096) / 365;
    int64_t day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100),
            m = (5 * day_of_year + 2) / 153;
    *day = (int)(day_of_year - (153 * m + 2) / 5 + 1);
    *month = (int)(m < 10 ? m + 3 : m - 9);
    *year = (int)(year_of_era + era * 400 - 400 + (*month <= 2));
}

static bool is_at_digit(const struct cursor *cursor)
{
    return cursor->pos < cursor->end && isdigit((unsigned char)*cursor->pos);
}

static bool read_digits(struct cursor *cursor, int min_digits, int max_digits, int *value)
{
    int digit_count = 0, sum = 0;
    while (digit_count < max_digits && is_at_digit(cursor)) {
        sum = sum * 10 + (*cursor->pos++ - '0');
        digit_count++;
    }
    *value = sum;
    return digit_count >= min_digits;
}

/* Skips the next character if it is `c`, and returns whether it was. */
MYCO_OPTIONAL_RESULT static bool accept_char(struct cursor *cursor, char c)
{
    if (cursor->pos == cursor->end || *cursor->pos != c) return false;
    cursor->pos++;
    return true;
}

/* Reads the digits of a fractional second, dropping any beyond nanoseconds. */
static bool read_fraction(struct cursor *cursor, struct parsed_fields *parts)
{
    const char *first_digit = cursor->pos;
    parts->nanos = 0;
    for (uint32_t unit = 100000000; is_at_digit(cursor); cursor->pos++, unit /= 10)
        parts->nanos += (uint32_t)(*cursor->pos - '0') * unit;
    parts->fraction_digits =
        (uint8_t)(cursor->pos - first_digit > 9 ? 9 : cursor->pos - first_digit);
    return cursor->pos > first_digit;
}

static bool accept_word(struct cursor *cursor, const char *text)
{
    size_t word_size = strlen(text);
    if ((size_t)(cursor->end - cursor->pos) < word_size ||
        myco_strncasecmp(cursor->pos, text, word_size) != 0)
        return false;
    cursor->pos += word_size;
    return true;
}

/* Reads a time zone such as Z, UTC, +01, +0100 or +01:00. */
static bool read_zone(struct cursor *cursor, struct parsed_fields *parts)
{
    parts->has_zone = true;
    parts->offset_s = 0;
    if (accept_word(cursor, "UTC") || accept_word(cursor, "GMT") || accept_word(cursor, "Z"))
        return true;
    bool is_west = accept_char(cursor, '-');
    if (!is_west && !accept_char(cursor, '+')) return false;
    int hours, minutes = 0;
    if (!read_digits(cursor, 2, 2, &hours)) return false;
    bool has_colon = accept_char(cursor, ':');
    bool has_minutes = is_at_digit(cursor);
    if ((has_colon || has_minutes) && !read_digits(cursor, 2, 2, &minutes)) return false;
    parts->offset_s = (hours * 60 + minutes) * (is_west ? -60 : 60);
    return hours < 24 && minutes < 60;
}

static const char *const months[] = {"January", "February", "March", "April", "May", "June", "July",
    "August", "September", "October", "November", "December"};
static const char *const weekdays[] = {
    "Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"};

/* Reads a month or weekday name, in full (December) or abbreviated (Dec). */
static bool read_name(struct cursor *cursor, const char *const *names, int count, int *index)
{
    for (int i = 0; i < count; i++) {
        char abbreviation[4] = {names[i][0], names[i][1], names[i][2]};
        if (!accept_word(cursor, names[i]) && !accept_word(cursor, abbreviation)) continue;
        *index = i;
        return true;
    }
    return false;
}

/* Reads an exponent such as e+09, if there is one. Returns 0 otherwise. */
static int read_exponent(struct cursor *cursor)
{
    struct cursor rest = *cursor;
    int exponent;
    if (!accept_word(&rest, "e")) return 0;
    bool is_negative = accept_char(&rest, '-');
    if (!is_negative) accept_char(&rest, '+');
    if (!read_digits(&rest, 1, 2, &exponent)) return 0;
    *cursor = rest;
    return is_negative ? -exponent : exponent;
}

/* Returns whether digits start like MMDDhh. */
static bool is_month_day_hour(const char *digits)
{
    int month = digits[0] * 10 + digits[1], day = digits[2] * 10 + digits[3];
    return month >= 1 && month <= 12 && day >= 1 && day <= 31 && digits[4] * 10 + digits[5] < 24;
}

/* Returns whether ten digits are seconds before 2100, and cannot also be a time written as
 * YYYYMMDDhh or, from 2020 on, as YYMMDDhhmm. */
static bool is_surely_unix_time(const char *digits)
{
    int start = digits[0] * 10 + digits[1];
    if ((start == 19 || start == 20) && is_month_day_hour(digits + 4)) return false;
    if (start >= 20 && is_month_day_hour(digits + 2) && digits[8] < 6) return false;
    return start >= 10 && start <= 40;
}

/* Reads a Unix time digit by digit, because a double cannot hold nanoseconds. */
static bool read_unix_time(
    struct cursor *cursor, struct parsed_fields *parts, enum rec_unix_unit unit)
{
    char digits[40] = {0};
    int count = 0, point = -1;
    bool is_negative = accept_char(cursor, '-');
    while (is_at_digit(cursor) && count < (int)sizeof digits) {
        digits[count++] = (char)(*cursor->pos++ - '0');
        struct cursor rest = *cursor;
        if (point < 0 && accept_char(&rest, '.') && is_at_digit(&rest)) {
            point = count;
            *cursor = rest;
        }
    }
    if (count == 0) return false;
    point = (point < 0 ? count : point) + read_exponent(cursor);
    if (unit == REC_UNIX_BY_LENGTH) {
        if (is_negative || point < 10 || point > 19 || point % 3 != 1 ||
            !is_surely_unix_time(digits))
            return false;
        point = 10;
    } else {
        point -= 3 * (int)(unit - REC_UNIX_S);
    }
    if (point > 15) return false;
    int64_t seconds = 0;
    parts->nanos = 0;
    for (int i = 0; i < point; i++) seconds = seconds * 10 + (i < count ? digits[i] : 0);
    for (int i = point; i < point + 9; i++)
        parts->nanos = parts->nanos * 10 + (uint32_t)(i >= 0 && i < count ? digits[i] : 0);
    parts->fraction_digits = (uint8_t)(count <= point ? 0 : count - point > 9 ? 9 : count - point);
    if (is_negative && parts->nanos) {
        parts->nanos = 1000000000 - parts->nanos;
        seconds++;
    }
    parts->unix_s = is_negative ? -seconds : seconds;
    parts->is_unix = parts->has_zone = true;
    return true;
}

static const struct parsed_fields no_fields = {.year = -1,
    .month = -1,
    .day = -1,
    .hour = -1,
    .minute = -1,
    .second = -1,
    .day_of_year = -1,
    .am_pm = -1};

static bool set_date_from_parts(const struct parsed_fields *parts, struct rec_datetime *datetime)
{
    int month = parts->month, day = parts->day;
    if (parts->year < 0 || parts->year > 9999) return false;
    datetime->has_date = true;
    if (parts->day_of_year > 0) {
        datetime->seconds =
            (days_from_civil(parts->year, 1, 1) + parts->day_of_year - 1) * SECONDS_PER_DAY;
        return parts->day_of_year <= 365 + is_leap_year(parts->year);
    }
    if (month < 1 || month > 12 || day < 1 || day > days_in_month(parts->year, month)) return false;
    datetime->seconds = days_from_civil(parts->year, month, day) * SECONDS_PER_DAY;
    return true;
}

static bool set_time_from_parts(const struct parsed_fields *parts, struct rec_datetime *datetime)
{
    int hour = parts->hour, minute = parts->minute < 0 ? 0 : parts->minute;
    int second = parts->second < 0 ? 0 : parts->second;
    if (parts->am_pm >= 0) {
        if (hour < 1 || hour > 12) return false;
        hour = hour % 12 + 12 * parts->am_pm;
    }
    datetime->has_time = true;
    datetime->seconds += hour * 3600 + minute * 60 + second;
    return hour < 24 && minute < 60 && second <= 60; /* 60: a leap second */
}

static bool build_datetime(const struct parsed_fields *parts, struct rec_datetime *datetime)
{
    *datetime = (struct rec_datetime){.nanos = parts->nanos,
        .fraction_digits = parts->fraction_digits,
        .has_zone = parts->has_zone,
        .offset_s = parts->offset_s};
    if (parts->is_unix) {
        datetime->seconds = parts->unix_s + parts->offset_s;
        datetime->has_date = datetime->has_time = true;
        return datetime->seconds >= days_from_civil(0, 1, 1) * SECONDS_PER_DAY &&
               datetime->seconds < days_from_civil(9999, 12, 31) * SECONDS_PER_DAY;
    }
    bool has_date = parts->year >= 0 || parts->month >= 0 || parts->day >= 0;
    if (has_date && !set_date_from_parts(parts, datetime)) return false;
    if (parts->hour >= 0 && !set_time_from_parts(parts, datetime)) return false;
    return datetime->has_date || datetime->has_time;
}

bool rec_datetime_read(struct rec_datetime *datetime, struct myco_slice text)
{
    struct cursor cursor = {text.data, (const char *)text.data + text.size};
    struct parsed_fields parts = no_fields;
    if (text.size < 5) return false;
    bool has_date = text.size >= 10 && cursor.pos[4] == '-';
    if (has_date && (!read_digits(&cursor, 4, 4, &parts.year) || !accept_char(&cursor, '-') ||
                        !read_digits(&cursor, 2, 2, &parts.month) || !accept_char(&cursor, '-') ||
                        !read_digits(&cursor, 2, 2, &parts.day)))
        return false;
    if (has_date && cursor.pos == cursor.end) return build_datetime(&parts, datetime);
    if (has_date && !accept_char(&cursor, 'T') && !accept_char(&cursor, ' ') &&
        !accept_char(&cursor, 't'))
        return false;
    if (!read_digits(&cursor, 2, 2, &parts.hour) || !accept_char(&cursor, ':') ||
        !read_digits(&cursor, 2, 2, &parts.minute))
        return false;
    if (accept_char(&cursor, ':') && !read_digits(&cursor, 2, 2, &parts.second)) return false;
    if ((accept_char(&cursor, '.') || accept_char(&cursor, ',')) && !read_fraction(&cursor, &parts))
        return false;
    if (cursor.pos < cursor.end) {
        accept_char(&cursor, ' ');
        if (!read_zone(&cursor, &parts)) return false;
    }
    return cursor.pos == cursor.end && build_datetime(&parts, datetime);
}

bool rec_datetime_read_unix(
    struct rec_datetime *datetime, struct myco_slice text, enum rec_unix_unit unit)
{
    struct cursor cursor = {text.data, (const char *)text.data + text.size};
    struct parsed_fields parts = no_fields;
    return read_unix_time(&cursor, &parts, unit) && cursor.pos == cursor.end &&
           build_datetime(&parts, datetime);
}

static const char *expand_shorthand(char letter)
{
    switch (letter) {
    case 'F': return "%Y-%m-%d";
    case 'T': return "%H:%M:%S";
    case 'R': return "%H:%M";
    case 'D': return "%m/%d/%y";
    default: return NULL;
    }
}

static bool parse_pattern(
    struct cursor *cursor, struct myco_slice pattern, struct parsed_fields *parts);

static bool parse_conversion(struct cursor *cursor, char letter, struct parsed_fields *parts)
{
    int unused_weekday;
    const char *expansion = expand_shorthand(letter);
    if (expansion) return parse_pattern(cursor, myco_str(expansion), parts);
    switch (letter) {
    case 'Y': return read_digits(cursor, 4, 4, &parts->year);
    case 'y':
        if (!read_digits(cursor, 2, 2, &parts->year)) return false;
        parts->year += parts->year < 69 ? 2000 : 1900;
        return true;
    case 'm': return read_digits(cursor, 1, 2, &parts->month);
    case 'b':
    case 'B':
        if (!read_name(cursor, months, 12, &parts->month)) return false;
        parts->month++;
        return true;
    case 'e':
        while (accept_char(cursor, ' ')) continue;
        return read_digits(cursor, 1, 2, &parts->day);
    case 'd': return read_digits(cursor, 1, 2, &parts->day);
    case 'j': return read_digits(cursor, 3, 3, &parts->day_of_year);
    case 'H':
    case 'I': return read_digits(cursor, 1, 2, &parts->hour);
    case 'M': return read_digits(cursor, 2, 2, &parts->minute);
    case 'S': return read_digits(cursor, 2, 2, &parts->second);
    case 'f': return read_fraction(cursor, parts);
    case 'p':
        parts->am_pm = accept_word(cursor, "PM") ? 1 : 0;
        return parts->am_pm || accept_word(cursor, "AM");
    case 'a':
    case 'A': return read_name(cursor, weekdays, 7, &unused_weekday);
    case 'z':
    case 'Z': return read_zone(cursor, parts);
    case 's': return read_unix_time(cursor, parts, REC_UNIX_S);
    case 'L': return read_unix_time(cursor, parts, REC_UNIX_MS);
    default: return accept_char(cursor, '%');
    }
}

static bool parse_pattern(
    struct cursor *cursor, struct myco_slice pattern, struct parsed_fields *parts)
{
    const char *pos = pattern.data, *end = pos + pattern.size;
    for (; pos < end; pos++) {
        if (*pos == '%' && pos + 1 < end) {
            if (!parse_conversion(cursor, *++pos, parts)) return false;
        } else if (*pos == ' ') {
            while (accept_char(cursor, ' ')) continue;
        } else if (!accept_char(cursor, *pos)) {
            return false;
        }
    }
    return true;
}

bool rec_datetime_parse(
    struct rec_datetime *datetime, struct myco_slice pattern, struct myco_slice text)
{
    struct cursor cursor = {text.data, (const char *)text.data + text.size};
    struct parsed_fields parts = no_fields;
    return parse_pattern(&cursor, pattern, &parts) && cursor.pos == cursor.end &&
           build_datetime(&parts, datetime);
}

int rec_datetime_check_pattern(struct myco_slice pattern, struct myco_err *err)
{
    static const char letters[] = "aAbBdDefFHIjLmMpRsSTyYzZ";
    const char *pos = pattern.data, *end = pos + pattern.size;
    for (; pos < end; pos++) {
        if (*pos != '%') continue;
        if (++pos == end)
            return myco_err(
                err, MYCO_EINVAL, "the time pattern ends with %% but no conversion letter");
        if (!*pos || (*pos != '%' && !strchr(letters, *pos)))
            return myco_err(err, MYCO_EINVAL,
                "unknown time conversion %%%c: the supported letters of strftime(3) are %s", *pos,
                letters);
    }
    return pattern.size ? 0 : myco_err(err, MYCO_EINVAL, "the time pattern is empty");
}

struct civil_time {
    int year, month, day, hour, minute, second, weekday, day_of_year;
};

static struct civil_time to_civil_time(const struct rec_datetime *datetime)
{
    struct civil_time fields;
    int64_t epoch_days = datetime->seconds / SECONDS_PER_DAY,
            second_of_day = datetime->seconds % SECONDS_PER_DAY;
    if (second_of_day < 0) {
        second_of_day += SECONDS_PER_DAY;
        epoch_days--;
    }
    civil_from_days(epoch_days, &fields.year, &fields.month, &fields.day);
    fields.hour = (int)(second_of_day / 3600);
    fields.minute = (int)(second_of_day / 60 % 60);
    fields.second = (int)(second_of_day % 60);
    fields.weekday = (int)(((epoch_days + 4) % 7 + 7) % 7);
    fields.day_of_year = (int)(epoch_days - days_from_civil(fields.year, 1, 1)) + 1;
    return fields;
}

static size_t write_fractional_seconds(const struct rec_datetime *datetime, int count, char *out)
{
    char nano_digits[16];
    snprintf(nano_digits, sizeof nano_digits, "%09u", datetime->nanos % 1000000000);
    memcpy(out, nano_digits, (size_t)count);
    return (size_t)count;
}

static size_t write_offset(const struct rec_datetime *datetime, const char *separator, char *out)
{
    unsigned minutes =
        (unsigned)(datetime->offset_s < 0 ? -datetime->offset_s : datetime->offset_s) / 60;
    return (size_t)snprintf(out, 16, "%c%02u%s%02u", datetime->offset_s < 0 ? '-' : '+',
        minutes / 60 % 100, separator, minutes % 60);
}

size_t rec_datetime_write(const struct rec_datetime *datetime, char text[REC_DATETIME_TEXT_MAX])
{
    /* An ISO 8601 offset has no seconds, which the historical offsets of named zones do have. */
    if (datetime->has_zone && datetime->has_time && datetime->offset_s % 60) {
        struct rec_datetime utc = rec_datetime_to_zone(*datetime, 0);
        return rec_datetime_write(&utc, text);
    }
    struct civil_time fields = to_civil_time(datetime);
    char *pos = text;
    if (datetime->has_date)
        pos += snprintf(
            pos, 16, "%04d-%02d-%02d", fields.year % 10000, fields.month % 100, fields.day % 100);
    if (datetime->has_date && datetime->has_time) *pos++ = 'T';
    if (datetime->has_time)
        pos += snprintf(pos, 16, "%02d:%02d:%02d", fields.hour % 100, fields.minute, fields.second);
    if (datetime->has_time && datetime->fraction_digits) {
        *pos++ = '.';
        pos += write_fractional_seconds(datetime, datetime->fraction_digits, pos);
    }
    if (datetime->has_zone && datetime->has_time && datetime->offset_s == 0) *pos++ = 'Z';
    if (datetime->has_zone && datetime->has_time && datetime->offset_s)
        pos += write_offset(datetime, ":", pos);
    return (size_t)(pos - text);
}

static void format_directive(const struct rec_datetime *datetime, const struct civil_time *fields,
    char letter, struct myco_buf *out)
{
    char text[32];
    const char *expansion = expand_shorthand(letter);
    int64_t second = datetime->seconds - datetime->offset_s;
    if (expansion) {
        rec_datetime_format(datetime, myco_str(expansion), out);
        return;
    }
    switch (letter) {
    case 'Y': myco_buf_printf(out, "%04d", fields->year); break;
    case 'y': myco_buf_printf(out, "%02d", fields->year % 100); break;
    case 'm': myco_buf_printf(out, "%02d", fields->month); break;
    case 'b': myco_buf_bytes(out, months[fields->month - 1], 3); break;
    case 'B': myco_buf_printf(out, "%s", months[fields->month - 1]); break;
    case 'e': myco_buf_printf(out, "%2d", fields->day); break;
    case 'd': myco_buf_printf(out, "%02d", fields->day); break;
    case 'j': myco_buf_printf(out, "%03d", fields->day_of_year); break;
    case 'H': myco_buf_printf(out, "%02d", fields->hour); break;
    case 'I': myco_buf_printf(out, "%02d", (fields->hour + 11) % 12 + 1); break;
    case 'M': myco_buf_printf(out, "%02d", fields->minute); break;
    case 'S': myco_buf_printf(out, "%02d", fields->second); break;
    case 'f':
        myco_buf_bytes(out, text,
            write_fractional_seconds(
                datetime, datetime->fraction_digits ? datetime->fraction_digits : 3, text));
        break;
    case 'p': myco_buf_bytes(out, fields->hour < 12 ? "AM" : "PM", 2); break;
    case 'a': myco_buf_bytes(out, weekdays[fields->weekday], 3); break;
    case 'A': myco_buf_printf(out, "%s", weekdays[fields->weekday]); break;
    case 'z': myco_buf_bytes(out, text, write_offset(datetime, "", text)); break;
    case 'Z':
        myco_buf_bytes(out, text,
            datetime->offset_s ? write_offset(datetime, ":", text) : (size_t)sprintf(text, "UTC"));
        break;
    case 's': myco_buf_printf(out, "%lld", (long long)second); break;
    case 'L':
        myco_buf_printf(out, "%lld", (long long)second * 1000 + datetime->nanos / 1000000);
        break;
    default: myco_buf_u8(out, (uint8_t)letter);
    }
}

void rec_datetime_format(
    const struct rec_datetime *datetime, struct myco_slice pattern, struct myco_buf *out)
{
    struct civil_time civil = to_civil_time(datetime);
    const char *pos = pattern.data, *end = pos + pattern.size;
    for (; pos < end; pos++) {
        if (*pos == '%' && pos + 1 < end)
            format_directive(datetime, &civil, *++pos, out);
        else
            myco_buf_u8(out, (uint8_t)*pos);
    }
}

enum rec_type rec_datetime_type(const struct rec_datetime *datetime)
{
    if (!datetime->has_date) return REC_TIME;
    return datetime->has_time ? REC_TIMESTAMP : REC_DATE;
}

struct rec_datetime rec_datetime_to_zone(struct rec_datetime datetime, int32_t offset)
{
    if (datetime.has_zone) datetime.seconds += offset - datetime.offset_s;
    datetime.offset_s = offset;
    datetime.has_zone = true;
    return datetime;
}

bool rec_utc_offset_read(struct myco_slice text, int32_t *offset)
{
    struct cursor cursor = {text.data, (const char *)text.data + text.size};
    struct parsed_fields parts = no_fields;
    bool ok = read_zone(&cursor, &parts) && cursor.pos == cursor.end;
    *offset = parts.offset_s;
    return ok;
}

int rec_datetime_compare(const struct rec_datetime *a, const struct rec_datetime *b)
{
    int64_t a_utc_s = a->seconds - a->offset_s, b_utc_s = b->seconds - b->offset_s;
    if (a_utc_s != b_utc_s) return a_utc_s < b_utc_s ? -1 : 1;
    return (a->nanos > b->nanos) - (a->nanos < b->nanos);
}
