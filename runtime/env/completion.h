/* Asserts that a completion never runs from inside the call that started it. Otherwise, a callback
 * that retries would recurse without limit, and could free what the starting function still uses.
 * The assertion is active in debug builds and in the simulator (base/invariants.h). */
#pragma once

#include <stddef.h>

#include "base/invariants.h"

/* A call that has received a completion, and has not returned yet. */
struct myco_starting_call {
    void (*cb)(void); /* NULL if the call is not tracked. */
    const void *data;
    const struct myco_starting_call *outer;
};

void myco__starting_call_push(struct myco_starting_call *call, void (*cb)(void), const void *data);
void myco__starting_call_pop(const struct myco_starting_call *call);
void myco__assert_start_has_returned(void (*cb)(void), const void *data);

static inline void myco__starting_call_end(const struct myco_starting_call *call)
{
    if (__builtin_expect(call->cb != NULL, 0)) myco__starting_call_pop(call);
}

/* The first statement of a function that takes a completion of any type. Until the function
 * returns, MYCO_COMPLETE() aborts for this callback and data. Never leave it with longjmp(). */
#define MYCO_STARTS(callback, callback_data)                                                       \
    struct myco_starting_call starting_call __attribute__((cleanup(myco__starting_call_end)));     \
    starting_call.cb = NULL;                                                                       \
    MYCO_CHECK_INVARIANTS(                                                                         \
        myco__starting_call_push(&starting_call, (void (*)(void))(callback), callback_data))

/* Runs a completion as `callback(..., callback_data)`. Evaluates the first two arguments twice. */
#define MYCO_COMPLETE(callback, callback_data, ...)                                                \
    (MYCO_CHECK_INVARIANTS(                                                                        \
         myco__assert_start_has_returned((void (*)(void))(callback), callback_data)),              \
        (callback)(__VA_ARGS__, callback_data))
