/* Simulates operator actions during faults: graceful leaves, and changes and rollbacks of policies,
 * including the topology. It has its own random generator, so it does not affect other workloads. A
 * leave may be interrupted by a crash, a partition or its deadline. In any case, the process exits,
 * and later restarts with the same data directory. */
#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "sim/scale_in.h"
#include "sim/world.h"

#define LEAVE_INTERVAL_MS    6000 /* Each interval is the mean time between two such actions. */
#define POLICY_INTERVAL_MS   4000
#define TOPOLOGY_INTERVAL_MS 5000
#define LEAVE_TIMEOUT_MS     2000
#define POLICY_TIMEOUT_MS    2000

struct sim_operator {
    struct sim_world *world;
    struct myco_sim_random random;
    uint64_t until_ns;
    uint64_t leaves_started, leaves_finished, policy_changes, topology_changes, accepted_count,
        rejected_count;
    bool is_running;
};

struct pending_restart {
    struct sim_operator *actions;
    struct sim_node *node;
    /* The node's `start_count` at the leave, to detect a later restart. */
    unsigned start_count_at_leave;
};

static void new_operator_actor(struct sim_world *world)
{
    struct sim_operator *actions = sim_alloc(world, sizeof *actions);
    actions->world = world;
    myco_sim_random_init(&actions->random, world->options.seed, 78);
    world->operator_actions = actions;
}

static bool should_stop_actions(const struct sim_operator *actions)
{
    return !actions->is_running || myco_sim_now_ns(actions->world->sim) >= actions->until_ns;
}

/* Schedules an action after a delay that is uniform in [1, 2 × mean]. */
static void schedule_action(
    struct sim_operator *actions, uint64_t mean_ms, void (*action)(void *data))
{
    uint64_t ms =
        myco_sim_random_between(&actions->random, 1, 2 * sim_scaled_ms(actions->world, mean_ms));
    myco_sim_schedule(actions->world->sim, ms * MYCO_SIM_MS, action, actions);
}

static void restart_after_leave(void *data)
{
    struct pending_restart *restart = data;
    struct sim_node *node = restart->node;
    if (node->core && node->start_count == restart->start_count_at_leave) {
        uint64_t ms = myco_sim_random_between(&restart->actions->random, 50, 3000);
        sim_node_restart(node, ms);
    }
    myco_free(restart);
}

/* Handles a finished leave. The node's code is still on the stack, so the exit is deferred. */
static void on_node_left_cluster(void *data)
{
    struct sim_node *node = data;
    struct sim_operator *actions = node->world->operator_actions;
    struct pending_restart *restart = myco_alloc(sizeof *restart);
    *restart = (struct pending_restart){actions, node, node->start_count};
    actions->leaves_finished++;
    sim_scale_in_on_left(node);
    myco_sim_schedule(node->world->sim, 0, restart_after_leave, restart);
}

/* A node of an older release does not leave: the cluster could activate features while it is away,
 * and it would halt on its return. */
void sim_leave_and_restart(struct sim_node *node)
{
    struct sim_world *world = node->world;
    if (world->options.nodes < 2 || node->is_old_version) return;
    world->operator_actions->leaves_started++;
    node->is_leaving = true;
    sim_mark_exercised(world, SIM_LEAVE);
    myco_sim_note(world->sim, node->host, "leaves as planned");
    sim_pubsub_on_node_down(node);
    sim_fencing_on_node_down(node);
    sim_scale_in_on_leaving(node);
    myco_core_leave(node->core, LEAVE_TIMEOUT_MS, on_node_left_cluster, node);
}

static void make_random_node_leave(void *data)
{
    struct sim_operator *actions = data;
    if (should_stop_actions(actions)) return;
    struct sim_node *node = sim_pick_node(actions->world, &actions->random);
    schedule_action(actions, LEAVE_INTERVAL_MS, make_random_node_leave);
    if (node) sim_leave_and_restart(node);
}

