/* Executes operations on this node's primaries: reads their tables under the node's lease, appends
 * writes to their logs, and responds to the requests of other nodes. */
#include <stdio.h>

#include "base/assert.h"
#include "consensus/leader/lease.h"
#include "core/backup/backup.h"
#include "core/client/batch_routing.h"
#include "core/client/op.h"
#include "core/engine/commands.h"
#include "core/outbox/outbox.h"
#include "core/reshard/reshard.h"
#include "core/schedule/schedule.h"
#include "core/serve/atomic_update.h"
#include "core/serve/expiry_barrier.h"
#include "core/serve/hot_keys.h"
#include "core/serve/load_leases_and_invalidation.h"
#include "core/serve/lock_floor.h"
#include "core/serve/min_in_sync.h"
#include "core/serve/name_binding.h"
#include "core/serve/post_commit_events.h"
#include "core/serve/scan.h"
#include "core/serve/serve_internal.h"
#include "core/serve/shard_positions.h"
#include "core/serve/trace.h"
#include "core/serve/value_compression.h"
#include "core/serve/write_behind_backlog.h"
#include "core/serve/write_receipts.h"
#include "core/shards/active_replicas.h"
#include "core/stream/stream.h"
#include "route/route.h"
#include "store/shard_time.h"

/* Expiry uses the log's time, which never goes backwards when the primary changes. */
uint64_t core_expiry_now(const struct core_replica *replica)
{
    return myco_shard_log_time_ms(replica->shard);
}

static int find_serving_replica(
    struct myco_core *core, uint64_t septum, uint32_t index, struct core_replica **replica)
{
    *replica = core_replica_find(core, septum, index);
    if (!*replica || (*replica)->loading_epoch || !myco_shard_is_serving((*replica)->shard) ||
        core_handover_is_proposed(*replica))
        return MYCO_EUNAVAILABLE;
    if ((*replica)->buffer.writes && !core_write_buffer_move_to_table(*replica))
        return MYCO_EUNAVAILABLE;
    return myco_lease_is_valid(core->lease) ? 0 : MYCO_EUNAVAILABLE;
}

int core_serve_peek(
    struct myco_core *core, uint64_t septum, uint32_t index, struct core_replica **replica)
{
    int rc = find_serving_replica(core, septum, index, replica);
    return !rc && core_reshard_is_blocking(*replica, false) ? MYCO_EUNAVAILABLE : rc;
}

static int acquire_for_read(
    struct myco_core *core, uint64_t septum, uint32_t index, struct core_replica **replica)
{
    core_note_activity(core);
    int rc = core_serve_peek(core, septum, index, replica);
    if (*replica) core_activate(*replica);
    return rc;
}

int core_serve_acquire_for_request(struct myco_core *core, enum myco_request kind, uint64_t septum,
    uint32_t index, struct core_replica **replica)
{
    bool only_reads = kind == MYCO_REQUEST_GET || kind == MYCO_REQUEST_SCAN ||
                      kind == MYCO_REQUEST_COUNT || kind == MYCO_REQUEST_COUNT_PREFIX ||
                      kind == MYCO_REQUEST_WATCH;
    int rc = (only_reads ? acquire_for_read : core_serve_acquire)(core, septum, index, replica);
    bool needs_shard_log = kind == MYCO_REQUEST_WATCH || kind == MYCO_REQUEST_IMPORT;
    return rc && needs_shard_log ? find_serving_replica(core, septum, index, replica) : rc;
}

int core_serve_acquire(
    struct myco_core *core, uint64_t septum, uint32_t index, struct core_replica **replica)
{
    int rc = acquire_for_read(core, septum, index, replica);
    if (rc) return rc;
    MYCO_ASSERT(*replica);
    return (*replica)->buffer.writes && !core_write_buffer_close(*replica) ? MYCO_EUNAVAILABLE : 0;
}

/* Adds a written value's size, before and after compression, to the statistics. */
static void count_compression(
    struct myco_core *core, const struct myco_septum_record *septum, const struct myco_write *write)
{
    size_t plain_size;
    if (write->op != MYCO_OP_PUT || write->is_barrier || write->is_internal) return;
    if (core_uncompressed_size(&septum->options, write->value, &plain_size)) return;
    struct core_septum_stats *stats = core_septum_stats(core, septum->id);
    stats->plain_bytes += plain_size;
    stats->stored_bytes += write->value.size;
    MYCO_METRIC_ADD(core->env->metrics, COMPRESSION_IN, plain_size);
    MYCO_METRIC_ADD(core->env->metrics, COMPRESSION_OUT, write->value.size);
}

