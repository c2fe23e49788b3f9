/* Generic commands that work on keys of any type, such as DEL, RENAME, COPY and OBJECT. */
#include "redis/engine/containers.h"
#include "redis/engine/keyspace_events_and_publish.h"
#include "store/hash_expiry.h"

/* Runs EXISTS. A key that is named twice counts twice. */
void redis_do_exists(struct redis_call *call)
{
    struct redis_entry entry;
    int64_t existing_count = 0;
    for (uint32_t i = 1; i < call->argc; i++)
        existing_count += redis_lookup(call->run, call->arguments[i], &entry);
    myco_resp_integer(call->out, existing_count);
}

void redis_do_touch(struct redis_call *call)
{
    bool saved_no_touch = call->run->skips_access_tracking;
    call->run->skips_access_tracking = false;
    redis_do_exists(call);
    call->run->skips_access_tracking = saved_no_touch;
}

void redis_do_del(struct redis_call *call)
{
    struct redis_entry entry;
    int64_t deleted_count = 0;
    for (uint32_t i = 1; i < call->argc; i++) {
        bool is_cached = redis_lookup(call->run, call->arguments[i], &entry);
        if (is_cached)
            redis_del(call->run, call->arguments[i]);
        else
            redis_delete_uncached_key(call->run, call->arguments[i]);
        /* With several keys, notify here, because the buffered writes do not keep their order. */
        if (call->argc > 2 && is_cached) redis_notify(call->run, 'g', "del", call->arguments[i]);
        deleted_count += is_cached;
    }
    myco_resp_integer(call->out, deleted_count);
}

void redis_do_type(struct redis_call *call)
{
    struct redis_entry entry;
    bool exists = redis_lookup(call->run, call->arguments[1], &entry);
    myco_resp_text(call->out, exists ? redis_type_name(&entry) : "none");
}

/* Renames a key, which keeps its TTL. */
void redis_do_rename(struct redis_call *call)
{
    bool if_absent = call->command == REDIS_DO_renamenx;
    struct redis_entry entry, other;
    struct myco_slice from_key = call->arguments[1], to = call->arguments[2];
    if (!redis_lookup(call->run, from_key, &entry)) {
        myco_resp_error(call->out, "ERR no such key");
        return;
    }
    bool is_rejected = if_absent && redis_lookup(call->run, to, &other);
    bool is_same = from_key.size == to.size && memcmp(from_key.data, to.data, to.size) == 0;
    if (!is_rejected && !is_same) {
        if (!redis_put_entry(call, to, from_key, &entry, redis_inherited_expiry(call->run, &entry)))
            return;
        redis_del(call->run, from_key);
    }
    if (if_absent)
        myco_resp_integer(call->out, !is_rejected);
    else
        myco_resp_text(call->out, "OK");
}

/* Parses the options of COPY. Returns false after an error reply. */
static bool read_copy_options(const struct redis_call *call, bool *replaces)
{
    int64_t database;
    for (uint32_t i = 3; i < call->argc; i++) {
        if (redis_is_word(call->arguments[i], "replace")) {
            *replaces = true;
            continue;
        }
        if (i + 1 == call->argc || !redis_is_word(call->arguments[i], "db"))
            return redis_reject(call, REDIS_ERR_SYNTAX);
        if (!redis_parse_int(call, ++i, &database)) return false;
        if (database < 0 || database != call->run->database_index)
            return redis_reject(
                call, "ERR COPY to another database is not allowed in scripts or in cluster mode");
    }
    return true;
}

/* COPY source destination [DB number] [REPLACE] */
void redis_do_copy(struct redis_call *call)
{
    struct redis_entry entry, other;
    struct myco_slice from_key = call->arguments[1], to = call->arguments[2];
    bool may_replace = false;
    if (!read_copy_options(call, &may_replace)) return;
    if (from_key.size == to.size && memcmp(from_key.data, to.data, to.size) == 0) {
        myco_resp_error(call->out, "ERR source and destination objects are the same");
        return;
    }
    bool should_copy = redis_lookup(call->run, from_key, &entry) &&
                       (!redis_lookup(call->run, to, &other) || may_replace);
    if (should_copy &&
        !redis_put_entry(call, to, from_key, &entry, redis_inherited_expiry(call->run, &entry)))
        return;
    myco_resp_integer(call->out, should_copy);
}

/* Redis' limits for compact encodings, which programs check with OBJECT ENCODING. */
#define EMBSTR_SIZE_MAX           44   /* bytes */
#define LISTPACK_BYTES_MAX        8192 /* total bytes of a list */
#define COMPACT_ELEMENT_BYTES_MAX 64   /* bytes of one element */
#define COMPACT_MEMBERS_MAX       128 /* The most members of a compactly encoded set or sorted set. */
#define COMPACT_FIELDS_MAX        512 /* fields of a hash, or members of an intset */

