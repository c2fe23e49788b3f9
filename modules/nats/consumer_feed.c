/* Fetches a consumer's messages one page at a time: from its consumer group, by reading its stream,
 * or from Lua if it watches a septum. Each delivery states how many messages are pending, so a page
 * is ready only when the messages after it have been counted.
 *
 *     EMPTY → FETCHING → COUNTING → READY → EMPTY
 *
 * After a failure, the page is requeued, and is fetched again after a short delay. */
#include "base/mem.h"
#include "nats/consumer.h"
#include "stream/filter.h"

enum { RETRY_MS = 200, RECOUNT_MS = 50 };

struct nats_feed {
    struct nats_consumer *consumer; /* NULL once nats_feed_close() has been called. */
    struct myco_consumer *group_member;
    char *subject_filter; /* NULL until a stream is attached. */
    uint64_t latest_at;
    bool lacks_subject_index;
    enum { FEED_EMPTY, FEED_FETCHING, FEED_COUNTING, FEED_READY } state;
    bool has_pending_callback; /* A callback is pending, so the feed cannot be freed. */
    bool is_long_polling;      /* The current fetch is a long poll. */
    bool last_fetch_was_empty; /* The last fetch found nothing. */
    uint64_t retry_at_ms;
    uint64_t scanned_offset; /* Without a group, reading continues after this offset. */
    uint64_t pending_count;  /* Messages never delivered yet, in this page and after it. */
    /* Messages after the last page. If a fetch finds none of them, either max_ack_pending holds
     * them back, or they are gone. Only a recount can tell. */
    uint64_t unfetched_count, recount_at_ms;
    struct myco_buf page_buffer;
    size_t position, next_position; /* Offsets in `page_buffer` of the next two entries. */
};

static const struct myco_module_calls *module_calls_of(const struct nats_feed *feed)
{
    return feed->consumer->server->options.calls;
}

void nats_feed_add(struct nats_feed *feed, const struct nats_feed_entry *entry)
{
    myco_buf_u64(&feed->page_buffer, entry->offset);
    myco_buf_u64(&feed->page_buffer, entry->time_ms);
    myco_buf_u32(&feed->page_buffer, entry->delivery_attempt);
    myco_buf_slice(&feed->page_buffer, entry->msg.subject);
    myco_buf_slice(&feed->page_buffer, entry->msg.headers);
    myco_buf_slice(&feed->page_buffer, entry->msg.data);
    feed->pending_count += entry->delivery_attempt == 1;
}

static bool read_entry(struct nats_feed *feed, struct nats_feed_entry *entry)
{
    if (feed->position == feed->page_buffer.size) return false;
    struct myco_reader reader = myco_reader(
        feed->page_buffer.data + feed->position, feed->page_buffer.size - feed->position);
    *entry = (struct nats_feed_entry){.offset = myco_read_u64(&reader)};
    entry->time_ms = myco_read_u64(&reader);
    entry->delivery_attempt = myco_read_u32(&reader);
    entry->msg.subject = myco_read_slice(&reader);
    entry->msg.headers = myco_read_slice(&reader);
    entry->msg.data = myco_read_slice(&reader);
    feed->next_position = feed->page_buffer.size - myco_read_left(&reader);
    return !reader.failed;
}

/* Frees the fetched messages. Unsent ones are requeued, which does not count as an attempt. */
static void free_page_and_requeue(struct nats_feed *feed)
{
    struct nats_feed_entry entry;
    for (; feed->group_member && read_entry(feed, &entry); feed->position = feed->next_position) {
        struct nats_ack requeue = {.acknowledgement = {entry.offset, MYCO_ACK_REQUEUE, 0}};
        nats_add_to_ack_batch(feed->consumer, NULL, &requeue);
    }
    myco_buf_free(&feed->page_buffer);
    feed->position = feed->pending_count = 0;
    feed->state = FEED_EMPTY;
}

bool nats_feed_peek(struct nats_feed *feed, struct nats_feed_entry *entry, uint64_t *pending)
{
    if (feed->state != FEED_READY || !read_entry(feed, entry)) return false;
    *pending = feed->pending_count - (entry->delivery_attempt == 1);
    return true;
}

static void ack_offset(const struct nats_feed *feed, uint64_t offset)
{
    if (feed->group_member) {
        /* The next fetch reports a closed stream or node. */
        (void)module_calls_of(feed)->ack(feed->group_member, &(struct myco_position){0, offset});
    }
}

