/* The public functions that trace the path of one operation through the cluster. */
#include <string.h>

#include "consensus/state/state.h"
#include "node/api/blocking.h"

struct trace_request {
    struct node_request base;
    const char *septum; /* NULL to trace a message */
    unsigned flags, timeout_ms;
    struct myco_slice key;
};

static void begin_trace(struct myco *node, struct node_request *base)
{
    const struct trace_request *trace = MYCO_CONTAINER(base, struct trace_request, base);
    if (trace->septum)
        myco_core_trace(node->core, trace->septum, trace->key, trace->flags & MYCO_TRACE_READ,
            trace->timeout_ms, base->cb, base->data);
    else
        myco_core_trace_subject(node->core, trace->key, base->cb, base->data);
}

int myco_trace_async(struct myco *node, const char *septum, struct myco_slice key, unsigned flags,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    if (septum && !*septum) return node_fail(MYCO_EINVAL, "the name of the septum is empty");
    if ((septum && strlen(septum) > MYCO_STATE_NAME_MAX) || key.size > MYCO_KEY_SIZE_MAX)
        return node_fail(MYCO_ETOOBIG, "the septum's name or the key is too long");
    struct trace_request trace = {
        {.begin = begin_trace, .cb = cb, .data = data}, septum, flags, timeout_ms, key};
    return NODE_SUBMIT(node, &trace, .strings = {&trace.septum}, .slices = {&trace.key});
}

int myco_trace(struct myco *node, const char *septum, struct myco_slice key, unsigned flags,
    unsigned timeout_ms, struct myco_value *trace, struct myco_err *err)
{
    struct node_blocking_call call = {node, err, .value = trace};
    return NODE_BLOCK(&call, myco_trace_async, node, septum, key, flags, timeout_ms);
}
