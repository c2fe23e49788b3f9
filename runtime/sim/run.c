/* The standard simulator run: a cluster forms, works under faults, heals and idles, and its
 * replicas are compared. Then all nodes lose their disks and must restore from the object store. */
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/invariants.h"
#include "base/mem.h"
#include "core/engine/engine.h"
#include "object/object.h"
#include "platform/abort.h"
#include "sandbox/module_loader.h"
#include "sim/client_nodes.h"
#include "sim/departures.h"
#include "sim/harsh/harsh.h"
#include "sim/scale_in.h"
#include "sim/segment_copies.h"
#include "sim/shortcuts.h"
#include "sim/swarm/swarm.h"
#include "sim/threads.h"
#include "sim/world.h"

#define SEGMENT_SIZE            4096 /* Small, so that every stream fills several segments. */
#define CHECK_INTERVAL_NS       (2 * MYCO_SIM_MS)
#define SWARM_CHECK_INTERVAL_NS (20 * MYCO_SIM_MS)
#define FORMATION_TIMEOUT_MS    30000 /* The deadline for an undisturbed cluster to form. */
#define REPLICA_CONVERGENCE_WAIT_MS                                                                \
    3000 /* The time for replicas to converge after the last operation. */

void sim_fail(struct sim_world *world, const char *format, ...)
{
    if (world->violation[0] || world->is_closing) return;
    va_list arguments;
    int prefix_size = snprintf(world->violation, sizeof world->violation,
        "at %llu ms: ", (unsigned long long)myco_sim_now_ms(world->sim));
    va_start(arguments, format);
    vsnprintf(world->violation + prefix_size, sizeof world->violation - (size_t)prefix_size, format,
        arguments);
    va_end(arguments);
}

static void on_restart_timer(void *data)
{
    struct sim_node *node = data;
    if (!node->world->is_wiping_all_disks && !myco_sim_is_running(node->world->sim, node->host))
        myco_sim_start(node->world->sim, node->host);
}

void sim_node_restart(struct sim_node *node, uint64_t after_ms)
{
    struct sim_world *world = node->world;
    if (myco_sim_is_running(world->sim, node->host))
        myco_sim_crash_kind(world->sim, node->host, MYCO_SIM_KILL);
    myco_sim_schedule(world->sim, after_ms * MYCO_SIM_MS, on_restart_timer, node);
}

bool sim_node_is_usable(const struct sim_node *node)
{
    return node->core && myco_core_is_ready(node->core) &&
           !myco_sim_is_paused(node->world->sim, node->host);
}

struct sim_node *sim_pick_node(struct sim_world *world, struct myco_sim_random *random)
{
    struct sim_node *node = &world->nodes[myco_sim_random_below(random, world->options.nodes)];
    return sim_node_is_usable(node) && !node->has_failed && !node->is_leaving ? node : NULL;
}

struct myco_core *sim_find_usable_core(const struct sim_world *world, uint64_t start)
{
    for (unsigned i = 0; i < world->options.nodes; i++) {
        const struct sim_node *node = &world->nodes[(start + i) % world->options.nodes];
        if (sim_node_is_usable(node)) return node->core;
    }
    return NULL;
}

const struct sim_node *sim_find_running_node(const struct sim_world *world, uint64_t id)
{
    for (unsigned i = 0; i < world->options.nodes; i++)
        if (world->nodes[i].core && world->nodes[i].identity.id == id) return &world->nodes[i];
    return NULL;
}

uint64_t sim_sum_metric(const struct sim_world *world, enum myco_metric metric)
{
    uint64_t sum = 0;

    for (unsigned i = 0; i < world->options.nodes; i++)
        sum += myco_sim_env(world->sim, i)->metrics->values[metric];
    return sum;
}

unsigned sim_find_host_of_node(const struct sim_world *world, uint64_t id)
{
    unsigned host = 0;
    while (host + 1 < world->options.nodes && world->nodes[host].identity.id != id) host++;
    return host;
}

