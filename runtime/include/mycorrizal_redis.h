/* Running Redis commands on a septum. The `redis` module uses these functions to serve its clients.
 * Include this header separately. */
#ifndef MYCORRIZAL_REDIS_H
#define MYCORRIZAL_REDIS_H

#include <mycorrizal.h>

#ifdef __cplusplus
extern "C" {
#endif

/* ── Redis commands ──────────────────────────────────────────────────────────────────────────── */

/* Flag for myco_redis(): encode replies as RESP3 instead of RESP2. */
#define MYCO_REDIS_VERSION_3 1u

/* Flag for myco_redis(): none of the commands writes, so they are answered from committed data. */
#define MYCO_REDIS_READS 2u

/* Flag for myco_redis(): run the commands as one transaction, like MULTI and EXEC. */
#define MYCO_REDIS_ATOMIC 4u

/* Flag for myco_redis(): reject PUBLISH, also inside scripts. */
#define MYCO_REDIS_MUTE 8u

/* Flag for myco_redis(): commit and answer during the call if neither a disk nor another node is
 * needed. Set it only outside the node's callbacks, and only if no more calls follow in this
 * event-loop iteration. */
#define MYCO_REDIS_PROMPT 16u

/* Flag for myco_redis(): do not reject a reply above 12 MiB. `result->value` is then `@ID\r\n`,
 * with a decimal ID for MYCO_REDIS_FETCH. */
#define MYCO_REDIS_PIECES 32u

/* Flag for myco_redis(), together with MYCO_REDIS_READS: fetch the next piece of a large reply.
 * `commands` contains the reply's ID and an offset, as two little-endian 64-bit numbers.
 * `result->value` is the piece, and `result->count` is 0 for the last one. Fetch the pieces in
 * order. */
#define MYCO_REDIS_FETCH 64u

/* Flag for myco_redis(): the number (0 to 254) by which the client knows this database, for the DB
 * option of COPY. */
#define MYCO_REDIS_DATABASE(number) (((number) + 1u) << 8)

/* Runs RESP-encoded Redis commands in order on the primary of a septum with hyphae=1.
 * `result->value` contains the RESP replies. `result->count` is the number of bytes of `commands`
 * that were answered. The remaining commands did not run, so submit them again. A `timeout_ms` of 0
 * uses the node's default.
 *
 * An error of a single command appears in its reply, and the status is 0. The status is
 * MYCO_EUNAVAILABLE if there was no primary in time, and nothing ran. After MYCO_EUNKNOWN, some or
 * all commands may have run. It is MYCO_EINVAL if the septum has several shards or `commands` is
 * malformed, and MYCO_ENOTFOUND if the septum does not exist.
 *
 * Call it only on the event-loop thread. Elsewhere, it fails with MYCO_EBUSY. `cb` may run before
 * this function returns. */
MYCO_API int myco_redis(struct myco_septum *septum, struct myco_slice commands, unsigned flags,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Reads keys like GET, immediately, if this node is the primary. Returns the number of leading keys
 * that it could answer. Use myco_redis() for the rest. `values[i].data` is NULL if the key does not
 * exist. The values are valid until the next call on this node, or until the current callback
 * returns. Call it only on the event-loop thread. */
MYCO_API size_t myco_redis_peek(struct myco_septum *septum, const struct myco_slice *keys,
    size_t count, struct myco_slice *values);

/* The location of a septum with hyphae=1, as far as this node knows. */
struct myco_redis_place {
    uint64_t primary;  /* ID of the primary's node, or 0 if no primary is reachable. */
    unsigned replicas; /* Number of replicas that receive each write before it is acknowledged. */
};

/* Returns the location of a septum with hyphae=1. Call it on the event-loop thread. On other
 * threads, and for a deleted septum, all members are 0. */
MYCO_API struct myco_redis_place myco_redis_place(struct myco_septum *septum);

#ifdef __cplusplus
}
#endif

#endif
