/* The logic of one node: gossip, consensus, shards, events and the object store. It uses only env/,
 * and no Lua or threads, so the same code runs on libuv (node/node.c) and in the simulator
 * (sim/sim.c). Call it only on the loop thread.
 *
 * A peer's message is dispatched to a component, which may then send, write to disk or run a
 * callback. A put goes to the shard's primary, which journals and replicates it, and then
 * replies. */
#pragma once

#include "base/feature_set.h"
#include "consensus/state/locks_semaphores_barriers.h"
#include "consensus/state/policy.h"
#include "gossip/swim.h"

#define MYCO_JOINS_MAX MYCO_SWIM_SEEDS_MAX

struct myco_core;
struct myco_keys;
struct myco_memory_usage;
struct myco_transport;
struct core_reads;

/* A node's identity, stored in the file `node` of its data directory. */
struct myco_identity {
    uint64_t id;                /* Random; lasts as long as the data directory. */
    uint64_t generation;        /* Incremented and synced at each start, before any networking. */
    uint64_t cluster_name_hash; /* hash of the cluster's name */
};

struct myco_core_options {
    struct myco_env *env;
    struct myco_disk *disk;          /* The data directory. */
    struct myco_object_store *store; /* May be NULL. The core closes it. */
    uint64_t store_config_hash;      /* A hash of the store's URL and keys, or 0. */
    uint32_t backup_object_size; /* For tests: a backup object's size. 0 is the maximum, 3 MiB. */
    struct myco_policy_engine policy; /* Without a callback, the built-in rules apply. */
    const char *name, *cluster, *labels;
    bool is_embedded;          /* The node runs in an application, which may be short-lived. */
    bool requires_auth;        /* Network clients must authenticate. */
    bool disables_voter_links; /* For tests: voters get no links beyond those of the topology. */
    uint32_t expected_nodes;
    uint32_t lease_ms, timeout_ms, value_size_max;
    const struct myco_cipher_key *gossip_keys; /* Copied. The first one encrypts. */
    unsigned gossip_key_count; /* At most MYCO_KEYRING_KEYS_MAX. 0: no encryption. */
    /* The features that this node pretends to have, and to lack. The latter take precedence. */
    struct myco_features added_features, hidden_features;
    uint32_t events_max;          /* The event log's capacity. 0: 4,096. */
    uint64_t required_cluster_id; /* The only cluster that it may join. 0: any. */
    uint64_t disk_reserve_bytes;  /* With fewer free disk bytes, streams reject messages. */
    uint32_t segment_size;        /* For tests: segment size in bytes. 0: 4 MiB. */
    struct core_reads *reads;     /* Must outlive the core. NULL: no other thread reads. */
    /* Finds a symbol of a native module (sandbox/module_loader.h). NULL: there are no modules. */
    void *(*load_module)(const char *name, const char *symbol, struct myco_err *err);
    bool lacks_redis_engine; /* The Redis command engine (engine/engine.h) is known to be absent. */
    bool disables_idle_mode;
    bool allows_long_subjects; /* Allows subjects of more than 255 bytes. */
    uint64_t memory_max;       /* bytes; 0: no limit */
    /* Measure and release process memory (platform/memory.h). Both are NULL in the simulator. */
    bool (*measure_memory)(uint64_t limit, struct myco_memory_usage *usage);
    void (*trim_memory)(void);
    uint32_t script_ms, script_size_max; /* See struct myco_options. */
    uint64_t shutdown_upload_ms;         /* Likewise. */
};

struct myco_core_events {
    void (*on_ready)(void *data); /* The node can serve, and all replicas are in sync. */
    void (*on_failed)(int status, const char *message, void *data); /* After a fatal error. */
    /* Reports every acknowledgement, election grant and epoch to a test's checker. May be NULL. */
    void (*on_trace)(const char *event, uint64_t a, uint64_t b, uint64_t c, void *data);
    void *data;
    void (*on_not_ready)(const char *reason, void *data); /* Why it is not ready. May be NULL. */
    void (*on_access_changed)(void *data);                /* Permissions changed. May be NULL. */
    void (*on_joined)(void *data);                        /* The node is a member. May be NULL. */
    /* The peer is leaving, so application threads must send it no more requests. Returns whether
     * some are still in flight. May be NULL. */
    bool (*stop_calls)(uint64_t peer, void *data);
    void (*on_septa_changed)(void *data); /* Septa may have been deleted or renamed. May be NULL. */
    /* Asks the owner to fetch the current gossip keys, which this node may lack, from the peer at
     * `addr`, and to pass the reply to core_learn_gossip_keys(). May be NULL. */
    void (*on_keys_wanted)(const struct myco_addr *addr, void *data);
    /* Reports the cluster's current gossip keys, which are valid during the call. May be NULL. */
    void (*on_keys)(const struct myco_keys *keys, void *data);
};

