/* Edits arrays that are kept as a pointer and a count. The macros update their arguments `items`,
 * `count` and `capacity`, and evaluate them more than once. Their last argument is the new item.
 * They allocate with myco_realloc(), so they cannot fail. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#include "base/mem.h"

/* Appends in amortised constant time, for an array that also stores its capacity. */
#define MYCO_ARRAY_PUSH(items, count, capacity, ...)                                               \
    do {                                                                                           \
        if ((count) == (capacity)) {                                                               \
            (capacity) = (capacity) ? 2 * (capacity) : 1;                                          \
            (items) = myco_realloc((items), (capacity) * sizeof *(items));                         \
        }                                                                                          \
        (items)[(count)++] = (__VA_ARGS__);                                                        \
    } while (0)

/* These grow the array by exactly one item. */
#define MYCO_ARRAY_APPEND(items, count, ...) MYCO_ARRAY_INSERT(items, count, count, __VA_ARGS__)
#define MYCO_ARRAY_INSERT(items, count, index, ...)                                                \
    do {                                                                                           \
        (items) = myco__array_open_gap((items), (count), (index), sizeof *(items));                \
        (items)[index] = (__VA_ARGS__);                                                            \
        (count)++;                                                                                 \
    } while (0)

/* Removes `n` items from `index` on, and keeps the order. The array may have a fixed size. */
#define MYCO_ARRAY_REMOVE(items, count, index, n)                                                  \
    ((count) -= (n), memmove((items) + (index), (items) + (index) + (n),                           \
                         ((count) - (index)) * sizeof *(items)))

void *myco__array_open_gap(void *items, size_t count, size_t index, size_t item_size);
bool myco_array_has_u64(const uint64_t *items, size_t count, uint64_t item);
