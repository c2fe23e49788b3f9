/* The conditions under which a replica may be read or written. The event loop and the shortcuts of
 * application threads (direct_read_gate.h) both get their answers here.
 *
 * A new condition on writes belongs in core_check_write(), which core_may_buffer_writes() includes.
 * Use EUNAVAILABLE or EFULL if the client should retry. If a later component decides the condition,
 * it keeps its decision in the replica, like `pause`, or in the replicated state if all nodes and
 * future replicas need it.
 *
 * Other threads do not poll the conditions, so call core_gate_close() (direct_reads.h) when one
 * begins to hold. That logs the writes that they have had acknowledged, and sends their next calls
 * to the event loop, which reopens the gate once the conditions allow it. */
#pragma once

#include "core/shards/replicas.h"

/* ── The event loop of a primary ── */

/* What a request needs of its replica. Each level includes those before it. */
enum core_access {
    CORE_ACCESS_NONE, /* It acquires its replicas itself. */
    CORE_ACCESS_LOG, /* This node is the primary, and has a lease. A resharding may hide the shard. */
    CORE_ACCESS_READ, /* Clients may read the shard. */
    CORE_ACCESS_WRITE /* No other thread writes it. Each write must still pass core_check_write(). */
};

/* Returns 0 and the replica if it allows this access in this loop iteration, or EUNAVAILABLE. */
int core_serve_acquire_for(struct myco_core *core, enum core_access access, uint64_t septum,
    uint32_t index, struct core_replica **replica);
/* The same for CORE_ACCESS_WRITE. */
int core_serve_acquire(
    struct myco_core *core, uint64_t septum, uint32_t index, struct core_replica **replica);
/* The same for CORE_ACCESS_READ, for background work. Does not wake an idle node. */
int core_serve_peek(
    struct myco_core *core, uint64_t septum, uint32_t index, struct core_replica **replica);

/* Each kind of write must also meet the conditions of those before it. */
enum core_write_kind {
    CORE_WRITE_INTERNAL,  /* Nobody is told that it is stored, as for an expiry. */
    CORE_WRITE_CONFIRMED, /* The response confirms that a record is stored. */
    CORE_WRITE_DATA       /* That record is a client's data. */
};

#define CORE_REASON_SIZE 160
/* Returns 0 if the primary may log such a write now, and otherwise an error. It may then write an
 * explanation to `reason`, which is NULL or has CORE_REASON_SIZE bytes. `septum` may be NULL. */
int core_check_write(const struct core_replica *replica, const struct myco_septum_record *septum,
    enum core_write_kind kind, char *reason);

/* If such a condition or a limit caused `status`, replaces `reason` with an explanation. */
void core_explain_rejected_write(struct myco_core *core, uint64_t septum, uint32_t shard,
    int status, char reason[CORE_REASON_SIZE]);

/* Return whether a resharding hides the shard, or has paused it for the switch to the new ones. */
bool core_reads_are_paused(const struct core_replica *replica);
bool core_writes_are_paused(const struct core_replica *replica);

/* A commit waits for every in-sync replica, so the option min_in_sync is checked again at the
 * commit. If there are too few by then, the write still commits, but reports EUNKNOWN. Because no
 * commit is held back, reads, leases, handovers and shutdowns never wait for a new replica. */
static inline bool core_has_too_few_in_sync_replicas(
    const struct core_replica *replica, const struct myco_septum_record *septum)
{
    return septum &&
           myco_shard_replica_set(replica->shard)->in_sync_count < septum->options.min_in_sync;
}

/* ── Shortcuts ── */

/* Returns whether other threads may have their writes acknowledged before they are logged. */
bool core_may_buffer_writes(struct core_replica *replica);
/* Return whether the primary may let `node` read its replica, and whether a replica may ask. */
bool core_may_grant_read_lease(const struct core_replica *replica, uint64_t node);
bool core_may_request_read_lease(const struct core_replica *replica);
/* A shard to which this node has a write with an unknown outcome has no shortcuts at all. */
bool core_has_unsettled_write(const struct myco_core *core, uint64_t septum, uint32_t shard);

/* With these, client/ reports such writes, and the write-behind writers that it registers. */
void core_count_unsettled_write(struct myco_core *core, uint64_t septum, uint32_t shard, int delta);
void core_count_writer_registration(struct myco_core *core, uint64_t origin, int delta);
