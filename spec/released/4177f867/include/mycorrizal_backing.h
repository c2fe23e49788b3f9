/* These functions let you use a septum as a cache in front of another system, such as a database.
 * Read-through loads missing keys from that system, and write-behind sends changes to it. This
 * header is included by mycorrizal.h. The rules in mycorrizal.h for threads, errors and ownership
 * also apply here. */
#include <mycorrizal.h> /* Comes before the guard, as mycorrizal.h includes this header in turn. */

#ifndef MYCORRIZAL_BACKING_H
#define MYCORRIZAL_BACKING_H

#ifdef __cplusplus
extern "C" {
#endif

/* ── Read-through caching ────────────────────────────────────────────────────────────────────── */

/* An opaque handle for a read-through loader. It is freed by myco_loader_close(), or when the node
 * closes. */
struct myco_loader;

/* A request to load one key. The request is valid until you complete it with myco_load_complete()
 * or myco_load_failed(). */
struct myco_load {
    struct myco_slice key; /* The key to load. */
    void *owner;           /* Private to the library. */
};

/* A callback that starts to load `load->key`. It runs on the event-loop thread and must not block.
 * Complete each load exactly once with myco_load_complete() or myco_load_failed(), either in the
 * callback or later from any thread. */
typedef void (*myco_load_cb)(struct myco_load *load, void *data);

/* Options for myco_loader(). */
struct myco_loader_options {
    /* Size of this struct, set by the initialiser. */
    size_t size;
    /* TTL of loaded values in milliseconds. 0 uses the septum's default. */
    uint64_t ttl_ms;
    /* Timeout of a load in milliseconds, including its time in the queue. 0 uses the node's
     * default. */
    unsigned timeout_ms;
    /* Maximum number of concurrent loads on this node. Further loads are queued. (default: 64) */
    unsigned loads_max;
};

/* Initialiser for `struct myco_loader_options`. It sets the `size` field, and gives every option
 * its default. */
#define MYCO_LOADER_OPTIONS_INIT MYCO_SIZED(struct myco_loader_options)

/* Creates a read-through loader for a septum. The loader calls `cb` to load keys that are missing
 * from the septum. `options` may be NULL. Changes in the backing system, such as a database, are
 * not visible until the cached value expires, or is dropped with myco_invalidate(). Write-behind
 * writers never receive values that a loader has stored. A loaded value is not stored if the key
 * was written, deleted or invalidated during the load.
 *
 * If several callers request the same missing key at the same time, the key is normally loaded only
 * once, even if the callers are on different nodes. Before a node loads a key, it reserves the key
 * in the internal cache `_loads`, so that other nodes do not load the key too. A key can still be
 * loaded twice if the node that stores the reservation fails, if a node stalls for 3 s, or if the
 * key's primary changes during the load. If a key is loaded twice, the value that is stored first
 * is used.
 *
 * Fails with MYCO_EINVAL if `options->size` is wrong, and with MYCO_ECLOSED if the node is closed.
 * May be called from any thread.
 *
 *     static void *fetch(void *data)
 *     {
 *         struct myco_load *load = data;
 *         char page[128];
 *         int size = snprintf(page, sizeof page, "the page %.*s", (int)load->key.size,
 *             (const char *)load->key.data);
 *         myco_load_complete(load, myco_bytes(page, (size_t)size), 0);
 *         return NULL;
 *     }
 *
 *     static void on_load(struct myco_load *load, void *data)
 *     {
 *         pthread_t thread;
 *         if (pthread_create(&thread, NULL, fetch, load))
 *             myco_load_failed(load, MYCO_EUNAVAILABLE, "cannot start a thread");
 *         else
 *             pthread_detach(thread);
 *     }
 *
 *     struct myco_loader *pages;
 *     struct myco_value page;
 *     myco_loader(septum, NULL, on_load, NULL, &pages, &err);
 *     if (myco_loader_get(pages, myco_str("index"), &page, &err) == 0) myco_value_release(&page);
 */
MYCO_API int myco_loader(struct myco_septum *septum, const struct myco_loader_options *options,
    myco_load_cb cb, void *data, struct myco_loader **loader, struct myco_err *err);

/* Like myco_get(), but first loads and stores the key if it is missing. The caller must release
 * `*value` with myco_value_release().
 *
 * If the load fails, all waiting callers on this node receive the error. Errors are not cached, so
 * the next call starts a new load. Fails with MYCO_ETIMEDOUT if the load exceeds its timeout, and
 * with MYCO_EFULL if 65,536 calls are already waiting for this loader. This function blocks. If you
 * call it on the event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_loader_get(struct myco_loader *loader, struct myco_slice key,
    struct myco_value *value, struct myco_err *err);

/* Asynchronous form of myco_loader_get(). The call can fail immediately, without running the
 * callback, with MYCO_EINVAL, MYCO_ETOOBIG or MYCO_ECLOSED. May be called from any thread. The
 * callback runs once on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_loader_get_async(
    struct myco_loader *loader, struct myco_slice key, myco_result_cb cb, void *data);

/* Completes a load successfully, and frees `load`. `value` is copied and stored with the TTL
 * `ttl_ms`. If `ttl_ms` is 0, the loader's TTL applies. A value that arrives after the load's
 * timeout is discarded. May be called from any thread or callback, but not after myco_close() has
 * begun. */
MYCO_API void myco_load_complete(struct myco_load *load, struct myco_slice value, uint64_t ttl_ms);

/* Reports that a load has failed, and frees `load`. Nothing is stored, and all waiting callers
 * receive `status`, which is a negative error code. Use MYCO_ENOTFOUND if the key does not exist in
 * the backing system. At most 159 bytes of `message` are copied. If `message` is NULL, the standard
 * description of `status` is used. May be called from any thread or callback, but not after
 * myco_close() has begun. */
MYCO_API void myco_load_failed(struct myco_load *load, int status, const char *message);

/* Closes a loader and frees it. Waiting calls fail with MYCO_ECLOSED. You must still call
 * myco_load_complete() or myco_load_failed() for each load that is in progress. After this call,
 * none of the handle's callbacks will start. If you pass a `done` callback, it runs on the calling
 * thread before this function returns. A NULL handle is ignored. May be called from any thread. */
MYCO_API void myco_loader_close(struct myco_loader *loader, void (*done)(void *data), void *data);

/* Drops the cached copy of a key, so that the next myco_loader_get() loads it again. Call it after
 * changing the key directly in the backing system, such as a database. Unlike myco_del(), the call
 * does not send a deletion to write-behind writers. If a change to the key has not reached the
 * backing system yet, the call waits until a write-behind writer has written it.
 *
 * Fails with MYCO_ENOTFOUND if the key was not cached. Even if the key was not cached, the call
 * discards the results of any loads of the key that are in progress. Fails with MYCO_EUNAVAILABLE
 * if a pending change does not reach the backing system within the node's timeout. Fails with
 * MYCO_EVERSION if any cluster member runs a version that is too old to support this operation.
 * This function blocks. If you call it on the event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_invalidate(
    struct myco_septum *septum, struct myco_slice key, struct myco_err *err);

/* Asynchronous form of myco_invalidate(). May be called from any thread. The callback runs once on
 * the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_invalidate_async(
    struct myco_septum *septum, struct myco_slice key, myco_result_cb cb, void *data);

/* ── Write-behind caching ────────────────────────────────────────────────────────────────────── */

/* An opaque handle for a write-behind writer. It is freed by myco_write_behind_close(), or when the
 * node closes. */
struct myco_write_behind_writer;

/* A batch of committed changes. It is valid until you pass it to myco_batch_complete(). */
struct myco_batch {
    /* The changes in this batch. Only the newest change of each key is included. Changes from the
     * same shard are in commit order. */
    const struct myco_change_event *changes;
    /* The number of changes. */
    size_t count;
    /* True if the write-behind writer has missed changes. To make up for them, all existing keys
     * are delivered again as MYCO_WATCH_PUT changes, starting with this batch. The backing system
     * may still hold outdated values, or keys that have since been deleted from the septum. A
     * write-behind writer can miss changes only during a rolling upgrade from an older library
     * version that lacks the capability (protocol feature) named `backing`. */
    bool resync;
    /* Private to the library. */
    void *owner;
};

/* A callback that starts to write a batch to the backing system, such as a database. It runs on the
 * event-loop thread and must not block. Complete the batch with myco_batch_complete(), either in
 * the callback or later from any thread. The next batch is delivered only after this batch is
 * complete. */
typedef void (*myco_batch_cb)(struct myco_batch *batch, void *data);

/* Options for myco_write_behind(). */
struct myco_write_behind_options {
    /* Size of this struct, set by the initialiser. */
    size_t size;
    /* Only changes to keys with this prefix are delivered. The prefix is copied. (default: all
     * keys) */
    struct myco_slice prefix;
    /* Approximate maximum number of changes in a batch. A batch is also limited to about 4 MiB.
     * (default: 1,000) */
    unsigned count_max;
    /* Milliseconds to wait for more changes after a batch's first change. (default: 1,000) */
    unsigned wait_ms;
};

/* Initialiser for `struct myco_write_behind_options`. It sets the `size` field, and gives every
 * option its default. */
#define MYCO_WRITE_BEHIND_OPTIONS_INIT MYCO_SIZED(struct myco_write_behind_options)

/* Delivers the committed changes of a septum to `cb` in batches, at least once. `options` may be
 * NULL. If several nodes call this function with the same `name`, only one node receives batches.
 * The node that receives the batches is the leader of the election `write-behind.SEPTUM.NAME`. If
 * that node fails or leaves, another node resumes after the last successful batch. Lua programs
 * that call `septum:write_behind()` take part in the same election.
 *
 * A new write-behind writer receives every change that this node makes after the call. Changes that
 * other nodes make are delivered only from the moment at which the cluster has registered the new
 * writer. The septum retains each change until the write-behind writer has stored it in the backing
 * system, even after myco_write_behind_close() or a restart. To discard the retained changes, call
 * myco_write_behind_remove(). Three kinds of change are not passed to a write-behind writer:
 * evictions, values that a read-through loader stored, and the expiry of keys in a cache.
 *
 * Fails with MYCO_EINVAL if the election name `write-behind.SEPTUM.NAME` is invalid or longer than
 * 63 characters, or if an option is invalid. Fails with MYCO_ECLOSED if the node is closed. May be
 * called from any thread.
 *
 *     static void on_batch(struct myco_batch *batch, void *data)
 *     {
 *         for (size_t i = 0; i < batch->count; i++)
 *             printf("%.*s changed\n", (int)batch->changes[i].key.size,
 *                 (const char *)batch->changes[i].key.data);
 *         myco_batch_complete(batch, 0, NULL);
 *     }
 *
 *     struct myco_write_behind_writer *behind;
 *     myco_write_behind(carts, "search", NULL, on_batch, NULL, &behind, &err);
 */
MYCO_API int myco_write_behind(struct myco_septum *septum, const char *name,
    const struct myco_write_behind_options *options, myco_batch_cb cb, void *data,
    struct myco_write_behind_writer **behind, struct myco_err *err);

/* Completes a batch. Do not use the batch afterwards. A `status` of 0 means that the backing system
 * has stored the batch. With any other status, the node logs `message` and delivers the same batch
 * again, with a backoff from 200 ms to 30 s. At most 159 bytes of `message` are copied. If
 * `message` is NULL, the standard description of `status` is used. May be called from any thread or
 * callback, but not after myco_close() has begun. */
MYCO_API void myco_batch_complete(struct myco_batch *batch, int status, const char *message);

/* Makes the write-behind writers of a cache deliver their pending changes without delay, and waits
 * for up to five seconds until those are written. The call covers the writers that run on this
 * node, and the shards whose primary is this node. Call it before myco_write_behind_close().
 * For a durable septum it returns immediately, because such a septum cannot lose pending changes.
 *
 * Fails with MYCO_ETIMEDOUT if changes are still pending. This function blocks. If you call it on
 * the event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_write_behind_flush(struct myco_septum *septum, struct myco_err *err);

/* Asynchronous form of myco_write_behind_flush(). May be called from any thread. The callback runs
 * once on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_write_behind_flush_async(
    struct myco_septum *septum, myco_result_cb cb, void *data);

/* Stops a write-behind writer on this node, and frees its handle. If another node runs a
 * write-behind writer with the same name, that node takes over. If a batch is in progress, you must
 * still call myco_batch_complete() for it. After this call, none of the handle's callbacks will
 * start. If you pass a `done` callback, it runs on the calling thread before this function returns.
 * A NULL handle is ignored. May be called from any thread. */
MYCO_API void myco_write_behind_close(
    struct myco_write_behind_writer *behind, void (*done)(void *data), void *data);

/* Removes a write-behind writer from the cluster, and discards the changes that it has not written.
 * Before this call, close the write-behind writer on all nodes, because a node that still has the
 * writer open would register it again as a new writer.
 *
 * Fails with MYCO_ENOTFOUND if the septum has no write-behind writer of that name. This function
 * blocks. If you call it on the event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_write_behind_remove(
    struct myco_septum *septum, const char *name, struct myco_err *err);

/* Asynchronous form of myco_write_behind_remove(). May be called from any thread. The callback runs
 * once on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_write_behind_remove_async(
    struct myco_septum *septum, const char *name, myco_result_cb cb, void *data);

#ifdef __cplusplus
}
#endif

#endif
