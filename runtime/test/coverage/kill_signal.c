/* SIGKILL would lose a node's counters, so a spec that has finished with its cluster sends SIGVTALRM
 * instead (spec/support/cluster.lua). The node saves the counters, and then kills itself. */
#include <gcov.h>
#include <signal.h>
#include <stddef.h>
#include <time.h>

#define SAVE_TIMEOUT_S 20

static void save_and_die(int number)
{
    (void)number;
    /* Saving allocates memory, which deadlocks if the signal has interrupted the allocator. */
    timer_t timer;
    struct sigevent event = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGKILL};
    struct itimerspec timeout = {.it_value.tv_sec = SAVE_TIMEOUT_S};
    if (!timer_create(CLOCK_MONOTONIC, &event, &timer) && !timer_settime(timer, 0, &timeout, NULL))
        __gcov_dump();
    raise(SIGKILL);
}

static __attribute__((constructor)) void install_handler(void)
{
    signal(SIGVTALRM, save_and_die);
}
