/* Which proxy an outgoing HTTP request uses, and which failures are worth a retry. */
#include "base/http_proxy_and_retry.h"

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mycorrizal.h"
#include "platform/address.h"
#include "platform/process.h"
#include "platform/text.h"

#define NO_PROXY_ENTRY_MAX  320 /* A host name has at most 253 bytes. */
#define NO_PROXY_SEPARATORS ", \t\r\n"

/* Returns the size of an IP address in bits, or 0 if the string is not an IP address. */
static unsigned parse_ip(const char *text, uint8_t bytes[16])
{
    if (myco_os_ip_parse(4, text, bytes)) return 32;
    return myco_os_ip_parse(6, text, bytes) ? 128 : 0;
}

static void remove_brackets(char *text)
{
    char *dest = text;
    for (; *text != '\0'; text++)
        if (*text != '[' && *text != ']') *dest++ = *text;
    *dest = '\0';
}

/* If only digits follow `separator`, cuts the string there and returns their value. If not, or if
 * `separator` is NULL, returns `otherwise`. */
static unsigned long split_off_number(char *separator, unsigned long otherwise)
{
    size_t digits = separator != NULL ? strspn(separator + 1, "0123456789") : 0;
    if (digits == 0 || separator[1 + digits] != '\0') return otherwise;
    *separator = '\0';
    return strtoul(separator + 1, NULL, 10);
}

static bool is_in_domain(const char *host, const char *domain)
{
    if (strncmp(domain, "*.", 2) == 0) domain++;
    if (domain[0] == '.') domain++;
    if (strcmp(domain, "*") == 0 || myco_strcasecmp(host, domain) == 0) return true;
    if (strlen(host) <= strlen(domain)) return false;
    const char *suffix = host + strlen(host) - strlen(domain);
    return suffix[-1] == '.' && myco_strcasecmp(suffix, domain) == 0;
}

static bool no_proxy_entry_matches(char *entry, const char *host, unsigned port)
{
    /* The first colon starts a port, unless it is part of an IPv6 address. */
    char *close_bracket = strchr(entry, ']');
    if (split_off_number(strchr(close_bracket != NULL ? close_bracket : entry, ':'), port) != port)
        return false;
    remove_brackets(entry);

    uint8_t address[16], network[16];
    unsigned address_size = parse_ip(host, address);
    if (address_size == 0) return is_in_domain(host, entry);
    unsigned long prefix_bits = split_off_number(strchr(entry, '/'), address_size);
    if (parse_ip(entry, network) != address_size) return strcmp(entry, "*") == 0;
    if (prefix_bits > address_size || memcmp(address, network, prefix_bits / 8) != 0) return false;
    return prefix_bits % 8 == 0 ||
           (address[prefix_bits / 8] ^ network[prefix_bits / 8]) >> (8 - prefix_bits % 8) == 0;
}

bool myco_http_bypasses_proxy(const char *list, const char *host, unsigned port)
{
    char name[NO_PROXY_ENTRY_MAX], entry[NO_PROXY_ENTRY_MAX];
    snprintf(name, sizeof name, "%s", host);
    remove_brackets(name);
    while (*(list += strspn(list, NO_PROXY_SEPARATORS)) != '\0') {
        size_t size = strcspn(list, NO_PROXY_SEPARATORS);
        snprintf(entry, sizeof entry, "%.*s", (int)size, list);
        if (no_proxy_entry_matches(entry, name, port)) return true;
        list += size;
    }
    return false;
}

static const char *get_proxy_env_var(const char *lowercase, const char *uppercase)
{
    const char *value = myco_os_getenv(lowercase);
    if (value == NULL) value = myco_os_getenv(uppercase);
    return value != NULL ? value : "";
}

const char *myco_http_proxy(bool is_tls, const char *host, unsigned port)
{
    const char *proxy_url = is_tls ? get_proxy_env_var("https_proxy", "HTTPS_PROXY")
                                   : get_proxy_env_var("http_proxy", "HTTP_PROXY");
    if (proxy_url[0] == '\0') return NULL;
    return myco_http_bypasses_proxy(get_proxy_env_var("no_proxy", "NO_PROXY"), host, port)
               ? NULL
               : proxy_url;
}

bool myco_http_status_is_transient(int status)
{
    if (status == 501 || status == 505) return false; /* The server does not support the request. */
    return status == 408 || status == 425 || status == 429 || status >= 500;
}

bool myco_http_error_is_transient(int code)
{
    return code == MYCO_ENOTCONN || code == MYCO_ETIMEDOUT || code == MYCO_EIO ||
           code == MYCO_EPROTO;
}
