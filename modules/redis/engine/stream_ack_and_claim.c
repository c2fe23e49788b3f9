/* The commands on a group's unacknowledged entries: XACK, XPENDING, XCLAIM and XAUTOCLAIM. */
#include <inttypes.h>
#include <stdio.h>

#include "redis/engine/keyspace_events_and_publish.h"
#include "redis/engine/stream_storage.h"

#define AUTOCLAIM_DEFAULT_COUNT 100
#define AUTOCLAIM_SCAN_FACTOR   10 /* entries examined for each one that may be claimed */

/* Finds the group that argument 2 names. Returns false after an error reply. */
static bool find_group(struct stream *stream, struct stream_group *group)
{
    struct myco_slice name = stream->call->arguments[2];
    if (stream_find_group(stream, name, group)) return true;
    myco_resp_error(stream->call->out, "NOGROUP No such key '%.*s' or consumer group '%.*s'",
        REDIS_PRINT_ARGS(stream->key), REDIS_PRINT_ARGS(name));
    return false;
}

static uint64_t count_pending(
    struct stream *stream, struct myco_slice group, const struct myco_slice *consumer)
{
    struct stream_span span = stream_all_pending(stream, group, consumer);
    return span.end - span.from;
}

static void ack_entries(struct stream *stream)
{
    struct redis_call *call = stream->call;
    struct myco_slice name = call->arguments[2];
    struct stream_group group;
    bool has_group = stream_find_group(stream, name, &group);
    uint64_t old_count = count_pending(stream, name, NULL);
    for (uint32_t i = 3; has_group && i < call->argc && stream_charge(stream, 2); i++) {
        struct stream_pending_entry pending;
        struct stream_id id;
        if (!stream_read_id(call, i, &id)) return;
        if (stream_find_pending(stream, name, id, &pending)) stream_drop_pending(stream, &pending);
    }
    if (stream_apply_edits(stream))
        myco_resp_integer(call->out, (int64_t)(old_count - count_pending(stream, name, NULL)));
}

static void reply_consumer_counts(struct stream *stream, struct myco_slice group)
{
    struct myco_buf *out = stream->call->out;
    struct stream_span span = stream_consumers_span(stream, group);
    size_t reply_start = out->size, reply_count = 0;
    for (uint64_t index = span.from; index < span.end && stream_charge(stream, 6); index++) {
        struct myco_slice name = stream_consumer_at(stream, index).name;
        uint64_t count = count_pending(stream, group, &name);
        char text[24];
        if (!count) continue;
        snprintf(text, sizeof text, "%" PRIu64, count);
        myco_resp_array(out, 2);
        myco_resp_bytes(out, name);
        myco_resp_bytes(out, myco_str(text));
        reply_count++;
    }
    redis_insert_reply_header(
        out, reply_start, false, reply_count, stream->call->run->resp_version);
}

static void reply_pending_summary(struct stream *stream)
{
    struct redis_call *call = stream->call;
    struct stream_group group;
    if (!find_group(stream, &group)) return;
    struct stream_span span = stream_all_pending(stream, group.name, NULL);
    myco_resp_array(call->out, 4);
    myco_resp_integer(call->out, (int64_t)(span.end - span.from));
    if (span.from == span.end) {
        myco_resp_null(call->out, call->run->resp_version);
        myco_resp_null(call->out, call->run->resp_version);
        myco_resp_null_array(call->out, call->run->resp_version);
        return;
    }
    stream_reply_id(call->out, stream_id_at(stream, span.from));
    stream_reply_id(call->out, stream_id_at(stream, span.end - 1));
    reply_consumer_counts(stream, group.name);
}

struct xpending_options {
    int64_t idle_ms, count;
    struct stream_id first, last;
    const struct myco_slice *consumer; /* NULL for the whole group */
};

