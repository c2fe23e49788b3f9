/* The routing table, which maps a method and a path pattern to the Lua state that handles them. */
#pragma once

#include "http/exchange.h"

struct http_route {
    struct http_route *next;
    struct http_inbox *inbox; /* Receives its requests; holds a reference */
    unsigned id;              /* Identifies the route to the Lua state */
    char *method;
    /* A path pattern, such as "/hooks/:name". A segment that starts with ":" matches any one
     * segment, and one that starts with "*" matches the rest of the path. */
    char *pattern;
    size_t body_size_max;
    uint64_t timeout_ms; /* Time allowed for the response to start */
};

/* Returns true if `path`, which is still percent-encoded, matches `pattern`. */
bool http_route_matches(const char *pattern, struct myco_slice path);
/* Inserts `route` in order of specificity: literal segments precede ":name" segments, which precede
 * wildcards. Returns false if the same route already exists. */
bool http_route_add(struct http_route **routes, struct http_route *route);
/* Returns the route for a request, or NULL. A GET route also serves HEAD. If the path matches only
 * with other methods, they are written to `methods`, such as "GET, HEAD". */
const struct http_route *http_route_find(
    const struct http_route *routes, const struct http_head *head, struct myco_buf *methods);
void http_route_free(struct http_route *route);
