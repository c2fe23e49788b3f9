/* The state machine of one HTTP connection, which connection.h describes. */
#include "http/connection.h"

#include <stdio.h>

#include "base/mem.h"
#include "http/response.h"

#define WRITE_SIZE_MAX    (32 * 1024) /* Largest single write */
#define CLOSE_LINGER_MS   1000
#define STATUS_LINE_START "HTTP/1.1 "
/* Bytes per ms. A client that stays below this rate for a whole timeout is disconnected. */
#define BYTES_PER_MS_MIN 1

static void restart_timeout(struct http_connection *connection)
{
    http_socket_set_timer(connection->socket, http_server_limits(connection->server)->timeout_ms);
}

void http_connection_open(
    struct http_connection *connection, struct http_server *server, void *socket)
{
    connection->server = server;
    connection->socket = socket;
    connection->output_tail = &connection->output_head;
    restart_timeout(connection);
}

bool http_connection_is_idle(const struct http_connection *connection)
{
    return connection->phase == HTTP_PHASE_HEAD && !connection->input.size;
}

static void record_sent_bytes(struct http_output *output, size_t size)
{
    struct http_exchange *exchange = output->exchange;
    output->sent_bytes += size;
    if (!exchange) return;
    size_t unsent_before = atomic_fetch_sub(&exchange->unsent_bytes, size);
    if (unsent_before - size < HTTP_UNSENT_LOW_WATER &&
        atomic_exchange(&exchange->wants_writable, false))
        /* If the inbox is closed, no handler waits for the event. */
        (void)http_inbox_post(exchange->inbox, HTTP_EVENT_WRITABLE, exchange);
}

/* Appends `output` to the write queue. Frees it and returns false if the response has ended. */
static bool append_output(struct http_connection *connection, struct http_output *output)
{
    if (connection->is_response_queued) { /* The response ended: the client closed the WebSocket. */
        connection->is_handler_done |= output->is_last;
        http_output_free(output);
        return false;
    }
    if (connection->early_bytes) record_sent_bytes(output, connection->early_bytes);
    connection->early_bytes = 0;
    if (!connection->is_response_started || output->is_last) connection->probe_count = 0;
    connection->allows_comment = output->allows_comment;
    *connection->output_tail = output;
    connection->output_tail = &output->next;
    connection->is_response_queued |= output->is_last;
    connection->is_response_started |= output->exchange != NULL;
    connection->is_handler_done |= output->is_last && output->exchange;
    connection->keep_alive &= !output->closes_connection;
    if (connection->phase == HTTP_PHASE_RESPONSE) restart_timeout(connection);
    if (output->starts_websocket) http_websocket_begin(connection);
    return true;
}

void http_connection_queue(struct http_connection *connection, struct http_output *output)
{
    if (append_output(connection, output)) http_socket_want_write(connection->socket);
}

void http_connection_send_now(struct http_connection *connection, struct http_output *output)
{
    if (append_output(connection, output)) http_connection_write(connection);
}

/* Detaches the current request, and notifies its handler if that has not finished responding. */
static void detach_exchange(struct http_connection *connection)
{
    struct http_exchange *exchange = connection->exchange;
    if (!exchange) return;
    connection->exchange = NULL;
    exchange->connection = NULL;
    atomic_store(&exchange->is_disconnected, true);
    if (exchange->is_dispatched && !connection->is_handler_done)
        /* If the inbox is closed, no handler waits for the event. */
        (void)http_inbox_post(exchange->inbox, HTTP_EVENT_DISCONNECTED, exchange);
    http_exchange_unref(exchange);
}

/* Returns a stand-in for a request whose head could not be read. Only HEAD affects the response. */
static const struct http_head *unparsed_head(const struct myco_buf *input)
{
    static const struct http_head head_request = {.method = {"HEAD", 4}}, other_request = {0};
    return input->size >= 5 && memcmp(input->data, "HEAD ", 5) == 0 ? &head_request
                                                                    : &other_request;
}

