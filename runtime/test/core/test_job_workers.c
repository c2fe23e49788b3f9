/* Job workers and their attempts during network partitions, on three simulated nodes. */
#include "base/hash.h"
#include "core/client/client.h"
#include "core/jobs/workers_internal.h"
#include "core/outbox/item.h"
#include "core/serve/batch_codec.h"
#include "job_kit.h"

#define QUEUE        "q"
#define TIMEOUT_MS   30000
#define WORKER_COUNT 1000

static unsigned primary, remote; /* The node that stores the queue, and another one. */

static void start(void)
{
    start_cluster("kind=durable hyphae=1");
    uint64_t septum = myco_state_septum_named(trio.nodes[0].core->state, CORE_JOBS_SEPTUM)->id;
    primary = (unsigned)core_trio_primary(&trio, septum);
    remote = (primary + 1) % CORE_TRIO;
}

static struct myco_schedule operation(enum myco_schedule_operation verb, uint64_t fence)
{
    return (struct myco_schedule){.verb = verb,
        .queue = QUEUE,
        .id = "a",
        .fence = fence,
        .job_timeout_ms = TIMEOUT_MS,
        .backoff_ms = 1};
}

static struct core_worker *open_worker(unsigned host)
{
    struct core_worker *worker;
    struct myco_err err;
    if (core_worker_open(trio.nodes[host].core, QUEUE, CORE_WORKER_NATIVE, &worker, &err))
        bail_out("%s", err.message);
    return worker;
}

/* Takes a job, and returns the attempt's fencing token. `end`, if not NULL, receives a result when
 * the attempt ends. */
static uint64_t take(unsigned host, struct answer *end)
{
    struct answer taken = {0};
    struct core_worker *worker = open_worker(host);
    core_worker_take(worker, 0, on_answer, &taken);
    await(is_set, &taken.done, "a job");
    core_worker_close(worker);
    if (taken.status) bail_out("cannot take a job");
    struct myco_schedule attempt = operation(MYCO_SCHEDULE_PROGRESS, taken.job.fence);
    if (end && core_job_watch(trio.nodes[host].core, &attempt, on_answer, end))
        bail_out("cannot watch the job");
    return taken.job.fence;
}

static uint64_t push_and_take(unsigned host, struct answer *end)
{
    if (ask(primary, operation(MYCO_SCHEDULE_PUSH, 0)).status) bail_out("cannot push a job");
    return take(host, end);
}

static int push_successor(unsigned host, uint64_t fence)
{
    struct myco_schedule push = operation(MYCO_SCHEDULE_PUSH, fence);
    push.successor = true;
    return ask(host, push).status;
}

static uint64_t count_jobs(unsigned states)
{
    struct myco_schedule list = {.verb = MYCO_SCHEDULE_LIST, .queue = QUEUE, .states = states};
    return ask(primary, list).count;
}

static void cut_off(unsigned host, uint64_t ms)
{
    myco_sim_isolate(trio.sim, host);
    myco_sim_run_for(trio.sim, ms);
}

static void heal(void)
{
    myco_sim_heal(trio.sim);
    await(core_trio_ready, &trio, "the cluster");
    myco_sim_run_for(trio.sim, 3000);
}

static void test_outcome_after_outage(enum myco_schedule_operation verb, uint64_t waiting_count)
{
    start();
    uint64_t fence = push_and_take(remote, NULL);
    myco_sim_run_for(trio.sim, 3 * TIMEOUT_MS);
    cut_off(remote, 3000);
    ok(ask(remote, operation(verb, fence)).status < 0,
        "reporting a job's outcome (operation %d) fails during a network partition", verb);
    myco_sim_run_for(trio.sim, 3000);
    heal();
    ok(count_jobs(2) == 0 && count_jobs(1) == waiting_count,
        "the job's outcome is recorded after the partition heals");
    myco_sim_free(trio.sim);
}

/* A job's timeout counts from its last renewal. The outage begins just before the next renewal,
 * which is the worst case. */
static void test_longest_outage(unsigned percent_of_timeout, int status)
{
    start();
    uint64_t fence = push_and_take(remote, NULL);
    myco_sim_run_for(trio.sim, TIMEOUT_MS / 4 - 100);
    cut_off(remote, TIMEOUT_MS / 100 * percent_of_timeout);
    heal();
    is_int(ask(remote, operation(MYCO_SCHEDULE_DONE, fence)).status, status,
        "completing a job has the expected status after an outage of %u %% of its timeout",
        percent_of_timeout);
    myco_sim_free(trio.sim);
}

