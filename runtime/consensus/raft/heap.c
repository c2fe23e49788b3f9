/* Makes libraft's allocations abort if memory is exhausted, as myco_alloc() does. libraft cannot
 * recover from a failed allocation: some of its error paths free a block twice. */
#include <raft.h>

#include "base/mem.h"

/* The allocator that libraft had before. It stays in use, in case the host shares libraft. */
static struct raft_heap inner;

static void *abort_if_null(void *memory, size_t size)
{
    if (memory == NULL && size > 0) myco_abort_out_of_memory(size);
    return memory;
}

static void *heap_malloc(void *data, size_t size)
{
    return abort_if_null(inner.malloc(data, size), size);
}

static void *heap_calloc(void *data, size_t count, size_t size)
{
    return abort_if_null(inner.calloc(data, count, size), count * size);
}

static void *heap_realloc(void *data, void *memory, size_t size)
{
    return abort_if_null(inner.realloc(data, memory, size), size);
}

__attribute__((constructor)) static void install_heap(void)
{
    static struct raft_heap heap;
    heap = inner = *raft_heap_get();
    heap.malloc = heap_malloc;
    heap.calloc = heap_calloc;
    heap.realloc = heap_realloc;
    raft_heap_set(&heap);
}
