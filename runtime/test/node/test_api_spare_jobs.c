/* Tests job prefetching: while jobs are short, a worker takes several spare jobs in advance. The
 * node's clock stands still while a handler runs, so that jobs are short even on a busy machine. */
#include <uv.h>

#include "api_kit.h"
#include "node/node.h"

#define JOB_COUNT   200
#define HANDLED_MAX 100
#define SPARE_COUNT 8

static struct myco *node;
static struct myco_err err;

static struct run {
    const char *queue;
    struct myco_worker *worker;
    void (*then)(void); /* Runs instead of requesting a job after the last one. */
    int last_priority;  /* The priority of the job received after the last one. */
    unsigned handled_count, misplaced_count, reply_count, first_ready_number;
    uint64_t running_max, stalled_fence;
    struct kit_result ended;
} run;

static struct {
    myco_mutex mutex;
    const struct myco_env_ops *real_ops;
    struct myco_env_ops ops;
    uint64_t last_read_ns, lag_ns; /* The node's clock is `lag_ns` behind the real one. */
    unsigned stop_count;
} node_clock = {.mutex = MYCO_MUTEX_INIT};

static uint64_t read_clock(struct myco_env *env)
{
    myco_mutex_lock(&node_clock.mutex);
    uint64_t real_ns = node_clock.real_ops->now_ns(env);
    if (node_clock.stop_count) node_clock.lag_ns = real_ns - node_clock.last_read_ns;
    uint64_t now_ns = node_clock.last_read_ns = real_ns - node_clock.lag_ns;
    myco_mutex_unlock(&node_clock.mutex);
    return now_ns;
}

static void wake_at(struct myco_env *env, uint64_t ns)
{
    myco_mutex_lock(&node_clock.mutex);
    uint64_t real_ns = ns == 0 || ns == UINT64_MAX ? ns : ns + node_clock.lag_ns;
    myco_mutex_unlock(&node_clock.mutex);
    node_clock.real_ops->wake_at(env, real_ns);
}

static void install_clock(void *done)
{
    struct myco_env *env = myco_uv_env(node->env);
    node_clock.real_ops = env->ops;
    node_clock.ops = *env->ops;
    node_clock.ops.now_ns = read_clock;
    node_clock.ops.wake_at = wake_at;
    env->ops = &node_clock.ops;
    kit_done(&(struct myco_result){.message = ""}, done);
}

static void stop_clock(void)
{
    myco_mutex_lock(&node_clock.mutex);
    node_clock.stop_count++;
    myco_mutex_unlock(&node_clock.mutex);
}

static void resume_clock(void *data)
{
    (void)data;
    read_clock(myco_uv_env(node->env));
    myco_mutex_lock(&node_clock.mutex);
    node_clock.stop_count--;
    myco_mutex_unlock(&node_clock.mutex);
}

static struct myco_schedule operation(enum myco_schedule_operation verb)
{
    return (struct myco_schedule){
        .size = sizeof(struct myco_schedule), .verb = verb, .queue = run.queue};
}

static void note_running(const struct myco_result *result, void *data)
{
    (void)data;
    if (result->count > __atomic_load_n(&run.running_max, __ATOMIC_RELAXED))
        __atomic_store_n(&run.running_max, result->count, __ATOMIC_RELAXED);
}

static void count_running(myco_result_cb cb, void *data)
{
    struct myco_schedule list = operation(MYCO_SCHEDULE_LIST);
    list.states = 2;
    if (myco_schedule_async(node, &list, cb, data)) bail_out("cannot list the jobs");
}

static bool has_number(const struct myco_job *job, unsigned number)
{
    return job->data.size == sizeof number && memcmp(job->data.data, &number, sizeof number) == 0;
}

static void on_job(const struct myco_job *job, int status, const char *message, void *data)
{
    (void)data;
    if (status || run.handled_count == HANDLED_MAX) {
        run.last_priority = job ? job->priority : 0;
        kit_done(&(struct myco_result){.status = status, .message = message}, &run.ended);
        return;
    }
    stop_clock(); /* Until the loop has run the calls that this handler posts. */
    run.misplaced_count += !has_number(job, run.handled_count++);
    if (run.handled_count % 10 == 0) uv_sleep(7); /* As on a busy machine. */
    count_running(note_running, NULL);
    if (myco_job_finish_async(job, MYCO_JOB_DONE, NULL, NULL, NULL))
        bail_out("cannot finish a job");
    if (run.handled_count == HANDLED_MAX)
        run.then();
    else if (myco_worker_next_async(run.worker, 0, on_job, NULL))
        bail_out("cannot request a job");
    if (myco_post(node, resume_clock, NULL)) bail_out("cannot post a call");
}

static int handle_jobs_of(const char *queue, unsigned job_count, void (*then)(void))
{
    run = (struct run){.queue = queue, .then = then};
    for (unsigned i = 0; i < job_count; i++) {
        struct myco_schedule push = operation(MYCO_SCHEDULE_PUSH);
        push.data = myco_bytes(&i, sizeof i);
        if (myco_schedule_async(node, &push, NULL, NULL)) bail_out("cannot push a job");
    }
    if (myco_worker_open(node, queue, &run.worker, &err) ||
        myco_worker_next_async(run.worker, 0, on_job, NULL))
        bail_out("cannot start the worker");
    return kit_result_wait(&run.ended);
}

static int handle_jobs(const char *queue, void (*then)(void))
{
    return handle_jobs_of(queue, JOB_COUNT, then);
}

static void store_count(const struct myco_result *result, void *done)
{
    kit_done(&(struct myco_result){.status = result->status ? result->status : (int)result->count,
                 .message = ""},
        done);
}

