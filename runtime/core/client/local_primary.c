/* Serves an operation whose primary is this node, without a network message. The operation
 * completes either immediately, or later when the shard, watch or stream has its result. */
#include <stdio.h>

#include "base/assert.h"
#include "core/client/op.h"
#include "core/client/write_attempts.h"
#include "core/engine/commands.h"
#include "core/outbox/outbox.h"
#include "core/reshard/reshard.h"
#include "core/schedule/schedule.h"
#include "core/serve/direct_reads.h"
#include "core/serve/direct_writes.h"
#include "core/serve/expiry_barrier.h"
#include "core/serve/load_leases_and_invalidation.h"
#include "core/serve/scan.h"
#include "core/serve/serve.h"
#include "core/serve/trace.h"
#include "core/serve/write_receipts.h"
#include "core/stream/stream.h"

static void on_op_result(const struct core_token *token, const struct myco_result *result)
{
    token->op->batch = NULL;
    core_op_on_result(token->op, result);
}

/* Completes a long poll. Defers the callback, as the caller is iterating over all waiting polls. */
static void on_long_poll_result(const struct core_token *token, const struct myco_result *result)
{
    struct core_op *op = token->op;
    op->parked_watch = NULL;
    op->parked_stream_request = NULL;
    op->hold_count++;
    core_op_on_result(op, result);
    op->hold_count--;
}

/* Dispatches a stream request's result. Writes have a `token_id`; all others are long polls. */
static void on_stream_result(const struct core_token *token, const struct myco_result *result)
{
    (token->op->token_id ? on_op_result : on_long_poll_result)(token, result);
}

static void on_rejected(struct core_op *op, int rc)
{
    char message[160];
    uint64_t version =
        rc == MYCO_EFENCED ? core_fence_newer_epoch(op->core, &op->options.fence) : 0;
    op->token_id = 0;
    snprintf(message, sizeof message, "%s", myco_strerror(rc));
    if (op->kind != MYCO_REQUEST_BATCH)
        core_limits_explain(op->core, op->septum, op->shard, rc, message, sizeof message);
    if (op->options.fence.name)
        core_fence_explain_rejection(op->core, &op->options.fence, rc, message, sizeof message);
    core_op_finish_or_retry(op, rc, message, version);
}

static void on_get_result(const struct core_token *token, const struct myco_result *result)
{
    (result->status ? core_op_on_result : core_op_finish_get)(token->op, result);
}

static void read_key(struct core_op *op, struct core_replica *replica)
{
    core_gate_open(replica);
    struct myco_slice key = myco_buf_as_slice(&op->key);
    struct myco_result result = core_serve_get(replica, key, &op->decoded_value);
    struct core_token token = {.on_result = on_get_result, .op = op, .id_out = &op->token_id};
    if (result.status != MYCO_ENOTFOUND || !core_retry_miss_in_log(replica, key, &token))
        core_op_finish_get(op, &result);
}

/* Continues a read whose fencing token was checked. The replica may have been freed meanwhile. */
static void on_fence_checked(const struct core_token *token, const struct myco_result *result)
{
    struct core_op *op = token->op;
    struct core_replica *replica;
    if (result->status) {
        core_op_on_result(op, result);
        return;
    }
    op->token_id = 0;
    if (core_serve_acquire(op->core, op->septum, op->shard, &replica))
        core_op_requeue(op);
    else
        read_key(op, replica);
}

