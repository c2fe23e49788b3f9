/* Supports MOVE, and COPY to another database (modules/redis/move.lua). They write through aliases
 * of RESTORE and DEL (see run.h), so that their keyspace events get the right names. */
#include "redis/engine/expiry.h"
#include "redis/engine/hash_expiry.h"
#include "redis/engine/work_budget.h"
#include "redis/formats/rdb.h"

#define FIELD_WORK_UNITS 20

static bool has_field(
    const struct redis_run *run, const struct myco_container *hash, const struct rdb_item *field)
{
    struct myco_slice value;
    return redis_hash_find(run, hash, field->name, &value) &&
           myco_key_compare(value, field->value) == 0 &&
           myco_hash_field_expiry(hash, field->name) == field->number;
}

/* Returns whether `hash`, which may be NULL, has exactly the unexpired fields of a DUMP payload. */
static bool has_same_fields(
    struct redis_run *run, const struct myco_container *hash, struct myco_slice payload)
{
    struct rdb_reader *reader =
        rdb_payload_reader_new(rdb_min_version(RDB_HASH_TTL_VALKEY), payload.size);
    struct rdb_item item = {.kind = RDB_ITEM_NONE};
    uint64_t field_count = 0;
    bool is_same = true;
    while (is_same && item.kind != RDB_ITEM_KEY_END) {
        is_same = rdb_read_next_item(reader, &payload, &item) == 0 &&
                  redis_charge_bytes(run, FIELD_WORK_UNITS, item.name.size + item.value.size);
        if (!is_same || item.kind != RDB_ITEM_ELEMENT || redis_is_past(run, item.number)) continue;
        is_same = has_field(run, hash, &item);
        field_count++;
    }
    rdb_reader_free(reader);
    return is_same && field_count == redis_hash_unexpired_count(run, hash);
}

/* unchanged_hash KEY EXPIRY PAYLOAD: aborts the transaction unless the hash equals the DUMP payload
 * and expires at EXPIRY (0: never). Versions won't do: field expiry changes them. */
void redis_do_unchanged_hash(struct redis_call *call)
{
    struct redis_run *run = call->run;
    struct redis_entry entry;
    int64_t expires_ms;
    bool exists = redis_lookup(run, call->arguments[1], &entry);
    bool may_match = !exists || (entry.container && entry.container->type == MYCO_TYPE_HASH &&
                                    myco_resp_number(call->arguments[2], &expires_ms) &&
                                    (uint64_t)expires_ms == entry.expires_ms);
    if (!may_match || !has_same_fields(run, exists ? entry.container : NULL, call->arguments[3]))
        run->watch_failed = true;
    run->silent_command_count++;
}