static const struct {
    int kind;
    const char *name, *source;
} policies[] = {
    {MYCO_POLICY_PERSISTENCE, "hurried",
        "return { kind = 'persistence', doc = 'Twice a second.',\n"
        "  plan = function() return { every_ms = 500, snapshot_segments = 3, retain_ms = 600000 } "
        "end,\n"
        "  examples = { { given = { septum = 'a', kind = 'durable', level = 'disk', hyphae = 1 },\n"
        "    expect = function(plan) return plan.every_ms == 500 end } } }"},
    {MYCO_POLICY_PLACEMENT, "rotated",
        "return { kind = 'placement', doc = 'One after the other.',\n"
        "  place = function(world)\n"
        "    local answer, count = {}, #world.members\n"
        "    for hypha = 1, world.hyphae do\n"
        "      local copies = {}\n"
        "      for copy = 1, math.min(world.copies, count) do\n"
        "        copies[copy] = world.members[(hypha + copy - 2) % count + 1].id\n"
        "      end\n"
        "      answer[hypha] = copies\n"
        "    end\n"
        "    return answer\n"
        "  end,\n"
        "  examples = { { given = { septum = 'a', hyphae = 1, copies = 1, current = {},\n"
        "    members = { { id = 'a', name = 'n', labels = {}, weight = 1.0 } } },\n"
        "    expect = { { 'a' } } } } }"},
    {MYCO_POLICY_ELECTION, "last",
        "return { kind = 'election', doc = 'Always the last.',\n"
        "  elect = function(world)\n"
        "    local last = world.candidates[#world.candidates]\n"
        "    return last and last.id\n"
        "  end,\n"
        "  examples = { { given = { name = 'm', candidates = {}, leaderships = {} },\n"
        "    expect = function(id) return id == nil end } } }"},
    {MYCO_POLICY_VOTERS, "youngest",
        "return { kind = 'voters', doc = 'The last three of the list, whoever votes.',\n"
        "  choose = function(world)\n"
        "    local answer, count = { voters = {}, standbys = {} }, #world.members\n"
        "    for i = math.max(1, count - 2), count do\n"
        "      answer.voters[#answer.voters + 1] = world.members[i].id\n"
        "    end\n"
        "    return answer\n"
        "  end,\n"
        "  examples = { { given = { members = { { id = 'a', name = 'n', labels = {} } }, current = "
        "{},\n"
        "    voters_max = 5, standbys_max = 2 }, expect = { voters = { 'a' }, standbys = {} } } } "
        "}"},
    {MYCO_POLICY_PLACEMENT, "broken",
        "return { kind = 'placement', doc = 'Fails in a cluster.',\n"
        "  place = function(world)\n"
        "    if world.septum ~= 'example' then error('what is ' .. world.septum .. '?') end\n"
        "    return { { world.members[1].id } }\n"
        "  end,\n"
        "  examples = { { given = { septum = 'example', hyphae = 1, copies = 1, current = {},\n"
        "    members = { { id = 'a', name = 'n', labels = {}, weight = 1.0 } } },\n"
        "    expect = { { 'a' } } } } }"},
};
#define POLICY_COUNT              (sizeof policies / sizeof *policies)
#define BROKEN_POLICY_INDEX       (POLICY_COUNT - 1)
#define CHANGES_PER_BROKEN_POLICY 5 /* Every fifth policy change applies the broken policy. */

static void on_policy_result(const struct myco_result *result, void *data)
{
    struct sim_operator *actions = data;
    ++*(result->status ? &actions->rejected_count : &actions->accepted_count);
    if (result->status == 0) sim_mark_exercised(actions->world, SIM_POLICY);
}

/* Applies a policy as myco_policy_apply() does: the node checks it, then submits it to the log. */
static void apply_policy(
    struct sim_operator *actions, struct sim_node *node, size_t policy_index, uint64_t now_ms)
{
    struct myco_slice source = myco_str(policies[policy_index].source);
    struct myco_policy_engine engine = myco_policies_engine(node->policies);
    struct myco_buf body = {0};
    struct myco_err err = {0};
    if (engine.check(
            policies[policy_index].kind, policies[policy_index].name, source, &err, engine.data)) {
        sim_fail(actions->world, "the policy %s is refused: %s", policies[policy_index].name,
            err.message);
        return;
    }
    myco_command_policy(
        &body, policies[policy_index].kind, policies[policy_index].name, source, "sim", now_ms);
    myco_core_submit(
        node->core, MYCO_COMMAND_POLICY, &body, POLICY_TIMEOUT_MS, on_policy_result, actions);
}

