/* See resolver.h. */
#include "platform/resolver.h"

#include <stdlib.h>
#include <uv.h>
/* This needs the headers that uv.h includes. */
#include <iphlpapi.h>

#include "platform/address.h"

#define ADAPTER_LIST_SIZE  (16 * 1024) /* The first guess, which Microsoft recommends. */
#define ADAPTER_LIST_TRIES 3           /* The list can grow between two calls. */

/* The caller frees `*adapters`, also after a failure. */
static ULONG list_adapters(IP_ADAPTER_ADDRESSES **adapters)
{
    ULONG flags = GAA_FLAG_SKIP_UNICAST | GAA_FLAG_SKIP_ANYCAST | GAA_FLAG_SKIP_MULTICAST;
    ULONG size = ADAPTER_LIST_SIZE, error = ERROR_BUFFER_OVERFLOW;
    *adapters = NULL;
    for (int i = 0; i < ADAPTER_LIST_TRIES && error == ERROR_BUFFER_OVERFLOW; i++) {
        free(*adapters);
        if ((*adapters = malloc(size)) == NULL) return ERROR_NOT_ENOUGH_MEMORY;
        error = GetAdaptersAddresses(AF_UNSPEC, flags, NULL, *adapters, &size);
    }
    return error;
}

/* Link-local IPv6 addresses need a zone. Site-local ones are placeholders that Windows lists for an
 * interface without a server. */
static bool is_usable_server(const struct myco_addr *addr)
{
    return addr->family == 4 || addr->ip[0] != 0xfe || addr->ip[1] < 0x80;
}

int myco_os_each_resolver_setting(void (*on_server)(const char *ip, void *data),
    void (*on_domain)(const char *domain, void *data), void *data)
{
    IP_ADAPTER_ADDRESSES *adapters;
    char text[1024];
    ULONG error = list_adapters(&adapters);
    for (const IP_ADAPTER_ADDRESSES *it = error ? NULL : adapters; it; it = it->Next) {
        if (it->OperStatus != IfOperStatusUp) continue;
        for (const IP_ADAPTER_DNS_SERVER_ADDRESS *server = it->FirstDnsServerAddress; server;
             server = server->Next) {
            struct myco_addr addr;
            if (myco_addr_from_sockaddr(&addr, server->Address.lpSockaddr) &&
                is_usable_server(&addr))
                on_server(myco_os_ip_text(addr.family, addr.ip, text), data);
        }
        if (WideCharToMultiByte(CP_UTF8, 0, it->DnsSuffix, -1, text, sizeof text, NULL, NULL) > 1)
            on_domain(text, data);
    }
    free(adapters);
    return error == ERROR_NO_DATA ? 0 : uv_translate_sys_error((int)error);
}
