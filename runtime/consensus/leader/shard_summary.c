/* A summary of all shards, rebuilt only after a command that may have changed them. It keeps the
 * cost of an idle iteration of the leader's control loop independent of the number of septa. */
#include "base/hash.h"
#include "base/mem.h"
#include "consensus/leader/controller.h"

/* Returns true if this kind of command cannot change shards. Only frequent kinds are listed. */
static bool leaves_shards_unchanged(uint8_t kind)
{
    return kind == MYCO_COMMAND_LOCK || kind == MYCO_COMMAND_UNLOCK ||
           kind == MYCO_COMMAND_CAMPAIGN || kind == MYCO_COMMAND_CAMPAIGN_WITH ||
           kind == MYCO_COMMAND_RESIGN || kind == MYCO_COMMAND_GRANT ||
           kind == MYCO_COMMAND_BARRIER || kind == MYCO_COMMAND_SUBJECTS;
}

void myco__controller_invalidate_summary(struct myco_controller *controller, uint8_t kind)
{
    if (!leaves_shards_unchanged(kind)) controller->summary.is_up_to_date = false;
}

static void count_shard(struct myco_shard_summary *summary, const struct myco_shard_record *shard)
{
    struct myco_replica_holder primary = {shard->set.primary, 0};
    summary->unplaced_shards += !shard->target_count || !primary.node;
    for (uint8_t i = 0; i < shard->set.in_sync_count; i++) {
        const struct myco_replica_holder *holder = &shard->set.in_sync[i];
        if (holder->node == primary.node)
            primary.generation = holder->generation;
        else
            summary->has_surplus_replica |= !myco_shard_has_target_node(shard, holder->node);
    }
    uint64_t key = myco_hash_mix(primary.node, primary.generation);
    if (primary.node && !myco_map_get(&summary->primary_nodes, key))
        myco_map_put(&summary->primary_nodes, key, myco_memdup(&primary, sizeof primary));
}

void myco__controller_rebuild_shard_summary(struct myco_controller *controller)
{
    const struct myco_state *state = controller->options.state;
    struct myco_shard_summary *summary = &controller->summary;
    if (summary->is_up_to_date) return;
    myco_map_free_with_values(&controller->summary.primary_nodes);
    *summary = (struct myco_shard_summary){.is_up_to_date = true};
    controller->load.are_totals_current = false;
    controller->full_shard_scan_count++;
    MYCO_STATE_EACH_SHARD (at, state) count_shard(summary, at.shard);
    MYCO_MAP_EACH (struct myco_member_record, member, &state->members) {
        if (!member->is_draining || member->has_left) continue;
        MYCO_STATE_EACH_SHARD (at, state)
            summary->replicas_on_draining_nodes += myco_shard_has_target_node(at.shard, member->id);
    }
}
