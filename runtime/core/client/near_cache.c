/* Serves gets without contacting the primary, for septa with read=local or read=near.
 *
 * A local replica serves a get if it is in sync, is connected to its primary, and has the newest
 * version that this node has seen in a response for the shard. So a node reads its own writes.
 *
 * Without a local replica, read=near caches the primary's responses in one table per shard, which
 * other threads also read (serve/direct_reads.c). A watch on the shard invalidates changed keys,
 * and a response is not cached if any change was reported while its get was in flight. The table is
 * cleared when the watch is interrupted: the primary is replaced, unreachable or without a lease.
 *
 * A cached value is normally stale by at most one message delay. After a silent network failure, it
 * can be stale until the connection times out (3 s), and for 1 s more if the node knows no Raft
 * leader or its loop stalls. A write through this node invalidates its key before it completes. */
#include "core/client/near_cache.h"

#include "core/client/client_internal.h"
#include "core/client/op.h"
#include "core/serve/direct_reads.h"
#include "core/serve/serve.h"
#include "core/serve/value_compression.h"
#include "core/shards/replicas.h"
#include "store/hash_expiry.h"

#define WATCH_WAIT_MS 10000 /* A watch gets a response after this time, even without changes. */
/* The cache of a septum that is not read for this long is freed. */
#define CACHE_IDLE_TIMEOUT_MS   60000
#define EVICTION_SAMPLE_SIZE    8  /* The entries sampled to choose one victim. */
#define EVICTIONS_MAX           64 /* The most evictions for one new value. */
#define USAGE_DECAY_S           60 /* The idle time that lowers an entry's use count by one. */
#define DEFAULT_CACHE_BYTES     (16u * 1024 * 1024)
#define EXPIRY_BUCKETS_PER_TICK 32 /* The buckets of each table checked for expiry per tick. */

struct near_shard {
    struct core_near_cache *cache;
    struct core_op *watch_op; /* NULL if the shard is not watched. */
    struct myco_table *table; /* NULL until a value is cached. */
    uint64_t change_count;    /* Incremented by each change, and each interruption of the watch. */
    bool is_watched;          /* The shard's watch is established, so no change can be missed. */
};

struct core_near_cache {
    struct myco_list link; /* core->client->near_caches */
    struct myco_core *core;
    uint64_t septum, size_max;    /* `size_max` is the limit of each table, in bytes. */
    uint64_t used_ms, read_count; /* The time of the last read, and the number of reads so far. */
    uint32_t shard_count;
    struct near_shard shards[];
};

static struct core_near_cache *find_cache(struct myco_core *core, uint64_t septum)
{
    MYCO_LIST_EACH (item, &core->client->near_caches) {
        struct core_near_cache *cache = MYCO_CONTAINER(item, struct core_near_cache, link);
        if (cache->septum == septum) return cache;
    }
    return NULL;
}

static struct core_near_cache *create_cache(
    struct myco_core *core, const struct myco_septum_record *septum)
{
    uint32_t shard_count = septum->options.shard_count;
    struct core_near_cache *cache =
        myco_alloc(sizeof *cache + shard_count * sizeof cache->shards[0]);
    cache->core = core;
    cache->septum = septum->id;
    cache->size_max = (septum->options.near_cache_bytes_max ? septum->options.near_cache_bytes_max
                                                            : DEFAULT_CACHE_BYTES) /
                      shard_count;
    cache->shard_count = shard_count;
    for (uint32_t i = 0; i < shard_count; i++) cache->shards[i].cache = cache;
    myco_list_append(&core->client->near_caches, &cache->link);
    return cache;
}

static uint32_t shard_index(const struct near_shard *cached)
{
    return (uint32_t)(cached - cached->cache->shards);
}

static void invalidate_cached_shard(struct near_shard *cached)
{
    cached->is_watched = false;
    cached->change_count++;
    core_gate_close_by_index(cached->cache->core, cached->cache->septum, shard_index(cached));
    if (cached->table) myco_table_clear(cached->table);
}

static void invalidate_key(struct near_shard *cached, struct myco_slice key, uint64_t version)
{
    struct myco_table_item item;
    cached->change_count++;
    if (cached->table && myco_table_find(cached->table, key, &item) && item.version < version)
        myco_table_del(cached->table, key);
}

