/* Opens, shares and closes servers. Other threads change the routes and queue output under the
 * server's lock, and then wake the server's thread (thread.c). */
#include "http/server.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "http/response.h"
#include "http/server_private.h"
#include "platform/race_detector.h"
#include "platform/thread.h"

static myco_mutex open_servers_lock = MYCO_MUTEX_INIT;
static struct http_server *open_servers;

void http_server_ref(struct http_server *server)
{
    atomic_fetch_add(&server->refcount, 1);
}

void http_server_unref(struct http_server *server)
{
    myco_race_release(server);
    if (atomic_fetch_sub(&server->refcount, 1) != 1) return;
    myco_race_acquire(server);
    myco_mutex_destroy(&server->lock);
    myco_cond_destroy(&server->state_changed);
    myco_free(server->options);
    myco_free(server);
}

bool http_server_add_connection(struct http_server *server)
{
    return atomic_fetch_add(&server->connection_count, 1) < server->connections_max;
}

bool http_server_add_buffered(struct http_server *server, ptrdiff_t size)
{
    return atomic_fetch_add(&server->buffered_bytes, (size_t)size) + (size_t)size <=
           server->buffered_bytes_max;
}

struct http_stats http_server_stats(struct http_server *server)
{
    return (struct http_stats){atomic_load(&server->connection_count),
        atomic_load(&server->request_count), atomic_load(&server->rejected_count),
        atomic_load(&server->buffered_bytes), server->status_counts};
}

void http_server_count_response(struct http_server *server, int status)
{
    int index = status - HTTP_STATUS_MIN;
    if (index >= 0 && index < HTTP_STATUS_COUNT) atomic_fetch_add(&server->status_counts[index], 1);
}

const char *http_server_address(const struct http_server *server)
{
    return server->address;
}

const struct http_limits *http_server_limits(const struct http_server *server)
{
    return &server->limits;
}

/* Returns whether the inbox has a route with the same ID. If so, that route takes the new limits. */
static bool update_route(struct http_server *server, const struct http_route *update)
{
    struct http_route *route = server->routes;
    while (route && (route->inbox != update->inbox || route->id != update->id)) route = route->next;
    if (!route) return false;
    route->body_size_max = update->body_size_max;
    route->timeout_ms = update->timeout_ms;
    return true;
}

bool http_server_add_route(struct http_server *server, struct http_route *route)
{
    myco_mutex_lock(&server->lock);
    bool was_updated = update_route(server, route);
    bool was_added = !was_updated && http_route_add(&server->routes, route);
    myco_mutex_unlock(&server->lock);
    if (!was_added) http_route_free(route);
    return was_added || was_updated;
}

/* Removes one route of the inbox, or all if `id` is 0. */
static struct http_route *remove_routes(
    struct http_server *server, const struct http_inbox *inbox, unsigned id)
{
    struct http_route *removed = NULL;
    myco_mutex_lock(&server->lock);
    for (struct http_route **link = &server->routes; *link;) {
        struct http_route *route = *link;
        if (route->inbox != inbox || (id && route->id != id)) {
            link = &route->next;
            continue;
        }
        *link = route->next;
        route->next = removed;
        removed = route;
    }
    myco_mutex_unlock(&server->lock);
    return removed;
}

void http_server_remove_route(struct http_inbox *inbox, unsigned id)
{
    struct http_route *route = remove_routes(inbox->server, inbox, id);
    if (route) http_route_free(route);
}

static int admit_request(struct http_inbox *inbox, struct http_exchange *exchange)
{
    http_inbox_ref(inbox);
    exchange->inbox = inbox;
    atomic_store(&exchange->awaits_response, true);
    return atomic_fetch_add(&inbox->pending_requests, 1) < inbox->requests_max ? 0 : 503;
}

int http_server_route_request(struct http_server *server, struct http_exchange *exchange,
    struct http_route *route, struct myco_buf *methods)
{
    int status = 404;
    atomic_fetch_add(&server->request_count, 1);
    myco_mutex_lock(&server->lock);
    const struct http_route *found = http_route_find(server->routes, &exchange->head, methods);
    if (found) {
        *route = *found;
        exchange->route_id = found->id;
        status = admit_request(found->inbox, exchange);
    } else if (methods->size) {
        status = http_is_method(&exchange->head, "OPTIONS") ? 204 : 405;
    }
    myco_mutex_unlock(&server->lock);
    return status;
}

