/* Routes this node's operations to their shard's primary. One that certainly had no effect is
 * retried until its deadline. A write with an unknown outcome is settled first (write_attempts.h). */
#include <stdio.h>
#include <string.h>

#include "base/backoff.h"
#include "base/internal_limits.h"
#include "core/client/cache_request_builders.h"
#include "core/client/client_internal.h"
#include "core/client/op.h"
#include "core/client/write_attempts.h"
#include "core/client/write_order.h"
#include "core/object_store/uploads.h"
#include "core/serve/name_binding.h"
#include "core/serve/replica_reads.h"
#include "core/serve/value_compression.h"
#include "core/serve/write_receipts.h"

#define RETRY_INTERVAL_MS      10  /* The interval between attempts. */
#define BACKOFF_MS_MIN         100 /* The longest wait after a dropped response. It then doubles. */
#define BACKOFF_MS_MAX         1600
#define PAUSE_THRESHOLD_NS     500000000 /* A longer gap between checks means the process was paused. */
#define PROCESS_PAUSE_GRACE_MS 1000
#define QUEUE_FULL_MESSAGE     "the primary's send queue had no room for the reply"

void core_result_copy_value(struct myco_result *result, struct myco_buf *copy, bool is_write)
{
    bool has_taken_effect = is_write && !result->status;
    myco_buf_bytes(copy, result->value.data, result->value.size);
    myco_result_set_value(result, copy);
    if (copy->failed && has_taken_effect) result->status = MYCO_EUNKNOWN;
}

static const struct core_retry_rule *rule_of(const struct core_op *op)
{
    static const struct core_retry_rule usual_rule;
    return op->row->retry ? op->row->retry : &usual_rule;
}

static void count_op_in_ordered_gates(struct core_op *op, struct core_gates *gates)
{
    if (op->counted_in_gates) core_gates_adjust_ordered_count(op->counted_in_gates, -1);
    op->counted_in_gates = gates;
    if (gates) core_gates_adjust_ordered_count(gates, 1);
}

static void deliver_result(void *data)
{
    struct core_op *op = data;
    myco_list_remove(&op->link);
    MYCO_COMPLETE(op->cb, op->data, &op->result);
    count_op_in_ordered_gates(op, NULL);
    core_attempt_end(op);
    myco_buf_free(&op->orders);
    myco_buf_free(&op->key);
    myco_buf_free(&op->value);
    myco_buf_free(&op->result_value);
    myco_buf_free(&op->decoded_value);
    myco_free((char *)op->fence.name);
    myco_free(op);
}

/* Returns whether writes that bypass the event loop must wait for `op`. They must neither overtake
 * an asynchronous write, nor be missed by a watch that is still starting. */
static bool blocks_direct_writes(const struct core_op *op)
{
    static const uint8_t no_position[16];
    if (op->kind == MYCO_REQUEST_WATCH)
        return !op->is_internal && op->value.size >= sizeof no_position &&
               memcmp(op->value.data, no_position, sizeof no_position) == 0;
    return op->is_write && !op->is_awaited;
}

struct core_gates *core_gates_of(struct myco_core *core, uint64_t septum)
{
    const struct myco_septum_record *record = myco_state_visible_septum(core->state, septum);
    struct core_gates *gates = core_gates_find(core, record ? record->id : septum);
    if (gates || !record) return gates;
    gates = core_gates_new(core, record);
    MYCO_LIST_EACH_OF (struct core_op, op, &core->client->pending_ops, link)
        if (op->original_septum_id == record->origin_id && !op->result.message &&
            blocks_direct_writes(op))
            count_op_in_ordered_gates(op, gates);
    return gates;
}

/* Lets later writes go ahead. The callback of a batch's request or of a settlement may continue
 * the write, so such an operation keeps its place until the callback has run. */
static void end_write(struct core_op *op, int status)
{
    if (rule_of(op)->on_end) rule_of(op)->on_end(op);
    if (op->marks)
        core_abandoned_attempt_on_settled(op);
    else if (status == MYCO_EUNKNOWN && op->write_id.client && op->kind != MYCO_REQUEST_BATCH)
        core_attempt_abandon(op);
    core_order_remove(op);
    if (op->kind == MYCO_REQUEST_BATCH || op->kind == MYCO_REQUEST_SETTLE) return;
    core_attempt_end(op);
    count_op_in_ordered_gates(op, NULL);
}

