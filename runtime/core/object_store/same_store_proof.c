/* Verifies that this node uses the same object store as the cluster, and probes an idle store.
 *
 *     LIST cluster/    Detects a takeover by another cluster. A probe ends here.
 *     GET the marker   Checks that this node has the cluster's encryption key.
 *     PUT proof/...    The verifier, a peer, reads this object and replies with its verdict.
 *     DELETE proof/...
 *
 * A failed request ends the check without a verdict, and the check is repeated. */
#include <inttypes.h>

#include "base/backoff.h"
#include "consensus/raft/log.h"
#include "core/common/subsystem.h"
#include "core/member/member_state.h"
#include "core/object_store/manifest_source.h"
#include "core/object_store/same_store_proof.h"
#include "core/object_store/store_internal.h"
#include "core/object_store/uploads.h"
#include "object/encryption_at_rest.h"

/* Without any contact with the store for this long, a node probes it. */
#define PROBE_INTERVAL_MS 20000
/* In diskless mode, the lease detects outages and takeovers. Probes only look for a second cluster
 * with the same incarnation, which would have formed at the same time as this one. */
#define NEW_CLUSTER_MS             60000
#define LEADER_PROBE_INTERVAL_MS   60000
#define FOLLOWER_PROBE_INTERVAL_MS 600000
#define STORE_RECHECK_MS           5000 /* How often a check is repeated after a mismatch. */
#define BACKOFF_MIN_MS             50   /* The first retry delay after an inconclusive check. */
#define BACKOFF_MAX_MS             2000
#define VERDICT_TIMEOUT_MS         10000 /* The longest wait for another node to verify the store. */

bool store_check_is_enabled(const struct myco_core *core)
{
    return !core_is_client_node(core) &&
           myco_features_has(core->state->features_supported, MYCO_FEATURE_STORE_IDENTITY);
}

const struct myco_election_record *store_writer_election(const struct myco_core *core)
{
    const struct myco_election_record *election = myco_state_election(core->state, "mycel");
    return election && election->holder ? election : NULL;
}

bool store_is_manifest_writer(const struct myco_core *core)
{
    const struct myco_election_record *writer = store_writer_election(core);
    return writer && writer->holder == core->identity.id &&
           writer->holder_generation == core->identity.generation;
}

static bool is_verdict_positive(enum store_check_result verdict)
{
    return verdict == STORE_MATCHES || verdict == STORE_KEYS_DIFFER;
}

bool store_is_confirmed(const struct core_store *store)
{
    return is_verdict_positive(store->verdict) &&
           store->verdict_incarnation == store->core->state->store.claimed_incarnation;
}

/* Returns whether `node` runs a version that can verify that a peer uses the same object store. */
static bool supports_store_identity(struct myco_core *core, uint64_t node)
{
    const struct myco_member_record *member = myco_state_member(core->state, node);
    return member &&
           myco_features_has(core_member_features(core, member), MYCO_FEATURE_STORE_IDENTITY);
}

bool core_store_is_usable(struct myco_core *core)
{
    const struct core_store *store = core->store_check;
    const struct myco_election_record *writer = store_writer_election(core);
    if (!core_backup_store(core) || !writer || store->taken_over_by) return false;
    if (!store_check_is_enabled(core)) return true;
    if (!core_store_is_rollback_checked(core)) return false;
    if (store_is_manifest_writer(core)) return store_is_confirmed(store);
    if (!supports_store_identity(core, writer->holder)) return true;
    return store_is_confirmed(store) && store->verdict_epoch == writer->epoch;
}

struct store_facts store_cluster_info_for(const struct myco_core *core, uint64_t node)
{
    const struct myco_state *state = core->state;
    struct store_facts facts = {.cluster = state->cluster,
        .incarnation = state->incarnation,
        .store = state->store,
        .is_member = myco_state_member(state, node) != NULL,
        .is_only_member = true};
    MYCO_MAP_EACH (struct myco_member_record, member, &state->members) {
        facts.is_only_member = member->has_left || member->id == node;
        if (!facts.is_only_member) break;
    }
    return facts;
}

static void set_verdict(struct core_store *store, enum store_check_result verdict, uint64_t claim)
{
    struct myco_core *core = store->core;
    if (verdict != store->verdict && verdict != STORE_MATCHES && core->joined)
        MYCO_WARN(core->env->log, "mycel", "the check of this node's object store failed",
            "reason=\"%s\"", store_verdict_text(verdict));
    store->verdict = verdict;
    store->verdict_incarnation = claim;
    if (!is_verdict_positive(verdict) || store->proved_config == core->options.store_config_hash)
        return;
    store->proved_config = core->options.store_config_hash;
    store_proof_save_to_disk(store);
}

