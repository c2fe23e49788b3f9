/* Tracks this node's open job attempts, and returns them to their queues at a graceful shutdown. */
#include "core/schedule/requeue_at_shutdown.h"

#include <string.h>

#include "base/hash.h"
#include "core/schedule/schedule_internal.h"

#define JOB_REQUEUE_TIMEOUT_MS 2000
#define SWEEP_THRESHOLD_MIN    64

struct job_attempt {
    uint64_t fencing_token;
    uint64_t expires_ms; /* About when the attempt times out in the queue, at the latest. */
    unsigned timeout_ms;
    unsigned outcomes_in_flight; /* DONE, FAIL and RELEASE operations in flight. */
    bool has_outcome;            /* The worker has finished, even if the report then failed. */
    bool is_lost;                /* The job was cancelled, or the attempt has timed out. */
    bool has_successor;          /* This node has pushed one during the attempt. */
    bool tried_requeue; /* On shutdown, this node has tried to return the job to its queue. */
    char queue[MYCO_STATE_NAME_MAX + 1], id[MYCO_SCHEDULE_ID_MAX + 1];
};

struct core_job_attempts {
    struct myco_map open_by_job;   /* Hash of the job's key → struct job_attempt. */
    size_t sweep_threshold;        /* Expired attempts are dropped when there are this many. */
    unsigned operations_in_flight; /* Job operations that await their result. */
    struct myco_timer step_timer, deadline;
    void (*on_returned)(void *core); /* Set while running jobs are being requeued at shutdown. */
};

struct tracked_job_request {
    struct myco_core *core;
    enum myco_schedule_operation verb;
    uint64_t job_hash, fence;
    myco_result_cb cb;
    void *data;
};

static struct job_attempt *find_attempt(const struct tracked_job_request *operation)
{
    struct job_attempt *attempt =
        myco_map_get(&operation->core->scheduler->attempts->open_by_job, operation->job_hash);
    return attempt && attempt->fencing_token == operation->fence ? attempt : NULL;
}

/* Forgets timed-out attempts, because a host may take jobs and never report on them. */
static void drop_expired(struct core_job_attempts *attempts, uint64_t now_ms)
{
    struct myco_map live_attempts = {0};
    uint32_t cursor = 0;
    uint64_t job_hash;
    for (struct job_attempt *attempt;
         (attempt = myco_map_next(&attempts->open_by_job, &cursor, &job_hash));) {
        if (attempt->expires_ms < now_ms)
            myco_free(attempt);
        else
            myco_map_put(&live_attempts, job_hash, attempt);
    }
    myco_map_free(&attempts->open_by_job);
    attempts->open_by_job = live_attempts;
    attempts->sweep_threshold = 2 * (size_t)live_attempts.count + SWEEP_THRESHOLD_MIN;
}

static void record_taken_job(struct myco_core *core, struct myco_slice reply)
{
    struct core_job_attempts *attempts = core->scheduler->attempts;
    struct myco_reader in = myco_reader(reply.data, reply.size);
    struct myco_slice key = myco_read_slice(&in), queue = myco_timed_queue_name(key);
    struct myco_job job;
    uint64_t now_ms = myco_now_ms(core->env);
    if (!myco_job_decode(reply, &job)) return;
    if (attempts->open_by_job.count >= attempts->sweep_threshold) drop_expired(attempts, now_ms);
    struct job_attempt *attempt = myco_alloc(sizeof *attempt);
    attempt->fencing_token = job.fence;
    attempt->timeout_ms = job.timeout_ms;
    attempt->expires_ms = now_ms + job.timeout_ms;
    memcpy(attempt->queue, queue.data, min_u64(queue.size, MYCO_STATE_NAME_MAX));
    memcpy(attempt->id, job.id.data, min_u64(job.id.size, MYCO_SCHEDULE_ID_MAX));
    myco_free(myco_map_put(&attempts->open_by_job, myco_hash(key.data, key.size), attempt));
}

static void update_attempt_after_report(const struct tracked_job_request *operation, int status)
{
    struct job_attempt *attempt = find_attempt(operation);
    bool is_result = operation->verb != MYCO_SCHEDULE_PROGRESS;
    if (!attempt) return;
    bool is_lost = status == MYCO_EFENCED || status == MYCO_ENOTFOUND;
    if (is_result && (is_lost || status == 0)) {
        myco_map_del(&operation->core->scheduler->attempts->open_by_job, operation->job_hash);
        myco_free(attempt);
    } else if (is_result) {
        attempt->outcomes_in_flight--;
        attempt->has_outcome = true;
    } else {
        attempt->is_lost |= is_lost;
        attempt->expires_ms = myco_now_ms(operation->core->env) + attempt->timeout_ms;
    }
}

static void on_job_operation_result(const struct myco_result *result, void *data)
{
    struct tracked_job_request *operation = data;
    struct core_job_attempts *attempts = operation->core->scheduler->attempts;
    if (operation->verb != MYCO_SCHEDULE_TAKE)
        update_attempt_after_report(operation, result->status);
    else if (result->status == 0)
        record_taken_job(operation->core, result->value);
    attempts->operations_in_flight--;
    if (attempts->on_returned) myco_timer_start(&attempts->step_timer, 0, 0);
    MYCO_COMPLETE(operation->cb, operation->data, result);
    myco_free(operation);
}

