/* The interface of the client component, which sends the operations of this node to the
 * primaries. */
#pragma once

#include "core/common/context.h"
#include "core/common/pending_work.h"
#include "core/serve/shard_positions.h"

struct core_gates;
struct core_watch;

/* Creates or finds a septum, and yields its ID in result->version. If `spec` is NULL, the septum
 * must exist. `subjects` is NULL except for a stream. A stream is created only if no other stream
 * stores these subjects. Creating it does not bind the subjects: the caller must do that. */
void core_septum_open(struct myco_core *core, const char *name, const char *spec,
    const char *subjects, unsigned timeout_ms, myco_result_cb cb, void *data);
/* Deletes a septum on all nodes. EINVAL: it is internal, or `stream` does not match its kind. */
void core_septum_delete(struct myco_core *core, const char *name, bool stream, unsigned timeout_ms,
    myco_result_cb cb, void *data);
/* Runs the sharding policy for a septum with this name and options, and appends its table. */
int core_sharding_evaluate(struct myco_core *core, const char *name,
    const struct myco_septum_options *options, struct myco_buf *table, struct myco_err *err);

void core_ops_retry(struct myco_core *core);
void core_client_add_work(struct myco_core *core, struct core_pending_work *work);
/* Empties the near caches, which do not notice that a test has skipped time. */
void core_client_drop_local_reads(struct myco_core *core);
/* Returns whether a write to `node` still awaits its reply. */
bool core_ops_has_pending_write_to(struct myco_core *core, uint64_t node);
/* Counts the unfinished changes of the batches that send their requests one after another. */
size_t core_paced_change_count(const struct myco_core *core);
/* Tells leaving peers once our writes to them end. */
void core_ack_leaving_peers(struct myco_core *core);
/* Returns the septum's state for direct access (created if needed), or NULL if it is unknown. */
struct core_gates *core_gates_of(struct myco_core *core, uint64_t septum);
void core_ops_on_response(struct myco_core *core, uint64_t from, struct myco_slice payload);
/* Handles MYCO_MESSAGE_RESPONSE_DROPPED, which is the u64 request ID, like a lost connection. */
void core_ops_on_dropped_response(struct myco_core *core, uint64_t from, struct myco_slice payload);

/* Makes the watch omit values, starting with its next poll. */
void core_watch_set_keys_only(struct core_watch *watch);
void core_ops_cancel(struct myco_core *core, const void *caller); /* See myco_core_cancel(). */
void core_ops_expire(struct myco_core *core); /* Makes all pending operations time out soon. */

/* Drops the cached copy of a key. The result is ENOTFOUND if there was none. */
void core_invalidate_cached_key(struct myco_core *core, uint64_t septum, struct myco_slice key,
    unsigned timeout_ms, myco_result_cb cb, void *data);
void core_writer_remove(
    struct myco_core *core, uint64_t septum, const char *name, myco_result_cb cb, void *data);
/* Returns whether some shard had more changes than its last page. Another page then follows. */
bool core_watch_is_behind(const struct core_watch *watch);

/* The response to MYCO_REQUEST_WATCH. */
struct core_watch_reply {
    struct core_shard_position position; /* Where the next poll starts. */
    struct myco_change_event *events;    /* Their slices point into the response. */
    uint32_t count;
};
/* The caller frees `events`. Fails with MYCO_EPROTO or MYCO_ENOMEM, and then leaves `reply` as it
 * is. */
int core_watch_decode(struct myco_slice response, struct core_watch_reply *reply);

/* ── The operations of the key-value store (Mycel) ── */

/* Creates or opens a septum. The callback receives its ID in result->version. */
void myco_core_septum_open(struct myco_core *core, const char *name, const char *spec,
    unsigned timeout_ms, myco_result_cb cb, void *data);
/* Changes a septum's options. result->version is the number of changes so far. Fails with ECONFLICT
 * unless `version` is the options' current version or MYCO_CORE_ANY_VERSION. */
