/* Stores the IDs of messages that are removed or offloaded within the deduplication window.
 *
 * After a restart or a full sync, a replica rebuilds the partition's IDs from its table. So before
 * the primary logs the removal of a message, it logs the message's ID under the key 'i' and its
 * offset. If the removal then fails, that entry is merely redundant. The primary deletes the entry
 * once deduplication.c has forgotten the ID, so CORE_IDS_MAX also limits these entries. */
#ifndef MYCO_CORE_STREAM_REMOVED_IDS_H
#define MYCO_CORE_STREAM_REMOVED_IDS_H

#include "core/stream/stream.h"

#define CORE_REMOVED_ID_KIND 'i'

/* Logs the IDs of the `victims` in [first, last]. After an error, they must stay in the table. */
int core_removed_ids_save(
    struct core_part *part, const struct myco_offsets *victims, uint64_t first, uint64_t last);
/* Indexes an entry of the table, if it is an ID. `bytes` is its cost, or 0 if it was deleted. */
void core_removed_id_stored(struct core_part *part, struct myco_slice key, size_t bytes);
/* Adds the ID that is stored for `offset`, if any, to the partition's IDs. */
void core_removed_id_load(struct core_part *part, uint64_t offset);

bool core_removed_ids_have_work(const struct core_part *part);
/* Deletes some of the forgotten IDs, at the primary. */
void core_removed_ids_prune(struct core_part *part);

#endif
