/* See platform/page_cache.h. */
#include "platform/page_cache.h"

#include <sys/uio.h>

#ifdef RWF_NOWAIT

int64_t myco_os_read_cached(int fd, void *bytes, size_t size, uint64_t offset)
{
    return preadv2(fd, &(struct iovec){bytes, size}, 1, (off_t)offset, RWF_NOWAIT);
}

#else                                    /* An older musl. */
#include "platform/generic/page_cache.c" /* NOLINT(bugprone-suspicious-include) */
#endif
