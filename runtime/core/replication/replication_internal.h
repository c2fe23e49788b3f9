/* The private state and functions of the shards component. */
#pragma once

#include "consensus/leader/placement_space_check.h"
#include "core/shards/replicas.h"

struct core_capacity_report_state {
    /* The total size of the local replicas, when last summed. */
    struct myco_space local_replicas_size;
    uint64_t reported_ms;
    uint64_t informed_leader;    /* The Raft leader that was last sent a full report. */
    bool sizes_may_have_changed; /* A replica was active since the last report. */
    bool was_report_missed;      /* A peer missed a report, so the next one lists all sizes. */
};

struct core_shards_component_state {
    struct myco_list dirty_replicas; /* Those that wait for a journal sync. */
    uint32_t inactive_primary_count;
    uint64_t handover_scan_at_ms; /* When inactive primaries may next be checked for a handover. */
    uint64_t load_since_ms;       /* When the last load report was made, or 0 if reports are off. */
    struct core_moves *moves;
    struct core_snapshot_queue *snapshots;
    struct core_replica_comparisons *compare;
    struct myco_timer handover_timer;
    struct core_disk_space space;
    struct core_capacity_report_state capacity;
    bool handover_in_flight;
    struct myco_list loss_requests; /* Pending calls of myco_core_accept_loss(). */
    uint64_t next_loss_request_id;
    uint32_t barriers_sent, barriers_passed;
    bool is_raft_barrier_in_flight;
    bool reserve_in_flight;
};

void core_replicas_close(struct myco_core *core);
/* Deletes local replicas that are no longer in their shards' replica sets, where that is safe. */
void core_replicas_discard_unwanted(struct myco_core *core);
void core_replicas_tick(struct myco_core *core);
void core_replicas_on_peer_up(struct myco_core *core, uint64_t node, uint64_t generation);
void core_replicas_on_peer_down(struct myco_core *core, uint64_t node);

bool core_replica_has_successor(struct myco_core *core, const struct core_replica *replica);

void core_disk_space_tick(struct myco_core *core);
bool core_disk_is_exhausted(struct myco_core *core); /* If so, durable shards should move away. */
bool core_member_disk_is_full(struct myco_core *core, uint64_t node); /* According to gossip. */

void core_load_report_tick(struct myco_core *core);

void core_reserve_shard_log_offsets(struct myco_core *core); /* Called at each tick. */

void core_accept_loss_close(struct myco_core *core);
