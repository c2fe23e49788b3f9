/* This node's recent operations that failed because of the cluster, not because of bad arguments.
 * `pulse doctor` reports them, which reveals faults that none of its specific checks covers. */
#pragma once

#include "core/common/context.h"
#include "core/serve/direct_read_gate.h"

struct core_recent_failures {
    struct core_recent_shard_failure entries[CORE_RECENT_FAILURES_MAX]; /* oldest first */
    uint32_t entry_count;
};

/* Records a failure, unless the status is one that the caller's arguments cause. */
void core_failures_add(struct myco_core *core, uint64_t septum, uint32_t shard, bool is_write,
    int status, const char *message);

/* Records an operation's result. A success removes the failure of the same kind on its shard. */
void core_recent_failures_record(const struct core_op *op, const struct myco_result *result);

/* Like core_recent_failures_record(), for a call that bypassed the event loop, and on its thread.
 * If it returns true, the loop must call core_failures_collect_direct(). */
bool core_failures_record_direct(struct core_gates *gates, struct core_gate *gate, bool is_write,
    int status, const char *message);
void core_failures_collect_direct(struct myco_core *core);

/* Removes failures that are old, or whose shard has a new primary, and returns the rest. */
const struct core_recent_failures *core_prune_and_get_recent_failures(struct myco_core *core);
