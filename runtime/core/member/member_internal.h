/* The private state and functions of the member component. */
#pragma once

#include "consensus/leader/bootstrap_expected_nodes.h"
#include "core/member/loop_lag_and_slow_node.h"
#include "core/member/member.h"

/* Other clusters with the same name that this node has met (cluster_id.c). */
#define CORE_FOREIGN_CLUSTERS_MAX 16
struct core_foreign_cluster {
    uint64_t id, node;
    uint64_t last_seen_ms; /* When gossip last mentioned this cluster. */
    struct myco_addr addr;
    char name[MYCO_NAME_SIZE_MAX + 1];
};

struct core_cluster_id_state {
    uint64_t id;          /* The cluster's ID, or 0 if this node is in no cluster yet. */
    bool is_id_committed; /* The Raft log has confirmed `id`. */
    bool is_bootstrapped; /* This node took part in a bootstrap, so the log will supply `id`. */
    bool must_drop_foreign_nodes;
    struct myco_map other_cluster_nodes; /* node ID → its generation (uint64_t) */
    struct core_foreign_cluster foreign_clusters[CORE_FOREIGN_CLUSTERS_MAX];
    unsigned foreign_cluster_count;
};

/* control_loop_report.c */
struct core_control_loop_stall_tracker {
    struct myco_progress progress;
    bool reported_stalled[MYCO_LOOP_COUNT];
    uint64_t check_at_ms;
};

struct core_graceful_leave {
    struct myco_timer step_timer;
    unsigned timeout_ms; /* The node gives up after this long without progress. */
    uint64_t deadline_ms, stage_started_ms, leader_seen_ms;
    uint64_t upload_deadline_ms, drain_deadline_ms;
    enum {
        LAST_UPLOAD_NONE,
        LAST_UPLOAD_DRAINING,
        LAST_UPLOAD_RUNNING,
        LAST_UPLOAD_ENDED
    } last_upload;
    bool is_leave_in_flight; /* A LEAVE command is in flight. */
    /* The lowest number of replicas that this node has held so far. */
    uint32_t lowest_held_replica_count;
    uint64_t peak_bytes_sent; /* Transfer progress: the most bytes sent at that replica count. */
    struct myco_map stopping_peers; /* peer ID → the generation (uint64_t) that is stopping */
    struct myco_err result;
};

/* Keeps the metrics about dead and draining members current. */
struct core_member_metrics {
    bool is_stale;
    uint64_t next_update_ms;
};

/* Detects that files of the journal or the Raft log were deleted while the node is running. */
struct core_lost_file_detector {
    struct core_lost_files_check *check; /* The check in progress, or NULL. */
    uint64_t syncs, next_ms; /* The fsync count at the last check; when the next check is due. */
    char path[64];           /* The first file that was lost, or "". */
};

/* small_files.c */
void core_small_files_tick(struct myco_core *core);
void core_small_files_close(struct myco_core *core);

struct core_membership_state {
    struct myco_list unsaved_files; /* Defined in small_files.c. */
    struct core_cluster_id_state own_cluster;
    struct core_topology *topology;
    struct core_gossip_keys *keys;
    bool labels_changed;              /* The replicated state may not have the new labels yet. */
    struct core_policy_state *policy; /* Defined in policy_auto_rollback.c. */
    struct core_lag lag;
    struct core_control_loop_stall_tracker loops;
    /* What the active placement policy declares (policy_auto_rollback.c). */
    struct myco_placement_policy_settings placement_traits;
    struct core_lost_file_detector lost_file_detector;
    bool is_slow_or_disk_hung; /* This node's loop lags or its disk hangs, so others should lead. */
    struct myco_timer lag_probe_timer; /* A timer that only measures the loop's lag. */
    char admin_addr[MYCO_ADMIN_ADDRESS_MAX + 1];
    uint64_t meta_hash;   /* The hash of the metadata that was last gossiped. */
    uint64_t leader_hint; /* The Raft leader according to gossip, or 0. */
    /* The peer whose refused connection is being passed to gossip, or 0. */
    uint64_t peer_with_refused_port;
    uint64_t next_leader_transfer_ms;
    uint64_t unready_logged_ms;
    struct myco_list readiness_waiters; /* Callers waiting for readiness (readiness.c). */
    struct myco_last_run_member known_members[MYCO_KNOWN_MEMBERS_MAX]; /* For missing_voters.c. */
    unsigned known_member_count;

    /* cluster_creation.c, join_command.c */
    struct core_bootstrap *bootstrap; /* The attempt in progress, or NULL. */
    uint64_t bootstrap_attempt_ms;
    bool bootstrap_requested, store_probed;
    char bootstrap_problem[400]; /* Why no cluster can be formed from the object store, or "". */
    bool is_founder;             /* This process took part in the bootstrap of its cluster. */
    struct myco_addr join_addrs[MYCO_JOINS_MAX];
    unsigned join_addr_count;
    struct myco_timer join_timer;
    bool join_sent, has_clean_journal;
    uint64_t repeat_join_at_ms; /* When to repeat the JOIN, unless a leader is known by then. */

    /* The state of a graceful shutdown (graceful_shutdown.c). */
    enum core_leave_stage leave_stage;
    struct core_graceful_leave leave;
    struct core_member_metrics metrics;
    struct myco_journal *closing_journal; /* Shutdown ends once this journal has closed. */
    void (*on_left)(void *data);
    void *on_left_data;
};

void core_topology_open(struct myco_core *core);
void core_topology_close(struct myco_core *core);
void core_topology_on_election(struct myco_core *core, const struct myco_election_record *election);

void core_bootstrap_close(struct myco_core *core);

void core_join_subsystem_open(struct myco_core *core);
void core_join_update(struct myco_core *core); /* Submits this node's member record again. */

void core_farewell_announce_stop(
    struct myco_core *core); /* Announces this node's shutdown to peers. */
void core_farewell_announce_flush(struct myco_core *core);
void core_announce_leaving(struct myco_core *core);
void core_announce_leaving_to(struct myco_core *core, uint64_t id, struct core_peer *peer);
bool core_peers_stopped_requests(struct myco_core *core); /* No peer will send further requests. */

void core_readiness_close(struct myco_core *core);

/* Returns whether this node lacks a route that it needs to serve, and if so, writes why. */
bool core_is_cut_off(struct myco_core *core, char *reason, size_t size);

/* Returns whether all shards have all their replicas, ignoring shards that no node can serve. */
bool core_septum_is_fully_replicated(
    struct myco_core *core, const struct myco_septum_record *septum, uint32_t *missing);

/* Returns whether a fatal error stopped this node while the cluster still counts it as a member. */
bool core_member_has_failed(const struct myco_core *core);

void core_keys_close(struct myco_core *core);

bool core_member_is_slow(struct myco_core *core, uint64_t node); /* Lagging loop or disk. */

/* policy_auto_rollback.c: wraps options.policy, so that a policy that fails is rolled back. */

void core_policy_open(struct myco_core *core);
void core_policy_close(struct myco_core *core);

void core_leave_open(struct myco_core *core);
void core_leave_close(struct myco_core *core); /* The callback of myco_core_leave() will not run. */
void core_leave_on_peer_stopping(struct myco_core *core, uint64_t id, uint64_t generation);

void core_lost_files_check_tick(struct myco_core *core);
void core_lost_files_close(struct myco_core *core);
void core_member_metrics_tick(struct myco_core *core);
void core_labels_tick(struct myco_core *core);
void core_control_loops_tick(struct myco_core *core);
