/* Buffers application threads' cache writes, and applies them on the loop (direct_writes.h). */
#include "core/serve/direct_writes.h"

#include "base/assert.h"
#include "base/hash.h"
#include "base/zstd_value.h"
#include "core/client/client.h"
#include "core/serve/atomic_update.h"
#include "core/serve/direct_read_gate.h"
#include "core/serve/hot_keys.h"
#include "core/serve/serve_internal.h"
#include "core/shards/active_replicas.h"
#include "env/time_slice.h"
#include "store/shard_time.h"
#include "store/table_lookup.h"

#define BUFFER_POLL_MS               1
#define BUFFERED_WRITES_MAX          (MYCO_BUFFER_SLOTS - 2)
#define DIRECT_VALUE_SIZE_MAX        (MYCO_WRITE_BLOCK_SIZE / 2)
#define LARGE_WRITES_TOTAL_BYTES_MAX (64u * 1024)
#define BUFFER_LIMIT_DIVISOR         8 /* A buffer may add 1/8 of the shard's size and entry limits. */

/* ── The caller's thread ── */

struct direct_write_attempt {
    struct core_gates *gates;
    struct core_gate *gate;
    struct myco_write_buffer *buffer;
    struct myco_table_reader *reader;
    const struct myco_change *change;
    uint64_t hash, ticket, version;
    struct core_outcome outcome;
    struct myco_buf plain, stored; /* With compression: the old value, and the new one. */
};

static bool can_write_directly(enum myco_change_kind kind)
{
    return kind > MYCO_CHANGE_GET && kind < MYCO_CHANGE_PROCESS && kind != MYCO_CHANGE_CHECK;
}

static bool find_latest_item(const struct direct_write_attempt *attempt,
    const struct myco_table *table, struct myco_table_item *item)
{
    struct myco_slice key = attempt->change->key;
    const struct myco_buffered_write *write =
        myco_write_buffer_find(attempt->buffer, key, attempt->hash);
    return write ? core_buffered_write_to_item(write, item)
                 : myco_table_lookup(table, key, attempt->hash, item);
}

/* Computes the write's result. Returns false if the event loop must do that instead, for example
 * for an expired key, whose expiry must be logged before the write. */
static bool try_compute_write_result(struct direct_write_attempt *attempt)
{
    const struct core_gates *gates = attempt->gates;
    struct core_reads *reads = gates->reads;
    uint64_t sequence = LOAD_ACQUIRE(&attempt->gate->sequence);
    const struct myco_table *table = LOAD_ACQUIRE(&attempt->gate->table);
    struct myco_table_item item;
    if (sequence % 2 == 0 || !table) return false;
    bool is_present = find_latest_item(attempt, table, &item);
    uint64_t lease_ns = LOAD_ACQUIRE(&reads->lease_deadline_ns);
    uint64_t now_ns = myco_quick_clock_ns(&reads->clock, reads->ops, reads->env);
    if (now_ns >= lease_ns || LOAD_ACQUIRE(&attempt->gate->sequence) != sequence) return false;
    struct core_change_input input = {.item = is_present ? &item : NULL,
        .now_ms = expiry_now_ms(reads, attempt->gate, now_ns / 1000000),
        .ttl_ms = LOAD_RELAXED(&gates->default_ttl_ms),
        .value_size_max = LOAD_RELAXED(&gates->value_size_max)};
    if (is_present && (item.container || item.from_loader)) return false;
    if (is_present && item.expires_ms && item.expires_ms <= input.now_ms + EXPIRY_SLACK_MS)
        return false;
    if (is_present && LOAD_RELAXED(&gates->compress_min_bytes) &&
        attempt->change->kind != MYCO_CHANGE_PUT &&
        myco_decompress(item.value, DIRECT_VALUE_SIZE_MAX, &attempt->plain, &item.value))
        return false;
    myco_buf_free(&attempt->outcome.owned_bytes);
    core_change_compute(attempt->change, &input, &attempt->outcome);
    return attempt->outcome.status != MYCO_ETOOBIG &&
           attempt->outcome.value.size <= input.value_size_max;
}

