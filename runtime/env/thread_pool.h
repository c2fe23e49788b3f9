/* A private thread pool for blocking calls. libuv's four workers are shared with the host program,
 * and a node must be able to write to its disk even while the host keeps them busy. */
#pragma once

#include <uv.h>

#include "base/err.h"
#include "base/list.h"
#include "env/wakeup.h"
#include "platform/thread.h"

#define MYCO_POOL_THREADS_MAX 4

/* A job, embedded in the caller's struct. `work` runs on a pool thread, then `done` on the loop. */
struct myco_pool_job {
    struct myco_list link;
    void (*work)(struct myco_pool_job *job);
    void (*done)(struct myco_pool_job *job);
};

struct myco_pool_thread {
    struct myco_thread_pool *pool;
    myco_thread id;
    /* Posted when the thread is taken off the idle stack, and to stop it. */
    uv_sem_t wakeup_semaphore;
};

/* The pool and all its functions may be used only on the event-loop thread. */
struct myco_thread_pool {
    size_t in_flight; /* submitted jobs whose `done` has not started yet */
    /* private */
    struct myco_wakeup wakeup;
    struct myco_pool_thread threads[MYCO_POOL_THREADS_MAX];
    unsigned thread_count;
    myco_mutex lock; /* guards the following fields */
    struct myco_list pending, completed;
    struct myco_pool_thread *idle_threads[MYCO_POOL_THREADS_MAX]; /* A stack of the idle threads. */
    unsigned idle_count;
    bool is_stopping;
    void (*on_closed)(void *data);
    void *closed_data;
};

/* Initialises the pool. If this fails, the pool must not be closed. */
int myco_thread_pool_open(struct myco_thread_pool *pool, uv_loop_t *loop, struct myco_err *err);
/* Queues a job. Jobs start in FIFO order. `done` never runs inside this call. */
void myco_thread_pool_submit(struct myco_thread_pool *pool, struct myco_pool_job *job);
/* Cancels the job and returns true, unless a thread has started it. `done` runs in either case. */
bool myco_thread_pool_cancel(struct myco_thread_pool *pool, struct myco_pool_job *job);
/* Closes a pool that has no jobs in flight. The pool may be freed once `on_closed` has run. */
void myco_thread_pool_close(
    struct myco_thread_pool *pool, void (*on_closed)(void *data), void *data);
