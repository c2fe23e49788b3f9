/* The job attempts that this node runs.
 *
 *     taken ─→ running ─ outcome ─→ being recorded ─→ freed
 *                 └─→ lost ─ outcome ─→ freed
 *
 * An attempt is lost when the queue rejects a renewal, when none succeeds for the job's timeout, or
 * when this node takes the job again. It is kept until its handler ends, so that the handler cannot
 * push a successor. An outcome that cannot be recorded is sent again until the attempt times out. */
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/parse_units.h"
#include "core/jobs/workers_internal.h"

#define RENEWALS_PER_TIMEOUT 4
#define OUTCOME_RETRY_MS     250
#define RELEASE_TIMEOUT_MS   2000
/* A host that takes jobs without a worker may never report on them. Such an attempt is forgotten this
 * long after its timeout. */
#define UNREPORTED_GRACE_MS 60000

/* A request in flight. It can outlast its attempt. */
struct report {
    struct core_jobs *jobs;
    uint64_t job_hash, token, sent_ns;
    myco_result_cb cb; /* NULL if the core has sent it. */
    void *data;
};

static uint64_t hash_job(struct myco_slice queue, struct myco_slice id)
{
    uint64_t hashes[] = {myco_hash(queue.data, queue.size), myco_hash(id.data, id.size)};
    return myco_hash(hashes, sizeof hashes);
}

static uint64_t hash_job_of(const struct myco_schedule *request)
{
    return hash_job(myco_str(request->queue), myco_str(request->id));
}

static uint64_t elapsed_ms(const struct core_job_attempt *attempt)
{
    return myco_elapsed_ms(attempt->jobs->core->env);
}

const char *core_job_describe_end(int status)
{
    return status == MYCO_ENOTFOUND ? "the job was cancelled"
           : status == MYCO_EFENCED ? "this attempt to run the job has timed out"
           : status == MYCO_EEXISTS ? "cannot watch the job: it already has a callback"
           : status                 ? myco_strerror(status)
                                    : "";
}

static bool is_loss(int status)
{
    return status == MYCO_ENOTFOUND || status == MYCO_EFENCED;
}

static void stop_renewing(struct core_job_attempt *attempt, int status)
{
    myco_result_cb on_end = attempt->on_end;
    if (attempt->renewed_in) {
        myco_timer_stop(&attempt->timer);
        core_local_queue_unref(attempt->renewed_in);
    }
    attempt->renewed_in = NULL;
    attempt->on_end = NULL;
    struct myco_result result = {.status = status, .message = core_job_describe_end(status)};
    if (on_end) MYCO_COMPLETE(on_end, attempt->on_end_data, &result);
}

static void lose_attempt(struct core_job_attempt *attempt, int status)
{
    if (attempt->lost_status || attempt->outcome) return;
    attempt->lost_status = status;
    stop_renewing(attempt, status);
}

/* After a stall, the timer has not run yet. */
static void check_timeout(struct core_job_attempt *attempt)
{
    if (attempt->renewed_in && elapsed_ms(attempt) >= attempt->expires_ms)
        lose_attempt(attempt, MYCO_EFENCED);
}

/* With a `token` of 0, returns the oldest attempt whose handler is running. A push does not tell
 * from which handler it comes, so it is rejected while any of them has lost its attempt. */
static struct core_job_attempt *find_attempt(
    struct core_jobs *jobs, uint64_t job_hash, uint64_t token)
{
    struct core_job_attempt *found = NULL;
    for (struct core_job_attempt *attempt = myco_map_get(&jobs->attempts, job_hash); attempt;
         attempt = attempt->older)
        if (token ? attempt->token == token : !attempt->outcome) found = attempt;
    if (found) check_timeout(found);
    return found;
}

static void free_attempt(struct core_job_attempt *attempt)
{
    MYCO_MAP_UNCHAIN(&attempt->jobs->attempts, attempt->job_hash, attempt, older);
    myco_timer_stop(&attempt->timer);
    myco_list_remove(&attempt->worker_link);
    myco_buf_free(&attempt->spare_reply);
    myco_free(attempt);
}

/* ── Requests ── */

static struct myco_schedule make_request(
    const struct core_job_attempt *attempt, enum myco_schedule_operation verb)
{
    return (struct myco_schedule){.size = sizeof(struct myco_schedule),
        .verb = verb,
        .queue = attempt->queue,
        .id = attempt->id,
        .fence = attempt->token,
        .progress = attempt->percent_done,
        .delay_ms = attempt->delay_ms,
        .final = attempt->is_final,
        .text = attempt->text};
}

