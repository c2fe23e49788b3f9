/* The stored state of a consumer group: see group_persistence.h. */
#include "core/stream/group_persistence.h"

#include <string.h>

#include "base/numbers.h"
#include "core/serve/serve.h"
#include "core/shards/replicas.h"
#include "stream/consumer_group.h"

#define DELTA_PREFIX_SIZE         (1 + sizeof(uint32_t))
#define DELTA_OVERHEAD_BYTES      64    /* Roughly what a key costs in the table and in a record. */
#define DELTAS_MAX                16384 /* Bounds the log record that deletes a group's deltas. */
#define BYTES_PER_UNACKED_MESSAGE 8     /* The encoding cost of one unacked message, in bytes. */
#define SMALL_STATE_COST_MAX      1024  /* A state this small is written whole, not as a delta. */
#define FORMAT_GENERATION         4     /* Follows the formats of stream/consumer_group_codec.c. */

struct group_key {
    uint8_t bytes[DELTA_PREFIX_SIZE + MYCO_STATE_NAME_MAX];
};

static struct myco_slice base_key(struct group_key *key, const char *name)
{
    struct myco_slice text = myco_str(name);
    key->bytes[0] = CORE_GROUP_KEY_PREFIX;
    if (text.size) memcpy(key->bytes + 1, text.data, text.size);
    return myco_bytes(key->bytes, 1 + text.size);
}

static struct myco_slice delta_key(struct group_key *key, const char *name, uint32_t number)
{
    struct myco_slice text = myco_str(name);
    key->bytes[0] = CORE_GROUP_DELTA_KIND;
    for (unsigned i = 0; i < sizeof number; i++) key->bytes[1 + i] = (uint8_t)(number >> (8 * i));
    memcpy(key->bytes + DELTA_PREFIX_SIZE, text.data, text.size);
    return myco_bytes(key->bytes, DELTA_PREFIX_SIZE + text.size);
}

struct myco_slice core_group_name_from_key(struct myco_slice key)
{
    const uint8_t *bytes = key.data;
    size_t prefix_size = *bytes == CORE_GROUP_DELTA_KIND ? DELTA_PREFIX_SIZE : 1;
    return key.size > prefix_size ? myco_bytes(bytes + prefix_size, key.size - prefix_size)
                                  : myco_str("");
}

int core_group_store_load(struct core_replica *replica, const char *name,
    struct core_group_stored_size *store, struct myco_group **group)
{
    uint64_t now_ms = myco_elapsed_ms(replica->core->env);
    struct myco_table_item item;
    struct group_key key;
    *store = (struct core_group_stored_size){0};
    *group = NULL;
    if (!myco_shard_find_latest(replica->shard, base_key(&key, name), &item)) {
        /* A failover could undo an uncommitted deletion, so callers must wait for its outcome. */
        bool is_deletion_pending =
            myco_table_find(myco_shard_table(replica->shard), base_key(&key, name), &item);
        return is_deletion_pending ? MYCO_EUNAVAILABLE : MYCO_ENOTFOUND;
    }
    store->base_size = item.value.size;
    struct myco_reader in = myco_reader(item.value.data, item.value.size);
    uint64_t age_ms = 0;
    if (myco_read_u8(&in) == FORMAT_GENERATION) {
        store->generation = myco_read_u64(&in);
        age_ms = saturating_sub(core_expiry_now(replica), myco_read_u64(&in));
        item.value = myco_read_bytes(&in, myco_read_left(&in));
    }
    struct myco_group *loaded = myco_group_decode(item.value, now_ms);
    bool is_valid = loaded != NULL;
    /* Count all deltas even if the state is malformed, so the next full write deletes them. */
    while (
        myco_shard_find_latest(replica->shard, delta_key(&key, name, store->delta_count), &item)) {
        is_valid = is_valid && myco_group_apply_delta(loaded, item.value);
        store->delta_size += item.value.size + DELTA_OVERHEAD_BYTES;
        store->delta_count++;
    }
    if (!is_valid) {
        myco_group_free(loaded);
        return MYCO_ECORRUPT;
    }
    myco_group_rebase_timers(loaded, now_ms, age_ms);
    *group = loaded;
    return 0;
}

