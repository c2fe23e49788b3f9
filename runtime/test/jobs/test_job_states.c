/* The state machines of delayed messages, jobs and schedules. Would catch: an attempt that reports
 * after another one began; a job that is retried forever, or dies with retries left; a backoff that
 * does not grow, or has no limit; a schedule that fires what it should skip, skips what it should
 * fire, or forgets what is due when it is declared again; jobs out of order; and a record that is
 * not offered again after it was not processed. */
#include <stdio.h>
#include <string.h>

#include "jobs/due_and_priority_index.h"
#include "tap.h"

#define T0     1750000000000u /* 2025-06-15 15:06:40 UTC */
#define MINUTE 60000u

static const struct myco_zone *no_zone(const char *name, struct myco_err *err, void *data)
{
    (void)data;
    err->code = MYCO_ENOTFOUND;
    snprintf(err->message, sizeof err->message, "there is no %s", name);
    return NULL;
}

static struct myco_jobs_context world = {.now_ms = T0, .job_sequence = 1, .load_zone = no_zone};
static struct myco_buf kept[2]; /* The buffers into which the last two records point. */
static unsigned turn;

/* Encodes and decodes the record, as storing it in the table would. */
static struct myco_jobs_record keep(const struct myco_jobs_record *timed)
{
    struct myco_buf *buf = &kept[++turn % 2];
    struct myco_jobs_record back;
    myco_buf_clear(buf);
    myco_jobs_record_write(timed, buf);
    if (!myco_jobs_read(myco_buf_as_slice(buf), &back)) bail_out("a record can't be read back");
    return back;
}

static struct myco_jobs_outcome add(
    const struct myco_jobs_record *what, const struct myco_jobs_record *is)
{
    static struct myco_buf record;
    struct myco_jobs_outcome out;
    myco_buf_clear(&record);
    myco_jobs_record_write(what, &record);
    struct myco_jobs_request ask = {
        .verb = MYCO_VERB_ADD, .record = myco_buf_as_slice(&record), .is_due_relative = true};
    world.job_sequence++;
    myco_jobs_apply(&ask, is, &world, &out);
    return out;
}

static struct myco_jobs_outcome ask(
    enum myco_jobs_verb verb, uint64_t fence, const struct myco_jobs_record *is)
{
    struct myco_jobs_outcome out;
    struct myco_jobs_request ask = {.verb = verb, .fence_token = fence, .text = myco_str("why")};
    world.job_sequence++;
    myco_jobs_apply(&ask, is, &world, &out);
    return out;
}

/* ── jobs ── */

static const struct myco_jobs_record a_job = {
    .kind = MYCO_JOBS_JOB, .retries = 2, .timeout_ms = 30000, .backoff_ms = 1000};

