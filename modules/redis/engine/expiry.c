/* The commands that set and report the expiry of keys: the EXPIRE and TTL families. */
#include "redis/engine/expiry.h"

bool redis_read_time(const struct redis_call *call, uint32_t argument, unsigned time_flags,
    bool must_be_positive, uint64_t *expires_ms)
{
    int64_t time_value;
    if (!redis_parse_int(call, argument, &time_value)) return false;
    int64_t ms_per_unit = time_flags & REDIS_SECONDS ? 1000 : 1;
    int64_t base_ms = (int64_t)redis_time_origin_ms(call->run, time_flags);
    if ((must_be_positive && time_value <= 0) || time_value > (INT64_MAX - base_ms) / ms_per_unit ||
        time_value < INT64_MIN / ms_per_unit) {
        myco_resp_error(
            call->out, "ERR invalid expire time in '%s' command", redis_specs[call->command].name);
        return false;
    }
    int64_t time_ms = base_ms + time_value * ms_per_unit;
    *expires_ms = time_ms > 0 ? (uint64_t)time_ms : 1;
    return true;
}

bool redis_parse_time_option(struct myco_slice word, unsigned *time_flags)
{
    static const struct {
        const char *word;
        unsigned time_flags;
    } options[] = {{"ex", REDIS_SECONDS}, {"px", 0}, {"exat", REDIS_SECONDS | REDIS_ABSOLUTE},
        {"pxat", REDIS_ABSOLUTE}};
    for (size_t i = 0; i < sizeof options / sizeof *options; i++) {
        *time_flags = options[i].time_flags;
        if (redis_is_word(word, options[i].word)) return true;
    }
    return false;
}

unsigned redis_command_time_flags(enum redis_command command)
{
    static const uint8_t flags[REDIS_COMMAND_COUNT] = {
        [REDIS_DO_expire] = REDIS_SECONDS,
        [REDIS_DO_expireat] = REDIS_SECONDS | REDIS_ABSOLUTE,
        [REDIS_DO_pexpireat] = REDIS_ABSOLUTE,
        [REDIS_DO_ttl] = REDIS_SECONDS,
        [REDIS_DO_expiretime] = REDIS_SECONDS | REDIS_ABSOLUTE,
        [REDIS_DO_pexpiretime] = REDIS_ABSOLUTE,
        [REDIS_DO_hexpire] = REDIS_SECONDS,
        [REDIS_DO_hexpireat] = REDIS_SECONDS | REDIS_ABSOLUTE,
        [REDIS_DO_hpexpireat] = REDIS_ABSOLUTE,
        [REDIS_DO_httl] = REDIS_SECONDS,
        [REDIS_DO_hexpiretime] = REDIS_SECONDS | REDIS_ABSOLUTE,
        [REDIS_DO_hpexpiretime] = REDIS_ABSOLUTE,
    };
    return flags[command];
}

enum expiry_condition { IF_NO_TTL = 1, IF_HAS_TTL = 2, IF_LATER = 4, IF_EARLIER = 8 };

bool redis_read_expiry_conditions(const struct redis_call *call, uint32_t end, unsigned *conditions)
{
    static const char *const options[] = {"nx", "xx", "gt", "lt"};
    *conditions = 0;
    for (uint32_t i = 3; i < end; i++) {
        unsigned option = 0;
        while (option < 4 && !redis_is_word(call->arguments[i], options[option])) option++;
        if (option == 4) {
            myco_resp_error(call->out, "ERR Unsupported option %.*s",
                (int)(call->arguments[i].size < 64 ? call->arguments[i].size : 64),
                (const char *)call->arguments[i].data);
            return false;
        }
        *conditions |= 1u << option;
    }
    if (*conditions & IF_NO_TTL && *conditions & ~(unsigned)IF_NO_TTL)
        myco_resp_error(
            call->out, "ERR NX and XX, GT or LT options at the same time are not compatible");
    else if (*conditions & IF_LATER && *conditions & IF_EARLIER)
        myco_resp_error(call->out, "ERR GT and LT options at the same time are not compatible");
    else
        return true;
    return false;
}

/* Checks NX, XX, GT and LT. A key without a TTL counts as expiring later than any other. */
bool redis_expiry_conditions_hold(unsigned conditions, uint64_t old_ms, uint64_t new_ms)
{
    if (conditions & IF_NO_TTL && old_ms) return false;
    if (conditions & IF_HAS_TTL && !old_ms) return false;
    if (conditions & IF_LATER && (!old_ms || new_ms <= old_ms)) return false;
    return !(conditions & IF_EARLIER && old_ms && new_ms >= old_ms);
}

void redis_do_expire(struct redis_call *call)
{
    unsigned time_flags = redis_command_time_flags(call->command);
    struct redis_run *run = call->run;
    struct redis_entry entry;
    uint64_t expires_ms;
    unsigned condition_flags;
    if (!redis_read_expiry_conditions(call, call->argc, &condition_flags) ||
        !redis_read_time(call, 2, time_flags, false, &expires_ms))
        return;
    bool sets_expiry = redis_lookup(run, call->arguments[1], &entry) &&
                       redis_expiry_conditions_hold(condition_flags, entry.expires_ms, expires_ms);
    if (sets_expiry && !redis_set_expiry(call, call->arguments[1], &entry, expires_ms)) return;
    myco_resp_integer(call->out, sets_expiry);
}

void redis_do_persist(struct redis_call *call)
{
    struct redis_entry entry;
    bool has_expiry = redis_lookup(call->run, call->arguments[1], &entry) && entry.expires_ms;
    if (has_expiry && !redis_set_expiry(call, call->arguments[1], &entry, 0)) return;
    myco_resp_integer(call->out, has_expiry);
}

void redis_do_ttl(struct redis_call *call)
{
    unsigned time_flags = redis_command_time_flags(call->command);
    struct redis_entry entry;
    bool exists = redis_lookup(call->run, call->arguments[1], &entry);
    if (!exists || !entry.expires_ms) {
        myco_resp_integer(call->out, exists ? -1 : -2);
        return;
    }
    uint64_t reply_time = entry.expires_ms - redis_time_origin_ms(call->run, time_flags);
    if (time_flags & REDIS_SECONDS) reply_time = (reply_time + 500) / 1000;
    myco_resp_integer(call->out, (int64_t)reply_time);
}