void nats_feed_mark_delivered(struct nats_feed *feed, const struct nats_feed_entry *entry)
{
    if (feed->consumer->config.ack_policy == NATS_ACK_NONE) ack_offset(feed, entry->offset);
    feed->pending_count -= entry->delivery_attempt == 1;
    feed->position = feed->next_position;
    if (feed->position == feed->page_buffer.size) free_page_and_requeue(feed);
}

void nats_feed_requeue_page(struct nats_feed *feed)
{
    feed->last_fetch_was_empty = false; /* Messages may have arrived since the last, empty fetch. */
    if (feed->group_member && feed->state == FEED_READY) free_page_and_requeue(feed);
}

bool nats_feed_scanned_offset(const struct nats_feed *feed, uint64_t *offset)
{
    *offset = feed->scanned_offset;
    return !feed->page_buffer.size;
}

void nats_feed_fail(struct nats_feed *feed, const char *message)
{
    struct nats_consumer *consumer = feed->consumer;
    free_page_and_requeue(feed);
    feed->scanned_offset = consumer->offset;
    feed->last_fetch_was_empty = false;
    feed->retry_at_ms = nats_consumer_now_ms(consumer) + RETRY_MS;
    nats_consumer_wake(consumer);
    consumer->events.failed(message, consumer->events.data);
}

void nats_feed_page_ready(struct nats_feed *feed, uint64_t remaining)
{
    if (feed->page_buffer.failed) {
        nats_feed_fail(feed, module_calls_of(feed)->strerror(MYCO_ENOMEM));
        return;
    }
    feed->pending_count += remaining;
    feed->last_fetch_was_empty = !feed->page_buffer.size;
    feed->state = feed->last_fetch_was_empty ? FEED_EMPTY : FEED_READY;
    if (feed->group_member && !feed->last_fetch_was_empty) feed->unfetched_count = remaining;
    if (feed->last_fetch_was_empty && !feed->is_long_polling && !feed->unfetched_count)
        nats_pull_end_no_wait_requests(feed->consumer);
    nats_consumer_wake(feed->consumer);
}

static void record_call_start(struct nats_feed *feed, int rc)
{
    feed->has_pending_callback = rc == 0;
    if (rc) nats_feed_fail(feed, module_calls_of(feed)->strerror(rc));
}

/* Ends an asynchronous call. Returns false if it failed, or if the consumer closed meanwhile. */
static bool end_call(struct nats_feed *feed, int status, const char *message)
{
    if (!feed->consumer) {
        myco_free(feed);
        return false;
    }
    feed->has_pending_callback = false;
    if (status) nats_feed_fail(feed, message);
    return !status;
}

/* Returns the query for the messages after `offset`. Omits `latest_at` once `offset` has reached
 * it, because consumers without that condition can share one view of the subject index. */
static struct myco_stream_query query_after_offset(const struct nats_feed *feed, uint64_t offset)
{
    return (struct myco_stream_query){.size = sizeof(struct myco_stream_query),
        .filter = feed->subject_filter,
        .first = offset + 1,
        .latest_at = feed->latest_at > offset ? feed->latest_at : 0};
}

static void on_backlog_count(const struct myco_result *result, void *data)
{
    if (end_call(data, result->status, result->message)) nats_feed_page_ready(data, result->count);
}

static void count_messages_after(struct nats_feed *feed, uint64_t offset)
{
    struct nats_consumer *consumer = feed->consumer;
    struct myco_stream_query query = query_after_offset(feed, offset);
    feed->state = FEED_COUNTING;
    if (feed->lacks_subject_index)
        consumer->events.needs_count(offset, consumer->events.data);
    else
        record_call_start(
            feed, module_calls_of(feed)->count(consumer->stream, &query, on_backlog_count, feed));
}

static void add_stream_record(struct nats_feed *feed, const struct myco_stream_record *record)
{
    struct myco_buf *headers = &feed->consumer->server->wire_headers;
    struct nats_feed_entry entry = {record->msg, record->position.offset, record->time_ms,
        record->attempt ? record->attempt : 1};
    if (feed->lacks_subject_index &&
        !myco_filter_matches(myco_str(feed->subject_filter), record->msg.subject)) {
        ack_offset(feed, entry.offset);
        return;
    }
    myco_buf_clear(headers);
    nats_write_headers(headers, &record->msg);
    if (headers->failed) feed->page_buffer.failed = true;
    entry.msg.headers = myco_buf_unchecked_slice(headers);
    nats_feed_add(feed, &entry);
}