void core_on_writes_logged(struct core_replica *replica, const struct myco_septum_record *septum,
    const struct myco_write *writes, size_t count)
{
    for (size_t i = 0; septum && septum->options.is_compressed && i < count; i++)
        count_compression(replica->core, septum, &writes[i]);
    if (replica->has_load_leases) core_load_leases_cancel(replica, writes, count);
}

static int log_writes(struct myco_core *core, struct core_replica *replica,
    const struct myco_septum_record *septum, const struct myco_write *write, size_t group_size,
    const struct core_token *token)
{
    char reason[160];
    MYCO_ASSERT(!replica->buffer.writes || core_write_buffer_is_closed(replica));
    if (core_reshard_is_blocking(replica, true)) return MYCO_EUNAVAILABLE;
    bool is_noop = write->op == MYCO_OP_NOOP;
    bool needs_confirm =
        token->on_result && (!is_noop || (token->reply && token->reply->settled.is_original));
    if (needs_confirm && core_has_too_few_in_sync_replicas(replica, septum))
        return MYCO_EUNAVAILABLE;
    bool is_client_write = septum && needs_confirm && !write->is_barrier && !is_noop;
    int rejection =
        is_client_write ? core_backup_check_writable(core, septum, reason, sizeof reason) : 0;
    if (!rejection && write->fence_name.size)
        rejection = core_admit_lock_fencing_token(replica, write->fence_name);
    if (rejection) return rejection;
    if (is_client_write && !group_size) core_hot_keys_record(replica, write->key);
    if (is_client_write && group_size) replica->operation_count++;
    uint64_t token_id = ++core->serve->next_token_id; /* Taken first: evictions also use IDs. */
    if (needs_confirm) token_id |= CORE_TOKEN_CONFIRMS_WRITE;
    struct core_space_reservation reservation;
    rejection =
        core_limits_reserve_space(core, replica, write, group_size ? group_size : 1, &reservation);
    if (rejection) return rejection;
    struct core_token *stored_token = myco_memdup(token, sizeof *token);
    stored_token->space_reservation = reservation;
    if (token->id_out) *token->id_out = token_id;
    myco_map_put(&core->serve->pending_requests, token_id, stored_token);
    struct myco_write write_with_fence_limit = *write;
    write_with_fence_limit.fence_epoch_max = core_fence_max_epoch(core, write->fence_name);
    uint64_t last_offset = myco_shard_last_offset(replica->shard);
    struct core_receipt receipt_space;
    const struct myco_receipt *receipt = core_receipt_build(token, write, &receipt_space);
    int rc = myco_shard_write_with_receipt(replica->shard,
        group_size ? write : &write_with_fence_limit, group_size, receipt, token_id);
    if (rc) {
        core_limits_release_space(core, &reservation);
        myco_map_del(&core->serve->pending_requests, token_id);
        myco_free(stored_token);
        return rc;
    }
    bool is_logged = myco_shard_last_offset(replica->shard) > last_offset;
    stored_token->has_receipt = is_logged && receipt;
    if (!is_logged && token->on_result)
        core_expiry_barrier_add_for_keys(replica, token_id, write, group_size ? group_size : 1);
    if (group_size || is_logged)
        core_on_writes_logged(replica, septum, write, group_size ? group_size : 1);
    else if (replica->has_load_leases) /* Even the deletion of an absent key cancels its load. */
        core_load_leases_cancel(replica, write, 1);
    return 0;
}

static int log_writes_with_backlog(struct myco_core *core, struct core_replica *replica,
    const struct myco_septum_record *septum, const struct myco_write *write, size_t group_size,
    const struct core_token *token)
{
    size_t write_count = group_size ? group_size : 1;
    struct myco_write *replaced;
    struct myco_table_item item;
    struct core_token reply_token = *token;
    int rc = core_backlog_before_write(replica, septum, write, write_count, &replaced);
    if (replaced && !group_size && !write->expires_ms)
        reply_token.deletes_absent = !core_limits_find_latest(core, replica, write->key, &item);
    if (!rc)
        rc = log_writes(
            core, replica, septum, replaced ? replaced : write, group_size, &reply_token);
    if (!rc) core_backlog_log_emptied(replica, septum, write, write_count);
    myco_free(replaced);
    return rc;
}

