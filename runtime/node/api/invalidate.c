/* The public functions that invalidate a cached key and remove a write-behind writer. */
#include "core/client/client.h"
#include "node/api/blocking.h"

struct named_request {
    struct node_request base;
    struct myco_septum *septum;
    struct myco_slice key; /* To invalidate */
    const char *name;      /* Of the writer to remove */
};

static void begin_invalidate(struct myco *node, struct node_request *base)
{
    const struct named_request *call = MYCO_CONTAINER(base, struct named_request, base);
    core_invalidate_cached_key(
        node->core, call->septum->reference, call->key, 0, base->cb, base->data);
}

int myco_invalidate_async(
    struct myco_septum *septum, struct myco_slice key, myco_result_cb cb, void *data)
{
    if (key.size == 0) return node_fail(MYCO_EINVAL, "the key is empty");
    if (key.size > MYCO_KEY_SIZE_MAX)
        return node_fail(MYCO_ETOOBIG, "the key is longer than 64 KiB");
    struct named_request call = {
        {.begin = begin_invalidate, .cb = cb, .data = data}, septum, .key = key};
    return NODE_SUBMIT(septum->node, &call, .slices = {&call.key});
}

int myco_invalidate(struct myco_septum *septum, struct myco_slice key, struct myco_err *err)
{
    struct node_blocking_call call = {septum->node, err};
    return NODE_BLOCK(&call, myco_invalidate_async, septum, key);
}

static void begin_remove_writer(struct myco *node, struct node_request *base)
{
    const struct named_request *call = MYCO_CONTAINER(base, struct named_request, base);
    core_writer_remove(node->core, call->septum->id, call->name, base->cb, base->data);
}

int myco_write_behind_remove_async(
    struct myco_septum *septum, const char *name, myco_result_cb cb, void *data)
{
    if (!name || !*name || strlen(name) > MYCO_WRITER_NAME_MAX)
        return node_fail(
            MYCO_EINVAL, "the name of a write-behind writer must have 1 to 63 characters");
    struct named_request call = {
        {.begin = begin_remove_writer, .cb = cb, .data = data}, septum, .name = name};
    return NODE_SUBMIT(septum->node, &call, .strings = {&call.name});
}

int myco_write_behind_remove(struct myco_septum *septum, const char *name, struct myco_err *err)
{
    struct node_blocking_call call = {septum->node, err};
    return NODE_BLOCK(&call, myco_write_behind_remove_async, septum, name);
}
