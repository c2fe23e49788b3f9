/* A fast clock for code that reads the time millions of times per second, on any thread.
 *
 * Reading the env's clock takes about 25 ns and serialises the CPU's pipeline, so a thread that
 * reads keys cannot overlap their cache misses. The CPU's timestamp counter (TSC) has neither cost.
 * The event loop calibrates the counter against the env's clock on each tick, and readers compute
 *
 *     counter × rate + offset
 *
 * The result is up to 2 ms ahead of the true time and never behind it, so it never misses an
 * expired deadline. The rate is measured once. If the two clocks ever disagree, for example after a
 * suspend, this clock permanently falls back to the env's clock.
 *
 * The exception is a paused virtual machine, whose system clock may stop while the counter runs on.
 * Such a pause is reported once, and the counter is then recalibrated. */
#pragma once

#include "base/wide_multiply.h"
#include "env/env.h"

/* A zeroed struct is valid, and falls back to the env's clock. */
struct myco_quick_clock {
    uint64_t ns_per_count; /* ns per counter increment, times 2^32; 0 if not in use */
    uint64_t offset_ns;    /* added to the scaled counter, modulo 2^64 */
    uint64_t last_count;   /* the counter's value at the last recalibration */
    /* Only the event loop uses the following fields. */
    uint64_t first_count, first_ns, first_read_cost, last_ns;
    bool disabled, just_paused;
};

/* Recalibrates the clock. Call it on the event loop, several times per second. */
void myco_quick_clock_tick(struct myco_quick_clock *clock, struct myco_env *env);
/* Returns true if the env's clock stood still since the last tick. Any deadline may then have
 * passed unnoticed. Call it on the event loop, before each tick. */
bool myco_quick_clock_was_paused(const struct myco_quick_clock *clock, struct myco_env *env);
/* Converts the time `ns` to a myco_read_tsc() value, which hot paths can check faster than a time.
 * Returns 0 if unknown. The result is valid until the next tick. Call it on the event loop. */
uint64_t myco_quick_clock_to_tsc(
    const struct myco_quick_clock *clock, const struct myco_env_ops *ops, uint64_t ns);

static inline uint64_t myco_read_tsc(void)
{
#if defined(__x86_64__)
    return __builtin_ia32_rdtsc(); /* Avoids <x86intrin.h>, which is slow to compile. */
#else
    return UINT64_MAX;
#endif
}

/* Returns true if the counter went backwards since the last tick, as it can after a suspend. */
static inline bool myco_quick_clock_went_back(const struct myco_quick_clock *clock, uint64_t count)
{
    return count < __atomic_load_n(&clock->last_count, __ATOMIC_RELAXED);
}

static inline uint64_t myco__cycles_to_ns(uint64_t count, uint64_t rate)
{
    return myco_multiply_high(count, rate) << 32 | count * rate >> 32;
}

/* Returns the time, on any thread. `env` may be closed, because only its clocks are read. */
static inline uint64_t myco_quick_clock_ns(
    const struct myco_quick_clock *clock, const struct myco_env_ops *ops, struct myco_env *env)
{
    uint64_t ns_per_count = __atomic_load_n(&clock->ns_per_count, __ATOMIC_ACQUIRE);
    if (ns_per_count == 0) return ops->now_ns(env);
    uint64_t cycles = ops->read_counter(env);
    if (myco_quick_clock_went_back(clock, cycles)) return ops->now_ns(env);
    return myco__cycles_to_ns(cycles, ns_per_count) +
           __atomic_load_n(&clock->offset_ns, __ATOMIC_RELAXED);
}
