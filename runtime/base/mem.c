/* Implements mem.h with the C library's allocator, or with the host's (myco_set_allocator()). */
#include "base/mem.h"

#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/module_init.h"
#include "platform/heap.h"

#define ALLOC_ALIGNMENT  16
#define CACHE_LINE_SIZE  64
#define THREAD_CACHE_MAX 1024 /* Up to this size, malloc() is faster than calloc(). */

static long fail_countdown; /* tests: myco_try_… calls until one fails; 0: off */

/* The first allocation fixes which allocator is used. */

enum { ALLOCATOR_UNDECIDED, ALLOCATOR_LIBC, ALLOCATOR_HOST };
static int allocator_choice; /* atomic */
static struct myco_allocator host_allocator;

static bool decide_uses_host_allocator(void)
{
    int expected_choice = ALLOCATOR_UNDECIDED;
    __atomic_compare_exchange_n(&allocator_choice, &expected_choice, ALLOCATOR_LIBC, false,
        __ATOMIC_ACQ_REL, __ATOMIC_ACQUIRE);
    return expected_choice == ALLOCATOR_HOST;
}

static inline bool uses_host_alloc(void)
{
    return __atomic_load_n(&allocator_choice, __ATOMIC_RELAXED) != ALLOCATOR_LIBC &&
           decide_uses_host_allocator();
}

int myco_set_allocator(const struct myco_allocator *allocator)
{
    if (!allocator || !allocator->allocate || !allocator->resize || !allocator->release)
        return MYCO_EINVAL;
    if (__atomic_load_n(&allocator_choice, __ATOMIC_ACQUIRE) != ALLOCATOR_UNDECIDED)
        return MYCO_EBUSY;
    host_allocator = *allocator;
    __atomic_store_n(&allocator_choice, ALLOCATOR_HOST, __ATOMIC_RELEASE);
    return 0;
}

const struct myco_allocator *myco_host_allocator(void)
{
    return uses_host_alloc() ? &host_allocator : NULL;
}

void myco_abort_out_of_memory(size_t size)
{
    fprintf(stderr, "mycorrizal: out of memory: cannot allocate %zu bytes\n", size);
    abort();
}

static void *abort_if_null(void *memory, size_t size)
{
    if (memory == NULL) myco_abort_out_of_memory(size);
    return memory;
}

/* malloc(0) may return NULL, which would look like a failure. */
static size_t nonzero_alloc_size(size_t size)
{
    return size > 0 ? size : 1;
}

static void *allocate_memory(size_t size)
{
    size = nonzero_alloc_size(size);
    return uses_host_alloc() ? host_allocator.allocate(ALLOC_ALIGNMENT, size, host_allocator.data)
                             : myco_os_malloc(size);
}

static void *resize_memory(void *memory, size_t size)
{
    if (!memory) return allocate_memory(size);
    size = nonzero_alloc_size(size);
    return uses_host_alloc() ? host_allocator.resize(memory, size, host_allocator.data)
                             : myco_os_realloc(memory, size);
}

/* Small blocks avoid calloc(), which in glibc bypasses the thread's cache. */
void *myco_alloc(size_t size)
{
    if (size > THREAD_CACHE_MAX && !uses_host_alloc())
        return abort_if_null(myco_os_calloc(size), size);
    void *memory = abort_if_null(allocate_memory(size), size);
    /* Stops the compiler from merging the allocation and the memset() into calloc(). */
    __asm__("" : : "r"(memory) : "memory");
    return memset(memory, 0, size);
}

void *myco_alloc_cache_aligned(size_t size)
{
    size_t rounded_size =
        (nonzero_alloc_size(size) + CACHE_LINE_SIZE - 1) & ~(size_t)(CACHE_LINE_SIZE - 1);
    void *memory = uses_host_alloc()
                       ? host_allocator.allocate(CACHE_LINE_SIZE, rounded_size, host_allocator.data)
                       : myco_os_aligned_alloc(CACHE_LINE_SIZE, rounded_size);
    return memset(abort_if_null(memory, size), 0, rounded_size);
}

void *myco_realloc(void *memory, size_t size)
{
    return abort_if_null(resize_memory(memory, size), size);
}

char *myco_strdup(const char *text)
{
    return myco_memdup(text, strlen(text) + 1);
}

void *myco_memdup(const void *bytes, size_t size)
{
    void *copy = abort_if_null(allocate_memory(size), size);
    if (size > 0) memcpy(copy, bytes, size);
    return copy;
}

static int should_inject_failure(void)
{
    if (__atomic_load_n(&fail_countdown, __ATOMIC_RELAXED) == 0) return 0;
    return __atomic_fetch_sub(&fail_countdown, 1, __ATOMIC_RELAXED) == 1;
}

static void *abort_if_small(void *memory, size_t size)
{
    if (memory == NULL && size <= MYCO_SMALL_BLOCK_SIZE_MAX) myco_abort_out_of_memory(size);
    return memory;
}

void *myco_try_alloc(size_t size)
{
    return should_inject_failure() ? NULL : abort_if_small(allocate_memory(size), size);
}

void *myco_try_realloc(void *memory, size_t size)
{
    return should_inject_failure() ? NULL : abort_if_small(resize_memory(memory, size), size);
}

void myco_free(void *memory)
{
    if (!memory) return;
    if (!uses_host_alloc())
        myco_os_free(memory);
    else
        host_allocator.release(memory, host_allocator.data);
}

void myco_mem_fail_nth_allocation(long nth)
{
    __atomic_store_n(&fail_countdown, nth, __ATOMIC_RELAXED);
}
