/* See calendar.h. The algorithms are Howard Hinnant's. Their years start in March, and an era has
 * 400 years. */
#include "base/calendar.h"

#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#define DAY_S           86400
#define DAYS_PER_ERA    146097
#define DAYS_UNTIL_1970 719468

static int64_t floor_divide(int64_t dividend, int64_t divisor)
{
    return dividend / divisor - (dividend % divisor < 0);
}

int64_t myco_days_from_civil(int64_t year, int month, int day)
{
    year -= month <= 2;
    int64_t era = floor_divide(year, 400), year_of_era = year - era * 400;
    int64_t day_of_year = (153 * (month + (month > 2 ? -3 : 9)) + 2) / 5 + day - 1;
    return era * DAYS_PER_ERA + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 +
           day_of_year - DAYS_UNTIL_1970;
}

struct tm *myco_utc_fields(int64_t unix_s, struct tm *fields)
{
    int64_t days = floor_divide(unix_s, DAY_S);
    int64_t era = floor_divide(days + DAYS_UNTIL_1970, DAYS_PER_ERA);
    int second_of_day = (int)((unix_s % DAY_S + DAY_S) % DAY_S);
    int day_of_era = (int)(days + DAYS_UNTIL_1970 - era * DAYS_PER_ERA);
    int year_of_era =
        (day_of_era - day_of_era / 1460 + day_of_era / 36524 - day_of_era / 146096) / 365;
    int day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    int month_from_march = (5 * day_of_year + 2) / 153;
    int64_t year = era * 400 + year_of_era + (month_from_march >= 10);
    *fields = (struct tm){.tm_sec = second_of_day % 60,
        .tm_min = second_of_day / 60 % 60,
        .tm_hour = second_of_day / 3600,
        .tm_mday = day_of_year - (153 * month_from_march + 2) / 5 + 1,
        .tm_mon = (month_from_march + 2) % 12,
        .tm_year = (int)(year - 1900),
        .tm_wday = (int)((days % 7 + 11) % 7),
        .tm_yday = (int)(days - myco_days_from_civil(year, 1, 1))};
    return fields;
}

int64_t myco_utc_seconds(const struct tm *fields)
{
    int64_t days =
        myco_days_from_civil(fields->tm_year + INT64_C(1900), fields->tm_mon + 1, fields->tm_mday);
    return ((days * 24 + fields->tm_hour) * 60 + fields->tm_min) * 60 + fields->tm_sec;
}

/* Validates parsed fields, whose year and month are as written, and converts them. */
static bool convert_parsed(struct tm *time, int64_t *unix_s)
{
    if (time->tm_year < 0 || time->tm_mon < 1 || time->tm_mon > 12 || time->tm_mday < 1 ||
        time->tm_mday > 31 || (unsigned)time->tm_hour > 23 || (unsigned)time->tm_min > 59 ||
        (unsigned)time->tm_sec > 60)
        return false;
    time->tm_year -= 1900;
    time->tm_mon--;
    *unix_s = myco_utc_seconds(time);
    return true;
}

const char *myco_parse_iso_time(const char *text, int64_t *unix_s)
{
    struct tm time = {0};
    int size = 0;
    int count = sscanf(text, "%4d-%2d-%2dT%2d:%2d:%2d%n", &time.tm_year, &time.tm_mon,
        &time.tm_mday, &time.tm_hour, &time.tm_min, &time.tm_sec, &size);
    return count == 6 && convert_parsed(&time, unix_s) ? text + size : NULL;
}

const char *myco_parse_http_time(const char *text, int64_t *unix_s)
{
    static const char months[][4] = {
        "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"};
    struct tm time = {0};
    char month[4];
    int size = 0;
    int count = sscanf(text, "%*3s, %2d %3s %4d %2d:%2d:%2d GMT%n", &time.tm_mday, month,
        &time.tm_year, &time.tm_hour, &time.tm_min, &time.tm_sec, &size);
    if (count != 6 || size == 0) return NULL;
    for (int i = 0; i < 12; i++)
        if (strcmp(month, months[i]) == 0) time.tm_mon = i + 1;
    return convert_parsed(&time, unix_s) ? text + size : NULL;
}
