/* The counterpart of linux/socket.c. Sockets are always non-blocking here, because send() on macOS
 * does not honour MSG_DONTWAIT. */
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "platform/socket_private.h"

int myco_os_socket_open(int family, int type, int protocol, myco_socket_t *out)
{
    int fd = socket(family, type, protocol);
    *out = MYCO_NO_SOCKET;
    if (fd < 0) return -errno;
    if (fcntl(fd, F_SETFD, FD_CLOEXEC) || fcntl(fd, F_SETFL, O_NONBLOCK)) {
        int rc = -errno;
        close(fd);
        return rc;
    }
#if defined(SO_NOSIGPIPE)
    setsockopt(fd, SOL_SOCKET, SO_NOSIGPIPE, &(int){1}, sizeof(int));
#endif
    *out = fd;
    return 0;
}

/* A system without MSG_NOSIGNAL has SO_NOSIGPIPE. libuv sets that on the sockets that it creates,
 * and an accepted socket inherits it. */
ptrdiff_t myco_os_socket_send(myco_socket_t socket, const void *bytes, size_t size)
{
#if defined(MSG_NOSIGNAL)
    ssize_t sent = send(socket, bytes, size, MSG_NOSIGNAL);
#else
    ssize_t sent = send(socket, bytes, size, 0);
#endif
    return sent < 0 ? myco__os_socket_error() : sent;
}

ptrdiff_t myco_os_socket_receive(myco_socket_t socket, void *bytes, size_t size, bool may_block)
{
    (void)may_block;
    ssize_t received = recv(socket, bytes, size, 0);
    return received < 0 ? myco__os_socket_error() : received;
}

int myco_os_socket_allow_blocking(myco_socket_t socket, unsigned timeout_ms)
{
    (void)socket, (void)timeout_ms;
    return 0;
}

void myco_os_tcp_set_user_timeout(myco_socket_t socket, unsigned timeout_ms)
{
#if defined(TCP_RXT_CONNDROPTIME)
    int timeout_s = (int)((timeout_ms + 999) / 1000);
    setsockopt(socket, IPPROTO_TCP, TCP_RXT_CONNDROPTIME, &timeout_s, sizeof timeout_s);
#else
    (void)socket, (void)timeout_ms;
#endif
}

size_t myco_os_tcp_unacknowledged(myco_socket_t socket)
{
#if defined(SO_NWRITE)
    int size;
    socklen_t option_size = sizeof size;
    return getsockopt(socket, SOL_SOCKET, SO_NWRITE, &size, &option_size) ? 0 : (size_t)size;
#else
    (void)socket;
    return 0;
#endif
}
