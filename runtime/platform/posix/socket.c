/* The parts of socket.h that all POSIX systems have in common. */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <unistd.h>

#include "platform/race_detector.h"
#include "platform/socket_private.h"

void myco__os_sockets_init(void)
{
}

int myco__os_socket_error(void)
{
    return errno == EINPROGRESS || errno == EINTR ? UV_EAGAIN : -errno;
}

void myco__os_socket_prepare_bind(myco_socket_t socket, int family)
{
    int on = 1, off = 0;
    setsockopt(socket, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    if (family == AF_INET6) setsockopt(socket, IPPROTO_IPV6, IPV6_V6ONLY, &off, sizeof off);
}

int myco_os_socket_duplicate(myco_socket_t socket, myco_socket_t *copy)
{
    *copy = fcntl(socket, F_DUPFD_CLOEXEC, 0);
    myco_race_forget_descriptor(*copy);
    return *copy < 0 ? -errno : 0;
}

void myco_os_socket_close(myco_socket_t socket)
{
    close(socket);
}

void myco_os_socket_shutdown(myco_socket_t socket)
{
    shutdown(socket, SHUT_RDWR);
}

bool myco__os_socket_poll(myco_socket_t socket, int events, int timeout_ms)
{
    struct pollfd entry = {.fd = socket};
    if (events & MYCO_OS_READABLE) entry.events |= POLLIN;
    if (events & MYCO_OS_WRITABLE) entry.events |= POLLOUT;
    return poll(&entry, 1, timeout_ms) > 0;
}

void myco_os_tcp_limit_unsent(myco_socket_t socket, unsigned size)
{
#if defined(TCP_NOTSENT_LOWAT)
    setsockopt(socket, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &size, sizeof size);
#else
    (void)socket, (void)size;
#endif
}
