/* Erases deleted messages from segments, in which a deletion otherwise only sets a tombstone.
 *
 * The log record of the deletion also stores a marker for the segment, which every replica reflects
 * in the flag CORE_ERASE. The primary later compacts that segment (compaction.c). The record that
 * replaces or drops a segment deletes its marker, so neither a failover nor a restore loses one.
 *
 * Markers need the cluster feature `intact_copies`. Until it is active, a request cannot ask for
 * erasure, so the primary erases after every deletion, and remembers that only in memory. */
#pragma once

#include "core/stream/stream.h"

struct core_segment;
struct core_writes;
struct myco_offsets;

#define CORE_ERASURE_KIND 'z' /* The marker's key is this letter and the segment's first offset. */

/* Like core_partition_remove(), for one message. Fails with EFULL while the message's segment is
 * being created or replaced; retry afterwards. */
int core_erasure_remove_message(
    struct core_partition *partition, const struct myco_offsets *victim, struct core_token *token);
/* Flags the segment that covers `offset`, if the table has its marker. */
void core_erasure_load_marker(struct core_partition *partition, uint64_t offset);
/* Adds writes that delete the markers of the segments in [first, last]. */
void core_erasure_delete_markers(const struct core_partition *partition, uint64_t first,
    uint64_t last, struct core_writes *writes);
/* Returns the next flagged segment if it is due, and charges its size to the node's rate. */
const struct core_segment *core_erasure_take_segment(struct core_partition *partition);
