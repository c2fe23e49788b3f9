/* Decides whether a starting node may join, and so hold data, with the store that it was given.
 *
 * A node whose store configuration was verified in an earlier run joins immediately, so that it can
 * serve its local data while the store is unreachable. It is verified again before it uploads
 * anything. Any other node asks the Raft leader what the cluster requires. */
#include <stdio.h>

#include "base/hash.h"
#include "consensus/leader/command_submission.h"
#include "core/member/member.h"
#include "core/object_store/same_store_proof.h"
#include "core/object_store/store_internal.h"

#define STORE_FILE_MAGIC             0x3145524f54534d4dull /* "MMSTORE1" */
#define STORE_VERIFICATION_FILE_SIZE 28
/* Time to find a peer that verifies the store. After it, the store's ownership marker is trusted,
 * although a copy of the bucket would have the same marker. */
#define STORE_VERIFIER_SEARCH_TIMEOUT_MS 3000
#define QUERY_INTERVAL_MS                200

/* Loads the file `store`: u64 magic, proved_config, live_foreign_cluster_id; u32 CRC32C. Without a
 * valid file, the node's object store has to be verified again. */
int core_store_proof_load(struct myco_core *core, struct myco_err *err)
{
    struct core_store *store = core->store_check;
    uint8_t bytes[STORE_VERIFICATION_FILE_SIZE];
    size_t bytes_read;
    if (!core->options.store) return 0;
    int rc =
        myco_disk_read_start(core->options.disk, "store", bytes, sizeof bytes, &bytes_read, err);
    /* A standalone workflow has a directory of this name, which holds its object store. */
    if (rc) return myco_disk_error_is_temporary(rc) ? rc : 0;
    struct myco_reader in = myco_reader(bytes, bytes_read);
    uint64_t magic = myco_read_u64(&in), config = myco_read_u64(&in);
    uint64_t cluster_id = myco_read_u64(&in);
    uint32_t crc = myco_read_u32(&in);
    if (in.failed || magic != STORE_FILE_MAGIC ||
        crc != myco_crc32c(0, bytes, STORE_VERIFICATION_FILE_SIZE - 4))
        return 0;
    store->proved_config = config;
    store->live_foreign_cluster_id = cluster_id;
    return 0;
}

void store_proof_save_to_disk(struct core_store *store)
{
    static const struct core_small_file file = {
        .path = "store", .risk = "this node can restart only while the object store is reachable"};
    struct myco_buf out = {0};
    myco_buf_u64(&out, STORE_FILE_MAGIC);
    myco_buf_u64(&out, store->proved_config);
    myco_buf_u64(&out, store->live_foreign_cluster_id);
    myco_buf_u32(&out, myco_crc32c(0, out.data, out.size));
    core_small_file_save(store->core, &file, myco_buf_as_slice(&out));
    myco_buf_free(&out);
}

void store_admission_decide(struct core_store *store)
{
    char message[252];
    store->admission.admitted = store->verdict < STORE_WRONG_STORE;
    if (store->admission.admitted) return;
    snprintf(message, sizeof message,
        "cannot join the cluster: %s. Start it with the same --store and --store-key as the other "
        "nodes",
        store_verdict_text(store->verdict));
    core_fail_node_permanently(store->core, MYCO_EWRONGCLUSTER, message);
}

static bool fetch_store_facts(struct core_store *store, uint64_t leader)
{
    struct myco_core *core = store->core;
    struct store_admission_state *admission = &store->admission;
    uint64_t now_ms = myco_now_ms(core->env);
    if (leader == core->identity.id) {
        admission->facts = store_cluster_info_for(core, leader);
        admission->is_leader_store_confirmed = false;
        return admission->facts.cluster != 0;
    }
    if (leader != admission->leader || now_ms - admission->query_sent_ms >= QUERY_INTERVAL_MS) {
        if (!core_peer_is_up(core, leader)) return false;
        admission->has_facts &= leader == admission->leader;
        admission->leader = leader;
        admission->query_sent_ms = now_ms;
        store_send_verifier_query(store, leader, 0);
    }
    return admission->has_facts;
}

/* Returns whether this node must verify its object store before it joins. It must if Raft records a
 * store for the cluster. Otherwise only a new node must, if the leader's store is confirmed. */
static bool needs_store_verification(const struct store_admission_state *admission)
{
    const struct store_facts *facts = &admission->facts;
    if (facts->store.bound_incarnation) return true;
    return !facts->store.is_detached && !facts->is_member && admission->is_leader_store_confirmed;
}

static void begin_store_access_proof(struct core_store *store, uint64_t leader)
{
    struct myco_core *core = store->core;
    struct store_admission_state *admission = &store->admission;
    uint64_t now_ms = myco_now_ms(core->env), verifier = leader;
    if (!admission->facts_received_ms) admission->facts_received_ms = now_ms + 1;
    if (store->run.active || now_ms < store->next_check_ms) return;
    if (!core->options.store && leader == core->identity.id) {
        store->verdict = STORE_ABSENT;
        store_admission_decide(store);
    } else if (!core->options.store) {
        store->next_check_ms = now_ms + STORE_RETRY_MS;
        /* Tell the leader that this node has no store, for `pulse doctor`. */
        store_request_proof_check(store, leader, 0, STORE_JOINING);
    } else if (admission->is_leader_store_confirmed || store_find_verifier(store, &verifier)) {
        if (verifier || admission->facts.is_only_member ||
            now_ms >= admission->facts_received_ms + STORE_VERIFIER_SEARCH_TIMEOUT_MS)
            store_start_identity_check(store, &admission->facts, verifier, false);
        else
            store->next_check_ms = now_ms + QUERY_INTERVAL_MS;
    }
}

bool core_store_allows_join(struct myco_core *core)
{
    struct core_store *store = core->store_check;
    uint64_t leader = myco_commands_leader(core->commands);
    core_store_proof_tick(core);
    if (store->admission.admitted || store_is_confirmed(store) || !store_check_is_enabled(core))
        return true;
    if (store->proved_config && store->proved_config == core->options.store_config_hash)
        return true;
    if (core_peer_is_up(core, leader) &&
        !core_peer_supports(core, leader, MYCO_FEATURE_STORE_IDENTITY))
        return true;
    if (!fetch_store_facts(store, leader)) return false;
    if (!store->run.active && !needs_store_verification(&store->admission)) return true;
    begin_store_access_proof(store, leader);
    return false;
}
