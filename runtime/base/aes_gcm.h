/* Authenticated encryption (AES-256-GCM) and key derivation (HKDF-SHA256). The caller must never
 * repeat a nonce with the same key.
 *
 *     encrypted bytes = ciphertext, as long as the plaintext | tag of 16 bytes
 *
 * Each thread needs its own cipher context. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "mycorrizal.h"

#define MYCO_CIPHER_KEY_SIZE     32
#define MYCO_CIPHER_NONCE_SIZE   12
#define MYCO_CIPHER_TAG_SIZE     16
#define MYCO_CIPHER_KEY_TEXT_MAX 45 /* a key in base64, with its terminator */

struct myco_cipher_key {
    uint8_t bytes[MYCO_CIPHER_KEY_SIZE];
};

/* Derives a key for one purpose. The result is deterministic, and reveals nothing about `key`. */
void myco_derive_key(const struct myco_cipher_key *key, const char *purpose,
    struct myco_slice context, struct myco_cipher_key *derived);
/* Returns a public identifier of a key: 64 bits of its hash, never 0. */
uint64_t myco_key_fingerprint(const struct myco_cipher_key *key);

struct myco_cipher;
struct myco_cipher *myco_cipher_new(void);
void myco_cipher_free(struct myco_cipher *cipher); /* accepts NULL */
/* Writes plain.size + MYCO_CIPHER_TAG_SIZE bytes to `out`. `associated` is authenticated, but not
 * encrypted. Returns false if memory is exhausted. */
bool myco_encrypt(struct myco_cipher *cipher, const struct myco_cipher_key *key,
    const uint8_t nonce[MYCO_CIPHER_NONCE_SIZE], struct myco_slice associated,
    struct myco_slice plain, uint8_t *out);
/* Writes encrypted.size - MYCO_CIPHER_TAG_SIZE bytes to `out`. Returns false, and leaves `out`
 * undefined, if the key is wrong or `encrypted` or `associated` was modified. */
bool myco_decrypt(struct myco_cipher *cipher, const struct myco_cipher_key *key,
    const uint8_t nonce[MYCO_CIPHER_NONCE_SIZE], struct myco_slice associated,
    struct myco_slice encrypted, uint8_t *out);

/* Generates a key with the system's random number generator. */
void myco_cipher_key_random(struct myco_cipher_key *key);
void myco_cipher_key_format(const struct myco_cipher_key *key, char text[MYCO_CIPHER_KEY_TEXT_MAX]);
/* Parses a key in base64. Returns false unless `text` is exactly one key. */
bool myco_cipher_key_parse(struct myco_cipher_key *key, struct myco_slice text);
/* Hashes a password with scrypt, in 16 MiB and about 50 ms. Returns false if out of memory. */
bool myco_hash_password(struct myco_slice secret, struct myco_slice salt, uint8_t hash[32]);
bool myco_constant_time_equal(const void *a, const void *b, size_t size);
void myco_sha256(struct myco_slice bytes, uint8_t digest[32]);
