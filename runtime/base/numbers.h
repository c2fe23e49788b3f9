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

static inline uint32_t min_u32(uint32_t a, uint32_t b)
{
    return a < b ? a : b;
}

static inline uint32_t max_u32(uint32_t a, uint32_t b)
{
    return a > b ? a : b;
}

static inline uint64_t saturating_sub(uint64_t a, uint64_t b)
{
    return a > b ? a - b : 0;
}

static inline uint32_t saturating_add_u32(uint32_t a, uint32_t b)
{
    return a + min_u32(b, UINT32_MAX - a);
}

/* For an option whose value 0 selects the default. */
static inline uint64_t or_default(uint64_t value, uint64_t fallback)
{
    return value ? value : fallback;
}

static inline uint32_t or_default_u32(uint32_t value, uint32_t fallback)
{
    return value ? value : fallback;
}
