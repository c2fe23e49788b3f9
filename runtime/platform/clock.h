/* The system's clocks, and its random numbers. All functions may be called from any thread. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* A monotonic clock that also counts while the machine sleeps, so that leases expire meanwhile. */
uint64_t myco_os_uptime_ns(void);
/* A monotonic clock for timeouts, equal to uv_hrtime(). It may stop while the machine sleeps. */
uint64_t myco_os_monotonic_ns(void);
/* The time since 1970. It is also correct after 2038 where time_t has 32 bits. */
uint64_t myco_os_wall_ns(void);
/* The CPU time that the calling thread has used, which excludes time spent waiting. */
uint64_t myco_thread_cpu_ns(void);

/* Sleeps for at least this long. Windows rounds up to its timer's resolution. */
void myco_os_sleep_us(unsigned microseconds);

/* Returns true if the CPU's timestamp counter has a constant rate, and the kernel has verified
 * that it is synchronised across CPUs. */
bool myco_os_is_tsc_reliable(void);

/* Fills `bytes` from the system's cryptographic generator. */
void myco_os_random(void *bytes, size_t size);
