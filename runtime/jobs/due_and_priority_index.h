/* The due index: an in-memory index of one shard's delayed messages, schedules, jobs and queue
 * settings (jobs/jobs_and_schedules.h). The primary builds it from its table and updates
 * it at each change. It has no clock and no I/O.
 *
 * All due times are in one heap, ordered by time. Jobs are also in their queue (job_queues.h). */
#pragma once

#include "jobs/job_queues.h"

struct myco_due_index;

/* The outcome of the last attempt to append a due message to its stream. */
enum myco_due_append { MYCO_DUE_APPEND_UNKNOWN, MYCO_DUE_APPEND_STORED, MYCO_DUE_APPEND_REJECTED };

/* An indexed record. It is valid until the record changes. */
struct myco_due_index_item {
    struct myco_slice key;
    uint64_t version;
    enum myco_jobs_kind kind;
    enum myco_due_append last_append; /* The index's user sets it. */
};

struct myco_due_index *myco_due_index_new(uint64_t elapsed_ms); /* See job_queues.h. */
void myco_due_index_free(struct myco_due_index *due_index);
/* Frees about `count` entries of the index. Repeat it until it returns true. After the first call,
 * no other function may be used on the index. */
bool myco_due_index_free_some(struct myco_due_index *due_index, uint32_t count);
/* Inserts or replaces a record, unless it is already indexed. Removes the old record if
 * `key` is invalid for the kind of the new one. */
void myco_due_index_put(struct myco_due_index *due_index, struct myco_slice key,
    const struct myco_jobs_record *record, uint64_t version, uint64_t now_ms);
void myco_due_index_remove(struct myco_due_index *due_index, struct myco_slice key);
/* Returns the item of this version of a record, or NULL. */
struct myco_due_index_item *myco_due_index_find(
    struct myco_due_index *due_index, struct myco_slice key, uint64_t version);

/* Returns the most overdue item, or NULL. A waiting job thereby becomes available to workers. Any
 * other item is returned again after MYCO_DUE_INDEX_RETRY_MS, unless its record changes. */
#define MYCO_DUE_INDEX_RETRY_MS 1000
struct myco_due_index_item *myco_due_index_pop_due(
    struct myco_due_index *due_index, uint64_t now_ms);
/* Makes myco_due_index_pop_due() return a schedule at this time, instead of its due time. */
void myco_due_index_wake_at(struct myco_due_index *due_index, struct myco_slice key, uint64_t ms);
/* Returns when the next item is due, or 0 if none will be. */
uint64_t myco_due_index_next_ms(const struct myco_due_index *due_index);
/* Returns the job of a queue that may start now, or NULL. */
const struct myco_due_index_item *myco_due_index_next_job(
    const struct myco_due_index *due_index, struct myco_slice queue);
struct myco_job_queues *myco_due_index_queues(const struct myco_due_index *due_index);
uint32_t myco_due_index_count(const struct myco_due_index *due_index);
uint32_t myco_due_index_count_kind(
    const struct myco_due_index *due_index, enum myco_jobs_kind kind);
