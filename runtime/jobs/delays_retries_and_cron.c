/* The state transitions of delayed messages, schedules and jobs. See jobs_and_schedules.h. */
#include "jobs/jobs_and_schedules.h"

#include <string.h>

#include "base/assert.h"
#include "base/backoff.h"
#include "base/cron.h"
#include "base/err.h"
#include "base/numbers.h"
#include "jobs/job_queues.h"
#include "stream/subjects.h"

#define MISSED_AFTER_MS 60000   /* A firing that is later than this counts as missed. */
#define BACKOFF_MS_MAX  3600000 /* Doubling stops here. */
#define DELAY_MS_MAX    (UINT64_C(366) * 10 * 24 * 3600 * 1000)

static void set_error(struct myco_jobs_outcome *out, int status, const char *reason)
{
    out->status = status;
    out->reason = reason;
}

/* Parses a schedule's expression, and loads its time zone. Returns false with `err` set. */
static bool load_cron(const struct myco_jobs_record *record,
    const struct myco_jobs_context *context, struct myco_cron *cron, const struct myco_zone **zone,
    struct myco_err *err)
{
    char expr[MYCO_JOBS_TEXT_MAX + 1] = "";
    MYCO_ASSERT(record->cron_expr.size < sizeof expr); /* myco_jobs_read() has checked it. */
    memcpy(expr, record->cron_expr.data, record->cron_expr.size);
    if (myco_cron_parse(cron, expr, err)) return false;
    *zone = cron->zone[0] ? context->load_zone(cron->zone, err, context->data) : NULL;
    return *zone || !cron->zone[0];
}

bool myco_jobs_has_time_zone(
    const struct myco_jobs_record *schedule, const struct myco_jobs_context *context)
{
    struct myco_cron cron;
    const struct myco_zone *zone;
    return load_cron(schedule, context, &cron, &zone, &(struct myco_err){0});
}

/* Returns the schedule's first firing after `after_ms`, or 0 with `err` set. */
static uint64_t next_fire_ms(const struct myco_jobs_record *record,
    const struct myco_jobs_context *context, uint64_t after_ms, struct myco_err *err)
{
    struct myco_cron cron;
    const struct myco_zone *zone;
    if (!load_cron(record, context, &cron, &zone, err)) return 0;
    uint64_t next = myco_cron_next(&cron, zone, after_ms - context->clock_lead_ms);
    if (!next)
        myco_err(err, MYCO_EINVAL,
            "cron: \"%.*s\" does not fire within nine years, so it cannot be scheduled",
            (int)record->cron_expr.size, (const char *)record->cron_expr.data);
    return next ? next + context->clock_lead_ms : 0;
}

static void reschedule_cron(
    struct myco_jobs_outcome *out, const struct myco_jobs_context *context, uint64_t after_ms)
{
    out->record.due_ms =
        out->record.is_paused ? 0 : next_fire_ms(&out->record, context, after_ms, &out->err);
}

void myco_jobs_end_run(const struct myco_jobs_record *current,
    const struct myco_jobs_context *context, bool has_fired, struct myco_jobs_outcome *out)
{
    memset(out, 0, sizeof *out);
    out->record = *current;
    out->op = current->kind == MYCO_JOBS_CRON ? MYCO_JOBS_PUT : MYCO_JOBS_DEL;
    if (current->kind != MYCO_JOBS_CRON) return;
    reschedule_cron(out, context,
        current->missed_policy == MYCO_MISSED_ALL ? current->due_ms : context->now_ms);
    out->record.last_fired_ms = has_fired ? current->due_ms : current->last_fired_ms;
    out->record.fired_count += has_fired;
    out->record.skipped_count += !has_fired;
}

/* Deletes a job, or replaces it by its successor. */
static void end_job(struct myco_jobs_outcome *out, uint64_t now_ms)
{
    struct myco_job_successor successor = out->record.successor;
    out->op = successor.record.size ? MYCO_JOBS_PUT : MYCO_JOBS_DEL;
    if (!successor.record.size) return;
    bool is_valid = myco_jobs_read(successor.record, &out->record);
    MYCO_ASSERT(is_valid); /* It was checked with the record that contains it. */
    out->record.may_follow = false;
    out->record.created_ms = now_ms;
    out->record.due_ms = successor.due_ms;
    out->record.queue_order = successor.queue_order;
}

