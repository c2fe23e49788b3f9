/* The Redis server's lifecycle: its listening socket, connection timeouts and database septa. */
#include "redis/server.h"

#include <stdio.h>

#include "base/descriptors.h"
#include "base/err.h"
#include "base/mem.h"
#include "listener/address.h"

#define LISTEN_BACKLOG         511
#define IDLE_CHECK_INTERVAL_MS 1000

void redis_server_unref(struct redis_server *server)
{
    if (--server->ref_count) return;
    struct redis_lua_callbacks callbacks = server->callbacks;
    listener_tls_free(server->tls);
    redis_clear_node_addresses(server);
    while (server->spare_count) myco_buf_free(&server->spare_buffers[--server->spare_count]);
    myco_map_free(&server->clients_by_id);
    myco_map_free(&server->monitor_clients);
    myco_map_free(&server->clients_awaiting_script);
    redis_slow_log_trim(&server->diagnostics, 0);
    myco_map_free(&server->topics_by_hash);
    myco_free(server);
    if (callbacks.on_closed) callbacks.on_closed(callbacks.data);
}

static void on_closed(uv_handle_t *handle)
{
    redis_server_unref(handle->data);
}

static void on_connection(uv_stream_t *socket, int status)
{
    if (status)
        myco_descriptors_count_shortage();
    else
        redis_connection_accept(socket->data);
}

/* Returns whether the idle timeout has expired. As in Redis, waiting clients are exempt. */
static bool is_idle_too_long(const struct redis_connection *connection, uint64_t now)
{
    const struct redis_server *server = connection->server;
    return server->idle_ms && now - connection->active_ms > server->idle_ms &&
           !connection->is_busy && !connection->is_paused && !connection->send_progress_ms &&
           !redis_is_subscriber(connection) &&
           !myco_map_get(&server->monitor_clients, connection->id);
}

static void on_check_timer(uv_timer_t *timer)
{
    struct redis_server *server = timer->data;
    uint64_t now_ms = uv_now(server->loop);
    unsigned pending_checks = server->idle_ms != 0; /* The idle timeout keeps the timer running. */
    MYCO_LIST_EACH (link, &server->connections) {
        struct redis_connection *connection = MYCO_CONTAINER(link, struct redis_connection, link);
        if (is_idle_too_long(connection, now_ms)) redis_connection_close(connection);
        if (!connection->send_progress_ms) continue;
        size_t unsent = uv_stream_get_write_queue_size((uv_stream_t *)&connection->socket);
        if (unsent != connection->unsent_size) connection->send_progress_ms = now_ms;
        connection->unsent_size = unsent;
        if (now_ms - connection->send_progress_ms >= server->options.send_timeout_ms)
            redis_connection_close(connection);
        else
            pending_checks++;
    }
    if (!redis_stop_unused_database_watches(server) && !pending_checks) uv_timer_stop(timer);
}

void redis_server_start_check_timer(struct redis_server *server)
{
    if (!server->is_closing && !uv_is_active((uv_handle_t *)&server->idle_check_timer))
        uv_timer_start(&server->idle_check_timer, on_check_timer, IDLE_CHECK_INTERVAL_MS,
            IDLE_CHECK_INTERVAL_MS);
}

void redis_local_address(const uv_tcp_t *socket, char *text, size_t text_size)
{
    struct sockaddr_storage bound;
    int address_size = sizeof bound;
    if (uv_tcp_getsockname(socket, (struct sockaddr *)&bound, &address_size)) return;
    listener_format_address(&bound, text, text_size);
}

static int start_listening(
    struct redis_server *server, const struct sockaddr_storage *address, struct myco_err *err)
{
    int rc = uv_tcp_bind(&server->socket, (const struct sockaddr *)address, 0);
    if (rc == 0)
        rc = myco_os_listen(&server->acceptor, &server->socket, LISTEN_BACKLOG, on_connection);
    if (rc) return listener_listen_error(rc, server->options.host, server->options.port, err);
    redis_local_address(&server->socket, server->address, sizeof server->address);
    server->options.host = NULL; /* The string was borrowed. */
    return 0;
}

