/* Messages with an ID. Would catch: a subscriber that gets one twice, or never because another
 * local subscriber had it; a queue group's message that is lost with a node and not passed to the
 * next member; a confirmation that comes before the delivery, or never after a broken connection;
 * and an unbounded table of IDs. */
#include <stdio.h>
#include <string.h>

#include "bus_world.h"
#include "pubsub/bus.h"
#include "stream/headers.h"

struct word {
    int count, status;
};

static void on_word(int status, void *data)
{
    struct word *word = data;
    word->count++;
    word->status = status;
}

static int once(struct bus_world *world, unsigned at, const char *id, struct word *word)
{
    struct myco_msg msg = {.subject = myco_str("timed.1"), .data = myco_str(id), .id = id};
    return word ? myco_bus_publish_deduplicated(world->nodes[at].bus, &msg, on_word, word, NULL)
                : myco_bus_publish_message(world->nodes[at].bus, &msg, NULL, NULL);
}

static void test_delivered_once(void)
{
    struct bus_world *world = bus_world_new();
    struct ear here = {0}, there = {0}, second = {0};
    struct word word = {0};
    connect_all(world);
    listen(world, 0, &here, "timed.*", NULL);
    listen(world, 1, &there, "timed.*", NULL);
    listen(world, 1, &second, "timed.>", NULL);
    pump(world);
    is_int(once(world, 0, "a", &word), 0, "a message with an ID is published");
    is_int(word.count, 0, "the publish is not confirmed before the delivery");
    pump(world);
    ok(word.count == 1 && word.status == 0, "the publish is confirmed after the delivery");
    once(world, 2, "a", &word);
    once(world, 0, "a", &word);
    pump(world);
    ok(here.count == 1 && there.count == 1 && second.count == 1,
        "each subscriber receives a repeated ID only once");
    is_int(word.count, 3, "a duplicate publish is confirmed too");
    once(world, 2, "b", NULL);
    pump(world);
    is_str(there.last, "b", "a message with another ID is delivered");
    deafen(world, 0, &here);
    say(world, 2, "timed.1", "c", NULL), say(world, 2, "timed.1", "c", NULL);
    pump(world);
    ok(there.count == 4 && here.count == 2, "messages without an ID are not deduplicated");
    bus_world_free(world);
}

static void test_same_id_on_other_subject(void)
{
    struct bus_world *world = bus_world_new();
    struct ear plain = {0}, group = {0};
    struct myco_msg order = {.subject = myco_str("orders"), .data = myco_str("a"), .id = "7"};
    struct myco_msg payment = {.subject = myco_str("payments"), .data = myco_str("b"), .id = "7"};
    connect_all(world);
    listen(world, 1, &plain, "*", NULL);
    listen(world, 1, &group, "*", "group");
    pump(world);
    for (unsigned at = 0; at < 2; at++) {
        myco_bus_publish_message(world->nodes[at].bus, &order, NULL, NULL);
        myco_bus_publish_message(world->nodes[at].bus, &payment, NULL, NULL);
    }
    pump(world);
    is_int(plain.count, 1, "a subscription receives an ID once, even on different subjects");
    is_int(group.count, 1, "a queue group receives an ID once, even on different subjects");
    bus_world_free(world);
}

static void test_broken(void)
{
    struct bus_world *world = bus_world_new();
    struct ear there = {0};
    struct word word = {0};
    connect_all(world);
    listen(world, 1, &there, "timed.*", NULL);
    pump(world);
    once(world, 0, "a", &word);
    disconnect_one(world, 0, 1); /* with the message on the wire */
    pump(world);
    ok(word.count == 1 && word.status == MYCO_ENOTCONN,
        "a disconnect before the confirmation reports ENOTCONN");
    connect_one(world, 0, 1);
    pump(world);
    once(world, 0, "a", &word);
    pump(world);
    ok(there.count == 1 && word.status == 0,
        "a retry after the reconnect is delivered and confirmed");
    once(world, 0, "b", &word);
    while (carry(world, 0, 1)) {
    }
    wire_empty(&world->wires[1][0]); /* its confirmation is lost */
    myco_sim_run_for(world->sim, 6000);
    ok(word.count == 3 && word.status == MYCO_ETIMEDOUT, "a lost confirmation reports ETIMEDOUT");
    bus_world_free(world);
}

static void test_group(void)
{
    struct bus_world *world = bus_world_new();
    struct ear first = {0}, second = {0}, plain = {0};
    connect_all(world);
    listen(world, 1, &first, "timed.*", "group");
    pump(world);
    once(world, 0, "a", NULL);
    pump(world);
    disconnect_one(world, 0, 1);
    listen(world, 2, &plain, "timed.*", NULL);
    listen(world, 2, &second, "timed.*", "group");
    pump(world);
    once(world, 0, "a", NULL);
    pump(world);
    ok(first.count == 1 && second.count == 1 && plain.count == 1,
        "a repeated ID reaches a queue group's member on another node");
    once(world, 0, "a", NULL);
    pump(world);
    ok(second.count == 1 && plain.count == 1, "a repeated ID is not delivered twice on one node");
    bus_world_free(world);
}

