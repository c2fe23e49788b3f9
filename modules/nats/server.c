/* Opens and closes the NATS server, sends INFO, and detects dead clients with pings. */
#include "nats/nats.h"

#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "nats/batch.h"
#include "nats/fast_publish.h"

enum { UNANSWERED_PINGS_MAX = 2 };

void nats_send_info(struct nats_client *client)
{
    const struct nats_server *server = client->server;
    struct myco_buf *out = &client->conn.out;
    const char *address = client->conn.address, *port = strrchr(address, ':');
    bool is_ipv6 = *address == '[';
    int ip_size = port ? (int)(port - address) - 2 * is_ipv6 : 0;
    const struct myco_buf *info =
        client->conn.framing_state ? &server->websocket_info : &server->info_json;
    client->has_stale_info = false;
    myco_buf_printf(out, "INFO ");
    myco_buf_bytes(out, info->data, info->size);
    myco_buf_printf(out, ",\"client_id\":%llu,\"client_ip\":\"%.*s\"}\r\n",
        (unsigned long long)client->conn.id, ip_size, address + is_ipv6);
    listener_client_schedule_write(&client->conn);
}

static void on_client_opened(struct listener_client *conn)
{
    struct nats_client *client = (struct nats_client *)conn;
    client->server = nats_server_of(conn->listener);
    myco_list_init(&client->stall.link);
    myco_list_init(&client->pull_requests);
    if (conn->framing_state) return; /* websocket.c sends INFO after the upgrade. */
    nats_send_info(client);
    if (!conn->listener->tls) return;
    client->has_stale_info = true; /* nats-py takes the other nodes only from an INFO within TLS. */
    listener_start_tls(conn);
}

static void on_client_closed(struct listener_client *conn)
{
    struct nats_client *client = (struct nats_client *)conn;
    /* `server` is NULL if the connection was rejected before on_client_opened() ran. */
    if (!client->server) return;
    myco_list_remove(&client->stall.link);
    nats_pull_directory_on_disconnect(client);
    nats_unsubscribe_all(client);
    nats_atomic_discard_batches(client);
    nats_fast_discard_batches(client);
    myco_map_free(&client->subscriptions);
    myco_map_free(&client->permission_cache);
}

/* Pings the clients that have been silent, and disconnects those that do not respond. */
static void on_ping_timer(uv_timer_t *timer)
{
    struct nats_server *server = timer->data;
    uint64_t now_ms = uv_now(server->listener->loop);
    MYCO_LIST_EACH (link, &server->listener->clients) {
        struct nats_client *client = nats_client_of_link(link);
        if (now_ms - client->conn.last_received_ms < server->options.ping_interval_ms) continue;
        if (client->unanswered_pings == UNANSWERED_PINGS_MAX || !client->is_connected) {
            nats_reject_client(
                client, client->is_connected ? "Stale Connection" : "Authentication Timeout");
            continue;
        }
        client->unanswered_pings++;
        myco_buf_printf(&client->conn.out, "PING\r\n");
        listener_client_schedule_write(&client->conn);
    }
}

static void on_listener_error(const char *message, void *data)
{
    const struct nats_server *server = data;
    server->events.on_error(message, server->events.data);
}

static void on_listener_closed(void *data)
{
    struct nats_server *server = data;
    struct nats_events events = server->events;
    myco_buf_free(&server->info_json);
    myco_buf_free(&server->websocket_info);
    myco_buf_free(&server->bus_headers);
    myco_buf_free(&server->wire_headers);
    myco_map_free_with_values(&server->kv_buckets);
    myco_map_free_with_values(&server->purgeable_streams);
    myco_free(server);
    if (events.closed) events.closed(events.data);
}

static void on_timer_closed(uv_handle_t *timer)
{
    listener_unref(((struct nats_server *)timer->data)->listener);
}

struct nats_server *nats_open(uv_loop_t *loop, const struct listener_options *listener_options,
    const struct nats_options *options, const struct nats_events *events, struct myco_err *err)
{
    struct nats_server *server = myco_alloc(sizeof *server);
    struct listener_events listener_events = {.client_size = sizeof(struct nats_client),
        .opened = on_client_opened,
        .received = nats_parse_input,
        .closed = on_client_closed,
        .on_error = on_listener_error,
        .on_freed = on_listener_closed,
        .data = server};
    server->options = *options;
    server->events = *events;
    server->instance_id = uv_hrtime();
    if (!nats_pull_directory_open(server, err))
        server->listener = listener_open(loop, listener_options, &listener_events, err);
    if (!server->listener) {
        nats_pull_directory_close(server);
        myco_free(server);
        return NULL;
    }
    uv_timer_init(loop, &server->ping_timer);
    uv_timer_init(loop, &server->stall_timer);
    server->ping_timer.data = server->stall_timer.data = server;
    listener_ref(server->listener);
    listener_ref(server->listener);
    myco_list_init(&server->stalled_clients);
    uv_timer_start(&server->ping_timer, on_ping_timer, options->ping_interval_ms,
        options->ping_interval_ms / 2);
    uv_unref((uv_handle_t *)&server->ping_timer);
    return server;
}

void nats_close(struct nats_server *server)
{
    uv_close((uv_handle_t *)&server->ping_timer, on_timer_closed);
    uv_close((uv_handle_t *)&server->stall_timer, on_timer_closed);
    listener_close(server->listener);
    nats_pull_directory_close(server);
}

void nats_drain_clients(struct nats_server *server, size_t keep_count)
{
    size_t clients_left = server->listener->client_count;
    MYCO_LIST_EACH (link, &server->listener->clients) {
        if (clients_left-- <= keep_count) return;
        struct nats_client *client = nats_client_of_link(link);
        client->is_disconnecting = true;
        if (client->in_flight_count) continue;
        nats_cancel_pull_requests(client);
        nats_unsubscribe_all(client);
        listener_close_after_flush(&client->conn);
    }
}

void nats_set_info(struct nats_server *server, struct myco_slice info, bool is_websocket)
{
    struct myco_buf *stored_info = is_websocket ? &server->websocket_info : &server->info_json;
    bool is_first_info = !stored_info->size;
    if (stored_info->size == info.size && memcmp(stored_info->data, info.data, info.size) == 0)
        return;
    myco_buf_clear(stored_info);
    myco_buf_bytes(stored_info, info.data, info.size);
    if (is_first_info) return;
    MYCO_LIST_EACH (link, &server->listener->clients) {
        struct nats_client *client = nats_client_of_link(link);
        if ((client->conn.framing_state != NULL) != is_websocket) continue;
        client->has_stale_info = true;
        if (client->is_connected) nats_send_info(client);
    }
}
