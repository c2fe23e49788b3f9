#include "platform/file.h"

#include <dirent.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "platform/fopen_mode.h"
#include "platform/path.h"
#include "platform/posix/file_internal.h"
#include "platform/race_detector.h"

#if defined(__APPLE__)
#define st_mtim st_mtimespec
#endif

_Static_assert(sizeof(off_t) == 8, "32-bit systems need -D_FILE_OFFSET_BITS=64");

/* macOS rejects a transfer of more than INT_MAX bytes, instead of shortening it. */
#define TRANSFER_SIZE_MAX ((size_t)1 << 30)
#define AT_POSITION       (-1) /* as an offset: the descriptor's own position */

static int to_posix_flags(int flags)
{
    int posix_flags = O_CLOEXEC;
    if (flags & MYCO_OS_WRITE) posix_flags |= flags & MYCO_OS_READ ? O_RDWR : O_WRONLY;
    if (flags & MYCO_OS_APPEND) posix_flags |= O_APPEND;
    if (flags & MYCO_OS_TRUNCATE) posix_flags |= O_TRUNC;
    if (flags & MYCO_OS_CREATE) posix_flags |= O_CREAT;
    if (flags & MYCO_OS_EXCLUSIVE) posix_flags |= O_EXCL;
    return posix_flags;
}

/* Not fopen(), because macOS ignores the letter "e" (close on exec) in its mode. */
FILE *myco_os_fopen(const char *path, const char *mode)
{
    const char plain_mode[] = {mode[0], strchr(mode, '+') ? '+' : '\0', '\0'};
    int fd = open(path, to_posix_flags(myco__os_mode_flags(mode)), 0666);
    FILE *stream = fd < 0 ? NULL : fdopen(fd, plain_mode);
    if (!stream && fd >= 0) close(fd);
    return stream;
}

int myco__os_open_at(int dir_fd, const char *path, int flags, int posix_flags)
{
    mode_t mode = flags & MYCO_OS_PRIVATE ? 0600 : 0640;
    int fd = myco__os_result(openat(dir_fd, path, to_posix_flags(flags) | posix_flags, mode));
    myco_race_forget_descriptor(fd);
    return fd;
}

int myco_os_file_open(const char *path, int flags)
{
    return myco__os_open_at(AT_FDCWD, path, flags, 0);
}

int myco_os_file_open_temporary(int flags)
{
    static const char name[] = "/mycorrizal-XXXXXX";
    char path[MYCO_OS_PATH_MAX + sizeof name];
    int result = myco_os_temp_dir(path);
    if (result < 0) return result;
    memcpy(path + strlen(path), name, sizeof name);
    int fd = myco__os_result(mkostemp(path, O_CLOEXEC | (flags & MYCO_OS_APPEND ? O_APPEND : 0)));
    if (fd >= 0) unlink(path);
    return fd;
}

int myco_os_file_duplicate(int fd)
{
    int copy = myco__os_result(fcntl(fd, F_DUPFD_CLOEXEC, 0));
    myco_race_forget_descriptor(copy);
    return copy;
}

void myco_os_file_close(int fd)
{
    close(fd);
}

static int64_t read_all(int fd, char *bytes, size_t size, off_t offset)
{
    size_t done = 0;
    while (done < size) {
        size_t part = size - done < TRANSFER_SIZE_MAX ? size - done : TRANSFER_SIZE_MAX;
        ssize_t count = offset == AT_POSITION ? read(fd, bytes + done, part)
                                              : pread(fd, bytes + done, part, offset + (off_t)done);
        if (count == 0) break;
        if (count < 0 && errno != EINTR) return -errno;
        if (count > 0) done += (size_t)count;
    }
    return (int64_t)done;
}

static int write_all(int fd, const char *bytes, size_t size, off_t offset)
{
    for (size_t done = 0; done < size;) {
        size_t part = size - done < TRANSFER_SIZE_MAX ? size - done : TRANSFER_SIZE_MAX;
        ssize_t count = offset == AT_POSITION
                            ? write(fd, bytes + done, part)
                            : pwrite(fd, bytes + done, part, offset + (off_t)done);
        if (count == 0) return -EIO;
        if (count < 0 && errno != EINTR) return -errno;
        if (count > 0) done += (size_t)count;
    }
    return 0;
}

int64_t myco_os_file_read(int fd, void *bytes, size_t size)
{
    return read_all(fd, bytes, size, AT_POSITION);
}

int64_t myco_os_file_read_at(int fd, void *bytes, size_t size, uint64_t offset)
{
    return offset > INT64_MAX ? -EINVAL : read_all(fd, bytes, size, (off_t)offset);
}

int myco_os_file_write(int fd, const void *bytes, size_t size)
{
    return write_all(fd, bytes, size, AT_POSITION);
}

int myco_os_file_write_at(int fd, const void *bytes, size_t size, uint64_t offset)
{
    return offset > INT64_MAX ? -EINVAL : write_all(fd, bytes, size, (off_t)offset);
}

int myco_os_file_truncate(int fd, uint64_t size)
{
    return myco__os_result(ftruncate(fd, (off_t)size));
}