/* Gives a node that has rejected its damaged disk an empty disk, and thus a new identity. */
static void replace_disk(void *data)
{
    struct sim_node *node = data;
    struct sim_world *world = node->world;
    if ((node->core && !node->has_failed) || !myco_sim_is_running(world->sim, node->host)) return;
    myco_sim_crash_kind(world->sim, node->host, MYCO_SIM_KILL);
    myco_sim_disk_wipe(myco_sim_disk(world->sim, node->host));
    myco_sim_note(world->sim, node->host, "its disk is replaced");
    node->has_damaged_disk = false;
    myco_sim_start(world->sim, node->host);
}

/* Restarts a node that has reported a fatal error, as a process supervisor would. */
static void restart_node_if_failed(void *data)
{
    struct sim_node *node = data;
    if (node->has_failed && node->core) sim_node_restart(node, 300);
}

static bool disks_may_fail(const struct sim_world *world)
{
    return world->options.features & (SIM_BIT(DISK_FAULTS) | SIM_BIT(TORN_DISK) | SIM_BIT(LASTING));
}

static void on_failed(int status, const char *message, void *data)
{
    struct sim_node *node = data;
    node->has_failed = true;
    if (node->uses_foreign_store && status == MYCO_EWRONGCLUSTER) return;
    if (node->is_downgraded && status == MYCO_EVERSION) return;
    if (node->has_damaged_disk && strcmp(message, myco_rolled_back_message) != 0)
        myco_sim_schedule(node->world->sim, 0, replace_disk, node);
    else if (node->has_damaged_disk || (disks_may_fail(node->world) && status == MYCO_EIO))
        myco_sim_schedule(node->world->sim, 0, restart_node_if_failed, node);
    else
        sim_fail(node->world, "node %u failed: %s (%s)", node->host, message, myco_errname(status));
}

static void on_trace(const char *event, uint64_t a, uint64_t b, uint64_t c, void *data)
{
    sim_check_trace_event(data, event, a, b, c);
    sim_streams_trace(data, event, a, b, c);
    sim_background_on_trace(data, event, a, b);
    sim_shortcuts_on_trace(data, event, a, b);
    sim_marks_on_trace(data, event, a, b);
}

static void retry_start(void *data)
{
    struct sim_node *node = data;
    if (!node->core || node->has_failed) sim_node_restart(node, 500);
}

static void handle_start_failure(struct sim_node *node, int status, const char *message)
{
    struct sim_world *world = node->world;
    bool is_disk_error =
        disks_may_fail(world) && (myco_disk_error_is_temporary(status) || status == MYCO_EIO);
    myco_sim_note(world->sim, node->host, "does not start: %s", message);
    if (node->is_downgraded && status == MYCO_EVERSION)
        node->has_failed = true;
    else if (node->has_damaged_disk && !is_disk_error)
        myco_sim_schedule(world->sim, 0, replace_disk, node);
    else if (is_disk_error)
        myco_sim_schedule(world->sim, 0, retry_start, node);
    else
        sim_fail(world, "node %u can't start: %s", node->host, message);
}

/* Returns the size of backup objects: small, so that shards span objects and pending uploads spill
 * to disk. It is larger under a memory limit, whose big values would take minutes to upload, and
 * under lasting faults, whose deadlines cover the snapshots of a resharding. The same holds for the
 * deadline of a drain, which waits for reshardings: at level=object, those can switch to their new
 * shards only while uploads keep up with the workloads. */
static uint32_t backup_object_size(const struct sim_world *world)
{
    bool has_much_data =
        sim_has_feature(world, SIM_MEMORY_LIMIT) || sim_has_feature(world, SIM_LASTING);
    bool drain_awaits_uploads = sim_has_feature(world, SIM_DRAIN) &&
                                sim_has_feature(world, SIM_RESHARD) &&
                                sim_has_feature(world, SIM_OBJECT_LEVEL);
    uint32_t base_size = has_much_data || drain_awaits_uploads ? 768 : 48;
    return world->options.seed % 4 ? base_size << 2 * (world->options.seed % 4) : 0;
}

