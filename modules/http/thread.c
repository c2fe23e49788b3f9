/* A server's thread. libwebsockets provides the sockets, TLS and timers, and passes raw bytes to
 * connection.c. Its own HTTP parser is not used: it does not decode chunked bodies, and it
 * disconnects on a malformed request instead of responding with an error. */
#include <errno.h>
#include <netinet/tcp.h>
#include <unistd.h>

#include "http/server_private.h"
#include "platform/thread.h"

#define ACCEPT_BATCH_MAX          64  /* Connections accepted per callback */
#define ACCEPT_RETRY_MS           100 /* Delay after running out of descriptors or memory */
#define COARSE_TIMER_THRESHOLD_MS 10000
#define CLOSE_TIMEOUT_MS          5000 /* Time allowed for the last responses at shutdown */

void http_socket_want_write(void *socket)
{
    lws_callback_on_writable(socket);
}

bool http_socket_write(void *socket, struct myco_slice bytes)
{
    /* libwebsockets buffers the bytes that the kernel does not accept. */
    return lws_write(socket, (uint8_t *)bytes.data, bytes.size, LWS_WRITE_RAW) >= 0;
}

bool http_socket_is_flushed(void *socket)
{
    return !lws_partial_buffered(socket);
}

void http_socket_set_reading(void *socket, bool is_enabled)
{
    lws_rx_flow_control(socket, is_enabled);
}

/* Rounds long timers up to whole seconds, since libwebsockets scans all sockets at each expiry. */
void http_socket_set_timer(void *socket, int ms)
{
    lws_usec_t us = (lws_usec_t)ms * 1000, remainder_us = (lws_now_usecs() + us) % LWS_USEC_PER_SEC;
    if (ms >= COARSE_TIMER_THRESHOLD_MS && remainder_us) us += LWS_USEC_PER_SEC - remainder_us;
    lws_set_timer_usecs(socket, us);
}

void http_socket_shutdown_write(void *socket)
{
    SSL *tls = lws_get_ssl(socket);
    if (tls) SSL_shutdown(tls);
    shutdown(lws_get_socket_fd(socket), SHUT_WR);
}

static void dispatch_outputs(struct http_server *server)
{
    myco_mutex_lock(&server->lock);
    struct http_output *output = server->output_head;
    server->output_head = NULL;
    server->output_tail = &server->output_head;
    myco_mutex_unlock(&server->lock);
    while (output) {
        struct http_output *next = output->next;
        struct http_connection *connection = output->exchange->connection;
        output->next = NULL;
        if (connection && !output->resumes_reading) {
            http_connection_send_now(connection, output);
        } else {
            if (connection) http_websocket_parse_input(connection);
            http_output_free(output);
        }
        output = next;
    }
}

static int load_certificate(struct http_server *server, SSL_CTX *tls)
{
    server->tls = tls;
    SSL_CTX_set_session_id_context(tls, (const uint8_t *)"http", 4);
    int rc = http_certificate_load(&server->certificate, tls, server->err);
    if (rc == 0) http_certificate_register(&server->certificate);
    return rc;
}

static void renew_certificate(struct http_server *server)
{
    struct myco_err err;
    if (!server->tls || !http_certificate_renew(&server->certificate, server->tls, &err)) return;
    myco_mutex_lock(&server->lock);
    for (struct http_route *route = server->routes; route; route = route->next) {
        if (http_inbox_post_error(route->inbox, &err)) break;
    }
    myco_mutex_unlock(&server->lock);
}

struct lws *http_thread_adopt_fd(struct http_server *server, int fd, lws_adoption_type type)
{
    lws_sock_file_fd_type descriptor = {.sockfd = fd};
    return lws_adopt_descriptor_vhost(server->vhost, type, descriptor, "http", NULL);
}

static void accept_connections(struct http_server *server)
{
    renew_certificate(server);
    for (int i = 0; i < ACCEPT_BATCH_MAX; i++) {
        int fd =
            accept4(lws_get_socket_fd(server->listener), NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
        if (fd < 0 && (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM)) {
            lws_rx_flow_control(server->listener, 0);
            http_socket_set_timer(server->listener, ACCEPT_RETRY_MS);
        }
        if (fd < 0) return;
        int enable = 1;
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &enable, sizeof enable);
        if (atomic_load(&server->connection_count) >= 2 * server->connections_max)
            close(fd); /* Too many connections are already being rejected with a 503. */
        else
            http_thread_adopt_fd(server, fd, LWS_ADOPT_SOCKET | LWS_ADOPT_ALLOW_SSL);
    }
}

