/* The commands on stream entries: XADD, XTRIM, XDEL, XSETID, XLEN, XRANGE and XREVRANGE. */
#include <string.h>

#include "redis/engine/expiry.h"
#include "redis/engine/keyspace_events_and_publish.h"
#include "redis/engine/stream_storage.h"

/* Approximate trimming ("~") removes whole batches, as in Redis, so most XADDs trim nothing. */
#define TRIM_BATCH_ENTRIES 100
#define TRIM_BATCH_SIZE    (16 * 1024) /* a batch's byte limit, which applies to large entries */
#define DEFAULT_TRIM_LIMIT (100 * TRIM_BATCH_ENTRIES)

struct trim_options {
    enum { TRIM_NONE, TRIM_MAXLEN, TRIM_MINID } strategy;
    int64_t max_length, limit; /* A limit of 0 means none. */
    struct stream_id min_id;
    bool is_approximate, has_limit;
};

struct xadd_options {
    struct trim_options trim;
    bool stream_must_exist;
    enum { ID_AUTO, ID_AUTO_SEQUENCE, ID_EXPLICIT } id_mode;
    struct stream_id id;
    uint32_t first_field_index; /* position of the first field among the arguments */
};

/* Parses MAXLEN or MINID at *argument, and leaves *argument at the option's last argument. */
static bool read_trim_limit(
    const struct redis_call *call, uint32_t *argument, struct trim_options *trim)
{
    if (trim->strategy != TRIM_NONE)
        return redis_reject(
            call, "ERR syntax error, MAXLEN and MINID options at the same time are not compatible");
    trim->strategy =
        redis_is_word(call->arguments[(*argument)++], "maxlen") ? TRIM_MAXLEN : TRIM_MINID;
    bool has_next = *argument + 1 < call->argc;
    trim->is_approximate = has_next && redis_is_word(call->arguments[*argument], "~");
    if (trim->is_approximate || (has_next && redis_is_word(call->arguments[*argument], "=")))
        ++*argument;
    if (trim->strategy == TRIM_MINID) return stream_read_id(call, *argument, &trim->min_id);
    if (!redis_parse_int(call, *argument, &trim->max_length)) return false;
    return trim->max_length >= 0 || redis_reject(call, "ERR The MAXLEN argument must be >= 0.");
}

/* Parses the options from argument 2 on, and sets *argument to the first that is not an option. */
static bool read_add_or_trim_options(
    const struct redis_call *call, struct xadd_options *options, uint32_t *argument)
{
    struct trim_options *trim = &options->trim;
    for (*argument = 2; *argument < call->argc; ++*argument) {
        struct myco_slice word = call->arguments[*argument];
        bool has_next = *argument + 1 < call->argc;
        if (has_next && (redis_is_word(word, "maxlen") || redis_is_word(word, "minid"))) {
            if (!read_trim_limit(call, argument, trim)) return false;
        } else if (has_next && redis_is_word(word, "limit")) {
            trim->has_limit = true;
            if (!redis_parse_int(call, ++*argument, &trim->limit)) return false;
            if (trim->limit < 0) return redis_reject(call, "ERR The LIMIT argument must be >= 0.");
        } else if (call->command == REDIS_DO_xadd && redis_is_word(word, "nomkstream")) {
            options->stream_must_exist = true;
        } else {
            break;
        }
    }
    return true;
}

static bool check_trimming(const struct redis_call *call, struct trim_options *trim)
{
    if (trim->limit && trim->strategy == TRIM_NONE)
        return redis_reject(
            call, "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy");
    if (call->command == REDIS_DO_xtrim && trim->strategy == TRIM_NONE)
        return redis_reject(
            call, "ERR syntax error, XTRIM must be called with a trimming strategy");
    if (trim->has_limit && !trim->is_approximate)
        return redis_reject(
            call, "ERR syntax error, LIMIT cannot be used without the special ~ option");
    if (trim->is_approximate && !trim->has_limit) trim->limit = DEFAULT_TRIM_LIMIT;
    return true;
}

