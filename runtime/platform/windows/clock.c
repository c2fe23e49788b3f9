/* See platform/clock.h. */
#include "platform/clock.h"

#include <uv.h>

#define NS_PER_TICK      100
#define TICKS_UNTIL_1970 UINT64_C(116444736000000000) /* A FILETIME counts from 1601. */

static uint64_t ticks(FILETIME time)
{
    return (uint64_t)time.dwHighDateTime << 32 | time.dwLowDateTime;
}

/* uv_hrtime() reads QueryPerformanceCounter(), which includes standby and hibernation. */
uint64_t myco_os_uptime_ns(void)
{
    return uv_hrtime();
}

uint64_t myco_os_wall_ns(void)
{
    FILETIME now;
    GetSystemTimePreciseAsFileTime(&now);
    return (ticks(now) - TICKS_UNTIL_1970) * NS_PER_TICK;
}

/* The result advances in steps of the scheduler's tick, usually 15.6 ms. */
uint64_t myco_thread_cpu_ns(void)
{
    FILETIME created, ended, kernel = {0}, user = {0};
    GetThreadTimes(GetCurrentThread(), &created, &ended, &kernel, &user);
    return (ticks(kernel) + ticks(user)) * NS_PER_TICK;
}

void myco_os_sleep_us(unsigned microseconds)
{
    Sleep((DWORD)(((uint64_t)microseconds + 999) / 1000));
}

bool myco_os_is_tsc_reliable(void)
{
    return false; /* Windows does not say, and Microsoft advises against reading the counter. */
}
