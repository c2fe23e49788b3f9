/* Simulates slow disks, long round trips, hung disks, and changes of the lease.
 *
 * With --latency, scenarios run in turn while all other actors work. After each step, every shard
 * of a septum must accept a write within a deadline. With --latency or --all-faults, disks also
 * hang and the lease changes at random among the other faults. Throughout, invariants.c checks that
 * no two nodes hold the same role at once. */
#include <stdio.h>

#include "base/mem.h"
#include "sim/world.h"

#define SHARD_COUNT           4
#define SEPTUM_SPEC           "kind=durable hyphae=4 replicas=1"
#define SLOW_FSYNC_MS         500
#define SLOW_RTT_MS           300
#define WRITE_RETRY_DELAY_MS  100
#define SLOW_RECOVERY_MS      20000 /* The deadline for serving again on slow hardware. */
#define HUNG_DISK_RECOVERY_MS 8000  /* The deadline for serving again after a disk has hung. */
#define STEADY_STATE_MS       8000 /* No lease may be lost for this long once the timings have adapted. */
#define FAULT_INTERVAL_MS     4000 /* The mean time between two random faults. */

struct shard_write {
    struct sim_latency *latency;
    uint64_t round_number;
    uint32_t shard;
};

struct sim_latency {
    struct sim_world *world;
    struct myco_sim_random random;
    uint64_t septum_id, until_ns;
    /* Numbers each series of writes, so that late responses can be ignored. */
    uint64_t write_round;
    bool is_written[SHARD_COUNT], is_pending[SHARD_COUNT];
    uint64_t scenario_count, hang_count, lease_changes;
};

static void set_latency(struct sim_world *world, unsigned fsync_ms, unsigned rtt_ms)
{
    struct myco_sim_options options;
    myco_sim_options_init(&options, world->options.seed, world->options.nodes);
    options.disk.sync_min_ns += fsync_ms * MYCO_SIM_MS;
    options.disk.sync_max_ns += fsync_ms * MYCO_SIM_MS * 21 / 20;
    options.disk.sync_blocks_host = fsync_ms > 0;
    options.path.delay_min_ns += rtt_ms * MYCO_SIM_MS / 2;
    options.path.delay_max_ns += rtt_ms * MYCO_SIM_MS / 2 * 21 / 20;
    options.path.delay_tail_ns += rtt_ms * MYCO_SIM_MS * 3 / 5;
    myco_sim_set_all_paths(world->sim, &options.path);
    for (unsigned i = 0; i < world->options.nodes; i++)
        myco_sim_disk_options(myco_sim_disk(world->sim, i), &options.disk);
    myco_sim_note(world->sim, 0, "fsync takes %u ms, a round trip %u ms", fsync_ms, rtt_ms);
}

static void hang_disk(struct sim_latency *latency, unsigned host, uint64_t ms)
{
    struct myco_sim *sim = latency->world->sim;
    latency->hang_count += ms > 0;
    if (ms) sim_mark_exercised(latency->world, SIM_HUNG_DISK);
    myco_sim_note(sim, host, "its disk hangs for %llu ms", (unsigned long long)ms);
    myco_sim_disk_hang(myco_sim_disk(sim, host), ms);
}

static unsigned random_host(struct sim_latency *latency)
{
    return (unsigned)myco_sim_random_below(&latency->random, latency->world->options.nodes);
}

static void on_written(const struct myco_result *result, void *data)
{
    struct shard_write *write = data;
    struct sim_latency *latency = write->latency;
    if (write->round_number == latency->write_round) {
        latency->is_pending[write->shard] = false;
        latency->is_written[write->shard] = result->status == 0;
    }
    myco_free(write);
}

static void write_shard(struct sim_latency *latency, struct myco_core *core, uint32_t shard)
{
    const struct myco_septum_record *septum = myco_state_septum(core->state, latency->septum_id);
    char key[16];
    unsigned n = 0;
    if (!septum) return;
    do snprintf(key, sizeof key, "k%u", n++);
    while (myco_shard_for_key(septum, myco_str(key)) != shard);
    struct shard_write *write = myco_alloc(sizeof *write);
    *write = (struct shard_write){latency, latency->write_round, shard};
    latency->is_pending[shard] = true;
    myco_core_put(core, latency->septum_id, myco_str(key), myco_str("value"),
        &(struct myco_put_options){0}, on_written, write);
}

static bool retry_unwritten_shards(struct sim_latency *latency)
{
    bool all_written = true;
    for (uint32_t shard = 0; shard < SHARD_COUNT; shard++) {
        struct myco_core *core = latency->world->nodes[random_host(latency)].core;
        all_written &= latency->is_written[shard];
        if (core && !latency->is_written[shard] && !latency->is_pending[shard])
            write_shard(latency, core, shard);
    }
    return all_written;
}

