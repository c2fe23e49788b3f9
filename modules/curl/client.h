/* The libcurl-based HTTP client of all modules. It follows base/http_proxy_and_retry.h, reuses
 * connections, and does not retry. It never blocks and has no event loop: its owner calls
 * myco_curl_step() after sending or cancelling a request, when the client's descriptor is readable,
 * and when the delay that the last step returned has passed. Only one thread may use a client. */
#pragma once

#include "curl/http.h"
#include "platform/socket.h"

struct myco_curl;
struct myco_curl_transfer;

/* Creates a client. Requests wait while `connections_max` connections are in use. */
int myco_curl_new(unsigned connections_max, struct myco_curl **client, struct myco_err *err);

/* Cancels all requests and closes the connections. A callback must not call this function. */
void myco_curl_free(struct myco_curl *client);

/* Returns the descriptor to poll. The client owns it, so do not close it. */
myco_socket_t myco_curl_poll_fd(const struct myco_curl *client);

/* Starts a request; myco_curl_step() later calls its callback. Returns NULL if out of memory. */
struct myco_curl_transfer *myco_curl_send(
    struct myco_curl *client, const struct myco_http_request *request, myco_http_cb cb, void *data);

/* Ends a request without calling its callback. */
void myco_curl_cancel(struct myco_curl_transfer *transfer);

/* Transfers data and calls the callbacks of the requests that have ended. Returns the milliseconds
 * until the next step is due, or -1 if no request is in progress. */
int myco_curl_step(struct myco_curl *client);

/* Calls `visit` for each header of a response that this client has passed to a callback. */
void myco_curl_each_header(const struct myco_http_response *response,
    void (*visit)(const char *name, const char *value, void *data), void *data);
