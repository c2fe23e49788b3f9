/* Replication through a send queue that is always full. It must resume as soon as the queue drains,
 * without waiting for the shard's next tick. */
#include "scenario_kit.h"

#define WRITES     40
#define VALUE_SIZE (100 * 1024)

static bool are_all_written(void *count)
{
    return *(unsigned *)count == WRITES;
}

static uint64_t measure_burst_ms(size_t queue_size)
{
    unsigned written = 0;
    send_queue_size_max = queue_size;
    scenario_start();
    uint64_t septum = create_septum("rows", "kind=durable hyphae=1 replicas=2");
    struct myco_core *primary = core_of(primary_host(septum));
    uint64_t start_ms = myco_sim_now_ms(trio.sim);
    for (unsigned i = 0; i < WRITES; i++)
        myco_core_put(
            primary, septum, numbered("k", i), zeros(VALUE_SIZE), NULL, count_success, &written);
    run_until(are_all_written, &written, "the writes");
    uint64_t elapsed_ms = myco_sim_now_ms(trio.sim) - start_ms;
    run_for(1000);
    for (unsigned host = 0; host < CORE_TRIO; host++) {
        const struct core_replica *replica = core_replica_find(core_of(host), septum, 0);
        is_int(
            myco_table_count(myco_shard_table(replica->shard)), WRITES, "n%u has every key", host);
    }
    scenario_stop();
    return elapsed_ms;
}

int main(void)
{
    uint64_t unlimited_ms = measure_burst_ms(0), limited_ms = measure_burst_ms(3 * VALUE_SIZE);
    ok(limited_ms < 2 * unlimited_ms, "a burst takes %u ms with a small queue, and %u ms otherwise",
        (unsigned)limited_ms, (unsigned)unlimited_ms);
    return plan_done();
}
