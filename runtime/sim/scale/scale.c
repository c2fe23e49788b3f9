/* Measures the cost of large clusters (`sim --scale`): N nodes form a cluster, idle, and restart.
 *
 * There are no faults or clients. The run measures each node's connections and idle traffic. It
 * also measures how long all nodes take to become members that know each other and the leader, both
 * at the start and after all processes are killed simultaneously. The built-in rules replace the
 * Lua policies, because 2,000 Lua states would dominate the measurement. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "consensus/leader/command_submission.h"
#include "platform/clock.h"
#include "platform/memory.h"
#include "sim/world.h"

#define POLL_INTERVAL_MS      20
#define FORMATION_TIMEOUT_MS  120000 /* for the cluster to form */
#define WARMUP_MS             30000 /* for gossip to die down, which is slow with thousands of nodes */
#define SEED_ADDRESS_COUNT    3     /* addresses that each node is given to join */
#define BOOTSTRAP_NODES       5     /* nodes started with --expect */
#define GOAL_IDLE_BYTES_PER_S 10000 /* bytes per second that the busiest idle node may send */
#define FORMATION_TIME_MS_MAX 10000 /* The longest time allowed for a cluster to form or restart. */
#define PING_INTERVAL_MS      500   /* on an idle connection, as in net.h */
#define PINGS_PER_S_MAX       60    /* across all connections of a node */
#define PING_BYTES            16    /* A ping's size; 4 more if it announces a longer interval. */
#define BYTE_GOAL_NODES_MIN   256   /* The traffic goal applies from this cluster size. */

struct scale_node {
    struct scale_run *scale;
    unsigned host;
    struct myco_core *core;
    struct myco_identity identity;
    bool is_ready;
};

struct scale_run {
    const struct sim_options *options;
    struct myco_sim *sim;
    struct scale_node *nodes;
    struct sim_scale_policies *policies; /* NULL for a full mesh */
    unsigned node_count, started_count, ready_count;
    char error[512];
};

struct min_median_max {
    double min, median, max;
};

struct idle_traffic {
    struct min_median_max sent_per_s, received_per_s, messages_per_s; /* across the nodes */
    double gossip_per_s, transport_per_s;                             /* median bytes sent */
    double leader_sent_per_s, leader_received_per_s;
    struct sim_node_traffic busiest;
};

struct formation_times {
    uint64_t ready_ms;         /* until all nodes are members and know a leader */
    uint64_t all_known_ms;     /* time until every node knows all the others */
    uint64_t all_reachable_ms; /* until each node can reach all others, directly or through hubs */
};

/* ── Node lifecycle ── */

static void on_ready(void *data)
{
    struct scale_node *node = data;
    node->scale->ready_count += !node->is_ready;
    node->is_ready = true;
}

static void on_failed(int status, const char *message, void *data)
{
    struct scale_node *node = data;
    struct scale_run *scale = node->scale;
    if (!scale->error[0])
        snprintf(scale->error, sizeof scale->error, "node %u failed: %s (%s)", node->host, message,
            myco_errname(status));
}

static unsigned bootstrap_node_count(const struct scale_run *scale)
{
    return scale->node_count < BOOTSTRAP_NODES ? scale->node_count : BOOTSTRAP_NODES;
}

static int open_node(struct scale_node *node, struct myco_err *err)
{
    struct scale_run *scale = node->scale;
    struct myco_env *env = myco_sim_env(scale->sim, node->host);
    struct myco_disk *disk = myco_sim_disk(scale->sim, node->host);
    char name[20];
    snprintf(name, sizeof name, "n%u", node->host + 1);
    int rc = myco_identity_load(disk, env, "scale", &node->identity, err);
    if (rc) return rc;
    /* If all new nodes could bootstrap, two groups that do not know each other yet might each
     * create a cluster. So only the first few nodes bootstrap, and the others only join. */
    unsigned bootstrap_count = bootstrap_node_count(scale);
    struct myco_core_options options = {.env = env,
        .disk = disk,
        .name = name,
        .cluster = "scale",
        .expected_nodes = node->host < BOOTSTRAP_NODES ? bootstrap_count : 0};
    if (scale->policies) options.policy = sim_scale_policy_engine(scale->policies);
    struct myco_core_events events = {.on_ready = on_ready, .on_failed = on_failed, .data = node};
    return myco_core_open(&options, &node->identity, &events, &node->core, err);
}

