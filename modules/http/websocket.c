/* Serves a connection that was upgraded to a WebSocket. Messages are posted to the inbox as they
 * arrive. Reading pauses while too many of them are unread. */
#include "base/mem.h"
#include "http/connection.h"

#define MESSAGE_SIZE_MAX      ((size_t)4 * 1024 * 1024)
#define UNSENT_PONGS_SIZE_MAX ((size_t)32 * 1024)
#define PING_INTERVAL_MS      30000 /* Silence before a ping, and again before disconnecting */

static void queue_frame(struct http_connection *connection, struct myco_buf *bytes, bool is_last)
{
    struct http_output *output = myco_alloc(sizeof *output);
    myco_buf_move(&output->bytes, bytes);
    output->is_last = is_last;
    http_connection_queue(connection, output);
}

static void close_websocket(struct http_connection *connection, int status)
{
    struct myco_buf bytes = {0};
    http_frame_write_close(&bytes, status);
    connection->keep_alive = false;
    http_socket_set_reading(connection->socket, false);
    queue_frame(connection, &bytes, true);
}

/* If the client does not read its pongs, only the latest ones are kept (RFC 6455, 5.5.3). */
static void queue_pong(struct http_connection *connection, struct myco_slice payload)
{
    if (!connection->unsent_pongs) {
        connection->unsent_pongs = myco_alloc(sizeof *connection->unsent_pongs);
        http_connection_queue(connection, connection->unsent_pongs);
    }
    struct myco_buf *bytes = &connection->unsent_pongs->bytes;
    if (bytes->size > UNSENT_PONGS_SIZE_MAX) myco_buf_clear(bytes);
    http_frame_write(bytes, HTTP_FRAME_PONG, payload);
}

static void handle_control_frame(struct http_connection *connection)
{
    const struct http_frame_parser *frames = &connection->frame_parser;
    if (frames->opcode == HTTP_FRAME_CLOSE) close_websocket(connection, frames->close_code);
    if (frames->opcode == HTTP_FRAME_PING)
        queue_pong(connection, myco_buf_as_slice(&frames->control_payload));
}

/* Passes a message to Lua. If too much is unread, pauses reading until
 * http_exchange_consume_message() resumes it. It checks again after pausing, because the handler
 * may have consumed everything before it could see the pause. */
static void dispatch_message(struct http_connection *connection)
{
    struct http_exchange *exchange = connection->exchange;
    struct http_frame_parser *frames = &connection->frame_parser;
    size_t message_size = frames->message_payload.size + 1;
    size_t unread_bytes = atomic_fetch_add(&exchange->unread_bytes, message_size) + message_size;
    /* If the inbox is closed, no handler is left to read the message. */
    (void)http_inbox_post_message(exchange->inbox, exchange, &frames->message_payload,
        frames->message_opcode == HTTP_FRAME_TEXT);
    if (unread_bytes <= HTTP_UNREAD_HIGH_WATER) return;
    atomic_store(&exchange->is_paused, true);
    if (atomic_load(&exchange->unread_bytes) < HTTP_UNREAD_LOW_WATER)
        atomic_store(&exchange->is_paused, false);
}

void http_websocket_parse_input(struct http_connection *connection)
{
    size_t consumed_bytes = 1;
    connection->has_recent_input = true;
    connection->is_ping_pending = false;
    while (connection->input.size && consumed_bytes && !connection->is_response_queued &&
           !atomic_load(&connection->exchange->is_paused)) {
        switch (http_frames_read(
            &connection->frame_parser, myco_buf_as_slice(&connection->input), &consumed_bytes)) {
        case HTTP_FOUND_MESSAGE: dispatch_message(connection); break;
        case HTTP_FOUND_CONTROL: handle_control_frame(connection); break;
        case HTTP_FOUND_ERROR:
            close_websocket(connection, connection->frame_parser.close_code);
            break;
        default: break;
        }
        myco_buf_drop_front(&connection->input, consumed_bytes);
    }
    if (connection->is_response_queued) return;
    if (!connection->input.size) myco_buf_free(&connection->input);
    http_socket_set_reading(connection->socket, !atomic_load(&connection->exchange->is_paused));
}

void http_websocket_begin(struct http_connection *connection)
{
    connection->phase = HTTP_PHASE_WEBSOCKET;
    http_exchange_free_head(connection->exchange);
    connection->frame_parser.message_max = MESSAGE_SIZE_MAX;
    http_socket_set_timer(connection->socket, PING_INTERVAL_MS);
    http_websocket_parse_input(connection);
}

bool http_websocket_on_timeout(struct http_connection *connection)
{
    struct myco_buf bytes = {0};
    if (connection->is_response_queued || connection->is_ping_pending) return false;
    if (!connection->has_recent_input) {
        http_frame_write(&bytes, HTTP_FRAME_PING, (struct myco_slice){NULL, 0});
        queue_frame(connection, &bytes, false);
        /* While reading is paused, the server would not see the client's pong. */
        connection->is_ping_pending = !atomic_load(&connection->exchange->is_paused);
    }
    connection->has_recent_input = false;
    http_socket_set_timer(connection->socket, PING_INTERVAL_MS);
    return true;
}
