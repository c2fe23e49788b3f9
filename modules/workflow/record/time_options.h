/* The options `zone` and `unit`, with which steps read times and divide them into windows.
 *
 * A local time that a zone skips or repeats gets the offset from before the change of the clocks,
 * as in RFC 5545 and Python's zoneinfo. */
#pragma once

#include "base/option.h"
#include "record/datetime.h"

struct rec_time_options {
    char *zone; /* A name such as Europe/Berlin, or an offset such as +01:00. NULL if not set. */
    enum rec_unix_unit unit;
    struct myco_zone *rules; /* NULL unless the zone has a name. */
    int32_t fixed_offset_s;
};

/* The entries of an option table for a struct `type` that has these options as `member`. */
#define REC_TIME_OPTIONS(type, member)                                                             \
    {"zone", MYCO_OPTION_TEXT, MYCO_OPTION_AT(type, member.zone),                                  \
        .doc = "time zone, such as Europe/Berlin, +01:00 or UTC"},                                 \
    {                                                                                              \
        "unit", MYCO_OPTION_CHOICE, MYCO_OPTION_AT(type, member.unit),                             \
            .choices = "auto,s,ms,us,ns", .default_text = "auto", .doc = "unit of Unix times"      \
    }

/* Resolves `zone`, which reads the file of a named zone. Fails with EINVAL if it is unknown. */
int rec_time_options_load(struct rec_time_options *options, struct myco_err *err);
/* Frees what rec_time_options_load() has loaded. */
void rec_time_options_unload(struct rec_time_options *options);

/* Parses ISO 8601 or a Unix time. */
bool rec_time_read(
    const struct rec_time_options *options, struct rec_datetime *datetime, struct myco_slice text);
/* Returns a remedy to append to the error for a text that rec_time_read() rejects, or "". */
const char *rec_time_remedy(const struct rec_time_options *options, struct myco_slice text);
/* Converts a value to the zone, or assigns the zone to a value without one. Returns the value
 * unchanged if no zone is set, or if a named zone's offset is unknown for lack of a date. */
struct rec_datetime rec_time_in_zone(
    const struct rec_time_options *options, struct rec_datetime datetime);
/* Parses a date or a timestamp into milliseconds since 1970. Without a zone, it is in UTC. */
bool rec_time_read_ms(
    const struct rec_time_options *options, struct myco_slice text, int64_t *time_ms);

/* Windows are aligned to the zone's clock. Those of up to an hour all have the same length. Longer
 * ones follow the clock when it changes, so that a day can have 23 or 25 hours. */
int64_t rec_window_start_ms(
    const struct rec_time_options *options, int64_t length_ms, int64_t time_ms);
int64_t rec_window_end_ms(
    const struct rec_time_options *options, int64_t length_ms, int64_t start_ms);
