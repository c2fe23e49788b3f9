/* Compares and copies slices of bytes. An empty slice may have no address. */
#pragma once

#include <stdbool.h>
#include <string.h>

#include "mycorrizal.h"

static inline bool myco__bytes_equal(struct myco_slice a, struct myco_slice b)
{
    return a.size == b.size && (a.size == 0 || memcmp(a.data, b.data, a.size) == 0);
}

static inline bool myco__bytes_start_with(struct myco_slice bytes, struct myco_slice prefix)
{
    return bytes.size >= prefix.size &&
           myco__bytes_equal(myco_bytes(bytes.data, prefix.size), prefix);
}

/* Compares in byte order, like memcmp(). A prefix sorts before the longer slice. */
static inline int myco_key_compare(struct myco_slice a, struct myco_slice b)
{
    size_t min_size = a.size < b.size ? a.size : b.size;
    int comparison = min_size ? memcmp(a.data, b.data, min_size) : 0;
    return comparison ? comparison : (a.size > b.size) - (a.size < b.size);
}

/* Copies `from` to `*cursor`, advances the cursor past it, and returns the copy. */
static inline struct myco_slice myco__bytes_copy(char **cursor, struct myco_slice from)
{
    struct myco_slice copied = {*cursor, from.size};
    if (from.size) memcpy(*cursor, from.data, from.size);
    *cursor += from.size;
    return copied;
}
