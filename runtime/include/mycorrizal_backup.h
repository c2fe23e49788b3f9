/* Backups and recovery from data loss. A part of <mycorrizal.h>, which includes it. */
#include <mycorrizal.h> /* Includes this header at the right place. */

#ifndef MYCORRIZAL_BACKUP_H
#define MYCORRIZAL_BACKUP_H

#ifdef __cplusplus
extern "C" {
#endif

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
/* A shard is loaded from the object store if its backup is newer than every surviving copy. The
 * report then has from_store. If the store cannot be read, the report has store_error, and the call
 * fails with EUNAVAILABLE. This flag ignores the backup instead. It also applies to shards that are
 * still waiting to be loaded, which then start empty. */
#define MYCO_LOSS_WITHOUT_STORE 4u
MYCO_API int myco_accept_loss_async(struct myco *node, const char *septum, const uint32_t *hyphae,
    unsigned count, unsigned flags, const char *reason, unsigned timeout_ms, myco_result_cb cb,
    void *data);

/* Makes this node's object store the cluster's store. Any other cluster that writes to it is fenced,
 * and all data is uploaded again. Use it to take a store back, or to finish a move to another store.
 * The call succeeds when the claim is logged, before the uploads. Errors: EINVAL if the node has no
 * store, EWRONGCLUSTER if the store belongs to a cluster with another name, EBUSY while shards are
 * loaded from it, EVERSION if a member runs an older version. Any thread; calls back on the loop. */
MYCO_API int myco_store_claim_async(
    struct myco *node, unsigned timeout_ms, myco_result_cb cb, void *data);
/* Lets nodes join with any object store, or with none, until the next claim. Fails with EVERSION if
 * a member runs an older version. Any thread; calls back on the loop. */
MYCO_API int myco_store_release_async(
    struct myco *node, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Restores the durable septum `septum` from a backup in the node's store, under `name` (NULL: its
 * own name). `manifest` is the backup's key, as `mycorrizal backup verify --json` prints it. The
 * strings are borrowed. The call succeeds when the septum exists; operations on it wait until its
 * shards are loaded. Errors: ENOTFOUND if the backup lacks the septum, ENOTSUP for a cache or a
 * stream, EEXISTS if the name is in use. Any thread; calls back on the loop. */
#define MYCO_RESTORE_REPLACE 1u /* Deletes the septum that has the name now. */
MYCO_API int myco_restore_septum_async(struct myco *node, const char *manifest, const char *septum,
    const char *name, unsigned flags, unsigned timeout_ms, myco_result_cb cb, void *data);

/* For myco_backup_async(): uploads all data again, and gives all objects the current store key. */
#define MYCO_BACKUP_FULL 1u
/* For myco_backup_async(): only runs this node's background check of the object store now. */
#define MYCO_BACKUP_CHECK 2u
/* Like MYCO_BACKUP_CHECK, but all nodes read every object of the newest backup. */
#define MYCO_BACKUP_VERIFY 3u

/* Backs up now, outside the schedule. It succeeds once the object store holds every write to a
 * durable septum that was acknowledged before the call, and a check has found the objects. The
 * result's value is MessagePack: {time_ms, hyphae, objects, bytes, reencrypted, unreadable}.
 * `flags` is 0 or one of the values above. The checks return no value: the topic "backup" of
 * myco_inspect() has their findings. A `timeout_ms` of 0 waits as long as there is progress.
 * ENOTSUP: the node has no store. EVERSION: a member runs an older release. EIO: the store fails.
 * EUNAVAILABLE: a hypha has no primary. Any thread; calls back on the loop. */
MYCO_API int myco_backup_async(
    struct myco *node, unsigned flags, unsigned timeout_ms, myco_result_cb cb, void *data);

#ifdef __cplusplus
}
#endif

#endif
