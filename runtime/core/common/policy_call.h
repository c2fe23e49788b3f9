/* Evaluates a policy whose input and result are MessagePack documents. */
#pragma once

#include "consensus/state/policy_msgpack.h"
#include "core/common/context.h"

/* One evaluation of a policy. Zero it, write `input`, run it, then call core_policy_call_free(). */
struct core_policy_call {
    struct myco_buf input, output;
    msgpack_unpacked decoded;
    struct myco_err err;
};

/* Returns the result, which `call` owns, or NULL on failure. The node must have a policy engine. */
static inline const msgpack_object *core_policy_call_run(
    struct core_policy_call *call, const struct myco_core *core, int kind)
{
    const struct myco_policy_engine *policy = &core->options.policy;
    struct myco_buf *output = &call->output;
    if (policy->evaluate(kind, myco_buf_as_slice(&call->input), output, &call->err, policy->data))
        return NULL;
    int rc = msgpack_unpack_next(&call->decoded, (const char *)output->data, output->size, NULL);
    return rc == MSGPACK_UNPACK_SUCCESS ? &call->decoded.data : NULL;
}

static inline void core_policy_call_free(struct core_policy_call *call)
{
    msgpack_unpacked_destroy(&call->decoded);
    myco_buf_free(&call->input);
    myco_buf_free(&call->output);
}
