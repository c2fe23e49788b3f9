/* An HTTP server listens on one address, and has its own thread for the sockets and TLS. Several Lua
 * states can add routes to the same server. */
#pragma once

#include "http/exchange.h"
#include "http/route.h"

struct http_options {
    const char *host;                          /* A numeric IP address */
    int port;                                  /* 0 selects any free port */
    const char *certificate, *key, *client_ca; /* PEM files, or NULL. A client CA enables mTLS. */
    unsigned connections_max;
    size_t head_size_max;
    size_t buffered_max;      /* Limit on the buffered bytes of all requests */
    uint64_t timeout_ms;      /* For a request head, and for a slow client to make progress */
    uint64_t idle_timeout_ms; /* Keep-alive timeout between requests */
};

struct http_server;

/* Opens a server, or shares the one that this process already has on the address if its options are
 * the same. Returns NULL and sets `err` on failure (such as EADDRINUSE, EDENIED or EINVAL). Each
 * successful call must be matched by http_server_close(). */
struct http_server *http_server_open(const struct http_options *options, struct myco_err *err);
/* Starts to accept connections. Until then they wait, so that they find all initial routes. */
void http_server_accept(struct http_server *server);
/* Removes the routes of `inbox`. If nobody else shares the server, also stops it: the listening
 * socket is closed when the call returns, but responses in progress are still sent. */
void http_server_close(struct http_server *server, struct http_inbox *inbox);
/* Returns the address that the server listens on. The server owns the string. */
const char *http_server_address(const struct http_server *server);
/* Takes ownership of `route`. Returns false if its path and method are already registered. If the
 * inbox has a route with this ID, only changes that route's limits. */
bool http_server_add_route(struct http_server *server, struct http_route *route);
void http_server_remove_route(struct http_inbox *inbox, unsigned id);

enum { HTTP_STATUS_MIN = 100, HTTP_STATUS_COUNT = 500 };

struct http_stats {
    unsigned connection_count;
    uint64_t requests, rejected; /* Requests received; connections over the limit */
    size_t buffered_bytes;
    const atomic_uint *status_counts; /* Indexed by status - HTTP_STATUS_MIN; owned by the server */
};
struct http_stats http_server_stats(struct http_server *server);
void http_server_count_response(struct http_server *server, int status);

/* The remaining functions are internal to this module. */
void http_server_ref(struct http_server *server);
void http_server_unref(struct http_server *server);
/* Adds `size` to the buffered bytes. Returns false if they now exceed the limit. */
bool http_server_add_buffered(struct http_server *server, ptrdiff_t size);
/* Passes part of a response to the server's thread, which takes ownership of `output`. */
void http_server_post_output(struct http_server *server, struct http_output *output);
/* Sends a complete error response. Can be called on any thread. */
void http_send_error(struct http_exchange *exchange, int status, const char *detail);
