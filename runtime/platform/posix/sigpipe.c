/* See sigpipe.h. Where SIGPIPE goes to the writing thread, the handler can ignore it per thread. */
#include "platform/sigpipe.h"

#include <signal.h>
#include <stdbool.h>
#include <stddef.h>

#if defined(__APPLE__)
#define GOES_TO_WRITER false /* It goes to any thread of the process. */
#else
#define GOES_TO_WRITER true
#endif

/* Not the initial-exec model, because modules contain this file too, and dlopen() has static TLS
 * for only a few of them. A thread's first read may therefore allocate, which is safe in the
 * handler: the signal interrupts a write, never the allocator. */
static _Thread_local volatile bool thread_ignores_sigpipe;

static void on_sigpipe_ignore(int signum)
{
    (void)signum; /* The write fails with EPIPE instead. */
}

/* Ignores the signal on threads that opted out of it. On any other thread, restores the default
 * action and raises the signal again, which is delivered when this handler returns. */
static void on_sigpipe_per_thread(int signum)
{
    if (thread_ignores_sigpipe) return;
    signal(signum, SIG_DFL);
    raise(signum);
}

static void install_handler(void (*handler)(int signum))
{
    struct sigaction action = {.sa_handler = handler, .sa_flags = SA_RESTART};
    sigaction(SIGPIPE, &action, NULL);
}

void myco_os_sigpipe_protect_thread(void)
{
    struct sigaction current;
    thread_ignores_sigpipe = true;
    if (sigaction(SIGPIPE, NULL, &current) == 0 && current.sa_handler == SIG_DFL)
        install_handler(GOES_TO_WRITER ? on_sigpipe_per_thread : on_sigpipe_ignore);
}

void myco_os_sigpipe_ignore(void)
{
    install_handler(on_sigpipe_ignore);
}

void myco_os_sigpipe_unprotect_thread(void)
{
    thread_ignores_sigpipe = false;
}
