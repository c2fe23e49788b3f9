/* Simulates scale-in during all other faults: several nodes, up to the whole cluster, leave at
 * about the same time, and nodes are drained. Two invariants are checked:
 * - After a successful leave, a node holds no shard's last replica, if another node stayed up.
 * - Once the faults are over, each draining node loses all of its replicas. */
#include "sim/scale_in.h"

#include "base/mem.h"

#define GROUP_LEAVE_INTERVAL_MS 8000 /* The mean time between two group leaves. */
#define DRAIN_INTERVAL_MS       5000 /* The mean time between starting or undoing drains. */
#define LEAVE_START_SPREAD_MS   150  /* The nodes of a group start to leave within this time. */
#define COMMAND_TIMEOUT_MS      2000

struct sim_scale_in {
    struct sim_world *world;
    struct myco_sim_random random;
    uint64_t end_time_ns;
    uint64_t group_leaves, drain_count, failed_leaves;
    unsigned toggles_in_flight;
    /* For each leaving node, a bit mask of the hosts that have stayed up since its leave began. */
    uint64_t staying_hosts[SIM_NODES_MAX];
};

static bool is_time_up(const struct sim_scale_in *scale_in)
{
    return myco_sim_now_ns(scale_in->world->sim) >= scale_in->end_time_ns;
}

static void schedule_action(
    struct sim_scale_in *scale_in, uint64_t mean_ms, void (*action)(void *data))
{
    uint64_t ms =
        myco_sim_random_between(&scale_in->random, 1, 2 * sim_scaled_ms(scale_in->world, mean_ms));
    myco_sim_schedule(scale_in->world->sim, ms * MYCO_SIM_MS, action, scale_in);
}

static bool is_serving(const struct sim_node *node)
{
    return node->core && !node->has_failed && !node->is_leaving && node->core->joined;
}

static bool can_take_commands(const struct sim_node *node)
{
    return is_serving(node) && !myco_sim_is_paused(node->world->sim, node->host);
}

static struct sim_node *random_node(struct sim_scale_in *scale_in)
{
    struct sim_world *world = scale_in->world;
    return &world->nodes[myco_sim_random_below(&scale_in->random, world->options.nodes)];
}

static void request_leave(void *data)
{
    struct sim_node *node = data;
    if (!is_time_up(node->world->scale_in) && can_take_commands(node)) sim_leave_and_restart(node);
}

static void stop_several_nodes_at_once(void *data)
{
    struct sim_scale_in *scale_in = data;
    struct sim_world *world = scale_in->world;
    if (is_time_up(scale_in)) return;
    schedule_action(scale_in, GROUP_LEAVE_INTERVAL_MS, stop_several_nodes_at_once);
    unsigned first_host = random_node(scale_in)->host;
    uint64_t group_size = myco_sim_random_between(&scale_in->random, 2, world->options.nodes);
    uint64_t spread_ms = myco_sim_random_below(&scale_in->random, 2) ? LEAVE_START_SPREAD_MS : 1;
    scale_in->group_leaves++;
    for (unsigned i = 0; i < group_size; i++) {
        uint64_t delay_ns = myco_sim_random_below(&scale_in->random, spread_ms * MYCO_SIM_MS);
        struct sim_node *node = &world->nodes[(first_host + i) % world->options.nodes];
        myco_sim_schedule(world->sim, delay_ns, request_leave, node);
    }
}

void sim_scale_in_on_leaving(struct sim_node *node)
{
    struct sim_world *world = node->world;
    uint64_t *staying_hosts = &world->scale_in->staying_hosts[node->host];
    *staying_hosts = 0;
    for (unsigned i = 0; i < world->options.nodes; i++)
        if (is_serving(&world->nodes[i])) *staying_hosts |= UINT64_C(1) << i;
}

static void on_node_down(struct sim_node *node)
{
    for (unsigned i = 0; i < node->world->options.nodes; i++)
        node->world->scale_in->staying_hosts[i] &= ~(UINT64_C(1) << node->host);
}

/* Returns a connected peer that stayed up for the whole time that `node` was leaving, or NULL. */
static const struct sim_node *find_staying_node(const struct sim_node *node)
{
    const struct sim_world *world = node->world;
    for (unsigned i = 0; i < world->options.nodes; i++) {
        const struct sim_node *other = &world->nodes[i];
        if (world->scale_in->staying_hosts[node->host] >> i & 1 && is_serving(other) &&
            core_peer_is_up(node->core, other->identity.id))
            return other;
    }
    return NULL;
}

void sim_scale_in_on_left(struct sim_node *node)
{
    if (!node->core || node->has_failed) return;
    if (myco_core_leave_result(node->core)->code) {
        node->world->scale_in->failed_leaves++;
        return;
    }
    const struct sim_node *staying_node = find_staying_node(node);
    const struct myco_state *state = node->core->state;
    for (uint32_t s = 0; staying_node && s < state->septum_count; s++) {
        const struct myco_septum_record *septum = state->septa[s];
        if (septum->options.kind != MYCO_SEPTUM_DURABLE) continue;
        for (uint32_t h = 0; h < septum->options.shard_count; h++) {
            const struct myco_shard_record *shard = &septum->shards[h];
            if (shard->from_store || shard->set.in_sync_count != 1 ||
                shard->set.in_sync[0].node != node->identity.id)
                continue;
            sim_fail(node->world,
                "node %u left successfully with the last copy of %s/%u, although node %u stays",
                node->host, septum->name, h, staying_node->host);
        }
    }
}

