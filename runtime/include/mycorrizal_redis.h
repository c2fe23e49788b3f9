/* Running Redis commands on a septum. The `redis` module uses these functions to serve its clients.
 * Include this header separately. */
#ifndef MYCORRIZAL_REDIS_H
#define MYCORRIZAL_REDIS_H

#include <mycorrizal.h>

#if defined(__cplusplus) && defined(__GNUC__) /* Some functions have the name of a struct. */
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wshadow"
#endif

#ifdef __cplusplus
extern "C" {
#endif

/* ── Redis commands ──────────────────────────────────────────────────────────────────────────── */

/* Flag for myco_redis(): encode replies as RESP3 instead of RESP2. */
#define MYCO_REDIS_VERSION_3 1u

/* Flag for myco_redis(): declares that all the commands are read-only. With this flag, the commands
 * see only data that has been committed. */
#define MYCO_REDIS_READS 2u

/* Flag for myco_redis(): run the commands as one transaction, like MULTI and EXEC. */
#define MYCO_REDIS_ATOMIC 4u

/* Flag for myco_redis(): reject PUBLISH, also inside scripts. */
#define MYCO_REDIS_NO_PUBLISH 8u

/* Flag for myco_redis(): reply before the call returns, if the commands can be committed without
 * waiting for a disk or another node. Do not set this flag in one of the node's callbacks, or if
 * you will call myco_redis() again in the same event-loop iteration. */
#define MYCO_REDIS_INLINE 16u

/* Flag for myco_redis(): allow replies that are larger than 12 MiB. For a reply that is larger than
 * 12 MiB, `result->value` is `@ID\r\n`, where ID is a decimal number. Use this ID with
 * MYCO_REDIS_FETCH to read the reply in pieces. */
#define MYCO_REDIS_CHUNKED 32u

/* Flag for myco_redis(), together with MYCO_REDIS_READS: fetch the next piece of a large reply.
 * `commands` contains the reply's ID and an offset, as two little-endian 64-bit numbers.
 * `result->value` is the piece, and `result->count` is 0 for the last piece. Fetch the pieces in
 * order. */
#define MYCO_REDIS_FETCH 64u

/* Flag for myco_redis(): reading a key does not count as an access for eviction and idle timeouts.
 * The TOUCH command still counts. */
#define MYCO_REDIS_NO_TOUCH 128u

/* Flag for myco_redis(): the database number (0 to 254) that the client uses for this septum. The
 * DB option of the COPY command needs this number. */
#define MYCO_REDIS_DATABASE(number) (((number) + 1u) << 8)

/* Flag for myco_redis(): reject PUBSUB, also inside scripts. */
#define MYCO_REDIS_NO_PUBSUB (1u << 17)

/* Flag for myco_redis(): run the commands only if the septum still has the name with which the
 * handle was opened. Otherwise, no command runs, and the status is MYCO_EFENCED. See
 * myco_redis_swap(). */
#define MYCO_REDIS_BY_NAME (1u << 29)

/* Runs RESP-encoded Redis commands in order on the primary of a single-shard septum (shards=1).
 * `result->value` contains the RESP replies. `result->count` is the number of bytes at the start of
 * `commands` that were processed. Commands after the first `result->count` bytes did not run, so
 * submit them again. If `timeout_ms` is 0, the node's default timeout applies.
 *
 * If a single command fails, its reply contains the error, and the status is still 0. If no primary
 * with the Redis engine was available before the timeout, no command ran, and the status is
 * MYCO_EUNAVAILABLE. If the status is MYCO_EUNKNOWN, some or all commands may have run. If the
 * septum has several shards or `commands` is malformed, the status is MYCO_EINVAL. If the septum
 * does not exist, the status is MYCO_ENOTFOUND.
 *
 * Call this function only on the event-loop thread. On any other thread, the call fails with
 * MYCO_EBUSY. With MYCO_REDIS_READS or MYCO_REDIS_INLINE, `cb` may receive a successful result
 * before this function returns. It never receives a failure before then. */
MYCO_API int myco_redis(struct myco_septum *septum, struct myco_slice commands, unsigned flags,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Atomically exchanges the names of two single-shard septa, for the Redis command SWAPDB. Open
 * handles keep referring to the same data. Fails with MYCO_EINVAL if the septa have different
 * options or a write-behind writer, and with MYCO_ENOTFOUND if one does not exist. If `timeout_ms`
 * is 0, the node's default timeout applies. Call this function only on the event-loop thread. On
 * any other thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_redis_swap(struct myco *node, const char *first, const char *second,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Returns true if this node knows that the septum no longer has the name with which the handle was
 * opened. To follow the name, open a new handle with myco_septum(). May be called from any
 * thread. */
MYCO_API bool myco_redis_swapped(const struct myco_septum *septum);

/* Reads keys like the GET command, without waiting. The function can read keys only if this node is
 * the septum's primary. Returns how many keys were read, counting from the start of `keys`. To read
 * any keys that this function did not read, use myco_redis(). `values[i].data` is NULL if the key
 * does not exist. The values are valid until the next call on this node, or until the current
 * callback returns. Call this function only on the event-loop thread. */
MYCO_API size_t myco_redis_peek(struct myco_septum *septum, const struct myco_slice *keys,
    size_t count, struct myco_slice *values);

/* This node's view of where a single-shard septum (shards=1) is stored. */
struct myco_redis_placement {
    uint64_t primary;  /* ID of the primary's node, or 0 if no primary is reachable. */
    unsigned replicas; /* Number of replicas that receive each write before it is acknowledged. */
};

/* Returns the primary and the replica count of a single-shard septum (shards=1). Call it on the
 * event-loop thread. If you call it on another thread, or if the septum was deleted, all fields of
 * the result are 0. */
MYCO_API struct myco_redis_placement myco_redis_placement(struct myco_septum *septum);

/* Returns how many Redis clients of all connected nodes would receive a PUBLISH on `channel`, or an
 * SPUBLISH if `is_shard` is true. Call it on the event-loop thread. On another thread, or on a node
 * without the Redis engine, it returns 0. */
MYCO_API size_t myco_redis_receivers(struct myco *node, struct myco_slice channel, bool is_shard);

/* Runs the Redis command PUBSUB for all connected nodes. `arguments` begins with the command's
 * name. The callback receives the RESP reply in `result->value` before this function returns,
 * unless the function returns an error. Fails with MYCO_EINVAL if there is no subcommand, and with
 * MYCO_EUNAVAILABLE if this node lacks the Redis engine. Call this function only on the event-loop
 * thread. On any other thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_redis_pubsub(struct myco *node, const struct myco_slice *arguments, size_t count,
    myco_result_cb cb, void *data);

/* Like myco_redis_pubsub(), but covers only the clients of this node, as in a Redis Cluster. */
MYCO_API int myco_redis_pubsub_local(struct myco *node, const struct myco_slice *arguments,
    size_t count, myco_result_cb cb, void *data);

#ifdef __cplusplus
}
#endif

#if defined(__cplusplus) && defined(__GNUC__)
#pragma GCC diagnostic pop
#endif

#endif
