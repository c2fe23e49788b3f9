/* Tracks which members are stopping, so that a shutdown of all nodes can be recognised. Nothing is
 * handed over then, because the shards would only circulate among the leaving nodes. */
#include "core/lifecycle/lifecycle_internal.h"

bool core_member_has_stopped(struct myco_core *core, uint64_t id)
{
    const struct myco_member_record *record = myco_state_member(core->state, id);
    const struct myco_member *member = myco_swim_get(core->swim, id);
    const uint64_t *stop_generation = myco_map_get(&core->lifecycle->leave.stopping_peers, id);
    const struct core_peer *peer = myco_map_get(&core->peers, id);
    uint64_t generation = member ? member->generation : 0;
    if (id == core->identity.id) return true;
    if (peer && peer->generation > generation) /* It restarted, and gossip does not know yet. */
        generation = peer->generation;
    else if (member && member->state == MYCO_MEMBER_LEFT)
        return true;
    return (stop_generation && *stop_generation >= generation) ||
           (record && record->has_left && record->generation >= generation);
}

bool core_all_members_have_stopped(struct myco_core *core)
{
    MYCO_MAP_EACH (struct myco_member_record, record, &core->state->members)
        if (!core_member_has_stopped(core, record->id)) return false;
    return true;
}