struct element_encoding_traits {
    bool has_large, has_text;
};

static bool update_element_traits(const struct myco__element *element, void *data)
{
    struct element_encoding_traits *traits = data;
    int64_t number;
    traits->has_large |= element->key.size > COMPACT_ELEMENT_BYTES_MAX ||
                         element->value.size > COMPACT_ELEMENT_BYTES_MAX;
    traits->has_text |= !myco_resp_number(element->key, &number);
    return !traits->has_large;
}

const char *redis_compact_encoding(const struct myco_container *container)
{
    struct element_encoding_traits traits = {false, false};
    if (container->element_count > COMPACT_FIELDS_MAX || myco_hash_has_expiry(container))
        return NULL;
    redis_each_element(container, 0, update_element_traits, &traits);
    if (traits.has_large) return NULL;
    if (container->type == MYCO_TYPE_SET && !traits.has_text) return "intset";
    if (container->type != MYCO_TYPE_HASH && container->element_count > COMPACT_MEMBERS_MAX)
        return NULL;
    return "listpack";
}

static const char *encoding_of(const struct redis_entry *entry)
{
    const struct myco_container *container = entry->container;
    int64_t number;
    if (!container && myco_resp_number(entry->value, &number)) return "int";
    if (!container) return entry->value.size <= EMBSTR_SIZE_MAX ? "embstr" : "raw";
    enum myco_type type = container->type;
    if (type == MYCO_TYPE_STRING) return "raw";
    if (type == MYCO_TYPE_STREAM) return "stream";
    if (type == MYCO_TYPE_LIST)
        return myco_container_bytes(container) <= LISTPACK_BYTES_MAX ? "listpack" : "quicklist";
    const char *compact_name = redis_compact_encoding(container);
    if (compact_name) return compact_name;
    return type == MYCO_TYPE_SORTED ? "skiplist" : "hashtable";
}

/* Finds the key of an OBJECT subcommand. If it is absent, replies null and returns false. */
static bool lookup_object_key(struct redis_call *call, struct redis_entry *entry)
{
    bool exists = redis_lookup(call->run, call->arguments[2], entry);
    if (!exists) myco_resp_null(call->out, call->run->resp_version);
    return exists;
}

static void reply_encoding(struct redis_call *call)
{
    struct redis_entry entry;
    if (lookup_object_key(call, &entry)) myco_resp_bytes(call->out, myco_str(encoding_of(&entry)));
}

static void reply_refcount(struct redis_call *call)
{
    struct redis_entry entry;
    if (lookup_object_key(call, &entry)) myco_resp_integer(call->out, 1);
}

#define ACCESS_DECAY_S 60

/* Implements FREQ and IDLETIME, without counting an access. Only some septa track accesses. */
static void reply_access_stats(struct redis_call *call)
{
    const struct redis_run *run = call->run;
    const struct myco_table *table = myco_shard_table(run->shard.shard);
    struct myco_slice key = call->arguments[2];
    struct myco_table_item item;
    bool is_idletime = redis_is_word(call->arguments[1], "idletime");
    const struct myco_write *pending = redis_pending_find(&run->pending, key);
    struct redis_entry entry;
    if (!redis_peek(call->run, key, &entry))
        myco_resp_null(call->out, run->resp_version);
    else if (!myco_table_tracks_usage(table))
        myco_resp_error(call->out, "ERR key access times are not tracked, because this database "
                                   "has neither eviction nor an idle timeout");
    else if (pending || !myco_table_find(table, key, &item) || !item.usage_hint)
        myco_resp_integer(call->out, 0);
    else
        myco_resp_integer(
            call->out, is_idletime ? myco_table_idle_seconds(table, &item)
                                   : myco_table_access_frequency(table, &item, ACCESS_DECAY_S));
}

void redis_do_object(struct redis_call *call)
{
    static const struct redis_subcommand subcommands[] = {
        {"encoding", reply_encoding,
            "ENCODING <key>: the encoding that Redis would use for the value"},
        {"freq", reply_access_stats, "FREQ <key>: the logarithmic access frequency, up to 255"},
        {"idletime", reply_access_stats, "IDLETIME <key>: seconds since the last access"},
        {"refcount", reply_refcount, "REFCOUNT <key>: always 1, because keys do not share values"},
        {0},
    };
    redis_run_subcommand(call, subcommands);
}