void core_attempts_track(struct myco_core *core, const struct myco_schedule *request,
    const char *key, myco_result_cb *cb, void **data)
{
    struct tracked_job_request *operation = myco_alloc(sizeof *operation);
    *operation = (struct tracked_job_request){.core = core,
        .verb = request->verb,
        .job_hash = myco_hash_str(key),
        .fence = request->fence,
        .cb = *cb,
        .data = *data};
    struct job_attempt *attempt = find_attempt(operation);
    if (attempt && request->verb != MYCO_SCHEDULE_PROGRESS) attempt->outcomes_in_flight++;
    core->scheduler->attempts->operations_in_flight++;
    *cb = on_job_operation_result;
    *data = operation;
}

static struct job_attempt *attempt_at(struct myco_core *core, const char *key)
{
    return myco_map_get(&core->scheduler->attempts->open_by_job, myco_hash_str(key));
}

uint64_t core_attempts_on_successor(struct myco_core *core, const char *key)
{
    struct job_attempt *attempt = attempt_at(core, key);
    if (!attempt || attempt->outcomes_in_flight || attempt->has_outcome) return 0;
    attempt->has_successor = true;
    return attempt->expires_ms >= myco_now_ms(core->env) ? attempt->fencing_token : 0;
}

bool core_attempts_has_successor(struct myco_core *core, const char *key)
{
    const struct job_attempt *attempt = attempt_at(core, key);
    return attempt && attempt->has_successor;
}

static void finish_returning_jobs(void *data)
{
    struct myco_core *core = data;
    struct core_job_attempts *attempts = core->scheduler->attempts;
    void (*done)(void *) = attempts->on_returned;
    core_attempts_close(core);
    if (attempts->open_by_job.count)
        MYCO_WARN(core->env->log, "cytoplasm",
            "could not return running jobs to their queues; they will be retried after their "
            "timeout",
            "jobs=%u", (unsigned)attempts->open_by_job.count);
    done(core);
}

/* Returns a job to its queue. With older nodes it must be failed instead, which costs a retry. */
static void release_job(struct myco_core *core, struct job_attempt *attempt)
{
    bool can_release = myco_state_feature(core->state, MYCO_FEATURE_JOB_CONTROL);
    struct myco_schedule request = {.size = sizeof request,
        .verb = can_release ? MYCO_SCHEDULE_RELEASE : MYCO_SCHEDULE_FAIL,
        .queue = attempt->queue,
        .id = attempt->id,
        .fence = attempt->fencing_token,
        .delay_ms = 1,
        .text = "the worker's node stopped",
        .timeout_ms = JOB_REQUEUE_TIMEOUT_MS};
    attempt->tried_requeue = true;
    myco_core_schedule(core, &request, core_ignore_result, NULL); /* Failures are logged later. */
}

/* Requeues the running jobs. A job whose result is being sent is requeued only if sending fails. */
static void requeue_running_jobs(void *data)
{
    struct myco_core *core = data;
    struct core_job_attempts *attempts = core->scheduler->attempts;
    MYCO_MAP_EACH (struct job_attempt, attempt, &attempts->open_by_job)
        if (!attempt->tried_requeue && !attempt->outcomes_in_flight) release_job(core, attempt);
    if (!attempts->operations_in_flight) finish_returning_jobs(core);
}

void core_attempts_release_all(struct myco_core *core, void (*done)(void *core))
{
    struct core_job_attempts *attempts = core->scheduler->attempts;
    attempts->on_returned = done;
    myco_timer_start(&attempts->deadline, JOB_REQUEUE_TIMEOUT_MS, 0);
    requeue_running_jobs(core);
}

void core_attempts_open(struct myco_core *core)
{
    struct core_job_attempts *attempts = core->scheduler->attempts = myco_alloc(sizeof *attempts);
    attempts->sweep_threshold = SWEEP_THRESHOLD_MIN;
    myco_timer_init(&attempts->step_timer, core->env, requeue_running_jobs, core);
    myco_timer_init(&attempts->deadline, core->env, finish_returning_jobs, core);
}

void core_attempts_close(struct myco_core *core)
{
    struct core_job_attempts *attempts = core->scheduler->attempts;
    attempts->on_returned = NULL;
    myco_timer_stop(&attempts->step_timer);
    myco_timer_stop(&attempts->deadline);
}

void core_attempts_free(struct myco_core *core)
{
    struct core_job_attempts *attempts = core->scheduler->attempts;
    myco_map_free_with_values(&attempts->open_by_job);
    myco_free(attempts);
}

/* A job that was taken without a worker has no handler, so a test can let it time out. */
void core_attempts_add_work(struct myco_core *core, struct core_pending_work *work)
{
    MYCO_MAP_EACH (const struct job_attempt, attempt, &core->scheduler->attempts->open_by_job)
        if (!attempt->is_lost && !attempt->has_outcome &&
            core_queue_has_worker(core, attempt->queue))
            CORE_WORK_IN_PROGRESS(work,
                "the handler of the job %s in the queue %s has not finished", attempt->id,
                attempt->queue);
}
