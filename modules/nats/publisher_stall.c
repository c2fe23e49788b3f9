/* Pauses a publisher while one of its subscribers is far behind, so that a burst is not lost. If
 * the subscriber makes too little progress, publishers stop waiting for it until it catches up. It
 * thus delays them only once, and is disconnected if it reaches its buffer limit. */
#include "nats/nats.h"

enum { STALL_POLL_MS = 1 };

/* Returns the unsent bytes above which a subscriber's publishers are paused. It is well below the
 * disconnection limit, as a partly sent buffer counts in full and can double the amount. */
static size_t stall_threshold_bytes(const struct nats_server *server)
{
    return server->options.unread_bytes_max / 4;
}

static bool has_made_progress(const struct nats_client *subscriber)
{
    size_t stall_bytes = stall_threshold_bytes(subscriber->server);
    return listener_unwritten_size(&subscriber->conn) <= stall_bytes - stall_bytes / 16;
}

static bool may_stalled_publisher_resume(const struct nats_client *publisher, uint64_t now)
{
    struct nats_client *subscriber =
        nats_find_client(publisher->server, publisher->stall.subscriber_id);
    if (!subscriber || has_made_progress(subscriber)) return true;
    if (now >= publisher->stall.until_ms) subscriber->is_too_slow = true;
    return subscriber->is_too_slow;
}

/* Resumes the paused publishers that need not wait any longer. They are collected first, because a
 * resumed publisher may be paused again immediately or cause other clients to be closed. */
static void on_stall_timer(uv_timer_t *timer)
{
    struct nats_server *server = timer->data;
    struct myco_list resumable_clients;
    myco_list_init(&resumable_clients);
    MYCO_LIST_EACH (link, &server->stalled_clients) {
        if (!may_stalled_publisher_resume(
                MYCO_CONTAINER(link, struct nats_client, stall.link), uv_now(timer->loop)))
            continue;
        myco_list_remove(link);
        myco_list_append(&resumable_clients, link);
    }
    for (struct myco_list *link; (link = myco_list_pop(&resumable_clients));) {
        struct nats_client *publisher = MYCO_CONTAINER(link, struct nats_client, stall.link);
        if (!publisher->is_throttled) listener_resume(&publisher->conn);
    }
    if (myco_list_empty(&server->stalled_clients)) uv_timer_stop(timer);
}

void nats_stall_publisher(struct nats_client *subscriber)
{
    struct nats_server *server = subscriber->server;
    struct nats_client *publisher = server->current_publisher;
    size_t unread_bytes = listener_unwritten_size(&subscriber->conn);
    if (unread_bytes <= stall_threshold_bytes(server) / 2) subscriber->is_too_slow = false;
    if (unread_bytes <= stall_threshold_bytes(server) || subscriber->is_too_slow ||
        !server->options.stall_timeout_ms || !publisher || publisher->conn.is_paused ||
        publisher->conn.is_closed)
        return;
    listener_pause(&publisher->conn);
    publisher->stall.subscriber_id = subscriber->conn.id;
    publisher->stall.until_ms = uv_now(server->listener->loop) + server->options.stall_timeout_ms;
    myco_list_append(&server->stalled_clients, &publisher->stall.link);
    server->stats.stalls++;
    if (!uv_is_active((uv_handle_t *)&server->stall_timer))
        uv_timer_start(&server->stall_timer, on_stall_timer, STALL_POLL_MS, STALL_POLL_MS);
}
