/* Converts message headers between NATS wire format and the bus's format. The bus's format allows
 * each name only once and has no status line. Headers that it cannot represent, such as "NATS/1.0
 * 503", are stored unchanged as the value of a single header, Nats-Headers. */
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/calendar.h"
#include "base/err.h"
#include "base/sha1.h"
#include "nats/nats.h"
#include "platform/text.h"
#include "stream/headers.h"

#define HEADER_VERSION   "NATS/1.0"
#define RAW_HEADERS_NAME "Nats-Headers"

static struct myco_slice trim_whitespace(struct myco_slice text)
{
    const char *cursor = text.data;
    while (text.size && (*cursor == ' ' || *cursor == '\t')) cursor++, text.size--;
    while (text.size && (cursor[text.size - 1] == ' ' || cursor[text.size - 1] == '\t'))
        text.size--;
    text.data = cursor;
    return text;
}

static bool contains_header(const struct myco_header *headers, size_t count, struct myco_slice name)
{
    for (size_t i = 0; i < count; i++)
        if (headers[i].name.size == name.size &&
            memcmp(headers[i].name.data, name.data, name.size) == 0)
            return true;
    return false;
}

/* Parses one line into `headers`. Returns false if the bus's format cannot represent it. */
static bool add_header_line(struct myco_header *headers, size_t *count, struct myco_slice line)
{
    const char *colon = memchr(line.data, ':', line.size);
    if (!colon || *count == MYCO_HEADERS_MAX - 1) return false;
    if (memchr(line.data, '\r', line.size) || memchr(line.data, '\n', line.size)) return false;
    size_t name_size = (size_t)(colon - (const char *)line.data);
    struct myco_slice name = {line.data, name_size};
    if (!name_size || name_size > MYCO_HEADER_NAME_SIZE_MAX ||
        contains_header(headers, *count, name))
        return false;
    for (size_t i = 0; i < name_size; i++)
        if (((const char *)line.data)[i] <= ' ' || ((const char *)line.data)[i] == 0x7f)
            return false;
    headers[(*count)++] = (struct myco_header){
        name, trim_whitespace(myco_bytes(colon + 1, line.size - name_size - 1))};
    return true;
}

int nats_convert_headers(
    struct myco_buf *out, struct myco_slice wire_headers, const char *from, struct myco_err *err)
{
    struct myco_header headers[MYCO_HEADERS_MAX];
    const char *cursor = wire_headers.data, *end = cursor + wire_headers.size;
    size_t header_count = 0;
    bool is_convertible = true;
    for (unsigned line_number = 0; cursor < end; line_number++) {
        const char *line_end = myco_memmem(cursor, (size_t)(end - cursor), "\r\n", 2);
        if (!line_end) return myco_err(err, MYCO_EINVAL, "Unterminated Message Headers");
        struct myco_slice text = {cursor, (size_t)(line_end - cursor)};
        cursor = line_end + 2;
        if (line_number == 0 && (text.size < strlen(HEADER_VERSION) ||
                                    memcmp(text.data, HEADER_VERSION, strlen(HEADER_VERSION)) != 0))
            return myco_err(
                err, MYCO_EINVAL, "Unsupported Header Version: expected " HEADER_VERSION);
        if (line_number == 0)
            is_convertible = text.size == strlen(HEADER_VERSION);
        else if (text.size && is_convertible)
            is_convertible = add_header_line(headers, &header_count, text);
    }
    if (!is_convertible) {
        headers[0] = (struct myco_header){myco_str(RAW_HEADERS_NAME), wire_headers};
        header_count = 1;
    }
    if (from)
        headers[header_count++] = (struct myco_header){myco_str(NATS_FROM_HEADER), myco_str(from)};
    return myco_headers_write(out, headers, header_count, err);
}

bool nats_requires_newer_api(struct myco_slice headers)
{
    struct myco_slice value;
    uint64_t api_level;
    return headers.size && nats_find_header(headers, "Nats-Required-Api-Level", &value) &&
           value.size && (!nats_parse_number(value, &api_level) || api_level > NATS_API_LEVEL);
}