/* Fails with ECONFLICT if another write came first. */
static int add_to_buffer(struct direct_write_attempt *attempt)
{
    struct myco_slice value = attempt->outcome.value;
    bool is_delete = attempt->outcome.op == MYCO_OP_DEL;
    myco_buf_clear(&attempt->stored);
    if (!is_delete && core_reads_compress_value(attempt->gates, value, &attempt->stored))
        value = myco_buf_unchecked_slice(&attempt->stored);
    if (attempt->stored.failed) return MYCO_ENOMEM;
    struct myco_buffered_write *write = myco_buffered_write_new(&attempt->gates->reads->blocks,
        attempt->reader, attempt->change->key, attempt->hash, value);
    if (!write) return MYCO_ENOMEM;
    write->expires_ms = attempt->outcome.expires_at_ms;
    write->is_delete = is_delete;
    write->is_change =
        attempt->change->kind != MYCO_CHANGE_PUT && attempt->change->kind != MYCO_CHANGE_DEL;
    int rc = myco_write_buffer_add(attempt->buffer, attempt->ticket, write);
    attempt->version = write->version;
    return rc;
}

/* Queues the shard for the event loop, and returns whether the loop must be woken. If this thread
 * stalls after setting `is_queued` but before queuing, periodic maintenance applies the writes. */
static bool queue_shard_and_should_wake(const struct direct_write_attempt *attempt)
{
    struct core_gate *gate = attempt->gate;
    struct core_reads *reads = attempt->gates->reads;
    if (__atomic_load_n(&gate->is_queued, __ATOMIC_SEQ_CST) ||
        __atomic_exchange_n(&gate->is_queued, true, __ATOMIC_SEQ_CST))
        return myco_write_buffer_is_half_full(attempt->buffer, attempt->ticket);
    gate->next_queued = LOAD_RELAXED(&reads->queued_gates);
    while (!__atomic_compare_exchange_n(
        &reads->queued_gates, &gate->next_queued, gate, true, __ATOMIC_SEQ_CST, __ATOMIC_RELAXED))
        continue;
    return !__atomic_load_n(&reads->loop_polls_write_queue, __ATOMIC_SEQ_CST);
}

/* Tries the write. It copies the reply's value first, so nothing fails after the write applies. */
static int attempt_direct_write(
    struct direct_write_attempt *attempt, struct myco_changed *changed, struct myco_err *err)
{
    const struct core_outcome *outcome = &attempt->outcome;
    int rc = MYCO_ECONFLICT;
    while (rc == MYCO_ECONFLICT &&
           (attempt->ticket = myco_write_buffer_next_ticket(attempt->buffer))) {
        if (!try_compute_write_result(attempt)) break;
        if (outcome->status) return myco_err(err, outcome->status, "%s", outcome->message);
        if (myco_value_copy(&changed->value, outcome->reply_value, 0, outcome->expires_in_ms))
            break;
        rc = add_to_buffer(attempt);
        if (rc) myco_value_release(&changed->value);
    }
    if (rc) return MYCO_EUNAVAILABLE;
    changed->value.version = attempt->version;
    changed->count = outcome->count;
    return 0;
}

int core_write_directly(struct core_gates *gates, const struct myco_change *change,
    struct myco_changed *changed, bool *wakes_loop, struct myco_err *err)
{
    struct direct_write_attempt attempt; /* Not zeroed: that would take 10% of the call's time. */
    attempt.hash = myco_hash(change->key.data, change->key.size);
    attempt.gate = &gates->gates[shard_of_key(gates, change->key, attempt.hash)];
    if (!LOAD_RELAXED(&attempt.gate->buffer)) {
        if (!LOAD_RELAXED(&attempt.gate->wants_buffer))
            STORE_RELAXED(&attempt.gate->wants_buffer, true);
        return MYCO_EUNAVAILABLE;
    }
    if (!can_write_directly(change->kind) || LOAD_ACQUIRE(&gates->async_writes_in_flight))
        return MYCO_EUNAVAILABLE;
    attempt.gates = gates;
    attempt.change = change;
    attempt.plain = attempt.stored = attempt.outcome.owned_bytes = (struct myco_buf){0};
    attempt.reader = myco_domain_enter(gates->reads->domain);
    attempt.buffer = LOAD_ACQUIRE(&attempt.gate->buffer);
    int rc = attempt.buffer ? attempt_direct_write(&attempt, changed, err) : MYCO_EUNAVAILABLE;
    if (rc == 0) *wakes_loop = queue_shard_and_should_wake(&attempt);
    myco_domain_leave(attempt.reader);
    myco_buf_free(&attempt.outcome.owned_bytes);
    myco_buf_free(&attempt.plain);
    myco_buf_free(&attempt.stored);
    return rc;
}

