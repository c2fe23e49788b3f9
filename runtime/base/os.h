/* Calls that differ between operating systems. A port reimplements these and env/. A function that
 * only gives the system a hint does nothing where the system does not support it. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <sys/socket.h>

/* Creates a socket with close-on-exec. Returns -1 and sets errno on failure. */
int myco_os_socket(int family, int type);

/* Sends what fits, without waiting and without SIGPIPE. */
ssize_t myco_os_send(int fd, const void *bytes, size_t size);

/* Duplicates a socket's descriptor, and makes reads block for up to `ms`. Returns -1 on failure. */
int myco_os_dup_blocking_socket(int fd, unsigned ms);

/* Makes a TCP connection fail if sent data stays unacknowledged for `ms`. */
void myco_os_set_tcp_user_timeout(int fd, unsigned ms);

/* Limits the unsent bytes in a socket's kernel buffer, so that urgent messages wait less. */
void myco_os_limit_unsent_tcp_bytes(int fd, unsigned size);

/* Returns whether `dir` is a mount point or a link, so that its parent may be on another disk. */
bool myco_os_is_mount(const char *dir);
