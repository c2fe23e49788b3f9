/* Formats HTTP responses. */
#include "http/response.h"

#include <openssl/evp.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/calendar.h"
#include "platform/text.h"
#include "platform/thread.h"

static bool status_allows_body(int status)
{
    return status != 204 && status != 304;
}

bool http_response_has_body(const struct http_head *head, int status)
{
    return status_allows_body(status) && !http_is_method(head, "HEAD");
}

bool http_write_response_head(struct myco_buf *out, const struct http_head *head, int status,
    struct myco_slice headers, size_t length)
{
    char date[40];
    struct tm now;
    strftime(date, sizeof date, "%a, %d %b %Y %H:%M:%S GMT", myco_utc_fields(time(NULL), &now));
    myco_buf_printf(out, "HTTP/1.1 %d %s\r\nDate: %s\r\n", status, http_status_text(status), date);
    myco_buf_bytes(out, headers.data, headers.size);
    bool can_have_length = status_allows_body(status);
    bool is_chunked = length == HTTP_LENGTH_STREAMED && !head->is_http_1_0;
    bool closes_connection =
        length == HTTP_LENGTH_STREAMED && head->is_http_1_0 && http_response_has_body(head, status);
    if (can_have_length && is_chunked) myco_buf_printf(out, "Transfer-Encoding: chunked\r\n");
    if (can_have_length && length != HTTP_LENGTH_STREAMED)
        myco_buf_printf(out, "Content-Length: %zu\r\n", length);
    if (closes_connection || !head->keep_alive)
        myco_buf_printf(out, "Connection: close\r\n");
    else if (head->is_http_1_0)
        myco_buf_printf(out, "Connection: keep-alive\r\n");
    myco_buf_printf(out, "\r\n");
    return closes_connection;
}

void http_write_chunk(struct myco_buf *out, const struct http_head *head, struct myco_slice bytes)
{
    if (!bytes.size) return; /* An empty chunk would end the body. */
    if (!head->is_http_1_0) myco_buf_printf(out, "%zx\r\n", bytes.size);
    myco_buf_bytes(out, bytes.data, bytes.size);
    if (!head->is_http_1_0) myco_buf_printf(out, "\r\n");
}

void http_write_last_chunk(struct myco_buf *out, const struct http_head *head)
{
    if (!head->is_http_1_0) myco_buf_printf(out, "0\r\n\r\n");
}

static bool has_header_value(const struct http_head *head, const char *name, const char *value)
{
    struct myco_slice field_value = http_head_get_field(head, name);
    return field_value.size == strlen(value) &&
           myco_strncasecmp(field_value.data, value, field_value.size) == 0;
}

bool http_write_upgrade(struct myco_buf *out, const struct http_head *head)
{
    static const char salt[] = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"; /* RFC 6455, 1.3 */
    uint8_t digest[EVP_MAX_MD_SIZE], accept[64];
    char text[24 + sizeof salt];
    unsigned digest_size;
    struct myco_slice key = http_head_get_field(head, "sec-websocket-key");
    if (!http_is_method(head, "GET") || head->is_http_1_0 ||
        !has_header_value(head, "upgrade", "websocket") ||
        !has_header_value(head, "sec-websocket-version", "13") || key.size != 24)
        return false;
    memcpy(text, key.data, key.size);
    memcpy(text + key.size, salt, sizeof salt);
    MYCO_DEFER_FORK();
    if (!EVP_Digest(text, strlen(text), digest, &digest_size, EVP_sha1(), NULL)) return false;
    EVP_EncodeBlock(accept, digest, (int)digest_size);
    myco_buf_printf(out,
        "HTTP/1.1 101 %s\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: "
        "%s\r\n\r\n",
        http_status_text(101), (char *)accept);
    return true;
}

void http_write_error_response(struct myco_buf *out, const struct http_head *head, int status,
    const char *detail, struct myco_slice headers)
{
    char body[512];
    struct myco_buf all_headers = {0};
    int body_size =
        snprintf(body, sizeof body, "{\"status\":%d,\"title\":\"%s\",\"detail\":\"%s\"}\n", status,
            http_status_text(status), detail);
    myco_buf_printf(&all_headers, "Content-Type: application/problem+json\r\n");
    if (status == 503) myco_buf_printf(&all_headers, "Retry-After: 1\r\n");
    myco_buf_bytes(&all_headers, headers.data, headers.size);
    /* A body of known length does not need the connection to be closed. */
    (void)http_write_response_head(
        out, head, status, myco_buf_as_slice(&all_headers), (size_t)body_size);
    if (http_response_has_body(head, status)) myco_buf_bytes(out, body, (size_t)body_size);
    myco_buf_free(&all_headers);
}
