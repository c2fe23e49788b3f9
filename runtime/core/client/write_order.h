/* Keeps this node's writes to a key in the order in which they were started, without making each
 * wait for the reply to the previous one.
 *
 * The unfinished writes to a key form a queue of turns. A write is sent only while its predecessor
 * is in flight, and names that attempt. If the primary has refused the predecessor, or never got
 * it, it refuses the write too (serve/write_receipts.h). Writes to other keys are not delayed.
 * Writes to a stream queue by partition, and jobs by queue. */
#pragma once

#include "core/client/op.h"

/* Returns the number that stands for a key in turns. `hash` is its myco_hash(). */
uint64_t core_turn_key(uint64_t origin, uint64_t hash);
/* Queues the turn behind the others with the same `key`. */
void core_turn_enqueue(struct myco_core *core, struct core_write_turn *turn);
/* Call it if the turn's attempt has been refused, or its outcome is unknown. */
void core_turn_stall(struct core_write_turn *turn);
void core_turn_end(struct myco_core *core, struct core_write_turn *turn); /* May be unqueued. */

/* Gives a new operation its turn, if it needs one and has none. */
void core_order_add(struct core_op *op);
/* Gives a transaction a turn for each key. Returns false if memory is exhausted. */
bool core_order_add_transaction(
    struct core_op *op, const struct myco_change *changes, uint32_t count);
/* Returns whether the operation cannot be sent yet. The primary decides that for a batch. */
bool core_order_must_wait(const struct core_op *op);
bool core_order_has_predecessor(const struct core_op *op);
/* Marks the turns as in flight, and sets the order in op->write_id, or in op->orders. */
void core_order_begin_attempt(struct core_op *op);
void core_order_stall(struct core_op *op);
void core_order_on_refusal(struct core_op *op, const struct myco_result *refusal);
void core_order_remove(struct core_op *op); /* The turns of a batch stay with its changes. */
