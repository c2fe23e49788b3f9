/* See resolver.h. POSIX systems have these settings in a file. */
#include "platform/resolver.h"

int myco_os_each_resolver_setting(void (*on_server)(const char *ip, void *data),
    void (*on_domain)(const char *domain, void *data), void *data)
{
    (void)on_server, (void)on_domain, (void)data;
    return 0;
}
