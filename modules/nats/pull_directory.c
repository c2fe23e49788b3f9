/* Lets a pull request outlive its connection. Clients do not repeat a request after a reconnection,
 * but they do subscribe to the same inbox again, on any node. So the nodes announce their waiting
 * requests, and each keeps a directory of them by user and subscription:
 *
 *   WAITING    The request has waited for a while. A new connection that subscribes gets a status,
 *              because the old one, or its node, may be dead, and the remaining counts are unknown.
 *   DETACHED   Its connection has closed. A new connection continues it, as a request of its own.
 *   ENDED      It has ended, or a new connection has taken it. If the old connection then answers
 *              a PING, the two only share an inbox, and the request continues on the old one.
 *
 * A node that starts asks the others for copies of their directories. */
#include <inttypes.h>
#include <stdio.h>

#include "base/json.h"
#include "base/mem.h"
#include "base/numbers.h"
#include "nats/consumer.h"

#define ANNOUNCEMENT_SUBJECT NATS_INTERNAL_PREFIX "pull"
#define COPY_SUBJECT         ANNOUNCEMENT_SUBJECT ".%" PRIx64 /* With the ID of the node that asked. */
#define RETRY_STATUS         "408 Request Timeout" /* Makes every client library pull again. */

enum {
    DIRECTORY_BYTES_MAX = 16 * 1024 * 1024, /* Beyond this, the oldest listings are forgotten. */
    COPY_CHUNK_BYTES = 64 * 1024,
    EXPIRED_KEEP_MS = 60000 /* How long after a request's expiry a client still gets the status. */
};
enum listing_state { ENDED, WAITING, DETACHED };
enum { COPY_WANTED = DETACHED + 1 }; /* In place of a state, after the ID of a node. */

struct listing {
    struct myco_list link;       /* In the directory's `listings`. */
    struct myco_list inbox_link; /* In a ring with the other listings of its inbox. */
    uint64_t id, inbox_key, connection, expiry_ms;
    size_t size;
    enum listing_state state;
    struct nats_pull_request pull;
    const char *reply, *address; /* The address is STREAM.CONSUMER. */
    char text[];                 /* Holds both, if the listing is in the directory. */
};

struct nats_pull_directory {
    struct myco_sub *announcements, *copies;
    struct myco_list listings; /* Oldest first. */
    struct myco_map listings_by_id, listings_by_inbox;
    struct myco_map subscriptions; /* The newest subscription of each inbox key. */
    struct myco_map own_requests;  /* This node's WAITING receivers, by listing ID. */
    size_t size;
    uint64_t listing_count;
};

static uint64_t inbox_key(const struct nats_subscription *subscription)
{
    return myco_hash_mix(nats_hash_slice(myco_str(subscription->client->user)),
        nats_hash_slice(myco_str(subscription->subject)));
}

/* Identifies a connection among those of all nodes. */
static uint64_t connection_of(const struct nats_client *client)
{
    return myco_hash_mix(client->server->instance_id, client->conn.id);
}

/* ── Announcing this node's requests ── */

static void send_and_free(struct nats_server *server, const char *subject, struct myco_buf *body)
{
    const struct nats_options *options = &server->options;
    if (body->failed || options->calls->publish_async(
                            options->node, subject, myco_buf_as_slice(body), NULL, NULL, NULL))
        server->stats.dropped++;
    myco_buf_free(body);
}

static void announce(struct nats_server *server, uint64_t id, uint8_t state)
{
    struct myco_buf body = {0};
    myco_buf_u64(&body, id);
    myco_buf_u8(&body, state);
    send_and_free(server, ANNOUNCEMENT_SUBJECT, &body);
}

