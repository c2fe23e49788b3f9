/* Job workers. If the queue is empty, a request for a job sleeps until a message on `_jobs.QUEUE`
 * announces one. Such a message can be lost, so the request also retries periodically.
 * Only the event loop accesses this state. Each request holds a reference to its worker.
 *
 * While its jobs are short, a worker takes a few *spare* jobs ahead, so that it need not wait for a
 * commit between two jobs. It returns them once the host slows down, or the queue is changed. */
#include <stdio.h>

#include "base/mem.h"
#include "base/parse_units.h"
#include "core/schedule/schedule.h"
#include "node/api/job_attempt.h"

#define EMPTY_POLL_MS     5000 /* Polling finds jobs whose announcement was lost. */
#define TAKE_JOB_RETRY_MS 500  /* The pause after the queue was unavailable. */
#define SPARE_JOBS_MAX    8
#define SHORT_JOB_MS      5 /* The longest time from a job to the next request that counts as short. */
#define SHORT_JOBS_MIN    16 /* Spare jobs are taken after this many short jobs in a row. */
#define SPARE_HOLD_MS     20 /* Spare jobs return to the queue if none is requested for this long. */
#define STALL_MS          250 /* A slower reply does not bring a usable spare job. */

struct myco_worker {
    struct node_handle handle;
    struct myco_list link;          /* In node->workers, until the worker stops. */
    struct myco_list idle_requests; /* Requests waiting for news of a job, oldest first. */
    struct myco_sub *announcements; /* NULL once the worker has stopped. */
    uint64_t announcement_count;    /* Detects a job announced during an attempt to take one. */
    struct myco_list spare_jobs;    /* In the order in which they were taken. */
    unsigned spare_count;           /* Includes those that are being taken. */
    unsigned short_job_count;
    bool wants_spare_jobs;
    uint64_t last_job_ms; /* When the host last received a job. */
    struct myco_timer spare_timer;
    struct myco_deferred spare_task; /* Takes spare jobs while the host runs its current one. */
    char queue[QUEUE_NAME_SIZE];
};

struct job_take_request {
    struct node_post post;
    struct myco_list link;
    struct myco_worker *worker;
    struct myco_timer timer;
    unsigned wait_ms;
    uint64_t deadline_ms, announcement_count;
    myco_job_cb cb;
    void *data;
};

static void complete_request(
    struct job_take_request *request, const struct myco_job *job, int status, const char *message)
{
    node_handle_unref(&request->worker->handle);
    request->cb(job, status, message, request->data);
    myco_free(request);
}

static uint64_t now_ms(const struct myco_worker *worker)
{
    return myco_now_ms(myco_uv_env(worker->handle.node->env));
}

static void take_job(void *data);

static void wake_idle_take_request(struct myco_worker *worker)
{
    if (!myco_list_empty(&worker->idle_requests))
        take_job(MYCO_CONTAINER(worker->idle_requests.next, struct job_take_request, link));
}

/* ── Spare jobs ── */

static struct job_attempt *pop_spare_job(struct myco_worker *worker)
{
    struct myco_list *link = myco_list_pop(&worker->spare_jobs);
    worker->spare_count -= link != NULL;
    return link ? MYCO_CONTAINER(link, struct job_attempt, spare_link) : NULL;
}

static void return_spare_jobs(void *data)
{
    struct myco_worker *worker = data;
    worker->short_job_count = 0;
    worker->wants_spare_jobs = false;
    myco_timer_stop(&worker->spare_timer);
    myco_defer_cancel(&worker->spare_task);
    for (struct job_attempt *attempt; (attempt = pop_spare_job(worker));) node_job_return(attempt);
}

/* After a stall, the timer may run late, and the queue may have changed without a notice. */
static void return_old_spare_jobs(struct myco_worker *worker, uint64_t age_ms)
{
    if (worker->spare_count && now_ms(worker) - worker->last_job_ms > age_ms)
        return_spare_jobs(worker);
}

