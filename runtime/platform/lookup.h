/* Host name lookups that can be abandoned. getaddrinfo() cannot be interrupted, and waits for many
 * seconds if a DNS server is silent. On libuv's thread pool, it would delay the shutdown of the
 * loop and of the process. So each lookup has a detached thread, and its owner polls it. */
#pragma once

#include "platform/socket.h"

#define MYCO_OS_LOOKUP_ADDRESSES_MAX 64

struct myco_os_lookup;

/* `family` is 4, 6, or 0 for both. Returns 0, UV_EBUSY while too many lookups are running, or
 * another negative libuv code. */
int myco_os_lookup_start(const char *host, int family, struct myco_os_lookup **lookup);
/* Returns UV_EBUSY while the lookup is running, and then the result of myco_os_resolve(). The
 * addresses are valid until the lookup is released. */
int myco_os_lookup_poll(const struct myco_os_lookup *lookup, const struct myco_addr **addrs);
/* Frees the lookup, or has its thread do so. Accepts NULL. */
void myco_os_lookup_release(struct myco_os_lookup *lookup);
