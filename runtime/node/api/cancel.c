/* The public function that cancels an asynchronous operation. */
#include "base/mem.h"
#include "node/call.h"

static void begin_cancel(struct myco *node, struct node_request *base)
{
    myco_core_cancel(node->core, base->data);
}

int myco_cancel(struct myco *node, const void *data)
{
    if (!data)
        return node_fail(MYCO_EINVAL, "cannot cancel the operation: pass the same non-NULL "
                                      "`data` pointer that you passed when you started it");
    struct node_request *request = myco_try_alloc(sizeof *request);
    if (!request) return MYCO_ENOMEM;
    *request = (struct node_request){
        .begin = begin_cancel, .works_if_stopped = true, .data = (void *)(uintptr_t)data};
    return node_request(node, request);
}
