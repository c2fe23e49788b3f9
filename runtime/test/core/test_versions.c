/* Key versions on three simulated nodes. Catches a version that is assigned again after a shard has
 * lost its log or the cluster has continued from older data, an offset that was not reserved, and a
 * restarted primary that discards a longer log. */
#include "core/election/election.h"
#include "core/shards/replicas.h"
#include "core_kit.h"
#include "env/sim/disk_damage.h"
#include "feature_kit.h"

#define WAIT_MS 20000

static struct {
    struct core_trio trio;
    uint64_t septum, features_masked;
    struct myco_sim_disk_image *empty[CORE_TRIO]; /* The disks before the septum existed. */
} world;

struct reply {
    bool done;
    int status;
    uint64_t version;
};

static void on_reply(const struct myco_result *result, void *data)
{
    *(struct reply *)data = (struct reply){true, result->status, result->version};
}

static bool is_done(void *data)
{
    return ((struct reply *)data)->done;
}

static void await(bool (*met)(void *data), void *data, const char *what)
{
    if (!myco_sim_run_until(world.trio.sim, met, data, WAIT_MS)) bail_out("timed out: %s", what);
}

static struct myco_core *core_of(unsigned host)
{
    return world.trio.nodes[host].core;
}

static const struct myco_replica_set *set_at(unsigned host)
{
    return &myco_state_septum(core_of(host)->state, world.septum)->shards[0].set;
}

static bool is_served(void *data)
{
    (void)data;
    return core_trio_ready(&world.trio) && core_trio_primary(&world.trio, world.septum) >= 0;
}

static unsigned primary(void)
{
    await(is_served, NULL, "a primary");
    return (unsigned)core_trio_primary(&world.trio, world.septum);
}

static uint64_t put(unsigned host)
{
    struct reply reply = {0};
    struct myco_put_options options = {.timeout_ms = WAIT_MS / 2};
    myco_core_put(
        core_of(host), world.septum, myco_str("k"), myco_str("v"), &options, on_reply, &reply);
    await(is_done, &reply, "a put");
    if (reply.status) bail_out("put: %s", myco_errname(reply.status));
    return reply.version;
}

/* Returns 0 if the key is absent. */
static uint64_t stored_version(void)
{
    struct reply reply = {0};
    myco_core_get(core_of(primary()), world.septum, myco_str("k"), WAIT_MS / 2, on_reply, &reply);
    await(is_done, &reply, "a get");
    if (reply.status && reply.status != MYCO_ENOTFOUND)
        bail_out("get: %s", myco_errname(reply.status));
    return reply.status ? 0 : reply.version;
}

static void on_start(struct myco_sim *sim, unsigned host, void *data)
{
    struct core_trio *trio = data;
    struct myco_addr seed = myco_sim_addr((host + 1) % CORE_TRIO);
    struct myco_core_options options = {.cluster = "trio",
        .expected_nodes = CORE_TRIO,
        .hidden_features = {{world.features_masked}}};
    core_kit_start_with(&trio->nodes[host], sim, host, options, &trio->events);
    myco_core_add_seed_address(core_of(host), &seed);
}

static void start_cluster(uint64_t seed, const char *spec)
{
    struct myco_sim_options options;
    struct reply reply = {0};
    myco_sim_options_init(&options, seed, CORE_TRIO);
    options.on_start = on_start;
    options.on_crash = core_trio_on_crash;
    options.data = &world.trio;
    world.trio.sim = myco_sim_new(&options);
    for (unsigned i = 0; i < CORE_TRIO; i++) myco_sim_start(world.trio.sim, i);
    await(core_trio_ready, &world.trio, "three ready nodes");
    for (unsigned i = 0; i < CORE_TRIO; i++)
        world.empty[i] = myco_sim_disk_copy_image(myco_sim_disk(world.trio.sim, i));
    myco_core_septum_open(core_of(0), "data", spec, WAIT_MS / 2, on_reply, &reply);
    await(is_done, &reply, "a septum");
    if (reply.status) bail_out("septum: %s", myco_errname(reply.status));
    world.septum = reply.version;
}

static void stop_cluster(void)
{
    for (unsigned i = 0; i < CORE_TRIO; i++) myco_sim_disk_image_free(world.empty[i]);
    myco_sim_free(world.trio.sim);
}

/* Simulates a power failure before any of the shard's records has reached the disk. */
static void lose_journal(unsigned host)
{
    struct myco_disk *disk = myco_sim_disk(world.trio.sim, host);
    myco_sim_crash_kind(world.trio.sim, host, MYCO_SIM_POWER_LOSS);
    myco_sim_disk_roll_back(disk, world.empty[host], "journal/");
    myco_sim_disk_roll_back(disk, world.empty[host], "progress");
}

static void restart_all(void)
{
    for (unsigned i = 0; i < CORE_TRIO; i++) myco_sim_crash_kind(world.trio.sim, i, MYCO_SIM_KILL);
    for (unsigned i = 0; i < CORE_TRIO; i++) myco_sim_start(world.trio.sim, i);
}

static void test_lost_log(const char *spec)
{
    start_cluster(1, spec);
    for (unsigned round = 0; round < 2; round++) {
        uint64_t lost = put(primary());
        for (unsigned i = 0; i < CORE_TRIO; i++) lose_journal(i);
        for (unsigned i = 0; i < CORE_TRIO; i++) myco_sim_start(world.trio.sim, i);
        is_int(stored_version(), 0, "%s: a power failure loses the whole log", spec);
        ok(put(primary()) > lost, "a lost write's version is not assigned again");
    }
    stop_cluster();
}