static void fail_attempt(struct myco_jobs_outcome *out, const struct myco_jobs_record *current,
    uint64_t now_ms, uint64_t delay_ms, bool final, struct myco_slice reason)
{
    unsigned doublings = current->attempt_count - (current->attempt_count > 0);
    uint64_t backoff_ms = myco_backoff(current->backoff_ms,
        max_u64(current->backoff_ms, BACKOFF_MS_MAX), doublings < 20 ? doublings : 20);
    if (delay_ms > DELAY_MS_MAX) delay_ms = DELAY_MS_MAX;
    bool is_out_of_retries = final || current->attempt_count > current->retries;
    out->op = MYCO_JOBS_PUT;
    out->record.state = is_out_of_retries ? MYCO_JOB_DEAD : MYCO_JOB_WAITING;
    out->record.due_ms = is_out_of_retries ? 0 : now_ms + (delay_ms ? delay_ms : backoff_ms);
    out->record.note = reason;
    out->fails_attempt = true;
    out->discards_dead_job = is_out_of_retries && current->successor.record.size;
    if (out->discards_dead_job) end_job(out, now_ms);
}

static void start_attempt(struct myco_jobs_outcome *out, const struct myco_jobs_record *current,
    uint64_t node, const struct myco_jobs_context *context)
{
    out->op = MYCO_JOBS_PUT;
    out->record.state = MYCO_JOB_RUNNING;
    out->record.due_ms = context->now_ms + current->timeout_ms;
    out->record.attempt_count++;
    out->record.fence_token = context->job_sequence;
    out->record.node = node;
    out->record.percent_done = 0;
}

static struct myco_queue_limits queue_limits(
    const struct myco_jobs_request *request, const struct myco_jobs_context *context)
{
    if (!context->queues) return (struct myco_queue_limits){0};
    return myco_job_queues_find(context->queues, myco_jobs_queue_name(request->key)).limits;
}

/* Moves the job to the end of its queue, unless its key's jobs run in order. Otherwise, jobs that
 * are postponed again and again could take every start from those that they are waiting for. */
static void postpone_job(struct myco_jobs_record *job, const struct myco_jobs_request *request,
    const struct myco_jobs_context *context)
{
    job->due_ms += min_u64(request->delay_ms, DELAY_MS_MAX);
    if (!job->job_key.size || queue_limits(request, context).key_concurrency != 1)
        job->queue_order = context->job_sequence;
}

static bool is_current_attempt(
    const struct myco_jobs_request *request, const struct myco_jobs_record *job)
{
    return job->state == MYCO_JOB_RUNNING && job->fence_token == request->fence_token;
}

/* Applies a worker's report. It is rejected unless it belongs to the running attempt. */
static void apply_worker_report(struct myco_jobs_outcome *out,
    const struct myco_jobs_request *request, const struct myco_jobs_record *current,
    const struct myco_jobs_context *context)
{
    if (!is_current_attempt(request, current)) {
        set_error(out, MYCO_EFENCED,
            current->state == MYCO_JOB_RUNNING
                ? "this attempt to run the job is no longer valid: another attempt is in progress"
                : "this attempt to run the job has timed out");
    } else if (current->is_cancelled && request->verb == MYCO_VERB_TOUCH) {
        set_error(out, MYCO_ENOTFOUND, "the job was cancelled");
    } else if (current->is_cancelled || request->verb == MYCO_VERB_DONE) {
        out->was_cancelled = current->is_cancelled;
        out->completes_job = !current->is_cancelled;
        end_job(out, context->now_ms);
    } else if (request->verb == MYCO_VERB_FAIL) {
        fail_attempt(out, current, context->now_ms, request->delay_ms, request->disables_retry,
            request->text);
    } else if (request->verb == MYCO_VERB_RELEASE || request->verb == MYCO_VERB_POSTPONE) {
        out->op = MYCO_JOBS_PUT;
        out->record.state = MYCO_JOB_WAITING;
        out->record.due_ms = context->now_ms;
        out->record.attempt_count -= current->attempt_count > 0;
        if (request->verb == MYCO_VERB_POSTPONE) postpone_job(&out->record, request, context);
    } else {
        out->op = MYCO_JOBS_PUT;
        out->record.due_ms = context->now_ms + current->timeout_ms;
        out->record.percent_done = request->percent_done;
        if (request->text.size) out->record.note = request->text;
    }
}

