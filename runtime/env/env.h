/* A node's interface to the system: clock, randomness, timers and datagrams. The core does I/O only
 * through this header, env/disk.h and env/transport.h. The implementations are env/uv_env.h and the
 * simulator (env/sim/sim.h). Use it only on the event-loop thread, unless noted otherwise. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/addr.h"
#include "base/heap.h"
#include "base/list.h"
#include "base/log.h"
#include "base/metric.h"

struct myco_env;

typedef void (*myco_datagram_cb)(const struct myco_addr *from, struct myco_slice bytes, void *data);

struct myco_env_ops {
    /* Reads CLOCK_BOOTTIME, without caching. May be called from any thread. */
    uint64_t (*now_ns)(struct myco_env *env);
    uint64_t (*wall_ms)(struct myco_env *env); /* Unix time, which may jump */
    void (*random)(struct myco_env *env, void *bytes, size_t size);
    /* Schedules myco__env_run_due_callbacks() for `ns` (UINT64_MAX: never), replacing the previous
     * request. A past time means as soon as possible, but never inside this call. Waking early is
     * harmless. */
    void (*wake_at)(struct myco_env *env, uint64_t ns);
    /* Sends a datagram without blocking, or drops it. An error is only useful for statistics. */
    int (*datagram_send)(struct myco_env *env, const struct myco_addr *to, struct myco_slice bytes);
    /* Reads a very cheap counter that has a constant rate and is synchronised across CPUs, for
     * env/quick_clock.h. May be called from any thread. NULL if there is no reliable counter. */
    uint64_t (*read_counter)(struct myco_env *env);
    bool counter_is_tsc; /* If set, callers may inline the read with myco_read_tsc(). */
    /* Returns myco_elapsed_ms() if a test controls the clock. NULL outside tests. */
    uint64_t (*elapsed_ms)(struct myco_env *env);
};

/* The extra time that timeouts allow for the slowest node in a group, as measured by
 * core/member/adaptive_latency.c. Both values are 0 on fast disks and networks. */
struct myco_latency {
    uint32_t rtt_ms, fsync_ms;
};

/* Returns the time to replicate a write: a round trip, the sync in progress, and its own sync. */
static inline uint64_t myco_latency_write_ms(struct myco_latency latency)
{
    return latency.rtt_ms + 2 * (uint64_t)latency.fsync_ms;
}

/* An implementation embeds this struct as its first member, and calls myco__env_init(). */
struct myco_env {
    const struct myco_env_ops *ops;
    struct myco_log *log;         /* may be NULL */
    struct myco_metrics *metrics; /* never NULL */
    myco_datagram_cb on_datagram; /* set by the core before any datagram arrives */
    void *on_datagram_data;
    struct myco_latency latency, voter_latency; /* The worst among all peers, and among voters. */
    bool is_sync_overdue;                       /* This node's disk does not complete a sync. */
    bool is_disk_hung;                          /* A sync is overdue, or was recently. */
    /* The time on which the voters agree, minus myco_elapsed_ms(). 0 if there is no cluster. */
    uint64_t agreed_clock_offset_ms;
    /* private */
    struct myco_heap timers;
    uint64_t timer_sequence, wake_at_ns,
        tick_origin_ns; /* Aligned timers fire a whole number of periods after tick_origin_ns. */
    struct myco_list deferred_calls;
    uint64_t max_lag_ns;   /* The longest timer delay since the last myco_env_take_lag_ns(). */
    bool has_loop_started; /* The first loop iteration has run. */
    bool is_closed;
};

static inline uint64_t myco_now_ns(struct myco_env *env)
{
    return env->ops->now_ns(env);
}
static inline uint64_t myco_now_ms(struct myco_env *env)
{
    return env->ops->now_ns(env) / 1000000;
}
/* The monotonic clock of the application's deadlines, such as redeliveries. Unlike the clock of
 * leases and timers, it includes the time that a test has skipped. */
static inline uint64_t myco_elapsed_ms(struct myco_env *env)
{
    return env->ops->elapsed_ms ? env->ops->elapsed_ms(env) : myco_now_ms(env);
}
/* A wall clock is not trusted while it is further than this from the time of the voters. */
#define MYCO_CLOCK_STEP_MAX_MS 5000
static inline bool myco_clocks_agree(uint64_t a_ms, uint64_t b_ms)
{
    return a_ms - b_ms + MYCO_CLOCK_STEP_MAX_MS <= 2 * MYCO_CLOCK_STEP_MAX_MS;
}
/* Returns the wall clock if it can be trusted, and otherwise the time on which the voters agree
 * (core/member/agreed_clock.c). Use it for every time that is stored or that deletes data. */
