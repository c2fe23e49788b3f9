/* Rebuilds a partition's offsets, segments, group names and message IDs from its table, after a
 * restart or a full sync. A large table is read over several event-loop iterations. */
#pragma once

#include "core/common/context.h"

struct core_partition;

/* Starts a rebuild. partition->rebuild is set until it ends. A small table is read at once. */
void core_rebuild_start(struct core_partition *partition);
/* During a rebuild, call core_rebuild_on_commit() for each committed write, and
 * core_rebuild_add_message() for each put of a message that is not in a segment yet. */
void core_rebuild_on_commit(struct core_partition *partition);
void core_rebuild_add_message(struct core_partition *partition, uint64_t offset, size_t size);
void core_rebuild_stop(struct core_partition *partition);

/* Returns the highest offset that the table records as trimmed, sealed or deleted. */
uint64_t core_partition_stored_end(const struct core_replica *replica);
/* Sets the first and last offsets (partition.c), given the table's highest offset (0 if none). */
void core_partition_set_offset_range(struct core_partition *partition, uint64_t highest);
/* Returns the offset of the oldest message whose ID is still needed for deduplication. */
uint64_t core_partition_deduplication_start_offset(const struct core_partition *partition);