/* Sends an error response. The connection closes afterwards unless the whole request was read. */
static void send_error(
    struct http_connection *connection, int status, const char *detail, struct myco_slice headers)
{
    struct http_exchange *exchange = connection->exchange;
    struct http_output *output = myco_alloc(sizeof *output);
    if (connection->phase != HTTP_PHASE_RESPONSE) { /* No other thread has the request yet. */
        connection->keep_alive = false;
        if (exchange) exchange->head.keep_alive = false;
    }
    http_write_error_response(&output->bytes,
        exchange ? &exchange->head : unparsed_head(&connection->input), status, detail, headers);
    http_server_count_response(connection->server, status);
    output->is_last = true;
    detach_exchange(connection);
    connection->phase = HTTP_PHASE_RESPONSE;
    http_socket_set_reading(connection->socket, false);
    http_connection_queue(connection, output);
}

static void reject_request(struct http_connection *connection, int status, const char *reason)
{
    send_error(connection, status, reason, (struct myco_slice){NULL, 0});
}

static void dispatch_request(struct http_connection *connection)
{
    struct http_exchange *exchange = connection->exchange;
    connection->phase = HTTP_PHASE_RESPONSE;
    http_socket_set_reading(connection->socket, false);
    http_socket_set_timer(connection->socket, connection->response_timeout_ms);
    exchange->is_dispatched = http_inbox_post(exchange->inbox, HTTP_EVENT_REQUEST, exchange);
    if (!exchange->is_dispatched) reject_request(connection, 503, "the server is shutting down");
}

static void parse_body(struct http_connection *connection)
{
    struct http_exchange *exchange = connection->exchange;
    struct http_rejection rejection = {0};
    size_t consumed_bytes = http_body_parse(
        &connection->body, myco_buf_as_slice(&connection->input), &exchange->body, &rejection);
    myco_buf_drop_front(&connection->input, consumed_bytes);
    ptrdiff_t added_bytes = (ptrdiff_t)(exchange->body.size - exchange->charged_body_bytes);
    exchange->charged_body_bytes = exchange->body.size;
    if (!http_server_add_buffered(connection->server, added_bytes))
        rejection = (struct http_rejection){
            503, "the server is buffering too much request data: retry later"};
    if (exchange->body.failed)
        rejection = (struct http_rejection){413, "the request body is too large"};
    if (rejection.status)
        reject_request(connection, rejection.status, rejection.reason);
    else if (connection->body.state == HTTP_BODY_DONE)
        dispatch_request(connection);
}

static void send_100_continue(struct http_connection *connection)
{
    if (!connection->exchange->head.expects_continue || connection->input.size) return;
    struct http_output *output = myco_alloc(sizeof *output);
    myco_buf_printf(&output->bytes, "HTTP/1.1 100 Continue\r\n\r\n");
    http_connection_queue(connection, output);
}

static void begin_body(struct http_connection *connection, const struct http_route *route)
{
    char error_detail[80];
    struct http_exchange *exchange = connection->exchange;
    if (exchange->head.content_length > route->body_size_max) {
        snprintf(error_detail, sizeof error_detail,
            "the request body exceeds the limit of %zu bytes", route->body_size_max);
        reject_request(connection, 413, error_detail);
        return;
    }
    exchange->body.size_max = route->body_size_max;
    connection->response_timeout_ms = route->timeout_ms;
    connection->phase = HTTP_PHASE_BODY;
    connection->transferred_bytes = 0;
    restart_timeout(connection);
    http_body_begin(&connection->body, &exchange->head);
    if (connection->body.state == HTTP_BODY_DONE)
        dispatch_request(connection);
    else
        send_100_continue(connection);
}

/* Responds to OPTIONS, and to requests that no route can accept. */
static void respond_without_route(
    struct http_connection *connection, int status, struct myco_buf *methods)
{
    struct myco_buf headers = {0};
    const struct http_head *head = &connection->exchange->head;
    bool has_body = head->is_chunked || head->content_length;
    if (!has_body) connection->phase = HTTP_PHASE_RESPONSE; /* No body, so keep-alive works. */
    if (methods->size)
        myco_buf_printf(
            &headers, "Allow: %.*s, OPTIONS\r\n", (int)methods->size, (char *)methods->data);
    switch (status) {
    case 204: send_error(connection, 204, "", myco_buf_as_slice(&headers)); break;
    case 404: reject_request(connection, 404, "no route matches this path"); break;
    case 405:
        send_error(connection, 405,
            "this path does not support the request method: see the Allow header",
            myco_buf_as_slice(&headers));
        break;
    default: reject_request(connection, status, "too many requests are in progress: retry later");
    }
    myco_buf_free(&headers);
}

