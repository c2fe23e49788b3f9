/* Mycorrizal: clustering, cache, events and elections inside one C library.
 *
 * One opaque handle for a node. Calls may come from any thread unless they say otherwise; callbacks
 * run on the node's loop thread, exactly once, and never before the call that took them returns.
 * Results are 0 or a negative MYCO_E… code; where there is a `struct myco_err *` (it may be NULL)
 * it gets the code and a sentence for people.
 *
 * Ownership has four words: *borrows* (for the call), *takes* (ours from now on), *gives* (the
 * caller releases), *lends* (valid until X). Calls borrow their arguments unless they say
 * otherwise.
 *
 * After fork() a node goes on in the process that opened it. In the other one every call on it ends
 * with EFORKED, and myco_close() does nothing; a node of its own may be opened there.
 */
#ifndef MYCORRIZAL_H
#define MYCORRIZAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#ifdef __cplusplus
extern "C" {
#endif

#define MYCO_API __attribute__((visibility("default")))

/* Options that are all zero, but for their size. */
#ifdef __cplusplus /* designated initialisers came late there */
#define MYCO_SIZED(type)                                                                           \
    ([] {                                                                                          \
        type sized{};                                                                              \
        sized.size = sizeof sized;                                                                 \
        return sized;                                                                              \
    }())
#else
#define MYCO_SIZED(type)                                                                           \
    {                                                                                              \
        .size = sizeof(type)                                                                       \
    }
#endif

#define MYCO_VERSION_MAJOR 0
#define MYCO_VERSION_MINOR 1
#define MYCO_VERSION_PATCH 0
MYCO_API const char *myco_version(void); /* "0.1.0"; static */

/* ── Errors ─────────────────────────────────────────────────────────────────────────────────── */

/* X(name, number, text) */
#define MYCO_ERRORS(X)                                                                             \
    X(EINVAL, 1, "invalid argument")                                                               \
    X(ENOMEM, 2, "out of memory")                                                                  \
    X(ETIMEDOUT, 3, "timed out")                                                                   \
    X(ENOTFOUND, 4, "not found")                                                                   \
    X(EEXISTS, 5, "exists already")                                                                \
    X(ECONFLICT, 6, "version does not match")                                                      \
    X(ETOOBIG, 7, "too large")                                                                     \
    X(EFULL, 8, "queue is full, try again")                                                        \
    X(EUNAVAILABLE, 9, "not available now")                                                        \
    X(EUNKNOWN, 10, "outcome unknown: it may have happened")                                       \
    X(ENOTLEADER, 11, "not the leader")                                                            \
    X(EFENCED, 12, "fenced: a newer epoch exists")                                                 \
    X(ECLOSED, 13, "closed")                                                                       \
    X(ECANCELED, 14, "cancelled")                                                                  \
    X(EIO, 15, "input or output failed")                                                           \
    X(ENOSPC, 16, "no space left")                                                                 \
    X(ECORRUPT, 17, "data is corrupt")                                                             \
    X(EPROTO, 18, "protocol violation")                                                            \
    X(EVERSION, 19, "version is not supported")                                                    \
    X(EADDRINUSE, 20, "address in use")                                                            \
    X(EDENIED, 21, "denied")                                                                       \
    X(EPOLICY, 22, "policy refused")                                                               \
    X(ELUA, 23, "Lua error")                                                                       \
    X(ENORESPONDERS, 24, "nobody answers this subject")                                            \
    X(EWRONGCLUSTER, 25, "belongs to another cluster")                                             \
    X(EBUSY, 26, "busy")                                                                           \
    X(ENOTSUP, 27, "not supported")                                                                \
    X(ENOTCONN, 28, "not connected")                                                               \
    X(ERANGE, 29, "out of range")                                                                  \
    X(ECOMPACTED, 30, "compacted: what was asked for is not kept any more")                        \
    X(EFORKED, 31, "this process was forked off: the node runs in the one that opened it")

enum myco_error {
    MYCO_OK = 0,
#define X(name, number, text) MYCO_##name = -(number),
    MYCO_ERRORS(X)
#undef X
};

MYCO_API const char *myco_strerror(int code); /* "version does not match"; static */
MYCO_API const char *myco_errname(int code);  /* "ECONFLICT"; static */

/* The sentence of an error that a call on this thread has just returned, for calls without a
 * `struct myco_err`: if ((rc = myco_put_async(…))) puts(myco_why(rc)); lent until the next one. */
MYCO_API const char *myco_why(int code);

struct myco_err {
    int code;
    char message[252];
};

/* Prints "mycorrizal: message (CODE)" on stderr and returns 1, for `return myco_complain(&err);` in
 * main. */
MYCO_API int myco_complain(const struct myco_err *err);

/* ── Bytes ──────────────────────────────────────────────────────────────────────────────────── */

struct myco_slice {
    const void *data;
    size_t size;
};

static inline struct myco_slice myco_bytes(const void *data, size_t size)
{
    struct myco_slice slice = {data, size};
    return slice;
}
static inline struct myco_slice myco_str(const char *text)
{
    return myco_bytes(text, text ? strlen(text) : 0);
}

/* A value that was given to the caller; release it once. */
struct myco_value {
    const void *data;
    size_t size;
    uint64_t version;       /* rises with every change of any key of the same hypha */
    uint64_t expires_in_ms; /* 0: never */
    void *owner;            /* private */
};
MYCO_API void myco_value_release(struct myco_value *value);

/* What an asynchronous call ends with. `value` is lent until the callback returns. status: 0,
 * ENOTFOUND (get, del), ECONFLICT, EFENCED (version: the newer epoch), ETIMEDOUT and EUNAVAILABLE
 * (did not happen), EUNKNOWN (may have). */
struct myco_result {
    int status;
    const char *message; /* a sentence, "" when status is 0 */
    struct myco_slice value;
    uint64_t version;
    uint64_t expires_in_ms;
    uint64_t count; /* count; see the changes for what it is there */
};
typedef void (*myco_result_cb)(const struct myco_result *result, void *data);

/* ── Memory ─────────────────────────────────────────────────────────────────────────────────── */

/* Where this library gets its memory, in place of the C library's. Any thread may call these. */
struct myco_allocator {
    /* alignment: 64, or 16; NULL: there is none. */
    void *(*allocate)(size_t alignment, size_t size, void *data);
    /* Of what was allocated with alignment 16; NULL leaves it as it was. */
    void *(*resize)(void *memory, size_t size, void *data);
    void (*release)(void *memory, void *data); /* never NULL */
    void *data;
};
/* For the whole process, before any other call: EBUSY, once there is something that another one
 * gave. EINVAL: a function is missing. Copied. Lua's memory is of it, too; libuv, OpenSSL and the
 * other libraries have hooks of their own. */
MYCO_API int myco_set_allocator(const struct myco_allocator *allocator);

/* ── A node ─────────────────────────────────────────────────────────────────────────────────── */

struct myco;

/* `fields` is "" or space-separated key=value pairs. level: 0 trace … 4 error. Any thread. */
typedef void (*myco_log_cb)(
    int level, const char *subsystem, const char *message, const char *fields, void *data);

/* join is a list of places with commas between: HOST:PORT, dns:NAME, srv:NAME,
 * multicast:GROUP:PORT, consul:URL, store:, policy:FILE.lua. This node's own address may be among
 * them. */
struct myco_options {
    size_t size;           /* sizeof(struct myco_options), set by the initialiser */
    const char *name;      /* of this node, unique; default: the host's name */
    const char *cluster;   /* default "default"; nodes of other clusters are refused */
    const char *listen;    /* peers, TCP and UDP; default "127.0.0.1:0" picks a free port */
    const char *advertise; /* what peers dial, when it differs from listen */
    const char *admin;     /* TCP address for pulse; NULL: only the socket in the data folder */
    const char *join;      /* where others are looked for: see above */
    const char *data;      /* folder of this node's state; default "NAME.myco" */
    const char *store;     /* object store: "file:DIR", "s3://…"; NULL: none */
    const char *labels;    /* "zone=a,rack=7" */
    const char *tls;      /* folder with ca.pem, node.pem, node.key; NULL: no TLS between peers, and
                             only loopback addresses. gossip.key in it stands for `key` */
    const char *lua_path; /* folder of the Lua layer; default: where it is installed */
    unsigned expect;      /* fresh nodes that must meet to form a cluster; 0: 1, never with join */
    unsigned timeout_ms;  /* default deadline of every call; 0: 5,000 */
    unsigned lease_ms;    /* of all that a node leads; only counts at the cluster's birth; 0: 300 */
    unsigned value_size_max; /* 0: 8 MiB */
    int log_level;           /* 0 trace … 4 error, 5 off */
    myco_log_cb log;         /* NULL: silent */
    void *log_data;
    const char *config;  /* Lua source of declarations (septa, policies, modules); NULL: none */
    unsigned no_lua;     /* 1: neither Lua nor pulse; policies are the built-in defaults, in C */
    unsigned events_max; /* events kept for myco_follow(); 0: 4,096 */
    const char *key;     /* file of keys that seal gossip, the first one seals; NULL: not sealed */
    const char *store_key;     /* file of keys that seal the store's objects, or "env:NAME" */
    unsigned insecure_network; /* 1: may listen without TLS where other machines come */
    unsigned no_rejoin; /* 1: with damaged data it does not start; 0: it joins anew (ECORRUPT where
                           it can't), and its folder becomes "DATA.damaged-TIME" */
    unsigned spin_us; /* a call that waits looks for its answer for so long before it sleeps, while
                         answers come that soon; 0: never. 50 saves some 10 µs of a remote get, for
                         hosts with more processors than busy threads */
    uint64_t disk_reserve; /* bytes: with less left on the disk of `data`, streams take no messages,
                              so that acknowledgements, positions and snapshots, which make room,
                              still have some; 0: 64 MiB; 1: none */
    unsigned script_ms;    /* that a script of Redis' clients computes; 0: a third of the lease */
    unsigned script_size_max; /* bytes of all such scripts here; 0: 128 MiB */
    unsigned no_nap; /* 1: its cluster stays awake; 0: it sleeps while nothing happens, and the
                        first operation after that waits some round trips for a lease */
};
#define MYCO_OPTIONS_INIT                                                                          \
    {                                                                                              \
        sizeof(struct myco_options), NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL,   \
            NULL, 0, 0, 0, 0, 2, NULL, NULL, NULL, 0, 0, NULL, NULL, 0, 0, 0, 0, 0, 0, 0           \
    }

/* Starts a node on a loop thread of its own, and returns once its addresses are bound and its data
 * folder is loaded (see myco_wait_ready). *node is given: close it. Every string is copied. */
MYCO_API int myco_open(
    struct myco **node, const struct myco_options *options, struct myco_err *err);

/* Waits until this node is a member of the cluster, can serve, and the next node may be taken down:
 * every hypha of every septum has all the copies that it shall have, in sync. So a rolling deploy
 * replaces one node after the other, each once the one before is ready, and loses nothing as long
 * as replicas is 1 or more. timeout_ms 0: for ever; ETIMEDOUT says what is missing. */
MYCO_API int myco_wait_ready(struct myco *node, unsigned timeout_ms, struct myco_err *err);
/* The same by a callback, for who runs the node on a loop of their own. */
MYCO_API int myco_ready_async(
    struct myco *node, unsigned timeout_ms, myco_result_cb cb, void *data);
/* Whether that was so since it was opened; what happens to others later does not take it back. */
MYCO_API bool myco_ready(const struct myco *node);

/* Leaves: hands over what this node leads or holds, flushes what was acknowledged, frees
 * everything, handles of septa, subscriptions and elections too. Waits at most 10 s for the
 * hand-over. What is pending ends first, each with its callback. Not from a callback, and once: no
 * other call may begin after it, but of those who keep the node. NULL is ignored. */
MYCO_API void myco_close(struct myco *node);

/* For a thread that may still call while another one closes the node: from then on its calls end with
 * ECLOSED, and handles and names stay until the last myco_let_go(). Any thread. */
MYCO_API void myco_keep(struct myco *node);
MYCO_API void myco_let_go(struct myco *node); /* once for each myco_keep(); NULL is ignored */

/* As bound: "127.0.0.1:41234"; lent until close. data is the absolute path of its folder, socket
 * that of pulse's Unix socket ("" without Lua, and where it would be longer than a socket's may
 * be). */
MYCO_API const char *myco_name(const struct myco *node);
MYCO_API uint64_t myco_id(const struct myco *node);
MYCO_API const char *myco_listen(const struct myco *node);
MYCO_API const char *myco_admin(const struct myco *node);
MYCO_API const char *myco_data(const struct myco *node);
MYCO_API const char *myco_socket(const struct myco *node);

/* A document about the node or the cluster, as MessagePack (an array of maps, or a map):
 *
 * - members: [{name, id, addr, state = alive|suspect|dead|left, generation, labels, role =
 *   voter|standby|…, self, since_ms, admin, version, features = {names}}]
 * - leaders: [{subsystem, leader, epoch, held_here, candidates, standing = {names}, since_ms,
 * reason}], elections and who holds them; since_ms is when this node heard, 0 from before it joined
 * - locks: [{kind = lock|barrier, name, permits, holders = [{node, epoch, fence}], waiters =
 * [node]}]
 * - septa: [{name, id, kind, hyphae, replicas, ttl_ms, level}]
 * - hyphae: [{septum, hypha, primary, epoch, in_sync = {names}, joining = {names}, keys, bytes,
 *   moving = [{to, sent, size}], offset, persisted, serving}], the last six as this node knows them
 *   (absent when it holds no copy); moving: to whom it copies the whole of it, in bytes, size being
 *   an estimate, 0 before its turn; persisted is the offset up to which the object store has it
 * - policies: [{kind, name, version, author, time_ms, source, current, reason, restores, failed}],
 *   the last 16 versions of each kind, newest last, which is in force (current). restores: the
 *   version that it repeats; failed: the one that failed before it, so that the cluster went back
 *   by itself; 0: none. Without a source: the built-in policy
 * - status: {name, cluster, id, generation, ready, leader, term, commit_index, uptime_ms, version,
 *   …}
 * - topology: {name, mesh, role = hub|leaf, hub, standby, connections, over_hubs, relayed_messages,
 *   relayed_bytes, resets, dropped = {reason = n}, peers = [{name, id, role, hub, standby, path =
 *   direct|hubs|none, via, wanted, invited}]}: who is linked with this node, and who is reached
 * over which neighbour; invited: only the peer wants the connection
 * - features: [{feature, bit, doc, active, lacking = {names}}]: what this version has beyond the
 * one before; active once every member has it, lacking says who has not
 * - metrics: [{name, kind, help, value}]
 * - holdings: [{id, name, leads, primaries, copies}], how much each member holds
 * - voters: {leader, term, commit_index, applied_index, last_index, servers: [{name, id, addr,
 * role, match, lag, contact_ms, self}]}; match, lag and contact_ms are known to the leader, and absent
 * elsewhere
 * - events: [{sequence, time_ms, kind, subject, text, fields}], oldest first
 * - log: [{sequence, time_ms, level, kind, text, fields}], the last 1,024 lines of the node's log
 * from level info on, whatever the host's own log takes, oldest first; log:N: only those from
 * sequence N on
 * - subscriptions: [{node, subject, queue, subscriptions, waiting, dropped, blocked}]: who wants
 * what; the last four are known of this node's own
 * - discovery: {name_hash, cluster_id, alive, candidates = {addresses that are asked}, foreign =
 * [{cluster_id, name, addr, id}], clusters of the same name that were met, by the first node of
 * each}
 *
 * *value is given. Any thread, the loop's too; waits for the loop at most. ENOTFOUND: no such
 * topic. */
MYCO_API int myco_inspect(
    struct myco *node, const char *topic, struct myco_value *value, struct myco_err *err);
MYCO_API int myco_inspect_async(
    struct myco *node, const char *topic, myco_result_cb cb, void *data);

/* Where else to look for members: "ADDRESS:PORT,…", numeric, 64 with those of options.join at most
 * (what is beyond them is left out). They take the place of those of the call before. A node with
 * sources in options.join (such as dns:NAME) calls this itself, each time that it looked; a host
 * without any may find its peers by means of its own. Any thread; does not wait. EINVAL, ECLOSED.
 */
MYCO_API int myco_join(struct myco *node, const char *addresses, struct myco_err *err);

/* Ends what was begun with this `data` and has not called back yet: operations on septa, streams
 * and what is kept for later, requests and gathers. Their callbacks still run, soon and once, with
 * ECANCELED; with EUNKNOWN those of changes that were sent already, and may happen yet (a get in
 * one batch with them: ETIMEDOUT). Nothing begun with it: nothing happens. Locks and consumers end
 * by their own handles. Any thread, in callbacks too; does not wait. EINVAL: NULL; ECLOSED. */
MYCO_API int myco_cancel(struct myco *node, const void *data);

/* ── Mycel: septa ───────────────────────────────────────────────────────────────────────────── */

struct myco_septum; /* a handle; lives until the node closes */

#define MYCO_KEY_SIZE_MAX   (64 * 1024)
#define MYCO_VALUE_SIZE_MAX (8 * 1024 * 1024)

/* Opens a septum, creating it when `spec` is given and it is absent. spec: "kind=durable ttl=30d
 * replicas=1 hyphae=64 idle=10m size=1GiB"; all options, with defaults, are shown by
 * `pulse septum NAME`. NULL: it must exist (ENOTFOUND). EEXISTS: it exists with another kind or
 * number of hyphae, or its level promises less. What else it has other than `spec` says stays so,
 * and an event and a warning of the log tell of it: `septum.differs`. Opening it twice gives the
 * same handle. What a cluster can't do yet that was just born is waited for. */
MYCO_API int myco_septum(struct myco *node, const char *name, const char *spec,
    struct myco_septum **septum, struct myco_err *err);

/* Asynchronous; septum is NULL when it failed. */
typedef void (*myco_septum_cb)(
    struct myco_septum *septum, int status, const char *message, void *data);
MYCO_API int myco_septum_async(struct myco *node, const char *name, const char *spec,
    unsigned timeout_ms, myco_septum_cb cb, void *data);

/* A fence: the epoch that the caller holds under `name`, of a leadership (myco_duty), of a lock
 * (myco_lock_state), or a token of its own making, which must rise with every new holder. Each
 * hypha keeps the highest epoch that it was shown of each name, by a write or by a read, as durably
 * as its data, and refuses lower ones with EFENCED; the name of an election or a lock is also
 * judged by what the cluster has agreed on. So a holder that was replaced, and does not know it
 * yet, can do no harm. A hypha keeps 1,024 names (ETOOBIG). A septum of kind cache may forget with
 * its primary: it takes no fences (ENOTSUP). Messages take them, too: see myco_publish_with() and
 * myco_stream_publish(). The object store needs none shown: the chain of manifests has one writer,
 * whose epoch as leader of `mycel` is in the name of every object that it writes; a newer one seals
 * the chain, and an older one that wakes up finds the seal where its next manifest should go
 * (EFENCED). While a member is of a version before fences: EVERSION. */
#define MYCO_FENCE_NAME_SIZE_MAX 79
struct myco_fence {
    const char *name; /* NULL: none */
    uint64_t epoch;   /* not 0 */
};

/* These two have no size, and stay as they are: myco_change() and myco_read() take the same, and
 * more. */
struct myco_put_options {
    uint64_t if_version; /* 0: no condition */
    uint64_t ttl_ms;     /* 0: the septum's default */
    bool if_absent;
    unsigned timeout_ms;     /* 0: the node's default */
    struct myco_fence fence; /* name NULL: none; copied */
};

struct myco_get_options {
    unsigned timeout_ms;     /* 0: the node's default */
    struct myco_fence fence; /* once this read was answered, older epochs are refused */
};

/* Changes options of a septum: spec as for myco_septum(), only what shall differ. What is not named
 * stays. A compare-and-set: no change of another is lost. EINVAL: an unknown option, one that can't
 * change (the message says why; `pulse septum NAME` shows which can), or a contradiction;
 * ENOTFOUND; EVERSION: a member is of a version before these options. `version` of the result: how
 * often they were changed. Limits hold from the moment that a node has applied the change. */
MYCO_API int myco_septum_alter(
    struct myco *node, const char *name, const char *spec, struct myco_err *err);
MYCO_API int myco_septum_alter_async(struct myco *node, const char *name, const char *spec,
    unsigned timeout_ms, myco_result_cb cb, void *data);
/* The same, only if they were changed `version` times until now: ECONFLICT. */
MYCO_API int myco_septum_alter_if_async(struct myco *node, const char *name, uint64_t version,
    const char *spec, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Deletes a septum for all, with all that is in it: no node has it any more, one that was away
 * drops it when it comes back, and one of the same name begins empty. What the object store has of it
 * goes after the time that the policy `persistence` gives to what is replaced; a backup of before
 * brings it back. Calls with a handle of it end with ECLOSED. ENOTFOUND; EINVAL: it is a stream, or
 * the cluster's own; EVERSION: a member is of a version before this. */
MYCO_API int myco_septum_delete(struct myco *node, const char *name, struct myco_err *err);
MYCO_API int myco_septum_delete_async(
    struct myco *node, const char *name, unsigned timeout_ms, myco_result_cb cb, void *data);
/* Whether this node has heard that it was: then it has to be opened anew. Any thread. */
MYCO_API bool myco_septum_deleted(const struct myco_septum *septum);

/* The number of the hypha that a key belongs to: what the topic `hyphae` of myco_inspect() tells of
 * it, and the versions that its writes get, are that hypha's. */
MYCO_API uint32_t myco_septum_hypha(const struct myco_septum *septum, struct myco_slice key);

/* Acknowledged means: as the septum's level says (durable: on every in-sync replica and its disk;
 * object: and named by the manifest of the object store: EUNKNOWN when the store is away, with the
 * reason, and EUNAVAILABLE as soon as that is known). Errors returned at once: EINVAL, ETOOBIG,
 * ECLOSED; then the callback does not run. */
MYCO_API int myco_put_async(struct myco_septum *septum, struct myco_slice key,
    struct myco_slice value, const struct myco_put_options *options, myco_result_cb cb, void *data);
MYCO_API int myco_get_async(struct myco_septum *septum, struct myco_slice key, unsigned timeout_ms,
    myco_result_cb cb, void *data);
/* options NULL: as myco_get_async. myco_read_async() knows more of them. */
MYCO_API int myco_get_with_async(struct myco_septum *septum, struct myco_slice key,
    const struct myco_get_options *options, myco_result_cb cb, void *data);
MYCO_API int myco_del_async(struct myco_septum *septum, struct myco_slice key,
    const struct myco_put_options *options, myco_result_cb cb, void *data);
MYCO_API int myco_count_async(
    struct myco_septum *septum, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Waiting twins. Not from a callback: EBUSY. */
MYCO_API int myco_put(struct myco_septum *septum, struct myco_slice key, struct myco_slice value,
    const struct myco_put_options *options, uint64_t *version, struct myco_err *err);
/* Where this node is the primary of the key it is read on the caller's thread, and takes some tens
 * of nanoseconds; else the primary is asked. Both are linearizable, unless the septum's option
 * `read` lets others answer, too. */
MYCO_API int myco_get(struct myco_septum *septum, struct myco_slice key, struct myco_value *value,
    struct myco_err *err);
/* Only the first of these: never waits. Any thread, in callbacks too. EUNAVAILABLE: this node can't
 * answer by itself now (never before a first get of that septum): use one of the others. */
MYCO_API int myco_get_now(
    struct myco_septum *septum, struct myco_slice key, struct myco_value *value);
MYCO_API int myco_get_with(struct myco_septum *septum, struct myco_slice key,
    const struct myco_get_options *options, struct myco_value *value, struct myco_err *err);
MYCO_API int myco_del(struct myco_septum *septum, struct myco_slice key,
    const struct myco_put_options *options, struct myco_err *err);
MYCO_API int myco_count(struct myco_septum *septum, uint64_t *count, struct myco_err *err);

/* Counters, appends, lifetimes and exchanges; many keys at once; watches. */
#include <mycorrizal_changes.h>

/* Hashes, lists, sets and sorted sets. */
#include <mycorrizal_types.h>

/* Another system behind a septum: loaders and write-behind. */
#include <mycorrizal_backing.h>

/* One page of a scan by prefix. Order: by hypha, then by key. `cursor` is "" at first; the page's
 * cursor continues it (also after hyphae moved), and is "" at the end. */
struct myco_scan_item {
    struct myco_slice key, value;
    uint64_t version;
};
struct myco_page {
    int status;
    const char *message;
    const struct myco_scan_item *items; /* lent until the callback returns */
    size_t count;
    struct myco_slice cursor;      /* empty: the end */
    const uint64_t *expires_in_ms; /* of each item; 0: never */
    const uint8_t *types; /* of each item: enum myco_type; without a value but for strings */
};
typedef void (*myco_page_cb)(const struct myco_page *page, void *data);
MYCO_API int myco_scan_async(struct myco_septum *septum, struct myco_slice prefix,
    struct myco_slice cursor, unsigned limit, bool keys_only, unsigned timeout_ms, myco_page_cb cb,
    void *data);

/* ── Cytoplasm: events ──────────────────────────────────────────────────────────────────────── */

/* Subscriptions, messages, requests. */
#include <mycorrizal_events.h>

/* Delayed messages, schedules, jobs. */
#include <mycorrizal_later.h>

/* Services: offered, and looked up. */
#include <mycorrizal_access.h>
#include <mycorrizal_channels.h>
#include <mycorrizal_services.h>

/* Streams that last, and their consumers. */
#include <mycorrizal_streams.h>

/* ── Nodosum: elections ─────────────────────────────────────────────────────────────────────── */

struct myco_election;

struct myco_duty {
    const char *name;
    bool held;      /* this node leads now */
    uint64_t epoch; /* the fencing token: rises with every change of the holder, never repeats */
    const char *leader; /* name of the node that leads; "" when none is known */
};
/* When gained, lost, or the leader changed. duty is lent until it returns. */
typedef void (*myco_duty_cb)(const struct myco_duty *duty, void *data);

/* Stands as a candidate for `name` until resigned or closed. The callback runs at least when it is
 * gained and when it is lost; lost is said no later than the lease ends. */
MYCO_API int myco_campaign(struct myco *node, const char *name, myco_duty_cb cb, void *data,
    struct myco_election **election, struct myco_err *err);

struct myco_campaign_options {
    size_t size;          /* sizeof(struct myco_campaign_options) */
    int priority;         /* higher is preferred, as the policy sees fit; default 0 */
    const char *labels;   /* "zone=a,warm": for the policy, above those of the node; 255 bytes */
    unsigned cooldown_ms; /* after it was lost: it stands again so much later; 0: it goes on */
};
#define MYCO_CAMPAIGN_OPTIONS_INIT MYCO_SIZED(struct myco_campaign_options)
/* The same with options (NULL: none; copied). The policy of kind `election` sees priority and
 * labels: the default, `spread`, fills what is free by priority and moves nothing; `preferred`
 * moves it to the highest priority. While a member is of a version before options, the candidate
 * stands without them; then with. EINVAL: labels or size. */
MYCO_API int myco_campaign_with(struct myco *node, const char *name,
    const struct myco_campaign_options *options, myco_duty_cb cb, void *data,
    struct myco_election **election, struct myco_err *err);
/* Gives it up and withdraws. Takes the handle; no callback runs after `done` did. */
MYCO_API void myco_resign(struct myco_election *election, void (*done)(void *data), void *data);

/* Hands the lead of the consensus group, which this node has, to the voter of that name (NULL: the
 * one with the longest log). Returns once it began; leader.changed of myco_follow() says that it is
 * done, after about one round trip. ENOTLEADER: the message names the leader; ENOTFOUND: no such
 * member, or no other voter; EINVAL: it is no voter; EBUSY: it is under way. */
MYCO_API int myco_lead_transfer(struct myco *node, const char *to, struct myco_err *err);

/* Changes the ring of keys that seal gossip, on all nodes: `install` a key (44 characters of
 * `mycorrizal keygen`), then `use` it, and `remove` the old one, both by their id (16 hex digits,
 * as topic `keys` of myco_inspect() shows). Returns once it began; the log brings it to all.
 * EINVAL, EEXISTS, ENOTFOUND, EFULL (8 keys), EBUSY (the one that seals is not removed),
 * EUNAVAILABLE (the cluster has no keys), EVERSION (a member is of a version that can't). */
MYCO_API int myco_keys_change(
    struct myco *node, const char *verb, const char *key, struct myco_err *err);

/* ── What happens to the cluster ────────────────────────────────────────────────────────────── */

/* One thing that this node saw. The last 4,096 are kept in memory (option events-max). */
struct myco_event {
    uint64_t sequence;   /* of this node: 1, 2, … since its start */
    uint64_t time_ms;    /* since 1970, by this node's clock */
    const char *kind;    /* "member.dead", "election.moved", "hyphae.moved", … (see pulse(1)) */
    const char *subject; /* of whom or what: a member, an election, a septum */
    const char *text;    /* a sentence for people */
    struct myco_slice fields; /* MessagePack: a map, from text to text or number */
};
/* Lent until it returns. */
typedef void (*myco_event_cb)(const struct myco_event *event, void *data);

struct myco_follower;
/* Calls back for each event from number `from` on, in order: 0 begins with the oldest that is kept,
 * UINT64_MAX with the next one. A jump in the numbers is what was dropped while the follower was
 * behind. EFULL: 256 follow already. Works without a cluster. */
MYCO_API int myco_follow(struct myco *node, uint64_t from, myco_event_cb cb, void *data,
    struct myco_follower **follower, struct myco_err *err);
/* Takes the follower; no callback runs after `done` did. */
MYCO_API void myco_unfollow(struct myco_follower *follower, void (*done)(void *data), void *data);

/* What became of a leadership. leader "": nobody has it. reason: "elected", "hands over" (to who is
 * wanted next), "given up" (resigned, or its holder is gone), "vacant". */
struct myco_leadership {
    const char *name, *leader;
    uint64_t epoch;
    const char *reason;
};
typedef void (*myco_leadership_cb)(const struct myco_leadership *leadership, void *data);

/* Tells who leads: first what is, then every change, in the order in which the cluster agreed on
 * them. `name` is that of an election, or the beginning of some with a * behind it. The observer is
 * given; leadership is lent until the callback returns. */
struct myco_observer;
MYCO_API int myco_observe(struct myco *node, const char *name, myco_leadership_cb cb, void *data,
    struct myco_observer **observer, struct myco_err *err);
/* Takes it; no callback runs after `done` did. Not from its own callback. */
MYCO_API void myco_unobserve(struct myco_observer *observer, void (*done)(void *data), void *data);

/* Hands a leadership over to a candidate, by the name of its node: ends once that is agreed on; the
 * holder gives up at once, and the other has it some milliseconds later. ENOTFOUND: nobody leads
 * it, or `to` does not stand for it. A policy may move it again when something changes. */
MYCO_API int myco_transfer_async(struct myco *node, const char *name, const char *to,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Locks, semaphores, barriers. */
#include <mycorrizal_locks.h>

/* ── Policies ───────────────────────────────────────────────────────────────────────────────── */

/* Applies a policy of `kind` cluster-wide through consensus. It is compiled, and its examples are
 * run, first: EPOLICY with the reason. The result's version is the policy's. */
MYCO_API int myco_policy_apply_async(struct myco *node, const char *kind, const char *name,
    struct myco_slice source, const char *author, unsigned timeout_ms, myco_result_cb cb,
    void *data);
/* Back to the policy that was in force before. Each call goes further back, at last to the built-in
 * one; ENOTFOUND: that is in force. The result's version is a new one, which repeats the older. */
MYCO_API int myco_policy_rollback_async(struct myco *node, const char *kind, const char *author,
    unsigned timeout_ms, myco_result_cb cb, void *data);

#define MYCO_POLICY_BUILT_IN UINT64_MAX
struct myco_policy_options {
    size_t size;        /* sizeof(struct myco_policy_options) */
    const char *author; /* who does it, for the history: at most 63 bytes */
    const char *reason; /* why, likewise: at most 255 bytes; NULL: none */
    uint64_t version;   /* rollback: to this one; 0: to the one before; or MYCO_POLICY_BUILT_IN */
    uint64_t failed;    /* rollback: only if this version is in force (else ECONFLICT); 0: any */
    /* Only in the place of this version (else ECONFLICT); 0: of any; or MYCO_POLICY_BUILT_IN. */
    uint64_t if_version;
};
#define MYCO_POLICY_OPTIONS_INIT MYCO_SIZED(struct myco_policy_options)
/* The same with options (borrowed; NULL: none). The last 16 versions of a kind are kept, with
 * author, time and reason: topic `policies` of myco_inspect(). ENOTFOUND: the version is not kept;
 * EVERSION: a member is of a version without this history. */
MYCO_API int myco_policy_apply_with_async(struct myco *node, const char *kind, const char *name,
    struct myco_slice source, const struct myco_policy_options *options, unsigned timeout_ms,
    myco_result_cb cb, void *data);
MYCO_API int myco_policy_rollback_with_async(struct myco *node, const char *kind,
    const struct myco_policy_options *options, unsigned timeout_ms, myco_result_cb cb, void *data);

/* What this node knows of the cluster (members, elections, septa, policies, locks) may be behind by
 * what it has not heard yet. After a sync it holds all that was agreed on before the call: what is
 * looked at then is linearizable. It is a barrier in the log: one round of the consensus group with
 * its disks, and no clock is trusted. ETIMEDOUT or EUNKNOWN (no quorum
 * confirmed it in timeout_ms; 0: the node's default), EFULL, ECLOSED, EBUSY (the waiting one, on
 * the loop's thread). Any thread. */
MYCO_API int myco_sync(struct myco *node, unsigned timeout_ms, struct myco_err *err);
MYCO_API int myco_sync_async(struct myco *node, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Removes a member (borrowed: its name, or its id in 16 hexadecimal digits) for ever: its votes,
 * places and leaderships go to others, and it is refused when it comes back with its old data
 * folder. ENOTFOUND; EBUSY: it runs, and flags lack MYCO_REMOVE_FORCE: stop it first, so that it
 * hands over. While a member is of an older version only a dead one can be removed, on the
 * consensus leader (else ENOTLEADER, which names it), and only until it joins again. The last 1,024
 * removed ids are known. Any thread; calls back on the loop. */
#define MYCO_REMOVE_FORCE 1u
MYCO_API int myco_remove_async(struct myco *node, const char *member, unsigned flags,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Accepts that data is lost: hyphae of `septum` (borrowed) whose last in-sync members never come
 * back are unavailable until this says to go on without them, each with the copy that goes furthest
 * among those that live, or empty. All copies are asked for first. `hyphae` (borrowed): which ones,
 * 512 at most; NULL: all of the septum that are lost (512 at a time). `reason` (borrowed, at most
 * 127 bytes; NULL: none) goes into the log, and into the events of all nodes.
 *
 * The result's value is MessagePack: for each hypha {septum, hypha, epoch, in_sync = {{node,
 * state}, …}, copies = {{node, epoch, offset, keys}, …} (those that live, the best first), goes_on
 * = name, empty, persisted (the offset up to which the object store has it), certain (all in-sync
 * members are known never to come back: removed, left, or replaced), accepted}; also with EBUSY: an
 * in-sync member is alive, or may come back and flags lack MYCO_LOSS_AWAY. What was written since
 * the copy that goes on is lost then. Epochs and versions go on above what was lost. ENOTFOUND;
 * ECONFLICT: somebody came back meanwhile; EUNAVAILABLE: no node to go on with; EVERSION: a member
 * is of an older version. Any thread; calls back on the loop. */
#define MYCO_LOSS_AWAY 1u /* also when they are only away: they may come back, with data */
#define MYCO_LOSS_LOOK 2u /* only looks */
MYCO_API int myco_accept_loss_async(struct myco *node, const char *septum, const uint32_t *hyphae,
    unsigned count, unsigned flags, const char *reason, unsigned timeout_ms, myco_result_cb cb,
    void *data);

/* The way of one operation over the nodes, with times; nothing is changed by it, and nothing
 * measured without it. The result's value is MessagePack.
 *
 * With a septum: the way of a write of that key, as a record that changes nothing: {septum, hypha,
 * level, primary, in_sync, steps = {{step, node, at_ns}, …}}. Steps are "asked", "sent", "taken"
 * (by the primary), "logged", "reached" (a copy), "held" (by a member of the set, as the level
 * asks), "committed", "answered"; with MYCO_TRACE_READ "found" in place of those from "logged" on.
 * at_ns is counted from the call on; what other nodes noted is placed in the middle of the time
 * they took.
 *
 * septum NULL: the way of a message on the subject `key`: {subject, stream (that keeps it, or ""),
 * key (by which that chooses a partition), nodes = {{node, answered, took_ns (there and back),
 * subscriptions = {{subject, queue, subscribers, waiting, dropped, blocked}, …}}, …}}. Of a queue
 * group one member gets it. Nobody hears anything.
 *
 * ENOTFOUND; EVERSION: a member is of an older version. Any thread; calls back on the loop. */
#define MYCO_TRACE_READ 1u
MYCO_API int myco_trace_async(struct myco *node, const char *septum, struct myco_slice key,
    unsigned flags, unsigned timeout_ms, myco_result_cb cb, void *data);

/* ── The host's own functions, callable from Lua and pulse ──────────────────────────────────── */

/* Arguments and result are MessagePack: an array of arguments in, one value out (append to `result`
 * with myco_reply_set). Runs on the loop thread. Returns 0 or an error code. */
struct myco_reply;
typedef int (*myco_function_cb)(struct myco_slice arguments, struct myco_reply *reply, void *data);
MYCO_API int myco_expose(struct myco *node, const char *name, myco_function_cb cb, void *data);
MYCO_API int myco_reply_set(struct myco_reply *reply, struct myco_slice msgpack); /* copies */
/* Calls one. Loop thread only. *value is given. */
MYCO_API int myco_call(struct myco *node, const char *name, struct myco_slice arguments,
    struct myco_value *value, struct myco_err *err);

/* Names of all that are exposed, newest first. Loop thread only. */
MYCO_API void myco_functions(
    struct myco *node, void (*cb)(const char *name, void *data), void *data);

#ifdef __cplusplus
}
#endif
#endif
