/* wakeup.h on an eventfd. */
#include "platform/wakeup.h"

#include <errno.h>
#include <sys/eventfd.h>
#include <unistd.h>

int myco_os_wakeup_open(struct myco_os_wakeup *wakeup)
{
    wakeup->reader = wakeup->writer = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    return wakeup->reader < 0 ? -errno : 0;
}

void myco_os_wakeup_close(struct myco_os_wakeup *wakeup)
{
    close(wakeup->reader);
}

void myco_os_wakeup_signal(const struct myco_os_wakeup *wakeup)
{
    eventfd_write(wakeup->writer, 1); /* Fails only if the counter is full, and so is set. */
}

bool myco_os_wakeup_clear(const struct myco_os_wakeup *wakeup)
{
    eventfd_t count;
    return eventfd_read(wakeup->reader, &count) == 0;
}
