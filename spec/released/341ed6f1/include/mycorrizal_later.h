/* Cytoplasm in time: delayed messages, schedules, jobs. A part of <mycorrizal.h>, which includes
 * it: the same rules hold.
 *
 * All of them are kept as durably as a septum of level disk (they lie in one, `_timed`), are served
 * by the primary of their hypha, and go on after it died. What is published is published at least
 * once, with an id (msg->id: KIND/ID@INSTANT); a node hands an id over once, so each of its
 * subscriptions hears it once, however many primaries die meanwhile. Only a queue group may hear
 * one on two nodes. A node that could not be reached when something was due does not hear it:
 * publish to a subject that a stream keeps, or push a job, if that must not be. */
#include <mycorrizal.h> /* includes this one at its place */

#ifndef MYCORRIZAL_LATER_H
#define MYCORRIZAL_LATER_H

#ifdef __cplusplus
extern "C" {
#endif

#define MYCO_LATER_ID_MAX   96            /* bytes of an id, or of the name of a schedule */
#define MYCO_LATER_DATA_MAX (1024 * 1024) /* bytes of data */

enum myco_later_verb {
    /* Publishes `data` on `subject` after delay_ms, or at at_ms (Unix time); value: the id. With an
     * id that waits already: takes its place. */
    MYCO_LATER_PUBLISH = 1,
    /* The schedule `id`: publishes at each instant of `line`, "MINUTE HOUR DAY MONTH WEEKDAY
     * [ZONE]". The same again changes nothing, so every instance may say it when it starts; another
     * definition takes its place. A time that is skipped when clocks go forward fires right after
     * the gap, one that comes twice fires once; with hour * minutes count as they pass. */
    MYCO_LATER_CRON,
    /* Pushes a job on `queue`; value: its id. With an id that is there already, and not dead:
     * nothing happens, count 0. */
    MYCO_LATER_PUSH,

    /* Of a delayed message (queue NULL, schedule false), a schedule, or a job. ENOTFOUND: it is
     * over, or on its way to subscribers. */
    MYCO_LATER_CANCEL,
    MYCO_LATER_PAUSE, /* a schedule; what would have fired meanwhile does not count as missed */
    MYCO_LATER_RESUME,
    MYCO_LATER_NOW, /* due at once; a dead job begins anew, with all its retries */

    /* The next job of `queue`, for this node: myco_job_read(value). ENOTFOUND: none is ready; a
     * message on the subject _jobs.QUEUE says when there may be one. */
    MYCO_LATER_TAKE,
    /* Of the attempt `fence`, by who took it. EFENCED: it was silent for longer than its time-out,
     * and is over; ENOTFOUND: it was cancelled. */
    MYCO_LATER_PROGRESS, /* progress, text: also says that it goes on */
    MYCO_LATER_DONE,
    MYCO_LATER_FAIL, /* text: the reason. Again after delay_ms, or the back-off; dead with `final`
                        or without retries left */

    /* What is there: value: an array of maps, MessagePack. {id, subject, due_ms, made_ms, size,
     * data}; a schedule: with {line, missed, paused, last_ms, fired, skipped}; a job: {queue, id,
     * state = waiting|running|dead, priority, attempts, retries, progress, note, node, due_ms, …}.
     * data is nil above 4 KiB. At most `limit` of each hypha (1,000). */
    MYCO_LATER_LIST,
    MYCO_LATER_QUEUES, /* [{queue, waiting, running, dead}] */
};
#define MYCO_LATER_LAST MYCO_LATER_QUEUES

/* Instants that passed while nobody could fire, for longer than a minute. */
enum myco_missed {
    MYCO_MISSED_ONCE, /* one is fired for all of them */
    MYCO_MISSED_SKIP, /* none is */
    MYCO_MISSED_ALL,  /* each is, one after the other */
};

/* All zero but what is wanted; texts and data are copied. */
struct myco_later {
    size_t size; /* sizeof(struct myco_later) */
    enum myco_later_verb verb;
    bool schedule;       /* CANCEL, NOW, LIST: of schedules */
    const char *queue;   /* of jobs: one token without dots or slashes, at most 63 bytes */
    const char *id;      /* NULL: one is made */
    const char *subject; /* PUBLISH, CRON */
    const char *line;    /* CRON */
    struct myco_slice data;
    uint64_t delay_ms, at_ms; /* both 0: now. At most ten years */
    enum myco_missed missed;
    int priority;            /* of a job: higher ones first; else in the order of pushing */
    int retries;             /* after the first attempt; 0: 5, -1: none */
    unsigned job_timeout_ms; /* an attempt that is silent for so long has failed; 0: 60,000 */
    unsigned backoff_ms;     /* before the first retry, doubled for each next, an hour at most; 0:
                                1,000 */
    uint64_t fence;
    unsigned progress; /* per cent */
    const char *text;  /* at most 255 bytes; what is beyond is cut */
    bool final;
    unsigned states; /* LIST of jobs: 1 waiting, 2 running, 4 dead, or their sum; 0: all */
    unsigned limit;
    unsigned timeout_ms; /* of this call; 0: the node's default */
    /* PUBLISH, CRON, PUSH: judged when it is taken in, as a write into a septum is (EFENCED); who
     * publishes it when it is due shows none. name NULL: none; copied */
    struct myco_fence shown;
};
#define MYCO_LATER_INIT MYCO_SIZED(struct myco_later)

/* A job that was taken; lent as long as the bytes that it was read from. */
struct myco_job {
    struct myco_slice id, data, note; /* note: what the attempt before said last */
    uint64_t fence;                   /* rises with each attempt: see struct myco_fence */
    unsigned attempts, timeout_ms;
    int priority;
};

/* Calls back when it lies durably in the cluster. EINVAL (the message says what is wrong), ETOOBIG,
 * ENOSPC (the septum _timed is full: pulse septum alter), EVERSION (a member is of an older
 * version), EUNKNOWN: it may have happened; the same with the same id may be asked again. Returns
 * ECLOSED alone, and does not call back then. Any thread. */
MYCO_API int myco_later_async(
    struct myco *node, const struct myco_later *later, myco_result_cb cb, void *data);
/* Waits. `answer` (may be NULL) is given. Not from a callback: EBUSY. */
MYCO_API int myco_later(struct myco *node, const struct myco_later *later,
    struct myco_value *answer, struct myco_err *err);
/* false: not an answer to TAKE. */
MYCO_API bool myco_job_read(struct myco_slice answer, struct myco_job *job);

#ifdef __cplusplus
}
#endif

#endif
