/* The public functions for job workers (core/jobs/workers.h). */
#include "base/mem.h"
#include "base/parse_units.h"
#include "bridge/script_support.h"
#include "core/jobs/jobs.h"
#include "core/jobs/workers.h"
#include "node/call.h"

struct myco_worker {
    struct node_handle handle;
    enum core_worker_kind kind;
    struct core_worker *core_worker; /* NULL once it has stopped. Only the event loop uses it. */
    char queue[MYCO_STATE_NAME_MAX + 1];
};

/* The host's copy of a job, which stays valid while the node closes. */
struct held_job {
    struct node_handle handle;
    struct myco_job job; /* Points into `bytes`. */
    char queue[MYCO_STATE_NAME_MAX + 1], id[MYCO_SCHEDULE_ID_MAX + 1];
    char bytes[];
};

/* ── Workers ── */

static int start_worker(struct myco *node, struct node_handle *handle, struct myco_err *err)
{
    struct myco_worker *worker = (struct myco_worker *)handle;
    if (node->is_closing) return MYCO_ECLOSED;
    return core_worker_open(node->core, worker->queue, worker->kind, &worker->core_worker, err);
}

static void stop_worker(struct myco *node, struct node_handle *handle)
{
    struct myco_worker *worker = (struct myco_worker *)handle;
    struct core_worker *core_worker = worker->core_worker;
    worker->core_worker = NULL;
    if (core_worker && node->core) core_worker_close(core_worker);
}

static int open_worker(
    struct myco *node, enum core_worker_kind kind, const struct node_opening *opening)
{
    static const struct node_handle_type type = {
        "cannot start a worker for queue", start_worker, stop_worker};
    int rc = core_schedule_check(
        &(struct myco_schedule){.verb = MYCO_SCHEDULE_TAKE, .queue = opening->name}, opening->err);
    if (rc) return rc;
    struct myco_worker initial = {{&type, node}, kind};
    myco_text_copy(initial.queue, sizeof initial.queue, opening->name);
    return NODE_OPEN(&initial, opening, .strings = {NULL});
}

int myco_worker_open_async(struct myco *node, const char *queue, myco_result_cb ready,
    void *ready_data, struct myco_worker **worker, struct myco_err *err)
{
    NODE_REQUIRE(queue, err);
    return open_worker(
        node, CORE_WORKER_NATIVE, &(struct node_opening){queue, ready, ready_data, worker, err});
}

int myco_worker_open(
    struct myco *node, const char *queue, struct myco_worker **worker, struct myco_err *err)
{
    return myco_worker_open_async(node, queue, node_wait_for_start, NULL, worker, err);
}

static void run_stop(const struct node_handle_task *task)
{
    stop_worker(task->handle->node, task->handle);
}

void myco_worker_stop(struct myco_worker *worker)
{
    /* This fails only if the node has closed, which has stopped the worker. */
    (void)node_handle_run((struct node_handle_task){&worker->handle, run_stop});
}

void myco_worker_close(struct myco_worker *worker)
{
    node_handle_close(worker, NULL, NULL);
}

int myco_worker_close_async(struct myco_worker *worker, myco_result_cb done, void *data)
{
    return node_handle_close_async(worker, done, data);
}

/* ── Taking jobs ── */

struct take_request {
    struct node_post post;
    struct myco_worker *worker; /* A reference */
    unsigned wait_ms;
    myco_job_cb cb;
    void *data;
};

