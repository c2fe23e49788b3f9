/* Passes the messages that a consumer has fetched to its clients: see consumer.h. */
#include "nats/consumer.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/mem.h"
#include "base/sha1.h"

enum {
    PAGE_MESSAGES_MAX = 256,
    FETCH_WAIT_MS = 1000, /* The longest that one fetch waits for messages. */
    RETRY_MS = 5          /* Retry delay if no client can accept a message yet. */
};

bool nats_consumer_allows_client(struct nats_consumer *consumer, const struct nats_client *client)
{
    const struct nats_options *options = &consumer->server->options;
    uint64_t access_version = options->calls->access_version(options->node);
    uint64_t user_key = myco_hash(client->user, strlen(client->user)) + client->credentials_set_ms;
    if (access_version != consumer->access_version) myco_map_free(&consumer->allowed_users);
    consumer->access_version = access_version;
    if (myco_map_get(&consumer->allowed_users, user_key)) return true;
    if (!consumer->events.is_allowed(client, consumer->events.data)) return false;
    myco_map_put(&consumer->allowed_users, user_key, consumer);
    return true;
}

static bool add_consumer_headers(const struct nats_consumer *consumer, struct myco_msg *msg)
{
    struct myco_buf *headers = &consumer->server->wire_headers;
    bool is_pinned = consumer->config.priority_policy == NATS_PRIORITY_PINNED;
    if (!is_pinned && !consumer->config.headers_only) return true;
    myco_buf_clear(headers);
    if (msg->headers.size > 2)
        myco_buf_bytes(headers, msg->headers.data, msg->headers.size - 2);
    else
        myco_buf_printf(headers, "NATS/1.0\r\n");
    if (is_pinned) myco_buf_printf(headers, "Nats-Pin-Id: %s\r\n", consumer->pin.id);
    if (consumer->config.headers_only) {
        myco_buf_printf(headers, "Nats-Msg-Size: %zu\r\n", msg->data.size);
        msg->data.size = 0;
    }
    myco_buf_printf(headers, "\r\n");
    msg->headers = myco_buf_unchecked_slice(headers);
    return !headers->failed;
}

static bool deliver_entry(
    struct nats_consumer *consumer, const struct nats_feed_entry *entry, uint64_t pending)
{
    char reply[sizeof consumer->address + 128];
    struct myco_msg msg = entry->msg;
    snprintf(reply, sizeof reply,
        "$JS.ACK.%s.%" PRIu32 ".%" PRIu64 ".%" PRIu64 ".%" PRIu64 ".%" PRIu64, consumer->address,
        entry->delivery_attempt, entry->offset, consumer->sequence + 1, entry->time_ms * 1000000,
        pending);
    msg.reply = myco_str(reply);
    consumer->backlog.pending = pending + (entry->delivery_attempt == 1);
    if (!add_consumer_headers(consumer, &msg)) return false;
    if (!(consumer->config.is_push ? nats_push_deliver : nats_pull_deliver)(consumer, &msg))
        return false;
    consumer->backlog.pending = pending;
    consumer->sequence++;
    consumer->rate.last_size = nats_delivery_size(&msg);
    if (consumer->config.bytes_per_ms > 0) consumer->rate.level += (double)consumer->rate.last_size;
    if (entry->offset > consumer->offset) consumer->offset = entry->offset;
    nats_sample_ack_latency(consumer, entry->offset);
    if (entry->delivery_attempt > 1) return true;
    consumer->replay.stored_ms = entry->time_ms;
    consumer->replay.sent_ms = nats_consumer_now_ms(consumer);
    if (!pending) consumer->replay.has_caught_up = true;
    return true;
}

static bool is_replaying_with_timing(const struct nats_consumer *consumer)
{
    return consumer->config.replays_original_timing && !consumer->replay.has_caught_up;
}

/* Returns true if the message is not due yet. With the replay policy "original", messages are
 * delivered at the same intervals at which they were stored. */
