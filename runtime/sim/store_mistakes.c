/* `mycorrizal sim --stores`: simulates operator mistakes and losses that involve the object store.
 *
 * Clients write to a septum with level=object and no replicas (unique_writes.c), so the store holds
 * the only other copy of each key. These scenarios run in an order that depends on the seed:
 * - A new node, and then a member, starts with another store. It must fail without joining.
 * - A stray node (a non-member) starts with the cluster's store. It must fail to form a cluster.
 * - A stray node takes the store during an outage. The cluster must notice and take it back.
 * - A node loses its disk. Accepting the loss must load its shards from the store.
 *
 * After each scenario, every acknowledged key must be readable, even after all nodes are lost. */
#include <stdio.h>

#include "base/err.h"
#include "core/object_store/same_store_proof.h"
#include "object/object.h"
#include "sim/unique_writes.h"

#define SEPTUM_NAME       "kept"
#define WARMUP_MS_MAX     1500
#define FAULT_DURATION_MS 5000
/* Long enough for heartbeats to be the only writes to the store. */
#define IDLE_PERIOD_MS               12000
#define MISTAKE_DETECTION_TIMEOUT_MS 30000
#define CALL_TIMEOUT_MS              15000

#define HISTORY_MINUTES 14

struct pending_call {
    bool is_done;
    int status;
};

struct sim_store_mistakes {
    struct sim_world *world;
    struct sim_writers *writers;
    struct myco_sim_random random;
    /* The role of a misconfigured node on an extra host. The cluster's checks ignore that node. */
    enum { ROLE_ABSENT, ROLE_OTHER_STORE, ROLE_STRAY } outsider_role;
    struct myco_core *outsider;
    struct myco_identity outsider_identity;
    struct sim_node *victim;
    uint64_t acked_baseline;
    struct pending_call call;
};

void sim_start_misconfigured_node(struct sim_world *world)
{
    struct sim_store_mistakes *stores = world->stores;
    unsigned host = world->options.nodes;
    struct myco_err err = {0};
    if (stores->outsider_role == ROLE_ABSENT) return;
    bool is_stray = stores->outsider_role == ROLE_STRAY;
    struct myco_core_options options = {.env = myco_sim_env(world->sim, host),
        .disk = myco_sim_disk(world->sim, host),
        .store_config_hash = 1,
        .name = "outsider",
        .cluster = "sim",
        .expected_nodes = is_stray};
    sim_upgrade_set_features(
        &world->nodes[0], &options); /* A restore needs the backup's features. */
    options.store = myco_object_file_store_new(
        options.env, is_stray ? myco_sim_shared_disk(world->sim, host) : options.disk);
    if (myco_identity_load(options.disk, options.env, "sim", &stores->outsider_identity, &err) ||
        myco_core_open(&options, &stores->outsider_identity, &(struct myco_core_events){0},
            &stores->outsider, &err)) {
        sim_fail(world, "the outsider cannot start: %s", err.message);
        return;
    }
    struct myco_transport_events transport = myco_core_transport_events(stores->outsider);
    myco_sim_attach(world->sim, host, stores->outsider_identity.id,
        stores->outsider_identity.generation, myco_core_features(stores->outsider), &transport);
    struct myco_addr addr = myco_sim_addr(host), seed = myco_sim_addr(0);
    if (myco_core_start(stores->outsider, myco_sim_transport(world->sim, host), &addr, &err))
        sim_fail(world, "the outsider cannot start: %s", err.message);
    if (!is_stray) myco_core_add_seed_address(stores->outsider, &seed);
}

void sim_crash_outsider_node(struct sim_world *world)
{
    myco_core_free(world->stores->outsider);
    world->stores->outsider = NULL;
    myco_sim_cancel_io(world->sim, world->options.nodes);
}

