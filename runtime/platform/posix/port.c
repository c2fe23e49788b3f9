/* See port.h. */
#include "platform/port.h"

#include <sys/socket.h>

/* A bit for each UDP port. Atomic. Any other port that is in use belongs to another program. */
static uint8_t released_ports[(UINT16_MAX + 1) / 8];

static void set_shared(myco_socket_t socket, int is_shared)
{
    setsockopt(socket, SOL_SOCKET, SO_REUSEPORT, &is_shared, sizeof is_shared);
}

void myco_os_port_release_udp(myco_socket_t socket)
{
    struct sockaddr_storage address;
    struct myco_addr own;
    socklen_t size = sizeof address;
    if (getsockname(socket, (struct sockaddr *)&address, &size) != 0 ||
        !myco_addr_from_sockaddr(&own, &address) || own.port == 0)
        return;
    __atomic_fetch_or(&released_ports[own.port / 8], 1 << own.port % 8, __ATOMIC_RELAXED);
    set_shared(socket, true);
    /* If this fails, the copy may get some of its successor's datagrams until the exec(). */
    (void)connect(socket, (struct sockaddr *)&address, size);
}

void myco_os_port_share_released(myco_socket_t socket, uint16_t port)
{
    set_shared(
        socket, __atomic_load_n(&released_ports[port / 8], __ATOMIC_RELAXED) >> port % 8 & 1);
}
