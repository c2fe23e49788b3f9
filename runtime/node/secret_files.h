/* Reads and writes small files that only their owner may read: keys, certificates and tokens. These
 * functions block. */
#pragma once

#include "base/certificate_authority.h"

/* Reads a file. Fails with ETOOBIG above 64 KiB, or with a system error such as ENOTFOUND. */
int myco_secret_read(
    const char *directory, const char *name, struct myco_buf *bytes, struct myco_err *err);
/* Creates a private file atomically, and syncs it. Creates a missing directory, which is private
 * too. Returns EEXISTS if the file exists, which is left unchanged. */
int myco_secret_create(
    const char *directory, const char *name, struct myco_slice bytes, struct myco_err *err);
/* Like myco_secret_create(), but replaces an existing file, and preserves who can access it. */
int myco_secret_replace(
    const char *directory, const char *name, struct myco_slice bytes, struct myco_err *err);
/* Like myco_secret_replace(), but writes NAME.new, for myco_secret_rename() to put in place. */
int myco_secret_write_staged(
    const char *directory, const char *name, struct myco_slice bytes, struct myco_err *err);
int myco_secret_rename(
    const char *directory, const char *from, const char *to, struct myco_err *err);
/* Opens ca.pem, with the private key file `key_name` unless it is NULL. The caller closes `*ca`. */
int myco_secret_open_ca(
    const char *directory, const char *key_name, struct myco_ca **ca, struct myco_err *err);
bool myco_secret_exists(const char *directory, const char *name);
void myco_secret_free(struct myco_buf *bytes); /* Wipes the bytes first */
