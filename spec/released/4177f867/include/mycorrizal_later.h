/* Delayed messages, cron schedules and job queues. This header is included by mycorrizal.h. The
 * rules in mycorrizal.h for threads, errors and ownership also apply here.
 *
 * Delayed messages, schedules and jobs are stored on disk, in the internal septum `_timed`. Delayed
 * messages, schedules and jobs are therefore not lost when a node fails. When a message is due, it
 * is published at least once. The published message has an ID of the form `KIND/ID@INSTANT`, where
 * KIND marks it as delayed or scheduled, ID identifies the delayed message or schedule, and INSTANT
 * is the due time. Nodes deduplicate by this ID, so each subscription receives the message once. In
 * a queue group, however, two members on different nodes may both receive the message. If a node is
 * unreachable when the message is due, the subscribers on that node miss the message. To make sure
 * that a message is not missed, publish it on a subject whose messages are stored in a stream, or
 * use a job instead. */
#include <mycorrizal.h> /* mycorrizal.h declares what this header needs, and then includes it. */

#ifndef MYCORRIZAL_LATER_H
#define MYCORRIZAL_LATER_H

#ifdef __cplusplus
extern "C" {
#endif

/* ── Delayed messages, schedules and jobs ────────────────────────────────────────────────────── */

/* Maximum length of an ID or a schedule name in bytes. */
#define MYCO_SCHEDULE_ID_MAX 96

/* Maximum size of a payload in bytes. */
#define MYCO_SCHEDULE_DATA_MAX (1024 * 1024)

/* Maximum size of a job's key in bytes. */
#define MYCO_JOB_KEY_MAX 255

/* The operation that a `struct myco_schedule` performs. */
enum myco_schedule_operation {
    /* Publishes `data` on `subject` after `delay_ms`, or at `at_ms`. The result's value is the ID
     * of the delayed message. If a message with the same ID is pending, the new message replaces
     * it. */
    MYCO_SCHEDULE_PUBLISH = 1,
    /* Defines a schedule with the name `id`. The schedule publishes a message whenever the cron
     * expression `line` matches. Defining the same schedule again has no effect, so every instance
     * of your program can define the schedule at startup. If you define a schedule with the same
     * name and different settings, the new definition replaces the old one. If a daylight saving
     * change skips a scheduled time, the schedule fires immediately after the change. If a daylight
     * saving change repeats a scheduled time, the schedule fires only once. A schedule whose hour
     * field is `*` ignores daylight saving changes, and fires at every matching minute. If you set
     * `queue` instead of `subject`, the schedule pushes a job instead of publishing a message. Each
     * job that a schedule pushes has the ID `NAME@INSTANT`: the schedule's name and the scheduled
     * time. Jobs that a schedule pushes use the job options in `struct myco_schedule`, such as
     * `priority` and `retries`. The name of a schedule that pushes jobs is limited to 80 bytes. */
    MYCO_SCHEDULE_CRON,
    /* Adds a job to `queue`. The result's value is the job's ID. If a job with that ID is already
     * waiting or running, nothing changes, and the result's `count` is 0. But see `successor`. */
    MYCO_SCHEDULE_PUSH,
    /* Cancels the delayed message that has this `id`. To cancel a schedule instead, set the field
     * `schedule` to true. To cancel a job, set the field `queue` to the name of its queue. Fails
     * with MYCO_ENOTFOUND if the item has finished or is being delivered. A running job to which a
     * concurrency limit applies occupies its slot until its attempt ends or times out. */
    MYCO_SCHEDULE_CANCEL,
    /* Pauses the schedule `id`. Runs that were due during the pause do not count as missed runs, so
     * they are not made up later. With `queue` instead of `id`, pauses a job queue: it still accepts
     * jobs and lets running ones finish, but starts none. */
    MYCO_SCHEDULE_PAUSE,
    /* Resumes the paused schedule `id`, or the paused job queue `queue`. */
    MYCO_SCHEDULE_RESUME,
    /* Makes a delayed message, schedule or job due immediately. A dead job (one that has failed
     * permanently) starts again with its full number of retries. */
    MYCO_SCHEDULE_RUN_NOW,
    /* Takes the next job of `queue` for this node. Decode the result's value with
     * myco_job_decode(). Fails with MYCO_ENOTFOUND if no job may start. To learn when one may,
     * subscribe to the subject `_jobs.QUEUE`. When a job is cancelled, a message on that subject
     * has the job's ID as its payload. After a change of the queue's limits or pause, it has a space. When the node closes, it returns its unfinished jobs to
     * their queues, as MYCO_SCHEDULE_RELEASE does. */
    MYCO_SCHEDULE_TAKE,
    /* Reports a running job's `progress` and a note (`text`), and restarts its timeout. Copy
     * `fence`, which identifies the attempt, from `struct myco_job`. Like MYCO_SCHEDULE_DONE and
     * MYCO_SCHEDULE_FAIL, it fails with MYCO_EFENCED if the attempt has timed out, and with
     * MYCO_ENOTFOUND if the job was cancelled. */
    MYCO_SCHEDULE_PROGRESS,
    /* Marks a job as complete. Copy the field `fence`, which identifies the attempt, from the job's
     * `struct myco_job`. */
    MYCO_SCHEDULE_DONE,
    /* Marks an attempt as failed. Copy the field `fence`, which identifies the attempt, from the
     * job's `struct myco_job`. Set `text` to the reason for the failure. The job is retried after
     * `delay_ms`, or after its backoff if `delay_ms` is 0. If `final` is set or no retries remain,
     * the job fails permanently, and its state becomes "dead". */
    MYCO_SCHEDULE_FAIL,
    /* Lists delayed messages, schedules or jobs as a MessagePack array. Each item has its `id`, the
     * time at which it is due (`due_ms`) and the time at which it was created (`made_ms`). `data`
     * is the payload, or nil if the payload's `size` exceeds 4 KiB. Delayed messages and schedules
     * have a `subject`. A schedule also has its cron expression (`line`), its setting for missed
     * runs (`missed`), and the flag `paused`. `last_ms` is the time for which the schedule's last
     * run was planned. `fired` counts the schedule's runs, and `skipped` counts the runs that it
     * skipped. A job has its `queue`, `priority` and `state` (waiting, running or dead). `attempts`
     * counts the job's attempts so far, and `retries` is the number of retries allowed. `progress`
     * is the job's progress in percent, and `note` is its last progress note or failure reason.
     * `node` is the node on which the job's worker runs. A job also has its `key`, and the flags
     * `has_successor` and `cancelled`. A schedule that pushes jobs has their `queue` and `key`, and
     * the flag `skip_overlap`. With `queue`, jobs are listed in the byte
     * order of their IDs. `id` selects the IDs that start with it, and the job with exactly this ID
     * has its `data` at any size. `text` selects the IDs that are greater than it. A node of an
     * earlier release that stores the queue ignores `text`. */
    MYCO_SCHEDULE_LIST,
    /* Lists the job queues as a MessagePack array. Each entry has the name of a `queue`, and three
     * job counts: `waiting`, `running` and `dead` (permanently failed). It also has the flag
     * `paused`, and the fields of `struct myco_queue_limits`. */
    MYCO_SCHEDULE_QUEUES,
    /* Returns a running job to its queue without using up an attempt. Copy the field `fence`, which
     * identifies the attempt, from the job's `struct myco_job`. The operation can fail in the same
     * ways as MYCO_SCHEDULE_PROGRESS. */
    MYCO_SCHEDULE_RELEASE,
    /* Like MYCO_SCHEDULE_RELEASE, but the job does not start again for `delay_ms`. */
    MYCO_SCHEDULE_POSTPONE,
    /* Replaces the limits of `queue` with `limits`. Setting the same limits again has no effect, so
     * every instance of your program can set them at startup. Running jobs are not interrupted. */
    MYCO_SCHEDULE_LIMIT,
};

/* The highest value of `enum myco_schedule_operation`. */
#define MYCO_SCHEDULE_LAST MYCO_SCHEDULE_LIMIT

/* The limits of a job queue, which apply to all its workers in the cluster together. 0 means no
 * limit. A job that waits for a limit occupies no worker. The limits per key do not apply to jobs
 * without a key. */
struct myco_queue_limits {
    /* Maximum number of jobs that run at once. */
    unsigned concurrency;
    /* Maximum number of jobs that start in any second, including retries. They are evenly spaced. */
    unsigned rate;
    /* Maximum number of jobs with the same key that run at once. If it is 1, the jobs of a key run in
     * the order in which they were pushed: each waits until the earlier ones are done, dead or
     * cancelled, even if those are delayed, wait for a retry or have a lower priority. */
    unsigned key_concurrency;
    /* Maximum number of jobs with the same key that start in any second. */
    unsigned key_rate;
};

/* Selects what a schedule does when it is more than a minute late for a scheduled time, for example
 * after an outage. */
enum myco_missed {
    MYCO_MISSED_ONCE, /* Run once, no matter how many runs were missed. */
    MYCO_MISSED_SKIP, /* Skip the missed runs. */
    MYCO_MISSED_ALL,  /* Run once for every missed time, in order. */
};

/* One operation on a delayed message, schedule or job. Initialise it with MYCO_SCHEDULE_INIT, set
 * `verb` to the operation, and set the fields that this operation needs. Strings and data are
 * copied. */
struct myco_schedule {
    /* Size of this struct, set by the initialiser. */
    size_t size;
    /* The operation to perform. */
    enum myco_schedule_operation verb;
    /* Set this to true to apply MYCO_SCHEDULE_CANCEL, MYCO_SCHEDULE_RUN_NOW or MYCO_SCHEDULE_LIST
     * to schedules. */
    bool schedule;
    /* Name of the job queue: a single word of at most 63 bytes, without dots or slashes. Leave it
     * NULL for delayed messages, and for schedules that publish a message. */
    const char *queue;
    /* ID of the message or job, or name of the schedule. If NULL, the library generates an ID. */
    const char *id;
    /* The subject on which a delayed message or schedule publishes. */
    const char *subject;
    /* The cron expression: "MINUTE HOUR DAY MONTH WEEKDAY [ZONE]". */
    const char *line;
    /* The payload. */
    struct myco_slice data;
    /* Delay in milliseconds, at most ten years. If both `delay_ms` and `at_ms` are 0, the item is
     * due now. */
    uint64_t delay_ms;
    /* The time at which the item is due, as Unix time in milliseconds. */
    uint64_t at_ms;
    /* Selects what a schedule does when it has missed scheduled times. */
    enum myco_missed missed;
    /* Higher-priority jobs run first. Jobs of equal priority run in the order they were pushed,
     * except that keys take turns, and that a postponed job moves to the end. */
    int priority;
    /* Number of retries after the first attempt, or -1 for none. (default: 5) */
    int retries;
    /* An attempt fails if its worker reports nothing for this many milliseconds. (default:
     * 60,000) */
    unsigned job_timeout_ms;
    /* Milliseconds before the first retry. Doubles each time, up to one hour. (default: 1,000) */
    unsigned backoff_ms;
    /* The job attempt to which the operation applies: the field `fence` of `struct myco_job`. */
    uint64_t fence;
    /* Progress of the attempt in percent. */
    unsigned progress;
    /* A progress note or failure reason, which is truncated to 255 bytes. For MYCO_SCHEDULE_LIST,
     * the job ID after which the list starts. */
    const char *text;
    /* True if a failed job must not be retried. */
    bool final;
    /* The job states to list: the sum of 1 (waiting), 2 (running) and 4 (dead). 0 lists all. */
    unsigned states;
    /* Maximum number of items to list per shard. (default: 1,000) */
    unsigned limit;
    /* Timeout of this call in milliseconds. 0 uses the node's default. */
    unsigned timeout_ms;
    /* Optional fencing token for MYCO_SCHEDULE_PUBLISH, MYCO_SCHEDULE_CRON or MYCO_SCHEDULE_PUSH.
     * The token is checked when the item is stored, and a stale token fails with MYCO_EFENCED. The
     * token is not attached to the message that is published later. */
    struct myco_fence shown;
    /* The key of a job or of a schedule's jobs, such as a tenant, for the queue's limits per key. */
    struct myco_slice key;
    /* For MYCO_SCHEDULE_PUSH. If the job with this `id` has started, the new job becomes its
     * successor, and is added when that job is done or dead. A job has at most one successor, so a
     * further push has no effect. Cancelling the job also cancels its successor. If its handler is
     * still running on this node, the push then fails with MYCO_ENOTFOUND. */
    bool successor;
    /* For a schedule that pushes jobs. It skips a run while one of its earlier jobs is waiting or
     * running. The schedule's name becomes the key of its jobs, so do not set `key`. */
    bool skip_overlap;
    /* The limits for MYCO_SCHEDULE_LIMIT. */
    struct myco_queue_limits limits;
};

/* Initialiser for `struct myco_schedule`. Sets `size`, and gives every option its default. */
#define MYCO_SCHEDULE_INIT MYCO_SIZED(struct myco_schedule)

/* A job that was taken from a queue. Its slices point into the bytes that were passed to
 * myco_job_decode(). */
struct myco_job {
    /* ID of the job. */
    struct myco_slice id;
    /* The payload. */
    struct myco_slice data;
    /* The last progress note or failure reason of the previous attempt. */
    struct myco_slice note;
    /* A number that identifies this attempt. It increases with each attempt, so you can use it as
     * the epoch of a `struct myco_fence`. */
    uint64_t fence;
    /* The number of attempts so far. */
    unsigned attempts;
    /* The attempt fails if its worker reports nothing for this many milliseconds. */
    unsigned timeout_ms;
    /* Priority of the job. */
    int priority;
};

/* Asynchronous form of myco_schedule(). The only error that the call returns immediately is
 * MYCO_ECLOSED. All other errors are passed to the callback. May be called from any thread. The
 * callback runs once on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_schedule_async(
    struct myco *node, const struct myco_schedule *later, myco_result_cb cb, void *data);

/* Performs an operation on a delayed message, schedule or job, and returns when the change is
 * durable. If `answer` is not NULL, the caller must release it with myco_value_release().
 *
 * Fails with MYCO_EINVAL or MYCO_ETOOBIG for an invalid request. Fails with MYCO_ENOSPC if the
 * internal septum `_timed`, which stores these items, is full. To raise the size limit of `_timed`,
 * use `pulse septum alter`. If the call fails with MYCO_EUNKNOWN, the operation may have taken
 * effect. After MYCO_EUNKNOWN, you can safely repeat the operation with the same ID. Fails with
 * MYCO_EVERSION if any cluster member runs a version that is too old to support this operation.
 * This function blocks. If you call it on the event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_schedule(struct myco *node, const struct myco_schedule *later,
    struct myco_value *answer, struct myco_err *err);

/* Decodes the result of MYCO_SCHEDULE_TAKE into `*job`. The slices in `*job` point into `answer`.
 * Returns false if `answer` is not a result of MYCO_SCHEDULE_TAKE. */
MYCO_API bool myco_job_decode(struct myco_slice answer, struct myco_job *job);

#ifdef __cplusplus
}
#endif

#endif