/* Freezes the shard's clock while logging, so no key expires between a check and its write. */
static int log_at_frozen_time(struct myco_core *core, struct core_replica *replica,
    const struct myco_write *write, size_t group_size, const struct core_token *token)
{
    const struct myco_septum_record *septum = myco_state_septum(core->state, replica->septum);
    bool has_write_behind = septum && septum->writer_count;
    myco_shard_freeze_time(replica->shard);
    int rc = (has_write_behind ? log_writes_with_backlog : log_writes)(
        core, replica, septum, write, group_size, token);
    myco_shard_unfreeze_clock(replica->shard);
    return rc;
}

int core_log_write(struct myco_core *core, struct core_replica *replica,
    const struct myco_write *write, const struct core_token *token)
{
    return log_at_frozen_time(core, replica, write, 0, token);
}

int core_log_group(struct myco_core *core, struct core_replica *replica,
    const struct myco_write *writes, size_t count, const struct core_token *token)
{
    return count ? log_at_frozen_time(core, replica, writes, count, token) : MYCO_EINVAL;
}

int core_serve_write(struct myco_core *core, struct core_replica *replica, enum myco_request kind,
    struct myco_slice key, struct myco_slice value, const struct myco_put_options *options,
    const struct core_token *token)
{
    const struct myco_septum_record *septum = myco_state_septum(core->state, replica->septum);
    if (!septum) return MYCO_ENOTFOUND;
    if (key.size == 0) return MYCO_EINVAL;
    size_t value_size = 0;
    int size_error =
        kind == MYCO_REQUEST_PUT ? core_uncompressed_size(&septum->options, value, &value_size) : 0;
    if (size_error) return size_error;
    if (key.size > MYCO_KEY_SIZE_MAX || value_size > core->options.value_size_max)
        return MYCO_ETOOBIG;
    uint64_t ttl_ms = options->ttl_ms ? options->ttl_ms : septum->options.ttl_ms;
    if (ttl_ms > UINT64_MAX / 2) ttl_ms = 0; /* A huge TTL, like MYCO_TTL_NEVER, means no expiry. */
    struct myco_write write = {.op = kind == MYCO_REQUEST_PUT ? MYCO_OP_PUT : MYCO_OP_DEL,
        .key = key,
        .value = value,
        .expires_ms = ttl_ms && kind == MYCO_REQUEST_PUT ? core_expiry_now(replica) + ttl_ms : 0,
        .if_version = options->if_version,
        .if_absent = options->if_absent,
        .cache_only = token->is_loaded_value,
        .fence_name = myco_str(options->fence.name),
        .fence_epoch = options->fence.epoch};
    MYCO_METRIC_ADD(core->env->metrics, PUTS, 1);
    if (!options->fence.name) return core_log_write(core, replica, &write, token);
    if (septum->options.kind != MYCO_SEPTUM_DURABLE) return MYCO_ENOTSUP;
    if (core_fence_newer_epoch(core, &options->fence)) return MYCO_EFENCED;
    struct core_token fenced_token = *token;
    fenced_token.fence = core_fence_new(replica, &options->fence);
    int rc = core_log_write(core, replica, &write, &fenced_token);
    if (rc) myco_free(fenced_token.fence);
    return rc;
}

static void send_result(const struct core_token *token, const struct myco_result *result)
{
    struct myco_buf out = {0};
    myco_buf_reserve(&out, 64 + result->value.size);
    myco_buf_u64(&out, token->request_id);
    core_change_result_write(result, &out);
    core_shard_positions_write(token, &out);
    if (token->request_id & MYCO_DIRECT_CALL_ID_BIT)
        myco_route_reply(token->core->route, token->node, MYCO_MESSAGE_RESPONSE, &out);
    else
        core_send(token->core, token->node, MYCO_MESSAGE_RESPONSE, &out);
}

void core_serve_complete(struct myco_core *core, uint64_t token_id, int status, uint64_t version)
{
    core_serve_complete_with_reason(core, token_id, status, version, NULL);
}

uint64_t core_token_store(struct myco_core *core, const struct core_token *token)
{
    uint64_t token_id = ++core->serve->next_token_id;
    if (token->id_out) *token->id_out = token_id;
    myco_map_put(&core->serve->pending_requests, token_id, myco_memdup(token, sizeof *token));
    return token_id;
}

struct core_token *core_token_find(struct myco_core *core, uint64_t token_id)
{
    return myco_map_get(&core->serve->pending_requests, token_id);
}

