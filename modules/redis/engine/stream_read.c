/* XREAD and XREADGROUP. They never block here: the client's node retries after the next write to a
 * key. A read that finds nothing must therefore not write, except to create its consumer, or
 * blocked readers would wake each other endlessly. */
#include "redis/engine/keyspace_events_and_publish.h"
#include "redis/engine/stream_storage.h"

struct xread_options {
    bool in_group, no_ack;
    uint32_t group_index, first_key, key_count; /* argument positions; IDs follow the keys */
    int64_t entry_limit;                        /* 0 for no limit */
};

static bool check_timeout(const struct redis_call *call, uint32_t argument)
{
    int64_t timeout_ms;
    if (!myco_resp_number(call->arguments[argument], &timeout_ms))
        return redis_reject(call, "ERR timeout is not an integer or out of range");
    if (timeout_ms < 0) return redis_reject(call, "ERR timeout is negative");
    return timeout_ms <= INT64_MAX - (int64_t)call->run->now_ms ||
           redis_reject(call, "ERR timeout is out of range");
}

static bool require_xreadgroup(
    const struct redis_call *call, const struct xread_options *options, const char *option)
{
    if (!options->in_group)
        myco_resp_error(call->out,
            "ERR The %s option is only supported by XREADGROUP. You called XREAD instead.", option);
    return options->in_group;
}

static bool read_options(const struct redis_call *call, struct xread_options *options)
{
    for (uint32_t i = 1; i < call->argc && !options->first_key; i++) {
        struct myco_slice word = call->arguments[i];
        uint32_t args_left = call->argc - i - 1;
        if (args_left && redis_is_word(word, "block")) {
            if (!check_timeout(call, ++i)) return false;
        } else if (args_left && redis_is_word(word, "count")) {
            if (!redis_parse_int(call, ++i, &options->entry_limit)) return false;
            if (options->entry_limit < 0) options->entry_limit = 0;
        } else if (args_left && redis_is_word(word, "streams")) {
            options->first_key = i + 1;
        } else if (args_left >= 2 && redis_is_word(word, "group")) {
            if (!require_xreadgroup(call, options, "GROUP")) return false;
            options->group_index = i + 1;
            i += 2;
        } else if (redis_is_word(word, "noack")) {
            if (!require_xreadgroup(call, options, "NOACK")) return false;
            options->no_ack = true;
        } else {
            break;
        }
    }
    if (!options->first_key) return redis_reject(call, REDIS_ERR_SYNTAX);
    options->key_count = (call->argc - options->first_key) / 2;
    if ((call->argc - options->first_key) % 2) {
        myco_resp_error(call->out,
            "ERR Unbalanced '%s' list of streams: for each stream key an ID or '%c' must be "
            "specified.",
            redis_specs[call->command].name, options->in_group ? '>' : '$');
        return false;
    }
    return !options->in_group || options->group_index ||
           redis_reject(call, "ERR Missing GROUP option for XREADGROUP");
}

/* Checks one stream's group and the ID in `argument`. Returns false after an error reply. */
static bool check_group_and_start_id(
    struct stream *stream, const struct xread_options *options, uint32_t argument)
{
    const struct redis_call *call = stream->call;
    struct myco_slice name = call->arguments[options->group_index];
    struct stream_group group;
    struct stream_id id;
    if (options->in_group && !stream_find_group(stream, name, &group)) {
        myco_resp_error(call->out,
            "NOGROUP No such key '%.*s' or consumer group '%.*s' in XREADGROUP with GROUP option",
            REDIS_PRINT_ARGS(stream->key), REDIS_PRINT_ARGS(name));
        return false;
    }
    struct myco_slice text = call->arguments[argument];
    if (redis_is_word(text, "$") || redis_is_word(text, "+")) {
        if (options->in_group)
            myco_resp_error(call->out,
                "ERR The %c ID is meaningless in the context of XREADGROUP: use > to read "
                "new entries, or an ID to read the consumer's pending entries",
                *(const char *)text.data);
        return !options->in_group;
    }
    if (redis_is_word(text, ">"))
        return options->in_group ||
               redis_reject(call, "ERR The > ID can be specified only when calling XREADGROUP "
                                  "using the GROUP <group> <consumer> option.");
    return stream_read_id(call, argument, &id);
}

/* ── Reading one stream ── The bool results say whether a reply was appended. */

static void reply_stream_key(const struct stream *stream)
{
    if (stream->call->run->resp_version == 2) myco_resp_array(stream->call->out, 2);
    myco_resp_bytes(stream->call->out, stream->key);
}

static bool reply_entries_after(struct stream *stream, const struct xread_options *options,
    struct stream_id id, struct stream_span *span)
{
    if (!stream_id_next(&id)) return false;
    *span = stream_span_limit(
        stream_entry_span(stream, id, STREAM_ID_MAX), (uint64_t)options->entry_limit);
    if (span->from == span->end) return false;
    reply_stream_key(stream);
    stream_reply_entries(stream, *span);
    return true;
}

