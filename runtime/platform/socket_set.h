/* Presents the changing sockets of a library, such as libcurl or libpq, to an event loop as one
 * descriptor that never fails. Only one thread may use a set. Errors are libuv's negative codes. */
#pragma once

#include "platform/socket.h"

#define MYCO_OS_SOCKET_SET_MAX 64 /* The most sockets that a set holds on every system. */

struct myco_os_socket_set;

struct myco_os_socket_event {
    myco_socket_t socket;
    int events; /* MYCO_OS_READABLE, which includes failure, and MYCO_OS_WRITABLE */
};

int myco_os_socket_set_new(struct myco_os_socket_set **set);
void myco_os_socket_set_free(struct myco_os_socket_set *set);

/* Returns the descriptor, which the set owns. It becomes readable when a socket is ready, and may
 * stay so until the next call to one of the two functions below. */
myco_socket_t myco_os_socket_set_descriptor(const struct myco_os_socket_set *set);

/* Adds a non-blocking socket, or changes its events. With `events` of 0, removes the socket, which
 * cannot fail. Remove a socket before closing it, or else before the next wait. */
int myco_os_socket_set_watch(struct myco_os_socket_set *set, myco_socket_t socket, int events);

/* Stores the sockets that are ready now, and returns their number. */
size_t myco_os_socket_set_collect(
    struct myco_os_socket_set *set, struct myco_os_socket_event ready[MYCO_OS_SOCKET_SET_MAX]);
