/* Delayed messages, schedules and jobs at their limits: when many are due together, when their
 * septum is full, and when they change during delivery. */
#include "base/internal_limits.h"
#include "control_kit.h"
#include "core/jobs/jobs.h"
#include "core/jobs/jobs_internal.h"
#include "core/member/member.h"
#include "core/serve/table_scan.h"
#include "core/shards/replicas.h"
#include "core/stream/stream_internal.h"
#include "pubsub/bus.h"

static struct reply reply;
static unsigned received;

static void count_message(const struct myco_msg *msg, void *data)
{
    (void)msg, (void)data;
    received++;
}

static void subscribe(unsigned host)
{
    struct myco_bus_sub *subscription;
    received = 0;
    myco_bus_subscribe(myco_core_bus(core_of(host)), myco_str("due"), myco_str(""), count_message,
        NULL, &subscription, NULL);
}

static int schedule(struct myco_schedule request)
{
    struct myco_err err = {0};
    request.size = sizeof request;
    int rc = core_schedule_check(&request, &err);
    if (rc) return rc;
    myco_core_schedule(core_of(0), &request, on_reply, &reply);
    return await(&reply);
}

static int delay(const char *id, uint64_t delay_ms)
{
    return schedule((struct myco_schedule){
        .verb = MYCO_SCHEDULE_PUBLISH, .id = id, .subject = "due", .delay_ms = delay_ms});
}

static bool drop_confirmations(
    unsigned host, uint64_t peer, uint8_t type, struct myco_slice payload)
{
    (void)host, (void)peer, (void)payload;
    return type != MYCO_MESSAGE_PUBLISH_ACK;
}

static void test_many_due(void)
{
    enum { COUNT = 2400 }; /* This exceeds what two nodes publish concurrently. */
    unsigned failures = 0;
    cluster_start(3, 2, NO_STORE);
    failures += delay("first", 0) != 0;
    uint64_t due_ms = core_of(0)->env->ops->wall_ms(core_of(0)->env) + 3000;
    subscribe(1);
    for (unsigned i = 0; i < COUNT; i++) {
        struct myco_schedule request = {.size = sizeof request,
            .verb = MYCO_SCHEDULE_PUBLISH,
            .id = key_of(i).data,
            .subject = "due",
            .at_ms = due_ms};
        myco_core_schedule(
            core_of(0), &request, i % 200 == 199 ? on_reply : core_ignore_result, &reply);
        if (i % 200 == 199) failures += await(&reply) != 0;
    }
    received = 0;
    cluster.accepts = drop_confirmations;
    run_for(4500);
    cluster.accepts = NULL;
    run_for(10000);
    ok(!failures && received == COUNT, "%u of %d due messages arrive, each once", received, COUNT);
    cluster_stop();
}

static void test_no_room(void)
{
    int status = 0;
    cluster_start(1, 1, NO_STORE);
    delay("first", 60000);
    myco_core_septum_alter(
        core_of(0), CORE_JOBS_SEPTUM, MYCO_CORE_ANY_VERSION, "idle=1h", 0, on_reply, &reply);
    is_int(await(&reply), MYCO_EINVAL, "an idle timeout, which would delete jobs, is rejected");
    myco_core_septum_alter(
        core_of(0), CORE_JOBS_SEPTUM, MYCO_CORE_ANY_VERSION, "entries=1", 0, on_reply, &reply);
    require(&reply, "limit the number of items");
    for (unsigned i = 0; !status && i < 200; i++) status = delay(key_of(i).data, 60000);
    ok(status == MYCO_ENOSPC && strstr(reply.message, "delayed message"), "%s", reply.message);
    struct myco_schedule cron = {
        .verb = MYCO_SCHEDULE_CRON, .line = "0 0 1 1 *", .queue = "work", .retries = -1};
    status = 0;
    for (unsigned i = 0; !status && i < 200; i++) {
        cron.id = key_of(i).data;
        status = schedule(cron);
    }
    ok(status == MYCO_ENOSPC && strstr(reply.message, "the schedule"), "%s", reply.message);
    struct myco_schedule push = {.verb = MYCO_SCHEDULE_PUSH, .queue = "work"};
    for (unsigned i = 0; i < 10 && schedule(push) == 0; i++) {
    }
    is_int(schedule(
               (struct myco_schedule){.verb = MYCO_SCHEDULE_RUN_NOW, .id = "k0", .schedule = true}),
        0, "a schedule is run while its queue is full");
    run_for(3000);
    is_int(metric_of(0, MYCO_METRIC_TIMED_REJECTED), 1,
        "the job that the full queue rejects is counted in a metric");
    cluster_stop();
}

