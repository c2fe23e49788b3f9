/* The jobs that a worker has taken. A timer renews each one's timeout until the host finishes it.
 * Only the event loop accesses this state. */
#pragma once

#include "node/call.h"

#define QUEUE_NAME_SIZE     (MYCO_STATE_NAME_MAX + 1)
#define NOTE_OR_REASON_SIZE 256

struct job_attempt {
    struct node_handle handle;
    struct myco_list link; /* In node->job_attempts, while the attempt is being renewed. */
    struct myco_list spare_link;
    struct myco_job job; /* Points into `bytes`. */
    struct myco_timer renewal_timer;
    int lost_status;       /* ENOTFOUND or EFENCED, once a report has failed in that way. */
    myco_result_cb on_end; /* The callback from myco_job_watch(). NULL once it has been called. */
    void *on_end_data;
    bool is_reporting, needs_report, is_finished;
    unsigned percent_done;
    char queue[QUEUE_NAME_SIZE], id[MYCO_SCHEDULE_ID_MAX + 1], note[NOTE_OR_REASON_SIZE];
    char bytes[];
};

/* Returns NULL, with `err` set, if the result of MYCO_SCHEDULE_TAKE cannot be stored. */
struct job_attempt *node_job_attempt_start(
    struct myco *node, const char *queue, struct myco_slice encoded_job, struct myco_err *err);
/* Returns a job that the host has not seen to its queue. A closing node does that by itself. */
void node_job_return(struct job_attempt *attempt);
/* Asks the queue whether the attempts with this ID were cancelled. */
void node_job_confirm_cancellation(struct myco *node, struct myco_slice id);
void node_job_attempts_end(struct myco *node); /* The node is closing. */
