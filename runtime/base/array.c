/* See array.h. */
#include "base/array.h"

void *myco__array_open_gap(void *items, size_t count, size_t index, size_t item_size)
{
    char *bytes = myco_realloc(items, (count + 1) * item_size), *gap = bytes + index * item_size;
    memmove(gap + item_size, gap, (count - index) * item_size);
    return bytes;
}

bool myco_array_has_u64(const uint64_t *items, size_t count, uint64_t item)
{
    for (size_t i = 0; i < count; i++)
        if (items[i] == item) return true;
    return false;
}