/* Returns how many of the oldest entries to trim. `new_id` is an unsaved new entry, or NULL. */
static uint64_t count_entries_to_trim(
    struct stream *stream, const struct trim_options *trim, const struct stream_id *new_id)
{
    uint64_t length = stream->length + (new_id != NULL), count = 0;
    if (trim->strategy == TRIM_MAXLEN && length > (uint64_t)trim->max_length)
        count = length - (uint64_t)trim->max_length;
    if (trim->strategy == TRIM_MINID)
        count = stream_entry_span(stream, trim->min_id, STREAM_ID_MAX).from +
                (new_id && stream_id_compare(*new_id, trim->min_id) < 0);
    if (trim->limit && count > (uint64_t)trim->limit) count = (uint64_t)trim->limit;
    if (!trim->is_approximate || !count || count == length) return count;
    uint64_t entries_per_trim_batch = 1 + TRIM_BATCH_SIZE * stream->container->element_count /
                                              myco_container_bytes(stream->container);
    return count - count % (entries_per_trim_batch < TRIM_BATCH_ENTRIES ? entries_per_trim_batch
                                                                        : TRIM_BATCH_ENTRIES);
}

/* Parses the ID of XADD: "*", "5-*" or "5-1". */
static bool read_new_id(
    const struct redis_call *call, uint32_t argument, struct xadd_options *options)
{
    struct myco_slice text = call->arguments[argument];
    if (redis_is_word(text, "*")) return true;
    const char *dash = text.size > 2 ? memchr(text.data, '-', text.size) : NULL;
    bool has_auto_seq = dash && dash + 2 == (const char *)text.data + text.size && dash[1] == '*';
    options->id_mode = has_auto_seq ? ID_AUTO_SEQUENCE : ID_EXPLICIT;
    if (has_auto_seq) text.size -= 2;
    return stream_id_parse(text, 0, &options->id) || redis_reject(call, STREAM_INVALID_ID);
}

static bool read_xadd_options(const struct redis_call *call, struct xadd_options *options)
{
    uint32_t arg_index;
    if (!read_add_or_trim_options(call, options, &arg_index)) return false;
    if (arg_index < call->argc && !read_new_id(call, arg_index, options)) return false;
    if (!check_trimming(call, &options->trim)) return false;
    options->first_field_index = arg_index + 1;
    if (options->first_field_index >= call->argc || (call->argc - options->first_field_index) % 2)
        return redis_reject_arity(call);
    if (options->id_mode == ID_EXPLICIT && stream_id_compare(options->id, STREAM_ID_MIN) == 0)
        return redis_reject(call, "ERR The ID specified in XADD must be greater than 0-0");
    return true;
}

/* Chooses an ID above the stream's last one, even if the clock is behind it. */
static bool choose_entry_id(const struct stream *stream, struct xadd_options *options)
{
    struct stream_id next_id = stream->last_id, *id = &options->id;
    if (!stream_id_next(&next_id))
        return redis_reject(stream->call,
            "ERR The stream has exhausted the last possible ID, unable to add more items");
    if (options->id_mode == ID_AUTO)
        id->ms = stream->call->run->now_ms - redis_clock_lead_ms(stream->call->run);
    if (stream_id_compare(*id, next_id) >= 0) return true;
    if (options->id_mode == ID_EXPLICIT ||
        (options->id_mode == ID_AUTO_SEQUENCE && id->ms != next_id.ms))
        return redis_reject(stream->call,
            "ERR The ID specified in XADD is equal or smaller than the target stream top item");
    *id = next_id;
    return true;
}

