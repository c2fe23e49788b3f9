/* Formats HTTP responses: status lines, headers, chunks, and the server's own error responses. */
#pragma once

#include "base/buf.h"
#include "http/request_head.h"

#define HTTP_LENGTH_STREAMED   SIZE_MAX
#define HTTP_UNSENT_HIGH_WATER ((size_t)256 * 1024) /* Bytes at which a streaming handler waits */
#define HTTP_UNSENT_LOW_WATER  ((size_t)64 * 1024)  /* Bytes below which it resumes */

/* Writes the status line and headers of the response to the request `head`. `headers` has
 * additional "Name: value" lines, each ending in CRLF. `length` is the body's size, or
 * HTTP_LENGTH_STREAMED. Returns true if the connection must be closed to end the body. */
bool http_write_response_head(struct myco_buf *out, const struct http_head *head, int status,
    struct myco_slice headers, size_t length);
/* Returns false if the response must not have a body: after HEAD, or for status 204 or 304. */
bool http_response_has_body(const struct http_head *head, int status);

/* Write one chunk of a streamed body, and the end of that body. */
void http_write_chunk(struct myco_buf *out, const struct http_head *head, struct myco_slice bytes);
void http_write_last_chunk(struct myco_buf *out, const struct http_head *head);

/* Writes the response that upgrades to a WebSocket. Returns false if the handshake is invalid. */
bool http_write_upgrade(struct myco_buf *out, const struct http_head *head);

/* Writes a complete error response as JSON problem details (RFC 9457). `detail` must not contain
 * quotes or control characters. */
void http_write_error_response(struct myco_buf *out, const struct http_head *head, int status,
    const char *detail, struct myco_slice headers);
