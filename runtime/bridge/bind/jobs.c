/* Lua bindings for delayed messages, schedules and jobs. */
#include <string.h>

#include "base/cron.h"
#include "base/err.h"
#include "base/system_files.h"
#include "bridge/bind/bind.h"

static const char *const operation_names[] = {"publish", "cron", "push", "cancel", "pause",
    "resume", "now", "take", "progress", "done", "fail", "list", "queues", "release", "postpone",
    "limit", NULL};
static const char *const missed_policy_names[] = {"once", "skip", "all", NULL};

static int push_schedule_result(lua_State *L, const void *payload)
{
    const struct myco_result *result = payload;
    if (result->status) return myco__push_failed_result(L, result);
    myco__push_slice(L, result->value);
    lua_pushinteger(L, (lua_Integer)result->count);
    return 2;
}

static void on_schedule_result(const struct myco_result *result, void *data)
{
    myco__callback_finish(data, push_schedule_result, result);
}

/* Returns a string field of argument 2, or NULL if it is absent. It is borrowed from the table. */
static const char *string_option(lua_State *L, const char *name)
{
    lua_getfield(L, 2, name);
    if (!lua_isnil(L, -1) && lua_type(L, -1) != LUA_TSTRING)
        luaL_error(L, "%s must be a string", name);
    const char *text = myco__to_text(L, -1);
    lua_pop(L, 1);
    return text;
}

static int enum_option(lua_State *L, const char *name, const char *const *choices)
{
    const char *text = string_option(L, name);
    int index = 0;
    while (text && choices[index] && strcmp(choices[index], text) != 0) index++;
    if (text && !choices[index]) luaL_error(L, "%s: unknown value '%s'", name, text);
    return index;
}

#define DURATION_MS_MAX 4000000000

/* schedule(node, {verb =, …}, callback): runs a job operation. The table has the fields of
 * struct myco_schedule, and passes the fencing token as `shown` (its name) and `epoch`. */
static int run_schedule_operation(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    luaL_checktype(L, 2, LUA_TTABLE);
    struct myco_schedule operation = {.size = sizeof operation,
        .verb = (enum myco_schedule_operation)(
            MYCO_SCHEDULE_PUBLISH + enum_option(L, "verb", operation_names)),
        .missed = (enum myco_missed)enum_option(L, "missed", missed_policy_names),
        .schedule = myco__boolean_field(L, 2, "schedule"),
        .final = myco__boolean_field(L, 2, "final"),
        .successor = myco__boolean_field(L, 2, "successor"),
        .skip_overlap = myco__boolean_field(L, 2, "skip_overlap"),
        .key = myco__slice_field(L, 2, "key"),
        .queue = string_option(L, "queue"),
        .id = string_option(L, "id"),
        .subject = string_option(L, "subject"),
        .line = string_option(L, "line"),
        .text = string_option(L, "text"),
        .delay_ms = myco__duration_field(L, 2, "delay_ms", "delay", MYCO_LUA_TIME_MS_MAX),
        .at_ms = myco__duration_field(L, 2, "at_ms", "at", MYCO_LUA_TIME_MS_MAX),
        .priority = (int)myco__opt_integer_field(L, 2, "priority", INT32_MIN, INT32_MAX, 0),
        .retries = (int)myco__opt_integer_field(L, 2, "retries", -1, INT32_MAX, 0),
        .job_timeout_ms =
            (unsigned)myco__duration_field(L, 2, "job_timeout_ms", "timeout", DURATION_MS_MAX),
        .backoff_ms =
            (unsigned)myco__duration_field(L, 2, "backoff_ms", "backoff", DURATION_MS_MAX),
        .progress = (unsigned)myco__opt_integer_field(L, 2, "progress", 0, 100, 0),
        .states = (unsigned)myco__opt_integer_field(L, 2, "states", 0, 7, 0),
        .limit = myco__u32_field(L, 2, "limit"),
        .timeout_ms =
            (unsigned)myco__duration_field(L, 2, "timeout_ms", "timeout", DURATION_MS_MAX)};
    operation.limits =
        (struct myco_queue_limits){.concurrency = myco__u32_field(L, 2, "concurrency"),
            .rate = myco__u32_field(L, 2, "rate"),
            .key_concurrency = myco__u32_field(L, 2, "key_concurrency"),
            .key_rate = myco__u32_field(L, 2, "key_rate")};
    lua_getfield(L, 2, "fence");
    operation.fence = (uint64_t)myco__opt_i64(L, -1, "the epoch of the job", 0);
    lua_getfield(L, 2, "epoch");
    if (!lua_isnil(L, -1)) operation.shown.epoch = myco__check_fence_epoch(L, -1);
    operation.shown.name = string_option(L, "shown");
    lua_getfield(L, 2, "data");
    if (!lua_isnil(L, -1)) operation.data = myco__check_slice(L, lua_gettop(L));
    MYCO_LUA_RETURN_ASYNC(L, 3, on_schedule_result, myco_schedule_async, node, &operation);
}

/* job(bytes): decodes the job that a worker received from schedule{verb = "take"} into a table. */
static int decode_job(lua_State *L)
{
    struct myco_job job;
    if (!myco_job_decode(myco__check_slice(L, 1), &job))
        return luaL_argerror(L, 1, "cannot decode the job: the data is not a valid job");
    lua_createtable(L, 0, 8);
    myco__set_slice_field(L, "id", job.id);
    myco__set_slice_field(L, "data", job.data);
    myco__set_slice_field(L, "note", job.note);
    myco__set_integer_field(L, "epoch", job.fence);
    myco__set_integer_field(L, "attempts", job.attempts);
    myco__set_integer_field(L, "timeout_ms", job.timeout_ms);
    myco__set_integer_field(L, "priority", job.priority);
    return 1;
}

/* cron_zone_path(expression): returns its time zone's file ("" for UTC), or nil, message, code. */
static int cron_zone_path(lua_State *L)
{
    struct myco_cron cron;
    struct myco_err err = {0};
    if (myco_cron_parse(&cron, myco__check_text(L, 1), &err)) return myco__push_err(L, &err);
    char path[MYCO_INSTALLED_PATH_MAX] = "";
    if (cron.zone[0]) myco_zone_path(cron.zone, path);
    lua_pushstring(L, path);
    return 1;
}

/* cron_next(expression, after_ms [, zone]): returns the first matching Unix time in ms after
 * `after_ms`. `zone` is the content of a time zone file; the default is UTC. */
static int cron_next(lua_State *L)
{
    struct myco_cron cron;
    struct myco_err err = {0};
    uint64_t after_ms = myco__check_u64(L, 2, "the time");
    if (myco_cron_parse(&cron, myco__check_text(L, 1), &err)) return myco__push_err(L, &err);
    struct myco_zone *zone = NULL;
    if (!lua_isnoneornil(L, 3)) {
        zone = myco_zone_parse(myco__check_slice(L, 3), &err);
        if (!zone) return myco__push_err(L, &err);
    }
    lua_Integer next_ms = (lua_Integer)myco_cron_next(&cron, zone, after_ms);
    myco_zone_free(zone);
    lua_pushinteger(L, next_ms);
    return 1;
}

const luaL_Reg myco__job_functions[] = {{"schedule", run_schedule_operation}, {"job", decode_job},
    {"cron_zone", cron_zone_path}, {"cron_next", cron_next}, {NULL, NULL}};