static void expect_writes_succeed(
    struct sim_latency *latency, uint64_t limit_ms, const char *situation)
{
    struct sim_world *world = latency->world;
    uint64_t until_ms = myco_sim_now_ms(world->sim) + limit_ms;
    latency->write_round++;
    for (uint32_t shard = 0; shard < SHARD_COUNT; shard++)
        latency->is_written[shard] = latency->is_pending[shard] = false;
    while (!world->violation[0] && !retry_unwritten_shards(latency)) {
        if (myco_sim_now_ms(world->sim) >= until_ms)
            sim_fail(world, "a shard takes no write within %llu ms %s",
                (unsigned long long)limit_ms, situation);
        myco_sim_run_for(world->sim, WRITE_RETRY_DELAY_MS);
    }
}

/* Returns true if there is a leader, and every node is ready, has a working disk, and sees two
 * in-sync replicas of each shard. */
static bool is_cluster_healthy(void *data)
{
    struct sim_latency *latency = data;
    struct sim_world *world = latency->world;
    for (unsigned i = 0; i < world->options.nodes; i++) {
        const struct myco_core *core = world->nodes[i].core;
        if (!core || !core->ready || core->env->is_disk_hung) return false;
        const struct myco_septum_record *septum = myco_state_septum_named(core->state, "timing");
        if (!septum) return false;
        latency->septum_id = septum->id;
        for (uint32_t shard = 0; shard < SHARD_COUNT; shard++)
            if (septum->shards[shard].set.in_sync_count < 2) return false;
    }
    return sim_find_leader(world) != NULL;
}

static bool await_healthy_or_fail(struct sim_latency *latency, const char *situation)
{
    struct sim_world *world = latency->world;
    if (!sim_run_until(world, is_cluster_healthy, latency, SIM_RECOVERY_MS))
        sim_fail(world, "the replicas do not get in sync %s", situation);
    return !world->violation[0];
}

static void run_slow_scenario(struct sim_latency *latency, unsigned fsync_ms, unsigned rtt_ms)
{
    struct sim_world *world = latency->world;
    if (!await_healthy_or_fail(latency, "before latency begins")) return;
    latency->scenario_count++;
    set_latency(world, fsync_ms, rtt_ms);
    expect_writes_succeed(latency, SLOW_RECOVERY_MS, "after latency began");
    myco_sim_run_for(world->sim, STEADY_STATE_MS);
    if (!await_healthy_or_fail(latency, "on slow hardware")) return;
    uint64_t lost_leases = sim_sum_metric(world, MYCO_METRIC_LEASE_LOST);
    myco_sim_run_for(world->sim, STEADY_STATE_MS);
    if (sim_sum_metric(world, MYCO_METRIC_LEASE_LOST) > lost_leases)
        sim_fail(world, "leases are lost under steady latency");
    if (!await_healthy_or_fail(latency, "on slow hardware")) return;
    unsigned leader = sim_find_host_of_node(world, sim_find_leader(world)->identity.id);
    myco_sim_crash_kind(
        world->sim, leader, random_host(latency) % 2 ? MYCO_SIM_KILL : MYCO_SIM_POWER_LOSS);
    expect_writes_succeed(latency, SLOW_RECOVERY_MS, "after the leader died on slow hardware");
    myco_sim_start(world->sim, leader);
    if (!await_healthy_or_fail(latency, "after a restart on slow hardware")) return;
    set_latency(world, 0, 0);
    expect_writes_succeed(latency, SLOW_RECOVERY_MS, "after latency ended");
    myco_sim_run_for(world->sim, SLOW_RECOVERY_MS);
    const struct myco_core *core = sim_find_leader(world);
    if (!core || core->state->lease.longest_running_lease_ms != core->state->lease.minimum_ms)
        sim_fail(world, "the lease does not return to its minimum after latency ended");
}

enum victim_role { PRIMARY, REPLICA, LEADER, VICTIM_COUNT };

static void run_hung_disk_scenario(struct sim_latency *latency, enum victim_role victim)
{
    struct sim_world *world = latency->world;
    if (!await_healthy_or_fail(latency, "before a disk hangs")) return;
    const struct myco_core *leader = sim_find_leader(world);
    const struct myco_replica_set *set =
        &myco_state_septum(leader->state, latency->septum_id)->shards[0].set;
    uint64_t replica = set->in_sync[set->in_sync[0].node == set->primary].node;
    uint64_t victim_ids[VICTIM_COUNT] = {set->primary, replica, leader->identity.id};
    unsigned host = sim_find_host_of_node(world, victim_ids[victim]);
    latency->scenario_count++;
    hang_disk(latency, host, SIM_RECOVERY_MS);
    expect_writes_succeed(latency, HUNG_DISK_RECOVERY_MS, "after a disk hung");
    myco_sim_run_for(world->sim, HUNG_DISK_RECOVERY_MS);
    if (world->nodes[host].core == sim_find_leader(world))
        sim_fail(world, "n%u leads the consensus group although its disk hangs", host + 1);
    expect_writes_succeed(latency, HUNG_DISK_RECOVERY_MS, "while a disk hangs");
    hang_disk(latency, host, 0);
    expect_writes_succeed(latency, HUNG_DISK_RECOVERY_MS, "after a disk came back");
}