static void test_jobs(void)
{
    struct myco_job job;
    struct myco_schedule push = {
        .verb = MYCO_SCHEDULE_PUSH, .queue = "work", .id = "one", .retries = -1};
    struct myco_schedule take = {.verb = MYCO_SCHEDULE_TAKE, .queue = "work"};
    cluster_start(1, 1, NO_STORE);
    is_int(delay("a\x7f", 0), MYCO_EINVAL, "an ID with a control character is rejected");
    is_int(schedule((struct myco_schedule){.verb = MYCO_SCHEDULE_PUSH, .queue = "two words"}),
        MYCO_EINVAL, "a queue name with a space is rejected");
    for (unsigned round = 0; round < 3; round++) {
        int status = schedule(push);
        run_for(100);
        ok(status == 0 && schedule(take) == 0 &&
                myco_job_decode(myco_bytes(reply.value, reply.value_size), &job),
            "a new job replaces a dead job with the same ID");
        struct myco_schedule report = {.verb = MYCO_SCHEDULE_PROGRESS,
            .queue = "work",
            .id = "one",
            .fence = job.fence,
            .progress = 500};
        is_int(schedule(report), 0, "a progress report above 100 percent is accepted");
        report.verb = MYCO_SCHEDULE_FAIL;
        report.text = round ? "it broke" : NULL;
        is_int(schedule(report), 0, "a job without retries fails permanently");
    }
    push.id = "large";
    push.data = zeros(100000);
    schedule(push);
    schedule((struct myco_schedule){.verb = MYCO_SCHEDULE_LIST, .states = 7, .limit = 1000000});
    contains(reply_text(&reply), "large", "a listing of all queues omits large data");
    cluster_stop();
}

static uint64_t stream_offset(void)
{
    return myco_shard_last_offset(
        core_replica_find(core_of(0), septum_named(0, "log")->id, 0)->shard);
}

static bool is_appended(void *offset)
{
    return stream_offset() > *(uint64_t *)offset;
}

static int cancel_while_appended(const char *id, bool is_schedule)
{
    uint64_t offset = stream_offset();
    run_until(is_appended, &offset, "the append");
    int status = schedule(
        (struct myco_schedule){.verb = MYCO_SCHEDULE_CANCEL, .id = id, .schedule = is_schedule});
    run_for(1000);
    return status;
}

static void start_with_stream(const char *options)
{
    struct myco_buf body = {0};
    cluster_start(1, 1, NO_STORE);
    myco_core_stream_open(core_of(0), "log", options, 0, on_reply, &reply);
    require(&reply, "create a stream");
    myco_command_set_subjects(&body, "log", "due");
    myco_core_submit(core_of(0), MYCO_COMMAND_SUBJECTS, &body, 0, on_reply, &reply);
    require(&reply, "give the stream a subject");
}

static uint64_t stored_message_count(void)
{
    return core_replica_find(core_of(0), septum_named(0, "log")->id, 0)->stream.partition->last;
}

static void test_stored_while_subscriber_blocks(void)
{
    enum { COUNT = 8 };
    struct myco_bus_sub *subscription;
    struct myco_sub_options options = {.window = 1, .slow = MYCO_SLOW_BLOCK, .waiting_max = 1};
    start_with_stream("hyphae=1 dedupe=2s");
    struct myco_bus *bus = myco_core_bus(core_of(0));
    received = 0;
    if (myco_bus_subscribe_with(
            bus, myco_str("due"), &options, count_message, NULL, &subscription, NULL))
        bail_out("cannot subscribe");
    for (unsigned i = 0; i < COUNT; i++) delay(key_of(i).data, 0);
    run_for(10000);
    is_int(stored_message_count(), COUNT,
        "a due message that waits for a subscriber beyond the deduplication window is stored once");
    is_int(metric_of(0, MYCO_METRIC_TIMED_REJECTED), 1, "a metric reports the overdue messages");
    for (unsigned i = 0; i < COUNT; i++) {
        myco_bus_ack(bus, subscription, 1);
        run_for(1500);
    }
    is_int(received, COUNT, "the blocking subscriber still receives every message");
    is_int(metric_of(0, MYCO_METRIC_TIMED_REJECTED), 0, "the metric returns to 0");
    cluster_stop();
}