/* Returns NULL if memory is short, after returning the job to its queue. */
static const struct myco_job *hold_job(const struct myco_worker *worker, struct myco_slice reply)
{
    struct held_job fallback, *copy = myco_try_alloc(sizeof *copy + reply.size);
    struct held_job *held = memset(copy ? copy : &fallback, 0, sizeof *held);
    char *bytes = held->bytes;
    bool is_valid = myco_job_decode(copy ? myco__bytes_copy(&bytes, reply) : reply, &held->job);
    MYCO_ASSERT(is_valid); /* The core has decoded it. */
    memcpy(held->queue, worker->queue, sizeof held->queue);
    memcpy(held->id, held->job.id.data, min_u64(held->job.id.size, MYCO_SCHEDULE_ID_MAX));
    if (copy) {
        node_handle_register(&copy->handle, worker->handle.node);
        return &copy->job;
    }
    struct myco_schedule release = {.verb = MYCO_SCHEDULE_RELEASE,
        .queue = held->queue,
        .id = held->id,
        .fence = held->job.fence};
    myco_core_schedule(worker->handle.node->core, &release, node_ignore_result, NULL);
    return NULL;
}

static void cancel_request(void *data)
{
    struct take_request *request = data;
    if (request->worker->core_worker) core_worker_cancel(request->worker->core_worker, request);
}

/* Lets myco_cancel() find an asynchronous request, whose data is its call. */
static void set_cancellation(struct take_request *request, void (*run)(void *request))
{
    if (request->cb != node_forward_job) return;
    ((struct node_handle *)request->data)->cancellation = (struct node_cancellation){run, request};
}

static void on_taken(const struct myco_result *result, void *data)
{
    struct take_request *request = data;
    const struct myco_job *job = result->status ? NULL : hold_job(request->worker, result->value);
    set_cancellation(request, NULL);
    node_handle_unref(&request->worker->handle);
    if (job || result->status)
        request->cb(job, result->status, result->message, request->data);
    else
        request->cb(NULL, MYCO_ENOMEM, "out of memory for a job", request->data);
    myco_free(request);
}

static void begin_take(struct myco *node, struct node_post *post, bool closed)
{
    struct take_request *request = MYCO_CONTAINER(post, struct take_request, post);
    struct myco_err err = {MYCO_ECLOSED, "cannot take a job: the worker has stopped"};
    set_cancellation(request, cancel_request);
    if (closed || node_check_not_stopped(node, &err) || !request->worker->core_worker)
        on_taken(&(struct myco_result){MYCO_ECLOSED, closed ? "the node is closing" : err.message},
            request);
    else
        core_worker_take(request->worker->core_worker, request->wait_ms, on_taken, request);
}

static int post_take(struct take_request *request, struct myco_worker *worker, unsigned wait_ms,
    myco_job_cb cb, void *data)
{
    *request = (struct take_request){{.run = begin_take}, worker, wait_ms, cb, data};
    node_handle_ref(&worker->handle);
    int rc = node_post_operation(worker->handle.node, &request->post);
    if (rc == 0) return 0;
    node_handle_unref(&worker->handle);
    myco_free(request);
    return rc;
}

int myco_worker_next_async(struct myco_worker *worker, unsigned wait_ms, myco_job_cb cb, void *data)
{
    NODE_USE_HANDLE(
        &worker->handle, job, cb, data, myco_worker_next_async(worker, wait_ms, cb, data));
    NODE_REQUIRE(cb, myco_thread_err());
    return post_take(myco_alloc(sizeof(struct take_request)), worker, wait_ms, cb, data);
}

struct job_waiter {
    struct node_waiter waiter;
    struct take_request *request; /* NULL once it has completed. */
    const struct myco_job **job;
};

static void on_job(const struct myco_job *job, int status, const char *message, void *data)
{
    struct job_waiter *caller = data;
    caller->request = NULL;
    *caller->job = job;
    node_waiter_wake(&(struct myco_result){.status = status, .message = message}, &caller->waiter);
}

static int cancel_take(struct myco *node, void *arg)
{
    struct take_request *request = ((struct job_waiter *)arg)->request;
    (void)node;
    if (request) cancel_request(request);
    return 0;
}

