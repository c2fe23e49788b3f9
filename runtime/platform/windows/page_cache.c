/* See platform/page_cache.h. Windows has no read that fails instead of waiting for the disk. */
#include "platform/page_cache.h"

int64_t myco_os_read_cached(int fd, void *bytes, size_t size, uint64_t offset)
{
    (void)fd, (void)bytes, (void)size, (void)offset;
    return -1;
}
