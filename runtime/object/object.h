/* The common interface of object stores, such as directories and S3. Keys are '/'-separated paths
 * of printable ASCII. Callbacks run on the event loop, and never before the call has returned. */
#pragma once

#include <string.h>

#include "env/disk.h"
#include "env/env.h"

enum { MYCO_OBJECT_IF_ABSENT = 1 }; /* The put fails with EEXISTS if the key exists. */

#define MYCO_OBJECT_BATCH_MAX 1000 /* Most keys per del_many call or S3 listing page. */

struct myco_object_info {
    const char *key;
    uint64_t size;
    uint64_t modified_ms; /* by the store's clock */
};
typedef void (*myco_object_cb)(int status, const char *message, void *data);
/* The callback may take ownership of `bytes` with myco_buf_move(). */
typedef void (*myco_object_get_cb)(
    int status, const char *message, struct myco_buf *bytes, void *data);
/* `infos` is the complete listing, sorted by key. It is valid only during the callback. */
typedef void (*myco_object_list_cb)(int status, const char *message,
    const struct myco_object_info *infos, size_t count, void *data);

struct myco_object_store;
struct myco_object_ops {
    const char *name;       /* For example "file". */
    bool has_put_if_absent; /* If false, it is safe only if the user guarantees a single writer. */
    void (*put)(struct myco_object_store *store, const char *key, struct myco_slice bytes,
        int flags, myco_object_cb cb, void *data); /* Copies `bytes`. */
    void (*get)(struct myco_object_store *store, const char *key, uint64_t offset, uint64_t size,
        myco_object_get_cb cb, void *data); /* A size of 0 reads to the end. */
    void (*list)(
        struct myco_object_store *store, const char *prefix, myco_object_list_cb cb, void *data);
    /* Deletes the object. Deleting a missing key succeeds. */
    void (*del)(struct myco_object_store *store, const char *key, myco_object_cb cb, void *data);
    /* Closes the store. Pending calls fail at once with ECANCELED, but may still take effect. */
    void (*close)(struct myco_object_store *store);
    /* Optional, so call it via myco_object_put_buf(). Like put, but takes ownership of `bytes`. */
    void (*put_buf)(struct myco_object_store *store, const char *key, struct myco_buf *bytes,
        int flags, myco_object_cb cb, void *data);
    /* Optional. Deletes the keys in one request. After a failure, some of them may be deleted. */
    void (*del_many)(struct myco_object_store *store, const char *const *keys, size_t count,
        myco_object_cb cb, void *data);
    /* Only in encrypted stores. Rewrites the object with the current encryption key. Fails with
     * EEXISTS if it already uses that key, and with ECORRUPT if no known key decrypts it. */
    void (*reencrypt)(
        struct myco_object_store *store, const char *key, myco_object_cb cb, void *data);
};
struct myco_object_store {
    const struct myco_object_ops *ops;
    struct myco_env *env;
    bool put_if_absent_verified; /* Set by chain_probe.c once the store rejects a duplicate put. */
};

/* Like put, but takes ownership of `bytes`, which avoids a copy if the store supports that. */
static inline void myco_object_put_buf(struct myco_object_store *store, const char *key,
    struct myco_buf *bytes, int flags, myco_object_cb cb, void *data)
{
    if (store->ops->put_buf != NULL) {
        store->ops->put_buf(store, key, bytes, flags, cb, data);
        return;
    }
    store->ops->put(store, key, myco_buf_as_slice(bytes), flags, cb, data);
    myco_buf_free(bytes);
}

static inline const struct myco_object_info *myco_object_find(
    const struct myco_object_info *infos, size_t count, const char *key)
{
    for (size_t low = 0, high = count; low < high;) {
        size_t middle = low + (high - low) / 2;
        int order = strcmp(infos[middle].key, key);
        if (order == 0) return &infos[middle];
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return NULL;
}

/* Returns true for a key of 1 to 1,024 printable characters with no empty, "." or ".." segment.
 * Drivers report EINVAL for other keys through the callback. */
bool myco_object_key_is_valid(const char *key);
/* Sorts a listing by key. Not every S3-compatible store does that itself. */
void myco_object_sort(struct myco_object_info *infos, size_t count);

/* Creates the `file:` driver on a disk whose root is the store's directory. The caller closes it
 * with ops->close. `disk` and `env` must stay valid until the disk's last callback. */
struct myco_object_store *myco_object_file_store_new(struct myco_env *env, struct myco_disk *disk);