static void test_limit(void)
{
    start_cluster(2, "kind=durable hyphae=1 replicas=1");
    unsigned host = primary();
    uint64_t version = put(host), limit = set_at(host)->offset_limit;
    struct core_replica *copy = core_replica_find(core_of(host), world.septum, 0);
    /* Lowers the limit, instead of making the millions of writes that use up a reservation. */
    ((struct myco_replica_set *)myco_shard_replica_set(copy->shard))->offset_limit = version;
    is_int(put(host), version + 1,
        "a write at the limit of reserved offsets succeeds, with the next version");
    ok(set_at(host)->offset_limit > limit, "that write has reserved more offsets");
    restart_all();
    is_int(put(primary()), version + 3, "at level=disk, a new epoch skips no versions");
    stop_cluster();
}

static bool has_limit(void *data)
{
    (void)data;
    return set_at(0)->offset_limit != 0;
}

static void test_upgrade(void)
{
    world.features_masked = FEATURE_MASK(MYCO_FEATURE_RESERVED_OFFSETS);
    start_cluster(3, "kind=cache hyphae=1 replicas=2");
    put(primary());
    is_int(set_at(0)->offset_limit, 0, "older nodes reserve no offsets");
    world.features_masked = 0;
    uint64_t version = 0;
    for (unsigned i = 0; i < CORE_TRIO; i++) {
        version = put(primary());
        myco_sim_crash_kind(world.trio.sim, i, MYCO_SIM_KILL);
        myco_sim_start(world.trio.sim, i);
        primary();
    }
    await(has_limit, NULL, "a reservation after the upgrade");
    restart_all();
    is_int(stored_version(), 0, "the upgraded cache restarts empty");
    ok(put(primary()) > version, "new versions are higher than those from before the upgrade");
    stop_cluster();
}

static bool is_alone(void *data)
{
    return set_at(*(unsigned *)data)->in_sync_count == 1;
}

/* The replica is removed from the in-sync set, but keeps running. The primary then loses its
 * journal, so the replica has the longer log. */
static void test_longer_log_outside_the_set(void)
{
    start_cluster(4, "kind=durable level=replicated hyphae=1 replicas=1");
    struct myco_sim *sim = world.trio.sim;
    unsigned host = primary(), replica = (host + 1) % CORE_TRIO;
    if (!myco_set_has_in_sync(set_at(host), core_of(replica)->identity.id, 0))
        replica = (host + 2) % CORE_TRIO;
    uint64_t replicated = put(host);
    myco_sim_run_for(sim, 500);
    myco_sim_isolate(sim, replica);
    await(is_alone, &host, "a smaller in-sync set");
    uint64_t lost = put(host);
    lose_journal(host);
    myco_sim_repair_all_links(sim);
    myco_sim_run_for(sim, 3000);
    myco_sim_start(sim, host);
    is_int(stored_version(), replicated,
        "the writes on the running replica survive the loss of the primary's journal");
    ok(put(primary()) > lost, "new versions are higher than those that only the old primary had");
    stop_cluster();
}

static void claim_store(void)
{
    struct reply reply = {0};
    struct myco_buf body = {0};
    myco_command_store(&body, MYCO_STORE_CLAIM, core_of(0)->state->incarnation + 1);
    myco_core_submit(core_of(0), MYCO_COMMAND_STORE, &body, WAIT_MS / 2, on_reply, &reply);
    await(is_done, &reply, "a claim");
    if (reply.status) bail_out("claim: %s", myco_errname(reply.status));
    myco_sim_run_for(world.trio.sim, 100);
}

/* All disks return to an earlier state, and the operator keeps that state by claiming the store. */
static void test_claim_with_older_data(const char *spec)
{
    start_cluster(5, spec);
    struct myco_sim *sim = world.trio.sim;
    struct myco_sim_disk_image *older[CORE_TRIO];
    put(primary());
    for (unsigned i = 0; i < CORE_TRIO; i++)
        older[i] = myco_sim_disk_copy_image(myco_sim_disk(sim, i));
    uint64_t lost = 0;
    for (unsigned round = 0; round < 3; round++) {
        restart_all();
        lost = put(primary());
    }
    for (unsigned i = 0; i < CORE_TRIO; i++) myco_sim_crash_kind(sim, i, MYCO_SIM_KILL);
    for (unsigned i = 0; i < CORE_TRIO; i++) {
        myco_sim_disk_roll_back(myco_sim_disk(sim, i), older[i], "");
        myco_sim_disk_image_free(older[i]);
    }
    for (unsigned i = 0; i < CORE_TRIO; i++) myco_sim_start(sim, i);
    uint64_t kept = stored_version();
    claim_store();
    is_int(stored_version(), kept, "%s: a claim keeps the data", spec);
    ok(put(primary()) > lost, "after the claim, versions are higher than the given-up ones");
    stop_cluster();
}

int main(void)
{
    test_lost_log("kind=cache hyphae=1 replicas=1");
    test_lost_log("kind=durable level=replicated hyphae=1 replicas=1");
    test_limit();
    test_upgrade();
    test_longer_log_outside_the_set();
    test_claim_with_older_data("kind=cache hyphae=1 replicas=1");
    test_claim_with_older_data("kind=durable hyphae=1 replicas=1");
    return plan_done();
}
