/* The chain of backup manifests in an object store (PROTOCOL rules 17–22). It has one writer at a
 * time, fenced by put-if-absent. A new writer puts a seal (an end marker) at the next sequence of
 * the old chain and then starts its own chain. An old writer that returns finds the seal in place
 * of its next manifest, and stops.
 *
 *   m/3/0  m/3/1  m/3/2  m/3/3          epoch 3: its claim, two manifests, the seal by 5
 *   claim  ─────→ ─────→ seal(5)
 *                  └───→ m/5/0  m/5/1   epoch 5: its claim, a manifest
 *
 * `m/<epoch>/0` is a claim: a seal that names its own epoch. A new writer puts its claim before it
 * lists the store. So if two writers take over concurrently, at least one sees the other, and a
 * chain without a manifest can be sealed too. Claims and seals are never deleted. */
#pragma once

#include "object/manifest_catalog.h"

struct myco_chain;

/* `manifest` is NULL if the store has none, and is valid until the callback returns. To take
 * ownership of it, copy the struct and then zero the original. */
typedef void (*myco_chain_cb)(
    int status, const char *message, struct myco_manifest *manifest, void *data);

struct myco_chain *myco_chain_new(struct myco_object_store *store);
/* Call this before closing the store. Calls in flight fail with ECANCELED before it returns. A
 * callback may free the chain, unless it reports that error. */
void myco_chain_free(struct myco_chain *chain);
/* Checks that the store supports put-if-absent, and fails with ENOTSUP if it does not. The
 * functions that take over or claim the store run this check themselves. */
void myco_chain_check_put_if_absent(struct myco_chain *chain, myco_object_cb cb, void *data);
/* Reads the newest manifest, skipping end markers. Fails with ECORRUPT if it is unreadable. */
void myco_chain_read_latest(struct myco_chain *chain, myco_chain_cb cb, void *data);
/* Fails with EEXISTS if the store holds data objects or stream segments. Writes nothing. */
void myco_chain_check_store_empty(struct myco_chain *chain, myco_object_cb cb, void *data);
/* Becomes the manifest writer for `epoch`: ends every older epoch's chain with an end marker, and
 * passes the newest manifest to `cb`. Fails with EFENCED if a newer epoch exists or another writer
 * has this one, and with EBUSY during a write or takeover. After any other error, such as
 * ETIMEDOUT, it may be retried with the same epoch. */
void myco_chain_take_over(struct myco_chain *chain, uint64_t epoch, myco_chain_cb cb, void *data);
/* After taking over a store that never held a manifest: its oldest claimed epoch. Otherwise 0. */
uint64_t myco_chain_empty_since_epoch(const struct myco_chain *chain);
/* Writes a copy of `manifest` as the next one, and fills in its epoch, sequence, nonce, previous
 * and written_ms. Later manifests repeat the keys in `dropped` until myco_chain_sweep() deletes
 * those objects. Fails with EBUSY during another write, ENOTLEADER before a takeover, EINVAL if the
 * manifest is invalid or lists a dropped object, and permanently with EFENCED once a newer writer
 * has taken over. After an error such as ETIMEDOUT, the manifest may have been stored or may be
 * later. The next write detects that and continues after it. */
void myco_chain_write_manifest(
    struct myco_chain *chain, struct myco_manifest *manifest, myco_object_cb cb, void *data);
/* Returns true if a committed manifest has marked the object for deletion, and it still exists. */
bool myco_chain_is_dropped(const struct myco_chain *chain, const char *key);
/* Cancels the deletion of the dropped objects whose keys start with `prefix`, because a restore
 * needs them again. Call it after a takeover and before a write. */
void myco_chain_cancel_drops_with_prefix(struct myco_chain *chain, const char *prefix);
/* Cancels the deletion of the dropped objects that `next` lists. Call it while no write is running. */
void myco_chain_reuse_objects(struct myco_chain *chain, const struct myco_manifest *next);
/* Reads the newest `cluster/<n>` object, whose `cluster` field names the store's owner. Yields NULL
 * if there is none, as after a recovery or if the store was added to a running cluster. */
void myco_chain_read_owner(struct myco_chain *chain, myco_chain_cb cb, void *data);
/* Claims the next incarnation by writing `cluster/<n>` with put-if-absent, where n exceeds all
 * existing claims. `cb` gets an empty manifest with `incarnation` n. Fails with EWRONGCLUSTER if
 * another cluster owns the store. A claim by cluster 0 means no owner. So does an unreadable claim,
 * once the newest manifest was read or myco_chain_skip_unreadable_manifests() was called. */
void myco_chain_claim_incarnation(
    struct myco_chain *chain, uint64_t cluster, myco_chain_cb cb, void *data);
