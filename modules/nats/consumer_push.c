/* A push consumer sends each message to one local member of its deliver_group or, without a group,
 * to all local subscribers outside queue groups. Other subscribers get it via consumer_copies.c.
 * With flow control, delivery pauses after each window of messages until a client responds. */
#include <stdio.h>
#include <string.h>

#include "nats/consumer.h"

enum { WINDOW_MESSAGES = 8192, WINDOW_BYTES = 2 * 1024 * 1024 };

bool nats_push_has_subscriber(struct nats_server *server, const char *subject)
{
    MYCO_LIST_EACH (link, &server->listener->clients)
        MYCO_MAP_EACH (
            const struct nats_subscription, found, &nats_client_of_link(link)->subscriptions)
            if (strcmp(found->subject, subject) == 0) return true;
    return false;
}

static void connect_subscription(
    struct nats_consumer *consumer, const struct nats_subscription *subscription, const char *group)
{
    struct nats_pull_request unlimited_pull = {.heartbeat_ms = consumer->config.heartbeat_ms};
    struct nats_receiver *receiver =
        nats_receiver_add(consumer, subscription, myco_str(subscription->subject), &unlimited_pull);
    receiver->is_direct = strcmp(subscription->queue_group, group) == 0;
    if (!*group || !receiver->is_direct)
        nats_subscribe_to_message_copies(receiver, subscription->queue_group);
}

void nats_push_consumer_bind_subscribers(
    struct nats_consumer *consumer, const char *subject, const char *group, uint64_t id)
{
    struct myco_map kept_receivers = {0}; /* Reusing receivers keeps their messages in flight. */
    bool is_changed = id != consumer->push.id;
    consumer->push.id = id;
    consumer->push.has_group = *group != 0;
    if (is_changed && consumer->config.flow_control)
        nats_subscribe_to_forwarded_flow_control(consumer);
    nats_receivers_prune(consumer); /* Drops and notifies clients that lost their permission. */
    MYCO_LIST_EACH (link, &consumer->receivers) {
        struct nats_receiver *receiver = nats_receiver_of(link);
        struct nats_subscription *subscription = nats_receiver_subscription(consumer, receiver);
        if (is_changed || !subscription ||
            receiver->is_direct != (strcmp(subscription->queue_group, group) == 0))
            nats_receiver_end(consumer, receiver, NULL);
        else
            myco_map_put(&kept_receivers, (uintptr_t)subscription, receiver);
    }
    MYCO_LIST_EACH (link, &consumer->server->listener->clients)
        MYCO_MAP_EACH (
            const struct nats_subscription, found, &nats_client_of_link(link)->subscriptions)
            if (strcmp(found->subject, subject) == 0 &&
                !myco_map_get(&kept_receivers, (uintptr_t)found) &&
                nats_consumer_allows_client(consumer, found->client))
                connect_subscription(consumer, found, group);
    myco_map_free(&kept_receivers);
    nats_push_open_flow_window(consumer);
}

bool nats_push_has_local_subscriber(const struct nats_consumer *consumer)
{
    MYCO_LIST_EACH (link, &consumer->receivers)
        if (!consumer->push.has_group || nats_receiver_of(link)->is_direct)
            return consumer->config.is_push;
    return false;
}

bool nats_push_is_sent_by_this_node(const struct nats_consumer *consumer)
{
    return (consumer->push.has_group || consumer->push.is_elected_sender) &&
           nats_push_has_local_subscriber(consumer);
}

static bool needs_copies_on_bus(const struct nats_consumer *consumer)
{
    MYCO_LIST_EACH (link, &consumer->receivers)
        if (!nats_receiver_of(link)->is_direct) return true;
    return consumer->push.is_shared;
}

static void send_to_direct_receivers(struct nats_consumer *consumer, const struct myco_msg *msg)
{
    MYCO_LIST_EACH (link, &consumer->receivers)
        if (nats_receiver_of(link)->is_direct)
            nats_receiver_send(consumer, nats_receiver_of(link), msg);
}

void nats_push_send_status(struct nats_consumer *consumer, const char *reply, const char *status)
{
    char headers[sizeof consumer->address + 256];
    if (!nats_push_is_sent_by_this_node(consumer)) return;
    snprintf(headers, sizeof headers, "NATS/1.0 %s\r\n\r\n", status);
    struct myco_msg msg = {.subject = myco_str(nats_receiver_of(consumer->receivers.next)->subject),
        .reply = myco_str(reply),
        .headers = myco_str(headers)};
    send_to_direct_receivers(consumer, &msg);
    if (!consumer->push.has_group && needs_copies_on_bus(consumer) &&
        nats_publish_message_copy(consumer, &msg))
        consumer->server->stats.dropped++;
}

void nats_push_open_flow_window(struct nats_consumer *consumer)
{
    memset(&consumer->window, 0, sizeof consumer->window);
    nats_consumer_wake(consumer);
}

static void apply_flow_control(struct nats_consumer *consumer, size_t size)
{
    char reply[sizeof consumer->address + 32];
    consumer->window.size += size;
    if (++consumer->window.count < WINDOW_MESSAGES && consumer->window.size < WINDOW_BYTES) return;
    consumer->window.is_full = true;
    snprintf(reply, sizeof reply, NATS_FLOW_CONTROL_SUBJECT_FORMAT, consumer->address,
        (unsigned long long)consumer->sequence + 1);
    nats_push_send_status(consumer, reply, "100 FlowControl Request");
}

/* Delivers to one member of the deliver_group, without waiting for non-member subscribers. */
static bool deliver_to_group(struct nats_consumer *consumer, const struct myco_msg *msg)
{
    MYCO_LIST_EACH (link, &consumer->receivers) {
        struct nats_receiver *receiver = nats_receiver_of(link);
        if (!receiver->is_direct || !nats_receiver_has_capacity(consumer, receiver)) continue;
        nats_receiver_send(consumer, receiver, msg);
        nats_receiver_move_to_back(consumer, receiver);
        if (nats_publish_message_copy(consumer, msg)) consumer->server->stats.dropped++;
        return true;
    }
    return false;
}

static bool deliver_to_all(struct nats_consumer *consumer, const struct myco_msg *msg)
{
    MYCO_LIST_EACH (link, &consumer->receivers)
        if (!nats_receiver_has_capacity(consumer, nats_receiver_of(link))) return false;
    int rc = needs_copies_on_bus(consumer) ? nats_publish_message_copy(consumer, msg) : 0;
    if (rc == MYCO_EBUSY) return false;
    send_to_direct_receivers(consumer, msg);
    if (rc)
        consumer->events.failed(
            consumer->server->options.calls->strerror(rc), consumer->events.data);
    return true;
}

bool nats_push_deliver(struct nats_consumer *consumer, const struct myco_msg *msg)
{
    if (!(consumer->push.has_group ? deliver_to_group : deliver_to_all)(consumer, msg))
        return false;
    if (consumer->config.flow_control) apply_flow_control(consumer, nats_delivery_size(msg));
    return true;
}