/* Parses [IDLE ms] first last count [consumer]. */
static bool read_xpending_options(const struct redis_call *call, struct xpending_options *options)
{
    if (call->argc < 6 || call->argc > 9) return redis_reject(call, REDIS_ERR_SYNTAX);
    uint32_t arg_index = redis_is_word(call->arguments[3], "idle") ? 5 : 3;
    if (arg_index > 3 && !redis_parse_int(call, 4, &options->idle_ms)) return false;
    if (arg_index + 3 > call->argc) return redis_reject(call, REDIS_ERR_SYNTAX);
    if (arg_index + 3 < call->argc) options->consumer = &call->arguments[arg_index + 3];
    return redis_parse_int(call, arg_index + 2, &options->count) &&
           stream_read_bound(call, arg_index, false, &options->first) &&
           stream_read_bound(call, arg_index + 1, true, &options->last);
}

static void reply_pending_entries(struct stream *stream)
{
    struct myco_buf *out = stream->call->out;
    struct xpending_options options = {0};
    struct stream_group group;
    if (!read_xpending_options(stream->call, &options) || !find_group(stream, &group)) return;
    struct stream_span span =
        stream_pending_span(stream, group.name, options.consumer, options.first, options.last);
    size_t reply_start = out->size;
    int64_t reply_count = 0;
    for (uint64_t index = span.from;
         index < span.end && stream_charge(stream, 6) && reply_count < options.count; index++) {
        struct stream_pending_entry pending = stream_pending_entry_at(stream, index);
        int64_t idle_ms = stream_elapsed_ms(stream, pending.delivered_ms);
        if (idle_ms < options.idle_ms) continue;
        myco_resp_array(out, 4);
        stream_reply_id(out, pending.id);
        myco_resp_bytes(out, pending.consumer);
        myco_resp_integer(out, idle_ms);
        myco_resp_integer(out, pending.deliveries);
        reply_count++;
    }
    redis_insert_reply_header(
        out, reply_start, false, (size_t)reply_count, stream->call->run->resp_version);
}

void redis_do_xpending(struct redis_call *call)
{
    stream_open_and_run_handler(
        call, 1, call->argc == 3 ? reply_pending_summary : reply_pending_entries);
}

/* ── XCLAIM and XAUTOCLAIM: key group consumer min-idle-time … ── */

struct claim_state {
    struct stream_consumer consumer;
    bool consumer_exists;
    int64_t min_idle_ms, delivered_ms, deliveries; /* `deliveries` < 0: add 1 to the old count. */
    bool forces, ids_only;
    size_t claimed_count;
};

static bool read_number(
    const struct redis_call *call, uint32_t argument, const char *label, int64_t *number)
{
    if (myco_resp_number(call->arguments[argument], number)) return true;
    myco_resp_error(call->out, "ERR Invalid %s argument for %s", label,
        call->command == REDIS_DO_xclaim ? "XCLAIM" : "XAUTOCLAIM");
    return false;
}

static bool init_claim_state(struct stream *stream, struct claim_state *state)
{
    const struct redis_call *call = stream->call;
    *state = (struct claim_state){.delivered_ms = (int64_t)call->run->now_ms, .deliveries = -1};
    state->consumer_exists =
        stream_find_consumer(stream, call->arguments[2], call->arguments[3], &state->consumer);
    return read_number(call, 4, "min-idle-time", &state->min_idle_ms);
}

static bool is_idle_enough(const struct stream *stream, const struct claim_state *state,
    const struct stream_pending_entry *pending)
{
    return stream_elapsed_ms(stream, pending->delivered_ms) >= state->min_idle_ms;
}

/* Transfers a pending entry to the consumer, and replies with the entry at `entry_index`. */
static void claim_entry(struct stream *stream, struct claim_state *state,
    struct stream_pending_entry *pending, uint64_t entry_index)
{
    pending->consumer = state->consumer.name;
    pending->delivered_ms = state->delivered_ms;
    if (state->deliveries >= 0)
        pending->deliveries = state->deliveries;
    else
        pending->deliveries += !state->ids_only && pending->deliveries < INT64_MAX;
    stream_put_pending(stream, pending);
    if (state->ids_only)
        stream_reply_id(stream->call->out, pending->id);
    else
        stream_reply_entry(stream, entry_index);
    state->claimed_count++;
}

