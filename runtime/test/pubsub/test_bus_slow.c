/* Slow subscribers and stalled nodes. Would catch: a message that is lost without notice; an
 * unbounded queue; a blocking subscriber that still misses a message, or that nobody waits for; a
 * publisher that keeps waiting once there is space; a stuck node that blocks all others; and work
 * that goes to busy members. */
#include "bus_world.h"

#define KIB 1024
#define MIB (1024 * 1024)

/* ── A subscriber that counts messages, and reports when it has handled them ────────────────── */

struct slowpoke {
    struct bus_world *world;
    unsigned at;
    struct myco_bus_sub *sub;
    unsigned count, gaps, disorder;
    uint64_t missed;
    uint32_t last;
    bool ended;
};

static void on_slow(const struct myco_msg *msg, void *data)
{
    struct slowpoke *slowpoke = data;
    struct myco_reader reader = myco_reader(msg->data.data, msg->data.size);
    uint32_t number = myco_read_u32(&reader);
    slowpoke->disorder += number != slowpoke->last + slowpoke->missed + 1 && slowpoke->gaps == 0;
    slowpoke->disorder += number <= slowpoke->last;
    slowpoke->last = number;
    slowpoke->count++;
}

static void on_gap(uint64_t missed, bool ended, void *data)
{
    struct slowpoke *slowpoke = data;
    slowpoke->gaps++;
    slowpoke->missed += missed;
    slowpoke->ended = ended;
}

static void listen_slowly(struct bus_world *world, unsigned at, struct slowpoke *slowpoke,
    const char *pattern, const struct myco_sub_options *given)
{
    struct myco_sub_options options = *given;
    options.gap = on_gap;
    slowpoke->world = world;
    slowpoke->at = at;
    if (myco_bus_subscribe_with(world->nodes[at].bus, myco_str(pattern), &options, on_slow,
            slowpoke, &slowpoke->sub, NULL))
        bail_out("subscribe to %s", pattern);
}

static void handled(struct slowpoke *slowpoke, unsigned count)
{
    myco_bus_ack(slowpoke->world->nodes[slowpoke->at].bus, slowpoke->sub, count);
}

static void handle_all(struct slowpoke *slowpoke)
{
    for (unsigned before = ~0u; before != slowpoke->count;) {
        before = slowpoke->count;
        handled(slowpoke, 1000);
        pump(slowpoke->world);
    }
}

static int send_number(struct bus_world *world, unsigned at, uint32_t number, size_t size)
{
    struct myco_buf data = {0};
    myco_buf_u32(&data, number);
    myco_buf_reserve(&data, size);
    memset(data.data + data.size, 0, size - data.size);
    int rc = myco_bus_publish(world->nodes[at].bus, myco_str("n"), myco_bytes(data.data, size),
        myco_str(NULL), NULL, NULL);
    myco_buf_free(&data);
    return rc;
}

/* ── Windows and queues ─────────────────────────────────────────────────────────────────────── */

static void test_window(unsigned publisher)
{
    struct bus_world *world = bus_world_new();
    struct slowpoke two = {0};
    connect_all(world);
    listen_slowly(world, 0, &two, "n", &(struct myco_sub_options){.window = 2});
    pump(world);
    for (uint32_t i = 1; i <= 5; i++) send_number(world, publisher, i, 8);
    is_int(two.count, 0, "no message is delivered inside publish");
    pump(world);
    is_int(
        two.count, 2, "deliveries stop at the window size, for a publisher on node %u", publisher);
    handled(&two, 1);
    is_int(two.count, 2, "no message is delivered inside the acknowledgement call");
    pump(world);
    is_int(two.count, 3, "an acknowledgement releases the next message");
    handle_all(&two);
    ok(two.count == 5 && two.disorder == 0 && two.gaps == 0, "all messages are delivered in order");
    struct myco_sub_options wrong = {.slow = MYCO_SLOW_BLOCK};
    struct myco_err err;
    struct myco_bus_sub *sub;
    is_int(myco_bus_subscribe_with(
               world->nodes[0].bus, myco_str("n"), &wrong, on_slow, &two, &sub, &err),
        MYCO_EINVAL, "%s", err.message);
    bus_world_free(world);
}