/* ── Opening and closing ── */

static void maintain_write_blocks(struct myco_core *core)
{
    myco_write_blocks_reclaim_and_refill(
        &core->reads->blocks, core->domain, core->serve->buffers.buffer_count > 0);
}

/* Returns whether writes may be acked before they are logged, as no check can reject small ones. */
static bool may_buffer_writes(struct core_replica *replica, const struct myco_septum_record *septum)
{
    struct myco_core *core = replica->core;
    if (!septum || core->leaving || core->failed || septum->is_hidden || septum->reshard)
        return false;
    const struct myco_septum_options *options = &septum->options;
    if (options->stream || options->idle_ms || septum->writer_count) return false;
    return myco_shard_replica_set(replica->shard)->in_sync_count >= options->min_in_sync &&
           !core_handover_is_proposed(replica) &&
           !core_has_write_behind_registrations(core, septum->origin_id) &&
           core_limits_can_defer_enforcement(replica) &&
           myco_shard_can_reserve_offsets(replica->shard, MYCO_BUFFER_SLOTS);
}

static void open_write_buffer(struct core_replica *replica)
{
    const struct myco_septum_record *septum = core_septum_of(replica);
    struct core_write_buffer *buffer = &replica->buffer;
    if (buffer->is_open || !core_write_buffer_move_to_table(replica)) return;
    if (myco_shard_applied_offset(replica->shard) < myco_shard_last_offset(replica->shard))
        myco_shard_flush(replica->shard);
    if (!may_buffer_writes(replica, septum)) {
        core_write_buffer_discard(replica);
        return;
    }
    const struct myco_septum_options *options = &septum->options;
    uint64_t limit_divisor = (uint64_t)options->shard_count * BUFFER_LIMIT_DIVISOR;
    uint64_t max_bytes = options->size_max ? options->size_max / limit_divisor : UINT64_MAX;
    uint64_t max_writes = min_u64(max_bytes / MYCO_BUFFER_SMALL_WRITE_SIZE, BUFFERED_WRITES_MAX);
    if (options->entries_max)
        max_writes = min_u64(max_writes, options->entries_max / limit_divisor);
    if (!max_writes) return;
    struct core_gates *gates = core_gates_find(replica->core, replica->septum);
    uint64_t value_max = min_u64(replica->core->options.value_size_max, DIRECT_VALUE_SIZE_MAX);
    STORE_RELAXED(&gates->value_size_max,
        (uint32_t)(options->value_max ? min_u64(options->value_max, value_max) : value_max));
    STORE_RELAXED(&gates->default_ttl_ms, options->ttl_ms);
    core_gate_open(replica);
    if (!buffer->writes) {
        buffer->writes = myco_write_buffer_new();
        replica->core->serve->buffers.buffer_count++;
    }
    myco_write_buffer_open(buffer->writes, myco_shard_last_offset(replica->shard) + 1,
        (uint32_t)max_writes, (uint32_t)min_u64(max_bytes, LARGE_WRITES_TOTAL_BYTES_MAX));
    buffer->is_open = true;
    replica->gate->buffer_owner = replica;
    STORE_RELEASE(&replica->gate->buffer, buffer->writes);
}

