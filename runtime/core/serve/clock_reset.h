/* Sets the time of this node's primaries back to the trusted wall clock (store/shard_time.h). */
#pragma once

#include "core/common/context.h"

/* Logs the change in some of the shards that are ahead. The result's version is the number of such
 * shards, so repeat the call until that is 0. Fails with EVERSION or EBUSY. */
void core_clock_reset(struct myco_core *core, myco_result_cb cb, void *data);