static void forget_request(const struct core_op *op)
{
    if (op->request_id && myco_map_del(&op->core->client->sent_requests, op->request_id))
        op->core->client->sent_poll_count -= op->kind == MYCO_REQUEST_WATCH;
}

static void finish_op(struct core_op *op, const struct myco_result *result)
{
    end_write(op, result->status);
    myco_defer_cancel(&op->deferred_attempt);
    core_recent_failures_record(op, result);
    core_operation_latency_record(op);
    if (op->near_sequence) core_local_reads_cache_result(op, result);
    forget_request(op);
    struct core_token *token = op->token_id ? core_token_find(op->core, op->token_id) : NULL;
    /* A submitted write still completes in the shard, so drop its result callback. */
    if (token) token->on_result = NULL;
    if (op->wait.cancel) op->wait.cancel(op->wait.waiter);
    op->wait.cancel = NULL;
    op->request_id = op->token_id = 0;
    op->result = *result;
    if (!op->hold_count && !(result->status && op->defers_errors)) {
        deliver_result(op);
        return;
    }
    snprintf(op->message, sizeof op->message, "%s", result->message ? result->message : "");
    op->result.message = op->message;
    core_result_copy_value(&op->result, &op->result_value, op->is_write);
    myco_defer(op->core->env, &op->deferred, deliver_result, op);
}

void core_op_fail(struct core_op *op, int status, const char *message)
{
    struct myco_result result = {.status = status, .message = message};
    if (status == MYCO_EUNKNOWN) core_local_reads_on_result(op, &result, myco_bytes(NULL, 0));
    finish_op(op, &result);
}

/* Makes the retry timer fire every 10 ms, until nothing awaits a retry any more. */
static void start_fast_retry_timer(struct myco_core *core)
{
    if (core->client->is_retrying && myco_timer_active(&core->client->retry_timer)) return;
    core->client->is_retrying = true;
    myco_timer_start(&core->client->retry_timer, RETRY_INTERVAL_MS, RETRY_INTERVAL_MS);
}

void core_op_requeue(struct core_op *op)
{
    start_fast_retry_timer(op->core);
    if (op->state != CORE_OP_WAITING && op->on_lost) op->on_lost(op->data);
    forget_request(op);
    op->request_id = op->token_id = op->sent_to = 0;
    op->state = CORE_OP_WAITING;
    core_order_stall(op);
    if (!op->is_settling) core_attempt_end(op);
}

/* Goes on after a write's attempt with an unknown outcome, or returns false if the write must fail.
 * A batch settles each of its changes separately (batch_routing.c). */
static bool recover_from_unknown_outcome(struct core_op *op)
{
    op->is_settling = op->write_id.client && op->kind != MYCO_REQUEST_BATCH;
    if (!op->is_settling && !op->is_idempotent) return false;
    op->maybe_applied = true;
    if (rule_of(op)->on_unknown_outcome) rule_of(op)->on_unknown_outcome(op);
    core_op_requeue(op);
    return true;
}

void core_op_time_out(struct core_op *op)
{
    if (op->deadline_ns) op->deadline_ns = 1;
}

void core_op_extend_deadline(struct core_op *op, uint64_t ms)
{
    uint64_t deadline_ns = myco_now_ns(op->core->env) + ms * 1000000;
    if (op->deadline_ns && op->deadline_ns < deadline_ns) op->deadline_ns = deadline_ns;
}

/* Keeps the reason for another attempt, to report it if the operation times out. */
static void keep_reason(struct core_op *op, const struct myco_result *result)
{
    bool is_generic =
        !result->message || strcmp(result->message, myco_strerror(result->status)) == 0;
    snprintf(op->message, sizeof op->message, "%s", is_generic ? "" : result->message);
}

static void wait_after_refusal(struct core_op *op, const struct myco_result *result)
{
    bool has_named_predecessor = op->write_id.order > CORE_ORDER_KEEPS_REJECTION;
    if (!op->is_settling) keep_reason(op, result);
    core_sequences_on_refusal(op->core->reads, result);
    core_order_on_refusal(op, result);
    core_op_requeue(op);
    if (has_named_predecessor && !op->is_settling && !core_order_has_predecessor(op))
        core_op_attempt_soon(op);
}