static void test_job(void)
{
    struct myco_jobs_outcome out = add(&a_job, NULL);
    struct myco_jobs_record job = keep(&out.record);
    ok(out.op == MYCO_JOBS_PUT && job.due_ms == T0, "a job without a delay is due immediately");
    out = add(&a_job, &job);
    ok(out.op == MYCO_JOBS_KEEP && !out.status && !out.changed_count,
        "pushing an existing job again changes nothing");
    out = ask(MYCO_VERB_TAKE, 0, &job);
    job = keep(&out.record);
    uint64_t fence = job.fence_token;
    ok(job.state == MYCO_JOB_RUNNING && job.due_ms == T0 + 30000,
        "taking a job marks it as running, and starts its timeout");
    world.now_ms += 20000;
    out = ask(MYCO_VERB_TOUCH, fence, &job);
    job = keep(&out.record);
    is_int(job.due_ms, T0 + 50000, "touching a job restarts its timeout");
    world.now_ms += 30000;
    ok(!myco_jobs_handle_due(&job, &world, &out) && out.record.due_ms == world.now_ms + 1000,
        "a timeout ends the attempt, and schedules a retry after the backoff");
    job = keep(&out.record);
    is_int(ask(MYCO_VERB_DONE, fence, &job).status, MYCO_EFENCED,
        "completing a timed-out attempt fails with EFENCED");
    out = ask(MYCO_VERB_TAKE, 0, &job);
    job = keep(&out.record);
    ok(job.fence_token > fence, "the next attempt has a higher fencing token");
    is_int(ask(MYCO_VERB_DONE, fence, &job).status, MYCO_EFENCED,
        "the first attempt's token cannot complete the second attempt");
    out = ask(MYCO_VERB_FAIL, job.fence_token, &job);
    job = keep(&out.record);
    is_int(job.due_ms, world.now_ms + 2000, "the backoff doubles after the second failure");
    out = ask(MYCO_VERB_TAKE, 0, &job);
    job = keep(&out.record);
    out = ask(MYCO_VERB_FAIL, job.fence_token, &job);
    job = keep(&out.record);
    ok(job.state == MYCO_JOB_DEAD && job.due_ms == 0, "a job is dead once its retries are used up");
    ok(job.note.size == 3 && memcmp(job.note.data, "why", 3) == 0,
        "a dead job stores the reason for its last failure");
    out = add(&a_job, &job);
    ok(out.op == MYCO_JOBS_PUT && out.record.state == MYCO_JOB_WAITING,
        "pushing a job replaces a dead one");
    out = ask(MYCO_VERB_NOW, 0, &job);
    job = keep(&out.record);
    ok(job.state == MYCO_JOB_WAITING && job.attempt_count == 0,
        "running a dead job now resets its attempts");
    out = ask(MYCO_VERB_TAKE, 0, &job);
    job = keep(&out.record);
    is_int(
        ask(MYCO_VERB_DONE, job.fence_token, &job).op, MYCO_JOBS_DEL, "a completed job is deleted");
    is_int(ask(MYCO_VERB_DONE, job.fence_token, NULL).status, MYCO_ENOTFOUND,
        "completing a cancelled job fails with ENOTFOUND");
    job.attempt_count = 30, job.retries = 99;
    out = ask(MYCO_VERB_FAIL, job.fence_token, &job);
    is_int(out.record.due_ms, world.now_ms + 3600000, "the backoff is limited to one hour");
    job.backoff_ms = 86400000;
    out = ask(MYCO_VERB_FAIL, job.fence_token, &job);
    is_int(out.record.due_ms, world.now_ms + 86400000,
        "a backoff of more than one hour is neither shortened nor doubled");
    struct myco_jobs_request never = {
        .verb = MYCO_VERB_FAIL, .fence_token = job.fence_token, .delay_ms = UINT64_MAX};
    myco_jobs_apply(&never, &job, &world, &out);
    ok(out.record.due_ms > world.now_ms + 3600000,
        "an explicit retry delay may exceed one hour, and does not overflow");
    struct myco_jobs_record late = a_job;
    late.due_ms = UINT64_MAX;
    is_int(add(&late, NULL).status, MYCO_EINVAL,
        "a job with the maximum delay is rejected instead of overflowing");
}

static void test_delayed(void)
{
    world.now_ms = T0;
    struct myco_jobs_record later = {
        .kind = MYCO_JOBS_DELAYED, .due_ms = 1000, .subject = myco_str("a.b")};
    struct myco_jobs_outcome out = add(&later, NULL);
    later = keep(&out.record);
    is_int(later.due_ms, T0 + 1000, "a message's delay starts when it is stored");
    is_int(ask(MYCO_VERB_REMOVE, 0, &later).op, MYCO_JOBS_DEL,
        "a delayed message can be cancelled before it is due");
    world.now_ms += 1000;
    is_int(ask(MYCO_VERB_REMOVE, 0, &later).status, MYCO_ENOTFOUND,
        "a due message can no longer be cancelled");
    ok(myco_jobs_handle_due(&later, &world, &out) && out.op == MYCO_JOBS_DEL,
        "a due message is published and deleted");
}

/* ── schedules ── */

static struct myco_jobs_record schedule(const char *line, enum myco_missed missed)
{
    struct myco_jobs_record cron = {.kind = MYCO_JOBS_CRON,
        .subject = myco_str("reports.run"),
        .cron_expr = myco_str(line),
        .missed_policy = missed};
    struct myco_jobs_outcome out = add(&cron, NULL);
    if (out.status) bail_out("%s", out.err.message);
    return keep(&out.record);
}

static struct myco_jobs_record fire(const struct myco_jobs_record *is, bool fires, const char *what)
{
    struct myco_jobs_outcome out;
    ok(myco_jobs_handle_due(is, &world, &out) == fires, "%s", what);
    return keep(&out.record);
}