static bool delay_replay(struct nats_consumer *consumer, const struct nats_feed_entry *entry)
{
    uint64_t last_ms = consumer->replay.stored_ms;
    if (!is_replaying_with_timing(consumer) || !last_ms || entry->time_ms <= last_ms) return false;
    consumer->replay.due_ms = consumer->replay.sent_ms + (entry->time_ms - last_ms);
    return consumer->replay.due_ms > nats_consumer_now_ms(consumer);
}

static uint64_t rate_delay_ms(struct nats_consumer *consumer, uint64_t now)
{
    const struct nats_consumer_config *config = &consumer->config;
    if (config->bytes_per_ms <= 0) return 0;
    consumer->rate.level -= (double)(now - consumer->rate.drained_ms) * config->bytes_per_ms;
    consumer->rate.drained_ms = now;
    if (consumer->rate.level < 0) consumer->rate.level = 0;
    double excess_bytes = consumer->rate.level - config->burst_size;
    return excess_bytes > 0 ? (uint64_t)(excess_bytes / config->bytes_per_ms) + 1 : 0;
}

/* Estimates how many messages the rate limit allows now, so that few have to be requeued. */
static unsigned choose_fetch_count(const struct nats_consumer *consumer)
{
    if (is_replaying_with_timing(consumer)) return 1;
    if (consumer->config.bytes_per_ms <= 0 || !consumer->rate.last_size) return PAGE_MESSAGES_MAX;
    double count =
        (consumer->config.burst_size - consumer->rate.level) / (double)consumer->rate.last_size;
    return count < PAGE_MESSAGES_MAX ? (unsigned)count + 1 : PAGE_MESSAGES_MAX;
}

/* Pauses delivery, and returns `until_ms`. Messages that were already fetched are requeued, because
 * their `ack_wait` would otherwise run out during the pause. */
static uint64_t suspend_delivery(struct nats_consumer *consumer, uint64_t until_ms)
{
    nats_feed_requeue_page(consumer->feed);
    nats_pull_end_no_wait_requests(consumer);
    return until_ms;
}

static bool wants_messages(const struct nats_consumer *consumer)
{
    if (consumer->config.is_push)
        return nats_push_is_sent_by_this_node(consumer) && !consumer->window.is_full;
    MYCO_LIST_EACH (link, &consumer->receivers)
        if (nats_priority_allows_pull(consumer, &nats_receiver_of(link)->pull_request)) return true;
    return false;
}

/* Delivers the fetched messages and fetches more. Returns the time at which to call it again. */
static uint64_t deliver_and_fetch(struct nats_consumer *consumer)
{
    uint64_t now_ms = nats_consumer_now_ms(consumer), pending;
    struct nats_feed_entry entry;
    if (now_ms < consumer->config.paused_until_ms)
        return suspend_delivery(consumer, consumer->config.paused_until_ms);
    if (now_ms < consumer->replay.due_ms)
        return suspend_delivery(consumer, consumer->replay.due_ms);
    while (wants_messages(consumer) && !rate_delay_ms(consumer, now_ms) &&
           nats_feed_peek(consumer->feed, &entry, &pending)) {
        if (delay_replay(consumer, &entry))
            return suspend_delivery(consumer, consumer->replay.due_ms);
        if (deliver_entry(consumer, &entry, pending))
            nats_feed_mark_delivered(consumer->feed, &entry);
        else if (wants_messages(consumer))
            return now_ms + RETRY_MS;
    }
    if (!wants_messages(consumer)) return suspend_delivery(consumer, NATS_NO_DEADLINE);
    uint64_t delay_ms = rate_delay_ms(consumer, now_ms);
    if (delay_ms) return suspend_delivery(consumer, now_ms + delay_ms);
    unsigned fetch_count = choose_fetch_count(consumer), wait_ms = FETCH_WAIT_MS;
    if (!consumer->config.is_push) nats_pull_cap_fetch_to_demand(consumer, &fetch_count, &wait_ms);
    return nats_feed_fetch(consumer->feed, fetch_count, wait_ms);
}

