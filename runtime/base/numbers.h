/* Chooses between two unsigned numbers. */
#pragma once

#include <stdint.h>

static inline uint64_t min_u64(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static inline uint64_t max_u64(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static inline uint64_t saturating_sub(uint64_t a, uint64_t b)
{
    return a > b ? a - b : 0;
}

/* For an option whose value 0 selects the default. */
static inline uint64_t or_default(uint64_t value, uint64_t fallback)
{
    return value ? value : fallback;
}
