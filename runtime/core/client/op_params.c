/* The request of an operation: how other components describe it, and how it is encoded. */
#include "core/client/cache_request_builders.h"
#include "core/client/client.h"
#include "core/client/client_internal.h"
#include "core/serve/name_binding.h"
#include "platform/bytes.h"

struct core_op *core_op_create(struct myco_core *core, const struct core_op_params *params,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    struct core_op *op = core_op_new(core, params->kind, params->septum, timeout_ms, cb, data);
    op->shard = params->shard;
    op->key = params->key;
    op->value = params->value;
    op->fields = params->fields;
    op->required_feature = params->required_feature;
    op->is_keyed = params->is_keyed;
    op->is_write |= params->is_write;
    op->primary_only = params->primary_only;
    op->is_idempotent = params->is_idempotent;
    op->is_repeatable = params->is_repeatable;
    op->is_unordered = params->is_unordered;
    op->runs_alone = params->runs_alone;
    op->makes_room = params->makes_room;
    op->defers_errors = params->defers_errors;
    op->is_unlimited = params->is_unlimited;
    return op;
}

void core_op_set_cancel_key(struct core_op *op, const void *key)
{
    op->cancel_key = key;
}

void core_op_set_septum(struct core_op *op, uint64_t id)
{
    op->septum = id;
}

void core_op_patch_value(struct core_op *op, size_t offset, uint64_t number)
{
    myco_store_le(op->value.data + offset, number, sizeof number);
}

struct core_op_params core_backing_params(
    enum core_backing_db_action action, uint64_t septum, uint64_t id)
{
    struct core_op_params params = {MYCO_REQUEST_BACKING, septum, .runs_alone = true};
    params.fields.backing.action = action;
    params.fields.backing.id = id;
    params.is_keyed = action <= CORE_BACKING_INVALIDATE;
    params.is_write = action == CORE_BACKING_FILL || action == CORE_BACKING_INVALIDATE;
    params.is_unordered = action == CORE_BACKING_FILL; /* Any write cancels the lease of a load. */
    return params;
}

void core_invalidate_cached_key(struct myco_core *core, uint64_t septum, struct myco_slice key,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct core_op_params params =
        core_backing_params(CORE_BACKING_INVALIDATE, septum, core_reference_tag(septum));
    myco_buf_bytes(&params.key, key.data, key.size);
    core_op_start(core_op_create(core, &params, timeout_ms, cb, data));
}

struct core_request core_op_request(const struct core_op *op)
{
    struct core_request request = {
        .id = op->request_id, .septum = op->septum, .shard = op->shard, .write_id = op->write_id};
    if (op->is_settling) {
        request.kind = MYCO_REQUEST_SETTLE;
        request.fields.settle.wants_result = !op->marks;
        return request;
    }
    request.kind = op->kind;
    request.key = myco_buf_unchecked_slice(&op->key);
    request.value = myco_buf_unchecked_slice(&op->value);
    request.fields = op->fields;
    request.has_orders = core_op_has_trait(op, CORE_KIND_HAS_ORDERS);
    request.orders = myco_buf_unchecked_slice(&op->orders);
    request.fence = op->fence;
    request.follows_unsettled = op->follows_unsettled;
    if (core_op_has_trait(op, CORE_KIND_TAG_IN_FIRST)) request.fields.wire.first = op->name_tag;
    if (core_op_has_trait(op, CORE_KIND_TAG_IN_THIRD)) request.fields.wire.third = op->name_tag;
    return request;
}

void core_op_write_request(const struct core_op *op, struct myco_buf *out)
{
    struct core_request request = core_op_request(op);
    core_request_write(out, &request);
    out->failed |= !op->is_settling && (op->key.failed || op->value.failed || op->orders.failed);
}
