/* An ordered consumer group on three simulated nodes, while its partition gets a new primary. */
#include "core/stream/stream_internal.h"
#include "core_kit.h"

#define OFFSETS_MAX 8

struct member {
    struct core_consumer *consumer;
    unsigned deliveries[OFFSETS_MAX]; /* By offset. */
};

static struct core_trio trio;
static uint64_t septum;
static unsigned primary;
static uint64_t latest_at; /* The option of the consumers that join. */
static const char *stream_options = "replicas=2";

static struct myco_core *core_at(unsigned distance_from_primary)
{
    return trio.nodes[(primary + distance_from_primary) % CORE_TRIO].core;
}

static void run_for(unsigned ms)
{
    myco_sim_run_for(trio.sim, ms);
}

static void on_stream_open(const struct myco_result *result, void *data)
{
    (void)data;
    if (result->status) bail_out("cannot open the stream: %s", result->message);
    septum = result->version;
}

static bool is_served(void *data)
{
    (void)data;
    return core_trio_primary(&trio, septum) >= 0;
}

static void start_cluster(void)
{
    trio = (struct core_trio){0};
    septum = 0;
    core_trio_start(&trio, 7);
    if (!myco_sim_run_until(trio.sim, core_trio_ready, &trio, 20000)) bail_out("no cluster");
    myco_core_stream_open(trio.nodes[0].core, "orders", stream_options, 5000, on_stream_open, NULL);
    if (!myco_sim_run_until(trio.sim, is_served, NULL, 10000)) bail_out("no primary");
    run_for(2000);
    primary = (unsigned)core_trio_primary(&trio, septum);
}

static void publish(const char *key)
{
    struct core_append append = {.subject = myco_str(key), .data = myco_str("order")};
    core_stream_append(core_at(1), septum, &append, core_ignore_result, NULL);
    run_for(200);
}

static void on_message(const struct myco_stream_record *record, void *data)
{
    ((struct member *)data)->deliveries[record->position.offset]++;
}

static void on_page(const struct myco_stream_page *page, void *data)
{
    for (size_t i = 0; i < page->count; i++) on_message(&page->items[i], data);
}

static void join(struct member *member, struct myco_core *core, unsigned in_flight, bool pulls)
{
    struct myco_consume_options options = {
        .order = MYCO_ORDERED_BY_KEY, .in_flight = in_flight, .latest_at = latest_at};
    *member = (struct member){0};
    member->consumer = core_consumer_open(core, septum, "billing", &options,
        pulls ? NULL : on_message, member, core_ignore_result, NULL);
    if (pulls) core_consumer_fetch(member->consumer, in_flight, 5000, on_page, member);
    run_for(200);
}

static void ack(struct member *member, uint64_t offset)
{
    core_consumer_ack(
        member->consumer, &(struct myco_position){.offset = offset}, CORE_ACK_DONE, 0, NULL);
}

static void set_flag(void *flag)
{
    *(bool *)flag = true;
}

static bool is_set(void *flag)
{
    return *(bool *)flag;
}

static void stop_node(unsigned host)
{
    bool has_left = false;
    myco_core_leave(trio.nodes[host].core, 5000, set_flag, &has_left);
    if (!myco_sim_run_until(trio.sim, is_set, &has_left, 20000)) bail_out("the node did not stop");
    myco_sim_crash_kind(trio.sim, host, MYCO_SIM_KILL);
}

static void stop_primary(bool is_graceful)
{
    if (is_graceful)
        stop_node(primary);
    else
        myco_sim_crash_kind(trio.sim, primary, MYCO_SIM_KILL);
}