static void test_options(void)
{
    struct bus_world *world = bus_world_new();
    struct myco_bus *bus = world->nodes[0].bus;
    struct ear ear = {0};
    struct myco_sub_options unknown = {.window = 1, .slow = MYCO_SLOW_DISCONNECT + 1},
                            no_window = {.waiting_max = KIB};
    is_int(myco_bus_subscribe_with(bus, myco_str("n"), &unknown, on_ear, &ear, &ear.sub, NULL),
        MYCO_EINVAL, "an unknown value of the option slow is rejected");
    is_int(myco_bus_subscribe_with(bus, myco_str("n"), &no_window, on_ear, &ear, &ear.sub, NULL),
        MYCO_EINVAL, "the option waiting_max requires a window");
    is_int(myco_bus_subscribe_with(bus, myco_str("n"), NULL, on_ear, &ear, &ear.sub, NULL), 0,
        "the options may be NULL");
    say(world, 0, "n", "x", NULL);
    pump(world);
    is_int(ear.count, 1, "only the accepted subscription receives a message");
    bus_world_free(world);
}

static void test_drop(unsigned publisher, enum myco_slow slow)
{
    struct bus_world *world = bus_world_new();
    struct slowpoke slowpoke = {0};
    struct ear other = {0};
    bool oldest = slow != MYCO_SLOW_DROP_NEWEST;
    unsigned refused = 0;
    connect_all(world);
    listen_slowly(world, 0, &slowpoke, "n",
        &(struct myco_sub_options){.window = 1, .slow = slow, .waiting_max = 20 * KIB});
    listen(world, 0, &other, "n", NULL);
    pump(world);
    for (uint32_t i = 1; i <= 100; i++) {
        refused += send_number(world, publisher, i, KIB) != 0;
        pump(world);
    }
    is_int(refused, 0, "a dropping subscriber never blocks the publisher");
    is_int(other.count, 100, "another subscriber receives every message");
    handle_all(&slowpoke);
    ok(slowpoke.count > 10 && slowpoke.count < 22,
        "the slow subscriber's queue holds about 20 KiB (%u messages)", slowpoke.count);
    is_int(slowpoke.count + (unsigned)slowpoke.missed, 100,
        "the gap reports account for every dropped message");
    is_int(slowpoke.disorder, 0, "the remaining messages are delivered in order");
    ok(oldest ? slowpoke.last == 100 : slowpoke.last < 22, "the %s messages are dropped",
        oldest ? "oldest" : "newest");
    is_int(world->nodes[0].env->metrics->values[MYCO_METRIC_DROPPED], slowpoke.missed,
        "the metric counts the dropped messages");
    bus_world_free(world);
}

static void test_disconnect(void)
{
    struct bus_world *world = bus_world_new();
    struct slowpoke slowpoke = {0};
    size_t receivers;
    connect_all(world);
    listen_slowly(world, 0, &slowpoke, "n",
        &(struct myco_sub_options){
            .window = 1, .slow = MYCO_SLOW_DISCONNECT, .waiting_max = 20 * KIB});
    pump(world);
    for (uint32_t i = 1; i <= 100; i++) send_number(world, 1, i, KIB);
    pump(world);
    ok(slowpoke.ended && slowpoke.count == 1,
        "a subscriber with MYCO_SLOW_DISCONNECT is notified that it was ended");
    ok(slowpoke.missed > 10 && slowpoke.missed <= 99,
        "the notification has the number of missed messages");
    say(world, 1, "n", "x", &receivers);
    is_int(receivers, 0, "peers learn that the subscription has ended");
    handled(&slowpoke, 1);
    myco_bus_unsubscribe(world->nodes[0].bus, slowpoke.sub);
    pump(world);
    is_int(slowpoke.count, 1, "no message is delivered after the subscription ended");
    bus_world_free(world);
}

/* ── A blocking subscriber ──────────────────────────────────────────────────────────────────── */