void store_confirm_ownership(struct core_store *store)
{
    store->last_contact_ms = myco_now_ms(store->core->env);
    set_verdict(store, STORE_MATCHES, store->core->state->store.claimed_incarnation);
}

static void end_store_check(struct core_store *store, uint64_t pause_ms)
{
    store->run.active = false;
    store->next_check_ms = myco_now_ms(store->core->env) + pause_ms;
}

/* Handles the result of one request of the check. Returns true if the check continues. */
static bool handle_proof_step_result(struct core_store *store, int status, const char *message)
{
    if (store->stopped) return false;
    store->run.last_step_ms = myco_now_ms(store->core->env);
    if (status == 0) return true;
    store_record_failure(store, &store->read_failure, message);
    end_store_check(store, STORE_RETRY_MS);
    return false;
}

static void finish_store_check(struct core_store *store, enum store_check_result verdict)
{
    struct myco_core *core = store->core;
    store->last_contact_ms = myco_now_ms(core->env);
    store_record_success(store, &store->read_failure);
    if (verdict == STORE_UNVERIFIED) {
        store->backoff_ms = myco_backoff_next(BACKOFF_MIN_MS, BACKOFF_MAX_MS, store->backoff_ms);
        end_store_check(store, store->backoff_ms);
        return;
    }
    store->backoff_ms = 0;
    end_store_check(store, verdict == STORE_MATCHES ? 0 : STORE_RECHECK_MS);
    if (store->run.is_probe) return;
    set_verdict(store, verdict, store->run.facts.store.claimed_incarnation);
    store->verdict_epoch = store->run.manifest_writer_epoch;
    if (core->joined)
        CORE_NOTIFY(core, on_store_checked);
    else
        store_admission_decide(store);
}

static void on_proof_deleted(int status, const char *message, void *data)
{
    struct core_store *store = data;
    if (store->stopped) return;
    if (status)
        MYCO_WARN(store->core->env->log, "mycel",
            "cannot delete a temporary test object (prefix proof/) from the object store",
            "error=\"%s\"", message);
    finish_store_check(store, store->run.verdict);
}

void store_on_verdict(struct core_store *store, enum store_check_result verdict)
{
    struct myco_core *core = store->core;
    struct myco_object_store *object_store = core_backup_store(core);
    char key[64];
    store->run.awaits_verdict = false;
    store->run.verdict = verdict;
    store->run.last_step_ms = myco_now_ms(core->env);
    store_proof_key(key, core->identity.id, store->run.nonce);
    object_store->ops->del(object_store, key, on_proof_deleted, store);
}

static void on_proof_written(int status, const char *message, void *data)
{
    struct core_store *store = data;
    struct store_identity_check *check = &store->run;
    if (!handle_proof_step_result(store, status, message)) return;
    check->awaits_verdict = true;
    store_request_proof_check(store, check->verifier, check->nonce,
        (store->core->joined ? 0 : STORE_JOINING) | (check->facts.is_member ? STORE_MEMBER : 0) |
            (check->can_read_marker ? STORE_READS_MARKER : 0));
}

static void write_store_access_proof(struct core_store *store)
{
    struct myco_object_store *object_store = core_backup_store(store->core);
    struct myco_buf bytes = {0};
    char key[64];
    store->run.nonce = myco_random_u64(store->core->env) | 1;
    store_proof_key(key, store->core->identity.id, store->run.nonce);
    myco_marker_encode(false, &bytes);
    myco_object_put_buf(object_store, key, &bytes, 0, on_proof_written, store);
}

/* Accepts a store that lacks our ownership marker only if it is empty or has our manifests. */
static void on_manifest(int status, const char *message, struct myco_manifest *manifest, void *data)
{
    struct core_store *store = data;
    if (!handle_proof_step_result(store, status, message)) return;
    if (manifest && !backup_manifest_is_ours(store->core, manifest))
        store->taken_over_by = manifest->incarnation;
    finish_store_check(store, store->taken_over_by ? STORE_WRONG_STORE : STORE_MATCHES);
}

static void judge_markers_or_write_access_proof(struct core_store *store)
{
    struct store_identity_check *run = &store->run;
    if (run->verifier) {
        write_store_access_proof(store);
    } else if (run->markers.own_cluster_marker.incarnation < run->facts.store.bound_incarnation) {
        finish_store_check(store, STORE_WRONG_STORE);
    } else if (run->markers.own_cluster_marker.incarnation) {
        finish_store_check(store, run->can_read_marker ? STORE_MATCHES : STORE_WRONG_KEY);
    } else {
        backup_fetch_manifest(store->core, 0, 0, on_manifest, store);
    }
}

/* Handles the read of the store's ownership marker. EDENIED means a wrong
 * encryption key, not credentials. A corrupt marker counts by its name, and is rewritten later. */
