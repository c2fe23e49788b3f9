/* Evaluates a policy whose input and result are MessagePack documents. */
#pragma once

#include "consensus/state/policy_msgpack.h"
#include "core/common/context.h"

/* Returns the result, which `call` owns, or NULL on failure. The node must have a policy engine. */
static inline const msgpack_object *core_policy_call_run(
    struct myco_policy_call *call, const struct myco_core *core, int kind)
{
    return myco_policy_call_run(call, &core->options.policy, kind);
}
