/* Serves an operation whose primary is this node, without a network message. The operation
 * completes either immediately, or later when the shard, watch or stream has its result. */
#include "core/client/op.h"
#include "core/client/write_attempts.h"
#include "core/serve/direct_writes.h"

static void on_result(const struct core_token *token, const struct myco_result *result)
{
    struct core_op *op = token->op;
    op->wait.cancel = NULL;
    if (core_op_has_trait(op, CORE_KIND_POLLS) && !op->token_id) {
        op->hold_count++; /* The caller is iterating over the waiting polls. */
        core_op_on_result(op, result);
        op->hold_count--;
    } else if (op->kind == MYCO_REQUEST_GET && !result->status) {
        core_op_finish_get(op, result);
    } else {
        core_op_on_result(op, result);
    }
}

static void on_rejected(const struct core_token *token, const struct myco_result *result)
{
    token->op->token_id = 0;
    core_op_on_result(token->op, result);
}

void core_op_serve_locally(struct core_op *op)
{
    struct core_replica *replica;
    bool is_callback_deferred = core_op_has_trait(op, CORE_KIND_REPLIES_INLINE);
    if (core_serve_acquire_for(op->core, op->row->access, op->septum, op->shard, &replica))
        return; /* The shard cannot serve yet, so the operation keeps waiting. */
    op->state = CORE_OP_LOCAL;
    if (op->is_awaited) core_write_buffer_open_if_wanted(replica);
    core_attempt_begin(op);
    struct core_request request = core_op_request(op);
    struct core_token token = {.on_result = on_result,
        .core = op->core,
        .op = op,
        .id_out = &op->token_id,
        .wait = &op->wait,
        .write_id = op->write_id};
    if (is_callback_deferred) op->hold_count++;
    int rc = op->orders.failed && !op->is_settling ? MYCO_ENOMEM
                                                   : core_request_run(replica, &request, &token);
    if (is_callback_deferred) op->hold_count--;
    if (!rc) return;
    token.on_result = on_rejected;
    core_request_reject(&request, &token, rc);
}
