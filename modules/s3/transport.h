/* The transport that each of the two S3 modules defines, for use by their shared open.c. */
#pragma once

#include "object/object.h"
#include "s3/url.h"

struct myco_s3_transport {
    /* Fails with EINVAL if the URL requests something that the transport cannot do. */
    int (*check)(const struct myco_s3_url *url, struct myco_err *err);
    /* Opens the transport on `loop`, a uv_loop_t. The caller must close *transport. */
    int (*open)(void *loop, const struct myco_s3_url *url, void **transport, struct myco_err *err);
    /* Creates the store on an open transport. The URL stays valid until the transport is closed. */
    int (*open_store)(struct myco_env *env, void *transport, const struct myco_s3_url *url,
        struct myco_object_store **store, struct myco_err *err);
    void (*close)(void *transport, void (*closed)(void *data), void *data);
};
extern const struct myco_s3_transport myco_s3_transport;
