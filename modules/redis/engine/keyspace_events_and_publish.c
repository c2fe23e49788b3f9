/* Produces pub/sub messages and keyspace events on the primary, so that they have the order of the
 * database's log. Events are produced only while they have a subscriber. */
#include "redis/engine/keyspace_events_and_publish.h"

#include <string.h>

#include "redis/engine/channels.h"
#include "redis/engine/containers.h"
#include "redis/engine/subscriber_counts.h"
#include "redis/engine/work_budget.h"

void redis_do_publish(struct redis_call *call)
{
    bool is_sharded = call->command == REDIS_DO_spublish;
    struct redis_run *run = call->run;
    struct myco_slice channel = call->arguments[1], message = call->arguments[2];
    char text[REDIS_SUBJECT_SIZE];
    if (run->forbids_publish) {
        myco_resp_error(call->out, "NOPERM this user may not publish");
        return;
    }
    struct myco_slice subject = redis_channel_subject(channel, is_sharded, text);
    myco_buf_slice(&run->commit_effects, subject);
    myco_buf_u32(&run->commit_effects, (uint32_t)(sizeof(uint32_t) + channel.size + message.size));
    myco_buf_slice(&run->commit_effects, channel);
    myco_buf_bytes(&run->commit_effects, message.data, message.size);
    myco_resp_integer(
        call->out, (int64_t)redis_count_receivers(run->host->bus, channel, is_sharded));
}

void redis_notify(struct redis_run *run, char class, const char *event, struct myco_slice key)
{
    if (!run->has_keyspace_subscriber) return;
    redis_core.add_key_event(&run->commit_effects, run->septum, class, event, key);
    run->last_notified_call_number = run->started_command_count;
}

void redis_notify_expired_fields(struct redis_run *run, struct myco_slice key)
{
    redis_core.add_key_event(&run->commit_effects, run->septum, 'x', "hexpired", key);
}

/* The commands whose event name differs from the command name. */
static const struct event {
    const char *command;
    char class;
    const char *first_name, *other_name; /* for the first key; for other keys, if different */
} event_overrides[] = {{"decr", '$', "incrby"}, {"decrby", '$', "incrby"}, {"incr", '$', "incrby"},
    {"getset", '$', "set"}, {"psetex", '$', "set"}, {"setex", '$', "set"}, {"setnx", '$', "set"},
    {"bitfield", '$', "setbit"}, {"bitop", '$', "set"}, {"pfmerge", '$', "pfadd"},
    {"expireat", 'g', "expire"}, {"pexpire", 'g', "expire"}, {"pexpireat", 'g', "expire"},
    {"getex", 'g', "expire"}, {"copy", 'g', "copy_to"}, {"rename", 'g', "rename_from", "rename_to"},
    {"renamenx", 'g', "rename_from", "rename_to"}, {"hmset", 'h', "hset"}, {"hsetnx", 'h', "hset"},
    {"lpushx", 'l', "lpush"}, {"rpushx", 'l', "rpush"}, {"rpoplpush", 'l', "rpop", "lpush"},
    {"sort", 'l', "sortstore"}, {"smove", 's', "srem", "sadd"}, {"zincrby", 'z', "zincr"},
    {"geoadd", 'z', "zadd"}, {"move_from", 'g', "move_from", "move_from"},
    {"georadius", 'z', "georadiusstore"}, {"georadiusbymember", 'z', "georadiusstore"},
    {"restorepart", 'g', "restore"}};

static char event_class(const char *family)
{
    static const char *const classes[] = {"$string", "$bitmap", "$hyperloglog", "hhash", "llist",
        "sset", "zsorted_set", "zgeo", "tstream"};
    for (size_t i = 0; i < sizeof classes / sizeof *classes; i++)
        if (strcmp(classes[i] + 1, family) == 0) return classes[i][0];
    return 'g';
}

static bool has_option(const struct redis_call *call, uint32_t from, const char *word)
{
    for (uint32_t i = from; i < call->argc; i++)
        if (redis_is_word(call->arguments[i], word)) return true;
    return false;
}

/* Returns whether a ZADD has the option INCR. Its options end at the first score. */
static bool increments_score(const struct redis_call *call)
{
    double score;
    for (uint32_t i = 2; i < call->argc && !redis_read_score(call->arguments[i], &score, NULL); i++)
        if (redis_is_word(call->arguments[i], "incr")) return true;
    return false;
}

