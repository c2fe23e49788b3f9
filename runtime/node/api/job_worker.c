/* Job workers. If the queue is empty, a request for a job sleeps until a message on `_jobs.QUEUE`
 * announces one. Such a message can be lost, so the request also retries periodically. A timer
 * renews the timeout of a job that was taken until the host finishes it. Only the event loop
 * accesses this state. Each request holds a reference to its worker.
 *
 * While its jobs are short, a worker takes a few *spare* jobs ahead, so that it need not wait for a
 * commit between two jobs. It returns them once the host slows down, or the queue is changed. */
#include <stdio.h>

#include "base/mem.h"
#include "base/numbers.h"
#include "base/parse_units.h"
#include "core/schedule/schedule.h"
#include "node/call.h"

#define EMPTY_POLL_MS        5000 /* Polling finds jobs whose announcement was lost. */
#define TAKE_JOB_RETRY_MS    500  /* The pause after the queue was unavailable. */
#define RENEWALS_PER_TIMEOUT 4
#define SPARE_JOBS_MAX       8
#define SHORT_JOB_MS         5 /* The longest time from a job to the next request that counts as short. */
#define SHORT_JOBS_MIN       16 /* Spare jobs are taken after this many short jobs in a row. */
#define SPARE_HOLD_MS        20 /* Spare jobs return to the queue if none is requested for this long. */
#define QUEUE_NAME_SIZE      (MYCO_STATE_NAME_MAX + 1)
#define NOTE_OR_REASON_SIZE  256

