/* Converts network addresses to and from text and the wire format. */
#include "base/addr.h"

#include <stdio.h>
#include <string.h>

#include "base/err.h"

static size_t ip_size(uint8_t family)
{
    return family == 4 ? 4 : family == 6 ? 16 : 0;
}

bool myco_addr_equal(const struct myco_addr *a, const struct myco_addr *b)
{
    return a->family == b->family && a->port == b->port &&
           memcmp(a->ip, b->ip, ip_size(a->family)) == 0;
}

static bool parse_port(const char *text, uint16_t *port)
{
    unsigned value = 0;
    size_t digits = 0;
    for (; text[digits] >= '0' && text[digits] <= '9' && digits < 6; digits++) {
        value = value * 10 + (unsigned)(text[digits] - '0');
    }
    if (digits == 0 || text[digits] != '\0' || value > UINT16_MAX) return false;
    *port = (uint16_t)value;
    return true;
}

static bool parse_ip(struct myco_addr *addr, const char *host, size_t size)
{
    char text[MYCO_ADDR_TEXT_MAX];
    bool is_bracketed = size >= 2 && host[0] == '[' && host[size - 1] == ']';
    if (is_bracketed) host++, size -= 2;
    if (size >= sizeof text) return false;
    memcpy(text, host, size);
    text[size] = '\0';

    addr->family = is_bracketed ? 6 : 4;
    if (is_bracketed) return myco_os_ip_parse(6, text, addr->ip);
    if (size == 0) return true; /* An empty host means 0.0.0.0. */
    if (strcmp(text, "localhost") == 0) return memcpy(addr->ip, "\x7f\0\0\1", 4) != NULL;
    return myco_os_ip_parse(4, text, addr->ip);
}

int myco_addr_parse(struct myco_addr *addr, const char *text, struct myco_err *err)
{
    *addr = (struct myco_addr){0};
    struct myco_addr parsed = {0};
    const char *colon = strrchr(text, ':');
    if (colon == NULL || strchr(colon, ']') != NULL) {
        return myco_err(err, MYCO_EINVAL, "address \"%.80s\" has no port: use HOST:PORT", text);
    }
    if (!parse_port(colon + 1, &parsed.port)) {
        return myco_err(
            err, MYCO_EINVAL, "address \"%.80s\": the port must be a number from 0 to 65535", text);
    }
    if (!parse_ip(&parsed, text, (size_t)(colon - text))) {
        return myco_err(err, MYCO_EINVAL,
            "address \"%.80s\": the host must be an IPv4 address, an IPv6 address in [ ], or "
            "localhost",
            text);
    }
    *addr = parsed;
    return 0;
}

const char *myco_addr_text(const struct myco_addr *addr, char text[MYCO_ADDR_TEXT_MAX])
{
    char ip_text[MYCO_OS_IP_TEXT_MAX];
    if (ip_size(addr->family) == 0)
        snprintf(text, MYCO_ADDR_TEXT_MAX, "none");
    else
        snprintf(text, MYCO_ADDR_TEXT_MAX, addr->family == 4 ? "%s:%u" : "[%s]:%u",
            myco_os_ip_text(addr->family, addr->ip, ip_text), addr->port);
    return text;
}

/* The encoding is a u8 family and, unless it is 0, the IP in network order and a u16 port. */
void myco_buf_addr(struct myco_buf *buf, const struct myco_addr *addr)
{
    size_t address_size = ip_size(addr->family);
    myco_buf_u8(buf, address_size > 0 ? addr->family : 0);
    if (address_size == 0) return;
    myco_buf_bytes(buf, addr->ip, address_size);
    myco_buf_u16(buf, addr->port);
}

struct myco_addr myco_read_addr(struct myco_reader *reader)
{
    struct myco_addr addr = {.family = myco_read_u8(reader)};
    size_t address_size = ip_size(addr.family);
    if (addr.family == 0) return addr;
    if (address_size == 0) reader->failed = true;
    struct myco_slice ip = myco_read_bytes(reader, address_size);
    addr.port = myco_read_u16(reader);
    if (reader->failed) return (struct myco_addr){0};
    memcpy(addr.ip, ip.data, address_size);
    return addr;
}
