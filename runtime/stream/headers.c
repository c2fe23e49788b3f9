/* Encodes and searches message headers. They are few and short, so searches are linear. */
#include "stream/headers.h"

#include "base/err.h"
#include "stream/subjects.h"

static bool is_valid_header_name(struct myco_slice name)
{
    const unsigned char *bytes = name.data;
    for (size_t i = 0; i < name.size; i++)
        if (bytes[i] <= ' ' || bytes[i] == 0x7f) return false;
    return name.size > 0 && name.size <= MYCO_HEADER_NAME_SIZE_MAX;
}

static bool is_unique_name(const struct myco_header *headers, size_t index)
{
    for (size_t i = 0; i < index; i++)
        if (myco__bytes_equal(headers[i].name, headers[index].name)) return false;
    return true;
}

static int check_headers(const struct myco_header *headers, size_t count, struct myco_err *err)
{
    size_t encoded_size = 0;
    if (count > MYCO_HEADERS_MAX)
        return myco_err(err, MYCO_ETOOBIG, "the message has %zu headers; the limit is %d", count,
            MYCO_HEADERS_MAX);
    for (size_t i = 0; i < count; i++) {
        struct myco_slice name = headers[i].name;
        if (!is_valid_header_name(name))
            return myco_err(err, MYCO_EINVAL,
                "a header name must be 1 to %d characters without spaces: '%.*s'",
                MYCO_HEADER_NAME_SIZE_MAX, name.size < 80 ? (int)name.size : 80,
                name.data ? (const char *)name.data : "");
        if (!is_unique_name(headers, i))
            return myco_err(err, MYCO_EINVAL, "header '%.*s' is given twice", (int)name.size,
                (const char *)name.data);
        encoded_size += 3 + name.size + headers[i].value.size;
        if (encoded_size > MYCO_HEADERS_SIZE_MAX)
            return myco_err(err, MYCO_ETOOBIG,
                "the headers exceed %d bytes: put large values in the message data",
                MYCO_HEADERS_SIZE_MAX);
    }
    return 0;
}

int myco_headers_write(
    struct myco_buf *out, const struct myco_header *headers, size_t count, struct myco_err *err)
{
    int rc = check_headers(headers, count, err);
    for (size_t i = 0; i < count && !rc; i++) {
        myco_buf_u8(out, (uint8_t)headers[i].name.size);
        myco_buf_bytes(out, headers[i].name.data, headers[i].name.size);
        myco_buf_u16(out, (uint16_t)headers[i].value.size);
        myco_buf_bytes(out, headers[i].value.data, headers[i].value.size);
    }
    return !rc && out->failed ? myco_err(err, MYCO_ENOMEM, "out of memory for the headers") : rc;
}

static bool read_header(struct myco_reader *reader, struct myco_header *header)
{
    size_t field_size = myco_read_u8(reader);
    header->name = myco_read_bytes(reader, field_size);
    field_size = myco_read_u16(reader);
    header->value = myco_read_bytes(reader, field_size);
    return !reader->failed;
}

bool myco_headers_are_valid(struct myco_slice headers)
{
    struct myco_reader reader = myco_reader(headers.data, headers.size);
    struct myco_header seen[MYCO_HEADERS_MAX];
    size_t header_count = 0;
    if (headers.size > MYCO_HEADERS_SIZE_MAX) return false;
    while (myco_read_left(&reader) > 0) {
        if (header_count == MYCO_HEADERS_MAX || !read_header(&reader, &seen[header_count]))
            return false;
        if (!is_valid_header_name(seen[header_count].name) || !is_unique_name(seen, header_count))
            return false;
        header_count++;
    }
    return true;
}

bool myco_msg_header_next(const struct myco_msg *msg, size_t *at, struct myco_header *header)
{
    if (*at >= msg->headers.size) return false;
    struct myco_reader reader =
        myco_reader((const uint8_t *)msg->headers.data + *at, msg->headers.size - *at);
    if (!read_header(&reader, header)) return false;
    *at = msg->headers.size - myco_read_left(&reader);
    return true;
}

bool myco_msg_header(const struct myco_msg *msg, const char *name, struct myco_slice *value)
{
    struct myco_header header;
    for (size_t pos = 0; myco_msg_header_next(msg, &pos, &header);) {
        if (!myco__bytes_equal(header.name, myco_str(name))) continue;
        *value = header.value;
        return true;
    }
    return false;
}
