/* Cuts the power of one node or of all, exactly when one of them has written a file or changed a
 * name, but has not synced it (env/sim/torn_disk.h). Sometimes only the process dies then, and the
 * power fails after it has started again and acknowledged more writes.
 *
 * Nothing that was synced is lost, so every node must start again without help, and the usual checks
 * must find every acknowledged write. */
#include "env/sim/torn_disk.h"

#include "core/election/election.h"
#include "sim/harsh/harsh.h"
#include "store/journal_internal.h"

#define FAULT_INTERVAL_MS 4000
#define COMMAND_SIZE_MAX  3000 /* Several sectors. */

struct power_failures {
    struct sim_world *world;
    struct myco_sim_random random;
    uint64_t end_ms;
};

struct outage {
    struct power_failures *failures;
    struct sim_node *node;
    bool kills_first, affects_all;
};

static uint64_t random_between(struct power_failures *failures, uint64_t low, uint64_t high)
{
    return myco_sim_random_between(&failures->random, low, high);
}

static bool is_over(const struct power_failures *failures)
{
    return myco_sim_now_ms(failures->world->sim) >= failures->end_ms;
}

static void cut_power(void *data)
{
    struct outage *outage = data;
    struct sim_world *world = outage->node->world;
    for (unsigned i = 0; i < world->options.nodes; i++) {
        if (!myco_sim_is_running(world->sim, i) ||
            !(outage->affects_all || i == outage->node->host))
            continue;
        myco_sim_crash_kind(world->sim, i, MYCO_SIM_POWER_LOSS);
        sim_node_restart(&world->nodes[i], random_between(outage->failures, 5, 300));
    }
    sim_mark_exercised(world, SIM_TORN_DISK);
}

static void cut_power_unless_over(void *data)
{
    if (!is_over(((struct outage *)data)->failures)) cut_power(data);
}

static void on_interrupted(void *data)
{
    struct outage *outage = data;
    if (!outage->kills_first) {
        cut_power(outage);
        return;
    }
    sim_node_restart(outage->node, random_between(outage->failures, 1, 20));
    myco_sim_schedule(outage->node->world->sim,
        random_between(outage->failures, 100, 1200) * MYCO_SIM_MS, cut_power_unless_over, outage);
}

/* Most Raft commands fit into one sector, and a quiet cluster has none. */
static void submit_large_command(struct power_failures *failures, struct sim_node *node)
{
    struct myco_buf padding = {0};
    if (!sim_node_is_usable(node)) return;
    for (uint64_t size = random_between(failures, 0, COMMAND_SIZE_MAX); size > 0; size--)
        myco_buf_u8(&padding, (uint8_t)size);
    myco_core_submit(node->core, MYCO_COMMAND_BARRIER, &padding, 1000, sim_ignore_result, NULL);
}

/* A run writes too little to fill a segment. An empty one has no successor. */
static void end_journal_segment(struct myco_journal *journal)
{
    const struct myco__segment *last = journal ? myco__segment_last(journal) : NULL;
    if (last && last->last_sequence >= last->first_sequence) journal->needs_roll = true;
}

static void prepare_outage(void *data)
{
    static const char *const prefixes[] = {
        "", "consensus/", "consensus/", "journal/", "journal/00000000", "streams/"};
    struct power_failures *failures = data;
    struct sim_world *world = failures->world;
    if (is_over(failures)) return;
    struct outage *outage = sim_alloc(world, sizeof *outage);
    outage->failures = failures;
    outage->node = &world->nodes[random_between(failures, 0, world->options.nodes - 1)];
    outage->affects_all = random_between(failures, 0, 1);
    struct myco_sim_interruption request = {.cb = on_interrupted, .data = outage};
    request.is_name_change = random_between(failures, 0, 1);
    request.prefix = prefixes[random_between(failures, 0, sizeof prefixes / sizeof *prefixes - 1)];
    outage->kills_first = random_between(failures, 0, 3) < (request.is_name_change ? 3 : 1);
    myco_sim_disk_interrupt(myco_sim_disk(world->sim, outage->node->host), &request);
    submit_large_command(failures, outage->node);
    if (request.is_name_change && outage->node->core && random_between(failures, 0, 3))
        end_journal_segment(outage->node->core->journal);
    uint64_t wait_ms = random_between(failures, 1, 2 * sim_scaled_ms(world, FAULT_INTERVAL_MS));
    myco_sim_schedule(world->sim, wait_ms * MYCO_SIM_MS, prepare_outage, failures);
}

static void end_outages(void *data)
{
    struct sim_world *world = data;
    for (unsigned i = 0; i < world->options.nodes; i++)
        myco_sim_disk_interrupt(myco_sim_disk(world->sim, i), NULL);
}

void sim_torn_disk_start(struct sim_world *world, uint64_t ms)
{
    if (!sim_has_feature(world, SIM_TORN_DISK) || ms == 0) return;
    struct power_failures *failures = sim_alloc(world, sizeof *failures);
    *failures = (struct power_failures){world, .end_ms = myco_sim_now_ms(world->sim) + ms};
    myco_sim_random_init(&failures->random, world->options.seed, 9301 + (failures->end_ms << 16));
    myco_sim_schedule(
        world->sim, random_between(failures, 1, 300) * MYCO_SIM_MS, prepare_outage, failures);
    myco_sim_schedule(world->sim, ms * MYCO_SIM_MS, end_outages, world);
}

static void enable_tearing(struct sim_world *world)
{
    for (unsigned i = 0; i < world->options.nodes && sim_has_feature(world, SIM_TORN_DISK); i++)
        myco_sim_disk_enable_tearing(myco_sim_disk(world->sim, i));
}

static void mark_situations(struct sim_world *world)
{
    for (unsigned i = 0; i < world->options.nodes; i++) {
        struct myco_sim_tear_counts counts =
            myco_sim_disk_tear_counts(myco_sim_disk(world->sim, i));
        if (counts.holes) sim_reach(world, SIM_MARK_TORN_HOLE);
        if (counts.stale_sectors) sim_reach(world, SIM_MARK_TORN_STALE);
        if (counts.unsynced_names) sim_reach(world, SIM_MARK_NAME_UNSYNCED);
    }
}

const struct sim_actor_hooks sim_torn_disk_actor = {
    .open = enable_tearing, .verify = mark_situations};
