/* Forwards copies of a push consumer's messages to the subscribers that the sending node does not
 * serve directly. Each one listens on an internal subject in its own queue group, so one member of
 * every group in the cluster gets a copy. Flow control responses are forwarded back. */
#include <inttypes.h>
#include <stdio.h>

#include "base/err.h"
#include "nats/consumer.h"

enum { SUBJECT_SIZE = 64 };

static const char *format_internal_subject(
    const struct nats_consumer *consumer, const char *kind, char *subject)
{
    snprintf(subject, SUBJECT_SIZE, NATS_INTERNAL_PREFIX "%s.%" PRIx64, kind, consumer->push.id);
    return subject;
}

static struct myco_sub *subscribe_internal(const struct nats_consumer *consumer, const char *kind,
    const char *queue, myco_msg_cb callback, void *data)
{
    const struct nats_options *options = &consumer->server->options;
    struct myco_subscribe_options subscribe_options = MYCO_SUBSCRIBE_OPTIONS_INIT;
    struct myco_sub *sub;
    struct myco_err err;
    char subject[SUBJECT_SIZE];
    if (*queue) subscribe_options.queue = queue;
    if (!options->calls->subscribe(options->node, format_internal_subject(consumer, kind, subject),
            &subscribe_options, callback, data, &sub, &err))
        return sub;
    consumer->events.failed(err.message, consumer->events.data);
    return NULL;
}

static void on_forwarded_message(const struct myco_msg *copy, void *data)
{
    struct nats_receiver *receiver = data;
    struct myco_reader reader = myco_reader(copy->data.data, copy->data.size);
    bool is_local = myco_read_u64(&reader) == receiver->consumer->server->instance_id;
    struct myco_msg msg = {.subject = myco_read_slice(&reader)};
    msg.reply = myco_read_slice(&reader);
    msg.headers = myco_read_slice(&reader);
    msg.data = myco_read_slice(&reader);
    if (reader.failed || (is_local && receiver->is_direct)) return;
    nats_receiver_send(receiver->consumer, receiver, &msg);
}

void nats_subscribe_to_message_copies(struct nats_receiver *receiver, const char *queue)
{
    receiver->forwarded_subscription =
        subscribe_internal(receiver->consumer, "copy", queue, on_forwarded_message, receiver);
}

int nats_publish_message_copy(const struct nats_consumer *consumer, const struct myco_msg *msg)
{
    const struct nats_options *options = &consumer->server->options;
    struct myco_buf body = {0};
    char subject[SUBJECT_SIZE];
    myco_buf_u64(&body, consumer->server->instance_id);
    myco_buf_slice(&body, msg->subject);
    myco_buf_slice(&body, msg->reply);
    myco_buf_slice(&body, msg->headers);
    myco_buf_slice(&body, msg->data);
    struct myco_msg copy = {.subject = myco_str(format_internal_subject(consumer, "copy", subject)),
        .data = myco_buf_unchecked_slice(&body)};
    int rc =
        body.failed ? MYCO_ENOMEM : options->calls->try_publish(options->node, &copy, NULL, NULL);
    myco_buf_free(&body);
    return rc;
}

static void on_flow_response(const struct myco_msg *msg, void *consumer)
{
    (void)msg;
    nats_push_open_flow_window(consumer);
}

void nats_subscribe_to_forwarded_flow_control(struct nats_consumer *consumer)
{
    consumer->server->options.calls->unsubscribe(consumer->push.flow_subscription, NULL, NULL);
    consumer->push.flow_subscription =
        subscribe_internal(consumer, "flow", "", on_flow_response, consumer);
}

/* Forwards a flow control response to the sending node. If it is lost, a heartbeat requests it. */
void nats_forward_flow_control_response(const struct nats_consumer *consumer)
{
    const struct nats_options *options = &consumer->server->options;
    char subject[SUBJECT_SIZE];
    if (options->calls->publish_async(options->node,
            format_internal_subject(consumer, "flow", subject), myco_str(""), NULL, NULL, NULL))
        consumer->server->stats.dropped++;
}