const char *nats_message_id(struct myco_slice value, char id[MYCO_STREAM_KEY_SIZE_MAX + 1])
{
    uint8_t digest[MYCO_SHA1_SIZE];
    if (value.size <= MYCO_STREAM_KEY_SIZE_MAX && !memchr(value.data, 0, value.size)) {
        id[value.size] = 0;
        return memcpy(id, value.data, value.size);
    }
    myco_sha1(value, digest);
    id[0] = '\n'; /* No header value starts with LF, so no literal ID equals a digest. */
    for (size_t i = 0; i < sizeof digest; i++) snprintf(id + 1 + 2 * i, 3, "%02x", digest[i]);
    return id;
}

bool nats_find_header(struct myco_slice headers, const char *name, struct myco_slice *value)
{
    const char *cursor = headers.data, *end = cursor + headers.size, *line_end;
    size_t name_size = strlen(name);
    for (; (line_end = myco_memmem(cursor, (size_t)(end - cursor), "\r\n", 2));
         cursor = line_end + 2) {
        if ((size_t)(line_end - cursor) <= name_size || cursor[name_size] != ':' ||
            memcmp(cursor, name, name_size) != 0)
            continue;
        *value = trim_whitespace(
            myco_bytes(cursor + name_size + 1, (size_t)(line_end - cursor) - name_size - 1));
        return true;
    }
    return false;
}

/* Writes a header value with CR and LF replaced by spaces, so that it cannot inject a header. */
static void put_sanitized_header_value(struct myco_buf *out, struct myco_slice value)
{
    const char *bytes = value.data;
    for (size_t i = 0; i < value.size; i++)
        myco_buf_u8(out, bytes[i] == '\r' || bytes[i] == '\n' ? ' ' : (uint8_t)bytes[i]);
}

static void put_expiry_marker(struct myco_buf *out, uint64_t ttl_ms)
{
    myco_buf_printf(out,
        HEADER_VERSION
        "\r\nNats-Marker-Reason: MaxAge\r\nNats-TTL: %llus\r\nNats-Rollup: sub\r\n\r\n",
        (unsigned long long)ttl_ms / 1000);
}

void nats_write_headers(struct myco_buf *out, const struct myco_msg *msg)
{
    struct myco_header header;
    struct myco_slice raw_headers;
    size_t offset = 0;
    bool has_any = false;
    if (!msg->headers.size) return;
    if (myco_msg_header(msg, RAW_HEADERS_NAME, &raw_headers)) {
        myco_buf_bytes(out, raw_headers.data, raw_headers.size);
        return;
    }
    uint64_t ttl_ms;
    if (myco_msg_header(msg, MYCO_EXPIRY_MARKER, &raw_headers) &&
        nats_parse_number(raw_headers, &ttl_ms)) {
        put_expiry_marker(out, ttl_ms);
        return;
    }
    while (myco_msg_header_next(msg, &offset, &header)) {
        if (header.name.size == strlen(NATS_FROM_HEADER) &&
            memcmp(header.name.data, NATS_FROM_HEADER, header.name.size) == 0)
            continue;
        if (!has_any) myco_buf_printf(out, HEADER_VERSION "\r\n");
        has_any = true;
        myco_buf_bytes(out, header.name.data, header.name.size);
        myco_buf_printf(out, ": ");
        put_sanitized_header_value(out, header.value);
        myco_buf_printf(out, "\r\n");
    }
    if (has_any) myco_buf_printf(out, "\r\n");
}

void nats_end_headers(struct myco_buf *out, uint64_t time_ms)
{
    struct tm date;
    myco_utc_fields((int64_t)(time_ms / 1000), &date);
    myco_buf_printf(out, "Nats-Time-Stamp: %04d-%02d-%02dT%02d:%02d:%02d.%03uZ\r\n\r\n",
        date.tm_year + 1900, date.tm_mon + 1, date.tm_mday, date.tm_hour, date.tm_min, date.tm_sec,
        (unsigned)(time_ms % 1000));
}
