/* Holds the Raft log entries in memory, including those retained from before the last snapshot.
 * Replication, disk writes and applying read them here, as libraft keeps only indexes and terms. */
#include "consensus/raft/internal.h"

#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"

void myco__raft_cache_free(struct myco__raft_cache *cache)
{
    myco__raft_cache_reset(cache, 1);
    myco_free(cache->items);
    *cache = (struct myco__raft_cache){.first = 1};
}

void myco__raft_cache_reset(struct myco__raft_cache *cache, uint64_t first)
{
    for (size_t i = 0; i < cache->count; i++) myco_free(cache->items[i].body);
    cache->count = 0;
    cache->first = first;
}

uint64_t myco__raft_cache_last(const struct myco__raft_cache *cache)
{
    return cache->first + cache->count - 1;
}

struct myco__raft_entry *myco__raft_cache_at(const struct myco__raft_cache *cache, uint64_t index)
{
    if (index < cache->first || index - cache->first >= cache->count) return NULL;
    return &cache->items[index - cache->first];
}

void myco__raft_cache_append(
    struct myco__raft_cache *cache, uint64_t term, uint8_t type, struct myco_slice body)
{
    cache->end_offset += body.size;
    struct myco__raft_entry entry = {.term = term,
        .end_offset = cache->end_offset,
        .body_size = (uint32_t)body.size,
        .type = type,
        .body = myco_memdup(body.data, body.size)};
    MYCO_ARRAY_PUSH(cache->items, cache->count, cache->capacity, entry);
}

void myco__raft_cache_truncate_from(struct myco__raft_cache *cache, uint64_t index)
{
    MYCO_ASSERT(index >= cache->first);
    while (myco__raft_cache_last(cache) >= index) {
        struct myco__raft_entry *entry = &cache->items[--cache->count];
        cache->end_offset = entry->end_offset - entry->body_size;
        myco_free(entry->body);
    }
}

void myco__raft_cache_drop_through(struct myco__raft_cache *cache, uint64_t index)
{
    if (index < cache->first) return;
    size_t drop_count = index - cache->first + 1;
    if (drop_count > cache->count) drop_count = cache->count;
    for (size_t i = 0; i < drop_count; i++) myco_free(cache->items[i].body);
    MYCO_ARRAY_REMOVE(cache->items, cache->count, 0, drop_count);
    cache->first = index + 1;
}

uint64_t myco__raft_cache_bytes_after(const struct myco__raft_cache *cache, uint64_t after)
{
    const struct myco__raft_entry *entry = myco__raft_cache_at(cache, after);
    if (entry != NULL) return cache->end_offset - entry->end_offset;
    if (cache->count == 0 || after >= cache->first) return 0;
    return cache->end_offset - (cache->items[0].end_offset - cache->items[0].body_size);
}
