/* Measures event-loop lag. A node that is starved of CPU time can only detect that from its late
 * timers. When the lag exceeds a quarter of the lease, the node hands over its leader roles before
 * it loses them. This state machine has no I/O: it takes samples, and sets `is_slow`. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#define MYCO_LAG_SAMPLES           256   /* Enough for 12 s of ticks. */
#define MYCO_LAG_WINDOW_MS         10000 /* The window of the p99 and the maximum. */
#define MYCO_LAG_BURST_MS          4000  /* Pauses that recur for less time are only a burst. */
#define MYCO_LAG_RECOVERY_MS       15000 /* A node stops counting as slow after this long without lag. */
#define MYCO_LAG_RELAPSE_WINDOW_MS 3600000 /* Lagging again this soon makes recovery 4× longer. */
#define MYCO_LAG_RELAPSES_MAX      3       /* Caps the recovery time at 15 s × 4³ = 16 minutes. */

struct core_lag {
    struct {
        uint64_t at_ms;
        uint32_t lag_ms;
    } samples[MYCO_LAG_SAMPLES]; /* A ring buffer, indexed by `sample_count`. */
    uint64_t sample_count, late_at_ms, slow_at_ms, recovered_at_ms;
    uint32_t relapse_count;
    uint32_t p99_ms, max_ms; /* Over the last MYCO_LAG_WINDOW_MS. */
    bool is_slow;
    uint32_t pause_ms; /* Length of recurring event-loop pauses, or 0. Timeouts allow for them. */
    uint64_t pause_confirmed_at_ms; /* When the samples last confirmed `pause_ms`. */
};

/* Records that a timer fired `lag_ms` late. The node counts as slow if over 1 % of the samples, and
 * at least three, exceed `limit_ms`. Returns whether `is_slow` changed. */
bool core_lag_add_sample(struct core_lag *lag, uint64_t now_ms, uint64_t lag_ms, uint32_t limit_ms);
