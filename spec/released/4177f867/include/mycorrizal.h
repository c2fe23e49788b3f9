/* Mycorrizal is an embeddable clustering library. It provides a key-value store, messaging and
 * leader election inside your process. This header includes the whole API, except for
 * mycorrizal_uv.h, mycorrizal_lua.h, mycorrizal_redis.h and mycorrizal_relay.h.
 *
 * The following rules apply to every function, unless its description states otherwise.
 *
 * - Threads: The API is thread-safe. Callbacks run on the node's event-loop thread and must not
 *   block. If you call a blocking function on the event-loop thread, it fails with MYCO_EBUSY.
 *   To run the callbacks on your own thread instead, use myco_callback_queue_open().
 * - Operations: Every operation that waits for the cluster has a blocking form `myco_x` and an
 *   asynchronous form `myco_x_async`. The blocking form stores its results through pointers, and
 *   the asynchronous form passes them to a callback. Functions that wait only for the node's
 *   thread, such as myco_subscribe(), also have both forms, and both work on that thread. An
 *   asynchronous form never waits, not even for the node's thread.
 * - Asynchronous calls: If a function with the suffix `_async` returns 0, its callback runs exactly
 *   once, and never from inside the call. If the function returns an error, the callback does not
 *   run. The `data` pointer is passed to the callback unchanged. If you call from another thread,
 *   the callback may start before the call has returned on your thread.
 * - Handles: A function that creates a handle, such as a subscription, stores the handle in your
 *   variable before any callback runs. A callback can therefore safely read the handle from your
 *   variable. After a septum or stream is deleted, calls with its handle fail with MYCO_ECLOSED,
 *   even if a new septum or stream is created with the same name.
 * - NULL: The callback of an asynchronous call may be NULL, in which case the result is discarded.
 *   You must not pass NULL for a name, or for a callback that receives messages, events or pages.
 *   If a required name or callback is NULL, the call fails with MYCO_EINVAL. Handles and pointers
 *   to results must not be NULL, unless the description says so.
 * - Errors: A function returns 0 on success, or a negative error code. A `struct myco_err` holds
 *   the code and a message. Every blocking form takes a pointer to one as its last argument, which
 *   may be NULL. After a function without that argument has failed, myco_last_error() returns the
 *   struct. The callback of an asynchronous call receives the code and the message.
 * - Ownership: The library uses your arguments only during the call, and does not take ownership of
 *   them. If the library needs an argument after the call returns, it makes a copy. Pointers that
 *   are passed to a callback are valid until the callback returns.
 * - pthread_cancel(): Only myco_wait_ready() and myco_worker_next() are cancellation points. Every
 *   other call finishes before the cancellation takes effect. On macOS, only myco_wait_ready() is.
 * - Callbacks must return: do not leave one by longjmp(), an exception or pthread_exit().
 * - fork(): A node runs only in the process that opened it. In a child process, every call on the
 *   node fails with MYCO_EFORKED, and myco_close() does nothing. The child may open its own node.
 * - C++: Some names, such as myco_septum and myco_lock, denote both a struct and a function. As
 *   with `stat` in POSIX, the bare name refers to the function, so you must write `struct` before
 *   it to refer to the type, as in `struct myco_septum`.
 *
 * A septum (plural: septa) is a key-value bucket. A hypha (plural: hyphae) is one shard of a
 * septum. Each shard has a primary, which serves it, and may have replicas on other nodes. */
#ifndef MYCORRIZAL_H
#define MYCORRIZAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#if defined(__cplusplus) && defined(__GNUC__) /* Some functions have the name of a struct. */
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wshadow"
#endif