/* Returns 0 if the operation gets a result, now or later. `replica` is NULL for a batch. */
static int dispatch_op(struct core_op *op, struct core_replica *replica, struct core_token token)
{
    struct myco_core *core = op->core;
    struct myco_slice key = myco_buf_as_slice(&op->key), value = myco_buf_as_slice(&op->value);
    const struct myco_fence *fence = &op->options.fence;
    switch ((int)op->kind) {
    case MYCO_REQUEST_GET:
        token.on_result = on_fence_checked;
        if (fence->name) return core_fence_read(core, replica, key, fence, &token);
        read_key(op, replica);
        return 0;
    case MYCO_REQUEST_PUT:
    case MYCO_REQUEST_DEL:
        return core_serve_write(core, replica, op->kind, key, value, &op->options, &token);
    case MYCO_REQUEST_CHANGE: return core_serve_change(core, replica, key, value, fence, &token);
    case MYCO_REQUEST_COMMIT: return core_serve_transaction(core, replica, value, fence, &token);
    case MYCO_REQUEST_TIMED: return core_serve_timed_request(core, replica, value, fence, &token);
    case MYCO_REQUEST_BATCH:
        token.id_out = NULL;
        return core_serve_batch(
            core, op->septum, value, myco_buf_as_slice(&op->orders), fence, &token, &op->batch);
    case MYCO_REQUEST_WATCH:
        token = (struct core_token){.on_result = on_long_poll_result, .op = op};
        return core_serve_watch(
            core, replica, key, value, op->keys_only, op->name_tag, &token, &op->parked_watch);
    case MYCO_REQUEST_STREAM:
        token.on_result = on_stream_result;
        return core_serve_stream(replica, key, value, fence, &token, &op->parked_stream_request);
    case MYCO_REQUEST_TRACE: return core_serve_trace(core, replica, key, op->keys_only, &token);
    case MYCO_REQUEST_REDIS: return core_serve_redis(core, replica, value, op->limit, &token);
    case MYCO_REQUEST_IMPORT: return core_serve_reshard_import(replica, key, value, &token);
    case MYCO_REQUEST_BACKING:
        return core_serve_backing_db_op(replica, op->limit, key, value, &op->options, &token);
    case MYCO_REQUEST_OUTBOX: return core_serve_outbox_request(replica, value, &token);
    default:
        MYCO_ASSERT(op->kind == MYCO_REQUEST_COUNT || op->kind == MYCO_REQUEST_COUNT_PREFIX ||
                    op->kind == MYCO_REQUEST_SCAN || op->kind == MYCO_REQUEST_RANGE_SCAN);
        return core_serve_scan(
            replica, op->kind, key, value, op->limit, op->keys_only, op->options.if_absent, &token);
    }
}

static int admit_and_dispatch(struct core_op *op, struct core_replica *replica)
{
    core_attempt_begin(op);
    struct core_token token = {
        .on_result = on_op_result, .op = op, .id_out = &op->token_id, .write_id = op->write_id};
    if (op->is_settling) return core_serve_settlement(replica, !op->marks, &token);
    if (op->orders.failed) return MYCO_ENOMEM;
    if (!replica) return dispatch_op(op, NULL, token);
    if (!core_receipts_admit(replica, &token, myco_buf_as_slice(&op->orders))) return 0;
    int rc = dispatch_op(op, replica, token);
    if (rc) core_receipts_on_rejection(replica, &token, rc);
    return rc;
}

/* Returns whether such a request can finish inside dispatch_op(), so must defer its callback. */
static bool can_complete_inline(enum myco_request kind)
{
    return kind == MYCO_REQUEST_BATCH || kind == MYCO_REQUEST_WATCH ||
           kind == MYCO_REQUEST_COMMIT || kind == MYCO_REQUEST_STREAM ||
           kind == MYCO_REQUEST_BACKING || kind == MYCO_REQUEST_OUTBOX ||
           kind == MYCO_REQUEST_TRACE || kind == MYCO_REQUEST_REDIS;
}

void core_op_serve_locally(struct core_op *op)
{
    struct core_replica *replica = NULL;
    bool is_callback_deferred = can_complete_inline(op->kind);
    if (op->kind != MYCO_REQUEST_BATCH &&
        core_serve_acquire_for_request(op->core, op->kind, op->septum, op->shard, &replica))
        return; /* The shard cannot serve yet, so the operation keeps waiting. */
    op->state = CORE_OP_LOCAL;
    if (op->is_awaited) core_write_buffer_open_if_wanted(replica);
    if (is_callback_deferred) op->hold_count++;
    int rc = admit_and_dispatch(op, replica);
    if (is_callback_deferred) op->hold_count--;
    if (rc) on_rejected(op, rc);
}
