/* A client's socket, on libuv. It adds TLS and timers, and passes plain bytes to connection.c.
 *
 * A socket is closed in two steps, so that connection.c is never freed inside its own calls: after
 * http_socket_close() the http_socket_*() functions do nothing, and later the connection ends. */
#include "platform/socket.h"
#include "base/descriptors.h"
#include "base/mem.h"
#include "http/server_private.h"

#define RESET_CHECK_INTERVAL_MS 250

static bool is_closing(const struct http_socket *socket)
{
    return uv_is_closing((const uv_handle_t *)&socket->tcp);
}

static void on_handle_closed(uv_handle_t *handle)
{
    struct http_socket *socket = handle->data;
    struct http_server *server = socket->server;
    if (--socket->handle_count > 0) return;
    if (socket->connection.server) {
        http_connection_close(&socket->connection);
        atomic_fetch_sub(&server->connection_count, 1);
    }
    listener_session_free(socket->tls);
    myco_buf_free(&socket->queued);
    myco_buf_free(&socket->sending);
    myco_list_remove(&socket->link);
    myco_free(socket);
    http_thread_stop_if_drained(server);
}

void http_socket_close(struct http_socket *socket)
{
    if (is_closing(socket)) return;
    myco_list_remove(&socket->deferred_link);
    myco_os_connection_close(&socket->tcp, on_handle_closed);
    uv_close((uv_handle_t *)&socket->timer, on_handle_closed);
    uv_close((uv_handle_t *)&socket->reset_timer, on_handle_closed);
}

/* ── Work that must not run inside the connection's own calls ── */

static void resume(struct http_socket *socket)
{
    http_connection_write(&socket->connection);
    if (socket->has_input_ended && socket->wants_input) http_socket_close(socket);
}

static void run_deferred(uv_idle_t *idle)
{
    struct http_server *server = idle->data;
    struct myco_list due, *link;
    uv_idle_stop(idle);
    myco_list_init(&due);
    while ((link = myco_list_pop(&server->deferred_sockets))) myco_list_append(&due, link);
    while ((link = myco_list_pop(&due)))
        resume(MYCO_CONTAINER(link, struct http_socket, deferred_link));
}

static void defer_resume(struct http_socket *socket)
{
    if (is_closing(socket) || !myco_list_empty(&socket->deferred_link)) return;
    myco_list_append(&socket->server->deferred_sockets, &socket->deferred_link);
    uv_idle_start(&socket->server->deferred_handle, run_deferred);
}

/* ── Writing ── */

static void flush(struct http_socket *socket);

static void on_written(uv_write_t *request, int status)
{
    struct http_socket *socket = request->handle->data;
    myco_buf_free(&socket->sending);
    if (status) http_socket_close(socket);
    flush(socket);
    if (http_socket_is_flushed(socket)) resume(socket);
}

/* Sends what the kernel accepts, and leaves a copy of the rest to libuv. */
static void send_bytes(struct http_socket *socket, struct myco_slice bytes)
{
    ptrdiff_t sent = myco_os_socket_send(myco_os_socket_of(&socket->tcp), bytes.data, bytes.size);
    if (sent < 0) sent = 0; /* If the connection has failed, so will the write below. */
    if ((size_t)sent == bytes.size) return;
    myco_buf_bytes(&socket->sending, (const char *)bytes.data + sent, bytes.size - (size_t)sent);
    uv_buf_t rest = uv_buf_init((char *)socket->sending.data, (unsigned)socket->sending.size);
    if (socket->sending.failed ||
        uv_write(&socket->write, (uv_stream_t *)&socket->tcp, &rest, 1, on_written))
        http_socket_close(socket);
}

/* Sends the output of TLS, unless a write is in progress. */
static void flush(struct http_socket *socket)
{
    if (socket->queued.failed) http_socket_close(socket);
    if (is_closing(socket) || socket->sending.size || !socket->queued.size) return;
    send_bytes(socket, myco_buf_as_slice(&socket->queued));
    myco_buf_free(&socket->queued);
}

bool http_socket_is_flushed(void *data)
{
    const struct http_socket *socket = data;
    return !socket->sending.size && !is_closing(socket);
}

void http_socket_want_write(void *socket)
{
    if (http_socket_is_flushed(socket)) defer_resume(socket); /* Otherwise, on_written() resumes. */
}

void http_socket_write(void *data, struct myco_slice bytes)
{
    struct http_socket *socket = data;
    if (!socket->tls)
        send_bytes(socket, bytes);
    else if (listener_session_send(socket->tls, bytes, &socket->queued))
        flush(socket);
    else
        http_socket_close(socket);
}

void http_socket_shutdown_write(void *data)
{
    struct http_socket *socket = data;
    if (socket->tls) listener_session_shut_down(socket->tls, &socket->queued);
    flush(socket);
    if (uv_shutdown(&socket->shutdown, (uv_stream_t *)&socket->tcp, NULL))
        http_socket_close(socket);
}

/* ── Reading ──
 *
 * When the connection wants no input, reading continues until its buffer is full. That shows when
 * the client leaves, and saves two system calls per request. */

static bool is_input_full(const struct http_socket *socket)
{
    return !socket->wants_input && socket->connection.input.size >= HTTP_READ_SIZE;
}

/* A socket that is neither read nor written reports no errors, but an empty send does. */
static void check_for_reset(uv_timer_t *timer)
{
    struct http_socket *socket = timer->data;
    http_connection_probe(&socket->connection);
    if (is_closing(socket)) return;
    ptrdiff_t rc = myco_os_socket_send(myco_os_socket_of(&socket->tcp), "", 0);
    if (rc < 0 && rc != UV_EAGAIN) http_socket_close(socket);
}

