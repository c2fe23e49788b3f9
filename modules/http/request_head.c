/* Parses an HTTP/1.1 request line and headers. See request_head.h. */
#include "http/request_head.h"

#include <string.h>

#include "base/utf8.h"
#include "platform/optional_result.h"
#include "platform/text.h"

/* Always returns false. */
MYCO_OPTIONAL_RESULT static bool set_rejection(
    struct http_rejection *rejection, int status, const char *reason)
{
    *rejection = (struct http_rejection){status, reason};
    return false;
}

size_t http_head_find_end(
    const uint8_t *bytes, size_t size, size_t *scanned, struct http_rejection *rejection)
{
    if (size && (bytes[0] < 'A' || bytes[0] > 'Z')) {
        set_rejection(rejection, 400,
            bytes[0] == 0x16
                ? "received a TLS handshake on a plain HTTP port: use http:// instead of https://"
                : "the request is not valid HTTP");
        return 0;
    }
    size_t offset = *scanned;
    const uint8_t *newline;
    while ((newline = memchr(bytes + offset, '\n', size - offset))) {
        size_t line_end = (size_t)(newline - bytes);
        if (!line_end || bytes[line_end - 1] != '\r') {
            set_rejection(rejection, 400, "the request line and headers must end with CRLF");
            return 0;
        }
        /* A proxy may read a bare CR differently, and see other headers (RFC 9112, 2.2). */
        if (memchr(bytes + offset, '\r', line_end - 1 - offset)) {
            set_rejection(
                rejection, 400, "the request line or a header contains a CR without an LF");
            return 0;
        }
        offset = line_end + 1;
        if (line_end >= 3 && bytes[line_end - 2] == '\n') return offset;
    }
    *scanned = offset; /* The incomplete line is rescanned; its size is limited. */
    return 0;
}

struct line_reader {
    char *cursor, *end;
};

static struct myco_slice next_line(struct line_reader *reader)
{
    char *line_end = memchr(reader->cursor, '\r', (size_t)(reader->end - reader->cursor));
    struct myco_slice line = {reader->cursor, (size_t)(line_end - reader->cursor)};
    reader->cursor = line_end + 2;
    return line;
}

/* Returns the text before `stop`, and advances `text` past it. Without `stop`, `data` is NULL. */
static struct myco_slice split_at(struct myco_slice *text, char stop)
{
    const char *begin = text->data, *end = memchr(begin, stop, text->size);
    if (!end) return (struct myco_slice){NULL, 0};
    struct myco_slice prefix = {begin, (size_t)(end - begin)};
    text->data = end + 1;
    text->size -= prefix.size + 1;
    return prefix;
}

static struct myco_slice trim_whitespace(struct myco_slice text)
{
    const char *begin = text.data, *end = begin + text.size;
    while (begin < end && (*begin == ' ' || *begin == '\t')) begin++;
    while (end > begin && (end[-1] == ' ' || end[-1] == '\t')) end--;
    return (struct myco_slice){begin, (size_t)(end - begin)};
}

static bool equals_ignore_case(struct myco_slice text, const char *expected)
{
    return text.size == strlen(expected) && myco_strncasecmp(text.data, expected, text.size) == 0;
}

