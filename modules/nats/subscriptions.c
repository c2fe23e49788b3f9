/* Manages the subscriptions of clients, and writes messages to them. A client that does not read
 * its messages is disconnected before they exhaust the memory. */
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "nats/nats.h"
#include "stream/subjects.h"

static void free_subscription(struct nats_subscription *subscription)
{
    struct nats_client *client = subscription->client;
    nats_pull_directory_on_unsubscribe(subscription);
    myco_map_del(&client->subscriptions, nats_hash_slice(myco_str(subscription->sid)));
    if (client->subject_index)
        myco_trie_remove(client->subject_index, myco_str(subscription->subject), subscription);
    client->server->options.calls->unsubscribe(subscription->sub, NULL, NULL);
    myco_free(subscription);
}

static uint8_t *put_bytes(uint8_t *cursor, const void *bytes, size_t size)
{
    if (size) memcpy(cursor, bytes, size);
    return cursor + size;
}

static uint8_t *put_number(uint8_t *cursor, uint64_t number, uint8_t last)
{
    uint8_t digits[20], *first_digit = digits + sizeof digits;
    do *--first_digit = (uint8_t)('0' + number % 10);
    while (number /= 10);
    cursor = put_bytes(cursor, first_digit, (size_t)(digits + sizeof digits - first_digit));
    *cursor++ = last;
    return cursor;
}

void nats_write_number_and_char(struct myco_buf *out, uint64_t number, uint8_t last)
{
    uint8_t text[sizeof "18446744073709551615"];
    myco_buf_bytes(out, text, (size_t)(put_number(text, number, last) - text));
}

static bool is_own_message(const struct nats_client *client, const struct myco_msg *msg)
{
    struct myco_slice sender_id;
    char own_id[48];
    if (!client->wants_no_echo || !myco_msg_header(msg, NATS_FROM_HEADER, &sender_id)) return false;
    int own_id_size = snprintf(own_id, sizeof own_id, "%llx.%llu",
        (unsigned long long)client->server->instance_id, (unsigned long long)client->conn.id);
    return sender_id.size == (size_t)own_id_size &&
           memcmp(sender_id.data, own_id, sender_id.size) == 0;
}

/* Writes "MSG subject sid [reply] size" or HMSG (which adds header_size), and then the message. */
static void put_message(
    struct nats_subscription *subscription, const struct myco_msg *msg, struct myco_slice headers)
{
    struct myco_buf *out = &subscription->client->conn.out;
    size_t sid_size = strlen(subscription->sid), size = headers.size + msg->data.size;
    if (!myco_buf_reserve(out, size + msg->subject.size + msg->reply.size + sid_size + 64)) return;
    uint8_t *cursor = out->data + out->size;
    cursor = headers.size ? put_bytes(cursor, "HMSG ", 5) : put_bytes(cursor, "MSG ", 4);
    cursor = put_bytes(cursor, msg->subject.data, msg->subject.size);
    *cursor++ = ' ';
    cursor = put_bytes(cursor, subscription->sid, sid_size);
    *cursor++ = ' ';
    if (msg->reply.size) {
        cursor = put_bytes(cursor, msg->reply.data, msg->reply.size);
        *cursor++ = ' ';
    }
    if (headers.size) cursor = put_number(cursor, headers.size, ' ');
    cursor = put_number(cursor, size, '\r');
    *cursor++ = '\n';
    cursor = put_bytes(cursor, headers.data, headers.size);
    cursor = put_bytes(cursor, msg->data.data, msg->data.size);
    cursor = put_bytes(cursor, "\r\n", 2);
    out->size = (size_t)(cursor - out->data);
}

void nats_deliver(
    struct nats_subscription *subscription, const struct myco_msg *msg, struct myco_slice headers)
{
    struct nats_client *client = subscription->client;
    struct nats_server *server = client->server;
    if (!client->wants_headers) headers.size = 0;
    put_message(subscription, msg, headers);
    server->stats.messages_out++;
    server->stats.out_bytes += headers.size + msg->data.size;
    subscription->delivered_count++;
    if (subscription->max_messages && subscription->delivered_count >= subscription->max_messages)
        free_subscription(subscription);
    if (listener_buffered_size(&client->conn) > server->options.unread_bytes_max) {
        server->stats.slow_clients++;
        listener_disconnect(&client->conn);
    } else {
        listener_client_schedule_write(&client->conn);
        nats_stall_publisher(client);
    }
}

