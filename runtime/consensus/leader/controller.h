/* The controller: the control loop that the Raft leader runs for the cluster. It makes this node
 * the leader of the election `nodosum`, grants other elections, replaces dead primaries, places
 * shards and chooses voters. Each iteration (round) reads the replicated state and the gossip
 * membership, evaluates the policies, and proposes commands. The controller acts only once the
 * first entry of its term is committed and its earlier proposals are applied. Every proposal is a
 * compare-and-set, so a stale controller can do no harm. */
#pragma once

#include "consensus/leader/control_loop_backoff.h"
#include "consensus/leader/lease.h"
#include "consensus/leader/placement_space_check.h"
#include "consensus/raft/log.h"
#include "consensus/state/policy_msgpack.h"
#include "consensus/state/state.h"
#include "gossip/swim.h"

/* A live member's ability to receive replicas that it does not hold yet. */
enum myco_placement_fitness {
    MYCO_FIT,
    MYCO_FIT_FOR_CURRENT, /* It can finish receiving replicas in progress, but gets no new ones. */
    MYCO_UNFIT,           /* It can receive none, but still stores Raft entries. */
    MYCO_UNFIT_TO_VOTE    /* It may not store those either, e.g. with a full or hung disk. */
};

struct myco_controller;
struct myco_controller_options {
    struct myco_env *env;
    struct myco_raft_log *log;
    struct myco_state *state;
    struct myco_swim *swim;
    struct myco_lease *lease;
    struct myco_progress *progress;
    struct myco_policy_engine policy;
    /* Declared by the policy, or NULL. */
    const struct myco_placement_policy_settings *placement_traits;
    uint64_t self, generation;
    const bool *is_local_node_slow; /* Whether this node's event loop lags. May be NULL. */
    const uint32_t *lease_rtt_ms;   /* The longest round trip of a lease renewal. May be NULL. */
    /* A live node that renews no lease for this long loses its roles. Default: 3,000. */
    unsigned unresponsive_timeout_ms;
    unsigned dead_server_ms; /* Time until a dead server leaves the Raft group. Default: 30,000. */
    /* Replaces `dead_server_ms` with a shorter time for a dead voter, if a standby can take over or
     * the number of voters is even. The voters policy can override it. Default: 5,000. */
    unsigned dead_voter_ms;
    bool readiness_awaits_voters; /* A new member is ready only once the voters are complete. */
    unsigned own_data_load_duration_ms; /* Own data load time, as an estimate for other nodes. */
    /* The time by which all read leases that this node granted before its restart have expired. */
    uint64_t old_read_leases_end_ms;
    /* A live voter is replaced only after the desired set is stable this long. Default: 5,000. */
    unsigned voters_stable_ms;
    unsigned departed_members_max; /* Departed members that are remembered. Default: 64. */
    uint64_t feature_hold_ms;      /* See struct myco_core_options. */
    /* Returns the features from the peer's handshake, or none if unknown. May be NULL. */
    struct myco_features (*peer_features)(uint64_t node, uint64_t generation, void *data);
    enum myco_placement_fitness (*fitness)(
        uint64_t node, void *data); /* If NULL, all are MYCO_FIT. */
    void *data;
};

struct myco_controller *myco_controller_new(const struct myco_controller_options *options);
void myco_controller_free(struct myco_controller *controller);
void myco_controller_wake(struct myco_controller *controller); /* Runs the control loop soon. */
void myco_controller_on_applied(
    struct myco_controller *controller, const struct myco_command_header *head);

/* On the leader, makes the checks on a command that need more than the replicated state. Returns 0
 * if the command may be logged, EBUSY to reject it, or EUNAVAILABLE if it should be retried. */
int myco_controller_check_command(
    const struct myco_controller *controller, struct myco_slice command, struct myco_err *err);

/* Logs LEAVE, which all releases support, on behalf of a dead member. The member may join again.
 * Returns 0 once the command is submitted. Fails with ENOTLEADER, EBUSY (the member is alive, or
 * its lease has not expired), or the error of the Raft log. */
int myco_controller_retire_member(
    struct myco_controller *controller, uint64_t id, struct myco_err *err);

/* Transient members, such as embedded tools, get no vote (transient_non_voters.c). Both functions
 * work on any node. `enough_permanent` is the result of the first one. */