struct redis_server *redis_server_open(struct myco *node, uv_loop_t *loop,
    const struct myco_module_calls *calls, const struct redis_options *options,
    const struct redis_lua_callbacks *events, struct myco_err *err)
{
    struct sockaddr_storage address;
    struct listener_tls *tls = NULL;
    if (listener_parse_address(options->host, options->port, &address, err)) return NULL;
    if (options->certificate &&
        !(tls = listener_tls_new(options->certificate, options->key, options->client_ca, err)))
        return NULL;
    struct redis_server *server = myco_alloc(sizeof *server);
    server->node = node;
    server->lowest_listener = calls->id(node);
    server->loop = loop;
    server->calls = calls;
    server->callbacks = *events;
    server->options = *options;
    server->options.connections_max = myco_descriptors_raise_limit(options->connections_max);
    server->tls = tls;
    myco_list_init(&server->connections);
    myco_list_init(&server->deferred);
    myco_list_init(&server->unsent);
    myco_list_init(&server->blocked);
    myco_list_init(&server->bundles);
    redis_subscriber_lists_init(server->topics);
    for (unsigned i = 0; i < REDIS_DATABASES_MAX; i++) server->databases[i].server = server;
    server->ref_count = 8;
    server->diagnostics.slow_us = server->diagnostics.spike_threshold_us = UINT64_MAX;
    uv_tcp_init(loop, &server->socket);
    uv_timer_init(loop, &server->idle_check_timer);
    uv_timer_init(loop, &server->block_timer);
    uv_idle_init(loop, &server->deferred_work_handle);
    uv_check_init(loop, &server->send_replies_handle);
    uv_prepare_init(loop, &server->batch_delay_hook);
    uv_timer_init(loop, &server->pause_timer);
    uv_timer_init(loop, &server->barrier.timeout_timer);
    server->barrier.timeout_timer.data = server;
    server->pause_timer.data = server->send_replies_handle.data = server->batch_delay_hook.data =
        server;
    server->socket.data = server->idle_check_timer.data = server->block_timer.data =
        server->deferred_work_handle.data = server;
    if (start_listening(server, &address, err) == 0) return server;
    server->callbacks.on_closed = NULL;
    redis_server_close(server);
    return NULL;
}

void redis_server_close(struct redis_server *server)
{
    server->is_closing = true;
    MYCO_LIST_EACH (link, &server->connections)
        redis_connection_close(MYCO_CONTAINER(link, struct redis_connection, link));
    redis_send_request_bundles(
        server); /* Connections with unsent requests are freed only on a reply. */
    for (unsigned i = 0; i < server->options.database_count; i++) redis_database_forget(server, i);
    /* Disabling the events cannot fail. */
    (void)redis_set_keyspace_events(server, "");
    uv_close((uv_handle_t *)&server->block_timer, on_closed);
    uv_close((uv_handle_t *)&server->pause_timer, on_closed);
    uv_close((uv_handle_t *)&server->barrier.timeout_timer, on_closed);
    uv_close((uv_handle_t *)&server->idle_check_timer, on_closed);
    uv_close((uv_handle_t *)&server->batch_delay_hook, on_closed);
    uv_close((uv_handle_t *)&server->send_replies_handle, on_closed);
    uv_close((uv_handle_t *)&server->deferred_work_handle, on_closed);
    myco_os_acceptor_close(server->acceptor);
    myco_os_connection_close(&server->socket, on_closed);
}

struct redis_connection *redis_find_connection(struct redis_server *server, uint64_t id)
{
    return myco_map_get(&server->clients_by_id, id);
}

void redis_server_set_septum(struct redis_server *server, unsigned database,
    struct myco_septum *septum, int status, const char *reason)
{
    struct myco_result failed = {.status = status, .message = reason};
    if (server->databases[database].septum != septum) {
        redis_database_forget(server, database);
        server->databases[database].septum_reopen_count++;
    }
    server->databases[database].septum = septum;
    server->databases[database].is_opening = false;
    redis_change_feed_start(server, database);
    MYCO_LIST_EACH (link, &server->connections) {
        struct redis_connection *connection = MYCO_CONTAINER(link, struct redis_connection, link);
        if (connection->awaited_database_index != (int)database) continue;
        connection->awaited_database_index = -1;
        if (septum || (status == MYCO_ENOTFOUND && connection->may_create_db))
            connection->retry(connection); /* The retry creates the database if it is missing. */
        else
            connection->on_reply(&failed, connection);
    }
}