static void on_host_start(struct myco_sim *sim, unsigned host, void *data)
{
    struct scale_run *scale = data;
    struct scale_node *node = &scale->nodes[host];
    struct myco_err err = {0};
    node->is_ready = false;
    int rc = open_node(node, &err);
    if (rc) {
        node->core = NULL;
        on_failed(rc, err.message, node);
        return;
    }
    struct myco_transport_events transport = myco_core_transport_events(node->core);
    myco_sim_attach(sim, host, node->identity.id, node->identity.generation,
        myco_core_features(node->core), &transport);
    struct myco_addr addr = myco_sim_addr(host);
    rc = myco_core_start(node->core, myco_sim_transport(sim, host), &addr, &err);
    if (rc) on_failed(rc, err.message, node);
    for (unsigned i = 0; i < SEED_ADDRESS_COUNT; i++) {
        uint64_t seed_host = myco_sim_random_below(myco_sim_random(sim), scale->node_count);
        struct myco_addr seed = myco_sim_addr(i == 0 ? 0 : (unsigned)seed_host);
        myco_core_add_seed_address(node->core, &seed);
    }
}

static void on_host_crash(struct myco_sim *sim, unsigned host, void *data)
{
    struct scale_run *scale = data;
    struct scale_node *node = &scale->nodes[host];
    struct myco_core *core = node->core;
    scale->ready_count -= node->is_ready;
    node->is_ready = false;
    node->core = NULL;
    myco_core_free(core);
    myco_sim_cancel_io(sim, host);
}

/* ── Waiting for the cluster to form ── */

static bool is_member(const struct scale_node *node)
{
    const struct myco_core *core = node->core;
    if (!core || !node->is_ready || !myco_commands_leader(core->commands)) return false;
    const struct myco_member_record *record = myco_state_member(core->state, node->identity.id);
    return record && !record->has_left && record->generation == node->identity.generation;
}

static bool knows_all_members(const struct scale_node *node)
{
    return myco_swim_count(node->core->swim, MYCO_MEMBER_ALIVE) == node->scale->started_count;
}

static bool all_nodes_satisfy(
    const struct scale_run *scale, bool (*predicate)(const struct scale_node *node))
{
    if (scale->ready_count < scale->started_count) return false;
    for (unsigned i = 0; i < scale->started_count; i++)
        if (!predicate(&scale->nodes[i])) return false;
    return true;
}

/* Runs until all nodes satisfy `predicate`. It polls, because checking after each event is slow. */
static bool await_all_nodes(
    struct scale_run *scale, bool (*predicate)(const struct scale_node *node), uint64_t start_ms)
{
    while (!scale->error[0] && !all_nodes_satisfy(scale, predicate)) {
        if (myco_sim_now_ms(scale->sim) - start_ms > FORMATION_TIMEOUT_MS) return false;
        myco_sim_run_for(scale->sim, POLL_INTERVAL_MS);
    }
    return !scale->error[0];
}

static bool reaches_all_members(const struct scale_node *node)
{
    const struct scale_run *scale = node->scale;
    if (scale->policies) return sim_topology_reaches_all(node->core, scale->started_count);
    return myco_sim_connection_count(scale->sim, node->host) + 1 >= scale->started_count;
}

static bool start_nodes(struct scale_run *scale, unsigned count, struct formation_times *times)
{
    uint64_t start_ms = myco_sim_now_ms(scale->sim);
    bool is_full_cluster = count == scale->node_count; /* Not just the bootstrap nodes. */
    scale->started_count = count;
    for (unsigned i = 0; i < count; i++)
        if (!myco_sim_is_running(scale->sim, i)) myco_sim_start(scale->sim, i);
    bool ok = await_all_nodes(scale, is_member, start_ms);
    times->ready_ms = myco_sim_now_ms(scale->sim) - start_ms;
    ok = ok && await_all_nodes(scale, knows_all_members, start_ms);
    times->all_known_ms = myco_sim_now_ms(scale->sim) - start_ms;
    if (ok && is_full_cluster) ok = await_all_nodes(scale, reaches_all_members, start_ms);
    times->all_reachable_ms = myco_sim_now_ms(scale->sim) - start_ms;
    return ok;
}