static void add_entry(struct stream *stream, struct xadd_options *options)
{
    struct redis_call *call = stream->call;
    if (!stream->container && options->stream_must_exist) {
        myco_resp_null(call->out, call->run->resp_version);
        return;
    }
    if (!choose_entry_id(stream, options)) return;
    stream->last_id = options->id;
    stream->added++;
    stream_put_entry(stream, options->id, call->arguments + options->first_field_index,
        call->argc - options->first_field_index);
    stream_put_metadata(stream);
    uint64_t trim_count = count_entries_to_trim(stream, &options->trim, &options->id);
    stream_remove_span(stream, (struct stream_span){0, trim_count});
    if (!stream_apply_edits(stream)) return;
    stream_reply_id(call->out, options->id);
    if (!trim_count) return;
    redis_notify(call->run, 't', "xadd", stream->key);
    redis_notify(call->run, 't', "xtrim", stream->key);
}

void redis_do_xadd(struct redis_call *call)
{
    struct xadd_options options = {0};
    struct stream stream;
    if (!read_xadd_options(call, &options)) return;
    if (stream_open(call, call->arguments[1], &stream)) add_entry(&stream, &options);
    stream_close(&stream);
}

static void trim_stream(struct stream *stream)
{
    struct redis_call *call = stream->call;
    struct xadd_options options = {0};
    uint32_t arg_index;
    if (!read_add_or_trim_options(call, &options, &arg_index)) return;
    if (arg_index < call->argc) {
        myco_resp_error(call->out, REDIS_ERR_SYNTAX);
        return;
    }
    if (!check_trimming(call, &options.trim)) return;
    uint64_t trim_count = count_entries_to_trim(stream, &options.trim, NULL);
    stream_remove_span(stream, (struct stream_span){0, trim_count});
    if (stream_apply_edits(stream)) myco_resp_integer(call->out, (int64_t)trim_count);
}

static void delete_entries(struct stream *stream)
{
    struct redis_call *call = stream->call;
    uint64_t old_length = stream_entry_span(stream, STREAM_ID_MIN, STREAM_ID_MAX).end;
    bool has_deleted = false;
    for (uint32_t i = 2; stream->container && i < call->argc && stream_charge(stream, 2); i++) {
        struct stream_id id;
        if (!stream_read_id(call, i, &id)) return;
        if (!stream_find_entry(stream, id, NULL)) continue;
        stream_drop_entry(stream, id);
        if (stream_id_compare(id, stream->max_deleted) > 0) stream->max_deleted = id;
        has_deleted = true;
    }
    if (has_deleted) stream_put_metadata(stream);
    if (stream_apply_edits(stream))
        myco_resp_integer(call->out,
            (int64_t)(old_length - stream_entry_span(stream, STREAM_ID_MIN, STREAM_ID_MAX).end));
}

struct setid_options {
    struct stream_id last_id, max_deleted;
    int64_t entries_added;
};

static bool read_setid_options(const struct redis_call *call, struct setid_options *options)
{
    if (!stream_read_id(call, 2, &options->last_id)) return false;
    for (uint32_t i = 3; i < call->argc; i += 2) {
        bool has_next = i + 1 < call->argc;
        if (has_next && redis_is_word(call->arguments[i], "entriesadded")) {
            if (!redis_parse_int(call, i + 1, &options->entries_added)) return false;
            if (options->entries_added < 0)
                return redis_reject(call, "ERR entries_added must be positive");
        } else if (has_next && redis_is_word(call->arguments[i], "maxdeletedid")) {
            if (!stream_read_id(call, i + 1, &options->max_deleted)) return false;
            if (stream_id_compare(options->last_id, options->max_deleted) < 0)
                return redis_reject(call, "ERR The ID specified in XSETID is smaller than the "
                                          "provided max_deleted_entry_id");
        } else {
            return redis_reject(call, REDIS_ERR_SYNTAX);
        }
    }
    return true;
}

