/* Counts the CPU work of a run (a batch of commands), so that a slow one can yield. If the run must
 * stop, run->status holds the reason, so a caller with little work left may ignore a result. */
#pragma once

#include "platform/optional_result.h"
#include "redis/engine/run.h"

#define REDIS_SEARCH_WORK 20 /* units for a search in a large container */
#define REDIS_SCORE_WORK  40 /* the cost of formatting or parsing a float; see redis_charge() */

void redis_on_budget_exceeded(struct redis_run *run);

/* Charges `units` of work to the run. A unit is about 10 ns of CPU time: visiting an element costs
 * 1, and a key lookup or a search in a large container about 20. Returns false if the run cannot
 * continue. The command must then free its memory and return; its reply and writes are
 * discarded. */
MYCO_OPTIONAL_RESULT static inline bool redis_charge(struct redis_run *run, uint64_t units)
{
    run->work_units += units;
    if (run->work_units > run->work_max) redis_on_budget_exceeded(run);
    return !run->status;
}

/* Charges `units`, plus the cost of copying, hashing or comparing `size` bytes. */
MYCO_OPTIONAL_RESULT static inline bool redis_charge_bytes(
    struct redis_run *run, uint64_t units, size_t size)
{
    return redis_charge(run, units + size / 32);
}

/* Charges the run's work budget for one lookup of the key in the given argument. */
static inline bool redis_charge_argument_search(const struct redis_call *call, uint32_t argument)
{
    return redis_charge_bytes(call->run, REDIS_SEARCH_WORK, call->arguments[argument].size);
}

/* Declares work that will be charged later. If it exceeds this loop iteration's budget, the run
 * restarts now as a long run (long_run.h). Returns false if the run cannot continue. */
MYCO_OPTIONAL_RESULT static inline bool redis_check_work_budget_for(
    struct redis_run *run, uint64_t units)
{
    if (!run->long_run && run->work_units + units > run->work_max) redis_on_budget_exceeded(run);
    return !run->status;
}

/* Copies memory in steps that are charged and can yield. Returns false if the run must stop. */
MYCO_OPTIONAL_RESULT bool redis_metered_copy(
    struct redis_run *run, void *to, const void *from, size_t size);
/* Appends `source` to `out` in steps that can yield. `out` fails if `source` has failed. */
void redis_metered_append(
    struct redis_run *run, struct myco_buf *out, const struct myco_buf *source);

typedef int redis_comparator(const void *a, const void *b, struct redis_run *run);
/* A stable sort. Returns false if the run must stop; the contents of `items` are then undefined. */
bool redis_sort(
    struct redis_run *run, void *items, size_t count, size_t size, redis_comparator *compare);
/* Like myco_key_compare(), but long strings count against the run's work budget. Never
 * yields. */
int redis_metered_compare(struct redis_run *run, struct myco_slice a, struct myco_slice b);

/* Matches a glob pattern, using the run's work budget. Returns false also if the run must stop. */
bool redis_metered_match(struct redis_run *run, struct myco_slice pattern, struct myco_slice text);