/* ── Measurements ── */

static int compare_doubles(const void *a, const void *b)
{
    double left = *(const double *)a, right = *(const double *)b;
    return left < right ? -1 : left > right;
}

static struct min_median_max distribution_of(double *values, unsigned count)
{
    qsort(values, count, sizeof *values, compare_doubles);
    return (struct min_median_max){values[0], values[count / 2], values[count - 1]};
}

static struct min_median_max connection_distribution(const struct scale_run *scale)
{
    double *conn_counts = myco_alloc(scale->node_count * sizeof *conn_counts);
    for (unsigned i = 0; i < scale->node_count; i++)
        conn_counts[i] = myco_sim_connection_count(scale->sim, i);
    struct min_median_max distribution = distribution_of(conn_counts, scale->node_count);
    myco_free(conn_counts);
    return distribution;
}

static unsigned leader_host(const struct scale_run *scale)
{
    for (unsigned i = 0; i < scale->node_count; i++)
        if (scale->nodes[i].core && myco_raft_log_can_grant_leases(scale->nodes[i].core->log))
            return i;
    return 0;
}

enum traffic_metric {
    BYTES_SENT,
    BYTES_RECEIVED,
    MESSAGES_SENT,
    GOSSIP_BYTES,
    TRANSPORT_BYTES,
    METRIC_COUNT
};

static double metric_value(const struct myco_sim_traffic *traffic, enum traffic_metric metric)
{
    switch (metric) {
    case BYTES_SENT: return (double)(traffic->datagram_bytes_out + traffic->message_bytes_out);
    case BYTES_RECEIVED: return (double)(traffic->datagram_bytes_in + traffic->message_bytes_in);
    case MESSAGES_SENT: return (double)(traffic->datagrams_out + traffic->messages_out);
    case GOSSIP_BYTES: return (double)traffic->datagram_bytes_out;
    default: return (double)traffic->message_bytes_out;
    }
}

/* Estimates the bytes per second that net/ would send as idle pings. Simulated links send none. */
static double ping_bytes_per_s(const struct scale_run *scale, unsigned host)
{
    unsigned link_count = myco_sim_connection_count(scale->sim, host);
    double pings_per_s = link_count * 1000.0 / PING_INTERVAL_MS;
    return pings_per_s < PINGS_PER_S_MAX ? PING_BYTES * pings_per_s
                                         : (PING_BYTES + 4) * PINGS_PER_S_MAX;
}

static double bytes_sent_since(
    struct scale_run *scale, const struct myco_sim_traffic *before, unsigned host)
{
    struct myco_sim_traffic traffic;
    myco_sim_traffic(scale->sim, host, &traffic);
    return metric_value(&traffic, BYTES_SENT) - metric_value(&before[host], BYTES_SENT);
}

static void find_busiest_node(struct scale_run *scale, const struct myco_sim_traffic *before,
    struct sim_node_traffic *busiest)
{
    double seconds = scale->options->duration_s;
    busiest->host = 0;
    for (unsigned i = 1; i < scale->node_count; i++)
        if (bytes_sent_since(scale, before, i) + seconds * ping_bytes_per_s(scale, i) >
            bytes_sent_since(scale, before, busiest->host) +
                seconds * ping_bytes_per_s(scale, busiest->host))
            busiest->host = i;
    const struct myco_sim_traffic *baseline = &before[busiest->host];
    busiest->ping_bytes_per_s = ping_bytes_per_s(scale, busiest->host);
    struct myco_sim_traffic traffic_now;
    myco_sim_traffic(scale->sim, busiest->host, &traffic_now);
    busiest->datagram_bytes_per_s =
        (double)(traffic_now.datagram_bytes_out - baseline->datagram_bytes_out) / seconds;
    for (unsigned type = 0; type < 256; type++)
        busiest->type_bytes_per_s[type] =
            (double)(traffic_now.type_bytes_out[type] - baseline->type_bytes_out[type]) / seconds;
}