/* Returns true if the operation goes on after this result of an attempt. May change `*result`. */
static bool continues_after(struct core_op *op, struct myco_result *result)
{
    if (result->value.size || op->marks) core_attempt_on_result(op, result);
    if (rule_of(op)->on_result && rule_of(op)->on_result(op, result)) return true;
    if (result->status == MYCO_EUNKNOWN) {
        keep_reason(op, result);
        return recover_from_unknown_outcome(op);
    }
    if (!core_status_is_retryable(result->status))
        return op->is_settling && core_attempt_on_settled(op, result);
    wait_after_refusal(op, result);
    return true;
}

void core_op_on_result(struct core_op *op, const struct myco_result *result)
{
    struct myco_result outcome = *result;
    if (continues_after(op, &outcome)) return;
    if (!outcome.message || !*outcome.message)
        outcome.message = outcome.status ? myco_strerror(outcome.status) : "";
    finish_op(op, &outcome);
}

void core_op_finish_get(struct core_op *op, const struct myco_result *result)
{
    const struct myco_septum_record *septum = myco_state_septum(op->core->state, op->septum);
    struct myco_result decoded = *result;
    int rc = 0;
    if (septum && !result->status)
        rc = core_decompress_value(
            &septum->options, result->value, &op->decoded_value, &decoded.value);
    if (rc)
        core_op_fail(op, rc, rc == MYCO_ECORRUPT ? core_corrupt_value_message : myco_strerror(rc));
    else
        finish_op(op, &decoded);
}

/* Only marks the operation to end later, because a caller may be iterating over the operations. */
void core_op_cancel(struct core_op *op)
{
    op->cb = core_ignore_result;
    op->on_lost = NULL;
    op->deadline_ns = 0;
    start_fast_retry_timer(op->core);
}

void core_ops_cancel(struct myco_core *core, const void *caller)
{
    MYCO_LIST_EACH_OF (struct core_op, op, &core->client->pending_ops, link) {
        if (op->cancel_key != caller) continue;
        op->is_cancelled = true;
        op->deadline_ns = 0;
        start_fast_retry_timer(core);
    }
}

void core_ops_expire(struct myco_core *core)
{
    MYCO_LIST_EACH_OF (struct core_op, op, &core->client->pending_ops, link) {
        op->deadline_ns = 0;
        start_fast_retry_timer(core);
    }
}

static void send_to_primary(struct core_op *op, uint64_t primary)
{
    struct myco_core *core = op->core;
    struct myco_buf out = {0};
    op->request_id = ++core->client->next_request_id;
    core_attempt_begin(op);
    core_op_write_request(op, &out);
    if (core->transport->ops->send(
            core->transport, primary, MYCO_LANE_DATA, MYCO_MESSAGE_REQUEST, &out)) {
        core_op_requeue(op);
        return;
    }
    op->state = CORE_OP_SENT;
    op->sent_to = primary;
    myco_map_put(&core->client->sent_requests, op->request_id, op);
    core->client->sent_poll_count += op->kind == MYCO_REQUEST_WATCH;
}

/* Counts a get from a replica or a near cache, as serve/direct_reads.c does on other threads. */
static void count_local_read(const struct core_op *op, const struct myco_result *result)
{
    struct core_septum_stats *stats = core_septum_stats(op->core, op->septum);
    ++*(result->status ? &stats->misses : &stats->hits);
    MYCO_METRIC_ADD(op->core->env->metrics, GETS, 1);
    core_hot_keys_sample(op->core, op->septum, op->shard, myco_buf_as_slice(&op->key));
}

static bool try_local_read(struct core_op *op)
{
    struct myco_result result = {.message = ""};
    struct core_replica *replica = core_replica_find(op->core, op->septum, op->shard);
    bool needs_name_check = op->name_tag && core_can_be_renamed(op->core, op->septum);
    if (op->fence.name || op->primary_only || op->follows_unsettled) return false;
    if (replica && !needs_name_check &&
        core_replica_try_get(replica, myco_buf_as_slice(&op->key), &result)) {
        count_local_read(op, &result);
        core_op_finish_get(op, &result);
        return true;
    }
    if (!core_local_reads_try_get(op, &result)) return false;
    count_local_read(op, &result);
    op->near_sequence = 0;
    finish_op(op, &result);
    return true;
}

