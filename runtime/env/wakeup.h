/* Wakes an event loop from other threads. uv_async_t is avoided because, before libuv 1.45, its
 * loop spins until the sender leaves uv_async_send(), even if the sender is descheduled. */
#pragma once

#include <uv.h>

#include "base/err.h"
#include "platform/wakeup.h"

struct myco_wakeup {
    uv_poll_t poll; /* Keeps the loop alive, unless the owner calls uv_unref(). */
    struct myco_os_wakeup flag;
    void (*on_wakeup)(void *data), (*on_closed)(void *data);
    void *data;
};

/* Initialises a loop like uv_loop_init(), but leaks no descriptor if that fails. */
int myco_loop_open(uv_loop_t *loop, struct myco_err *err);

/* Initialises the wakeup. If this fails, do not close the wakeup. */
int myco_wakeup_open(struct myco_wakeup *wakeup, uv_loop_t *loop, void (*on_wakeup)(void *data),
    void *data, struct myco_err *err);
/* Makes `on_wakeup` run at least once after this call. May be called from any thread. */
void myco_wakeup_send(const struct myco_wakeup *wakeup);
/* Closes the wakeup, to which no thread may be sending. `on_closed` runs later, on the loop. */
void myco_wakeup_close(struct myco_wakeup *wakeup, void (*on_closed)(void *data));