void sim_latency_run_scenarios(struct sim_world *world)
{
    struct sim_latency *latency = world->latency;
    if (world->violation[0]) return;
    sim_upgrade_finish(world); /* The scenarios need adaptive timeouts, which older nodes lack. */
    sim_wait_until(
        world, sim_is_upgraded, SIM_RECOVERY_MS, "features do not become active after the upgrade");
    myco_sim_run_for(world->sim, STEADY_STATE_MS);
    if (world->violation[0]) return;
    /* The result is ignored, because the scenarios below wait until the septum exists. */
    myco_core_septum_open(
        world->nodes[0].core, "timing", SEPTUM_SPEC, SIM_RECOVERY_MS, sim_ignore_result, NULL);
    uint64_t kind = myco_sim_random_below(&latency->random, 3);
    run_slow_scenario(latency, kind == 0 ? 0 : SLOW_FSYNC_MS, kind == 1 ? 0 : SLOW_RTT_MS);
    run_hung_disk_scenario(
        latency, (enum victim_role)myco_sim_random_below(&latency->random, VICTIM_COUNT));
    (void)await_healthy_or_fail(latency, "after a disk came back"); /* It reports a violation. */
}

static void on_lease_changed(const struct myco_result *result, void *data)
{
    if (result->status == 0) sim_mark_exercised(data, SIM_LEASE);
}

static void set_random_lease_length(struct sim_latency *latency, struct myco_core *core)
{
    static const uint32_t leases_ms[] = {200, 300, 300, 1000, 2500, 5000};
    uint32_t lease_ms =
        leases_ms[myco_sim_random_below(&latency->random, sizeof leases_ms / sizeof *leases_ms)];
    latency->lease_changes++;
    myco_core_set_lease(core, lease_ms, 0, on_lease_changed, latency->world);
}

static void inject_random_fault(void *data)
{
    struct sim_latency *latency = data;
    struct sim_world *world = latency->world;
    if (myco_sim_now_ns(world->sim) >= latency->until_ns) return;
    unsigned host = random_host(latency);
    struct myco_core *core = world->nodes[host].core;
    bool should_hang =
        myco_sim_random_below(&latency->random, 4) == 0 || !sim_has_feature(world, SIM_LEASE);
    if (should_hang && sim_has_feature(world, SIM_HUNG_DISK))
        hang_disk(latency, host, myco_sim_random_between(&latency->random, 500, 6000));
    else if (core && core->ready && !myco_sim_is_paused(world->sim, host))
        set_random_lease_length(latency, core);
    uint64_t wait_ms =
        myco_sim_random_between(&latency->random, 1, 2 * sim_scaled_ms(world, FAULT_INTERVAL_MS));
    myco_sim_schedule(world->sim, wait_ms * MYCO_SIM_MS, inject_random_fault, latency);
}

void sim_latency_faults_start(struct sim_world *world, uint64_t ms)
{
    if (!sim_has_feature(world, SIM_HUNG_DISK) && !sim_has_feature(world, SIM_LEASE)) return;
    world->latency->until_ns = myco_sim_now_ns(world->sim) + ms * MYCO_SIM_MS;
    myco_sim_schedule(
        world->sim, FAULT_INTERVAL_MS * MYCO_SIM_MS / 4, inject_random_fault, world->latency);
}

void sim_latency_faults_stop(struct sim_world *world)
{
    if (!world->latency->hang_count) return;
    for (unsigned i = 0; i < world->options.nodes; i++) hang_disk(world->latency, i, 0);
}

static void open_latency_faults(struct sim_world *world)
{
    world->latency = sim_alloc(world, sizeof *world->latency);
    world->latency->world = world;
    myco_sim_random_init(&world->latency->random, world->options.seed, 140);
    if (world->options.fsync_ms || world->options.rtt_ms)
        set_latency(world, world->options.fsync_ms, world->options.rtt_ms);
}

static void report_latency_faults(struct sim_world *world, FILE *file)
{
    const struct sim_latency *latency = world->latency;
    if (!latency->until_ns) return;
    fprintf(file, "  latency: %llu scenarios, %llu hung disks, %llu changes of the lease\n",
        (unsigned long long)latency->scenario_count, (unsigned long long)latency->hang_count,
        (unsigned long long)latency->lease_changes);
}

const struct sim_actor_hooks sim_latency_actor = {
    .open = open_latency_faults, .report = report_latency_faults};