void http_server_post_output(struct http_server *server, struct http_output *output)
{
    myco_mutex_lock(&server->lock);
    bool is_stopped = server->is_stopped;
    if (!is_stopped) {
        bool is_first = !server->output_head;
        *server->output_tail = output;
        server->output_tail = &output->next;
        if (is_first) myco_wakeup_send(&server->wakeup);
    }
    myco_mutex_unlock(&server->lock);
    if (is_stopped) http_output_free(output);
}

void http_send_error(struct http_exchange *exchange, int status, const char *detail)
{
    struct myco_buf response = {0};
    http_write_error_response(
        &response, &exchange->head, status, detail, (struct myco_slice){NULL, 0});
    http_server_count_response(exchange->server, status);
    http_exchange_send(exchange, &response, true, false);
}

/* Formats the options that all users of a shared server must agree on. The caller frees them. */
static char *format_options(const struct http_options *options)
{
    struct myco_buf text = {0};
    myco_buf_printf(&text, "%s %s %s %u %zu %zu %" PRIu64 " %" PRIu64,
        options->certificate ? options->certificate : "-", options->key ? options->key : "-",
        options->client_ca ? options->client_ca : "-", options->connections_max,
        options->head_size_max, options->buffered_max, options->timeout_ms,
        options->idle_timeout_ms);
    myco_buf_u8(&text, 0);
    return (char *)text.data;
}

static struct http_server *create_server(const struct http_options *options, struct myco_err *err)
{
    struct http_server *server = myco_alloc(sizeof *server);
    atomic_init(&server->refcount, 1);
    myco_mutex_init(&server->lock);
    myco_cond_init(&server->state_changed);
    server->output_tail = &server->output_head;
    server->options = format_options(options);
    server->limits = (struct http_limits){
        options->head_size_max, options->timeout_ms, options->idle_timeout_ms, false};
    server->connections_max = options->connections_max;
    server->buffered_bytes_max = options->buffered_max;
    if (http_thread_start(server, options, err) == 0) return server;
    http_server_unref(server);
    return NULL;
}

static struct http_server *find_server(const struct http_options *options)
{
    char address[80];
    snprintf(address, sizeof address, strchr(options->host, ':') ? "[%s]:%d" : "%s:%d",
        options->host, options->port);
    struct http_server *server = open_servers;
    while (server && strcmp(server->address, address) != 0) server = server->next;
    return server;
}

static struct http_server *share_if_same_options(
    struct http_server *server, const struct http_options *options, struct myco_err *err)
{
    char *options_text = format_options(options);
    bool has_same_options = strcmp(options_text, server->options) == 0;
    myco_free(options_text);
    if (has_same_options) return server;
    myco_err(err, MYCO_EADDRINUSE,
        "cannot listen on %s: this process already serves that address with different options",
        server->address);
    return NULL;
}

struct http_server *http_server_open(const struct http_options *options, struct myco_err *err)
{
    err->code = 0;
    myco_mutex_lock(&open_servers_lock);
    struct http_server *found = find_server(options);
    struct http_server *server =
        found ? share_if_same_options(found, options, err) : create_server(options, err);
    if (server && !found) {
        server->next = open_servers;
        open_servers = server;
    }
    if (server) server->inbox_count++;
    myco_mutex_unlock(&open_servers_lock);
    return server;
}

void http_server_accept(struct http_server *server)
{
    myco_mutex_lock(&server->lock);
    server->may_accept = true;
    myco_cond_broadcast(&server->state_changed);
    myco_mutex_unlock(&server->lock);
}

static void stop_server(struct http_server *server)
{
    struct http_server **link = &open_servers;
    while (*link != server) link = &(*link)->next;
    *link = server->next;
    myco_mutex_lock(&server->lock);
    server->is_closing = server->may_accept = true; /* Only a running loop closes the listener. */
    myco_cond_broadcast(&server->state_changed);
    myco_wakeup_send(&server->wakeup);
    while (!server->is_listener_closed) myco_cond_wait(&server->state_changed, &server->lock);
    myco_mutex_unlock(&server->lock);
}

void http_server_close(struct http_server *server, struct http_inbox *inbox)
{
    myco_mutex_lock(&open_servers_lock);
    bool is_last_inbox = --server->inbox_count == 0;
    if (is_last_inbox) stop_server(server);
    /* If the routes were removed first, a stopping server could respond with 404. */
    for (struct http_route *route = remove_routes(server, inbox, 0), *next; route; route = next) {
        next = route->next;
        http_route_free(route);
    }
    myco_mutex_unlock(&open_servers_lock);
    if (is_last_inbox) http_server_unref(server);
}
