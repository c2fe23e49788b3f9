/* Memory allocation, under the rule that mycorrizal.h states at myco_set_allocator().
 *
 * myco_alloc() and its variants abort if memory is exhausted. Use them for structures, keys, names
 * and indexes. For a copy of a value, a message or a file, and for an array with an element for each
 * item of a call, use a myco_try_… function or a myco_buf, and return MYCO_ENOMEM if that fails.
 * Small blocks always abort, so code that encodes a few fixed fields needs no error path. */
#pragma once

#include <stddef.h>
#include <string.h>

#define MYCO_SMALL_BLOCK_SIZE_MAX 4096

void *myco_alloc(size_t size) __attribute__((malloc, returns_nonnull)); /* zeroed */
/* Like myco_alloc(), but aligned to a cache line, to avoid false sharing between threads. */
void *myco_alloc_cache_aligned(size_t size) __attribute__((malloc, returns_nonnull));
void *myco_realloc(void *memory, size_t size) __attribute__((returns_nonnull));
char *myco_strdup(const char *text) __attribute__((returns_nonnull));
void *myco_memdup(const void *bytes, size_t size) __attribute__((returns_nonnull));
void *myco_try_alloc(size_t size);                 /* not zeroed; NULL on failure */
void *myco_try_realloc(void *memory, size_t size); /* leaves `memory` valid on failure */
void myco_free(void *memory);
_Noreturn void myco_abort_out_of_memory(size_t size);

/* Returns a zeroed array, or NULL. The caller has limited `count`. */
static inline void *myco_try_array(size_t count, size_t size)
{
    void *memory = myco_try_alloc(count * size);
    return memory ? memset(memory, 0, count * size) : NULL;
}

/* For tests: makes the nth next myco_try_… call fail, even for a small block. 0 disables that. */
void myco_mem_fail_nth_allocation(long nth);
