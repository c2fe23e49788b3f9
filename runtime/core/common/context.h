/* The state that all components of a core share: environment, identity, options, replicated state
 * and peer connections. components.cmake lists the components. */
#pragma once

#include "base/list.h"
#include "base/map.h"
#include "base/mem.h"
#include "base/numbers.h"
#include "consensus/leader/control_loop_backoff.h"
#include "consensus/state/state.h"
#include "core/common/options.h"
#include "env/completion.h"
#include "env/env.h"
#include "env/transport.h"
#include "wire/message.h"

#define CORE_TICK_MS 50

/* Marks data that only one component writes. Others read it, and call a function of the owner to
 * change it. A debug build makes the data const in all other components (../layer.cmake). So an
 * inline function of the owner needs a cast, which is the only valid reason for one. */
#ifdef CORE_CHECKS_OWNERS
#define CORE_OWNER(component)              CORE_SECOND(CORE_COMPILING_##component, const, )
#define CORE_SECOND(...)                   CORE_SECOND_OF(__VA_ARGS__)
#define CORE_SECOND_OF(first, second, ...) second
#else
#define CORE_OWNER(component)
#endif

/* Components pass these types to each other. Each is defined in the file named beside it. */
struct core_replica;      /* shards/replicas.h */
struct core_token;        /* serve/serve.h */
struct core_op;           /* client/op.h */
struct core_request_kind; /* serve/request.h */
struct msgpack_packer;

/* Identifies one attempt to write (serve/write_receipts.h). `client` is 0 if there is no ID. */
struct core_write_id {
    uint64_t client, sequence;
    uint64_t floor; /* The client waits for no attempt with a lower sequence number. */
    uint64_t order;
    uint16_t keep_s; /* For how long the client may ask for the result, or 0 if it does not say. */
};

struct core_peer {
    /* Both are from the peer's handshake. */
    uint64_t generation;
    struct myco_features features;
    unsigned unacked_report_count; /* See lifecycle/clean_stop.c. */
    bool is_flushing;              /* It has begun its shutdown by uploading to the object store. */
    bool is_stopping;              /* It has announced its shutdown, after that upload. */
    bool is_leaving; /* It gets no new requests (lifecycle/shutdown_request_drain.c). */
    /* Set during a graceful shutdown. If the peer is leaving, it has replied to all our requests.
     * If this node is leaving, the peer will send no more requests. */
    bool has_no_requests_left;
    uint64_t dropped_response_ms; /* When it was last told that a response did not fit. */
};

/* The stages of a graceful shutdown, in order. */
enum core_leave_stage {
    LEAVE_NONE,
    LEAVE_FLUSH,
    LEAVE_WAIT,
    LEAVE_DEPART,
    LEAVE_HAND_OVER,
    LEAVE_DRAIN_REQUESTS,
    LEAVE_CLOSE
};

/* What a call needs to know before it can begin (held_calls.h). */
enum core_need { CORE_NEEDS_CLUSTER, CORE_NEEDS_STREAMS, CORE_NEEDS_STATE, CORE_NEED_COUNT };

