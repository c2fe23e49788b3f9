/* Publish/subscribe and request/reply messaging (Cytoplasm). This header is included by
 * mycorrizal.h. The rules in mycorrizal.h for threads, errors and ownership also apply here. */
#include <mycorrizal.h> /* mycorrizal.h declares what this header needs, and then includes it. */

#ifndef MYCORRIZAL_EVENTS_H
#define MYCORRIZAL_EVENTS_H

#ifdef __cplusplus
extern "C" {
#endif

/* ── Messages and headers ────────────────────────────────────────────────────────────────────── */

/* An opaque handle for a subscription. It is freed by myco_unsubscribe(), or when the node closes.
 */
struct myco_sub;

/* A received message. */
struct myco_msg {
    /* The subject on which the message was published. */
    struct myco_slice subject;
    /* The payload. */
    struct myco_slice data;
    /* The subject for the reply, or empty if no reply is expected. */
    struct myco_slice reply;
    /* ID of the publishing node. */
    uint64_t publisher;
    /* The publisher's fencing token. `fence.name` is NULL if the message has no token. */
    struct myco_fence fence;
    /* The encoded headers. Read them with myco_msg_header() or myco_msg_header_next(). */
    struct myco_slice headers;
    /* The message ID for deduplication, or NULL. See myco_publish_with(). */
    const char *id;
};

/* Receives a message on the event-loop thread. `msg` is valid until the callback returns. */
typedef void (*myco_msg_cb)(const struct myco_msg *msg, void *data);

/* A message header, such as a trace ID or a content type. */
struct myco_header {
    struct myco_slice name;  /* 1 to 127 characters without spaces, unique within the message. */
    struct myco_slice value; /* The value, which may contain any bytes. */
};

/* Maximum number of headers in one message. */
#define MYCO_HEADERS_MAX 32

/* Maximum size of all headers of a message in bytes, including 3 bytes of overhead per header. */
#define MYCO_HEADERS_SIZE_MAX (16 * 1024)

/* Maximum length of a header name in bytes. */
#define MYCO_HEADER_NAME_SIZE_MAX 127

/* Looks up the header `name`. Returns false if the message has no such header. `*value` is valid
 * for as long as `msg` is. */
MYCO_API bool myco_msg_header(
    const struct myco_msg *msg, const char *name, struct myco_slice *value);

/* Iterates over the headers of a message. Set `*at` to 0 before the first call. Returns false after
 * the last header. `*header` is valid for as long as `msg` is. */
MYCO_API bool myco_msg_header_next(
    const struct myco_msg *msg, size_t *at, struct myco_header *header);

/* ── Subscribing ─────────────────────────────────────────────────────────────────────────────── */

/* What happens when the queue of a slow subscriber is full. */
enum myco_slow {
    /* The `slow_subscriber` policy decides. The default policy drops the oldest messages. */
    MYCO_SLOW_POLICY,
    /* No message is dropped. Publishers receive MYCO_EFULL until there is space (backpressure). */
    MYCO_SLOW_BLOCK,
    /* The oldest queued messages are dropped. */
    MYCO_SLOW_DROP_OLDEST,
    /* New messages are dropped. */
    MYCO_SLOW_DROP_NEWEST,
    /* The subscription is terminated. */
    MYCO_SLOW_DISCONNECT,
};

/* Reports that `missed` messages were lost between the previous message and the next one. Messages
 * are lost when the subscriber or its node is too slow, or when a connection breaks. If a
 * connection broke, the loss is reported after the nodes reconnect, and `missed` is an upper bound.
 * `ended` is true if the subscription will receive no more messages. The callback runs on the
 * event-loop thread. */
typedef void (*myco_gap_cb)(uint64_t missed, bool ended, void *data);

/* Options for myco_subscribe(). This struct has no `size` field, so later library versions cannot
 * extend it. myco_subscribe_with() takes an options struct that can be extended. */
struct myco_sub_options {
    /* Name of a queue group. Each message is delivered to only one member of the group. If `queue`
     * is NULL, this subscription receives every message. */
    const char *queue;
    /* Maximum number of delivered messages that you have not yet confirmed with myco_sub_ack().
     * Further messages are queued. If `window` is 0, a message counts as handled when the callback
     * returns. */
    unsigned window;
    /* What happens when the messages that are queued for this subscriber exceed `waiting_max`
     * bytes. */
    enum myco_slow slow;
    /* Maximum size of the queue in bytes. (default: 16 MiB) */
    size_t waiting_max;
    /* Called when messages were lost. If `gap` is NULL, lost messages are only counted. */
    myco_gap_cb gap;
};

/* Confirms that `count` messages have been handled, so that the subscription can deliver `count`
 * more. Call this function only for a subscription whose option `window` is not 0. May be called
 * from any thread, but not after myco_unsubscribe(). */
MYCO_API void myco_sub_ack(struct myco_sub *sub, unsigned count);

/* Maximum length of a subject in bytes, unless the node has the option `long_subjects`. */
#define MYCO_SUBJECT_SIZE_MAX 255

/* Maximum length of a subject in bytes, also in streams, with the node option `long_subjects`. */
#define MYCO_LONG_SUBJECT_SIZE_MAX 4095

/* Subscribes to a subject, which consists of tokens separated by dots. The wildcard `*` matches one
 * token, and a final `>` matches one or more. `options` may be NULL.
 *
 * When the call returns, the subscription receives messages that are published on this node. Other
 * nodes learn of the subscription shortly afterwards. To wait until all connected nodes know of the
 * subscription, call myco_flush(). Fails with MYCO_EINVAL if the subject is invalid. May be called
 * from any thread. */
MYCO_API int myco_subscribe(struct myco *node, const char *subject,
    const struct myco_sub_options *options, myco_msg_cb cb, void *data, struct myco_sub **sub,
    struct myco_err *err);

/* Options for myco_subscribe_with(). */
struct myco_subscribe_options {
    /* Size of this struct, set by the initialiser. */
    size_t size;
    /* Name of a queue group. Each message is delivered to only one member of the group. If `queue`
     * is NULL, this subscription receives every message. */
    const char *queue;
    /* Maximum number of delivered messages that you have not yet confirmed with myco_sub_ack(). If
     * `window` is 0, a message counts as handled when the callback returns. */
    unsigned window;
    /* What happens when this subscriber's queued messages exceed `waiting_max` bytes. */
    enum myco_slow slow;
    /* Maximum size of the queue in bytes. (default: 16 MiB) */
    size_t waiting_max;
    /* Called when messages were lost. If `gap` is NULL, lost messages are only counted. */
    myco_gap_cb gap;
};

/* Initialiser for `struct myco_subscribe_options`. It sets the `size` field, and gives every option
 * its default. */
#define MYCO_SUBSCRIBE_OPTIONS_INIT MYCO_SIZED(struct myco_subscribe_options)

/* Like myco_subscribe(), with an options struct that later library versions can extend. May be
 * called from any thread. */
MYCO_API int myco_subscribe_with(struct myco *node, const char *subject,
    const struct myco_subscribe_options *options, myco_msg_cb cb, void *data, struct myco_sub **sub,
    struct myco_err *err);

/* Ends a subscription without losing messages. The subscription stops receiving new messages, and
 * the call waits until it has handled those that are queued or in flight from other nodes. With a
 * `window`, a message is handled once it is passed to myco_sub_ack(). Afterwards, free the handle
 * with myco_unsubscribe().
 *
 * After `timeout_ms`, or the node's default timeout if that is 0, the remaining messages are
 * dropped, and the call fails with MYCO_ETIMEDOUT. It fails with MYCO_ECANCELED if the subscription
 * is freed meanwhile, and with MYCO_EBUSY if it is already draining. This function blocks. If you
 * call it on the event-loop thread, it fails with MYCO_EBUSY. If the subscription uses a callback
 * queue, call myco_sub_drain_async() on that queue's thread instead. */
MYCO_API int myco_sub_drain(struct myco_sub *sub, unsigned timeout_ms, struct myco_err *err);

/* Asynchronous form of myco_sub_drain(). May be called from any thread. The callback runs once on
 * the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_sub_drain_async(
    struct myco_sub *sub, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Ends a subscription and frees it. After this call, none of the handle's callbacks will start. If
 * you pass a `done` callback, it runs on the calling thread before this function returns. A NULL
 * handle is ignored. May be called from any thread. */
MYCO_API void myco_unsubscribe(struct myco_sub *sub, void (*done)(void *data), void *data);

/* ── Publishing and requests ─────────────────────────────────────────────────────────────────── */

/* Publishes `data` on a subject, with at-most-once delivery. `reply` is the subject for replies, or
 * NULL.
 *
 * If a subscriber uses MYCO_SLOW_BLOCK, the call fails with MYCO_EFULL when that subscriber's queue
 * is full or its connection is congested. After MYCO_EFULL, no subscriber has received the message,
 * so it is safe to retry. On a thread other than the event-loop thread, the call first waits for
 * space, and fails with MYCO_ETIMEDOUT instead after the node's default timeout.
 *
 * If a stream stores messages on this subject (see myco_stream_set_subjects_async()), the call
 * returns when the message is stored. The event-loop thread cannot wait for a stream, so on that
 * thread, publishing to a subject that a stream stores fails with MYCO_EBUSY. On the event-loop
 * thread, use myco_publish_async() to publish to such a subject. */
MYCO_API int myco_publish(struct myco *node, const char *subject, struct myco_slice data,
    const char *reply, struct myco_err *err);

/* Options for myco_publish_with() and myco_publish_async(). */
struct myco_publish_options {
    /* Size of this struct, set by the initialiser. */
    size_t size;
    /* The subject for replies, or NULL. */
    const char *reply;
    /* Optional fencing token. It is copied. */
    struct myco_fence fence;
    /* Message ID for deduplication, of 1 to 127 bytes, or NULL. A message cannot have both an ID
     * and a fencing token. */
    const char *id;
    /* The headers of the message. */
    const struct myco_header *headers;
    /* The number of headers. */
    size_t header_count;
};

/* Initialiser for `struct myco_publish_options`. It sets the `size` field, and gives every option
 * its default. */
#define MYCO_PUBLISH_OPTIONS_INIT MYCO_SIZED(struct myco_publish_options)

/* Maximum length of a message ID in bytes. */
#define MYCO_MESSAGE_ID_SIZE_MAX 127

/* Like myco_publish(), with headers, a message ID or a fencing token. `options` may be NULL.
 *
 * You can safely publish a message again, from any node, if the message has an ID. Each node
 * remembers the last 65,536 IDs that it has seen. As long as a node remembers an ID, it delivers
 * the message with that ID only once to each subscription and each queue group. However, if the
 * members of a queue group are on different nodes, two members may each receive a copy of a message
 * that was published twice.
 *
 * If you pass a fencing token, and this node knows that the token's lock or election has a newer
 * epoch, the call sends nothing and fails with MYCO_EFENCED. A node learns the current epochs from
 * the cluster's elections and locks, and from the tokens of earlier messages. A receiving node that
 * finds the fencing token stale drops the message, and counts it in the metric
 * `mycorrizal_messages_fenced_total`. Therefore, once a subscriber has received a message from the
 * new leader, it receives no more messages from the old leader. If a stream stores messages on this
 * subject, the stream's partition also checks the token before the message is delivered. A node
 * never forgets the epochs of elections and locks. For fencing tokens whose names you chose
 * yourself, a node remembers the epochs of only the 4,096 most recently seen names. If a node has
 * forgotten a token's name, it may accept a stale token with that name.
 *
 * Fails with MYCO_EINVAL for an invalid header, ID or token, and with MYCO_ETOOBIG if the headers
 * exceed their limits. Fails with MYCO_EVERSION if any cluster member runs a version that is too
 * old to support this operation. */
MYCO_API int myco_publish_with(struct myco *node, const char *subject, struct myco_slice data,
    const struct myco_publish_options *options, struct myco_err *err);

/* Asynchronous form of myco_publish_with(). It is the same as myco_publish_async(). */
MYCO_API int myco_publish_with_async(struct myco *node, const char *subject, struct myco_slice data,
    const struct myco_publish_options *options, myco_result_cb cb, void *cb_data);

/* Sends a request, and passes the first reply to `cb` in `result->value`. Fails with
 * MYCO_ENORESPONDERS as soon as it is known that the subject has no subscriber, and with
 * MYCO_ETIMEDOUT if no reply arrives in time. If `timeout_ms` is 0, the node's default timeout
 * applies. May be called from any thread. The callback runs once on the event-loop thread, unless
 * the call itself returns an error. */
MYCO_API int myco_request_async(struct myco *node, const char *subject, struct myco_slice request,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_request_async(). If `reply` is not NULL, it receives the first reply, and
 * the caller must release it with myco_value_release(). If you call this function on the event-loop
 * thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_request(struct myco *node, const char *subject, struct myco_slice request,
    unsigned timeout_ms, struct myco_value *reply, struct myco_err *err);

/* Asynchronous form of myco_publish(), with options. The message is copied, and messages from one
 * thread are sent in order. A later call of myco_publish() waits until the earlier asynchronous
 * messages have been sent. `cb` may be NULL. If no queue space becomes free within the node's
 * default timeout, `cb` receives MYCO_ETIMEDOUT. If a stream stores messages on this subject,
 * `result->version` is the message's offset.
 *
 * The call can fail immediately, without running the callback, with MYCO_EINVAL, MYCO_ETOOBIG or
 * MYCO_ECLOSED. It fails with MYCO_EFULL if 16 MiB of asynchronously published messages are in
 * flight, or if 1 MiB of messages on this subject are waiting for queue space. May be called from
 * any thread. The callback runs once on the event-loop thread, unless the call itself returns an
 * error. */
MYCO_API int myco_publish_async(struct myco *node, const char *subject, struct myco_slice data,
    const struct myco_publish_options *options, myco_result_cb cb, void *cb_data);

/* Options for myco_gather_async(). */
struct myco_gather_options {
    /* Size of this struct, set by the initialiser. */
    size_t size;
    /* Number of replies after which the request completes. If `answers` is 0, replies are collected
     * until the timeout. */
    unsigned answers;
    /* Timeout in milliseconds. 0 uses the node's default. */
    unsigned timeout_ms;
    /* The headers of the request. */
    const struct myco_header *headers;
    /* The number of headers. */
    size_t header_count;
};

/* Initialiser for `struct myco_gather_options`. It sets the `size` field, and gives every option
 * its default. */
#define MYCO_GATHER_OPTIONS_INIT MYCO_SIZED(struct myco_gather_options)

/* Sends a request to all subscribers (scatter-gather). The library calls `answer` for each reply as
 * it arrives. When the request is complete, the library calls `done` once, with the number of
 * replies in `result->count`. If `options` is NULL, it collects replies for the node's default
 * timeout.
 *
 * If at least one reply arrived, `done` receives the status 0. If no reply arrived, `done` receives
 * MYCO_ENORESPONDERS or MYCO_ETIMEDOUT. If the call itself fails with MYCO_EINVAL, MYCO_ETOOBIG or
 * MYCO_ECLOSED, neither callback runs. May be called from any thread. */
MYCO_API int myco_gather_async(struct myco *node, const char *subject, struct myco_slice request,
    const struct myco_gather_options *options, myco_msg_cb answer, myco_result_cb done, void *data);

/* Blocking form of myco_gather_async(). `answer` runs on the event-loop thread for each reply,
 * and never after this function has returned. If `count` is not NULL, it receives the number of
 * replies. */
MYCO_API int myco_gather(struct myco *node, const char *subject, struct myco_slice request,
    const struct myco_gather_options *options, myco_msg_cb answer, void *data, uint64_t *count,
    struct myco_err *err);

/* Asynchronous form of myco_flush(). If `timeout_ms` is 0, the node's default timeout applies. May
 * be called from any thread. The callback runs once on the event-loop thread, unless the call
 * itself returns an error. */
MYCO_API int myco_flush_async(
    struct myco *node, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Waits until all connected nodes have been informed of this node's subscriptions. Fails with
 * MYCO_ETIMEDOUT after the node's default timeout. This function blocks. If you call it on the
 * event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_flush(struct myco *node, struct myco_err *err);

#ifdef __cplusplus
}
#endif

#endif