static void open_write_buffers(void *data)
{
    struct myco_core *core = data;
    for (struct myco_list *link; (link = myco_list_pop(&core->serve->buffers.opening_buffers));)
        open_write_buffer(MYCO_CONTAINER(link, struct core_replica, buffer.opening_link));
    maintain_write_blocks(core);
}

static void schedule_buffer_open(struct core_replica *replica)
{
    struct core_write_buffers *buffers = &replica->core->serve->buffers;
    if (!myco_list_empty(&replica->buffer.opening_link)) return;
    myco_list_append(&buffers->opening_buffers, &replica->buffer.opening_link);
    myco_defer(replica->core->env, &buffers->deferred_open, open_write_buffers, replica->core);
}

void core_write_buffer_open_if_wanted(struct core_replica *replica)
{
    if (core_replica_uses_journal(replica)) return;
    struct core_gate *gate = core_gate_of(replica);
    if (!gate || (!replica->buffer.writes && !LOAD_RELAXED(&gate->wants_buffer))) return;
    STORE_RELAXED(&gate->wants_buffer, false);
    schedule_buffer_open(replica);
}

static void stop_buffering_writes(struct core_replica *replica)
{
    if (replica->buffer.is_open) myco_write_buffer_close(replica->buffer.writes);
    replica->buffer.is_open = false;
}

bool core_write_buffer_is_closed(const struct core_replica *replica)
{
    const struct core_write_buffer *buffer = &replica->buffer;
    return !buffer->writes || (!buffer->is_open && myco_write_buffer_is_empty(buffer->writes));
}

void core_write_buffer_discard(struct core_replica *replica)
{
    struct core_write_buffer *buffer = &replica->buffer;
    const struct myco_buffered_write *writes[MYCO_BUFFER_SLOTS];
    myco_list_remove(&buffer->opening_link);
    if (!buffer->writes) return;
    MYCO_ASSERT(!buffer->is_applying);
    stop_buffering_writes(replica);
    STORE_RELEASE(&replica->gate->buffer, NULL);
    replica->gate->buffer_owner = NULL;
    myco_write_buffer_consume(buffer->writes, myco_write_buffer_peek(buffer->writes, writes));
    myco_write_buffer_retire(buffer->writes, replica->core->domain);
    buffer->writes = NULL;
    buffer->logged_write_count = 0;
    if (--replica->core->serve->buffers.buffer_count == 0) maintain_write_blocks(replica->core);
}

/* ── Applying ── */

static int log_buffered_write(struct core_replica *replica, const struct myco_septum_record *septum,
    const struct myco_buffered_write *buffered)
{
    struct myco_write write = {.op = buffered->is_delete ? MYCO_OP_DEL : MYCO_OP_PUT,
        .key = myco_buffered_key(buffered),
        .value = myco_buffered_value(buffered),
        .expires_ms = buffered->expires_ms};
    MYCO_ASSERT(buffered->version == myco_shard_last_offset(replica->shard) + 1);
    int rc = myco_shard_write_acknowledged(replica->shard, &write);
    if (rc) return rc;
    core_hot_keys_record(replica, write.key);
    core_on_writes_logged(replica, septum, &write, 1);
    return 0;
}

static void record_write_metrics(
    struct myco_core *core, const struct myco_buffered_write **writes, size_t count)
{
    size_t change_count = 0;
    for (size_t i = 0; i < count; i++) change_count += writes[i]->is_change;
    MYCO_METRIC_ADD(core->env->metrics, CHANGES, change_count);
    MYCO_METRIC_ADD(core->env->metrics, PUTS, count - change_count);
    MYCO_METRIC_ADD(core->env->metrics, WRITES_DIRECT, count);
    core_operation_latency_add(&core->reads->write_latency, 0, count);
}