static void test_block(unsigned publisher, size_t size)
{
    struct bus_world *world = bus_world_new();
    struct slowpoke slowpoke = {0};
    struct ear other = {0}, elsewhere = {0};
    connect_all(world);
    listen_slowly(world, 0, &slowpoke, "n",
        &(struct myco_sub_options){
            .window = 1, .slow = MYCO_SLOW_BLOCK, .waiting_max = 20 * (size + KIB)});
    listen(world, 2, &other, "n", NULL);
    listen(world, 2, &elsewhere, "m", NULL);
    pump(world);
    uint32_t sent = 0, rounds = 0;
    for (; rounds < 50 && sent < 1000; rounds++) {
        while (sent < 1000 && send_number(world, publisher, sent + 1, size) == 0) {
            sent++;
            pump(world);
        }
        is_int(other.count, sent, "another subscriber receives exactly the accepted messages (%u)",
            sent);
        myco_sim_run_for(world->sim, 500);
        ok(sent == 1000 || send_number(world, publisher, sent + 1, size) == MYCO_EFULL,
            "a blocking subscriber still causes EFULL after half a second");
        is_int(say(world, publisher, "m", "x", NULL), 0,
            "publishes to other subjects are not blocked");
        unsigned rooms = world->nodes[publisher].rooms;
        handle_all(&slowpoke);
        ok(sent == 1000 || world->nodes[publisher].rooms > rooms,
            "on_writable is called once the subscriber catches up");
    }
    ok(rounds > 2 && sent == 1000, "the publisher sends all messages, in %u rounds", rounds);
    ok(slowpoke.count == 1000 && slowpoke.disorder == 0 && slowpoke.gaps == 0,
        "the blocking subscriber receives every message in order");
    for (uint32_t i = 1; i < 100; i++) send_number(world, publisher, 1000 + i, size);
    myco_bus_unsubscribe(world->nodes[0].bus, slowpoke.sub);
    pump(world);
    is_int(say(world, publisher, "n", "x", NULL), 0,
        "unsubscribing the blocking subscriber unblocks the publisher");
    bus_world_free(world);
}

/* The node of a blocking subscriber disconnects, while a subscriber on another node remains. */
static void test_blocking_node_disconnects(void)
{
    struct bus_world *world = bus_world_new();
    struct slowpoke slowpoke = {0};
    struct ear other = {0};
    connect_all(world);
    listen_slowly(world, 0, &slowpoke, "n",
        &(struct myco_sub_options){.window = 1, .slow = MYCO_SLOW_BLOCK, .waiting_max = KIB});
    listen(world, 2, &other, "n", NULL);
    pump(world);
    uint32_t sent = 0;
    while (send_number(world, 1, sent + 1, MIB) == 0) sent++, pump(world);
    unsigned rooms = world->nodes[1].rooms;
    disconnect_one(world, 0, 1);
    pump(world);
    ok(world->nodes[1].rooms > rooms,
        "on_writable is called when the blocking subscriber's node disconnects");
    is_int(
        send_number(world, 1, sent + 1, MIB), 0, "publishing succeeds again after the disconnect");
    pump(world);
    is_int(other.count, sent + 1, "the remaining subscriber receives every accepted message");
    deafen(world, 2, &other);
    bus_world_free(world);
}

/* ── A stalled node ─────────────────────────────────────────────────────────────────────────── */

static void test_stuck(void)
{
    struct bus_world *world = bus_world_new();
    struct slowpoke slowpoke = {0};
    struct ear other = {0};
    connect_all(world);
    listen_slowly(world, 1, &slowpoke, "n", &(struct myco_sub_options){.window = 1000});
    listen(world, 2, &other, "n", NULL);
    pump(world);
    world->wires[0][1].stuck = true;
    uint32_t sent = 0, refused = 0;
    for (unsigned i = 0; i < 200; i++) {
        if (send_number(world, 0, sent + 1, MIB) == 0)
            sent++;
        else
            refused++;
        pump(world);
        myco_sim_run_for(world->sim, 10);
    }
    ok(refused > 60 && refused < 105,
        "a stalled node blocks the publisher for about 1 s (%u times 10 ms)", refused);
    is_int(other.count, sent, "the other subscriber receives every accepted message");
    size_t waiting = world->wires[0][1].last - world->wires[0][1].first;
    ok(waiting < 40,
        "only the 8 MiB window and a few flow-control marks are in flight (%zu messages)", waiting);
    world->wires[0][1].stuck = false;
    pump(world);
    myco_sim_run_for(world->sim, 300);
    pump(world);
    handle_all(&slowpoke);
    is_int(slowpoke.count + (unsigned)slowpoke.missed, sent,
        "the stalled subscriber gets a gap report for the dropped messages (%u)",
        (unsigned)slowpoke.missed);
    is_int(send_number(world, 0, sent + 1, MIB), 0, "publishing succeeds after the stall");
    pump(world);
    handle_all(&slowpoke);
    is_int(slowpoke.last, sent + 1, "the recovered subscriber receives the next message");
    is_int(slowpoke.disorder, 0, "the recovered subscriber's messages are in order");
    bus_world_free(world);
}