static int open_core(struct sim_node *node, struct myco_err *err)
{
    struct sim_world *world = node->world;
    struct myco_env *env = myco_sim_env(world->sim, node->host);
    struct myco_disk *disk = myco_sim_disk(world->sim, node->host);
    char name[16], labels[16] = "";
    snprintf(name, sizeof name, "n%u", node->host + 1);
    sim_format_zone_label(node, labels, sizeof labels);
    int rc = myco_identity_load(disk, env, "sim", &node->identity, err);
    if (rc == 0 && world->options.lua_path)
        rc = myco_policies_new(world->options.lua_path, env->log, &node->policies, err);
    if (rc) return rc;
    if (world->options.has_store)
        node->store = myco_object_file_store_new(
            env, node->uses_foreign_store ? disk : myco_sim_shared_disk(world->sim, node->host));
    struct myco_core_options options = {.env = env,
        .disk = disk,
        .store = node->store,
        .store_config_hash = node->store ? 1 + node->uses_foreign_store : 0,
        .backup_object_size = backup_object_size(world),
        .name = name,
        .cluster = "sim",
        .labels = labels,
        .lease_ms = world->options.lease_ms,
        .segment_size = SEGMENT_SIZE,
        .load_module = myco_module_symbol,
        .disables_voter_links = world->options.topology_policy && world->options.seed % 2,
        .expected_nodes = world->options.nodes < 5 ? world->options.nodes : 5};
    sim_set_node_resource_limits(node, &options);
    sim_upgrade_set_features(node, &options);
    if (node->policies) options.policy = myco_policies_engine(node->policies);
    struct myco_core_events events = {.on_failed = on_failed,
        .on_trace = on_trace,
        .stop_calls = sim_threads_stop_calls,
        .data = node};
    return myco_core_open(&options, &node->identity, &events, &node->core, err);
}

static void on_host_start(struct myco_sim *sim, unsigned host, void *data)
{
    struct sim_world *world = data;
    struct sim_node *node = &world->nodes[host];
    struct myco_err err = {0};
    if (host >= world->options.nodes) {
        if (host < sim_host_count(world))
            sim_client_node_start(node);
        else
            sim_start_misconfigured_node(world);
        return;
    }
    sim_upgrade_on_start(node);
    node->start_count++;
    node->has_failed = node->is_leaving = false;
    int rc = open_core(node, &err);
    if (rc) {
        node->core = NULL;
        handle_start_failure(node, rc, err.message);
        return;
    }
    struct myco_transport_events transport_events = myco_core_transport_events(node->core);
    myco_sim_attach(sim, host, node->identity.id, node->identity.generation,
        myco_core_features(node->core), &transport_events);
    struct myco_addr addr = myco_sim_addr(host), seed = myco_sim_addr(0);
    rc = myco_core_start(node->core, myco_sim_transport(sim, host), &addr, &err);
    if (rc) {
        node->has_failed = true;
        handle_start_failure(node, rc, err.message);
    }
    myco_core_add_seed_address(node->core, &seed);
    seed = myco_sim_addr(1 % world->options.nodes);
    myco_core_add_seed_address(node->core, &seed);
    sim_actors_node_up(node);
}

static void on_host_crash(struct myco_sim *sim, unsigned host, void *data)
{
    struct sim_world *world = data;
    struct sim_node *node = &world->nodes[host];
    struct myco_core *core = node->core;
    if (host >= world->options.nodes) {
        if (host < sim_host_count(world))
            sim_client_node_crash(node);
        else
            sim_crash_outsider_node(world);
        return;
    }
    sim_marks_on_crash(node);
    if (core) sim_actors_node_down(node);
    node->core = NULL; /* Clients now ignore the ECLOSED results that freeing the core causes. */
    myco_core_free(core);
    node->store = NULL;
    myco_sim_cancel_io(sim, host);
    myco_policies_free(node->policies);
    node->policies = NULL;
}

