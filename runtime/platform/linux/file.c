#include "platform/file.h"

#include <fcntl.h>
#include <sys/sysmacros.h>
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

/* Not posix_fallocate(), which may fall back to writing zeros. */
int myco_os_file_preallocate(int fd, uint64_t offset, uint64_t size)
{
    while (fallocate(fd, FALLOC_FL_KEEP_SIZE, (off_t)offset, (off_t)size) < 0) {
        if (errno == EOPNOTSUPP || errno == ENOSYS) break;
        if (errno != EINTR) return -errno;
    }
    return 0;
}

bool myco_os_file_set_direct(int fd, bool is_direct)
{
    int flags = fcntl(fd, F_GETFL);
    return flags >= 0 && fcntl(fd, F_SETFL, is_direct ? flags | O_DIRECT : flags & ~O_DIRECT) == 0;
}

int64_t myco_os_file_next_data(int fd, int64_t offset)
{
    off_t found = lseek(fd, offset, SEEK_DATA);
    return found >= 0 ? found : errno == ENXIO ? -1 : offset;
}

bool myco_os_is_mount(const char *path)
{
#ifdef STATX_ATTR_MOUNT_ROOT
    struct statx info;
    return statx(AT_FDCWD, path, AT_SYMLINK_NOFOLLOW, STATX_TYPE, &info) == 0 &&
           (S_ISLNK(info.stx_mode) || (info.stx_attributes & STATX_ATTR_MOUNT_ROOT));
#else /* An older musl. A mount point is then only detected later, when renaming it fails. */
    struct stat info;
    return lstat(path, &info) == 0 && S_ISLNK(info.st_mode);
#endif
}

/* Parses /proc/locks, whose lines look like "4: FLOCK  ADVISORY  WRITE 708 08:01:131090 0 EOF". */
int myco__os_lock_holder(int fd)
{
    struct stat status;
    char line[256];
    int holder_pid = 0;
    FILE *locks = fstat(fd, &status) == 0 ? fopen("/proc/locks", "re") : NULL;
    if (!locks) return 0;
    while (!holder_pid && fgets(line, sizeof line, locks)) {
        unsigned major, minor;
        unsigned long long inode;
        int pid;
        if (sscanf(line, "%*s FLOCK %*s %*s %d %x:%x:%llu", &pid, &major, &minor, &inode) == 4 &&
            inode == status.st_ino && makedev(major, minor) == status.st_dev)
            holder_pid = pid;
    }
    fclose(locks);
    return holder_pid > 0 ? holder_pid : 0;
}
