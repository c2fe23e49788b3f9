/* The inspection topics "voters" (the Raft group), "holdings" (each member's leaderships and
 * replicas) and "events". */
#include "consensus/leader/bootstrap_expected_nodes.h"
#include "consensus/state/policy_msgpack.h"
#include "core/common/event_log.h"
#include "core/inspect/event_sources.h"
#include "core/inspect/inspect_internal.h"
#include "core/member/member.h"
#include "core/stream/segment_handover.h"

static void pack_server(msgpack_packer *pack, const struct myco_core *core,
    const struct myco_raft_server *server, uint64_t last_index)
{
    uint64_t match_index = 0, contact_ms = events_last_contact_ms(core, server->id);
    bool has_match_index = myco_raft_log_match_index(core->log, server->id, &match_index),
         is_self = server->id == core->identity.id;
    struct myco_addr addr;
    char text[MYCO_ADDR_TEXT_MAX];
    bool has_addr = core_member_addr(core, server->id, &addr);
    msgpack_pack_map(pack, 4U + has_addr + (has_match_index ? 2 : 0) + (contact_ms ? 1 : 0));
    if (has_addr) myco_pack_key_str(pack, "addr", myco_addr_text(&addr, text));
    myco_pack_key_str(pack, "name", core_node_name(core, server->id));
    myco_pack_key_id(pack, "id", server->id);
    myco_pack_key_str(pack, "role", myco_role_name(server->role));
    myco_pack_key_bool(pack, "self", is_self);
    if (has_match_index) {
        myco_pack_key_u64(pack, "match", match_index);
        myco_pack_key_u64(pack, "lag", last_index > match_index ? last_index - match_index : 0);
    }
    if (contact_ms) myco_pack_key_u64(pack, "contact_ms", myco_now_ms(core->env) - contact_ms);
}

void inspect_voters(struct myco_core *core, msgpack_packer *pack)
{
    struct myco_raft_server servers[RAFT_SERVERS_MAX];
    uint64_t leader = myco_raft_log_leader(core->log),
             last_index = myco_raft_log_last_index(core->log);
    size_t server_count = leader
                              ? myco_raft_log_servers(core->log, servers, RAFT_SERVERS_MAX)
                              : myco_raft_log_latest_servers(core->log, servers, RAFT_SERVERS_MAX);
    msgpack_pack_map(pack, 6);
    myco_pack_key_str(pack, "leader", leader ? core_node_name(core, leader) : NULL);
    myco_pack_key_u64(pack, "term", myco_raft_log_term(core->log));
    myco_pack_key_u64(pack, "commit_index", myco_raft_log_commit_index(core->log));
    myco_pack_key_u64(pack, "applied_index", myco_raft_log_applied_index(core->log));
    myco_pack_key_u64(pack, "last_index", last_index);
    myco_pack_key_array(pack, "servers", server_count);
    for (size_t i = 0; i < server_count; i++) pack_server(pack, core, &servers[i], last_index);
}

struct member_counts {
    uint32_t leaderships, primaries, replicas, joining, sole_replicas;
};

static void add_to_member_counts(struct myco_core *core, struct myco_map *counts,
    const struct myco_septum_record *septum, const struct myco_shard_record *shard)
{
    const struct myco_replica_set *set = &shard->set;
    struct member_counts *primary = set->primary ? myco_map_get(counts, set->primary) : NULL;
    if (primary) primary->primaries++;
    for (uint8_t i = 0; i < set->in_sync_count; i++) {
        struct member_counts *member = myco_map_get(counts, set->in_sync[i].node);
        if (!member) continue;
        member->replicas++;
        member->sole_replicas += core_is_last_replica(core, septum, shard, set->in_sync[i].node);
    }
    for (uint8_t i = 0; i < set->joining_count; i++) {
        struct member_counts *member = myco_map_get(counts, set->joining[i].node);
        if (member) member->joining++;
    }
}

static void count_roles_per_member(struct myco_core *core, struct myco_map *counts)
{
    const struct myco_state *state = core->state;
    MYCO_MAP_EACH (struct myco_member_record, record, &state->members)
        myco_map_put(counts, record->id, myco_alloc(sizeof(struct member_counts)));
    for (uint32_t i = 0; i < state->election_count; i++) {
        uint64_t id = state->elections[i]->holder;
        struct member_counts *holding = id ? myco_map_get(counts, id) : NULL;
        if (holding) holding->leaderships++;
    }
    MYCO_STATE_EACH_SHARD (at, state) add_to_member_counts(core, counts, at.septum, at.shard);
}

static bool has_unverified_files(struct myco_core *core, uint64_t id)
{
    if (!myco_state_member(core->state, id)->is_draining ||
        !myco_state_feature(core->state, MYCO_FEATURE_INTACT_COPIES))
        return false;
    if (id == core->identity.id) return !core_handover_is_drained(core);
    return !myco_node_meta_of(myco_swim_get(core->swim, id)).is_drained;
}

void inspect_member_role_counts(struct myco_core *core, msgpack_packer *pack)
{
    struct myco_map counts_by_member = {0};
    count_roles_per_member(core, &counts_by_member);
    msgpack_pack_array(pack, counts_by_member.count);
    MYCO_MAP_EACH_PAIR (struct member_counts, role_counts, node_id, &counts_by_member) {
        msgpack_pack_map(pack, 9);
        myco_pack_key_id(pack, "id", node_id);
        myco_pack_key_str(pack, "name", core_node_name(core, node_id));
        myco_pack_key_u64(pack, "leads", role_counts->leaderships);
        myco_pack_key_u64(pack, "primaries", role_counts->primaries);
        myco_pack_key_u64(pack, "copies", role_counts->replicas);
        myco_pack_key_u64(pack, "joining", role_counts->joining);
        myco_pack_key_u64(pack, "last_copies", role_counts->sole_replicas);
        myco_pack_key_bool(pack, "unverified_files", has_unverified_files(core, node_id));
        myco_pack_key_bool(pack, "removed", myco_state_is_removed(core->state, node_id));
    }
    myco_map_free_with_values(&counts_by_member);
}

void inspect_cluster_events(struct myco_core *core, msgpack_packer *pack)
{
    event_log_pack(core->event_log, pack);
}
