/* The verbs on streams. */
#include "driver.h"

#define DAY_MS    UINT64_C(86400000)
#define PARTITION count_of(call, "partition")
#define POSITION  (&(struct myco_position){PARTITION, count_of(call, "offset")})

void start_position(const struct call *call, enum myco_from *from, uint64_t *at)
{
    *at =
        is(call, "from", "time") ? USE(myco_time_ms)(call->node) - DAY_MS : count_of(call, "from");
    if (is(call, "from", "time"))
        *from = USE(MYCO_FROM_TIME);
    else if (is(call, "from", "end"))
        *from = USE(MYCO_FROM_END);
    else
        *from = *at ? USE(MYCO_FROM_OFFSET) : USE(MYCO_FROM_START);
}

static void set_subjects(struct call *call)
{
    const char *subjects = text(call, "subjects");
    CALL(myco_stream_set_subjects, (call->stream, subjects ? subjects : "", 0), ERR);
}

static void on_stream(struct myco_stream *stream, int status, const char *message, void *data)
{
    struct call *call = data;
    call->stream = stream;
    if (status)
        on_result(&(struct myco_result){status, .message = message}, call);
    else
        set_subjects(call);
}

static void stream(struct call *call)
{
    const char *name = text(call, "name"), *spec = text(call, "spec");
    if (call->is_async) {
        started(call, USE(myco_stream_async)(call->node, name, spec, 0, on_stream, call));
        return;
    }
    int status = USE(myco_stream)(call->node, name, spec, &call->stream, ERR);
    on_stream(call->stream, status, call->err.message, call);
}

static void stream_delete(struct call *call)
{
    CALL_TIMED(myco_stream_delete, (call->node, text(call, "name")), ERR);
}

static struct myco_stream_publish_options publish_options(const struct call *call)
{
    OPTIONS(myco_stream_publish_options, MYCO_STREAM_PUBLISH_OPTIONS_INIT);
    SET(key, bytes(call, "key"));
    SET(id, bytes(call, "id"));
    SET(if_next, count_of(call, "if_next"));
    SET(timeout_ms, TIMEOUT);
    SET(fence, call->fence);
    SET(if_subject, text(call, "if_subject_last") ? text(call, "subject") : NULL);
    SET(if_subject_last, count_of(call, "if_subject_last"));
    SET(if_last_id, bytes(call, "if_last_id"));
    SET(ttl_ms, ttl_of(call));
    SET(rollup, USE(MYCO_ROLLUP_NONE));
    if (text(call, "rollup"))
        SET(rollup, is(call, "rollup", "all") ? USE(MYCO_ROLLUP_ALL) : USE(MYCO_ROLLUP_SUBJECT));
    if (!text(call, "values")) SET_HEADERS();
    return options;
}

static void finish_position(struct call *call, int status, const struct myco_position *position)
{
    call->version = position->offset;
    call->count = position->partition;
    finished(call, status);
}