/* Rejects a request locally if its attempt is lost. A cancelled job keeps its slot of a limit until
 * the queue receives an outcome. */
static void send_report(struct core_jobs *jobs, const struct core_job_attempt *attempt,
    const struct myco_schedule *request, myco_result_cb on_result, myco_result_cb cb, void *data)
{
    struct report *report = myco_alloc(sizeof *report);
    *report = (struct report){jobs, attempt ? attempt->job_hash : 0, request->fence,
        myco_now_ns(jobs->core->env), cb, data};
    int status = attempt ? attempt->lost_status : 0;
    bool is_outcome = attempt && attempt->outcome == request->verb;
    jobs->requests_in_flight++;
    if (status && !(is_outcome && status == MYCO_ENOTFOUND))
        core_fail_later(jobs->core, status, core_job_describe_end(status), on_result, report);
    else
        core_schedule_send(jobs->core, request,
            is_outcome && attempt->has_successor ? CORE_SEND_AFTER_PUSHES : 0, on_result, report);
}

void core_jobs_on_reply(struct core_jobs *jobs)
{
    jobs->requests_in_flight--;
    if (jobs->on_released) myco_timer_start(&jobs->release_timer, 0, 0);
}

static void end_report(const struct myco_result *result, void *data)
{
    struct report *report = data;
    core_jobs_on_reply(report->jobs);
    if (report->cb) MYCO_COMPLETE(report->cb, report->data, result);
    myco_free(report);
}

/* ── Renewals ── */

static void start_timer(struct core_job_attempt *attempt)
{
    uint64_t remaining_ms = saturating_sub(attempt->expires_ms, elapsed_ms(attempt));
    uint64_t period_ms = attempt->timeout_ms / RENEWALS_PER_TIMEOUT + 1;
    if (attempt->renewed_in)
        myco_timer_start(&attempt->timer, min_u64(remaining_ms, period_ms), 0);
    else if (!attempt->has_worker)
        myco_timer_start(&attempt->timer, remaining_ms + UNREPORTED_GRACE_MS, 0);
}

static void on_progress_reported(const struct myco_result *result, void *data)
{
    const struct report *report = data;
    struct core_job_attempt *attempt = find_attempt(report->jobs, report->job_hash, report->token);
    if (attempt && !attempt->outcome) {
        if (!report->cb) attempt->is_renewing = false;
        if (is_loss(result->status)) lose_attempt(attempt, result->status);
        if (result->status == 0) {
            attempt->expires_ms = elapsed_ms(attempt) + attempt->timeout_ms;
            attempt->confirmed_ns = max_u64(attempt->confirmed_ns, report->sent_ns);
            if (!attempt->has_worker) start_timer(attempt);
        }
        if (attempt->needs_renewal) core_job_attempt_renew(attempt);
    }
    end_report(result, data);
}

/* At most one renewal is in flight. It also stores the progress. */
void core_job_attempt_renew(struct core_job_attempt *attempt)
{
    attempt->needs_renewal = attempt->is_renewing;
    if (attempt->is_renewing || attempt->lost_status || attempt->outcome ||
        attempt->jobs->is_stopped || attempt->jobs->core->is_closing)
        return;
    struct myco_schedule renewal = make_request(attempt, MYCO_SCHEDULE_PROGRESS);
    renewal.timeout_ms = (unsigned)max_u64(
        attempt->timeout_ms / RENEWALS_PER_TIMEOUT, attempt->jobs->core->timeout_ms);
    attempt->is_renewing = true;
    send_report(attempt->jobs, attempt, &renewal, on_progress_reported, NULL, NULL);
}

static struct core_job_attempt *find_running(
    struct myco_core *core, const struct myco_schedule *request, int *status)
{
    struct core_jobs *jobs = core->jobs->workers;
    struct core_job_attempt *attempt = find_attempt(jobs, hash_job_of(request), request->fence);
    *status = jobs->is_stopped               ? MYCO_ECLOSED
              : attempt && !attempt->outcome ? attempt->lost_status
                                             : MYCO_EFENCED;
    return *status ? NULL : attempt;
}

int core_job_set_progress(struct myco_core *core, const struct myco_schedule *request)
{
    int status;
    struct core_job_attempt *attempt = find_running(core, request, &status);
    if (!attempt) return status;
    attempt->percent_done = request->progress;
    if (request->text) myco_text_copy(attempt->text, sizeof attempt->text, request->text);
    core_job_attempt_renew(attempt);
    return 0;
}

