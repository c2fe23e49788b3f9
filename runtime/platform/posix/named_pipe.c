/* See named_pipe.h. POSIX systems have Unix sockets instead. */
#include "platform/named_pipe.h"

#include <uv.h>

int myco_os_pipe_listen(struct myco_os_pipe_listener **listener, struct uv_loop_s *loop,
    const char *name, myco_os_pipe_cb on_connection, void *data)
{
    (void)listener, (void)loop, (void)name, (void)on_connection, (void)data;
    return UV_ENOTSUP;
}

void myco_os_pipe_close(struct myco_os_pipe_listener *listener)
{
    (void)listener;
}

int myco_os_pipe_check_owner(intptr_t handle)
{
    (void)handle;
    return UV_ENOTSUP;
}
