/* See heap.h. The children of the node at index i are at 2i + 1 and 2i + 2. */
#include "base/heap.h"

#include "base/array.h"
#include "base/assert.h"

static bool is_before(
    const struct myco_heap *heap, const struct myco_heap_node *a, const struct myco_heap_node *b)
{
    return a->key != b->key ? a->key < b->key : heap->wins_tie && heap->wins_tie(a, b);
}

static void place(struct myco_heap *heap, struct myco_heap_node *node, size_t index)
{
    heap->nodes[index] = node;
    node->position = (uint32_t)index + 1;
}

static void sift_down(struct myco_heap *heap, struct myco_heap_node *node, size_t index)
{
    for (size_t child; (child = 2 * index + 1) < heap->count; index = child) {
        if (child + 1 < heap->count && is_before(heap, heap->nodes[child + 1], heap->nodes[child]))
            child++;
        if (!is_before(heap, heap->nodes[child], node)) break;
        place(heap, heap->nodes[child], index);
    }
    place(heap, node, index);
}

/* Stores the node at `index`, or as far above or below it as the order requires. */
static void sift(struct myco_heap *heap, struct myco_heap_node *node, size_t index)
{
    for (; index && is_before(heap, node, heap->nodes[(index - 1) / 2]); index = (index - 1) / 2)
        place(heap, heap->nodes[(index - 1) / 2], index);
    sift_down(heap, node, index);
}

void myco_heap_put(struct myco_heap *heap, struct myco_heap_node *node, uint64_t key)
{
    myco_heap_remove(heap, node);
    node->key = key;
    MYCO_ARRAY_PUSH(heap->nodes, heap->count, heap->capacity, node);
    sift(heap, node, heap->count - 1);
}

void myco_heap_remove(struct myco_heap *heap, struct myco_heap_node *node)
{
    if (!myco_heap_node_is_queued(node)) return;
    struct myco_heap_node *last = heap->nodes[--heap->count];
    if (last != node) sift(heap, last, node->position - 1);
    node->position = 0;
}

void myco_heap_reorder(struct myco_heap *heap)
{
    for (size_t i = heap->count / 2; i-- > 0;) sift_down(heap, heap->nodes[i], i);
}

static void visit_subtree(
    const struct myco_heap *heap, size_t index, uint64_t key_max, myco_heap_cb cb, void *data)
{
    if (index >= heap->count || heap->nodes[index]->key > key_max) return;
    cb(heap->nodes[index], data);
    visit_subtree(heap, 2 * index + 1, key_max, cb, data);
    visit_subtree(heap, 2 * index + 2, key_max, cb, data);
}

void myco_heap_each(const struct myco_heap *heap, uint64_t key_max, myco_heap_cb cb, void *data)
{
    visit_subtree(heap, 0, key_max, cb, data);
}

void myco_heap_free(struct myco_heap *heap)
{
    myco_free(heap->nodes);
    *heap = (struct myco_heap){.wins_tie = heap->wins_tie};
}

void myco_heap_check_invariants(const struct myco_heap *heap)
{
    for (uint32_t i = 0; i < heap->count; i++) {
        MYCO_ASSERT(heap->nodes[i]->position == i + 1);
        MYCO_ASSERT(!i || !is_before(heap, heap->nodes[i], heap->nodes[(i - 1) / 2]));
    }
}
