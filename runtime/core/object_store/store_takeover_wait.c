/* Before a new cluster takes over an object store, it checks that the previous cluster is gone: its
 * ownership marker and manifests must not change for VACANT_AFTER_MS. No clocks are compared. There
 * is no wait if the store has no marker, if the previous cluster shut down gracefully, or if
 * `mycorrizal restore` has already fenced it.
 *
 * Clusters that start together all find the store vacant, but only one can write the next claim.
 * The others start over, and wait while that claim is younger than VACANT_AFTER_MS, until they see
 * the winner's marker. A winner that stalls for longer can lose the store, so it is not ready until
 * it has taken over the manifests.
 *
 * A node that sees the previous cluster alive fails, and records this in its data directory.
 * Otherwise, a supervisor would restart the node until it happened to run during a pause of that
 * cluster. */
#include <inttypes.h>

#include "base/hash.h"
#include "consensus/raft/log.h"
#include "core/object_store/same_store_proof.h"
#include "core/object_store/store_internal.h"
#include "core/object_store/uploads.h"
#include "object/encryption_at_rest.h"

#define VACANT_AFTER_MS          9000
#define VACANCY_POLL_INTERVAL_MS 500
/* The last request of a killed process may take effect this much later. */
#define LATE_WRITE_DELAY_MS_MAX 2000
#define STORE_UNUSED_VALID_MS   2000 /* How long the result "no cluster uses the store" is trusted. */

static void end_vacancy_poll(struct core_store *store, uint64_t pause_ms)
{
    store->vacancy.is_polling = false;
    store->vacancy.next_poll_ms = myco_now_ms(store->core->env) + pause_ms;
}

static bool check_poll_status(struct core_store *store, int status, const char *message)
{
    if (store->stopped) return false;
    if (status == 0) return true;
    store_record_failure(store, &store->read_failure, message);
    end_vacancy_poll(store, STORE_RETRY_MS);
    return false;
}

static void on_store_found_vacant(struct core_store *store)
{
    store_record_success(store, &store->read_failure);
    end_vacancy_poll(store, 0);
    store->vacancy.waiting = false;
    store->vacancy.valid_until_ms = myco_now_ms(store->core->env) + STORE_UNUSED_VALID_MS;
    core_schedule_state_refresh(store->core);
}

static void refuse_store(struct core_store *store, int status, const char *message)
{
    store_record_success(store, &store->read_failure);
    end_vacancy_poll(store, 0);
    store->vacancy.waiting = false;
    core_fail_node_permanently(store->core, status, message);
}

static void on_store_used_by_live_cluster(struct core_store *store)
{
    if (store->core->options.store_lease_ms) { /* Waits until that cluster has stopped. */
        store->vacancy.signature = 0;
        end_vacancy_poll(store, VACANCY_POLL_INTERVAL_MS);
        return;
    }
    /* If another node has become the leader during this poll, the cluster may be our own. */
    if (store->core->state->cluster || !myco_raft_log_can_grant_leases(store->core->log)) {
        end_vacancy_poll(store, 0);
        return;
    }
    if (store->live_foreign_cluster_id != store->vacancy.marker.cluster) {
        store->live_foreign_cluster_id = store->vacancy.marker.cluster;
        store_proof_save_to_disk(store);
    }
    refuse_store(store, MYCO_EBUSY,
        "cannot form a new cluster: a running cluster uses this object store. Delete this node's "
        "data directory, then start it with --join or another --store. To take the store over, "
        "run `mycorrizal restore --at 0s --force` first");
}

static void wait_for_silence(struct core_store *store)
{
    struct store_takeover_wait *takeover = &store->vacancy;
    const struct core_store_lease *lease = &store->lease;
    bool has_lease_expired = lease->has_expired && lease->silence.signature &&
                             lease->silence.claimed == takeover->claimed_incarnation;
    if (has_lease_expired || takeover->began_ms >= takeover->last_change_ms + VACANT_AFTER_MS) {
        on_store_found_vacant(store);
        return;
    }
    if (!takeover->waiting)
        MYCO_INFO(store->core->env->log, "mycel",
            "another cluster used this object store before; waiting to confirm that it has stopped",
            "cluster_id=%016" PRIx64 " wait_ms=%d", takeover->marker.cluster, VACANT_AFTER_MS);
    takeover->waiting = true;
    store_record_success(store, &store->read_failure);
    end_vacancy_poll(store, VACANCY_POLL_INTERVAL_MS);
}

static void on_marker_read(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct core_store *store = data;
    struct store_takeover_wait *takeover = &store->vacancy;
    bool has_stopped = false;
    status = myco_marker_decode(myco_object_denial_as_outage(status, message), bytes, &has_stopped);
    if (status == 0) takeover->position = myco_marker_manifest_position(bytes);
    bool is_marker_unreadable = status == MYCO_EDENIED || status == MYCO_ECORRUPT;
    if (!check_poll_status(store, is_marker_unreadable ? 0 : status, message)) return;
    if (status == MYCO_EDENIED) {
        refuse_store(store, MYCO_EDENIED,
            "cannot form a cluster from the object store: this node cannot decrypt it. Start the "
            "node with the --store-key of the cluster that wrote the store");
    } else if (store->live_foreign_cluster_id == takeover->marker.cluster) {
        on_store_used_by_live_cluster(store);
    } else if (has_stopped) {
        on_store_found_vacant(store);
    } else {
        wait_for_silence(store);
    }
}

