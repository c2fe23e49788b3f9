/* Accepts connections, in place of uv_listen() and uv_accept(). Errors are libuv's negative codes.
 *
 * If the process has no free descriptor, libuv retries accept() without a pause, and version 1.44
 * does not even return to the event loop. An acceptor waits instead, while the connection stays in
 * the kernel's queue. Windows has no such limit, so there these functions call libuv. */
#pragma once

#include <uv.h>

#include "platform/race_detector.h"
#include "platform/socket.h"

#define MYCO_OS_ACCEPT_RETRY_MS 100

struct myco_os_acceptor;

/* Listens on a bound socket. `cb` must call myco_os_accept() if its status is 0, or else the
 * connection is closed. Of consecutive failures, `cb` is told only the first. */
int myco_os_listen(
    struct myco_os_acceptor **acceptor, uv_tcp_t *server, int backlog, uv_connection_cb cb);
int myco_os_accept(struct myco_os_acceptor *acceptor, uv_tcp_t *client);
/* Call this just before closing the server's handle. Accepts NULL. */
void myco_os_acceptor_close(struct myco_os_acceptor *acceptor);

/* Like uv_close(), which a host's ThreadSanitizer would not notice (race_detector.h). */
static inline void myco_os_connection_close(uv_tcp_t *connection, uv_close_cb on_closed)
{
    myco_race_shortcut_begin();
    myco_race_forget_descriptor(myco_os_socket_of(connection));
    uv_close((uv_handle_t *)connection, on_closed);
    myco_race_shortcut_end();
}

/* The system calls, for Lua, whose handles belong to luv. The second returns UV_EAGAIN if no
 * connection is waiting. On Windows, both return UV_ENOSYS. */
int myco_os_socket_listen(myco_socket_t server, int backlog);
int myco_os_socket_accept(myco_socket_t server, myco_socket_t *client);
