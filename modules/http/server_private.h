/* The server's state, shared by server.c (its interface) and thread.c (its sockets). */
#pragma once

#include <libwebsockets.h>

#include "http/connection.h"
#include "listener/certificate_reload.h"
#include "platform/thread.h"

struct http_server {
    atomic_uint refcount;
    struct http_server *next; /* The process's list of servers */
    char address[80];
    char *options; /* The options as text; all users of a shared server must have the same */
    unsigned inbox_count;

    myco_mutex lock;
    myco_cond listener_closed; /* Signalled when the listener has closed */
    struct http_route *routes;
    struct http_output *output_head, **output_tail;
    bool is_closing, is_listener_closed, is_stopped;
    atomic_size_t buffered_bytes;
    atomic_uint connection_count;
    atomic_ullong request_count, rejected_count;
    atomic_uint status_counts[HTTP_STATUS_COUNT];

    /* Used only on the server's thread. */
    struct lws_context *context;
    struct lws_vhost *vhost;
    struct lws *listener;
    lws_sorted_usec_list_t close_timer; /* Deadline for the last responses */
    bool is_close_overdue;
    struct http_connection *connections;
    struct http_limits limits;
    unsigned connections_max;
    size_t buffered_bytes_max;
    struct http_certificate certificate;
    SSL_CTX *tls;         /* NULL for plain HTTP */
    struct myco_err *err; /* Set only while the server is being opened */
};

/* The server thread. Ends once the server is closed and flushed, releasing one reference to it. */
void *http_thread_run(void *server);
/* Handles all libwebsockets callbacks. */
int http_on_socket_event(
    struct lws *socket, enum lws_callback_reasons reason, void *user, void *in, size_t size);
struct lws *http_thread_adopt_fd(struct http_server *server, int fd, lws_adoption_type type);
