/* Redis' commands on a septum: what the module `redis` serves its clients by. */
#ifndef MYCORRIZAL_REDIS_H
#define MYCORRIZAL_REDIS_H

#include <mycorrizal.h>

#ifdef __cplusplus
extern "C" {
#endif

#define MYCO_REDIS_VERSION_3 1u /* replies as of RESP3; else RESP2 */
#define MYCO_REDIS_READS     2u /* none of the commands writes: what is committed answers them */
#define MYCO_REDIS_ATOMIC    4u /* all or none, and nothing comes between: as MULTI … EXEC */
#define MYCO_REDIS_MUTE      8u /* PUBLISH is refused, also within scripts */
/* Not from a callback of the node's, and no more runs come in this turn of the loop: what needs
 * neither a disk nor another node is committed, and answered, in the call. */
#define MYCO_REDIS_PROMPT 16u
/* A reply above 12 MiB is not refused: result->value is then "@ID\r\n", with a decimal id. */
#define MYCO_REDIS_PIECES 32u
/* With MYCO_REDIS_READS: `commands` is such an id and an offset, as two little-endian 64-bit numbers.
 * result->value is the next piece, and result->count is 0 if it is the last. Fetch them in order. */
#define MYCO_REDIS_FETCH 64u
/* The number (0 to 254) by which the client knows this database, for the DB option of COPY. */
#define MYCO_REDIS_DATABASE(number) (((number) + 1u) << 8)

/* Runs commands (borrowed), one after the other as Redis' clients send them, at the primary of a
 * septum with hyphae=1. result->value: their replies, likewise; result->count: how many bytes of
 * commands they answer. The others did not happen, and are to be asked for again.
 *
 * What a command refuses is in its reply, and the status 0. EUNAVAILABLE: there was no primary in
 * timeout_ms (0: the node's default), and nothing happened; EUNKNOWN: all of it may have happened,
 * or some; EINVAL: the septum has several hyphae, or these are no commands; ENOTFOUND. On the loop's
 * thread (else EBUSY): cb may be called before this returns. */
MYCO_API int myco_redis(struct myco_septum *septum, struct myco_slice commands, unsigned flags,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* What GET says of keys, at once, where this node is the primary; on the loop's thread. Each value is
 * lent until the next call on this node, or the end of the callback; its data is NULL: absent. Returns
 * for how many of the first ones it knows: the others are for myco_redis(). */
MYCO_API size_t myco_redis_peek(struct myco_septum *septum, const struct myco_slice *keys,
    size_t count, struct myco_slice *values);

/* Where a septum with hyphae=1 lies, as far as this node knows. */
struct myco_redis_place {
    uint64_t primary;  /* the id of its node; 0: there is none that can be asked */
    unsigned replicas; /* that have each write before it is acknowledged */
};
/* On the loop's thread; elsewhere, and of a septum that is gone, all is 0. */
MYCO_API struct myco_redis_place myco_redis_place(struct myco_septum *septum);

#ifdef __cplusplus
}
#endif
#endif