struct myco_worker {
    struct node_handle handle;
    struct myco_list link;          /* In node->workers, until the worker stops. */
    struct myco_list idle_requests; /* Requests waiting for news of a job, oldest first. */
    struct myco_sub *announcements; /* NULL once the worker has stopped. */
    uint64_t announcement_count;    /* Detects a job announced during an attempt to take one. */
    struct myco_list spare_jobs;    /* In the order in which they were taken. */
    unsigned spare_count;           /* Includes those that are being taken. */
    unsigned short_job_count;
    uint64_t last_job_ms; /* When the host last received a job. */
    struct myco_timer spare_timer;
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

struct job_attempt {
    struct node_handle handle;
    struct myco_list link; /* In node->job_attempts, while the attempt is being renewed. */
    struct myco_list spare_link;
    struct myco_job job; /* Points into `bytes`. */
    struct myco_timer renewal_timer;
    int lost_status;       /* ENOTFOUND or EFENCED, once a report has failed in that way. */
    myco_result_cb on_end; /* The callback from myco_job_watch(). NULL once it has been called. */
    void *on_end_data;
    bool is_reporting, needs_report, is_finished;
    unsigned percent_done;
    char queue[QUEUE_NAME_SIZE], id[MYCO_SCHEDULE_ID_MAX + 1], note[NOTE_OR_REASON_SIZE];
    char bytes[];
};

static struct job_attempt *attempt_of(const struct myco_job *job)
{
    return MYCO_CONTAINER((uintptr_t)job, struct job_attempt, job);
}

static struct myco_schedule make_job_operation(
    const struct job_attempt *attempt, enum myco_schedule_operation verb)
{
    return (struct myco_schedule){.size = sizeof(struct myco_schedule),
        .verb = verb,
        .queue = attempt->queue,
        .id = attempt->id,
        .fence = attempt->job.fence};
}

static const char *describe_job_end(int status)
{
    return status == MYCO_ENOTFOUND ? "the job was cancelled"
           : status == MYCO_EFENCED ? "this attempt to run the job has timed out"
                                    : myco_strerror(status);
}

static void end_attempt(struct job_attempt *attempt, int status)
{
    struct myco_result result = {
        .status = status, .message = status ? describe_job_end(status) : ""};
    myco_result_cb on_end = attempt->on_end;
    myco_timer_stop(&attempt->renewal_timer);
    myco_list_remove(&attempt->link);
    attempt->on_end = NULL;
    if (on_end) on_end(&result, attempt->on_end_data);
}

static void report_progress(void *data);

/* Ends the attempt if its job is gone or timed out. Otherwise a timer retries a failed report. */
static void on_progress_reported(const struct myco_result *result, void *data)
{
    struct job_attempt *attempt = data;
    attempt->is_reporting = false;
    if (attempt->is_finished) {
        node_handle_unref(&attempt->handle);
    } else if (result->status == MYCO_ENOTFOUND || result->status == MYCO_EFENCED) {
        attempt->lost_status = result->status;
        end_attempt(attempt, attempt->lost_status);
    } else if (attempt->needs_report) {
        report_progress(attempt);
    }
}

/* Stores the progress, which also renews the attempt. At most one report is in flight. */
static void report_progress(void *data)
{
    struct job_attempt *attempt = data;
    attempt->needs_report = attempt->is_reporting;
    if (attempt->is_reporting || myco_list_empty(&attempt->link)) return;
    struct myco_schedule progress = make_job_operation(attempt, MYCO_SCHEDULE_PROGRESS);
    progress.progress = attempt->percent_done;
    progress.text = *attempt->note ? attempt->note : NULL;
    progress.timeout_ms = attempt->job.timeout_ms / RENEWALS_PER_TIMEOUT + 1;
    attempt->is_reporting =
        myco_schedule_async(attempt->handle.node, &progress, on_progress_reported, attempt) == 0;
}

static struct job_attempt *start_attempt(
    const struct myco_worker *worker, struct myco_slice encoded_job, struct myco_err *err)
{
    struct myco *node = worker->handle.node;
    struct job_attempt *attempt = myco_try_alloc(sizeof *attempt + encoded_job.size);
    if (!attempt) {
        myco_err(err, MYCO_ENOMEM, "out of memory for a job, which runs again after its timeout");
        return NULL;
    }
    memset(attempt, 0, sizeof *attempt);
    char *bytes = attempt->bytes;
    if (!myco_job_decode(myco__bytes_copy(&bytes, encoded_job), &attempt->job)) {
        myco_free(attempt);
        myco_err(err, MYCO_EPROTO, "cannot decode the job that the queue returned");
        return NULL;
    }
    myco_text_copy(attempt->queue, sizeof attempt->queue, worker->queue);
    memcpy(attempt->id, attempt->job.id.data, min_u64(attempt->job.id.size, MYCO_SCHEDULE_ID_MAX));
    node_handle_register(&attempt->handle, node);
    myco_list_append(&node->job_attempts, &attempt->link);
    uint64_t period_ms = attempt->job.timeout_ms / RENEWALS_PER_TIMEOUT + 1;
    myco_timer_init(&attempt->renewal_timer, myco_uv_env(node->env), report_progress, attempt);
    myco_timer_start(&attempt->renewal_timer, period_ms, period_ms);
    return attempt;
}

struct job_progress_arguments {
    struct node_request base; /* Only for the asynchronous form */
    struct job_attempt *attempt;
    unsigned percent_done;
    const char *note;
};

static int set_progress(struct myco *node, void *arg)
{
    const struct job_progress_arguments *progress = arg;
    struct job_attempt *attempt = progress->attempt;
    if (node->is_closing) return MYCO_ECLOSED;
    attempt->percent_done = progress->percent_done;
    if (progress->note) myco_text_copy(attempt->note, sizeof attempt->note, progress->note);
    report_progress(attempt);
    return attempt->lost_status;
}

int myco_job_progress(const struct myco_job *job, unsigned percent, const char *note)
{
    struct job_progress_arguments progress = {
        .attempt = attempt_of(job), .percent_done = percent, .note = note};
    int rc = node_call(progress.attempt->handle.node, set_progress, &progress);
    if (rc == 0) return 0;
    return node_fail(
        rc, "cannot report the progress of job %s: %s", progress.attempt->id, describe_job_end(rc));
}

static void begin_progress(struct myco *node, struct node_request *base)
{
    int rc = set_progress(node, base);
    base->cb(&(struct myco_result){rc, rc ? describe_job_end(rc) : ""}, base->data);
}

int myco_job_progress_async(
    const struct myco_job *job, unsigned percent, const char *note, myco_result_cb cb, void *data)
{
    struct job_progress_arguments progress = {
        {.begin = begin_progress, .cb = cb, .data = data}, attempt_of(job), percent, note};
    return NODE_SUBMIT(progress.attempt->handle.node, &progress, .strings = {&progress.note});
}

struct job_watch_request {
    struct node_request base;
    struct job_attempt *attempt;
};

static void begin_watch(struct myco *node, struct node_request *base)
{
    struct job_attempt *attempt = MYCO_CONTAINER(base, struct job_watch_request, base)->attempt;
    struct myco_result conflict = {
        .status = MYCO_EEXISTS, .message = "cannot watch the job: it already has a callback"};
    (void)node;
    if (attempt->on_end) {
        base->cb(&conflict, base->data);
        return;
    }
    attempt->on_end = base->cb;
    attempt->on_end_data = base->data;
    if (attempt->lost_status) end_attempt(attempt, attempt->lost_status);
}

int myco_job_watch(const struct myco_job *job, myco_result_cb cb, void *data)
{
    NODE_REQUIRE(cb, myco_thread_err());
    struct job_watch_request *watch = myco_alloc(sizeof *watch);
    *watch =
        (struct job_watch_request){{.begin = begin_watch, .cb = cb, .data = data}, attempt_of(job)};
    return node_request(watch->attempt->handle.node, &watch->base);
}

struct finish_request {
    struct node_request base;
    struct job_attempt *attempt;
    enum myco_job_outcome outcome;
    uint64_t delay_ms;
    char reason[NOTE_OR_REASON_SIZE];
};

static void begin_job_end(struct myco *node, struct node_request *base)
{
    const struct finish_request *finish = MYCO_CONTAINER(base, struct finish_request, base);
    struct job_attempt *attempt = finish->attempt;
    static const enum myco_schedule_operation verbs[] = {[MYCO_JOB_DONE] = MYCO_SCHEDULE_DONE,
        [MYCO_JOB_RETRY] = MYCO_SCHEDULE_FAIL,
        [MYCO_JOB_FAIL] = MYCO_SCHEDULE_FAIL,
        [MYCO_JOB_RELEASE] = MYCO_SCHEDULE_RELEASE};
    struct myco_schedule job_operation = make_job_operation(attempt, verbs[finish->outcome]);
    if (finish->outcome == MYCO_JOB_RELEASE && finish->delay_ms)
        job_operation.verb = MYCO_SCHEDULE_POSTPONE;
    job_operation.delay_ms = finish->delay_ms;
    job_operation.text = finish->reason;
    job_operation.final = finish->outcome == MYCO_JOB_FAIL;
    end_attempt(attempt, 0);
    attempt->is_finished = true;
    bool has_report_in_flight =
        attempt->is_reporting; /* If set, on_progress_reported() frees the attempt later. */
    myco_core_schedule(node->core, &job_operation, base->cb, base->data);
    if (!has_report_in_flight) node_handle_unref(&attempt->handle);
}

int myco_job_finish_delayed_async(const struct myco_job *job, enum myco_job_outcome outcome,
    uint64_t delay_ms, const char *reason, myco_result_cb cb, void *data)
{
    struct job_attempt *attempt = attempt_of(job);
    if ((unsigned)outcome > MYCO_JOB_RELEASE)
        return node_fail(MYCO_EINVAL, "%d is not a value of enum myco_job_outcome", (int)outcome);
    struct finish_request *finish = myco_alloc(sizeof *finish);
    *finish = (struct finish_request){
        {.begin = begin_job_end, .cb = cb, .data = data}, attempt, outcome, delay_ms};
    myco_text_copy(finish->reason, sizeof finish->reason, reason ? reason : "");
    return node_request(attempt->handle.node, &finish->base);
}

int myco_job_finish_async(const struct myco_job *job, enum myco_job_outcome outcome,
    const char *reason, myco_result_cb cb, void *data)
{
    return myco_job_finish_delayed_async(job, outcome, 0, reason, cb, data);
}

int myco_job_finish_delayed(const struct myco_job *job, enum myco_job_outcome outcome,
    uint64_t delay_ms, const char *reason, struct myco_err *err)
{
    struct myco *node = attempt_of(job)->handle.node;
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

/* If the call fails, the node is closing, and returns its jobs itself. */
static void return_spare_jobs(void *data)
{
    struct myco_worker *worker = data;
    worker->short_job_count = 0;
    myco_timer_stop(&worker->spare_timer);
    for (struct job_attempt *attempt; (attempt = pop_spare_job(worker));)
        myco_job_finish_async(&attempt->job, MYCO_JOB_RELEASE, NULL, NULL, NULL);
}

/* A failure only ends the taking of spare jobs. The next request reports any error that persists. */
static void on_spare_job_taken(const struct myco_result *result, void *data)
{
    struct myco_worker *worker = data;
    bool has_job = !result->status && !worker->handle.node->is_closing;
    struct job_attempt *attempt = has_job ? start_attempt(worker, result->value, NULL) : NULL;
    if (attempt) {
        myco_list_append(&worker->spare_jobs, &attempt->spare_link);
        if (!myco_timer_active(&worker->spare_timer))
            myco_timer_start(&worker->spare_timer, SPARE_HOLD_MS, 0);
        if (!worker->announcements) return_spare_jobs(worker);
        wake_idle_take_request(worker);
    } else {
        worker->spare_count--;
        worker->short_job_count = 0;
    }
    node_handle_unref(&worker->handle);
}

static void take_spare_jobs(struct myco_worker *worker)
{
    struct myco *node = worker->handle.node;
    if (worker->short_job_count < SHORT_JOBS_MIN || !worker->announcements) return;
    if (!myco_state_feature(node->core->state, MYCO_FEATURE_JOB_LIMITS)) return;
    for (; worker->spare_count < SPARE_JOBS_MAX; worker->spare_count++) {
        node_handle_ref(&worker->handle);
        myco_core_take_job_ahead(node->core, worker->queue, on_spare_job_taken, worker);
    }
}

/* ── Requests ── */

/* Hands over the oldest job that the worker has taken. */
static void complete_with_job(struct job_take_request *request)
{
    struct myco_worker *worker = request->worker;
    struct job_attempt *attempt = pop_spare_job(worker);
    worker->last_job_ms = now_ms(worker);
    if (myco_list_empty(&worker->spare_jobs))
        myco_timer_stop(&worker->spare_timer);
    else
        myco_timer_start(&worker->spare_timer, SPARE_HOLD_MS, 0);
    take_spare_jobs(worker);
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
        complete_with_job(request);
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
    if (worker->handle.node->is_closing) { /* The core requeues a job that was just taken. */
        complete_request(request, NULL, MYCO_ECLOSED, "the node is closing");
    } else if (status == MYCO_ENOTFOUND || status == MYCO_ETIMEDOUT ||
               status == MYCO_EUNAVAILABLE || status == MYCO_EUNKNOWN) {
        wait_for_job(request, result);
    } else if (status) {
        complete_request(request, NULL, status, result->message);
    } else {
        struct myco_err err = {0};
        struct job_attempt *attempt = start_attempt(worker, result->value, &err);
        wake_idle_take_request(worker); /* One notification may stand for several ready jobs. */
        if (attempt) {
            myco_list_append(&worker->spare_jobs, &attempt->spare_link);
            worker->spare_count++;
            complete_with_job(request);
        } else {
            complete_request(request, NULL, err.code, err.message);
        }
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
        complete_with_job(request);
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
    node_call(node, cancel_request, caller); /* Closing the node also ends the request. */
    if (node_waiter_wait(&caller->waiter, 0, NULL) == 0)
        myco_job_finish_async(*caller->job, MYCO_JOB_RELEASE, NULL, NULL, NULL);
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
    MYCO_LIST_EACH (link, &worker->handle.node->job_attempts) {
        struct job_attempt *attempt = MYCO_CONTAINER(link, struct job_attempt, link);
        struct myco_slice id = attempt->job.id;
        if (id.size == msg->data.size && memcmp(id.data, msg->data.data, id.size) == 0)
            report_progress(attempt);
    }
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
    node_handle_run((struct node_handle_task){&worker->handle, run_stop});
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
    while (!myco_list_empty(&node->job_attempts))
        end_attempt(
            MYCO_CONTAINER(node->job_attempts.next, struct job_attempt, link), MYCO_ECLOSED);
}
