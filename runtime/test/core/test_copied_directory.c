/* A data directory is copied to another machine, as by cloning a VM. Would catch: a copy that
 * displaces the original or runs beside it, and a moved directory that is taken for a copy. */
#include "core/lifecycle/lifecycle.h"
#include "core_kit.h"
#include "env/sim/disk_damage.h"

#define ORIGINAL 0
#define COPY     3 /* The host to which the directory of ORIGINAL is copied. */
#define HOSTS    6

static struct {
    struct myco_sim *sim;
    struct core_kit nodes[HOSTS];
    unsigned seeds[HOSTS]; /* The host that each host joins. Its own number means none. */
    unsigned member_count;
} world;

static void on_start(struct myco_sim *sim, unsigned host, void *data)
{
    (void)data;
    struct myco_addr seed = myco_sim_addr(world.seeds[host]);
    struct myco_core_options options = {.cluster = "shop",
        .expected_nodes = host == ORIGINAL,
        .labels = world.member_count == 2 && host == 1 ? "voter=false" : NULL,
        .has_seeds = world.seeds[host] != host};
    core_kit_start_with(&world.nodes[host], sim, host, options, &(struct myco_core_events){0});
    if (options.has_seeds) myco_core_add_seed_address(world.nodes[host].core, &seed);
}

static void on_crash(struct myco_sim *sim, unsigned host, void *data)
{
    (void)data;
    core_kit_crash(&world.nodes[host], sim, host);
}

static bool is_ready(void *node)
{
    const struct myco_core *core = ((struct core_kit *)node)->core;
    return myco_core_is_ready(core) && !core->failed;
}

static bool is_running(unsigned host)
{
    return is_ready(&world.nodes[host]);
}

static bool is_rejected(unsigned host)
{
    const struct myco_core *core = world.nodes[host].core;
    return core->failed && strstr(core->failure.message, "the data directory was copied");
}

static bool becomes_ready(unsigned host, uint64_t within_ms)
{
    return myco_sim_run_until(world.sim, is_ready, &world.nodes[host], within_ms);
}

static void crash(unsigned host)
{
    myco_sim_crash_kind(world.sim, host, MYCO_SIM_KILL);
}

static void start_and_wait(unsigned host, unsigned seed)
{
    world.seeds[host] = seed;
    myco_sim_start(world.sim, host);
    myco_sim_run_for(world.sim, 15000);
}

/* ORIGINAL is the only voter unless there are three members. */
static void begin(unsigned member_count)
{
    struct myco_sim_options options;
    myco_sim_options_init(&options, member_count, HOSTS);
    options.on_start = on_start;
    options.on_crash = on_crash;
    world.sim = myco_sim_new(&options);
    world.member_count = member_count;
    for (unsigned host = 0; host < member_count; host++) start_and_wait(host, ORIGINAL);
    if (myco_raft_log_voters(world.nodes[ORIGINAL].core->log).count != (member_count == 3 ? 3 : 1))
        bail_out("unexpected number of voters");
}

static void copy_directory(unsigned from, unsigned to)
{
    struct myco_sim_disk_image *image = myco_sim_disk_copy_image(myco_sim_disk(world.sim, from));
    myco_sim_disk_roll_back(myco_sim_disk(world.sim, to), image, "");
    myco_sim_disk_image_free(image);
}

/* The original and the copy then start with the same generation. */
static void copy_while_stopped(void)
{
    crash(ORIGINAL);
    copy_directory(ORIGINAL, COPY);
    start_and_wait(ORIGINAL, world.member_count > 1);
}

static void check_starts_are_rejected(unsigned seed, const char *situation)
{
    unsigned rejected_count = 0;
    for (int i = 0; i < 3; i++) {
        start_and_wait(COPY, seed);
        rejected_count += is_rejected(COPY) && !myco_core_is_ready(world.nodes[COPY].core);
        crash(COPY);
    }
    is_int(rejected_count, 3, "%s: each start of the copy stops before it is ready", situation);
    ok(is_running(ORIGINAL), "%s: the original keeps running", situation);
}

static void test_copy_of_running_node(unsigned member_count, unsigned seed, const char *situation)
{
    begin(member_count);
    copy_directory(ORIGINAL, COPY);
    check_starts_are_rejected(seed, situation);
    myco_sim_free(world.sim);
}

static void test_copy_that_reaches_only_a_member(void)
{
    char reason[400];
    begin(3);
    copy_directory(ORIGINAL, COPY);
    myco_sim_cut_both_ways(world.sim, ORIGINAL, COPY);
    start_and_wait(COPY, 1);
    ok(is_running(ORIGINAL), "a copy that reaches only a member does not displace the original");
    core_not_ready_reason(world.nodes[COPY].core, reason, sizeof reason);
    ok(strstr(reason, "copy") != NULL, "it reports why it is not ready: %s", reason);
    crash(ORIGINAL);
    ok(becomes_ready(COPY, 15000), "it takes over once the original is dead");
    myco_sim_free(world.sim);
}

static void test_slow_members(unsigned member_count)
{
    begin(member_count);
    copy_while_stopped();
    for (unsigned host = 0; host < member_count; host++) myco_sim_pause(world.sim, host, 700);
    start_and_wait(COPY, member_count - 1);
    ok(is_rejected(COPY) && !myco_core_is_ready(world.nodes[COPY].core),
        "the copy of the only voter does not become ready while the members are slow");
    ok(is_running(ORIGINAL), "the only voter keeps running");
    myco_sim_free(world.sim);
}

