/* The state machine of one HTTP connection, which handles one request at a time on the server's
 * thread. It does no I/O: socket.c passes it socket events and implements http_socket_*().
 *
 *     HEAD -> BODY -> RESPONSE -> HEAD, or WEBSOCKET (see websocket.c)
 *
 * Before it closes, a connection enters LINGER and briefly discards its input. Otherwise the kernel
 * would reply to that input with a reset, and the client could lose the response. */
#pragma once

#include "http/server.h"
#include "http/websocket_frames.h"

struct http_connection {
    struct http_server *server; /* NULL until the connection is open */
    void *socket;
    enum {
        HTTP_PHASE_HEAD,
        HTTP_PHASE_BODY,
        HTTP_PHASE_RESPONSE,
        HTTP_PHASE_WEBSOCKET,
        HTTP_PHASE_LINGER
    } phase;
    bool is_rejected; /* Over the connection limit, so it gets a 503 */
    bool keep_alive;  /* Another request may follow */
    char client_address[48];
    struct myco_buf input; /* Received bytes that are not parsed yet */
    size_t scanned_bytes;
    struct http_body body;
    struct http_exchange *exchange; /* The current request; holds a reference */
    uint64_t response_timeout_ms;   /* Time allowed for the response to start */
    struct http_output *output_head, **output_tail;
    bool is_response_started; /* The handler has started its response */
    bool is_response_queued;  /* The last output of the response is queued */
    bool is_handler_done;     /* The handler has sent its last output */
    bool allows_comment;      /* As in the latest output */
    size_t probe_count;       /* Calls of http_connection_probe() that could have written */
    size_t early_bytes;       /* Bytes of the status line that those calls have written */
    struct http_frame_parser frame_parser;
    struct http_output *unsent_pongs; /* A queued output to which more pongs can be added */
    bool has_recent_input;            /* Input arrived since the last timer expiry */
    bool is_ping_pending;             /* A ping was sent since the last input */
    size_t transferred_bytes;         /* Bytes read or written since the last timer expiry */
};

/* The following functions that return bool return false if the socket must be closed now. */
void http_connection_open(
    struct http_connection *connection, struct http_server *server, void *socket);
bool http_connection_read(struct http_connection *connection, struct myco_slice bytes);
/* Only a write shows whether a client has closed its connection, or only its sending side. If the
 * handler waits, this writes what the response allows: its next byte, or an event stream's comment. */
void http_connection_probe(struct http_connection *connection);
/* Writes the queued output. Called on request, and whenever a full socket has drained. */
void http_connection_write(struct http_connection *connection);
bool http_connection_on_timeout(struct http_connection *connection);
/* Queues `output` until the socket is writable, and takes ownership of it. */
void http_connection_queue(struct http_connection *connection, struct http_output *output);
/* Like http_connection_queue(), but writes immediately if possible. Call it only from outside the
 * connection's own callbacks. */
void http_connection_send_now(struct http_connection *connection, struct http_output *output);
void http_connection_close(struct http_connection *connection);
bool http_connection_is_idle(const struct http_connection *connection);

/* Implemented in websocket.c. */

void http_websocket_begin(struct http_connection *connection);
void http_websocket_parse_input(struct http_connection *connection); /* Parses the buffered input */
bool http_websocket_on_timeout(struct http_connection *connection);

/* Implemented by the server, in server.c and socket.c. */

struct http_limits {
    size_t head_size_max;
    uint64_t timeout_ms, idle_timeout_ms;
    bool is_closing;
};
const struct http_limits *http_server_limits(const struct http_server *server);
/* Finds the request's route, and assigns the route's inbox to `exchange`. `route` receives a copy
 * of the route, whose strings must not be used. Returns 0, or the HTTP status with which to reject
 * the request; `methods` then lists the methods that the path allows. */
int http_server_route_request(struct http_server *server, struct http_exchange *exchange,
    struct http_route *route, struct myco_buf *methods);

void http_socket_want_write(void *socket);
/* Buffers what the kernel does not accept. Call it only if the socket is flushed. */
void http_socket_write(void *socket, struct myco_slice bytes);
bool http_socket_is_flushed(void *socket); /* No output is buffered, and no write has failed */
void http_socket_set_reading(void *socket, bool is_enabled);
void http_socket_set_timer(void *socket, uint64_t ms); /* Replaces the previous timer */
void http_socket_shutdown_write(void *socket);         /* Half-closes the socket */