static void write_listing(
    struct myco_buf *out, const struct listing *listing, enum listing_state state, uint64_t now_ms)
{
    const struct nats_pull_request *pull = &listing->pull;
    uint64_t remaining_ms = listing->expiry_ms > now_ms ? listing->expiry_ms - now_ms : 1;
    const uint64_t numbers[] = {listing->inbox_key, listing->connection,
        pull->expires_ms ? remaining_ms : 0, pull->batch, pull->max_bytes, pull->heartbeat_ms,
        pull->no_wait, pull->min_pending, pull->min_ack_pending, pull->priority};
    myco_buf_u64(out, listing->id);
    myco_buf_u8(out, (uint8_t)state);
    myco_buf_str(out, listing->reply);
    myco_buf_str(out, listing->address);
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++) myco_buf_u64(out, numbers[i]);
    myco_buf_str(out, pull->group);
    myco_buf_str(out, pull->pin_id);
}

static void write_request(struct myco_buf *out, struct nats_receiver *request, uint64_t key,
    const struct nats_client *client, enum listing_state state)
{
    struct nats_server *server = client->server;
    if (!request->listing_id)
        request->listing_id =
            myco_hash_mix(server->instance_id, ++server->pull_directory->listing_count);
    struct listing listing = {.id = request->listing_id,
        .inbox_key = key,
        .connection = connection_of(client),
        .expiry_ms = request->expiry_ms,
        .pull = request->pull_request,
        .reply = request->subject,
        .address = request->consumer->address};
    write_listing(out, &listing, state, nats_consumer_now_ms(request->consumer));
}

static void announce_request(
    struct nats_receiver *request, const struct nats_subscription *inbox, enum listing_state state)
{
    struct myco_buf body = {0};
    write_request(&body, request, inbox_key(inbox), inbox->client, state);
    send_and_free(inbox->client->server, ANNOUNCEMENT_SUBJECT, &body);
}

void nats_pull_directory_add(struct nats_receiver *request)
{
    struct nats_subscription *inbox = nats_receiver_subscription(request->consumer, request);
    request->listing_due_ms = NATS_NO_DEADLINE;
    if (!inbox) return;
    announce_request(request, inbox, WAITING);
    myco_map_put(
        &request->consumer->server->pull_directory->own_requests, request->listing_id, request);
}

void nats_pull_directory_remove(struct nats_receiver *request)
{
    struct nats_server *server = request->consumer->server;
    if (request->listing_id &&
        myco_map_del(&server->pull_directory->own_requests, request->listing_id))
        announce(server, request->listing_id, ENDED);
}

/* The receivers stay until their consumer prunes them, because it may be delivering to one now. */
void nats_pull_directory_on_disconnect(struct nats_client *client)
{
    for (struct myco_list *link; (link = myco_list_pop(&client->pull_requests));) {
        struct nats_receiver *request = MYCO_CONTAINER(link, struct nats_receiver, client_link);
        struct nats_subscription *inbox = nats_subscription(client, myco_str(request->sid));
        if (!inbox) inbox = nats_match_subscription(client, myco_str(request->subject));
        if (inbox) {
            announce_request(request, inbox, DETACHED);
            myco_map_del(&client->server->pull_directory->own_requests, request->listing_id);
        }
        nats_pull_directory_remove(request);
        request->listing_id = 0;
        nats_consumer_wake(request->consumer);
    }
}

/* ── The directory ── */

static void unlink_listing(struct nats_pull_directory *directory, struct listing *listing)
{
    if (myco_list_empty(&listing->inbox_link))
        myco_map_del(&directory->listings_by_inbox, listing->inbox_key);
    else if (myco_map_get(&directory->listings_by_inbox, listing->inbox_key) == listing)
        myco_map_put(&directory->listings_by_inbox, listing->inbox_key,
            MYCO_CONTAINER(listing->inbox_link.next, struct listing, inbox_link));
    myco_map_del(&directory->listings_by_id, listing->id);
    myco_list_remove(&listing->inbox_link);
    myco_list_remove(&listing->link);
    directory->size -= listing->size;
}

static void delete_listing(struct nats_pull_directory *directory, struct listing *listing)
{
    unlink_listing(directory, listing);
    myco_free(listing);
}

