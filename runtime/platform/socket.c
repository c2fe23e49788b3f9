/* The parts of socket.h that Berkeley sockets and Winsock have in common. */
#include "platform/socket_private.h"

int myco_os_resolve(const char *host, int family, struct myco_addr *addrs, int capacity)
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *found;
    if (family) hints.ai_family = family == 6 ? AF_INET6 : AF_INET;
    myco__os_sockets_init();
    int count = 0, rc = getaddrinfo(host, NULL, &hints, &found);
    if (rc) return rc == EAI_AGAIN ? UV_EAI_AGAIN : rc == EAI_NONAME ? UV_EAI_NONAME : UV_EAI_FAIL;
    for (const struct addrinfo *info = found; info && count < capacity; info = info->ai_next)
        count += myco_addr_from_sockaddr(&addrs[count], info->ai_addr);
    freeaddrinfo(found);
    return count;
}

static int get_local_address(myco_socket_t socket, struct myco_addr *addr)
{
    struct sockaddr_storage address;
    socklen_t size = sizeof address;
    if (getsockname(socket, (struct sockaddr *)&address, &size)) return myco__os_socket_error();
    return myco_addr_from_sockaddr(addr, &address) ? 0 : UV_EAFNOSUPPORT;
}

static int open_for(const struct myco_addr *addr, int type, myco_socket_t *socket)
{
    return myco_os_socket_open(addr->family == 6 ? AF_INET6 : AF_INET, type, 0, socket);
}

static int start_connect(myco_socket_t socket, const struct myco_addr *addr)
{
    struct sockaddr_storage address = {0};
    socklen_t size = (socklen_t)myco_addr_to_sockaddr(addr, &address);
    return connect(socket, (struct sockaddr *)&address, size) ? myco__os_socket_error() : 0;
}

static int close_if_failed(myco_socket_t *socket, int rc)
{
    if (rc == 0) return 0;
    myco_os_socket_close(*socket);
    *socket = MYCO_NO_SOCKET;
    return rc;
}

int myco_os_source_address(const struct myco_addr *peer, struct myco_addr *source)
{
    myco_socket_t socket;
    int rc = open_for(peer, SOCK_DGRAM, &socket);
    if (rc) return rc;
    rc = start_connect(socket, peer);
    if (rc == 0) rc = get_local_address(socket, source);
    myco_os_socket_close(socket);
    return rc;
}

int myco_os_tcp_listen(struct myco_addr *addr, int backlog, myco_socket_t *socket)
{
    struct sockaddr_storage address = {0};
    struct myco_addr bound = {0};
    socklen_t size = (socklen_t)myco_addr_to_sockaddr(addr, &address);
    int rc = open_for(addr, SOCK_STREAM, socket);
    if (rc) return rc;
    myco__os_socket_prepare_bind(*socket, address.ss_family);
    if (bind(*socket, (struct sockaddr *)&address, size) || listen(*socket, backlog))
        rc = myco__os_socket_error();
    if (rc == 0) rc = get_local_address(*socket, &bound);
    if (rc == 0) addr->port = bound.port;
    return close_if_failed(socket, rc);
}

bool myco_os_socket_wait(myco_socket_t socket, int events, int timeout_ms)
{
    uint64_t now_ms = uv_hrtime() / 1000000, deadline_ms = now_ms + (uint64_t)timeout_ms;
    while (!myco__os_socket_poll(socket, events, (int)(deadline_ms - now_ms)))
        if ((now_ms = uv_hrtime() / 1000000) >= deadline_ms) return false;
    return true;
}

static int finish_connect(myco_socket_t socket, int timeout_ms)
{
    if (!myco_os_socket_wait(socket, MYCO_OS_WRITABLE, timeout_ms)) return UV_ETIMEDOUT;
    int error;
    socklen_t size = sizeof error;
    if (getsockopt(socket, SOL_SOCKET, SO_ERROR, (char *)&error, &size))
        return myco__os_socket_error();
    return uv_translate_sys_error(error);
}

int myco_os_tcp_connect(const struct myco_addr *addr, int timeout_ms, myco_socket_t *socket)
{
    int rc = open_for(addr, SOCK_STREAM, socket);
    if (rc) return rc;
    rc = start_connect(*socket, addr);
    if (rc == UV_EAGAIN) rc = finish_connect(*socket, timeout_ms);
    return close_if_failed(socket, rc);
}

myco_socket_t myco_os_socket_of(const void *uv_handle)
{
    uv_os_fd_t descriptor;
    return uv_fileno(uv_handle, &descriptor) ? MYCO_NO_SOCKET : (myco_socket_t)descriptor;
}
