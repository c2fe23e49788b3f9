/* Parses the expiry times and conditions in the arguments of commands. */
#pragma once

#include "redis/engine/run.h"

/* How a number denotes a time. Without flags, it is in milliseconds from now. */
enum redis_time_flag { REDIS_SECONDS = 1, REDIS_ABSOLUTE = 2 };

/* Parses an argument into an absolute time in ms (at least 1) on the clock of the shard's log.
 * Returns false after an error reply. */
bool redis_read_time(const struct redis_call *call, uint32_t argument, unsigned time_flags,
    bool must_be_positive, uint64_t *expires_ms);
/* Converts EX, PX, EXAT or PXAT to redis_time_flag flags. Returns false for any other word. */
bool redis_parse_time_option(struct myco_slice word, unsigned *time_flags);
/* Returns how a command of the EXPIRE, TTL, HEXPIRE or HTTL family denotes its time. */
unsigned redis_command_time_flags(enum redis_command command);
/* Parses NX, XX, GT and LT between the time and `end`. Returns false after an error reply. */
bool redis_read_expiry_conditions(
    const struct redis_call *call, uint32_t end, unsigned *conditions);
bool redis_expiry_conditions_hold(unsigned conditions, uint64_t old_ms, uint64_t new_ms);
static inline bool redis_is_past(const struct redis_run *run, uint64_t expires_ms)
{
    return expires_ms && expires_ms <= run->now_ms;
}

/* Returns how far the shard's clock is ahead of the dates that clients use (store/shard_time.h). */
static inline uint64_t redis_clock_lead_ms(const struct redis_run *run)
{
    return myco_shard_clock_lead_ms(run->shard.shard);
}

/* Returns the shard's time from which a time with these flags counts. */
static inline uint64_t redis_time_origin_ms(const struct redis_run *run, unsigned time_flags)
{
    return time_flags & REDIS_ABSOLUTE ? redis_clock_lead_ms(run) : run->now_ms;
}
