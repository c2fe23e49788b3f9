/* The parts of socket.h that use extensions of Linux. */
#include <errno.h>
#include <fcntl.h>
#include <linux/sockios.h>
#include <sys/ioctl.h>
#include <sys/time.h>

#include "platform/socket_private.h"

int myco_os_socket_open(int family, int type, int protocol, myco_socket_t *out)
{
    *out = socket(family, type | SOCK_CLOEXEC | SOCK_NONBLOCK, protocol);
    return *out < 0 ? -errno : 0;
}

ptrdiff_t myco_os_socket_send(myco_socket_t socket, const void *bytes, size_t size)
{
    ssize_t sent = send(socket, bytes, size, MSG_DONTWAIT | MSG_NOSIGNAL);
    return sent < 0 ? myco__os_socket_error() : sent;
}

ptrdiff_t myco_os_socket_receive(myco_socket_t socket, void *bytes, size_t size, bool may_block)
{
    ssize_t received = recv(socket, bytes, size, may_block ? 0 : MSG_DONTWAIT);
    return received < 0 ? myco__os_socket_error() : received;
}

int myco_os_socket_allow_blocking(myco_socket_t socket, unsigned timeout_ms)
{
    struct timeval timeout = {.tv_sec = timeout_ms / 1000, .tv_usec = timeout_ms % 1000 * 1000};
    int flags = fcntl(socket, F_GETFL);
    if (flags < 0 || setsockopt(socket, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout) ||
        fcntl(socket, F_SETFL, flags & ~O_NONBLOCK))
        return -errno;
    return 0;
}

void myco_os_tcp_set_user_timeout(myco_socket_t socket, unsigned timeout_ms)
{
    setsockopt(socket, IPPROTO_TCP, TCP_USER_TIMEOUT, &timeout_ms, sizeof timeout_ms);
}

size_t myco_os_tcp_unacknowledged(myco_socket_t socket)
{
    int size;
    return ioctl(socket, SIOCOUTQ, &size) ? 0 : (size_t)size;
}
