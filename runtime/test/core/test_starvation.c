/* Nodes that are starved of CPU time, in the simulator. Catches: lost leases and failed requests
 * although the pauses are regular, timeouts that remain long or grow needlessly, a slow failover
 * after the pauses have ended, and a single node that loses its own lease, or whose lease never
 * expires after more voters have joined. */
#include "core_kit.h"

#define ALL_HOSTS 7u
#define ADAPT_MS  10000
#define STEP_MS   5

static struct core_trio trio;
static uint64_t septum;
static unsigned succeeded, failed;

static struct myco_core *core(unsigned host)
{
    return trio.nodes[host].core;
}

static uint64_t metric(unsigned host, enum myco_metric id)
{
    return core(host)->env->metrics->values[id];
}

static uint64_t leases_lost(void)
{
    uint64_t lost = 0;
    for (unsigned i = 0; i < CORE_TRIO; i++) lost += metric(i, MYCO_METRIC_LEASE_LOST);
    return lost;
}

static void on_created(const struct myco_result *result, void *data)
{
    (void)data;
    if (result->status) bail_out("no septum: %s", result->message);
    septum = result->version;
}

static void on_written(const struct myco_result *result, void *data)
{
    (void)data;
    ++*(result->status ? &failed : &succeeded);
}

static void put(unsigned host, uint64_t key)
{
    myco_core_put(
        core(host), septum, myco_bytes(&key, sizeof key), myco_str("v"), NULL, on_written, NULL);
}

static void create_septum(void)
{
    myco_core_septum_open(core(0), "s", "kind=durable hyphae=6 replicas=2", 0, on_created, NULL);
    myco_sim_run_for(trio.sim, 3000);
    succeeded = failed = 0;
}

static void create_hosts(uint64_t seed, void (*on_start)(struct myco_sim *, unsigned, void *))
{
    struct myco_sim_options options;
    myco_sim_options_init(&options, seed, CORE_TRIO);
    options.silence_timeout_ms = 3000; /* The real transport's timeout. */
    options.on_start = on_start;
    options.on_crash = core_trio_on_crash;
    options.data = &trio;
    trio.sim = myco_sim_new(&options);
}

static void start_trio(uint64_t seed)
{
    create_hosts(seed, core_trio_on_start);
    for (unsigned i = 0; i < CORE_TRIO; i++) myco_sim_start(trio.sim, i);
    if (!myco_sim_run_until(trio.sim, core_trio_ready, &trio, 20000)) bail_out("no cluster");
    create_septum();
}

/* Pauses each host in the bit set `hosts` repeatedly, for between half of `pause_ms` and all of it.
 * Between pauses, it runs for a third of `pause_ms` on average. All nodes write meanwhile. */
static void starve(unsigned hosts, uint64_t pause_ms, uint64_t duration_ms)
{
    struct myco_sim_random *random = myco_sim_random(trio.sim);
    for (uint64_t ms = 0; ms < duration_ms; ms += STEP_MS) {
        for (unsigned i = 0; i < CORE_TRIO; i++) {
            if (myco_sim_is_paused(trio.sim, i)) continue;
            if (ms % 100 == 0) put(i, ms);
            if (hosts >> i & 1 && myco_sim_random_below(random, pause_ms / 3) < STEP_MS)
                myco_sim_pause(trio.sim, i, pause_ms - myco_sim_random_below(random, pause_ms / 2));
        }
        myco_sim_run_for(trio.sim, STEP_MS);
    }
}