bool myco_controller_has_enough_permanent_members(const struct myco_controller *controller);
bool myco_controller_is_transient(
    const struct myco_controller *controller, uint64_t id, bool enough_permanent);

/* Both return whether the member lacks the command engine, and work on any node. The first is
 * false unless `septum` has one shard, and so may be a database of the engine that needs another
 * primary. */
bool myco_member_lacks_engine_for(
    const struct myco_swim *swim, uint64_t id, const struct myco_septum_record *septum);
bool myco_member_lacks_engine(const struct myco_swim *swim, uint64_t id);

/* Returns the name of a live node that would have to stop if a policy of this kind became active,
 * because it cannot run policies. Returns NULL if there is none. */
const char *myco_member_without_policy(const struct myco_swim *swim, int kind);
/* Returns the kind of an active policy that the node needs but cannot run, or -1. */
int myco_controller_missing_policy(const struct myco_controller *controller, uint64_t id);

/* The rest of this header is private to leader/. */
struct myco_controller_member {
    const struct myco_member_record *record;
    bool is_present;      /* Alive or suspect in gossip, and not restarted since it joined. */
    bool is_transient;    /* It is likely to leave soon, so it gets no vote. */
    bool can_hold_shards; /* Shards may be placed on it: it is present, and not draining. */
};
/* A node that is a leader, lock holder or primary, and is therefore expected to renew its lease. */
struct myco_controller_role_holder {
    uint64_t since_ns;           /* Since when it has held a role; 0 if it has none. */
    uint64_t penalized_until_ns; /* It failed to respond, so prefer other nodes until then. */
    bool holds_role;
};
struct myco_controller_role_counts {
    uint64_t node, generation;
    uint32_t election_count, lock_count;
    /* The node has failed or restarted, so its roles may be reassigned. */
    bool is_failed_or_restarted;
};
/* The desired Raft group: the voters first, then the standbys. */
struct myco_desired_group {
    struct myco_raft_server servers[MYCO_RAFT_LOG_SERVERS_MAX];
    size_t count, voter_count;
    uint64_t dead_voter_timeout_ms; /* The policy's override of the option `dead_voter_ms`, or 0. */
    uint64_t input_hash;       /* Hash of the policy's last input. 0 forces a new evaluation. */
    uint64_t reevaluate_at_ms; /* When the policy is evaluated again. 0: never. */
    uint64_t stable_since_ms;  /* When the desired voters last changed. */
};
/* Facts about all shards, cached between changes (shard_summary.c). */
struct myco_shard_summary {
    bool is_up_to_date;
    uint32_t unplaced_shards;            /* Shards without assigned nodes or a primary. */
    uint32_t replicas_on_draining_nodes; /* Replicas still assigned to draining nodes. */
    bool has_surplus_replica;            /* Some replica is on a node it is not assigned to. */
    struct myco_map primary_nodes; /* One struct myco_replica_holder per node that is a primary. */
};
/* The measured size and load of shards and members (shard_load.c). */
struct myco_shard_load_stats {
    struct myco_map septum_loads; /* Septum ID → the measurements of its shards. */
    struct myco_map members;      /* Node ID → the total size and load of that node's shards. */
    bool are_totals_current;      /* The totals and `all_shards_measured` are up to date. */
    bool all_shards_measured;     /* Every available shard was measured. */
};
/* A septum whose shards did not all fit where the policy wanted them. The policy is evaluated again
 * without the nodes that lack space, and its result supplies the missing replicas (placement.c). */