int core_job_watch(
    struct myco_core *core, const struct myco_schedule *request, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    int status;
    struct core_job_attempt *attempt = find_running(core, request, &status);
    if (!attempt) return status;
    if (attempt->on_end) return MYCO_EEXISTS;
    attempt->on_end = cb;
    attempt->on_end_data = data;
    return 0;
}

int core_job_confirm(struct myco_core *core, struct myco_slice queue, struct myco_slice id,
    uint64_t token, uint64_t since_ns)
{
    struct core_jobs *jobs = core->jobs->workers;
    struct core_job_attempt *attempt = find_attempt(jobs, hash_job(queue, id), token);
    if (!attempt || attempt->outcome) return 0;
    if (attempt->lost_status || attempt->confirmed_ns >= since_ns) return attempt->lost_status;
    if (!attempt->is_renewing) core_job_attempt_renew(attempt);
    return MYCO_EBUSY;
}

void core_jobs_on_cancellation(struct core_jobs *jobs, const char *queue, struct myco_slice id)
{
    struct core_job_attempt *attempt = myco_map_get(&jobs->attempts, hash_job(myco_str(queue), id));
    if (attempt && attempt->renewed_in) core_job_attempt_renew(attempt);
}

/* ── Outcomes ── */

static bool may_send_again(const struct core_job_attempt *attempt)
{
    const struct core_jobs *jobs = attempt->jobs;
    return elapsed_ms(attempt) < attempt->expires_ms && (!jobs->is_stopped || jobs->on_released);
}

static void on_outcome_reported(const struct myco_result *result, void *data)
{
    const struct report *report = data;
    struct core_job_attempt *attempt = find_attempt(report->jobs, report->job_hash, report->token);
    bool has_failed = result->status && !is_loss(result->status) && attempt->has_worker;
    if (has_failed && may_send_again(attempt)) {
        myco_timer_start(&attempt->timer, OUTCOME_RETRY_MS, 0);
    } else {
        if (has_failed && !attempt->lost_status && !report->jobs->is_stopped)
            MYCO_WARN(report->jobs->core->env->log, "cytoplasm",
                "cannot record the outcome of a job before its timeout, so it may run again",
                "queue=%s id=%s error=\"%s\"", attempt->queue, attempt->id, result->message);
        free_attempt(attempt);
    }
    end_report(result, data);
}

/* A cluster with older nodes cannot release or postpone a job, so the attempt fails instead. */
static void replace_unsupported_outcome(struct core_job_attempt *attempt)
{
    struct myco_core *core = attempt->jobs->core;
    bool is_postponed = attempt->outcome == MYCO_SCHEDULE_POSTPONE;
    enum myco_feature feature = is_postponed ? MYCO_FEATURE_JOB_LIMITS : MYCO_FEATURE_JOB_CONTROL;
    if (!is_postponed && attempt->outcome != MYCO_SCHEDULE_RELEASE) return;
    if (!core->joined || myco_state_feature(core->state, feature)) return;
    attempt->outcome = MYCO_SCHEDULE_FAIL;
    attempt->delay_ms = max_u64(attempt->delay_ms, 1); /* 0 would select the backoff. */
    snprintf(attempt->text, sizeof attempt->text,
        "cannot %s the job: the cluster feature %s is not active",
        is_postponed ? "postpone" : "return", myco_feature_name(feature));
    MYCO_WARN(core->env->log, "cytoplasm", "an attempt at a job fails",
        "queue=%s id=%s reason=\"%s\"", attempt->queue, attempt->id, attempt->text);
}

static void finish_attempt(struct core_job_attempt *attempt, const struct myco_schedule *outcome,
    myco_result_cb cb, void *data)
{
    attempt->outcome = outcome->verb;
    attempt->delay_ms = outcome->delay_ms;
    attempt->is_final = outcome->final;
    myco_text_copy(attempt->text, sizeof attempt->text, outcome->text ? outcome->text : "");
    if (attempt->has_worker || !cb) replace_unsupported_outcome(attempt);
    /* A renewal whose reply was lost may have extended the attempt until then. */
    attempt->expires_ms = elapsed_ms(attempt) + attempt->timeout_ms;
    myco_timer_stop(&attempt->timer);
    myco_list_remove(&attempt->worker_link);
    struct myco_schedule request = make_request(attempt, attempt->outcome);
    request.timeout_ms = outcome->timeout_ms;
    send_report(attempt->jobs, attempt, &request, on_outcome_reported, cb, data);
    stop_renewing(attempt, 0);
}

