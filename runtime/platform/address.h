/* IP addresses, and their conversion to and from text and the system's structures. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define MYCO_OS_IP_TEXT_MAX 46

struct myco_addr {
    uint8_t ip[16]; /* IPv4 in the first four bytes */
    uint16_t port;  /* in host byte order */
    uint8_t family; /* 4 or 6, or 0 if there is no address */
};

/* Parses a numeric address of `family` (4 or 6), without a zone, into 4 or 16 bytes. */
bool myco_os_ip_parse(int family, const char *text, uint8_t *ip);
/* Formats an address of `family` (4 or 6), and returns `text`. */
const char *myco_os_ip_text(int family, const uint8_t *ip, char text[MYCO_OS_IP_TEXT_MAX]);

/* Convert to and from struct sockaddr_in or _in6. `storage` must fit a struct sockaddr_storage. */
size_t myco_addr_to_sockaddr(const struct myco_addr *addr, void *storage);
bool myco_addr_from_sockaddr(struct myco_addr *addr, const void *sockaddr);
