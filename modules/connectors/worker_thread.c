/* Runs the calls of a blocking library on a separate thread. See worker_thread.h. */
#include "connectors/worker_thread.h"

#include "base/assert.h"
#include "platform/clock.h"
#include "platform/thread.h"
#include "platform/uv_errno.h"
#include <errno.h>

/* Unlocks `worker->lock`, which the caller holds, and frees the worker if `is_last`. Both the
 * thread and worker_close() call this, and the later of the two passes true. */
static void unlock_and_release(struct worker *worker, bool is_last)
{
    myco_mutex_unlock(&worker->lock);
    if (!is_last) return;
    myco_os_wakeup_close(&worker->wakeup);
    myco_cond_destroy(&worker->state_changed);
    myco_mutex_destroy(&worker->lock);
    worker->ops->free(worker);
}

static void *run_thread(void *data)
{
    struct worker *worker = data;
    myco_mutex_lock(&worker->lock);
    while (!worker->is_closing) {
        if (!worker->has_request) {
            myco_cond_wait(&worker->state_changed, &worker->lock);
            continue;
        }
        myco_mutex_unlock(&worker->lock);
        worker->ops->work(worker);
        myco_mutex_lock(&worker->lock);
        worker->has_request = false;
        worker->has_result = true;
        myco_os_wakeup_signal(&worker->wakeup);
    }
    myco_mutex_unlock(&worker->lock);
    worker->ops->cleanup(worker);
    myco_mutex_lock(&worker->lock);
    worker->has_exited = true;
    myco_cond_signal(&worker->state_changed);
    unlock_and_release(worker, worker->close_returned);
    return NULL;
}

bool worker_start(struct worker *worker, const struct worker_ops *ops)
{
    *worker = (struct worker){.has_request = true, .ops = ops};
    int rc = myco_os_wakeup_open(&worker->wakeup);
    if (rc) {
        errno = myco_os_errno_from_uv(rc);
        return false;
    }
    myco_mutex_init(&worker->lock);
    myco_cond_init(&worker->state_changed);
    int error = myco_thread_start(NULL, run_thread, worker);
    if (!error) return true;
    myco_os_wakeup_close(&worker->wakeup);
    errno = error;
    return false;
}

void worker_submit(struct worker *worker)
{
    MYCO_ASSERT(worker->has_result);
    myco_mutex_lock(&worker->lock);
    worker->has_result = false;
    worker->has_request = true;
    myco_cond_signal(&worker->state_changed);
    myco_mutex_unlock(&worker->lock);
}

bool worker_has_result(struct worker *worker)
{
    myco_os_wakeup_clear(&worker->wakeup);
    myco_mutex_lock(&worker->lock);
    bool has_result = worker->has_result;
    myco_mutex_unlock(&worker->lock);
    return has_result;
}

void worker_close(struct worker *worker, unsigned timeout_ms)
{
    uint64_t deadline_ns = myco_os_monotonic_ns() + timeout_ms * UINT64_C(1000000);
    myco_mutex_lock(&worker->lock);
    worker->is_closing = true;
    myco_cond_signal(&worker->state_changed);
    while (!worker->has_exited &&
           myco_cond_wait_until(&worker->state_changed, &worker->lock, deadline_ns)) {
    }
    worker->close_returned = true;
    unlock_and_release(worker, worker->has_exited);
}