static void test_adaptation(bool of_all, unsigned pause_ms)
{
    start_trio(pause_ms);
    unsigned leader = 0;
    while (!myco_raft_log_is_leader(core(leader)->log)) leader++;
    unsigned hosts = of_all ? ALL_HOSTS : 1u << leader;
    starve(hosts, pause_ms, ADAPT_MS);
    uint64_t lost = leases_lost();
    succeeded = failed = 0;
    starve(hosts, pause_ms, 40000);
    ok(succeeded > 50 && failed == 0, "%s for %u ms: %u writes succeed, %u fail",
        of_all ? "all nodes pause" : "the leader pauses", pause_ms, succeeded, failed);
    is_int(leases_lost() - lost, 0, "no lease is lost once the cluster has adapted to the pauses");
    if (!of_all)
        is_int(core(0)->state->lease_ms, 300,
            "pauses of only one node do not leave the cluster with a longer lease");
    myco_sim_run_for(trio.sim, 45000);
    is_int(core(0)->state->lease_ms, 300, "the lease returns to its minimum after the pauses end");
    is_int(metric(0, MYCO_METRIC_ELECTION_TIMEOUT), 100,
        "the election timeout returns to its minimum after the pauses end");
    myco_sim_free(trio.sim);
}

static void test_isolated_pauses(void)
{
    start_trio(1);
    for (unsigned round = 0; round < 2; round++) {
        for (unsigned i = 0; i < CORE_TRIO; i++) myco_sim_pause(trio.sim, i, 900);
        myco_sim_run_for(trio.sim, 2000);
    }
    is_int(core(0)->state->lease_ms, 300, "two pauses do not extend the lease");
    myco_sim_free(trio.sim);
}

static void test_sparse_pauses(void)
{
    start_trio(1);
    uint64_t lost = 0;
    for (unsigned round = 0; round < 12; round++) {
        if (round == 4) lost = leases_lost();
        for (unsigned i = 0; i < CORE_TRIO; i++) myco_sim_pause(trio.sim, i, 900);
        myco_sim_run_for(trio.sim, 4500);
    }
    is_int(leases_lost() - lost, 0, "no lease is lost to long pauses that recur every few seconds");
    myco_sim_free(trio.sim);
}

/* ── Failover after pauses ── */

static void ignore_lock(const struct myco_lock_state *state, void *data)
{
    (void)state, (void)data;
}

/* Pauses every node for about 100 ms twice per second, as a busy machine does. */
static void run_under_load(uint64_t duration_ms)
{
    struct myco_sim_random *random = myco_sim_random(trio.sim);
    for (uint64_t ms = 0; ms < duration_ms; ms += STEP_MS) {
        for (unsigned i = 0; i < CORE_TRIO; i++)
            if (!myco_sim_is_paused(trio.sim, i) && !myco_sim_random_below(random, 500 / STEP_MS))
                myco_sim_pause(trio.sim, i, myco_sim_random_between(random, 40, 100));
        myco_sim_run_for(trio.sim, STEP_MS);
    }
}

static void pause_twice_under_load(unsigned host)
{
    for (unsigned round = 0; round < 2; round++) {
        run_under_load(5000);
        myco_sim_pause(trio.sim, host, 2000);
        run_under_load(2000);
    }
}

static void pause_in_a_burst(unsigned host)
{
    for (unsigned round = 0; round < 8; round++) {
        myco_sim_pause(trio.sim, host, 400);
        myco_sim_run_for(trio.sim, 450);
    }
}

/* The node runs so briefly between its pauses that every ping is delayed by a pause. */
static void pause_in_a_dense_burst(unsigned host)
{
    run_under_load(3000);
    for (unsigned round = 0; round < 12; round++) {
        myco_sim_pause(trio.sim, host, 280);
        myco_sim_run_for(trio.sim, 280);
    }
}

/* Kills `victim`, and returns the time until another node has written to every shard. */
static unsigned measure_failover_ms(unsigned victim)
{
    enum { KEY_COUNT = 40 };
    unsigned elapsed_ms = 0;
    myco_sim_crash_kind(trio.sim, victim, MYCO_SIM_KILL);
    myco_sim_run_for(trio.sim, STEP_MS);
    succeeded = 0;
    for (uint64_t key = 0; key < KEY_COUNT; key++) put((victim + 1) % CORE_TRIO, key);
    for (; succeeded < KEY_COUNT && elapsed_ms < 10000; elapsed_ms += STEP_MS)
        myco_sim_run_for(trio.sim, STEP_MS);
    return STEP_MS + elapsed_ms;
}

/* Each node holds a lock, which it would lose if its lease expired during a pause. So the cluster's
 * lease must be longer than the pauses of every node. */