static uint64_t earlier_deadline(uint64_t a_ms, uint64_t b_ms)
{
    return a_ms < b_ms ? a_ms : b_ms;
}

static void on_timer(uv_timer_t *timer)
{
    struct nats_consumer *consumer = timer->data;
    uint64_t now_ms = nats_consumer_now_ms(consumer);
    consumer->is_wake_scheduled = false;
    nats_acks_flush(consumer); /* First, because acks make room for more deliveries. */
    nats_receivers_prune(consumer);
    if (consumer->receiver_count) consumer->last_used_ms = now_ms;
    uint64_t due_ms = nats_receivers_tick(consumer);
    due_ms = earlier_deadline(due_ms, nats_priority_tick(consumer));
    due_ms = earlier_deadline(due_ms, deliver_and_fetch(consumer));
    if (!consumer->is_wake_scheduled && due_ms != NATS_NO_DEADLINE)
        uv_timer_start(&consumer->timer, on_timer, due_ms - now_ms, 0);
}

void nats_consumer_wake(struct nats_consumer *consumer)
{
    if (!consumer->is_wake_scheduled) uv_timer_start(&consumer->timer, on_timer, 0, 0);
    consumer->is_wake_scheduled = true;
}

const char *nats_stored_name(const char *name, char stored[NATS_NAME_MAX])
{
    uint8_t digest[MYCO_SHA1_SIZE];
    size_t name_size = strlen(name), prefix_size = NATS_NAME_MAX - 2 - 2 * sizeof digest;
    if (name_size < NATS_NAME_MAX) return memcpy(stored, name, name_size + 1);
    /* Do not split a UTF-8 character. */
    while (prefix_size && ((uint8_t)name[prefix_size] & 0xc0) == 0x80) prefix_size--;
    myco_sha1(myco_bytes(name, name_size), digest);
    snprintf(stored, NATS_NAME_MAX, "%.*s.", (int)prefix_size, name);
    for (size_t i = 0; i < sizeof digest; i++)
        snprintf(stored + prefix_size + 1 + 2 * i, 3, "%02x", digest[i]);
    return stored;
}

struct nats_consumer *nats_consumer_open(struct nats_server *server, struct myco_stream *stream,
    const char *stream_name, const char *name, const struct nats_consumer_events *events)
{
    struct nats_consumer *consumer = myco_alloc(sizeof *consumer);
    consumer->server = server;
    consumer->stream = stream;
    consumer->events = *events;
    snprintf(consumer->address, sizeof consumer->address, "%.255s.%.255s", stream_name, name);
    consumer->name = strrchr(consumer->address, '.') + 1;
    nats_stored_name(name, consumer->group_name);
    myco_list_init(&consumer->receivers);
    uv_timer_init(server->listener->loop, &consumer->timer);
    consumer->timer.data = consumer;
    consumer->last_used_ms = nats_consumer_now_ms(consumer);
    consumer->feed = nats_feed_open(consumer);
    listener_ref(server->listener);
    return consumer;
}

static void on_closed(uv_handle_t *timer)
{
    struct nats_consumer *consumer = timer->data;
    listener_unref(consumer->server->listener);
    myco_map_free(&consumer->allowed_users);
    myco_map_free(&consumer->ack_samples);
    myco_free(consumer);
}

void nats_consumer_close(struct nats_consumer *consumer, const char *status)
{
    nats_consumer_remove_route(consumer->server, consumer->address);
    MYCO_LIST_EACH (link, &consumer->receivers)
        nats_receiver_end(consumer, nats_receiver_of(link), status);
    consumer->server->options.calls->unsubscribe(consumer->push.flow_subscription, NULL, NULL);
    nats_feed_close(consumer->feed);
    nats_acks_flush(consumer);
    uv_close((uv_handle_t *)&consumer->timer, on_closed);
}
