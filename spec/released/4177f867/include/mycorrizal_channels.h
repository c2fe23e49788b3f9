/* Application channels, over which the instances of one application send messages to each other.
 * This header is included by mycorrizal.h. The rules in mycorrizal.h for threads, errors and
 * ownership also apply here. */
#include <mycorrizal.h> /* Comes before the guard, as mycorrizal.h includes this header in turn. */

#ifndef MYCORRIZAL_CHANNELS_H
#define MYCORRIZAL_CHANNELS_H

#ifdef __cplusplus
extern "C" {
#endif

/* ── Application channels ────────────────────────────────────────────────────────────────────── */

/* An opaque handle for a channel. It is freed by myco_channel_close(), or when the node closes. */
struct myco_channel;

/* Receives a channel message on the event-loop thread. `from` is the ID of the sending node. `data`
 * is valid until the callback returns. */
typedef void (*myco_channel_cb)(uint64_t from, struct myco_slice data, void *context);

/* Joins the channel `name`. The name consists of 1 to 63 letters, digits, dashes and underscores.
 * The node then appears in myco_channel_nodes(), and receives the messages that are sent to it or
 * to all nodes. Other nodes learn shortly afterwards that this node has joined the channel. To wait
 * until all connected nodes have learned of the join, call myco_flush().
 *
 * Fails with MYCO_EINVAL if an argument is invalid, and with MYCO_ECLOSED if the node is closed.
 * Does not wait for other nodes. May be called from any thread. */
MYCO_API int myco_channel_open(struct myco *node, const char *name, myco_channel_cb cb,
    void *context, struct myco_channel **channel, struct myco_err *err);

/* Sends `data` to the `count` nodes whose IDs are in `nodes`. If `count` is 0, it sends to all
 * other nodes on the channel. As with myco_publish(), messages are delivered in order and at most
 * once. The call fails with MYCO_EFULL if a receiver cannot keep up (backpressure). An unreachable
 * node misses the message. Use a stream or a job if delivery must be guaranteed. May be called from
 * any thread. */
MYCO_API int myco_channel_send(struct myco_channel *channel, const uint64_t *nodes, size_t count,
    struct myco_slice data, struct myco_err *err);

/* Asynchronous form of myco_channel_send(). The callback receives the first error, if any. After
 * an error, some of the nodes may still have received the message. */
MYCO_API int myco_channel_send_async(struct myco_channel *channel, const uint64_t *nodes,
    size_t count, struct myco_slice data, myco_result_cb cb, void *cb_data);

/* Lists the nodes on the channel, including this one, as a MessagePack array in the format of
 * myco_lookup(). The caller must release `*value` with myco_value_release(). This function blocks.
 * If you call it on the event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_channel_nodes(
    struct myco_channel *channel, struct myco_value *value, struct myco_err *err);

/* Asynchronous form of myco_channel_nodes(). The array is in `result->value`. */
MYCO_API int myco_channel_nodes_async(struct myco_channel *channel, myco_result_cb cb, void *data);

/* Leaves the channel and frees the handle. No callback runs afterwards. It does nothing if
 * `channel` is NULL. May be called from any thread. */
MYCO_API void myco_channel_close(struct myco_channel *channel);

#ifdef __cplusplus
}
#endif

#endif