/* Handles the XREAD ID "+": replies with the last entry added, unless deleted (as in Valkey). */
static bool reply_last_entry(const struct stream *stream)
{
    if (!stream->length) return false;
    if (stream_id_compare(stream_id_at(stream, stream->length - 1), stream->last_id) != 0)
        return false;
    reply_stream_key(stream);
    stream_reply_entries(stream, (struct stream_span){stream->length - 1, stream->length});
    return true;
}

static bool deliver_new_entries(
    struct stream *stream, const struct xread_options *options, struct stream_consumer *consumer)
{
    struct stream_group group;
    struct stream_span span;
    if (!stream_find_group(stream, consumer->group, &group)) return false;
    if (!reply_entries_after(stream, options, group.last_id, &span)) return false;
    for (uint64_t index = span.from; index < span.end && stream_charge(stream, 6); index++) {
        struct stream_pending_entry pending = {
            group.name, consumer->name, stream_id_at(stream, index), consumer->seen_ms, 1};
        stream_group_record_delivery(stream, &group, pending.id);
        if (!options->no_ack) stream_put_pending(stream, &pending);
    }
    stream_put_group(stream, &group);
    if (!options->no_ack) consumer->active_ms = consumer->seen_ms;
    return true;
}

/* Resends the consumer's pending entries after `id` (only IDs if deleted). Returns the count. */
static uint64_t redeliver_pending(struct stream *stream, const struct xread_options *options,
    const struct stream_consumer *consumer, struct stream_id id)
{
    struct redis_call *call = stream->call;
    struct stream_span span = {0, 0};
    if (stream_id_next(&id))
        span = stream_pending_span(stream, consumer->group, &consumer->name, id, STREAM_ID_MAX);
    span = stream_span_limit(span, (uint64_t)options->entry_limit);
    reply_stream_key(stream);
    myco_resp_array(call->out, span.end - span.from);
    for (uint64_t index = span.from; index < span.end && stream_charge(stream, 6); index++) {
        struct stream_pending_entry pending = stream_pending_entry_at(stream, index);
        uint64_t entry_index;
        if (!stream_find_entry(stream, pending.id, &entry_index)) {
            myco_resp_array(call->out, 2);
            stream_reply_id(call->out, pending.id);
            myco_resp_null_array(call->out, call->run->resp_version);
            continue;
        }
        stream_reply_entry(stream, entry_index);
        pending.delivered_ms = consumer->seen_ms;
        pending.deliveries += pending.deliveries < INT64_MAX;
        stream_put_pending(stream, &pending);
    }
    return span.end - span.from;
}

static bool read_stream(
    struct stream *stream, const struct xread_options *options, uint32_t argument)
{
    const struct myco_slice *arguments = stream->call->arguments;
    struct stream_consumer consumer;
    struct stream_span span;
    struct stream_id id;
    if (redis_is_word(arguments[argument], "+")) return reply_last_entry(stream);
    bool has_id = stream_id_parse(arguments[argument], 0, &id); /* false for "$" and ">" */
    if (!options->in_group) return has_id && reply_entries_after(stream, options, id, &span);
    bool has_consumer = stream_find_consumer(
        stream, arguments[options->group_index], arguments[options->group_index + 1], &consumer);
    bool has_entries = has_id ? redeliver_pending(stream, options, &consumer, id) > 0
                              : deliver_new_entries(stream, options, &consumer);
    if (!has_consumer) redis_notify(stream->call->run, 't', "xgroup-createconsumer", stream->key);
    if (has_entries || !has_consumer) stream_put_consumer(stream, &consumer);
    stream_apply_edits(stream);
    return has_entries || has_id;
}

void redis_do_xread(struct redis_call *call)
{
    struct xread_options options = {.in_group = call->command == REDIS_DO_xreadgroup};
    struct stream stream;
    if (!read_options(call, &options)) return;
    uint32_t keys_end = options.first_key + options.key_count;
    for (uint32_t i = options.first_key; i < keys_end; i++) {
        bool ok = stream_open(call, call->arguments[i], &stream) &&
                  check_group_and_start_id(&stream, &options, i + options.key_count);
        stream_close(&stream);
        if (!ok || !stream_charge(&stream, 2)) return;
    }
    size_t reply_start = call->out->size, count = 0;
    for (uint32_t i = options.first_key;
         i < keys_end && redis_charge(call->run, 5 * REDIS_SEARCH_WORK); i++) {
        if (stream_open(call, call->arguments[i], &stream))
            count += read_stream(&stream, &options, i + options.key_count);
        stream_close(&stream);
    }
    if (count)
        redis_insert_reply_header(
            call->out, reply_start, call->run->resp_version == 3, count, call->run->resp_version);
    else
        myco_resp_null_array(call->out, call->run->resp_version);
}
