/* See acceptor.h. The server's handle only owns the socket, which a poll handle watches. */
#include "platform/acceptor.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>

#include "platform/descriptors.h"
#include "platform/port.h"

#define ACCEPTS_PER_ITERATION_MAX 128

struct myco_os_acceptor {
    uv_poll_t poll;
    uv_timer_t retry_timer;
    unsigned handle_count;
    uv_tcp_t *server;
    uv_connection_cb cb;
    myco_socket_t accepted; /* During `cb`, until myco_os_accept() takes it. */
    bool is_failing;
};

int myco_os_socket_listen(myco_socket_t server, int backlog)
{
    return listen(server, backlog) ? -errno : 0;
}

int myco_os_socket_accept(myco_socket_t server, myco_socket_t *client)
{
#if defined(SOCK_CLOEXEC)
    *client = accept4(server, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
#else
    *client = accept(server, NULL, NULL);
    if (*client >= 0) fcntl((int)*client, F_SETFD, FD_CLOEXEC);
#endif
    if (*client >= 0) return 0;
    return errno == EINTR || errno == ECONNABORTED ? UV_EAGAIN : -errno;
}

static void on_readable(uv_poll_t *poll, int status, int events);

static void resume(uv_timer_t *timer)
{
    struct myco_os_acceptor *acceptor = timer->data;
    uv_poll_start(&acceptor->poll, UV_READABLE, on_readable);
}

static void pause_after_failure(struct myco_os_acceptor *acceptor, int status)
{
    bool was_failing = acceptor->is_failing;
    acceptor->is_failing = true;
    uv_poll_stop(&acceptor->poll);
    uv_timer_start(&acceptor->retry_timer, resume, MYCO_OS_ACCEPT_RETRY_MS, 0);
    if (!was_failing) acceptor->cb((uv_stream_t *)acceptor->server, status);
}

static void on_readable(uv_poll_t *poll, int status, int events)
{
    struct myco_os_acceptor *acceptor = poll->data;
    (void)events;
    for (int i = 0; status == 0 && i < ACCEPTS_PER_ITERATION_MAX; i++) {
        status = myco_os_socket_accept(myco_os_socket_of(acceptor->server), &acceptor->accepted);
        if (status) break;
        acceptor->is_failing = false;
        acceptor->cb((uv_stream_t *)acceptor->server, 0);
        if (acceptor->accepted != MYCO_NO_SOCKET) myco_os_socket_close(acceptor->accepted);
        if (uv_is_closing((uv_handle_t *)poll)) return;
    }
    if (status && status != UV_EAGAIN) pause_after_failure(acceptor, status);
}

int myco_os_listen(
    struct myco_os_acceptor **out, uv_tcp_t *server, int backlog, uv_connection_cb cb)
{
    struct sockaddr_storage address;
    int size = sizeof address;
    /* uv_tcp_bind() defers EADDRINUSE to the next call on the handle. */
    int rc = uv_tcp_getsockname(server, (struct sockaddr *)&address, &size);
    if (rc == 0) rc = myco_os_socket_listen(myco_os_socket_of(server), backlog);
    if (rc) return rc;
    struct myco_os_acceptor *acceptor = malloc(sizeof *acceptor);
    if (!acceptor) return UV_ENOMEM;
    *acceptor = (struct myco_os_acceptor){.handle_count = 2, .server = server, .cb = cb};
    rc = uv_poll_init(server->loop, &acceptor->poll, (int)myco_os_socket_of(server));
    if (rc) {
        free(acceptor);
        return rc;
    }
    uv_timer_init(server->loop, &acceptor->retry_timer);
    acceptor->poll.data = acceptor->retry_timer.data = *out = acceptor;
    myco_os_close_on_fork(myco_os_socket_of(server));
    resume(&acceptor->retry_timer);
    return 0;
}

int myco_os_accept(struct myco_os_acceptor *acceptor, uv_tcp_t *client)
{
    int rc = uv_tcp_open(client, (int)acceptor->accepted);
    if (rc) return rc;
    myco_os_close_on_fork(acceptor->accepted);
    acceptor->accepted = MYCO_NO_SOCKET;
    return 0;
}

static void on_closed(uv_handle_t *handle)
{
    struct myco_os_acceptor *acceptor = handle->data;
    if (--acceptor->handle_count == 0) free(acceptor);
}

void myco_os_acceptor_close(struct myco_os_acceptor *acceptor)
{
    if (!acceptor) return;
    myco_os_port_release_listener(myco_os_socket_of(acceptor->server));
    uv_close((uv_handle_t *)&acceptor->poll, on_closed);
    uv_close((uv_handle_t *)&acceptor->retry_timer, on_closed);
}
