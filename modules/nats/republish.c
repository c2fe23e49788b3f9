/* See republish.h. A republished message can be stored, but is never republished again. */
#include "nats/republish.h"

#include <time.h>

#include "base/mem.h"
#include "nats/subject_transform.h"
#include "platform/clock.h"

#define NO_HEADERS "NATS/1.0\r\n\r\n"

struct nats_republish {
    struct myco_buf subject, data;
    struct myco_buf headers; /* Without the empty line that ends them. */
};

struct nats_republish *nats_republish_new(struct myco_slice settings, struct myco_slice subject,
    struct myco_slice headers, struct myco_slice data)
{
    struct nats_republish copy = {0};
    struct myco_slice value;
    if (!nats_find_header(settings, "Republish", &value) ||
        !nats_map_subject(value, subject, &copy.subject))
        return NULL;
    if (headers.size < sizeof NO_HEADERS) headers = myco_str(NO_HEADERS);
    myco_buf_bytes(&copy.headers, headers.data, headers.size - 2);
    myco_buf_printf(
        &copy.headers, "Nats-Subject: %.*s\r\n", (int)subject.size, (const char *)subject.data);
    if (nats_find_header(settings, "Headers-Only", &value))
        myco_buf_printf(&copy.headers, "Nats-Msg-Size: %zu\r\n", data.size);
    else
        myco_buf_bytes(&copy.data, data.data, data.size);
    return myco_memdup(&copy, sizeof copy);
}

int nats_republish_send(struct nats_server *server, struct nats_republish *copy, const char *stream,
    uint64_t sequence, myco_result_cb cb, void *data)
{
    struct myco_header headers[MYCO_HEADERS_MAX + 1];
    struct myco_publish_options options = {.size = sizeof options, .headers = headers};
    struct myco_buf encoded_headers = {0};
    myco_buf_printf(&copy->headers, "Nats-Stream: %s\r\nNats-Sequence: %llu\r\n", stream,
        (unsigned long long)sequence);
    nats_end_headers(&copy->headers, myco_os_wall_ns() / 1000000);
    if (copy->subject.failed || copy->headers.failed || copy->data.failed) return MYCO_ENOMEM;
    int rc = nats_convert_headers(&encoded_headers, myco_buf_as_slice(&copy->headers), NULL, NULL);
    struct myco_msg msg = {.headers = myco_buf_as_slice(&encoded_headers)};
    for (size_t offset = 0; myco_msg_header_next(&msg, &offset, &headers[options.header_count]);)
        options.header_count++;
    if (!rc)
        rc = server->options.calls->publish_async(server->options.node,
            (const char *)copy->subject.data, myco_buf_as_slice(&copy->data), &options, cb, data);
    myco_buf_free(&encoded_headers);
    return rc;
}

void nats_republish_free(struct nats_republish *copy)
{
    if (!copy) return;
    myco_buf_free(&copy->subject);
    myco_buf_free(&copy->headers);
    myco_buf_free(&copy->data);
    myco_free(copy);
}