static bool has_no_running_job(void *data)
{
    struct kit_result count = {0};
    (void)data;
    count_running(store_count, &count);
    return kit_result_wait(&count) == 0;
}

static void signal_end(void *data)
{
    kit_done(&(struct myco_result){.message = ""}, data);
}

static void end_run(void)
{
    if (myco_post(node, signal_end, &run.ended)) bail_out("cannot post a call");
}

static void stop_worker(void)
{
    myco_worker_stop(run.worker);
    end_run();
}

static void test_return(const char *queue, void (*then)(void))
{
    struct myco_worker *other;
    const struct myco_job *job;
    is_int(handle_jobs(queue, then), 0, "a %s worker has run its jobs", queue);
    is_int(run.misplaced_count, 0, "the jobs ran in order");
    ok(kit_poll(has_no_running_job, NULL, KIT_WAIT_MS),
        "the worker returns its prefetched jobs to the queue");
    ok(__atomic_load_n(&run.running_max, __ATOMIC_RELAXED) > 2,
        "the worker had prefetched several jobs");
    if (myco_worker_open(node, queue, &other, &err) || myco_worker_next(other, 0, &job, &err))
        bail_out("%s", err.message);
    ok(has_number(job, HANDLED_MAX) && job->attempts == 1,
        "returned jobs retain their position and attempt count");
}

static void request_job(const struct myco_result *result, void *data)
{
    (void)data;
    if (result->status || myco_worker_next_async(run.worker, 200, on_job, NULL))
        bail_out("cannot request a job");
}

static void pause_queue(void)
{
    struct myco_schedule pause = operation(MYCO_SCHEDULE_PAUSE);
    if (myco_schedule_async(node, &pause, request_job, NULL)) bail_out("cannot pause the queue");
}

static void push_urgent_job(void)
{
    struct myco_schedule push = operation(MYCO_SCHEDULE_PUSH);
    push.priority = 1;
    if (myco_schedule_async(node, &push, request_job, NULL)) bail_out("cannot push a job");
}

/* Waits for both the push and the job that was requested with it. */
static void request_second_job(const struct myco_result *result, void *data)
{
    if (result->status) bail_out("%s", result->message);
    if (++run.reply_count < 2) return;
    if (run.last_priority)
        end_run();
    else
        request_job(result, data);
}

static void on_first_job(const struct myco_job *job, int status, const char *message, void *data)
{
    run.last_priority = job ? job->priority : 0;
    request_second_job(&(struct myco_result){.status = status, .message = message}, data);
}

/* The request prefetches the urgent job before the worker is notified of it, so the queue has no
 * ready job left. */
static void push_urgent_job_and_request(void)
{
    struct myco_schedule push = operation(MYCO_SCHEDULE_PUSH);
    push.priority = 1;
    if (myco_schedule_async(node, &push, request_second_job, NULL) ||
        myco_worker_next_async(run.worker, 0, on_first_job, NULL))
        bail_out("cannot push and request a job");
}

static void on_job_after_stall(
    const struct myco_job *job, int status, const char *message, void *data)
{
    bool is_fresh =
        job && has_number(job, run.first_ready_number) && job->fence > run.stalled_fence;
    (void)data;
    kit_done(&(struct myco_result){status     ? status
                                   : is_fresh ? 0
                                              : MYCO_EFENCED,
                 message},
        &run.ended);
}

/* Blocks the event loop for 300 ms. The request for a job is posted first, so it runs before the
 * timer that returns the prefetched jobs. */
static void stall_loop(const struct myco_result *result, void *data)
{
    struct myco_job latest;
    (void)data;
    if (!myco_job_decode(result->value, &latest)) bail_out("cannot take a job");
    run.stalled_fence = latest.fence;
    /* If the worker was preempted, it prefetched nothing, and this call took its next job. */
    run.first_ready_number = HANDLED_MAX + has_number(&latest, HANDLED_MAX);
    if (myco_worker_next_async(run.worker, 0, on_job_after_stall, NULL))
        bail_out("cannot request a job");
    uv_sleep(300);
}

static void take_fence_and_stall(void)
{
    struct myco_schedule take = operation(MYCO_SCHEDULE_TAKE);
    if (myco_schedule_async(node, &take, stall_loop, NULL)) bail_out("cannot take a job");
}

int main(void)
{
    struct kit_result installed = {0};
    node = kit_single("solo");
    if (myco_post(node, install_clock, &installed) || kit_result_wait(&installed))
        bail_out("cannot install the clock");
    test_return("slowed", end_run);
    test_return("stopped", stop_worker);
    is_int(handle_jobs("paused", pause_queue), MYCO_ETIMEDOUT,
        "no prefetched job starts after the queue is paused");
    ok(handle_jobs("urgent", push_urgent_job) == 0 && run.last_priority == 1,
        "a job with a higher priority overtakes the prefetched jobs");
    ok(handle_jobs_of("drained", HANDLED_MAX + SPARE_COUNT, push_urgent_job_and_request) == 0 &&
            run.last_priority == 1,
        "a prefetched job with a higher priority overtakes the other prefetched jobs");
    is_int(handle_jobs("stalled", take_fence_and_stall), 0,
        "after a stall, a prefetched job is taken again with a new fencing token");
    is_int(myco_post(node, NULL, NULL), MYCO_EINVAL, "myco_post() requires a callback");
    myco_ref(node);
    myco_close(node);
    is_int(myco_post(node, signal_end, NULL), MYCO_ECLOSED, "myco_post() fails on a closed node");
    myco_unref(node);
    return plan_done();
}
