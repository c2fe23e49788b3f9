/* The private state and functions of the lifecycle component. */
#pragma once

#include "core/lifecycle/diskless.h"
#include "core/lifecycle/lifecycle.h"
#include "core/member/member_state.h"

struct core_control_loop_stall_tracker {
    bool reported_stalled[MYCO_LOOP_COUNT];
    uint64_t check_at_ms;
};

struct core_graceful_leave {
    struct myco_timer step_timer, handover_timer, ack_timer;
    struct myco_deferred completion; /* Ends the shutdown of a node without a journal. */
    unsigned timeout_ms;             /* The node gives up after this long without progress. */
    uint64_t deadline_ms, stage_started_ms, leader_seen_ms;
    uint64_t upload_deadline_ms, drain_deadline_ms;
    enum {
        LAST_UPLOAD_NONE,
        LAST_UPLOAD_DRAINING,
        LAST_UPLOAD_RUNNING,
        LAST_UPLOAD_ENDED
    } last_upload;
    enum { STOP_UNRECORDED, STOP_RECORDING, STOP_RECORDED } stop_record; /* In the object store. */
    bool is_leave_in_flight; /* A LEAVE command is in flight. */
    /* The lowest number of replicas that this node has held so far. */
    uint32_t lowest_held_replica_count;
    size_t lowest_paced_change_count; /* Likewise, for core_paced_change_count(). */
    uint64_t peak_bytes_sent; /* Transfer progress: the most bytes sent at that replica count. */
    struct myco_map stopping_peers;  /* peer ID → the generation (uint64_t) that is stopping */
    struct myco_map reporting_nodes; /* A set. See clean_stop.c. */
    struct myco_map uploaded_shards; /* backup_shard_key() → the node that has reported it */
    bool has_incomplete_upload;
    struct myco_err result;
};

struct core_remaining_shards {
    uint32_t replicas;     /* The number of shards for which this node is an in-sync replica. */
    uint32_t needed_count; /* Of `replicas`, those that no other node can keep, including caches. */
    uint32_t durable_count; /* The shards counted in `needed_count` that are in durable septa. */
    const char *septum;     /* The septum of one of the `durable_count` shards. */
    uint64_t bytes_sent;    /* Bytes of the transfers in progress. */
};

struct core_lifecycle {
    bool labels_changed; /* The replicated state may not have the new labels yet. */
    struct core_control_loop_stall_tracker loops;
    uint64_t unready_logged_ms;
    struct myco_list readiness_waiters;  /* Callers waiting for readiness (readiness.c). */
    struct myco_list activation_waiters; /* Callers waiting for features (end_feature_hold.c). */
    struct core_bootstrap *bootstrap;    /* The attempt in progress, or NULL. */
    uint64_t bootstrap_attempt_ms;
    bool bootstrap_requested, store_probed;
    char bootstrap_problem[400]; /* Why no cluster can be formed from the object store, or "". */
    struct myco_timer join_timer;
    bool is_finishing_join; /* The JOIN is applied, but the replicas are not configured yet. */
    bool has_clean_journal;
    bool is_announced;          /* This client node has sent its gossip record to all members. */
    uint64_t orphaned_since_ms; /* Since when this client node hears only other clusters, or 0. */
    bool is_cluster_diskless;   /* The last leader that this client node knew was diskless. */
    uint64_t has_log_since_ms;  /* When this client node first knew the members, or 0. */
    bool must_campaign;         /* Its candidacies in the system elections may be missing. */
    bool must_repeat_join;      /* The cluster may have removed or forgotten this node. */
    uint64_t repeat_join_at_ms; /* When to repeat the JOIN, unless a leader is known by then. */
    struct core_graceful_leave leave;
    struct core_diskless diskless;
    struct myco_journal *closing_journal; /* Shutdown ends once this journal has closed. */
    void (*on_left)(void *data);
    void *on_left_data;
    uint64_t meta_hash; /* The hash of the metadata that was last gossiped. */
};
void core_wake_readiness_waiters(struct myco_core *core);  /* Call it once ready, or on failure. */
void core_gossip_announce_failure(struct myco_core *core); /* Reports a fatal error to the peers. */
void core_leave_tick(struct myco_core *core);
void core_bootstrap_close(struct myco_core *core);
void core_join_try(void *core); /* Submits the first JOIN, if that is possible now. */
void core_system_campaigns_tick(struct myco_core *core);
bool core_client_node_may_join(struct myco_core *core);
void core_join_update(struct myco_core *core); /* Submits this node's member record again. */
/* Sends the message to all peers that support the feature. */
void core_farewell_broadcast(
    struct myco_core *core, enum core_farewell kind, enum myco_feature feature);
void core_announce_leaving(struct myco_core *core);
void core_announce_leaving_to(struct myco_core *core, uint64_t id, struct core_peer *peer);
bool core_request_drain_is_over(struct myco_core *core, uint64_t elapsed_ms); /* Or timed out. */
void core_readiness_close(struct myco_core *core);
void core_readiness_take_waiters(struct myco_core *core, struct myco_core *old);
/* Returns whether a fatal error stopped this node while the cluster still counts it as a member. */
bool core_member_has_failed(const struct myco_core *core);
bool core_has_successor(struct myco_core *core); /* Some member can take over from this node. */
bool core_is_cluster_stopping(struct myco_core *core);
bool core_has_staying_replica(struct myco_core *core, const struct myco_replica_set *set);
struct core_remaining_shards core_count_remaining_shards(struct myco_core *core);
void core_leave_report_errors(struct myco_core *core); /* Logs them, and sets `leave.result`. */
void core_leave_open(struct myco_core *core);
void core_leave_close(struct myco_core *core); /* The callback of myco_core_leave() will not run. */
/* Returns whether the member is shutting down or has shut down, and has not restarted since. */
bool core_member_has_stopped(struct myco_core *core, uint64_t id);
bool core_all_members_have_stopped(struct myco_core *core);
void core_uploads_send_report(struct myco_core *core);
bool core_uploads_has_unreported_primary(struct myco_core *core);
void core_uploads_withdraw_report(struct myco_core *core);
void core_uploads_forget_unreachable_reports(struct myco_core *core);
void core_uploads_on_peer_up(struct myco_core *core, uint64_t peer, uint64_t generation);
void core_uploads_receive_report(struct myco_core *core, uint64_t from, struct myco_reader *in);
bool core_is_stop_clean(struct myco_core *core); /* All members have stopped, and lost nothing. */
void core_labels_tick(struct myco_core *core);
void core_activation_waiters_poll(struct myco_core *core, bool is_closing);
void core_control_loops_tick(struct myco_core *core);