/* Cancels a cancelled thread's request. A job that has already arrived returns to its queue. */
static void on_thread_cancelled(void *data)
{
    struct job_waiter *caller = data;
    struct myco *node = caller->waiter.node;
    (void)node_call(node, cancel_take, caller); /* Closing the node also ends the request. */
    if (node_waiter_wait(&caller->waiter, 0, NULL) == 0)
        /* This fails only if the node is closing or has stopped, and the job then runs again anyway. */
        (void)myco_job_finish_async(*caller->job, MYCO_JOB_RELEASE, NULL, NULL, NULL);
    *caller->job = NULL;
    myco_unref(node);
}

int myco_worker_next(
    struct myco_worker *worker, unsigned wait_ms, const struct myco_job **job, struct myco_err *err)
{
    struct myco *node = worker->handle.node;
    *job = NULL;
    int rc = node_check_can_block(node, err);
    if (rc) return rc;
    struct job_waiter caller = {.request = myco_alloc(sizeof(struct take_request)), .job = job};
    node_waiter_init(&caller.waiter, node, err, NULL);
    myco_ref(node); /* Another thread may close the node while this one is being cancelled. */
    rc = post_take(caller.request, worker, wait_ms, on_job, &caller);
    rc = rc ? node_waiter_wait(&caller.waiter, rc, "cannot take a job from the queue")
            : node_waiter_wait_cancellable(&caller.waiter, on_thread_cancelled, &caller);
    myco_unref(node);
    return rc;
}

/* ── Running jobs ── */

struct job_request {
    struct node_request base;
    struct myco_schedule attempt;
    struct held_job *held;
};

static struct job_request make_request(const struct myco_job *job,
    void (*begin)(struct myco *node, struct node_request *base), myco_result_cb cb, void *data)
{
    struct held_job *held = MYCO_CONTAINER((uintptr_t)job, struct held_job, job);
    return (struct job_request){{.begin = begin, .cb = cb, .data = data},
        {.queue = held->queue, .id = held->id, .fence = job->fence}, held};
}

static int set_progress(struct myco *node, void *arg)
{
    const struct job_request *request = arg;
    return node->is_closing ? MYCO_ECLOSED : core_job_set_progress(node->core, &request->attempt);
}

int myco_job_progress(const struct myco_job *job, unsigned percent, const char *note)
{
    struct job_request request = make_request(job, NULL, NULL, NULL);
    request.attempt.progress = percent;
    request.attempt.text = note;
    int rc = node_call(request.held->handle.node, set_progress, &request);
    if (rc == 0) return 0;
    return node_fail(rc, "cannot report the progress of job %s: %s", request.held->id,
        core_job_describe_end(rc));
}

static void begin_progress(struct myco *node, struct node_request *base)
{
    int rc = set_progress(node, base);
    base->cb(&(struct myco_result){rc, core_job_describe_end(rc)}, base->data);
}

int myco_job_progress_async(
    const struct myco_job *job, unsigned percent, const char *note, myco_result_cb cb, void *data)
{
    struct job_request request = make_request(job, begin_progress, cb, data);
    request.base.owner = &request.held->handle;
    request.attempt.progress = percent;
    request.attempt.text = note;
    return NODE_SUBMIT(request.held->handle.node, &request, .strings = {&request.attempt.text});
}

/* An error is reported at once, so that it cannot arrive after the worker's next job. */
static void begin_watch(struct myco *node, struct node_request *base)
{
    int rc =
        core_job_watch(node->core, &((struct job_request *)base)->attempt, base->cb, base->data);
    if (rc) base->cb(&(struct myco_result){rc, core_job_describe_end(rc)}, base->data);
}

int myco_job_watch(const struct myco_job *job, myco_result_cb cb, void *data)
{
    NODE_REQUIRE(cb, myco_thread_err());
    struct job_request request = make_request(job, begin_watch, cb, data);
    return NODE_SUBMIT(request.held->handle.node, &request, .strings = {NULL});
}

