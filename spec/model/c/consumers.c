/* The verbs on consumer groups. */
#include "driver.h"

/* A message that a handler is processing. */
struct delivery {
    struct call *owner;
    struct myco_position position;
    struct myco_slice subject, value, header;
    unsigned attempt;
    char action;
};

static void describe(struct record *record, const char *kind, const struct delivery *delivery)
{
    record_event(record, kind);
    record_number(record, "partition", delivery->position.partition);
    record_number(record, "offset", (int64_t)delivery->position.offset);
    record_text(record, "subject", delivery->subject);
    record_text(record, "value", delivery->value);
    record_text(record, "header", delivery->header);
    record_number(record, "attempt", delivery->attempt);
}

/* The verdicts fail only if the node has closed, and the message is then delivered again. */
static void finish_delivery(const struct delivery *delivery)
{
    struct record record;
    char action = delivery->action;
    struct myco_consumer *consumer = delivery->owner->handle;
    describe(&record, "end", delivery);
    record_text(&record, "outcome",
        myco_str(action == 'f'   ? "fail"
                 : action == 'p' ? "requeue"
                                 : "ok"));
    handle_event(delivery->owner, &record);
    if (!borrow(delivery->owner)) return;
    if (action == 'g') (void)USE(myco_extend_ack)(consumer, &delivery->position); /* See above. */
    if (action == 'f')
        (void)USE(myco_nack)(
            consumer, &delivery->position, MYCO_NACK_BACKOFF, "planned failure"); /* See above. */
    else if (action == 'p')
        (void)USE(myco_requeue)(consumer, &delivery->position); /* See above. */
    else
        (void)USE(myco_ack)(consumer, &delivery->position); /* See above. */
    give_back(delivery->owner);
}

static void finish_later(void *data)
{
    const struct delivery *delivery = data;
    wait_until(&delivery->owner->is_done);
    sleep_ms(delivery->action == 's' ? 40 : delivery->action == 'o' ? 600 : 0);
    finish_delivery(delivery);
}

static struct myco_slice copy(struct myco_slice slice)
{
    return myco_bytes(keep_text(slice), slice.size);
}

static void on_record(const struct myco_stream_record *item, void *data)
{
    struct call *owner = data;
    struct record record;
    struct delivery *delivery = keep(sizeof *delivery);
    char scope[64];
    const char *group = text(owner, "name");
    snprintf(scope, sizeof scope, "%s/%s/%u", text(owner, "stream"), group ? group : "",
        group ? 0 : owner->id);
    *delivery = (struct delivery){owner, item->position, copy(item->msg.subject),
        copy(item->msg.data), copy(header_of(&item->msg)), item->attempt,
        text(owner, "plain") ? 0 : action_of(scope, item->msg.data)};
    /* After myco_requeue(), a callback gets no messages until the acknowledgement timeout. */
    if (delivery->action == 'p' && !text(owner, "pull")) delivery->action = 'f';
    if (text(owner, "pull") && (delivery->action == 's' || delivery->action == 'o'))
        delivery->action = 0;
    describe(&record, "begin", delivery);
    handle_event(owner, &record);
    if (delivery->action == 's' || delivery->action == 'o' ||
        !__atomic_load_n(&owner->is_done, __ATOMIC_ACQUIRE))
        start_thread(finish_later, delivery);
    else
        finish_delivery(delivery);
}

static enum myco_order order_of(const struct call *call)
{
    if (is(call, "order", "key")) return USE(MYCO_ORDERED_BY_KEY);
    return is(call, "order", "all") ? USE(MYCO_ORDERED_ALL) : USE(MYCO_ORDERED_NOT);
}

DEFINE_CLOSE(close_consumer, myco_consumer_close, handle, NULL, NULL)

/* A consumer that could not join its group must be closed too. */
static void on_joined(const struct myco_result *result, void *data)
{
    const struct call *call = data;
    if (result->status) myco_consumer_close(call->handle, NULL, NULL);
    on_opened(result, data);
}

static void consume(struct call *call)
{
    enum myco_from from;
    uint64_t at;
    unsigned ack_step_ms = count_of(call, "ack_steps");
    start_position(call, &from, &at);
    OPTIONS(myco_consume_options, MYCO_CONSUME_OPTIONS_INIT);
    SET(from, from);
    SET(at, at);
    SET(filter, text(call, "filter"));
    SET(dead_letters, text(call, "dead_letters"));
    SET(order, order_of(call));
    SET(attempts, count_of(call, "attempts"));
    SET(ack_ms, count_of(call, "ack"));
    SET(backoff_ms, count_of(call, "backoff"));
    SET(backoff_ms_max, count_of(call, "backoff_max"));
    SET(in_flight, count_of(call, "in_flight"));
    SET(pending, count_of(call, "pending"));
    SET(idle_ms, count_of(call, "idle"));
    SET(latest_at, count_of(call, "latest_at"));
    SET(ack_steps_ms, ack_step_ms ? &ack_step_ms : NULL);
    SET(ack_step_count, ack_step_ms ? 1 : 0);
    SET(relayed, text(call, "relayed"));
    SET(owner, count_of(call, "owner"));
    call->close = close_consumer;
    struct myco_consumer **consumer = (struct myco_consumer **)&call->handle;
#define CONSUME_ARGUMENTS                                                                          \
    call->stream, text(call, "name"), &options, text(call, "pull") ? NULL : on_record, call
    if (call->is_async)
        started(call, USE(myco_consume_async)(CONSUME_ARGUMENTS, on_joined, call, consumer, ERR));
    else
        opened(call, USE(myco_consume)(CONSUME_ARGUMENTS, consumer, ERR));
}

static void on_fetched(const struct myco_stream_page *page, void *data)
{
    struct call *call = data, *consumer = call->target;
    /* A close must not run inside this callback, or it would be printed before the result. */
    bool is_borrowed = borrow(consumer);
    for (size_t i = 0; page->status == 0 && i < page->count; i++)
        on_record(&page->items[i], consumer);
    on_result(&(struct myco_result){page->status, page->message, .count = page->count}, call);
    if (is_borrowed) give_back(consumer);
}

static void fetch(struct call *call)
{
    struct myco_stream_page page = {0};
#define FETCH_ARGUMENTS call->target->handle, count_of(call, "count"), count_of(call, "wait")
    if (call->is_async) {
        started(call, USE(myco_fetch_async)(FETCH_ARGUMENTS, on_fetched, call));
        return;
    }
    int status = USE(myco_fetch)(FETCH_ARGUMENTS, &page, ERR);
    if (status) {
        finish_status(call, status);
        return;
    }
    on_fetched(&page, call);
    myco_stream_page_release(&page);
}

const struct verb consumer_verbs[] = {{"consume", consume}, {"fetch", fetch}, {0}};