static void run_periodic_checks(void *data)
{
    struct sim_world *world = data;
    sim_check_invariants(world);
    sim_segment_copies_check(world);
    sim_upgrade_check(world);
    myco_sim_schedule(world->sim,
        world->options.is_swarm ? SWARM_CHECK_INTERVAL_NS : CHECK_INTERVAL_NS, run_periodic_checks,
        world);
}

void sim_start_checks(struct sim_world *world)
{
    myco_sim_schedule(world->sim, CHECK_INTERVAL_NS, run_periodic_checks, world);
}

static struct sim_world *current_world;

/* Prints the trace after a failed assertion. abort() calls it synchronously, so stdio is safe. */
static void on_abort(int signal_number)
{
    (void)signal_number;
    myco_sim_trace_print(current_world->sim, stderr);
    if (current_world->options.is_swarm) sim_swarm_describe(current_world, stderr);
    fprintf(stderr, "sim: seed %llu, event %llu: VIOLATION at %llu ms: an assertion failed\n",
        (unsigned long long)current_world->options.seed,
        (unsigned long long)myco_sim_event_count(current_world->sim),
        (unsigned long long)myco_sim_now_ms(current_world->sim));
}

struct sim_world *sim_world_new(const struct sim_options *options)
{
    struct sim_world *world = myco_alloc(sizeof *world);
    struct myco_sim_options sim_options;
    world->options = *options;
    if (!options->is_swarm) {
        world->options.features = sim_default_features(options);
        world->options.memory_max = options->moves_mode ? 2 << 20 : 0;
        world->options.durable_spec = SIM_DURABLE_SEPTUM_SPEC;
    }
    if (!myco_module_exists(CORE_ENGINE_MODULE))
        world->options.features &= ~(SIM_BIT(REDIS) | SIM_BIT(SWAPDB));
    sim_small_limits_draw(&world->options);
    myco_sim_options_init(
        &sim_options, options->seed, sim_host_count(world) + options->runs_store_mistakes);
    sim_options.on_start = on_host_start;
    sim_options.on_crash = on_host_crash;
    sim_options.data = world;
    /* These modes measure delays of requests, so use the real transport's silence timeout. */
    if (options->lasting_faults || options->starve_all) sim_options.silence_timeout_ms = 3000;
    if (options->trace) sim_options.trace_capacity = 1000000;
    sim_options.log_level = options->trace ? MYCO_LOG_DEBUG : MYCO_LOG_INFO;
    world->sim = myco_sim_new(&sim_options);
    current_world = world;
    myco_os_on_abort(on_abort);
    myco_invariants_enable();
    for (unsigned i = 0; i < options->nodes; i++) {
        world->nodes[i] = (struct sim_node){.world = world, .host = i};
        /* With every fourth seed, the clocks drift apart as fast as is permitted. */
        if (options->seed % 4 == 0) myco_sim_set_drift(world->sim, i, i % 2 ? 10000 : -10000);
    }
    sim_upgrade_init(world);
    world->invariants = sim_invariants_new();
    sim_actors_open(world);
    return world;
}

void *sim_alloc(struct sim_world *world, size_t size)
{
    void *memory = myco_alloc(size);

    myco_buf_bytes(&world->allocations, &memory, sizeof memory);
    return memory;
}

void sim_world_free(struct sim_world *world)
{
    world->is_closing = true;
    myco_os_on_abort(NULL);
    myco_sim_free(world->sim);
    sim_actors_close(world);
    sim_invariants_free(world->invariants);
    void **allocations = (void *)world->allocations.data;
    for (size_t i = 0; i < world->allocations.size / sizeof *allocations; i++)
        myco_free(allocations[i]);
    myco_buf_free(&world->allocations);
    myco_free(world);
    sim_small_limits_restore();
}