/* Compresses the value, once for all attempts. On error, fails the operation and returns false. */
static bool compress_value(struct core_op *op, const struct myco_septum_options *options)
{
    struct myco_buf buffer = {0};
    struct myco_slice stored_value;
    bool is_fill =
        op->kind == MYCO_REQUEST_BACKING && op->fields.backing.action == CORE_BACKING_FILL;
    if ((op->kind != MYCO_REQUEST_PUT && !is_fill) || op->is_encoded || !options->is_compressed)
        return true;
    int rc = core_compress_value(options, myco_buf_as_slice(&op->value), &buffer, &stored_value);
    op->is_encoded = true;
    myco_buf_move(&op->value, &buffer);
    if (rc) core_op_fail(op, rc, myco_strerror(rc));
    return rc == 0;
}

/* Redirects an operation after a resharding, to its key's new shard. An operation that names an old
 * shard fails with ECOMPACTED, except a watch while that shard still exists. Returns false if the
 * operation failed. */
static bool follow_resharding(struct core_op *op)
{
    const struct myco_state *state = op->core->state;
    const struct myco_septum_record *current =
        myco_state_visible_septum(state, op->original_septum_id);
    if (!current || current->id == op->septum || core_op_has_trait(op, CORE_KIND_KEEPS_SEPTUM))
        return true;
    if (op->kind == MYCO_REQUEST_WATCH && myco_state_septum(state, op->septum)) return true;
    if (!op->is_keyed) {
        core_op_fail(op, MYCO_ECOMPACTED, "the septum was resharded during the operation: retry");
        return false;
    }
    op->septum = current->id;
    op->shard = myco_shard_for_key(current, myco_buf_as_slice(&op->key));
    op->near_sequence = 0;
    return true;
}

/* Sends a settlement, which skips the checks of a new attempt. After a resharding, the first shard
 * has the receipts, and no attempt on an old shard can still take effect. */
static void attempt_settlement(struct core_op *op)
{
    struct myco_core *core = op->core;
    const struct myco_septum_record *septum =
        op->original_septum_id ? myco_state_visible_septum(core->state, op->original_septum_id)
                               : myco_state_septum(core->state, op->septum);
    if (!septum || (op->marks && septum->id != op->septum)) {
        core_op_fail(op, MYCO_ECLOSED, "the septum was deleted: open it again");
        return;
    }
    if (septum->id != op->septum) {
        op->septum = septum->id;
        op->shard = 0;
        core_trace_event(core, "attempt follows", 0, 0, 0);
    }
    uint64_t primary = septum->shards[op->shard].set.primary;
    if (primary == core->identity.id)
        core_op_serve_locally(op);
    else if (core_peer_accepts_requests(core, primary))
        send_to_primary(op, primary);
}

static void attempt_op(struct core_op *op)
{
    struct myco_core *core = op->core;
    op->waits_for_write = false;
    if (!core->joined) return; /* Its copy of the replicated state may be incomplete. */
    if (op->backoff_ms && myco_now_ms(core->env) < op->backoff_end_ms) return;
    if (op->is_settling) {
        attempt_settlement(op);
        return;
    }
    const struct core_retry_rule *rule = rule_of(op);
    if (rule->prepare && !rule->prepare(op)) return;
    if (op->original_septum_id && !follow_resharding(op)) return;
    const struct myco_septum_record *septum = myco_state_septum(core->state, op->septum);
    if (!septum) {
        if (myco_state_septum_is_deleted(core->state, op->septum))
            core_op_fail(op, MYCO_ECLOSED, "the septum was deleted: open it again");
        else
            core_op_fail(op, MYCO_EINVAL, "no such septum");
        return;
    }
    if (septum->options.stream && op->is_write &&
        !core_op_has_trait(op, CORE_KIND_WRITES_STREAMS)) {
        core_op_fail(op, MYCO_ENOTSUP, "key-value operations are not supported on a stream");
        return;
    }
    if (core_is_renamed(core, op->septum, op->name_tag)) {
        core_op_fail(op, MYCO_ECLOSED, CORE_RENAMED_MESSAGE);
        return;
    }
    if (core_op_needs_inactive_feature(op))
        return; /* Retry: features activate soon after bootstrap. */
    char reason[160];
    int rc = op->fence.name ? core_fence_check(core, &op->fence, septum, reason, sizeof reason) : 0;
    /* Retry later: a needed feature is not active yet, or this node's Raft log is behind. */
    if (rc == MYCO_EVERSION || rc == MYCO_EUNAVAILABLE) return;
    if (rc) {
        core_op_fail(op, rc, reason);
        return;
    }
    if (!compress_value(op, &septum->options)) return;
    if (op->is_keyed) op->shard = myco_shard_for_key(septum, myco_buf_as_slice(&op->key));
    const struct myco_shard_record *shard_record = &septum->shards[op->shard];
    uint64_t primary = shard_record->set.primary;
    if (!primary || shard_record->from_store) return;
    if (op->is_write && !core_op_has_trait(op, CORE_KIND_IS_PARTITIONED) &&
        shard_record->set.in_sync_count < septum->options.min_in_sync)
        return;
    if (!myco_list_empty(&core->client->registrations) && core_registrations_must_delay(op)) return;
    if (rule->may_send && !rule->may_send(op, primary)) return;
    if (primary != core->identity.id && !core_peer_accepts_requests(core, primary)) return;
    op->waits_for_write = core_order_must_wait(op) || core_op_waits_for_unsettled_write(op);
    if (op->waits_for_write) return;
    if (primary == core->identity.id) {
        core_op_serve_locally(op);
        return;
    }
    bool is_get = op->kind == MYCO_REQUEST_GET;
    if (is_get || op->is_awaited)
        core_gate_set_direct_route(core, septum, op->shard, primary, !is_get);
    if (!is_get || !try_local_read(op)) send_to_primary(op, primary);
}

