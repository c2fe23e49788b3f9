/* Runs client nodes, which close and start again, pause, and are cut off, besides the faults that
 * hit every host. They run the key-value and lock workloads and compete in an election, so the
 * usual checks apply to them. In addition:
 *
 * - A client node has no replica, no place in the Raft group, and leads no subsystem.
 * - It fails only if its cluster feature is inactive, or if its cluster was replaced.
 * - After the faults, no node remembers a former client node, in its state or in gossip. */
#include "sim/client_nodes.h"

#include "core/election/election.h"

#define STEP_MS_MAX      1500
#define ABSENCE_MS_MAX   6000 /* Long enough to be forgotten with every lease length. */
#define CLOSE_TIMEOUT_MS 10000

struct sim_client_nodes {
    struct sim_workload_loop loop;
    struct sim_client_host {
        bool was_forgotten;
        bool saw_inactive_feature; /* Some member did not have the feature active in this run. */
    } hosts[SIM_NODES_MAX];
};

static void restart_if_ended(void *data)
{
    struct sim_node *node = data;
    bool has_left = node->is_leaving && node->core && !node->core->is_leave_pending;
    if (node->core && (node->has_failed || has_left)) sim_node_restart(node, 10);
}

static void on_failed(int status, const char *message, void *data)
{
    struct sim_node *node = data;
    struct sim_world *world = node->world;
    node->has_failed = true;
    if (status == MYCO_EVERSION && world->client_nodes->hosts[node->host].saw_inactive_feature)
        sim_reach(world, SIM_MARK_CLIENT_REFUSED);
    else if (node->core->state->incarnation <= world->wiped_cluster_incarnation)
        sim_reach(world, SIM_MARK_CLIENT_OUTLIVED);
    else
        sim_fail(world, "the client node n%u failed: %s", node->host + 1, message);
    myco_sim_schedule(world->sim, 0, restart_if_ended, node);
}

static void on_trace(const char *event, uint64_t a, uint64_t b, uint64_t c, void *data)
{
    struct sim_node *node = data;
    /* After a restore, the checker knows only the log of the new cluster. */
    if (node->core->state->incarnation > node->world->wiped_cluster_incarnation)
        sim_check_trace_event(node, event, a, b, c);
}

static void on_election(const struct myco_election_state *state, void *data)
{
    struct sim_node *node = data;
    if (state->held) sim_reach(node->world, SIM_MARK_CLIENT_LEADS);
}

void sim_client_node_start(struct sim_node *node)
{
    struct sim_world *world = node->world;
    struct myco_err err = {0};
    struct myco_core_options options = {
        .env = myco_sim_env(world->sim, node->host), .name = "client", .cluster = "sim"};
    struct myco_core_events events = {.on_failed = on_failed, .on_trace = on_trace, .data = node};
    node->start_count++;
    node->has_failed = node->is_leaving = false;
    world->client_nodes->hosts[node->host] = (struct sim_client_host){0};
    node->identity = myco_identity_of_new_client(options.env, "sim");
    sim_upgrade_set_features(node, &options);
    int rc = world->options.lua_path ? myco_policies_new(world->options.lua_path, options.env->log,
                                           &node->policies, &err)
                                     : 0;
    if (node->policies) options.policy = myco_policies_engine(node->policies);
    if (rc == 0) rc = myco_core_open(&options, &node->identity, &events, &node->core, &err);
    if (rc == 0) {
        struct myco_transport_events transport = myco_core_transport_events(node->core);
        struct myco_addr addr = myco_sim_addr(node->host);
        myco_sim_attach(world->sim, node->host, node->identity.id, node->identity.generation,
            myco_core_features(node->core), &transport);
        rc = myco_core_start(node->core, myco_sim_transport(world->sim, node->host), &addr, &err);
    }
    if (rc) {
        sim_fail(world, "the client node n%u cannot start: %s", node->host + 1, err.message);
        return;
    }
    /* The members' seeds. The other addresses may be reused by strangers (departures.c). */
    for (unsigned host = 0; host < 2 && host < world->options.nodes; host++) {
        struct myco_addr seed = myco_sim_addr(host);
        myco_core_add_seed_address(node->core, &seed);
    }
    myco_core_campaign(node->core, "clients", on_election, node);
    if (sim_has_feature(world, SIM_LOCKS)) sim_locks_actor.node_up(node);
}

void sim_client_node_crash(struct sim_node *node)
{
    struct myco_core *core = node->core;
    if (core && sim_has_feature(node->world, SIM_LOCKS)) sim_locks_actor.node_down(node);
    node->core = NULL;
    myco_core_free(core);
    myco_sim_cancel_io(node->world->sim, node->host);
    myco_policies_free(node->policies);
    node->policies = NULL;
}

static bool is_feature_active_everywhere(const struct sim_world *world)
{
    for (unsigned host = 0; host < world->options.nodes; host++) {
        const struct myco_core *core = world->nodes[host].core;
        if (core && !myco_state_feature(core->state, MYCO_FEATURE_CLIENT_NODES)) return false;
    }
    return true;
}

