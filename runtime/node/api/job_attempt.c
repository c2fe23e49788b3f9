/* See job_attempt.h. */
#include "node/api/job_attempt.h"

#include "base/mem.h"
#include "base/numbers.h"
#include "base/parse_units.h"
#include "core/schedule/schedule.h"

#define RENEWALS_PER_TIMEOUT 4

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

struct job_attempt *node_job_attempt_start(
    struct myco *node, const char *queue, struct myco_slice encoded_job, struct myco_err *err)
{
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
    myco_text_copy(attempt->queue, sizeof attempt->queue, queue);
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

static void report_outcome(struct myco *node, struct job_attempt *attempt,
    const struct myco_schedule *outcome, myco_result_cb cb, void *data)
{
    end_attempt(attempt, 0);
    attempt->is_finished = true;
    bool has_report_in_flight =
        attempt->is_reporting; /* If set, on_progress_reported() frees the attempt later. */
    myco_core_schedule(node->core, outcome, cb, data);
    if (!has_report_in_flight) node_handle_unref(&attempt->handle);
}

void node_job_return(struct job_attempt *attempt)
{
    struct myco *node = attempt->handle.node;
    struct myco_schedule release = make_job_operation(attempt, MYCO_SCHEDULE_RELEASE);
    if (!node->is_closing && node->core)
        report_outcome(node, attempt, &release, node_ignore_result, NULL);
}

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
    report_outcome(node, attempt, &job_operation, base->cb, base->data);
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

void node_job_confirm_cancellation(struct myco *node, struct myco_slice id)
{
    MYCO_LIST_EACH (link, &node->job_attempts) {
        struct job_attempt *attempt = MYCO_CONTAINER(link, struct job_attempt, link);
        if (myco__bytes_equal(attempt->job.id, id)) report_progress(attempt);
    }
}

void node_job_attempts_end(struct myco *node)
{
    while (!myco_list_empty(&node->job_attempts))
        end_attempt(
            MYCO_CONTAINER(node->job_attempts.next, struct job_attempt, link), MYCO_ECLOSED);
}
