/* Frees the port of a socket that is about to be closed.
 *
 * While any thread starts a program, the child has a copy of every descriptor until it calls
 * exec(), and posix_spawn() runs no fork handlers. So close() alone may leave the port in use.
 * That cannot happen on Windows, whose child processes do not inherit our sockets. */
#pragma once

#include "platform/socket.h"

/* Stops a TCP or Unix socket from listening, also in the copies. Only Linux supports that. */
static inline void myco_os_port_release_listener(myco_socket_t socket)
{
    myco_os_socket_shutdown(socket);
}

/* A UDP socket cannot be unbound. This makes it receive nothing, and lets this process share its
 * port. Accepts MYCO_NO_SOCKET and a socket that is not bound. */
void myco_os_port_release_udp(myco_socket_t socket);

/* Lets the next bind of a UDP socket share `port`, if this process has released that port. Call it
 * again with port 0 after the bind, so that the socket keeps the port for itself. */
void myco_os_port_share_released(myco_socket_t socket, uint16_t port);
