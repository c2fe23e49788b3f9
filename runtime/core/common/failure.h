/* The error with which calls that are still waiting end when the node stops for good. */
#pragma once

#include "base/err.h"
#include "core/common/context.h"

/* Fails with ECLOSED if the node has stopped for good, and names the cause in `err`. */
static inline int core_check_not_failed(const struct myco_core *core, struct myco_err *err)
{
    if (!core->failed) return 0;
    return myco_err(err, MYCO_ECLOSED, "the node has stopped: %s", core->failure.message);
}
