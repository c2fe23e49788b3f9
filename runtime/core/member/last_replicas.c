/* Finds the shards of which a member holds the last replica, and updates the metrics about dead and
 * draining members. */
#include "core/member/member_state.h"

/* The minimum time between counts of last replicas, as each reads all shards. */
#define RECOUNT_INTERVAL_MS 1000

bool core_member_is_running(struct myco_core *core, uint64_t id)
{
    return id == core->identity.id || myco_swim_is_live(core->swim, id);
}

/* Returns whether losing the shard would lose durable data. False if it will load from backup. */
static bool has_durable_data(
    const struct myco_septum_record *septum, const struct myco_shard_record *shard)
{
    return septum->options.kind == MYCO_SEPTUM_DURABLE && !shard->from_store &&
           shard->set.in_sync_count > 0;
}

static bool has_other_running_replica(
    struct myco_core *core, const struct myco_replica_set *set, uint64_t except)
{
    for (uint8_t i = 0; i < set->in_sync_count; i++)
        if (set->in_sync[i].node != except && core_member_is_running(core, set->in_sync[i].node))
            return true;
    return false;
}

bool core_is_last_replica(struct myco_core *core, const struct myco_septum_record *septum,
    const struct myco_shard_record *shard, uint64_t id)
{
    return has_durable_data(septum, shard) && myco_set_has_in_sync(&shard->set, id, 0) &&
           !has_other_running_replica(core, &shard->set, id);
}

uint32_t core_count_last_replicas(struct myco_core *core, uint64_t id, const char **name)
{
    uint32_t shard_count = 0;
    MYCO_STATE_EACH_SHARD (at, core->state) {
        if (!core_is_last_replica(core, at.septum, at.shard, id)) continue;
        if (shard_count++ == 0 && name) *name = at.septum->name;
    }
    return shard_count;
}

static uint32_t count_draining_replicas(
    const struct myco_state *state, const struct myco_replica_set *set)
{
    uint32_t draining_count = 0;
    for (uint8_t i = 0; i < set->in_sync_count; i++) {
        const struct myco_member_record *record = myco_state_member(state, set->in_sync[i].node);
        draining_count += record && record->is_draining;
    }
    return draining_count;
}

static void update_member_metrics(struct myco_core *core)
{
    const struct myco_state *state = core->state;
    uint32_t offline_count = 0, dead = 0, draining = 0, stranded = 0, to_drain = 0;
    MYCO_MAP_EACH (struct myco_member_record, record, &state->members) {
        bool running = core_member_is_running(core, record->id);
        offline_count += !running;
        dead += !running && !record->has_left && !record->is_replaced &&
                !myco_swim_has_state(core->swim, record->id, MYCO_MEMBER_LEFT);
        draining += record->is_draining && !record->has_left;
    }
    MYCO_STATE_EACH_SHARD (at, state) {
        if (!offline_count && !draining) break;
        stranded += has_durable_data(at.septum, at.shard) &&
                    !has_other_running_replica(core, &at.shard->set, 0);
        if (draining) to_drain += count_draining_replicas(state, &at.shard->set);
    }
    MYCO_METRIC_SET(core->env->metrics, MEMBERS_DEAD, dead);
    MYCO_METRIC_SET(core->env->metrics, MEMBERS_DRAINING, draining);
    MYCO_METRIC_SET(core->env->metrics, HYPHAE_STRANDED, stranded);
    MYCO_METRIC_SET(core->env->metrics, DRAIN_COPIES, to_drain);
}

void core_member_metrics_tick(struct myco_core *core)
{
    struct core_member_metrics *metrics = &core->member->metrics;
    uint64_t now_ms = myco_now_ms(core->env);
    if (!metrics->is_stale || now_ms < metrics->next_update_ms) return;
    *metrics = (struct core_member_metrics){.next_update_ms = now_ms + RECOUNT_INTERVAL_MS};
    update_member_metrics(core);
}

void core_member_metrics_invalidate(struct myco_core *core)
{
    core->member->metrics.is_stale = true;
}

/* Returns whether the node discarded its corrupt data, and rejoined under the same name. */
static bool has_rejoined_with_new_id(struct myco_core *core, const struct myco_member_record *old)
{
    MYCO_MAP_EACH (struct myco_member_record, member, &core->state->members)
        if (member->id != old->id && !member->has_left && strcmp(member->name, old->name) == 0 &&
            (member->id == core->identity.id || core_peer_is_up(core, member->id)))
            return true;
    return false;
}

bool core_node_may_hold_data(struct myco_core *core, uint64_t node)
{
    const struct myco_member_record *member = myco_state_member(core->state, node);
    if (!member || myco_state_is_removed(core->state, node)) return false;
    return core_peer_is_up(core, node) || !has_rejoined_with_new_id(core, member);
}
