/* Connects shard management to the core's events, such as its tick (core/common/subsystem.h). */
#include "core/common/subsystem.h"

#include "core/capacity/free_space_report.h"
#include "core/member/loop_lag_and_slow_node.h"
#include "core/member/member.h"
#include "core/replication/rebalance_throttle.h"
#include "core/replication/replica_compare.h"
#include "core/replication/replication_internal.h"
#include "core/shards/active_replicas.h"

/* Advances handovers of primary roles. Runs more often than the tick, as they block writes. */
static void on_handover_timer(void *data)
{
    struct myco_core *core = data;
    if (core->leaving)
        core_leave_tick(core);
    else
        core_hand_over_primaries(core, core_loop_lag(core)->is_slow);
}

static void open_shards_component(struct myco_core *core)
{
    core->shards = myco_alloc(sizeof *core->shards);
    myco_list_init(&core->shards->dirty_replicas);
    myco_list_init(&core->active_replicas);
    myco_list_init(&core->shards->loss_requests);
    myco_timer_init(&core->shards->handover_timer, core->env, on_handover_timer, core);
    core_moves_open(core);
    core_snapshots_open(core);
    core_compare_open(core);
}

static void on_tick(struct myco_core *core)
{
    core_replicas_tick(core);
    core_reserve_shard_log_offsets(core);
    core_disk_space_tick(core);
    core_load_report_tick(core);
    core_capacity_tick(core);
    if (!core->leaving) core_hand_over_primaries(core, core_loop_lag(core)->is_slow);
}

static bool all_replicas_idle(struct myco_core *core)
{
    CORE_EACH_ACTIVE (replica, core)
        if (replica->loading_epoch || replica->frozen_barrier ||
            myco_shard_is_sealed(replica->shard) || !myco_shard_is_idle(replica->shard))
            return false;
    return true;
}

static void on_septum_changed(struct myco_core *core, const struct myco_septum_record *septum)
{
    for (uint32_t i = 0; i < septum->options.shard_count; i++) {
        struct core_replica *replica = core_replica_find(core, septum->id, i);
        if (!replica) continue;
        core_activate(replica);
        core_expire_on_options(replica, &septum->options);
    }
    core_moves_invalidate_policy(core);
}

/* Wakes all replicas when a member dies, so that primaries remove it from their replica sets. */
static void on_member_changed(
    struct myco_core *core, const struct myco_member *current, const struct myco_member *previous)
{
    if (current->state >= MYCO_MEMBER_DEAD && (!previous || previous->state < MYCO_MEMBER_DEAD))
        core_activate_all_replicas(core);
}

static void on_members_changed(struct myco_core *core)
{
    core_compare_check_reused_generation(core);
    core_activate_all_replicas(core);
}

static void on_features_changed(struct myco_core *core, struct myco_features active)
{
    (void)active;
    core_compare_enable_if_active(core);
    core_activate_all_replicas(core);
}

static void on_policy_changed(
    struct myco_core *core, int kind, const struct myco_policy_version *version)
{
    (void)version;
    if (kind == MYCO_POLICY_BALANCE) core_moves_invalidate_policy(core);
}

static void stop_shards(struct myco_core *core)
{
    myco_timer_stop(&core->shards->handover_timer);
    core_replicas_close(core);
    core_moves_close(core);
    core_snapshots_close(core);
}

static void free_shards_component(struct myco_core *core)
{
    core_compare_close(core);
    myco_free(core->shards);
}

const struct core_component core_shards_component = {.open = open_shards_component,
    .on_tick = on_tick,
    .is_idle = all_replicas_idle,
    .on_gossip_member = on_member_changed,
    .on_members = on_members_changed,
    .on_features = on_features_changed,
    .on_peer_up = core_replicas_on_peer_up,
    .on_peer_down = core_replicas_on_peer_down,
    .on_septum = on_septum_changed,
    .on_policy = on_policy_changed,
    .stop = stop_shards,
    .close = core_accept_loss_close,
    .free = free_shards_component};
