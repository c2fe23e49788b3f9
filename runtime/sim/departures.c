/* Members come and go under load, and the leader forgets each as early as it may:
 * - A node leaves, and returns with its data directory.
 * - A node is disconnected, and must join again without a restart.
 * - A node crashes. Once it is forgotten, its disk is wiped, which must lose no data. A new node on
 *   its address must stay alone until it is given a seed. */
#include "sim/departures.h"

#include "consensus/leader/controller.h"
#include "core/member/member.h"

#define DEAD_SERVER_MS     1500
#define FORGET_TIMEOUT_MS  15000
#define LEAVE_AND_START_MS 6000
#define STRANGER_MS        3000
#define SEED_HOST_COUNT    2 /* The first hosts are seeds, and so accept any cluster. */

struct departure {
    struct sim_world *world;
    struct sim_node *node;
    uint64_t id;
};

/* Also makes the current leader eager to forget. */
static bool is_forgotten(void *data)
{
    struct departure *departure = data;
    struct myco_core *leader = sim_find_leader(departure->world);
    if (!leader) return false;
    leader->controller->options.departed_members_max = 0;
    leader->controller->options.dead_server_ms = DEAD_SERVER_MS;
    if (myco_state_member(leader->state, departure->id)) return false;
    if (myco_raft_log_role(leader->log, departure->id) != MYCO_ROLE_NONE ||
        myco_state_has_shard_on(leader->state, departure->id))
        sim_fail(departure->world, "a member was forgotten although it has a vote or a shard");
    return true;
}

/* Returns false if the member is still needed after `ms`, for example for its last copy. */
MYCO_OPTIONAL_RESULT static bool await_forgotten(
    struct departure *departure, uint64_t ms, enum sim_mark mark)
{
    if (!sim_run_until(departure->world, is_forgotten, departure, ms)) return false;
    sim_reach(departure->world, mark);
    sim_mark_exercised(departure->world, SIM_DEPARTURES);
    return true;
}

static void leave_and_return(struct departure *departure)
{
    sim_leave_and_restart(departure->node);
    await_forgotten(departure, LEAVE_AND_START_MS, SIM_MARK_FORGOTTEN_AFTER_LEAVE);
}

static void disconnect_and_return(struct departure *departure)
{
    myco_sim_isolate(departure->world->sim, departure->node->host);
    await_forgotten(departure, FORGET_TIMEOUT_MS, SIM_MARK_FORGOTTEN_WHILE_RUNNING);
    myco_sim_heal(departure->world->sim);
}

static void crash_and_reuse_address(struct departure *departure)
{
    struct sim_world *world = departure->world;
    struct sim_node *node = departure->node;
    struct myco_addr seed = myco_sim_addr(0);
    myco_sim_crash_kind(world->sim, node->host, MYCO_SIM_POWER_LOSS);
    bool is_replaced =
        await_forgotten(departure, FORGET_TIMEOUT_MS, SIM_MARK_FORGOTTEN_AFTER_CRASH);
    if (is_replaced) myco_sim_disk_wipe(myco_sim_disk(world->sim, node->host));
    myco_sim_start(world->sim, node->host);
    if (!is_replaced || !node->core) return;
    myco_core_set_join_addrs(node->core, NULL, 0);
    sim_run_for(world, STRANGER_MS);
    if (!myco_core_is_alone(node->core) || node->core->peers.count)
        sim_fail(world, "a new node was adopted by a cluster that only remembers its address");
    sim_reach(world, SIM_MARK_ADDRESS_REUSED);
    myco_core_add_seed_address(node->core, &seed);
}

static bool are_all_nodes_members(struct sim_world *world)
{
    const struct myco_core *leader = sim_find_leader(world);
    for (unsigned i = 0; leader && i < world->options.nodes; i++) {
        const struct sim_node *node = &world->nodes[i];
        const struct myco_member_record *record =
            myco_state_member(leader->state, node->identity.id);
        if (node->is_leaving || !record || record->has_left) return false;
    }
    return leader && sim_all_nodes_ready(world) && sim_voters_match_policy(world);
}

void sim_run_departures(struct sim_world *world)
{
    static void (*const scenarios[])(struct departure *) = {
        leave_and_return, disconnect_and_return, crash_and_reuse_address};
    for (unsigned round = 0; round < 2 && !world->violation[0]; round++) {
        uint64_t host =
            SEED_HOST_COUNT + sim_random_below(world, world->options.nodes - SEED_HOST_COUNT);
        struct sim_node *node = &world->nodes[host];
        struct departure departure = {world, node, node->identity.id};
        scenarios[(world->options.seed + round) % 3](&departure);
        sim_await_recovery(world, are_all_nodes_members, "a departed node does not join again");
    }
}
