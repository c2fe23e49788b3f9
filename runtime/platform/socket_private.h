/* What socket.c needs from each system. */
#pragma once

#include <uv.h>

#include "platform/socket.h"

/* Prepares the system's socket library. May be called repeatedly. */
void myco__os_sockets_init(void);
/* Returns the error of the thread's last socket call. A connect in progress is UV_EAGAIN. */
int myco__os_socket_error(void);
/* Sets the options that libuv would set before it binds a listening socket. */
void myco__os_socket_prepare_bind(myco_socket_t socket, int family);
/* Like myco_os_socket_wait(), but may return false before the time has passed. */
bool myco__os_socket_poll(myco_socket_t socket, int events, int timeout_ms);
