/* wakeup.h on a loopback TCP connection, because libuv can poll only sockets on Windows. */
#include "platform/wakeup.h"

#include "platform/socket_private.h"
#include "platform/thread.h"

/* Winsock does not support concurrent sends on a stream. Under Wine, the second send fails. */
static myco_mutex send_mutex = MYCO_MUTEX_INIT;

int myco_os_wakeup_open(struct myco_os_wakeup *wakeup)
{
    uv_os_sock_t ends[2];
    *wakeup = (struct myco_os_wakeup){MYCO_NO_SOCKET, MYCO_NO_SOCKET};
    myco__os_sockets_init();
    int rc = uv_socketpair(SOCK_STREAM, 0, ends, UV_NONBLOCK_PIPE, UV_NONBLOCK_PIPE);
    if (rc) return rc;
    *wakeup = (struct myco_os_wakeup){(myco_socket_t)ends[0], (myco_socket_t)ends[1]};
    /* UV_NONBLOCK_PIPE only makes the sockets overlapped. */
    if (ioctlsocket(ends[0], FIONBIO, &(u_long){1}) == 0 &&
        ioctlsocket(ends[1], FIONBIO, &(u_long){1}) == 0 &&
        setsockopt(ends[1], IPPROTO_TCP, TCP_NODELAY, (char *)&(BOOL){TRUE}, sizeof(BOOL)) == 0)
        return 0;
    rc = myco__os_socket_error();
    myco_os_wakeup_close(wakeup);
    return rc;
}

void myco_os_wakeup_close(struct myco_os_wakeup *wakeup)
{
    closesocket(wakeup->writer);
    closesocket(wakeup->reader);
}

void myco_os_wakeup_signal(const struct myco_os_wakeup *wakeup)
{
    myco_mutex_lock(&send_mutex);
    send(wakeup->writer, "", 1, 0); /* If the buffer is full, the reader is readable already. */
    myco_mutex_unlock(&send_mutex);
}

bool myco_os_wakeup_clear(const struct myco_os_wakeup *wakeup)
{
    char bytes[1024];
    int size = recv(wakeup->reader, bytes, sizeof bytes, 0);
    bool was_set = size > 0;
    while (size == sizeof bytes) size = recv(wakeup->reader, bytes, sizeof bytes, 0);
    return was_set;
}