struct core_token *core_token_detach(struct myco_core *core, uint64_t token_id)
{
    return myco_map_del(&core->serve->pending_requests, token_id);
}

void core_tokens_clear_result_callbacks(struct myco_core *core)
{
    MYCO_MAP_EACH (struct core_token, token, &core->serve->pending_requests)
        if (token->op) token->on_result = NULL;
}

void core_serve_complete_with_reason(
    struct myco_core *core, uint64_t token_id, int status, uint64_t version, const char *reason)
{
    struct core_token *token = myco_map_del(&core->serve->pending_requests, token_id);
    if (!token) return;
    struct core_reply *reply = token->reply;
    /* With a reason, EUNKNOWN means that the write is applied, but not yet durable enough. Its
     * messages are due now, because the settlement that confirms it will not have them. */
    bool is_unconfirmed = status == MYCO_EUNKNOWN && reason;
    bool is_settlement = reply && (reply->settled.is_original || reply->settled.status);
    if (is_settlement && !status) status = reply->settled.status, version = reply->settled.version;
    /* These failures reveal the table's contents, so like any read they need a valid lease and
     * their barriers. Otherwise, the caller may retry, since nothing was written. */
    bool is_read_result = status == MYCO_ECONFLICT || status == MYCO_ENOTFOUND ||
                          status == MYCO_EFENCED || status == MYCO_EINVAL;
    if (is_read_result && token->barriers.pending_count) {
        token->barriers.held_status = status;
        token->barriers.held_version = version;
        myco_map_put(&core->serve->pending_requests, token_id, token);
        return;
    }
    core_limits_release_space(core, &token->space_reservation);
    bool is_read_only = reply && reply->is_read_only;
    if (reply && reply->trace && !status) core_trace_move_steps_to_reply(reply);
    if (is_read_result && token->barriers.error) status = token->barriers.error, reason = NULL;
    if ((is_read_result && !myco_lease_is_valid(core->lease)) ||
        (is_read_only && status == MYCO_EUNKNOWN))
        status = MYCO_EUNAVAILABLE, reason = NULL;
    if (token->has_receipt && core_status_is_retryable(status)) status = MYCO_EUNKNOWN;
    /* The prepared reply is sent only with its own status, and not if the shard rejected it. */
    bool sends_reply = reply && (!status || (is_read_only && status == MYCO_ECONFLICT));
    if (sends_reply && status) status = reply->status, reason = reply->message;
    if (core->events.on_trace && !status && !is_read_only && !is_settlement)
        core->events.on_trace("ack", token_id, version, 0, core->events.data);
    if (!status && token->deletes_absent) status = MYCO_ENOTFOUND, version = 0;
    if (status == MYCO_EFENCED) MYCO_METRIC_ADD(core->env->metrics, FENCED, 1);
    char message[160];
    core_fence_describe_status(token->fence, status, version, message, sizeof message);
    struct myco_result result = {
        .status = status, .message = reason ? reason : message, .version = version};
    if (sends_reply) {
        result.value = myco_buf_as_slice(&reply->value);
        result.count = reply->count;
        result.expires_in_ms = reply->expires_in_ms;
    }
    if (reply && reply->has_offset && status != MYCO_EFENCED) result.version = reply->offset;
    if (reply && (!status || is_unconfirmed))
        core_apply_keyspace_effects(core, myco_buf_as_slice(&reply->post_commit_events));
    if (token->on_result) token->on_result(token, &result);
    core_token_free(token);
}

struct myco_result core_get_result(
    struct myco_table_item *item, uint64_t now_ms, struct myco_buf *scratch)
{
    int rc = item ? core_flatten_paged_string(item, scratch) : MYCO_ENOTFOUND;
    if (rc) return (struct myco_result){.status = rc, .message = myco_strerror(rc)};
    if (item->container)
        return (struct myco_result){
            .status = MYCO_EINVAL, .message = core_wrong_type_message(item->container)};
    return (struct myco_result){.message = "",
        .value = item->value,
        .version = item->version,
        .expires_in_ms = item->expires_ms ? item->expires_ms - now_ms : 0};
}

struct myco_result core_serve_get(
    struct core_replica *replica, struct myco_slice key, struct myco_buf *scratch)
{
    struct myco_table_item item;
    uint64_t now_ms = core_expiry_now(replica);
    MYCO_METRIC_ADD(replica->core->env->metrics, GETS, 1);
    bool exists = core_limits_find(replica->core, replica, key, &item);
    return core_get_result(exists ? &item : NULL, now_ms, scratch);
}

