/* Further operations of the key-value store: atomic updates, batches, transactions and watches.
 * This header is included by mycorrizal.h. The rules in mycorrizal.h for threads, errors and
 * ownership also apply here. */
#include <mycorrizal.h> /* Comes before the guard, as mycorrizal.h includes this header in turn. */

#ifndef MYCORRIZAL_CHANGES_H
#define MYCORRIZAL_CHANGES_H

#ifdef __cplusplus
extern "C" {
#endif

/* ── Reads with options ──────────────────────────────────────────────────────────────────────── */

/* Options for myco_read(). */
struct myco_read_options {
    /* Size of this struct, set by the initialiser. */
    size_t size;
    /* Timeout in milliseconds. 0 uses the node's default. */
    unsigned timeout_ms;
    /* Optional fencing token. After this read, the key's shard rejects operations from earlier
     * holders of the same lock or leadership. */
    struct myco_fence fence;
    /* The oldest version that the read may return. It matters only for a septum with read=local or
     * read=near, where a replica or cache can answer reads. A node answers only if its replica of
     * the key's shard has all writes up to this version. To see an earlier write, pass the version
     * that it returned. Even if `version_min` is 0, reads never go back in time: once this node has
     * read or written a value, it returns no older value of that key. */
    uint64_t version_min;
};

/* Initialiser for `struct myco_read_options`. It sets the `size` field, and gives every option its
 * default. */
#define MYCO_READ_OPTIONS_INIT                                                                     \
    {                                                                                              \
        sizeof(struct myco_read_options), 0, {NULL, 0}, 0                                          \
    }

/* Asynchronous form of myco_read(). May be called from any thread. The callback runs once on the
 * event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_read_async(struct myco_septum *septum, struct myco_slice key,
    const struct myco_read_options *options, myco_result_cb cb, void *data);

/* Like myco_get(), with a timeout, a fencing token and a minimum version. `options` may be NULL.
 * The caller must release `*value` with myco_value_release(). This function blocks. If you call it
 * on the event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_read(struct myco_septum *septum, struct myco_slice key,
    const struct myco_read_options *options, struct myco_value *value, struct myco_err *err);

/* ── Atomic updates ──────────────────────────────────────────────────────────────────────────── */

/* A value for `ttl_ms`: the key never expires, regardless of the septum's default TTL. */
#define MYCO_TTL_NEVER UINT64_MAX

/* The operation that a `struct myco_change` performs. */
enum myco_change_kind {
    /* Reads the value, version and TTL. Fails with MYCO_ENOTFOUND if the key does not exist. */
    MYCO_CHANGE_GET = 1,
    /* Stores `value`. */
    MYCO_CHANGE_PUT,
    /* Deletes the key. Fails with MYCO_ENOTFOUND if it does not exist. */
    MYCO_CHANGE_DEL,
    /* Adds `delta` to a counter. A missing counter starts at `initial`. The result's `count` holds
     * the new value: cast it to int64_t. Fails with MYCO_EINVAL if the value is not a number, and
     * with MYCO_ERANGE on overflow. A counter is stored as decimal text. However, if Lua code
     * stored the counter as a Lua number, the counter keeps that encoding after the increment. */
    MYCO_CHANGE_INCR,
    /* Appends `value`. The result's `count` is the new size of the value in bytes. Fails with
     * MYCO_ETOOBIG if the value becomes too large. */
    MYCO_CHANGE_APPEND,
    /* Sets the TTL to `ttl_ms` and returns the value. A missing key fails with MYCO_ENOTFOUND. */
    MYCO_CHANGE_TOUCH,
    /* Like MYCO_CHANGE_TOUCH, but does not return the value. */
    MYCO_CHANGE_EXPIRE,
    /* Stores `value`, and returns the previous value. If the key did not exist, the result's
     * `count` is 0. */
    MYCO_CHANGE_SWAP,
    /* Deletes the key, and returns its value. Fails with MYCO_ENOTFOUND if it does not exist. */
    MYCO_CHANGE_TAKE,
    /* Checks the change's conditions, such as `if_version`, and writes nothing. */
    MYCO_CHANGE_CHECK,
    /* Runs an entry processor on the key. An entry processor is a Lua function that is defined in
     * the `processor` policy. Set the field `processor` to the function's name, and the field
     * `value` to its argument. The function returns the key's new value and a reply. The function's
     * reply is returned to the caller as the result's value. If the reply is a string, the caller
     * receives it unchanged. A reply that is not a string is encoded as MessagePack, after a
     * two-byte prefix (hexadecimal C1 4D). If the function returns no reply, the result's `count`
     * is 0. Fails with MYCO_EPOLICY if the entry processor does not exist or fails. */
    MYCO_CHANGE_PROCESS,
    /* Edits a collection (a hash, list, set or sorted set). Build `value` with myco_edits_pack().
     * The result's `count` is the new number of elements. */
    MYCO_CHANGE_EDIT,
    /* Reads elements of a collection. Build `value` with myco_query_pack(). Fails with
     * MYCO_ENOTFOUND if the key does not exist. */
    MYCO_CHANGE_ELEMENTS,
};

/* The highest value of `enum myco_change_kind`. */
#define MYCO_CHANGE_LAST MYCO_CHANGE_ELEMENTS

/* One operation on one key. Set the fields that you do not use to zero. If a condition such as
 * `if_version` does not hold, the operation fails with MYCO_ECONFLICT, and the result has the key's
 * current version. */
struct myco_change {
    /* The operation to perform. */
    enum myco_change_kind kind;
    /* If true, the operation succeeds only if the key does not exist. */
    bool if_absent;
    /* If true, the operation succeeds only if the key exists. */
    bool if_present;
    /* If true, a write to an existing key does not change its TTL. */
    bool keep_ttl;
    /* The key. */
    struct myco_slice key;
    /* The value to store or append. For other operations, the argument that `enum myco_change_kind`
     * describes. */
    struct myco_slice value;
    /* The operation succeeds only if the key has this version. 0 means no condition. */
    uint64_t if_version;
    /* TTL in milliseconds, or MYCO_TTL_NEVER. 0 selects the septum's default TTL. However, if
     * `ttl_ms` is 0, incrementing or appending to an existing key does not change its TTL. */
    uint64_t ttl_ms;
    /* The amount that MYCO_CHANGE_INCR adds. */
    int64_t delta;
    /* The initial value of the counter, if MYCO_CHANGE_INCR finds that the key does not exist. */
    int64_t initial;
    /* Name of the entry processor for MYCO_CHANGE_PROCESS. If `processor` is NULL, `value` must be
     * the MessagePack array `[name, argument]`. */
    const char *processor;
    /* True if `value`, the argument of the entry processor, is encoded as MessagePack. If `packed`
     * is false, the entry processor receives `value` as a string, or nil if `value` is empty. */
    bool packed;
    /* Reserved for later versions of the library. It must be zero. */
    uint64_t reserved[2];
};

/* Options for atomic updates, batches, transactions and collections. */
struct myco_change_options {
    size_t size;             /* Size of this struct, set by the initialiser. */
    unsigned timeout_ms;     /* Timeout in milliseconds. 0 uses the node's default. */
    struct myco_fence fence; /* Optional fencing token. It is copied. */
};

/* Initialiser for `struct myco_change_options`. It sets the `size` field, and gives every option
 * its default. */
#define MYCO_CHANGE_OPTIONS_INIT                                                                   \
    {                                                                                              \
        sizeof(struct myco_change_options), 0,                                                     \
        {                                                                                          \
            NULL, 0                                                                                \
        }                                                                                          \
    }

/* Asynchronous form of myco_change(). The call can fail immediately, without running the callback,
 * with MYCO_EINVAL, MYCO_ETOOBIG or MYCO_ECLOSED. May be called from any thread. The callback runs
 * once on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_change_async(struct myco_septum *septum, const struct myco_change *change,
    const struct myco_change_options *options, myco_result_cb cb, void *data);

/* The result of one change in a blocking call. */
struct myco_changed {
    /* The returned value, with version and TTL. Release it with myco_value_release(). */
    struct myco_value value;
    /* A number that depends on the operation: see `enum myco_change_kind`. */
    uint64_t count;
    /* The status of this change in a batch or transaction: 0 or an error code. */
    int status;
};

/* Performs one operation atomically on the key's primary, in one round trip. `options` may be NULL.
 * If `changed` is not NULL, the caller must release `changed->value` with myco_value_release().
 *
 * If the call fails with MYCO_EUNKNOWN, the change may have taken effect. This node's next
 * successful read of the key shows whether it has. For other errors, see `enum myco_change_kind`
 * and myco_put(). Fails with MYCO_EVERSION if any cluster member runs a version that is too old to
 * support this operation. This function blocks. If you call it on the event-loop thread, it fails
 * with MYCO_EBUSY. */
MYCO_API int myco_change(struct myco_septum *septum, const struct myco_change *change,
    const struct myco_change_options *options, struct myco_changed *changed, struct myco_err *err);

/* Atomically adds `delta` to a counter. A missing counter starts at 0. If `sum` is not NULL, it
 * receives the new value. Fails with MYCO_EINVAL if the value is not a number, and with MYCO_ERANGE
 * on overflow. This function blocks. If you call it on the event-loop thread, it fails with
 * MYCO_EBUSY. */
MYCO_API int myco_incr(struct myco_septum *septum, struct myco_slice key, int64_t delta,
    int64_t *sum, struct myco_err *err);

/* Asynchronous form of myco_incr(). The new value is `(int64_t)result->count`. */
MYCO_API int myco_incr_async(struct myco_septum *septum, struct myco_slice key, int64_t delta,
    myco_result_cb cb, void *data);

/* Atomically appends `value` to the value of `key`. If `size` is not NULL, it receives the new
 * size. Fails with MYCO_ETOOBIG if the value becomes too large. This function blocks. If you call
 * it on the event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_append(struct myco_septum *septum, struct myco_slice key, struct myco_slice value,
    size_t *size, struct myco_err *err);

/* Asynchronous form of myco_append(). The new size is in `result->count`. */
MYCO_API int myco_append_async(struct myco_septum *septum, struct myco_slice key,
    struct myco_slice value, myco_result_cb cb, void *data);

/* Reads a key and sets its TTL to `ttl_ms` from now. If `value` is not NULL, the caller must
 * release it with myco_value_release(). Fails with MYCO_ENOTFOUND if the key does not exist. This
 * function blocks. If you call it on the event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_touch(struct myco_septum *septum, struct myco_slice key, uint64_t ttl_ms,
    struct myco_value *value, struct myco_err *err);

/* Asynchronous form of myco_touch(). The value is in `result->value`. */
MYCO_API int myco_touch_async(struct myco_septum *septum, struct myco_slice key, uint64_t ttl_ms,
    myco_result_cb cb, void *data);

/* Runs the entry processor `processor` on a key, with a string as its argument. An empty argument
 * is passed as nil. For other argument types, use myco_change() with MYCO_CHANGE_PROCESS and
 * `packed`.
 *
 * `answer` receives the entry processor's return value, and may be NULL. The caller must release
 * `*answer` with myco_value_release(). Fails with MYCO_EPOLICY if the entry processor does not
 * exist or fails. This function blocks. If you call it on the event-loop thread, it fails with
 * MYCO_EBUSY.
 *
 *     struct myco_value stock;
 *     if (myco_process(carts, myco_str("u:7"), "add_item", myco_str("tea"), &stock, &err) == 0)
 *         myco_value_release(&stock);
 */
MYCO_API int myco_process(struct myco_septum *septum, struct myco_slice key, const char *processor,
    struct myco_slice argument, struct myco_value *answer, struct myco_err *err);

/* Asynchronous form of myco_process(). The entry processor's return value is in `result->value`. */
MYCO_API int myco_process_async(struct myco_septum *septum, struct myco_slice key,
    const char *processor, struct myco_slice argument, myco_result_cb cb, void *data);

/* ── Batches ─────────────────────────────────────────────────────────────────────────────────── */

/* Receives the results of a batch or transaction on the event-loop thread, in the order of the
 * changes. The results are valid until the callback returns. If memory is exhausted, `results` is
 * NULL and `count` is 0. */
typedef void (*myco_results_cb)(const struct myco_result *results, size_t count, void *data);

/* Asynchronous form of myco_change_many(). May be called from any thread. The callback runs once on
 * the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_change_many_async(struct myco_septum *septum, const struct myco_change *changes,
    size_t count, const struct myco_change_options *options, myco_results_cb cb, void *data);

/* Performs `count` changes as a batch. The library sends one request to each node that is the
 * primary for any of the keys. The batch is not atomic: each change succeeds or fails separately.
 * Changes to the same key are applied in order, also if the library has to retry one of them.
 * `options` may be NULL.
 *
 * If `changed` is not NULL, it must point to an array of `count` results. The call fills in the
 * array even if some changes fail. The caller must release each value with myco_value_release().
 *
 * Returns the error code of the first change that failed, or 0 if none failed. A change whose
 * status is MYCO_ENOTFOUND does not count as failed. Fails with MYCO_ETOOBIG if the batch has more
 * than 65,536 changes, or more than 64 MiB of keys and values. This function blocks. If you call it
 * on the event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_change_many(struct myco_septum *septum, const struct myco_change *changes,
    size_t count, const struct myco_change_options *options, struct myco_changed *changed,
    struct myco_err *err);

/* Reads `count` keys as a batch, with the limits of myco_change_many(). If `keys[i]` does not
 * exist, `values[i].owner` is NULL. The caller must release each value with myco_value_release().
 * This function blocks. If you call it on the event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_get_many(struct myco_septum *septum, const struct myco_slice *keys, size_t count,
    struct myco_value *values, struct myco_err *err);

/* Asynchronous form of myco_get_many(). The result of a key that does not exist has the status
 * MYCO_ENOTFOUND. */
MYCO_API int myco_get_many_async(struct myco_septum *septum, const struct myco_slice *keys,
    size_t count, myco_results_cb cb, void *data);

/* Stores `values[i]` under `keys[i]` for `count` keys. The batch is not atomic, and has the limits
 * and errors of myco_change_many(). This function blocks. If you call it on the event-loop thread,
 * it fails with MYCO_EBUSY. */
MYCO_API int myco_put_many(struct myco_septum *septum, const struct myco_slice *keys,
    const struct myco_slice *values, size_t count, struct myco_err *err);

/* Asynchronous form of myco_put_many(). Each key has its own result. */
MYCO_API int myco_put_many_async(struct myco_septum *septum, const struct myco_slice *keys,
    const struct myco_slice *values, size_t count, myco_results_cb cb, void *data);

/* ── Transactions ────────────────────────────────────────────────────────────────────────────── */

/* Asynchronous form of myco_commit(). May be called from any thread. The callback runs once on the
 * event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_commit_async(struct myco_septum *septum, const struct myco_change *changes,
    size_t count, const struct myco_change_options *options, myco_results_cb cb, void *data);

/* Performs `count` changes as one transaction, in one round trip. Either all changes take effect or
 * none does. All keys that are written get the same version. A partly applied transaction is never
 * visible in a replica, a backup or a watch, or after a crash. No other write runs in the middle of
 * a transaction. `options` and `changed` are the same as for myco_change_many().
 *
 * All keys must belong to one shard. If a key contains braces, only the text between them selects
 * the shard, so "{u:7}.cart" and "{u:7}.total" can be used in one transaction. A transaction must
 * not write the same key twice. Each change in a transaction sees the data as it was before the
 * transaction began.
 *
 * For optimistic concurrency, read the keys, and then commit puts with `if_version` or `if_absent`.
 * For each key that you read but do not write, add a MYCO_CHANGE_CHECK, so that the transaction
 * fails if that key has changed. If the commit fails with MYCO_ECONFLICT, read the keys again and
 * retry.
 *
 * If a change fails, nothing takes effect. The result of the change that failed contains its error
 * code. The error message starts with the position of the failed change, such as "change 2 of 3".
 * All other changes of the failed transaction report MYCO_ECANCELED. If a MYCO_CHANGE_GET,
 * MYCO_CHANGE_DEL, MYCO_CHANGE_TAKE, MYCO_CHANGE_TOUCH or MYCO_CHANGE_EXPIRE does not find its key,
 * that change reports MYCO_ENOTFOUND, but the transaction continues.
 *
 * Fails with MYCO_ETOOBIG if the transaction has more than 1,024 changes, or if it reads or writes
 * more than 8 MiB of keys and values. Fails with MYCO_EINVAL if the keys span several shards, or if
 * a key is written twice. Fails with MYCO_EVERSION if any cluster member runs a version that is too
 * old to support this operation. This function blocks. If you call it on the event-loop thread, it
 * fails with MYCO_EBUSY. */
MYCO_API int myco_commit(struct myco_septum *septum, const struct myco_change *changes,
    size_t count, const struct myco_change_options *options, struct myco_changed *changed,
    struct myco_err *err);

/* ── Transactional outbox ────────────────────────────────────────────────────────────────────── */

/* A message that a transaction publishes, or a job that it pushes. Set either `subject` or `queue`,
 * and set the fields that you do not use to zero. */
struct myco_outbox_item {
    /* The subject of a message. A stream must store it, unless the message is delayed. */
    const char *subject;
    /* The queue of a job. */
    const char *queue;
    /* The payload. */
    struct myco_slice data;
    /* Optional ID. A stream stores one message for each ID within its deduplication window. A job
     * is not added while a job with its ID is waiting or running. A delayed message replaces a
     * pending one with the same ID. */
    const char *id;
    /* Partition key of a message that is not delayed (default: the subject), or the key of a job for
     * the limits of its queue. */
    struct myco_slice key;
    /* The headers of a message that is not delayed. */
    const struct myco_header *headers;
    /* The number of headers. */
    size_t header_count;
    /* Delays the message or job by this many milliseconds, from the time when it leaves the outbox.
     * See MYCO_SCHEDULE_PUBLISH for delayed messages. */
    uint64_t delay_ms;
    /* Delays the message or job until this Unix time in milliseconds. */
    uint64_t at_ms;
    /* Jobs with a higher priority run first. */
    int priority;
    /* Number of retries of a job after the first attempt, or -1 for none. (default: 5) */
    int retries;
    /* An attempt of a job fails if its worker reports nothing for this many milliseconds. (default:
     * 60,000) */
    unsigned job_timeout_ms;
    /* Delay before the first retry of a job in milliseconds. (default: 1,000) */
    unsigned backoff_ms;
    union {
        /* Reserved for later versions of the library. Apart from `successor`, it must be zero. */
        uint64_t reserved[2];
        /* Adds the job after a started one with its ID, as in `struct myco_schedule`. */
        bool successor;
    };
};

/* Asynchronous form of myco_commit_outbox(). May be called from any thread. The callback runs once
 * on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_commit_outbox_async(struct myco_septum *septum, const struct myco_change *changes,
    size_t count, const struct myco_outbox_item *items, size_t item_count,
    const struct myco_change_options *options, myco_results_cb cb, void *data);

/* Like myco_commit(), but the transaction also publishes messages and pushes jobs. The items are
 * copied, and are written to the shard's outbox atomically with the changes. Their streams and
 * queues store them exactly once if the transaction commits, and never otherwise. Items from one
 * shard reach a partition or a queue in commit order. The call does not wait for that delivery.
 *
 * The changes select the shard, so at least one is required. For a transaction that writes no key,
 * pass a MYCO_CHANGE_CHECK without a condition. After MYCO_EUNKNOWN, either both the changes and
 * the items took effect, or neither did.
 *
 * Nothing takes effect after any of the following errors. MYCO_ENORESPONDERS: no stream stores a
 * message's subject. MYCO_ETOOBIG: an item is too large for its stream or queue, or there are more
 * than 1,000 items or 4 MiB of them. MYCO_ENOSPC: the outbox is full, because a stream or queue
 * does not accept its items. MYCO_ENOTSUP: the septum is a cache. MYCO_EVERSION: a cluster member
 * runs a version without the outbox. This function blocks. If you call it on the event-loop thread,
 * it fails with MYCO_EBUSY. */
MYCO_API int myco_commit_outbox(struct myco_septum *septum, const struct myco_change *changes,
    size_t count, const struct myco_outbox_item *items, size_t item_count,
    const struct myco_change_options *options, struct myco_changed *changed, struct myco_err *err);

/* Asynchronous form of myco_outbox_discard(). The number of discarded items is in `result->count`.
 * May be called from any thread. The callback runs once on the event-loop thread, unless the call
 * itself returns an error. */
MYCO_API int myco_outbox_discard_async(struct myco_septum *septum, const char *stream,
    const char *queue, myco_result_cb cb, void *data);

/* Permanently discards the items in the septum's outbox that wait for one stream or one queue. Pass
 * the name of one of them, and NULL for the other. Use this when the stream or queue will never
 * accept the items. If `count` is not NULL, it receives the number of discarded items. If the call
 * fails, some shards may have discarded their items. This function blocks. If you call it on the
 * event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_outbox_discard(struct myco_septum *septum, const char *stream, const char *queue,
    uint64_t *count, struct myco_err *err);

/* ── Counting keys by prefix ─────────────────────────────────────────────────────────────────── */

/* Asynchronous form of myco_count_prefix(). The number of keys is in `result->count`. If
 * `timeout_ms` is 0, the node's default timeout applies. May be called from any thread. The
 * callback runs once on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_count_prefix_async(struct myco_septum *septum, struct myco_slice prefix,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Stores the number of keys that start with `prefix` in `*count`. The first call builds an index of
 * the septum's keys. An empty prefix counts all keys, like myco_count(). This function blocks. If
 * you call it on the event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_count_prefix(
    struct myco_septum *septum, struct myco_slice prefix, uint64_t *count, struct myco_err *err);

/* ── Watches ─────────────────────────────────────────────────────────────────────────────────── */

/* The kind of change that a watch reports. */
enum myco_watch_kind {
    MYCO_WATCH_PUT = 1, /* A value was stored. */
    MYCO_WATCH_DEL,     /* The key was deleted. */
    MYCO_WATCH_EXPIRE,  /* The key expired. */
    MYCO_WATCH_EDIT,    /* A collection was edited, and may now be empty. */
};

/* One committed change to a key. */
struct myco_change_event {
    enum myco_watch_kind kind; /* The kind of change. */
    struct myco_slice key;     /* The key. */
    struct myco_slice value;   /* The new value, for MYCO_WATCH_PUT. */
    uint64_t version;          /* The version of the change. */
    uint64_t time_ms;          /* Unix time of the change in milliseconds. */
};

/* Changes that were committed in one shard, in commit order. Changes to one key therefore arrive in
 * order. The page and everything that it points to are valid until the callback returns. */
struct myco_watch_page {
    /* 0 on success, or a negative error code. MYCO_ECOMPACTED means that the watch has missed
     * changes, because its resume token was too old, your callback was too slow, or the primary of
     * a cache failed. The watch then continues, but you must read the watched keys again. Any other
     * error ends the watch. */
    int status;
    /* The error message, if `status` is not 0. */
    const char *message;
    /* The changes. */
    const struct myco_change_event *events;
    /* The number of changes in `events`. It is 0 in the page that first reports `ready`. */
    size_t count;
    /* True once the watch is active on every shard. From then on, the watch sees every change. */
    bool ready;
};

/* Receives a page of changes on the event-loop thread. Return true to continue, or false to pause
 * the watch until myco_watch_resume(). A paused watch buffers at most one page of changes per
 * shard. A page holds up to 256 KiB, or a single change if that change is larger. */
typedef bool (*myco_watch_cb)(const struct myco_watch_page *page, void *data);

/* An opaque handle for a watch. It is freed by myco_unwatch(), or when the node closes. */
struct myco_watch;

/* Watches the keys that start with `prefix`. Each committed change is delivered once, even across
 * failovers and rebalancing. If the resume token `token` is empty, the watch reports only changes
 * that happen from now on. To resume an earlier watch instead, pass a token from
 * myco_watch_token(). Each shard retains about 256 KiB of recent changes, so that a watch can
 * resume.
 *
 * Fails with MYCO_EINVAL if the token does not belong to this septum. May be called from any
 * thread. */
MYCO_API int myco_watch(struct myco_septum *septum, struct myco_slice prefix,
    struct myco_slice token, myco_watch_cb cb, void *data, struct myco_watch **watch,
    struct myco_err *err);

/* Like myco_watch(), but reports changes without their values, and cannot resume from an earlier
 * position. May be called from any thread. */
MYCO_API int myco_watch_keys(struct myco_septum *septum, struct myco_slice prefix, myco_watch_cb cb,
    void *data, struct myco_watch **watch, struct myco_err *err);

/* Returns a resume token, which identifies the last change that the watch has delivered. To resume
 * after that change, pass the token to myco_watch(). The caller must release `*token` with
 * myco_value_release(). May be called from any thread or callback. */
MYCO_API int myco_watch_token(
    struct myco_watch *watch, struct myco_value *token, struct myco_err *err);

/* Resumes a watch that its callback paused by returning false. May be called from any thread. */
MYCO_API void myco_watch_resume(struct myco_watch *watch);

/* Stops a watch and frees it. After this call, none of the handle's callbacks will start. If you
 * pass a `done` callback, it runs on the calling thread before this function returns. A NULL handle
 * is ignored. May be called from any thread. */
MYCO_API void myco_unwatch(struct myco_watch *watch, void (*done)(void *data), void *data);

#ifdef __cplusplus
}
#endif

#endif