uint64_t myco_trusted_wall_ms(struct myco_env *env);
uint64_t myco_random_u64(struct myco_env *env);
uint64_t myco_random_below(struct myco_env *env, uint64_t bound); /* Returns 0 to bound - 1. */

/* Returns and resets the event-loop lag: the longest that a timer was overdue since the last call,
 * because the process was not running or the loop was busy. Timers that were due before the first
 * loop iteration are excluded, because a slow startup does not predict later lag. */
static inline uint64_t myco_env_take_lag_ns(struct myco_env *env)
{
    uint64_t lag_ns = env->max_lag_ns;
    env->max_lag_ns = 0;
    return lag_ns;
}

/* A timer, allocated by its owner. It fires on the event loop, never inside the call that starts
 * it. Timers fire by due time, then in order of starting. A repeating timer skips missed periods.
 * Starting an active timer restarts it. Once the env is closed, timers neither fire nor start. */
typedef void (*myco_timer_cb)(void *data);
struct myco_timer {
    struct myco_env *env;
    myco_timer_cb cb;
    void *data;
    /* private */
    struct myco_heap_node due; /* Its key is the due time in nanoseconds. */
    uint64_t sequence, repeat_ns;
    bool is_aligned;
};
void myco_timer_init(struct myco_timer *timer, struct myco_env *env, myco_timer_cb cb, void *data);
void myco_timer_start(struct myco_timer *timer, uint64_t delay_ms, uint64_t repeat_ms);
void myco_timer_start_at(struct myco_timer *timer, uint64_t due_ns);
/* Starts a repeating timer that is aligned with all others of the same period, so that an idle node
 * wakes once for all of them (a tick). It first fires after 0.5 to 1.5 periods. */
void myco_timer_start_aligned(struct myco_timer *timer, uint64_t period_ms);
/* Like myco_timer_start_aligned(), but the timer also fires in the next loop iteration. */
void myco_timer_start_aligned_now(struct myco_timer *timer, uint64_t period_ms);
/* Postpones `due_ns` to the next firing of the aligned timers of `period_ms`, if that is at most a
 * quarter of a period later. Work that can be late then needs no wakeup of its own. */
uint64_t myco_round_to_tick_ns(const struct myco_env *env, uint64_t due_ns, uint64_t period_ms);
/* Aligns the ticks with a periodic message that has just arrived, such as a leader's heartbeat, so
 * that the node wakes once for both. Aligned timers that are due within half a period fire in the
 * next loop iteration. Later ticks fall shortly after the time at which the message is expected. */
void myco_env_align_ticks(struct myco_env *env, uint64_t period_ms);
/* Makes all aligned timers that are not yet due fire together in `ms`, whatever their period. */
void myco_env_reschedule_ticks(struct myco_env *env, uint64_t ms);
void myco_timer_stop(struct myco_timer *timer);
bool myco_timer_active(const struct myco_timer *timer);

/* A callback that runs once in a later loop iteration, before that iteration's timers, for example
 * to complete a call after it has returned. Callbacks run in FIFO order. Anything that they defer
 * waits for the next iteration, so they cannot starve timers. Deferring a pending entry again only
 * replaces `cb` and `data`. */
struct myco_deferred {
    struct myco_list link; /* private */
    void (*cb)(void *data);
    void *data;
};
void myco_defer(
    struct myco_env *env, struct myco_deferred *deferred, void (*cb)(void *data), void *data);
void myco_defer_cancel(struct myco_deferred *deferred); /* Also accepts a zeroed struct. */
bool myco_env_has_due_callbacks(struct myco_env *env);  /* Deferred ones, or expired timers */

/* Only implementations of the env call the following functions. */
void myco__env_init(struct myco_env *env, const struct myco_env_ops *ops);
void myco__env_close(struct myco_env *env);
/* Runs the deferred callbacks and then the expired timers, and schedules the next wakeup. */
void myco__env_run_due_callbacks(struct myco_env *env);
