/* What the module `redis` (modules/redis) is given of its host: so it needs no symbols of it, be it
 * a program, a library or an interpreter's module. */
#ifndef MYCO_BRIDGE_REDIS_H
#define MYCO_BRIDGE_REDIS_H

#include <stdbool.h>
#include <stddef.h>

#include "mycorrizal_redis.h"

struct uv_loop_s;

struct myco_redis_calls {
    size_t size; /* sizeof(struct myco_redis_calls): it may grow at the end */
    int (*run)(struct myco_septum *septum, struct myco_slice commands, unsigned flags,
        unsigned timeout_ms, myco_result_cb cb, void *data); /* myco_redis() */
    const char *(*strerror)(int code);                       /* myco_strerror() */
    const char *(*errname)(int code);                        /* myco_errname() */
    int (*watch_keys)(struct myco_septum *septum, struct myco_slice prefix, myco_watch_cb cb,
        void *data, struct myco_watch **watch, struct myco_err *err);
    void (*unwatch)(struct myco_watch *watch, void (*done)(void *data), void *data);
    int (*publish_now)(
        struct myco *node, const struct myco_msg *msg, size_t *receivers, struct myco_err *err);
    int (*publish_async)(struct myco *node, const char *subject, struct myco_slice data,
        const struct myco_publish_options *options, myco_result_cb cb, void *data_of_cb);
    int (*subscribe)(struct myco *node, const char *subject,
        const struct myco_subscribe_options *options, myco_msg_cb cb, void *data,
        struct myco_sub **sub, struct myco_err *err);
    void (*unsubscribe)(struct myco_sub *sub, void (*done)(void *data), void *data);
    int (*flush)(struct myco *node, unsigned timeout_ms, myco_result_cb cb, void *data);
    struct myco_redis_placement (*place)(struct myco_septum *septum);
    uint64_t (*id)(const struct myco *node);
    size_t (*peek)(struct myco_septum *septum, const struct myco_slice *keys, size_t count,
        struct myco_slice *values);
    bool (*deleted)(const struct myco_septum *septum);
    size_t (*receivers)(struct myco *node, struct myco_slice channel, bool is_shard);
    int (*pubsub)(struct myco *node, const struct myco_slice *arguments, size_t count,
        myco_result_cb cb, void *data);
    bool (*swapped)(const struct myco_septum *septum);
};

#endif
