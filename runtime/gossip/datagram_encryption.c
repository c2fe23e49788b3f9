/* Encrypts and decrypts gossip datagrams, and rejects replays. See datagram_encryption.h. */
#include "gossip/datagram_encryption.h"

#include <string.h>

#include "base/assert.h"
#include "base/hash.h"
#include "base/list.h"
#include "base/map.h"
#include "base/mem.h"
#include "platform/bytes.h"

#define ENCRYPTED_MAGIC 0x5343594du /* "MYCS" */
#define FORMAT_VERSION  1
#define HEADER_SIZE     37
#define HKDF_PURPOSE    "mycorrizal gossip 1"
#define REPLAY_WINDOW   256 /* How many of a sender's newest counters are tracked. */
#define SEQUENCE_BITS   40  /* The counter's bits above these identify a process. */
#define CLOCK_SHIFT     21  /* The random bits below the time, in a counter from the clock. */

struct session_key {
    uint64_t key_id; /* The ID of the keyring key that `secret` was derived from, or 0. */
    struct myco_cipher_key secret;
};

struct sender_id {
    uint64_t node, generation, process;
};

/* One sender's state. It keeps two session keys, as datagrams may be in flight at a key change. */
struct sender_state {
    struct myco_list lru_link; /* In ring->senders_lru, most recent last. */
    struct sender_id id;
    uint64_t max_counter;
    uint64_t replay_window[REPLAY_WINDOW / 64]; /* A ring of bits: which counters were received. */
    struct session_key session_keys[2];
};

struct ring_key {
    struct myco_cipher_key key;
    uint64_t id;
    struct session_key own_session; /* This node's key, for `own_id` and `own_generation`. */
    uint64_t own_id, own_generation;
};

struct myco_keyring {
    struct myco_cipher *cipher; /* Created lazily, because libcrypto needs 3 MB once used. */
    struct ring_key keys[MYCO_KEYRING_KEYS_MAX];
    unsigned key_count;
    struct myco_keyring_mode mode;
    uint64_t send_counter;
    struct myco_map senders; /* Hash of struct sender_id → struct sender_state. */
    struct myco_list senders_lru;
    struct myco_buf plaintext;
};

struct myco_keyring *myco_keyring_new(void)
{
    struct myco_keyring *ring = myco_alloc(sizeof *ring);
    myco_list_init(&ring->senders_lru);
    return ring;
}

static uint64_t hash_sender(struct sender_id id)
{
    return myco_hash_mix(myco_hash_mix(id.node, id.generation), id.process);
}

static void free_sender(struct myco_keyring *ring, struct sender_state *sender)
{
    myco_list_remove(&sender->lru_link);
    myco_map_del(&ring->senders, hash_sender(sender->id));
    myco_wipe(sender, sizeof *sender);
    myco_free(sender);
}

void myco_keyring_free(struct myco_keyring *ring)
{
    if (!ring) return;
    MYCO_MAP_EACH (struct sender_state, sender, &ring->senders) free_sender(ring, sender);
    myco_map_free(&ring->senders);
    myco_cipher_free(ring->cipher);
    myco_buf_free(&ring->plaintext);
    myco_wipe(ring, sizeof *ring);
    myco_free(ring);
}

void myco_keyring_set(struct myco_keyring *ring, const struct myco_cipher_key *keys, unsigned count)
{
    MYCO_ASSERT(count <= MYCO_KEYRING_KEYS_MAX);
    struct myco_cipher_key key_copies[MYCO_KEYRING_KEYS_MAX]; /* `keys` may point into the ring. */
    if (count) memcpy(key_copies, keys, count * sizeof *keys);
    myco_wipe(ring->keys, sizeof ring->keys);
    ring->key_count = count;
    if (count && !ring->cipher) ring->cipher = myco_cipher_new();
    for (unsigned i = 0; i < count; i++) {
        ring->keys[i].key = key_copies[i];
        ring->keys[i].id = myco_key_fingerprint(&key_copies[i]);
    }
    myco_wipe(key_copies, sizeof key_copies);
}

void myco_keyring_randomize_counter(struct myco_keyring *ring, uint64_t random)
{
    MYCO_ASSERT(ring->send_counter == 0);
    ring->send_counter = UINT64_C(1) << 63 | random >> 2; /* Above any counter from the clock. */
}

void myco_keyring_advance_counter(struct myco_keyring *ring, uint64_t wall_ms, uint64_t random)
{
    uint64_t counter = (wall_ms << CLOCK_SHIFT | random >> (64 - CLOCK_SHIFT)) & INT64_MAX;
    if (counter > ring->send_counter) ring->send_counter = counter;
}