static void measure_idle_traffic(struct scale_run *scale, struct idle_traffic *idle)
{
    unsigned node_count = scale->node_count, leader = leader_host(scale);
    double seconds = scale->options->duration_s;
    struct myco_sim_traffic *traffic_before = myco_alloc(node_count * sizeof *traffic_before);
    double *samples[METRIC_COUNT];
    struct min_median_max distributions[METRIC_COUNT];
    for (unsigned i = 0; i < node_count; i++) myco_sim_traffic(scale->sim, i, &traffic_before[i]);
    myco_sim_run_for(scale->sim, scale->options->duration_s * 1000);
    for (int f = 0; f < METRIC_COUNT; f++) {
        samples[f] = myco_alloc(node_count * sizeof **samples);
        for (unsigned i = 0; i < node_count; i++) {
            struct myco_sim_traffic now;
            myco_sim_traffic(scale->sim, i, &now);
            samples[f][i] = (metric_value(&now, (enum traffic_metric)f) -
                                metric_value(&traffic_before[i], (enum traffic_metric)f)) /
                            seconds;
        }
        for (unsigned i = 0; f == BYTES_SENT && i < node_count; i++)
            samples[f][i] += ping_bytes_per_s(scale, i);
        if (f == BYTES_SENT) idle->leader_sent_per_s = samples[f][leader];
        if (f == BYTES_RECEIVED) idle->leader_received_per_s = samples[f][leader];
        distributions[f] = distribution_of(samples[f], node_count);
        myco_free(samples[f]);
    }
    find_busiest_node(scale, traffic_before, &idle->busiest);
    idle->sent_per_s = distributions[BYTES_SENT];
    idle->received_per_s = distributions[BYTES_RECEIVED];
    idle->messages_per_s = distributions[MESSAGES_SENT];
    idle->gossip_per_s = distributions[GOSSIP_BYTES].median;
    idle->transport_per_s = distributions[TRANSPORT_BYTES].median;
    myco_free(traffic_before);
}

static double real_time_s(void)
{
    return (double)myco_os_monotonic_ns() / 1e9;
}

/* ── Output ── */

static void print_distribution(const char *label, const struct min_median_max *distribution)
{
    printf("%-26s min %.0f, median %.0f, max %.0f\n", label, distribution->min,
        distribution->median, distribution->max);
}

static void print_hops_to_leader(const struct scale_run *scale)
{
    unsigned nodes_by_hops[64] = {0}, max_followers = 0;
    for (unsigned i = 0; i < scale->node_count; i++) {
        struct myco_raft_log_tail_status tail;
        myco_raft_log_tail_status(scale->nodes[i].core->log, &tail);
        if (tail.leader_hops < 64) nodes_by_hops[tail.leader_hops]++;
        if (tail.follower_count > max_followers) max_followers = tail.follower_count;
    }
    printf("hops to the leader        ");
    for (unsigned d = 0; d < 64; d++)
        if (nodes_by_hops[d]) printf(" %u: %u", d, nodes_by_hops[d]);
    printf(", followers at most %u\n", max_followers);
}

static const char *topology_name(const struct scale_run *scale)
{
    return scale->policies ? scale->options->topology_policy : "mesh";
}

