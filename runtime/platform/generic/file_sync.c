#include <unistd.h>

#include "platform/posix/file_internal.h"

int myco_os_file_sync(int fd)
{
    return myco__os_result(fdatasync(fd));
}

int myco_os_file_sync_all(int fd)
{
    return myco__os_result(fsync(fd));
}
