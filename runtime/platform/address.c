/* See address.h. libuv's parser is used because the systems' own accept different forms. */
#include "platform/address.h"

#include <string.h>
#include <uv.h>

bool myco_os_ip_parse(int family, const char *text, uint8_t *ip)
{
    return !strchr(text, '%') && uv_inet_pton(family == 4 ? AF_INET : AF_INET6, text, ip) == 0;
}

const char *myco_os_ip_text(int family, const uint8_t *ip, char text[MYCO_OS_IP_TEXT_MAX])
{
    uv_inet_ntop(family == 4 ? AF_INET : AF_INET6, ip, text, MYCO_OS_IP_TEXT_MAX);
    return text;
}
size_t myco_addr_to_sockaddr(const struct myco_addr *addr, void *storage)
{
    if (addr->family == 4) {
        struct sockaddr_in v4 = {.sin_family = AF_INET, .sin_port = htons(addr->port)};
        memcpy(&v4.sin_addr, addr->ip, 4);
        memcpy(storage, &v4, sizeof v4);
        return sizeof v4;
    }
    if (addr->family == 6) {
        struct sockaddr_in6 v6 = {.sin6_family = AF_INET6, .sin6_port = htons(addr->port)};
        memcpy(&v6.sin6_addr, addr->ip, 16);
        memcpy(storage, &v6, sizeof v6);
        return sizeof v6;
    }
    return 0;
}

/* A dual-stack socket reports IPv4 peers as ::ffff:1.2.3.4. Converts that to 1.2.3.4. */
static void unmap_v4(struct myco_addr *addr)
{
    static const uint8_t prefix[12] = {[10] = 0xff, [11] = 0xff};
    if (memcmp(addr->ip, prefix, sizeof prefix) != 0) return;
    memmove(addr->ip, addr->ip + 12, 4);
    memset(addr->ip + 4, 0, 12);
    addr->family = 4;
}

bool myco_addr_from_sockaddr(struct myco_addr *addr, const void *sockaddr)
{
    *addr = (struct myco_addr){0};
    struct sockaddr head;
    memcpy(&head, sockaddr, sizeof head);
    if (head.sa_family == AF_INET) {
        struct sockaddr_in v4;
        memcpy(&v4, sockaddr, sizeof v4);
        addr->family = 4;
        addr->port = ntohs(v4.sin_port);
        memcpy(addr->ip, &v4.sin_addr, 4);
        return true;
    }
    if (head.sa_family == AF_INET6) {
        struct sockaddr_in6 v6;
        memcpy(&v6, sockaddr, sizeof v6);
        addr->family = 6;
        addr->port = ntohs(v6.sin6_port);
        memcpy(addr->ip, &v6.sin6_addr, 16);
        unmap_v4(addr);
        return true;
    }
    return false;
}