/* Restarts the node that is outside the cluster, with an empty disk and in the given role. */
static void restart_outside_node(struct sim_store_mistakes *stores, int role)
{
    struct myco_sim *sim = stores->world->sim;
    unsigned host = stores->world->options.nodes;
    if (myco_sim_is_running(sim, host)) myco_sim_crash_kind(sim, host, MYCO_SIM_KILL);
    myco_sim_disk_wipe(myco_sim_disk(sim, host));
    stores->outsider_role = role;
    myco_sim_start(sim, host);
}

static bool have_more_writes_been_acked(struct sim_world *world)
{
    return sim_writers_acked_count(world->stores->writers) >= world->stores->acked_baseline + 20;
}

static void await_new_acked_writes(struct sim_store_mistakes *stores, const char *failure)
{
    stores->acked_baseline = sim_writers_acked_count(stores->writers);
    sim_await_recovery(stores->world, have_more_writes_been_acked, failure);
}

static void on_result(const struct myco_result *result, void *data)
{
    *(struct pending_call *)data = (struct pending_call){true, result->status};
}

static bool call_is_done(struct sim_world *world)
{
    return world->stores->call.is_done;
}

static int await_operator_call(struct sim_store_mistakes *stores)
{
    sim_await_recovery(stores->world, call_is_done, "an operator's call does not end");
    stores->call.is_done = false;
    return stores->call.status;
}

static struct sim_node *random_node(struct sim_store_mistakes *stores)
{
    struct sim_world *world = stores->world;
    return &world->nodes[myco_sim_random_below(&stores->random, world->options.nodes)];
}

/* Checks an invariant after each event while nodes, links and the store fail. */
static void run_with_faults(struct sim_store_mistakes *stores, bool (*invariant)(void *stores))
{
    struct sim_world *world = stores->world;
    struct myco_sim_nemesis nemesis = {.duration_ms = FAULT_DURATION_MS,
        .crash_interval_ms = 3000,
        .partition_ms = 3000,
        .pause_ms = 4000,
        .store_outage_ms = 2000,
        .down_hosts_max = 1};
    if (world->options.inject_faults) myco_sim_fault_schedule(world->sim, &nemesis);
    /* The condition only checks an invariant, so the time is expected to pass. */
    (void)sim_run_until(world, invariant, stores, FAULT_DURATION_MS);
    myco_sim_heal(world->sim);
}

static struct myco_core *misconfigured_core(const struct sim_store_mistakes *stores)
{
    return stores->victim ? stores->victim->core : stores->outsider;
}

static bool check_not_joined(void *data)
{
    struct sim_store_mistakes *mistakes = data;
    const struct myco_core *core = misconfigured_core(mistakes);
    if (core && core->joined) sim_fail(mistakes->world, "a node with another store has joined");
    return false;
}

static bool is_rejected(struct sim_world *world)
{
    const struct myco_core *core = misconfigured_core(world->stores);
    return check_not_joined(world->stores) || (core && core->failed);
}

static void start_with_other_store(struct sim_store_mistakes *stores)
{
    stores->victim = NULL;
    restart_outside_node(stores, ROLE_OTHER_STORE);
    run_with_faults(stores, check_not_joined);
    sim_await_recovery(stores->world, is_rejected, "a new node with another store keeps running");
    restart_outside_node(stores, ROLE_ABSENT);

    struct sim_node *member = stores->victim = random_node(stores);
    member->uses_foreign_store = true;
    sim_node_restart(member, 100);
    run_with_faults(stores, check_not_joined);
    sim_await_recovery(
        stores->world, is_rejected, "a member that restarted with another store keeps running");
    member->uses_foreign_store = false;
    sim_node_restart(member, 100);
}

static bool has_outsider_failed(struct sim_world *world)
{
    if (world->stores->outsider->state->cluster)
        sim_fail(world, "a stray node has taken the store of a running cluster");
    return world->stores->outsider->failed;
}

