/* Cluster administration: events, policies, membership, tracing, and C functions that Lua and pulse
 * can call. This header is included by mycorrizal.h. The rules in mycorrizal.h for threads, errors
 * and ownership also apply here. */
#include <mycorrizal.h> /* Comes before the guard, as mycorrizal.h includes this header in turn. */

#ifndef MYCORRIZAL_CLUSTER_H
#define MYCORRIZAL_CLUSTER_H

#ifdef __cplusplus
extern "C" {
#endif

/* ── Gossip keys ─────────────────────────────────────────────────────────────────────────────── */

/* Changes the gossip encryption keys on all nodes. To rotate a key, use these values of `verb` in
 * order:
 *
 * - "install" adds a key. `key` is the 44 characters that `mycorrizal keygen` prints.
 * - "use" selects the key that is used for encryption. `key` is the key's ID: 16 hexadecimal
 *   digits, as shown in the `keys` report of myco_inspect().
 * - "remove" removes a key. `key` is the key's ID.
 *
 * Returns when the change has been submitted to the consensus log. Fails with MYCO_EINVAL,
 * MYCO_EEXISTS or MYCO_ENOTFOUND if `key` is not valid for the operation. Fails with MYCO_EFULL if
 * there are already 8 keys, and with MYCO_EUNAVAILABLE if the cluster has no keys. Fails with
 * MYCO_EBUSY if you try to remove the key that is used for encryption. Fails with MYCO_EVERSION if
 * any cluster member runs a version that is too old to support this operation. May be called from
 * any thread. */
MYCO_API int myco_gossip_keys_change(
    struct myco *node, const char *verb, const char *key, struct myco_err *err);

/* Asynchronous form of myco_gossip_keys_change(). */
MYCO_API int myco_gossip_keys_change_async(
    struct myco *node, const char *verb, const char *key, myco_result_cb cb, void *data);

/* ── Cluster events ──────────────────────────────────────────────────────────────────────────── */

/* An event that this node observed. The node retains the most recent events in memory. The option
 * `events_max` sets how many events it retains (default: 4,096). For the kinds of events, see
 * docs/reference/events.md. */
struct myco_event {
    /* Sequence number on this node. It starts at 1 whenever the node starts. */
    uint64_t sequence;
    /* Unix time in milliseconds, by this node's clock. */
    uint64_t time_ms;
    /* The kind of event, such as "member.dead". */
    const char *kind;
    /* Name of the member, election or septum that the event concerns. */
    const char *subject;
    /* A human-readable description. */
    const char *text;
    /* Details of the event, as a MessagePack map whose values are strings or numbers. */
    struct myco_slice fields;
};

/* Receives an event on the event-loop thread. `event` is valid until the callback returns. */
typedef void (*myco_event_cb)(const struct myco_event *event, void *data);

/* An opaque handle for a subscription to cluster events. It is freed by myco_unwatch_events(), or
 * when the node closes. */
struct myco_event_watch;

/* Calls `cb` for each event in order, starting at sequence number `from`. To start with the oldest
 * retained event, pass 0. To receive only new events, pass UINT64_MAX. A gap in the sequence
 * numbers means that events were dropped before `cb` could receive them. The call works even if the
 * node has not joined a cluster yet.
 *
 * Fails with MYCO_EFULL if the node already has 256 subscriptions to cluster events. May be called
 * from any thread. */
MYCO_API int myco_watch_events(struct myco *node, uint64_t from, myco_event_cb cb, void *data,
    struct myco_event_watch **follower, struct myco_err *err);

/* Ends a subscription to cluster events, and frees its handle. After this call, none of the
 * handle's callbacks will start. If you pass a `done` callback, it runs on the calling thread
 * before this function returns. A NULL handle is ignored. May be called from any thread. */
MYCO_API void myco_unwatch_events(
    struct myco_event_watch *follower, void (*done)(void *data), void *data);

/* ── Policies ────────────────────────────────────────────────────────────────────────────────── */

/* Activates a policy of the given `kind` in the whole cluster, through consensus. `source` is the
 * policy's Lua source code. `name` and `author` are recorded in the policy history.
 * `result->version` is the version of the policy.
 *
 * The node first compiles the policy and runs its examples. If either step fails, the call fails
 * with MYCO_EPOLICY, and the error message gives the reason. If `timeout_ms` is 0, the node's
 * default timeout applies. May be called from any thread. The callback runs once on the event-loop
 * thread, unless the call itself returns an error. */
MYCO_API int myco_policy_apply_async(struct myco *node, const char *kind, const char *name,
    struct myco_slice source, const char *author, unsigned timeout_ms, myco_result_cb cb,
    void *data);

/* Blocking form of myco_policy_apply_async(). Stores the new version in `version`, if not NULL. */
MYCO_API int myco_policy_apply(struct myco *node, const char *kind, const char *name,
    struct myco_slice source, const char *author, unsigned timeout_ms, uint64_t *version,
    struct myco_err *err);

/* Rolls back the policy of the given `kind`, so that its previous version is active again. Each
 * further call goes back one more version, until the built-in policy is active. The restored policy
 * gets a new version number, which is returned in `result->version`.
 *
 * Fails with MYCO_ENOTFOUND if the built-in policy is already active. If `timeout_ms` is 0, the
 * node's default timeout applies. May be called from any thread. The callback runs once on the
 * event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_policy_rollback_async(struct myco *node, const char *kind, const char *author,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_policy_rollback_async(). If `version` is not NULL, it receives the
 * policy's new version. */
MYCO_API int myco_policy_rollback(struct myco *node, const char *kind, const char *author,
    unsigned timeout_ms, uint64_t *version, struct myco_err *err);

/* A special value for the version fields of `struct myco_policy_options`. It denotes the built-in
 * policy. */
#define MYCO_POLICY_BUILT_IN UINT64_MAX

/* Options for applying or rolling back a policy. */
struct myco_policy_options {
    /* Size of this struct, set by the initialiser. */
    size_t size;
    /* Author of the change, which is recorded in the policy history. At most 63 bytes. */
    const char *author;
    /* Reason for the change, or NULL. It is recorded in the policy history. At most 255 bytes. */
    const char *reason;
    /* The version to roll back to, or MYCO_POLICY_BUILT_IN. 0 selects the previous version. */
    uint64_t version;
    /* If you are rolling back because a policy version failed, set this field to that version
     * number. If a different version is active, the rollback fails with MYCO_ECONFLICT. 0 means no
     * condition. */
    uint64_t failed;
    /* The policy version that you expect to be active, or MYCO_POLICY_BUILT_IN. If a different
     * version is active, the call fails with MYCO_ECONFLICT. 0 means no condition. */
    uint64_t if_version;
    /* For the kind `processor`: set this to 1 to keep the entry processors that were applied under
     * other names. If this file is already active, the call changes nothing. */
    uint64_t combine;
};

/* Initialiser for `struct myco_policy_options`. It sets the `size` field, and gives every option
 * its default. */
#define MYCO_POLICY_OPTIONS_INIT MYCO_SIZED(struct myco_policy_options)

/* Like myco_policy_apply_async(), with options. `options` may be NULL. The cluster retains the last
 * 16 versions of each kind, with author, time and reason: see the `policies` report of
 * myco_inspect(). Fails with MYCO_EVERSION if any cluster member runs a version that is too old to
 * support this operation. May be called from any thread. The callback runs once on the event-loop
 * thread, unless the call itself returns an error. */
MYCO_API int myco_policy_apply_with_async(struct myco *node, const char *kind, const char *name,
    struct myco_slice source, const struct myco_policy_options *options, unsigned timeout_ms,
    myco_result_cb cb, void *data);

/* Blocking form of myco_policy_apply_with_async(). If `version` is not NULL, it receives the
 * policy's new version. */
MYCO_API int myco_policy_apply_with(struct myco *node, const char *kind, const char *name,
    struct myco_slice source, const struct myco_policy_options *options, unsigned timeout_ms,
    uint64_t *version, struct myco_err *err);

/* Like myco_policy_rollback_async(), with options. `options` may be NULL. Fails with MYCO_ENOTFOUND
 * if the requested version is no longer retained. Fails with MYCO_EVERSION if any cluster member
 * runs a version that is too old to support this operation. May be called from any thread. The
 * callback runs once on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_policy_rollback_with_async(struct myco *node, const char *kind,
    const struct myco_policy_options *options, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_policy_rollback_with_async(). If `version` is not NULL, it receives the
 * policy's new version. */
MYCO_API int myco_policy_rollback_with(struct myco *node, const char *kind,
    const struct myco_policy_options *options, unsigned timeout_ms, uint64_t *version,
    struct myco_err *err);

/* ── Consensus and membership ────────────────────────────────────────────────────────────────── */

/* Waits until this node has applied all Raft log entries that were committed before the call. After
 * the call, this node's view of members, elections, septum definitions, policies and locks includes
 * every change that was committed before the call. The call writes a marker entry to the Raft log,
 * which costs one round trip and a disk write. The guarantee does not depend on the accuracy of any
 * clock.
 *
 * If `timeout_ms` is 0, the node's default timeout applies. Fails with MYCO_ETIMEDOUT or
 * MYCO_EUNKNOWN if no quorum confirms the marker entry in time. The call can also fail with
 * MYCO_EFULL (a queue is full) or MYCO_ECLOSED (the node is closed). This function blocks. If you
 * call it on the event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_sync(struct myco *node, unsigned timeout_ms, struct myco_err *err);

/* Asynchronous form of myco_sync(). May be called from any thread. The callback runs once on the
 * event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_sync_async(struct myco *node, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Flag for myco_remove_member_async(): remove the member even if it is running or has the last
 * replica of durable data. */
#define MYCO_REMOVE_FORCE 1u

/* Removes a node from the cluster permanently. `member` is the node's name, or its ID as 16
 * hexadecimal digits. The member's shards, leaderships and role as a Raft voter move to other
 * nodes. If the removed node starts again with its old data directory, the cluster rejects it. The
 * cluster remembers the last 1,024 removed IDs.
 *
 * Fails with MYCO_ENOTFOUND if there is no such member. Without MYCO_REMOVE_FORCE, fails with
 * MYCO_EBUSY if the member is running or has the last replica of durable data. If any member runs
 * an older version that lacks permanent removal, you can remove only a dead member. While any
 * member runs such an older version, nothing prevents the removed member from joining again, and
 * you must call this function on the Raft leader, or it fails with MYCO_ENOTLEADER. If `timeout_ms`
 * is 0, the node's default timeout applies. May be called from any thread. The callback runs once
 * on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_remove_member_async(struct myco *node, const char *member, unsigned flags,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_remove_member_async(). */
MYCO_API int myco_remove_member(struct myco *node, const char *member, unsigned flags,
    unsigned timeout_ms, struct myco_err *err);

/* Flag for myco_drain_async(): cancel the drain, so the member can hold data and vote again. */
#define MYCO_DRAIN_UNDO 1u

/* Starts to drain a node, which moves the node's data and roles to other nodes. `member` is the
 * name or ID of that node. The member keeps running, while its replicas and its role as a Raft
 * voter move to other nodes. A drained member gets no new replicas and does not become a voter,
 * even after a restart. The call completes when the cluster has agreed to the drain.
 * `result->version` is the member's ID. The `holdings` and `members` reports of myco_inspect() show
 * the progress of the drain.
 *
 * Fails with MYCO_ENOTFOUND if there is no such member, MYCO_EUNAVAILABLE if it is not running, and
 * MYCO_EBUSY if too few nodes would remain. Fails with MYCO_EVERSION if any cluster member runs a
 * version that is too old to support this operation. If `timeout_ms` is 0, the node's default
 * timeout applies. May be called from any thread. The callback runs once on the event-loop thread,
 * unless the call itself returns an error. */
MYCO_API int myco_drain_async(struct myco *node, const char *member, unsigned flags,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_drain_async(). If `id` is not NULL, it receives the member's ID. */
MYCO_API int myco_drain(struct myco *node, const char *member, unsigned flags, unsigned timeout_ms,
    uint64_t *id, struct myco_err *err);

/* Sets the minimum duration of node leases for the whole cluster, from 50 to 60,000 ms. If
 * round-trip times are too long for this duration, the cluster uses a longer lease. On success,
 * `result->version` is the duration in effect, in milliseconds.
 *
 * Fails with MYCO_EINVAL if `lease_ms` is out of range. Fails with MYCO_EVERSION if any cluster
 * member runs a version that is too old to support this operation. If `timeout_ms` is 0, the node's
 * default timeout applies. May be called from any thread. The callback runs once on the event-loop
 * thread, unless the call itself returns an error. */
MYCO_API int myco_set_lease_async(
    struct myco *node, unsigned lease_ms, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_set_lease_async(). `effective_ms`, if given, gets the actual duration. */
MYCO_API int myco_set_lease(struct myco *node, unsigned lease_ms, unsigned timeout_ms,
    uint64_t *effective_ms, struct myco_err *err);

/* Flag for myco_activate_features_async(): do not wait for stopped nodes of an older version. They
 * can then rejoin only with the new version. */
#define MYCO_ACTIVATE_FORCE 1u

/* Ends the hold that follows an upgrade (see the option `feature_hold`), and completes when all
 * features of this version are active. The upgrade can then no longer be undone.
 *
 * Fails with MYCO_EVERSION, and changes nothing, if a member runs an older version. Without
 * MYCO_ACTIVATE_FORCE, it also does so if a member was stopped with an older version, and has not
 * been replaced, removed or absent for 24 hours. After MYCO_EUNKNOWN, the features may still become
 * active. If `timeout_ms` is 0, the node's default timeout applies. May be called from any thread.
 * The callback runs once on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_activate_features_async(
    struct myco *node, unsigned flags, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_activate_features_async(). */
MYCO_API int myco_activate_features(
    struct myco *node, unsigned flags, unsigned timeout_ms, struct myco_err *err);

/* Verifies the checksums of this node's stream segments, journal and consensus log at full speed,
 * and replaces the damaged files. The node also does this slowly in the background. The call
 * succeeds once all files are intact. `result->value` is a MessagePack map with the number of
 * `files` and `bytes` that were read, and the number of files that were `repaired`.
 *
 * Fails with MYCO_ECORRUPT if a file remains damaged or missing, because it has no intact copy or
 * no repair has succeeded for a minute. Fails with MYCO_EIO if a file could not be verified, and
 * with MYCO_EUNAVAILABLE until the node has joined its cluster. A call waits until the pass of an
 * earlier call has ended. May be called from any thread. The callback runs once on the event-loop
 * thread, unless the call itself returns an error. */
MYCO_API int myco_scrub_async(struct myco *node, myco_result_cb cb, void *data);

/* Blocking form of myco_scrub_async(). Release `*summary` with myco_value_release(). */
MYCO_API int myco_scrub(struct myco *node, struct myco_value *summary, struct myco_err *err);

/* ── Tracing an operation ────────────────────────────────────────────────────────────────────── */

/* Flag for myco_trace_async(): trace a read instead of a write. */
#define MYCO_TRACE_READ 1u

/* Traces the path of one operation through the cluster, with timings. It changes no data and
 * delivers no message. `result->value` is a MessagePack document.
 *
 * If `septum` is not NULL, the call traces a write of `key`. The document gives the `septum`, its
 * durability `level`, the key's `shard`, and the shard's `primary` and `in_sync` replicas.
 * `steps` is an array that gives each step's name (`step`), `node` and time (`at_ns`). A write
 * starts with the steps "asked" (the call began), "sent" (the write was sent to the primary),
 * "taken" (the primary received it) and "logged" (the primary added it to its log). The later steps
 * of a write are "reached" (a replica received the write), "held" (one replica has stored it as the
 * durability level requires), "committed" (all in-sync replicas have) and "answered" (the caller
 * got the result). The trace of a read (MYCO_TRACE_READ) omits the steps that apply only to writes,
 * such as "logged", and has the step "found" instead. `at_ns` is the time since the start of the
 * call, in nanoseconds. The times of steps on other nodes are estimates, which assume that the
 * network delay is the same in both directions.
 *
 * If `septum` is NULL, the call traces a message on the subject `key`. The trace of a message has
 * these fields:
 *
 * - `subject`: the traced subject.
 * - `stream`: the name of the stream that stores messages on the subject, or "".
 * - `key`: the key that selects the stream's partition.
 * - `nodes`: the nodes that the message would reach. Each has its name (`node`), whether it
 *   responded (`answered`), the round-trip time (`took_ns`), and its matching `subscriptions`.
 *
 * Each entry of `subscriptions` has a `subject`, a queue group (`queue`), and three counts:
 * `subscribers`, queued messages (`waiting`) and dropped messages (`dropped`). `blocked` is true if
 * a full queue is blocking publishers. The trace can list several subscribers of one queue group,
 * although a real message would go to only one of them.
 *
 * Fails with MYCO_ENOTFOUND if the septum does not exist. Fails with MYCO_EVERSION if any cluster
 * member runs a version that is too old to support this operation. If `timeout_ms` is 0, the node's
 * default timeout applies. May be called from any thread. The callback runs once on the event-loop
 * thread, unless the call itself returns an error. */
MYCO_API int myco_trace_async(struct myco *node, const char *septum, struct myco_slice key,
    unsigned flags, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_trace_async(). If `trace` is not NULL, it receives the document, and the
 * caller must release it with myco_value_release(). */
MYCO_API int myco_trace(struct myco *node, const char *septum, struct myco_slice key,
    unsigned flags, unsigned timeout_ms, struct myco_value *trace, struct myco_err *err);

/* ── Host functions ──────────────────────────────────────────────────────────────────────────── */

/* An opaque handle for the return value of a host function. The handle is valid until the host
 * function returns. */
struct myco_reply;

/* A host function, which is a C function that Lua code and pulse can call. `arguments` is a
 * MessagePack array. The function sets its return value with myco_reply_set(). If the function sets
 * no return value, the caller receives nil. The C function itself returns 0 or a negative error
 * code. It runs on the event-loop thread and must not block. */
typedef int (*myco_function_cb)(struct myco_slice arguments, struct myco_reply *reply, void *data);

/* Registers a host function under `name`, and replaces any function with the same name. Fails with
 * MYCO_EINVAL unless the name has 1 to 63 bytes, and with MYCO_EFULL if 1,024 functions are already
 * registered. May be called from any thread. */
MYCO_API int myco_expose(struct myco *node, const char *name, myco_function_cb cb, void *data);

/* Sets the return value of a host function to one MessagePack value, which is copied. Call it only
 * inside the host function. Fails with MYCO_ENOMEM if memory is exhausted. */
MYCO_API int myco_reply_set(struct myco_reply *reply, struct myco_slice msgpack);

#ifdef __cplusplus
}
#endif

#endif
