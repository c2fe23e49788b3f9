/* The server's state, shared by server.c (its interface), thread.c (its event loop) and socket.c. */
#pragma once

#include <uv.h>

#include "base/list.h"
#include "env/wakeup.h"
#include "http/connection.h"
#include "listener/tls.h"
#include "platform/acceptor.h"
#include "platform/thread.h"

#define HTTP_READ_SIZE (32 * 1024)

struct http_server {
    atomic_uint refcount;
    struct http_server *next; /* The process's list of servers */
    char address[80];
    char *options; /* The options as text; all users of a shared server must have the same */
    unsigned inbox_count;

    myco_mutex lock;
    myco_cond state_changed; /* Broadcast when `may_accept` or `is_listener_closed` is set */
    struct http_route *routes;
    struct http_output *output_head, **output_tail;
    bool may_accept, is_closing, is_listener_closed, is_stopped;
    atomic_size_t buffered_bytes;
    atomic_uint connection_count;
    atomic_ullong request_count, rejected_count;
    atomic_uint status_counts[HTTP_STATUS_COUNT];
    struct myco_wakeup wakeup; /* Closed once `is_stopped` is set */

    /* Used only on the server's thread, once that runs. */
    uv_loop_t loop;
    uv_tcp_t listener;
    struct myco_os_acceptor *acceptor;
    uv_timer_t close_timer;    /* Deadline for the last responses */
    uv_idle_t deferred_handle; /* Active while there are `deferred_sockets` */
    struct myco_list sockets, deferred_sockets;
    struct http_limits limits;
    unsigned connections_max;
    size_t buffered_bytes_max;
    struct listener_tls *tls; /* NULL for plain HTTP */
    char read_buffer[HTTP_READ_SIZE];
};

struct http_socket {
    struct http_server *server;
    struct myco_list link, deferred_link;
    uv_tcp_t tcp;
    uv_timer_t timer;       /* The connection's timeout */
    uv_timer_t reset_timer; /* Active while the socket is not read */
    unsigned handle_count;
    uv_write_t write;
    uv_shutdown_t shutdown;
    struct listener_tls_session *tls;
    struct myco_buf sending; /* The bytes of `write`, while that is in progress */
    struct myco_buf queued;  /* Output of TLS that waits for `write` */
    bool wants_input, is_reading, has_input_ended;
    struct http_connection connection;
};

/* Listens, and starts the server's thread. The thread holds a reference to the server until the
 * server is closed and has sent its last responses. */
int http_thread_start(
    struct http_server *server, const struct http_options *options, struct myco_err *err);
/* Ends the thread if the server is closing and has no sockets. */
void http_thread_stop_if_drained(struct http_server *server);

bool http_server_add_connection(struct http_server *server); /* False if it exceeds the limit. */
void http_socket_accept(struct http_server *server);
void http_socket_close(struct http_socket *socket);