static void on_message(const struct myco_msg *msg, void *data)
{
    struct nats_subscription *subscription = data;
    struct myco_buf *headers = &subscription->client->server->wire_headers;
    size_t prefix_size = strlen(NATS_INTERNAL_PREFIX);
    if (msg->subject.size > prefix_size &&
        memcmp(msg->subject.data, NATS_INTERNAL_PREFIX, prefix_size) == 0)
        return;
    if (!msg->headers.size) {
        nats_deliver(subscription, msg, msg->headers);
    } else if (!is_own_message(subscription->client, msg)) {
        myco_buf_clear(headers);
        nats_write_headers(headers, msg);
        if (!headers->failed) nats_deliver(subscription, msg, myco_buf_as_slice(headers));
    }
}

struct nats_subscription *nats_subscription(struct nats_client *client, struct myco_slice sid)
{
    return myco_map_get(&client->subscriptions, nats_hash_slice(sid));
}

void nats_deny_subscription(struct nats_client *client, struct myco_slice subject)
{
    nats_send_error(client, "Permissions Violation for Subscription to \"%.*s\"", (int)subject.size,
        (const char *)subject.data);
}

/* Rejects a subscription that is too long. It reports a permissions violation, because clients
 * close their connection after any other -ERR. */
static void reject_long_subscription(struct nats_client *client, struct myco_slice subject,
    struct myco_slice queue, const char *reason)
{
    nats_send_error(client, "Permissions Violation for Subscription to \"%.*s%s%.*s\": %s",
        (int)subject.size, (const char *)subject.data, queue.size ? "\" using queue \"" : "",
        (int)queue.size, queue.size ? (const char *)queue.data : "", reason);
}

bool nats_subscribe(struct nats_client *client, struct myco_slice subject, struct myco_slice queue,
    struct myco_slice sid)
{
    const struct nats_options *options = &client->server->options;
    struct myco_subscribe_options subscribe_options = MYCO_SUBSCRIBE_OPTIONS_INIT;
    struct myco_err err = {0};
    char group[MYCO_SUBJECT_SIZE_MAX + 1];
    if (sid.size >= NATS_SID_MAX) {
        nats_reject_client(client, "Parser Error");
        return false;
    }
    if (nats_subscription(client, sid)) return true;
    if (queue.size >= sizeof group) {
        reject_long_subscription(client, subject, queue, "queue name is longer than 255 bytes");
        return false;
    }
    if (client->subscriptions.count >= options->subscriptions_max) {
        nats_reject_client(client, "maximum subscriptions exceeded");
        return false;
    }
    if (!nats_can_access_subject(client, false, subject)) {
        nats_deny_subscription(client, subject);
        return false;
    }
    struct nats_subscription *subscription =
        myco_alloc(sizeof *subscription + subject.size + queue.size + 2);
    subscription->client = client;
    memcpy(subscription->sid, sid.data, sid.size);
    memcpy(subscription->subject, subject.data, subject.size);
    snprintf(
        group, sizeof group, "%.*s", (int)queue.size, queue.size ? (const char *)queue.data : "");
    subscription->queue_group =
        memcpy(subscription->subject + subject.size + 1, group, strlen(group) + 1);
    if (*group) subscribe_options.queue = group;
    if (options->calls->subscribe(options->node, subscription->subject, &subscribe_options,
            on_message, subscription, &subscription->sub, &err)) {
        if (myco_subject_is_long(subject))
            reject_long_subscription(client, subject, queue, err.message);
        else
            nats_send_error(client, "Invalid Subject: %s", err.message);
        myco_free(subscription);
        return false;
    }
    myco_map_put(&client->subscriptions, nats_hash_slice(sid), subscription);
    if (client->subject_index)
        myco_trie_add(client->subject_index, myco_str(subscription->subject), subscription);
    client->total_subscribe_count++;
    client->server->events.subscribed(subject, client->server->events.data);
    nats_pull_directory_on_subscribe(subscription);
    return true;
}

void nats_unsubscribe(struct nats_client *client, struct myco_slice sid, uint64_t max_messages)
{
    struct nats_subscription *subscription = nats_subscription(client, sid);
    if (subscription && max_messages > subscription->delivered_count)
        subscription->max_messages = max_messages;
    else if (subscription)
        free_subscription(subscription);
}

void nats_unsubscribe_all(struct nats_client *client)
{
    myco_trie_free(client->subject_index);
    client->subject_index = NULL;
    MYCO_MAP_EACH (struct nats_subscription, subscription, &client->subscriptions)
        free_subscription(subscription);
}

void nats_recheck_permissions(struct nats_client *client, bool is_unrestricted)
{
    client->is_unrestricted = is_unrestricted;
    myco_map_free(&client->permission_cache);
    MYCO_MAP_EACH (struct nats_subscription, subscription, &client->subscriptions) {
        struct myco_slice subject = myco_str(subscription->subject);
        if (nats_can_access_subject(client, false, subject)) continue;
        nats_deny_subscription(client, subject);
        free_subscription(subscription);
    }
}
