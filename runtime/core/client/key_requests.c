/* Starts the operations that read or write a single key. */
#include "core/client/client.h"
#include "core/client/op.h"
#include "core/serve/atomic_update.h"

static void start_keyed_op(struct core_op *op, struct myco_slice key)
{
    op->is_keyed = true;
    myco_buf_bytes(&op->key, key.data, key.size);
    core_op_start(op);
}

void myco_core_get(struct myco_core *core, uint64_t septum, struct myco_slice key,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    start_keyed_op(core_op_new(core, MYCO_REQUEST_GET, septum, timeout_ms, cb, data), key);
}

void myco_core_read(struct myco_core *core, uint64_t septum, struct myco_slice key,
    const struct myco_read_options *options, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct core_op *op = core_op_new(core, MYCO_REQUEST_GET, septum, options->timeout_ms, cb, data);
    core_op_set_fence(op, &options->fence);
    op->version_min = options->version_min;
    start_keyed_op(op, key);
}

bool myco_core_is_septum_compressed(const struct myco_core *core, uint64_t septum)
{
    const struct myco_septum_record *record = myco_state_visible_septum(core->state, septum);
    return record && record->options.is_compressed;
}

void myco_core_write(struct myco_core *core, uint64_t septum, struct myco_slice key,
    struct myco_slice value, unsigned flags, const struct myco_put_options *options,
    myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    enum myco_request kind = flags & MYCO_WRITE_DELETES ? MYCO_REQUEST_DEL : MYCO_REQUEST_PUT;
    struct core_op *op =
        core_op_new(core, kind, septum, options ? options->timeout_ms : 0, cb, data);
    op->is_encoded = flags & MYCO_WRITE_STORED;
    op->is_awaited = flags & MYCO_WRITE_AWAITED;
    if (options) {
        op->fields.write.if_version = options->if_version;
        op->fields.write.ttl_ms = options->ttl_ms;
        op->fields.write.if_absent = options->if_absent;
        core_op_set_fence(op, &options->fence);
    }
    myco_buf_bytes(&op->value, value.data, value.size);
    start_keyed_op(op, key);
}

void myco_core_put(struct myco_core *core, uint64_t septum, struct myco_slice key,
    struct myco_slice value, const struct myco_put_options *options, myco_result_cb cb, void *data)
{
    myco_core_write(core, septum, key, value, 0, options, cb, data);
}

void myco_core_del(struct myco_core *core, uint64_t septum, struct myco_slice key,
    const struct myco_put_options *options, myco_result_cb cb, void *data)
{
    myco_core_write(core, septum, key, myco_bytes(NULL, 0), MYCO_WRITE_DELETES, options, cb, data);
}

void myco_core_change(struct myco_core *core, uint64_t septum, const struct myco_change *change,
    unsigned timeout_ms, const struct myco_fence *fence, myco_result_cb cb, void *data)
{
    myco_core_change_with_options(core, septum, change, 0, timeout_ms, fence, cb, data);
}

void myco_core_change_with_options(struct myco_core *core, uint64_t septum,
    const struct myco_change *change, unsigned flags, unsigned timeout_ms,
    const struct myco_fence *fence, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct core_op *op = core_op_new(core, MYCO_REQUEST_CHANGE, septum, timeout_ms, cb, data);
    op->is_awaited = flags & MYCO_WRITE_AWAITED;
    if (fence) core_op_set_fence(op, fence);
    op->required_feature = core_change_required_feature(change);
    op->is_repeatable = op->is_idempotent = core_change_only_reads(change);
    core_change_write(change, &op->value);
    start_keyed_op(op, change->key);
}
