/* A tree of the earliest expiry in each range of a table. See expiry_index.h. */
#include "core/shards/expiry_index.h"

#include "base/mem.h"

#define BUCKETS_PER_RANGE 4  /* A range has from half to twice as many. */
#define DEPTH_MAX         18 /* Limits the tree to 4 MiB, so that a resize is brief. */

static uint64_t *node_time(struct core_expiry_index *index, size_t node)
{
    return node > 1 ? &index->nodes[node] : &index->earliest_ms;
}

static size_t leaf_of(const struct core_expiry_index *index, uint64_t position)
{
    return ((size_t)1 << index->depth) + (size_t)(position >> 1 >> (63 - index->depth));
}

void core_expiry_index_free(struct core_expiry_index *index)
{
    myco_free(index->nodes);
    *index = (struct core_expiry_index){0};
}

void core_expiry_index_resize(struct core_expiry_index *index, uint64_t bucket_count)
{
    uint64_t ranges = bucket_count / BUCKETS_PER_RANGE;
    unsigned depth = index->depth;
    while (depth < DEPTH_MAX && ranges >> depth >= 2) depth++;
    while (depth > 0 && (2 * ranges) >> depth == 0) depth--;
    if (depth == index->depth) return;
    uint64_t *nodes = myco_try_realloc(index->nodes, sizeof *nodes << (depth + 1));
    if (!nodes) return;
    index->nodes = nodes;
    for (size_t node = (size_t)2 << index->depth; node < (size_t)2 << depth; node++)
        nodes[node] = *node_time(index, node / 2);
    index->depth = depth;
}

void core_expiry_index_add(struct core_expiry_index *index, uint64_t position, uint64_t due_ms)
{
    for (size_t node = leaf_of(index, position); node && *node_time(index, node) > due_ms;
         node /= 2)
        *node_time(index, node) = due_ms;
}

struct core_expiry_range core_expiry_index_earliest(const struct core_expiry_index *index)
{
    size_t node = 1;
    for (unsigned level = 0; level < index->depth; level++)
        node = 2 * node + (index->nodes[2 * node] != index->earliest_ms);
    uint64_t first = (uint64_t)node << 1 << (63 - index->depth);
    return (struct core_expiry_range){first, first | UINT64_MAX >> index->depth};
}

void core_expiry_index_set(struct core_expiry_index *index, uint64_t position, uint64_t due_ms)
{
    for (size_t node = leaf_of(index, position); node > 1; node /= 2) {
        index->nodes[node] = due_ms;
        if (index->nodes[node ^ 1] < due_ms) due_ms = index->nodes[node ^ 1];
    }
    index->earliest_ms = due_ms;
}