/* Reads the stored identity, whose ID is 0 if there is none. Blocks. Can fail with ECORRUPT. */
int myco_identity_read(
    struct myco_disk *disk, struct myco_identity *identity, struct myco_err *err);
/* Loads or creates the identity, with a new generation. Blocks. Errors: EWRONGCLUSTER, ECORRUPT. */
int myco_identity_load(struct myco_disk *disk, struct myco_env *env, const char *cluster,
    struct myco_identity *identity, struct myco_err *err);

/* Reads the ID of the cluster that the data directory belongs to, which is 0 if unknown. Blocks. */
int myco_cluster_id_read(struct myco_disk *disk, uint64_t *id, struct myco_err *err);

/* Creates a core and recovers its state from disk. Blocks. The caller frees `*core`. */
int myco_core_open(const struct myco_core_options *options, const struct myco_identity *identity,
    const struct myco_core_events *events, struct myco_core **core, struct myco_err *err);
/* Starts networking. `addr` is the address that peers connect to. After an error, close the core. */
int myco_core_start(struct myco_core *core, struct myco_transport *transport,
    const struct myco_addr *addr, struct myco_err *err);
/* Reports that this node rejoined with a new ID, after moving its corrupt data to `dir`. */
void myco_core_report_rejoin(struct myco_core *core, const char *dir);
void myco_core_add_seed_address(struct myco_core *core, const struct myco_addr *addr);
/* Replaces the list of addresses to join through. `count` is at most MYCO_JOINS_MAX. */
void myco_core_set_join_addrs(
    struct myco_core *core, const struct myco_addr *addrs, unsigned count);
/* The members that this node saw before its restart, shown in status until the Raft log loads. */
#define MYCO_KNOWN_MEMBERS_MAX 16
struct myco_last_run_member {
    uint64_t id;
    struct myco_addr addr;
    char name[MYCO_NAME_SIZE_MAX + 1];
};
void myco_core_set_known_members(
    struct myco_core *core, const struct myco_last_run_member *known, unsigned count);
bool myco_core_is_alone(const struct myco_core *core); /* Gossip knows no other live node. */
struct myco_transport_events myco_core_transport_events(struct myco_core *core);
struct myco_features myco_core_features(
    const struct myco_core *core); /* The features that it announces. */
/* Shuts down gracefully: flushes, hands over its roles, notifies the peers, and calls `on_left`.
 * Gives up after `timeout_ms` without progress. */
void myco_core_leave(
    struct myco_core *core, unsigned timeout_ms, void (*on_left)(void *data), void *data);
/* Valid after `on_left`. The code is 0, or EUNAVAILABLE if durable data was neither handed over
 * nor, when the whole cluster stops, uploaded. */
const struct myco_err *myco_core_leave_result(const struct myco_core *core);
/* Frees the core immediately, and fails pending operations with ECLOSED. Unless myco_core_leave()
 * was called first, the peers see a crash. */
void myco_core_free(struct myco_core *core);
bool myco_core_is_ready(const struct myco_core *core);
/* Calls `cb` with 0 once the node is ready, or with the error that prevents readiness. After
 * `timeout_ms` (0: never), calls it with ETIMEDOUT and a message that says what is missing. */
void myco_core_wait_ready(
    struct myco_core *core, unsigned timeout_ms, myco_result_cb cb, void *data);

/* ── Key-value store (Mycel) ── */