/* What to wait for. At most one function is set. With neither, only a violation ends the wait. */
struct wait_condition {
    struct sim_world *world;
    bool (*is_world_done)(struct sim_world *world);
    bool (*is_done)(void *data);
    void *data;
};

static bool is_wait_over(void *data)
{
    const struct wait_condition *wait = data;

    if (wait->world->violation[0]) return true;
    if (wait->is_world_done) return wait->is_world_done(wait->world);
    return wait->is_done && wait->is_done(wait->data);
}

bool sim_run_until(struct sim_world *world, bool (*is_done)(void *data), void *data, uint64_t ms)
{
    struct wait_condition wait = {world, .is_done = is_done, .data = data};

    return myco_sim_run_until(world->sim, is_wait_over, &wait, ms);
}

void sim_wait_until(
    struct sim_world *world, bool (*is_done)(struct sim_world *), uint64_t ms, const char *failure)
{
    if (!myco_sim_run_until(world->sim, is_wait_over, &(struct wait_condition){world, is_done}, ms))
        sim_fail(world, "%s", failure);
}

void sim_await_recovery(
    struct sim_world *world, bool (*is_done)(struct sim_world *), const char *failure)
{
    sim_wait_until(world, is_done, SIM_RECOVERY_MS, failure);
}

void sim_run_for(struct sim_world *world, uint64_t ms)
{
    (void)sim_run_until(world, NULL, NULL, ms); /* Without a condition, the time always passes. */
}

bool sim_all_nodes_ready(struct sim_world *world)
{
    for (unsigned i = 0; i < world->options.nodes; i++)
        if (!world->nodes[i].core || !myco_core_is_ready(world->nodes[i].core)) return false;
    return true;
}

void sim_ignore_result(const struct myco_result *result, void *data)
{
    (void)result, (void)data;
}

bool sim_form_cluster(struct sim_world *world)
{
    sim_disk_faults_before_first_start(world);
    for (unsigned i = 0; i < world->options.nodes; i++) myco_sim_start(world->sim, i);
    sim_wait_until(world, sim_all_nodes_ready, FORMATION_TIMEOUT_MS, "the cluster did not form");
    return !world->violation[0];
}

static bool has_cut_link(const struct sim_world *world)
{
    for (unsigned from = 0; from < world->options.nodes; from++)
        for (unsigned to = 0; to < world->options.nodes; to++)
            if (from != to && myco_sim_is_cut(world->sim, from, to)) return true;
    return false;
}

/* Counts a suspension that still lasts, so that coverage shows it overlapping later faults. */
static void count_lasting_suspension(void *data)
{
    struct sim_world *world = data;
    for (unsigned i = 0; i < world->options.nodes; i++)
        if (myco_sim_is_paused(world->sim, i)) sim_mark_exercised(world, SIM_SUSPEND);
}

static void on_fault_injected(enum myco_sim_fault fault, void *data)
{
    static const enum sim_feature features[MYCO_SIM_FAULT_COUNT] = {SIM_CRASH, SIM_PARTITION,
        SIM_PAUSE, SIM_CLOCK_JUMP, SIM_PACKET_LOSS, SIM_STORE_OUTAGE, SIM_PARTIAL, SIM_FLAKY_LINKS,
        SIM_FLAKY_LINKS, SIM_FLAKY_LINKS, SIM_SUSPEND};
    bool is_partition = fault == MYCO_SIM_PARTITION || fault == MYCO_SIM_PARTIAL_PARTITION;
    struct sim_world *world = data;
    if (!is_partition || has_cut_link(world)) sim_mark_exercised(world, features[fault]);
    if (fault == MYCO_SIM_SUSPEND && world->options.is_swarm)
        myco_sim_schedule(world->sim, MYCO_SIM_NS_PER_S, count_lasting_suspension, world);
}

