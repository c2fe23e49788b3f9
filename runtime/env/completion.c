/* See completion.h. */
#include "env/completion.h"

static _Thread_local const struct myco_starting_call *innermost_call;

void myco__starting_call_push(struct myco_starting_call *call, void (*cb)(void), const void *data)
{
    *call = (struct myco_starting_call){.cb = cb, .data = data, .outer = innermost_call};
    if (cb) innermost_call = call;
}

void myco__starting_call_pop(const struct myco_starting_call *call)
{
    innermost_call = call->outer;
}

void myco__assert_start_has_returned(void (*cb)(void), const void *data)
{
    for (const struct myco_starting_call *call = innermost_call; call; call = call->outer) {
        bool completes_inside_its_starting_call = call->cb == cb && call->data == data;
        MYCO_ASSERT(!completes_inside_its_starting_call);
    }
}
