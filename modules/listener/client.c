/* Reads from, writes to and closes a client's socket. */
#include "base/mem.h"
#include "listener/listener.h"

enum {
    READ_AHEAD_MAX = 256 * 1024, /* bytes that are read ahead from a paused client */
    IDLE_CAPACITY_MAX = 1024     /* buffer capacity that an idle client retains */
};

static void shrink_if_empty(struct myco_buf *buf)
{
    if (!buf->size && buf->capacity > IDLE_CAPACITY_MAX) myco_buf_free(buf);
}

size_t listener_buffered_size(const struct listener_client *client)
{
    return client->out.size + client->encrypted.size + client->sending.size;
}

size_t listener_unwritten_size(const struct listener_client *client)
{
    return client->out.size + client->encrypted.size + client->socket.write_queue_size;
}

static void on_closed(uv_handle_t *handle)
{
    struct listener_client *client = handle->data;
    struct listener *listener = client->listener;
    myco_buf_free(&client->in);
    myco_buf_free(&client->out);
    myco_buf_free(&client->encrypted);
    myco_buf_free(&client->sending);
    myco_buf_free(&client->framed_input);
    if (client->framing_state) listener->framed.framing->free_state(client->framing_state);
    listener_session_free(client->session);
    myco_free(client);
    listener_unref(listener);
}

void listener_disconnect(struct listener_client *client)
{
    if (client->is_closed) return;
    client->is_closed = true;
    client->listener->client_count--;
    myco_list_remove(&client->link);
    myco_list_remove(&client->ready);
    myco_map_del(&client->listener->clients_by_id, client->id);
    client->listener->events.closed(client);
    myco_os_connection_close(&client->socket, on_closed);
}

void listener_close_after_flush(struct listener_client *client)
{
    client->is_ending = true;
    listener_client_schedule_write(client);
}

static void on_written(uv_write_t *write, int status)
{
    struct listener_client *client = write->data;
    if (client->is_closed) return;
    myco_buf_clear(&client->sending);
    if (status < 0)
        listener_disconnect(client);
    else
        listener_flush(client);
}

/* Queues the output that the kernel did not accept immediately. */
static void queue_write(struct listener_client *client)
{
    uv_buf_t bytes = uv_buf_init((char *)client->sending.data, (unsigned)client->sending.size);
    client->last_unsent_size = client->sending.size;
    client->last_output_read_ms = uv_now(client->listener->loop);
    if (uv_write(&client->write_request, (uv_stream_t *)&client->socket, &bytes, 1, on_written))
        listener_disconnect(client);
    else
        listener_start_stall_checks(client->listener);
}

/* Encrypts `out`, unless the TLS handshake is still in progress. Returns false on failure. */
static bool encrypt_output(struct listener_client *client)
{
    if (!client->out.size || !listener_session_is_ready(client->session)) return true;
    bool is_sent =
        listener_session_send(client->session, myco_buf_as_slice(&client->out), &client->encrypted);
    myco_buf_clear(&client->out);
    return is_sent && !client->encrypted.failed;
}

/* Frames `out` (e.g. for WebSocket). Waits for the TLS handshake, so nothing is framed twice. */
static void encode_output_frames(struct listener_client *client)
{
    if (!client->out.failed && (!client->session || listener_session_is_ready(client->session)))
        client->listener->framed.framing->encode(client);
}

static void swap_buffers(struct myco_buf *a, struct myco_buf *b)
{
    struct myco_buf old_a = *a;
    *a = *b;
    *b = old_a;
}

void listener_flush(struct listener_client *client)
{
    if (client->is_closed || client->sending.size) return;
    if (client->framing_state) encode_output_frames(client);
    if (client->out.failed || (client->session && !encrypt_output(client))) {
        listener_disconnect(client);
        return;
    }
    swap_buffers(&client->sending, client->session ? &client->encrypted : &client->out);
    struct myco_buf *sending = &client->sending;
    if (sending->size) {
        uv_buf_t bytes = uv_buf_init((char *)sending->data, (unsigned)sending->size);
        int sent = uv_try_write((uv_stream_t *)&client->socket, &bytes, 1);
        if (sent > 0) myco_buf_drop_front(sending, (size_t)sent);
        if (sending->size) {
            queue_write(client);
            return;
        }
    }
    shrink_if_empty(sending);
    shrink_if_empty(&client->out);
    if (client->is_ending) listener_disconnect(client);
}

void listener_client_schedule_write(struct listener_client *client)
{
    if (client->is_closed || !myco_list_empty(&client->ready)) return;
    myco_list_append(&client->listener->ready, &client->ready);
    listener_schedule_flush(client->listener);
}

static void on_alloc(uv_handle_t *handle, size_t size, uv_buf_t *buffer)
{
    struct listener *listener = ((struct listener_client *)handle->data)->listener;
    (void)size;
    *buffer = input_deadline_buffer(
        &listener->input_deadline, listener->read_buffer, sizeof listener->read_buffer);
}