/* Logs a put or deletion of the group's full state, and the deletion of all its deltas. */
static int replace_full_group_state(struct core_replica *replica, const char *name,
    const struct core_group_stored_size *store, enum myco_op op, struct myco_slice value,
    const struct core_token *token)
{
    struct group_key key;
    struct myco_write base_write = {.op = op, .key = base_key(&key, name), .value = value};
    uint32_t delta_count = store->delta_count;
    if (!delta_count) return core_log_write(replica->core, replica, &base_write, token);

    struct myco_write *writes = myco_alloc((delta_count + 1) * sizeof *writes);
    struct group_key *keys = myco_alloc(delta_count * sizeof *keys);
    for (uint32_t i = 0; i < delta_count; i++)
        writes[i] = (struct myco_write){.op = MYCO_OP_DEL, .key = delta_key(&keys[i], name, i)};
    writes[delta_count] = base_write;
    int rc = core_log_group(replica->core, replica, writes, delta_count + 1, token);
    myco_free(keys);
    myco_free(writes);
    return rc;
}

/* `seek_id` is NULL unless the write is a seek. */
static int save_base(struct core_replica *replica, const char *name,
    struct core_group_stored_size *store, const struct myco_group *group,
    const struct core_write_id *seek_id)
{
    struct core_token no_client = {0};
    struct myco_buf value = {0};
    uint64_t generation = store->generation;
    if (seek_id) no_client.write_id = *seek_id;
    if (generation || myco_state_feature(replica->core->state, MYCO_FEATURE_GROUP_TAKEOVER)) {
        if (seek_id || !store->base_size) generation = myco_shard_last_offset(replica->shard) + 1;
        value = myco_buf_message(FORMAT_GENERATION, generation);
        myco_buf_u64(&value, core_expiry_now(replica));
    }
    myco_group_write(group, &value);
    int rc = value.failed ? MYCO_ENOMEM
                          : replace_full_group_state(replica, name, store, MYCO_OP_PUT,
                                myco_buf_as_slice(&value), &no_client);
    if (rc == 0)
        *store = (struct core_group_stored_size){.base_size = value.size, .generation = generation};
    myco_buf_free(&value);
    return rc;
}

static int save_delta(struct core_replica *replica, const char *name,
    struct core_group_stored_size *store, struct myco_slice value)
{
    struct core_token no_client = {0};
    struct group_key key;
    struct myco_write write = {
        .op = MYCO_OP_PUT, .key = delta_key(&key, name, store->delta_count), .value = value};
    int rc = core_log_write(replica->core, replica, &write, &no_client);
    if (rc) return rc;
    store->delta_size += value.size + DELTA_OVERHEAD_BYTES;
    store->delta_count++;
    return 0;
}

/* Returns whether saving only a consumer group's changes is cheaper than saving its full state.
 * Pending messages add to the full state's cost, because encoding visits each of them. */
static bool should_write_delta(const struct core_replica *replica,
    const struct core_group_stored_size *store, const struct myco_group *group)
{
    size_t weight =
        store->base_size + (size_t)myco_group_pending_count(group) * BYTES_PER_UNACKED_MESSAGE;
    return weight > SMALL_STATE_COST_MAX && store->delta_size < weight &&
           store->delta_count < DELTAS_MAX &&
           myco_state_feature(replica->core->state, MYCO_FEATURE_LARGE_DATA);
}

int core_group_store_save(struct core_replica *replica, const char *name,
    struct core_group_stored_size *store, struct myco_group *group)
{
    struct myco_buf value = {0};
    bool is_delta =
        should_write_delta(replica, store, group) && myco_group_write_delta(group, &value);
    int rc = MYCO_ENOMEM;
    if (!value.failed)
        rc = is_delta ? save_delta(replica, name, store, myco_buf_as_slice(&value))
                      : save_base(replica, name, store, group, NULL);
    if (rc == 0) myco_group_mark_state_saved(group);
    myco_buf_free(&value);
    return rc;
}

int core_group_store_save_seek(struct core_replica *replica, const char *name,
    struct core_group_stored_size *store, const struct myco_group *group, uint64_t ack_floor,
    const struct core_write_id *id)
{
    struct myco_group *moved = myco_group_new(ack_floor);
    myco_group_set_options(moved, myco_group_options(group));
    myco_group_seek(moved, ack_floor);
    int rc = save_base(replica, name, store, moved, id);
    myco_group_free(moved);
    return rc;
}

int core_group_store_delete(struct core_replica *replica, const char *name,
    const struct core_group_stored_size *store, const struct core_token *token)
{
    return replace_full_group_state(replica, name, store, MYCO_OP_DEL, myco_bytes(NULL, 0), token);
}
