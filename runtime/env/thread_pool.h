/* Threads of our own for calls that block. libuv's four workers belong to the host, too: while it
 * keeps them busy, a node must still get its writes to the disk. */
#ifndef MYCO_ENV_CREW_H
#define MYCO_ENV_CREW_H

#include <pthread.h>
#include <uv.h>

#include "base/list.h"

#define MYCO_CREW_MAX 4

/* Embedded in what it is about. `work` runs on a thread of the crew, then `done` on the loop. */
struct myco_crew_job {
    struct myco_list link;
    void (*work)(struct myco_crew_job *job);
    void (*done)(struct myco_crew_job *job);
};

/* Loop's thread only, as are all calls. */
struct myco_crew {
    size_t under_way; /* jobs whose `done` has not begun yet */
    /* private */
    uv_async_t answers;
    pthread_mutex_t lock; /* guards what follows */
    pthread_cond_t asked;
    struct myco_list waiting, answered;
    unsigned waiting_count, idle_count, thread_count;
    pthread_t threads[MYCO_CREW_MAX];
    bool stopping;
    void (*closed)(void *data);
    void *closed_data;
};

void myco_crew_open(struct myco_crew *crew, uv_loop_t *loop);
/* In the order of the calls, as far as there are threads. `done` never runs inside of this call. */
void myco_crew_ask(struct myco_crew *crew, struct myco_crew_job *job);
/* true: no thread has begun it, and none will; its `done` runs all the same. */
bool myco_crew_take_back(struct myco_crew *crew, struct myco_crew_job *job);
/* While nothing is under way. closed: on a later turn; the crew's memory is the caller's again. */
void myco_crew_close(struct myco_crew *crew, void (*closed)(void *data), void *data);

#endif
