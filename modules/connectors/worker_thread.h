/* Runs a blocking library's calls on a separate thread, one request at a time. The event loop calls
 * worker_submit(), the thread runs work() and sets a wakeup, and the loop then calls
 * worker_has_result(). Embed `struct worker` at the start of a struct with the request and its
 * result. That struct belongs to the thread while a request is in flight, and else to the loop. */
#pragma once

#include <stdbool.h>

#include "platform/thread.h"
#include "platform/wakeup.h"

struct worker {
    myco_mutex lock;
    myco_cond state_changed;
    bool has_request, has_result, is_closing, has_exited, close_returned;
    struct myco_os_wakeup wakeup; /* Lua polls its `reader`. */
    const struct worker_ops *ops;
};

struct worker_ops { /* work() and cleanup() run on the worker thread. */
    void (*work)(struct worker *worker);
    void (*cleanup)(struct worker *worker); /* Closes the library's handles. */
    void (*free)(struct worker *worker);    /* Frees the enclosing struct. */
};

/* Starts the thread and its first request. If false, `errno` is set; the caller frees `worker`. */
bool worker_start(struct worker *worker, const struct worker_ops *ops);
void worker_submit(struct worker *worker);
/* Returns whether the latest request has finished. If not, `wakeup` is set once it has. */
bool worker_has_result(struct worker *worker);
/* Stops the thread once work() has returned. Waits up to `timeout_ms` for that, because the process
 * must not exit while a thread is inside the TLS library. */
void worker_close(struct worker *worker, unsigned timeout_ms);
