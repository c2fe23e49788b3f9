/* The due index: an in-memory index of one shard's delayed messages, schedules and jobs
 * (stream/scheduler/jobs_and_schedules.h). The primary builds it from its table and updates it at
 * each commit. It has no clock and no I/O.
 *
 * All timed events are in one heap, ordered by time. Jobs that are ready to run are in their
 * queue's heap, ordered by priority and then by the order in which they were pushed. */
#pragma once

#include "stream/scheduler/jobs_and_schedules.h"

struct myco_due_index;

/* An indexed delayed message, schedule or job. It is valid until its record changes. */
struct myco_due_index_item {
    struct myco_slice key;
    uint64_t version; /* The committed version of the record. */
    enum myco_timed_kind kind;
    enum myco_job_state state;
};

struct myco_job_queue_stats { /* The statistics of one job queue. */
    const char *name;
    uint32_t waiting, running, dead; /* `waiting` includes jobs that are not due yet. */
    uint32_t ready;                  /* The waiting jobs that a worker can take now. */
};

struct myco_due_index *myco_due_index_new(void);
void myco_due_index_free(struct myco_due_index *due_index);
/* Frees about `count` entries of the index (due index). Start with *cursor 0, and repeat until it
 * returns true. After the first call, no other function may be used on the due index. */
bool myco_due_index_free_some(struct myco_due_index *due_index, uint32_t *cursor, uint32_t count);
/* Inserts or replaces a committed record. Ignores it if `key` is invalid for its kind. */
void myco_due_index_put(struct myco_due_index *due_index, struct myco_slice key,
    const struct myco_timed_record *timed, uint64_t version);
void myco_due_index_remove(struct myco_due_index *due_index, struct myco_slice key);

/* myco_due_index_pop_due() returns the most overdue item, or NULL. Unless its record changes, the
 * item is returned again after MYCO_DUE_INDEX_RETRY_MS. */
#define MYCO_DUE_INDEX_RETRY_MS 1000
const struct myco_due_index_item *myco_due_index_pop_due(
    struct myco_due_index *due_index, uint64_t now_ms);
/* Returns when the next item is due, or 0 if none will be. */
uint64_t myco_due_index_next_ms(const struct myco_due_index *due_index);
/* Makes a due job available to workers. Returns its queue's name, which `due_index` owns. */
const char *myco_due_index_mark_ready(
    struct myco_due_index *due_index, const struct myco_due_index_item *item);
/* Returns a queue's next ready job, or NULL. Unless the job is updated, it is due again in 1 s. */
const struct myco_due_index_item *myco_due_index_take_job(
    struct myco_due_index *due_index, struct myco_slice queue, uint64_t now_ms);
/* Iterates over the queues. *cursor starts at 0. Returns false at the end. */
bool myco_job_queue_stats(
    const struct myco_due_index *due_index, uint32_t *cursor, struct myco_job_queue_stats *queue);
uint32_t myco_due_index_count(const struct myco_due_index *due_index);
/* For a job, counts the jobs in the queue of `key`. Otherwise, counts the items of `kind`. */
uint32_t myco_due_index_count_similar(
    const struct myco_due_index *due_index, struct myco_slice key, enum myco_timed_kind kind);
uint32_t myco_due_index_count_jobs(
    const struct myco_due_index *due_index, enum myco_job_state state);

/* Returns QUEUE from the key "j/QUEUE/ID", or an empty slice if it is not a job's key. */
struct myco_slice myco_timed_queue_name(struct myco_slice key);
