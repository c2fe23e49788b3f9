/* The interface of the serve component, which executes operations on this node's primaries. Each
 * operation has a token, which identifies the caller that receives its result. */
#pragma once

#include "core/serve/conditions.h"
#include "store/shard.h"

/* Set in a token's ID if the response confirms that a write is stored, so that min_in_sync must be
 * checked. This also applies to a write that changes nothing, and so logs nothing. */
#define CORE_TOKEN_CONFIRMS_WRITE (UINT64_C(1) << 63)

/* The space that an in-flight write will add to its shard, reserved until the write is applied. */
struct core_space_reservation {
    uint64_t septum;
    uint32_t shard;
    int entry_count;
    int64_t reserved_bytes;
};

/* The `eviction` policy's result for a septum. It applies if the septum's option is `auto`. */
struct core_eviction_rule {
    uint64_t evaluated_options_version; /* 1 + the options' version at the last evaluation, or 0. */
    enum myco_eviction algorithm;
    uint32_t samples, decay_s;
};

/* A septum's statistics on this node's primaries, since the node started. */
struct core_septum_stats {
    uint64_t hits, misses, evictions, expirations, rejected;
    uint64_t plain_bytes, stored_bytes; /* Written values, before and after compression. */
    struct core_eviction_rule eviction;
};

/* The barriers for which an operation's result waits (expiry_barrier.c). */
struct core_expiry_barriers {
    uint32_t pending_count;
    int error;       /* If a barrier has failed, this replaces the result. */
    int held_status; /* The result that is waiting, or 0. */
    uint64_t held_version;
};

/* Lets a local caller withdraw a request that waits on the primary, and not for the log. */
struct core_wait {
    void (*cancel)(void *waiter);
    void *waiter;
};

/* An operation in progress on a primary, and the caller that receives its result. */
struct core_token {
    /* Receives the result. NULL if nobody waits. The token is freed afterwards. */
    void (*on_result)(const struct core_token *token, const struct myco_result *result);
    struct core_op *op;        /* The operation, if the caller is local. */
    uint64_t node, request_id; /* The node and request, if the caller is remote. */
    uint64_t septum;           /* With `shard`: what a remote caller uses (shard_positions.h). */
    uint32_t shard;
    uint64_t *id_out; /* If not NULL, receives the token's ID before the operation can complete. */
    struct core_batch *batch; /* The batch that it is part of, or NULL. */
    uint32_t batch_index;
    struct myco_core *core;
    struct core_wait *wait;   /* If not NULL, receives the means to cancel a request that waits. */
    struct core_fence *fence; /* Owned by the token. May be NULL. */
    struct core_space_reservation space_reservation; /* Space reserved for the write. */
    struct core_expiry_barriers barriers;
    struct core_write_id write_id;
    struct core_reply *reply; /* Owned. NULL if status and version are the whole result. */
    bool is_loaded_value;     /* The put stores a loaded value, which write-behind must skip. */
    bool awaits_backup;       /* The result waits for the object store, as at level=object. */
    bool deletes_absent; /* A delete of an uncached key: it is logged, but returns ENOTFOUND. */
    bool has_receipt;    /* Its receipt is logged, so the client must not simply repeat it. */
};

/* The outcome of the attempt that a request settles (write_receipts.h). It replaces the status and
 * version of the request's own record. */
struct core_settled {
    bool is_original; /* The attempt reached the log, and this is what the shard reported. */
    int status;
    uint64_t version;
};

/* An operation's result, except for its version. It is computed when the write is logged. */
struct core_reply {
    bool is_read_only; /* If set, nothing is logged, and the caller gets `status`, not ECONFLICT. */
    int status;
    char message[160];
    struct myco_buf value;
    /* Events to publish after the commit: post_commit_events.h. */
    struct myco_buf post_commit_events;
    uint64_t count, expires_in_ms;
    bool has_offset; /* For a stream: reply with `offset` instead of a version. */
    uint64_t offset;
    /* If not NULL, these replace `value` and `count` in the receipt. Borrowed until it is logged. */
    const struct myco_buf *kept_value;
    uint64_t kept_count;
    struct core_settled settled; /* All zero, except in the reply to a settlement. */
    struct core_trace *trace;    /* Owned. NULL unless the operation is traced. */
};

struct core_outcome;