/* Returns the mean time between two faults of this kind, or 0 if the run does not include them. */
static uint64_t fault_interval_ms(
    const struct sim_world *world, enum sim_feature fault, uint64_t ms)
{
    return sim_has_feature(world, fault) ? sim_scaled_ms(world, ms) : 0;
}

static void start_faults(struct sim_world *world)
{
    struct myco_sim_nemesis nemesis = {.duration_ms = (uint64_t)world->options.duration_s * 1000,
        .crash_interval_ms = fault_interval_ms(world, SIM_CRASH, 6000),
        .partition_ms = fault_interval_ms(world, SIM_PARTITION, 5000),
        .pause_ms = fault_interval_ms(world, SIM_PAUSE, 7000),
        .clock_jump_interval_ms =
            fault_interval_ms(world, SIM_CLOCK_JUMP, world->options.is_swarm ? 6000 : 20000),
        .loss_ms = fault_interval_ms(world, SIM_PACKET_LOSS, 8000),
        .store_outage_ms =
            fault_interval_ms(world, SIM_STORE_OUTAGE, world->options.is_swarm ? 4000 : 15000),
        .partial_ms = fault_interval_ms(world, SIM_PARTIAL, 6000),
        .flap_ms = fault_interval_ms(world, SIM_FLAKY_LINKS, 6000),
        .break_ms = fault_interval_ms(world, SIM_FLAKY_LINKS, 3000),
        .storm_ms = fault_interval_ms(world, SIM_FLAKY_LINKS, 8000),
        .suspend_interval_ms =
            fault_interval_ms(world, SIM_SUSPEND, world->options.is_swarm ? 8000 : 15000),
        .on_fault = on_fault_injected};
    if (world->options.nodes == 1)
        nemesis.partition_ms = nemesis.loss_ms = nemesis.flap_ms = nemesis.storm_ms = 0;
    nemesis.down_hosts_max = world->options.nodes < 3 ? 1 : (world->options.nodes - 1) / 2;
    if (world->options.is_swarm) {
        nemesis.downtime_ms_max = nemesis.outage_ms_max = nemesis.duration_ms / 2;
        sim_upgrade_finish(world);
    }
    sim_scale_in_start(world, nemesis.duration_ms);
    if (world->options.starved_ms) sim_cpu_starvation_start(world);
    if (world->options.inject_faults) myco_sim_fault_schedule(world->sim, &nemesis);
    sim_operator_start(world, nemesis.duration_ms);
    sim_latency_faults_start(world, nemesis.duration_ms);
    sim_disk_faults_start(world, nemesis.duration_ms);
    sim_segment_damage_start(world, nemesis.duration_ms);
    sim_harsh_faults_start(world, nemesis.duration_ms);
    sim_limits_set_pressure(world, true);
}

/* Stops the workloads and waits until the cluster has recovered. Then it checks that every key can
 * be read, every message is delivered, and the replicas are equal. */
