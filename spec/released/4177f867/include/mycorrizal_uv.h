/* Running a node on your own libuv loop instead of a separate thread. Include this header
 * separately. */
#ifndef MYCORRIZAL_UV_H
#define MYCORRIZAL_UV_H

#include <uv.h>

#include "mycorrizal.h"

#ifdef __cplusplus
extern "C" {
#endif

/* ── libuv integration ───────────────────────────────────────────────────────────────────────── */

/* Like myco_open(), but runs the node on `loop`. The caller must run that loop on the calling
 * thread, which becomes the node's event-loop thread. On that thread, blocking functions fail with
 * MYCO_EBUSY. Close the node with myco_close_uv(). In the SDK, which has a private libuv, this
 * function fails with MYCO_ENOTSUP. */
MYCO_API int myco_open_uv(
    struct myco **node, uv_loop_t *loop, const struct myco_options *options, struct myco_err *err);

/* Starts the graceful shutdown of a node that was opened with myco_open_uv(). If `closed` is not
 * NULL, it is called on the loop after the node has been freed. Call this function only on the
 * event-loop thread. */
MYCO_API void myco_close_uv(struct myco *node, void (*closed)(void *data), void *data);

/* Returns the libuv loop on which the node runs. This is either the loop that you passed to
 * myco_open_uv(), or the loop of the node's own thread. The pointer is valid until the node
 * closes. In the SDK, this function returns NULL. */
MYCO_API uv_loop_t *myco_loop(struct myco *node);

/* Publishes a message, and passes it to local subscribers without copying it. The callbacks of
 * local subscribers run before this function returns. The function uses the fields `subject`,
 * `data`, `reply`, `id` and `headers` of `msg`. `msg->headers` must be encoded in the same way as
 * in a received message. If `receivers` is not NULL, it receives the number of local subscribers
 * plus the number of nodes to which the message was sent.
 *
 * If the message would have to wait for queue space, or for a stream to store it, the call delivers
 * nothing and fails with MYCO_EBUSY. After MYCO_EBUSY, publish the message with
 * myco_publish_async(). Call myco_try_publish() only on the event-loop thread, and not from a
 * callback of the node. */
MYCO_API int myco_try_publish(
    struct myco *node, const struct myco_msg *msg, size_t *receivers, struct myco_err *err);

#ifdef __cplusplus
}
#endif

#endif
