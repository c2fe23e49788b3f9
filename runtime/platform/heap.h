/* The C library's heap, with one function that frees both ordinary and over-aligned blocks. Windows
 * has no aligned_alloc(), and its free() does not accept a block of _aligned_malloc(). */
#pragma once

#include <stdlib.h>

#if defined(_WIN32)

#include <malloc.h>
#include <string.h>

#define myco_os_malloc(size)                   _aligned_malloc(size, 16)
#define myco_os_realloc(block, size)           _aligned_realloc(block, size, 16)
#define myco_os_aligned_alloc(alignment, size) _aligned_malloc(size, alignment)
#define myco_os_free(block)                    _aligned_free(block)

static inline void *myco_os_calloc(size_t size)
{
    void *block = myco_os_malloc(size); /* Wine lacks _aligned_recalloc(). */
    return block ? memset(block, 0, size) : NULL;
}

#else

#define myco_os_malloc(size)                   malloc(size)
#define myco_os_calloc(size)                   calloc(1, size)
#define myco_os_realloc(block, size)           realloc(block, size)
#define myco_os_aligned_alloc(alignment, size) aligned_alloc(alignment, size)
#define myco_os_free(block)                    free(block)

#endif
