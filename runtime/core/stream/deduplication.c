/* The ids of a partition's latest messages: a publisher that does not know whether its message was
 * kept sends it again under the same id. */
#include <string.h>

#include "base/hash.h"
#include "core/stream/stream.h"

#define RING_MIN 64

void core_ids_free(struct core_ids *ids)
{
    myco_free(ids->ring);
    myco_map_free(&ids->index);
    *ids = (struct core_ids){0};
}

static void drop_first(struct core_ids *ids)
{
    const struct core_id *id = &ids->ring[ids->head];
    if (core_ids_has(ids, id)) myco_map_del(&ids->index, id->hash);
    ids->head = (ids->head + 1) & (ids->size - 1);
    ids->count--;
}

static void resize(struct core_ids *ids, uint32_t size)
{
    struct core_id *ring = myco_alloc(size * sizeof *ring);
    for (uint32_t i = 0; i < ids->count; i++)
        ring[i] = ids->ring[(ids->head + i) & (ids->size - 1)];
    myco_free(ids->ring);
    ids->ring = ring;
    ids->size = size;
    ids->head = 0;
}

static void push(struct core_ids *ids, const struct core_id *id, bool is_committed)
{
    if (ids->count == CORE_IDS_MAX) drop_first(ids);
    if (ids->count == ids->size) resize(ids, ids->size ? ids->size * 2 : RING_MIN);
    ids->ring[(ids->head + ids->count++) & (ids->size - 1)] = *id;
    myco_map_put(&ids->index, id->hash, (void *)(uintptr_t)(id->offset * 2 + is_committed));
}

void core_ids_add(
    struct core_ids *ids, struct myco_slice id, uint64_t offset, uint64_t time_ms, uint64_t seen_ms)
{
    if (!id.size || core_ids_find(ids, id) == offset) return;
    push(ids, &(struct core_id){myco_hash(id.data, id.size), offset, time_ms, seen_ms}, false);
}

void core_ids_restore(struct core_ids *ids, const struct core_id *id)
{
    push(ids, id, true);
}

bool core_ids_has(const struct core_ids *ids, const struct core_id *id)
{
    return (uintptr_t)myco_map_get(&ids->index, id->hash) / 2 == id->offset;
}

uint64_t core_ids_find(const struct core_ids *ids, struct myco_slice id)
{
    return (uintptr_t)myco_map_get(&ids->index, myco_hash(id.data, id.size)) / 2;
}

void core_ids_commit(struct core_ids *ids, struct myco_slice id, uint64_t offset)
{
    if (id.size)
        myco_map_put(&ids->index, myco_hash(id.data, id.size), (void *)(uintptr_t)(offset * 2 + 1));
}

bool core_ids_committed(const struct core_ids *ids, struct myco_slice id)
{
    return (uintptr_t)myco_map_get(&ids->index, myco_hash(id.data, id.size)) % 2;
}

/* A map never shrinks, so the index is rebuilt. */
static void shrink(struct core_ids *ids)
{
    uint32_t size = ids->size;
    while (size > RING_MIN && ids->count <= size / 4) size /= 2;
    if (size == ids->size) return;
    resize(ids, size);
    struct myco_map index = {0};
    uint64_t hash;
    void *value;
    for (uint32_t at = 0; (value = myco_map_next(&ids->index, &at, &hash));)
        myco_map_put(&index, hash, value);
    myco_map_free(&ids->index);
    ids->index = index;
}

void core_ids_forget(struct core_ids *ids, uint64_t before_ms, uint64_t seen_before_ms)
{
    while (ids->count && ids->ring[ids->head].time_ms < before_ms &&
           ids->ring[ids->head].seen_ms < seen_before_ms)
        drop_first(ids);
    shrink(ids);
}
