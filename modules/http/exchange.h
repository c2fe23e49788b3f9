/* An exchange is a request and its response. It is shared between the server's thread and the Lua
 * state that handles the request:
 *
 * - The server's thread posts events to the Lua state's inbox with http_inbox_post().
 * - The Lua state sends output to the server's thread with http_exchange_send().
 *
 * A streamed response pauses while the client is slow: `unsent_bytes` is the backlog, and
 * HTTP_EVENT_WRITABLE reports that it has become small again. */
#pragma once

#include <stdatomic.h>

#include "http/request_body.h"
#include "http/request_head.h"
#include "platform/thread.h"
#include "platform/wakeup.h"

struct http_server;
struct http_connection;

struct http_exchange {
    atomic_uint refcount;
    struct http_server *server;
    struct http_connection *connection; /* Server thread only; NULL after a disconnect */
    struct http_inbox *inbox;           /* Event queue of the handling Lua state */
    unsigned route_id;
    char client_address[48];
    char *head_text; /* The raw request line and headers */
    size_t head_text_size;
    struct myco_buf body;
    size_t charged_body_bytes;   /* Body bytes charged to the server's buffer limit */
    bool is_dispatched;          /* The request was posted to the inbox */
    atomic_bool awaits_response; /* Counts towards the request limit; no response yet */
    atomic_size_t unsent_bytes;
    atomic_bool is_disconnected; /* The client has disconnected */
    atomic_bool is_watched;      /* The handler waits until the client disconnects */
    atomic_bool wants_writable;  /* The handler waits for HTTP_EVENT_WRITABLE */
    atomic_size_t unread_bytes;  /* Size of the WebSocket messages not yet handled */
    atomic_bool is_paused;       /* Reading is paused: too many unread messages */
    struct http_head head;       /* Must be last: the allocation shrinks to drop unused headers */
};

/* Creates an exchange with one reference and a copy of the request head. NULL if out of memory. */
struct http_exchange *http_exchange_new(struct http_server *server, struct myco_slice text);
/* Parses the request head, and shrinks the allocation to fit, which may move `*exchange`. */
bool http_exchange_parse_head(struct http_exchange **exchange, struct http_rejection *rejection);
/* Frees the request head after a WebSocket upgrade, since the connection may last for months. */
void http_exchange_free_head(struct http_exchange *exchange);
void http_exchange_unref(struct http_exchange *exchange);

/* A piece of a response, on its way to the server's thread. */

struct http_output {
    struct http_output *next;
    struct http_exchange *exchange; /* Counted reference */
    struct myco_buf bytes;
    size_t sent_bytes;
    bool is_last;
    bool closes_connection; /* Close the connection to mark the end of the response */
    bool starts_websocket;  /* The connection becomes a WebSocket after this output */
    bool allows_comment;    /* An event stream is at the start of a line after this output */
    bool resumes_reading;   /* An output without bytes, which resumes reading WebSocket messages */
};

/* Sends `bytes` to the client, and takes ownership of them. Can be called on any thread. */
void http_exchange_send(
    struct http_exchange *exchange, struct myco_buf *bytes, bool is_last, bool closes_connection);
/* Sends any kind of output to the client, as http_exchange_send() does for bytes. */
void http_exchange_send_output(struct http_exchange *exchange, struct http_output output);
void http_output_free(struct http_output *output);

#define HTTP_UNREAD_HIGH_WATER ((size_t)256 * 1024) /* Unread bytes that pause reading */
#define HTTP_UNREAD_LOW_WATER  ((size_t)64 * 1024)  /* Unread bytes at which reading resumes */
/* Reports that the handler has consumed a WebSocket message of `size` bytes. */
void http_exchange_consume_message(struct http_exchange *exchange, size_t size);

/* The kinds of events that are queued for the Lua state that handles requests. */

enum http_event_kind {
    HTTP_EVENT_REQUEST,      /* A complete request has arrived */
    HTTP_EVENT_WRITABLE,     /* The unsent backlog has become small */
    HTTP_EVENT_DISCONNECTED, /* The client has disconnected */
    HTTP_EVENT_MESSAGE,      /* A WebSocket message has arrived */
    HTTP_EVENT_ERROR         /* An error to log; it has no exchange */
};

struct http_event {
    struct http_event *next;
    enum http_event_kind kind;
    struct http_exchange *exchange; /* Counted reference */
    struct myco_buf data;           /* The message or error; the receiver frees it */
    bool is_text;
};

struct http_inbox {
    atomic_uint refcount;
    struct http_server *server;   /* Counted reference */
    struct myco_os_wakeup wakeup; /* Set while events are queued */
    unsigned requests_max;
    atomic_uint pending_requests; /* Requests whose response has not started */
    myco_mutex lock;
    bool is_closed;
    struct http_event *head, **tail;
};

struct http_inbox *http_inbox_new(
    struct http_server *server, unsigned requests_max, struct myco_err *err);
void http_inbox_ref(struct http_inbox *inbox);
void http_inbox_unref(struct http_inbox *inbox);
/* The three post functions return false if the inbox is closed. */
bool http_inbox_post(
    struct http_inbox *inbox, enum http_event_kind kind, struct http_exchange *exchange);
bool http_inbox_post_message(struct http_inbox *inbox, struct http_exchange *exchange,
    struct myco_buf *data, bool is_text); /* Takes ownership of `data` */
bool http_inbox_post_error(struct http_inbox *inbox, const struct myco_err *err);
/* Pops the next event, or returns false. The caller gets the event's reference to its exchange. */
bool http_inbox_pop(struct http_inbox *inbox, struct http_event *event);
/* Closes the inbox and discards its events. Queued requests get a 503. */
void http_inbox_close(struct http_inbox *inbox);