/* Claims exactly the incarnation after `previous`, for a cluster that node `founder` is forming.
 * Fails with EEXISTS if it is claimed already, but claims the next free one if `founder` is 0.
 * The caller must have checked the store's owner. */
void myco_chain_claim_as_founder(struct myco_chain *chain, uint64_t cluster, uint64_t previous,
    uint64_t founder, myco_chain_cb cb, void *data);

/* Makes the chain write incremental manifests (format 2), which releases without the feature
 * "backup_history" cannot read. Taking over a chain in format 2 does this automatically. */
void myco_chain_set_incremental(struct myco_chain *chain);
bool myco_chain_is_incremental(const struct myco_chain *chain);
/* Makes the next manifest a checkpoint, which does not depend on earlier manifests. */
void myco_chain_request_checkpoint(struct myco_chain *chain);
bool myco_chain_has_deltas(const struct myco_chain *chain); /* Since the last checkpoint. */

/* Returns true if a read failed because of the object's contents or its encryption key. */
bool myco_chain_is_unreadable(int status, const char *message);

/* When this writer takes over the backup, lets it start from the newest readable manifest, or from
 * none. Use it only for a restore, or if the writer's cluster still has the data. */
void myco_chain_skip_unreadable_manifests(struct myco_chain *chain);
/* Returns this writer's newest committed manifest, valid until the next commit, or NULL. */
const struct myco_manifest *myco_chain_last_committed(const struct myco_chain *chain);
/* Calls `cb` for each manifest and data object needed to restore the newest committed manifest. */
void myco_chain_each_needed_object(const struct myco_chain *chain,
    void (*cb)(const char *key, uint64_t size, void *data), void *data);
/* Recreates the objects that reserve this writer's epoch and the incarnation, if missing. */
void myco_chain_recreate_claims(struct myco_chain *chain, uint64_t cluster, uint64_t incarnation,
    myco_object_cb cb, void *data);

/* Repairs the newest `cluster/<n>` object, which names the cluster that owns the store. If it is
 * corrupt or encrypted with an unknown key, it is rewritten for `cluster` and passed to `cb`. If it
 * is intact, `cb` gets NULL. Only the writer of the manifests may call this. */
void myco_chain_repair_claim(
    struct myco_chain *chain, uint64_t cluster, myco_chain_cb cb, void *data);

/* ── Backup history ── Retentions are stored in the manifests. Set them after the takeover. */

/* A thinning rule: among restore points older than after_ms, keep one per every_ms (0: all). */
struct myco_thinning_rule {
    uint64_t after_ms, every_ms;
};
/* Sets the rules that thin out old restore points. Copies them. Sort them by after_ms first. */
void myco_chain_set_history_thinning_rules(
    struct myco_chain *chain, const struct myco_thinning_rule *rules, size_t count);
void myco_chain_set_retention(struct myco_chain *chain, uint64_t septum, uint64_t retain_ms);
uint64_t myco_chain_retention_ms(const struct myco_chain *chain, uint64_t septum); /* 0 if unset. */

struct myco_sweep_options {
    bool (*is_deleted)(uint64_t septum, void *data); /* May be NULL. */
    void *data;
};
/* Deletes the manifests and objects that the backup history no longer needs. `infos` lists "m/".
 * myco_chain_history_stats() reports failed deletes. Fails with EBUSY before this writer's first
 * commit or during another sweep, and with EFENCED if the listing shows a newer epoch. */
void myco_chain_sweep(struct myco_chain *chain, const struct myco_object_info *infos, size_t count,
    const struct myco_sweep_options *options, myco_object_cb cb, void *data);
/* Counts and stops tracking the objects that only older restore points need, but that the store has
 * lost. The listing of `prefix` must have begun after the last cleanup. */
void myco_chain_check_dropped_objects_exist(struct myco_chain *chain, const char *prefix,
    const struct myco_object_info *infos, size_t count);

struct myco_backup_history_stats {
    uint64_t restore_points, oldest_ms; /* Count and oldest time, as of the last cleanup. */
    uint64_t dropped_objects;           /* Objects that are unused but not yet deleted. */
    uint64_t lost_objects;       /* Objects that a restore point needs, but the store lacks. */
    uint64_t failed_deletes;     /* Objects and manifests that the last cleanup could not delete. */
    uint64_t forced_thinning_ms; /* If not 0, the age from which excess objects force thinning. */
    bool is_full;                /* Too many objects await deletion: avoid adding more. */
    char delete_error[200];      /* The last cleanup's error, or "". */
};
struct myco_backup_history_stats myco_chain_history_stats(const struct myco_chain *chain);