static void on_marker_read(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct core_store *store = data;
    status = myco_marker_decode(myco_object_denial_as_outage(status, message), bytes, NULL);
    bool got_response = status == MYCO_EDENIED || status == MYCO_ECORRUPT;
    if (!handle_proof_step_result(store, got_response ? 0 : status, message)) return;
    store->run.can_read_marker = status != MYCO_EDENIED;
    judge_markers_or_write_access_proof(store);
}

static void on_store_owner_known(struct core_store *store, uint64_t taken_over_by)
{
    struct myco_core *core = store->core;
    struct myco_object_store *object_store = core_backup_store(core);
    const struct myco_cluster_marker *own_marker = &store->run.markers.own_cluster_marker;
    char key[64];
    /* Ignore the takeover if this cluster has since reclaimed the store. */
    if (taken_over_by < core->state->store.claimed_incarnation) taken_over_by = 0;
    if (taken_over_by && !store->taken_over_by)
        MYCO_ERROR(core->env->log, "mycel",
            "another cluster or a restore has taken over the object store, so backups have "
            "stopped: run `pulse backup claim` to take it back",
            "incarnation=%" PRIu64, taken_over_by);
    store->taken_over_by = taken_over_by;
    if (store->run.is_probe) {
        finish_store_check(store, STORE_MATCHES);
    } else if (!own_marker->incarnation) {
        judge_markers_or_write_access_proof(store);
    } else {
        myco_marker_key(key, own_marker->incarnation, own_marker->cluster);
        object_store->ops->get(object_store, key, 0, 0, on_marker_read, store);
    }
}

static void on_newer_incarnations_listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct core_store *store = data;
    (void)infos;
    if (handle_proof_step_result(store, status, message))
        on_store_owner_known(store, count ? store->run.markers.claimed_incarnation : 0);
}

/* Two clusters can claim one incarnation only if the store breaks its guarantees. The one with the
 * higher ID stops. */
static void on_incarnation_shared(struct core_store *store)
{
    static const char problem[] =
        "another cluster has the same incarnation, so the object store is not strongly consistent "
        "for all instances. Writes of either cluster may be lost: stop all instances, and use a "
        "store that is";
    if (store->run.markers.foreign_marker.cluster < store->run.facts.cluster)
        core_fail_node_permanently(store->core, MYCO_EWRONGCLUSTER, problem);
    else if (!store->has_reported_twin)
        MYCO_ERROR(store->core->env->log, "mycel", problem, NULL);
    store->has_reported_twin = true;
    on_store_owner_known(store, 0);
}

/* Checks whether another cluster took over the store, by claiming it and writing a manifest. */
static void on_markers_listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct core_store *store = data;
    struct store_identity_check *run = &store->run;
    char prefix[64];
    if (!handle_proof_step_result(store, status, message)) return;
    run->markers = myco_markers_summarize(infos, count, run->facts.cluster);
    if (store->core->options.store_lease_ms && run->markers.foreign_marker.incarnation) {
        on_incarnation_shared(store);
    } else if (run->markers.foreign_marker.incarnation >= run->facts.incarnation) {
        on_store_owner_known(store, run->markers.foreign_marker.incarnation);
    } else if (run->markers.claimed_incarnation > run->facts.incarnation) {
        struct myco_object_store *object_store = core_backup_store(store->core);
        myco_manifest_key(prefix, MYCO_EPOCH(run->markers.claimed_incarnation, 0), 0);
        prefix[sizeof "m/0000" - 1] = '\0'; /* The first four digits are the incarnation. */
        object_store->ops->list(object_store, prefix, on_newer_incarnations_listed, store);
    } else {
        on_store_owner_known(store, 0);
    }
}

void store_start_identity_check(
    struct core_store *store, const struct store_facts *facts, uint64_t verifier, bool is_probe)
{
    struct myco_core *core = store->core;
    struct myco_object_store *object_store = core_backup_store(core);
    const struct myco_election_record *writer_election = store_writer_election(core);
    store->run = (struct store_identity_check){.active = true,
        .is_probe = is_probe,
        .can_read_marker = true,
        .facts = *facts,
        .manifest_writer_epoch =
            writer_election && writer_election->holder == verifier ? writer_election->epoch : 0,
        .verifier = verifier,
        .last_step_ms = myco_now_ms(core->env)};
    char prefix[64] = MYCO_MARKER_PREFIX;
    if (core->options.store_lease_ms) { /* Only the markers of this incarnation. */
        myco_marker_key(prefix, facts->incarnation, 0);
        strrchr(prefix, '-')[1] = '\0';
    }
    object_store->ops->list(object_store, prefix, on_markers_listed, store);
}

