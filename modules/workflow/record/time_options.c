/* See time_options.h. */
#include "record/time_options.h"

#include <string.h>

#include "base/system_files.h"
#include "record/number.h"

enum { SECONDS_PER_DAY = 86400, MS_PER_HOUR = 3600000, ZONE_NAME_MAX = 64 };

/* A name has no dots, so it cannot lead out of the directory of zones. */
static bool is_zone_name(const char *name)
{
    size_t size =
        strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789/_+-");
    return size <= ZONE_NAME_MAX && name[size] == '\0';
}

int rec_time_options_load(struct rec_time_options *options, struct myco_err *err)
{
    const char *name = options->zone;
    if (!name || rec_utc_offset_read(myco_str(name), &options->fixed_offset_s)) return 0;
    if (is_zone_name(name) && (options->rules = myco_zone_read(name, NULL))) return 0;
    return myco_err(err, MYCO_EINVAL,
        "unknown time zone '%s': use UTC, an offset such as +01:00, or a name such as "
        "Europe/Berlin (names require tzdata)",
        name);
}

void rec_time_options_unload(struct rec_time_options *options)
{
    myco_zone_free(options->rules);
    options->rules = NULL;
}

static int32_t offset_at(const struct rec_time_options *options, int64_t unix_s)
{
    return options->rules ? myco_zone_offset(options->rules, unix_s) : options->fixed_offset_s;
}

static int32_t offset_at_local(const struct rec_time_options *options, int64_t local_s)
{
    int32_t before = offset_at(options, local_s - SECONDS_PER_DAY);
    int32_t after = offset_at(options, local_s - before);
    if (after == before) return before;
    return offset_at(options, local_s - after) == after ? after : before;
}

bool rec_time_read(
    const struct rec_time_options *options, struct rec_datetime *datetime, struct myco_slice text)
{
    return rec_datetime_read(datetime, text) ||
           rec_datetime_read_unix(datetime, text, options->unit);
}

const char *rec_time_remedy(const struct rec_time_options *options, struct myco_slice text)
{
    bool lacks_unit = options->unit == REC_UNIX_BY_LENGTH && rec_is_number(text);
    return lacks_unit ? "; if it is a Unix time, set `unit` to s, ms, us or ns" : "";
}

struct rec_datetime rec_time_in_zone(
    const struct rec_time_options *options, struct rec_datetime datetime)
{
    if (!options->zone || (options->rules && !datetime.has_date)) return datetime;
    return rec_datetime_to_zone(
        datetime, datetime.has_zone ? offset_at(options, datetime.seconds - datetime.offset_s)
                                    : offset_at_local(options, datetime.seconds));
}

bool rec_time_read_ms(
    const struct rec_time_options *options, struct myco_slice text, int64_t *time_ms)
{
    struct rec_datetime datetime;
    if (!rec_time_read(options, &datetime, text) || !datetime.has_date) return false;
    if (!datetime.has_zone) datetime = rec_time_in_zone(options, datetime);
    *time_ms = (datetime.seconds - datetime.offset_s) * 1000 + datetime.nanos / 1000000;
    return true;
}

static int64_t round_down(int64_t value, int64_t step)
{
    int64_t rest = value % step;
    return value - (rest < 0 ? rest + step : rest);
}

static int64_t to_local_ms(const struct rec_time_options *options, int64_t time_ms)
{
    return time_ms + (int64_t)offset_at(options, round_down(time_ms, 1000) / 1000) * 1000;
}

static int64_t from_local_ms(const struct rec_time_options *options, int64_t local_ms)
{
    return local_ms - (int64_t)offset_at_local(options, round_down(local_ms, 1000) / 1000) * 1000;
}

static bool follows_clock(const struct rec_time_options *options, int64_t length_ms)
{
    return options->rules && length_ms > MS_PER_HOUR;
}

/* Returns the local start of the window that contains a time. The clock alone does not tell if it
 * skips or repeats a boundary. */
static int64_t local_window_start_ms(
    const struct rec_time_options *options, int64_t length_ms, int64_t time_ms)
{
    int64_t local_ms = round_down(to_local_ms(options, time_ms), length_ms);
    while (from_local_ms(options, local_ms) > time_ms) local_ms -= length_ms;
    while (from_local_ms(options, local_ms + length_ms) <= time_ms) local_ms += length_ms;
    return local_ms;
}

int64_t rec_window_start_ms(
    const struct rec_time_options *options, int64_t length_ms, int64_t time_ms)
{
    if (follows_clock(options, length_ms))
        return from_local_ms(options, local_window_start_ms(options, length_ms, time_ms));
    int64_t local_ms = to_local_ms(options, time_ms);
    return time_ms - (local_ms - round_down(local_ms, length_ms));
}

int64_t rec_window_end_ms(
    const struct rec_time_options *options, int64_t length_ms, int64_t start_ms)
{
    if (!follows_clock(options, length_ms)) return start_ms + length_ms;
    return from_local_ms(options, local_window_start_ms(options, length_ms, start_ms) + length_ms);
}