static void test_cron(void)
{
    world.now_ms = T0;
    uint64_t first = T0 / MINUTE * MINUTE + MINUTE;
    struct myco_jobs_record cron = schedule("* * * * *", MYCO_MISSED_ONCE);
    is_int(cron.due_ms, first, "a schedule is due at the next match of its cron expression");
    world.now_ms = first + 3 * MINUTE + 5;
    cron = fire(&cron, true, "MYCO_MISSED_ONCE fires once for several missed runs");
    ok(cron.last_fired_ms == first && cron.due_ms == first + 4 * MINUTE,
        "the next run is then computed from the current time");
    cron = schedule("* * * * *", MYCO_MISSED_SKIP);
    uint64_t due = cron.due_ms;
    world.now_ms = due + MINUTE + 1;
    cron = fire(&cron, false, "MYCO_MISSED_SKIP does not fire missed runs");
    ok(cron.skipped_count == 1 && cron.fired_count == 0 && cron.due_ms == due + 2 * MINUTE,
        "the skip is counted, and the next run is in the future");
    world.now_ms = cron.due_ms + MINUTE - 1;
    cron = fire(&cron, true, "a run that is less than a minute late still fires");
    cron = schedule("* * * * *", MYCO_MISSED_ALL);
    due = cron.due_ms;
    world.now_ms = due + 2 * MINUTE;
    for (unsigned i = 0; i < 3; i++) {
        is_int(cron.due_ms, due + i * MINUTE, "MYCO_MISSED_ALL makes each missed run due in turn");
        cron = fire(&cron, true, "MYCO_MISSED_ALL fires each missed run");
    }
    is_int(
        cron.due_ms, world.now_ms + MINUTE, "after the missed runs, the next run is in the future");
}

static void test_declared_again(void)
{
    struct myco_jobs_record cron = schedule("*/5 * * * *", MYCO_MISSED_ONCE), same = cron;
    world.now_ms = cron.due_ms + 1000; /* due, but not fired yet */
    is_int(add(&same, &cron).op, MYCO_JOBS_KEEP, "the same schedule again changes nothing");
    same.missed_policy = MYCO_MISSED_ALL;
    struct myco_jobs_outcome out = add(&same, &cron);
    ok(out.op == MYCO_JOBS_PUT && out.record.due_ms == cron.due_ms,
        "changing the missed-run policy retains the due run");
    same.cron_expr = myco_str("0 3 * * *");
    out = add(&same, &cron);
    ok(out.record.due_ms > world.now_ms,
        "changing the cron expression reschedules from the current time");
    same.cron_expr = myco_str("0 3 * * Monday");
    out = add(&same, &cron);
    ok(out.status == MYCO_EINVAL && strstr(out.err.message, "weekday"),
        "an invalid cron expression is rejected with the field's name");
    same.cron_expr = myco_str("0 3 * * * Mars/Crater");
    out = add(&same, &cron);
    ok(out.status && strstr(out.err.message, "Mars/Crater"),
        "an unknown time zone is rejected with its name");
}

static void test_pause(void)
{
    struct myco_jobs_record cron = schedule("* * * * *", MYCO_MISSED_ALL);
    struct myco_jobs_outcome out = ask(MYCO_VERB_PAUSE, 0, &cron);
    cron = keep(&out.record);
    is_int(cron.due_ms, 0, "a paused schedule is never due");
    ok(add(&cron, &cron).op == MYCO_JOBS_KEEP,
        "declaring a paused schedule again leaves it paused");
    out = ask(MYCO_VERB_NOW, 0, &cron);
    cron = keep(&out.record);
    cron = fire(&cron, true, "a paused schedule can be fired manually");
    ok(cron.due_ms == 0 && cron.is_paused, "a manually fired schedule remains paused");
    world.now_ms += 10 * MINUTE;
    out = ask(MYCO_VERB_RESUME, 0, &cron);
    ok(out.record.due_ms > world.now_ms, "a resumed schedule skips the runs of its pause");
}

/* ── the index of due records ── */

static void put(struct myco_due_index *due_index, const char *key, struct myco_jobs_record timed,
    uint64_t due_ms)
{
    timed.due_ms = due_ms;
    timed.queue_order = ++world.job_sequence;
    myco_due_index_put(due_index, myco_str(key), &timed, world.job_sequence, 0);
}

static const char *name(const struct myco_due_index_item *item)
{
    static char text[64];
    snprintf(text, sizeof text, "%.*s", item ? (int)item->key.size : 1,
        item ? (const char *)item->key.data : "-");
    return text;
}