static uint64_t probe_interval_ms(const struct core_store *store, uint64_t now_ms)
{
    struct myco_core *core = store->core;
    if (store->read_failure.since_ms || core->uploads->fenced || store->taken_over_by)
        return STORE_RECHECK_MS;
    if (!core->options.store_lease_ms) return PROBE_INTERVAL_MS;
    if (core->member->is_founder && now_ms < core->started_ms + NEW_CLUSTER_MS)
        return STORE_RECHECK_MS;
    /* The lease says nothing about a follower's access to the store, and an upload may hang. */
    if (core->uploads->overdue_ms >= STORE_RECHECK_MS) return PROBE_INTERVAL_MS;
    bool is_follower = !myco_raft_log_is_leader(core->log) && core_has_reachable_leader(core);
    return is_follower ? FOLLOWER_PROBE_INTERVAL_MS : LEADER_PROBE_INTERVAL_MS;
}

static void start_store_check_if_due(struct core_store *store, uint64_t now_ms)
{
    struct myco_core *core = store->core;
    const struct myco_election_record *election = store_writer_election(core);
    bool is_confirmed = store_is_confirmed(store), needs_proof = false;
    uint64_t verifier_id = 0;
    if (store_is_manifest_writer(core)) {
        needs_proof = !is_confirmed && store_find_verifier(store, &verifier_id);
        if (!is_confirmed && !needs_proof) return;
        /* This node is the manifest writer, so its encryption keys are right by definition. */
        if (is_confirmed) store->verdict = STORE_MATCHES;
    } else if (election &&
               core_peer_supports(core, election->holder, MYCO_FEATURE_STORE_IDENTITY)) {
        verifier_id = election->holder;
        needs_proof = !is_confirmed || store->verdict != STORE_MATCHES ||
                      store->verdict_epoch != election->epoch;
    }
    if (!needs_proof && now_ms < store->last_contact_ms + probe_interval_ms(store, now_ms)) return;
    struct store_facts facts = store_cluster_info_for(core, core->identity.id);
    store_start_identity_check(store, &facts, verifier_id, !needs_proof);
}

void core_store_proof_tick(struct myco_core *core)
{
    struct core_store *store = core->store_check;
    struct store_identity_check *run = &store->run;
    uint64_t now_ms = myco_now_ms(core->env);
    if (!core->transport || store->stopped || core->failed || !store_check_is_enabled(core)) return;
    store_rollback_check_tick(store);
    if (store->proposed_cluster && store->proposed_cluster == core->state->cluster) {
        store->proposed_cluster = 0;
        store_confirm_ownership(store);
    }
    if (store->taken_over_by && store->taken_over_by < core->state->store.claimed_incarnation)
        store->taken_over_by = store->next_check_ms = 0;
    if (run->awaits_verdict &&
        (!core_peer_is_up(core, run->verifier) || now_ms - run->last_step_ms > VERDICT_TIMEOUT_MS))
        store_on_verdict(store, STORE_UNVERIFIED);
    if (core->joined && core_backup_store(core)) {
        const struct myco_election_record *writer = store_writer_election(core);
        if (writer && writer->epoch != store->writer_epoch && !run->active) {
            store->writer_epoch = writer->epoch;
            store->next_check_ms = store->backoff_ms = 0;
        }
        if (!run->active && now_ms >= store->next_check_ms) start_store_check_if_due(store, now_ms);
        store_heartbeat_tick(store);
    }
    /* A follower makes no requests for the store's lease, so none could end an earlier failure. */
    if (!myco_raft_log_is_leader(core->log) && core_has_reachable_leader(core))
        store->lease_failure.since_ms = 0;
    store_rejections_expire(store);
    store_update_metrics(store);
}

void core_store_on_upload_succeeded(struct myco_core *core, bool is_manifest)
{
    struct core_store *store = core->store_check;
    uint64_t now_ms = myco_now_ms(core->env);
    if (!store->read_failure.since_ms && !core->options.store_lease_ms)
        store->last_contact_ms = now_ms;
    if (is_manifest) store->heartbeat.last_heartbeat_ms = now_ms;
}

void core_store_proof_open(struct myco_core *core)
{
    struct core_store *store = core->store_check = myco_alloc(sizeof *store);
    store->core = core;
    store_heartbeat_open(store);
    store->lease.silence = core->options.store_silence;
    if (!core->options.store) return;
    store->chain = myco_chain_new(core->options.store);
}

void core_store_proof_stop(struct myco_core *core)
{
    struct core_store *store = core->store_check;
    store->stopped = true;
    myco_timer_stop(&store->heartbeat.deadline_timer);
    myco_chain_free(store->chain);
}

void core_store_free(struct myco_core *core)
{
    myco_map_free_with_values(&core->store_check->rollback.shards_by_key);
    myco_free(core->store_check);
}