#ifdef __cplusplus
extern "C" {
#endif

/* ── Version and common macros ───────────────────────────────────────────────────────────────── */

/* Marks a function that the shared library exports. On Windows, define MYCO_STATIC if you link the
 * static library. MYCO_BUILD is defined only while Mycorrizal itself is compiled. */
#if !defined(_WIN32)
#define MYCO_API __attribute__((visibility("default")))
#elif defined(MYCO_BUILD)
#define MYCO_API __declspec(dllexport)
#elif defined(MYCO_STATIC)
#define MYCO_API
#else
#define MYCO_API __declspec(dllimport)
#endif

/* Initialiser for a struct whose first field is `size`. The macro sets `size` and zeroes all other
 * fields. Because the struct records its own size, a compiled program keeps working if a newer
 * library adds fields to the struct. In C++, the macro expands to a lambda, because designated
 * initialisers require C++20. */
#ifdef __cplusplus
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

/* Major version of this header. */
#define MYCO_VERSION_MAJOR 0

/* Minor version of this header. */
#define MYCO_VERSION_MINOR 4

/* Patch version of this header. */
#define MYCO_VERSION_PATCH 0

/* Returns the version of the library, as "MAJOR.MINOR.PATCH". The string is static. */
MYCO_API const char *myco_version(void);

/* ── Errors ──────────────────────────────────────────────────────────────────────────────────── */

/* Lists all error codes as `X(name, number, text)`. The code is the negated number. In the
 * following list, the first sentence of each entry gives the meaning of the code, and the rest
 * gives the remedy.
 *
 * - MYCO_EINVAL: An argument is invalid. Correct the argument that the error message names.
 * - MYCO_ENOMEM: The node is out of memory, or is near its memory limit. Delete data, or raise the
 *   limit. See docs/memory.md.
 * - MYCO_ETIMEDOUT: The operation timed out and had no effect. Retry later.
 * - MYCO_ENOTFOUND: The object does not exist. Check the name, or create the object.
 * - MYCO_EEXISTS: The object already exists. Use the existing object, or choose another name.
 * - MYCO_ECONFLICT: A condition of the operation, such as `if_version`, did not hold, usually
 *   because of a concurrent write. Read the value again before you retry.
 * - MYCO_ETOOBIG: A key, value, message or batch is too large. Send less data in each call. See
 *   docs/limits.md.
 * - MYCO_EFULL: A queue is full (backpressure). Retry after a short delay.
 * - MYCO_EUNAVAILABLE: The cluster cannot serve the operation now, and the operation had no effect.
 *   Retry later.
 * - MYCO_EUNKNOWN: The operation may or may not have taken effect, usually because its timeout
 *   ended first. For a write, the same node's next successful read of the key shows the final
 *   outcome. See docs/guarantees.md.
 * - MYCO_ENOTLEADER: This node is not the leader, so it cannot handle the request. Send the request
 *   to the node that the error message names.
 * - MYCO_EFENCED: The fencing token is stale, because the caller has lost its lock or leadership.
 *   Stop the work that required the lock or leadership.
 * - MYCO_ECLOSED: The node or handle has been closed, or the node has stopped after a failure. Open
 *   a new node or handle.
 * - MYCO_ECANCELED: The operation was cancelled. No action is needed.
 * - MYCO_EIO: A disk or network operation failed. See the error message and the node's log.
 * - MYCO_ENOSPC: A septum (bucket), stream or disk is full. Delete data, or raise its size limit.
 * - MYCO_ECORRUPT: Stored data is corrupt. Recover the data from another node or from a backup. See
 *   docs/backup.md.
 * - MYCO_EPROTO: Another node or server sent an invalid message, or a value is malformed. Check
 *   that the address and port belong to the expected service.
 * - MYCO_EVERSION: A node runs a software version that is too old for the operation, or stored data
 *   has an unsupported format version. Upgrade all nodes to the same version. See
 *   docs/upgrading.md.
 * - MYCO_EADDRINUSE: The address is already in use. Choose another port.
 * - MYCO_EDENIED: Authentication failed, or the user lacks a permission. Check the credential and
 *   the user's roles. See docs/security.md.
 * - MYCO_EPOLICY: A policy failed or rejected the operation. Fix the policy that the error names.
 * - MYCO_ELUA: Lua code raised an error. Correct the line of Lua code that the error message names.
 * - MYCO_ENORESPONDERS: A request was sent on a subject that has no subscribers. Check the subject,
 *   and start a subscriber that replies to it.
 * - MYCO_EWRONGCLUSTER: The other node or the stored data belongs to a different cluster. Check the
 *   addresses and the `cluster` option.
 * - MYCO_EBUSY: The resource is in use, or a blocking C function was called on the event-loop
 *   thread. If the resource is in use, retry later. In a C callback, use the asynchronous form of
 *   the function.
 * - MYCO_ENOTSUP: The operation is not supported for this object or configuration. Read the error
 *   message for the reason.
 * - MYCO_ENOTCONN: There is no connection to the other node or server. Check that it is running and
 *   reachable.
 * - MYCO_ERANGE: A number is out of range, such as a counter that exceeds 64 bits. Use a smaller
 *   value.
 * - MYCO_ECOMPACTED: The requested changes are too old, and are no longer retained. Read the
 *   current data again, and continue from there.
 * - MYCO_EFORKED: After fork(), the child process used a node that its parent had opened. Open a
 *   new node in the child process.
 * - MYCO_EMFILE: The process has too few free file descriptors to open a node. Raise the limit, for
 *   example with `ulimit -n` or systemd's LimitNOFILE. */
#define MYCO_ERRORS(X)                                                                             \
    X(EINVAL, 1, "invalid argument")                                                               \
    X(ENOMEM, 2, "out of memory")                                                                  \
    X(ETIMEDOUT, 3, "timed out")                                                                   \
    X(ENOTFOUND, 4, "not found")                                                                   \
    X(EEXISTS, 5, "already exists")                                                                \
    X(ECONFLICT, 6, "version does not match")                                                      \
    X(ETOOBIG, 7, "too large")                                                                     \
    X(EFULL, 8, "queue is full, try again")                                                        \
    X(EUNAVAILABLE, 9, "temporarily unavailable")                                                  \
    X(EUNKNOWN, 10, "outcome unknown: the operation may have taken effect")                        \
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
    X(EPOLICY, 22, "rejected by a policy")                                                         \
    X(ELUA, 23, "Lua error")                                                                       \
    X(ENORESPONDERS, 24, "no responders for this subject")                                         \
    X(EWRONGCLUSTER, 25, "belongs to another cluster")                                             \
    X(EBUSY, 26, "busy")                                                                           \
    X(ENOTSUP, 27, "not supported")                                                                \
    X(ENOTCONN, 28, "not connected")                                                               \
    X(ERANGE, 29, "out of range")                                                                  \
    X(ECOMPACTED, 30, "compacted: the requested history is no longer retained")                    \
    X(EFORKED, 31, "the node runs in the process that opened it, not in this forked child")        \
    X(EMFILE, 32, "too many open files: raise the limit on file descriptors (ulimit -n)")

/* Return codes. Besides MYCO_OK, there is one negative constant for each entry of MYCO_ERRORS, such
 * as MYCO_EINVAL. */
enum myco_error {
    MYCO_OK = 0, /* The call succeeded. */
#define X(name, number, text) MYCO_##name = -(number),
    MYCO_ERRORS(X)
#undef X
};

/* Returns a short description of an error code, such as "timed out". For an unknown code, it
 * returns "unknown error". The string is static. */
MYCO_API const char *myco_strerror(int code);

/* Returns the name of an error code without its prefix, such as "ETIMEDOUT". For an unknown code,
 * it returns "UNKNOWN". The string is static. */
MYCO_API const char *myco_errname(int code);

/* Receives the details of a failure. The caller allocates this struct. */
struct myco_err {
    int code;          /* The negative error code. */
    char message[252]; /* The error message, terminated by NUL. */
};

/* Returns the details of the failure that a function without a `struct myco_err` parameter has
 * just reported on this thread. Pass that function's return value as `code`. If no detailed
 * message exists, the message is that of myco_strerror(). The result is never NULL, and is valid
 * until this thread's next call into the library.
 *
 *     if ((rc = myco_get_async(carts, key, 0, on_get, NULL))) myco_perror(myco_last_error(rc));
 */
MYCO_API const struct myco_err *myco_last_error(int code);

/* Prints "mycorrizal: message (CODE)" to standard error, and returns 1. To exit after an error,
 * write `return myco_perror(&err);` in main(). */
MYCO_API int myco_perror(const struct myco_err *err);

/* ── Byte strings, values and results ────────────────────────────────────────────────────────── */

/* A reference to a byte string. The slice does not own the bytes. The bytes need not end with
 * NUL. */
struct myco_slice {
    const void *data; /* The first byte. */
    size_t size;      /* The length in bytes. */
};

/* Returns a slice that refers to `size` bytes at `data`. The bytes are not copied. */
static inline struct myco_slice myco_bytes(const void *data, size_t size)
{
    struct myco_slice slice = {data, size};
    return slice;
}

/* Returns a slice that refers to a C string without its terminating NUL. The string is not copied.
 * If `text` is NULL, the slice is empty. */
static inline struct myco_slice myco_str(const char *text)
{
    return myco_bytes(text, text ? strlen(text) : 0);
}

/* A returned value that the caller owns. Release it exactly once with myco_value_release(). */
struct myco_value {
    /* A pointer to the first byte of the value. */
    const void *data;
    /* The length in bytes. */
    size_t size;
    /* The version of the key. Versions increase with every write to the same shard. */
    uint64_t version;
    /* The remaining TTL in milliseconds, or 0 if the key does not expire. */
    uint64_t expires_in_ms;
    /* Private to the library. */
    void *owner;
};

/* Frees the bytes of a value, and zeroes the struct. It does nothing if `value` is NULL or zeroed.
 * May be called from any thread. */
MYCO_API void myco_value_release(struct myco_value *value);

/* The result of an asynchronous call. The struct and everything that it points to are valid until
 * the callback returns. Each asynchronous function documents which fields of this struct it sets.
 *
 * If the status is MYCO_ETIMEDOUT or MYCO_EUNAVAILABLE, the operation had no effect. If the status
 * is MYCO_EUNKNOWN, the operation may have taken effect. */
struct myco_result {
    /* 0 on success, or a negative error code. */
    int status;
    /* The error message, or "" on success. */
    const char *message;
    /* The returned value or document. */
    struct myco_slice value;
    /* The version of the key. If `status` is MYCO_EFENCED, this field instead holds the current
     * epoch of the lock or election, which is newer than the caller's fencing token. */
    uint64_t version;
    /* The remaining TTL in milliseconds, or 0 if the key does not expire. */
    uint64_t expires_in_ms;
    /* A number that depends on the operation, such as a count of keys or the value of a counter. */
    uint64_t count;
};

/* Receives the result of an asynchronous call on the event-loop thread. `result` is valid until the
 * callback returns. */
typedef void (*myco_result_cb)(const struct myco_result *result, void *data);

/* ── Memory allocation ───────────────────────────────────────────────────────────────────────── */

/* Functions that replace the C library's allocator. They must be thread-safe. */
struct myco_allocator {
    /* Returns `size` bytes, or NULL if memory is exhausted. `alignment` is 16 or 64. The library
     * may request a `size` that is not a multiple of `alignment`. */
    void *(*allocate)(size_t alignment, size_t size, void *data);
    /* Resizes a block with alignment 16. On failure, returns NULL and leaves it unchanged. */
    void *(*resize)(void *memory, size_t size, void *data);
    /* Frees a block. `memory` is never NULL. */
    void (*release)(void *memory, void *data);
    /* User data that is passed to `allocate`, `resize` and `release`. */
    void *data;
};

/* Replaces the library's allocator for the whole process. Call it before any other function. The
 * struct is copied. The library's Lua states use this allocator too. libuv, OpenSSL and other
 * dependencies do not use this allocator, and have their own allocator hooks.
 *
 * One rule applies when memory is exhausted, with any allocator. If the library cannot allocate
 * more than 4 KiB for a value, a message or a job, or for a list or file of them, only the
 * operation fails: with MYCO_ENOMEM, with a timeout, or with MYCO_EUNKNOWN if a write may have
 * taken effect. Background work is retried. Any other failed allocation, such as one for an index
 * or for the cluster's metadata, may abort the process, with a message on standard error. Like a
 * crash, an abort never damages stored data. To reject writes before memory is exhausted, set the
 * option `memory_max`.
 *
 * Fails with MYCO_EINVAL if any of the three function pointers is NULL, and with MYCO_EBUSY if the
 * library has already allocated memory. */
MYCO_API int myco_set_allocator(const struct myco_allocator *allocator);

/* ── Nodes ───────────────────────────────────────────────────────────────────────────────────── */

/* An opaque handle for a node. Create it with myco_open(), and free it with myco_close(). */
struct myco;

/* Receives one log line. `level` is 0 (trace), 1 (debug), 2 (info), 3 (warn) or 4 (error). `fields`
 * contains space-separated key=value pairs, or is "". The strings are valid until the callback
 * returns. Unlike other callbacks, the log callback may run on any thread. */
typedef void (*myco_log_cb)(
    int level, const char *subsystem, const char *message, const char *fields, void *data);

/* The options of a node. Initialise the struct with MYCO_OPTIONS_INIT. An option that is NULL or 0
 * takes its default value. However, a `log_level` of 0 selects the level "trace", not the
 * default. */
struct myco_options {
    /* Size of this struct, set by the initialiser. */
    size_t size;
    /* Name of the node, unique in the cluster. (default: the host name) */
    const char *name;
    /* Name of the cluster. Nodes of other clusters are rejected. (default: "default") */
    const char *cluster;
    /* TCP and UDP address on which this node listens for other nodes. Port 0 selects a free port.
     * (default: "127.0.0.1:0") */
    const char *listen;
    /* Address or DNS name that other nodes connect to, if it differs from `listen`. */
    const char *advertise;
    /* TCP address at which the `pulse` command-line client can connect. (default: `pulse` can
     * connect only through the Unix socket in the data directory) */
    const char *admin;
    /* Where to find the other nodes of the cluster, as a comma-separated list of discovery sources:
     * `HOST:PORT`, `dns:NAME`, `srv:NAME`, `multicast:GROUP:PORT`, `consul:URL`, `store:` or
     * `policy:FILE.lua`. The list may include this node's own address. */
    const char *join;
    /* Directory in which the node stores its data. (default: "NAME.myco") */
    const char *data;
    /* Object store for backups, as `file:DIR` or `s3://…`. (default: none) */
    const char *store;
    /* Labels that describe this node to policies, such as "zone=a,rack=7". */
    const char *labels;
    /* Directory with ca.pem, node.pem and node.key, for mutual TLS between peers. If the directory
     * contains gossip.key, that file is the default for the option `key`. (default: no TLS, and
     * only loopback addresses are allowed) */
    const char *tls;
    /* Directory whose files override the library's built-in Lua files. (default: none) */
    const char *lua_path;
    /* Number of new nodes that must find each other before they bootstrap a cluster. If neither
     * `expect` nor `join` is set, the node bootstraps a cluster alone. If `join` is set and
     * `expect` is not, the node only joins an existing cluster, and never bootstraps one. */
    unsigned expect;
    /* Default timeout of every call, in milliseconds. (default: 5,000, more on slow hardware) */
    unsigned timeout_ms;
    /* Minimum duration of a lease in milliseconds. A lease is a node's time-limited permission to
     * act as a leader or primary. This option takes effect only when a new cluster is created. To
     * change it later, use myco_set_lease_async(). (default: 300) */
    unsigned lease_ms;
    /* Maximum size of a value in bytes. (default: 8 MiB) */
    unsigned value_size_max;
    /* Minimum log level: 0 trace, 1 debug, 2 info, 3 warn, 4 error, 5 off. MYCO_OPTIONS_INIT sets
     * the level to 2 (info). */
    int log_level;
    /* Callback that receives each log line. (default: no logging) */
    myco_log_cb log;
    /* User data that is passed to the `log` callback. */
    void *log_data;
    /* Lua source code that declares septa, policies and modules. (default: none) */
    const char *config;
    /* Set this to 1 to run the node without its own Lua state. The `pulse` client cannot connect to
     * it, and it uses C implementations of the default policies. Custom policies still apply. */
    unsigned no_lua;
    /* Number of cluster events that the node retains for myco_watch_events(). (default: 4,096) */
    unsigned events_max;
    /* File of keys for gossip (membership) messages. The first key is used for encryption.
     * (default: gossip.key in the `tls` directory; without it, gossip is not encrypted) */
    const char *key;
    /* File of the keys that encrypt objects in the object store, or `env:NAME` to read the keys
     * from the environment variable NAME. (default: no encryption) */
    const char *store_key;
    /* Set this to 1 to allow listening without TLS on an address that other machines can reach. */
    unsigned insecure_network;
    /* If this is 1, myco_open() fails when the data directory is corrupt. By default, the node
     * renames a corrupt directory to DATA.damaged-TIME and joins again as a new member. If the node
     * cannot rejoin as a new member, it fails with MYCO_ECORRUPT. */
    unsigned no_rejoin;
    /* Time in microseconds that a blocking call busy-polls for its result before it sleeps. If
     * recent calls have taken much longer than `spin_us`, new calls skip the polling and sleep
     * immediately. Polling lowers latency if the machine has more cores than busy threads. 50 is a
     * typical value. (default: no polling) */
    unsigned spin_us;
    /* Streams reject new messages when the data directory's disk has fewer free bytes than this.
     * The reserved space lets the node still record acknowledgements, consumer positions and shard
     * snapshots. On a completely full disk, the node could not record these, and so could not
     * delete messages to free space. A value of 1 disables the reserve. (default: 64 MiB) */
    uint64_t disk_reserve;
    /* CPU time limit of one Redis script, in milliseconds. (default: 5,000) */
    unsigned script_ms;
    /* Memory limit of all Redis scripts on this node, in bytes. (default: 128 MiB) */
    unsigned script_size_max;
    /* Set this to 1 to disable idle mode for the cluster. In idle mode, nodes that have no work
     * stop renewing their leases, which saves CPU time. The drawback of idle mode is that the first
     * operation after an idle period waits a few round trips while the node obtains a new lease. */
    unsigned no_nap;
    /* Memory limit of the whole process, in bytes. Near the limit, caches evict entries, and writes
     * to anything other than a cache fail with MYCO_ENOMEM. (default: no limit) */
    uint64_t memory_max;
    /* Whether peers must use TLS: "require", "prefer" or "accept". With "prefer" or "accept", the
     * node also admits peers that do not use TLS. Use "accept" and "prefer" while you enable TLS in
     * a running cluster. (default: "require") */
    const char *tls_mode;
    /* Set this to 1 to allow subjects of up to MYCO_LONG_SUBJECT_SIZE_MAX bytes. Otherwise,
     * subscribers miss messages with long subjects, and stream readers get a truncated subject. */
    unsigned long_subjects;
    /* Maximum time in milliseconds for which a closing node uploads to the object store. The node
     * stops earlier if the uploads finish or stall. See myco_close_status(). (default: 50,000) */
    uint64_t shutdown_upload_ms;
    /* Set this to 1 to start a client node, which has the whole API, but stores no data, has no
     * vote and creates no file. Use it in pre-forked workers and short-lived programs. Its ID is
     * new at each start, and its name need not be unique. The options `data`, `expect`, `admin` and
     * `config` must not be set. */
    unsigned client;
    /* How long an upgraded cluster holds back new features, so that the upgrade can be undone: a
     * duration, "0s" for no hold, or "manual". Use the same value on all nodes. See
     * myco_activate_features_async(). (default: "24h") */
    const char *feature_hold;
    /* Set this to 1 on platforms where no instance keeps its name or directory. The cluster then
     * restores itself from `store` after any crash, and serves only while it can renew its lease on
     * the store. All members must use this mode. The option `expect` is ignored. */
    unsigned diskless;
    /* In diskless mode, the period of the cluster's lease on the object store, in milliseconds. A
     * longer outage of the store stops the service, and a restore begins this long after a crash.
     * The range is 2 s to 1 hour. (default: 10,000) */
    unsigned store_lease_ms;
    /* How long the Lua code of a script, module or handler may block the event loop before it is
     * aborted, in milliseconds. Values below 400 count as 400. (default: 10,000) */
    unsigned lua_ms;
};

/* Initialiser for `struct myco_options`. It sets `size`, and gives every option its default. */
#define MYCO_OPTIONS_INIT                                                                          \
    {                                                                                              \
        sizeof(struct myco_options), NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL,   \
            NULL, 0, 0, 0, 0, 2, NULL, NULL, NULL, 0, 0, NULL, NULL, 0, 0, 0, 0, 0, 0, 0, 0, NULL, \
            0, 0, 0, NULL, 0, 0, 0                                                                 \
    }

/* Starts a node on its own event-loop thread. Returns when the node is listening on its addresses
 * and has loaded its data directory. To wait until the node has also joined its cluster, call
 * myco_wait_ready(). All strings in `options` are copied. On success, the caller must close `*node`
 * with myco_close().
 *
 * Errors include MYCO_EINVAL for an invalid option, MYCO_EADDRINUSE for an address that is in use,
 * MYCO_ECORRUPT for a corrupt data directory, and MYCO_EMFILE if the process has too few free file
 * descriptors. Unless `no_lua` is set, the call fails with MYCO_ENOTSUP if your program exports the
 * symbols of a different Lua version than the library uses. If standard input, output or error is
 * closed, the call opens /dev/null in its place. */
MYCO_API int myco_open(
    struct myco **node, const struct myco_options *options, struct myco_err *err);

/* Waits until the node is ready. A node is ready when it has joined the cluster, it can serve
 * requests, and all replicas of all shards are in sync. Once this node is ready, you can safely
 * stop another node. In a rolling upgrade, wait for each restarted node with this function. If you
 * wait for each node before you restart the next one, a rolling upgrade loses no data, provided
 * that each septum has at least one replica besides its primary.
 *
 * A `timeout_ms` of 0 waits without a limit. If the call fails with MYCO_ETIMEDOUT, the error
 * message states why the node is not ready. This function blocks. If you call it on the event-loop
 * thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_wait_ready(struct myco *node, unsigned timeout_ms, struct myco_err *err);

/* Asynchronous form of myco_wait_ready(). Use it, for example, if the node runs on your own event
 * loop. May be called from any thread. The callback runs once on the event-loop thread, unless the
 * call itself returns an error. */
MYCO_API int myco_wait_ready_async(
    struct myco *node, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Returns true once the node has become ready after myco_open(). The result stays true even if
 * other nodes fail later, unless this node stops for good or, in diskless mode, must rejoin. May
 * be called from any thread. */
MYCO_API bool myco_ready(const struct myco *node);

/* Describes why a node has stopped for good, or why a module failed. The struct and its strings are
 * valid until the callback returns. */
struct myco_failure {
    /* The name of the module, "configuration" if the node gave up on a declaration of the option
     * `config`, or NULL if the node itself has stopped. */
    const char *module;
    /* The negative error code of the cause, such as MYCO_EIO. */
    int code;
    /* The error message of the cause. */
    const char *message;
};

/* Receives a failure on the event-loop thread. The callback must not call myco_close(). */
typedef void (*myco_failure_cb)(const struct myco_failure *failure, void *data);

/* A registered callback for failures, from myco_watch_failures(). */
struct myco_failure_watch;

/* Calls `cb` when the node stops for good or one of its modules fails, and also for earlier failures
 * that still last. A node stops, for example, after an I/O error of its disk or after its removal
 * from the cluster. New operations on it then fail with MYCO_ECLOSED and a message that names the
 * cause, but myco_inspect() still works. Close such a node, remove the cause, and open it again. If
 * only a module fails, the node keeps running.
 *
 * If a failure occurs while the node has neither a watch nor a `log` callback, the library writes
 * one line to standard error. The watch ends with myco_unwatch_failures() or when the node closes.
 * May be called from any thread. */
MYCO_API int myco_watch_failures(struct myco *node, myco_failure_cb cb, void *data,
    struct myco_failure_watch **watch, struct myco_err *err);

/* Ends and frees a watch, and then calls `done`, which may be NULL. The watch's callback does not
 * run after this call has returned. The call does nothing if `watch` is NULL. May be called from
 * any thread. */
MYCO_API void myco_unwatch_failures(
    struct myco_failure_watch *watch, void (*done)(void *data), void *data);

/* Returns the error code with which `module` has failed or stopped, and stores its message in `err`.
 * If `module` is NULL, the call checks the node itself. Returns 0 if there is no such failure, or
 * if a failed module is running again. The call does not block. May be called from any thread. */
MYCO_API int myco_check_failure(struct myco *node, const char *module, struct myco_err *err);

/* Shuts a node down gracefully. The node hands its leader roles and shards over to other nodes,
 * flushes acknowledged writes, and calls the callback of each pending operation. The call then
 * frees the node and all its handles, such as septa, subscriptions and elections.
 *
 * If this node holds the only copy of some data, it first copies that data to another node. If the
 * copying makes no progress for 10 s, the node gives up and continues to shut down. A node with an
 * object store also uploads its last writes, for at most `shutdown_upload_ms`. To check whether the
 * data was copied and uploaded, call myco_close_status().
 *
 * Call this function once, and not from a callback. Once myco_close() has been called, only threads
 * that hold a reference from myco_ref() may use the node. The call does nothing if `node` is
 * NULL. */
MYCO_API void myco_close(struct myco *node);

/* Reports whether a closed node handed its data over to other nodes. To get this status, call
 * myco_ref(), myco_close(), this function and myco_unref(), in that order.
 *
 * Returns 0 if no durable data exists only on this node, if the whole cluster stopped and its
 * backup, if any, is complete, or if the node is still open. Returns MYCO_EUNAVAILABLE if no other
 * node could take over this node's data, or if the object store lacks writes that no running node
 * holds. After MYCO_EUNAVAILABLE, preserve the data directory, which holds the only copy of some
 * data, and open the node again. May be called from any thread. */
MYCO_API int myco_close_status(struct myco *node, struct myco_err *err);

/* Increments a node's reference count. Call it if one thread may still use the node while another
 * thread closes the node. After the node has closed, calls on the node fail with MYCO_ECLOSED. The
 * node's handles, and strings such as its name, remain valid until the last call of myco_unref().
 * May be called from any thread. */
MYCO_API void myco_ref(struct myco *node);

/* Releases a reference to a node. Call it once for each myco_ref(). It does nothing if `node` is
 * NULL. May be called from any thread. */
MYCO_API void myco_unref(struct myco *node);

/* Returns the name of the node. The string is valid until the node closes. */
MYCO_API const char *myco_name(const struct myco *node);

/* Returns the 64-bit ID by which the cluster knows the node. In diskless mode, it changes when the
 * node rejoins. */
MYCO_API uint64_t myco_id(const struct myco *node);

/* Returns the node's current time, in milliseconds since 1970. This is the system's time, unless a
 * test has advanced it with myco_test_advance(). May be called from any thread. */
MYCO_API uint64_t myco_time_ms(const struct myco *node);

/* Returns the address on which the node listens for peers, with the actual port, such as
 * "127.0.0.1:41234". The string is valid until the node closes. */
MYCO_API const char *myco_listen_address(const struct myco *node);

/* Returns the TCP address on which the node listens for the `pulse` client, or "" if the `admin`
 * option is not set. The string is valid until the node closes. */
MYCO_API const char *myco_admin_address(const struct myco *node);

/* Returns the absolute path of the data directory, or "" for a client node. The string is valid
 * until the node closes. */
MYCO_API const char *myco_data_directory(const struct myco *node);

/* Returns the path of the Unix socket for the `pulse` client. Returns "" for a client node, if Lua
 * is disabled, or if the path would be too long for a socket. The string is valid until the node
 * closes. */
MYCO_API const char *myco_socket_path(const struct myco *node);

/* Tells the node at which addresses to look for cluster members. Use it if your program does its
 * own service discovery. `addresses` is a comma-separated list of numeric `ADDRESS:PORT` pairs.
 * Each call replaces the list from the previous call. The node uses at most 64 addresses, including
 * those in the `join` option, and ignores the rest. If the `join` option has a discovery source
 * such as `dns:NAME`, the node calls this function itself each time it has queried that source.
 *
 * Fails with MYCO_EINVAL if an argument is invalid, and with MYCO_ECLOSED if the node is closed.
 * The call does not wait until the node has joined. May be called from any thread. */
MYCO_API int myco_join(struct myco *node, const char *addresses, struct myco_err *err);

/* Cancels the pending operations that were started with this `data` pointer. The function can
 * cancel messaging requests, including those of myco_gather_async(), and operations on septa,
 * streams, delayed messages, schedules and jobs. Locks and consumers are not affected: release them
 * through their handles.
 *
 * The callback of each cancelled operation still runs once, with MYCO_ECANCELED. A write that was
 * already sent may still take effect, so it reports MYCO_EUNKNOWN instead. If a cancelled batch
 * contains a write that was already sent, the reads in that batch report MYCO_ETIMEDOUT instead of
 * MYCO_ECANCELED.
 *
 * It is not an error if no operation matches. Fails with MYCO_EINVAL if `data` is NULL, and with
 * MYCO_ECLOSED if the node is closed. Does not block, and may be called from any thread or
 * callback. */
MYCO_API int myco_cancel(struct myco *node, const void *data);

#ifdef __cplusplus
}
#endif

/* The rest of the API. Each group of headers uses declarations from the groups above it. */
#include <mycorrizal_septa.h>

#include <mycorrizal_changes.h>
#include <mycorrizal_events.h>

#include <mycorrizal_access.h>
#include <mycorrizal_backing.h>
#include <mycorrizal_backup.h>
#include <mycorrizal_channels.h>
#include <mycorrizal_cluster.h>
#include <mycorrizal_elections.h>
#include <mycorrizal_inspect.h>
#include <mycorrizal_later.h>
#include <mycorrizal_locks.h>
#include <mycorrizal_services.h>
#include <mycorrizal_streams.h>
#include <mycorrizal_types.h>

#include <mycorrizal_consumers.h>
#include <mycorrizal_worker.h>

#include <mycorrizal_async.h>
#include <mycorrizal_callback_queue.h>
#include <mycorrizal_ffi.h>
#include <mycorrizal_module.h>

#ifndef MYCO_NO_COMPAT
#include <mycorrizal_compat.h>
#endif

#if defined(__cplusplus) && defined(__GNUC__)
#pragma GCC diagnostic pop
#endif

#endif
