/* Tracks the unfinished job attempts of all workers on this node, so that a graceful shutdown can
 * return those jobs to their queues. Loop thread only. */
#pragma once

#include "core/common/context.h"

void core_attempts_open(struct myco_core *core);
/* Cancels the callback of core_attempts_release_all(). */
void core_attempts_close(struct myco_core *core);
void core_attempts_free(struct myco_core *core);

/* Replaces *cb and *data with a callback that records the outcome of a worker's operation (TAKE,
 * PROGRESS, DONE, FAIL or RELEASE) on the record `key`, and then calls the original. */
void core_attempts_track(struct myco_core *core, const struct myco_schedule *request,
    const char *key, myco_result_cb *cb, void **data);
/* Notes that this node pushes a successor of a job. Returns the fencing token of its attempt at that
 * job, or 0 unless the handler is running. */
uint64_t core_attempts_on_successor(struct myco_core *core, const char *key);
/* If so, the job must end after that push, which would otherwise take it for cancelled. */
bool core_attempts_has_successor(struct myco_core *core, const char *key);