enum myco_request {
    MYCO_REQUEST_GET = 1,
    MYCO_REQUEST_PUT,
    MYCO_REQUEST_DEL,
    MYCO_REQUEST_COUNT,
    MYCO_REQUEST_SCAN,
    MYCO_REQUEST_CHANGE, /* CHANGE to WATCH need the cluster feature `operations`. */
    MYCO_REQUEST_BATCH,
    MYCO_REQUEST_COUNT_PREFIX,
    MYCO_REQUEST_WATCH,
    MYCO_REQUEST_COMMIT,    /* Needs the feature `groups`. */
    MYCO_REQUEST_TIMED = 74 /* Needs the cluster feature `timed`. */
};
#define MYCO_REQUEST_LAST   MYCO_REQUEST_COMMIT
#define MYCO_REQUEST_STREAM ((enum myco_request)66)  /* See stream/stream.h. */
#define MYCO_REQUEST_TRACE  ((enum myco_request)106) /* See serve/trace.h. */

/* Creates or opens a septum. The callback receives its ID in result->version. */
void myco_core_septum_open(struct myco_core *core, const char *name, const char *spec,
    unsigned timeout_ms, myco_result_cb cb, void *data);
/* Changes a septum's options. result->version is the number of changes so far. Fails with ECONFLICT
 * unless `version` is the options' current version or MYCO_CORE_ANY_VERSION. */
#define MYCO_CORE_ANY_VERSION UINT64_MAX
void myco_core_septum_alter(struct myco_core *core, const char *name, uint64_t version,
    const char *spec, unsigned timeout_ms, myco_result_cb cb, void *data);
/* These functions copy the key and the value. */
void myco_core_get(struct myco_core *core, uint64_t septum, struct myco_slice key,
    unsigned timeout_ms, myco_result_cb cb, void *data);
void myco_core_read(struct myco_core *core, uint64_t septum, struct myco_slice key,
    const struct myco_read_options *options, myco_result_cb cb, void *data);
void myco_core_put(struct myco_core *core, uint64_t septum, struct myco_slice key,
    struct myco_slice value, const struct myco_put_options *options, myco_result_cb cb, void *data);
enum {
    MYCO_WRITE_DELETES = 1,
    MYCO_WRITE_STORED = 2, /* core_reads_compress_value() has compressed the value. */
    MYCO_WRITE_AWAITED = 4 /* The caller blocks on it, so other threads' writes may overtake it. */
};
void myco_core_write(struct myco_core *core, uint64_t septum, struct myco_slice key,
    struct myco_slice value, unsigned flags, const struct myco_put_options *options,
    myco_result_cb cb, void *data);
bool myco_core_is_septum_compressed(const struct myco_core *core, uint64_t septum);
void myco_core_del(struct myco_core *core, uint64_t septum, struct myco_slice key,
    const struct myco_put_options *options, myco_result_cb cb, void *data);
/* Updates `change->key`. Copies `change` and `fence`. Call core_change_check() first. */
void myco_core_change(struct myco_core *core, uint64_t septum, const struct myco_change *change,
    unsigned timeout_ms, const struct myco_fence *fence, myco_result_cb cb, void *data);
void myco_core_change_with_options(struct myco_core *core, uint64_t septum,
    const struct myco_change *change, unsigned flags, unsigned timeout_ms,
    const struct myco_fence *fence, myco_result_cb cb, void *data);
/* Applies independent changes, which the caller has checked and encoded with
 * core_change_list_encode(). Copies them. `cb` runs later, unless memory runs out: then it runs at
 * once, with no results. */
void myco_core_write_batch(struct myco_core *core, uint64_t septum, struct myco_slice changes,
    unsigned timeout_ms, const struct myco_fence *fence, myco_results_cb cb, void *data);
/* Like myco_core_write_batch(), but atomic (see myco_commit()). Keys must be distinct, in one
 * shard. */
void myco_core_commit(struct myco_core *core, uint64_t septum, struct myco_slice changes,
    unsigned timeout_ms, const struct myco_fence *fence, myco_results_cb cb, void *data);
/* Runs Redis commands on the septum. See myco_redis(). */
void myco_core_run_redis(struct myco_core *core, uint64_t septum, struct myco_slice commands,
    unsigned flags, unsigned timeout_ms, myco_result_cb cb, void *data);
struct core_watch;
/* Watches a prefix, resuming at `token` (see myco_core_watch_token()), or from now if it is empty.
 * On failure, returns NULL with EINVAL in `err`. `cb` never runs before this returns. */
struct core_watch *myco_core_watch(struct myco_core *core, uint64_t septum,
    struct myco_slice prefix, struct myco_slice token, myco_watch_cb cb, void *data,
    struct myco_err *err);