unsigned myco_keyring_key_count(const struct myco_keyring *ring)
{
    return ring->key_count;
}

const struct myco_cipher_key *myco_keyring_key(const struct myco_keyring *ring, unsigned index)
{
    return index < ring->key_count ? &ring->keys[index].key : NULL;
}

struct myco_keyring_mode *myco_keyring_mode(struct myco_keyring *ring)
{
    return &ring->mode;
}

static struct ring_key *find_key(struct myco_keyring *ring, uint64_t id)
{
    for (unsigned i = 0; i < ring->key_count; i++)
        if (ring->keys[i].id == id) return &ring->keys[i];
    return NULL;
}

static void derive_session_key(
    struct session_key *session, const struct ring_key *key, uint64_t id, uint64_t generation)
{
    struct myco_buf context = {0};
    myco_buf_u64(&context, id);
    myco_buf_u64(&context, generation);
    session->key_id = key->id;
    myco_derive_key(&key->key, HKDF_PURPOSE, myco_buf_as_slice(&context), &session->secret);
    myco_buf_free(&context);
}

static void write_nonce(uint8_t nonce[MYCO_CIPHER_NONCE_SIZE], uint64_t counter)
{
    memset(nonce, 0, MYCO_CIPHER_NONCE_SIZE);
    myco_store_le(nonce + 4, counter, 8);
}

int myco_keyring_encrypt(struct myco_keyring *ring, uint64_t id, uint64_t generation,
    uint64_t key_id, struct myco_slice plain, struct myco_buf *out)
{
    struct ring_key *key = key_id ? find_key(ring, key_id) : NULL;
    if (!ring->key_count) return MYCO_ENOTFOUND;
    if (!key) key = &ring->keys[0];
    if (!key->own_session.key_id || key->own_id != id || key->own_generation != generation) {
        derive_session_key(&key->own_session, key, id, generation);
        key->own_id = id;
        key->own_generation = generation;
    }
    size_t header_offset = out->size;
    uint8_t nonce[MYCO_CIPHER_NONCE_SIZE];
    write_nonce(nonce, ++ring->send_counter);
    myco_buf_u32(out, ENCRYPTED_MAGIC);
    myco_buf_u8(out, FORMAT_VERSION);
    myco_buf_u64(out, key->id);
    myco_buf_u64(out, id);
    myco_buf_u64(out, generation);
    myco_buf_u64(out, ring->send_counter);
    if (!myco_buf_reserve(out, plain.size + MYCO_CIPHER_TAG_SIZE) || out->failed)
        return MYCO_ENOMEM;
    struct myco_slice header = myco_bytes(out->data + header_offset, HEADER_SIZE);
    if (!myco_encrypt(
            ring->cipher, &key->own_session.secret, nonce, header, plain, out->data + out->size))
        return MYCO_ENOMEM;
    out->size += plain.size + MYCO_CIPHER_TAG_SIZE;
    return 0;
}

static uint64_t counter_bit(uint64_t counter)
{
    return UINT64_C(1) << counter % 64;
}

static bool is_replay(const struct sender_state *sender, uint64_t counter)
{
    if (counter > sender->max_counter) return false;
    if (sender->max_counter - counter >= REPLAY_WINDOW) return true; /* Too old to check. */
    return sender->replay_window[counter % REPLAY_WINDOW / 64] & counter_bit(counter);
}

static void mark_counter_in_replay_window(struct sender_state *sender, uint64_t counter)
{
    /* The counters that enter the window reuse the bits of those that leave it. */
    for (uint64_t n = 0; n < REPLAY_WINDOW && counter - n > sender->max_counter; n++)
        sender->replay_window[(counter - n) % REPLAY_WINDOW / 64] &= ~counter_bit(counter - n);
    if (counter > sender->max_counter) sender->max_counter = counter;
    sender->replay_window[counter % REPLAY_WINDOW / 64] |= counter_bit(counter);
}

static struct sender_state *find_sender(struct myco_keyring *ring, struct sender_id id)
{
    struct sender_state *sender = myco_map_get(&ring->senders, hash_sender(id));
    return sender && memcmp(&sender->id, &id, sizeof id) == 0 ? sender : NULL;
}

