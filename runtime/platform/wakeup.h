/* A flag that any thread can set, and that an event loop can wait for. It is an eventfd on Linux,
 * a pair of sockets on Windows, and a pipe elsewhere. Errors are libuv's negative codes. */
#pragma once

#include "platform/optional_result.h"
#include "platform/socket.h"

struct myco_os_wakeup {
    myco_socket_t reader; /* Readable while the flag is set. Use uv_poll_init_socket(). */
    myco_socket_t writer; /* A library may set the flag by writing the uint64_t 1 to this. */
};

int myco_os_wakeup_open(struct myco_os_wakeup *wakeup);
void myco_os_wakeup_close(struct myco_os_wakeup *wakeup);

/* Sets the flag. Never blocks. */
void myco_os_wakeup_signal(const struct myco_os_wakeup *wakeup);

/* Clears the flag, and returns whether it was set. A signal may arrive just after the work that it
 * announces was taken, so clear the flag on every wakeup, and then look for work. */
MYCO_OPTIONAL_RESULT bool myco_os_wakeup_clear(const struct myco_os_wakeup *wakeup);
