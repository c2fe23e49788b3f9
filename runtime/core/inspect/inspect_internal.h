/* The private state of the inspect component (status documents, events and traces). */
#pragma once

#include "core/common/context.h"

struct core_inspect {
    struct last_observed_cluster_state *observed;
    /* The traces in progress (trace.c, trace_subscriptions.c). */
    struct myco_list traces, subject_traces;
    uint64_t last_trace_id;
};
