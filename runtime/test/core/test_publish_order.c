/* The order of messages on several subjects while they wait for subscribers. */
#include "core/pubsub/pubsub_internal.h"
#include "data_kit.h"
#include "pubsub/bus.h"

#define MESSAGES_MAX  600
#define SUBJECT_COUNT 7
#define LARGE_SIZE    (64 * 1024)

struct subscriber {
    unsigned host;
    struct myco_bus_sub *sub;
    bool is_stalled; /* It acknowledges nothing. */
    unsigned received, last_number, out_of_order;
};

static struct message {
    struct myco_pending_publish pending;
    char subject[16], reply[16];
} messages[MESSAGES_MAX];
static unsigned message_count, success_count;

static void on_message(const struct myco_msg *msg, void *data)
{
    struct subscriber *subscriber = data;
    unsigned number = 0;
    for (size_t i = 0; i < msg->reply.size; i++)
        number = number * 10 + (unsigned)(((const char *)msg->reply.data)[i] - '0');
    subscriber->out_of_order += number < subscriber->last_number;
    subscriber->last_number = number;
    subscriber->received++;
    if (!subscriber->is_stalled) myco_bus_ack(core_of(subscriber->host)->bus, subscriber->sub, 1);
}

static void subscribe(
    struct subscriber *subscriber, unsigned host, const char *pattern, const char *queue)
{
    struct myco_sub_options options = {
        .queue = queue, .window = 1, .slow = MYCO_SLOW_BLOCK, .waiting_max = 1000};
    *subscriber = (struct subscriber){.host = host};
    if (myco_bus_subscribe_with(core_of(host)->bus, myco_str(pattern), &options, on_message,
            subscriber, &subscriber->sub, NULL))
        bail_out("cannot subscribe");
    run_for(100);
}

static void resume(struct subscriber *subscriber)
{
    subscriber->is_stalled = false;
    myco_bus_ack(core_of(subscriber->host)->bus, subscriber->sub, 1);
}

static void on_published(struct myco_pending_publish *pending, int status, const char *message)
{
    (void)pending, (void)message;
    success_count += status == 0;
}

/* Publishes on PREFIX.N for alternating N. The reply subject is the message's number. */
static void publish_many(const char *prefix, unsigned count, size_t size)
{
    for (; count > 0; count--) {
        unsigned number = message_count++;
        struct message *message = &messages[number];
        snprintf(message->subject, sizeof message->subject, "%s.%u", prefix,
            number * number % SUBJECT_COUNT);
        snprintf(message->reply, sizeof message->reply, "%u", number);
        message->pending = (struct myco_pending_publish){.on_done = on_published,
            .msg = {myco_str(message->subject), .data = zeros(size),
                .reply = myco_str(message->reply)}};
        myco_core_publish_or_enqueue(core_of(0), &message->pending);
    }
}

static void start(void)
{
    message_count = success_count = 0;
    node_options.timeout_ms = 20000;
    scenario_start();
}

static void check_and_stop(const struct subscriber *subscriber, const char *cause)
{
    ok(success_count < message_count, "%s makes publishes wait", cause);
    run_for(10000);
    is_int(success_count, message_count, "all publishes succeed");
    is_int(subscriber->received, message_count, "the subscriber receives every message");
    is_int(subscriber->out_of_order, 0, "the messages arrive in order");
    scenario_stop();
}

static void test_blocking_subscriber(unsigned host, const char *queue, size_t size)
{
    struct subscriber slow;
    start();
    subscribe(&slow, host, "a.*", queue);
    slow.is_stalled = true;
    publish_many("a", 200, size);
    run_for(500);
    resume(&slow);
    check_and_stop(&slow, host ? "a remote subscriber" : "a local subscriber");
}

/* The last message is small enough for the capacity that the waiting messages cannot use. */
static void test_congested_connection(size_t queue_size)
{
    struct subscriber remote;
    send_queue_size_max = queue_size;
    start();
    subscribe(&remote, 1, "a.>", NULL);
    publish_many("a", 200, LARGE_SIZE);
    publish_many("a.small", 1, 0);
    check_and_stop(&remote, queue_size ? "a full send queue" : "a lack of credit");
}

