/* Ensures that all nodes of a cluster use one object store, and that no other cluster uses it.
 *
 * A node proves its store by writing an object with a random name. An already confirmed peer, the
 * verifier, then reads that object through its own store. A mistyped URL, a copy of the bucket and
 * a wrong key all fail this test. When no node is confirmed, as after a restart of the whole
 * cluster, the marker object that names the store's owner (object/cluster_marker.h) decides.
 *
 *   store_join_gate.c       Lets a node join only if its store configuration has passed the proof.
 *   same_store_proof.c      Runs the proof, again for each manifest writer; probes an idle store.
 *   store_proof_messages.c  The STORE messages, and the verifier's side of the proof.
 *   store_heartbeat.c       An idle manifest writer rewrites the marker, as a heartbeat.
 *   store_takeover_wait.c   A new cluster takes a store over only if that heartbeat has stopped.
 *   stale_data_directory.c  A restarted node checks that its data is not older than the backup.
 *   store_lease.c           In diskless mode, the cluster owns the store only while it renews a lease.
 *   store_claim_and_release.c  `pulse backup claim` and `pulse backup release`.
 *   store_status.c          The status for `pulse doctor`, the metrics and error messages. */
#pragma once

#include "core/common/context.h"
#include "object/chain.h"

int core_store_proof_load(
    struct myco_core *core, struct myco_err *err); /* Reads the file `store`. */
void core_store_proof_open(struct myco_core *core);
void core_store_proof_tick(struct myco_core *core);
void core_store_proof_stop(struct myco_core *core); /* Call this before the store is closed. */
void core_store_free(struct myco_core *core);
void core_store_proof_receive(struct myco_core *core, uint64_t from, struct myco_slice payload);

/* Returns whether this node may ask to join the cluster yet; call it repeatedly until it does.
 * Stops the node with an error if its object store is not the cluster's. */
bool core_store_allows_join(struct myco_core *core);
/* Returns whether this node may write backup data to its store, or delete any. */
bool core_store_is_usable(struct myco_core *core);
/* Describes why the store is not usable or not reachable. Returns false if nothing is wrong. */
bool core_store_describe_problem(struct myco_core *core, char *reason, size_t size);
/* Records a successful upload or manifest write, which postpones the next probe or heartbeat. */
void core_store_on_upload_succeeded(struct myco_core *core, bool is_manifest);
/* Requests a rewrite of the object that names the store's owner, as it may have been deleted. */
void core_store_refresh_owner_marker(struct myco_core *core);
/* Returns whether the manifest predates `pulse backup claim`, and so must not be continued. */
bool core_store_is_manifest_stale(
    const struct myco_core *core, const struct myco_manifest *manifest);
/* Call it once the whole cluster is stopping and has uploaded its data. Records that in the store.
 * Returns false, and never calls `done`, if this node cannot or need not do so. */
bool core_store_record_stop(struct myco_core *core, void (*done)(void *data), void *data);

/* These return whether a restarted primary may serve, and whether the elected backup leader may
 * start writing manifests. Call them repeatedly until they do. Both stop the node with an error if
 * the backup is newer than its data, because its data directory is then an old copy. */
bool core_store_allows_serving(struct core_replica *replica, bool replica_is_offline);
bool core_store_allows_manifest_writer(struct myco_core *core, uint64_t epoch);
/* Returns whether, after `mycorrizal recover`, the backup has records that this replica lacks. */
bool core_store_has_newer_backup(const struct core_replica *replica);
/* Returns whether this node has verified that its data directory is not older than the backup. */
bool core_store_is_rollback_checked(const struct myco_core *core);

/* Returns whether a new cluster may take over the object store yet; call it repeatedly. Stops the
 * node with an error if another cluster is still using the store. */
bool core_store_has_no_live_owner(struct myco_core *core);
/* Claims the store for a new cluster. Fails with EEXISTS if it was claimed since
 * core_store_has_no_live_owner() examined it. */
void core_store_claim_if_unchanged(
    struct myco_core *core, struct myco_chain *chain, myco_chain_cb cb, void *data);
bool core_store_is_taken_over(const struct myco_core *core); /* By a later cluster or a restore. */
/* Returns whether this node has the cluster's store, but knows of no writer of its manifests. */
bool core_store_awaits_first_writer(const struct myco_core *core);
/* Returns whether the previous cluster's marker object in the store names a manifest newer than
 * `manifest`. Call it after core_store_has_no_live_owner(). */
bool core_store_had_newer_manifest(
    const struct myco_core *core, const struct myco_manifest *manifest);
/* Returns whether the previous cluster ended with its lease on the store expiring, and so may have
 * lost writes. Call it after core_store_has_no_live_owner(). */
bool core_store_previous_owner_failed(const struct myco_core *core);
/* Records that this node proposes the new cluster, so its object store needs no verification. */
void core_store_on_bootstrap(struct myco_core *core, uint64_t cluster);

/* These implement myco_store_claim_async() and myco_store_release_async(). */
void core_store_claim(struct myco_core *core, unsigned timeout_ms, myco_result_cb cb, void *data);
void core_store_release(struct myco_core *core, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Packs the status topic "store", as a map to which the caller adds `extra_fields` fields. */
void core_store_pack_status(
    struct myco_core *core, unsigned extra_fields, struct msgpack_packer *pack);