struct myco_core {
    CORE_OWNER(core) struct { /* The files directly in core/, which assemble the node. */
        struct myco_core_options options;
        struct myco_core_events events;
        struct myco_identity identity;
        struct myco_env *env;
        struct myco_transport *transport; /* Provided by `route`. */
        struct myco_addr addr;
        char name[MYCO_NAME_SIZE_MAX + 1], cluster[MYCO_NAME_SIZE_MAX + 1];
        struct myco_swim *swim;
        struct myco_raft_log *log;
        struct myco_state *state;
        struct myco_lease *lease;
        struct myco_commands *commands;
        struct myco_progress *progress; /* Detects stalled control loops. */
        struct core_reads *reads;
        struct myco_reclaim_domain *domain; /* Frees memory once no lock-free reader can see it. */
        const struct core_component *const *components; /* subsystem.h */
        const struct core_request_kind *request_kinds;  /* serve/request.h */
        struct myco_transport_events peer_events;
        void (*refresh_state)(void *core); /* See core_schedule_state_refresh(). */
        struct core_assembly *assembly;
        struct myco_map peers;         /* peer ID → struct core_peer, if connected */
        bool is_closing;               /* It is being freed or replaced. */
        uint8_t applying_command_kind; /* The kind of command being applied, or 0. */
        uint64_t started_ms;
    };
    CORE_OWNER(common) struct {
        struct myco_list deferred_completions; /* See core_complete_later(). */
        struct myco_list held_calls[CORE_NEED_COUNT];
        struct myco_deferred refresh;
        bool failed;
        /* In diskless mode: the cluster rejects this node, which needs a new ID. */
        bool is_expelled;
        bool has_warned_subject_truncation;
        bool had_activity;       /* See core_note_activity(). */
        uint8_t ticks_to_skip;   /* Ticks to skip, because the node is idle. */
        struct myco_err failure; /* The reason, if `failed` is set. */
    };
    CORE_OWNER(member) struct {
        CORE_OWNER(member) struct core_membership_state *member;
        CORE_OWNER(member) struct core_latency *latency;
        struct myco_route *route;
        struct myco_keyring *keyring;
        struct myco_policy_engine policy; /* options.policy, with a rollback of failing policies. */
        uint32_t timeout_ms; /* options.timeout_ms, or a default that adapts to the latency. */
        bool is_cluster_id_committed; /* The Raft log has confirmed the cluster's ID. */
    };
    CORE_OWNER(pubsub) struct {
        struct core_messaging_state *messages;
        struct myco_bus *bus;
        struct myco_map publish_queues; /* Messages that wait for buffer space, by subject. */
    };
    CORE_OWNER(replication) struct {
        struct core_replication *replication;
        struct myco_journal *journal;
        struct myco_map replicas; /* journal stream ID → struct core_replica (shards/replicas.h) */
        uint64_t joined_ms;
        uint64_t run_id; /* Random. Tells apart two runs with the same generation. */
    };
    CORE_OWNER(lifecycle) struct {
        struct core_lifecycle *lifecycle;
        struct core_idle_sleep *idle_sleep;
        struct myco_controller *controller;
        char labels[MYCO_LABELS_SIZE_MAX + 1];
        char unformed_message[256]; /* The error of core_check_formed(). */
        bool join_sent, joined, ready, leaving;
        enum core_leave_stage leave_stage;
        bool is_leave_pending;     /* myco_core_leave() has yet to call back. */
        bool is_asleep, is_waking; /* It is in idle mode, or has woken and has no new lease yet. */
        bool wakes_on_activity;    /* It is in or about to enter idle mode. */
        void (*wake_soon)(struct myco_core *core); /* Ends idle mode in the next loop iteration. */
    };

    /* Only its owner sees the definition of a component's state, except for `member`, `latency`,
     * `shards`, `reads` and `uploads`. */
    struct core_election_component_state *CORE_OWNER(election) election;
    CORE_OWNER(shards) struct core_shards_component_state *CORE_OWNER(shards) shards;
    struct core_store *CORE_OWNER(object_store) store_check;
    struct core_serve_component_state *CORE_OWNER(serve) serve;
    struct core_client_component_state *CORE_OWNER(client) client;
    struct core_cache *CORE_OWNER(cache) cache;
    struct core_engine_state *CORE_OWNER(engine) engine;
    struct core_streams *CORE_OWNER(stream) streams;
    struct core_jobs_component_state *CORE_OWNER(jobs) jobs;
    struct core_capacity_report_state *CORE_OWNER(capacity) capacity;
    struct core_backup *CORE_OWNER(backup) backup;
    struct core_backup_progress *CORE_OWNER(backup) uploads;
    struct core_reshard *CORE_OWNER(reshard) reshard;
    struct core_inspect *CORE_OWNER(inspect) inspect;
    struct myco_event_log *CORE_OWNER(inspect) event_log;
};

/* Returns whether this is a client node, which has no data, vote or directory. */
static inline bool core_is_client_node(const struct myco_core *core)
{
    return myco_generation_is_client(core->identity.generation);
}

/* Returns whether the cluster has an object store. A client node has no access to it. */
static inline bool core_cluster_has_store(const struct myco_core *core)
{
    return core_is_client_node(core) ? core->state->store.bound_incarnation != 0
                                     : core->options.store != NULL;
}

void core_context_open(struct myco_core *core);
void core_context_close(struct myco_core *core); /* Ends the held calls and the state refresh. */
void core_mark_expelled(struct myco_core *core);
/* Makes an idle node skip its next `count` ticks. 0 resumes them. */
void core_skip_ticks(struct myco_core *core, uint8_t count);
/* Fails the node permanently: it applies no more commands, and the host is notified. */
void core_fail_node_permanently(struct myco_core *core, int status, const char *message);
/* Fails with ECLOSED if the node has failed permanently, and names the cause in `err`. */
int core_check_not_failed(const struct myco_core *core, struct myco_err *err);
/* Fails with EUNAVAILABLE while a new cluster may still be loading its septa, policies and users
 * from the object store, because "not found" could then be wrong. `err` may be NULL. */
