/* Judges the health of peers from this node's routes to them, and from their own reports. */
#include <stdio.h>

#include "consensus/leader/command_submission.h"
#include "consensus/state/policy_msgpack.h"
#include "core/member/adaptive_latency.h"
#include "core/member/member_state.h"
#include "route/route.h"

/* Returns whether the node is the primary of a shard with another in-sync replica. The leader would
 * replace it if it were down, so if it stays primary but is unreachable, we are cut off. */
static bool leads_replicated_shard(const struct myco_state *state, uint64_t node)
{
    MYCO_STATE_EACH_SHARD (at, state)
        if (at.shard->set.primary == node && at.shard->set.in_sync_count > 1) return true;
    return false;
}

bool core_is_cut_off(struct myco_core *core, char *reason, size_t size)
{
    uint64_t leader = myco_commands_leader(core->commands);
    struct myco_route_peer_info view;
    if (leader && leader != core->identity.id && !core_peer_is_up(core, leader)) {
        snprintf(
            reason, size, "this node cannot reach the leader, %s", core_node_name(core, leader));
        return true;
    }
    for (uint32_t cursor = 0; myco_route_next_peer(core->route, &cursor, &view);) {
        if (view.up || !myco_swim_has_state(core->swim, view.id, MYCO_MEMBER_ALIVE) ||
            !leads_replicated_shard(core->state, view.id))
            continue;
        snprintf(
            reason, size, "this node cannot reach the primary %s", core_node_name(core, view.id));
        return true;
    }
    return false;
}

static bool is_broken_member_link(struct myco_core *core, const struct myco_route_peer_info *view)
{
    const struct myco_member *member = myco_swim_get(core->swim, view->id);
    return view->is_broken && !(member && myco_generation_is_client(member->generation));
}

void core_pack_broken_links(struct myco_core *core, msgpack_packer *pack)
{
    struct myco_route_peer_info view;
    uint32_t broken_count = 0;
    for (uint32_t cursor = 0; myco_route_next_peer(core->route, &cursor, &view);)
        broken_count += is_broken_member_link(core, &view);
    msgpack_pack_array(pack, broken_count);
    for (uint32_t cursor = 0; myco_route_next_peer(core->route, &cursor, &view);) {
        if (!is_broken_member_link(core, &view)) continue;
        msgpack_pack_map(pack, 2);
        myco_pack_key_str(pack, "peer", core_node_name(core, view.id));
        myco_pack_key_str(pack, "via", view.up && view.via ? core_node_name(core, view.via) : "");
    }
}

enum myco_placement_fitness core_member_placement_fitness(uint64_t node, void *data)
{
    struct myco_core *core = data;
    bool is_self = node == core->identity.id;
    if (is_self ? core->latency->disk.is_stalled : core_peer_is_stalled(core, node))
        return MYCO_UNFIT_TO_VOTE;
    if (!is_self && !core_peer_is_up(core, node)) return MYCO_UNFIT_TO_VOTE;
    struct myco_node_meta meta = myco_node_meta_of(myco_swim_get(core->swim, node));
    if (meta.disk_full) return MYCO_UNFIT_TO_VOTE;
    int pressure = CORE_PRESSURE_TRACK + meta.memory_pressure;
    if (pressure == CORE_PRESSURE_CRITICAL) return MYCO_UNFIT;
    return pressure == CORE_PRESSURE_FULL ? MYCO_FIT_FOR_CURRENT : MYCO_FIT;
}
