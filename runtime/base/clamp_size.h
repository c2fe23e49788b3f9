/* Converts a 64-bit number to size_t, which has 32 bits on some systems. */
#pragma once

#include <stddef.h>
#include <stdint.h>

/* Returns SIZE_MAX for a number that does not fit, so that a limit of 4 GiB does not become 0. */
static inline size_t myco_clamp_size(uint64_t size)
{
    return size < SIZE_MAX ? (size_t)size : SIZE_MAX;
}