/* serve.c */
/* Stores a copy of the token until it is completed or taken, and returns its ID. */
uint64_t core_token_store(struct myco_core *core, const struct core_token *token);
/* Both return NULL if there is no such token. core_token_detach() transfers ownership. */
struct core_token *core_token_find(struct myco_core *core, uint64_t token_id);
struct core_token *core_token_detach(struct myco_core *core, uint64_t token_id);
/* Call it after freeing this node's client operations, so that no result is passed to them. */
void core_tokens_clear_result_callbacks(struct myco_core *core);
void core_serve_complete(struct myco_core *core, uint64_t token, int status, uint64_t version);
/* Like core_serve_complete(), with an error message for the caller. NULL selects the default. */
void core_serve_complete_with_reason(
    struct myco_core *core, uint64_t token, int status, uint64_t version, const char *reason);
/* Writes a key. Returns 0 if the token will get a result, and otherwise an error. */
int core_serve_write(struct myco_core *core, struct core_replica *replica, enum myco_op op,
    struct myco_slice key, struct myco_slice value, const struct myco_put_options *options,
    const struct core_token *token);
uint64_t core_expiry_now(const struct core_replica *replica);
int core_log_write(struct myco_core *core, struct core_replica *replica,
    const struct myco_write *write, const struct core_token *token);
/* Like core_log_write(), but logs several writes as one record (myco_shard_write_group()). */
int core_log_group(struct myco_core *core, struct core_replica *replica,
    const struct myco_write *writes, size_t count, const struct core_token *token);

/* Counts a value that the batch will return. Fails with EFULL if the response has no space. */
int core_batch_reserve_reply(struct core_batch *batch, size_t size);

/* Implemented in atomic_update_apply.c. */
int core_serve_decoded_change(struct myco_core *core, struct core_replica *replica,
    const struct myco_change *change, const struct myco_fence *fence,
    const struct core_token *token);
int core_log_outcome(struct myco_core *core, struct core_replica *replica, struct myco_slice key,
    const struct core_outcome *outcome, const struct myco_fence *fence,
    const struct core_token *token);
void core_reply_free(struct core_reply *reply);

/* watch.c */
/* Answers all waiting polls with their position. Call it just before the shard stops serving. */
void core_watch_send_positions(struct core_replica *replica);
/* Returns whether a sealed shard waits for a watch to read records that its successor may lack. */
bool core_watch_delays_handover(const struct core_replica *replica);
/* Returns whether a watch recently needed values. If so, log whole strings instead of patches. */
bool core_watch_wants_values(const struct core_replica *replica);

/* fencing_token_check.c */
/* Validates a fencing token. On failure, writes the reason to `message`. EINVAL and ENOTSUP are
 * permanent errors; EVERSION and EUNAVAILABLE are temporary. */
int core_fence_check(const struct myco_core *core, const struct myco_fence *fence,
    const struct myco_septum_record *septum, char *message, size_t size);
/* Returns whether the fencing token names an election or lock, whose epochs the Raft log issues.
 * Sets `*is_ahead` if the token's epoch is newer than any that this node has seen issued. */
bool core_fence_is_cluster_issued(
    const struct myco_core *core, const struct myco_fence *fence, bool *is_ahead);
/* Returns an upper bound for the epochs of an election or lock, or 0 for any other name. */
uint64_t core_fence_max_epoch(const struct myco_core *core, struct myco_slice name);
/* Returns a newer epoch if the replicated state shows that the fence's epoch has ended, or 0. */
uint64_t core_fence_newer_epoch(const struct myco_core *core, const struct myco_fence *fence);
/* Copies a fencing token for a request in progress. Returns NULL if the token has no name. */
struct core_fence *core_fence_new(
    const struct core_replica *replica, const struct myco_fence *fence);
/* Formats the error for an operation whose fencing token was rejected before reaching the shard. */
void core_fence_explain_rejection(const struct myco_core *core, const struct myco_fence *fence,
    int status, char *message, size_t size);

/* Size limits, eviction and idle expiry (size_limits_and_eviction.c). */
struct core_septum_stats *core_septum_stats(struct myco_core *core, uint64_t septum);
/* Returns how often a node that reads a key locally must forward one read to the primary, so that
 * the key does not expire as idle. Returns 0 if the septum does not need this. */