static void test_unavailable_partition(void)
{
    /* A third of the messages exceeds what two nodes publish concurrently. */
    enum { COUNT = 12000, PROBE_COUNT = 16 };
    struct myco_buf body = {0};
    struct myco_bus_sub *subscription;
    cluster_start(3, 3, NO_STORE);
    myco_core_stream_open(core_of(0), "log", "hyphae=3 replicas=0", 0, on_reply, &reply);
    require(&reply, "create a stream");
    myco_command_set_subjects(&body, "log", "log.*");
    myco_core_submit(core_of(0), MYCO_COMMAND_SUBJECTS, &body, 0, on_reply, &reply);
    require(&reply, "give the stream its subjects");
    delay("first", 0);
    run_for(2000);
    subscribe(0);
    myco_bus_subscribe(myco_core_bus(core_of(0)), myco_str("log.*"), myco_str(""), count_message,
        NULL, &subscription, NULL);
    bool is_lost[3];
    unsigned available_count = 0;
    for (unsigned i = 0; i < 3; i++)
        is_lost[i] = core_replica_find(core_of(2), septum_named(0, "log")->id, i) != NULL;
    kill_node(2);
    run_for(3000);
    for (unsigned i = 0; i < COUNT; i++) {
        char subject[32];
        snprintf(subject, sizeof subject, "log.%u", i);
        available_count += !is_lost[myco_shard_for_key(septum_named(0, "log"), myco_str(subject))];
        struct myco_schedule request = {.size = sizeof request,
            .verb = MYCO_SCHEDULE_PUBLISH,
            .subject = subject,
            .delay_ms = 1};
        myco_core_schedule(
            core_of(0), &request, i % 200 == 199 ? on_reply : core_ignore_result, &reply);
        if (i % 200 == 199) require(&reply, "delay a message");
    }
    run_for(8000);
    unsigned earlier = received;
    ok(earlier < COUNT && earlier == available_count,
        "the available partitions get their %u messages", available_count);
    for (unsigned i = 0; i < PROBE_COUNT; i++) delay(key_of(i).data, 1);
    run_for(200);
    is_int(received - earlier, PROBE_COUNT, "an unavailable partition delays no other subject");
    start_node(2);
    run_for(10000);
    is_int(received, COUNT + PROBE_COUNT, "all messages arrive once the partition is back");
    cluster_stop();
}

static void test_cancelled_while_rejected(void)
{
    start_with_stream("hyphae=1 entries=1 eviction=none");
    delay("stored", 0);
    run_for(500);
    delay("rejected", 0);
    run_for(2500);
    is_int(schedule((struct myco_schedule){.verb = MYCO_SCHEDULE_CANCEL, .id = "rejected"}), 0,
        "a due message that its stream rejects can be cancelled");
    run_for(10000);
    is_int(metric_of(0, MYCO_METRIC_TIMED_REJECTED), 0, "the cancelled message is not retried");
    cluster_stop();
}

/* A stream stores the subject, so a message is appended before it is published. */
static void test_cancelled_while_appended(void)
{
    start_with_stream("hyphae=1 level=disk");
    subscribe(0);
    delay("late", 200);
    is_int(cancel_while_appended("late", false), MYCO_ENOTFOUND,
        "a delayed message cannot be cancelled once its delivery has begun");
    is_int(received, 1, "the message that could not be cancelled reaches the subscriber");
    schedule((struct myco_schedule){
        .verb = MYCO_SCHEDULE_CRON, .id = "often", .subject = "due", .line = "* * * * *"});
    is_int(cancel_while_appended("often", true), 0,
        "a schedule can be cancelled while its message is being appended");
    is_int(received, 1, "the cancelled schedule's message is not published to the subscriber");
    cluster_stop();
}

/* Repeats the node's first readiness check while an index is missing, as it is after a restart. */
static void check_unready_until_indexed(const char *name)
{
    char reason[400];
    core_of(0)->ready = false;
    core_update_readiness(core_of(0));
    core_not_ready_reason(core_of(0), reason, sizeof reason);
    ok(!core_of(0)->ready && strstr(reason, name), "a node is not ready while it indexes %s", name);
    await_ready();
}

static void test_readiness(void)
{
    unsigned failures = 0;
    cluster_start(1, 1, NO_STORE);
    myco_core_stream_open(core_of(0), "events", "", 0, on_reply, &reply);
    failures += await(&reply) != 0;
    uint64_t stream = myco_state_septum_named(core_of(0)->state, "events")->id;
    for (unsigned i = 0; i <= MYCO_DEFAULT_LIMIT_SINGLE_STEP_SCAN_KEYS; i++) {
        struct core_append message = {.subject = myco_str("e")};
        core_stream_append(core_of(0), stream, &message, core_ignore_result, NULL);
        failures += schedule((struct myco_schedule){.verb = MYCO_SCHEDULE_PUSH, .queue = "q"}) != 0;
    }
    is_int(failures, 0, "a queue and a stream are filled beyond what one step can index");
    MYCO_MAP_EACH (struct core_replica, replica, &core_of(0)->replicas)
        core_jobs_drop_index(replica);
    check_unready_until_indexed(CORE_JOBS_SEPTUM);
    core_partition_free(core_replica_find(core_of(0), stream, 0));
    check_unready_until_indexed("events");
    cluster_stop();
}

int main(void)
{
    test_many_due();
    run_with_each_log(test_no_room);
    run_with_each_log(test_jobs);
    test_cancelled_while_appended();
    test_stored_while_subscriber_blocks();
    test_unavailable_partition();
    test_cancelled_while_rejected();
    test_readiness();
    return plan_done();
}