/* The responses to flow-control marks are lost. The connection must not stay blocked. */
static void test_lost_answers(void)
{
    struct bus_world *world = bus_world_new();
    struct ear ear = {0};
    connect_all(world);
    listen(world, 1, &ear, "n", NULL);
    pump(world);
    world->wires[1][0].control_full = true;
    uint32_t sent = 0;
    while (send_number(world, 0, sent + 1, MIB) == 0) sent++, pump(world);
    ok(sent >= 7 && ear.count == sent, "without flow-control responses, the window fills (%u MiB)",
        sent);
    world->wires[1][0].control_full = false;
    myco_sim_run_for(world->sim, 250);
    send_number(world, 0, sent + 1, MIB);
    pump(world);
    is_int(
        send_number(world, 0, sent + 2, MIB), 0, "the window reopens once responses arrive again");
    is_int(world->nodes[0].env->metrics->values[MYCO_METRIC_DROPPED] > 1, 0,
        "at most one message is dropped meanwhile");
    bus_world_free(world);
}

/* ── Queue groups ───────────────────────────────────────────────────────────────────────────── */

static void test_least_busy(void)
{
    struct bus_world *world = bus_world_new();
    struct slowpoke workers[3] = {{0}};
    struct myco_sub_options options = {.queue = "workers", .window = 1};
    connect_all(world);
    for (unsigned i = 0; i < 3; i++) listen_slowly(world, 1 + i / 2, &workers[i], "n", &options);
    pump(world);
    for (uint32_t i = 1; i <= 300; i++) {
        send_number(world, 0, i, 8);
        pump(world);
        myco_sim_run_for(world->sim, 20);
        handled(&workers[1], 1);
        handled(&workers[2], 1); /* Worker 0 never acknowledges its first message. */
        pump(world);
    }
    ok(workers[0].count == 1, "a busy group member gets no further messages");
    is_int(workers[1].count + workers[2].count, 299, "the idle members get all other messages");
    ok(workers[1].count > 20 && workers[2].count > 20,
        "the idle members share the messages: %u and %u", workers[1].count, workers[2].count);

    struct slowpoke own = {0};
    listen_slowly(world, 0, &own, "n", &options);
    for (uint32_t i = 1; i <= 10; i++) {
        send_number(world, 0, 300 + i, 8);
        pump(world);
        handled(&own, 1);
    }
    is_int(own.count, 10, "an idle member on the publisher's node is preferred");
    for (uint32_t i = 1; i <= 20; i++) {
        send_number(world, 0, 310 + i, 8);
        pump(world);
        handled(&workers[1], 1);
        handled(&workers[2], 1);
        pump(world);
    }
    ok(own.count == 11, "a busy local member is skipped while remote members are idle");
    bus_world_free(world);
}

static void test_stuck_group(void)
{
    struct bus_world *world = bus_world_new();
    struct slowpoke stuck = {0};
    struct ear other = {0}, spare = {0};
    connect_all(world);
    listen_slowly(
        world, 1, &stuck, "n", &(struct myco_sub_options){.queue = "workers", .window = 1000});
    pump(world);
    world->wires[0][1].stuck = true;
    uint32_t sent = 0;
    while (sent < 20 && send_number(world, 0, sent + 1, MIB) == 0) sent++;
    is_int(send_number(world, 0, sent + 1, MIB), MYCO_EFULL,
        "a publisher waits if no member of a group has credit");
    myco_sim_run_for(world->sim, 1500);
    is_int(send_number(world, 0, sent + 1, MIB), MYCO_EFULL,
        "a publish still fails if the stalled group is its only receiver");
    listen(world, 0, &other, "n", NULL);
    is_int(send_number(world, 0, ++sent, MIB), 0, "a stalled group does not block other receivers");
    is_int(world->nodes[0].env->metrics->values[MYCO_METRIC_DROPPED], 1,
        "the metric counts the message that the stalled group missed");

    listen(world, 2, &spare, "n", "workers");
    pump(world);
    send_number(world, 0, sent + 1, MIB);
    pump(world);
    is_int(spare.count, 1, "a member with credit gets the message instead of the stalled member");
    world->wires[0][1].stuck = false;
    pump(world);
    myco_sim_run_for(world->sim, 300);
    pump(world);
    handle_all(&stuck);
    is_int(stuck.count, sent - 1, "the recovered member receives the messages that were in flight");
    is_int(stuck.missed, 1, "the recovered member gets a gap report for the dropped message");
    bus_world_free(world);
}

