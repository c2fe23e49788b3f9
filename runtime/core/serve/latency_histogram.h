/* A histogram of the duration of operations, which any thread may add to. */
#pragma once

#include <stdint.h>

#define CORE_LATENCY_BOUND_COUNT 14

struct core_operation_latency {
    uint64_t counts[CORE_LATENCY_BOUND_COUNT + 1]; /* The last bucket has no upper bound. */
    uint64_t sum_ns;
};

extern const uint64_t core_latency_bounds_us[CORE_LATENCY_BOUND_COUNT];

static inline unsigned core_latency_bucket(uint64_t duration_ns)
{
    unsigned bucket = 0;
    while (bucket < CORE_LATENCY_BOUND_COUNT && duration_ns > core_latency_bounds_us[bucket] * 1000)
        bucket++;
    return bucket;
}

/* Records `count` calls that bypassed the event loop. May be called from any thread. */
void core_operation_latency_add(
    struct core_operation_latency *latency, uint64_t duration_ns, uint64_t count);