static bool is_stale(const struct listing *listing, uint64_t now_ms)
{
    return listing->expiry_ms < now_ms && now_ms - listing->expiry_ms > EXPIRED_KEEP_MS;
}

static void insert_listing(
    struct nats_pull_directory *directory, struct listing *listing, uint64_t now_ms)
{
    MYCO_LIST_EACH (link, &directory->listings) {
        struct listing *oldest = MYCO_CONTAINER(link, struct listing, link);
        if (directory->size < DIRECTORY_BYTES_MAX && !is_stale(oldest, now_ms)) break;
        delete_listing(directory, oldest);
    }
    struct listing *first = myco_map_get(&directory->listings_by_inbox, listing->inbox_key);
    myco_list_init(&listing->inbox_link);
    if (first)
        myco_list_append(&first->inbox_link, &listing->inbox_link);
    else
        myco_map_put(&directory->listings_by_inbox, listing->inbox_key, listing);
    myco_map_put(&directory->listings_by_id, listing->id, listing);
    myco_list_append(&directory->listings, &listing->link);
    directory->size += listing->size;
}

/* Returns NULL if the announcement is malformed. */
static struct listing *read_listing(struct myco_reader *in, uint64_t now_ms)
{
    uint64_t id = myco_read_u64(in);
    uint8_t state = myco_read_u8(in);
    struct myco_slice reply = myco_read_slice(in), address = myco_read_slice(in);
    if (!reply.size || !address.size || reply.size + address.size > 2 * NATS_LINE_MAX) return NULL;
    size_t size = sizeof(struct listing) + reply.size + address.size + 2;
    struct listing *listing = myco_alloc(size);
    struct nats_pull_request *pull = &listing->pull;
    uint64_t *const numbers[] = {&listing->inbox_key, &listing->connection, &pull->expires_ms,
        &pull->batch, &pull->max_bytes, &pull->heartbeat_ms, &pull->no_wait, &pull->min_pending,
        &pull->min_ack_pending, &pull->priority};
    listing->size = size;
    listing->id = id;
    listing->state = state == DETACHED ? DETACHED : WAITING;
    listing->reply = memcpy(listing->text, reply.data, reply.size);
    listing->address = memcpy(listing->text + reply.size + 1, address.data, address.size);
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++) *numbers[i] = myco_read_u64(in);
    myco_read_str(in, pull->group, sizeof pull->group);
    myco_read_str(in, pull->pin_id, sizeof pull->pin_id);
    listing->expiry_ms = pull->expires_ms ? now_ms + pull->expires_ms : NATS_NO_DEADLINE;
    if (!in->failed) return listing;
    myco_free(listing);
    return NULL;
}

/* ── Passing requests to a new connection ── */

/* Repeats what remains of the request on the client's behalf, and so with its permissions. */
static void resubmit(struct nats_client *client, const struct listing *listing, uint64_t now_ms)
{
    const struct nats_pull_request *pull = &listing->pull;
    uint64_t expires_ms = pull->expires_ms ? listing->expiry_ms - now_ms : 0;
    /* A request is invalid unless it has time for two heartbeats. */
    uint64_t heartbeat_ms =
        expires_ms && pull->heartbeat_ms > expires_ms / 2 ? expires_ms / 2 : pull->heartbeat_ms;
    struct myco_buf subject = {0}, json = {0};
    myco_buf_printf(&subject, NATS_PULL_PREFIX "%s", listing->address);
    myco_buf_printf(&json,
        "{\"batch\":%" PRIu64 ",\"max_bytes\":%" PRIu64 ",\"expires\":%" PRIu64
        ",\"idle_heartbeat\":%" PRIu64 ",\"no_wait\":%s,\"min_pending\":%" PRIu64
        ",\"min_ack_pending\":%" PRIu64 ",\"priority\":%" PRIu64 ",\"group\":",
        pull->batch, pull->max_bytes, min_u64(expires_ms * 1000000, INT64_MAX),
        min_u64(heartbeat_ms * 1000000, INT64_MAX), pull->no_wait ? "true" : "false",
        pull->min_pending, pull->min_ack_pending, pull->priority);
    myco_buf_json(&json, pull->group, strlen(pull->group));
    myco_buf_printf(&json, ",\"id\":");
    myco_buf_json(&json, pull->pin_id, strlen(pull->pin_id));
    myco_buf_u8(&json, '}');
    struct myco_msg msg = {.subject = myco_buf_unchecked_slice(&subject),
        .reply = myco_str(listing->reply),
        .data = myco_buf_unchecked_slice(&json)};
    if (subject.failed || json.failed)
        client->server->stats.dropped++;
    else
        nats_route_jetstream_request(client, &msg);
    myco_buf_free(&subject);
    myco_buf_free(&json);
}

