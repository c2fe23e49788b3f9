/* Wakes an event loop from other threads. */
#include "env/wakeup.h"

#include "base/assert.h"
#include "platform/file.h"
#include "platform/race_detector.h"
#include "platform/thread.h"
#include "platform/uv_errno.h"

int myco_loop_open(uv_loop_t *loop, struct myco_err *err)
{
    int rc = uv_loop_init(loop);
    if (rc == 0) return 0;
    /* libuv 1.44 leaves its epoll descriptor open. */
    if (uv_backend_fd(loop) > 0) myco_os_file_close(uv_backend_fd(loop));
    return myco_err_sys(err, myco_os_errno_from_uv(rc), "cannot create an event loop");
}

/* The flag is cleared first, so that a later send wakes the loop again. */
static void on_readable(uv_poll_t *poll, int status, int events)
{
    struct myco_wakeup *wakeup = poll->data;
    (void)events;
    MYCO_ASSERT(status == 0);
    if (myco_os_wakeup_clear(&wakeup->flag)) wakeup->on_wakeup(wakeup->data);
}

int myco_wakeup_open(struct myco_wakeup *wakeup, uv_loop_t *loop, void (*on_wakeup)(void *data),
    void *data, struct myco_err *err)
{
    *wakeup = (struct myco_wakeup){.on_wakeup = on_wakeup, .data = data};
    int rc = myco_os_wakeup_open(&wakeup->flag);
    if (rc == 0 && (rc = uv_poll_init_socket(loop, &wakeup->poll, wakeup->flag.reader)))
        myco_os_wakeup_close(&wakeup->flag);
    if (rc)
        return myco_err_sys(err, myco_os_errno_from_uv(rc), "cannot create an event loop's wakeup");
    wakeup->poll.data = wakeup;
    rc = uv_poll_start(&wakeup->poll, UV_READABLE, on_readable);
    MYCO_ASSERT(rc == 0);
    return 0;
}

void myco_wakeup_send(const struct myco_wakeup *wakeup)
{
    MYCO_DEFER_CANCEL();
    myco_race_shortcut_begin(); /* Only atomics keep the descriptor open. */
    myco_os_wakeup_signal(&wakeup->flag);
    myco_race_shortcut_end();
}

static void on_poll_closed(uv_handle_t *handle)
{
    struct myco_wakeup *wakeup = handle->data;
    myco_os_wakeup_close(&wakeup->flag);
    wakeup->on_closed(wakeup->data);
}

void myco_wakeup_close(struct myco_wakeup *wakeup, void (*on_closed)(void *data))
{
    wakeup->on_closed = on_closed;
    uv_close((uv_handle_t *)&wakeup->poll, on_poll_closed);
}