static void test_timeout(void)
{
    struct answer end = {0};
    start();
    uint64_t stale = push_and_take(remote, &end);
    cut_off(remote, TIMEOUT_MS - 1000);
    ok(!end.done, "an attempt on an unreachable node lasts for the job's timeout");
    myco_sim_run_for(trio.sim, 2000);
    is_int(end.status, MYCO_EFENCED,
        "the attempt ends after the job's timeout, although its node is still unreachable");
    uint64_t current = take(primary, NULL);
    heal();
    is_int(push_successor(remote, 0), MYCO_EFENCED,
        "the handler of a timed-out attempt cannot push a successor");
    is_int(push_successor((remote + 1) % CORE_TRIO, stale), MYCO_EFENCED,
        "another node cannot push a successor with the timed-out attempt's token");
    is_int(ask(primary, operation(MYCO_SCHEDULE_DONE, current)).status, 0,
        "the job's newer attempt completes");
    is_int(ask(remote, operation(MYCO_SCHEDULE_DONE, stale)).status, MYCO_EFENCED,
        "the late outcome is rejected as timed out, and not as cancelled");
    is_int(count_jobs(0), 0, "no job remains after the newer attempt completes");
    myco_sim_free(trio.sim);
}

static void test_two_attempts_on_one_node(void)
{
    start();
    uint64_t stale = push_and_take(remote, NULL);
    cut_off(remote, TIMEOUT_MS + 1000);
    heal();
    uint64_t current = take(remote, NULL);
    is_int(push_successor(remote, 0), MYCO_EFENCED,
        "a successor without a token is rejected while a timed-out handler still runs");
    is_int(push_successor(remote, current), 0,
        "a successor with the newer attempt's token is accepted");
    ask(remote, operation(MYCO_SCHEDULE_DONE, stale));
    is_int(push_successor(remote, 0), 0,
        "a successor without a token is accepted once the older handler has ended");
    myco_sim_free(trio.sim);
}

struct raw_reply {
    bool done;
    struct myco_buf bytes;
};

static void on_raw_reply(const struct myco_result *result, void *data)
{
    struct raw_reply *reply = data;
    if (result->status) bail_out("cannot take a job: %s", result->message);
    myco_buf_bytes(&reply->bytes, result->value.data, result->value.size);
    reply->done = true;
}

/* The job is taken twice, and the reply of the first attempt arrives last. */
static void test_attempts_out_of_order(void)
{
    struct raw_reply replies[2] = {0};
    struct answer end = {0};
    uint64_t tokens[2];
    start();
    struct myco_core *core = trio.nodes[remote].core;
    struct myco_schedule next = {.verb = MYCO_SCHEDULE_TAKE, .queue = QUEUE};
    ask(primary, operation(MYCO_SCHEDULE_PUSH, 0));
    for (int i = 0; i < 2; i++) {
        if (i) myco_sim_run_for(trio.sim, TIMEOUT_MS + 2000);
        core_schedule_send(core, &next, 0, on_raw_reply, &replies[i]);
        await(is_set, &replies[i].done, "a job");
    }
    open_worker(remote);
    struct core_jobs *jobs = core->jobs->workers;
    struct core_local_queue *queue = myco_map_get(&jobs->queues, myco_hash_str(QUEUE));
    myco_sim_run_for(trio.sim, 100);
    for (int i = 1; i >= 0; i--) {
        tokens[i] =
            core_job_attempt_start(jobs, queue, myco_buf_as_slice(&replies[i].bytes))->token;
        myco_buf_free(&replies[i].bytes);
    }
    struct myco_schedule stale = operation(MYCO_SCHEDULE_PROGRESS, tokens[0]),
                         current = operation(MYCO_SCHEDULE_PROGRESS, tokens[1]);
    is_int(core_job_set_progress(core, &stale), MYCO_EFENCED,
        "an attempt whose reply arrives after that of the next one is lost");
    is_int(core_job_watch(core, &current, on_answer, &end), 0, "the later attempt continues");
    is_int(push_successor(remote, 0), MYCO_EFENCED,
        "the late attempt cannot push a successor with the token of the later attempt");
    ask(primary, operation(MYCO_SCHEDULE_CANCEL, 0));
    myco_sim_run_for(trio.sim, 100);
    is_int(end.status, MYCO_ENOTFOUND, "the later attempt is notified of a cancellation at once");
    myco_sim_free(trio.sim);
}

