/* The records of delayed messages, schedules and jobs, and their state transitions. These are pure
 * functions without a clock or I/O.
 *
 *   delayed   waits, is published when it is due, and is deleted
 *   cron      is published at each time that its expression matches
 *   job       waiting ─ take ─→ running ─ done ─→ deleted
 *                ↑                 │ fail, or timeout
 *                └──── backoff ────┤
 *                                  └─ out of retries ─→ dead ─ now ─→ waiting
 *
 * A job that has started can contain a successor with the same ID, which replaces it when it is done,
 * dead or cancelled. A queue has a record only while it is paused or has limits.
 *
 * The keys of records are "d/ID", "c/NAME", "j/QUEUE/ID" and "q/QUEUE/". A published message has the
 * id KEY@INSTANT, so that receivers can discard it if a new primary publishes it again. */
#pragma once

#include "base/buf.h"
#include "base/time_zone.h"
#include "wire/feature.h"

#define MYCO_JOBS_KEY_LENGTH_MAX 170
#define MYCO_JOBS_TEXT_MAX       255 /* For a reason, a note or a cron expression. */

enum myco_jobs_kind { MYCO_JOBS_DELAYED = 1, MYCO_JOBS_CRON, MYCO_JOBS_JOB, MYCO_JOBS_QUEUE };
enum myco_job_state { MYCO_JOB_WAITING, MYCO_JOB_RUNNING, MYCO_JOB_DEAD };

/* A decoded record. Its slices point into the bytes that it was read from. */
struct myco_jobs_record {
    enum myco_jobs_kind kind;
    uint64_t due_ms;     /* The time of its next event, or 0 if it is paused or dead. */
    uint64_t created_ms; /* By the shard's clock, myco_shard_log_time_ms(). */
    struct myco_slice data;
    struct myco_slice subject; /* Used only by delayed messages and schedules. */
    /* For schedules: */
    struct myco_slice cron_expr; /* For example "0 3 * * * Europe/Berlin". */
    enum myco_missed missed_policy;
    bool is_paused; /* Also for queues. */
    uint64_t last_fired_ms, fired_count, skipped_count;
    bool pushes_job; /* The schedule pushes a job (options below) to the queue in `subject`. */
    /* For jobs: */
    enum myco_job_state state;
    int32_t priority; /* Higher priorities run first. */
    uint32_t retries, timeout_ms, backoff_ms;
    uint32_t attempt_count;   /* Attempts since it was pushed or last restarted by hand. */
    uint64_t queue_order;     /* Orders the jobs of one priority. */
    uint64_t fence_token;     /* The last attempt's fencing token, which only increases. */
    uint64_t node;            /* The node that runs the attempt. */
    uint8_t percent_done;     /* The progress that the worker reported. */
    struct myco_slice note;   /* The worker's last note, or the reason for the failure. */
    bool has_progress_record; /* Not stored. See core/jobs/stored_records.c. */
    /* The remaining fields need the cluster feature `job_limits`. */
    struct myco_slice job_key; /* Selects the limits per key. May be empty. */
    bool skips_overlap;        /* The job is not added while a job with its key is unfinished. */
    bool may_follow;           /* The job is added as the successor of a started job with its ID. */
    bool is_cancelled;         /* The job only holds its slot of a limit, until its attempt ends. */
    struct myco_job_successor {
        struct myco_slice record; /* As it was pushed. Empty if there is no successor. */
        uint64_t due_ms, queue_order;
    } successor;
    struct myco_queue_limits limits; /* For queues. */
};

void myco_jobs_record_write(const struct myco_jobs_record *record, struct myco_buf *out);
bool myco_jobs_read(struct myco_slice bytes, struct myco_jobs_record *record); /* True if valid. */
enum myco_feature myco_jobs_record_required_feature(struct myco_slice bytes);  /* Or 0. */

/* Returns QUEUE from the key "j/QUEUE/ID" or "q/QUEUE/", or an empty slice for any other key. */
struct myco_slice myco_jobs_queue_name(struct myco_slice key);
bool myco_jobs_key_is_of_kind(struct myco_slice key, enum myco_jobs_kind kind);

static inline bool myco_jobs_matches_states(const struct myco_jobs_record *record, uint32_t mask)
{
    return record->kind != MYCO_JOBS_JOB || !mask || (mask >> record->state & 1);
}

