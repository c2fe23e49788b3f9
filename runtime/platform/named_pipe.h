/* Named pipes, which take the place of Unix sockets on Windows. Elsewhere, the functions return
 * UV_ENOTSUP. Errors are negative UV_E… codes.
 *
 * uv_pipe_bind() is not enough: every user can open its pipes for reading, also over the network. */
#pragma once

#include <stdint.h>

struct uv_loop_s;
struct myco_os_pipe_listener;

/* Receives a connection as a descriptor for uv_pipe_open(), or an error. */
typedef void (*myco_os_pipe_cb)(int fd_or_error, void *data);

/* Listens on \\.\pipe\NAME, given in full. The pipe rejects remote clients, and only this process's
 * user can open it. Administrators can too if that is a service account, as which nobody can log
 * on. Fails with UV_EADDRINUSE if the name exists. */
int myco_os_pipe_listen(struct myco_os_pipe_listener **listener, struct uv_loop_s *loop,
    const char *name, myco_os_pipe_cb on_connection, void *data);

/* Stops the callbacks. The listener is freed in the next iteration of the loop. */
void myco_os_pipe_close(struct myco_os_pipe_listener *listener);

/* Returns UV_EACCES unless the pipe of this connected HANDLE belongs to this process's user, the
 * system or a service. Any user can create a pipe under the name that a stopped node has used. */
int myco_os_pipe_check_owner(intptr_t handle);
