/* The public functions that start and cancel the resharding of a septum. */
#include "core/reshard/reshard.h"

#include "node/api/blocking.h"

static void start_reshard(struct myco_core *core, const struct node_operation *op)
{
    bool is_cancel = op->flags;
    core_reshard_start(
        core, op->name, (uint32_t)op->number, is_cancel, op->timeout_ms, op->cb, op->data);
}

static int submit_reshard(struct myco *node, const char *name, uint32_t shards, bool is_cancel,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    if (!name) return node_fail(MYCO_EINVAL, "the septum's name must not be NULL");
    if (strlen(name) > MYCO_STATE_NAME_MAX)
        return node_fail(MYCO_ENOTFOUND, "the name is too long for a septum");
    struct node_operation op = {
        start_reshard, cb, data, timeout_ms, is_cancel, .number = shards, .name = name};
    return node_submit(node, &op);
}

int myco_septum_reshard_async(struct myco *node, const char *name, uint32_t shards,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    return submit_reshard(node, name, shards, false, timeout_ms, cb, data);
}

int myco_septum_reshard_cancel_async(
    struct myco *node, const char *name, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    return submit_reshard(node, name, 0, true, timeout_ms, cb, data);
}

int myco_septum_reshard_cancel(
    struct myco *node, const char *name, unsigned timeout_ms, struct myco_err *err)
{
    struct node_blocking_call call = {node, err};
    return NODE_BLOCK(&call, myco_septum_reshard_cancel_async, node, name, timeout_ms);
}

int myco_septum_reshard(struct myco *node, const char *name, uint32_t shards, struct myco_err *err)
{
    struct node_blocking_call call = {node, err};
    return NODE_BLOCK(&call, myco_septum_reshard_async, node, name, shards, 0);
}