/* Ends XCLAIM or XAUTOCLAIM: saves the stream, and makes the replies from `start` on an array. */
static void finish_claim_reply(struct stream *stream, struct claim_state *state, size_t start)
{
    if (state->claimed_count) state->consumer.active_ms = state->consumer.seen_ms;
    if (!state->consumer_exists)
        redis_notify(stream->call->run, 't', "xgroup-createconsumer", stream->key);
    if (state->claimed_count || !state->consumer_exists)
        stream_put_consumer(stream, &state->consumer);
    redis_insert_reply_header(
        stream->call->out, start, false, state->claimed_count, stream->call->run->resp_version);
    stream_apply_edits(stream);
}

static bool read_claim_options(const struct redis_call *call, uint32_t argument,
    struct claim_state *state, struct stream_id *last)
{
    int64_t now_ms = (int64_t)call->run->now_ms, idle_ms;
    for (uint32_t i = argument; i < call->argc; i++) {
        struct myco_slice word = call->arguments[i];
        bool has_next = i + 1 < call->argc;
        if (redis_is_word(word, "force")) {
            state->forces = true;
        } else if (redis_is_word(word, "justid")) {
            state->ids_only = true;
        } else if (has_next && redis_is_word(word, "idle")) {
            if (!read_number(call, ++i, "IDLE option", &idle_ms)) return false;
            state->delivered_ms = idle_ms < 0 ? now_ms : now_ms - idle_ms;
        } else if (has_next && redis_is_word(word, "time")) {
            if (!read_number(call, ++i, "TIME option", &state->delivered_ms)) return false;
        } else if (has_next && redis_is_word(word, "retrycount")) {
            if (!read_number(call, ++i, "RETRYCOUNT option", &state->deliveries)) return false;
        } else if (has_next && redis_is_word(word, "lastid")) {
            if (!stream_read_id(call, ++i, last)) return false;
        } else {
            myco_resp_error(
                call->out, "ERR Unrecognized XCLAIM option '%.*s'", REDIS_PRINT_ARGS(word));
            return false;
        }
    }
    if (state->delivered_ms < 0 || state->delivered_ms > now_ms) state->delivered_ms = now_ms;
    return true;
}

static void claim_entry_by_id(struct stream *stream, struct claim_state *state, struct stream_id id)
{
    struct stream_pending_entry pending;
    uint64_t entry_index;
    bool is_pending = stream_find_pending(stream, state->consumer.group, id, &pending);
    if (!stream_find_entry(stream, id, &entry_index)) {
        if (is_pending) stream_drop_pending(stream, &pending);
        return;
    }
    if (!is_pending) pending.deliveries = 1;
    if (is_pending ? is_idle_enough(stream, state, &pending) : state->forces)
        claim_entry(stream, state, &pending, entry_index);
}

static void run_xclaim(struct stream *stream)
{
    struct redis_call *call = stream->call;
    struct stream_group group;
    struct claim_state state;
    struct stream_id id, last = STREAM_ID_MIN, low = STREAM_ID_MAX, high = STREAM_ID_MIN;
    uint32_t ids_end = 5;
    if (!find_group(stream, &group) || !init_claim_state(stream, &state)) return;
    while (ids_end < call->argc && redis_charge(call->run, 3) &&
           stream_id_parse(call->arguments[ids_end], 0, &id))
        ids_end++;
    if (!read_claim_options(call, ids_end, &state, &last)) return;
    if (stream_id_compare(last, group.last_id) > 0) {
        group.last_id = last;
        stream_put_group(stream, &group);
    }
    size_t reply_start = call->out->size;
    for (uint32_t i = 5; i < ids_end && stream_id_parse(call->arguments[i], 0, &id); i++) {
        bool is_lowest = stream_id_compare(id, low) < 0;
        bool is_highest = stream_id_compare(id, high) > 0;
        if (!stream_charge(stream, 6)) return;
        bool may_repeat = !is_lowest && !is_highest;
        if (may_repeat && !stream_apply_edits(stream)) return;
        if (is_lowest) low = id;
        if (is_highest) high = id;
        claim_entry_by_id(stream, &state, id);
    }
    finish_claim_reply(stream, &state, reply_start);
}

