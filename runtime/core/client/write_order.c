/* See write_order.h. */
#include "core/client/write_order.h"

#include "base/hash.h"
#include "core/client/client_internal.h"
#include "core/client/write_attempts.h"
#include "core/serve/load_leases_and_invalidation.h"
#include "core/serve/write_receipts.h"

#define CORE_EACH_TURN(turn, op)                                                                   \
    for (struct core_write_turn *turn = (op)->turns; turn; turn = turn->next_of_op)

uint64_t core_turn_key(uint64_t origin, uint64_t hash)
{
    return myco_hash_mix(origin, hash);
}

void core_turn_enqueue(struct myco_core *core, struct core_write_turn *turn)
{
    turn->previous = myco_map_put(&core->client->last_turns, turn->key, turn);
    if (turn->previous) turn->previous->next = turn;
    turn->is_queued = true;
}

/* The successors in flight will be refused too, so no new write may follow them. */
void core_turn_stall(struct core_write_turn *turn)
{
    for (; turn && turn->is_in_flight; turn = turn->next) turn->is_in_flight = false;
}

void core_turn_end(struct myco_core *core, struct core_write_turn *turn)
{
    struct core_write_turn *previous = turn->previous, *next = turn->next;
    if (!turn->is_queued) return;
    turn->is_queued = false;
    if (previous) previous->next = next;
    if (next)
        next->previous = previous;
    else if (previous)
        myco_map_put(&core->client->last_turns, turn->key, previous);
    else
        myco_map_del(&core->client->last_turns, turn->key);
    if (next && next->op) core_op_attempt_soon(next->op);
}

static uint64_t key_of(const struct core_op *op)
{
    struct myco_slice key = myco_buf_unchecked_slice(&op->key);
    const struct myco_septum_record *stream = core_op_has_trait(op, CORE_KIND_IS_PARTITIONED)
                                                  ? myco_state_septum(op->core->state, op->septum)
                                                  : NULL;
    if (!op->is_keyed) return core_turn_key(op->original_septum_id, op->shard);
    return core_turn_key(op->original_septum_id,
        stream ? myco_shard_for_key(stream, key) : myco_hash(key.data, key.size));
}

void core_order_add(struct core_op *op)
{
    bool has_queue = op->is_keyed || core_op_has_trait(op, CORE_KIND_IS_PARTITIONED);
    if (op->turns || !has_queue || !core_op_needs_receipt(op)) return;
    op->turns = &op->turn;
    op->turn.op = op;
    op->turn.key = key_of(op);
    if (op->is_unordered) return;
    /* No write of the same thread can follow one that the thread waits for. */
    if (!op->is_awaited || myco_map_get(&op->core->client->last_turns, op->turn.key))
        core_turn_enqueue(op->core, &op->turn);
}

bool core_order_add_transaction(
    struct core_op *op, const struct myco_change *changes, uint32_t count)
{
    if (!core_op_needs_receipt(op)) return true;
    op->turns = myco_try_array(count, sizeof *op->turns);
    if (!op->turns) return false;
    for (uint32_t i = 0; i < count; i++) {
        struct core_write_turn *turn = &op->turns[i];
        struct myco_slice key = changes[i].key;
        turn->op = op;
        turn->next_of_op = i + 1 < count ? turn + 1 : NULL;
        turn->key = core_turn_key(op->original_septum_id, myco_hash(key.data, key.size));
        const struct core_write_turn *last = myco_map_get(&op->core->client->last_turns, turn->key);
        if (!last || last->op != op) core_turn_enqueue(op->core, turn);
    }
    return true;
}

static bool makes_room_for_predecessors(const struct core_op *op)
{
    const struct core_write_turn *first = &op->turn;
    if (!op->makes_room) return false;
    while (first->previous) first = first->previous;
    return first->lacks_room && !first->op->runs_alone;
}

bool core_order_must_wait(const struct core_op *op)
{
    if (op->kind == MYCO_REQUEST_BATCH) return false;
    if (op->runs_alone) return core_order_has_predecessor(op) && !makes_room_for_predecessors(op);
    CORE_EACH_TURN (turn, op)
        if (turn->previous && !turn->previous->is_in_flight) return true;
    return false;
}

bool core_order_has_predecessor(const struct core_op *op)
{
    CORE_EACH_TURN (turn, op)
        if (turn->previous) return true;
    return false;
}

/* Returns the turn's order. Behind a predecessor that is not in flight, it names the sequence
 * number 0, which never has a receipt. */
static uint64_t begin_turn(struct core_write_turn *turn, uint64_t sequence)
{
    const struct core_write_turn *previous = turn->previous;
    turn->sequence = sequence;
    turn->is_in_flight = !previous || previous->is_in_flight;
    if (!previous) return turn->next ? CORE_ORDER_KEEPS_REJECTION : 0;
    uint64_t distance = sequence - (previous->is_in_flight ? previous->sequence : 0);
    return distance << 1 | CORE_ORDER_KEEPS_REJECTION;
}

void core_order_begin_attempt(struct core_op *op)
{
    uint64_t sequence = op->write_id.sequence;
    if (op->runs_alone) return;
    myco_buf_clear(&op->orders);
    CORE_EACH_TURN (turn, op) {
        uint64_t order = begin_turn(turn, sequence);
        if (!op->write_id.client) continue;
        if (op->kind == MYCO_REQUEST_BATCH) {
            myco_varint_write(&op->orders, order);
            sequence++;
        } else if (op->write_id.order <= CORE_ORDER_KEEPS_REJECTION) {
            op->write_id.order |= order;
        } else if (turn->previous) {
            myco_varint_write(&op->orders, order); /* A further predecessor of a transaction. */
        }
    }
}

void core_order_stall(struct core_op *op)
{
    CORE_EACH_TURN (turn, op) core_turn_stall(turn);
}

void core_order_on_refusal(struct core_op *op, const struct myco_result *refusal)
{
    op->turn.lacks_room = refusal->status == MYCO_EFULL;
    /* An invalidation that knows which version it waits for cannot remove a later write. It gives
     * up its turn, because write-behind may itself be waiting for such a write. */
    bool waits_for_write_behind = op->kind == MYCO_REQUEST_BACKING &&
                                  op->fields.backing.action == CORE_BACKING_INVALIDATE &&
                                  op->turn.lacks_room && refusal->count;
    if (!waits_for_write_behind || op->value.size) return;
    myco_buf_u64(&op->value, refusal->count);
    core_turn_end(op->core, &op->turn);
}

void core_order_remove(struct core_op *op)
{
    if (op->kind == MYCO_REQUEST_BATCH) return;
    CORE_EACH_TURN (turn, op) core_turn_end(op->core, turn);
    if (op->turns != &op->turn) myco_free(op->turns);
    op->turns = NULL;
}
