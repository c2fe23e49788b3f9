/* SIGPIPE comes to the thread that wrote, within its write: so the handler knows whose it is. */
#include "base/sigpipe.h"

#include <signal.h>
#include <stdbool.h>
#include <stddef.h>

/* Of a kind that a handler may read. */
static _Thread_local __attribute__((tls_model("initial-exec"))) volatile bool spared;

static void on_any(int number)
{
    (void)number; /* the write says EPIPE */
}

/* For a thread that is not spared: as if there were no handler. It is delivered once this returns. */
static void on_spared(int number)
{
    if (spared) return;
    signal(number, SIG_DFL);
    raise(number);
}

static void handle(void (*handler)(int number))
{
    struct sigaction action = {.sa_handler = handler, .sa_flags = SA_RESTART};
    sigaction(SIGPIPE, &action, NULL);
}

void myco_sigpipe_spare(void)
{
    struct sigaction current;
    spared = true;
    if (sigaction(SIGPIPE, NULL, &current) == 0 && current.sa_handler == SIG_DFL) handle(on_spared);
}

void myco_sigpipe_ignore(void)
{
    handle(on_any);
}

void myco_sigpipe_forked(void)
{
    spared = false;
}