static bool read_autoclaim_options(
    const struct redis_call *call, struct claim_state *state, int64_t *count)
{
    for (uint32_t i = 6; i < call->argc; i++) {
        if (i + 1 < call->argc && redis_is_word(call->arguments[i], "count")) {
            bool ok = myco_resp_number(call->arguments[++i], count) && *count > 0 &&
                      *count <= INT64_MAX / 16;
            if (!ok) return redis_reject(call, "ERR COUNT must be > 0");
        } else if (redis_is_word(call->arguments[i], "justid")) {
            state->ids_only = true;
        } else {
            return redis_reject(call, REDIS_ERR_SYNTAX);
        }
    }
    return true;
}

/* Returns the index at which XAUTOCLAIM stops: after `count` claimable or deleted entries. */
static uint64_t find_autoclaim_end(
    struct stream *stream, const struct claim_state *state, struct stream_span span, uint64_t count)
{
    span = stream_span_limit(span, count * AUTOCLAIM_SCAN_FACTOR);
    for (; span.from < span.end && count && stream_charge(stream, 3); span.from++) {
        struct stream_pending_entry pending = stream_pending_entry_at(stream, span.from);
        count -=
            is_idle_enough(stream, state, &pending) || !stream_find_entry(stream, pending.id, NULL);
    }
    return span.from;
}

/* Replies with the next cursor, the claimed entries, and the IDs of deleted entries. */
static void run_xautoclaim(struct stream *stream)
{
    struct redis_call *call = stream->call;
    struct stream_group group;
    struct claim_state state;
    struct stream_id first;
    int64_t claim_limit = AUTOCLAIM_DEFAULT_COUNT;
    if (!init_claim_state(stream, &state) || !stream_read_bound(call, 5, false, &first)) return;
    if (!read_autoclaim_options(call, &state, &claim_limit) || !find_group(stream, &group)) return;
    struct stream_span span = stream_pending_span(stream, group.name, NULL, first, STREAM_ID_MAX);
    uint64_t end_index = find_autoclaim_end(stream, &state, span, (uint64_t)claim_limit),
             entry_index;
    myco_resp_array(call->out, 3);
    stream_reply_id(
        call->out, end_index < span.end ? stream_id_at(stream, end_index) : STREAM_ID_MIN);
    struct myco_buf deleted_ids = {0};
    size_t reply_start = call->out->size, deleted_count = 0;
    for (uint64_t index = span.from; index < end_index && stream_charge(stream, 6); index++) {
        struct stream_pending_entry pending = stream_pending_entry_at(stream, index);
        if (!stream_find_entry(stream, pending.id, &entry_index)) {
            stream_drop_pending(stream, &pending);
            stream_reply_id(&deleted_ids, pending.id);
            deleted_count++;
        } else if (is_idle_enough(stream, &state, &pending)) {
            claim_entry(stream, &state, &pending, entry_index);
        }
    }
    finish_claim_reply(stream, &state, reply_start);
    myco_resp_array(call->out, deleted_count);
    redis_metered_append(call->run, call->out, &deleted_ids);
    myco_buf_free(&deleted_ids);
}

void redis_do_xack(struct redis_call *call)
{
    static void (*const handlers[])(struct stream * stream) = {[REDIS_DO_xack] = ack_entries,
        [REDIS_DO_xautoclaim] = run_xautoclaim,
        [REDIS_DO_xclaim] = run_xclaim};
    stream_open_and_run_handler(call, 1, handlers[call->command]);
}
