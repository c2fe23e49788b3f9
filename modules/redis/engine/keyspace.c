/* Key access for a batch of commands (a run), and the memory that the batch holds until it ends. */
#include "base/mem.h"
#include "redis/engine/commit.h"
#include "redis/engine/containers.h"
#include "redis/engine/expiry.h"
#include "redis/engine/work_budget.h"
#include "store/hash_expiry.h"

#define ARENA_ALIGNMENT        16
#define SMALL_ALLOC_MAX        992 /* Limit for sharing a block, and the size of the first block. */
#define BLOCK_SIZE             (16u * 1024)
#define LOOKUP_WORK_UNITS      15
#define RECORDED_READ_KEYS_MAX 256

struct redis_arena_block {
    struct redis_arena_block *next;
    _Alignas(max_align_t) char bytes[];
};

static char *new_block(struct redis_run *run, size_t size)
{
    struct redis_arena_block *block = myco_try_alloc(sizeof *block + size);
    if (!block) {
        run->status = MYCO_ENOMEM;
        return NULL;
    }
    block->next = run->keyspace.arena_blocks;
    run->keyspace.arena_blocks = block;
    return block->bytes;
}

void *redis_alloc(struct redis_run *run, size_t size)
{
    struct redis_keyspace *keyspace = &run->keyspace;
    size_t aligned_size = (size + ARENA_ALIGNMENT - 1) / ARENA_ALIGNMENT * ARENA_ALIGNMENT;
    keyspace->allocated_size += size;
    if (size > SMALL_ALLOC_MAX) return new_block(run, size);
    if (!keyspace->spare_memory || aligned_size > keyspace->spare_memory_size) {
        size_t block_size = keyspace->spare_memory ? BLOCK_SIZE : SMALL_ALLOC_MAX;
        char *block = new_block(run, block_size);
        if (!block) return NULL;
        keyspace->spare_memory = block;
        keyspace->spare_memory_size = block_size;
    }
    keyspace->spare_memory_size -= aligned_size;
    return keyspace->spare_memory + keyspace->spare_memory_size;
}

void redis_run_free_command_resources(struct redis_run *run)
{
    redis_free_edited_collections(run);
    while (run->keyspace.arena_blocks) {
        struct redis_arena_block *next = run->keyspace.arena_blocks->next;
        myco_free(run->keyspace.arena_blocks);
        run->keyspace.arena_blocks = next;
    }
    redis_pending_writes_free(&run->pending);
    myco_free(run->keyspace.reads);
}

/* Replaces a stored value with its plain form, if the septum uses compression. */
static bool decompress_value(struct redis_run *run, struct myco_slice *value)
{
    struct myco_buf scratch = {0};
    struct myco_slice decompressed;
    if (!run->septum->options.is_compressed) return true;
    int rc = redis_core.decompress(&run->septum->options, *value, &scratch, &decompressed);
    if (rc) {
        run->status = rc;
    } else if (scratch.size) {
        char *copy = redis_alloc(run, decompressed.size);
        if (copy) memcpy(copy, decompressed.data, decompressed.size);
        *value = myco_bytes(copy, decompressed.size);
    } else {
        *value = decompressed;
    }
    myco_buf_free(&scratch);
    return !run->status;
}

/* Records a key that was read. A batch that writes nothing replies once those keys are
 * committed. */
static void track_read_key(struct redis_run *run, struct myco_slice key)
{
    struct redis_keyspace *keyspace = &run->keyspace;
    if (run->pending.write_count || keyspace->read_count == RECORDED_READ_KEYS_MAX) {
        keyspace->has_unlisted_reads = true;
        return;
    }
    if (keyspace->read_count == keyspace->read_capacity) {
        keyspace->read_capacity = keyspace->read_capacity ? keyspace->read_capacity * 2 : 4;
        keyspace->reads =
            myco_realloc(keyspace->reads, keyspace->read_capacity * sizeof *keyspace->reads);
    }
    keyspace->reads[keyspace->read_count++] =
        (struct myco_write){.op = MYCO_OP_DEL, .key = key, .is_barrier = true};
}

static bool is_valid_key(struct myco_slice key)
{
    return key.size > 0 && key.size <= MYCO_KEY_SIZE_MAX;
}

/* Finds a committed value. If its expiry is uncommitted, switches the run to the latest values.
 * Only a long run need not restart for that, because it began with no write in flight. */
static bool find_committed(
    struct redis_run *run, struct myco_slice key, struct myco_table_item *item)
{
    struct core_replica *replica = run->shard.replica;
    bool exists = (run->skips_access_tracking ? redis_core.peek : redis_core.find)(
        run->host->core, replica, key, item);
    run->sees_uncommitted =
        exists ? item->container && redis_core.expiry_is_uncommitted(replica, item, run->now_ms)
               : redis_core.miss_is_uncommitted(replica, key);
    if (run->sees_uncommitted && !run->long_run) run->status = REDIS_STATUS_UNCOMMITTED_EXPIRY;
    return exists;
}