/* Continues or ends the request on the client's connection, and deletes the listing. */
static void pass_to_client(struct nats_client *client, struct listing *listing)
{
    struct nats_server *server = client->server;
    uint64_t now_ms = uv_now(server->listener->loop);
    unlink_listing(server->pull_directory, listing);
    announce(server, listing->id, ENDED);
    if (listing->state == DETACHED && listing->expiry_ms > now_ms)
        resubmit(client, listing, now_ms);
    else if (!is_stale(listing, now_ms))
        nats_send_final_status(nats_match_subscription(client, myco_str(listing->reply)),
            listing->reply, &listing->pull, RETRY_STATUS);
    myco_free(listing);
}

static void pass_to_subscription(struct nats_subscription *subscription)
{
    struct nats_client *client = subscription->client;
    struct nats_pull_directory *directory = client->server->pull_directory;
    uint64_t key = inbox_key(subscription);
    bool is_shared_inbox = *subscription->queue_group;
    for (struct listing *listing; (listing = myco_map_get(&directory->listings_by_inbox, key));) {
        bool is_in_use = listing->state == WAITING &&
                         (is_shared_inbox || listing->connection == connection_of(client));
        if (is_in_use || client->conn.is_closed) return;
        pass_to_client(client, listing);
    }
}

void nats_pull_directory_on_subscribe(struct nats_subscription *subscription)
{
    myco_map_put(&subscription->client->server->pull_directory->subscriptions,
        inbox_key(subscription), subscription);
    pass_to_subscription(subscription);
}

void nats_pull_directory_on_unsubscribe(const struct nats_subscription *subscription)
{
    struct myco_map *subscriptions = &subscription->client->server->pull_directory->subscriptions;
    uint64_t key = inbox_key(subscription);
    if (myco_map_get(subscriptions, key) == subscription) myco_map_del(subscriptions, key);
}

/* Stops serving a request that another connection has taken, until its own connection answers a
 * PING. Meanwhile, it is listed only on this node, under the key of that connection. */
static void suspend(struct nats_server *server, struct nats_receiver *request, uint64_t now_ms)
{
    struct nats_client *client = nats_find_client(server, request->client_id);
    struct myco_buf body = {0};
    request->listing_id = 0; /* More announcements of the old ID may follow. */
    if (client) write_request(&body, request, connection_of(client), client, DETACHED);
    struct myco_reader in = myco_reader(body.data, body.size);
    struct listing *listing = client ? read_listing(&in, now_ms) : NULL;
    myco_buf_free(&body);
    nats_receiver_end(request->consumer, request, listing ? NULL : RETRY_STATUS);
    if (!listing) return;
    insert_listing(server->pull_directory, listing, now_ms);
    myco_buf_printf(&client->conn.out, "PING\r\n");
    listener_client_schedule_write(&client->conn);
}

void nats_pull_directory_on_pong(struct nats_client *client)
{
    struct myco_map *listings = &client->server->pull_directory->listings_by_inbox;
    for (struct listing *listing;
         !client->conn.is_closed && (listing = myco_map_get(listings, connection_of(client)));)
        pass_to_client(client, listing);
}

/* ── Hearing from the other nodes ── */