static void check_client(struct sim_node *node)
{
    struct sim_world *world = node->world;
    struct sim_client_host *host = &world->client_nodes->hosts[node->host];
    struct myco_core *core = node->core;
    uint64_t epoch;
    host->saw_inactive_feature |= !is_feature_active_everywhere(world);
    if (core->replicas.count ||
        myco_raft_log_role(core->log, node->identity.id) != MYCO_ROLE_NONE ||
        core_leadership_is_granted(core, "mycel", &epoch) ||
        myco_map_get(&core->state->members, node->identity.id))
        sim_fail(world, "the client node n%u is treated as a member", node->host + 1);
    if (!core->joined || core->leaving) return;
    const struct myco_core *leader = sim_find_leader(world);
    if (!leader) return;
    if (!myco_state_member(leader->state, node->identity.id))
        host->was_forgotten = true;
    else if (host->was_forgotten)
        sim_reach(world, SIM_MARK_CLIENT_REJOINED);
}

static void check_clients(void *data)
{
    struct sim_world *world = data;
    for (unsigned host = world->options.nodes; host < sim_host_count(world); host++)
        if (world->nodes[host].core) check_client(&world->nodes[host]);
    myco_sim_schedule(world->sim, 20 * MYCO_SIM_MS, check_clients, world);
}

static void on_closed(void *data)
{
    struct sim_node *node = data;
    sim_reach(node->world, SIM_MARK_CLIENT_CLOSED);
    myco_sim_schedule(node->world->sim, 0, restart_if_ended, node);
}

static void reconnect(void *data)
{
    struct sim_node *node = data;
    for (unsigned other = 0; other < sim_host_count(node->world); other++) {
        if (other == node->host) continue;
        myco_sim_repair_link(node->world->sim, node->host, other);
        myco_sim_repair_link(node->world->sim, other, node->host);
    }
}

static void disturb(struct sim_node *node)
{
    struct sim_world *world = node->world;
    uint64_t absence_ms = 1 + sim_random_below(world, ABSENCE_MS_MAX);
    sim_mark_exercised(world, SIM_CLIENT_NODES);
    switch (sim_random_below(world, 6)) {
    case 0: sim_node_restart(node, 10); break;
    case 1: myco_sim_pause(world->sim, node->host, absence_ms); break;
    case 2:
        myco_sim_isolate(world->sim, node->host);
        myco_sim_schedule(world->sim, absence_ms * MYCO_SIM_MS, reconnect, node);
        break;
    default:
        node->is_leaving = true;
        myco_core_leave(node->core, CLOSE_TIMEOUT_MS, on_closed, node);
    }
}

static void run_step(void *data)
{
    struct sim_world *world = data;
    if (!sim_workload_loop_continues(world, &world->client_nodes->loop)) return;
    unsigned client_count = sim_host_count(world) - world->options.nodes;
    struct sim_node *node =
        &world->nodes[world->options.nodes + sim_random_below(world, client_count)];
    if (sim_node_is_usable(node) && !node->has_failed && !node->is_leaving) disturb(node);
    myco_sim_schedule(
        world->sim, sim_random_below(world, STEP_MS_MAX) * MYCO_SIM_MS, run_step, world);
}

static bool is_running_client(const struct sim_world *world, uint64_t id)
{
    for (unsigned host = world->options.nodes; host < sim_host_count(world); host++)
        if (world->nodes[host].core && world->nodes[host].identity.id == id) return true;
    return false;
}

static bool knows_only_running_clients(const struct sim_world *world, const struct myco_core *core)
{
    const struct myco_member *member;
    MYCO_MAP_EACH (struct myco_member_record, client, &core->state->clients)
        if (!is_running_client(world, client->id)) return false;
    for (uint32_t cursor = 0; (member = myco_swim_next_member(core->swim, &cursor));)
        if (myco_generation_is_client(member->generation) && !is_running_client(world, member->id))
            return false;
    return core->state->clients.count == sim_host_count(world) - world->options.nodes;
}

static bool is_cleaned_up(struct sim_world *world)
{
    for (unsigned host = 0; host < sim_host_count(world); host++) {
        const struct sim_node *node = &world->nodes[host];
        if (!sim_node_is_usable(node) || !knows_only_running_clients(world, node->core))
            return false;
    }
    return true;
}

void sim_client_nodes_await_cleanup(struct sim_world *world)
{
    if (sim_has_feature(world, SIM_CLIENT_NODES))
        sim_await_recovery(world, is_cleaned_up,
            "a former client node is not forgotten, or a running one does not join");
}

static void open_client_nodes(struct sim_world *world)
{
    world->client_nodes = sim_alloc(world, sizeof *world->client_nodes);
    for (unsigned host = world->options.nodes; host < sim_host_count(world); host++)
        world->nodes[host] = (struct sim_node){.world = world, .host = host};
    if (sim_has_feature(world, SIM_CLIENT_NODES))
        myco_sim_schedule(world->sim, 0, check_clients, world);
}

static void start_client_nodes(struct sim_world *world)
{
    for (unsigned host = world->options.nodes; host < sim_host_count(world); host++)
        if (!myco_sim_is_running(world->sim, host)) myco_sim_start(world->sim, host);
    sim_workload_loop_start(world, &world->client_nodes->loop, run_step, world);
}

static void stop_client_nodes(struct sim_world *world)
{
    world->client_nodes->loop.is_stopped = true;
}

const struct sim_actor_hooks sim_client_nodes_actor = {
    .open = open_client_nodes, .start = start_client_nodes, .stop = stop_client_nodes};
