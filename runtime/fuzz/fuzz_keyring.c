/* Fuzzes encrypted gossip. The input is a sequence of datagrams, each after its size (u16). Only
 * datagrams that a key of the ring encrypted are accepted, and each only once. */
#include "fuzz.h"

#include <assert.h>
#include <string.h>

#include "gossip/datagram_encryption.h"

static struct myco_keyring *ring_of(uint8_t seed)
{
    struct myco_keyring *ring = myco_keyring_new();
    struct myco_cipher_key keys[2];
    memset(&keys[0], seed, sizeof keys[0]);
    memset(&keys[1], 99, sizeof keys[1]);
    myco_keyring_set(ring, keys, 2);
    return ring;
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t size)
{
    struct myco_keyring *ring = ring_of(1);
    struct myco_reader in = myco_reader(bytes, size);
    while (myco_read_left(&in) > 2) {
        size_t one = myco_read_u16(&in);
        if (one > myco_read_left(&in)) one = myco_read_left(&in);
        struct myco_slice datagram = myco_read_bytes(&in, one);
        struct myco_decrypt_result opening = myco_keyring_decrypt(ring, datagram);
        assert(opening.status != MYCO_DECRYPT_PLAINTEXT);
        if (opening.status != MYCO_DECRYPT_OK) continue;
        assert(opening.plaintext.size + MYCO_ENCRYPTION_OVERHEAD == datagram.size);
        assert(memcmp(opening.plaintext.data, "sealed text", opening.plaintext.size) == 0);
        assert(myco_keyring_decrypt(ring, datagram).status == MYCO_DECRYPT_REPLAYED);
    }
    myco_keyring_free(ring);
    return 0;
}

/* Sample n has n + 1 datagrams, of which the third uses an unknown key. */
size_t myco_fuzz_sample(unsigned index, uint8_t *bytes, size_t size_max)
{
    if (index > 3) return 0;
    struct myco_keyring *good = ring_of(1), *foreign = ring_of(2);
    struct myco_buf all = {0};
    for (unsigned i = 0; i <= index; i++) {
        struct myco_buf one = {0};
        struct myco_keyring *ring = i == 2 ? foreign : good;
        assert(myco_keyring_encrypt(ring, 7, i, 0, myco_str("sealed text"), &one) == 0);
        myco_buf_u16(&all, (uint16_t)one.size);
        myco_buf_bytes(&all, one.data, one.size);
        myco_buf_free(&one);
    }
    size_t size = all.size <= size_max ? all.size : 0;
    memcpy(bytes, all.data, size);
    myco_buf_free(&all);
    myco_keyring_free(good);
    myco_keyring_free(foreign);
    return size;
}