int core_check_formed(const struct myco_core *core, struct myco_err *err);
/* Schedules an update of what depends on several components, such as readiness. */
void core_schedule_state_refresh(struct myco_core *core);
void core_ignore_result(const struct myco_result *result, void *data);
/* Runs a completion now, so the call that started it must have returned (env/completion.h). */
void core_call_back_with_error(int status, const char *message, myco_result_cb cb, void *data);
/* These run a completion in the next event-loop iteration, with a copy of its message and value.
 * `cb` may be NULL. They cannot be cancelled, so `data` must stay valid until `cb` has run. If the
 * core closes first, `cb` runs with the same result, before the next `close` or `free` hook. */
void core_complete_later(
    struct myco_core *core, const struct myco_result *result, myco_result_cb cb, void *data);
void core_fail_later(
    struct myco_core *core, int status, const char *message, myco_result_cb cb, void *data);
/* Runs the deferred completions of a closing core, including those that their callbacks add. */
void core_run_deferred_completions(struct myco_core *core);

/* Takes ownership of the payload. If it cannot be sent, drops it and returns the reason. */
MYCO_OPTIONAL_RESULT int core_send(
    struct myco_core *core, uint64_t to, uint8_t type, struct myco_buf *payload);
/* Returns whether the peer is connected, and supports the feature that the message type needs. */
bool core_peer_supports_message(uint64_t node, uint8_t type, void *core);
/* The messages of a graceful shutdown (lifecycle/shutdown_request_drain.c). */
enum core_farewell {
    CORE_FAREWELL_LEAVING = 1,
    CORE_FAREWELL_DRAINED,
    CORE_FAREWELL_STOPPING,
    CORE_FAREWELL_FLUSHING,
    CORE_FAREWELL_UPLOADED,
    CORE_FAREWELL_UPLOADED_ACK
};
void core_send_farewell(struct myco_core *core, uint64_t to, enum core_farewell kind);
bool core_peer_accepts_requests(struct myco_core *core, uint64_t node); /* Up, not leaving. */
bool core_peer_is_up(struct myco_core *core, uint64_t node);
/* Returns true if the replica set has in-sync members, but all are other, unconnected nodes. */
bool core_replica_set_is_unreachable(struct myco_core *core, const struct myco_replica_set *set);
/* Returns whether the peer is connected, and both it and this node support the feature. */
bool core_peer_supports(struct myco_core *core, uint64_t node, enum myco_feature feature);
const char *core_member_name_or(const struct myco_core *core, uint64_t id, const char *fallback);
/* Returns the features that the member announced when it joined, and in its handshake. */
struct myco_features core_member_features(
    struct myco_core *core, const struct myco_member_record *member);
/* Returns the features from the peer's handshake, or none if that generation is not connected. */
struct myco_features core_peer_features(uint64_t node, uint64_t generation, void *core);

/* Returns `ms`, or the node's default timeout if that is 0. */
static inline unsigned core_timeout_ms(const struct myco_core *core, unsigned ms)
{
    return ms ? ms : core->timeout_ms;
}

static inline uint64_t core_deadline_ns(const struct myco_core *core, uint64_t now_ns, unsigned ms)
{
    return now_ns + (uint64_t)core_timeout_ms(core, ms) * 1000000;
}

/* Returns the timeout that ends at `deadline_ms`. It is at least 1, as 0 selects the default. */
static inline unsigned core_timeout_until(const struct myco_core *core, uint64_t deadline_ms)
{
    return (unsigned)or_default(saturating_sub(deadline_ms, myco_now_ms(core->env)), 1);
}

/* Reports an event to a test's checker, if there is one. */
static inline void core_trace_event(
    const struct myco_core *core, const char *event, uint64_t a, uint64_t b, uint64_t c)
{
    if (core->events.on_trace) core->events.on_trace(event, a, b, c, core->events.data);
}

/* Reports activity, which delays idle mode, or ends it in the next event-loop iteration. */
static inline void core_note_activity(struct myco_core *core)
{
    *(bool *)&core->had_activity = true;
    if (core->wakes_on_activity) core->wake_soon(core);
}
void core_clear_activity(struct myco_core *core);
struct myco_features myco_core_features(
    const struct myco_core *core); /* The features that it announces. */