/* Applies buffered writes. Returns true if none remain. Sets *has_applied if it found any. */
static bool apply_buffered_writes(struct core_replica *replica, bool *has_applied)
{
    struct core_write_buffer *buffer = &replica->buffer;
    const struct myco_buffered_write *writes[MYCO_BUFFER_SLOTS];
    size_t write_count = myco_write_buffer_peek(buffer->writes, writes);
    if (!write_count) return true;
    *has_applied = true;
    const struct myco_septum_record *septum = core_septum_of(replica);
    core_note_activity(replica->core);
    core_activate(replica);
    buffer->is_applying = true;
    myco_shard_freeze_time(replica->shard);
    while (buffer->logged_write_count < write_count &&
           log_buffered_write(replica, septum, writes[buffer->logged_write_count]) == 0)
        buffer->logged_write_count++;
    myco_shard_unfreeze_clock(replica->shard);
    myco_shard_flush(replica->shard);
    buffer->is_applying = false;
    size_t applied_count =
        (size_t)(myco_shard_applied_offset(replica->shard) + 1 - writes[0]->version);
    MYCO_ASSERT(applied_count <= buffer->logged_write_count);
    record_write_metrics(replica->core, writes, applied_count);
    myco_write_buffer_consume(buffer->writes, applied_count);
    buffer->logged_write_count -= applied_count;
    return applied_count == write_count;
}

/* Applies the buffered writes, then evicts if needed. Closes the buffer if asked or unusable. */
static bool apply_write_buffer(struct core_replica *replica, bool must_close)
{
    struct core_write_buffer *buffer = &replica->buffer;
    bool has_applied = false;
    if (!buffer->writes) return true;
    if (buffer->is_applying) return false;
    if (buffer->is_open && !must_close) {
        bool is_complete = apply_buffered_writes(replica, &has_applied);
        if (!has_applied) return true;
        if (is_complete && may_buffer_writes(replica, core_septum_of(replica))) return true;
    }
    if (buffer->is_open) schedule_buffer_open(replica);
    stop_buffering_writes(replica);
    if (!apply_buffered_writes(replica, &has_applied)) return false;
    if (has_applied) core_evict_down_to_limits(replica);
    return true;
}

bool core_write_buffer_move_to_table(struct core_replica *replica)
{
    return apply_write_buffer(replica, false);
}

bool core_write_buffer_close(struct core_replica *replica)
{
    return apply_write_buffer(replica, true);
}

/* ── Polling ── */

void core_write_buffers_poll(struct myco_core *core)
{
    struct core_write_buffers *buffers = &core->serve->buffers;
    if (!buffers->dequeued_gates && !__atomic_load_n(&core->reads->queued_gates, __ATOMIC_SEQ_CST))
        return;
    __atomic_store_n(&core->reads->loop_polls_write_queue, true, __ATOMIC_SEQ_CST);
    if (!buffers->dequeued_gates)
        buffers->dequeued_gates =
            __atomic_exchange_n(&core->reads->queued_gates, NULL, __ATOMIC_SEQ_CST);
    uint64_t started_ns = myco_now_ns(core->env);
    do {
        struct core_gate *gate = buffers->dequeued_gates;
        buffers->dequeued_gates = gate->next_queued;
        __atomic_store_n(&gate->is_queued, false, __ATOMIC_SEQ_CST);
        if (gate->buffer_owner) core_write_buffer_move_to_table(gate->buffer_owner);
    } while (buffers->dequeued_gates && !myco_time_slice_expired(core->env, started_ns, 0));
    maintain_write_blocks(core);
    myco_timer_start(&buffers->poll_timer, buffers->dequeued_gates ? 0 : BUFFER_POLL_MS, 0);
}

/* Clears the flag before polling, so that the poll covers any thread that still saw it set. */
static void on_write_buffer_poll_timer(void *data)
{
    struct myco_core *core = data;
    __atomic_store_n(&core->reads->loop_polls_write_queue, false, __ATOMIC_SEQ_CST);
    core_write_buffers_poll(core);
}

void core_write_buffers_init(struct myco_core *core)
{
    myco_list_init(&core->serve->buffers.opening_buffers);
    myco_timer_init(&core->serve->buffers.poll_timer, core->env, on_write_buffer_poll_timer, core);
}

void core_write_buffers_stop(struct myco_core *core)
{
    myco_defer_cancel(&core->serve->buffers.deferred_open);
    myco_timer_stop(&core->serve->buffers.poll_timer);
}