uint64_t core_idle_report_interval_ms(const struct myco_septum_options *options);
/* Returns whether to forward a read, to prevent idle expiry. If so, `*item` becomes invalid. */
bool core_is_access_report_due(struct core_replica *replica, struct myco_table_item *item);
/* Reads a key on the primary, and counts the access. Returns false if absent, expired or idle. */
bool core_limits_find(struct myco_core *core, struct core_replica *replica, struct myco_slice key,
    struct myco_table_item *item);
/* Like core_limits_find(), but does not count as an access. */
bool core_limits_peek(struct myco_core *core, struct core_replica *replica, struct myco_slice key,
    struct myco_table_item *item);
/* Counts an access to the key, for eviction and idle expiry. Returns true if that rewrote the
 * entry, in which case any myco_table_item obtained for it earlier is invalid. */
bool core_limits_record_key_access(struct core_replica *replica, struct myco_slice key);
/* Finds the key's latest value, even uncommitted. First logs the key's expiry if it is idle. */
bool core_limits_find_latest(struct myco_core *core, struct core_replica *replica,
    struct myco_slice key, struct myco_table_item *item);
bool core_is_evicting_cache(const struct core_replica *replica); /* It is a cache that may evict. */
/* If a limit caused `status`, replaces `message` with an explanation. */
void core_limits_explain(const struct myco_core *core, uint64_t septum, uint32_t shard, int status,
    char *message, size_t size);

/* Updates expiry, watches and the count of memory after a replica has committed a write. */
void core_serve_on_commit(struct core_replica *replica, const struct myco_write *write);
void core_serve_on_full_copy(struct core_replica *replica); /* A copy has replaced its state. */
void core_serve_init_replica(struct core_replica *replica);
uint64_t core_take_operation_count(struct core_replica *replica); /* Also resets the count. */

/* ── The keys that this node serves most often (hot_keys.c) ── */

/* Records a read or write of a key that this node has served. */
void core_hot_keys_sample(
    struct myco_core *core, uint64_t septum, uint32_t shard, struct myco_slice key);
/* Like core_hot_keys_sample(), and also counts the operation for the replica. */
void core_hot_keys_record(struct core_replica *replica, struct myco_slice key);
/* Records the keys that application threads sampled during their `read_count` direct reads. */
void core_hot_keys_add_samples(struct myco_core *core, uint64_t read_count);
/* Packs [{septum, key, shard, hypha, per_second}], the hottest key first. */
void core_hot_keys_pack(struct myco_core *core, struct msgpack_packer *pack);

/* ── Expiries that the log has not committed yet (expiry_barrier.c) ── */

/* Added to a token's ID to identify the completion of one of its barriers. */
#define CORE_TOKEN_EXPIRY_BARRIER (UINT64_C(1) << 62)

/* Returns whether the item, or a field of it, has expired by `now_ms`, but could still return. */
bool core_expiry_is_uncommitted(
    const struct core_replica *replica, const struct myco_table_item *item, uint64_t now_ms);
/* Returns whether a key that core_limits_find() did not find could still return. */
bool core_miss_is_uncommitted(const struct core_replica *replica, struct myco_slice key);
/* Call it after a get has missed. If the miss is uncommitted, repeats the get on the key's latest
 * value and returns true. `token` then gets the result, with the value in its stored form. */
bool core_retry_miss_in_log(
    struct core_replica *replica, struct myco_slice key, const struct core_token *token);

/* Makes a stored token's read or rejection wait until the shard has committed the time `now_ms`. */
void core_expiry_barrier_add(struct core_replica *replica, uint64_t token_id, uint64_t now_ms);
/* Adds a barrier if the latest value of one of the writes' keys has an uncommitted expiry. */
void core_expiry_barrier_add_for_keys(
    struct core_replica *replica, uint64_t token_id, const struct myco_write *writes, size_t count);
void core_expiry_barrier_on_complete(struct myco_core *core, uint64_t token_id, int status);

/* ── Setting the time of shards back (clock_reset.c) ── */

/* Returns whether the shard's time is so far ahead that core_clock_reset() would set it back. */
bool core_clock_reset_applies(const struct core_replica *replica);
/* Logs the change in some of the shards that are ahead. The result's version is the number of such
 * shards, so repeat the call until that is 0. Fails with EVERSION or EBUSY. */
void core_clock_reset(struct myco_core *core, myco_result_cb cb, void *data);