/* ── Lost messages ──────────────────────────────────────────────────────────────────────────── */

static void test_reported_loss(void)
{
    struct bus_world *world = bus_world_new();
    struct slowpoke slowpoke = {0};
    listen_slowly(world, 0, &slowpoke, ">", &(struct myco_sub_options){.window = 1});
    myco_bus_report_loss(world->nodes[0].bus, myco_str(""));
    pump(world);
    is_int(slowpoke.gaps, 0, "a loss on an invalid subject reaches no subscriber");
    myco_bus_report_loss(world->nodes[0].bus, myco_str("n"));
    pump(world);
    is_int(slowpoke.missed, 1, "a loss on a matching subject is reported as a gap");
    bus_world_free(world);
}

static void unsubscribe_on_gap(uint64_t missed, bool ended, void *data)
{
    struct slowpoke *slowpoke = data;
    on_gap(missed, ended, data);
    myco_bus_unsubscribe(slowpoke->world->nodes[0].bus, slowpoke->sub);
}

static void test_unsubscribe_on_gap(void)
{
    struct bus_world *world = bus_world_new();
    struct slowpoke slowpoke = {.world = world};
    struct myco_sub_options options = {.window = 1,
        .slow = MYCO_SLOW_DROP_OLDEST,
        .waiting_max = 20 * KIB,
        .gap = unsubscribe_on_gap};
    if (myco_bus_subscribe_with(
            world->nodes[0].bus, myco_str("n"), &options, on_slow, &slowpoke, &slowpoke.sub, NULL))
        bail_out("subscribe");
    for (uint32_t i = 1; i <= 100; i++) {
        send_number(world, 0, i, KIB);
        pump(world);
    }
    handled(&slowpoke, 1);
    pump(world);
    ok(slowpoke.gaps == 1 && slowpoke.count == 1,
        "no queued message is delivered after the gap callback unsubscribes");
    bus_world_free(world);
}

/* ── The policy ─────────────────────────────────────────────────────────────────────────────── */

static unsigned asked;

static enum myco_slow judge(const struct myco_bus_slow_subscriber *who, void *data)
{
    (void)data;
    asked++;
    if (who->waiting_bytes < 19 * KIB || who->pattern.size != 1)
        ok(false, "the policy is given the subscriber's pattern and queue size");
    return asked == 1 ? MYCO_SLOW_DROP_NEWEST : MYCO_SLOW_POLICY;
}

static void test_policy(void)
{
    struct bus_world *world = bus_world_new();
    struct slowpoke slowpoke = {0};
    struct myco_bus_events events = {
        .send = bus_send, .data = &world->nodes[0], .slow_policy = judge};
    myco_bus_free(world->nodes[0].bus);
    world->nodes[0].bus = myco_bus_new(world->nodes[0].env, bus_id(0), &events);
    listen_slowly(
        world, 0, &slowpoke, "n", &(struct myco_sub_options){.window = 1, .waiting_max = 20 * KIB});
    for (uint32_t i = 1; i <= 100; i++) send_number(world, 0, i, KIB);
    is_int(asked, 1, "the slow-subscriber policy is called once");
    handle_all(&slowpoke);
    ok(slowpoke.last < 22 && slowpoke.missed > 70,
        "the policy's decision to drop the newest messages is applied");
    myco_bus_on_slow_subscriber_policy_changed(world->nodes[0].bus);
    for (uint32_t i = 101; i <= 200; i++) send_number(world, 0, i, KIB);
    is_int(asked, 2, "the policy is called again after it changed");
    handle_all(&slowpoke);
    is_int(slowpoke.last, 200, "the oldest messages are dropped if the policy makes no decision");
    bus_world_free(world);
}

int main(void)
{
    test_window(0);
    test_window(1);
    test_options();
    test_drop(0, MYCO_SLOW_DROP_OLDEST);
    test_drop(1, MYCO_SLOW_POLICY);
    test_drop(0, MYCO_SLOW_DROP_NEWEST);
    test_drop(1, MYCO_SLOW_DROP_NEWEST);
    test_disconnect();
    test_block(0, 100);
    test_block(1, 64 * KIB);
    test_blocking_node_disconnects();
    test_stuck();
    test_lost_answers();
    test_least_busy();
    test_stuck_group();
    test_reported_loss();
    test_unsubscribe_on_gap();
    test_policy();
    return plan_done();
}
