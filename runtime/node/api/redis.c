/* The public call for Redis' commands. */
#include "mycorrizal_redis.h"

#include "core/redis/redis.h"
#include "core/redis/subscriber_counts.h"
#include "node/call.h"

int myco_redis(struct myco_septum *septum, struct myco_slice commands, unsigned flags,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    struct myco *node = septum->node;
    if (node_is_forked(node)) return MYCO_EFORKED;
    if (!node_on_loop(node))
        return node_refuse(
            MYCO_EBUSY, "this function must be called on the node's event-loop thread");
    if (!node->core || node->closing) return node_refuse(MYCO_ECLOSED, "the node is closing");
    myco_core_redis(
        node->core, septum->id, commands, flags, timeout_ms, cb ? cb : node_ignore_result, data);
    return 0;
}

size_t myco_redis_peek(struct myco_septum *septum, const struct myco_slice *keys, size_t count,
    struct myco_slice *values)
{
    struct myco *node = septum->node;
    if (node_is_forked(node) || !node_on_loop(node) || !node->core || node->closing) return 0;
    return core_redis_peek(node->core, septum->id, keys, count, values);
}

struct myco_redis_place myco_redis_place(struct myco_septum *septum)
{
    struct myco *node = septum->node;
    if (node_is_forked(node) || !node_on_loop(node) || !node->core)
        return (struct myco_redis_place){0};
    return core_redis_place(node->core, septum->id);
}

size_t myco_redis_receivers(struct myco *node, struct myco_slice channel, bool is_shard)
{
    if (node_is_forked(node) || !node_on_loop(node) || !node->core) return 0;
    return redis_count_receivers(myco_core_bus(node->core), channel, is_shard);
}

int myco_redis_pubsub(struct myco *node, const struct myco_slice *arguments, size_t count,
    myco_result_cb cb, void *data)
{
    struct myco_buf reply = {0};
    if (node_is_forked(node)) return MYCO_EFORKED;
    if (!node_on_loop(node))
        return node_refuse(
            MYCO_EBUSY, "this function must be called on the node's event-loop thread");
    if (!node->core || node->closing) return node_refuse(MYCO_ECLOSED, "the node is closing");
    if (count < 2) return node_refuse(MYCO_EINVAL, "PUBSUB requires a subcommand");
    redis_describe_subscribers(myco_core_bus(node->core), arguments, count, &reply);
    int rc = reply.failed ? node_refuse(MYCO_ENOMEM, "not enough memory for the reply") : 0;
    if (!rc && cb)
        cb(&(struct myco_result){.message = "", .value = myco_buf_as_slice(&reply)}, data);
    myco_buf_free(&reply);
    return rc;
}
