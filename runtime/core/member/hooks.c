/* The hooks of the member component (core/common/subsystem.h). */
#include "core/common/subsystem.h"

#include "core/member/gossip_key_rotation.h"
#include "core/member/member_state.h"
#include "route/route.h"

static void open_membership(struct myco_core *core)
{
    core->member = myco_alloc(sizeof *core->member);
    myco_list_init(&core->member->unsaved_files);
    core_policy_open(core);
    core_topology_open(core);
    myco_timer_init(&core->member->lag_probe_timer, core->env, core_loop_lag_start_probe, core);
}

static void on_members_changed(struct myco_core *core)
{
    core->member->metrics.is_stale = true;
    core_topology_changed(core);
}

static void on_member_changed(
    struct myco_core *core, const struct myco_member *current, const struct myco_member *previous)
{
    (void)previous;
    myco_route_set_peer_slow(core->route, current->id, core_member_is_slow(core, current->id));
    on_members_changed(core);
}

static void on_policy_changed(struct myco_core *core, int kind)
{
    if (kind == MYCO_POLICY_TOPOLOGY) core_topology_changed(core);
}

static void after_tick(struct myco_core *core)
{
    core_keys_tick(core);
    core_copy_check_tick(core);
    core_small_files_tick(core);
}

static void free_member_state(struct myco_core *core)
{
    core_lost_files_close(core);
    core_keys_close(core);
    core_small_files_close(core);
    core_topology_close(core);
    myco_map_free_with_values(&core->member->own_cluster.other_cluster_nodes);
    core_policy_close(core);
    myco_free(core->member);
}

const struct core_component core_member_component = {.open = open_membership,
    .on_tick = core_member_metrics_tick,
    .after_tick = after_tick,
    .on_gossip_member = on_member_changed,
    .on_members = on_members_changed,
    .on_election = core_topology_on_election,
    .on_policy = on_policy_changed,
    .on_features = core_topology_changed,
    .stop = core_loop_lag_stop_probe,
    .free = free_member_state};