static void test_message_in_progress(bool is_graceful, bool pulls)
{
    struct member busy, other;
    start_cluster();
    join(&busy, core_at(1), 1, pulls);
    publish("a");
    publish("a");
    join(&other, core_at(2), 8, false);
    stop_primary(is_graceful);
    run_for(5000);
    publish("b");
    is_int(busy.deliveries[1] + other.deliveries[1], 1,
        "after a %s, a message that a %s consumer is handling is not delivered again",
        is_graceful ? "graceful stop" : "crash", pulls ? "pull" : "push");
    is_int(other.deliveries[2], 0, "the next message with the same key is not delivered yet");
    is_int(other.deliveries[3], 1, "a message with another key is delivered");
    ack(&busy, 1);
    run_for(200);
    is_int(busy.deliveries[2] + other.deliveries[2], 1,
        "the acknowledgement lets the key's next message be delivered");
    myco_sim_free(trio.sim);
}

enum attempt_end { END_ACK, END_NACK, END_CLOSE, END_TIMEOUT };

static void test_deleted_message(const char *options, bool fails_over, enum attempt_end end)
{
    struct member busy, other;
    stream_options = options;
    start_cluster();
    join(&busy, core_at(1), 1, true);
    publish("a");
    join(&other, core_at(2), 8, false);
    publish("a");
    run_for(1000);
    if (fails_over) stop_primary(false);
    run_for(5000);
    is_int(other.deliveries[2], 0, "%s%s: a key waits for the handler of its deleted message",
        options, fails_over ? ", failover" : "");
    if (end == END_ACK) ack(&busy, 1);
    if (end == END_NACK)
        core_consumer_ack(
            busy.consumer, &(struct myco_position){.offset = 1}, CORE_ACK_FAILED, 0, NULL);
    if (end == END_CLOSE) core_consumer_close(busy.consumer);
    run_for(end == END_TIMEOUT ? 26000 : 200);
    ok(other.deliveries[1] == 0 && other.deliveries[2] == 1,
        "the key's next message is delivered once that attempt has ended");
    myco_sim_free(trio.sim);
}

static void test_expired_message_in_empty_stream(void)
{
    struct member busy, other;
    stream_options = "replicas=2 retain=2s";
    start_cluster();
    join(&busy, core_at(1), 1, true);
    publish("a");
    join(&other, core_at(2), 8, false);
    run_for(4000);
    stop_primary(false);
    run_for(5000);
    publish("a");
    is_int(
        other.deliveries[2], 0, "a new primary of an empty partition waits for a running handler");
    ack(&busy, 1);
    run_for(200);
    is_int(other.deliveries[2], 1, "the acknowledgement of the expired message ends that wait");
    myco_sim_free(trio.sim);
}

static void test_order_added_later(bool closes_first)
{
    struct member unordered = {0}, ordered;
    start_cluster();
    unordered.consumer = core_consumer_open(core_at(1), septum, "billing",
        &(struct myco_consume_options){0}, on_message, &unordered, core_ignore_result, NULL);
    for (unsigned i = 0; i < 3; i++) publish("a");
    if (closes_first) core_consumer_close(unordered.consumer);
    run_for(200);
    struct myco_consume_options options = {.order = MYCO_ORDERED_BY_KEY};
    ordered = (struct member){.consumer = core_consumer_open(core_at(2), septum, "billing",
                                  &options, NULL, NULL, core_ignore_result, NULL)};
    run_for(1000);
    if (!closes_first) core_consumer_close(unordered.consumer);
    for (unsigned next = 1; next <= 3; next++) {
        run_for(200);
        core_consumer_fetch(ordered.consumer, 8, 100, on_page, &ordered);
        run_for(500);
        ok(ordered.deliveries[next] == 1 && ordered.deliveries[next + 1] == 0,
            "a group that has become ordered delivers its pending message %u alone", next);
        ack(&ordered, next);
    }
    myco_sim_free(trio.sim);
}