static void begin_request(struct http_connection *connection)
{
    struct http_rejection rejection = {0};
    struct http_route route;
    struct myco_buf allowed_methods = {0};
    if (!http_exchange_parse_head(&connection->exchange, &rejection)) {
        reject_request(connection, rejection.status, rejection.reason);
        return;
    }
    struct http_exchange *exchange = connection->exchange;
    connection->keep_alive = exchange->head.keep_alive && !connection->is_rejected &&
                             !http_server_limits(connection->server)->is_closing;
    exchange->head.keep_alive = connection->keep_alive;
    if (connection->is_rejected) {
        reject_request(connection, 503, "the server has too many open connections: retry later");
        return;
    }
    if (http_server_limits(connection->server)->is_closing) {
        reject_request(connection, 503, "the server is shutting down");
        return;
    }
    int status = http_server_route_request(connection->server, exchange, &route, &allowed_methods);
    if (status)
        respond_without_route(connection, status, &allowed_methods);
    else
        begin_body(connection, &route);
    myco_buf_free(&allowed_methods);
}

/* Old clients send a CRLF between requests. Returns true if the input has the start of a request. */
static bool skip_empty_lines(struct http_connection *connection)
{
    struct myco_buf *in = &connection->input;
    while (in->size >= 2 && in->data[0] == '\r' && in->data[1] == '\n') myco_buf_drop_front(in, 2);
    if (!in->size)
        http_socket_set_timer(
            connection->socket, http_server_limits(connection->server)->idle_timeout_ms);
    return in->size > 1 || (in->size && in->data[0] != '\r');
}

/* Parses the request head and starts the request. Returns false if the head is incomplete. */
static bool parse_head(struct http_connection *connection)
{
    struct myco_buf *in = &connection->input;
    struct http_rejection rejection = {0};
    if (!skip_empty_lines(connection)) return false;
    size_t head_size =
        http_head_find_end(in->data, in->size, &connection->scanned_bytes, &rejection);
    size_t size_max = http_server_limits(connection->server)->head_size_max;
    if (!rejection.status && (head_size ? head_size : in->size) > size_max)
        rejection = (struct http_rejection){431, "the request headers are too large"};
    if (rejection.status) {
        reject_request(connection, rejection.status, rejection.reason);
        return true;
    }
    if (!head_size) return false;
    struct http_exchange *exchange =
        http_exchange_new(connection->server, (struct myco_slice){in->data, head_size});
    if (!exchange) {
        reject_request(connection, 503, "out of memory");
        return true;
    }
    myco_buf_drop_front(in, head_size);
    connection->scanned_bytes = 0;
    exchange->connection = connection;
    memcpy(exchange->client_address, connection->client_address, sizeof exchange->client_address);
    connection->exchange = exchange;
    begin_request(connection);
    return true;
}

/* Parses the buffered input until a request is waiting for its response. */
static void parse_requests(struct http_connection *connection)
{
    while (connection->input.size) {
        if (connection->phase == HTTP_PHASE_HEAD && !parse_head(connection)) return;
        if (connection->phase == HTTP_PHASE_BODY) {
            parse_body(connection);
            if (connection->phase == HTTP_PHASE_BODY) return;
        }
        if (connection->phase == HTTP_PHASE_RESPONSE) return;
    }
    myco_buf_free(&connection->input); /* Keeps idle connections small. */
}

bool http_connection_read(struct http_connection *connection, struct myco_slice bytes)
{
    if (connection->phase == HTTP_PHASE_LINGER) return true;
    if (http_connection_is_idle(connection)) restart_timeout(connection);
    connection->transferred_bytes += bytes.size;
    myco_buf_bytes(&connection->input, bytes.data, bytes.size);
    if (connection->input.failed) return false;
    if (connection->phase == HTTP_PHASE_WEBSOCKET)
        http_websocket_parse_input(connection);
    else
        parse_requests(connection);
    return true;
}

static void start_lingering_close(struct http_connection *connection)
{
    connection->phase = HTTP_PHASE_LINGER;
    myco_buf_free(&connection->input);
    http_socket_shutdown_write(connection->socket);
    http_socket_set_reading(connection->socket, true);
    http_socket_set_timer(connection->socket, CLOSE_LINGER_MS);
}