static void on_attempt_due(void *data)
{
    struct core_op *op = data;
    if (op->state == CORE_OP_WAITING && myco_now_ns(op->core->env) < op->deadline_ns)
        attempt_op(op);
}

void core_op_attempt_soon(struct core_op *op)
{
    if (op->state == CORE_OP_WAITING && !op->result.message)
        myco_defer(op->core->env, &op->deferred_attempt, on_attempt_due, op);
}

static bool extend_deadline_for_object_store(struct core_op *op)
{
    const struct myco_septum_record *septum = myco_state_septum(op->core->state, op->septum);
    uint64_t allowance_ms = core_backup_extra_timeout_ms(op->core);
    if (!op->has_default_timeout || !op->deadline_ns || op->state == CORE_OP_WAITING || !septum ||
        !septum->options.object_level || !op->is_write || allowance_ms <= op->timeout_extension_ms)
        return false;
    op->deadline_ns += (allowance_ms - op->timeout_extension_ms) * 1000000;
    op->timeout_extension_ms = allowance_ms;
    return true;
}

static void on_deadline(struct core_op *op)
{
    char message[160];
    if (op->marks && !op->core->failed) { /* It never gives up, but its request may be lost. */
        op->deadline_ns = core_deadline_ns(op->core, myco_now_ns(op->core->env), 0);
        if (op->state == CORE_OP_SENT) core_op_requeue(op);
        return;
    }
    if (extend_deadline_for_object_store(op)) return;
    if (rule_of(op)->on_deadline && rule_of(op)->on_deadline(op)) return;
    int status = core_op_timeout_reason(op, message, sizeof message);
    /* A stopped node keeps the status, because ECLOSED would mean that the septum was deleted. */
    struct myco_err cause;
    core_op_fail(op, status, core_check_not_failed(op->core, &cause) ? cause.message : message);
}

/* If nothing awaits a retry, delays the timer until the next deadline, which may be far off. */
static void schedule_next_check(struct myco_core *core, uint64_t now)
{
    uint64_t next_deadline_ns = UINT64_MAX;
    MYCO_LIST_EACH_OF (struct core_op, op, &core->client->pending_ops, link) {
        if (op->deferred.cb && op->result.message) continue;
        if (op->state == CORE_OP_WAITING) return;
        if (op->deadline_ns < next_deadline_ns) next_deadline_ns = op->deadline_ns;
    }
    core->client->is_retrying = false;
    myco_timer_stop(&core->client->retry_timer);
    if (next_deadline_ns == UINT64_MAX) return;
    uint64_t remaining_ms = next_deadline_ns > now ? (next_deadline_ns - now) / 1000000 : 0;
    myco_timer_start(&core->client->retry_timer, remaining_ms + 1, RETRY_INTERVAL_MS);
}