static void begin_connection(
    struct http_server *server, struct http_connection *connection, struct lws *socket)
{
    lws_get_peer_simple(socket, connection->client_address, sizeof connection->client_address);
    connection->is_rejected =
        atomic_fetch_add(&server->connection_count, 1) >= server->connections_max;
    if (connection->is_rejected) atomic_fetch_add(&server->rejected_count, 1);
    connection->next = server->connections;
    connection->link = &server->connections;
    if (connection->next) connection->next->link = &connection->next;
    server->connections = connection;
    http_connection_open(connection, server, socket);
}

static void end_connection(struct http_server *server, struct http_connection *connection)
{
    if (!connection || !connection->server) return; /* Never opened: its TLS handshake failed. */
    *connection->link = connection->next;
    if (connection->next) connection->next->link = connection->link;
    http_connection_close(connection);
    atomic_fetch_sub(&server->connection_count, 1);
    connection->server = NULL;
}

static void on_close_timeout(lws_sorted_usec_list_t *timer)
{
    struct http_server *server = lws_container_of(timer, struct http_server, close_timer);
    server->is_close_overdue = true;
}

static void stop_listening(struct http_server *server)
{
    server->limits.is_closing = true;
    lws_set_timeout(server->listener, PENDING_TIMEOUT_USER_REASON_BASE, LWS_TO_KILL_SYNC);
    server->listener = NULL;
    lws_sul_schedule(server->context, 0, &server->close_timer, on_close_timeout,
        CLOSE_TIMEOUT_MS * LWS_USEC_PER_SEC / 1000);
    for (struct http_connection *connection = server->connections, *next; connection;
         connection = next) {
        next = connection->next;
        if (http_connection_is_idle(connection))
            lws_set_timeout(connection->socket, PENDING_TIMEOUT_USER_REASON_BASE, LWS_TO_KILL_SYNC);
    }
    myco_mutex_lock(&server->lock);
    server->is_listener_closed = true;
    myco_cond_signal(&server->listener_closed);
    myco_mutex_unlock(&server->lock);
}

static void on_wake(struct http_server *server)
{
    dispatch_outputs(server);
    myco_mutex_lock(&server->lock);
    bool should_stop = server->is_closing && !server->is_listener_closed;
    myco_mutex_unlock(&server->lock);
    if (should_stop) stop_listening(server);
}

void *http_thread_run(void *data)
{
    struct http_server *server = data;
    while (!(server->limits.is_closing && (!server->connections || server->is_close_overdue)))
        lws_service(server->context, 0);
    lws_sul_cancel(&server->close_timer);
    myco_mutex_lock(&server->lock);
    server->is_stopped = true; /* Other threads no longer wake this one. */
    myco_mutex_unlock(&server->lock);
    dispatch_outputs(server);
    lws_context_destroy(server->context);
    http_server_unref(server);
    return NULL;
}

int http_on_socket_event(
    struct lws *socket, enum lws_callback_reasons reason, void *user, void *in, size_t size)
{
    struct http_server *server = lws_context_user(lws_get_context(socket));
    struct http_connection *connection = user;
    switch (reason) {
    case LWS_CALLBACK_OPENSSL_LOAD_EXTRA_SERVER_VERIFY_CERTS: return load_certificate(server, user);
    case LWS_CALLBACK_EVENT_WAIT_CANCELLED: on_wake(server); return 0;
    case LWS_CALLBACK_RAW_RX_FILE: accept_connections(server); return 0;
    case LWS_CALLBACK_RAW_ADOPT: begin_connection(server, connection, socket); return 0;
    case LWS_CALLBACK_RAW_RX:
        lws_set_timeout(socket, NO_PENDING_TIMEOUT, 0); /* Cancels the handshake timeout. */
        return http_connection_read(connection, (struct myco_slice){in, size}) ? 0 : -1;
    case LWS_CALLBACK_RAW_WRITEABLE: return http_connection_write(connection) ? 0 : -1;
    case LWS_CALLBACK_RAW_CLOSE: end_connection(server, connection); return 0;
    case LWS_CALLBACK_TIMER:
        if (socket != server->listener) return http_connection_on_timeout(connection) ? 0 : -1;
        lws_rx_flow_control(socket, 1);
        return 0;
    default: return 0;
    }
}
