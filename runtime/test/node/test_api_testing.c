/* Tests the test kit (mycorrizal_testing.h) from C. spec/lua_api/test_kit_spec.lua covers each kind
 * of deadline and failure. */
#include <mycorrizal_testing.h>

#include "api_kit.h"
#include "platform/clock.h"
#include "platform/file.h"

#define HOUR_MS UINT64_C(3600000)

static struct myco_err err;

static void must(int rc)
{
    if (rc) bail_out("%s", err.message);
}

static struct myco_test *open_cluster(struct myco_test_options options, struct myco **nodes)
{
    struct myco_test *test;
    struct myco_options node_options = MYCO_OPTIONS_INIT;
    node_options.no_lua = 1;
    options.size = sizeof options;
    must(myco_test_open(&test, &options, &err));
    for (unsigned i = 0; i < options.nodes; i++)
        must(myco_test_start(test, i, &node_options, &nodes[i], &err));
    for (unsigned i = 0; i < options.nodes; i++) kit_ready(nodes[i]);
    return test;
}

static void push_job(struct myco *node)
{
    struct myco_schedule job = MYCO_SCHEDULE_INIT;
    job.verb = MYCO_SCHEDULE_PUSH;
    job.queue = "mail";
    job.id = "hello";
    job.retries = 24;
    job.backoff_ms = HOUR_MS;
    must(myco_schedule(node, &job, NULL, &err));
}

struct failing_worker {
    struct myco_worker *worker;
    unsigned attempts; /* Atomic */
};

static void *fail_jobs(void *data)
{
    struct failing_worker *self = data;
    const struct myco_job *job;
    while (myco_worker_next(self->worker, 0, &job, NULL) == 0) {
        myco_os_sleep_us(2000);
        __atomic_add_fetch(&self->attempts, 1, __ATOMIC_RELAXED);
        myco_job_finish(job, MYCO_JOB_RETRY, "the server is down", NULL);
    }
    return NULL;
}

static void test_worker_thread(void)
{
    struct myco *node, *other_node;
    struct failing_worker failing = {0};
    myco_thread thread;
    struct myco_test *test = open_cluster((struct myco_test_options){.nodes = 1}, &node),
                     *other = open_cluster((struct myco_test_options){.nodes = 1}, &other_node);
    must(myco_worker_open(node, "mail", &failing.worker, &err));
    must(myco_thread_start(&thread, fail_jobs, &failing));
    push_job(node);
    must(myco_test_advance(test, 10 * HOUR_MS + HOUR_MS / 2, &err));
    is_int(__atomic_load_n(&failing.attempts, __ATOMIC_RELAXED), 11,
        "advancing the clock runs each job attempt that becomes due");
    is_int((myco_time_ms(node) - myco_time_ms(other_node)) / HOUR_MS, 10,
        "advancing one test cluster does not move another's clock");
    must(myco_test_crash(test, 0, &err));
    myco_thread_join(thread);
    myco_worker_close(failing.worker);
    myco_close(node); /* A program's own cleanup may close a crashed node. */

    char directory[MYCO_OS_PATH_MAX];
    snprintf(directory, sizeof directory, "%s", myco_data_directory(node));
    myco_test_close(test);
    myco_test_close(other);
    ok(myco_os_check_access(directory, 0) < 0, "closing the cluster deletes its data");
}

static void test_unfinished_handler(void)
{
    struct myco *node;
    struct myco_worker *worker;
    const struct myco_job *job;
    struct myco_test *test =
        open_cluster((struct myco_test_options){.nodes = 1, .timeout_ms = 100}, &node);
    uint64_t started_ms = myco_test_time_ms(test);
    must(myco_worker_open(node, "mail", &worker, &err));
    push_job(node);
    must(myco_worker_next(worker, 0, &job, &err));
    is_int(myco_test_advance(test, HOUR_MS, &err), MYCO_ETIMEDOUT,
        "advancing the clock times out while a job handler is unfinished");
    ok(strstr(err.message, "node n1: the handler of the job hello in the queue mail"), "%s",
        err.message);
    ok(myco_test_time_ms(test) < started_ms + HOUR_MS,
        "the clock does not advance fully while the handler is unfinished");
    myco_test_close(test);
}

static void on_message(const struct myco_msg *msg, void *received)
{
    (void)msg;
    *(bool *)received = true;
}

static void test_callback_queue(void)
{
    struct myco *node;
    struct myco_sub *sub;
    struct myco_callback_queue *queue;
    bool was_received = false;
    struct myco_test *test = open_cluster((struct myco_test_options){.nodes = 1}, &node);
    must(myco_callback_queue_open(&queue, &err));
    must(myco_subscribe(node, "later", NULL, on_message, &was_received, &sub, &err));
    struct myco_schedule message = MYCO_SCHEDULE_INIT;
    message.verb = MYCO_SCHEDULE_PUBLISH;
    message.subject = "later";
    message.delay_ms = HOUR_MS;
    must(myco_schedule(node, &message, NULL, &err));
    uint64_t until_ms = myco_test_time_ms(test) + HOUR_MS;
    int rc;
    while ((rc = myco_test_step(test, until_ms, &err)) > 0) myco_callback_queue_run(queue);
    ok(rc == 0 && was_received, "a test runs its own callbacks between the steps");
    myco_test_close(test);
    myco_callback_queue_close(queue);
}