enum myco_jobs_verb {
    MYCO_VERB_ADD = 1, /* Adds or replaces a record. A job is replaced only if it is dead. */
    MYCO_VERB_REMOVE,
    MYCO_VERB_PAUSE,
    MYCO_VERB_RESUME,
    MYCO_VERB_NOW,  /* Makes the record due immediately. A dead job restarts. */
    MYCO_VERB_TAKE, /* A worker starts the job that the caller chose. */
    MYCO_VERB_TOUCH,
    MYCO_VERB_DONE,
    MYCO_VERB_FAIL,
    MYCO_VERB_LIST, /* LIST and QUEUES only read. See core/jobs/requests_and_capacity.c. */
    MYCO_VERB_QUEUES,
    MYCO_VERB_RELEASE,   /* The job waits again, and the attempt is not counted. */
    MYCO_VERB_POSTPONE,  /* Like RELEASE, with a delay. */
    MYCO_VERB_TAKE_AHEAD /* Like TAKE, for a worker that is still busy. */
};
#define MYCO_VERB_MAX MYCO_VERB_TAKE_AHEAD

struct myco_jobs_request {
    enum myco_jobs_verb verb;
    struct myco_slice key;
    struct myco_slice record; /* For ADD. Its due_ms is a delay if `is_due_relative` is set. */
    bool is_due_relative;
    uint64_t fence_token; /* The token of the attempt that reports, or adds its successor. */
    uint64_t delay_ms;    /* For POSTPONE, and for FAIL, where 0 selects the job's backoff. */
    uint64_t node;        /* For TAKE: the node that takes the job. */
    bool disables_retry;  /* For FAIL: do not retry. */
    bool follows_push;    /* Not sent. A worker's request must not overtake this node's pushes. */
    bool is_rejected;     /* Not sent. For REMOVE: the due message's stream has rejected it. */
    uint8_t percent_done;
    struct myco_slice text; /* A note for TOUCH, or the reason for FAIL. */
    uint32_t list_limit;    /* For LIST, where `key` is a prefix. */
    uint8_t state_mask;     /* For LIST, REMOVE and NOW: a bit mask of job states, or 0 for all. */
};

void myco_jobs_request_write(const struct myco_jobs_request *request, struct myco_buf *out);
bool myco_jobs_request_read(struct myco_slice bytes, struct myco_jobs_request *request);
bool myco_jobs_request_is_query(const struct myco_jobs_request *request);
/* Returns the newest cluster feature that the request needs besides `timed`, or 0. */
enum myco_feature myco_jobs_request_required_feature(const struct myco_jobs_request *request);

struct myco_job_queues;

struct myco_jobs_context {
    uint64_t now_ms;        /* The shard's clock, myco_shard_log_time_ms(). */
    uint64_t clock_lead_ms; /* How far that clock is ahead of dates. */
    uint64_t job_sequence;  /* Increases within the shard. It orders jobs and attempts. */
    const struct myco_job_queues *queues; /* The shard's queues (job_queues.h), or NULL. */
    /* Returns a time zone that is valid until the next call, or NULL with `err` set. */
    const struct myco_zone *(*load_zone)(const char *name, struct myco_err *err, void *data);
    void *data;
};

enum myco_jobs_storage_op { MYCO_JOBS_KEEP, MYCO_JOBS_PUT, MYCO_JOBS_DEL };

struct myco_jobs_outcome {
    enum myco_jobs_storage_op op;
    struct myco_jobs_record record; /* For PUT. It points into the request or the old record. */
    int status;                     /* 0, or the error that prevented the change. */
    const char *reason;             /* A static message, or NULL if `err` has the message. */
    struct myco_err err;
    uint64_t changed_count; /* 1 if something changed, and otherwise 0. */
    bool discards_dead_job; /* The record replaces a job that has failed permanently. */
    bool completes_job, fails_attempt;
    bool was_cancelled; /* The worker's report is logged, but its result is ENOTFOUND. */
};

/* Applies a request to `current`, which is NULL if there is no record. The outcome's errors include
 * EINVAL, ENOTFOUND, EBUSY, and EFENCED if the attempt is no longer running. */
void myco_jobs_apply(const struct myco_jobs_request *request,
    const struct myco_jobs_record *current, const struct myco_jobs_context *context,
    struct myco_jobs_outcome *outcome);

/* Returns whether a schedule's expression is valid, and its time zone can be read. */
bool myco_jobs_has_time_zone(
    const struct myco_jobs_record *schedule, const struct myco_jobs_context *context);
/* Handles a record that is due. Returns true if its message must be published before *outcome is
 * applied. *outcome is also set on false, which means a skipped firing or a timed-out job. If
 * outcome->err is set, the schedule's next run cannot be computed, and it must not fire. */
bool myco_jobs_handle_due(const struct myco_jobs_record *current,
    const struct myco_jobs_context *context, struct myco_jobs_outcome *outcome);
/* Ends the run of a delayed message or schedule that is due, as one that has fired or was skipped. */
void myco_jobs_end_run(const struct myco_jobs_record *current,
    const struct myco_jobs_context *context, bool has_fired, struct myco_jobs_outcome *outcome);
