/* Implements aes_gcm.h with OpenSSL's EVP functions. */
#include "base/aes_gcm.h"

#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/rand.h>
#include <string.h>

#include "base/assert.h"
#include "base/mem.h"
#include "platform/memory.h"
#include "platform/text.h"
#include "platform/thread.h"

struct myco_cipher {
    EVP_CIPHER_CTX *encrypt, *decrypt;
};

static void hmac_sha256(const uint8_t *key, size_t key_size, struct myco_slice first,
    struct myco_slice second, uint8_t last, uint8_t out[32])
{
    MYCO_DEFER_FORK();
    uint8_t text[512];
    MYCO_ASSERT(first.size + second.size < sizeof text);
    if (first.size) memcpy(text, first.data, first.size);
    if (second.size) memcpy(text + first.size, second.data, second.size);
    text[first.size + second.size] = last;
    unsigned mac_size = 32;
    uint8_t *hmac_result = HMAC(EVP_sha256(), key, (int)key_size, text,
        first.size + second.size + (last ? 1 : 0), out, &mac_size);
    MYCO_ASSERT(hmac_result != NULL);
}

/* HKDF (RFC 5869) with one block of output, because only 32 bytes are needed.
 *
 *     extract   prk = HMAC(salt = 32 zeros, key)
 *     expand    out = HMAC(prk, purpose | context | 0x01) */
void myco_derive_key(const struct myco_cipher_key *key, const char *purpose,
    struct myco_slice context, struct myco_cipher_key *derived)
{
    static const uint8_t salt[32];
    uint8_t pseudorandom_key[32];
    struct myco_slice empty_slice = {0};
    hmac_sha256(salt, sizeof salt, (struct myco_slice){key->bytes, sizeof key->bytes}, empty_slice,
        0, pseudorandom_key);
    hmac_sha256(pseudorandom_key, sizeof pseudorandom_key,
        (struct myco_slice){purpose, strlen(purpose)}, context, 1, derived->bytes);
    myco_wipe(pseudorandom_key, sizeof pseudorandom_key);
}

uint64_t myco_key_fingerprint(const struct myco_cipher_key *key)
{
    struct myco_cipher_key hash;
    uint64_t fingerprint = 0;
    myco_derive_key(key, "mycorrizal fingerprint 1", (struct myco_slice){0}, &hash);
    for (int i = 0; i < 8; i++) fingerprint = fingerprint << 8 | hash.bytes[i];
    return fingerprint ? fingerprint : 1;
}

/* Looks up the cipher once, so that each message only sets the key and the nonce. */
struct myco_cipher *myco_cipher_new(void)
{
    MYCO_DEFER_FORK();
    struct myco_cipher *cipher = myco_alloc(sizeof *cipher);
    cipher->encrypt = EVP_CIPHER_CTX_new();
    cipher->decrypt = EVP_CIPHER_CTX_new();
    MYCO_ASSERT(cipher->encrypt != NULL);
    MYCO_ASSERT(cipher->decrypt != NULL);
    EVP_EncryptInit_ex(cipher->encrypt, EVP_aes_256_gcm(), NULL, NULL, NULL);
    EVP_DecryptInit_ex(cipher->decrypt, EVP_aes_256_gcm(), NULL, NULL, NULL);
    return cipher;
}

void myco_cipher_free(struct myco_cipher *cipher)
{
    MYCO_DEFER_FORK();
    if (!cipher) return;
    EVP_CIPHER_CTX_free(cipher->encrypt);
    EVP_CIPHER_CTX_free(cipher->decrypt);
    myco_free(cipher);
}

bool myco_encrypt(struct myco_cipher *cipher, const struct myco_cipher_key *key,
    const uint8_t nonce[MYCO_CIPHER_NONCE_SIZE], struct myco_slice associated,
    struct myco_slice plain, uint8_t *out)
{
    EVP_CIPHER_CTX *ctx = cipher->encrypt;
    int out_size = 0, rest = 0;
    if (plain.size > INT32_MAX || associated.size > INT32_MAX) return false;
    return EVP_EncryptInit_ex(ctx, NULL, NULL, key->bytes, nonce) == 1 &&
           EVP_EncryptUpdate(ctx, NULL, &out_size, associated.data, (int)associated.size) == 1 &&
           EVP_EncryptUpdate(ctx, out, &out_size, plain.data, (int)plain.size) == 1 &&
           EVP_EncryptFinal_ex(ctx, out + out_size, &rest) == 1 &&
           EVP_CIPHER_CTX_ctrl(
               ctx, EVP_CTRL_AEAD_GET_TAG, MYCO_CIPHER_TAG_SIZE, out + plain.size) == 1;
}

