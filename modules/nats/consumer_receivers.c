/* Common code of receivers: pull requests and push subscriptions. A receiver refers to its
 * subscription by ID, because any delivery can end that subscription or close its client. */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "nats/consumer.h"
#include "stream/subjects.h"

enum { CLIENT_BACKLOG_MAX = 1024 * 1024 }; /* Unread bytes at which delivery pauses. */
enum { LISTING_DELAY_MS = 50 }; /* Other nodes never hear of a pull request that ends sooner. */

void nats_send_status(struct nats_subscription *subscription, struct myco_slice subject,
    const char *reply, const char *format, ...)
{
    char status[512], headers[sizeof status + 16];
    struct myco_msg msg = {.subject = subject, .reply = myco_str(reply)};
    va_list arguments;
    if (!subscription) return;
    va_start(arguments, format);
    vsnprintf(status, sizeof status, format, arguments);
    va_end(arguments);
    snprintf(headers, sizeof headers, "NATS/1.0 %s\r\n\r\n", status);
    nats_reply(subscription->client, &msg, myco_str(headers));
}

static uint64_t deadline_after(const struct nats_consumer *consumer, uint64_t interval_ms)
{
    return interval_ms ? nats_consumer_now_ms(consumer) + interval_ms : NATS_NO_DEADLINE;
}

struct nats_receiver *nats_receiver_add(struct nats_consumer *consumer,
    const struct nats_subscription *subscription, struct myco_slice subject,
    const struct nats_pull_request *pull)
{
    struct nats_receiver *receiver = myco_alloc(sizeof *receiver + subject.size + 1);
    receiver->client_id = subscription->client->conn.id;
    receiver->pull_request = *pull;
    receiver->expiry_ms = deadline_after(consumer, pull->expires_ms);
    receiver->heartbeat_due_ms = deadline_after(consumer, pull->heartbeat_ms);
    receiver->consumer = consumer;
    memcpy(receiver->sid, subscription->sid, sizeof receiver->sid);
    memcpy(receiver->subject, subject.data, subject.size);
    myco_list_init(&receiver->link);
    myco_list_init(&receiver->client_link);
    receiver->listing_due_ms =
        deadline_after(consumer, consumer->config.is_push ? 0 : LISTING_DELAY_MS);
    if (!consumer->config.is_push)
        myco_list_append(&subscription->client->pull_requests, &receiver->client_link);
    nats_receiver_move_to_back(consumer, receiver);
    consumer->receiver_count++;
    nats_consumer_wake(consumer);
    return receiver;
}

struct nats_subscription *nats_receiver_subscription(
    const struct nats_consumer *consumer, const struct nats_receiver *receiver)
{
    struct nats_client *client = nats_find_client(consumer->server, receiver->client_id);
    struct nats_subscription *subscription =
        client ? nats_subscription(client, myco_str(receiver->sid)) : NULL;
    /* Check the subject too, as the client may have reused the subscription ID. */
    if (subscription && strcmp(subscription->subject, receiver->subject) == 0) return subscription;
    if (consumer->config.is_push) return NULL;
    struct myco_slice inbox = myco_str(receiver->subject);
    if (subscription && myco_subject_matches(myco_str(subscription->subject), inbox))
        return subscription;
    return nats_match_subscription(client, inbox);
}

void nats_send_final_status(struct nats_subscription *subscription, const char *reply,
    const struct nats_pull_request *pull, const char *status)
{
    if (strncmp(status, "403", 3) != 0 && strncmp(status, "404", 3) != 0)
        nats_send_status(subscription, myco_str(reply), NULL,
            "%s\r\nNats-Pending-Messages: %" PRIu64 "\r\nNats-Pending-Bytes: %" PRIu64, status,
            pull->batch, pull->max_bytes);
    else
        nats_send_status(subscription, myco_str(reply), NULL, "%s", status);
}

void nats_receiver_end(
    struct nats_consumer *consumer, struct nats_receiver *receiver, const char *status)
{
    nats_pull_directory_remove(receiver);
    myco_list_remove(&receiver->client_link);
    /* Only pull requests get the status. A push client would treat it as an empty message. */
    if (status && !consumer->config.is_push)
        nats_send_final_status(nats_receiver_subscription(consumer, receiver), receiver->subject,
            &receiver->pull_request, status);
    myco_list_remove(&receiver->link);
    consumer->receiver_count--;
    consumer->server->options.calls->unsubscribe(receiver->forwarded_subscription, NULL, NULL);
    myco_free(receiver);
}

bool nats_receiver_has_capacity(
    const struct nats_consumer *consumer, const struct nats_receiver *receiver)
{
    const struct nats_subscription *subscription = nats_receiver_subscription(consumer, receiver);
    return subscription && listener_buffered_size(&subscription->client->conn) < CLIENT_BACKLOG_MAX;
}