#define MYCO_CORE_ANY_VERSION UINT64_MAX
void myco_core_septum_alter(struct myco_core *core, const char *name, uint64_t version,
    const char *spec, unsigned timeout_ms, myco_result_cb cb, void *data);
/* These functions copy the key and the value. */
void myco_core_get(struct myco_core *core, uint64_t septum, struct myco_slice key,
    unsigned timeout_ms, myco_result_cb cb, void *data);
void myco_core_read(struct myco_core *core, uint64_t septum, struct myco_slice key,
    const struct myco_read_options *options, myco_result_cb cb, void *data);
void myco_core_put(struct myco_core *core, uint64_t septum, struct myco_slice key,
    struct myco_slice value, const struct myco_put_options *options, myco_result_cb cb, void *data);
enum {
    MYCO_WRITE_DELETES = 1,
    MYCO_WRITE_STORED = 2, /* core_reads_compress_value() has compressed the value. */
    MYCO_WRITE_AWAITED = 4 /* The caller blocks on it, so other threads' writes may overtake it. */
};
void myco_core_write(struct myco_core *core, uint64_t septum, struct myco_slice key,
    struct myco_slice value, unsigned flags, const struct myco_put_options *options,
    myco_result_cb cb, void *data);
bool myco_core_is_septum_compressed(const struct myco_core *core, uint64_t septum);
void myco_core_del(struct myco_core *core, uint64_t septum, struct myco_slice key,
    const struct myco_put_options *options, myco_result_cb cb, void *data);
/* Updates `change->key`. Copies `change` and `fence`. Call core_change_check() first. */
void myco_core_change(struct myco_core *core, uint64_t septum, const struct myco_change *change,
    unsigned timeout_ms, const struct myco_fence *fence, myco_result_cb cb, void *data);
void myco_core_change_with_options(struct myco_core *core, uint64_t septum,
    const struct myco_change *change, unsigned flags, unsigned timeout_ms,
    const struct myco_fence *fence, myco_result_cb cb, void *data);
/* Applies independent changes, which the caller has checked and encoded with
 * core_change_list_encode(). Copies them. If memory runs out, `cb` gets no results. */
void myco_core_write_batch(struct myco_core *core, uint64_t septum, struct myco_slice changes,
    unsigned timeout_ms, const struct myco_fence *fence, myco_results_cb cb, void *data);
/* Like myco_core_write_batch(), but atomic (see myco_commit()). Keys must be distinct, in one
 * shard. */
void myco_core_commit(struct myco_core *core, uint64_t septum, struct myco_slice changes,
    unsigned timeout_ms, const struct myco_fence *fence, myco_results_cb cb, void *data);
/* Watches a prefix, resuming at `token` (see myco_core_watch_token()), or from now if it is empty.
 * On failure, returns NULL with EINVAL in `err`. `cb` never runs before this returns. */
struct core_watch *myco_core_watch(struct myco_core *core, uint64_t septum,
    struct myco_slice prefix, struct myco_slice token, myco_watch_cb cb, void *data,
    struct myco_err *err);
void myco_core_watch_resume(struct core_watch *watch);
void myco_core_watch_token(const struct core_watch *watch, struct myco_buf *out);
void myco_core_unwatch(struct core_watch *watch); /* No callback runs afterwards. */
void myco_core_count_keys(struct myco_core *core, uint64_t septum, struct myco_slice prefix,
    unsigned timeout_ms, myco_result_cb cb, void *data);
/* Scans one page of keys. `options` is copied, and its field `size` is ignored. */
void myco_core_scan(struct myco_core *core, uint64_t septum,
    const struct myco_scan_options *options, myco_page_cb cb, void *data);
/* Packs the status document `operation_latency`: one histogram for reads and one for writes. */
void core_operation_latency_pack(struct myco_core *core, struct msgpack_packer *pack);
