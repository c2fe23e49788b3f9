/* See port.h. */
#include "platform/port.h"

void myco_os_port_release_udp(myco_socket_t socket)
{
    (void)socket;
}

void myco_os_port_share_released(myco_socket_t socket, uint16_t port)
{
    (void)socket, (void)port;
}
