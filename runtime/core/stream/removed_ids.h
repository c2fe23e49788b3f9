/* Stores the IDs of messages that leave the table within the deduplication window.
 *
 * After a restart or a full sync, a replica rebuilds the partition's IDs from its table. So before
 * a message leaves the table, the primary logs its ID. If the message then stays, that is merely
 * redundant. One entry holds a block of IDs, from the newest to the oldest:
 *
 *     'i' offset of the newest    u64 its hash, u64 its time, then of each older ID:
 *                                 u8 distance from the previous offset, u64 hash
 *
 * Without the feature large_data, a block has one ID. The primary deletes an entry once
 * deduplication.c has forgotten its newest ID. */
#pragma once

#include "core/common/context.h"

struct core_partition;
struct myco_offsets;

#define CORE_REMOVED_ID_KEY_PREFIX 'i'

/* Logs the message IDs of `victims` in [first, last]. On an error, do not remove the messages. */
int core_removed_ids_save(struct core_partition *partition, const struct myco_offsets *victims,
    uint64_t first, uint64_t last);
/* Call it when a table entry changes, to track saved message IDs. */
void core_removed_ids_on_stored(
    struct core_partition *partition, struct myco_slice key, bool exists);
/* Loads the message IDs stored under `offset`, if any, for deduplication. Returns their number. */
uint32_t core_removed_id_load(struct core_partition *partition, uint64_t offset);

bool core_removed_ids_have_work(const struct core_partition *partition);
/* On the primary, deletes some stored IDs that have left the deduplication window. */
void core_removed_ids_prune(struct core_partition *partition);
