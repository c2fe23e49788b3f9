/* Wakes an event loop from other threads, through an eventfd. */
#include "env/wakeup.h"

#include <errno.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/assert.h"
#include "platform/thread.h"

/* The eventfd is reset first, so that a later send wakes the loop again. */
static void on_readable(uv_poll_t *poll, int status, int events)
{
    struct myco_wakeup *wakeup = poll->data;
    eventfd_t count;
    (void)events;
    MYCO_ASSERT(status == 0);
    if (eventfd_read(wakeup->fd, &count) == 0) wakeup->on_wakeup(wakeup->data);
}

int myco_wakeup_open(struct myco_wakeup *wakeup, uv_loop_t *loop, void (*on_wakeup)(void *data),
    void *data, struct myco_err *err)
{
    *wakeup = (struct myco_wakeup){
        .fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK), .on_wakeup = on_wakeup, .data = data};
    int rc = wakeup->fd < 0 ? -errno : uv_poll_init(loop, &wakeup->poll, wakeup->fd);
    if (rc) {
        if (wakeup->fd >= 0) close(wakeup->fd);
        return myco_err_sys(err, -rc, "cannot create an eventfd");
    }
    wakeup->poll.data = wakeup;
    rc = uv_poll_start(&wakeup->poll, UV_READABLE, on_readable);
    MYCO_ASSERT(rc == 0);
    return 0;
}

void myco_wakeup_send(const struct myco_wakeup *wakeup)
{
    MYCO_DEFER_CANCEL();
    int rc = eventfd_write(wakeup->fd, 1);
    MYCO_ASSERT(rc == 0);
}

static void on_poll_closed(uv_handle_t *handle)
{
    struct myco_wakeup *wakeup = handle->data;
    close(wakeup->fd);
    wakeup->on_closed(wakeup->data);
}

void myco_wakeup_close(struct myco_wakeup *wakeup, void (*on_closed)(void *data))
{
    wakeup->on_closed = on_closed;
    uv_close((uv_handle_t *)&wakeup->poll, on_poll_closed);
}