struct eviction_victim {
    const struct myco_table *table;
    struct myco_slice key;
    unsigned frequency;
};

static bool keep_least_used_item(const struct myco_table_item *item, void *data)
{
    struct eviction_victim *victim = data;
    unsigned frequency = myco_table_access_frequency(victim->table, item, USAGE_DECAY_S);
    if (!victim->key.size || frequency < victim->frequency)
        victim->key = item->key, victim->frequency = frequency;
    return true;
}

static bool evict_to_fit(struct near_shard *cached, size_t cost)
{
    struct myco_table *table = cached->table;
    for (unsigned i = 0; myco_table_bytes(table) + cost > cached->cache->size_max; i++) {
        struct eviction_victim victim = {.table = table};
        uint64_t position = myco_random_u64(cached->cache->core->env) >> 32;
        myco_table_sample(table, position, EVICTION_SAMPLE_SIZE, keep_least_used_item, &victim);
        if (!victim.key.size || i == EVICTIONS_MAX) return false;
        myco_table_del(table, victim.key);
    }
    return true;
}

static void cache_value(
    struct near_shard *cached, struct myco_slice key, const struct myco_result *result)
{
    struct myco_core *core = cached->cache->core;
    uint64_t now_ms = myco_now_ms(core->env), expires_ms = result->expires_in_ms;
    if (expires_ms) expires_ms += now_ms;
    if (!cached->table) cached->table = myco_table_new(core->domain);
    myco_table_track_usage(cached->table, true, (uint32_t)(now_ms / 1000));
    size_t entry_size =
        myco_table_entry_size(cached->table, key.size, result->value.size, expires_ms);
    if (entry_size > cached->cache->size_max || !evict_to_fit(cached, entry_size)) return;
    if (myco_table_put(cached->table, key, result->value, result->version, expires_ms, NULL))
        return;
    core_gate_open_for_stale_reads(
        core, cached->cache->septum, shard_index(cached), cached->table, CORE_GATE_NEAR, 0);
}

static void on_watch_response(const struct myco_result *result, void *data);

/* Clears the shard's cache after its watch was interrupted, and restarts the watch from now. */
static void on_watch_lost(void *data)
{
    struct near_shard *near_shard = data;
    invalidate_cached_shard(near_shard);
    myco_buf_clear(&near_shard->watch_op->value);
    myco_buf_u64(&near_shard->watch_op->value, 0);
    myco_buf_u64(&near_shard->watch_op->value, 0);
    myco_buf_u32(&near_shard->watch_op->value, WATCH_WAIT_MS);
}

static void send_watch_request(struct near_shard *cached, uint64_t epoch, uint64_t offset)
{
    struct myco_core *core = cached->cache->core;
    struct core_op *op = core_op_new(core, MYCO_REQUEST_WATCH, cached->cache->septum,
        WATCH_WAIT_MS + core->options.timeout_ms, on_watch_response, cached);
    op->shard = shard_index(cached);
    op->keys_only = true;
    op->on_lost = on_watch_lost;
    myco_buf_u64(&op->value, epoch);
    myco_buf_u64(&op->value, offset);
    myco_buf_u32(&op->value, WATCH_WAIT_MS);
    cached->watch_op = op;
    core_op_start(op);
}

/* After an error other than ECOMPACTED, the watch stops until the next get starts it again. */
static void on_watch_response(const struct myco_result *result, void *data)
{
    struct near_shard *cached_shard = data;
    uint64_t epoch, offset;
    uint32_t event_count = 0;
    struct myco_change_event *events = NULL;
    cached_shard->watch_op = NULL;
    if (result->status == 0 || result->status == MYCO_ECOMPACTED)
        events = core_watch_decode(result->value, &epoch, &offset, &event_count);
    if (!events || result->status) invalidate_cached_shard(cached_shard);
    if (!events) return;
    for (uint32_t i = 0; i < event_count; i++)
        invalidate_key(cached_shard, events[i].key, events[i].version);
    myco_free(events);
    cached_shard->is_watched = true;
    send_watch_request(cached_shard, epoch, offset);
}

static void fill_result_from_item(
    const struct myco_table_item *item, uint64_t now, struct myco_result *result)
{
    result->value = item->value;
    result->version = item->version;
    result->expires_in_ms = item->expires_ms ? item->expires_ms - now : 0;
}