static bool is_token(struct myco_slice text)
{
    const char *bytes = text.data;
    for (size_t i = 0; i < text.size; i++) {
        char c = bytes[i];
        bool is_alphanumeric =
            (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9');
        if (!is_alphanumeric && (!c || !strchr("!#$%&'*+-.^_`|~", c))) return false;
    }
    return text.size > 0;
}

/* Returns true if `text` has no control characters other than tabs. */
static bool is_valid_field_value(struct myco_slice text)
{
    const uint8_t *bytes = text.data;
    for (size_t i = 0; i < text.size; i++) {
        if ((bytes[i] < ' ' && bytes[i] != '\t') || bytes[i] == 0x7f) return false;
    }
    return true;
}

/* Removes the "http://HOST" or "https://HOST" prefix that a proxy may send. */
static void strip_origin(struct myco_slice *target)
{
    const char *text = target->data;
    size_t scheme_size = target->size > 7 && myco_strncasecmp(text, "http://", 7) == 0    ? 7
                         : target->size > 8 && myco_strncasecmp(text, "https://", 8) == 0 ? 8
                                                                                          : 0;
    const char *path =
        scheme_size ? memchr(text + scheme_size, '/', target->size - scheme_size) : NULL;
    if (!path) return;
    target->size -= (size_t)(path - text);
    target->data = path;
}

static bool parse_target(struct http_head *head, struct myco_slice target)
{
    const char *text = target.data;
    for (size_t i = 0; i < target.size; i++) {
        if ((uint8_t)text[i] <= ' ' || text[i] == 0x7f) return false;
    }
    strip_origin(&target);
    head->path = split_at(&target, '?');
    if (head->path.data)
        head->query = target;
    else
        head->path = target;
    return head->path.size &&
           (*(const char *)head->path.data == '/' || equals_ignore_case(head->path, "*"));
}

static bool parse_request_line(
    struct http_head *head, struct myco_slice line, struct http_rejection *rejection)
{
    head->method = split_at(&line, ' ');
    struct myco_slice target = split_at(&line, ' ');
    if (!head->method.data || !target.data || !is_token(head->method))
        return set_rejection(
            rejection, 400, "the request line must have the form METHOD PATH HTTP/1.1");
    if (line.size != 8 || memcmp(line.data, "HTTP/1.", 7) != 0)
        return set_rejection(rejection, 505, "unsupported HTTP version: use HTTP/1.1");
    head->is_http_1_0 = ((const char *)line.data)[7] == '0';
    head->keep_alive = !head->is_http_1_0;
    if (!myco_is_utf8(target.data, target.size))
        return set_rejection(
            rejection, 400, "the path or query is not valid UTF-8: percent-encode its bytes");
    if (!parse_target(head, target))
        return set_rejection(rejection, 400, "the request path is invalid");
    return true;
}

static bool add_field(
    struct http_head *head, struct myco_slice line, struct http_rejection *rejection)
{
    struct http_header_field field = {.name = split_at(&line, ':')};
    if (!field.name.data || !is_token(field.name))
        return set_rejection(rejection, 400, "each header must have the form NAME: VALUE");
    field.value = trim_whitespace(line);
    if (!is_valid_field_value(field.value))
        return set_rejection(rejection, 400, "a header value contains control characters");
    if (head->field_count == HTTP_FIELDS_MAX)
        return set_rejection(rejection, 431, "the request has more than 100 headers");
    char *name = (char *)field.name.data; /* Points into the caller's writable text. */
    for (size_t i = 0; i < field.name.size; i++) {
        if (name[i] >= 'A' && name[i] <= 'Z') name[i] = (char)(name[i] + 'a' - 'A');
    }
    head->fields[head->field_count++] = field;
    return true;
}

static bool parse_content_length(uint64_t *length, struct myco_slice value)
{
    const char *digits = value.data;
    if (!value.size || value.size > 18) return false;
    *length = 0;
    for (size_t i = 0; i < value.size; i++) {
        if (digits[i] < '0' || digits[i] > '9') return false;
        *length = *length * 10 + (uint64_t)(digits[i] - '0');
    }
    return true;
}

static void parse_connection_header(struct http_head *head, struct myco_slice value)
{
    while (value.size) {
        struct myco_slice token = split_at(&value, ',');
        if (!token.data) token = value, value.size = 0;
        if (equals_ignore_case(trim_whitespace(token), "close")) head->keep_alive = false;
        if (equals_ignore_case(trim_whitespace(token), "keep-alive")) head->keep_alive = true;
    }
}

struct framing_header_counts {
    int host, length, encoding;
};

/* Validates and applies a header that affects the framing of the request or the connection. */
static bool apply_header(struct http_head *head, const struct http_header_field *field,
    struct framing_header_counts *counts, struct http_rejection *rejection)
{
    if (equals_ignore_case(field->name, "host")) counts->host++;
    if (equals_ignore_case(field->name, "connection")) parse_connection_header(head, field->value);
    if (equals_ignore_case(field->name, "content-length")) {
        if (counts->length++ || !parse_content_length(&head->content_length, field->value))
            return set_rejection(
                rejection, 400, "Content-Length is not a number, or appears more than once");
    }
    if (equals_ignore_case(field->name, "transfer-encoding")) {
        if (counts->encoding++ || !equals_ignore_case(field->value, "chunked"))
            return set_rejection(
                rejection, 501, "unsupported Transfer-Encoding: only chunked is supported");
        head->is_chunked = true;
    }
    if (equals_ignore_case(field->name, "expect")) {
        if (!equals_ignore_case(field->value, "100-continue"))
            return set_rejection(
                rejection, 417, "unsupported Expect header: only 100-continue is supported");
        head->expects_continue = !head->is_http_1_0; /* HTTP/1.0 has no interim responses. */
    }
    return true;
}

bool http_head_parse(
    struct http_head *head, char *text, size_t size, struct http_rejection *rejection)
{
    struct line_reader reader = {text, text + size};
    struct framing_header_counts counts = {0};
    memset(head, 0, offsetof(struct http_head, fields));
    if (!parse_request_line(head, next_line(&reader), rejection)) return false;
    for (struct myco_slice line; (line = next_line(&reader)).size > 0;) {
        if (!add_field(head, line, rejection)) return false;
        if (!apply_header(head, &head->fields[head->field_count - 1], &counts, rejection))
            return false;
    }
    if (counts.host > 1 || (!counts.host && !head->is_http_1_0))
        return set_rejection(rejection, 400, "the request must have exactly one Host header");
    if (head->is_chunked && (counts.length || head->is_http_1_0))
        return set_rejection(
            rejection, 400, "chunked encoding cannot be combined with Content-Length or HTTP/1.0");
    return true;
}

struct myco_slice http_head_get_field(const struct http_head *head, const char *name)
{
    for (size_t i = 0; i < head->field_count; i++) {
        if (equals_ignore_case(head->fields[i].name, name)) return head->fields[i].value;
    }
    return (struct myco_slice){NULL, 0};
}

bool http_is_method(const struct http_head *head, const char *method)
{
    return head->method.size == strlen(method) &&
           memcmp(head->method.data, method, head->method.size) == 0;
}

int http_hex_value(int c)
{
    if (c >= '0' && c <= '9') return c - '0';
    if (c >= 'a' && c <= 'f') return c - 'a' + 10;
    if (c >= 'A' && c <= 'F') return c - 'A' + 10;
    return -1;
}

const char *http_status_text(int status)
{
    switch (status) {
    case 101: return "Switching Protocols";
    case 200: return "OK";
    case 201: return "Created";
    case 202: return "Accepted";
    case 204: return "No Content";
    case 206: return "Partial Content";
    case 301: return "Moved Permanently";
    case 302: return "Found";
    case 303: return "See Other";
    case 304: return "Not Modified";
    case 307: return "Temporary Redirect";
    case 308: return "Permanent Redirect";
    case 400: return "Bad Request";
    case 401: return "Unauthorized";
    case 403: return "Forbidden";
    case 404: return "Not Found";
    case 405: return "Method Not Allowed";
    case 406: return "Not Acceptable";
    case 408: return "Request Timeout";
    case 409: return "Conflict";
    case 410: return "Gone";
    case 412: return "Precondition Failed";
    case 413: return "Content Too Large";
    case 415: return "Unsupported Media Type";
    case 417: return "Expectation Failed";
    case 422: return "Unprocessable Content";
    case 426: return "Upgrade Required";
    case 428: return "Precondition Required";
    case 429: return "Too Many Requests";
    case 431: return "Request Header Fields Too Large";
    case 500: return "Internal Server Error";
    case 501: return "Not Implemented";
    case 502: return "Bad Gateway";
    case 503: return "Service Unavailable";
    case 504: return "Gateway Timeout";
    case 505: return "HTTP Version Not Supported";
    default: return status < 400 ? "OK" : "Error";
    }
}
