/* Read-through loads that are slow, queued, cancelled or closed in each of their stages. Each test
 * runs with load leases, and again as in a cluster where some members do not support them. */
#include "core/cache/read_through.h"
#include "data_kit.h"

static uint64_t septum;
static struct myco_load *loads[8]; /* The loads that the test has not completed yet. */
static unsigned load_count;

static void on_load(struct myco_load *load, void *data)
{
    (void)data;
    loads[load_count++] = load;
}

static bool has_load(void *data)
{
    (void)data;
    return load_count > 0;
}

static struct core_loader *open_loader(unsigned host, unsigned timeout_ms)
{
    struct myco_loader_options options = {.timeout_ms = timeout_ms, .loads_max = 1};
    return core_loader_new(core_of(host), septum, &options, on_load, NULL);
}

static void begin_load(struct core_loader *loader, const char *key, struct answer *answer)
{
    core_loader_get(loader, myco_str(key), on_answer, answer);
    run_until(has_load, NULL, "a load");
}

static void complete_load(int status, size_t size)
{
    core_load_complete(loads[--load_count], status, NULL, zeros(size), 0);
}

static void test_results(void)
{
    struct answer answer = {0};
    struct core_loader *loader = open_loader(0, 0);
    begin_load(loader, "found", &answer);
    core_load_complete(loads[--load_count], 0, NULL, zeros(3), 60000);
    ok(!await(&answer) && get(1, septum, myco_str("found")).value_size == 3,
        "a loaded value is stored in the septum");
    begin_load(loader, "absent", &answer);
    complete_load(MYCO_ENOTFOUND, 0);
    is_int(await(&answer), MYCO_ENOTFOUND, "a get fails with ENOTFOUND if the loader finds no row");
    begin_load(loader, "raced", &answer);
    put(septum, myco_str("raced"), zeros(5));
    complete_load(0, 3);
    ok(!await(&answer) && answer.value_size == 5,
        "a write during a load takes precedence over the loaded value");
    begin_load(loader, "large", &answer);
    complete_load(0, 2000);
    is_int(await(&answer), MYCO_ETOOBIG, "a value that the septum rejects fails the get");
    core_loader_free(loader);
}

static void test_slow_host(void)
{
    struct answer slow = {0}, queued = {0}, cancelled = {0}, patient = {0}, impatient = {0};
    struct core_loader *loaders[] = {
        open_loader(0, 8000), open_loader(1, 8000), open_loader(2, 500)};
    begin_load(loaders[0], "slow", &slow);
    core_loader_get(loaders[0], myco_str("slow"), on_answer, &cancelled);
    core_loader_get(loaders[1], myco_str("slow"), on_answer, &patient);
    core_loader_get(loaders[2], myco_str("slow"), on_answer, &impatient);
    run_for(100);
    myco_core_cancel(core_of(0), &cancelled);
    is_int(await(&cancelled), MYCO_ECANCELED, "a caller that waits for a load can be cancelled");
    is_int(await(&impatient), MYCO_ETIMEDOUT, "a get times out while another node loads the key");
    run_for(5000);
    is_int(load_count, 1, "no second node loads the key while a slow load is running");
    complete_load(0, 4);
    ok(!await(&slow) && !await(&patient) && patient.value_size == 4,
        "the gets on both nodes return the slow load's value");

    begin_load(loaders[2], "hung", &slow);
    core_loader_get(loaders[2], myco_str("queued"), on_answer, &queued);
    ok(await(&queued) == MYCO_ETIMEDOUT && await(&slow) == MYCO_ETIMEDOUT,
        "a hung load and the load queued behind it both time out");
    complete_load(0, 1);
    for (unsigned i = 0; i < CORE_TRIO; i++) core_loader_free(loaders[i]);
}

/* Would catch nodes that take turns to load a key that is never stored, until they time out. */
static void test_missing_row(void)
{
    struct answer answers[CORE_TRIO] = {0};
    struct core_loader *loaders[CORE_TRIO];
    for (unsigned i = 0; i < CORE_TRIO; i++) {
        loaders[i] = open_loader(i, 3000);
        core_loader_get(loaders[i], myco_str("nobody"), on_answer, &answers[i]);
    }
    for (unsigned round = 0; round < CORE_TRIO; round++) {
        run_for(1300);
        if (round == 0) is_int(load_count, 1, "one node loads a key first");
        while (load_count) complete_load(MYCO_ENOTFOUND, 0);
    }
    for (unsigned i = 0; i < CORE_TRIO; i++) {
        is_int(await(&answers[i]), MYCO_ENOTFOUND, "node %u finds no row within two loads", i);
        core_loader_get(loaders[i], myco_str("nobody"), on_answer, &answers[i]);
    }
    run_for(1000);
    is_int(load_count, 1, "the nodes share a later load of that key again");
    complete_load(0, 1);
    for (unsigned i = 0; i < CORE_TRIO; i++) {
        require(&answers[i], "a get");
        core_loader_free(loaders[i]);
    }
}

