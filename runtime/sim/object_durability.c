/* `mycorrizal sim --object`: checks that a write acknowledged at level=object survives the loss of
 * all nodes and disks, at any instant.
 *
 * Clients write unique keys (unique_writes.c) while nodes, links and the object store fail. Then
 * all but the store is lost, and the restored cluster must have every acknowledged key and value,
 * and exactly the messages and jobs committed with the restored keys (outbox.c). This happens three
 * times, so that restored clusters are lost too.
 *
 * Bugs that it detects: acknowledging a write that is in no manifest, or only in one that lost a
 * race with another leader's; a new leader omitting a manifest section; gaps between uploads. */
#include <stdio.h>

#include "sim/harsh/harsh.h"
#include "sim/outbox.h"
#include "sim/unique_writes.h"

#define TOTAL_DATA_LOSS_ROUNDS 3
#define WAIT_TIMEOUT_MS        60000
#define ORPHAN_WAIT_ROUNDS     28 /* 14 minutes in total, for unlisted objects to be deleted. */
#define ORPHAN_WAIT_ROUND_MS   30000

static void lose_all_and_verify(struct sim_world *world, struct sim_writers *writers, unsigned loss)
{
    struct myco_sim_nemesis nemesis = {
        .duration_ms = (uint64_t)world->options.duration_s * 1000 / TOTAL_DATA_LOSS_ROUNDS,
        .crash_interval_ms = 4000,
        .partition_ms = world->options.nodes > 1 ? 4000 : 0,
        .pause_ms = 5000,
        .loss_ms = world->options.nodes > 1 ? 6000 : 0,
        .store_outage_ms = 4000,
        .down_hosts_max = 1};
    sim_writers_start(writers);
    sim_outbox_actor.start(world);
    if (world->options.inject_faults) myco_sim_fault_schedule(world->sim, &nemesis);
    sim_harsh_faults_start(world, nemesis.duration_ms);
    sim_run_for(world, nemesis.duration_ms);
    if (world->violation[0]) return;
    sim_writers_stop(writers);
    sim_outbox_actor.stop(world);
    sim_wipe_and_restore(world);
    myco_sim_heal(world->sim);
    sim_wait_until(world, sim_all_nodes_ready, WAIT_TIMEOUT_MS,
        "the cluster does not form from the object store");
    if (!sim_writers_read_back(writers))
        sim_fail(world, "what was acknowledged can't be read after the loss of all nodes");
    sim_outbox_check(world);
    sim_store_check(world);
    myco_sim_note(world->sim, 0, "loss %u: %llu keys were acknowledged", loss,
        (unsigned long long)sim_writers_acked_count(writers));
}

/* Runs for a long time with occasional writes. Then checks that the store has no orphans: objects
 * whose node was lost after it uploaded them, but before a manifest listed them. */
static void check_orphan_collection(struct sim_world *world, struct sim_writers *writers)
{
    for (unsigned i = 0; i < ORPHAN_WAIT_ROUNDS && !world->violation[0]; i++) {
        sim_writers_write_one(writers);
        sim_run_for(world, ORPHAN_WAIT_ROUND_MS);
    }
    if (world->violation[0]) return;
    size_t object_count = sim_store_check_orphans(world);
    sim_store_check(world);
    if (!world->options.quiet) printf("  %zu objects are left\n", object_count);
}

void sim_object_level_run_seed(const struct sim_options *options, struct sim_outcome *outcome)
{
    struct sim_world *world = sim_world_new(options);
    for (unsigned i = 0; i < options->nodes; i++) world->nodes[i].is_old_version = false;
    struct sim_writers *writers =
        sim_writers_new(world, &(struct sim_writers_options){.septum_name = "kept",
                                   .spec = "kind=durable level=object hyphae=4 replicas=1",
                                   .writers_per_node = 3});
    if (sim_form_cluster(world)) {
        sim_writers_await_septum(writers, "the septum can't be created");
        for (unsigned loss = 1; loss <= TOTAL_DATA_LOSS_ROUNDS && !world->violation[0]; loss++)
            lose_all_and_verify(world, writers, loss);
        if (!world->violation[0] && options->seed % 8 == 1) check_orphan_collection(world, writers);
    }
    /* The faults of single requests can cover all three rounds. */
    if (!world->violation[0] && !sim_writers_acked_count(writers) &&
        !sim_has_feature(world, SIM_STORE_REQUESTS))
        sim_fail(world, "nothing was ever acknowledged at level object");
    sim_finish_run(world, outcome);
    if (!options->quiet) sim_writers_report(writers, stdout);
    if (!options->quiet) sim_outbox_actor.report(world, stdout);
    sim_world_free(world);
    sim_writers_free(writers);
}