static void on_manifests_listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct core_store *store = data;
    struct store_takeover_wait *vacancy = &store->vacancy;
    uint64_t epoch = 0, sequence = 0;
    char key[64];
    if (!check_poll_status(store, status, message)) return;
    while (count > 0 && !myco_manifest_key_parse(infos[count - 1].key, &epoch, &sequence)) count--;
    if (!vacancy->is_rival_forming && epoch >= MYCO_EPOCH(vacancy->marker.incarnation + 1, 0)) {
        on_store_found_vacant(store);
        return;
    }
    uint64_t now_ms = myco_now_ms(store->core->env);
    uint64_t owner = myco_hash_mix(vacancy->claimed_incarnation, vacancy->marker.modified_ms);
    uint64_t signature = myco_hash_mix(myco_hash_mix(epoch, sequence), owner) | 1;
    /* If a store that seemed abandoned changes, an operator may be repairing it, or a rival may
     * fail to form its cluster: wait again. */
    if (signature != vacancy->signature &&
        (!vacancy->signature || vacancy->valid_until_ms || vacancy->is_rival_forming)) {
        vacancy->first_seen_ms = now_ms;
        vacancy->valid_until_ms = 0;
    }
    if (signature != vacancy->signature) {
        if (vacancy->last_began_ms >= vacancy->first_seen_ms + LATE_WRITE_DELAY_MS_MAX) {
            on_store_used_by_live_cluster(store);
            return;
        }
        vacancy->signature = signature;
        vacancy->last_change_ms = now_ms;
    }
    vacancy->last_began_ms = vacancy->began_ms;
    if (vacancy->is_rival_forming) {
        wait_for_silence(store);
        return;
    }
    struct myco_object_store *object_store = core_backup_store(store->core);
    myco_marker_key(key, vacancy->marker.incarnation, vacancy->marker.cluster);
    object_store->ops->get(object_store, key, 0, 0, on_marker_read, store);
}

static void examine_previous_cluster(struct core_store *store)
{
    struct myco_object_store *object_store = core_backup_store(store->core);
    if (store->vacancy.marker.incarnation || store->vacancy.is_rival_forming)
        object_store->ops->list(object_store, "m/", on_manifests_listed, store);
    else
        on_store_found_vacant(store);
}

/* Handles a claim that is newer than every marker. An unreadable one is reported later. */
static void on_claim_read(int status, const char *message, struct myco_manifest *claim, void *data)
{
    struct core_store *store = data;
    if (!check_poll_status(store, myco_chain_is_unreadable(status, message) ? 0 : status, message))
        return;
    store->vacancy.is_rival_forming =
        claim && claim->sealed_by &&
        myco_raft_log_role(store->core->log, claim->sealed_by) == MYCO_ROLE_NONE;
    examine_previous_cluster(store);
}

static void on_markers_listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct core_store *store = data;
    if (!check_poll_status(store, status, message)) return;
    struct myco_cluster_marker_summary markers = myco_markers_summarize(infos, count, 0);
    store->vacancy.position = (struct myco_chain_position){0};
    store->vacancy.marker = markers.foreign_marker;
    store->vacancy.claimed_incarnation = markers.claimed_incarnation;
    store->vacancy.is_rival_forming = false;
    if (markers.claimed_incarnation > markers.foreign_marker.incarnation &&
        markers.claimed_incarnation != store->lease.claimed_incarnation)
        myco_chain_read_owner(store->chain, on_claim_read, store);
    else
        examine_previous_cluster(store);
}

bool core_store_has_no_live_owner(struct myco_core *core)
{
    struct core_store *store = core->store_check;
    struct store_takeover_wait *takeover = &store->vacancy;
    struct myco_object_store *object_store = core_backup_store(core);
    uint64_t now_ms = myco_now_ms(core->env);
    if (!object_store || !store_check_is_enabled(core) || now_ms < takeover->valid_until_ms)
        return true;
    if (takeover->is_polling || now_ms < takeover->next_poll_ms) return false;
    takeover->is_polling = true;
    takeover->began_ms = now_ms;
    object_store->ops->list(object_store, MYCO_MARKER_PREFIX, on_markers_listed, store);
    return false;
}

void core_store_claim_if_unchanged(
    struct myco_core *core, struct myco_chain *chain, myco_chain_cb cb, void *data)
{
    struct store_takeover_wait *vacancy = &core->store_check->vacancy;
    uint64_t name_hash = core->identity.cluster_name_hash;
    vacancy->valid_until_ms = myco_now_ms(core->env); /* Another attempt must poll again. */
    if (store_check_is_enabled(core))
        myco_chain_claim_as_founder(
            chain, name_hash, vacancy->claimed_incarnation, core->identity.id, cb, data);
    else
        myco_chain_claim_incarnation(chain, name_hash, cb, data);
}

bool core_store_is_taken_over(const struct myco_core *core)
{
    return core->store_check->taken_over_by;
}

bool core_store_awaits_first_writer(const struct myco_core *core)
{
    return store_is_confirmed(core->store_check) && !core->uploads->known_epoch;
}

bool core_store_had_newer_manifest(
    const struct myco_core *core, const struct myco_manifest *manifest)
{
    struct myco_chain_position position = {manifest->epoch, manifest->sequence};
    return myco_chain_position_before(position, core->store_check->vacancy.position);
}

bool core_store_previous_owner_failed(const struct myco_core *core)
{
    return core->store_check->lease.silence.signature != 0; /* A graceful stop deletes the lease. */
}

void core_store_on_bootstrap(struct myco_core *core, uint64_t cluster)
{
    if (core->options.store) core->store_check->proposed_cluster = cluster;
}
