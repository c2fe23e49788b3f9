/* Data files whose location differs between systems, or that a system lacks.
 * The system's files take precedence, because the system updates them. The self-contained archive
 * (scripts/archive) has copies as a last resort. These functions block. */
#pragma once

#include "base/installed_path.h"
#include "base/time_zone.h"

struct ssl_ctx_st;

/* Makes an SSL_CTX trust the system's CAs: those in OpenSSL's default locations, in the fallback
 * file, and unless SSL_CERT_FILE is set, in Windows' certificate store. */
int myco_trust_system_cas(struct ssl_ctx_st *context, struct myco_err *err);

/* Returns a file of CA certificates for when OpenSSL's default file is missing, as happens if
 * OpenSSL was built for another distribution. Returns NULL if the default exists, SSL_CERT_FILE is
 * set, or no file is found. The result is a constant or points to `buffer`. */
const char *myco_fallback_ca_file(char buffer[MYCO_INSTALLED_PATH_MAX]);

/* Writes the path of a zone's file: the system's, or the bundled one if only that one exists. If
 * neither exists, the path is the one at which the file should be installed. */
void myco_zone_path(const char *zone, char path[MYCO_INSTALLED_PATH_MAX]);

/* Loads a time zone by name, which the caller frees. Returns NULL and sets `err` on failure. */
struct myco_zone *myco_zone_read(const char *name, struct myco_err *err);

/* Writes the path of a file bundled in the self-contained archive. Returns false if absent. */
bool myco_bundled_path(const char *name, char path[MYCO_INSTALLED_PATH_MAX]);