static void on_page(const struct myco_stream_page *page, void *data)
{
    struct nats_feed *feed = data;
    if (!end_call(feed, page->status, page->message)) return;
    uint64_t highest_offset = feed->consumer->offset;
    for (size_t i = 0; i < page->count; i++) {
        add_stream_record(feed, &page->items[i]);
        if (page->items[i].position.offset > highest_offset)
            highest_offset = page->items[i].position.offset;
    }
    if (!feed->group_member) feed->scanned_offset = page->next - 1;
    if (feed->page_buffer.size) {
        count_messages_after(feed, highest_offset);
    } else if (!page->count || feed->page_buffer.failed) {
        nats_feed_page_ready(feed, 0);
    } else { /* The filter has rejected the whole page. */
        feed->state = FEED_EMPTY;
        nats_consumer_wake(feed->consumer);
    }
}

static int request_message_page(struct nats_feed *feed, unsigned count, unsigned wait_ms)
{
    const struct myco_module_calls *calls = module_calls_of(feed);
    struct myco_stream *stream = feed->consumer->stream;
    struct myco_stream_query query = query_after_offset(feed, feed->scanned_offset);
    if (feed->group_member) return calls->fetch(feed->group_member, count, wait_ms, on_page, feed);
    if (feed->lacks_subject_index)
        return calls->read(stream, 0, MYCO_FROM_OFFSET, query.first, 0, wait_ms, on_page, feed);
    query.count = count;
    query.wait_ms = wait_ms;
    return calls->select(stream, &query, on_page, feed);
}

void nats_feed_set_unfetched(struct nats_feed *feed, uint64_t count)
{
    if (feed->group_member) feed->unfetched_count = count;
}

/* Fetches messages. It waits for new ones only if the previous fetch found none. So while it waits,
 * the stream is known to have no more, and no_wait pull requests can be ended at once. */
static uint64_t fetch_page(struct nats_feed *feed, unsigned count, unsigned wait_ms)
{
    struct nats_consumer *consumer = feed->consumer;
    if (feed->state == FEED_FETCHING && feed->is_long_polling && !wait_ms)
        nats_pull_end_no_wait_requests(consumer);
    if (feed->state != FEED_EMPTY) return NATS_NO_DEADLINE;
    if (nats_consumer_now_ms(consumer) < feed->retry_at_ms) return feed->retry_at_ms;
    if (!feed->last_fetch_was_empty) wait_ms = 0;
    feed->state = FEED_FETCHING;
    feed->is_long_polling = wait_ms > 0;
    if (feed->subject_filter)
        record_call_start(feed, request_message_page(feed, count, wait_ms));
    else
        consumer->events.needs_messages(count, wait_ms, consumer->events.data);
    return NATS_NO_DEADLINE;
}

/* While max_ack_pending holds messages back, even a no_wait request waits for them, because its
 * client would take the status 404 for the end of the stream. */
uint64_t nats_feed_fetch(struct nats_feed *feed, unsigned count, unsigned wait_ms)
{
    struct nats_consumer *consumer = feed->consumer;
    bool found_nothing =
        feed->state == FEED_FETCHING ? feed->is_long_polling : feed->last_fetch_was_empty;
    if (wait_ms || !found_nothing || !feed->unfetched_count)
        return fetch_page(feed, count, wait_ms);
    if (nats_consumer_now_ms(consumer) >= feed->recount_at_ms) {
        feed->recount_at_ms = nats_consumer_now_ms(consumer) + RECOUNT_MS;
        consumer->events.needs_backlog(consumer->events.data);
    }
    fetch_page(feed, count, RECOUNT_MS);
    return feed->recount_at_ms;
}

struct nats_feed *nats_feed_open(struct nats_consumer *consumer)
{
    struct nats_feed *feed = myco_alloc(sizeof *feed);
    feed->consumer = consumer;
    return feed;
}

void nats_feed_attach(struct nats_feed *feed, const struct nats_consumer_feed_options *options)
{
    feed->group_member = options->group_member;
    feed->subject_filter = myco_strdup(options->subject_filter);
    feed->latest_at = options->latest_at;
    feed->lacks_subject_index = options->lacks_subject_index;
    feed->scanned_offset = feed->consumer->offset;
    feed->state = FEED_EMPTY;
    nats_consumer_wake(feed->consumer);
}

void nats_feed_close(struct nats_feed *feed)
{
    free_page_and_requeue(feed);
    myco_free(feed->subject_filter);
    feed->consumer = NULL;
    if (!feed->has_pending_callback) myco_free(feed);
}