/* Returns the local replica if it is receiving the shard's changes, and otherwise NULL. */
static struct core_replica *find_in_sync_replica(
    struct myco_core *core, const struct myco_septum_record *septum, const struct core_op *op)
{
    struct core_replica *replica = core_replica_find(core, op->septum, op->shard);
    const struct myco_replica_set *set = &septum->shards[op->shard].set;
    bool is_usable = replica && !replica->frozen_barrier && !replica->loading_epoch &&
                     myco_set_has_in_sync(set, core->identity.id, core->identity.generation) &&
                     core_peer_is_up(core, set->primary) && core_reads_allow_stale(core->reads);
    return is_usable ? replica : NULL;
}

static bool has_applied(const struct core_replica *replica, uint64_t version)
{
    return myco_shard_is_caught_up(replica->shard) &&
           myco_shard_applied_offset(replica->shard) >= version;
}

static bool read_from_replica(struct core_replica *replica, const struct myco_septum_record *septum,
    struct core_op *op, struct myco_result *result)
{
    struct myco_core *core = op->core;
    struct myco_table_item item;
    /* After resharding, a replica has this node's earlier writes only from `first_offset` on. */
    if (!has_applied(replica, septum->first_offset)) return false;
    if (!has_applied(replica, replica->seen_version) || !has_applied(replica, op->version_min))
        return false;
    uint64_t now_ms = core_expiry_now(replica);
    core_gate_open_for_stale_reads(core, op->septum, op->shard, myco_shard_table(replica->shard),
        CORE_GATE_STALE_REPLICA, myco_shard_clock_offset_ms(replica->shard));
    if (!myco_table_find(myco_shard_table(replica->shard), myco_buf_as_slice(&op->key), &item)) {
        result->status = MYCO_ENOTFOUND;
        result->message = myco_strerror(MYCO_ENOTFOUND);
        return true;
    }
    if (myco_item_is_expired(&item, now_ms)) return false; /* Only the primary reports an expiry. */
    if (core_is_access_report_due(replica, &item)) return false;
    /* Send a get of a collection to the primary, which replies with the proper type error. */
    if (core_flatten_paged_string(&item, &op->decoded_value) || item.container) return false;
    fill_result_from_item(&item, now_ms, result);
    return core_decompress_value(
               &septum->options, item.value, &op->decoded_value, &result->value) == 0;
}

static bool read_from_cache(
    struct near_shard *cached, const struct core_op *op, struct myco_result *result)
{
    struct myco_table_item item;
    uint64_t now_ms = myco_now_ms(cached->cache->core->env);
    if (!cached->is_watched || !cached->table ||
        !core_reads_allow_stale(cached->cache->core->reads))
        return false;
    if (!myco_table_find(cached->table, myco_buf_as_slice(&op->key), &item)) return false;
    if (item.version < op->version_min || (item.expires_ms && item.expires_ms <= now_ms))
        return false;
    const struct myco_septum_record *septum = myco_state_septum(op->core->state, op->septum);
    uint64_t report_ms = core_idle_report_interval_ms(&septum->options);
    bool must_report =
        report_ms && (uint64_t)myco_table_idle_seconds(cached->table, &item) * 1000 >= report_ms;
    if (must_report || !report_ms) myco_table_touch(cached->table, &item);
    if (must_report) return false;
    fill_result_from_item(&item, now_ms, result);
    return true;
}

bool core_near_cache_try_get(struct core_op *op, struct myco_result *result)
{
    struct myco_core *core = op->core;
    const struct myco_septum_record *septum = myco_state_septum(core->state, op->septum);
    if (septum->options.read_mode == MYCO_READ_PRIMARY || op->options.fence.name ||
        op->primary_only)
        return false;
    struct core_replica *replica = find_in_sync_replica(core, septum, op);
    if (replica) return read_from_replica(replica, septum, op, result);
    if (septum->options.read_mode != MYCO_READ_NEAR) return false;
    struct core_near_cache *cache = find_cache(core, op->septum);
    if (!cache) cache = create_cache(core, septum);
    cache->used_ms = myco_now_ms(core->env);
    struct near_shard *cached_shard = &cache->shards[op->shard];
    if (!cached_shard->watch_op) send_watch_request(cached_shard, 0, 0);
    op->near_sequence = cached_shard->is_watched ? cached_shard->change_count + 1 : 0;
    return read_from_cache(cached_shard, op, result);
}