void core_job_attempt_release(struct core_job_attempt *attempt)
{
    struct myco_schedule release = {.verb = MYCO_SCHEDULE_RELEASE,
        .timeout_ms = attempt->jobs->is_stopped ? RELEASE_TIMEOUT_MS : 0};
    if (!attempt->jobs->core->is_closing) finish_attempt(attempt, &release, NULL, NULL);
}

/* ── Starting ── */

static void on_timer(void *data)
{
    struct core_job_attempt *attempt = data;
    if (attempt->outcome) {
        replace_unsupported_outcome(attempt); /* The node may have joined since. */
        struct myco_schedule request = make_request(attempt, attempt->outcome);
        send_report(attempt->jobs, attempt, &request, on_outcome_reported, NULL, NULL);
    } else if (!attempt->has_worker) {
        free_attempt(attempt);
    } else {
        check_timeout(attempt);
        if (attempt->on_end || !attempt->needs_watch) core_job_attempt_renew(attempt);
        start_timer(attempt);
    }
}

static void end_older_attempts(struct core_job_attempt *newest)
{
    for (struct core_job_attempt *older = newest->older, *next; older; older = next) {
        next = older->older;
        if (older->outcome) continue;
        if (older->has_worker)
            lose_attempt(older, MYCO_EFENCED);
        else
            free_attempt(older);
    }
}

/* A job's attempts are linked by descending token, because the reply that starts an attempt can
 * arrive after that of a later one. Only the newest attempt can be running. */
static void insert_attempt(struct core_job_attempt *attempt)
{
    struct core_job_attempt *newer = myco_map_get(&attempt->jobs->attempts, attempt->job_hash);
    if (!newer || newer->token <= attempt->token) {
        attempt->older = myco_map_put(&attempt->jobs->attempts, attempt->job_hash, attempt);
        end_older_attempts(attempt);
        return;
    }
    while (newer->older && newer->older->token > attempt->token) newer = newer->older;
    attempt->older = newer->older;
    newer->older = attempt;
    lose_attempt(attempt, MYCO_EFENCED);
}

struct core_job_attempt *core_job_attempt_start(
    struct core_jobs *jobs, struct core_local_queue *queue, struct myco_slice reply)
{
    struct myco_reader in = myco_reader(reply.data, reply.size);
    struct myco_slice name = myco_jobs_queue_name(myco_read_slice(&in));
    struct myco_job job;
    if (!myco_job_decode(reply, &job) || !job.fence) return NULL;
    struct core_job_attempt *attempt = myco_alloc(sizeof *attempt);
    attempt->jobs = jobs;
    attempt->job_hash = hash_job(name, job.id);
    attempt->token = job.fence;
    attempt->timeout_ms = job.timeout_ms;
    attempt->expires_ms = elapsed_ms(attempt) + job.timeout_ms;
    attempt->has_worker = queue != NULL;
    attempt->renewed_in = queue;
    if (queue) queue->refcount++;
    memcpy(attempt->queue, name.data, min_u64(name.size, MYCO_STATE_NAME_MAX));
    memcpy(attempt->id, job.id.data, min_u64(job.id.size, MYCO_SCHEDULE_ID_MAX));
    myco_list_init(&attempt->worker_link);
    myco_timer_init(&attempt->timer, jobs->core->env, on_timer, attempt);
    start_timer(attempt);
    insert_attempt(attempt);
    return attempt;
}

static void on_taken_without_worker(const struct myco_result *result, void *data)
{
    const struct report *report = data;
    if (result->status == 0) core_job_attempt_start(report->jobs, NULL, result->value);
    end_report(result, data);
}

void core_jobs_start_operation(
    struct myco_core *core, const struct myco_schedule *request, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct core_jobs *jobs = core->jobs->workers;
    if (request->verb == MYCO_SCHEDULE_TAKE) {
        send_report(jobs, NULL, request, on_taken_without_worker, cb, data);
        return;
    }
    struct core_job_attempt *attempt = find_attempt(jobs, hash_job_of(request), request->fence);
    if (!attempt || attempt->outcome || !(request->fence || request->successor)) {
        send_report(jobs, NULL, request, end_report, cb, data);
    } else if (request->successor) {
        struct myco_schedule push = *request;
        push.fence = attempt->token;
        attempt->has_successor = true;
        send_report(jobs, attempt, &push, end_report, cb, data);
    } else if (request->verb == MYCO_SCHEDULE_PROGRESS) {
        attempt->percent_done = request->progress;
        send_report(jobs, attempt, request, on_progress_reported, cb, data);
    } else {
        finish_attempt(attempt, request, cb, data);
    }
}