bool redis_lookup(struct redis_run *run, struct myco_slice key, struct redis_entry *entry)
{
    struct myco_table_item item;
    bool exists = false;
    *entry = (struct redis_entry){0};
    if (!is_valid_key(key) || !redis_charge(run, LOOKUP_WORK_UNITS)) return false;
    const struct myco_write *pending_write = redis_pending_find(&run->pending, key);
    if (pending_write) {
        bool edited = pending_write->op == MYCO_OP_EDIT;
        if (redis_is_past(run, pending_write->expires_ms)) return false;
        *entry = (struct redis_entry){.value = pending_write->value,
            .expires_ms = pending_write->expires_ms,
            .is_cached_row = pending_write->cache_only};
        if (!edited) return pending_write->op == MYCO_OP_PUT;
        entry->value = myco_bytes(NULL, 0);
        entry->container = redis_pending_container(run, pending_write);
        if (redis_is_past(run, myco_key_deadline_ms(entry->container, 0))) entry->container = NULL;
        return entry->container != NULL;
    }
    if (run->follows_unsettled && myco_shard_has_pending_write(run->shard.shard, key, NULL))
        run->status = MYCO_EUNAVAILABLE;
    else if (!run->sees_uncommitted)
        exists = find_committed(run, key, &item);
    if (run->status) return false;
    if (run->sees_uncommitted) {
        exists = redis_core.find_latest(run->host->core, run->shard.replica, key, &item);
        track_read_key(run, key);
        if (exists && myco_table_tracks_usage(myco_shard_table(run->shard.shard)) &&
            !run->skips_access_tracking && redis_core.count_access(run->shard.replica, key))
            exists = redis_core.find_latest(run->host->core, run->shard.replica, key, &item);
    }
    if (!exists) return false;
    *entry = (struct redis_entry){item.value, item.container, item.version, item.expires_ms,
        run->may_write && redis_core.is_cached_row(run->shard.replica, run->septum, &item)};
    return item.container || decompress_value(run, &entry->value);
}

bool redis_peek(struct redis_run *run, struct myco_slice key, struct redis_entry *entry)
{
    bool saved_no_touch = run->skips_access_tracking;
    run->skips_access_tracking = true;
    bool exists = redis_lookup(run, key, entry);
    run->skips_access_tracking = saved_no_touch;
    return exists;
}

bool redis_is_item_expired(struct redis_run *run, const struct myco_table_item *item)
{
    struct myco_table_item latest;
    if (!myco_item_is_expired(item, run->now_ms)) return false;
    if (!redis_core.expiry_is_uncommitted(run->shard.replica, item, run->now_ms)) return true;
    run->keyspace.has_unlisted_reads = true;
    return !myco_shard_find_latest(run->shard.shard, item->key, &latest);
}

bool redis_put(
    struct redis_call *call, struct myco_slice key, struct myco_slice value, uint64_t expires_ms)
{
    uint32_t value_max = call->run->host->value_size_max;
    struct myco_write *write = &call->run->keyspace.put_template;
    bool is_valid = is_valid_key(key) && value.size <= value_max;
    write->op = MYCO_OP_PUT;
    write->key = key;
    write->value = value;
    write->expires_ms = expires_ms;
    if (!redis_charge(call->run, LOOKUP_WORK_UNITS)) return false;
    if (is_valid)
        redis_pending_add(&call->run->pending, write);
    else if (value.size > value_max)
        myco_resp_error(call->out, "ERR string exceeds maximum allowed size: %u bytes", value_max);
    else
        myco_resp_error(
            call->out, key.size ? "ERR the key is longer than 64 KiB" : "ERR the key is empty");
    return is_valid;
}

void redis_del(struct redis_run *run, struct myco_slice key)
{
    struct myco_write write = {.op = MYCO_OP_DEL, .key = key};
    redis_pending_add(&run->pending, &write);
}

void redis_delete_uncached_key(struct redis_run *run, struct myco_slice key)
{
    if (run->status || !is_valid_key(key)) return;
    if (redis_core.forget_uncached(run->shard.replica, run->septum, key)) redis_del(run, key);
}

uint64_t redis_default_expiry(const struct redis_run *run)
{
    uint64_t ttl_ms = run->septum->options.ttl_ms;
    return ttl_ms ? run->now_ms + ttl_ms : 0;
}

uint64_t redis_inherited_expiry(const struct redis_run *run, const struct redis_entry *entry)
{
    return redis_core.has_loader_expiry(run->septum, entry->is_cached_row)
               ? redis_default_expiry(run)
               : entry->expires_ms;
}

bool redis_must_store_as_expired(const struct redis_run *run, struct myco_slice key)
{
    return redis_core.has_writer(run->septum, key);
}

bool redis_set_expiry(struct redis_call *call, struct myco_slice key,
    const struct redis_entry *entry, uint64_t expires_ms)
{
    struct redis_run *run = call->run;
    if (redis_is_past(run, expires_ms)) {
        if (!redis_must_store_as_expired(run, key)) {
            redis_del(run, key);
            return true;
        }
        expires_ms = run->now_ms;
    }
    if (!redis_put_entry(call, key, key, entry, expires_ms)) return false;
    if (!entry->is_cached_row) return true;
    struct myco_write write = *redis_pending_find(&run->pending, key);
    write.cache_only = true;
    redis_pending_add(&run->pending, &write);
    return true;
}

bool redis_flush_key(
    struct redis_call *call, struct myco_slice key, const struct redis_entry *entry)
{
    struct redis_run *run = call->run;
    struct myco_write write = {.op = MYCO_OP_DEL, .key = key, .cache_only = entry->is_cached_row};
    if (!entry->is_cached_row && run->septum->options.kind == MYCO_SEPTUM_CACHE)
        return redis_set_expiry(call, key, entry, run->now_ms);
    redis_pending_add(&run->pending, &write);
    return true;
}