struct myco_placement_overflow {
    uint64_t septum;                /* The septum's ID, or 0 if all shards fit on their nodes. */
    struct myco_map full_nodes;     /* The set of IDs of nodes without space. */
    struct myco_buf replica_counts; /* One u8 per shard: its desired replica count, or 0. */
};
/* Measures how long no older member has run, on this leader's clock (feature_activation.c). */
struct myco_hold_timer {
    uint64_t term, restart_count;  /* The measurement starts again when either changes. */
    uint64_t since_ms, earlier_ms; /* When it started, and the time that earlier leaders stored. */
    uint64_t save_at_ms;
};
struct myco_controller {
    struct myco_controller_options options;
    struct myco_timer timer, lease_timer;
    unsigned idle_rounds; /* Control loop iterations since the last change. */
    uint64_t term, pending_proposals, last_proposal_ns;
    uint64_t last_placed_septum;
    uint64_t placement_hash, septa_placed; /* Hash of the placement input; septa placed with it. */
    uint64_t evaluating_input_hash; /* Hash of the input of the background policy run; 0 if none. */
    uint64_t refused_shard_count; /* Shards that the policy refused to place in the current run. */
    /* When to rerun placement even if nothing has changed. 0: never. */
    uint64_t next_placement_pass_ms;
    struct myco_map unplaced_by_policy; /* Septum ID → number of unplaced shards. */
    uint64_t term_start_ms;
    uint64_t last_join_index; /* The Raft index of the last JOIN that this node has applied. */
    uint64_t lease_last_needed_at_ms; /* When the network last needed the current lease length. */
    uint64_t lease_proposed_ms;       /* When a lease change was proposed; 0 once applied. */
    uint64_t next_forget_ms;          /* When to look again for members to forget. */
    struct myco_shard_summary summary;
    struct myco_shard_load_stats load;
    struct myco_capacity capacity; /* Maintained on every node, not only on the leader. */
    struct myco_placement_overflow overflow;
    uint64_t unfit_members_hash;  /* Detects changes in which members cannot receive replicas. */
    size_t eligible_member_count; /* Members that may store shards and can receive new replicas. */
    bool requires_engine;         /* While set, the policy sees only members with an engine. */
    /* In the last placement, a replica did not fit on its chosen node. */
    bool placement_lacked_space;
    uint64_t full_shard_scan_count; /* How often all shards were scanned since the node started. */
    struct myco_map role_counts; /* (Node ID, generation) → struct myco_controller_role_counts. */
    uint64_t seen_election_changes, seen_lock_changes, election_input_hash;
    uint32_t vacant_elections;
    uint64_t evaluated_election_changes;
    uint64_t leader_change_retry_ms; /* When to retry a postponed leader change, or 0. */
    uint32_t election_cursor;        /* Index of the next election to check for a better leader. */
    bool elections_stable;           /* The elections need no check until an input changes. */
    struct myco_buf proposed_grants; /* The u64 node IDs of the election winners just proposed. */
    struct myco_map dead_since;      /* Server ID → uint64_t: since when it is dead, in ms. */
    struct myco_map successors;   /* Dead member → its replacement (dead_member_replacement.c). */
    struct myco_map role_holders; /* Node ID → struct myco_controller_role_holder. */
    struct myco_controller_member *members; /* The members that have not left, sorted by ID. */
    size_t member_count;
    uint64_t members_hash; /* A hash of the present members and their labels. */
    /* Only short-lived members are up; do not change the voters. */
    bool has_only_transient_members;
    struct myco_desired_group desired_group;
    struct myco_hold_timer hold;
    /* Hash of the voter IDs, and when it last changed in this term (0 if it has not). */
    uint64_t voters_hash, voters_changed_ns;
    uint64_t demotion_index; /* The entry for which a voter's demotion is waiting, or 0. */
};
bool myco__controller_is_present(const struct myco_controller *controller, uint64_t id);
/* Returns whether this leader's term has just begun, so that more members may be about to join. */
bool myco__controller_in_startup_grace(const struct myco_controller *controller);
/* Returns whether the node counts as failed, so that its roles may be given to other nodes. */
bool myco__controller_is_gone(
    const struct myco_controller *controller, uint64_t id, uint64_t generation);
/* Returns whether gossip shows the member alive, and no other live node has its name or address. */
bool myco__controller_is_alive(const struct myco_controller *controller, uint64_t id);
bool myco__controller_is_replaced(const struct myco_controller *controller, uint64_t id);
/* Logs LEAVE on behalf of a dead member. Returns 0 or the error of the Raft log. */
int myco__controller_log_leave(struct myco_controller *controller,
    const struct myco_member_record *record, const char *reason);