/* Would catch an empty claim while release 0.4.0 may run, whose loaders would wait for it. */
static void test_missing_row_during_upgrade(void)
{
    struct answer answers[CORE_TRIO] = {0};
    struct core_loader *loaders[CORE_TRIO];
    node_options.hidden_features = FEATURES_OF(0);
    myco_features_add(&node_options.hidden_features, MYCO_FEATURE_RISING_VERSIONS);
    scenario_start();
    septum = open_septum("rows", "kind=durable hyphae=1", NULL);
    for (unsigned i = 0; i < CORE_TRIO; i++) loaders[i] = open_loader(i, 3000);
    begin_load(loaders[0], "nobody", &answers[0]);
    complete_load(MYCO_ENOTFOUND, 0);
    run_for(50);
    for (unsigned i = 1; i < CORE_TRIO; i++)
        core_loader_get(loaders[i], myco_str("nobody"), on_answer, &answers[i]);
    run_for(100);
    is_int(load_count, 1, "during an upgrade, a load that finds no row removes its claim");
    while (load_count) complete_load(0, 1);
    for (unsigned i = 1; i < CORE_TRIO; i++) require(&answers[i], "a get");
    for (unsigned i = 0; i < CORE_TRIO; i++) core_loader_free(loaders[i]);
    scenario_stop();
}

/* Starts three gets, and closes their loaders after `event_count` simulator events. Returns false
 * if the gets completed before that. */
static bool close_after(unsigned event_count, unsigned *wrong_count)
{
    struct answer answers[3] = {0};
    struct core_loader *loader = open_loader(remote_host(septum), 0);
    struct core_loader *rival = open_loader(primary_host(septum), 0);
    core_loader_get(rival, numbered("a", event_count), on_answer, &answers[0]);
    core_loader_get(loader, numbered("a", event_count), on_answer, &answers[1]);
    core_loader_get(loader, numbered("b", event_count), on_answer, &answers[2]);
    for (unsigned event = 0; event < event_count; event++) {
        myco_sim_step(trio.sim);
        if (load_count) complete_load(0, 2);
    }
    bool was_interrupted = !answers[2].calls;
    core_loader_free(loader);
    core_loader_free(rival);
    run_for(40);
    while (load_count) complete_load(0, 2);
    for (const struct answer *answer = answers; answer < answers + 3; answer++)
        *wrong_count += answer->calls != 1 ||
                        (answer->status ? answer->status != MYCO_ECLOSED : answer->value_size != 2);
    return was_interrupted;
}

static void test_close(void)
{
    unsigned event_count = 0, wrong_count = 0;
    while (close_after(event_count, &wrong_count)) event_count++;
    is_int(wrong_count, 0, "each get has one result if its loader closes at any of %u points",
        event_count);
}

static void test_collections(void)
{
    struct answer answer = {0};
    struct core_loader *loader = open_loader(0, 0);
    begin_load(loader, "hash", &answer);
    add_element(septum, "hash", MYCO_TYPE_HASH, zeros(1));
    complete_load(0, 1);
    is_int(await(&answer), MYCO_EINVAL, "a get fails if the key has become a hash");
    begin_load(loader, "deleted", &answer);
    delete_septum("rows");
    complete_load(0, 1);
    is_int(await(&answer), MYCO_ECLOSED, "a get fails if its septum is deleted during the load");
    core_loader_free(loader);
}

int main(void)
{
    for (unsigned has_leases = 0; has_leases < 2; has_leases++) {
        note("%s load leases", has_leases ? "with" : "without");
        node_options.hidden_features =
            FEATURES_OF(has_leases ? 0 : FEATURE_MASK(MYCO_FEATURE_BACKING));
        scenario_start();
        septum = open_septum("rows", "kind=durable hyphae=1 value_size=1000 types=yes", NULL);
        test_close();
        test_results();
        test_slow_host();
        test_missing_row();
        test_collections();
        scenario_stop();
    }
    test_missing_row_during_upgrade();
    return plan_done();
}
