/* The POSIX implementation of os.h, which uses extensions of Linux and glibc where they exist. */
#include "base/os.h"

#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/mem.h"

int myco_os_socket(int family, int type)
{
#if defined(SOCK_CLOEXEC)
    return socket(family, type | SOCK_CLOEXEC, 0);
#else
    int fd = socket(family, type, 0);
    if (fd >= 0) fcntl(fd, F_SETFD, FD_CLOEXEC);
#if defined(SO_NOSIGPIPE)
    int one = 1;
    if (fd >= 0) setsockopt(fd, SOL_SOCKET, SO_NOSIGPIPE, &one, sizeof one);
#endif
    return fd;
#endif
}

ssize_t myco_os_send(int fd, const void *bytes, size_t size)
{
#if defined(MSG_NOSIGNAL)
    return send(fd, bytes, size, MSG_DONTWAIT | MSG_NOSIGNAL);
#else
    return send(fd, bytes, size, MSG_DONTWAIT);
#endif
}

int myco_os_dup_blocking_socket(int fd, unsigned ms)
{
    struct timeval timeout = {.tv_sec = ms / 1000, .tv_usec = ms % 1000 * 1000};
    int flags = fcntl(fd, F_GETFL);
    if (flags < 0 || setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout) ||
        fcntl(fd, F_SETFL, flags & ~O_NONBLOCK))
        return -1;
    return fcntl(fd, F_DUPFD_CLOEXEC, 0);
}

void myco_os_set_tcp_user_timeout(int fd, unsigned ms)
{
#if defined(TCP_USER_TIMEOUT)
    setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &ms, sizeof ms);
#else
    (void)fd, (void)ms; /* Without TCP_USER_TIMEOUT, gossip finds a dead peer a bit later. */
#endif
}

void myco_os_limit_unsent_tcp_bytes(int fd, unsigned size)
{
#if defined(TCP_NOTSENT_LOWAT)
    setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &size, sizeof size);
#else
    (void)fd, (void)size;
#endif
}

bool myco_os_is_mount(const char *dir)
{
#if defined(STATX_ATTR_MOUNT_ROOT)
    struct statx info;
    return statx(AT_FDCWD, dir, AT_SYMLINK_NOFOLLOW, STATX_TYPE, &info) == 0 &&
           (S_ISLNK(info.stx_mode) || (info.stx_attributes & STATX_ATTR_MOUNT_ROOT));
#else
    struct stat info;
    /* Without statx(), a mount point is only detected later, when renaming it fails. */
    return lstat(dir, &info) == 0 && S_ISLNK(info.st_mode);
#endif
}
