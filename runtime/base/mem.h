/* Memory allocation. Small control structures use myco_alloc(), which aborts if memory is
 * exhausted, because a node cannot continue without them. For a size that a peer, client or file
 * determines, use myco_try_alloc(), and return MYCO_ENOMEM if it fails. */
#pragma once

#include <stddef.h>

void *myco_alloc(size_t size) __attribute__((malloc, returns_nonnull)); /* zeroed */
/* Like myco_alloc(), but aligned to a cache line, to avoid false sharing between threads. */
void *myco_alloc_cache_aligned(size_t size) __attribute__((malloc, returns_nonnull));
void *myco_realloc(void *memory, size_t size) __attribute__((returns_nonnull));
char *myco_strdup(const char *text) __attribute__((returns_nonnull));
void *myco_memdup(const void *bytes, size_t size) __attribute__((returns_nonnull));
void *myco_try_alloc(size_t size);                 /* not zeroed; NULL on failure */
void *myco_try_realloc(void *memory, size_t size); /* leaves `memory` valid on failure */
void myco_free(void *memory);

/* For tests: makes the nth next myco_try_… call fail, counting from 1. 0 disables the failure. */
void myco_mem_fail_nth_allocation(long nth);