void myco__os_convert_stat(const struct stat *status, struct myco_os_file_info *info)
{
    *info = (struct myco_os_file_info){
        .type = S_ISREG(status->st_mode)   ? MYCO_OS_REGULAR_FILE
                : S_ISDIR(status->st_mode) ? MYCO_OS_DIRECTORY
                                           : MYCO_OS_SPECIAL_FILE,
        .id = {.volume = (uint64_t)status->st_dev, .file = status->st_ino},
        .size = (uint64_t)status->st_size,
        .modified_ns = (int64_t)((uint64_t)status->st_mtim.tv_sec * 1000000000 +
                                 (uint64_t)status->st_mtim.tv_nsec),
        .is_read_only = !(status->st_mode & S_IWUSR),
    };
}

int myco_os_file_info(int fd, struct myco_os_file_info *info)
{
    struct stat status;
    if (fstat(fd, &status) < 0) return -errno;
    myco__os_convert_stat(&status, info);
    return 0;
}

int myco_os_path_info(const char *path, struct myco_os_file_info *info)
{
    struct stat status;
    if (stat(path, &status) < 0) return -errno;
    myco__os_convert_stat(&status, info);
    return 0;
}

int myco_os_check_access(const char *path, int flags)
{
    return myco__os_result(
        access(path, (flags & MYCO_OS_READ ? R_OK : 0) | (flags & MYCO_OS_WRITE ? W_OK : 0)));
}

/* An exclusive rename uses link(2), which fails if the name exists. A file system without hard
 * links may report EPERM. RENAME_NOREPLACE is no substitute: a network file system may enforce it
 * only among the processes of one machine. */
int myco__os_rename_at(int from_fd, const char *from, int to_fd, const char *to, int flags)
{
    if (!(flags & MYCO_OS_EXCLUSIVE)) return myco__os_result(renameat(from_fd, from, to_fd, to));
    if (linkat(from_fd, from, to_fd, to, 0) < 0) return errno == EPERM ? -ENOTSUP : -errno;
    unlinkat(from_fd, from, 0);
    return 0;
}

int myco_os_rename(const char *from, const char *to, int flags)
{
    return myco__os_rename_at(AT_FDCWD, from, AT_FDCWD, to, flags);
}

int myco_os_remove(const char *path)
{
    return myco__os_result(remove(path));
}

int myco_os_make_directory(const char *path, int flags)
{
    return myco__os_result(mkdir(path, flags & MYCO_OS_PRIVATE ? 0700 : MYCO__DIRECTORY_MODE));
}

int myco__os_sync_directory(int fd)
{
    int result = myco_os_file_sync_all(fd);
    return result == -EINVAL ? 0 : result; /* Some file systems cannot sync a directory. */
}

int myco_os_sync_names(const char *directory)
{
    int fd = myco__os_open_at(AT_FDCWD, directory, MYCO_OS_READ, O_DIRECTORY);
    if (fd < 0) return fd;
    int result = myco__os_sync_directory(fd);
    close(fd);
    return result;
}

int myco__os_list_fd(int fd, int (*visit)(const char *name, void *data), void *data)
{
    DIR *stream = fdopendir(fd);
    int result = stream ? 0 : -errno;
    while (stream && result == 0) {
        errno = 0;
        const struct dirent *entry = readdir(stream);
        if (!entry) {
            result = -errno;
            break;
        }
        if (strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0)
            result = visit(entry->d_name, data);
    }
    if (stream)
        closedir(stream);
    else
        close(fd);
    return result;
}

int myco_os_list(const char *directory, int (*visit)(const char *name, void *data), void *data)
{
    int fd = myco__os_open_at(AT_FDCWD, directory, MYCO_OS_READ, O_DIRECTORY);
    return fd < 0 ? fd : myco__os_list_fd(fd, visit, data);
}

const char myco_os_make_private_command[] = "chmod 600";

bool myco_os_file_is_private(int fd)
{
    struct stat status;
    return fstat(fd, &status) < 0 || !(status.st_mode & (S_IRWXG | S_IRWXO));
}

int myco_os_file_make_private(int fd)
{
    struct stat status;
    if (fstat(fd, &status) < 0) return -errno;
    return myco__os_result(fchmod(fd, status.st_mode & S_IRWXU));
}

int myco_os_path_make_private(const char *path)
{
    struct stat status;
    if (stat(path, &status) < 0) return -errno;
    return myco__os_result(chmod(path, status.st_mode & S_IRWXU));
}

int myco_os_file_inherit_owner(int fd, const char *directory, const char *path)
{
    struct stat old, new;
    bool file_exists = stat(path, &old) == 0;
    if (!file_exists && stat(directory, &old) < 0) return -errno;
    if (geteuid() == 0 && fchown(fd, old.st_uid, old.st_gid) < 0) return -errno;
    if (!file_exists) return 0;
    if (fstat(fd, &new) < 0) return -errno;
    /* If the old group cannot be kept, drop its permissions, or another group would get them. */
    bool same_group = new.st_gid == old.st_gid || fchown(fd, (uid_t)-1, old.st_gid) == 0;
    return myco__os_result(fchmod(fd, old.st_mode & (same_group ? 0644 : 0604)));
}