/* Makes local reads wait until the local replica, which may lag, has the result's version.
 * ENOTFOUND has no version, so they wait for the whole local log, which has the deletion. */
void core_near_cache_note_version(
    struct myco_core *core, uint64_t septum, uint32_t shard, const struct myco_result *result)
{
    struct core_replica *replica = core_replica_find(core, septum, shard);
    bool is_absent = result->status == MYCO_ENOTFOUND;
    if (result->status && !is_absent && result->status != MYCO_ECONFLICT) return;
    if (!replica || myco_shard_replica_set(replica->shard)->primary == core->identity.id) return;
    uint64_t version = is_absent ? myco_shard_last_offset(replica->shard) : result->version;
    if (version <= replica->seen_version) return;
    replica->seen_version = version;
    if (!has_applied(replica, version)) core_gate_close(replica);
}

void core_near_cache_store(struct core_op *op, const struct myco_result *result)
{
    struct core_near_cache *cache = find_cache(op->core, op->septum);
    struct near_shard *cached_shard = cache ? &cache->shards[op->shard] : NULL;
    if (!cached_shard || !cached_shard->is_watched ||
        cached_shard->change_count + 1 != op->near_sequence || result->status)
        return;
    if (cached_shard->watch_op && cached_shard->watch_op->sent_to == op->sent_to)
        cache_value(cached_shard, myco_buf_as_slice(&op->key), result);
}

void core_near_cache_invalidate(struct myco_core *core, uint64_t septum, struct myco_slice key)
{
    struct core_near_cache *cache =
        myco_list_empty(&core->client->near_caches) ? NULL : find_cache(core, septum);
    const struct myco_septum_record *record = cache ? myco_state_septum(core->state, septum) : NULL;
    if (record) invalidate_key(&cache->shards[myco_shard_for_key(record, key)], key, UINT64_MAX);
}

static void free_cache(struct core_near_cache *cache)
{
    for (uint32_t i = 0; i < cache->shard_count; i++) {
        struct near_shard *cached = &cache->shards[i];
        invalidate_cached_shard(cached);
        if (cached->watch_op) core_op_cancel(cached->watch_op);
        myco_table_free(cached->table);
    }
    myco_list_remove(&cache->link);
    myco_free(cache);
}

static bool delete_expired(const struct myco_table_item *item, void *table)
{
    myco_table_del(table, item->key);
    return true;
}

void core_near_cache_tick(struct myco_core *core)
{
    uint64_t now_ms = myco_now_ms(core->env), bytes = 0;
    MYCO_LIST_EACH (item, &core->client->near_caches) {
        struct core_near_cache *cache = MYCO_CONTAINER(item, struct core_near_cache, link);
        uint64_t hits, misses;
        core_reads_sum_counters(core->reads, cache->septum, &hits, &misses);
        if (cache->read_count != hits + misses) cache->used_ms = now_ms;
        cache->read_count = hits + misses;
        for (uint32_t i = 0; i < cache->shard_count; i++)
            if (cache->shards[i].table) bytes += myco_table_bytes(cache->shards[i].table);
        if (now_ms - cache->used_ms >= CACHE_IDLE_TIMEOUT_MS) {
            free_cache(cache);
            continue;
        }
        for (uint32_t i = 0; i < cache->shard_count; i++) {
            struct myco_table *table = cache->shards[i].table;
            if (!table) continue;
            myco_table_track_usage(table, true, (uint32_t)(now_ms / 1000));
            myco_table_sweep(table, now_ms, EXPIRY_BUCKETS_PER_TICK, delete_expired, table);
        }
    }
    MYCO_METRIC_SET(core->env->metrics, NEAR_BYTES, bytes);
}

void core_near_cache_drop(struct myco_core *core, uint64_t septum)
{
    struct core_near_cache *cache = find_cache(core, septum);
    if (cache) free_cache(cache);
}

void core_near_caches_close(struct myco_core *core)
{
    MYCO_LIST_EACH (item, &core->client->near_caches)
        free_cache(MYCO_CONTAINER(item, struct core_near_cache, link));
}
