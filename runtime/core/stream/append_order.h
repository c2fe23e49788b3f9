/* Keeps a node's pipelined appends to a partition in order. Otherwise, an append that is retried
 * (the log is full, or the primary changed) would be overtaken by the next one. Each append carries
 * its own number and that of the previous unfinished append, and the primary delays it until that
 * predecessor has succeeded or failed. The oldest unfinished append has no predecessor, so a new
 * primary needs no state, and a failed append does not block the others.
 *
 * This is the protocol of release 0.3.0. Once the cluster feature `receipts` is active, all writes
 * use core/client/write_order.h instead. */
#pragma once

#include "core/common/context.h"

struct core_partition;

/* Queues an append behind earlier ones to its partition, and prefixes its value with
 * CORE_VERB_IN_ORDER. Set op->key first. A no-op without the cluster feature `subject_index`. */
void core_append_order_enqueue(struct core_op *op);
/* Prepares an append for (re)sending. Returns false if the previous append must be sent first. */
bool core_append_order_prepare_send(struct core_op *op, uint64_t primary);
void core_append_order_remove(struct core_op *op);

/* Like core_partition_append(), for an append that must keep its order (CORE_VERB_IN_ORDER). */
int core_append_order_serve(struct core_partition *partition, struct myco_slice key,
    struct myco_reader *in, const struct myco_fence *fence, struct core_token *token);