static void respond_to_get(
    const struct core_token *token, struct core_replica *replica, struct myco_slice key)
{
    struct myco_buf scratch = {0};
    struct myco_result result = core_serve_get(replica, key, &scratch);
    struct core_token caller = {.on_result = send_result,
        .core = token->core,
        .node = token->node,
        .request_id = token->request_id,
        .septum = token->septum,
        .shard = token->shard};
    if (result.status != MYCO_ENOTFOUND || !core_retry_miss_in_log(replica, key, &caller))
        send_result(token, &result);
    myco_buf_free(&scratch);
}

/* Continues a get whose fencing token was checked. The replica may have been freed meanwhile. */
static void on_fence_checked(const struct core_token *token, const struct myco_result *result)
{
    const struct core_fence *fence = token->fence;
    struct core_replica *replica;
    struct myco_result unavailable = {
        .status = MYCO_EUNAVAILABLE, .message = myco_strerror(MYCO_EUNAVAILABLE)};
    if (result->status)
        send_result(token, result);
    else if (core_serve_acquire(token->core, fence->septum, fence->index, &replica))
        send_result(token, &unavailable);
    else
        respond_to_get(token, replica, myco_buf_as_slice(&fence->key));
}

/* Responds to a request that was rejected before it reached the shard's log. */
static void reject_request(const struct core_token *token, uint64_t septum_id, uint32_t shard,
    int status, const struct myco_fence *fence)
{
    struct myco_core *core = token->core;
    char message[160];
    const struct myco_septum_record *septum = myco_state_septum(core->state, septum_id);
    snprintf(message, sizeof message, "%s", myco_strerror(status));
    if (septum) core_backup_check_writable(core, septum, message, sizeof message);
    if (septum) core_limits_explain(core, septum_id, shard, status, message, sizeof message);
    if (fence->name) core_fence_explain_rejection(core, fence, status, message, sizeof message);
    struct myco_result result = {.status = status, .message = message};
    if (status == MYCO_EFENCED) result.version = core_fence_newer_epoch(core, fence);
    send_result(token, &result);
}

/* Runs a request. Returns 0 if token->on_result is or will be called, and otherwise an error. */
static int dispatch_request(struct core_token *token, enum myco_request kind, uint64_t septum,
    struct core_replica *replica, struct myco_slice key, struct myco_slice value,
    const struct myco_put_options *options, uint32_t limit, bool keys_only)
{
    struct myco_core *core = token->core;
    const struct myco_fence *fence = &options->fence;
    switch ((int)kind) {
    case MYCO_REQUEST_PUT:
    case MYCO_REQUEST_DEL: return core_serve_write(core, replica, kind, key, value, options, token);
    case MYCO_REQUEST_CHANGE: return core_serve_change(core, replica, key, value, fence, token);
    case MYCO_REQUEST_COMMIT: return core_serve_transaction(core, replica, value, fence, token);
    case MYCO_REQUEST_TIMED: return core_serve_timed_request(core, replica, value, fence, token);
    case MYCO_REQUEST_WATCH:
        return core_serve_watch(core, replica, key, value, keys_only,
            core_name_tag_unpack(kind, limit, options->if_version), token, NULL);
    case MYCO_REQUEST_STREAM: return core_serve_stream(replica, key, value, fence, token, NULL);
    case MYCO_REQUEST_IMPORT: return core_serve_reshard_import(replica, key, value, token);
    case MYCO_REQUEST_BACKING:
        return core_serve_backing_db_op(replica, limit, key, value, options, token);
    case MYCO_REQUEST_OUTBOX: return core_serve_outbox_request(replica, value, token);
    case MYCO_REQUEST_SETTLE: return core_serve_settlement(replica, limit, token);
    case MYCO_REQUEST_TRACE: return core_serve_trace(core, replica, key, keys_only, token);
    case MYCO_REQUEST_REDIS:
        /* The nodes disagree on the septum's name if only one has applied a SWAPDB. Retry later. */
        if (!core_redis_name_is_current(core, septum, options->if_version))
            return MYCO_EUNAVAILABLE;
        return core_serve_redis(core, replica, value, limit, token);
    case MYCO_REQUEST_GET:
        if (fence->name) {
            token->on_result = on_fence_checked;
            return core_fence_read(core, replica, key, fence, token);
        }
        respond_to_get(token, replica, key);
        return 0;
    default: {
        int rc =
            core_serve_scan(replica, kind, key, value, limit, keys_only, options->if_absent, token);
        if (rc) send_result(token, &(struct myco_result){.status = rc, .message = ""});
        return 0;
    }
    }
}

