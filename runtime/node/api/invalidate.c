/* The public functions that invalidate a cached key and remove a write-behind writer. */
#include "core/client/client.h"
#include "node/api/blocking.h"

struct named_request {
    struct node_request base;
    struct myco_septum *septum;
    size_t name_size;
    char name[]; /* A key or a writer's name, NUL-terminated. */
};

static int submit_septum_request_with_name(
    struct myco_septum *septum, struct myco_slice name, struct node_request base)
{
    struct named_request *call = myco_alloc(sizeof *call + name.size + 1);
    call->base = base;
    call->septum = septum;
    call->name_size = name.size;
    memcpy(call->name, name.data, name.size);
    return node_request(septum->node, &call->base);
}

static void begin_invalidate(struct myco *node, struct node_request *base)
{
    const struct named_request *call = MYCO_CONTAINER(base, struct named_request, base);
    core_invalidate_cached_key(node->core, call->septum->reference,
        myco_bytes(call->name, call->name_size), 0, base->cb, base->data);
}

int myco_invalidate_async(
    struct myco_septum *septum, struct myco_slice key, myco_result_cb cb, void *data)
{
    if (key.size == 0) return node_fail(MYCO_EINVAL, "the key is empty");
    if (key.size > MYCO_KEY_SIZE_MAX)
        return node_fail(MYCO_ETOOBIG, "the key is longer than 64 KiB");
    return submit_septum_request_with_name(
        septum, key, (struct node_request){.begin = begin_invalidate, .cb = cb, .data = data});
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
    return submit_septum_request_with_name(septum, myco_str(name),
        (struct node_request){.begin = begin_remove_writer, .cb = cb, .data = data});
}

int myco_write_behind_remove(struct myco_septum *septum, const char *name, struct myco_err *err)
{
    struct node_blocking_call call = {septum->node, err};
    return NODE_BLOCK(&call, myco_write_behind_remove_async, septum, name);
}
