#include "platform/file.h"

#include "platform/path.h"
#include "platform/posix/file_internal.h"

/* posix_fallocate() would change the file's size. */
int myco_os_file_preallocate(int fd, uint64_t offset, uint64_t size)
{
    (void)fd, (void)offset, (void)size;
    return 0;
}

bool myco_os_file_set_direct(int fd, bool is_direct)
{
    (void)fd, (void)is_direct;
    return false;
}

/* SEEK_DATA is not used, because on macOS it can skip data. */
int64_t myco_os_file_next_data(int fd, int64_t offset)
{
    (void)fd;
    return offset;
}

/* Misses a directory that is mounted from its parent's file system. Renaming it fails instead. */
bool myco_os_is_mount(const char *path)
{
    char parent_path[MYCO_OS_PATH_MAX + sizeof "/.."];
    struct stat status, parent;
    if (lstat(path, &status) < 0) return false;
    snprintf(parent_path, sizeof parent_path, "%s/..", path);
    return S_ISLNK(status.st_mode) ||
           (stat(parent_path, &parent) == 0 && parent.st_dev != status.st_dev);
}

/* Only Linux reports the holder of a flock(2) lock. */
int myco__os_lock_holder(int fd)
{
    (void)fd;
    return 0;
}