/* A crash must not hand shards over to other nodes, as a graceful shutdown does. */
static void test_crash_hands_nothing_over(void)
{
    struct myco *nodes[3];
    struct myco_value value;
    struct myco_test *test = open_cluster((struct myco_test_options){.nodes = 3}, nodes);
    struct myco_septum *septum =
        kit_septum(nodes[0], "single", "kind=durable replicas=0 hyphae=16");
    struct myco_get_options briefly = {.timeout_ms = 20};
    uint64_t count;
    must(myco_put(septum, myco_str("k"), myco_str("v"), NULL, NULL, &err));
    must(myco_test_settle(test, &err));
    must(myco_test_crash(test, 1, &err));
    must(myco_test_settle(test, &err));
    int rc = 0;
    for (char key[] = "A"; key[0] <= 'z' && (rc == 0 || rc == MYCO_ENOTFOUND); key[0]++)
        if ((rc = myco_get_with(septum, myco_str(key), &briefly, &value, NULL)) == 0)
            myco_value_release(&value);
    ok(rc && rc != MYCO_ENOTFOUND, "the shards of a crashed node are unavailable");
    must(myco_test_start(test, 1, NULL, &nodes[1], &err));
    must(myco_test_settle(test, &err));
    ok(myco_count(septum, &count, &err) == 0 && count == 1,
        "the shards are available again after the node restarts");
    myco_test_close(test);
}

static void on_election(const struct myco_election_state *state, void *is_held)
{
    __atomic_store_n((bool *)is_held, state->held, __ATOMIC_RELEASE);
}

static bool is_set(void *flag)
{
    return __atomic_load_n((bool *)flag, __ATOMIC_ACQUIRE);
}

static void test_crash_ends_leadership(void)
{
    struct myco *node;
    struct myco_election *election;
    bool is_held = false;
    struct myco_test *test = open_cluster((struct myco_test_options){.nodes = 1}, &node);
    must(myco_campaign(node, "duty", on_election, &is_held, &election, &err));
    ok(kit_poll(is_set, &is_held, 20000), "the node wins the election");
    must(myco_test_crash(test, 0, &err));
    ok(!is_set(&is_held), "a crash reports the leadership as lost");
    myco_test_close(test);
}

static void test_slow_clock(void)
{
    struct myco *node;
    struct myco_test *test =
        open_cluster((struct myco_test_options){.nodes = 1, .slow_clock = 1}, &node);
    uint64_t started_ms = myco_time_ms(node);
    must(myco_test_advance(test, HOUR_MS, &err));
    is_int((myco_time_ms(node) - started_ms) / HOUR_MS, 1, "a slow clock advances as requested");
    is_int(myco_test_step(test, UINT64_MAX, &err), MYCO_EINVAL,
        "a step of more than 100 years is rejected with a slow clock");
    myco_test_close(test);
}

static void test_wrong_calls(void)
{
    struct myco *node;
    struct myco_test *test;
    struct myco_test_options options = MYCO_TEST_OPTIONS_INIT;
    struct myco_options bad_options = MYCO_OPTIONS_INIT;
    options.nodes = MYCO_TEST_NODES_MAX + 1;
    is_int(myco_test_open(&test, &options, &err), MYCO_EINVAL,
        "a cluster with too many nodes is rejected");
    is_int(myco_test_open(&test, &(struct myco_test_options){0}, &err), MYCO_EINVAL,
        "options without their size are rejected");
    is_int(myco_test_open(NULL, NULL, &err), MYCO_EINVAL, "opening into NULL is rejected");
    must(myco_test_open(&test, NULL, &err));
    is_int(
        myco_test_start(test, 0, NULL, NULL, &err), MYCO_EINVAL, "starting into NULL is rejected");
    is_int(myco_test_crash(test, 1, &err), MYCO_EINVAL, "crashing an unknown node is rejected");
    is_int(myco_test_set_link(test, 1, 0, false, &err), MYCO_EINVAL,
        "a link from an unknown node is rejected");
    is_int(myco_test_start(test, 1, NULL, &node, &err), MYCO_EINVAL,
        "starting an unknown node is rejected");
    bad_options.listen = "nonsense";
    is_int(myco_test_start(test, 0, &bad_options, &node, &err), MYCO_EINVAL,
        "a start with invalid options fails");
    is_int(
        myco_test_crash(test, 0, &err), MYCO_ECLOSED, "crashing a node that is not running fails");
    is_int(myco_test_set_link(test, 0, 0, false, &err), MYCO_EINVAL,
        "a link from a node to itself is rejected");
    is_int(myco_test_set_link(test, 0, 1, false, &err), MYCO_EINVAL,
        "a link to an unknown node is rejected");
    is_int(myco_test_set_store(test, false, &err), MYCO_EINVAL,
        "a store outage is rejected if the cluster has no object store");
    is_int(myco_test_advance(test, UINT64_MAX, &err), MYCO_EINVAL,
        "advancing the clock by UINT64_MAX is rejected");
    myco_test_close(test);
    myco_test_close(NULL);
}

int main(void)
{
    test_worker_thread();
    test_unfinished_handler();
    test_callback_queue();
    test_crash_hands_nothing_over();
    test_crash_ends_leadership();
    test_slow_clock();
    test_wrong_calls();
    return plan_done();
}
