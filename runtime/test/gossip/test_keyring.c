/* Encrypted gossip: who can read it, and replay protection. Would catch: a datagram that is
 * accepted twice (also if it is late, or follows 255 others); one that is accepted with another
 * key; a ring that forgets seen datagrams when its keys change; a repeated nonce; and a sender that
 * can flush the replay state of others by sending much. */
#include "base/hash.h"
#include "base/mem.h"
#include "gossip/datagram_encryption.h"
#include "tap.h"

#define MANY 300

static struct myco_cipher_key key_of(uint8_t seed)
{
    struct myco_cipher_key key;
    memset(key.bytes, seed, sizeof key.bytes);
    return key;
}

static struct myco_keyring *ring_of(uint8_t first, uint8_t second)
{
    struct myco_keyring *ring = myco_keyring_new();
    struct myco_cipher_key keys[2] = {key_of(first), key_of(second)};
    myco_keyring_set(ring, keys, second ? 2 : first ? 1 : 0);
    return ring;
}

static enum myco_decrypt_status feed(struct myco_keyring *ring, const struct myco_buf *bytes)
{
    return myco_keyring_decrypt(ring, myco_buf_as_slice(bytes)).status;
}

static struct myco_buf seal(struct myco_keyring *ring, uint64_t generation, uint64_t key)
{
    struct myco_buf out = {0};
    if (myco_keyring_encrypt(ring, 7, generation, key, myco_str("hello"), &out))
        bail_out("can't be sealed");
    return out;
}

static void test_keys(void)
{
    struct myco_keyring *a = ring_of(1, 0), *b = ring_of(2, 1), *c = ring_of(3, 0),
                        *none = ring_of(0, 0);
    struct myco_buf one = seal(a, 1, 0), two = seal(b, 1, 0);
    struct myco_cipher_key first = key_of(1);
    struct myco_buf three = seal(b, 1, myco_key_fingerprint(&first));
    struct myco_decrypt_result opening = myco_keyring_decrypt(b, myco_buf_as_slice(&one));
    is_int(
        one.size, 5 + MYCO_ENCRYPTION_OVERHEAD, "encryption adds MYCO_ENCRYPTION_OVERHEAD bytes");
    ok(opening.status == MYCO_DECRYPT_OK && opening.id == 7 && opening.generation == 1 &&
            opening.plaintext.size == 5 && memcmp(opening.plaintext.data, "hello", 5) == 0,
        "a secondary key also decrypts");
    is_int(feed(a, &two), MYCO_DECRYPT_BAD_KEY,
        "a node without the sender's primary key cannot decrypt");
    is_int(feed(a, &three), MYCO_DECRYPT_OK, "a node can decrypt a reply that uses its own key");
    is_int(feed(c, &one), MYCO_DECRYPT_BAD_KEY, "another cluster's key does not decrypt");
    is_int(feed(none, &one), MYCO_DECRYPT_BAD_KEY, "an empty keyring cannot decrypt");
    one.data[3]++; /* breaks the magic number, so that it looks unencrypted */
    is_int(feed(a, &one), MYCO_DECRYPT_UNENCRYPTED,
        "a keyring with a key rejects an unencrypted datagram");
    is_int(feed(none, &one), MYCO_DECRYPT_PLAINTEXT,
        "an empty keyring accepts an unencrypted datagram");
    struct myco_buf *bufs[] = {&one, &two, &three};
    for (int i = 0; i < 3; i++) myco_buf_free(bufs[i]);
    struct myco_keyring *rings[] = {a, b, c, none};
    for (int i = 0; i < 4; i++) myco_keyring_free(rings[i]);
}

static void test_replay(void)
{
    struct myco_keyring *a = ring_of(1, 0), *b = ring_of(1, 0);
    struct myco_buf sealed[MANY];
    unsigned twice = 0, late = 0;
    for (int i = 0; i < MANY; i++) sealed[i] = seal(a, 1, 0);
    for (int i = 0; i < MANY; i += 2) twice += feed(b, &sealed[i]) != MYCO_DECRYPT_OK;
    is_int(twice, 0, "every second datagram is accepted despite the gaps");
    for (int i = 0; i < MANY; i += 2) twice += feed(b, &sealed[i]) == MYCO_DECRYPT_OK;
    is_int(twice, 0, "replayed datagrams are rejected");
    for (int i = 1; i < MANY; i += 2) late += feed(b, &sealed[i]) == MYCO_DECRYPT_OK;
    is_int(late, 129, "late datagrams are accepted only within the window of 256");
    for (int i = 0; i < MANY; i++) twice += feed(b, &sealed[i]) == MYCO_DECRYPT_OK;
    is_int(twice, 0, "a replay of all datagrams is rejected");
    struct myco_cipher_key keys[] = {key_of(9), key_of(1)};
    myco_keyring_set(b, keys, 2);
    is_int(feed(b, &sealed[MANY - 1]), MYCO_DECRYPT_REPLAYED,
        "the replay state survives a key change");
    myco_keyring_set(b, keys, 1);
    struct myco_buf next = seal(a, 1, 0), renewed = seal(a, 2, 0);
    is_int(feed(b, &next), MYCO_DECRYPT_BAD_KEY, "a removed key no longer decrypts");
    myco_keyring_set(b, keys, 2);
    is_int(feed(b, &renewed), MYCO_DECRYPT_OK, "a restarted sender has a new replay window");
    is_int(
        feed(b, &next), MYCO_DECRYPT_OK, "the previous generation's replay window remains usable");
    myco_buf_free(&next);
    myco_buf_free(&renewed);
    for (int i = 0; i < MANY; i++) myco_buf_free(&sealed[i]);
    myco_keyring_free(a);
    myco_keyring_free(b);
}