static void test_due_index(void)
{
    struct myco_due_index *due_index = myco_due_index_new(0);
    struct myco_jobs_record later = {.kind = MYCO_JOBS_DELAYED}, urgent = a_job;
    struct myco_job_queue_stats queue;
    uint32_t cursor = 0;
    urgent.priority = 5;
    is_int(myco_due_index_next_ms(due_index), 0, "an empty index has no next due time");
    put(due_index, "d/b", later, 20), put(due_index, "d/a", later, 10),
        put(due_index, "d/c", later, 30);
    is_int(
        myco_due_index_next_ms(due_index), 10, "the next due time is that of the earliest record");
    is_str(name(myco_due_index_pop_due(due_index, 9)), "-", "no record is popped before it is due");
    is_str(name(myco_due_index_pop_due(due_index, 25)), "d/a",
        "the earliest due record is popped first");
    is_str(
        name(myco_due_index_pop_due(due_index, 25)), "d/b", "the second due record is popped next");
    is_str(name(myco_due_index_pop_due(due_index, 25)), "-",
        "a record that is not yet due is not popped");
    myco_due_index_remove(due_index, myco_str("d/b"));
    put(due_index, "d/c", later, 5000);
    is_str(name(myco_due_index_pop_due(due_index, 1025)), "d/a",
        "a popped record that was not processed is offered again");
    put(due_index, "j/q/1", a_job, 1), put(due_index, "j/q/2", a_job, 2),
        put(due_index, "j/q/3", urgent, 3);
    is_str(name(myco_due_index_next_job(due_index, myco_str("q"))), "-", "no job is due yet");
    for (int i = 0; i < 3; i++) myco_due_index_pop_due(due_index, 1100);
    is_str(name(myco_due_index_next_job(due_index, myco_str("q"))), "j/q/3",
        "the job with the highest priority is taken first");
    myco_due_index_remove(due_index, myco_str("j/q/3"));
    is_str(name(myco_due_index_next_job(due_index, myco_str("q"))), "j/q/1",
        "jobs of equal priority are taken in FIFO order");
    is_str(
        name(myco_due_index_next_job(due_index, myco_str("r"))), "-", "another queue has no job");
    ok(myco_job_queues_each(myco_due_index_queues(due_index), &cursor, &queue) &&
            queue.waiting == 2,
        "the queue statistics count the waiting jobs");
    myco_due_index_remove(due_index, myco_str("j/q/1")),
        myco_due_index_remove(due_index, myco_str("j/q/2"));
    cursor = 0;
    ok(!myco_job_queues_each(myco_due_index_queues(due_index), &cursor, &queue),
        "a queue is no longer listed after its last job is removed");
    is_int(myco_due_index_count(due_index), 2, "two delayed messages remain in the index");
    is_int(myco_due_index_count_kind(due_index, MYCO_JOBS_JOB), 0, "no job remains in the index");
    myco_due_index_free(due_index);
}

static void test_many(void)
{
    struct myco_due_index *due_index = myco_due_index_new(0);
    struct myco_jobs_record later = {.kind = MYCO_JOBS_DELAYED};
    char key[16];
    uint64_t last = 0;
    unsigned seen = 0;
    for (unsigned i = 0; i < 20000; i++) {
        snprintf(key, sizeof key, "d/%u", i % 15000); /* some replace others */
        put(due_index, key, later, 1 + i * 7919u % 10007);
    }
    for (unsigned i = 0; i < 15000; i += 3) {
        snprintf(key, sizeof key, "d/%u", i);
        myco_due_index_remove(due_index, myco_str(key));
    }
    bool ordered = true;
    for (uint64_t next; (next = myco_due_index_next_ms(due_index)) && next <= 10007; seen++) {
        ordered &= next >= last;
        last = next;
        const struct myco_due_index_item *item = myco_due_index_pop_due(due_index, next);
        myco_due_index_remove(due_index, item->key);
    }
    ok(ordered && seen == 10000 && myco_due_index_count(due_index) == 0,
        "10,000 records are popped in order of their due times");
    myco_due_index_free(due_index);
}

static void test_malformed(void)
{
    struct myco_jobs_record timed;
    struct myco_jobs_request read;
    struct myco_buf bytes = {0};
    bool refused = true;
    myco_jobs_record_write(&a_job, &bytes);
    for (size_t size = 0; size < bytes.size; size++)
        refused &= !myco_jobs_read(myco_bytes(bytes.data, size), &timed);
    ok(refused, "every truncated record is rejected");
    myco_buf_clear(&bytes);
    myco_jobs_request_write(&(struct myco_jobs_request){.verb = MYCO_VERB_NOW}, &bytes);
    for (size_t size = 0; size < bytes.size; size++)
        refused &= !myco_jobs_request_read(myco_bytes(bytes.data, size), &read);
    ok(refused && myco_jobs_request_read(myco_buf_as_slice(&bytes), &read),
        "every truncated request is rejected");
    myco_buf_free(&bytes);
}

int main(void)
{
    test_job();
    test_delayed();
    test_cron();
    test_declared_again();
    test_pause();
    test_due_index();
    test_many();
    test_malformed();
    myco_buf_free(&kept[0]);
    myco_buf_free(&kept[1]);
    return plan_done();
}
