/* Encryption at rest: a wrapper that encrypts objects (AES-256-GCM) before they reach another
 * object store. An attacker who reads the store learns sizes, names and times, but no contents. An
 * object that was modified, truncated or renamed is rejected. The wrapper does not protect against
 * the replay of an old object under its own name, deletion, or access to a node's keys or memory.
 *
 *     "MYCS" | version u8 | 0 0 0 | key id u64 | salt, 16 bytes              (32 bytes)
 *     chunks of 64 KiB of ciphertext, each followed by a 16-byte tag; the last chunk may be
 *     shorter, and is empty in an empty object
 *
 * Each object has its own key, derived from the store's key and the salt, so the chunk's index
 * suffices as a nonce. The object's name, its header and whether a chunk is the last are
 * authenticated. A range read fetches the header and the chunks that overlap the range.
 *
 * Keys can be rotated: the first key encrypts, any key decrypts, and the header names the key. */
#pragma once

#include "base/aes_gcm.h"
#include "object/object.h"

#define MYCO_STORE_KEYS_MAX 8

struct myco_store_keys {
    struct myco_cipher_key keys[MYCO_STORE_KEYS_MAX];
    unsigned key_count;
    bool allow_plaintext; /* Also read unencrypted objects, during a migration to encryption. */
};

/* Wraps `store` and takes ownership of it. Copies the keys. Reads fail with EDENIED, naming the
 * missing key's id, or with ECORRUPT if the object fails authentication. */
struct myco_object_store *myco_object_encrypted_new(
    struct myco_object_store *store, const struct myco_store_keys *keys);
/* Returns true if the raw bytes are an encrypted object, and then sets *key_id. */
bool myco_object_is_encrypted(struct myco_slice bytes, uint64_t *key_id);
/* A read fails with EDENIED if the store keys do not fit, but also if the store denies the request,
 * which may be temporary. Returns true in the former case. */
bool myco_object_lacks_key(int status, const char *message);
/* Returns EUNAVAILABLE if the store denied the request, and otherwise `status`. */
int myco_object_denial_as_outage(int status, const char *message);
