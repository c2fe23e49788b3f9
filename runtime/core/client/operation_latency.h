/* Histograms of the duration of this node's key-value operations, for Prometheus. They have few
 * buckets, and their counters never saturate, which would corrupt the rates that it computes. */
#pragma once

#include "core/common/context.h"
#include "core/serve/latency_histogram.h"

void core_operation_latency_record(const struct core_op *op);

/* Packs the status document `operation_latency`: one histogram for reads and one for writes. */
void core_operation_latency_pack(struct myco_core *core, struct msgpack_packer *pack);
