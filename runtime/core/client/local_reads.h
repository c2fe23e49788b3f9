/* Serves gets without the primary, for septa with read=local or read=near. See local_reads.c. */
#pragma once

#include "core/common/context.h"

/* Tries to serve a get locally. If it returns true, `*result` is valid until the loop continues. */
bool core_local_reads_try_get(struct core_op *op, struct myco_result *result);
/* Records what a remote primary's result reveals. Call it before the caller gets the result.
 * `positions` is the end of the response (serve/shard_positions.h), and may be empty. */
void core_local_reads_on_result(
    const struct core_op *op, const struct myco_result *result, struct myco_slice positions);
/* Offers the decoded result of a get to the near cache. */
void core_local_reads_cache_result(const struct core_op *op, const struct myco_result *result);
void core_local_reads_tick(struct myco_core *core);
/* Call it when the septum's options or shards change. */
void core_local_reads_drop(struct myco_core *core, uint64_t septum);
void core_local_reads_close(struct myco_core *core);