static void start_stray_node(struct sim_store_mistakes *stores)
{
    struct sim_world *world = stores->world;
    bool should_stop_writers = myco_sim_random_below(&stores->random, 2);
    if (should_stop_writers) {
        sim_writers_stop(stores->writers);
        sim_run_for(world, IDLE_PERIOD_MS + myco_sim_random_below(&stores->random, IDLE_PERIOD_MS));
    }
    restart_outside_node(stores, ROLE_STRAY);
    sim_await_recovery(
        world, has_outsider_failed, "a stray node keeps waiting for a running cluster's store");
    /* Restart the non-member while the cluster cannot write its heartbeats to the store. */
    for (unsigned i = 0; i < world->options.nodes; i++)
        myco_sim_cut_shared_disk(world->sim, i, true);
    myco_sim_crash_kind(world->sim, world->options.nodes, MYCO_SIM_KILL);
    myco_sim_start(world->sim, world->options.nodes);
    sim_await_recovery(
        world, has_outsider_failed, "a restarted stray node keeps waiting for the store");
    myco_sim_heal(world->sim);
    restart_outside_node(stores, ROLE_ABSENT);
    if (should_stop_writers) sim_writers_start(stores->writers);
}

static bool stray_node_is_ready(struct sim_world *world)
{
    return myco_core_is_ready(world->stores->outsider);
}

static bool is_store_taken_over(struct myco_core *core)
{
    return core->env->metrics->values[MYCO_METRIC_STORE_TAKEN_OVER] != 0;
}

static bool cluster_saw_takeover(struct sim_world *world)
{
    for (unsigned i = 0; i < world->options.nodes; i++)
        if (is_store_taken_over(world->nodes[i].core)) return true;
    return false;
}

static bool stray_saw_takeover(struct sim_world *world)
{
    return is_store_taken_over(world->stores->outsider);
}

/* Writes through the rival cluster that took the store. No later restore may show these writes. */
static void overwrite_keys_via_rival_cluster(struct sim_store_mistakes *stores)
{
    struct myco_put_options options = {.timeout_ms = CALL_TIMEOUT_MS};
    char key[16];
    for (unsigned i = 1; i <= 16 && !stores->world->violation[0]; i++) {
        snprintf(key, sizeof key, "o%u", i);
        myco_core_put(stores->outsider, sim_writers_septum_id(stores->writers), myco_str(key),
            myco_str("stray"), &options, on_result, &stores->call);
        if (await_operator_call(stores)) sim_fail(stores->world, "the stray cluster cannot write");
    }
}

static void take_store_over_and_back(struct sim_store_mistakes *stores)
{
    struct sim_world *world = stores->world;
    for (unsigned i = 0; i < world->options.nodes; i++)
        myco_sim_cut_shared_disk(world->sim, i, true);
    restart_outside_node(stores, ROLE_STRAY);
    sim_await_recovery(
        world, stray_node_is_ready, "a new cluster cannot take a store whose cluster is silent");
    overwrite_keys_via_rival_cluster(stores);
    myco_sim_heal(world->sim);
    sim_wait_until(world, cluster_saw_takeover, MISTAKE_DETECTION_TIMEOUT_MS,
        "the cluster does not notice that its store was taken over");
    if (world->violation[0]) return;
    struct myco_core *core = random_node(stores)->core;
    core_store_claim(core, CALL_TIMEOUT_MS, on_result, &stores->call);
    if (await_operator_call(stores)) sim_fail(world, "the cluster cannot claim its store");
    myco_core_backup(core, 0, 0, on_result, &stores->call);
    if (await_operator_call(stores)) sim_fail(world, "a backup fails directly after a claim");
    sim_await_recovery(world, stray_saw_takeover, "the stray cluster does not notice the claim");
    restart_outside_node(stores, ROLE_ABSENT);
    run_with_faults(stores, NULL);
}