static void on_drain_result(const struct myco_result *result, void *data)
{
    struct sim_scale_in *scale_in = data;
    if (result->status) return;
    scale_in->drain_count++;
    sim_mark_exercised(scale_in->world, SIM_DRAIN);
}

static void on_toggled(const struct myco_result *result, void *data)
{
    struct sim_scale_in *scale_in = data;
    scale_in->toggles_in_flight--;
    on_drain_result(result, scale_in);
}

static bool have_toggles_ended(struct sim_world *world)
{
    return !world->scale_in->toggles_in_flight;
}

static void toggle_drain(void *data)
{
    struct sim_scale_in *scale_in = data;
    if (is_time_up(scale_in)) return;
    schedule_action(scale_in, DRAIN_INTERVAL_MS, toggle_drain);
    const struct sim_node *caller = random_node(scale_in), *target = random_node(scale_in);
    if (!can_take_commands(caller)) return;
    const struct myco_member_record *record =
        myco_state_member(caller->core->state, target->identity.id);
    if (!record) return;
    myco_sim_note(scale_in->world->sim, target->host, record->is_draining ? "undrain" : "drain");
    scale_in->toggles_in_flight++;
    myco_core_drain(
        caller->core, record->name, record->is_draining, COMMAND_TIMEOUT_MS, on_toggled, scale_in);
}

static bool is_draining(const struct myco_state *state, uint64_t id)
{
    const struct myco_member_record *record = myco_state_member(state, id);
    return record && record->is_draining;
}

/* Returns true if draining nodes have no replicas left, or if no other node could take them. */
static bool drains_are_complete(struct sim_world *world)
{
    const struct myco_core *leader = sim_find_leader(world);
    bool has_non_draining_node = false;
    if (!leader) return false;
    const struct myco_state *state = leader->state;
    for (unsigned i = 0; i < world->options.nodes; i++)
        has_non_draining_node |= !is_draining(state, world->nodes[i].identity.id);
    for (unsigned i = 0; has_non_draining_node && i < world->options.nodes; i++) {
        uint64_t id = world->nodes[i].identity.id;
        for (uint32_t s = 0; is_draining(state, id) && s < state->septum_count; s++)
            for (uint32_t h = 0; h < state->septa[s]->options.shard_count; h++)
                if (myco_set_has_in_sync(&state->septa[s]->shards[h].set, id, 0)) return false;
    }
    return true;
}

/* Asks the leader to cancel all drains. Returns true once no node is draining. */
static bool undo_drains(struct sim_world *world)
{
    struct myco_core *leader = sim_find_leader(world);
    bool has_no_drains = leader != NULL;
    for (unsigned i = 0; leader && i < world->options.nodes; i++) {
        const struct myco_member_record *record =
            myco_state_member(leader->state, world->nodes[i].identity.id);
        if (!record || !record->is_draining) continue;
        myco_core_drain(
            leader, record->name, true, COMMAND_TIMEOUT_MS, on_drain_result, world->scale_in);
        has_no_drains = false;
    }
    return has_no_drains;
}

void sim_scale_in_start(struct sim_world *world, uint64_t ms)
{
    struct sim_scale_in *scale_in = world->scale_in;
    if (world->options.nodes < 2 ||
        !(sim_has_feature(world, SIM_LEAVE) || sim_has_feature(world, SIM_DRAIN)))
        return;
    scale_in->end_time_ns = myco_sim_now_ns(world->sim) + ms * MYCO_SIM_MS;
    if (sim_has_feature(world, SIM_LEAVE))
        schedule_action(scale_in, GROUP_LEAVE_INTERVAL_MS, stop_several_nodes_at_once);
    if (sim_has_feature(world, SIM_DRAIN))
        schedule_action(scale_in, DRAIN_INTERVAL_MS, toggle_drain);
}

void sim_scale_in_finish(struct sim_world *world)
{
    if (!world->scale_in->end_time_ns || !sim_has_feature(world, SIM_DRAIN) || world->violation[0])
        return;
    /* The last drain command may still be in flight, and can take effect after its timeout. */
    sim_await_recovery(world, have_toggles_ended, "a drain command does not end");
    myco_sim_run_for(world->sim, sim_scaled_ms(world, 2 * COMMAND_TIMEOUT_MS));
    sim_await_recovery(world, drains_are_complete, "a draining node keeps copies after healing");
    for (unsigned waited_ms = 0; !world->violation[0] && !undo_drains(world);) {
        myco_sim_run_for(world->sim, sim_scaled_ms(world, COMMAND_TIMEOUT_MS));
        waited_ms += sim_scaled_ms(world, COMMAND_TIMEOUT_MS);
        if (waited_ms >= SIM_RECOVERY_MS) sim_fail(world, "a drain cannot be undone");
    }
}

static void open_scale_in(struct sim_world *world)
{
    world->scale_in = sim_alloc(world, sizeof *world->scale_in);
    world->scale_in->world = world;
    myco_sim_random_init(&world->scale_in->random, world->options.seed, 3801);
}

static void report_scale_in(struct sim_world *world, FILE *file)
{
    const struct sim_scale_in *scale_in = world->scale_in;
    if (!scale_in->end_time_ns) return;
    fprintf(file, "  scale-in: %llu group leaves, %llu failed leaves, %llu drains or reversals\n",
        (unsigned long long)scale_in->group_leaves, (unsigned long long)scale_in->failed_leaves,
        (unsigned long long)scale_in->drain_count);
}

const struct sim_actor_hooks sim_scale_in_actor = {
    .open = open_scale_in,
    .node_down = on_node_down,
    .report = report_scale_in,
};
