/* The free memory and disk space of nodes, and the sizes of shards. These are not in the Raft log:
 * nodes report them to all peers (core/capacity/free_space_report.c), so a new leader already has
 * them. Until a report arrives, a node counts as having unlimited space, and a shard as empty. So
 * existing shards are not placed again while a member's first report is due. */
#pragma once

#include "base/map.h"
#include "consensus/state/state.h"

struct myco_controller;

struct myco_space {
    uint64_t memory, disk; /* bytes */
};

/* A node's total space for replicas, or UINT64_MAX for no limit. It includes the space that they
 * already use, so that it stays stable while replicas arrive or fall out of sync. */
struct myco_headroom {
    struct myco_space soft_limit; /* The limit for placing a new replica. */
    struct myco_space hard;       /* The limit at which a running transfer is cancelled. */
};

struct myco_capacity {
    struct myco_map node_headroom; /* Node ID → struct myco_headroom. */
    struct myco_map shard_sizes;   /* Septum ID << 32 | index → struct myco_space. */
    /* Node ID → when the leader stops waiting for its first report, in ms. */
    struct myco_map report_deadlines;
    bool has_new_report; /* A capacity report has arrived since shard placement last looked. */
};

/* A report is a SHARD_LOAD message:
 *
 *     u64 MYCO_CAPACITY_REPORT_MARKER │ soft │ hard │ any number of (u64 septum │ u32 index │ size)
 *
 * Each struct myco_space is u64 memory │ u64 disk. The receiver must have the feature
 * `large_data`. */
#define MYCO_CAPACITY_REPORT_MARKER UINT64_MAX
void myco_capacity_report_begin(struct myco_buf *report, const struct myco_headroom *headroom);
void myco_capacity_report_add_shard(
    struct myco_buf *report, uint64_t septum, uint32_t index, struct myco_space size);
/* Records the report of node `from`. Returns false if the message is not a capacity report. */
bool myco_capacity_receive_report(
    struct myco_capacity *capacity, uint64_t from, struct myco_slice report);

struct myco_headroom myco_capacity_headroom(const struct myco_capacity *capacity, uint64_t node);
struct myco_space myco_capacity_shard_size(
    const struct myco_capacity *capacity, uint64_t septum, uint32_t index);
void myco_capacity_forget_node(struct myco_capacity *capacity, uint64_t node);
void myco_capacity_forget_deleted(struct myco_capacity *capacity, const struct myco_state *state);
void myco_capacity_free(struct myco_capacity *capacity);

/* Tracks the space that each node needs for its current, assigned and planned replicas. To
 * initialise it, set `controller` and zero the other fields. */
struct myco_space_ledger {
    const struct myco_controller *controller;
    struct myco_map assigned_space; /* Node ID → struct myco_space. Filled at the first use. */
    bool has_assigned_space;
};
void myco_ledger_free(struct myco_space_ledger *ledger);
/* Returns the node's space for new replicas, less what is already assigned to replicas. */
struct myco_space myco_ledger_unassigned_space(struct myco_space_ledger *ledger, uint64_t node);
/* Returns 0 if the node has `need` free, or else ENOMEM or ENOSPC, with the sizes in `err`. */
int myco_ledger_check_space_available(
    struct myco_space_ledger *ledger, uint64_t node, struct myco_space need, struct myco_err *err);
/* Adds a planned replica to the node's total. Returns false, adding nothing, if it does not fit. */
bool myco_ledger_reserve(struct myco_space_ledger *ledger, uint64_t node, struct myco_space size);
/* Returns whether a replica in transfer still fits on the node. If not, frees its reservation. */
bool myco_ledger_recheck(struct myco_space_ledger *ledger, uint64_t node, struct myco_space size);
bool myco_ledger_is_overcommitted(struct myco_space_ledger *ledger); /* Any node is too full. */
/* Reserves space for a shard's missing replica on the node with the most free memory, assuming that
 * `leaving_node` is gone. If no node has space, fails like myco_ledger_check_space_available(). */
int myco_ledger_plan_replacement(struct myco_space_ledger *ledger,
    const struct myco_septum_record *septum, uint32_t index, uint64_t leaving_node,
    struct myco_err *err);

/* Returns the peak space that a new replica needs: it is journaled, then saved as a snapshot. */
static inline struct myco_space myco_space_needed_to_receive(struct myco_space size)
{
    return (struct myco_space){size.memory, size.disk ? size.disk + size.memory : 0};
}

/* Returns whether to wait for a member's first report, which has its space and the sizes of its
 * shards. The wait for each member is limited. Call it in every round of placement. */
bool myco__capacity_awaits_reports(struct myco_controller *controller);

/* Fails with EBUSY unless the other nodes have room for `node`'s replicas. `err` has the sizes. */
int myco__capacity_check_drain(
    const struct myco_controller *controller, uint64_t node, struct myco_err *err);
