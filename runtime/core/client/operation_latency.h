/* Histograms of the duration of this node's key-value operations, for Prometheus. They have few
 * buckets, and their counters never saturate, which would corrupt the rates that it computes. */
#pragma once

#include "core/common/context.h"

#define CORE_LATENCY_BOUND_COUNT 14

struct core_operation_latency {
    uint64_t counts[CORE_LATENCY_BOUND_COUNT + 1]; /* The last bucket has no upper bound. */
    uint64_t sum_ns;
};

void core_operation_latency_record(const struct core_op *op);
/* Records `count` calls that bypassed the event loop. May be called from any thread. */
void core_operation_latency_add(
    struct core_operation_latency *latency, uint64_t duration_ns, uint64_t count);

/* Packs the status document `operation_latency`: one histogram for reads and one for writes. */
void core_operation_latency_pack(struct myco_core *core, struct msgpack_packer *pack);
