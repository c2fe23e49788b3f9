/* Loads a shard's snapshot in parts (shard_recover.c). */
#pragma once

#include "store/shard.h"

/* Like myco_shard_load_snapshot(), but one part per call. The first part must exceed 8 bytes. */
int myco_shard_load_snapshot_part(
    struct myco_shard *shard, struct myco_slice part, bool first, bool last, struct myco_err *err);
/* The kind of a journal record that the host writes and replays itself, for keys that it passes to
 * myco_shard_evict_key_unlogged(). Its position is the applied offset. The number is stored. */
#define MYCO_SHARD_KIND_EVICTION 4

/* During recovery, applies the loaded records up to `offset`, which is known to be committed.
 * Returns whether the table is now at exactly that offset. */
bool myco_shard_replay_to(struct myco_shard *shard, uint64_t offset);
/* Returns true while a full sync is being received, which uses memory beside the old state. */
bool myco_shard_is_receiving_state(const struct myco_shard *shard);
/* Returns the incomplete table of a snapshot that is being received or loaded, or NULL. */
const struct myco_table *myco_shard_staging_table(const struct myco_shard *shard);
/* Returns whether a journal record of this kind is a piece of a state that replaces the table. */
bool myco_shard_record_replaces_state(uint8_t kind);
/* Visits the writes that are in the log but not in the table yet, oldest first. */
void myco_shard_visit_unapplied(const struct myco_shard *shard,
    void (*visit)(const struct myco_write *write, void *data), void *data);
