/* Support for comparing a shard's replicas after a restart (core/replication/replica_compare.c). */
#pragma once

#include "store/shard.h"

/* The position of a record in a log. Both fields are 0 for an empty log. */
struct myco_log_position {
    uint64_t epoch, offset;
};

/* Suspends or resumes a primary. While suspended, it changes no replica, including its own: it does
 * not serve, commit, start its epoch, or contact or remove members. No effect on a follower. */
void myco_shard_set_suspended(struct myco_shard *shard, bool suspended);
bool myco_shard_is_suspended(const struct myco_shard *shard);

/* Returns the last record that this replica knows to be committed. */
struct myco_log_position myco_shard_commit_position(const struct myco_shard *shard);
/* Returns true if this log lacks a record that another replica knows to be committed. Records that
 * an operator gave up (by accepting a loss, restoring or recovering) do not count. Always false
 * below level DISK, where a restart may lose committed records. */
bool myco_shard_lacks_record(const struct myco_shard *shard, struct myco_log_position committed);
/* Returns true if the log came from the journal and has not been matched with a primary's yet. */
bool myco_shard_log_is_unverified(const struct myco_shard *shard);

/* Makes this primary suspend itself rather than overwrite committed records that it lacks. */
void myco_shard_protect_newer_replicas(struct myco_shard *shard);
/* Returns the member that has records which this primary lacks, if that suspended it, or 0. */
uint64_t myco_shard_conflicting_node(const struct myco_shard *shard);

/* Returns the epoch of the log's record at `offset`, or 0 if there is none or it is too old. */
uint64_t myco_shard_epoch_at(const struct myco_shard *shard, uint64_t offset);
/* Returns where the log ended when it skipped `offset` to begin a new incarnation's offsets, or
 * its last offset if it did not. */
uint64_t myco_shard_end_before_skipping(const struct myco_shard *shard, uint64_t offset);
