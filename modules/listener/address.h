/* The addresses of listening sockets and of their clients. */
#pragma once

#include <stdio.h>
#include <uv.h>

#include "base/err.h"
#include "platform/optional_result.h"

static inline int listener_parse_address(
    const char *host, int port, struct sockaddr_storage *address, struct myco_err *err)
{
    int rc = uv_ip4_addr(host, port, (struct sockaddr_in *)address);
    if (rc) rc = uv_ip6_addr(host, port, (struct sockaddr_in6 *)address);
    return rc ? myco_err(err, MYCO_EINVAL,
                    "cannot listen on '%s': the host must be a numeric IP address", host)
              : 0;
}

/* Formats the address as HOST:PORT, and returns the port. */
MYCO_OPTIONAL_RESULT static inline int listener_format_address(
    const struct sockaddr_storage *address, char *text, size_t size)
{
    char host[INET6_ADDRSTRLEN] = "";
    bool is_ipv6 = address->ss_family == AF_INET6;
    if (is_ipv6)
        uv_ip6_name((const struct sockaddr_in6 *)address, host, sizeof host);
    else
        uv_ip4_name((const struct sockaddr_in *)address, host, sizeof host);
    int port = ntohs(is_ipv6 ? ((const struct sockaddr_in6 *)address)->sin6_port
                             : ((const struct sockaddr_in *)address)->sin_port);
    snprintf(text, size, is_ipv6 ? "[%s]:%d" : "%s:%d", host, port);
    return port;
}

static inline bool listener_is_loopback(const struct sockaddr_storage *address)
{
    if (address->ss_family == AF_INET6)
        return IN6_IS_ADDR_LOOPBACK(&((const struct sockaddr_in6 *)address)->sin6_addr);
    return ntohl(((const struct sockaddr_in *)address)->sin_addr.s_addr) >> 24 == 127;
}

/* Formats the address of a connection's peer, and returns whether it is a loopback address. A
 * connection that was reset has no address, but may still have input. */
static inline bool listener_read_peer(const uv_tcp_t *socket, char *text, size_t size)
{
    struct sockaddr_storage peer;
    int address_size = sizeof peer;
    if (uv_tcp_getpeername(socket, (struct sockaddr *)&peer, &address_size)) return false;
    listener_format_address(&peer, text, size);
    return listener_is_loopback(&peer);
}

/* Sets `err` after bind() or listen() has failed with libuv's error `rc`. Returns its code. */
static inline int listener_listen_error(int rc, const char *host, int port, struct myco_err *err)
{
    int code = rc == UV_EADDRINUSE ? MYCO_EADDRINUSE : rc == UV_EACCES ? MYCO_EDENIED : MYCO_EINVAL;
    return myco_err(err, code, "cannot listen on %s port %d: %s", host, port, uv_strerror(rc));
}
