/* The public functions that start and cancel the resharding of a septum. */
#include "core/reshard/reshard.h"

#include "node/api/blocking.h"

struct reshard_request {
    struct node_request base;
    uint32_t shard_count;
    bool is_cancel;
    unsigned timeout_ms;
    const char *name;
};

static void begin_reshard(struct myco *node, struct node_request *base)
{
    const struct reshard_request *request = MYCO_CONTAINER(base, struct reshard_request, base);
    core_reshard_start(node->core, request->name, request->shard_count, request->is_cancel,
        request->timeout_ms, base->cb, base->data);
}

static int submit_reshard(struct myco *node, const char *name, uint32_t shards, bool is_cancel,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    if (!name) return node_fail(MYCO_EINVAL, "the septum's name must not be NULL");
    if (strlen(name) > MYCO_STATE_NAME_MAX)
        return node_fail(MYCO_ENOTFOUND, "the name is too long for a septum");
    struct reshard_request request = {
        {.begin = begin_reshard, .cb = cb, .data = data}, shards, is_cancel, timeout_ms, name};
    return NODE_SUBMIT(node, &request, .strings = {&request.name});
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