/* The copy cannot be told from a moved directory until the network is repaired. */
static void test_isolated_copy(unsigned member_count, const char *situation)
{
    unsigned seed = member_count - 1;
    begin(member_count);
    copy_while_stopped();
    myco_sim_isolate(world.sim, COPY);
    start_and_wait(COPY, seed);
    ok(is_running(COPY), "%s: an isolated copy of the only voter becomes ready", situation);
    myco_sim_repair_link(world.sim, COPY, seed);
    myco_sim_repair_link(world.sim, seed, COPY);
    myco_sim_run_for(world.sim, 5000);
    ok(is_rejected(COPY), "%s: the copy stops once the network is repaired", situation);
    crash(COPY);
    myco_sim_repair_all_links(world.sim);
    check_starts_are_rejected(seed, situation);
    myco_sim_free(world.sim);
}

/* Release 0.4.0 has no file `address`, so neither process knows that its address has changed. */
static void test_copy_of_released_directory(void)
{
    begin(1);
    crash(ORIGINAL);
    myco_sim_disk_replace(myco_sim_disk(world.sim, ORIGINAL), "address", NULL);
    copy_directory(ORIGINAL, COPY);
    myco_sim_start(world.sim, ORIGINAL);
    myco_sim_run_for(world.sim, 300);
    start_and_wait(COPY, ORIGINAL);
    ok(is_rejected(COPY) && is_running(ORIGINAL), "a copy that starts 300 ms later stops");
    crash(COPY);
    check_starts_are_rejected(ORIGINAL, "a copy from release 0.4.0");
    myco_sim_free(world.sim);
}

/* The original's request or reply waits in the copy's socket, and so has an outdated age. */
static void test_stalled_copy(unsigned seed)
{
    begin(1);
    crash(ORIGINAL);
    myco_sim_disk_replace(myco_sim_disk(world.sim, ORIGINAL), "address", NULL);
    copy_directory(ORIGINAL, COPY);
    myco_sim_cut_both_ways(world.sim, ORIGINAL, COPY);
    world.seeds[ORIGINAL] = world.seeds[COPY] = seed;
    myco_sim_start(world.sim, ORIGINAL);
    myco_sim_run_for(world.sim, 1300);
    myco_sim_start(world.sim, COPY);
    myco_sim_run_for(world.sim, 5000);
    myco_sim_repair_all_links(world.sim);
    if (seed == ORIGINAL) { /* The copy sends a request, and stalls before the reply. */
        myco_sim_pause(world.sim, ORIGINAL, 1100);
        myco_sim_run_for(world.sim, 1050);
    }
    myco_sim_pause(world.sim, COPY, 5000);
    myco_sim_run_for(world.sim, 15000);
    ok(is_rejected(COPY) && is_running(ORIGINAL), "a stalled copy stops, and not the original");
    myco_sim_free(world.sim);
}

static void test_moved_directory(enum myco_sim_crash_kind crash_kind, uint64_t within_ms)
{
    begin(3);
    myco_sim_crash_kind(world.sim, ORIGINAL, crash_kind);
    copy_directory(ORIGINAL, COPY);
    world.seeds[COPY] = 1;
    myco_sim_start(world.sim, COPY);
    ok(becomes_ready(COPY, within_ms), "a directory that is moved right after a crash is accepted");
    myco_sim_free(world.sim);
}

static void test_moved_cluster(void)
{
    begin(3);
    for (unsigned host = 0; host < 3; host++) {
        crash(host);
        copy_directory(host, COPY + host);
        world.seeds[COPY + host] = COPY + (host + 1) % 3;
    }
    for (unsigned host = COPY; host < HOSTS; host++) myco_sim_start(world.sim, host);
    ok(becomes_ready(COPY, 4000), "a cluster restarts with new addresses");
    myco_sim_run_for(world.sim, 1000);
    for (unsigned host = COPY; host < HOSTS; host++) crash(host);
    for (unsigned host = COPY; host < HOSTS; host++) myco_sim_start(world.sim, host);
    myco_sim_run_for(world.sim, 50);
    ok(!myco_core_is_alone(world.nodes[COPY].core), "the next restart waits for nothing");
    myco_sim_free(world.sim);
}

static void test_moved_single_node(unsigned seed, uint64_t within_ms)
{
    begin(1);
    crash(ORIGINAL);
    copy_directory(ORIGINAL, COPY);
    world.seeds[COPY] = seed;
    myco_sim_start(world.sim, COPY);
    ok(becomes_ready(COPY, within_ms), "a single node with a new address waits only for its seeds");
    myco_sim_free(world.sim);
}

int main(void)
{
    test_copy_of_running_node(3, 1, "one of three voters");
    test_copy_of_running_node(2, COPY, "the only voter, without seeds");
    test_copy_of_running_node(1, ORIGINAL, "a single node");
    test_copy_that_reaches_only_a_member();
    test_slow_members(1);
    test_slow_members(2);
    test_isolated_copy(2, "told by a member");
    test_isolated_copy(1, "told by the original");
    test_copy_of_released_directory();
    test_stalled_copy(COPY);
    test_stalled_copy(ORIGINAL);
    test_moved_directory(MYCO_SIM_KILL, 2000);
    test_moved_directory(MYCO_SIM_POWER_LOSS, 6000);
    test_moved_cluster();
    test_moved_single_node(COPY, 300);
    test_moved_single_node(ORIGINAL, 1500);
    return plan_done();
}