/* A copy can be outdated on arrival, so it lists all requests as WAITING, which never repeats one. */
static void send_copy(struct nats_server *server, uint64_t instance_id, uint64_t now_ms)
{
    struct myco_list *listings = &server->pull_directory->listings;
    struct myco_buf body = {0};
    char subject[sizeof ANNOUNCEMENT_SUBJECT + 17];
    snprintf(subject, sizeof subject, COPY_SUBJECT, instance_id);
    MYCO_LIST_EACH (link, listings) {
        const struct listing *listing = MYCO_CONTAINER(link, struct listing, link);
        if (!is_stale(listing, now_ms)) write_listing(&body, listing, WAITING, now_ms);
        if (body.size >= COPY_CHUNK_BYTES || link->next == listings)
            send_and_free(server, subject, &body);
    }
}

static void on_copy(const struct myco_msg *msg, void *data)
{
    struct nats_server *server = data;
    struct nats_pull_directory *directory = server->pull_directory;
    struct myco_reader in = myco_reader(msg->data.data, msg->data.size);
    uint64_t now_ms = uv_now(server->listener->loop);
    for (struct listing *listing; (listing = read_listing(&in, now_ms));) {
        if (myco_map_get(&directory->listings_by_id, listing->id)) {
            myco_free(listing);
            continue;
        }
        insert_listing(directory, listing, now_ms);
        struct nats_subscription *inbox =
            myco_map_get(&directory->subscriptions, listing->inbox_key);
        if (inbox) pass_to_subscription(inbox);
    }
}

static void on_announcement(const struct myco_msg *msg, void *data)
{
    struct nats_server *server = data;
    struct nats_pull_directory *directory = server->pull_directory;
    struct myco_reader in = myco_reader(msg->data.data, msg->data.size), head = in;
    uint64_t id = myco_read_u64(&head), now_ms = uv_now(server->listener->loop);
    uint8_t state = myco_read_u8(&head);
    if (state == COPY_WANTED && id != server->instance_id) send_copy(server, id, now_ms);
    if (state > DETACHED) return;
    struct listing *listing = myco_map_get(&directory->listings_by_id, id);
    if (listing) delete_listing(directory, listing);
    if (state == ENDED) {
        struct nats_receiver *taken = myco_map_del(&directory->own_requests, id);
        if (taken) suspend(server, taken, now_ms);
        return;
    }
    if (!(listing = read_listing(&in, now_ms))) return;
    insert_listing(directory, listing, now_ms);
    /* The client may have reconnected before its old node noticed. */
    struct nats_subscription *inbox = myco_map_get(&directory->subscriptions, listing->inbox_key);
    if (inbox && state == DETACHED) pass_to_client(inbox->client, listing);
}

int nats_pull_directory_open(struct nats_server *server, struct myco_err *err)
{
    const struct nats_options *options = &server->options;
    struct nats_pull_directory *directory = server->pull_directory = myco_alloc(sizeof *directory);
    char subject[sizeof ANNOUNCEMENT_SUBJECT + 17];
    myco_list_init(&directory->listings);
    snprintf(subject, sizeof subject, COPY_SUBJECT, server->instance_id);
    int rc = options->calls->subscribe(options->node, ANNOUNCEMENT_SUBJECT, NULL, on_announcement,
        server, &directory->announcements, err);
    if (!rc)
        rc = options->calls->subscribe(
            options->node, subject, NULL, on_copy, server, &directory->copies, err);
    if (!rc) announce(server, server->instance_id, COPY_WANTED);
    return rc;
}

void nats_pull_directory_close(struct nats_server *server)
{
    struct nats_pull_directory *directory = server->pull_directory;
    server->options.calls->unsubscribe(directory->announcements, NULL, NULL);
    server->options.calls->unsubscribe(directory->copies, NULL, NULL);
    myco_map_free_with_values(&directory->listings_by_id);
    myco_map_free(&directory->listings_by_inbox);
    myco_map_free(&directory->subscriptions);
    myco_map_free(&directory->own_requests);
    myco_free(directory);
    server->pull_directory = NULL;
}
