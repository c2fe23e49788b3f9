/* Reads that are known not to wait for a disk, and so need no thread. */
#pragma once

#include <stddef.h>
#include <stdint.h>

/* Reads up to `size` bytes that are in the page cache. Returns their number, or 0 at the end of the
 * file. Returns -1 if the read might block, as it always does where the system cannot tell. */
int64_t myco_os_read_cached(int fd, void *bytes, size_t size, uint64_t offset);
