/* Removes any set of messages from a partition, in one record of its log. Deletions, purges,
 * per-subject limits, roll-ups and acknowledgements use it. trim_and_retention.c drops prefixes.
 *
 * A message in the table is deleted. One in a segment is marked in a bitmap (a "tombstone"), and
 * its space is freed when the segment is compacted or dropped. Only the primary decides what to
 * remove. Every replica learns the outcome from the committed writes. */
#pragma once

#include "core/common/context.h"

struct core_partition;
struct core_writes;
struct myco_offsets;

/* The most messages per log record, if a removal may be split. */
#define CORE_REMOVAL_BATCH_MAX 4096u
#define CORE_TOMBSTONE_KIND    'r'

/* ── delete_and_purge.c ── */

/* Adds a message to `victims`, unless its removal is already in the log. */
void core_removal_add_message(
    const struct core_partition *partition, struct myco_offsets *victims, uint64_t offset);
/* Returns the highest offset that one log record can remove, if its removals start at `first`. */
uint64_t core_last_removable_offset(const struct core_partition *partition, uint64_t first);
/* Like core_partition_write(), but the record also removes `victims`. `count` may be 0. */
int core_partition_remove(struct core_partition *partition, const struct myco_offsets *victims,
    struct core_token *token, const struct myco_write *writes, size_t count);
/* Call this when the removal of these messages has committed. */
void core_partition_on_removed(struct core_partition *partition, uint64_t first, uint64_t last);

/* Applies a committed bitmap of removed messages. `value` is empty if the bitmap was deleted. */
void core_tombstone_on_commit(
    struct core_partition *partition, uint64_t first, struct myco_slice value);
/* During a rebuild, drops from partition->live the segment's `members` that were removed. */
void core_tombstones_apply(struct core_partition *partition, const struct myco_offsets *members);
/* Adds writes that delete the removal bitmaps used only by the segments in [first, last]. */
void core_tombstones_delete(const struct core_partition *partition, uint64_t first, uint64_t last,
    struct core_writes *writes);

/* ── work_queue_and_subject_limits.c ── Removes the messages that the stream's options no longer retain. */

void core_release_message_on_ack(struct core_partition *partition, uint64_t offset);
/* With keep=interest, queues a check that removes each of these messages if no group needs it. */
void core_release_queue_unneeded(struct core_partition *partition, uint64_t first, uint64_t last);
bool core_release_has_work(
    const struct core_partition *partition, const struct myco_septum_options *options);
/* On the primary, removes one batch of no longer retained messages, and schedules the next. */
void core_release_run(struct core_partition *partition, const struct myco_septum_options *options);
/* Discards the message removals that this node planned while it was the primary. */
void core_message_retention_reset(struct core_partition *partition);
