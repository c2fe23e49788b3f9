/* Selects the smallest (or largest) N keys from unordered input, in bounded memory. Scans use it
 * when the node has no memory for an ordered index. */
#pragma once

#include "mycorrizal.h"

struct core_selected_key {
    uint32_t shard, size;
    uint8_t key[];
};

struct core_selection {
    size_t count_max, count, bytes;
    bool is_reverse;
    /* Keys beyond this one were dropped. NULL if no key was dropped. */
    const struct core_selected_key *cutoff_key;
    struct core_selected_key *keys[];
};

/* Creates a selection of the first `count_max` keys, or fewer (at least one) if they are long.
 * Returns NULL if memory is exhausted. */
struct core_selection *core_selection_new(size_t count_max, bool reverse);
void core_selection_free(struct core_selection *selection);
void core_selection_add(struct core_selection *selection, struct myco_slice key, uint32_t shard);
/* Sorts the keys, and drops those beyond the selection's limit. */
void core_selection_sort(struct core_selection *selection);
