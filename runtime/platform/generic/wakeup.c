/* wakeup.h on a pipe. */
#include "platform/wakeup.h"

#include <errno.h>
#include <unistd.h>
#include <uv.h>

int myco_os_wakeup_open(struct myco_os_wakeup *wakeup)
{
    uv_file ends[2] = {-1, -1};
    int rc = uv_pipe(ends, UV_NONBLOCK_PIPE, UV_NONBLOCK_PIPE);
    *wakeup = (struct myco_os_wakeup){ends[0], ends[1]};
    return rc;
}

void myco_os_wakeup_close(struct myco_os_wakeup *wakeup)
{
    close(wakeup->writer);
    close(wakeup->reader);
}

void myco_os_wakeup_signal(const struct myco_os_wakeup *wakeup)
{
    /* A full pipe is readable already. */
    while (write(wakeup->writer, "", 1) < 0 && errno == EINTR) continue;
}

bool myco_os_wakeup_clear(const struct myco_os_wakeup *wakeup)
{
    char bytes[1024];
    ssize_t size = read(wakeup->reader, bytes, sizeof bytes);
    bool was_set = size > 0;
    while (size == sizeof bytes) size = read(wakeup->reader, bytes, sizeof bytes);
    return was_set;
}
