/* Gives write-behind writers time to finish before they, or their node, close. Only caches need
 * this: the unwritten changes of a durable septum survive a restart. */
#pragma once

#include "core/common/context.h"

/* Waits until this node's write-behind writers have saved the changes made so far, and its
 * primaries have no unsaved ones. `septum` 0 means all caches. It gives up after five seconds. `cb`
 * gets 0, ETIMEDOUT or ECLOSED. */
void core_writers_flush(struct myco_core *core, uint64_t septum, myco_result_cb cb, void *data);
void core_writers_flush_stop(struct myco_core *core);
