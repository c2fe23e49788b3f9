/* See platform/clock.h. */
#include "platform/clock.h"

#include <errno.h>
#include <time.h>

/* The clock that counts sleep. On macOS, CLOCK_MONOTONIC_RAW is mach_continuous_time(). */
#if defined(__APPLE__)
#define CLOCK_WITH_SLEEP CLOCK_MONOTONIC_RAW
#else
#define CLOCK_WITH_SLEEP CLOCK_BOOTTIME
#endif

static uint64_t clock_ns(clockid_t clock)
{
    struct timespec now;
    clock_gettime(clock, &now);
    return (uint64_t)now.tv_sec * 1000000000 + (uint64_t)now.tv_nsec;
}

uint64_t myco_os_uptime_ns(void)
{
    return clock_ns(CLOCK_WITH_SLEEP);
}

uint64_t myco_os_wall_ns(void)
{
    return clock_ns(CLOCK_REALTIME);
}

uint64_t myco_thread_cpu_ns(void)
{
    return clock_ns(CLOCK_THREAD_CPUTIME_ID);
}

void myco_os_sleep_us(unsigned microseconds)
{
    struct timespec left = {
        .tv_sec = microseconds / 1000000, .tv_nsec = microseconds % 1000000 * 1000L};
    while (nanosleep(&left, &left) && errno == EINTR) continue;
}