static bool accepts_input(const struct listener_client *client)
{
    return !client->is_paused && !client->is_ending && !client->is_closed;
}

static size_t pass_to_protocol(struct listener_client *client, const uint8_t *bytes, size_t size)
{
    client->is_receiving = true;
    size_t consumed_bytes = client->listener->events.received(client, bytes, size);
    client->is_receiving = false;
    return consumed_bytes;
}

static void deliver_buffered(struct listener_client *client)
{
    if (!client->in.size || !accepts_input(client)) return;
    size_t consumed_bytes = pass_to_protocol(client, client->in.data, client->in.size);
    if (client->is_closed) return;
    if (consumed_bytes) myco_buf_drop_front(&client->in, consumed_bytes);
    shrink_if_empty(&client->in);
}

static void on_read(uv_stream_t *socket, ssize_t size, const uv_buf_t *buffer);

static void start_or_stop_reading(struct listener_client *client)
{
    if (client->is_closed) return;
    bool should_read = !client->is_ending && !client->has_hung_up &&
                       !client->listener->input_deadline.has_passed &&
                       (!client->is_paused || client->in.size < READ_AHEAD_MAX);
    if (should_read == client->is_reading) return;
    client->is_reading = should_read;
    if (should_read)
        uv_read_start((uv_stream_t *)&client->socket, on_alloc, on_read);
    else
        uv_read_stop((uv_stream_t *)&client->socket);
}

static bool decrypt_input(
    struct listener_client *client, struct myco_slice bytes, struct myco_buf *plain)
{
    bool is_open = listener_session_receive(client->session, bytes, plain, &client->encrypted);
    if (client->encrypted.size || client->out.size) listener_flush(client);
    return is_open;
}

/* Passes bytes through TLS and the framing into `in`. Returns false at the end of the input. */
static bool decode_input(struct listener_client *client, struct myco_slice bytes)
{
    if (!client->framing_state) return decrypt_input(client, bytes, &client->in);
    bool is_open = true;
    if (client->session)
        is_open = decrypt_input(client, bytes, &client->framed_input);
    else
        myco_buf_bytes(&client->framed_input, bytes.data, bytes.size);
    if (client->is_closed || client->framed_input.failed) return false;
    if (client->framed_input.size && !client->listener->framed.framing->decode(client))
        return false;
    shrink_if_empty(&client->framed_input);
    return is_open;
}

/* Closes a client once all its input is processed and any closing frame is sent. */
static void finish_client(struct listener_client *client)
{
    if (client->framing_state)
        listener_close_after_flush(client);
    else
        listener_disconnect(client);
}

/* Passes plaintext input to the protocol, and copies only what the protocol does not consume. */
static void deliver_input(struct listener_client *client, const uint8_t *bytes, size_t size)
{
    size_t consumed_bytes = 0;
    bool can_bypass_buffer = !client->in.size && accepts_input(client);
    if (can_bypass_buffer) consumed_bytes = pass_to_protocol(client, bytes, size);
    if (client->is_closed) return;
    myco_buf_bytes(&client->in, bytes + consumed_bytes, size - consumed_bytes);
    if (!can_bypass_buffer) deliver_buffered(client);
}

static void on_read(uv_stream_t *socket, ssize_t size, const uv_buf_t *buffer)
{
    struct listener_client *client = socket->data;
    if (size == UV_ENOBUFS && !buffer->len) {
        start_or_stop_reading(client);
        return;
    }
    client->last_received_ms = uv_now(client->listener->loop);
    if (size < 0) {
        client->has_hung_up = true;
    } else if (client->session || client->framing_state) {
        client->has_hung_up = !decode_input(client, myco_bytes(buffer->base, (size_t)size));
        deliver_buffered(client);
    } else {
        deliver_input(client, (const uint8_t *)buffer->base, (size_t)size);
    }
    if (client->has_hung_up && (!client->is_paused || !client->in.size)) finish_client(client);
    if (client->in.failed) listener_disconnect(client);
    start_or_stop_reading(client);
}

void listener_extend_input_deadline(struct listener *listener, double time_ms)
{
    if (!input_deadline_extend(&listener->input_deadline, time_ms)) return;
    MYCO_LIST_EACH (link, &listener->clients)
        start_or_stop_reading(MYCO_CONTAINER(link, struct listener_client, link));
}

void listener_pause(struct listener_client *client)
{
    client->is_paused = true;
}

void listener_resume(struct listener_client *client)
{
    client->is_paused = false;
    if (client->is_receiving) return;
    deliver_buffered(client);
    if (client->has_hung_up && !client->is_paused) finish_client(client);
    start_or_stop_reading(client);
}

void listener_start_tls(struct listener_client *client)
{
    struct listener *listener = client->listener;
    struct myco_err err;
    listener_flush(client);
    if (listener_tls_renew(listener->tls, &err))
        listener->events.on_error(err.message, listener->events.data);
    client->session = listener_session_new(listener->tls);
}
