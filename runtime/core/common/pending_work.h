/* What a node still has to do, for the test kit (node/testing/). Each component adds its part. */
#pragma once

#include "core/common/context.h"

struct core_pending_work {
    /* Inputs */
    const uint64_t
        *reachable; /* The IDs of the running nodes that this one can reach, and its own */
    size_t reachable_count;
    bool ignores_readers; /* The host itself waits for its subscriptions and watches. */
    /* Results */
    struct myco_err busy; /* Describes some work in progress. Its code is 0 if there is none. */
    uint64_t delay_ms;    /* The time until the next deadline, or UINT64_MAX */
    bool lacks_quorum;    /* The node can do nothing, so the other results are not set. */
};

#define CORE_WORK_IN_PROGRESS(work, ...) myco_err(&(work)->busy, MYCO_EBUSY, __VA_ARGS__)

static inline void core_work_due_in(struct core_pending_work *work, uint64_t delay_ms)
{
    if (delay_ms < work->delay_ms) work->delay_ms = delay_ms;
}

static inline void core_work_due_at(
    struct core_pending_work *work, uint64_t due_ms, uint64_t now_ms)
{
    if (due_ms != UINT64_MAX) core_work_due_in(work, due_ms > now_ms ? due_ms - now_ms : 0);
}
