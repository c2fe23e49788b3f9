/* The log positions that follow the result in a response, for septa with read=local or read=near.
 * They tell the caller how new a state the result can have revealed (client/local_reads.c).
 *
 * The format is u32 first shard, and for that shard and the following ones: u64 epoch, u64 offset
 * and u64 time_ms. The epoch is 0 for a shard that the node does not serve. Release 0.3.0 sends no
 * positions, and is sent none. */
#pragma once

#include "core/common/context.h"

/* A bit of the `count` in a watch's result if resharding may have replaced the shard, so that its position
 * proves nothing about the septum. */
#define CORE_WATCH_SHARD_REPLACED 1
#define CORE_WATCH_PAGE_FULL      2 /* Another bit: more changes were ready than fit in the page. */
#define CORE_EVERY_SHARD          UINT32_MAX /* For a request that can use several shards. */

/* The last applied record of a shard. Positions are ordered by epoch first, because the offsets of
 * a former primary may include lost writes. */
struct core_shard_position {
    uint64_t epoch, offset;
};

/* Appends the positions for the remote caller of `token`, if it needs them. */
void core_shard_positions_write(const struct core_token *token, struct myco_buf *out);
/* Finds a shard's position and the time of its log. Returns false if `positions` lacks them. */
bool core_shard_positions_find(struct myco_slice positions, uint32_t shard,
    struct core_shard_position *position, uint64_t *time_ms);
