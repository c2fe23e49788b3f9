/* What the module `nats` (modules/nats) is given of its host: so it needs no symbols of it, be it a
 * program, a library or an interpreter's module. */
#ifndef MYCO_BRIDGE_NATS_H
#define MYCO_BRIDGE_NATS_H

#include "mycorrizal_relay.h"

struct myco_nats_calls {
    size_t size; /* sizeof(struct myco_nats_calls): it may grow at the end */
    int (*publish_now)(
        struct myco *node, const struct myco_msg *msg, size_t *receivers, struct myco_err *err);
    int (*publish_async)(struct myco *node, const char *subject, struct myco_slice data,
        const struct myco_publish_options *options, myco_result_cb cb, void *data_of_cb);
    int (*subscribe)(struct myco *node, const char *subject,
        const struct myco_subscribe_options *options, myco_msg_cb cb, void *data,
        struct myco_sub **sub, struct myco_err *err);
    void (*unsubscribe)(struct myco_sub *sub, void (*done)(void *data), void *data);
    const char *(*strerror)(int code);
    const char *(*errname)(int code);
    const char *(*keeper)(struct myco *node, struct myco_slice subject);
    const char *(*settings)(struct myco *node, struct myco_slice subject);
    int (*keep)(struct myco *node, const struct myco_msg *msg, const char *stored_subject,
        const struct myco_stream_publish_options *options, myco_result_cb cb, void *data,
        struct myco_err *err);
    int (*put)(struct myco_septum *septum, struct myco_slice key, struct myco_slice value,
        const struct myco_put_options *options, myco_result_cb cb, void *data);
    int (*get)(struct myco_septum *septum, struct myco_slice key, unsigned timeout_ms,
        myco_result_cb cb, void *data);
    int (*select)(struct myco_stream *stream, const struct myco_stream_query *query,
        myco_stream_page_cb cb, void *data);
    int (*count)(struct myco_stream *stream, const struct myco_stream_query *query,
        myco_result_cb cb, void *data);
    int (*read)(struct myco_stream *stream, uint32_t partition, enum myco_from from, uint64_t at,
        unsigned count, unsigned wait_ms, myco_stream_page_cb cb, void *data);
    int (*fetch)(struct myco_consumer *consumer, unsigned count, unsigned wait_ms,
        myco_stream_page_cb cb, void *data);
    int (*ack)(struct myco_consumer *consumer, const struct myco_position *position);
    int (*settle)(struct myco_stream *stream, const char *group, uint32_t partition,
        const struct myco_acknowledgement *items, size_t count, unsigned timeout_ms,
        myco_result_cb cb, void *data);
    int (*settle_through)(struct myco_stream *stream, const char *group,
        const struct myco_position *position, unsigned timeout_ms, myco_result_cb cb, void *data);
    uint64_t (*access_version)(struct myco *node);
    int (*keep_batch)(struct myco *node, const char *name,
        const struct myco_relay_message *messages, size_t count, myco_result_cb cb, void *data,
        struct myco_err *err);
    int (*purge)(struct myco_stream *stream, const struct myco_stream_query *query,
        myco_result_cb cb, void *data);
    int (*get_now)(struct myco_septum *septum, struct myco_slice key, struct myco_value *value);
    void (*value_release)(struct myco_value *value);
};

#endif
