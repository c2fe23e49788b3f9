/* A server's thread, which runs an event loop for the listener and the clients' sockets. */
#include <stdio.h>
#include <string.h>

#include "base/assert.h"
#include "base/descriptors.h"
#include "base/err.h"
#include "http/server_private.h"
#include "platform/uv_errno.h"

#define LISTEN_BACKLOG   1024
#define CLOSE_TIMEOUT_MS 5000 /* Time allowed for the last responses at shutdown */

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

static void renew_certificate(struct http_server *server)
{
    struct myco_err err;
    if (!server->tls || listener_tls_renew(server->tls, &err) == 0) return;
    myco_mutex_lock(&server->lock);
    for (struct http_route *route = server->routes; route; route = route->next) {
        if (http_inbox_post_error(route->inbox, &err)) break;
    }
    myco_mutex_unlock(&server->lock);
}

static void on_connection(uv_stream_t *listener, int status)
{
    if (status) {
        myco_descriptors_count_shortage();
        return;
    }
    renew_certificate(listener->data);
    http_socket_accept(listener->data);
}

static void on_wakeup_closed(void *server)
{
    dispatch_outputs(server);
}

/* Closes the remaining handles, after which the loop ends. */
static void close_handles(struct http_server *server)
{
    myco_mutex_lock(&server->lock);
    server->is_stopped = true; /* Other threads no longer wake this one. */
    myco_mutex_unlock(&server->lock);
    uv_close((uv_handle_t *)&server->close_timer, NULL);
    uv_close((uv_handle_t *)&server->deferred_handle, NULL);
    myco_wakeup_close(&server->wakeup, on_wakeup_closed);
}

void http_thread_stop_if_drained(struct http_server *server)
{
    if (server->limits.is_closing && myco_list_empty(&server->sockets)) close_handles(server);
}

static void close_sockets(struct http_server *server, bool only_idle)
{
    MYCO_LIST_EACH (link, &server->sockets) {
        struct http_socket *socket = MYCO_CONTAINER(link, struct http_socket, link);
        if (!only_idle || http_connection_is_idle(&socket->connection)) http_socket_close(socket);
    }
}

static void on_close_timeout(uv_timer_t *timer)
{
    close_sockets(timer->data, false);
}

static void stop_listening(struct http_server *server)
{
    server->limits.is_closing = true;
    myco_os_acceptor_close(server->acceptor);
    myco_os_connection_close(&server->listener, NULL);
    uv_timer_start(&server->close_timer, on_close_timeout, CLOSE_TIMEOUT_MS, 0);
    close_sockets(server, true);
    myco_mutex_lock(&server->lock);
    server->is_listener_closed = true;
    myco_cond_broadcast(&server->state_changed);
    myco_mutex_unlock(&server->lock);
    http_thread_stop_if_drained(server);
}

static void on_wakeup(void *data)
{
    struct http_server *server = data;
    dispatch_outputs(server);
    myco_mutex_lock(&server->lock);
    bool should_stop = server->is_closing && !server->is_listener_closed;
    myco_mutex_unlock(&server->lock);
    if (should_stop) stop_listening(server);
}

static void run_and_close_loop(uv_loop_t *loop)
{
    uv_run(loop, UV_RUN_DEFAULT);
    int rc = uv_loop_close(loop);
    MYCO_ASSERT(rc == 0);
}

static void *run_thread(void *data)
{
    struct http_server *server = data;
    myco_mutex_lock(&server->lock);
    while (!server->may_accept) myco_cond_wait(&server->state_changed, &server->lock);
    myco_mutex_unlock(&server->lock);
    run_and_close_loop(&server->loop);
    listener_tls_free(server->tls);
    http_server_unref(server);
    return NULL;
}

static int start_listening(
    struct http_server *server, const struct http_options *options, struct myco_err *err)
{
    struct sockaddr_storage address;
    int size = sizeof address;
    struct myco_addr addr = {
        .family = strchr(options->host, ':') ? 6 : 4, .port = (uint16_t)options->port};
    if (!myco_os_ip_parse(addr.family, options->host, addr.ip))
        return myco_err(err, MYCO_EINVAL,
            "cannot listen on '%s': the host must be a numeric IP address", options->host);
    myco_addr_to_sockaddr(&addr, &address);
    int rc = uv_tcp_bind(&server->listener, (struct sockaddr *)&address, 0);
    if (rc == 0)
        rc = myco_os_listen(&server->acceptor, &server->listener, LISTEN_BACKLOG, on_connection);
    if (rc == 0) rc = uv_tcp_getsockname(&server->listener, (struct sockaddr *)&address, &size);
    if (rc)
        return myco_err_sys(
            err, myco_os_errno_from_uv(rc), "cannot listen on %s:%d", options->host, options->port);
    bool is_ip_address = myco_addr_from_sockaddr(&addr, &address);
    MYCO_ASSERT(is_ip_address);
    snprintf(server->address, sizeof server->address,
        strchr(options->host, ':') ? "[%s]:%d" : "%s:%d", options->host, addr.port);
    return 0;
}

static int start_serving(
    struct http_server *server, const struct http_options *options, struct myco_err *err)
{
    int rc = start_listening(server, options, err);
    if (rc) return rc;
    if (options->certificate) {
        server->tls = listener_tls_new(options->certificate, options->key, options->client_ca, err);
        if (!server->tls) return myco_err_code(err);
    }
    http_server_ref(server);
    if (myco_thread_start(NULL, run_thread, server) == 0) return 0;
    http_server_unref(server);
    listener_tls_free(server->tls);
    return myco_err(err, MYCO_EIO, "cannot start the HTTP server's thread");
}

int http_thread_start(
    struct http_server *server, const struct http_options *options, struct myco_err *err)
{
    int rc = myco_loop_open(&server->loop, err);
    if (rc) return myco_err_wrap(err, rc, "cannot start the HTTP server");
    if ((rc = myco_wakeup_open(&server->wakeup, &server->loop, on_wakeup, server, err)) == 0) {
        myco_list_init(&server->sockets);
        myco_list_init(&server->deferred_sockets);
        uv_tcp_init(&server->loop, &server->listener);
        uv_timer_init(&server->loop, &server->close_timer);
        uv_idle_init(&server->loop, &server->deferred_handle);
        server->listener.data = server->close_timer.data = server->deferred_handle.data = server;
        if ((rc = start_serving(server, options, err)) == 0) return 0;
        stop_listening(server);
    }
    run_and_close_loop(&server->loop);
    return rc;
}
