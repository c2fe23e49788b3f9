/* Exponential backoff. Each caller chooses its own delays and unit, and adds its own jitter. */
#pragma once

#include <stdint.h>

/* Returns the delay `first` after this many doublings, but at most `max`. */
static inline uint64_t myco_backoff(uint64_t first, uint64_t max, uint64_t doublings)
{
    return doublings < 64 && first <= max >> doublings ? first << doublings : max;
}

/* Returns the delay that follows `previous`, which is 0 before the first failure. */
static inline uint64_t myco_backoff_next(uint64_t first, uint64_t max, uint64_t previous)
{
    return previous > first / 2 ? myco_backoff(previous, max, 1) : myco_backoff(first, max, 0);
}
