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
};

#endif
