/* An intrusive binary min-heap. It is the index for everything that has a deadline of its own:
 * timers, jobs and messages in flight. Every change takes logarithmic time. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Embed it in the item. A zeroed node is in no heap. */
struct myco_heap_node {
    uint64_t key;
    uint32_t position; /* private: the index in the heap + 1, or 0 */
};

struct myco_heap { /* A zeroed heap is empty. */
    struct myco_heap_node **nodes;
    uint32_t count, capacity;
    /* Orders nodes that have the same key. If it is NULL, their order is arbitrary. */
    bool (*wins_tie)(const struct myco_heap_node *a, const struct myco_heap_node *b);
};

static inline bool myco_heap_node_is_queued(const struct myco_heap_node *node)
{
    return node->position != 0;
}

static inline struct myco_heap_node *myco_heap_first(const struct myco_heap *heap) /* or NULL */
{
    return heap->count ? heap->nodes[0] : NULL;
}

/* Adds the node with this key, or moves it if it is already in this heap. */
void myco_heap_put(struct myco_heap *heap, struct myco_heap_node *node, uint64_t key);
/* Removes a node of this heap. Does nothing if the node is in no heap. */
void myco_heap_remove(struct myco_heap *heap, struct myco_heap_node *node);
/* Restores the order after the caller has changed the keys of any number of nodes. */
void myco_heap_reorder(struct myco_heap *heap);
/* Calls `cb`, which must not change the heap, for each node whose key is at most `key_max`. */
typedef void (*myco_heap_cb)(struct myco_heap_node *node, void *data);
void myco_heap_each(const struct myco_heap *heap, uint64_t key_max, myco_heap_cb cb, void *data);
void myco_heap_free(struct myco_heap *heap); /* Leaves it empty. Does not touch the nodes. */
void myco_heap_check_invariants(const struct myco_heap *heap);