/* Delivers to all subscriptions that match a pull request's reply subject. If only one matches,
 * later deliveries go straight to it, until the client adds another subscription. */
static void deliver_to_receiver(struct nats_receiver *receiver,
    struct nats_subscription *subscription, const struct myco_msg *msg)
{
    struct nats_client *client = subscription->client;
    uint64_t subscribe_count = client->total_subscribe_count;
    if (receiver->consumer->config.is_push ||
        receiver->subscribe_count_at_single_match == subscribe_count)
        nats_deliver(subscription, msg, msg->headers);
    else if (nats_reply_on_subject(client, myco_str(receiver->subject), msg, msg->headers) == 1)
        receiver->subscribe_count_at_single_match = subscribe_count;
}

void nats_receiver_send(const struct nats_consumer *consumer, struct nats_receiver *receiver,
    const struct myco_msg *msg)
{
    struct nats_subscription *subscription = nats_receiver_subscription(consumer, receiver);
    if (subscription) deliver_to_receiver(receiver, subscription, msg);
    receiver->has_received = true;
    receiver->heartbeat_due_ms = deadline_after(consumer, receiver->pull_request.heartbeat_ms);
}

void nats_receiver_move_to_back(struct nats_consumer *consumer, struct nats_receiver *receiver)
{
    myco_list_remove(&receiver->link);
    struct myco_list *next = &consumer->receivers;
    while (next->prev != &consumer->receivers &&
           nats_receiver_of(next->prev)->pull_request.priority > receiver->pull_request.priority)
        next = next->prev;
    myco_list_append(next, &receiver->link);
}

void nats_receivers_prune(struct nats_consumer *consumer)
{
    MYCO_LIST_EACH (link, &consumer->receivers) {
        struct nats_receiver *receiver = nats_receiver_of(link);
        struct nats_subscription *subscription = nats_receiver_subscription(consumer, receiver);
        if (subscription && nats_consumer_allows_client(consumer, subscription->client)) continue;
        if (subscription && consumer->config.is_push)
            nats_deny_subscription(subscription->client, myco_str(subscription->subject));
        nats_receiver_end(consumer, receiver, "403 Permissions Violation");
    }
}

static void deliver_status(struct nats_receiver *receiver, const char *status)
{
    struct nats_subscription *subscription =
        nats_receiver_subscription(receiver->consumer, receiver);
    struct myco_buf headers = {0};
    myco_buf_printf(&headers, "NATS/1.0 %s\r\n\r\n", status);
    struct myco_msg msg = {
        .subject = myco_str(receiver->subject), .headers = myco_buf_unchecked_slice(&headers)};
    if (subscription && !headers.failed) deliver_to_receiver(receiver, subscription, &msg);
    myco_buf_free(&headers);
}

static void send_heartbeat(struct nats_consumer *consumer, struct nats_receiver *receiver)
{
    char stalled_header[sizeof consumer->address + 64] = "", status[sizeof stalled_header + 128];
    if (consumer->window.is_full)
        snprintf(stalled_header, sizeof stalled_header,
            "\r\nNats-Consumer-Stalled: " NATS_FLOW_CONTROL_SUBJECT_FORMAT, consumer->address,
            (unsigned long long)consumer->sequence);
    snprintf(status, sizeof status,
        "100 Idle Heartbeat\r\nNats-Last-Consumer: %" PRIu64 "\r\nNats-Last-Stream: %" PRIu64 "%s",
        consumer->sequence, consumer->offset, stalled_header);
    if (consumer->config.is_push && !consumer->push.has_group)
        nats_push_send_status(consumer, NULL, status);
    else if (!consumer->config.is_push || receiver->is_direct)
        deliver_status(receiver, status);
    receiver->heartbeat_due_ms = deadline_after(consumer, receiver->pull_request.heartbeat_ms);
}

uint64_t nats_receivers_tick(struct nats_consumer *consumer)
{
    uint64_t now_ms = nats_consumer_now_ms(consumer), next_ms = NATS_NO_DEADLINE;
    MYCO_LIST_EACH (link, &consumer->receivers) {
        struct nats_receiver *receiver = nats_receiver_of(link);
        if (receiver->expiry_ms <= now_ms) {
            nats_receiver_end(consumer, receiver, "408 Request Timeout");
            continue;
        }
        if (receiver->heartbeat_due_ms <= now_ms) send_heartbeat(consumer, receiver);
        if (receiver->listing_due_ms <= now_ms) nats_pull_directory_add(receiver);
        if (receiver->listing_due_ms < next_ms) next_ms = receiver->listing_due_ms;
        if (receiver->heartbeat_due_ms < next_ms) next_ms = receiver->heartbeat_due_ms;
        if (receiver->expiry_ms < next_ms) next_ms = receiver->expiry_ms;
    }
    return next_ms;
}