static int check_new_record(const struct myco_jobs_record *record, struct myco_err *err)
{
    if (record->kind < MYCO_JOBS_JOB) return myco_subject_check_short_only(record->subject, err);
    if (record->kind == MYCO_JOBS_JOB && record->timeout_ms == 0)
        return myco_err(err, MYCO_EINVAL, "a job requires a timeout greater than 0");
    return 0;
}

static void add_cron(struct myco_jobs_outcome *out, const struct myco_jobs_record *current,
    const struct myco_jobs_context *context)
{
    struct myco_jobs_record *updated = &out->record;
    bool is_same_expr = current && myco__bytes_equal(current->cron_expr, updated->cron_expr);
    updated->due_ms = next_fire_ms(updated, context, context->now_ms, &out->err);
    if (!updated->due_ms) return;
    if (current) {
        updated->created_ms = current->created_ms;
        updated->is_paused = current->is_paused;
        updated->last_fired_ms = current->last_fired_ms;
        updated->fired_count = current->fired_count;
        updated->skipped_count = current->skipped_count;
    }
    if (is_same_expr) updated->due_ms = current->due_ms; /* Do not skip a run that is due. */
    if (updated->is_paused) updated->due_ms = 0;
    out->op = MYCO_JOBS_PUT;
}

/* Stores a queue's settings. They are deleted if they are the defaults. */
static void set_queue(struct myco_jobs_outcome *out, const struct myco_jobs_record *current,
    struct myco_queue_limits limits, bool is_paused)
{
    static const struct myco_jobs_record defaults = {.kind = MYCO_JOBS_QUEUE};
    const struct myco_jobs_record *old = current ? current : &defaults;
    if (is_paused == old->is_paused && memcmp(&limits, &old->limits, sizeof limits) == 0) return;
    out->record = defaults;
    out->record.limits = limits;
    out->record.is_paused = is_paused;
    bool is_default = !is_paused && memcmp(&limits, &defaults.limits, sizeof limits) == 0;
    out->op = is_default ? MYCO_JOBS_DEL : MYCO_JOBS_PUT;
}

/* Adds the job in `out`, unless a job with its ID, or one that it must not overlap, is unfinished. */
static void add_job(struct myco_jobs_outcome *out, const struct myco_jobs_request *request,
    const struct myco_jobs_record *current, const struct myco_jobs_context *context)
{
    struct myco_jobs_record *job = &out->record;
    if (job->may_follow && request->fence_token && (!current || current->is_cancelled)) {
        set_error(out, MYCO_ENOTFOUND, "cannot push a successor: the running job was cancelled");
    } else if (job->may_follow && request->fence_token && !is_current_attempt(request, current)) {
        set_error(out, MYCO_EFENCED, "cannot push a successor: the attempt has timed out");
    } else if (current && current->state != MYCO_JOB_DEAD) {
        /* An outbox may deliver a successor after the attempt that pushed it has ended. */
        bool has_started = current->fence_token != 0;
        bool follows = has_started && !current->successor.record.size &&
                       (job->may_follow || current->is_cancelled);
        struct myco_job_successor successor = {request->record, job->due_ms, job->queue_order};
        if (!follows) return;
        *job = *current;
        job->successor = successor;
    } else if (job->skips_overlap && context->queues &&
               myco_job_queues_is_key_busy(
                   context->queues, myco_jobs_queue_name(request->key), job->job_key)) {
        set_error(out, MYCO_EBUSY, "the schedule's previous job is unfinished");
    } else {
        job->may_follow = false;
        out->discards_dead_job = current != NULL;
    }
    out->op = MYCO_JOBS_PUT;
}

