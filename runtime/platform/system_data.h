/* Where the system keeps shared data. Windows has none of these paths. A path such as /etc must not
 * even be tried there, because any user can create it. */
#pragma once

#include <stddef.h>

/* The prefix of packaged software, and the directory of the time zone files. Both may be NULL. */
extern const char *const myco_os_package_prefix, *const myco_os_zone_dir;
/* The files in which distributions keep their CA certificates. The last element is NULL. */
extern const char *const myco_os_ca_files[];

/* Calls `visit` with each root certificate for TLS servers, in DER, that the system keeps in a
 * certificate store instead of a file. Returns 0 or a negated errno value. */
int myco_os_list_root_certificates(
    void (*visit)(const unsigned char *der, size_t size, void *data), void *data);