static void stop_reading(struct http_socket *socket)
{
    socket->is_reading = false;
    uv_read_stop((uv_stream_t *)&socket->tcp);
    uv_timer_start(&socket->reset_timer, check_for_reset, 0, RESET_CHECK_INTERVAL_MS);
}

static bool deliver_input(struct http_socket *socket, struct myco_slice bytes)
{
    if (!socket->tls) return http_connection_read(&socket->connection, bytes);
    struct myco_buf plain = {0};
    socket->has_input_ended =
        !listener_session_receive(socket->tls, bytes, &plain, &socket->queued);
    flush(socket);
    bool is_ok =
        !plain.failed && socket->queued.size <= HTTP_READ_SIZE &&
        (!plain.size || http_connection_read(&socket->connection, myco_buf_as_slice(&plain)));
    myco_buf_free(&plain);
    return is_ok;
}

static void on_alloc(uv_handle_t *handle, size_t size, uv_buf_t *buffer)
{
    const struct http_socket *socket = handle->data;
    (void)size;
    *buffer = uv_buf_init(socket->server->read_buffer, HTTP_READ_SIZE);
}

/* A client that has only closed its sending side still gets its response. */
static void on_read(uv_stream_t *stream, ssize_t size, const uv_buf_t *buffer)
{
    struct http_socket *socket = stream->data;
    bool is_ok = size == UV_EOF;
    if (size == 0) return;
    if (size > 0)
        is_ok = deliver_input(socket, myco_bytes(buffer->base, (size_t)size));
    else
        socket->has_input_ended = true;
    if (!is_ok || (socket->has_input_ended && socket->wants_input))
        http_socket_close(socket);
    else if (socket->has_input_ended || is_input_full(socket))
        stop_reading(socket);
}

void http_socket_set_reading(void *data, bool is_enabled)
{
    struct http_socket *socket = data;
    socket->wants_input = is_enabled;
    if (socket->is_reading && is_input_full(socket)) stop_reading(socket);
    if (!is_enabled || socket->is_reading || is_closing(socket)) return;
    if (socket->has_input_ended) {
        defer_resume(socket); /* The connection may first find another request in its buffer. */
        return;
    }
    socket->is_reading = true;
    uv_timer_stop(&socket->reset_timer);
    if (uv_read_start((uv_stream_t *)&socket->tcp, on_alloc, on_read)) http_socket_close(socket);
}

/* ── Timeouts and accepting ── */

static void on_timeout(uv_timer_t *timer)
{
    struct http_socket *socket = timer->data;
    if (!http_connection_on_timeout(&socket->connection)) http_socket_close(socket);
}

void http_socket_set_timer(void *data, uint64_t ms)
{
    struct http_socket *socket = data;
    uv_timer_start(&socket->timer, on_timeout, ms, 0);
}

static void open_connection(struct http_socket *socket)
{
    struct http_server *server = socket->server;
    struct http_connection *connection = &socket->connection;
    struct sockaddr_storage address;
    struct myco_addr peer;
    int size = sizeof address;
    if (uv_tcp_getpeername(&socket->tcp, (struct sockaddr *)&address, &size) == 0 &&
        myco_addr_from_sockaddr(&peer, &address))
        myco_os_ip_text(peer.family, peer.ip, connection->client_address);
    uv_tcp_nodelay(&socket->tcp, 1);
    if (server->tls) socket->tls = listener_session_new(server->tls);
    connection->is_rejected = !http_server_add_connection(server);
    if (connection->is_rejected) atomic_fetch_add(&server->rejected_count, 1);
    http_connection_open(connection, server, socket);
    http_socket_set_reading(socket, true);
}

/* Responds without waiting for the request or a TLS handshake, which would hold the descriptor. */
static void reject_immediately(struct http_socket *socket)
{
    static const char response[] = "HTTP/1.1 503 Service Unavailable\r\n"
                                   "Content-Type: text/plain\r\nContent-Length: 54\r\n"
                                   "Retry-After: 1\r\nConnection: close\r\n\r\n"
                                   "the server has too many open connections: retry later\n";
    atomic_fetch_add(&socket->server->rejected_count, 1);
    if (!socket->server->tls)
        /* The connection is closed whether or not the client gets the reason. */
        (void)myco_os_socket_send(myco_os_socket_of(&socket->tcp), response, sizeof response - 1);
    http_socket_close(socket);
}

void http_socket_accept(struct http_server *server)
{
    struct http_socket *socket = myco_alloc(sizeof *socket);
    socket->server = server;
    uv_tcp_init(&server->loop, &socket->tcp);
    uv_timer_init(&server->loop, &socket->timer);
    uv_timer_init(&server->loop, &socket->reset_timer);
    socket->tcp.data = socket->timer.data = socket->reset_timer.data = socket;
    socket->handle_count = 3;
    myco_list_init(&socket->deferred_link);
    myco_list_append(&server->sockets, &socket->link);
    /* At twice the limit, too many connections are already being rejected with a 503. */
    if (myco_os_accept(server->acceptor, &socket->tcp) ||
        atomic_load(&server->connection_count) >= 2 * server->connections_max)
        http_socket_close(socket);
    else if (!myco_descriptors_admit(myco_os_socket_of(&socket->tcp), MYCO_DESCRIPTOR_CLIENT))
        reject_immediately(socket);
    else
        open_connection(socket);
}