static void quiesce_and_verify(struct sim_world *world)
{
    sim_actors_stop(world);
    sim_await_recovery(world, sim_actors_are_idle, "operations do not end");
    sim_clients_stop(world); /* Makes the clients read every key again after the last write. */
    sim_await_recovery(world, sim_all_nodes_ready, "a node does not become ready after healing");
    sim_client_nodes_await_cleanup(world);
    sim_await_recovery(world, sim_clients_poll_reads, "a hypha does not serve after healing");
    sim_wait_until(
        world, sim_operator_policies_work, 2000, "a policy that fails is not taken back");
    sim_await_recovery(world, sim_voters_match_policy, "others vote than the policy says");
    sim_cache_begin_final_reads(world);
    sim_await_recovery(world, sim_cache_poll_reads, "a cache does not serve after healing");
    sim_locks_begin_final_round(world);
    if (sim_has_feature(world, SIM_LOCKS))
        sim_await_recovery(
            world, sim_locks_all_acquired, "who waits for a lock does not get it after healing");
    sim_locks_stop(world);
    sim_await_recovery(
        world, sim_streams_all_consumed, "a group does not settle what a stream has");
    if (world->options.is_swarm) {
        sim_await_background_work_idle(world);
        sim_bursts_await_rest(world);
        sim_limits_await_disk_cleanup(world);
    } else {
        sim_run_for(world, REPLICA_CONVERGENCE_WAIT_MS);
    }
    /* Wait again, because a stream's primary may have moved in the meantime. */
    sim_await_recovery(world, sim_streams_all_consumed, "a stream is not served any more");
    if (!world->violation[0]) sim_streams_verify(world);
    /* Read the keys again, because writes with an unknown outcome may have taken effect since. */
    if (world->options.all_faults || world->options.is_swarm) {
        sim_clients_stop(world);
        sim_await_recovery(world, sim_clients_poll_reads, "a key can't be read any more");
    }
    sim_wait_until(world, sim_clients_poll_scan_matches_reads, 10000, "a scan does not end");
    if (world->violation[0]) return;
    if (sim_has_feature(world, SIM_PUBSUB)) {
        sim_pubsub_publish_final(world);
        sim_wait_until(world, sim_pubsub_all_received, 5000,
            "an event did not reach all subscribers after healing, or a gap was not told");
    }
    sim_wait_until(world, sim_replicas_know_commits, 1000, "backups do not hear what is committed");
    sim_check_replicas(world);
    sim_event_log_verify(world);
}

static void stop_actors(void *data)
{
    sim_actors_stop(data);
}

static void let_members_come_and_go(struct sim_world *world)
{
    if (!sim_has_feature(world, SIM_DEPARTURES) || world->violation[0]) return;
    sim_actors_start(world);
    sim_run_departures(world);
    quiesce_and_verify(world);
}

static void lose_voter(struct sim_world *world)
{
    if (!sim_has_feature(world, SIM_LOST_VOTER) || world->violation[0]) return;
    sim_actors_start(world);
    struct sim_data_loss *loss = sim_data_loss_prepare(world);
    /* A --swarm run stops the workloads early, to save time while the lost voter is replaced. */
    if (world->options.is_swarm)
        myco_sim_schedule(world->sim, 2 * MYCO_SIM_NS_PER_S, stop_actors, world);
    sim_destroy_one_voter(world, loss);
    sim_await_recovery(world, sim_all_nodes_ready, "a voter that lost its disk does not come back");
    sim_accept_data_loss(world, loss);
    sim_run_for(world, sim_scaled_ms(world, 2000));
    quiesce_and_verify(world);
}

/* Lets clients write during the restore, while nodes crash, pause and are partitioned. */
static void inject_faults_during_restore(struct sim_world *world)
{
    struct myco_sim_nemesis nemesis = {.duration_ms = world->options.is_swarm ? 2000 : 4000,
        .crash_interval_ms = 2000,
        .partition_ms = world->options.nodes > 1 ? 3000 : 0,
        .pause_ms = 3000,
        .store_outage_ms = 2000,
        .break_ms = 1500,
        .partial_ms = 3000,
        .down_hosts_max = 1};
    sim_clients_start(world);
    if (world->options.inject_faults) myco_sim_fault_schedule(world->sim, &nemesis);
    sim_torn_disk_start(world, nemesis.duration_ms);
    sim_store_faults_start(world, nemesis.duration_ms);
    sim_run_for(world, nemesis.duration_ms);
}