static void on_committed(const struct myco_result *results, size_t count, void *data)
{
    (void)count;
    on_answer(results, data);
}

static int commit_successor(unsigned host)
{
    struct myco_core *core = trio.nodes[host].core;
    struct answer opened = {0}, committed = {0};
    struct myco_change change = {.kind = MYCO_CHANGE_PUT, .key = myco_str("k")};
    struct myco_outbox_item item = {.queue = QUEUE, .id = "a", .successor = true};
    struct myco_buf bytes = {0};
    if (!myco_state_septum_named(core->state, "s")) {
        myco_core_septum_open(core, "s", "kind=durable", 5000, on_answer, &opened);
        await(is_set, &opened.done, "the septum");
    }
    core_change_list_encode(&(const struct myco_change *){&change}, 1, &bytes);
    core_outbox_list_write(&item, 1, false, &bytes, NULL);
    myco_core_commit(core, myco_state_septum_named(core->state, "s")->id, myco_buf_as_slice(&bytes),
        0, NULL, on_committed, &committed);
    myco_buf_free(&bytes);
    await(is_set, &committed.done, "the transaction");
    myco_sim_run_for(trio.sim, 1000);
    return committed.status;
}

static void test_transaction(void)
{
    struct answer cancelled = {0};
    start();
    uint64_t fence = push_and_take(remote, NULL);
    is_int(commit_successor(remote), 0, "a handler pushes its successor in a transaction");
    ask(remote, operation(MYCO_SCHEDULE_DONE, fence));
    fence = take(remote, NULL);
    struct myco_schedule cancel = operation(MYCO_SCHEDULE_CANCEL, 0);
    myco_core_schedule(trio.nodes[primary].core, &cancel, on_answer, &cancelled);
    is_int(commit_successor(remote), MYCO_EFENCED,
        "a transaction cannot push the successor of a job that was just cancelled");
    is_int(count_jobs(0), 0, "no job remains after the rejected transaction");
    ask(remote, operation(MYCO_SCHEDULE_DONE, fence));
    push_and_take(remote, NULL);
    cut_off(remote, TIMEOUT_MS + 1000);
    heal();
    is_int(commit_successor(remote), MYCO_EFENCED,
        "a transaction cannot push a successor after the attempt has timed out");
    myco_sim_free(trio.sim);
}

static struct answer requests[WORKER_COUNT];

static unsigned count_answered(void)
{
    unsigned count = 0;
    for (unsigned i = 0; i < WORKER_COUNT; i++) count += requests[i].done;
    return count;
}

static uint64_t count_messages(void)
{
    struct myco_sim_traffic traffic;
    myco_sim_traffic(trio.sim, remote, &traffic);
    return traffic.messages_out;
}

/* Returns the number of messages for one job and a minute of polling. */
static uint64_t cost_with_idle_workers(unsigned worker_count)
{
    start();
    memset(requests, 0, sizeof requests);
    for (unsigned i = 0; i < worker_count; i++)
        core_worker_take(open_worker(remote), 0, on_answer, &requests[i]);
    myco_sim_run_for(trio.sim, 3000);
    uint64_t before = count_messages();
    ask(primary, operation(MYCO_SCHEDULE_PUSH, 0));
    myco_sim_run_for(trio.sim, 100);
    is_int(count_answered(), 1, "one of %u idle workers gets a new job immediately", worker_count);
    ask(primary, operation(MYCO_SCHEDULE_CANCEL, 0));
    myco_sim_run_for(trio.sim, MINUTE_MS);
    return count_messages() - before;
}

static void test_many_workers(void)
{
    uint64_t cost_of_two = cost_with_idle_workers(2);
    myco_sim_free(trio.sim);
    ok(cost_with_idle_workers(WORKER_COUNT) < cost_of_two + 100,
        "1,000 idle workers send about as many messages as two");
    ask(primary, (struct myco_schedule){.verb = MYCO_SCHEDULE_PAUSE, .queue = QUEUE});
    for (unsigned i = 1; i < WORKER_COUNT; i++)
        ask(primary, (struct myco_schedule){.verb = MYCO_SCHEDULE_PUSH, .queue = QUEUE});
    ask(primary, (struct myco_schedule){.verb = MYCO_SCHEDULE_RESUME, .queue = QUEUE});
    myco_sim_run_for(trio.sim, 500);
    is_int(count_answered(), WORKER_COUNT,
        "resuming a queue with many jobs wakes all workers within 500 ms");
    myco_sim_free(trio.sim);
}

