/* Replaces the C library's system call wrappers with ones that can fail. The program exports them,
 * so libuv calls them too. See fault.h. */
#undef _FORTIFY_SOURCE
#include <ctype.h>
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/uio.h>
#include <unistd.h>

#include "fault.h"
#include "unsynced_writes.h"

#define EXPORT __attribute__((visibility("default")))
#define REAL(function)                                                                             \
    ({                                                                                             \
        static void *_Atomic real;                                                                 \
        if (!real) real = dlsym(RTLD_NEXT, #function);                                             \
        (__typeof__(function) *)real;                                                              \
    })

/* These return the error with which the current call must fail, and set errno. 0 lets it run. */
#define FAILS(kind, fd, path, ...)                                                                 \
    check_call(&(struct fault_call){__func__, kind, {__VA_ARGS__}}, fd, path)
#define FILE_FAILS(fd, path, ...) FAILS(FAULT_FILE, fd, path, __VA_ARGS__)
#define SOCKET_FAILS(fd, ...)     FAILS(FAULT_SOCKET, fd, NULL, __VA_ARGS__)
#define PROCESS_FAILS(...)        FAILS(FAULT_PROCESS, -1, NULL, __VA_ARGS__)

/* Returns the path or the kind of a descriptor, followed by `relative` if that is not NULL. */
static void resolve(int fd, const char *relative, char path[PATH_MAX])
{
    char link[32];
    ssize_t size = 0;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (fd >= 0 && (!relative || relative[0] != '/')) size = readlink(link, path, PATH_MAX / 2);
    if (size < 0) size = 0;
    snprintf(
        path + size, PATH_MAX / 2, "%s%s", size && relative ? "/" : "", relative ? relative : "");
}

/* Omits the directory of the node, and every word that has a digit, such as a sequence number. */
static void describe_file(const char *path, char *object, size_t size)
{
    size_t length = 0;
    if (*path) path += 1 + strcspn(path + 1, "/");
    while (*path) {
        size_t word_size = 1;
        bool varies = isdigit((unsigned char)path[0]) || strncmp(path, "tmp", 3) == 0;
        for (; isalnum((unsigned char)path[0]) && isalnum((unsigned char)path[word_size]);
             word_size++)
            varies |= isdigit((unsigned char)path[word_size]) != 0;
        if (!varies && length + word_size < size) {
            memcpy(object + length, path, word_size);
            length += word_size;
        }
        path += word_size;
    }
}

static bool is_affected(struct fault_call *call, int fd, const char *relative)
{
    const char *root = fault_root();
    char path[PATH_MAX];
    if (!root || call->kind == FAULT_PROCESS) return root != NULL;
    resolve(fd, relative, path);
    if (call->kind == FAULT_SOCKET) return strncmp(path, "socket:", strlen("socket:")) == 0;
    if (strncmp(path, root, strlen(root)) != 0) return false;
    const char *inside = path + strlen(root);
    size_t prefix_size = strncmp(inside, "/store", strlen("/store")) == 0 ? strlen("store") : 0;
    memcpy(call->object, "store", prefix_size);
    describe_file(inside, call->object + prefix_size, sizeof call->object - prefix_size);
    return true;
}

static int check_call(struct fault_call *call, int fd, const char *relative)
{
    int saved_errno = errno;
    int error = is_affected(call, fd, relative) ? fault_check(call) : 0;
    errno = error > 0 ? error : saved_errno;
    return error;
}

/* NOLINTBEGIN(readability-inconsistent-declaration-parameter-name): libc's names are reserved. */

/* ── Files ── */

EXPORT int openat(int directory, const char *path, int flags, ...)
{
    va_list args;
    va_start(args, flags);
    mode_t mode = flags & O_CREAT ? va_arg(args, mode_t) : 0;
    va_end(args);
    if (flags & O_CREAT ? FILE_FAILS(directory, path, EMFILE, EIO, ENOSPC, EDQUOT)
                        : FILE_FAILS(directory, path, EMFILE, ENFILE, ENOMEM, EIO))
        return -1;
    return REAL(openat)(directory, path, flags, mode);
}

EXPORT int close(int fd)
{
    unsynced_writes_forget(fd);
    return REAL(close)(fd);
}

EXPORT ssize_t pread(int fd, void *bytes, size_t size, off_t offset)
{
    int error = FILE_FAILS(fd, NULL, EIO, EINTR, FAULT_SHORT);
    return error > 0 ? -1 : REAL(pread)(fd, bytes, error ? (size + 1) / 2 : size, offset);
}

/* A write that fails has stored its first half. */
EXPORT ssize_t pwrite(int fd, const void *bytes, size_t size, off_t offset)
{
    int error = FILE_FAILS(fd, NULL, ENOSPC, EDQUOT, EIO, EINTR, FAULT_SHORT);
    if (error == EINTR) return -1;
    if (error) size = error == FAULT_SHORT ? (size + 1) / 2 : size / 2;
    if (fault_may_inject(EIO) || fault_may_inject(ENOSPC)) unsynced_writes_add(fd, offset, size);
    ssize_t written = REAL(pwrite)(fd, bytes, size, offset);
    if (error > 0) errno = error;
    return error > 0 ? -1 : written;
}

/* Syncing for real would only take time, because the machine does not crash. */
static int finish_sync(int fd, int error)
{
    if (error) unsynced_writes_undo(fd);
    unsynced_writes_forget(fd);
    if (error) errno = error;
    return error ? -1 : 0;
}

EXPORT int fsync(int fd)
{
    return finish_sync(fd, FILE_FAILS(fd, NULL, EIO, ENOSPC));
}

EXPORT int fdatasync(int fd)
{
    return finish_sync(fd, FILE_FAILS(fd, NULL, EIO, ENOSPC));
}

EXPORT int ftruncate(int fd, off_t size)
{
    return FILE_FAILS(fd, NULL, EIO, ENOSPC) ? -1 : REAL(ftruncate)(fd, size);
}

EXPORT int fallocate(int fd, int mode, off_t offset, off_t size)
{
    if (FILE_FAILS(fd, NULL, ENOSPC, EDQUOT, EINTR, EOPNOTSUPP)) return -1;
    return REAL(fallocate)(fd, mode, offset, size);
}

EXPORT int renameat(int from_directory, const char *from, int to_directory, const char *to)
{
    if (FILE_FAILS(to_directory, to, EIO, ENOSPC, EDQUOT)) return -1;
    return REAL(renameat)(from_directory, from, to_directory, to);
}

EXPORT int linkat(int from_directory, const char *from, int to_directory, const char *to, int flags)
{
    if (FILE_FAILS(to_directory, to, EIO, ENOSPC, EDQUOT)) return -1;
    return REAL(linkat)(from_directory, from, to_directory, to, flags);
}

EXPORT int unlinkat(int directory, const char *path, int flags)
{
    return FILE_FAILS(directory, path, EIO, ENOSPC) ? -1 : REAL(unlinkat)(directory, path, flags);
}

EXPORT int mkdir(const char *path, mode_t mode)
{
    return FILE_FAILS(-1, path, EIO, ENOSPC, EDQUOT) ? -1 : REAL(mkdir)(path, mode);
}

EXPORT int mkdirat(int directory, const char *path, mode_t mode)
{
    if (FILE_FAILS(directory, path, EIO, ENOSPC, EDQUOT)) return -1;
    return REAL(mkdirat)(directory, path, mode);
}

EXPORT int stat(const char *path, struct stat *status)
{
    return FILE_FAILS(-1, path, EIO, ENOMEM) ? -1 : REAL(stat)(path, status);
}

EXPORT int fstat(int fd, struct stat *status)
{
    return FILE_FAILS(fd, NULL, EIO, ENOMEM) ? -1 : REAL(fstat)(fd, status);
}

EXPORT int fstatat(int directory, const char *path, struct stat *status, int flags)
{
    if (FILE_FAILS(directory, NULL, EIO, ENOMEM)) return -1;
    return REAL(fstatat)(directory, path, status, flags);
}

EXPORT int fstatvfs(int fd, struct statvfs *status)
{
    return FILE_FAILS(fd, NULL, EIO) ? -1 : REAL(fstatvfs)(fd, status);
}

EXPORT int flock(int fd, int operation)
{
    return FILE_FAILS(fd, NULL, ENOLCK) ? -1 : REAL(flock)(fd, operation);
}

EXPORT DIR *fdopendir(int fd)
{
    return FILE_FAILS(fd, NULL, ENOMEM) ? NULL : REAL(fdopendir)(fd);
}

EXPORT struct dirent *readdir(DIR *stream)
{
    return FILE_FAILS(dirfd(stream), NULL, EIO) ? NULL : REAL(readdir)(stream);
}

/* ── Sockets ── */

EXPORT int socket(int domain, int type, int protocol)
{
    return PROCESS_FAILS(EMFILE, ENOBUFS) ? -1 : REAL(socket)(domain, type, protocol);
}

EXPORT int bind(int fd, __CONST_SOCKADDR_ARG address, socklen_t size)
{
    return SOCKET_FAILS(fd, EADDRINUSE, ENOMEM) ? -1 : REAL(bind)(fd, address, size);
}

EXPORT int listen(int fd, int backlog)
{
    return SOCKET_FAILS(fd, EADDRINUSE) ? -1 : REAL(listen)(fd, backlog);
}

EXPORT int accept4(int fd, __SOCKADDR_ARG address, socklen_t *size, int flags)
{
    if (SOCKET_FAILS(fd, EMFILE, ENOBUFS, ECONNABORTED)) return -1;
    return REAL(accept4)(fd, address, size, flags);
}

EXPORT int connect(int fd, __CONST_SOCKADDR_ARG address, socklen_t size)
{
    return SOCKET_FAILS(fd, EADDRNOTAVAIL, ENETUNREACH) ? -1 : REAL(connect)(fd, address, size);
}

EXPORT int getsockname(int fd, __SOCKADDR_ARG address, socklen_t *size)
{
    return SOCKET_FAILS(fd, ENOBUFS) ? -1 : REAL(getsockname)(fd, address, size);
}

EXPORT int setsockopt(int fd, int level, int option, const void *value, socklen_t size)
{
    return SOCKET_FAILS(fd, ENOBUFS) ? -1 : REAL(setsockopt)(fd, level, option, value, size);
}

EXPORT ssize_t read(int fd, void *bytes, size_t size)
{
    int error = SOCKET_FAILS(fd, ECONNRESET, EINTR, FAULT_SHORT);
    return error > 0 ? -1 : REAL(read)(fd, bytes, error ? 1 : size);
}

EXPORT ssize_t recv(int fd, void *bytes, size_t size, int flags)
{
    int error = SOCKET_FAILS(fd, ECONNRESET, EINTR, FAULT_SHORT);
    return error > 0 ? -1 : REAL(recv)(fd, bytes, error ? 1 : size, flags);
}

EXPORT ssize_t recvmsg(int fd, struct msghdr *message, int flags)
{
    return SOCKET_FAILS(fd, ENOMEM, EINTR) ? -1 : REAL(recvmsg)(fd, message, flags);
}

EXPORT ssize_t write(int fd, const void *bytes, size_t size)
{
    int error = SOCKET_FAILS(fd, EPIPE, ENOBUFS, EINTR, FAULT_SHORT);
    return error > 0 ? -1 : REAL(write)(fd, bytes, error ? (size + 1) / 2 : size);
}

EXPORT ssize_t writev(int fd, const struct iovec *parts, int count)
{
    int error = SOCKET_FAILS(fd, EPIPE, ENOBUFS, EINTR, FAULT_SHORT);
    if (error == FAULT_SHORT) return REAL(write)(fd, parts->iov_base, (parts->iov_len + 1) / 2);
    return error ? -1 : REAL(writev)(fd, parts, count);
}

EXPORT ssize_t send(int fd, const void *bytes, size_t size, int flags)
{
    int error = SOCKET_FAILS(fd, EPIPE, ENOBUFS, EINTR, FAULT_SHORT);
    return error > 0 ? -1 : REAL(send)(fd, bytes, error ? (size + 1) / 2 : size, flags);
}

EXPORT ssize_t sendto(int fd, const void *bytes, size_t size, int flags,
    __CONST_SOCKADDR_ARG address, socklen_t address_size)
{
    if (SOCKET_FAILS(fd, ENOBUFS, ENETUNREACH, EINTR)) return -1;
    return REAL(sendto)(fd, bytes, size, flags, address, address_size);
}

EXPORT ssize_t sendmsg(int fd, const struct msghdr *message, int flags)
{
    return SOCKET_FAILS(fd, ENOBUFS, ENETUNREACH, EINTR) ? -1 : REAL(sendmsg)(fd, message, flags);
}

/* ── Threads, memory and event loops ── */

EXPORT int pthread_create(
    pthread_t *thread, const pthread_attr_t *attributes, void *(*run)(void *), void *data)
{
    return PROCESS_FAILS(EAGAIN) ? EAGAIN : REAL(pthread_create)(thread, attributes, run, data);
}

int fault_create_thread(pthread_t *thread, void *(*run)(void *data), void *data)
{
    return REAL(pthread_create)(thread, NULL, run, data);
}

EXPORT void *mmap(void *address, size_t size, int protection, int flags, int fd, off_t offset)
{
    if (PROCESS_FAILS(ENOMEM)) return MAP_FAILED;
    return REAL(mmap)(address, size, protection, flags, fd, offset);
}

EXPORT int eventfd(unsigned count, int flags)
{
    return PROCESS_FAILS(EMFILE) ? -1 : REAL(eventfd)(count, flags);
}

EXPORT int epoll_create1(int flags)
{
    return PROCESS_FAILS(EMFILE) ? -1 : REAL(epoll_create1)(flags);
}

EXPORT int pipe2(int fds[2], int flags)
{
    return PROCESS_FAILS(EMFILE) ? -1 : REAL(pipe2)(fds, flags);
}

/* NOLINTEND(readability-inconsistent-declaration-parameter-name) */
