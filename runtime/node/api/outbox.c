/* The public functions that discard outbox items. (batches_and_transactions.c adds items.) */
#include "core/outbox/outbox.h"
#include "node/api/blocking.h"

static void start_discard(struct myco_core *core, const struct node_operation *op)
{
    bool is_queue = op->flags;
    core_outbox_discard(core, op->septum, is_queue, op->name, op->cb, op->data);
}

int myco_outbox_discard_async(struct myco_septum *septum, const char *stream, const char *queue,
    myco_result_cb cb, void *data)
{
    const char *name = stream ? stream : queue;
    if (!name || (stream && queue) || !*name || strlen(name) > MYCO_STATE_NAME_MAX)
        return node_fail(MYCO_EINVAL,
            "to discard a part of an outbox, name either one stream or one queue, in 1 to %d bytes",
            MYCO_STATE_NAME_MAX);
    struct node_operation op = {
        start_discard, cb, data, .flags = queue != NULL, .septum = septum->id, .name = name};
    return node_submit(septum->node, &op);
}

int myco_outbox_discard(struct myco_septum *septum, const char *stream, const char *queue,
    uint64_t *count, struct myco_err *err)
{
    struct node_blocking_call call = {septum->node, err, .count = count};
    return NODE_BLOCK(&call, myco_outbox_discard_async, septum, stream, queue);
}
