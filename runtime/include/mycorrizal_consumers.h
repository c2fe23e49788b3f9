/* Consumer groups, which share the messages of a stream and track their delivery. This header is
 * included by mycorrizal.h. The rules in mycorrizal.h for threads, errors and ownership also
 * apply here. */
#include <mycorrizal.h> /* Comes before the guard, as mycorrizal.h includes this header in turn. */

#ifndef MYCORRIZAL_CONSUMERS_H
#define MYCORRIZAL_CONSUMERS_H

#ifdef __cplusplus
extern "C" {
#endif

/* ── Consumer groups ─────────────────────────────────────────────────────────────────────────── */

/* The delivery order that a consumer group guarantees. */
enum myco_order {
    /* Messages may be processed in any order. */
    MYCO_ORDERED_NOT,
    /* A message is delivered only after the previous message with the same key is acknowledged. */
    MYCO_ORDERED_BY_KEY,
    /* A message is delivered only after the previous message of its partition is acknowledged. */
    MYCO_ORDERED_ALL,
};

/* Options for myco_consume(). Most options apply to the whole group. If the consumers of a group
 * pass different options, the group uses those of its newest open consumer. */
struct myco_consume_options {
    /* Size of this struct, set by the initialiser. */
    size_t size;
    /* Where a new group starts reading. */
    enum myco_from from;
    /* The start offset or start time, if `from` is MYCO_FROM_OFFSET or MYCO_FROM_TIME. */
    uint64_t at;
    /* Deliver only messages whose subject matches this pattern, such as "orders.*.created".
     * Separate several patterns with spaces. (default: all messages) */
    const char *filter;
    /* Name of the stream that serves as the dead-letter queue. That stream receives the messages
     * that have failed on every attempt. It is created if it does not exist. If `dead_letters` is
     * NULL, messages that fail on every attempt are logged and skipped. */
    const char *dead_letters;
    /* The order in which the group's messages are delivered. */
    enum myco_order order;
    /* Maximum number of failed attempts per message. 0 means no limit. */
    unsigned attempts;
    /* A delivery attempt fails if the message is not acknowledged within this many milliseconds.
     * (default: 30,000) */
    unsigned ack_ms;
    /* Delay before the first retry in milliseconds. It doubles with each retry. (default: 1,000) */
    unsigned backoff_ms;
    /* Maximum retry delay in milliseconds. (default: 60,000) */
    unsigned backoff_ms_max;
    /* Maximum number of unacknowledged messages at this consumer. Each partition can always deliver
     * one message, even if that exceeds this limit. The size of the messages does not count.
     * (default: 256) */
    unsigned in_flight;
    /* Maximum number of pending messages per partition for the whole group. A message is pending
     * while it is in flight, waiting for a retry, or waiting for an earlier message because the
     * group delivers in order. (default: 1,024) */
    unsigned pending;
    /* The group is deleted after this many milliseconds without a member. (default: never, or 5
     * minutes for an unnamed group) */
    unsigned idle_ms;
    /* Of the messages up to this offset in each partition, deliver only each subject's newest. */
    uint64_t latest_at;
    /* Replaces `ack_ms` with a timeout for each attempt. The last one applies to all further
     * attempts. The array is copied. */
    const unsigned *ack_steps_ms;
    /* The length of `ack_steps_ms`, at most 32. */
    unsigned ack_step_count;
    /* Set this if the consumers pass messages on to clients that can acknowledge them through any
     * node (see mycorrizal_relay.h). A delivered message then stays in flight until its timeout,
     * even if its consumer closes or the primary changes. It cannot be combined with `order`. */
    bool relayed;
    /* An ID that distinguishes this group from earlier and later groups of the same name, or 0.
     * Joining fails with MYCO_ECONFLICT if the group has a different ID. With an ID, fetching from
     * a deleted group also fails, instead of recreating it. A consumer with 0 can join any
     * group. */
    uint64_t owner;
};

/* Initialiser for `struct myco_consume_options`. It sets the `size` field, and gives every option
 * its default. */
#define MYCO_CONSUME_OPTIONS_INIT MYCO_SIZED(struct myco_consume_options)

/* An opaque handle for a member of a consumer group. It is freed by myco_consumer_close(), or when
 * the node closes. */
struct myco_consumer;

/* Receives a stream message on the event-loop thread. `msg` is valid until the callback returns. To
 * acknowledge the message later, copy `msg->position`. */
typedef void (*myco_consume_cb)(const struct myco_stream_record *msg, void *data);

/* Joins the consumer group `name`, and creates the group if necessary. If `name` is NULL, the call
 * creates a private group, which is deleted when this consumer closes. Delivery is at least once:
 * each message goes to one member of each group, and is redelivered until a member acknowledges it.
 * Acknowledgements are stored with the same durability level as the stream's messages.
 *
 * `cb` receives the messages. Call myco_ack() in the callback, or later from any thread. If `cb` is
 * NULL, pull messages with myco_fetch() instead. The call returns when the group exists in all
 * partitions, so the group sees every later message. This function blocks. If you call it on the
 * event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_consume(struct myco_stream *stream, const char *name,
    const struct myco_consume_options *options, myco_consume_cb cb, void *data,
    struct myco_consumer **consumer, struct myco_err *err);

/* Asynchronous form of myco_consume(). It sets `*consumer` immediately, and calls `ready` with
 * `ready_data` when the group exists. The caller must close the consumer even if `ready` reports an
 * error. If `ready` has not run, myco_consumer_close() or a close without `done` withdraws it, and
 * any other close makes it fail. May be called from any thread. */
MYCO_API int myco_consume_async(struct myco_stream *stream, const char *name,
    const struct myco_consume_options *options, myco_consume_cb cb, void *data,
    myco_result_cb ready, void *ready_data, struct myco_consumer **consumer, struct myco_err *err);

/* Asynchronous form of myco_fetch(). If the consumer is closed before the fetch completes, the
 * page's status is MYCO_ECLOSED. May be called from any thread. The callback runs once on the
 * event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_fetch_async(struct myco_consumer *consumer, unsigned count, unsigned wait_ms,
    myco_stream_page_cb cb, void *data);

/* Pulls up to `count` messages from all partitions, but never more than 1,024. Use it for a
 * consumer that has no callback. If no message is available, the call waits up to `wait_ms` for
 * one. If no message arrives in that time, the call returns an empty page. Acknowledge the messages
 * within the group's `ack_ms`. The caller must release `*page` with myco_stream_page_release().
 *
 * Fails with MYCO_EBUSY if another fetch of this consumer is in progress. This function blocks. If
 * you call it on the event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_fetch(struct myco_consumer *consumer, unsigned count, unsigned wait_ms,
    struct myco_stream_page *page, struct myco_err *err);

/* Frees a page that myco_fetch() or myco_stream_read() returned. Do not call it for a page that was
 * passed to a callback. */
MYCO_API void myco_stream_page_release(struct myco_stream_page *page);

/* Acknowledges a message. The call does not wait for the commit: acknowledgements are sent in
 * batches, and are retried until they are committed. May be called from any thread. */
MYCO_API int myco_ack(struct myco_consumer *consumer, const struct myco_position *position);

/* An `after_ms` for myco_nack(): redeliver after the consumer group's usual retry delay. */
#define MYCO_NACK_BACKOFF UINT32_MAX

/* Reports that processing failed. The message is redelivered to any member after `after_ms` ms.
 * `reason` is human-readable text of at most 127 bytes. May be called from any thread. */
MYCO_API int myco_nack(struct myco_consumer *consumer, const struct myco_position *position,
    unsigned after_ms, const char *reason);

/* Reports that processing needs more time, and restarts the message's `ack_ms` timeout. May be
 * called from any thread. */
MYCO_API int myco_extend_ack(struct myco_consumer *consumer, const struct myco_position *position);

/* Gives a message back to the group before you have started to process it. Other members can
 * receive it immediately, and the delivery does not count as an attempt. If the consumer receives
 * messages through a callback, this call also stops the consumer from requesting more messages. The
 * consumer starts to request messages again once it has acknowledged another message, or when the
 * acknowledgement timeout (`ack_ms`) has passed. May be called from any thread. */
MYCO_API int myco_requeue(struct myco_consumer *consumer, const struct myco_position *position);

/* Leaves the group and frees the consumer. The consumer's unacknowledged messages are immediately
 * redelivered to other members. After this call, none of the handle's callbacks will start. If you
 * pass a `done` callback, it runs on the calling thread before this function returns. A NULL handle
 * is ignored. May be called from any thread. */
MYCO_API void myco_consumer_close(
    struct myco_consumer *consumer, void (*done)(void *data), void *data);

#ifdef __cplusplus
}
#endif

#endif
