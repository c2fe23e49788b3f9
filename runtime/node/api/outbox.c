/* The public functions that discard outbox items. (batches_and_transactions.c adds items.) */
#include "core/outbox/outbox.h"
#include "node/api/blocking.h"

struct outbox_discard_call {
    struct node_request base;
    uint64_t septum;
    bool is_queue;
    const char *name;
};

static void begin_discard(struct myco *node, struct node_request *base)
{
    const struct outbox_discard_call *call = MYCO_CONTAINER(base, struct outbox_discard_call, base);
    core_outbox_discard(node->core, call->septum, call->is_queue, call->name, base->cb, base->data);
}

int myco_outbox_discard_async(struct myco_septum *septum, const char *stream, const char *queue,
    myco_result_cb cb, void *data)
{
    const char *name = stream ? stream : queue;
    if (!name || (stream && queue) || !*name || strlen(name) > MYCO_STATE_NAME_MAX)
        return node_fail(MYCO_EINVAL,
            "to discard a part of an outbox, name either one stream or one queue, in 1 to %d bytes",
            MYCO_STATE_NAME_MAX);
    struct outbox_discard_call call = {
        {.begin = begin_discard, .cb = cb, .data = data}, septum->id, queue != NULL, name};
    return NODE_SUBMIT(septum->node, &call, .strings = {&call.name});
}

int myco_outbox_discard(struct myco_septum *septum, const char *stream, const char *queue,
    uint64_t *count, struct myco_err *err)
{
    struct node_blocking_call call = {septum->node, err, .count = count};
    return NODE_BLOCK(&call, myco_outbox_discard_async, septum, stream, queue);
}
