/* The core's implementation of loaders (read-through caching). See mycorrizal_backing.h. */
#pragma once

#include "core/common/context.h"

struct core_loader;

void core_loaders_close(struct myco_core *core); /* Call it before the client stops. */
/* Fails the gets whose callback data is `caller` with ECANCELED. Their loads continue. */
void core_loaders_cancel_gets_of_caller(struct myco_core *core, const void *caller);

/* Creates a loader, and copies `options`. `cb` receives each load on the loop, and must pass it to
 * core_load_complete() in a later iteration. */
struct core_loader *core_loader_new(struct myco_core *core, uint64_t septum,
    const struct myco_loader_options *options, myco_load_cb cb, void *data);
void core_loader_get(
    struct core_loader *loader, struct myco_slice key, myco_result_cb cb, void *data);
void core_loader_free(struct core_loader *loader); /* Waiting gets fail with ECLOSED. */

/* Takes ownership of `load`. If `status` is 0, copies `value` and stores it. */
void core_load_complete(struct myco_load *load, int status, const char *message,
    struct myco_slice value, uint64_t ttl_ms);
