/* A push consumer sends each message to all plain subscribers of its subject, and to one of the
 * queue subscribers. With flow control, it stops after each window until a client responds. */
#include <stdio.h>
#include <string.h>

#include "nats/consumer.h"

enum { WINDOW_COUNT = 8192, WINDOW_SIZE = 2 * 1024 * 1024 };

static struct nats_client *client_of(struct myco_list *link)
{
    return (struct nats_client *)MYCO_CONTAINER(link, struct door_client, link);
}

bool nats_push_has_subscriber(struct nats_server *server, const char *subject)
{
    MYCO_LIST_EACH (link, &server->door->clients)
        MYCO_MAP_EACH (const struct nats_subscription, found, &client_of(link)->subscriptions)
            if (strcmp(found->subject, subject) == 0) return true;
    return false;
}

void nats_push_connect(struct nats_consumer *consumer, const char *subject)
{
    struct nats_pull endless = {.heartbeat_ms = consumer->config.heartbeat_ms};
    nats_receivers_prune(consumer); /* This reports lost permissions. */
    MYCO_LIST_EACH (link, &consumer->receivers)
        nats_receiver_end(consumer, nats_receiver_of(link), NULL);
    MYCO_LIST_EACH (link, &consumer->server->door->clients)
        MYCO_MAP_EACH (const struct nats_subscription, found, &client_of(link)->subscriptions)
            if (strcmp(found->subject, subject) == 0 && nats_consumer_may(consumer, found->client))
                nats_receiver_add(consumer, found, myco_str(subject), &endless);
    nats_push_open_window(consumer);
}

void nats_push_open_window(struct nats_consumer *consumer)
{
    memset(&consumer->window, 0, sizeof consumer->window);
    nats_consumer_wake(consumer);
}

static void control_flow(struct nats_consumer *consumer, size_t size)
{
    char reply[sizeof consumer->address + 32];
    consumer->window.size += size;
    if (++consumer->window.count < WINDOW_COUNT && consumer->window.size < WINDOW_SIZE) return;
    consumer->window.is_full = true;
    snprintf(reply, sizeof reply, NATS_FLOW_SUBJECT, consumer->address,
        (unsigned long long)consumer->sequence + 1);
    MYCO_LIST_EACH (link, &consumer->receivers) {
        const struct nats_receiver *receiver = nats_receiver_of(link);
        nats_send_status(nats_receiver_subscription(consumer, receiver),
            myco_str(receiver->subject), reply, "100 FlowControl Request");
    }
}

bool nats_push_deliver(struct nats_consumer *consumer, const struct myco_msg *msg)
{
    struct nats_receiver *chosen = NULL;
    bool has_queue = false;
    MYCO_LIST_EACH (link, &consumer->receivers) {
        struct nats_receiver *receiver = nats_receiver_of(link);
        if (receiver->is_queued) {
            has_queue = true;
            if (!chosen && nats_receiver_has_room(consumer, receiver)) chosen = receiver;
        } else if (!nats_receiver_has_room(consumer, receiver)) {
            return false;
        }
    }
    if (has_queue && !chosen) return false;
    MYCO_LIST_EACH (link, &consumer->receivers) {
        struct nats_receiver *receiver = nats_receiver_of(link);
        if (!receiver->is_queued || receiver == chosen) nats_receiver_send(consumer, receiver, msg);
    }
    if (chosen) nats_receiver_yield(consumer, chosen);
    if (consumer->config.flow_control) control_flow(consumer, nats_delivery_size(msg));
    return true;
}