static unsigned finished_count;

static void on_job(const struct myco_result *result, void *worker);

static void on_finished(const struct myco_result *result, void *worker)
{
    finished_count += result->status == 0;
    core_worker_take(worker, 0, on_job, worker);
}

static void on_job(const struct myco_result *result, void *worker)
{
    struct answer taken;
    on_answer(result, &taken);
    if (taken.status) return;
    struct myco_schedule done = operation(MYCO_SCHEDULE_DONE, taken.job.fence);
    done.id = taken.id;
    myco_core_schedule(trio.nodes[remote].core, &done, on_finished, worker);
}

static void test_steady_pushes(void)
{
    enum { JOBS_PER_MS = 10, JOB_COUNT = 3000 };
    struct myco_schedule push = {.verb = MYCO_SCHEDULE_PUSH, .queue = QUEUE};
    struct answer pushed;
    start();
    for (unsigned i = 0; i < WORKER_COUNT; i++) {
        struct core_worker *worker = open_worker(remote);
        core_worker_take(worker, 0, on_job, worker);
    }
    myco_sim_run_for(trio.sim, 3000);
    uint64_t before = count_messages();
    for (unsigned i = 1; i <= JOB_COUNT; i++) {
        myco_core_schedule(trio.nodes[primary].core, &push, on_answer, &pushed);
        if (i % JOBS_PER_MS == 0) myco_sim_run_for(trio.sim, 1);
    }
    myco_sim_run_for(trio.sim, 1000);
    is_int(finished_count, JOB_COUNT, "many workers keep up with steady pushes");
    unsigned cost = (unsigned)((count_messages() - before) / JOB_COUNT);
    ok(cost < 10, "the workers send few messages per job: %u", cost);
    myco_sim_free(trio.sim);
}

/* A primary of release 0.4.0 would ignore the condition. */
static void test_unsupported_condition(void)
{
    start();
    ask(primary, operation(MYCO_SCHEDULE_PUSH, 0));
    struct myco_schedule cancel = operation(MYCO_SCHEDULE_CANCEL, 0);
    struct myco_features *features = &trio.nodes[remote].core->state->features_active,
                         all = *features;
    *features = myco_features_of_release(MYCO_RELEASE_0_4);
    cancel.states = 4;
    is_int(ask(remote, cancel).status, MYCO_EVERSION,
        "a conditional cancellation fails with EVERSION in a cluster of 0.4.0");
    cancel.states = 0;
    is_int(ask(remote, cancel).status, 0,
        "an unconditional cancellation succeeds in a cluster of 0.4.0");
    *features = all;
    myco_sim_free(trio.sim);
}

static void test_unsupported_postponement(void)
{
    start();
    struct myco_schedule postpone = operation(MYCO_SCHEDULE_POSTPONE, push_and_take(remote, NULL));
    struct myco_features *features = &trio.nodes[remote].core->state->features_active,
                         all = *features;
    postpone.delay_ms = MINUTE_MS;
    *features = myco_features_of_release(MYCO_RELEASE_0_3);
    is_int(ask(remote, postpone).status, 0,
        "a cluster of 0.3.0, which lacks postponing, still accepts the request");
    *features = all;
    struct myco_schedule next = {.verb = MYCO_SCHEDULE_TAKE, .queue = QUEUE};
    myco_sim_run_for(trio.sim, MINUTE_MS - 1000);
    is_int(ask(remote, next).status, MYCO_ENOTFOUND, "the postponed job waits for its delay");
    myco_sim_run_for(trio.sim, 2000);
    is_int(
        ask(remote, next).job.attempts, 2, "postponing uses up an attempt in a cluster of 0.3.0");
    myco_sim_free(trio.sim);
}

int main(void)
{
    test_outcome_after_outage(MYCO_SCHEDULE_DONE, 0);
    test_outcome_after_outage(MYCO_SCHEDULE_FAIL, 1);
    test_outcome_after_outage(MYCO_SCHEDULE_RELEASE, 1);
    test_outcome_after_outage(MYCO_SCHEDULE_POSTPONE, 1);
    test_longest_outage(60, 0);
    test_longest_outage(80, MYCO_EFENCED);
    test_timeout();
    test_two_attempts_on_one_node();
    test_attempts_out_of_order();
    test_transaction();
    test_many_workers();
    test_steady_pushes();
    test_unsupported_condition();
    test_unsupported_postponement();
    return plan_done();
}