static void change_policy(void *data)
{
    struct sim_operator *actions = data;
    if (should_stop_actions(actions)) return;
    struct sim_node *node = sim_pick_node(actions->world, &actions->random);
    size_t policy_index = (size_t)myco_sim_random_below(&actions->random, BROKEN_POLICY_INDEX);
    bool rolls_back = myco_sim_random_below(&actions->random, 3) == 0;
    schedule_action(actions, POLICY_INTERVAL_MS, change_policy);
    if (!node || !node->policies || actions->world->options.policy_count) return;
    struct myco_env *env = myco_sim_env(actions->world->sim, node->host);
    uint64_t now_ms = env->ops->wall_ms(env);
    if (++actions->policy_changes % CHANGES_PER_BROKEN_POLICY == 0)
        policy_index = BROKEN_POLICY_INDEX, rolls_back = false;
    if (!rolls_back) {
        apply_policy(actions, node, policy_index, now_ms);
        return;
    }
    struct myco_buf body = {0};
    myco_command_rollback(&body, policies[policy_index].kind, "sim", now_ms);
    myco_core_submit(
        node->core, MYCO_COMMAND_ROLLBACK, &body, POLICY_TIMEOUT_MS, on_policy_result, actions);
}

/* Alternates between a mesh and the --topology policy, which reroutes all traffic in flight. */
static void change_topology(void *data)
{
    struct sim_operator *actions = data;
    const struct sim_options *options = &actions->world->options;
    struct myco_err err = {0};
    if (should_stop_actions(actions)) return;
    const struct sim_node *node = sim_pick_node(actions->world, &actions->random);
    schedule_action(actions, TOPOLOGY_INTERVAL_MS, change_topology);
    if (!node) return;
    const char *name = ++actions->topology_changes % 2 ? "mesh" : options->topology_policy;
    if (sim_submit_topology_policy(node->core, options->lua_path, name, &err))
        sim_fail(actions->world, "%s", err.message);
    sim_mark_exercised(actions->world, SIM_TOPOLOGY);
}

/* Returns false while the test's deliberately broken placement policy is active on any node. */
bool sim_operator_policies_work(struct sim_world *world)
{
    for (unsigned i = 0; i < world->options.nodes; i++) {
        const struct myco_core *core = world->nodes[i].core;
        const struct myco_policy_version *version =
            core ? myco_state_policy(core->state, MYCO_POLICY_PLACEMENT) : NULL;
        if (version && strcmp(version->name, policies[BROKEN_POLICY_INDEX].name) == 0) return false;
    }
    return true;
}

void sim_operator_start(struct sim_world *world, uint64_t ms)
{
    struct sim_operator *actions = world->operator_actions;
    actions->until_ns = myco_sim_now_ns(world->sim) + ms * MYCO_SIM_MS;
    actions->is_running = true;
    if (sim_has_feature(world, SIM_LEAVE))
        schedule_action(actions, LEAVE_INTERVAL_MS, make_random_node_leave);
    if (sim_has_feature(world, SIM_POLICY))
        schedule_action(actions, POLICY_INTERVAL_MS, change_policy);
    if (sim_has_feature(world, SIM_TOPOLOGY))
        schedule_action(actions, TOPOLOGY_INTERVAL_MS, change_topology);
}

/* Ends the actions. Nodes that are still leaving are restarted, as a supervisor would do. */
void sim_operator_stop(struct sim_world *world)
{
    world->operator_actions->is_running = false;
    for (unsigned i = 0; i < world->options.nodes; i++)
        if (world->nodes[i].is_leaving && world->nodes[i].core)
            sim_node_restart(&world->nodes[i], 100);
}

static void report_operator_actions(struct sim_world *world, FILE *file)
{
    const struct sim_operator *actions = world->operator_actions;
    fprintf(file,
        "  operators: %llu leaves (%llu to their end), %llu changes of policies (%llu done, %llu "
        "not)\n",
        (unsigned long long)actions->leaves_started, (unsigned long long)actions->leaves_finished,
        (unsigned long long)actions->policy_changes, (unsigned long long)actions->accepted_count,
        (unsigned long long)actions->rejected_count);
    if (world->options.topology_policy)
        fprintf(file, "  the topology changed %llu times\n",
            (unsigned long long)actions->topology_changes);
}

const struct sim_actor_hooks sim_operator_actor = {
    .open = new_operator_actor,
    .report = report_operator_actions,
};
