/* Publishes this node's metadata in gossip: its roles, its health and what it can serve. */
#include "base/hash.h"
#include "core/engine/commands.h"
#include "core/lifecycle/lifecycle_internal.h"
#include "core/serve/memory_pressure.h"
#include "core/shards/replicas.h"
#include "core/stream/segment_handover.h"

/* Returns whether to gossip this node's failure. Not for EDENIED: another node may own its ID. */
static bool should_gossip_failure(const struct myco_core *core)
{
    return core_member_has_failed(core) && core->failure.code != MYCO_EDENIED;
}

bool core_member_has_failed(const struct myco_core *core)
{
    if (!core->failed || myco_state_is_removed(core->state, core->identity.id)) return false;
    if (core_is_client_node(core)) return false; /* Nobody needs it back. */
    if (core->joined) return true;
    return !myco_raft_log_is_empty(core->log) && core->failure.code != MYCO_EDENIED;
}

void core_gossip_announce_failure(struct myco_core *core)
{
    if (core->swim && core_is_client_node(core)) myco_swim_leave(core->swim);
    if (!core->swim || !should_gossip_failure(core)) return;
    core_gossip_update_meta(core);
    myco_swim_announce_metadata(core->swim);
}

static uint32_t missing_policies(const struct myco_core *core)
{
    if (!core->options.cannot_run_policies) return 0;
    return core_is_client_node(core) ? MYCO_POLICIES_OF_CLIENT_NODES : MYCO_POLICIES_OF_MEMBERS;
}

void core_gossip_update_meta(struct myco_core *core)
{
    bool is_new_node = myco_raft_log_is_empty(core->log) && !core->joined;
    struct myco_node_meta meta = {
        .has_no_cluster = is_new_node,
        .awaits_seeds = is_new_node && core->options.expected_nodes > 1 && core->swim &&
                        myco_swim_awaits_seeds(core->swim),
        .is_leader = myco_raft_log_is_leader(core->log),
        .is_slow = core->member->is_slow_or_disk_hung,
        .disk_full = core_disk_space(core)->is_full,
        .memory_pressure = core_memory_gossip_level(core),
        .is_embedded = core->options.is_embedded,
        .is_diskless = core->options.store_lease_ms != 0,
        .lacks_engine = core_engine_error(core) != NULL,
        .seeks_segments = core_handover_seeks_segments(core),
        .is_drained = core_handover_is_drained(core),
        .missing_policies = missing_policies(core),
        .expected_nodes = core->options.expected_nodes,
        .raft_term = myco_raft_log_term(core->log),
        .cluster = core->state->cluster,
        .features = core->state->features_supported,
        .admin_address = myco_str(core->member->admin_addr),
        .version = myco_str(myco_version()),
        .failure_text = myco_str(should_gossip_failure(core) ? core->failure.message : ""),
    };
    if (!meta.is_leader) meta.raft_term = 0; /* Otherwise every new term would be gossiped. */
    struct myco_buf out = {0};
    myco_node_gossip_metadata_encode(&meta, &out);
    uint64_t hash = myco_hash(out.data, out.size);
    if (hash != core->lifecycle->meta_hash && core->swim) {
        core->lifecycle->meta_hash = hash;
        myco_swim_set_meta(core->swim, myco_buf_as_slice(&out));
    }
    myco_buf_free(&out);
}