void core_serve_request(struct myco_core *core, uint64_t from, struct myco_slice payload)
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    uint64_t request_id = myco_read_u64(&in);
    enum myco_request kind = (enum myco_request)myco_read_u8(&in);
    uint64_t septum = myco_read_u64(&in);
    uint32_t index = myco_read_u32(&in);
    struct myco_slice key = myco_read_slice(&in), value = myco_read_slice(&in);
    struct myco_put_options options = {.if_version = myco_read_u64(&in)};
    options.ttl_ms = myco_read_u64(&in);
    options.if_absent = myco_read_u8(&in);
    uint32_t limit = myco_read_u32(&in);
    unsigned flags = myco_read_u8(&in);
    bool keys_only = flags & ~(unsigned)CORE_REQUEST_HAS_ID;
    struct core_write_id write_id = {0};
    struct myco_slice orders = {0};
    if (flags & CORE_REQUEST_HAS_ID) write_id = core_write_id_read(&in);
    if (write_id.client && core_request_has_orders(kind)) orders = myco_read_slice(&in);
    char fence[MYCO_FENCE_NAME_SIZE_MAX + 1];
    if (myco_read_left(&in)) { /* An optional fence, which older nodes never send. */
        myco_read_str(&in, fence, sizeof fence);
        options.fence = (struct myco_fence){fence, myco_read_u64(&in)};
        if (!*fence || !options.fence.epoch) in.failed = true;
    }
    bool is_known_kind = (kind >= MYCO_REQUEST_GET && kind <= MYCO_REQUEST_LAST) ||
                         kind == MYCO_REQUEST_TIMED || kind == MYCO_REQUEST_STREAM ||
                         kind == MYCO_REQUEST_TRACE || kind == MYCO_REQUEST_REDIS ||
                         kind == MYCO_REQUEST_IMPORT || kind == MYCO_REQUEST_BACKING ||
                         kind == MYCO_REQUEST_RANGE_SCAN || kind == MYCO_REQUEST_OUTBOX ||
                         kind == MYCO_REQUEST_SETTLE;
    if (!myco_read_done(&in) || !is_known_kind) {
        MYCO_METRIC_ADD(core->env->metrics, FRAMES_REFUSED, 1);
        return;
    }
    struct core_replica *replica;
    struct core_token token = {
        .on_result = send_result, .core = core, .node = from, .request_id = request_id};
    token.septum = septum;
    token.shard =
        kind == MYCO_REQUEST_BATCH || kind == MYCO_REQUEST_RANGE_SCAN ? CORE_EVERY_SHARD : index;
    token.write_id = write_id;
    if (core_is_renamed(core, septum, core_name_tag_unpack(kind, limit, options.if_version))) {
        reject_request(&token, 0, index, MYCO_EUNAVAILABLE, &(struct myco_fence){0});
        return;
    }
    if (kind == MYCO_REQUEST_BATCH) {
        int failed = core_serve_batch(core, septum, value, orders, &options.fence, &token, NULL);
        if (failed) reject_request(&token, 0, 0, failed, &options.fence);
        return;
    }
    int rc = core_serve_acquire_for_request(core, kind, septum, index, &replica);
    if (rc == 0 && (kind == MYCO_REQUEST_SETTLE || core_receipts_admit(replica, &token, orders))) {
        rc =
            dispatch_request(&token, kind, septum, replica, key, value, &options, limit, keys_only);
        if (rc) core_receipts_on_rejection(replica, &token, rc);
    }
    if (rc == 0) return;
    bool is_write =
        kind == MYCO_REQUEST_PUT || kind == MYCO_REQUEST_DEL || kind == MYCO_REQUEST_CHANGE ||
        kind == MYCO_REQUEST_COMMIT || kind == MYCO_REQUEST_TIMED || kind == MYCO_REQUEST_STREAM ||
        kind == MYCO_REQUEST_REDIS || kind == MYCO_REQUEST_BACKING || kind == MYCO_REQUEST_OUTBOX;
    reject_request(&token, is_write ? septum : 0, index, rc, &options.fence);
}