static const char *validate_setid(const struct stream *stream, const struct setid_options *options)
{
    if (!stream->container) return "ERR no such key";
    if (stream_id_compare(options->last_id, stream->max_deleted) < 0)
        return "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id";
    if (!stream->length) return NULL;
    if (stream_id_compare(options->last_id, stream_id_at(stream, stream->length - 1)) < 0)
        return "ERR The ID specified in XSETID is smaller than the target stream top item";
    if (options->entries_added != STREAM_UNKNOWN &&
        (uint64_t)options->entries_added < stream->length)
        return "ERR The entries_added specified in XSETID is smaller than the target stream length";
    return NULL;
}

static void run_xsetid(struct stream *stream)
{
    struct setid_options options = {.entries_added = STREAM_UNKNOWN};
    if (!read_setid_options(stream->call, &options)) return;
    const char *error = validate_setid(stream, &options);
    if (error) {
        redis_reject(stream->call, error);
        return;
    }
    stream->last_id = options.last_id;
    if (options.entries_added != STREAM_UNKNOWN) stream->added = (uint64_t)options.entries_added;
    if (stream_id_compare(options.max_deleted, STREAM_ID_MIN) != 0)
        stream->max_deleted = options.max_deleted;
    stream_put_metadata(stream);
    if (stream_apply_edits(stream)) myco_resp_text(stream->call->out, "OK");
}

static void reply_length(struct stream *stream)
{
    myco_resp_integer(stream->call->out, (int64_t)stream->length);
}

static void run_xrange(struct stream *stream)
{
    struct redis_call *call = stream->call;
    struct stream_id first, last;
    bool is_reversed = call->command == REDIS_DO_xrevrange;
    int64_t entry_limit = INT64_MAX;
    if (!stream_read_bound(call, is_reversed ? 3 : 2, false, &first)) return;
    if (!stream_read_bound(call, is_reversed ? 2 : 3, true, &last)) return;
    for (uint32_t i = 4; i < call->argc; i += 2) {
        if (i + 1 == call->argc || !redis_is_word(call->arguments[i], "count")) {
            myco_resp_error(call->out, REDIS_ERR_SYNTAX);
            return;
        }
        if (!redis_parse_int(call, i + 1, &entry_limit)) return;
    }
    struct stream_span matching_span = stream_entry_span(stream, first, last);
    struct stream_span span = stream_span_limit(matching_span, (uint64_t)entry_limit);
    if (stream->container && entry_limit <= 0) {
        myco_resp_null_array(call->out, call->run->resp_version);
    } else if (is_reversed) {
        myco_resp_array(call->out, span.end - span.from);
        for (uint64_t i = 1; i <= span.end - span.from && !call->run->status; i++)
            stream_reply_entry(stream, matching_span.end - i);
    } else {
        stream_reply_entries(stream, span);
    }
}

static void reply_last_id(struct stream *stream)
{
    stream_reply_id(stream->call->out, stream->last_id);
}

void redis_do_lastids(struct redis_call *call)
{
    const struct myco_container *container;
    for (uint32_t i = 1; i < call->argc; i++)
        if (!redis_charge(call->run, 1) ||
            !redis_lookup_container(call, call->arguments[i], MYCO_TYPE_STREAM, &container))
            return;
    myco_resp_array(call->out, call->argc - 1);
    for (uint32_t i = 1; i < call->argc && redis_charge(call->run, REDIS_SEARCH_WORK); i++)
        stream_open_and_run_handler(call, i, reply_last_id);
}

void redis_do_xlen(struct redis_call *call)
{
    static void (*const handlers[])(struct stream * stream) = {[REDIS_DO_xlen] = reply_length,
        [REDIS_DO_xdel] = delete_entries,
        [REDIS_DO_xrange] = run_xrange,
        [REDIS_DO_xrevrange] = run_xrange,
        [REDIS_DO_xsetid] = run_xsetid,
        [REDIS_DO_xtrim] = trim_stream};
    stream_open_and_run_handler(call, 1, handlers[call->command]);
}