static void print_json(const struct scale_run *scale, const struct min_median_max *links,
    const struct idle_traffic *idle, const struct formation_times *formed,
    const struct formation_times *restarted, bool ok, double wall_s)
{
    printf("{\"nodes\":%u,\"topology\":\"%s\",\"seed\":%llu,\"formed_ms\":%llu,\"known_ms\":%llu,"
           "\"reached_ms\":%llu,",
        scale->node_count, topology_name(scale), (unsigned long long)scale->options->seed,
        (unsigned long long)formed->ready_ms, (unsigned long long)formed->all_known_ms,
        (unsigned long long)formed->all_reachable_ms);
    printf("\"connections\":[%.0f,%.0f,%.0f],\"sent_ps\":[%.0f,%.0f],\"received_ps\":[%.0f,%.0f],",
        links->min, links->median, links->max, idle->sent_per_s.median, idle->sent_per_s.max,
        idle->received_per_s.median, idle->received_per_s.max);
    printf("\"gossip_ps\":%.0f,\"transport_ps\":%.0f,\"messages_ps\":%.1f,\"leader_sent_ps\":%.0f,"
           "\"leader_received_ps\":%.0f,",
        idle->gossip_per_s, idle->transport_per_s, idle->messages_per_s.median,
        idle->leader_sent_per_s, idle->leader_received_per_s);
    sim_scale_print_traffic_json(&idle->busiest);
    printf("\"restart_ready_ms\":%llu,\"restart_known_ms\":%llu,\"restart_reached_ms\":%llu,"
           "\"wall_s\":%.1f,\"ok\":%s}\n",
        (unsigned long long)restarted->ready_ms, (unsigned long long)restarted->all_known_ms,
        (unsigned long long)restarted->all_reachable_ms, wall_s, ok ? "true" : "false");
}

static void print_text(const struct scale_run *scale, const struct min_median_max *links,
    const struct idle_traffic *idle, const struct formation_times *formed)
{
    printf("%u nodes, %s: formed after %llu ms, each knows all after %llu ms, reaches all after "
           "%llu ms\n",
        scale->node_count, topology_name(scale), (unsigned long long)formed->ready_ms,
        (unsigned long long)formed->all_known_ms, (unsigned long long)formed->all_reachable_ms);
    print_distribution("connections of a node", links);
    print_distribution("idle, bytes/s sent", &idle->sent_per_s);
    print_distribution("idle, bytes/s received", &idle->received_per_s);
    print_distribution("idle, messages/s sent", &idle->messages_per_s);
    printf("%-26s gossip %.0f, transport %.0f\n", "of the median, sent", idle->gossip_per_s,
        idle->transport_per_s);
    printf("%-26s sent %.0f, received %.0f\n", "the leader, bytes/s", idle->leader_sent_per_s,
        idle->leader_received_per_s);
    sim_scale_print_traffic(&idle->busiest);
    print_hops_to_leader(scale);
    fflush(stdout);
}

static void print_failure(const struct scale_run *scale)
{
    unsigned members = 0, converged = 0;
    if (scale->error[0]) fprintf(stderr, "scale: %s\n", scale->error);
    for (unsigned i = 0; i < scale->node_count; i++) {
        bool member = is_member(&scale->nodes[i]);
        members += member;
        converged += member && knows_all_members(&scale->nodes[i]);
    }
    if (converged == scale->node_count) return;
    fprintf(stderr,
        "scale: after %llu ms, of %u nodes %u are ready, %u members that know a leader, and %u "
        "know all others\n",
        (unsigned long long)myco_sim_now_ms(scale->sim), scale->node_count, scale->ready_count,
        members, converged);
}

/* ── Running the scenario ── */

static bool meets_scale_targets(const struct scale_run *scale, const struct idle_traffic *idle,
    const struct formation_times *formed, const struct formation_times *restarted)
{
    bool ok = true;
    if (formed->all_reachable_ms > FORMATION_TIME_MS_MAX) {
        fprintf(stderr, "scale: the cluster formed after %llu ms: the goal is %d\n",
            (unsigned long long)formed->all_reachable_ms, FORMATION_TIME_MS_MAX);
        ok = false;
    }
    if (scale->node_count >= BYTE_GOAL_NODES_MIN && idle->sent_per_s.max > GOAL_IDLE_BYTES_PER_S) {
        fprintf(stderr, "scale: the busiest idle node sends %.0f bytes/s: the goal is %d\n",
            idle->sent_per_s.max, GOAL_IDLE_BYTES_PER_S);
        ok = false;
    }
    if (restarted->all_reachable_ms > FORMATION_TIME_MS_MAX) {
        fprintf(stderr, "scale: all were back after %llu ms: the goal is %d\n",
            (unsigned long long)restarted->all_reachable_ms, FORMATION_TIME_MS_MAX);
        ok = false;
    }
    return ok;
}