void myco_core_watch_resume(struct core_watch *watch);
void myco_core_watch_token(const struct core_watch *watch, struct myco_buf *out);
void myco_core_unwatch(struct core_watch *watch); /* No callback runs afterwards. */
void myco_core_count_keys(struct myco_core *core, uint64_t septum, struct myco_slice prefix,
    unsigned timeout_ms, myco_result_cb cb, void *data);
/* Scans one page of keys. `options` is copied, and its field `size` is ignored. */
void myco_core_scan(struct myco_core *core, uint64_t septum,
    const struct myco_scan_options *options, myco_page_cb cb, void *data);

/* ── Streams (see also stream/stream.h) ── */

/* Creates or opens a stream. The callback receives the ID of its septum in result->version. */
void myco_core_stream_open(struct myco_core *core, const char *name, const char *spec,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* ── Messaging (Cytoplasm) ── */

struct myco_bus *myco_core_bus(struct myco_core *core);
/* Like myco_bus_publish_message(). Can also fail with EVERSION; see myco_publish_with(). */
int myco_core_publish(
    struct myco_core *core, const struct myco_msg *msg, size_t *receivers, struct myco_err *err);

/* A message that may wait for buffer space, for at most the node's default timeout. */
struct myco_pending_publish {
    struct myco_msg msg; /* Its bytes must stay valid until on_done(). */
    /* Called once, possibly before the publishing call returns. */
    void (*on_done)(struct myco_pending_publish *pending, int status, const char *message);
    struct myco_list link; /* private */
    uint64_t deadline_ms;
    uint64_t offset; /* On completion: the offset in the stream that stored it, or 0. */
    uint32_t partition;
    bool is_relayed; /* Publish it as myco_core_relay_now() does. */
};
void myco_core_publish_or_enqueue(struct myco_core *core, struct myco_pending_publish *pending);
/* Publishes without waiting. Only for calls that originate on the loop: local subscribers receive
 * the caller's bytes before this returns. Returns false, having delivered nothing, if it would have
 * to wait. Otherwise sets `*status` and `err` like myco_core_publish(). `receivers` may be NULL. */
bool myco_core_publish_now(struct myco_core *core, const struct myco_msg *msg, size_t *receivers,
    int *status, struct myco_err *err);
/* Like myco_core_publish_now(), but no stream stores the message, and a wildcard in its subjects is
 * an ordinary token. */
bool myco_core_relay_now(struct myco_core *core, const struct myco_msg *msg, size_t *receivers,
    int *status, struct myco_err *err);
/* Queues a message for which myco_core_publish_now() returned false. */
void myco_core_publish_enqueue(struct myco_core *core, struct myco_pending_publish *pending);

struct myco_core_request {
    struct myco_slice subject, data, headers; /* borrowed for the call */
    unsigned timeout_ms;                      /* 0: the node's default */
    unsigned replies_max;                     /* Ends after this many replies. 0: at the timeout. */
    myco_msg_cb on_reply;                     /* Called for each reply. May be NULL. */
    myco_result_cb on_done;                   /* Called once, with the last reply as the value. */
    void *cb_data;
};
void myco_core_request(struct myco_core *core, const struct myco_core_request *params);

/* Cancels the operations and requests whose callback data is `caller`. They fail soon with
 * ECANCELED, or with EUNKNOWN if they are writes that were already sent. */
void myco_core_cancel(struct myco_core *core, const void *caller);

/* Sends a request about timed items: delayed messages, schedules or jobs (stream/scheduler/).
 * Items with the same `routing_key` are in one shard. Copies the request and the fence. */
struct myco_timed_request;
void myco_core_send_schedule_request(struct myco_core *core, struct myco_slice routing_key,
    const struct myco_timed_request *request, unsigned timeout_ms, const struct myco_fence *fence,
    myco_result_cb cb, void *data);
/* Lists the delayed messages, schedules or jobs of all shards, as an array of maps. */
void myco_core_timed_list(struct myco_core *core, const struct myco_timed_request *request,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* ── Coordination (Nodosum) ── */

struct myco_campaign;
struct myco_campaign *myco_core_campaign(
    struct myco_core *core, const char *name, myco_election_cb cb, void *data);
/* `options` is NULL, or has been checked by myco_campaign_with(). */
struct myco_campaign *myco_core_campaign_with_options(struct myco_core *core, const char *name,
    const struct myco_campaign_options *options, myco_election_cb cb, void *data);
void myco_core_resign(struct myco_campaign *campaign); /* No callback runs afterwards. */
/* Submits a Raft command. The callback gets the new ID, version or epoch in result->version. */
void myco_core_submit(struct myco_core *core, uint8_t kind, struct myco_buf *body,
    unsigned timeout_ms, myco_result_cb cb, void *data);

struct myco_core_observer;
struct myco_core_observer *myco_core_observe_elections(
    struct myco_core *core, const char *pattern, myco_leadership_cb cb, void *data);
void myco_core_unobserve(struct myco_core_observer *observer); /* Never call from its callback. */
void myco_core_transfer_leadership(struct myco_core *core, const char *name, const char *to,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Acquires a lock, or waits at a barrier. `cb` gets the outcome in a later loop iteration, and runs
 * again if a held lock is lost. Always free the handle with myco_core_unlock(), after which `cb`
 * does not run. A `wait_ms` of 0 selects the default timeout. */
struct myco_core_lock;
struct myco_core_lock *myco_core_lock(struct myco_core *core, enum myco_lock_kind kind,
    const char *name, uint32_t permits, bool no_wait, unsigned wait_ms, myco_lock_cb cb,
    void *data);
void myco_core_unlock(struct myco_core_lock *lock);
bool myco_core_lock_is_held(const struct myco_core_lock *lock);
/* Changes the length of node leases. See myco_set_lease_async(). */
void myco_core_set_lease(
    struct myco_core *core, uint32_t lease_ms, unsigned timeout_ms, myco_result_cb cb, void *data);
/* Completes when this node has applied all commands that were committed before the call. */
void myco_core_catch_up(struct myco_core *core, unsigned timeout_ms, myco_result_cb cb, void *data);
/* Removes a member, given its name or ID. Fails with ENOTFOUND, or, unless `force` is set, with
 * EBUSY if the member is running or holds the last replica of a shard. */
void myco_core_remove_member(struct myco_core *core, const char *member, bool force,
    unsigned timeout_ms, myco_result_cb cb, void *data);
/* See myco_drain_async(). */
void myco_core_drain(struct myco_core *core, const char *member, bool undo, unsigned timeout_ms,
    myco_result_cb cb, void *data);

/* See myco_backup_async(). */
void myco_core_backup(
    struct myco_core *core, unsigned flags, unsigned timeout_ms, myco_result_cb cb, void *data);
/* See myco_accept_loss_async(). If `shards` is NULL, selects all shards that have lost their last
 * in-sync replica. The result's value is the report, which is valid during the callback. */
void myco_core_accept_loss(struct myco_core *core, const char *septum, const uint32_t *shards,
    size_t count, unsigned flags, const char *reason, unsigned timeout_ms, myco_result_cb cb,
    void *data);

/* ── Inspection ── */

/* Announces the address at which `pulse` reaches this node, or "" if there is none. */
void myco_core_set_admin_addr(struct myco_core *core, const char *admin);
/* Subscribes to the event log (myco_watch_events()). Returns NULL on too many subscribers. */
struct event_follower *myco_core_follow_events(
    struct myco_core *core, uint64_t from, myco_event_cb cb, void *data);

/* Records a workflow's event: "started", "stopped" or "failed" on this node, or "moved" or
 * "returned" (to the previous version) on a daemon. `reason` is a message or "". */
void myco_core_report_workflow(
    struct myco_core *core, const char *name, const char *event, const char *reason);

/* Evaluates the active policy of this kind. consensus/state/policy.h describes the input and the
 * result. A policy that fails is rolled back. */
int myco_core_evaluate_policy(struct myco_core *core, const char *kind, struct myco_slice input,
    struct myco_buf *result, struct myco_err *err);

/* Traces a read or write of `key` through the cluster. See myco_trace_async(). */
void myco_core_trace(struct myco_core *core, const char *septum, struct myco_slice key,
    bool is_read, unsigned timeout_ms, myco_result_cb cb, void *data);
void myco_core_trace_subject(
    struct myco_core *core, struct myco_slice subject, myco_result_cb cb, void *data);

/* Appends the status document named `topic` to `out`. Fails with ENOTFOUND. */
int myco_core_write_status_topic(struct myco_core *core, const char *topic, struct myco_buf *out);
