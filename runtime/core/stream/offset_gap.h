/* In diskless mode, hosts outlive a restore, and remember the offsets of messages that it has lost.
 * A restored partition therefore skips all offsets that may have been assigned. It stores a higher
 * end offset, so the gap looks like deleted messages. See docs/internals/store-lease.md. */
#pragma once

#include "core/common/context.h"

/* A scan of the restored table for its last offset. A zeroed struct starts one. */
struct core_offset_gap {
    uint64_t cursor, last_offset;
    bool is_scanned, is_stored;
};

/* Advances the scan, and stores the gap at its end. Call it after the import, and before the table
 * is journaled, until `gap->is_stored` is set. The backup ends at `backup_offset` in the shard's
 * log, in `backup_epoch`. Both are 0 if it lacks the shard. Fails with ENOMEM. */
int core_offset_gap_step(struct core_offset_gap *gap, struct core_replica *replica,
    uint64_t backup_epoch, uint64_t backup_offset);

/* Returns whether the septum's shards need such a gap after a loss. */
bool core_offset_gap_applies(const struct myco_core *core, const struct myco_septum_record *septum);