/* Extends, once, a default timeout that expired in a process pause: the reply may be unread. */
static void extend_after_process_pause(struct core_op *op, uint64_t started_ns, uint64_t now_ns)
{
    if (!op->has_default_timeout || op->extended_for_pause || op->deadline_ns <= started_ns ||
        op->deadline_ns >= now_ns + PROCESS_PAUSE_GRACE_MS * UINT64_C(1000000))
        return;
    op->extended_for_pause = true;
    core_op_extend_deadline(op, PROCESS_PAUSE_GRACE_MS);
}

/* A write with an unknown outcome must go on, and a watch would repeat its poll at once. */
static bool is_limited(const struct core_op *op)
{
    return !op->maybe_applied && !op->is_unlimited && op->kind != MYCO_REQUEST_WATCH;
}

static void fail_at_limit(struct core_op *op)
{
    core_op_fail(op, MYCO_EFULL, "too many operations are in progress on this node; retry later");
}

/* Also limits the operations that could be in flight, but wait for an earlier write. Only their
 * timeouts limit those that wait for a shard, so that a burst survives a failover. */
void core_ops_retry(struct myco_core *core)
{
    uint64_t now_ns = myco_now_ns(core->env), last_ns = core->client->last_retry_check_ns;
    size_t waiting_count = 0;
    core->client->last_retry_check_ns = now_ns;
    MYCO_LIST_EACH_OF (struct core_op, op, &core->client->pending_ops, link) {
        if (op->deferred.cb && op->result.message) continue; /* It already has its result. */
        if (now_ns - last_ns > PAUSE_THRESHOLD_NS) extend_after_process_pause(op, last_ns, now_ns);
        /* An operation that a callback has just started is not counted, so that this loop ends. */
        bool is_counted = op->waits_for_write && is_limited(op) && op->started_ns < now_ns;
        if (now_ns >= op->deadline_ns)
            on_deadline(op);
        else if (is_counted && MYCO_OVER_LIMIT(OPERATIONS, ++waiting_count))
            fail_at_limit(op);
        else if (op->state == CORE_OP_WAITING)
            attempt_op(op);
    }
    schedule_next_check(core, now_ns);
}

bool core_ops_has_pending_write_to(struct myco_core *core, uint64_t node)
{
    MYCO_LIST_EACH_OF (const struct core_op, op, &core->client->pending_ops, link)
        if (op->state == CORE_OP_SENT && op->sent_to == node && op->is_write) return true;
    return false;
}

void core_ack_leaving_peers(struct myco_core *core)
{
    MYCO_MAP_EACH_PAIR (struct core_peer, peer, id, &core->peers) {
        if (!peer->is_leaving || peer->has_no_requests_left) continue;
        if (core->events.stop_calls && core->events.stop_calls(id, core->events.data)) continue;
        if (core_ops_has_pending_write_to(core, id)) continue;
        peer->has_no_requests_left = true;
        core_send_farewell(core, id, CORE_FAREWELL_DRAINED);
    }
}

/* Repeats a read, and settles a write. A write that cannot be settled fails with `message`. */
static void recover_from_lost_reply(struct core_op *op, const char *message)
{
    if (!op->is_settling) op->message[0] = 0;
    if (recover_from_unknown_outcome(op)) return;
    if (op->is_write)
        core_op_fail(op, MYCO_EUNKNOWN, message);
    else
        core_op_requeue(op);
}

void core_ops_peer_down(struct myco_core *core, uint64_t node)
{
    MYCO_LIST_EACH_OF (struct core_op, op, &core->client->pending_ops, link)
        if (op->state == CORE_OP_SENT && op->sent_to == node)
            recover_from_lost_reply(
                op, "the connection to the primary was lost; the write may have been applied");
}

void core_ops_on_dropped_response(struct myco_core *core, uint64_t from, struct myco_slice payload)
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    uint64_t request_id = myco_read_u64(&in);
    struct core_op *op = request_id ? myco_map_get(&core->client->sent_requests, request_id) : NULL;
    if (!op || op->sent_to != from) return;
    op->backoff_ms = myco_backoff_next(BACKOFF_MS_MIN, BACKOFF_MS_MAX, op->backoff_ms);
    op->backoff_end_ms = myco_now_ms(core->env) + myco_random_below(core->env, op->backoff_ms);
    bool is_read = !op->is_write; /* A write may end in the next call, which frees it. */
    recover_from_lost_reply(op, QUEUE_FULL_MESSAGE "; the write may have been applied");
    if (is_read) snprintf(op->message, sizeof op->message, "%s", QUEUE_FULL_MESSAGE);
    if (!core_peer_accepts_requests(core, from)) core_ack_leaving_peers(core);
}

