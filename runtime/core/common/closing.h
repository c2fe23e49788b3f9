/* The result of a host's call that is still in progress when its core is freed. */
#pragma once

#include "core/common/context.h"

/* In diskless mode, the node goes on with another core. ECLOSED would then tell the host to stop,
 * and that its call had no effect. */
static inline struct myco_result core_closing_result(const struct myco_core *core)
{
    if (!core->is_expelled)
        return (struct myco_result){.status = MYCO_ECLOSED, .message = "the node is closing"};
    return (struct myco_result){.status = MYCO_EUNKNOWN,
        .message = "the node has left its failed cluster, and the outcome is unknown: retry"};
}