static void lose_disk(struct sim_store_mistakes *stores)
{
    struct sim_world *world = stores->world;
    struct sim_node *victim = random_node(stores);
    int status = MYCO_EBUSY;
    myco_sim_crash_kind(world->sim, victim->host, MYCO_SIM_POWER_LOSS);
    myco_sim_disk_wipe(myco_sim_disk(world->sim, victim->host));
    sim_node_restart(victim, 1000);
    sim_await_recovery(world, sim_all_nodes_ready, "a node that lost its disk does not come back");
    /* Retry: accept_loss fails until the called node knows that the wiped member was replaced. */
    for (unsigned i = 0; i < 50 && status && !world->violation[0]; i++) {
        sim_run_for(world, 200);
        myco_core_accept_loss(random_node(stores)->core, SEPTUM_NAME, NULL, 0, 0, "a lost disk",
            CALL_TIMEOUT_MS, on_result, &stores->call);
        status = await_operator_call(stores);
    }
    if (status) sim_fail(world, "the loss cannot be accepted: %s", myco_errname(status));
    run_with_faults(stores, NULL);
}

static void check_acked_keys_are_readable(struct sim_store_mistakes *stores)
{
    sim_await_recovery(stores->world, sim_all_nodes_ready, "a node does not become ready");
    if (!sim_writers_read_back(stores->writers))
        sim_fail(stores->world, "acknowledged keys cannot be read");
}

static void run_scenario(
    struct sim_store_mistakes *stores, void (*scenario)(struct sim_store_mistakes *))
{
    struct sim_world *world = stores->world;
    sim_writers_start(stores->writers);
    await_new_acked_writes(stores, "writes at level object do not succeed");
    sim_run_for(world, myco_sim_random_below(&stores->random, WARMUP_MS_MAX));
    if (world->violation[0]) return;
    scenario(stores);
    await_new_acked_writes(stores, "writes at level object do not succeed after a scenario");
    sim_writers_stop(stores->writers);
    check_acked_keys_are_readable(stores);
    sim_await_recovery(world, sim_store_is_complete, "committed writes do not reach the store");
    if (world->violation[0]) return;
    sim_wipe_and_restore(world);
    check_acked_keys_are_readable(stores);
}

/* Checks that restore points survive the deletion of unreferenced objects after ten minutes. */
static void check_restore_points_survive(struct sim_store_mistakes *stores)
{
    for (unsigned i = 0; i < HISTORY_MINUTES && !stores->world->violation[0]; i++) {
        sim_writers_write_one(stores->writers);
        sim_run_for(stores->world, 60000);
    }
    if (!stores->world->violation[0]) sim_store_check(stores->world);
}

void sim_store_misuse_run_seed(const struct sim_options *options, struct sim_outcome *outcome)
{
    static void (*const scenarios[])(struct sim_store_mistakes *) = {
        start_with_other_store, start_stray_node, take_store_over_and_back, lose_disk};
    const unsigned scenario_count = sizeof scenarios / sizeof *scenarios;
    struct sim_world *world = sim_world_new(options);
    struct sim_store_mistakes stores = {.world = world};
    world->stores = &stores;
    myco_sim_random_init(&stores.random, options->seed, 91);
    for (unsigned i = 0; i < options->nodes; i++) world->nodes[i].is_old_version = false;
    stores.writers =
        sim_writers_new(world, &(struct sim_writers_options){.septum_name = SEPTUM_NAME,
                                   .spec = "kind=durable level=object hyphae=8 replicas=0",
                                   .writers_per_node = 1});
    if (sim_form_cluster(world))
        sim_writers_await_septum(stores.writers, "the septum cannot be created");
    for (unsigned i = 0; i < scenario_count && !world->violation[0]; i++)
        run_scenario(&stores, scenarios[(options->seed + i) % scenario_count]);
    if (options->seed % 8 == 2) check_restore_points_survive(&stores);
    sim_finish_run(world, outcome);
    if (!options->quiet) sim_writers_report(stores.writers, stdout);
    sim_world_free(world);
    sim_writers_free(stores.writers);
}
