/* Opens the --store: file:DIRECTORY, or a URL whose scheme names a module, such as s3://. */
#pragma once

#include <uv.h>

#include "object/module.h"

/* Checks a URL without opening the store. EINVAL: malformed. ENOTFOUND: module not installed. */
int node_store_check(const char *url, struct myco_err *err);

/* Returns ENOTFOUND if a file: URL names a missing directory. Read-only users call this first,
 * because opening would create it. Other URLs are checked only when they are opened. */
int node_store_check_exists(const char *url, struct myco_err *err);

struct node_store {
    struct myco_object_store *object; /* NULL once the core owns it, and must close it */
    struct myco_disk *disk;           /* Set for a file: URL */
    const struct myco_store_module *module;
    void *handle;         /* Owned by the module */
    uint64_t config_hash; /* See node_store_config_hash() */
    bool is_closing;      /* Atomic; node_store_close() was called */
};
struct myco_store_keys;
/* Returns a nonzero hash that changes with the URL and the keys. `keys` is NULL if unencrypted. */
uint64_t node_store_config_hash(const char *url, const struct myco_store_keys *keys);
int node_store_open(struct node_store *store, uv_loop_t *loop, struct myco_env *env,
    const char *url, struct myco_err *err);
/* Closes the store, even if it was never opened. `closed` may run before this returns. */
void node_store_close(struct node_store *store, void (*closed)(void *data), void *data);