static void test_failover_after(void (*disturb)(unsigned host), const char *situation)
{
    static const char *const locks[CORE_TRIO] = {"a", "b", "c"};
    unsigned longest_ms = 0;
    for (unsigned run = 0; run < CORE_TRIO * CORE_TRIO; run++) {
        unsigned paused = run / CORE_TRIO, killed = run % CORE_TRIO;
        start_trio(1);
        for (unsigned i = 0; i < CORE_TRIO; i++)
            myco_core_lock(core(i), MYCO_LOCK_LOCK, locks[i], 1, false, 0, ignore_lock, NULL);
        disturb(paused);
        myco_sim_run_for(trio.sim, 1000);
        unsigned failover_ms = measure_failover_ms(killed);
        if (failover_ms > longest_ms) longest_ms = failover_ms;
        myco_sim_free(trio.sim);
    }
    ok(longest_ms < 1000, "after %s, a kill stops writes for at most %u ms", situation, longest_ms);
}

/* ── A single node ── */

static void start_alone_or_join(struct myco_sim *sim, unsigned host, void *data)
{
    struct myco_addr first = myco_sim_addr(0);
    (void)data;
    core_kit_start(&trio.nodes[host], sim, host, "trio", host == 0, &trio.events);
    if (host) myco_core_add_seed_address(core(host), &first);
}

static bool is_ready(void *node)
{
    return myco_core_is_ready(node);
}

static bool has_three_voters(void *data)
{
    (void)data;
    for (unsigned i = 0; i < CORE_TRIO; i++)
        if (myco_raft_log_role(core(0)->log, core(i)->identity.id) != MYCO_ROLE_VOTER) return false;
    return true;
}

static void test_single_node(void)
{
    create_hosts(1, start_alone_or_join);
    myco_sim_start(trio.sim, 0);
    if (!myco_sim_run_until(trio.sim, is_ready, core(0), 20000)) bail_out("no cluster");
    create_septum();
    struct myco_core_lock *lock =
        myco_core_lock(core(0), MYCO_LOCK_LOCK, "l", 1, false, 0, ignore_lock, NULL);
    myco_sim_run_for(trio.sim, 1000);
    static const unsigned pauses_ms[] = {400, 400, 400, 4990, 5001, 600000};
    for (unsigned i = 0; i < sizeof pauses_ms / sizeof *pauses_ms; i++) {
        put(0, i);
        myco_sim_pause(trio.sim, 0, pauses_ms[i]);
        myco_sim_run_for(trio.sim, pauses_ms[i] + 1000);
    }
    ok(succeeded == 6 && failed == 0, "a single node completes its writes after any pause: %u fail",
        failed);
    ok(myco_core_lock_is_held(lock) && metric(0, MYCO_METRIC_LEASE_LOST) == 0,
        "a single node retains its lease and its lock through any pause");
    is_int(core(0)->state->lease_ms, 300, "a single node does not extend its lease for pauses");

    myco_sim_run_for(trio.sim, 45000);
    myco_sim_start(trio.sim, 1);
    myco_sim_start(trio.sim, 2);
    if (!myco_sim_run_until(trio.sim, has_three_voters, NULL, 30000)) bail_out("no voters");
    myco_sim_isolate(trio.sim, 0);
    myco_sim_pause(trio.sim, 0, 400);
    myco_sim_run_for(trio.sim, 350);
    ok(!myco_core_lock_is_held(lock),
        "once there are three voters, a paused node's lease and lock expire");
    myco_sim_free(trio.sim);
}

int main(void)
{
    test_adaptation(true, 95);
    test_adaptation(true, 400);
    test_adaptation(true, 1200);
    test_adaptation(false, 95);
    test_adaptation(false, 1200);
    test_isolated_pauses();
    test_sparse_pauses();
    test_failover_after(pause_twice_under_load, "two long pauses under load");
    test_failover_after(pause_in_a_burst, "a burst of pauses");
    test_failover_after(pause_in_a_dense_burst, "a dense burst of pauses under load");
    test_single_node();
    return plan_done();
}