/* Starts only the bootstrap nodes and sets the topology, so that no full mesh forms later. */
static bool bootstrap_topology(struct scale_run *scale)
{
    const struct sim_options *options = scale->options;
    struct myco_err err = {0};
    struct formation_times times;
    if (!scale->policies) return true;
    if (!start_nodes(scale, bootstrap_node_count(scale), &times)) return false;
    struct myco_core *leader = scale->nodes[leader_host(scale)].core;
    if (sim_submit_topology_policy(leader, options->lua_path, options->topology_policy, &err)) {
        snprintf(scale->error, sizeof scale->error, "%s", err.message);
        return false;
    }
    return await_all_nodes(scale, reaches_all_members, myco_sim_now_ms(scale->sim));
}

static bool run_scenario(struct scale_run *scale)
{
    struct formation_times formed = {0}, restarted = {0};
    struct idle_traffic idle = {0};
    double start_s = real_time_s();
    bool ok = bootstrap_topology(scale) && start_nodes(scale, scale->node_count, &formed);
    if (!ok) return false;
    myco_sim_run_for(scale->sim, WARMUP_MS);
    struct min_median_max connection_counts = connection_distribution(scale);
    measure_idle_traffic(scale, &idle);
    print_text(scale, &connection_counts, &idle, &formed);
    for (unsigned i = 0; i < scale->node_count; i++)
        myco_sim_crash_kind(scale->sim, i, MYCO_SIM_KILL);
    if (!start_nodes(scale, scale->node_count, &restarted)) return false;
    printf("all killed and started    members and ready after %llu ms, each knows all after %llu "
           "ms, reaches all after %llu ms\n",
        (unsigned long long)restarted.ready_ms, (unsigned long long)restarted.all_known_ms,
        (unsigned long long)restarted.all_reachable_ms);
    struct myco_memory_usage usage = {0};
    (void)myco_memory_measure(0, &usage); /* If the system cannot tell, the report shows 0. */
    double wall_seconds = real_time_s() - start_s;
    printf("%-26s %.1f s of real time, %llu events, %ld MiB\n", "the simulation", wall_seconds,
        (unsigned long long)myco_sim_event_count(scale->sim), (long)(usage.used >> 20));
    ok = meets_scale_targets(scale, &idle, &formed, &restarted);
    print_json(scale, &connection_counts, &idle, &formed, &restarted, ok, wall_seconds);
    return ok;
}

int sim_scale(const struct sim_options *options)
{
    struct scale_run scale = {.options = options, .node_count = options->nodes};
    struct myco_sim_options sim_options;
    myco_sim_options_init(&sim_options, options->seed, options->nodes);
    sim_options.on_start = on_host_start;
    sim_options.on_crash = on_host_crash;
    sim_options.data = &scale;
    if (options->trace) {
        sim_options.trace_capacity = 1000000;
        sim_options.log_level = MYCO_LOG_INFO;
    }
    scale.sim = myco_sim_new(&sim_options);
    scale.nodes = myco_alloc(scale.node_count * sizeof *scale.nodes);
    for (unsigned i = 0; i < scale.node_count; i++)
        scale.nodes[i] = (struct scale_node){.scale = &scale, .host = i};
    struct myco_err err = {0};
    /* A full mesh is the default, and needs no policy. */
    bool has_topology = options->topology_policy && strcmp(options->topology_policy, "mesh") != 0;
    if (has_topology && sim_scale_policy_cache_new(options->lua_path, &scale.policies, &err))
        snprintf(scale.error, sizeof scale.error, "%s", err.message);
    bool ok = !scale.error[0] && run_scenario(&scale);
    print_failure(&scale);
    if (options->trace) myco_sim_trace_print(scale.sim, stderr);
    myco_sim_free(scale.sim);
    myco_free(scale.nodes);
    sim_scale_policy_cache_free(scale.policies);
    return ok ? 0 : 1;
}
