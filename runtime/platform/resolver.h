/* The configuration of the DNS resolver, where the system stores it itself, as Windows does. Other
 * systems have /etc/resolv.conf, and there nothing is visited. */
#pragma once

/* Visits the DNS servers, as numeric addresses, and the search domains of all active interfaces.
 * An entry may be repeated. Returns 0 or a negative libuv code. */
int myco_os_each_resolver_setting(void (*on_server)(const char *ip, void *data),
    void (*on_domain)(const char *domain, void *data), void *data);
