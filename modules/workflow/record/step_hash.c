/* The step `hash` pseudonymizes values: each becomes its keyed HMAC-SHA256, in hexadecimal. */
#include <openssl/core_names.h>
#include <openssl/evp.h>

#include "platform/thread.h"
#include "record/builtin_steps.h"
#include "record/value.h"
#include "record/value_steps.h"

#define DIGEST_SIZE 32

struct hash {
    struct rec_value_step base;
    char *key;
    uint32_t digit_count;
    EVP_MD_CTX *sha256; /* Used instead of `hmac` if the key is empty. */
    EVP_MAC_CTX *hmac;
};

static EVP_MAC_CTX *new_hmac_context(struct myco_slice key)
{
    char name[] = "SHA256";
    OSSL_PARAM params[] = {OSSL_PARAM_construct_utf8_string(OSSL_MAC_PARAM_DIGEST, name, 0),
        OSSL_PARAM_construct_end()};
    EVP_MAC *mac = EVP_MAC_fetch(NULL, "HMAC", NULL);
    EVP_MAC_CTX *context = mac ? EVP_MAC_CTX_new(mac) : NULL;
    EVP_MAC_free(mac);
    if (context && EVP_MAC_init(context, key.data, key.size, params)) return context;
    EVP_MAC_CTX_free(context);
    return NULL;
}

/* Hashes `text`. The NULL arguments make OpenSSL reuse the context's algorithm and key. Returns false if memory runs out. */
static bool compute_digest(struct hash *step, struct myco_slice text, uint8_t out[DIGEST_SIZE])
{
    size_t digest_size;
    if (step->hmac)
        return EVP_MAC_init(step->hmac, NULL, 0, NULL) &&
               EVP_MAC_update(step->hmac, text.data, text.size) &&
               EVP_MAC_final(step->hmac, out, &digest_size, DIGEST_SIZE);
    return EVP_DigestInit_ex(step->sha256, NULL, NULL) &&
           EVP_DigestUpdate(step->sha256, text.data, text.size) &&
           EVP_DigestFinal_ex(step->sha256, out, NULL);
}

static void hash_value(struct rec_value_step *base, struct rec_batch *batch, struct rec_row *row,
    size_t index, struct rec_cell *value)
{
    static const char hex_digits[] = "0123456789abcdef";
    struct hash *step = (struct hash *)base;
    uint8_t bytes[DIGEST_SIZE];
    (void)row, (void)index;
    struct rec_cell text = rec_cell_as_text(batch, *value);
    uint8_t *out = rec_batch_reserve(batch, 2 * DIGEST_SIZE);
    if (!out || !compute_digest(step, rec_cell_text(batch, text), bytes)) {
        batch->failed = true;
        return;
    }
    for (size_t i = 0; i < 2 * DIGEST_SIZE; i++)
        out[i] = (uint8_t)hex_digits[i % 2 ? bytes[i / 2] & 15 : bytes[i / 2] >> 4];
    *value = rec_commit_string(batch, step->digit_count, true);
}

static int create_digest(
    struct rec_value_step *base, struct rec_options given, struct myco_err *err)
{
    MYCO_DEFER_FORK();
    (void)given;
    struct hash *step = (struct hash *)base;
    struct myco_slice key = myco_str(step->key);
    if (key.size)
        step->hmac = new_hmac_context(key);
    else
        step->sha256 = EVP_MD_CTX_new();
    if (step->hmac || (step->sha256 && EVP_DigestInit_ex(step->sha256, EVP_sha256(), NULL)))
        return 0;
    return myco_err(err, MYCO_ENOMEM, "out of memory while creating a hash");
}

static void free_hash(struct rec_value_step *base)
{
    EVP_MD_CTX_free(((struct hash *)base)->sha256);
    EVP_MAC_CTX_free(((struct hash *)base)->hmac);
}

static const struct myco_option scalar_options[] = {
    {"key", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct hash, key), .is_secret = true,
        .doc = "secret key; without it, guessable values can be recovered by brute force"},
    {"digits", MYCO_OPTION_U64, MYCO_OPTION_AT(struct hash, digit_count), .default_text = "64",
        .min = 16, .max = 64, .doc = "number of hexadecimal digits of the hash to keep"},
    {0}};

static const struct rec_value_step_ops hash_ops = {.struct_size = sizeof(struct hash),
    .options = scalar_options,
    .why_fields_required = "specify the fields to hash, such as { \"email\" }",
    .transform = hash_value,
    .prepare = create_digest,
    .free = free_hash};

const struct rec_step_kind rec_step_hash = {"hash", .value_ops = &hash_ops};
