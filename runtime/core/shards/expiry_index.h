/* Tells a primary which parts of its table may hold expired keys, so that it scans only those.
 *
 * The index divides the positions of myco_table_walk_position() into equal ranges of a few buckets.
 * For each range, it keeps a time before which no key in the range expires. A write can only lower
 * that time, and a scan of the range sets it anew. The times are the leaves of a binary tree, whose
 * other nodes hold the minimum of their children. This takes at most one byte per key, whereas
 * base/heap.h would take 24 bytes for each key with a TTL. */
#pragma once

#include <stdint.h>

/* A zeroed index has one range, which is due. */
struct core_expiry_index {
    uint64_t earliest_ms; /* The root of the tree: no key expires before this time. */
    uint64_t *nodes;      /* Node i has the children 2i and 2i + 1. The root is node 1. */
    unsigned depth;       /* There are 2^depth ranges. */
};

struct core_expiry_range {
    uint64_t first, last; /* Positions, both inclusive. */
};

void core_expiry_index_free(struct core_expiry_index *index); /* Leaves it zeroed. */
/* Adapts the number of ranges to the table. If memory runs out, the ranges stay larger. */
void core_expiry_index_resize(struct core_expiry_index *index, uint64_t bucket_count);
/* Records that the key at `position` expires at `due_ms`. */
void core_expiry_index_add(struct core_expiry_index *index, uint64_t position, uint64_t due_ms);
/* Returns a range whose time is `earliest_ms`. */
struct core_expiry_range core_expiry_index_earliest(const struct core_expiry_index *index);
/* Replaces the time of the range that contains `position`. */
void core_expiry_index_set(struct core_expiry_index *index, uint64_t position, uint64_t due_ms);
