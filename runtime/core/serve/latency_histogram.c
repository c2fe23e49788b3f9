/* See latency_histogram.h. */
#include "core/serve/latency_histogram.h"

const uint64_t core_latency_bounds_us[CORE_LATENCY_BOUND_COUNT] = {100, 250, 500, 1000, 2500, 5000,
    10000, 25000, 50000, 100000, 250000, 1000000, 2500000, 10000000};

void core_operation_latency_add(
    struct core_operation_latency *latency, uint64_t duration_ns, uint64_t count)
{
    __atomic_fetch_add(&latency->counts[core_latency_bucket(duration_ns)], count, __ATOMIC_RELAXED);
    __atomic_fetch_add(&latency->sum_ns, duration_ns * count, __ATOMIC_RELAXED);
}