/* Bit shifts are most likely to be wrong for gaps of exactly one word or one window. */
static void test_gaps(void)
{
    static const unsigned gaps[] = {1, 63, 64, 65, 128, 255, 256, 257, 1000};
    unsigned wrong = 0;
    for (size_t g = 0; g < sizeof gaps / sizeof *gaps; g++) {
        struct myco_keyring *a = ring_of(1, 0), *b = ring_of(1, 0);
        struct myco_buf first = seal(a, 1, 0);
        for (unsigned i = 1; i < gaps[g]; i++) {
            struct myco_buf lost = seal(a, 1, 0);
            myco_buf_free(&lost);
        }
        struct myco_buf last = seal(a, 1, 0);
        wrong += feed(b, &first) != MYCO_DECRYPT_OK;
        wrong += feed(b, &last) != MYCO_DECRYPT_OK;
        wrong += feed(b, &first) != MYCO_DECRYPT_REPLAYED;
        wrong += feed(b, &last) != MYCO_DECRYPT_REPLAYED;
        myco_buf_free(&first);
        myco_buf_free(&last);
        myco_keyring_free(a);
        myco_keyring_free(b);
    }
    is_int(wrong, 0, "replays are detected across gaps of any width");
}

static uint64_t counter_of(const struct myco_buf *datagram)
{
    struct myco_reader in = myco_reader(datagram->data + 29, 8);
    return myco_read_u64(&in);
}

/* Processes that run on copies of one data directory have the same ID, generation and key. */
static void test_copied_directory(void)
{
    struct myco_keyring *processes[] = {ring_of(1, 0), ring_of(1, 0)}, *receiver = ring_of(1, 0);
    struct myco_buf sealed[2][MANY];
    unsigned repeated = 0, accepted = 0, replayed = 0;
    for (unsigned p = 0; p < 2; p++)
        myco_keyring_randomize_counter(processes[p], myco_hash_mix(1, p));
    for (int i = 0; i < MANY; i++)
        for (int p = 0; p < 2; p++) sealed[p][i] = seal(processes[p], 1, 0);
    for (int i = 0; i < MANY; i++)
        for (int j = 0; j < MANY; j++)
            repeated += counter_of(&sealed[0][i]) == counter_of(&sealed[1][j]);
    is_int(repeated, 0, "a copy repeats no nonce of the original");
    for (int i = 0; i < MANY; i++)
        for (int p = 0; p < 2; p++) accepted += feed(receiver, &sealed[p][i]) == MYCO_DECRYPT_OK;
    is_int(accepted, 2 * MANY, "neither process makes the other's datagrams look like replays");
    for (int p = 0; p < 2; p++) {
        for (int i = 0; i < MANY; i++) {
            replayed += feed(receiver, &sealed[p][i]) == MYCO_DECRYPT_REPLAYED;
            myco_buf_free(&sealed[p][i]);
        }
    }
    is_int(replayed, 2 * MANY, "replays of both processes are rejected");
    for (int p = 0; p < 2; p++) myco_keyring_free(processes[p]);
    myco_keyring_free(receiver);
}

/* The largest first counter is one step away from a carry into the high bits. */
static void test_carry(void)
{
    struct myco_keyring *sender = ring_of(1, 0), *receiver = ring_of(1, 0);
    myco_keyring_randomize_counter(sender, UINT64_MAX - 4);
    struct myco_buf before = seal(sender, 1, 0), after = seal(sender, 1, 0);
    ok(counter_of(&after) == counter_of(&before) + 1 && counter_of(&after) == UINT64_C(3) << 62,
        "the counter does not wrap around");
    ok(feed(receiver, &after) == MYCO_DECRYPT_OK && feed(receiver, &before) == MYCO_DECRYPT_OK,
        "datagrams on both sides of a carry are accepted");
    ok(feed(receiver, &after) == MYCO_DECRYPT_REPLAYED &&
            feed(receiver, &before) == MYCO_DECRYPT_REPLAYED,
        "their replays are rejected");
    myco_buf_free(&before);
    myco_buf_free(&after);
    myco_keyring_free(sender);
    myco_keyring_free(receiver);
}

static void test_counter_from_clock(void)
{
    const uint64_t now_ms = UINT64_C(1800000000000);
    struct myco_keyring *original = ring_of(1, 0), *copy = ring_of(1, 0), *receiver = ring_of(1, 0);
    myco_keyring_advance_counter(original, now_ms, myco_hash_mix(1, 0));
    myco_keyring_advance_counter(copy, now_ms, myco_hash_mix(1, 1));
    struct myco_buf first = seal(original, 1, 0), copied = seal(copy, 1, 0);
    ok(llabs((long long)(counter_of(&first) - counter_of(&copied))) > MANY,
        "copies that start in the same millisecond have different counters");
    myco_keyring_advance_counter(original, now_ms - 1000, 0);
    struct myco_buf second = seal(original, 1, 0);
    ok(counter_of(&second) == counter_of(&first) + 1, "the counter does not follow a clock back");
    myco_keyring_advance_counter(original, now_ms + 1, 0);
    struct myco_buf third = seal(original, 1, 0);
    ok(feed(receiver, &copied) == MYCO_DECRYPT_OK && feed(receiver, &third) == MYCO_DECRYPT_OK,
        "the original overtakes the counter of its copy");
    struct myco_buf *datagrams[] = {&first, &second, &third, &copied};
    for (size_t i = 0; i < 4; i++) myco_buf_free(datagrams[i]);
    myco_keyring_free(original);
    myco_keyring_free(copy);
    myco_keyring_free(receiver);
}

int main(void)
{
    test_keys();
    test_replay();
    test_gaps();
    test_copied_directory();
    test_carry();
    test_counter_from_clock();
    return plan_done();
}
