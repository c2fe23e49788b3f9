/* A client connection's socket: accepting, reading, writing and closing. */

#include "base/descriptors.h"
#include "base/mem.h"
#include "listener/address.h"
#include "redis/server.h"

#define READ_AHEAD_BYTES      (256u * 1024) /* bytes buffered while a command is in progress */
#define SPARE_BUFFER_SIZE_MAX 4096

/* ── Buffers: a connection holds one only while it has data, and small ones are pooled ── */

void redis_buffer_recycle(struct redis_server *server, struct myco_buf *buf)
{
    bool is_reusable = buf->capacity && buf->capacity <= SPARE_BUFFER_SIZE_MAX &&
                       server->spare_count < REDIS_SPARE_BUFFERS_MAX;
    if (!is_reusable) {
        myco_buf_free(buf);
        return;
    }
    server->spare_buffers[server->spare_count++] =
        (struct myco_buf){.data = buf->data, .capacity = buf->capacity};
    *buf = (struct myco_buf){0};
}

void redis_buffer_acquire(struct redis_server *server, struct myco_buf *buf)
{
    if (!buf->capacity && !buf->failed && server->spare_count)
        *buf = server->spare_buffers[--server->spare_count];
}

void redis_connection_free(struct redis_connection *connection)
{
    struct redis_server *server = connection->server;
    redis_block_leave_wait_queue(connection);
    myco_free(connection->name);
    myco_free(connection->library);
    myco_free(connection->subcommand);
    myco_free(connection->library_version);
    myco_buf_free(&connection->timed_bytes);
    myco_buf_free(&connection->in);
    myco_buf_free(&connection->out);
    myco_buf_free(&connection->sending);
    myco_buf_free(&connection->ciphertext);
    myco_buf_free(&connection->held_pushes);
    redis_multi_clear(&connection->multi);
    myco_buf_free(&connection->scan.keys);
    myco_buf_free(&connection->scan.pattern);
    myco_resp_reader_free(&connection->reader);
    listener_session_free(connection->session);
    myco_free(connection);
    redis_server_unref(server);
}

static void on_closed(uv_handle_t *handle)
{
    struct redis_connection *connection = handle->data;
    connection->state = REDIS_CLOSED;
    if (connection->in_flight)
        redis_report_refusal(connection); /* The request's callback frees the connection. */
    else
        redis_connection_free(connection);
}

void redis_connection_close(struct redis_connection *connection)
{
    if (uv_is_closing((uv_handle_t *)&connection->socket)) return;
    connection->state = REDIS_CLOSING;
    connection->send_progress_ms = 0;
    myco_list_remove(&connection->link);
    myco_list_remove(&connection->deferred_link);
    myco_list_remove(&connection->unsent_link);
    myco_map_del(&connection->server->clients_by_id, connection->id);
    myco_map_del(&connection->server->monitor_clients, connection->id);
    redis_record_topology_probe_on_close(connection);
    redis_block_cancel(connection);
    redis_unsubscribe_all(connection);
    redis_tracking_stop(connection);
    connection->server->connection_count--;
    myco_os_connection_close(&connection->socket, on_closed);
}

static void on_written(uv_write_t *write, int status)
{
    struct redis_connection *connection = write->data;
    connection->send_progress_ms = 0;
    redis_buffer_recycle(connection->server, &connection->sending);
    if (status < 0)
        redis_connection_close(connection);
    else
        redis_process_from_loop(connection); /* Resumes reading commands and sending output. */
}

static void start_async_write(struct redis_connection *connection)
{
    uv_stream_t *socket = (uv_stream_t *)&connection->socket;
    uv_buf_t bytes =
        uv_buf_init((char *)connection->sending.data, (unsigned)connection->sending.size);
    connection->write_request.data = connection;
    if (uv_write(&connection->write_request, socket, &bytes, 1, on_written)) {
        redis_connection_close(connection);
        return;
    }
    connection->unsent_size = connection->sending.size;
    connection->send_progress_ms = uv_now(connection->server->loop);
    redis_server_start_check_timer(connection->server);
}

void redis_connection_send(struct redis_connection *connection)
{
    struct myco_buf *out = &connection->out, *sending = &connection->sending;
    struct myco_buf *ciphertext = &connection->ciphertext;
    if (uv_is_closing((uv_handle_t *)&connection->socket) || sending->size) return;
    if (out->failed) {
        redis_connection_close(connection);
        return;
    }
    if (connection->is_muted) {
        redis_discard_muted_replies(connection);
        connection->out_size_before_mute = 0;
    }
    connection->server->counts.bytes_out += out->size;
    if (connection->session && out->size) {
        bool sent = listener_session_send(connection->session, myco_buf_as_slice(out), ciphertext);
        myco_buf_free(out);
        if (!sent || ciphertext->failed) {
            redis_connection_close(connection);
            return;
        }
    }
    myco_buf_move(sending, connection->session ? ciphertext : out);
    if (sending->size) {
        /* send() is cheaper in the kernel than the write() that libuv uses. */
        ptrdiff_t sent = myco_os_socket_send(connection->fd, sending->data, sending->size);
        if (sent > 0 && (size_t)sent == sending->size)
            myco_buf_clear(sending);
        else if (sent > 0)
            myco_buf_drop_front(sending, (size_t)sent);
        if (sending->size) {
            start_async_write(connection);
            return;
        }
    }
    redis_buffer_recycle(connection->server, sending);
    if (connection->state == REDIS_CLOSING && !connection->is_busy)
        redis_connection_close(connection);
}

