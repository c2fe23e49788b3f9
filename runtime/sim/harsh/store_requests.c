/* An object store rarely fails as a whole. It throttles writes, a policy denies one kind of request,
 * or one node's route to it is slow. These faults affect one kind of request or one node, and the
 * usual checks must hold.
 *
 * Requests cost money, and a store that struggles must not be flooded. So every standard run has a
 * budget of requests and listed keys, and a lower one for requests that fail. */
#include "env/sim/store_requests.h"

#include <inttypes.h>

#include "base/numbers.h"
#include "sim/harsh/harsh.h"

#define FAULT_INTERVAL_MS 4000
#define FAULT_MS_MAX      6000

/* Per node and second. Each is several times the highest value that was observed. */
#define REQUESTS_MAX        600
#define LISTED_KEYS_MAX     2000
#define FAILED_REQUESTS_MAX 20

struct store_faults {
    struct sim_world *world;
    struct myco_sim_random random;
    uint64_t end_ms;
};

void sim_inject_store_fault(
    struct sim_world *world, struct myco_sim_random *random, uint64_t ms_max)
{
    static const int errors[] = {0, 0, MYCO_EUNAVAILABLE, MYCO_ETIMEDOUT, MYCO_EDENIED};
    enum { ONE_NODE, ONE_KIND, ONE_KIND_ON_ONE_NODE, SCOPE_COUNT };
    uint64_t scope = myco_sim_random_below(random, SCOPE_COUNT);
    unsigned host = (unsigned)myco_sim_random_below(random, world->options.nodes);
    struct myco_sim_store_fault fault = {.error = errors[myco_sim_random_below(random, 5)]};
    fault.requests =
        scope == ONE_NODE ? MYCO_SIM_ANY_REQUEST : 1u << myco_sim_random_below(random, 4);
    if (fault.error == 0 || fault.error == MYCO_ETIMEDOUT)
        fault.delay_ms = myco_sim_random_between(random, 100, 2000);
    fault.end_ms = myco_sim_now_ms(world->sim) + myco_sim_random_between(random, 1, ms_max);
    myco_sim_note(world->sim, host,
        "store requests %x of %s get %s after %" PRIu64 " ms, until %" PRIu64 " ms", fault.requests,
        scope == ONE_KIND ? "all nodes" : "this node", myco_errname(fault.error), fault.delay_ms,
        fault.end_ms);
    for (unsigned i = 0; i < world->options.nodes; i++)
        if (scope == ONE_KIND || i == host) myco_sim_set_store_fault(world->sim, i, &fault);
    sim_mark_exercised(world, SIM_STORE_REQUESTS);
}

static void inject_next_fault(void *data)
{
    struct store_faults *faults = data;
    struct sim_world *world = faults->world;
    uint64_t now_ms = myco_sim_now_ms(world->sim);
    if (now_ms >= faults->end_ms) return;
    sim_inject_store_fault(world, &faults->random, min_u64(FAULT_MS_MAX, faults->end_ms - now_ms));
    uint64_t wait_ms =
        myco_sim_random_between(&faults->random, 1, 2 * sim_scaled_ms(world, FAULT_INTERVAL_MS));
    myco_sim_schedule(world->sim, wait_ms * MYCO_SIM_MS, inject_next_fault, faults);
}

void sim_store_faults_start(struct sim_world *world, uint64_t ms)
{
    if (!sim_has_feature(world, SIM_STORE_REQUESTS)) return;
    struct store_faults *faults = sim_alloc(world, sizeof *faults);
    *faults = (struct store_faults){world, .end_ms = myco_sim_now_ms(world->sim) + ms};
    myco_sim_random_init(&faults->random, world->options.seed, 9303 + (faults->end_ms << 16));
    myco_sim_schedule(world->sim, 0, inject_next_fault, faults);
}

static struct myco_sim_store_usage usage_per_node_and_second(const struct sim_world *world)
{
    struct myco_sim_store_usage usage = myco_sim_store_usage(world->sim);
    uint64_t node_seconds = world->options.nodes * (1 + myco_sim_now_ms(world->sim) / 1000);
    return (struct myco_sim_store_usage){usage.requests / node_seconds,
        usage.failed_requests / node_seconds, usage.listed_keys / node_seconds};
}

void sim_check_store_budget(struct sim_world *world)
{
    struct myco_sim_store_usage rate = usage_per_node_and_second(world);
    if (myco_sim_store_usage(world->sim).failed_requests)
        sim_reach(world, SIM_MARK_STORE_REQUEST_FAILED);
    if (rate.requests > REQUESTS_MAX || rate.failed_requests > FAILED_REQUESTS_MAX ||
        rate.listed_keys > LISTED_KEYS_MAX)
        sim_fail(world,
            "the store's budget is exceeded: per node and second, %" PRIu64 " requests, %" PRIu64
            " failed requests and %" PRIu64 " listed keys",
            rate.requests, rate.failed_requests, rate.listed_keys);
}

static void report_store_usage(struct sim_world *world, FILE *file)
{
    struct myco_sim_store_usage rate = usage_per_node_and_second(world);
    if (!world->options.has_store) return;
    fprintf(file,
        "  store, per node and second: %" PRIu64 " requests, %" PRIu64 " failed, %" PRIu64
        " listed keys\n",
        rate.requests, rate.failed_requests, rate.listed_keys);
}

const struct sim_actor_hooks sim_store_requests_actor = {
    .verify = sim_check_store_budget, .report = report_store_usage};
