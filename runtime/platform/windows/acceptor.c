/* See acceptor.h. An acceptor has no state here, so the pointer to it is that of the server. */
#include "platform/acceptor.h"

int myco_os_listen(
    struct myco_os_acceptor **acceptor, uv_tcp_t *server, int backlog, uv_connection_cb cb)
{
    *acceptor = (struct myco_os_acceptor *)server;
    return uv_listen((uv_stream_t *)server, backlog, cb);
}

int myco_os_accept(struct myco_os_acceptor *acceptor, uv_tcp_t *client)
{
    return uv_accept((uv_stream_t *)acceptor, (uv_stream_t *)client);
}

void myco_os_acceptor_close(struct myco_os_acceptor *acceptor)
{
    (void)acceptor;
}

int myco_os_socket_listen(myco_socket_t server, int backlog)
{
    (void)server, (void)backlog;
    return UV_ENOSYS;
}

int myco_os_socket_accept(myco_socket_t server, myco_socket_t *client)
{
    (void)server;
    *client = MYCO_NO_SOCKET;
    return UV_ENOSYS;
}