bool myco_decrypt(struct myco_cipher *cipher, const struct myco_cipher_key *key,
    const uint8_t nonce[MYCO_CIPHER_NONCE_SIZE], struct myco_slice associated,
    struct myco_slice encrypted, uint8_t *out)
{
    EVP_CIPHER_CTX *ctx = cipher->decrypt;
    int out_size = 0, rest = 0;
    uint8_t auth_tag[MYCO_CIPHER_TAG_SIZE];
    if (encrypted.size < sizeof auth_tag || encrypted.size > INT32_MAX ||
        associated.size > INT32_MAX)
        return false;
    size_t plain_size = encrypted.size - sizeof auth_tag;
    memcpy(auth_tag, (const uint8_t *)encrypted.data + plain_size, sizeof auth_tag);
    return EVP_DecryptInit_ex(ctx, NULL, NULL, key->bytes, nonce) == 1 &&
           EVP_DecryptUpdate(ctx, NULL, &out_size, associated.data, (int)associated.size) == 1 &&
           EVP_DecryptUpdate(ctx, out, &out_size, encrypted.data, (int)plain_size) == 1 &&
           EVP_CIPHER_CTX_ctrl(ctx, EVP_CTRL_AEAD_SET_TAG, sizeof auth_tag, auth_tag) == 1 &&
           EVP_DecryptFinal_ex(ctx, out + out_size, &rest) == 1;
}

void myco_cipher_key_random(struct myco_cipher_key *key)
{
    MYCO_DEFER_FORK();
    int rc = RAND_priv_bytes(key->bytes, sizeof key->bytes);
    MYCO_ASSERT(rc == 1);
}

void myco_cipher_key_format(const struct myco_cipher_key *key, char text[MYCO_CIPHER_KEY_TEXT_MAX])
{
    EVP_EncodeBlock((unsigned char *)text, key->bytes, sizeof key->bytes);
}

/* Re-encodes the key to reject the spaces and bad padding that OpenSSL's decoder tolerates. */
bool myco_cipher_key_parse(struct myco_cipher_key *key, struct myco_slice text)
{
    uint8_t bytes[36];
    char key_text[MYCO_CIPHER_KEY_TEXT_MAX];
    if (text.size != MYCO_CIPHER_KEY_TEXT_MAX - 1) return false;
    if (EVP_DecodeBlock(bytes, text.data, (int)text.size) != 33) return false;
    memcpy(key->bytes, bytes, sizeof key->bytes);
    myco_wipe(bytes, sizeof bytes);
    myco_cipher_key_format(key, key_text);
    bool is_canonical = memcmp(key_text, text.data, text.size) == 0;
    myco_wipe(key_text, sizeof key_text);
    return is_canonical;
}

bool myco_hash_password(struct myco_slice secret, struct myco_slice salt, uint8_t hash[32])
{
    MYCO_DEFER_FORK();
    const uint64_t n = 16384, r = 8, p = 1, memory_max = 64 << 20;
    int rc = EVP_PBE_scrypt(
        secret.data, secret.size, salt.data, salt.size, n, r, p, memory_max, hash, 32);
    myco_os_release_freed_block((size_t)(128 * r * n)); /* Else each thread would retain that. */
    return rc == 1;
}

bool myco_constant_time_equal(const void *a, const void *b, size_t size)
{
    return CRYPTO_memcmp(a, b, size) == 0;
}

void myco_sha256(struct myco_slice bytes, uint8_t digest[32])
{
    MYCO_DEFER_FORK();
    int digest_status = EVP_Digest(bytes.data, bytes.size, digest, NULL, EVP_sha256(), NULL);
    MYCO_ASSERT(digest_status == 1);
}
