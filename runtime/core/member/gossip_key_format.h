/* The file format of gossip keys: one key per line, as 32 bytes in base64. A # starts a comment.
 * The first key encrypts, and any of them can decrypt. */
#pragma once

#include "gossip/datagram_encryption.h"

#define MYCO_KEY_FILE_SIZE_MAX 16384

struct myco_log;

struct myco_keys {
    struct myco_cipher_key keys[MYCO_KEYRING_KEYS_MAX];
    unsigned count;
};

/* Reads a key file, and warns if other users can read it. Fails with EIO, EINVAL (with the line
 * number), ETOOBIG (too many keys) or ENOTFOUND (no key). */
int myco_keys_read(
    const char *path, struct myco_log *log, struct myco_keys *keys, struct myco_err *err);
/* Reads the file without parsing it, and terminates `text`. `option` names it in errors. */
int myco_keys_read_text(const char *option, const char *path, struct myco_log *log,
    const char *subsystem, char text[MYCO_KEY_FILE_SIZE_MAX + 1], size_t *size,
    struct myco_err *err);
/* Fails if `name`, which should be a path or other source of keys, contains an actual key. Call it
 * before you put `name` in an error message, which would leak the key. */
int myco_keys_reject_inline_key(const char *option, const char *name, struct myco_err *err);
/* Parses the contents of a key file. Fails with EEXISTS if a key occurs twice. */
int myco_keys_parse(struct myco_slice text, struct myco_keys *keys, struct myco_err *err);
void myco_keys_format_file(const struct myco_keys *keys, struct myco_buf *out);
bool myco_keys_equal(const struct myco_keys *a, const struct myco_keys *b); /* Order matters. */
const struct myco_cipher_key *myco_keys_find(const struct myco_keys *keys, uint64_t fingerprint);
void myco_keys_add(struct myco_keys *keys, const struct myco_cipher_key *key); /* Unless present. */