static void add_item(struct myco_jobs_outcome *out, const struct myco_jobs_request *request,
    const struct myco_jobs_record *current, const struct myco_jobs_context *context)
{
    struct myco_jobs_record *new_record = &out->record;
    if (!myco_jobs_read(request->record, new_record) || new_record->successor.record.size) {
        myco_err(&out->err, MYCO_EPROTO, "the delayed message, schedule or job is malformed");
        return;
    }
    if (check_new_record(new_record, &out->err)) return;
    uint64_t origin_ms = request->is_due_relative ? context->now_ms : context->clock_lead_ms;
    new_record->created_ms = context->now_ms;
    new_record->queue_order = context->job_sequence;
    if (new_record->kind == MYCO_JOBS_QUEUE) {
        set_queue(out, current, new_record->limits, current && current->is_paused);
    } else if (new_record->kind == MYCO_JOBS_CRON) {
        add_cron(out, current, context);
    } else if (new_record->due_ms > context->now_ms - origin_ms + DELAY_MS_MAX) {
        myco_err(&out->err, MYCO_EINVAL, "the due time is more than ten years in the future");
    } else {
        new_record->due_ms += origin_ms;
        if (new_record->kind == MYCO_JOBS_JOB)
            add_job(out, request, current, context);
        else
            out->op = MYCO_JOBS_PUT;
    }
}

static bool has_same_job_options(const struct myco_jobs_record *a, const struct myco_jobs_record *b)
{
    return a->pushes_job == b->pushes_job && a->priority == b->priority &&
           a->retries == b->retries && a->timeout_ms == b->timeout_ms &&
           a->backoff_ms == b->backoff_ms && a->skips_overlap == b->skips_overlap &&
           myco__bytes_equal(a->job_key, b->job_key);
}

/* Returns true if the same schedule was declared again, so that nothing needs to be logged. */
static bool is_schedule_unchanged(
    const struct myco_jobs_record *current, const struct myco_jobs_record *updated)
{
    return current && updated->kind == MYCO_JOBS_CRON &&
           current->missed_policy == updated->missed_policy &&
           has_same_job_options(current, updated) && current->due_ms == updated->due_ms &&
           myco__bytes_equal(current->cron_expr, updated->cron_expr) &&
           myco__bytes_equal(current->subject, updated->subject) &&
           myco__bytes_equal(current->data, updated->data);
}

static void set_paused(
    struct myco_jobs_outcome *out, bool paused, const struct myco_jobs_context *context)
{
    if (out->record.kind != MYCO_JOBS_CRON) {
        set_error(out, MYCO_EINVAL, "only a schedule or a whole queue can be paused");
        return;
    }
    if (out->record.is_paused == paused) return;
    out->op = MYCO_JOBS_PUT;
    out->record.is_paused = paused;
    reschedule_cron(out, context, context->now_ms);
}

static void make_due_now(struct myco_jobs_outcome *out, const struct myco_jobs_context *context)
{
    struct myco_jobs_record *updated = &out->record;
    if (updated->kind == MYCO_JOBS_JOB && updated->state == MYCO_JOB_RUNNING) {
        set_error(out, MYCO_EBUSY, "cannot start the job now: the job is running already");
        return;
    }
    /* This fails if the schedule cannot fire. */
    if (updated->kind == MYCO_JOBS_CRON) reschedule_cron(out, context, context->now_ms);
    if (updated->state == MYCO_JOB_DEAD) updated->attempt_count = 0;
    updated->state = MYCO_JOB_WAITING;
    updated->due_ms = context->now_ms;
    out->op = MYCO_JOBS_PUT;
}

static bool occupies_limited_slot(const struct myco_jobs_request *request,
    const struct myco_jobs_record *job, const struct myco_jobs_context *context)
{
    if (job->kind != MYCO_JOBS_JOB || job->state != MYCO_JOB_RUNNING) return false;
    struct myco_queue_limits limits = queue_limits(request, context);
    return limits.concurrency || (limits.key_concurrency && job->job_key.size);
}

