/* Backups, and recovery from data loss. This header is included by mycorrizal.h. The rules in
 * mycorrizal.h for threads, errors and ownership also apply here. */
#include <mycorrizal.h> /* Comes before the guard, as mycorrizal.h includes this header in turn. */

#ifndef MYCORRIZAL_BACKUP_H
#define MYCORRIZAL_BACKUP_H

#ifdef __cplusplus
extern "C" {
#endif

/* ── Backup and recovery ─────────────────────────────────────────────────────────────────────── */

/* Flag for myco_accept_loss_async(): accept the loss even if the nodes that hold the data are only
 * unreachable and might return. You do not need this flag for a shard that has durability level
 * `object` and a backup, because the backup has all its acknowledged writes. */
#define MYCO_LOSS_UNREACHABLE 1u

/* Flag for myco_accept_loss_async(): only report what would happen (a dry run). */
#define MYCO_LOSS_DRY_RUN 2u

/* Flag for myco_accept_loss_async(): ignore the backup in the object store. With this flag, shards
 * that are still waiting to be loaded from the backup start empty. */
#define MYCO_LOSS_WITHOUT_STORE 4u

/* Accepts data loss, to make lost shards available again. A shard is lost when all its in-sync
 * replicas are gone. Each shard continues from its most recent surviving replica, or from its
 * backup if the backup is newer. A shard that has no replica and no backup starts empty. Any writes
 * that are missing from the chosen replica or backup are lost. The recovered shard continues with
 * higher version numbers than it used before, so a new write never gets the same version as a lost
 * write.
 *
 * The array `shards` lists the shards of `septum` by number. `count` is its length, at most 512. If
 * `shards` is NULL, the call selects all lost shards, up to 512 per call. `reason` is a string of
 * at most 127 bytes, or NULL. The `reason` that you pass appears in the log and in the events of
 * all nodes.
 *
 * `result->value` is a MessagePack array with one report per shard. A report has these fields:
 *
 * - `septum`, `shard` and `epoch`: the septum's name, the shard's number, and the shard's epoch
 *   before the call. A shard's epoch increases when it gets a new primary.
 * - `in_sync`: the nodes that held the shard's in-sync replicas, each with its name (`node`) and
 *   `state` (alive, dead, left, removed or replaced).
 * - `copies`: the surviving replicas, with the best candidate for recovery first. Each has the
 *   fields `node`, `epoch`, `offset` (its log position) and `keys` (its number of keys).
 * - `goes_on`: the name of the node that takes over the shard, or "" if no node can.
 * - `empty`: true if the shard starts without data.
 * - `from_store`: true if the shard is loaded from the backup.
 * - `store_error`: the reason why the object store cannot be read, or "".
 * - `persisted`: the log offset up to which the shard is backed up in the object store.
 * - `certain`: true if the loss is certain, because none of the nodes that held an in-sync replica
 *   can come back with the data, for example because they were all removed or replaced.
 * - `accepted`: true if the call accepted the loss. `accepted` is false in a dry run, or if the
 *   request was rejected.
 *
 * Fails with MYCO_EBUSY if a node that holds an in-sync replica of the shard is alive. Unless
 * MYCO_LOSS_UNREACHABLE is set, the call also fails with MYCO_EBUSY if a node that holds an in-sync
 * replica might come back online. Even if the call fails with MYCO_EBUSY, `result->value` contains
 * the report of each shard. Fails with MYCO_ENOTFOUND if the septum does not exist, and with
 * MYCO_ECONFLICT if a lost node came back online during the call. Fails with MYCO_EUNAVAILABLE if
 * no node can take over the shard, or if the store cannot be read. Fails with MYCO_EVERSION if any
 * cluster member runs a version that is too old to support this operation. If `timeout_ms` is 0,
 * the node's default timeout applies. May be called from any thread. The callback runs once on the
 * event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_accept_loss_async(struct myco *node, const char *septum, const uint32_t *shards,
    unsigned count, unsigned flags, const char *reason, unsigned timeout_ms, myco_result_cb cb,
    void *data);

/* Blocking form of myco_accept_loss_async(). If `reports` is not NULL, it receives the array,
 * even if the call fails with MYCO_EBUSY. The caller must release it with myco_value_release()
 * in every case. */
MYCO_API int myco_accept_loss(struct myco *node, const char *septum, const uint32_t *shards,
    unsigned count, unsigned flags, const char *reason, unsigned timeout_ms,
    struct myco_value *reports, struct myco_err *err);

/* Makes the whole cluster use the object store that this node is configured with, and claims that
 * store for this cluster. After the claim, no other cluster can write to the store, and all nodes
 * of this cluster upload their data again. Use this function if another cluster has claimed your
 * object store and you want it back, or to finish a move to another store. The call succeeds as
 * soon as the claim is in the consensus log, and does not wait for the uploads.
 *
 * Fails with MYCO_EINVAL if the node has no object store, MYCO_EWRONGCLUSTER if the store belongs
 * to a cluster with another name, and MYCO_EBUSY while shards are being loaded from the store or
 * another claim is in progress. Fails with MYCO_EUNAVAILABLE if this node has not joined a cluster
 * yet, or if a durable shard cannot be uploaded because none of its in-sync replicas is running.
 * Fails with MYCO_EVERSION if any cluster member runs a version that is too old to support this
 * operation. If `timeout_ms` is 0, the node's default timeout applies. May be called from any
 * thread. The callback runs once on the event-loop thread, unless the call itself returns an
 * error. */
MYCO_API int myco_store_claim_async(
    struct myco *node, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_store_claim_async(). */
MYCO_API int myco_store_claim(struct myco *node, unsigned timeout_ms, struct myco_err *err);

/* Detaches the cluster from its object store. Until the next call of myco_store_claim_async(), the
 * cluster also admits nodes that are configured with a different object store, or with none. Fails
 * with MYCO_EVERSION if any cluster member runs a version that is too old to support this
 * operation. If `timeout_ms` is 0, the node's default timeout applies. May be called from any
 * thread. The callback runs once on the event-loop thread, unless the call itself returns an
 * error. */
MYCO_API int myco_store_release_async(
    struct myco *node, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_store_release_async(). */
MYCO_API int myco_store_release(struct myco *node, unsigned timeout_ms, struct myco_err *err);

/* Flag for myco_restore_septum_async(): delete an existing septum that has the target name. */
#define MYCO_RESTORE_REPLACE 1u

/* Restores the durable septum `septum` from a backup in the node's object store. The restored
 * septum is called `name`, or keeps its own name if `name` is NULL. `manifest` is the object name
 * of the backup's manifest, as `mycorrizal backup verify --json` prints it. The call succeeds as
 * soon as the restored septum has been created. Operations on the restored septum wait until its
 * shards have been loaded from the backup.
 *
 * Fails with MYCO_ENOTFOUND if the backup lacks the septum, MYCO_ENOTSUP for a cache or a stream,
 * and MYCO_EEXISTS if the name is in use. If `timeout_ms` is 0, the node's default timeout applies.
 * May be called from any thread. The callback runs once on the event-loop thread, unless the call
 * itself returns an error. */
MYCO_API int myco_restore_septum_async(struct myco *node, const char *manifest, const char *septum,
    const char *name, unsigned flags, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_restore_septum_async(). */
MYCO_API int myco_restore_septum(struct myco *node, const char *manifest, const char *septum,
    const char *name, unsigned flags, unsigned timeout_ms, struct myco_err *err);

/* Mode of myco_backup_async(): upload all shards again, read the whole new backup to verify it, and
 * encrypt all objects with the current key. Intact stream segments are not uploaded again. */
#define MYCO_BACKUP_FULL 1u

/* Mode of myco_backup_async(): do not start a backup, but check the existing backup now. The node
 * also runs this check automatically in the background. */
#define MYCO_BACKUP_CHECK 2u

/* Mode of myco_backup_async(): like MYCO_BACKUP_CHECK, but all nodes read every object of the
 * newest backup. */
#define MYCO_BACKUP_VERIFY 3u

/* Starts a backup now, outside the schedule. The backup covers every write to a durable septum that
 * was acknowledged before the call. The call succeeds once these writes are uploaded, and a check
 * has confirmed that the objects exist. `result->value` is a MessagePack map with these fields:
 *
 * - `time_ms`: the time at which the backup was written.
 * - `shards`, `objects` and `bytes`: the number of shards and objects in the backup, and its size.
 * - `reencrypted`: the number of older objects that a full backup re-encrypted with the current
 *   key.
 * - `unreadable`: the number of older objects that a full backup could not read to re-encrypt them.
 *
 * `flags` is 0, MYCO_BACKUP_FULL, MYCO_BACKUP_CHECK or MYCO_BACKUP_VERIFY. MYCO_BACKUP_CHECK and
 * MYCO_BACKUP_VERIFY return no value. To see what a check or verification found, read the `backup`
 * report of myco_inspect(). If `timeout_ms` is 0, the call waits for as long as the backup makes
 * progress.
 *
 * Fails with MYCO_ENOTSUP if the node has no object store, MYCO_EIO if the store fails, and
 * MYCO_EUNAVAILABLE if a shard has no primary. Fails with MYCO_ECORRUPT if the backup is damaged
 * and cannot be repaired, as when the store has lost the only copy of a stream's old messages.
 * Fails with MYCO_EVERSION if any cluster member runs a version that is too old to support this
 * operation. May be called from any thread. The callback runs once on the event-loop thread, unless
 * the call itself returns an error. */
MYCO_API int myco_backup_async(
    struct myco *node, unsigned flags, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_backup_async(). If `summary` is not NULL, it receives the map, and the
 * caller must release it with myco_value_release(). */
MYCO_API int myco_backup(struct myco *node, unsigned flags, unsigned timeout_ms,
    struct myco_value *summary, struct myco_err *err);

#ifdef __cplusplus
}
#endif

#endif
