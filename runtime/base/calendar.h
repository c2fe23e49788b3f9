/* Converts between Unix time and the Gregorian calendar in UTC. The C library's functions differ
 * between systems in their names and ranges. */
#pragma once

#include <stdint.h>
#include <time.h>

/* Returns the days since 1970-01-01. `month` is 1 to 12. */
int64_t myco_days_from_civil(int64_t year, int month, int day);

/* Like gmtime_r(): fills in all fields, for strftime() too, and returns `fields`. */
struct tm *myco_utc_fields(int64_t unix_s, struct tm *fields);
/* Like timegm(), but the month must be in range, and `fields` is not changed. */
int64_t myco_utc_seconds(const struct tm *fields);

/* Parses "2026-01-31T23:59:59", or "Sat, 31 Jan 2026 23:59:59 GMT" as in HTTP. Returns the rest of
 * the text, or NULL if it does not start with such a time. */
const char *myco_parse_iso_time(const char *text, int64_t *unix_s);
const char *myco_parse_http_time(const char *text, int64_t *unix_s);