/* Deletes a record, and a job's successor. A delayed message that is due may already have been
 * published. A job's handler takes time to stop, and counts against the limits until then. */
static void remove_item(struct myco_jobs_outcome *out, const struct myco_jobs_request *request,
    const struct myco_jobs_record *current, const struct myco_jobs_context *context)
{
    if (current->kind == MYCO_JOBS_DELAYED && current->due_ms <= context->now_ms &&
        !request->is_rejected) {
        set_error(out, MYCO_ENOTFOUND,
            "too late to cancel the delayed message: it is already being published");
    } else if (current->is_cancelled && !current->successor.record.size) {
        set_error(out, MYCO_ENOTFOUND, "the job is already cancelled, and its handler is stopping");
    } else if (occupies_limited_slot(request, current, context)) {
        out->op = MYCO_JOBS_PUT;
        out->record.is_cancelled = true;
        out->record.successor = (struct myco_job_successor){0};
    } else {
        out->op = MYCO_JOBS_DEL;
    }
}

void myco_jobs_apply(const struct myco_jobs_request *request,
    const struct myco_jobs_record *current, const struct myco_jobs_context *context,
    struct myco_jobs_outcome *out)
{
    bool is_pause_or_resume = request->verb == MYCO_VERB_PAUSE || request->verb == MYCO_VERB_RESUME;
    bool is_conditional = request->verb == MYCO_VERB_REMOVE || request->verb == MYCO_VERB_NOW;
    memset(out, 0, sizeof *out);
    if (request->verb == MYCO_VERB_ADD) {
        add_item(out, request, current, context);
        if (out->op == MYCO_JOBS_PUT && is_schedule_unchanged(current, &out->record))
            out->op = MYCO_JOBS_KEEP;
    } else if (is_pause_or_resume && myco_jobs_key_is_of_kind(request->key, MYCO_JOBS_QUEUE)) {
        set_queue(out, current, current ? current->limits : (struct myco_queue_limits){0},
            request->verb == MYCO_VERB_PAUSE);
    } else if (!current) {
        set_error(out, MYCO_ENOTFOUND,
            "no such delayed message, schedule or job: it may have finished or been cancelled");
    } else if (is_conditional && !myco_jobs_matches_states(current, request->state_mask)) {
        set_error(out, MYCO_ECONFLICT, "the job is no longer in the expected state");
    } else {
        out->record = *current;
        switch (request->verb) {
        case MYCO_VERB_REMOVE: remove_item(out, request, current, context); break;
        case MYCO_VERB_PAUSE:
        case MYCO_VERB_RESUME: set_paused(out, request->verb == MYCO_VERB_PAUSE, context); break;
        case MYCO_VERB_NOW: make_due_now(out, context); break;
        case MYCO_VERB_TAKE: start_attempt(out, current, request->node, context); break;
        default: apply_worker_report(out, request, current, context);
        }
    }
    if (out->err.code) out->status = out->err.code;
    if (out->status) out->op = MYCO_JOBS_KEEP;
    out->changed_count = out->op != MYCO_JOBS_KEEP;
}

bool myco_jobs_request_is_query(const struct myco_jobs_request *request)
{
    return request->verb == MYCO_VERB_LIST || request->verb == MYCO_VERB_QUEUES;
}

bool myco_jobs_handle_due(const struct myco_jobs_record *current,
    const struct myco_jobs_context *context, struct myco_jobs_outcome *out)
{
    if (current->kind != MYCO_JOBS_JOB) {
        bool is_missed = current->kind == MYCO_JOBS_CRON &&
                         current->missed_policy == MYCO_MISSED_SKIP &&
                         context->now_ms - current->due_ms > MISSED_AFTER_MS;
        myco_jobs_end_run(current, context, !is_missed, out);
        return !is_missed && !out->err.code;
    }
    memset(out, 0, sizeof *out);
    out->record = *current;
    if (current->is_cancelled)
        end_job(out, context->now_ms);
    else
        fail_attempt(out, current, context->now_ms, 0, false,
            myco_str("the worker did not respond before the timeout"));
    return false;
}
