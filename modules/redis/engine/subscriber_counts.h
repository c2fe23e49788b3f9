/* How many Redis clients of the whole cluster subscribe to each channel and pattern.
 *
 * The bus already replicates each node's subscriptions, repairs them after a reconnect, and drops
 * them when the node fails. A listener therefore announces its counts as subscriptions on which
 * nothing is published (modules/redis/subscriber_announcements.c). The queue group's name holds the
 * data:
 *
 *     subject                      queue group
 *     _redis.count.channel.HASH    LCOUNT-SIZE-HASH-PIECE
 *     _redis.count.shard.HASH      the same, for SSUBSCRIBE
 *     _redis.count.pattern         the same, for PSUBSCRIBE
 *     _redis.name.HASH             INDEX-PIECE, for each further piece of a long name
 *
 * L is a letter that identifies the node's listener. HASH and SIZE describe the name of the channel
 * or pattern, and PIECE is a part of that name. All numbers and pieces are hexadecimal. */
#pragma once

#include "base/buf.h"

#define REDIS_CHANNEL_SUBSCRIBER_COUNT_PREFIX "_redis.count.channel."
#define REDIS_SHARD_COUNT_PREFIX              "_redis.count.shard."
#define REDIS_PATTERN_COUNT_SUBJECT           "_redis.count.pattern"
#define REDIS_CHANNEL_NAME_PIECE_PREFIX       "_redis.name."
#define REDIS_COUNT_SUBJECT_SIZE              48
#define REDIS_CHANNEL_NAME_PIECE_SIZE         ((size_t)100)
#define REDIS_CHANNEL_SIZE_MAX                ((size_t)64 * 1024) /* longest channel name or pattern */

struct myco_bus;

/* Returns how many clients in the cluster would receive a PUBLISH, or SPUBLISH if `is_sharded`. */
size_t redis_count_receivers(
    const struct myco_bus *bus, struct myco_slice channel, bool is_sharded);
/* Appends the reply to a PUBSUB command. There must be at least two `arguments`. If `is_local`, it
 * covers only this node, because clients of a Redis Cluster add up the replies of all nodes. */
void redis_write_pubsub_reply(const struct myco_bus *bus, bool is_local,
    const struct myco_slice *arguments, size_t count, struct myco_buf *out);
