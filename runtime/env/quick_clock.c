/* Measures the rate of the CPU's counter, and checks it against the env's clock on each tick. */
#include "env/quick_clock.h"

#define MS                     1000000
#define SAFETY_MARGIN_NS       MS /* The CPU may read the counter early, out of order. */
#define CLOCK_READ_COST_NS_MAX (MS / 10)
#define CALIBRATION_NS         (100 * MS)
#define RATE_ERROR_DIVISOR     10000 /* The rate is measured to one part in 10,000. */
/* Tolerates a drift of 0.1 % of the time since the last tick. */
#define DRIFT_TOLERANCE_DIVISOR 1000
#define PAUSE_NS_MIN            (50 * MS)
#define CLOCK_SLEW_MAX_DIVISOR                                                                     \
    10 /* NTP may slew the clock by 10 % of the time since the last tick. */

#define STORE_RELAXED(at, value) __atomic_store_n((at), (value), __ATOMIC_RELAXED)

static void update_cycles_to_time_offset(
    struct myco_quick_clock *clock, uint64_t rate, uint64_t count, uint64_t ns)
{
    STORE_RELAXED(&clock->offset_ns, ns + SAFETY_MARGIN_NS - myco__cycles_to_ns(count, rate));
    STORE_RELAXED(&clock->last_count, count);
    clock->last_ns = ns;
}

/* Measures ns per cycle, only once: a reader could pair an old rate with a new offset. */
static void calibrate_rate(
    struct myco_quick_clock *clock, uint64_t count, uint64_t ns, uint64_t read_cost)
{
    if (clock->first_ns == 0)
        clock->first_count = count, clock->first_ns = ns, clock->first_read_cost = read_cost;
    uint64_t elapsed_cycles = count - clock->first_count, elapsed_ns = ns - clock->first_ns;
    if (elapsed_ns < CALIBRATION_NS ||
        (clock->first_read_cost + read_cost) * RATE_ERROR_DIVISOR > elapsed_cycles)
        return;
    uint64_t ns_per_count = (uint64_t)((double)elapsed_ns * 0x1p32 / (double)elapsed_cycles);
    update_cycles_to_time_offset(clock, ns_per_count, count, ns);
    __atomic_store_n(&clock->ns_per_count, ns_per_count, __ATOMIC_RELEASE);
}

/* Returns how far the counter is ahead of the env's clock, or a negative value if it is behind. */
static int64_t counter_skew_ns(const struct myco_quick_clock *clock, uint64_t count, uint64_t ns)
{
    return (int64_t)(myco__cycles_to_ns(count, clock->ns_per_count) + clock->offset_ns -
                     SAFETY_MARGIN_NS - ns);
}

static bool clocks_agree(const struct myco_quick_clock *clock, uint64_t count, uint64_t ns)
{
    int64_t skew_ns = counter_skew_ns(clock, count, ns);
    return count >= clock->last_count &&
           (uint64_t)(skew_ns < 0 ? -skew_ns : skew_ns) <=
               SAFETY_MARGIN_NS + (ns - clock->last_ns) / DRIFT_TOLERANCE_DIVISOR;
}

static bool was_paused(const struct myco_quick_clock *clock, uint64_t count, uint64_t ns)
{
    return count >= clock->last_count &&
           counter_skew_ns(clock, count, ns) >
               (int64_t)(PAUSE_NS_MIN + (ns - clock->last_ns) / CLOCK_SLEW_MAX_DIVISOR);
}

bool myco_quick_clock_was_paused(const struct myco_quick_clock *clock, struct myco_env *env)
{
    if (clock->ns_per_count == 0) return false;
    uint64_t cycles = env->ops->read_counter(env);
    return was_paused(clock, cycles, env->ops->now_ns(env));
}

uint64_t myco_quick_clock_to_tsc(
    const struct myco_quick_clock *clock, const struct myco_env_ops *ops, uint64_t ns)
{
    uint64_t now_ns = myco__cycles_to_ns(clock->last_count, clock->ns_per_count) + clock->offset_ns;
    if (clock->ns_per_count == 0 || !ops->counter_is_tsc || ns <= now_ns) return 0;
    double delta = (double)(ns - now_ns - 1) * 0x1p32 / (double)clock->ns_per_count;
    if (delta >= (double)(UINT64_MAX - clock->last_count)) return 0;
    return clock->last_count + (uint64_t)delta;
}

void myco_quick_clock_tick(struct myco_quick_clock *clock, struct myco_env *env)
{
    if (env->ops->read_counter == NULL || clock->disabled) return;
    uint64_t cycles = env->ops->read_counter(env), ns = env->ops->now_ns(env);
    uint64_t read_cost_cycles = env->ops->read_counter(env) - cycles;
    if (clock->ns_per_count == 0) {
        calibrate_rate(clock, cycles, ns, read_cost_cycles);
    } else if (myco__cycles_to_ns(read_cost_cycles, clock->ns_per_count) > CLOCK_READ_COST_NS_MAX) {
        return; /* The thread was preempted between the reads. Retry on the next tick. */
    } else if (clocks_agree(clock, cycles, ns)) {
        update_cycles_to_time_offset(clock, clock->ns_per_count, cycles, ns);
        clock->just_paused = false;
    } else if (!clock->just_paused && was_paused(clock, cycles, ns)) {
        update_cycles_to_time_offset(clock, clock->ns_per_count, cycles, ns);
        clock->just_paused = true; /* A second apparent pause in a row means a changed rate. */
    } else {
        clock->disabled = true;
        STORE_RELAXED(&clock->ns_per_count, 0);
    }
}
