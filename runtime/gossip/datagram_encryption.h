/* Encrypts gossip datagrams with a ring of secret keys. The first key encrypts, and any key can
 * decrypt. So a running cluster can rotate keys: add the new one, make it first, remove the old
 * one.
 *
 *    0        4     5         13        21           29        37
 *   +--------+-----+---------+---------+------------+---------+--------------------+-----------+
 *   | magic  | ver | key id  | sender  | generation | counter | a gossip datagram, | tag       |
 *   | "MYCS" |  1  | u64     | id u64  | u64        | u64     | encrypted          | 16 bytes  |
 *   +--------+-----+---------+---------+------------+---------+--------------------+-----------+
 *   |               plaintext, but authenticated              |
 *
 * Each process encrypts with its own key, HKDF(ring key, sender | generation), and uses a counter
 * as the nonce. The generation is synced to disk before any networking, so only processes that run
 * on copies of one data directory share a key. Their counters start at different values, so they
 * repeat no nonce either.
 *
 * Against replays, a receiver tracks each sender's highest counter and a window of 256 counters,
 * and drops duplicates and older datagrams. The counter's high bits distinguish the copies of a
 * sender. The window is lost in a restart, so a recorded datagram can be accepted once more. Its
 * incarnation numbers are then outdated, and have no effect. */
#pragma once

#include "base/aes_gcm.h"
#include "base/buf.h"

#define MYCO_KEYRING_KEYS_MAX    8
#define MYCO_ENCRYPTION_OVERHEAD 53   /* Bytes that encryption adds to a datagram. */
#define MYCO_KEYRING_SENDERS_MAX 8192 /* Beyond this, the least recent sender is forgotten. */

enum myco_decrypt_status {
    MYCO_DECRYPT_OK,          /* Decrypted, and not seen before. */
    MYCO_DECRYPT_PLAINTEXT,   /* Not encrypted, which is allowed. */
    MYCO_DECRYPT_UNENCRYPTED, /* Not encrypted, but encryption is required. */
    MYCO_DECRYPT_BAD_KEY,     /* The key is unknown, or authentication failed. */
    MYCO_DECRYPT_REPLAYED,    /* A duplicate, or too old. */
};

struct myco_keyring;
struct myco_keyring *myco_keyring_new(void); /* An empty ring encrypts nothing. */
void myco_keyring_free(struct myco_keyring *ring);
/* Copies in up to MYCO_KEYRING_KEYS_MAX keys, replacing the old ones. Replay detection goes on. */
void myco_keyring_set(
    struct myco_keyring *ring, const struct myco_cipher_key *keys, unsigned count);
/* Starts the counter at 62 random bits instead of 0. Call it before the first datagram, and only if
 * no receiver runs 0.4.0 or older, which would drop the datagrams of a copy with lower counters. */
void myco_keyring_randomize_counter(struct myco_keyring *ring, uint64_t random);
/* Raises a counter that is not random to a value from the wall clock. This is safe with any
 * receiver, because calling it again overtakes the counters that a copy has used meanwhile. */
void myco_keyring_advance_counter(struct myco_keyring *ring, uint64_t wall_ms, uint64_t random);
unsigned myco_keyring_key_count(const struct myco_keyring *ring);
const struct myco_cipher_key *myco_keyring_key(const struct myco_keyring *ring, unsigned index);

/* Overrides of the default, which is to encrypt with the first key and drop received plaintext. */
struct myco_keyring_mode {
    bool tries_all_keys;    /* Send with each key, as it is unknown which one the peers use. */
    bool accepts_plain;     /* While encryption is being enabled in a running cluster. */
    bool sends_unencrypted; /* Send unencrypted gossip: the first step of enabling encryption. */
};
struct myco_keyring_mode *myco_keyring_mode(struct myco_keyring *ring);

/* Encrypts `plain`, and appends it to `out`. Uses the key with the ID `key`, or the first key if
 * that ID is 0 or unknown. Fails with ENOMEM, or ENOTFOUND if the ring is empty. */
int myco_keyring_encrypt(struct myco_keyring *ring, uint64_t id, uint64_t generation, uint64_t key,
    struct myco_slice plain, struct myco_buf *out);

struct myco_decrypt_result {
    enum myco_decrypt_status status;
    uint64_t id, generation, key; /* The sender and key ID. Only for MYCO_DECRYPT_OK. */
    struct myco_slice plaintext;  /* Valid until the next call. */
};
struct myco_decrypt_result myco_keyring_decrypt(struct myco_keyring *ring, struct myco_slice bytes);
