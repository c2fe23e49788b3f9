/* Crashes a node while a proposal to form the cluster is pending. The proposer must withdraw it,
 * after a timeout or its own restart, and the nodes must then form exactly one cluster. */
#include "core_kit.h"

#define HOST_COUNT 3

static struct core_kit kits[HOST_COUNT];
static struct myco_core_events events;

static void on_start(struct myco_sim *sim, unsigned host, void *data)
{
    (void)data;
    core_kit_start(&kits[host], sim, host, "c", HOST_COUNT, &events);
    for (unsigned other = 0; other < HOST_COUNT; other++) {
        struct myco_addr seed = myco_sim_addr(other);
        if (other != host) myco_core_add_seed_address(kits[host].core, &seed);
    }
}

static void on_crash(struct myco_sim *sim, unsigned host, void *data)
{
    (void)data;
    core_kit_crash(&kits[host], sim, host);
}

static bool has_proposal(void *sim)
{
    for (unsigned host = 0; host < HOST_COUNT; host++) {
        struct myco_disk *disk = myco_sim_disk(sim, host);
        struct myco_file *file;
        struct myco_err err = {0};
        if (disk->ops->open(disk, "pledge", 0, &file, &err)) continue;
        disk->ops->close(file);
        return true;
    }
    return false;
}

static bool is_one_ready_cluster(void *data)
{
    (void)data;
    for (unsigned host = 0; host < HOST_COUNT; host++) {
        struct myco_core *core = kits[host].core;
        if (!myco_core_is_ready(core) || core->state->cluster != kits[0].core->state->cluster)
            return false;
    }
    return true;
}

static void test_crash(uint64_t seed, unsigned victim, uint64_t downtime_ms)
{
    struct myco_sim_options options;
    myco_sim_options_init(&options, seed, HOST_COUNT);
    options.on_start = on_start;
    options.on_crash = on_crash;
    struct myco_sim *sim = myco_sim_new(&options);
    for (unsigned host = 0; host < HOST_COUNT; host++) myco_sim_start(sim, host);
    if (!myco_sim_run_until(sim, has_proposal, sim, 10000)) bail_out("no node proposes a cluster");
    myco_sim_crash_kind(sim, victim, seed % 2 ? MYCO_SIM_KILL : MYCO_SIM_POWER_LOSS);
    myco_sim_run_for(sim, downtime_ms);
    myco_sim_start(sim, victim);
    ok(myco_sim_run_until(sim, is_one_ready_cluster, NULL, 60000),
        "seed %u: one cluster forms after host %u was down for %u ms", (unsigned)seed, victim,
        (unsigned)downtime_ms);
    myco_sim_free(sim);
}

int main(void)
{
    for (uint64_t seed = 1; seed <= 4; seed++)
        for (unsigned victim = 0; victim < HOST_COUNT; victim++)
            test_crash(seed, victim, seed <= 2 ? 10 : 10000);
    return plan_done();
}
