/* See stop_request.h. Each signal handler writes to a pipe, which the program polls. */
#include "platform/stop_request.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <unistd.h>
#include <uv.h>

static int stop_pipe[2], reload_pipe[2]; /* Non-blocking. Readable while a request is pending. */
static volatile sig_atomic_t exit_status;

static void on_request(int signal_number)
{
    int saved_errno = errno;
    /* If the pipe is full, a request is already pending. */
    ssize_t bytes_written = write(signal_number == SIGHUP ? reload_pipe[1] : stop_pipe[1], "", 1);
    (void)bytes_written;
    errno = saved_errno;
}

static void exit_immediately(int signal_number)
{
    (void)signal_number;
    _exit(exit_status);
}

static void set_handler(int signal_number, void (*handler)(int signal_number))
{
    struct sigaction action = {.sa_handler = handler, .sa_flags = SA_RESTART};
    sigaction(signal_number, &action, NULL);
}

int myco_os_catch_reload_requests(void)
{
    int rc = uv_pipe(reload_pipe, UV_NONBLOCK_PIPE, UV_NONBLOCK_PIPE);
    if (rc == 0) set_handler(SIGHUP, on_request);
    return rc;
}

int myco_os_catch_stop_requests(void)
{
    int rc = uv_pipe(stop_pipe, UV_NONBLOCK_PIPE, UV_NONBLOCK_PIPE);
    if (rc) return rc;
    set_handler(SIGTERM, on_request);
    set_handler(SIGINT, on_request);
    return 0;
}

enum myco_os_request myco_os_wait_for_request(unsigned wait_ms)
{
    char bytes[256];
    struct pollfd events[] = {
        {.fd = stop_pipe[0], .events = POLLIN}, {.fd = reload_pipe[0], .events = POLLIN}};
    if (poll(events, 2, (int)wait_ms) <= 0) return MYCO_OS_REQUEST_NONE;
    if (events[0].revents) return MYCO_OS_REQUEST_STOP;
    while (read(reload_pipe[0], bytes, sizeof bytes) > 0) continue;
    return MYCO_OS_REQUEST_RELOAD;
}

void myco_os_exit_on_stop_request(int status)
{
    exit_status = status;
    set_handler(SIGTERM, exit_immediately);
    set_handler(SIGINT, exit_immediately);
}