/* Also ends the operations that a callback creates, such as the next request of a batch. */
void core_ops_close(struct myco_core *core)
{
    while (!myco_list_empty(&core->client->pending_ops)) {
        struct core_op *op = MYCO_CONTAINER(core->client->pending_ops.next, struct core_op, link);
        myco_defer_cancel(&op->deferred);
        op->hold_count = 0;
        core_attempt_end(op); /* Nothing is settled any more. */
        bool was_sent = op->state != CORE_OP_WAITING || op->maybe_applied;
        if (op->result.message)
            deliver_result(op);
        else
            core_op_fail(
                op, was_sent && op->is_write ? MYCO_EUNKNOWN : MYCO_ECLOSED, "the node is closing");
    }
    myco_map_free(&core->client->sent_requests);
    core_tokens_clear_result_callbacks(core);
}

void core_ops_on_response(struct myco_core *core, uint64_t from, struct myco_slice payload)
{
    struct myco_result result;
    char message[CORE_ERROR_MESSAGE_SIZE];
    uint64_t request_id = core_response_read(&payload, &result, message);
    struct core_op *op = request_id ? myco_map_get(&core->client->sent_requests, request_id) : NULL;
    if (!op || op->sent_to != from) return;
    if (!continues_after(op, &result)) {
        core_local_reads_on_result(op, &result, payload);
        (op->kind == MYCO_REQUEST_GET ? core_op_finish_get : finish_op)(op, &result);
    }
    const struct core_peer *peer = myco_map_get(&core->peers, from);
    if (peer && peer->is_leaving) core_ack_leaving_peers(core);
}

struct core_op *core_op_new(struct myco_core *core, enum myco_request kind, uint64_t septum,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    struct core_op *op = myco_alloc(sizeof *op);
    op->core = core;
    op->kind = kind;
    op->row = &core->request_kinds[kind];
    op->is_write = core_op_has_trait(op, CORE_KIND_WRITES);
    op->septum = core_reference_id(septum);
    op->name_tag = core_reference_tag(septum);
    const struct myco_septum_record *record = myco_state_septum(core->state, op->septum);
    op->original_septum_id = record ? record->origin_id : op->septum;
    op->cb = cb;
    op->data = data;
    op->cancel_key = data;
    op->has_default_timeout = !timeout_ms;
    op->started_ns = myco_now_ns(core->env);
    op->deadline_ns = core_deadline_ns(core, op->started_ns, timeout_ms);
    myco_list_append(&core->client->pending_ops, &op->link);
    myco_list_init(&op->attempt_link);
    core_note_activity(core);
    start_fast_retry_timer(core);
    return op;
}

void core_op_start_later(struct core_op *op)
{
    if (op->core->reads->septum_gates_list && blocks_direct_writes(op)) {
        const struct myco_septum_record *current =
            myco_state_visible_septum(op->core->state, op->original_septum_id);
        count_op_in_ordered_gates(op, current ? core_gates_find(op->core, current->id) : NULL);
    }
}

void core_op_start(struct core_op *op)
{
    core_op_start_later(op);
    core_order_add(op);
    op->hold_count++;
    if (op->is_settling)
        (myco_now_ns(op->core->env) < op->deadline_ns ? attempt_op : on_deadline)(op);
    else if (MYCO_AT_LIMIT(OPERATIONS,
                 op->core->client->sent_requests.count - op->core->client->sent_poll_count) &&
             is_limited(op))
        fail_at_limit(op);
    else if (op->key.failed || op->value.failed)
        core_op_fail(op, MYCO_ENOMEM, myco_strerror(MYCO_ENOMEM));
    else if (op->core->leaving && !op->core->is_leave_pending)
        core_op_fail(op, MYCO_ECLOSED, "the node is closing");
    else
        attempt_op(op);
    op->hold_count--;
}

void core_op_reject(struct core_op *op, int status, const char *message)
{
    op->hold_count++;
    core_op_fail(op, status, message);
    op->hold_count--;
}

void core_op_set_fence(struct core_op *op, const struct myco_fence *fence)
{
    op->fence = *fence;
    if (fence->name) op->fence.name = myco_strdup(fence->name);
}