/* A failure only ends the taking of spare jobs. The next request reports any error that persists. */
static void on_spare_job_taken(const struct myco_result *result, void *data)
{
    struct myco_worker *worker = data;
    bool has_job = !result->status && !worker->handle.node->is_closing;
    struct job_attempt *attempt =
        has_job ? node_job_attempt_start(worker->handle.node, worker->queue, result->value, NULL)
                : NULL;
    if (attempt) {
        myco_list_append(&worker->spare_jobs, &attempt->spare_link);
        if (!myco_timer_active(&worker->spare_timer))
            myco_timer_start(&worker->spare_timer, SPARE_HOLD_MS, 0);
        if (!worker->wants_spare_jobs) return_spare_jobs(worker);
        return_old_spare_jobs(worker, STALL_MS);
    } else {
        worker->spare_count--;
        worker->short_job_count = 0;
    }
    wake_idle_take_request(worker);
    node_handle_unref(&worker->handle);
}

static void take_spare_jobs(void *data)
{
    struct myco_worker *worker = data;
    struct myco *node = worker->handle.node;
    if (worker->short_job_count < SHORT_JOBS_MIN || node->is_closing || !node->core) return;
    if (!myco_state_feature(node->core->state, MYCO_FEATURE_JOB_LIMITS)) return;
    worker->wants_spare_jobs = true;
    for (; worker->spare_count < SPARE_JOBS_MAX; worker->spare_count++) {
        node_handle_ref(&worker->handle);
        myco_core_take_job_ahead(node->core, worker->queue, on_spare_job_taken, worker);
    }
}

/* ── Requests ── */

static void complete_with_job(struct job_take_request *request, struct job_attempt *attempt)
{
    struct myco_worker *worker = request->worker;
    worker->last_job_ms = now_ms(worker);
    if (myco_list_empty(&worker->spare_jobs))
        myco_timer_stop(&worker->spare_timer);
    else
        myco_timer_start(&worker->spare_timer, SPARE_HOLD_MS, 0);
    if (worker->announcements)
        myco_defer(
            myco_uv_env(worker->handle.node->env), &worker->spare_task, take_spare_jobs, worker);
    complete_request(request, &attempt->job, 0, "");
}

static void wait_for_job(struct job_take_request *request, const struct myco_result *result)
{
    struct myco_worker *worker = request->worker;
    bool has_no_job = result->status == MYCO_ENOTFOUND;
    uint64_t current_ms = now_ms(worker), pause_ms = has_no_job ? EMPTY_POLL_MS : TAKE_JOB_RETRY_MS;
    bool missed_announcement =
        has_no_job && request->announcement_count != worker->announcement_count;
    worker->short_job_count = 0;
    if (!myco_list_empty(&worker->spare_jobs)) {
        complete_with_job(request, pop_spare_job(worker));
    } else if (current_ms >= request->deadline_ms) {
        if (missed_announcement) wake_idle_take_request(worker);
        complete_request(request, NULL, has_no_job ? MYCO_ETIMEDOUT : result->status,
            has_no_job ? "no job became ready in time" : result->message);
    } else if (missed_announcement || !worker->announcements) {
        take_job(request);
    } else {
        uint64_t remaining_ms = request->deadline_ms - current_ms;
        myco_list_append(&worker->idle_requests, &request->link);
        myco_timer_start(&request->timer, remaining_ms < pause_ms ? remaining_ms : pause_ms, 0);
    }
}

static void on_job_taken(const struct myco_result *result, void *data)
{
    struct job_take_request *request = data;
    struct myco_worker *worker = request->worker;
    int status = result->status;
    return_old_spare_jobs(worker, STALL_MS);
    if (worker->handle.node->is_closing) { /* The core requeues a job that was just taken. */
        complete_request(request, NULL, MYCO_ECLOSED, "the node is closing");
    } else if (status == MYCO_ENOTFOUND || status == MYCO_ETIMEDOUT ||
               status == MYCO_EUNAVAILABLE || status == MYCO_EUNKNOWN) {
        wait_for_job(request, result);
    } else if (status) {
        complete_request(request, NULL, status, result->message);
    } else {
        struct myco_err err = {0};
        struct job_attempt *attempt =
            node_job_attempt_start(worker->handle.node, worker->queue, result->value, &err);
        wake_idle_take_request(worker); /* One notification may stand for several ready jobs. */
        if (attempt)
            complete_with_job(request, attempt);
        else
            complete_request(request, NULL, err.code, err.message);
    }
}