static void test_refused(void)
{
    struct bus_world *world = bus_world_new();
    struct myco_err err = {0};
    char id[MYCO_MESSAGE_ID_SIZE_MAX + 2];
    memset(id, 'i', sizeof id - 1);
    id[sizeof id - 1] = 0;
    is_int(once(world, 0, "", NULL), MYCO_EINVAL, "an empty message ID is rejected");
    is_int(once(world, 0, id, NULL), MYCO_EINVAL, "a message ID above 127 bytes is rejected");
    struct myco_msg msg = {.subject = myco_str("a"), .id = "i", .fence = {"boss", 1}};
    is_int(myco_bus_publish_message(world->nodes[0].bus, &msg, NULL, &err), MYCO_EINVAL,
        "a message with both an ID and a fencing token is rejected");
    is_str(err.message, "a message cannot have both an ID and a fencing token",
        "the error names the conflict between ID and token");
    bus_world_free(world);
}

static void test_bound(void)
{
    struct bus_world *world = bus_world_new();
    struct ear ear = {0};
    char id[16];
    listen(world, 0, &ear, "timed.*", NULL);
    once(world, 0, "first", NULL);
    for (unsigned i = 0; i < 65536; i++) {
        snprintf(id, sizeof id, "n%u", i);
        once(world, 0, id, NULL);
        if (i % 4096 == 0) pump(world);
    }
    once(world, 0, "n0", NULL);
    once(world, 0, "first", NULL);
    pump(world);
    is_int(ear.count, 65538, "the last 65,536 IDs are remembered, and older ones are evicted");
    bus_world_free(world);
}

static void test_retry_after_failed_delivery(void)
{
    struct bus_world *world = bus_world_new();
    struct ear ear = {0};
    listen(world, 0, &ear, "timed.*", NULL);
    unsigned failure_count = 0;
    for (long nth = 1; nth <= 4; nth++) {
        char id[] = {(char)('0' + nth), '\0'};
        myco_mem_fail_nth_allocation(nth);
        int rc = once(world, 0, id, NULL);
        myco_mem_fail_nth_allocation(0);
        failure_count += rc == MYCO_ENOMEM;
        if (rc) once(world, 0, id, NULL);
    }
    pump(world);
    ok(failure_count > 0, "a publish fails without memory");
    is_int(ear.count, 4, "a retry after ENOMEM is not dropped as a duplicate");
    bus_world_free(world);
}

static void test_id_with_headers(void)
{
    struct bus_world *world = bus_world_new();
    struct ear ear = {0};
    struct myco_buf headers = {0};
    struct myco_header header = {myco_str("trace"), myco_str("7")};
    connect_all(world);
    listen(world, 1, &ear, "timed.*", NULL);
    pump(world);
    if (myco_headers_write(&headers, &header, 1, NULL)) bail_out("cannot encode a header");
    struct myco_msg msg = {.subject = myco_str("timed.1"),
        .data = myco_str("body"),
        .id = "a",
        .headers = myco_buf_as_slice(&headers)};
    for (unsigned at = 0; at < BUSES; at += 2)
        myco_bus_publish_message(world->nodes[at].bus, &msg, NULL, NULL);
    pump(world);
    is_int(ear.count, 1, "the ID of a message with headers reaches other nodes");
    is_str(ear.last, "body", "a message with an ID and headers has its payload");
    myco_buf_free(&headers);
    bus_world_free(world);
}

static void check_queue_names(
    struct bus_world *world, const char *subject, bool is_local, const char *expected)
{
    struct myco_buf names = {0};
    char text[64] = "";
    myco_bus_queue_names(world->nodes[0].bus, subject, is_local, &names);
    for (size_t i = 0; i < names.size; i++) text[i] = names.data[i] ? (char)names.data[i] : ' ';
    is_str(text, expected, "the %s queue groups of %s are listed", is_local ? "local" : "cluster's",
        subject);
    myco_buf_free(&names);
}

static void count_interest(const struct myco_bus_interest *interest, void *count)
{
    (void)interest;
    ++*(unsigned *)count;
}

static void test_queue_names(void)
{
    struct bus_world *world = bus_world_new();
    struct ear ears[6] = {{0}};
    connect_all(world);
    listen(world, 0, &ears[0], "jobs.mail", "near");
    listen(world, 0, &ears[1], "jobs.mail", NULL);
    listen(world, 0, &ears[2], "*.mail", "wildcard");
    listen(world, 1, &ears[3], "jobs.mail", "far");
    listen(world, 2, &ears[4], "jobs.mailbox", "longer");
    pump(world);
    check_queue_names(world, "jobs.mail", true, "near ");
    check_queue_names(world, "jobs.mail", false, "near far ");
    check_queue_names(world, "jobs.", true, "near ");
    check_queue_names(world, "jobs.mailbox", false, "longer ");
    unsigned count = 0;
    listen(world, 0, &ears[5], "jobs.mail", "near");
    myco_bus_each_matching_interest(
        world->nodes[0].bus, myco_str("jobs.mail"), count_interest, &count);
    is_int(count, 4, "two members of one queue group are one interest");
    bus_world_free(world);
}

int main(void)
{
    test_delivered_once();
    test_same_id_on_other_subject();
    test_broken();
    test_group();
    test_refused();
    test_bound();
    test_retry_after_failed_delivery();
    test_id_with_headers();
    test_queue_names();
    return plan_done();
}
