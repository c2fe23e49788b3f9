/* Builds the requests in core/serve/load_leases_and_invalidation.h. */
#include "core/client/cache_request_builders.h"

#include "core/client/client.h"
#include "core/client/op.h"

struct core_op *core_backing_op_new(struct myco_core *core, enum core_backing_db_action action,
    uint64_t septum, uint64_t id, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    struct core_op *op = core_op_new(core, MYCO_REQUEST_BACKING, septum, timeout_ms, cb, data);
    op->fields.backing.action = action;
    op->fields.backing.id = action == CORE_BACKING_INVALIDATE ? op->name_tag : id;
    op->runs_alone = true;
    op->is_keyed = action <= CORE_BACKING_INVALIDATE;
    op->is_write = action == CORE_BACKING_FILL || action == CORE_BACKING_INVALIDATE;
    op->is_unordered = action == CORE_BACKING_FILL; /* Any write cancels the lease of a load. */
    return op;
}

void core_invalidate_cached_key(struct myco_core *core, uint64_t septum, struct myco_slice key,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct core_op *op =
        core_backing_op_new(core, CORE_BACKING_INVALIDATE, septum, 0, timeout_ms, cb, data);
    myco_buf_bytes(&op->key, key.data, key.size);
    core_op_start(op);
}