static void take_job(void *data)
{
    struct job_take_request *request = data;
    struct myco_worker *worker = request->worker;
    struct myco_schedule take_request = {
        .size = sizeof take_request, .verb = MYCO_SCHEDULE_TAKE, .queue = worker->queue};
    myco_timer_stop(&request->timer);
    myco_list_remove(&request->link);
    request->announcement_count = worker->announcement_count;
    struct myco *node = worker->handle.node;
    struct myco_err err;
    if (node_check_not_stopped(node, &err))
        complete_request(request, NULL, err.code, err.message);
    else if (!worker->announcements)
        complete_request(request, NULL, MYCO_ECLOSED, "cannot take a job: the worker has stopped");
    else if (node->is_closing || !node->core)
        complete_request(request, NULL, MYCO_ECLOSED, "the node is closing");
    else if (!myco_list_empty(&worker->spare_jobs))
        complete_with_job(request, pop_spare_job(worker));
    else if (worker->spare_count && myco_list_empty(&worker->idle_requests))
        myco_list_append(&worker->idle_requests, &request->link); /* Those in flight come first. */
    else
        myco_core_schedule(node->core, &take_request, on_job_taken, request);
}

static void begin_request(struct myco *node, struct node_post *post, bool closed)
{
    struct job_take_request *request = MYCO_CONTAINER(post, struct job_take_request, post);
    if (closed) {
        complete_request(request, NULL, MYCO_ECLOSED, "the node is closing");
        return;
    }
    struct myco_worker *worker = request->worker;
    uint64_t current_ms = now_ms(worker);
    if (current_ms - worker->last_job_ms > SHORT_JOB_MS)
        worker->short_job_count = 0;
    else if (worker->short_job_count < SHORT_JOBS_MIN)
        worker->short_job_count++;
    return_old_spare_jobs(worker, SPARE_HOLD_MS);
    request->deadline_ms = request->wait_ms ? current_ms + request->wait_ms : UINT64_MAX;
    myco_list_init(&request->link);
    myco_timer_init(&request->timer, myco_uv_env(node->env), take_job, request);
    take_job(request);
}

static int post_request(struct job_take_request *request, struct myco_worker *worker,
    unsigned wait_ms, myco_job_cb cb, void *data)
{
    *request = (struct job_take_request){
        .post.run = begin_request, .worker = worker, .wait_ms = wait_ms, .cb = cb, .data = data};
    node_handle_ref(&worker->handle);
    int rc = node_post_operation(worker->handle.node, &request->post);
    if (rc == 0) return 0;
    node_handle_unref(&worker->handle);
    myco_free(request);
    return rc;
}

int myco_worker_next_async(struct myco_worker *worker, unsigned wait_ms, myco_job_cb cb, void *data)
{
    NODE_USE_QUEUE(
        worker->handle.node, job, cb, data, myco_worker_next_async(worker, wait_ms, cb, data));
    NODE_REQUIRE(cb, myco_thread_err());
    return post_request(myco_alloc(sizeof(struct job_take_request)), worker, wait_ms, cb, data);
}

struct job_waiter {
    struct node_waiter waiter;
    struct job_take_request *request; /* NULL once it has completed. */
    const struct myco_job **job;
};

static void on_job(const struct myco_job *job, int status, const char *message, void *data)
{
    struct job_waiter *caller = data;
    caller->request = NULL;
    *caller->job = job;
    node_waiter_wake(&(struct myco_result){.status = status, .message = message}, &caller->waiter);
}