/* Returns the class and names of a command's keyspace events. `first_name` is NULL for no event. */
static struct event event_for_command(const struct redis_call *call)
{
    static const char *const eventless[] = {
        "clear", "flushdb", "xack", "xautoclaim", "xclaim", "xreadgroup"};
    static const char *const xgroup_events[] = {"xgroup-create", "xgroup-createconsumer",
        "xgroup-delconsumer", "xgroup-destroy", "xgroup-setid"};
    const struct redis_command_spec *spec = &redis_specs[call->command];
    struct event event = {spec->name, event_class(spec->family), spec->name};
    for (size_t i = 0; i < sizeof event_overrides / sizeof *event_overrides; i++)
        if (strcmp(event_overrides[i].command, spec->name) == 0) event = event_overrides[i];
    for (size_t i = 0; i < sizeof eventless / sizeof *eventless; i++)
        if (strcmp(eventless[i], spec->name) == 0) event.first_name = NULL;
    if (strcmp(spec->name, "xgroup") == 0) {
        for (size_t i = 0; i < sizeof xgroup_events / sizeof *xgroup_events; i++)
            if (redis_is_word(call->arguments[1], xgroup_events[i] + strlen("xgroup-")))
                event.first_name = xgroup_events[i];
    } else if (strcmp(spec->name, "lmpop") == 0) {
        event.first_name = has_option(call, 3, "left") ? "lpop" : "rpop";
    } else if (strcmp(spec->name, "zmpop") == 0) {
        event.first_name = has_option(call, 3, "min") ? "zpopmin" : "zpopmax";
    } else if (call->command == REDIS_DO_lmove) {
        event.first_name = redis_is_word(call->arguments[3], "left") ? "lpop" : "rpop";
        event.other_name = redis_is_word(call->arguments[4], "left") ? "lpush" : "rpush";
    } else if (call->command == REDIS_DO_getex && has_option(call, 2, "persist")) {
        event.first_name = "persist";
    } else if (call->command == REDIS_DO_zadd && increments_score(call)) {
        event.first_name = "zincr";
    }
    return event;
}

static bool sets_expiry(const struct redis_call *call, const struct myco_write *write)
{
    bool has_ttl_option =
        call->command == REDIS_DO_set && call->argc > 4 && !has_option(call, 3, "keepttl");
    return write->expires_ms &&
           (has_ttl_option || call->command == REDIS_DO_setex || call->command == REDIS_DO_psetex);
}

static void emit_write_event(const struct redis_call *call, const struct event *event,
    const char *name, const struct myco_write *write)
{
    struct redis_run *run = call->run;
    bool is_rename = event->class == 'g' && event->other_name;
    bool is_delete = write->op == MYCO_OP_DEL && !is_rename;
    if (!is_delete)
        redis_core.add_key_event(&run->commit_effects, run->septum, event->class, name, write->key);
    if (is_delete || (write->op == MYCO_OP_EDIT && !redis_pending_container(run, write)))
        redis_core.add_key_event(&run->commit_effects, run->septum, 'g', "del", write->key);
    else if (sets_expiry(call, write))
        redis_core.add_key_event(&run->commit_effects, run->septum, 'g', "expire", write->key);
}

/* Emits keyspace events for the writes to the first key if `for_first_key`, else to the rest. */
static void emit_write_events(
    const struct redis_call *call, const struct event *event, bool for_first_key)
{
    const struct myco_write *write, *previous = NULL;
    const char *name = for_first_key || !event->other_name ? event->first_name : event->other_name;
    struct myco_slice first_key = call->arguments[1];
    for (uint32_t cursor = 0; (write = redis_pending_next(&call->run->pending, &cursor));
         previous = write) {
        if (!redis_charge_bytes(call->run, 10, write->key.size)) return;
        bool is_first = write->key.size == first_key.size &&
                        memcmp(write->key.data, first_key.data, first_key.size) == 0;
        if (is_first == for_first_key && write != previous)
            emit_write_event(call, event, name, write);
    }
}

void redis_emit_keyspace_events(const struct redis_call *call)
{
    uint32_t cursor = 0;
    if (call->run->last_notified_call_number == call->run->started_command_count) return;
    if (!redis_pending_next(&call->run->pending, &cursor)) return;
    if (call->command == REDIS_DO_mset || call->command == REDIS_DO_msetnx) {
        for (uint32_t i = 1; i < call->argc && redis_charge_argument_search(call, i); i += 2)
            redis_notify(call->run, '$', "set", call->arguments[i]);
        return;
    }
    struct event event = event_for_command(call);
    if (!event.first_name) return;
    bool notifies_target_first =
        event.class == 'l'; /* For LMOVE, the push event precedes the pop. */
    if (notifies_target_first && event.other_name &&
        myco_key_compare(call->arguments[1], call->arguments[2]) == 0)
        redis_notify(call->run, event.class, event.other_name, call->arguments[2]);
    emit_write_events(call, &event, !notifies_target_first);
    emit_write_events(call, &event, notifies_target_first);
}