/* Both subscribers are full, so the last message must wait although only one of them receives it. */
static void test_nested_patterns(unsigned host, size_t queue_size, bool is_narrow_first)
{
    struct subscriber wide, narrow;
    send_queue_size_max = queue_size;
    start();
    if (is_narrow_first) subscribe(&narrow, host, "a.*", NULL);
    subscribe(&wide, host, "a.>", NULL);
    if (!is_narrow_first) subscribe(&narrow, host, "a.*", NULL);
    publish_many("a", 200, LARGE_SIZE);
    publish_many("a.small", 1, 0);
    check_and_stop(&wide, "a pair of nested subscriptions");
}

/* Requests and replies cannot wait, so they would fail for as long as the connection is busy. */
static void test_call_that_cannot_wait(void)
{
    struct subscriber monitor;
    start();
    subscribe(&monitor, 1, ">", NULL);
    publish_many("a", 200, LARGE_SIZE);
    ok(success_count < message_count, "messages wait for a subscriber of all subjects");
    is_int(myco_core_publish(core_of(0), &(struct myco_msg){myco_str("b")}, NULL, NULL), 0,
        "a call that cannot wait succeeds on another subject");
    run_for(10000);
    scenario_stop();
}

/* Each message waits for both subscribers in turn. */
static void test_overlapping_patterns(void)
{
    struct subscriber first, second;
    start();
    subscribe(&first, 0, "a.*", NULL);
    subscribe(&second, 0, "*.*", NULL);
    first.is_stalled = true;
    publish_many("a", 100, 600);
    run_for(100);
    second.is_stalled = true;
    resume(&first);
    run_for(100);
    publish_many("a", 100, 600);
    resume(&second);
    check_and_stop(&first, "one of two subscribers");
    ok(second.received == message_count && !second.out_of_order,
        "the other subscriber also receives all messages in order");
}

/* A subscriber of all subjects must not make them wait for a subscriber of only some. */
static void test_other_subjects_do_not_wait(void)
{
    struct subscriber stalled, all, other;
    start();
    subscribe(&stalled, 0, "a.*", NULL);
    subscribe(&all, 0, "*.*", NULL);
    subscribe(&other, 0, "b.*", NULL);
    stalled.is_stalled = all.is_stalled = true;
    for (unsigned i = 0; i < 20; i++) {
        publish_many("b", 5, 600);
        publish_many("a", 5, 600);
    }
    resume(&all);
    run_for(1000);
    is_int(other.received, 100, "a stalled subscriber does not delay other subjects");
    is_int(other.out_of_order, 0, "the other subjects stay in order");
    myco_bus_unsubscribe(core_of(0)->bus, stalled.sub);
    run_for(1000);
    is_int(success_count, message_count, "all publishes succeed after it has unsubscribed");
    scenario_stop();
}

static void test_timeout_keeps_order(void)
{
    struct subscriber stalled;
    start();
    subscribe(&stalled, 0, "a.*", NULL);
    stalled.is_stalled = true;
    publish_many("a", 50, 600);
    run_for(15000);
    unsigned expired_count = message_count - success_count;
    publish_many("a", 50, 600);
    run_for(6000);
    resume(&stalled);
    run_for(1000);
    ok(expired_count > 0 && stalled.received == message_count - expired_count,
        "only the messages that have waited for the timeout fail");
    is_int(stalled.out_of_order, 0, "the remaining messages arrive in order");
    scenario_stop();
}

int main(void)
{
    test_blocking_subscriber(0, NULL, 600);
    test_blocking_subscriber(0, "workers", 600);
    test_blocking_subscriber(1, NULL, LARGE_SIZE);
    test_blocking_subscriber(1, "workers", LARGE_SIZE);
    test_congested_connection(0);
    test_congested_connection(1024 * 1024);
    for (unsigned is_narrow_first = 0; is_narrow_first < 2; is_narrow_first++) {
        test_nested_patterns(0, 0, is_narrow_first);
        test_nested_patterns(1, 0, is_narrow_first);
        test_nested_patterns(1, 1024 * 1024, is_narrow_first);
    }
    test_call_that_cannot_wait();
    test_overlapping_patterns();
    test_other_subjects_do_not_wait();
    test_timeout_keeps_order();
    return plan_done();
}