static void test_message_that_times_out(void)
{
    struct member silent, other;
    start_cluster();
    join(&silent, core_at(1), 1, true);
    publish("a");
    join(&other, core_at(2), 8, false);
    run_for(20000);
    stop_primary(true);
    run_for(5000);
    is_int(other.deliveries[1], 0,
        "after a handover, an unacknowledged message is not redelivered before its timeout");
    run_for(8000);
    is_int(other.deliveries[1], 1, "the handover does not extend the message's ack timeout");
    myco_sim_free(trio.sim);
}

static void test_consumer_that_crashed(void)
{
    struct member local, other;
    start_cluster();
    join(&local, core_at(0), 1, false);
    publish("a");
    join(&other, core_at(2), 8, false);
    stop_primary(false);
    run_for(4000);
    is_int(other.deliveries[1], 1,
        "a crashed consumer's message is redelivered before its ack timeout");
    myco_sim_free(trio.sim);
}

static void test_uncommitted_ack(void)
{
    struct member local, other;
    start_cluster();
    join(&local, core_at(0), 1, true);
    publish("a");
    publish("a");
    join(&other, core_at(2), 8, false);
    for (unsigned i = 0; i < CORE_TRIO; i++) myco_sim_disk_hang(myco_sim_disk(trio.sim, i), 150);
    ack(&local, 1);
    run_for(100);
    is_int(other.deliveries[2], 0,
        "a key's next message is not delivered before the acknowledgement commits");
    run_for(500);
    is_int(other.deliveries[2], 1,
        "a key's next message is delivered once the acknowledgement commits");
    myco_sim_free(trio.sim);
}

static void test_acks_before_stop(bool closes_consumer)
{
    struct member first, second;
    start_cluster();
    join(&first, core_at(1), 8, false);
    publish("a");
    publish("b");
    myco_sim_disk_hang(myco_sim_disk(trio.sim, primary), 500);
    ack(&first, 1);
    run_for(10);
    ack(&first, 2);
    myco_sim_break_connection(trio.sim, primary, (primary + 1) % CORE_TRIO);
    if (closes_consumer) core_consumer_close(first.consumer);
    stop_node((primary + 1) % CORE_TRIO);
    join(&second, core_at(2), 8, false);
    run_for(40000);
    is_int(second.deliveries[1] + second.deliveries[2], 0,
        "a stopping node commits the acknowledgements of %s consumer",
        closes_consumer ? "a closed" : "an open");
    myco_sim_free(trio.sim);
}

static void test_acks_of_closed_consumer(void)
{
    struct member closing;
    start_cluster();
    join(&closing, core_at(1), 1, false);
    publish("a");
    myco_sim_pause(trio.sim, primary, 300);
    ack(&closing, 1);
    core_consumer_close(closing.consumer);
    uint64_t asker = core_at(2)->identity.id;
    ok(!core_consumers_report(core_at(1), asker, septum, 0, 1),
        "a node withholds its report to a new primary while a closed consumer has unsent acks");
    run_for(1000);
    ok(core_consumers_report(core_at(1), asker, septum, 0, 1),
        "the node reports to the new primary once those acknowledgements are committed");
    myco_sim_free(trio.sim);
}

int main(void)
{
    test_message_in_progress(true, false);
    test_message_in_progress(true, true);
    test_message_in_progress(false, false);
    latest_at = OFFSETS_MAX; /* The second message supersedes the one in progress. */
    test_message_in_progress(true, false);
    latest_at = 0;
    test_message_that_times_out();
    test_consumer_that_crashed();
    test_uncommitted_ack();
    test_acks_before_stop(false);
    test_acks_before_stop(true);
    test_acks_of_closed_consumer();
    test_order_added_later(true);
    test_order_added_later(false);
    for (enum attempt_end end = END_ACK; end <= END_TIMEOUT; end++) {
        test_deleted_message("replicas=2 per_subject=1", false, end);
        test_deleted_message("replicas=2 per_subject=1", true, end);
        test_deleted_message("replicas=2 messages=1", end % 2, end);
    }
    test_expired_message_in_empty_stream();
    return plan_done();
}
