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
