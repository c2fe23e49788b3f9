/* Maps the pages of platform/memory.h. */
#include <sys/mman.h>

#include "platform/memory.h"

void *myco_os_map_pages(size_t size, size_t alignment)
{
    if (size > SIZE_MAX - alignment) return NULL;
    uint8_t *mapping =
        mmap(NULL, size + alignment, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (mapping == MAP_FAILED) return NULL;
    uint8_t *base = mapping + -(uintptr_t)mapping % alignment;
    if (base > mapping) munmap(mapping, (size_t)(base - mapping));
    munmap(base + size, (size_t)(mapping + alignment - base));
    return base;
}

void myco_os_unmap_pages(void *base, size_t size)
{
    munmap(base, size);
}

bool myco_os_reuse_pages(void *start, size_t size)
{
    (void)start, (void)size;
    return true;
}