/* ── Stopping ── */

#define EACH_ATTEMPT(attempt, jobs)                                                                \
    MYCO_MAP_EACH (struct core_job_attempt, newest, &(jobs)->attempts)                             \
        for (struct core_job_attempt *attempt = newest; attempt; attempt = attempt->older)

void core_jobs_stop(struct myco_core *core)
{
    struct core_jobs *jobs = core->jobs->workers;
    jobs->is_stopped = true;
    core_workers_stop(jobs);
    EACH_ATTEMPT(attempt, jobs) stop_renewing(attempt, MYCO_ECLOSED);
}

static void stop_releasing(struct core_jobs *jobs)
{
    jobs->on_released = NULL;
    myco_timer_stop(&jobs->release_timer);
    myco_timer_stop(&jobs->release_deadline);
}

static void finish_releasing(void *data)
{
    struct core_jobs *jobs = data;
    void (*done)(void *) = jobs->on_released;
    stop_releasing(jobs);
    if (jobs->attempts.count)
        MYCO_WARN(jobs->core->env->log, "cytoplasm",
            "could not return running jobs to their queues; they will be retried after their "
            "timeout",
            "jobs=%u", (unsigned)jobs->attempts.count);
    done(jobs->core);
}

/* Runs again after each reply, which may bring another job. */
static void release_running_jobs(void *data)
{
    struct core_jobs *jobs = data;
    EACH_ATTEMPT(attempt, jobs)
    {
        if (!attempt->outcome) core_job_attempt_release(attempt);
    }
    if (!jobs->requests_in_flight && !jobs->attempts.count) finish_releasing(jobs);
}

void core_jobs_release_all(struct myco_core *core, void (*done)(void *core))
{
    struct core_jobs *jobs = core->jobs->workers;
    core_jobs_stop(core);
    jobs->on_released = done;
    myco_timer_start(&jobs->release_deadline, RELEASE_TIMEOUT_MS, 0);
    release_running_jobs(jobs);
}

void core_jobs_open(struct myco_core *core)
{
    struct core_jobs *jobs = core->jobs->workers = myco_alloc(sizeof *jobs);
    jobs->core = core;
    myco_list_init(&jobs->workers);
    myco_timer_init(&jobs->release_timer, core->env, release_running_jobs, jobs);
    myco_timer_init(&jobs->release_deadline, core->env, finish_releasing, jobs);
}

void core_jobs_take_over(struct myco_core *core, struct myco_core *old)
{
    struct core_jobs *unused = core->jobs->workers;
    core->jobs->workers = old->jobs->workers;
    core->jobs->workers->core = core;
    old->jobs->workers = unused;
    unused->core = old;
}

void core_jobs_close(struct myco_core *core)
{
    stop_releasing(core->jobs->workers);
    core_jobs_stop(core);
}

void core_jobs_free(struct myco_core *core)
{
    struct core_jobs *jobs = core->jobs->workers;
    MYCO_MAP_EACH_KEY (job_hash, &jobs->attempts)
        for (struct core_job_attempt *attempt; (attempt = myco_map_get(&jobs->attempts, job_hash));)
            free_attempt(attempt);
    myco_map_free(&jobs->attempts);
    core_workers_free(jobs);
    myco_free(jobs);
}

bool core_jobs_are_running(const struct myco_core *core)
{
    return core->jobs->workers->attempts.count > 0;
}

/* A job that was taken without a worker has no handler, so a test can let it time out. */
void core_jobs_add_work(struct myco_core *core, struct core_pending_work *work)
{
    EACH_ATTEMPT(attempt, core->jobs->workers)
    {
        if (!attempt->lost_status && core_queue_has_worker(core, attempt->queue))
            CORE_WORK_IN_PROGRESS(work,
                "the handler of the job %s in the queue %s has not finished", attempt->id,
                attempt->queue);
    }
}

void core_jobs_check_timeouts(struct myco_core *core)
{
    EACH_ATTEMPT(attempt, core->jobs->workers) check_timeout(attempt);
}