/* Call this only after authentication, so that unauthenticated senders cannot consume memory. */
static struct sender_state *add_sender(struct myco_keyring *ring, struct sender_id id)
{
    struct sender_state *colliding = myco_map_get(&ring->senders, hash_sender(id));
    if (colliding) free_sender(ring, colliding);
    if (ring->senders.count >= MYCO_KEYRING_SENDERS_MAX)
        free_sender(ring, MYCO_CONTAINER(ring->senders_lru.next, struct sender_state, lru_link));
    struct sender_state *sender = myco_alloc(sizeof *sender);
    sender->id = id;
    myco_list_init(&sender->lru_link);
    myco_map_put(&ring->senders, hash_sender(id), sender);
    return sender;
}

static const struct session_key *find_session(const struct sender_state *sender, uint64_t key)
{
    for (int i = 0; sender && i < 2; i++)
        if (sender->session_keys[i].key_id == key) return &sender->session_keys[i];
    return NULL;
}

struct datagram_header {
    uint64_t key, id, generation, counter;
};

static struct sender_id sender_of(const struct datagram_header *header)
{
    return (struct sender_id){header->id, header->generation, header->counter >> SEQUENCE_BITS};
}

static bool read_header(struct myco_slice bytes, struct datagram_header *header)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    myco_read_u32(&in);
    uint8_t version = myco_read_u8(&in);
    header->key = myco_read_u64(&in);
    header->id = myco_read_u64(&in);
    header->generation = myco_read_u64(&in);
    header->counter = myco_read_u64(&in);
    return !in.failed && version == FORMAT_VERSION && header->key && header->counter &&
           myco_read_left(&in) >= MYCO_CIPHER_TAG_SIZE;
}

static bool is_encrypted(struct myco_slice bytes)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    return myco_read_u32(&in) == ENCRYPTED_MAGIC && !in.failed;
}

static bool decrypt_payload(struct myco_keyring *ring, const struct session_key *session,
    const struct datagram_header *header, struct myco_slice bytes)
{
    uint8_t nonce[MYCO_CIPHER_NONCE_SIZE];
    struct myco_slice ciphertext =
        myco_bytes((const uint8_t *)bytes.data + HEADER_SIZE, bytes.size - HEADER_SIZE);
    myco_buf_clear(&ring->plaintext);
    if (!myco_buf_reserve(&ring->plaintext, ciphertext.size)) return false;
    write_nonce(nonce, header->counter);
    if (!myco_decrypt(ring->cipher, &session->secret, nonce, myco_bytes(bytes.data, HEADER_SIZE),
            ciphertext, ring->plaintext.data))
        return false;
    ring->plaintext.size = ciphertext.size - MYCO_CIPHER_TAG_SIZE;
    return true;
}

static void record_accepted_datagram(struct myco_keyring *ring, struct sender_state *sender,
    const struct datagram_header *header, const struct session_key *session)
{
    if (!sender) sender = add_sender(ring, sender_of(header));
    if (!find_session(sender, session->key_id)) {
        sender->session_keys[1] = sender->session_keys[0];
        sender->session_keys[0] = *session;
    }
    mark_counter_in_replay_window(sender, header->counter);
    myco_list_move(&ring->senders_lru, &sender->lru_link);
}

static enum myco_decrypt_status verify_and_decrypt(
    struct myco_keyring *ring, struct myco_slice bytes, struct datagram_header *header)
{
    struct ring_key *key = read_header(bytes, header) ? find_key(ring, header->key) : NULL;
    if (!key) return MYCO_DECRYPT_BAD_KEY;
    struct sender_state *sender = find_sender(ring, sender_of(header));
    if (sender && is_replay(sender, header->counter)) return MYCO_DECRYPT_REPLAYED;
    const struct session_key *session = find_session(sender, header->key);
    struct session_key derived;
    if (!session) {
        derive_session_key(&derived, key, header->id, header->generation);
        session = &derived;
    }
    if (!decrypt_payload(ring, session, header, bytes)) return MYCO_DECRYPT_BAD_KEY;
    record_accepted_datagram(ring, sender, header, session);
    return MYCO_DECRYPT_OK;
}

struct myco_decrypt_result myco_keyring_decrypt(struct myco_keyring *ring, struct myco_slice bytes)
{
    struct myco_decrypt_result result = {.status = MYCO_DECRYPT_PLAINTEXT, .plaintext = bytes};
    struct datagram_header header;
    if (!is_encrypted(bytes)) {
        if (ring->key_count && !ring->mode.accepts_plain) result.status = MYCO_DECRYPT_UNENCRYPTED;
        return result;
    }
    result.status = verify_and_decrypt(ring, bytes, &header);
    if (result.status != MYCO_DECRYPT_OK) return result;
    result.id = header.id;
    result.generation = header.generation;
    result.key = header.key;
    result.plaintext = myco_buf_as_slice(&ring->plaintext);
    return result;
}