static void begin_finish(struct myco *node, struct node_request *base)
{
    const struct job_request *request = (struct job_request *)base;
    if (base->cb == node_waiter_wake) node_handle_abandon(&request->held->handle);
    myco_core_schedule(node->core, &request->attempt, base->cb, base->data);
    node_handle_unref(&request->held->handle);
}

int myco_job_finish_delayed_async(const struct myco_job *job, enum myco_job_outcome outcome,
    uint64_t delay_ms, const char *reason, myco_result_cb cb, void *data)
{
    if ((unsigned)outcome > MYCO_JOB_RELEASE)
        return node_fail(MYCO_EINVAL, "%d is not a value of enum myco_job_outcome", (int)outcome);
    char text[256]; /* A small request cannot fail for lack of memory. */
    struct job_request request = make_request(job, begin_finish, cb, data);
    myco_text_copy(text, sizeof text, reason ? reason : "");
    request.attempt.verb = outcome == MYCO_JOB_DONE      ? MYCO_SCHEDULE_DONE
                           : outcome != MYCO_JOB_RELEASE ? MYCO_SCHEDULE_FAIL
                           : delay_ms                    ? MYCO_SCHEDULE_POSTPONE
                                                         : MYCO_SCHEDULE_RELEASE;
    request.base.is_ending = true;
    request.attempt.delay_ms = delay_ms;
    request.attempt.text = text;
    request.attempt.final = outcome == MYCO_JOB_FAIL;
    return NODE_SUBMIT(request.held->handle.node, &request, .strings = {&request.attempt.text});
}

int myco_job_finish_async(const struct myco_job *job, enum myco_job_outcome outcome,
    const char *reason, myco_result_cb cb, void *data)
{
    return myco_job_finish_delayed_async(job, outcome, 0, reason, cb, data);
}

int myco_job_finish_delayed(const struct myco_job *job, enum myco_job_outcome outcome,
    uint64_t delay_ms, const char *reason, struct myco_err *err)
{
    struct myco *node = MYCO_CONTAINER((uintptr_t)job, struct held_job, job)->handle.node;
    struct node_waiter waiter;
    int rc = node_check_can_block(node, err);
    if (rc) return rc;
    node_waiter_init(&waiter, node, err, NULL);
    rc = myco_job_finish_delayed_async(job, outcome, delay_ms, reason, node_waiter_wake, &waiter);
    return node_waiter_wait(&waiter, rc, "cannot finish the job");
}

int myco_job_finish(const struct myco_job *job, enum myco_job_outcome outcome, const char *reason,
    struct myco_err *err)
{
    return myco_job_finish_delayed(job, outcome, 0, reason, err);
}

/* ── The workers of Lua ── */

int myco__worker_open(
    struct myco *node, const char *queue, struct myco_worker **worker, struct myco_err *err)
{
    return open_worker(node, CORE_WORKER_SCRIPT,
        &(struct node_opening){queue, node_wait_for_start, NULL, worker, err});
}

static void run_take(const struct node_handle_task *task)
{
    core_worker_take(((struct myco_worker *)task->handle)->core_worker, 0, task->cb, task->data);
}

int myco__worker_take(struct myco_worker *worker, myco_result_cb cb, void *data)
{
    return node_handle_run((struct node_handle_task){&worker->handle, run_take, 0, cb, data});
}

static void run_cancel(const struct node_handle_task *task)
{
    core_worker_cancel(((struct myco_worker *)task->handle)->core_worker, NULL);
    task->cb(&(struct myco_result){.message = ""}, task->data);
}

int myco__worker_cancel(struct myco_worker *worker)
{
    return node_handle_run(
        (struct node_handle_task){&worker->handle, run_cancel, 0, node_ignore_result});
}

int myco__job_watch(
    struct myco *node, const struct myco_schedule *attempt, myco_result_cb cb, void *data)
{
    struct job_request request = {{.begin = begin_watch, .cb = cb, .data = data}, *attempt};
    return NODE_SUBMIT(node, &request, .strings = {&request.attempt.queue, &request.attempt.id});
}