void redis_close_after_reply(struct redis_connection *connection)
{
    if (connection->state == REDIS_OPEN) connection->state = REDIS_CLOSING;
}

static void on_alloc(uv_handle_t *handle, size_t size, uv_buf_t *buf)
{
    struct redis_server *server = ((struct redis_connection *)handle->data)->server;
    (void)size;
    *buf = input_deadline_buffer(
        &server->input_deadline, server->read_buffer, sizeof server->read_buffer);
}

static void on_read(uv_stream_t *socket, ssize_t size, const uv_buf_t *buf)
{
    struct redis_connection *connection = socket->data;
    struct myco_slice bytes = {buf->base, size > 0 ? (size_t)size : 0};
    if (size == UV_ENOBUFS && !buf->len) {
        redis_connection_update_reading(connection);
        return;
    }
    if (size == UV_EOF && !connection->wait.command.size) { /* Finish buffered commands first. */
        connection->saw_eof = true;
        redis_process_from_loop(connection);
        return;
    }
    if (size < 0) {
        redis_connection_close(connection);
        return;
    }
    if (connection->session) {
        bool ok = listener_session_receive(
            connection->session, bytes, &connection->in, &connection->ciphertext);
        if (connection->ciphertext.size) redis_connection_send(connection);
        if (!ok) {
            redis_connection_close(connection);
            return;
        }
    } else {
        redis_buffer_acquire(connection->server, &connection->in);
        myco_buf_bytes(&connection->in, bytes.data, bytes.size);
    }
    connection->server->counts.bytes_in += bytes.size;
    connection->in_on_read = true;
    if (connection->in.failed)
        redis_connection_close(connection);
    else if (size && connection->tracking.mode)
        /* Wait one loop iteration, so that the client first gets pending cache invalidations. */
        redis_defer(connection, REDIS_DEFER_INPUT);
    else if (size)
        redis_process_from_loop(connection);
    connection->in_on_read = false;
}

void redis_connection_update_reading(struct redis_connection *connection)
{
    uv_stream_t *socket = (uv_stream_t *)&connection->socket;
    if (uv_is_closing((uv_handle_t *)socket)) return;
    bool should_read =
        connection->state == REDIS_OPEN && !connection->saw_eof &&
        !connection->server->input_deadline.has_passed &&
        connection->out.size < connection->server->options.unsent_bytes_max &&
        (connection->in.size < READ_AHEAD_BYTES || !(connection->is_busy || connection->is_paused));
    if (should_read == connection->is_reading) return;
    connection->is_reading = should_read;
    if (should_read)
        uv_read_start(socket, on_alloc, on_read);
    else
        uv_read_stop(socket);
}

void redis_connection_accept(struct redis_server *server)
{
    struct redis_connection *connection = myco_alloc(sizeof *connection);
    uint64_t now_ms = uv_now(server->loop);
    connection->server = server;
    connection->topology_version = redis_topology_version(server);
    connection->id = ++server->next_id;
    connection->connected_ms = connection->active_ms = now_ms;
    connection->awaited_database_index = -1;
    connection->resp_version = 2;
    uv_tcp_init(server->loop, &connection->socket);
    connection->socket.data = connection;
    server->ref_count++;
    server->connection_count++;
    myco_list_append(&server->connections, &connection->link);
    myco_map_put(&server->clients_by_id, connection->id, connection);
    myco_list_init(&connection->deferred_link);
    myco_list_init(&connection->unsent_link);
    myco_list_init(&connection->wait.link);
    redis_subscriber_lists_init(connection->subs);
    if (myco_os_accept(server->acceptor, &connection->socket)) {
        redis_connection_close(connection);
        return;
    }
    connection->fd = myco_os_socket_of(&connection->socket);
    uv_tcp_nodelay(&connection->socket, 1);
    uv_tcp_keepalive(&connection->socket, 1, 300);
    connection->is_remote =
        !listener_read_peer(&connection->socket, connection->address, sizeof connection->address);
    redis_local_address(
        &connection->socket, connection->local_address, sizeof connection->local_address);
    server->counts.connections++;
    if (!myco_descriptors_admit(connection->fd, MYCO_DESCRIPTOR_CLIENT) ||
        server->connection_count > server->options.connections_max) {
        static const char error[] = "-ERR max number of clients reached\r\n";
        server->counts.rejected++;
        /* The connection is closed whether or not the client gets the reason. */
        if (!server->tls) (void)myco_os_socket_send(connection->fd, error, sizeof error - 1);
        redis_connection_close(connection);
        return;
    }
    struct myco_err err;
    if (server->tls && listener_tls_renew(server->tls, &err))
        server->callbacks.on_error(err.message, server->callbacks.data);
    if (server->tls) connection->session = listener_session_new(server->tls);
    redis_connection_update_reading(connection);
}