static int cancel_request(struct myco *node, void *arg)
{
    struct job_take_request *request = ((struct job_waiter *)arg)->request;
    (void)node;
    if (!request) return 0;
    request->deadline_ms = 0; /* Prevents a retry if the request for a job is already in flight. */
    if (myco_list_empty(&request->link)) return 0;
    myco_timer_stop(&request->timer);
    myco_list_remove(&request->link);
    complete_request(request, NULL, MYCO_ECANCELED, "the thread was cancelled");
    return 0;
}

/* Cancels a cancelled thread's request. A job that has already arrived returns to its queue. */
static void on_thread_cancelled(void *data)
{
    struct job_waiter *caller = data;
    struct myco *node = caller->waiter.node;
    (void)node_call(node, cancel_request, caller); /* Closing the node also ends the request. */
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
    struct job_waiter caller = {.request = myco_alloc(sizeof(struct job_take_request)), .job = job};
    node_waiter_init(&caller.waiter, node, err, NULL);
    myco_ref(node); /* Another thread may close the node while this one is being cancelled. */
    rc = post_request(caller.request, worker, wait_ms, on_job, &caller);
    rc = rc ? node_waiter_wait(&caller.waiter, rc, "cannot take a job from the queue")
            : node_waiter_wait_cancellable(&caller.waiter, on_thread_cancelled, &caller);
    myco_unref(node);
    return rc;
}

/* Handles a queue notification. An empty one announces a new job. Otherwise the queue was
 * changed. If the message is the ID of a job, a progress report confirms its cancellation. */
static void on_announcement(const struct myco_msg *msg, void *data)
{
    struct myco_worker *worker = data;
    if (msg->data.size == 0) {
        worker->announcement_count++;
        wake_idle_take_request(worker);
        return;
    }
    return_spare_jobs(worker);
    node_job_confirm_cancellation(worker->handle.node, msg->data);
}

static int start_worker(struct myco *node, struct node_handle *handle, struct myco_err *err)
{
    struct myco_worker *worker = (struct myco_worker *)handle;
    char subject[sizeof "_jobs." + QUEUE_NAME_SIZE];
    if (node->is_closing) return MYCO_ECLOSED;
    snprintf(subject, sizeof subject, "_jobs.%s", worker->queue);
    int rc =
        myco_subscribe(node, subject, NULL, on_announcement, worker, &worker->announcements, err);
    myco_list_init(&worker->idle_requests);
    myco_list_init(&worker->spare_jobs);
    myco_timer_init(&worker->spare_timer, myco_uv_env(node->env), return_spare_jobs, worker);
    if (rc == 0) myco_list_append(&node->workers, &worker->link);
    return rc;
}

static void stop_worker(struct myco *node, struct node_handle *handle)
{
    struct myco_worker *worker = (struct myco_worker *)handle;
    (void)node;
    myco_unsubscribe(worker->announcements, NULL, NULL);
    worker->announcements = NULL;
    myco_list_remove(&worker->link);
    return_spare_jobs(worker);
    while (!myco_list_empty(&worker->idle_requests)) wake_idle_take_request(worker);
}

int myco_worker_open_async(struct myco *node, const char *queue, myco_result_cb ready,
    void *ready_data, struct myco_worker **worker, struct myco_err *err)
{
    static const struct node_handle_type type = {
        "cannot start a worker for queue", start_worker, stop_worker};
    NODE_REQUIRE(queue, err);
    int rc = core_schedule_check(
        &(struct myco_schedule){.verb = MYCO_SCHEDULE_TAKE, .queue = queue}, err);
    if (rc) return rc;
    struct myco_worker initial = {{&type, node}};
    myco_text_copy(initial.queue, sizeof initial.queue, queue);
    struct node_opening opening = {queue, ready, ready_data, worker, err};
    return NODE_OPEN(&initial, &opening, .strings = {NULL});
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

void node_workers_stop(struct myco *node)
{
    while (!myco_list_empty(&node->workers))
        stop_worker(node, &MYCO_CONTAINER(node->workers.next, struct myco_worker, link)->handle);
    node_job_attempts_end(node);
}
