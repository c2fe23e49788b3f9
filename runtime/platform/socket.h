/* Sockets that are used without an event loop. Code that has a loop uses libuv instead.
 * Errors are libuv's negative codes. No socket from here is inherited by child programs. */
#pragma once

#include "platform/address.h"

/* A file descriptor, or on Windows a SOCKET. Lua gets it as an integer. */
#if defined(_WIN32)
typedef intptr_t myco_socket_t;
#else
typedef int myco_socket_t;
#endif
#define MYCO_NO_SOCKET ((myco_socket_t)(-1))

enum { MYCO_OS_READABLE = 1, MYCO_OS_WRITABLE = 2 };

/* Looks up a host name, which blocks. Stores up to `capacity` addresses with port 0, and returns
 * their number, or a UV_EAI_… code. `family` is 4, 6, or 0 for both. */
int myco_os_resolve(const char *host, int family, struct myco_addr *addrs, int capacity);

/* Finds the local address from which `peer` is reached. Sends nothing. */
int myco_os_source_address(const struct myco_addr *peer, struct myco_addr *source);

/* Creates a non-blocking socket. The arguments are those of socket(). */
int myco_os_socket_open(int family, int type, int protocol, myco_socket_t *socket);

/* Creates a listening socket, which uv_tcp_open() accepts. Replaces a port of 0 in `addr`. */
int myco_os_tcp_listen(struct myco_addr *addr, int backlog, myco_socket_t *socket);

/* Creates a connected, non-blocking socket. Waits for up to `timeout_ms`. */
int myco_os_tcp_connect(const struct myco_addr *addr, int timeout_ms, myco_socket_t *socket);

/* Returns the socket of a uv_tcp_t or uv_udp_t, which still owns it, or MYCO_NO_SOCKET. */
myco_socket_t myco_os_socket_of(const void *uv_handle);

/* Creates a second reference to a socket, a wakeup or a socket set, which is closed separately. */
int myco_os_socket_duplicate(myco_socket_t socket, myco_socket_t *copy);

void myco_os_socket_close(myco_socket_t socket);

/* Ends a connection in both directions. Another thread's wait for the socket returns. */
void myco_os_socket_shutdown(myco_socket_t socket);

/* Waits for up to `timeout_ms` for one of `events`. Returns false if none has occurred.
 * A failed or closed connection counts as ready: the next transfer reports it. */
bool myco_os_socket_wait(myco_socket_t socket, int events, int timeout_ms);

/* Sends what fits, without waiting and without SIGPIPE. Returns the size, or UV_EAGAIN if full. */
ptrdiff_t myco_os_socket_send(myco_socket_t socket, const void *bytes, size_t size);

/* Returns the size received, 0 at the end of the stream, or UV_EAGAIN if no data has arrived. */
ptrdiff_t myco_os_socket_receive(myco_socket_t socket, void *bytes, size_t size, bool may_block);

/* Lets a receive with `may_block` wait for up to `timeout_ms`, which saves a separate wait. This
 * is an optimisation that only Linux has. Do not use the socket with libuv afterwards. */
int myco_os_socket_allow_blocking(myco_socket_t socket, unsigned timeout_ms);

/* The next three functions do nothing, or return 0, if the system lacks the facility. */

/* Makes a connection fail if sent data stays unacknowledged for `timeout_ms`. */
void myco_os_tcp_set_user_timeout(myco_socket_t socket, unsigned timeout_ms);
/* Limits the unsent bytes in the kernel's buffer, so that urgent messages wait less. */
void myco_os_tcp_limit_unsent(myco_socket_t socket, unsigned size);
/* Returns the bytes in the kernel's buffer that the peer has not acknowledged. */
size_t myco_os_tcp_unacknowledged(myco_socket_t socket);