/* Returns whether the node's event loop lags. */
bool myco__controller_is_slow(const struct myco_controller *controller, uint64_t id);
/* Returns whether to avoid node `id`, because it is slow or was recently unresponsive. */
bool myco__controller_is_penalized(const struct myco_controller *controller, uint64_t id);
void myco__controller_penalize_node(struct myco_controller *controller, uint64_t id);
/* The first rebuilds `summary`. The second marks it stale if command `kind` can change shards. */
void myco__controller_rebuild_shard_summary(struct myco_controller *controller);
void myco__controller_invalidate_summary(struct myco_controller *controller, uint8_t kind);
/* Proposes a lease length that suits the network (lease_adaptation.c). */
void myco__controller_adapt_lease_length(struct myco_controller *controller);
/* These track which nodes hold elections and locks, and which have failed (holder_index.c). */
bool myco__controller_index_holders(struct myco_controller *controller);
bool myco__controller_mark_gone_leaders_and_lock_holders(struct myco_controller *controller);
bool myco__controller_is_holder_gone(
    const struct myco_controller *controller, const struct myco_election_record *election);
uint32_t myco__controller_count_leaderships(const struct myco_controller *controller, uint64_t id);
bool myco__controller_release_locks(struct myco_controller *controller);
/* Evaluates the voters policy if its input has changed (voter_selection.c). */
void myco__controller_select_voters(
    struct myco_controller *controller, const struct myco_raft_server *servers, size_t count);
/* Returns whether the feature `tail`, which relays the log to nodes outside Raft, is active. */
bool myco__controller_can_relay_raft_log(const struct myco_controller *controller);
unsigned myco__controller_standbys_max(const struct myco_controller *controller);
/* Sets `is_transient` on the members that are too short-lived to vote (transient_non_voters.c). */
void myco__controller_mark_transient(struct myco_controller *controller);
/* The first denies shards and votes to draining members. The second records which dead member a
 * joining node replaces. */
void myco__controller_exclude_draining_members(struct myco_controller *controller);
void myco__controller_on_join(
    struct myco_controller *controller, const struct myco_command_header *join);
void myco__controller_forget_members(struct myco_controller *controller); /* member_forgetting.c */
/* Returns whether a live member cannot receive replicas, e.g. for a hung disk (unfit_members.c). */
bool myco__controller_is_unfit(const struct myco_controller *controller, uint64_t id);
bool myco__controller_is_unfit_to_vote(const struct myco_controller *controller, uint64_t id);
/* Returns whether any member's ability to receive replicas has changed since the last call. */
bool myco__controller_fitness_changed(struct myco_controller *controller);
/* Returns whether to skip node `id`: it cannot receive a replica, and enough other nodes can. */
bool myco__controller_should_skip_node(const struct myco_controller *controller,
    const struct myco_shard_record *shard, uint64_t id, const uint64_t *chosen, uint8_t count,
    uint8_t wanted);
/* The outcome of placing one septum's shards (placement.c). */
struct myco_placement_result {
    bool is_policy_running;  /* The policy is still running. */
    bool depends_on_sizes;   /* Other septa must wait until the changes are in the state. */
    uint32_t moved, blocked; /* Shards reassigned, and shards the policy refused to place. */
};
/* Chooses nodes for the septum's shards, and appends the changes to `body`, a PLACE command. */
struct myco_placement_result myco__place_septum(struct myco_controller *controller,
    const struct myco_septum_record *septum, struct myco_buf *body);
/* Schedules the placement of all septa in `delay_ms`, unless it is already due earlier. */
void myco__placement_schedule(struct myco_controller *controller, uint64_t delay_ms);
void myco__controller_reset_placement(struct myco_controller *controller);
/* Submits a command to the Raft log. Takes ownership of `body`. */
void myco__controller_propose(
    struct myco_controller *controller, uint8_t kind, struct myco_buf *body);
/* Evaluates a policy. Returns NULL if there is none, or if it failed, which is also reported. */
const msgpack_object *myco__controller_run_policy(
    struct myco_controller *controller, int kind, struct myco_policy_call *call);
/* The steps of one control loop iteration. Each returns whether it proposed a command. */
bool myco__controller_run_elections(struct myco_controller *controller);
/* Returns whether there are enough voters, and each has been running since the last JOIN. */
bool myco__controller_has_all_voters(const struct myco_controller *controller);
bool myco__controller_repair_replica_sets(struct myco_controller *controller);
bool myco__controller_place_shards(struct myco_controller *controller);
bool myco__controller_adjust_voters(struct myco_controller *controller);
bool myco__controller_activate_features(struct myco_controller *controller);
bool myco__controller_retire_dead_members(struct myco_controller *controller);
