/* On macOS, fsync() leaves the data in the drive's cache. F_FULLFSYNC also flushes that cache. */
#include <fcntl.h>
#include <unistd.h>

#include "platform/posix/file_internal.h"

int myco_os_file_sync(int fd)
{
    while (fcntl(fd, F_FULLFSYNC) < 0) {
        /* Fall back only where the file system lacks the call, as some network file systems do.
         * After an I/O error, fsync() could succeed although the data is lost. */
        if (errno == ENOTSUP || errno == EOPNOTSUPP || errno == ENOTTY || errno == EINVAL)
            return myco__os_result(fsync(fd));
        if (errno != EINTR) return -errno;
    }
    return 0;
}

int myco_os_file_sync_all(int fd)
{
    return myco_os_file_sync(fd);
}