#define CALL_APPEND(function, ...)                                                                 \
    (call->is_async                                                                                \
            ? started(call, USE(function##_async)(__VA_ARGS__, on_result, call))                   \
            : finish_position(call, USE(function)(__VA_ARGS__, &position, ERR), &position))

static void publish(struct call *call)
{
    struct myco_stream_publish_options options = publish_options(call);
    struct myco_position position = {0};
    CALL_APPEND(
        myco_stream_publish, call->stream, text(call, "subject"), bytes(call, "value"), &options);
}

static void publish_batch(struct call *call)
{
    struct myco_stream_publish_options options = publish_options(call);
    struct myco_position position = {0};
    struct myco_stream_message messages[ITEMS_MAX];
    char *values[ITEMS_MAX];
    size_t count = split(text(call, "values"), ',', values),
           header_count = count_of(call, "header");
    for (size_t i = 0; i < count; i++)
        messages[i] = (struct myco_stream_message){
            text(call, "subject"), expand(values[i]), &trace_header, header_count};
    CALL_APPEND(myco_stream_publish_many, call->stream, messages, count, &options);
}

static void publish_sequenced(struct call *call)
{
    struct myco_stream_sequenced_message messages[ITEMS_MAX];
    char *values[ITEMS_MAX];
    size_t count = split(text(call, "values"), ',', values);
    uint64_t after = count_of(call, "after");
    for (size_t i = 0; i < count; i++)
        messages[i] = (struct myco_stream_sequenced_message){after + i + 1, text(call, "subject"),
            bytes(call, "key"), expand(values[i]), &trace_header, count_of(call, "header")};
    CALL(myco_stream_publish_sequenced,
        (call->stream, text(call, "producer"), after, count_of(call, "upto"), messages, count,
            TIMEOUT),
        &call->version, ERR);
}

static void producer_info(struct call *call)
{
    CALL(myco_stream_producer_info, (call->stream, text(call, "producer"), 0), &call->value, ERR);
}

static void delete_producer(struct call *call)
{
    CALL(myco_stream_delete_producer, (call->stream, text(call, "producer"), 0), ERR);
}

static void on_page(const struct myco_stream_page *page, void *call)
{
    struct record record;
    char partition[16];
    record_begin(&record);
    record_text(&record, "items", myco_str(""));
    for (size_t i = 0; page->status == 0 && i < page->count; i++) {
        const struct myco_stream_record *item = &page->items[i];
        snprintf(partition, sizeof partition, "%u", item->position.partition);
        record_item(&record, myco_str(partition));
        record_number(&record, NULL, (int64_t)item->position.offset);
        record_text(&record, NULL, item->msg.subject);
        record_text(&record, NULL, item->msg.data);
        record_text(&record, NULL, header_of(&item->msg));
    }
    record_number(&record, "next", (int64_t)page->next);
    finish_record(call, &record, page->status, page->message);
}

static void finish_page(struct call *call, int status, struct myco_stream_page *page)
{
    if (status) {
        finish_status(call, status);
        return;
    }
    on_page(page, call);
    USE(myco_stream_page_release)(page);
}

#define CALL_PAGE(function, ...)                                                                   \
    (call->is_async ? started(call, USE(function##_async)(__VA_ARGS__, on_page, call))             \
                    : finish_page(call, USE(function)(__VA_ARGS__, &page, ERR), &page))

static void read_verb(struct call *call)
{
    struct myco_stream_page page = {0};
    enum myco_from from;
    uint64_t at;
    start_position(call, &from, &at);
    CALL_PAGE(myco_stream_read, call->stream, PARTITION, from, at, count_of(call, "count"),
        count_of(call, "wait"));
}

static void query(struct call *call)
{
    struct myco_stream_page page = {0};
    OPTIONS(myco_stream_query, MYCO_STREAM_QUERY_INIT);
    SET(filter, text(call, "filter"));
    SET(first, count_of(call, "first"));
    SET(last, count_of(call, "last"));
    SET(latest_at, count_of(call, "latest_at"));
    SET(keep, count_of(call, "keep"));
    SET(partition, PARTITION);
    SET(count, count_of(call, "count"));
    SET(wait_ms, count_of(call, "wait"));
    SET(timeout_ms, TIMEOUT);
    SET(reverse, text(call, "reverse"));
    if (strcmp(call->verb, "select") == 0)
        CALL_PAGE(myco_stream_select, call->stream, &options);
    else if (strcmp(call->verb, "stream_count") == 0)
        CALL(myco_stream_count, (call->stream, &options), &call->count, ERR);
    else if (strcmp(call->verb, "purge") == 0)
        CALL(myco_stream_purge, (call->stream, &options), &call->count, ERR);
    else
        CALL(myco_stream_count_subjects, (call->stream, &options), &call->value, NULL, ERR);
}

static void trim(struct call *call)
{
    CALL(myco_stream_trim, (call->stream, POSITION, TIMEOUT), &call->version, ERR);
}

static void delete_message(struct call *call)
{
    CALL(myco_stream_delete_message, (call->stream, POSITION, TIMEOUT), ERR);
}

static void commit_offset(struct call *call)
{
    CALL(myco_stream_commit_offset, (call->stream, text(call, "name"), POSITION, TIMEOUT), ERR);
}

static void delete_group(struct call *call)
{
    CALL(myco_stream_delete_group, (call->stream, text(call, "name"), PARTITION, TIMEOUT), ERR);
}

static void stream_info(struct call *call)
{
    CALL(myco_stream_info, (call->stream, TIMEOUT), &call->value, ERR);
}

const struct verb stream_verbs[] = {{"stream", stream}, {"stream_delete", stream_delete},
    {"stream_publish", publish}, {"stream_batch", publish_batch},
    {"stream_sequenced", publish_sequenced}, {"producer_info", producer_info},
    {"delete_producer", delete_producer}, {"read", read_verb}, {"select", query},
    {"stream_count", query}, {"subject_counts", query}, {"purge", query}, {"trim", trim},
    {"delete_message", delete_message}, {"commit_offset", commit_offset},
    {"delete_group", delete_group}, {"stream_info", stream_info}, {0}};
