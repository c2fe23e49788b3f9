/* socket.h on Winsock. Sockets are always non-blocking, because a receive that times out leaves a
 * socket in an indeterminate state. The calls here are not overlapped, so they post nothing to the
 * completion port of a socket that came from libuv. */
#include <limits.h>

#include "platform/socket_private.h"

#ifndef TCP_MAXRT
#define TCP_MAXRT 5 /* Older MinGW headers lack it. */
#endif

#define SOCKET_FLAGS (WSA_FLAG_OVERLAPPED | WSA_FLAG_NO_HANDLE_INHERIT)
/* A local shutdown() is not documented to end select(), so a wait is repeated this often. */
#define WAIT_MS_MAX 100

static void start_winsock(void)
{
    WSADATA data;
    WSAStartup(MAKEWORD(2, 2), &data); /* If this fails, so does every later call. */
}

void myco__os_sockets_init(void)
{
    static uv_once_t once = UV_ONCE_INIT;
    uv_once(&once, start_winsock);
}

int myco__os_socket_error(void)
{
    return uv_translate_sys_error(WSAGetLastError());
}

/* SO_REUSEADDR would let the socket take over a port that is in use. */
void myco__os_socket_prepare_bind(myco_socket_t socket, int family)
{
    DWORD off = 0;
    if (family == AF_INET6) setsockopt(socket, IPPROTO_IPV6, IPV6_V6ONLY, (char *)&off, sizeof off);
}

static int open_socket(
    int family, int type, int protocol, WSAPROTOCOL_INFOW *info, myco_socket_t *out)
{
    *out = (myco_socket_t)WSASocketW(family, type, protocol, info, 0, SOCKET_FLAGS);
    if (*out == MYCO_NO_SOCKET) return myco__os_socket_error();
    if (ioctlsocket(*out, FIONBIO, &(u_long){1}) == 0) return 0;
    int rc = myco__os_socket_error();
    closesocket(*out);
    *out = MYCO_NO_SOCKET;
    return rc;
}

int myco_os_socket_open(int family, int type, int protocol, myco_socket_t *socket)
{
    myco__os_sockets_init();
    return open_socket(family, type, protocol, NULL, socket);
}

int myco_os_socket_duplicate(myco_socket_t socket, myco_socket_t *copy)
{
    WSAPROTOCOL_INFOW info;
    *copy = MYCO_NO_SOCKET;
    if (WSADuplicateSocketW(socket, GetCurrentProcessId(), &info)) return myco__os_socket_error();
    int rc = open_socket(FROM_PROTOCOL_INFO, FROM_PROTOCOL_INFO, FROM_PROTOCOL_INFO, &info, copy);
    /* The handle was created by the duplication, before WSA_FLAG_NO_HANDLE_INHERIT could apply. */
    if (rc == 0) SetHandleInformation((HANDLE)*copy, HANDLE_FLAG_INHERIT, 0);
    return rc;
}

void myco_os_socket_close(myco_socket_t socket)
{
    closesocket(socket);
}

void myco_os_socket_shutdown(myco_socket_t socket)
{
    shutdown(socket, SD_BOTH);
}

/* Uses select(), because WSAPoll() misses a failed connect before Windows 10 version 2004. */
bool myco__os_socket_poll(myco_socket_t socket, int events, int timeout_ms)
{
    fd_set readable = {1, {socket}}, writable = readable, failed = readable;
    struct timeval timeout = {0, (timeout_ms < WAIT_MS_MAX ? timeout_ms : WAIT_MS_MAX) * 1000};
    if (select(0, events & MYCO_OS_READABLE ? &readable : NULL,
            events & MYCO_OS_WRITABLE ? &writable : NULL, &failed, &timeout) != 0)
        return true;
    return recv(socket, &(char){0}, 1, MSG_PEEK) < 0 && WSAGetLastError() == WSAESHUTDOWN;
}

ptrdiff_t myco_os_socket_send(myco_socket_t socket, const void *bytes, size_t size)
{
    int sent = send(socket, bytes, size < INT_MAX ? (int)size : INT_MAX, 0);
    return sent < 0 ? myco__os_socket_error() : sent;
}

ptrdiff_t myco_os_socket_receive(myco_socket_t socket, void *bytes, size_t size, bool may_block)
{
    (void)may_block;
    int received = recv(socket, bytes, size < INT_MAX ? (int)size : INT_MAX, 0);
    return received < 0 ? myco__os_socket_error() : received;
}

int myco_os_socket_allow_blocking(myco_socket_t socket, unsigned timeout_ms)
{
    (void)socket, (void)timeout_ms;
    return 0;
}

void myco_os_tcp_set_user_timeout(myco_socket_t socket, unsigned timeout_ms)
{
    DWORD timeout_s = (timeout_ms + 999) / 1000;
    setsockopt(socket, IPPROTO_TCP, TCP_MAXRT, (char *)&timeout_s, sizeof timeout_s);
}

void myco_os_tcp_limit_unsent(myco_socket_t socket, unsigned size)
{
    (void)socket, (void)size;
}

size_t myco_os_tcp_unacknowledged(myco_socket_t socket)
{
    (void)socket;
    return 0;
}