static void end_response(struct http_connection *connection)
{
    const struct http_limits *limits = http_server_limits(connection->server);
    detach_exchange(connection);
    connection->is_response_queued = connection->is_response_started = connection->is_handler_done =
        false;
    if (!connection->keep_alive || limits->is_closing) {
        start_lingering_close(connection);
        return;
    }
    connection->phase = HTTP_PHASE_HEAD;
    http_socket_set_timer(
        connection->socket, connection->input.size ? limits->timeout_ms : limits->idle_timeout_ms);
    http_socket_set_reading(connection->socket, true);
    parse_requests(connection);
}

static void pop_sent_output(struct http_connection *connection)
{
    struct http_output *output = connection->output_head;
    if (output->sent_bytes < output->bytes.size) return;
    connection->output_head = output->next;
    if (!connection->output_head) connection->output_tail = &connection->output_head;
    http_output_free(output);
}

void http_connection_write(struct http_connection *connection)
{
    while (connection->output_head && http_socket_is_flushed(connection->socket)) {
        struct http_output *output = connection->output_head;
        size_t size = output->bytes.size - output->sent_bytes;
        if (output == connection->unsent_pongs) connection->unsent_pongs = NULL;
        if (size > WRITE_SIZE_MAX) size = WRITE_SIZE_MAX;
        if (size)
            http_socket_write(
                connection->socket, myco_bytes(output->bytes.data + output->sent_bytes, size));
        connection->transferred_bytes += size;
        record_sent_bytes(output, size);
        pop_sent_output(connection);
    }
    if (http_socket_is_flushed(connection->socket) && connection->phase <= HTTP_PHASE_WEBSOCKET &&
        connection->is_response_queued)
        end_response(connection);
}

void http_connection_probe(struct http_connection *connection)
{
    struct http_exchange *exchange = connection->exchange;
    if (!exchange || connection->output_head || !http_socket_is_flushed(connection->socket)) return;
    bool has_early_byte = !connection->is_response_started && atomic_load(&exchange->is_watched) &&
                          connection->early_bytes < strlen(STATUS_LINE_START);
    if (!has_early_byte && !connection->allows_comment) return;
    /* The interval doubles, so the few early bytes last for half a minute. The first ones are close
     * together, because a TCP proxy must fail to forward one write before it rejects the next. */
    size_t count = connection->probe_count++;
    if (count & (count - 1)) return;
    struct myco_buf bytes = {0};
    if (has_early_byte)
        myco_buf_bytes(&bytes, &STATUS_LINE_START[connection->early_bytes], 1);
    else
        http_write_chunk(&bytes, &exchange->head, myco_bytes(":\n", 2));
    if (!bytes.failed) {
        connection->early_bytes += has_early_byte;
        http_socket_write(connection->socket, myco_buf_as_slice(&bytes));
    }
    myco_buf_free(&bytes);
}

/* Returns true if the client has met the minimum transfer rate, and restarts the timer. */
static bool meets_min_transfer_rate(struct http_connection *connection)
{
    uint64_t timeout_ms = http_server_limits(connection->server)->timeout_ms;
    bool has_progressed = connection->transferred_bytes >= timeout_ms * BYTES_PER_MS_MIN;
    connection->transferred_bytes = 0;
    http_socket_set_timer(connection->socket, timeout_ms);
    return has_progressed;
}

bool http_connection_on_timeout(struct http_connection *connection)
{
    static const char timed_out[] = "timed out waiting for the complete request";
    switch (connection->phase) {
    case HTTP_PHASE_HEAD:
        if (!connection->input.size) return false;
        reject_request(connection, 408, timed_out);
        return true;
    case HTTP_PHASE_BODY:
        if (!meets_min_transfer_rate(connection)) reject_request(connection, 408, timed_out);
        return true;
    case HTTP_PHASE_RESPONSE:
        if (connection->output_head) return meets_min_transfer_rate(connection);
        if (connection->is_response_queued) return false; /* Timed out sending the response. */
        if (connection->is_response_started) return true; /* Streaming has no time limit. */
        reject_request(connection, 503, "timed out waiting for the request handler to respond");
        return true;
    case HTTP_PHASE_WEBSOCKET:
        return connection->output_head ? meets_min_transfer_rate(connection)
                                       : http_websocket_on_timeout(connection);
    default: return false;
    }
}

void http_connection_close(struct http_connection *connection)
{
    http_frames_free(&connection->frame_parser);
    detach_exchange(connection);
    myco_buf_free(&connection->input);
    while (connection->output_head) {
        struct http_output *output = connection->output_head;
        connection->output_head = output->next;
        http_output_free(output);
    }
}