static void lose_all_and_restore(struct sim_world *world)
{
    if (!sim_has_feature(world, SIM_RESTORE) || world->violation[0]) return;
    sim_await_recovery(
        world, sim_store_is_complete, "what is committed does not get into a manifest");
    if (world->violation[0]) return;
    sim_store_check(world);
    if (!world->wiped_cluster_incarnation) sim_damage_objects(world);
    if (world->violation[0]) return;
    sim_wipe_and_restore(world);
    sim_mark_exercised(world, SIM_RESTORE);
    if (world->options.all_faults || (world->options.is_swarm && sim_has_feature(world, SIM_CRASH)))
        inject_faults_during_restore(world);
    sim_await_recovery(
        world, sim_all_nodes_ready, "the cluster does not form from the object store");
    sim_await_recovery(
        world, sim_clients_poll_reads, "a hypha does not come back from the object store");
    if (world->violation[0]) return;
    sim_actors_start(world);
    sim_segment_damage_start(world, sim_scaled_ms(world, 2000));
    sim_run_for(world, sim_scaled_ms(world, 2000));
    sim_segment_damage_await_repair(world);
    quiesce_and_verify(world);
}

static void run_phases(struct sim_world *world)
{
    sim_start_checks(world);
    if (!sim_form_cluster(world)) return;
    if (world->options.topology_policy &&
        !sim_topology_apply(world, world->options.topology_policy))
        return;
    if (world->options.policy_count && !sim_apply_initial_policies(world)) return;
    sim_actors_start(world);
    sim_await_recovery(world, sim_clients_poll_reads, "the septa do not serve");
    if (world->options.run_latency_scenarios) sim_latency_run_scenarios(world);
    sim_wrong_clocks_set_deadlines(world);
    start_faults(world);
    sim_run_for(world, (uint64_t)world->options.duration_s * 1000);
    if (world->violation[0]) return;
    sim_cpu_starvation_stop(world);
    sim_limits_set_pressure(world, false);
    sim_disk_faults_heal(world);
    sim_operator_stop(world);
    myco_sim_heal(world->sim);
    sim_latency_faults_stop(world);
    sim_upgrade_roll_back_and_end_hold(world);
    sim_upgrade_finish(world);
    sim_await_recovery(world, sim_is_upgraded, "features do not become active after the upgrade");
    sim_scale_in_finish(world);
    sim_segment_damage_await_repair(world);
    if (sim_has_feature(world, SIM_LASTING)) sim_run_lasting_faults_phase(world);
    sim_segment_damage_with_absent_holder(world);
    quiesce_and_verify(world);
    sim_wrong_clocks_verify(world);
    sim_upgrade_try_downgrade(world);
    let_members_come_and_go(world);
    lose_voter(world);
    /* Restoring twice checks that a restored cluster can itself be restored. */
    lose_all_and_restore(world);
    if (!world->options.is_swarm || world->options.seed % 8 == 0) lose_all_and_restore(world);
    if (world->options.has_store && !world->violation[0]) sim_store_check(world);
    sim_actors_verify(world);
    sim_lose_synced_data(world);
}

void sim_run_seed(const struct sim_options *options, struct sim_outcome *outcome)
{
    /* Two of three seeds use a lease that is longer than gossip needs to declare a node dead.
     * Otherwise, no node would ever have to wait for a lease to expire. */
    static const unsigned leases_ms[] = {0, 1000, 2500};
    struct sim_options run_options = *options;
    run_options.lease_ms = leases_ms[options->seed % 3];
    if (options->inject_faults && options->seed % 5 == 3 && options->nodes == 3)
        run_options.nodes = options->seed % 2 ? 6 : 4; /* With or without a spare voter. */
    if (options->is_swarm) sim_swarm_choose_options(&run_options);
    struct sim_world *world = sim_world_new(&run_options);
    run_phases(world);
    sim_finish_run(world, outcome);
    if (options->is_swarm && !outcome->ok)
        sim_swarm_describe(world, stderr);
    else if (options->is_swarm && !options->quiet)
        sim_swarm_describe(world, stdout);
    if (!options->quiet) sim_actors_report(world, stdout);
    sim_world_free(world);
}
