/* The near cache of one shard: a table of the primary's responses, which other threads also read.
 * local_reads.c decides when it may be read.
 *
 * A watch on the shard invalidates changed keys, and a response is not cached if any change was
 * reported while its get was in flight. The table is cleared when the watch is interrupted: the
 * primary is replaced, unreachable or without a lease. */
#pragma once

#include "core/serve/shard_positions.h"

struct core_near_cache {
    struct myco_core *core;
    uint64_t septum, size_max;
    uint32_t shard;
    void (*on_position)(struct core_near_cache *cache); /* `position` has advanced. */
    struct core_op *watch_op;                           /* NULL if the shard is not watched. */
    struct myco_table *table;                           /* NULL until a value is cached. */
    uint64_t change_count; /* Incremented by each change, and each interruption of the watch. */
    /* The changes up to here have invalidated their keys. All 0 until the watch is established. */
    struct core_shard_position position;
    /* The primary's time minus this node's monotonic time. Entries expire by the primary's time. */
    int64_t clock_offset_ms;
};

void core_near_cache_init(struct core_near_cache *cache, struct myco_core *core,
    const struct myco_septum_record *septum, uint32_t shard,
    void (*on_position)(struct core_near_cache *cache));
/* Frees the table and ends the watch, until the next get. Close the shard's gate first. */
void core_near_cache_stop(struct core_near_cache *cache);
/* Starts the watch if necessary, and lets core_near_cache_store() accept the get's result. */
void core_near_cache_begin_get(struct core_near_cache *cache, struct core_op *op);
bool core_near_cache_read(
    struct core_near_cache *cache, const struct core_op *op, struct myco_result *result);
void core_near_cache_store(
    struct core_near_cache *cache, const struct core_op *op, const struct myco_result *result);
/* Call it with the primary's time in each response, which may have reported a key as expired. */
void core_near_cache_follow_clock(
    struct core_near_cache *cache, const struct core_op *op, uint64_t time_ms);
/* Frees some expired entries, and returns the cache's size in bytes. Call it on every tick. */
uint64_t core_near_cache_sweep(struct core_near_cache *cache);
