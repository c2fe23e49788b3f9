/* Stream, message and service requests that complete without reaching a shard must not run their
 * callbacks inside the call. Also, a waiting read must not time out early or skip a message. */
#include "core/pubsub/service_registration.h"
#include "data_kit.h"

static struct answer answer;

static void expect_later(int status, const char *what)
{
    is_int(answer.calls, 0, "%s does not complete inside the call", what);
    is_int(await(&answer), status, "the request completes later, with the status %s",
        myco_strerror(status));
}

static void on_published(struct myco_pending_publish *pending, int status, const char *message)
{
    (void)pending;
    on_answer(&(struct myco_result){.status = status, .message = message}, &answer);
}

static void test_refusals(void)
{
    struct myco_pending_publish publish = {.msg = {myco_str("a..b")}, .on_done = on_published};
    struct answer first_fetch = {0};
    scenario_start();
    uint64_t stream = open_stream("events", "");
    myco_core_publish_or_enqueue(core_of(0), &publish);
    expect_later(MYCO_EINVAL, "a publish on a malformed subject");
    core_stream_bind(core_of(0), stream + 100, "a", 0, on_answer, &answer);
    expect_later(MYCO_ECLOSED, "binding subjects to a missing stream");
    core_stream_request_all(core_of(0), stream + 100, CORE_VERB_READ, NULL, 0, on_answer, &answer);
    expect_later(MYCO_ECLOSED, "a request to a missing stream");
    core_services_lookup(core_of(0), "mail", "", 0, on_answer, &answer);
    expect_later(0, "a lookup in a cluster without services");

    struct core_consumer *consumer = join_group(stream, "g", (struct myco_consume_options){0});
    core_consumer_fetch(consumer, 1, 1000, on_stream_page, &first_fetch);
    core_consumer_fetch(consumer, 1, 1000, on_stream_page, &answer);
    expect_later(MYCO_EBUSY, "a second fetch");
    await(&first_fetch);
    scenario_stop();
}

static void test_longest_wait(void)
{
    struct myco_stream_query query = {.wait_ms = UINT32_MAX, .timeout_ms = 100};
    struct answer selected = {0};
    node_options.timeout_ms = 1000;
    scenario_start();
    uint64_t stream = open_stream("events", "");
    core_stream_read(
        core_of(0), stream, 0, MYCO_FROM_START, 0, 1, UINT32_MAX, on_stream_page, &answer);
    core_stream_select_messages(core_of(0), stream, &query, on_stream_page, &selected);
    run_for(3000);
    append(stream, "a", zeros(1));
    ok(await(&answer) == 0 && answer.count == 1,
        "a read with wait_ms=UINT32_MAX waits for the next message");
    ok(await(&selected) == 0 && selected.count == 1,
        "a query with wait_ms=UINT32_MAX waits for the next message");
    scenario_stop();
}

/* Would catch a retried read that starts at the stream's new end, and so skips messages. */
static void test_read_from_end(void)
{
    struct answer read = {0};
    scenario_start();
    uint64_t stream = open_stream("events", "replicas=1");
    unsigned reader = remote_host(stream), primary = primary_host(stream);
    append(stream, "a", zeros(1));
    core_stream_read(core_of(reader), stream, 0, MYCO_FROM_END, 0, 1, 9000, on_stream_page, &read);
    run_for(1000);
    myco_sim_cut_both_ways(trio.sim, reader, primary);
    myco_sim_break_connection(trio.sim, reader, primary);
    core_stream_append(core_of(primary), stream, &(struct core_append){.subject = myco_str("a")},
        on_answer, &answer);
    require(&answer, "an append");
    myco_sim_repair_all_links(trio.sim);
    is_int(await(&read), 0, "a read from the end outlasts a broken connection");
    is_int(read.version, 2, "the read returns the message that was appended meanwhile");

    uint64_t started_ms = myco_sim_now_ms(trio.sim);
    core_stream_read(core_of(reader), stream, 0, MYCO_FROM_END, 0, 1, 3000, on_stream_page, &read);
    ok(await(&read) == 0 && read.count == 0, "without a new message, the page is empty");
    is_int((myco_sim_now_ms(trio.sim) - started_ms + 500) / 1000, 3, "the read waits only once");

    unsigned lost_count = 0;
    for (unsigned event_count = 0; event_count < 40; event_count++) {
        struct myco_core *core = core_of(event_count % 2 ? reader : primary);
        core_stream_read(core, stream, 0, MYCO_FROM_END, 0, 1, 9000, on_stream_page, &read);
        for (unsigned i = 0; i < event_count / 2; i++) myco_sim_step(trio.sim);
        myco_core_cancel(core, &read);
        lost_count += await(&read) != MYCO_ECANCELED;
    }
    is_int(lost_count, 0, "a read from the end can be cancelled at any point");
    scenario_stop();
}

int main(void)
{
    test_refusals();
    test_longest_wait();
    test_read_from_end();
    return plan_done();
}
