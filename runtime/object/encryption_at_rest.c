/* The encrypting wrapper around an object store. See encryption_at_rest.h. */
#include "object/encryption_at_rest.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "base/mem.h"
#include "platform/bytes.h"
#include "platform/text.h"

#define HEADER_SIZE       32
#define SALT_SIZE         16
#define PLAIN_CHUNK_SIZE  65536u
#define CIPHER_CHUNK_SIZE (PLAIN_CHUNK_SIZE + MYCO_CIPHER_TAG_SIZE)
#define FORMAT_VERSION    1

static const uint8_t magic[4] = {'M', 'Y', 'C', 'S'};

struct encrypted_store {
    struct myco_object_store base;
    struct myco_object_ops ops; /* The operations, which depend on those that `inner` supports. */
    struct myco_object_store *inner;
    struct myco_store_keys keys;
    uint64_t key_ids[MYCO_STORE_KEYS_MAX];
    struct myco_cipher *cipher;
};

/* A read in flight. A range read takes two requests: the header, and then the chunks. */
struct get_request {
    struct encrypted_store *store;
    uint64_t offset, size; /* The requested range of the plaintext. */
    uint8_t header[HEADER_SIZE];
    myco_object_get_cb cb;
    void *data;
    char key[];
};

struct failed_put {
    myco_object_cb cb;
    void *data;
};

struct list_request {
    myco_object_list_cb cb;
    void *data;
};

static struct encrypted_store *as_encrypted_store(struct myco_object_store *base)
{
    return MYCO_CONTAINER(base, struct encrypted_store, base);
}

bool myco_object_is_encrypted(struct myco_slice bytes, uint64_t *key_id)
{
    if (bytes.size < HEADER_SIZE || memcmp(bytes.data, magic, sizeof magic) != 0) return false;
    *key_id = myco_load_le((const uint8_t *)bytes.data + 8, 8);
    return true;
}

static void derive_object_key(const struct myco_cipher_key *key, const uint8_t header[HEADER_SIZE],
    struct myco_cipher_key *derived_key)
{
    myco_derive_key(key, "mycorrizal object 1", myco_bytes(header + 16, SALT_SIZE), derived_key);
}

static void make_chunk_nonce(uint64_t index, bool last, uint8_t nonce[MYCO_CIPHER_NONCE_SIZE])
{
    memset(nonce, 0, MYCO_CIPHER_NONCE_SIZE);
    myco_store_le(nonce, index, 8);
    nonce[8] = last;
}

/* Builds the additional authenticated data (AAD): the header and the object's name. */
static void build_aad(const uint8_t header[HEADER_SIZE], const char *name, struct myco_buf *aad)
{
    myco_buf_bytes(aad, header, HEADER_SIZE);
    myco_buf_bytes(aad, name, strlen(name));
}

static void make_header(struct encrypted_store *store, uint8_t header[HEADER_SIZE])
{
    uint64_t salt[2] = {myco_random_u64(store->base.env), myco_random_u64(store->base.env)};
    memset(header, 0, HEADER_SIZE);
    memcpy(header, magic, sizeof magic);
    header[4] = FORMAT_VERSION;
    memcpy(header + 8, &store->key_ids[0], 8);
    memcpy(header + 16, salt, SALT_SIZE);
}

static bool encrypt_object(
    struct encrypted_store *store, const char *name, struct myco_slice plain, struct myco_buf *out)
{
    uint8_t header[HEADER_SIZE], nonce[MYCO_CIPHER_NONCE_SIZE];
    struct myco_cipher_key derived_key;
    struct myco_buf aad = {0};
    uint64_t chunk_count =
        plain.size / PLAIN_CHUNK_SIZE + (plain.size % PLAIN_CHUNK_SIZE > 0 || plain.size == 0);
    make_header(store, header);
    derive_object_key(&store->keys.keys[0], header, &derived_key);
    build_aad(header, name, &aad);
    bool ok = !aad.failed &&
              myco_buf_reserve(out, HEADER_SIZE + plain.size + chunk_count * MYCO_CIPHER_TAG_SIZE);
    if (ok) myco_buf_bytes(out, header, HEADER_SIZE);
    for (uint64_t i = 0; ok && i < chunk_count; i++) {
        size_t offset = i * PLAIN_CHUNK_SIZE, remaining = plain.size - offset;
        struct myco_slice chunk = myco_bytes((const uint8_t *)plain.data + offset,
            remaining < PLAIN_CHUNK_SIZE ? remaining : PLAIN_CHUNK_SIZE);
        make_chunk_nonce(i, i + 1 == chunk_count, nonce);
        ok = myco_encrypt(store->cipher, &derived_key, nonce, myco_buf_as_slice(&aad), chunk,
            out->data + out->size);
        out->size += chunk.size + MYCO_CIPHER_TAG_SIZE;
    }
    myco_wipe(&derived_key, sizeof derived_key);
    myco_buf_free(&aad);
    return ok;
}

static void on_put_without_memory(int status, const char *message, void *data)
{
    struct failed_put put = *(struct failed_put *)data;
    myco_free(data);
    if (status == MYCO_ECANCELED)
        put.cb(status, message, put.data);
    else
        put.cb(MYCO_ENOMEM, "not enough memory to encrypt the object", put.data);
}

static void encrypted_put(struct myco_object_store *base, const char *key, struct myco_slice bytes,
    int flags, myco_object_cb cb, void *data)
{
    struct encrypted_store *store = as_encrypted_store(base);
    struct myco_buf out = {0};
    if (encrypt_object(store, key, bytes, &out)) {
        myco_object_put_buf(store->inner, key, &out, flags, cb, data);
        return;
    }
    /* A put must fail asynchronously, so pass an empty key, which the store rejects. */
    struct failed_put put = {cb, data};
    myco_buf_free(&out);
    store->inner->ops->put(store->inner, "", myco_str(""), flags, on_put_without_memory,
        myco_memdup(&put, sizeof put));
}

static const struct myco_cipher_key *find_key_by_id(
    const struct encrypted_store *store, uint64_t key_id)
{
    for (unsigned i = 0; i < store->keys.key_count; i++)
        if (store->key_ids[i] == key_id) return &store->keys.keys[i];
    return NULL;
}

/* Decrypts consecutive chunks, starting at index `first`. With `to_end`, fails unless the last one
 * is the object's final chunk, which detects truncation. Errors: ECORRUPT, ENOMEM. */
static int decrypt_chunks(struct get_request *request, const struct myco_cipher_key *key,
    uint64_t first, struct myco_slice ciphertext, bool to_end, struct myco_buf *out)
{
    struct encrypted_store *store = request->store;
    struct myco_cipher_key derived_key;
    struct myco_buf aad = {0};
    uint8_t nonce[MYCO_CIPHER_NONCE_SIZE];
    derive_object_key(key, request->header, &derived_key);
    build_aad(request->header, request->key, &aad);
    bool has_memory = !aad.failed && myco_buf_reserve(out, ciphertext.size + 1), ok = has_memory;
    for (size_t offset = 0; ok && offset < ciphertext.size; first++) {
        size_t remaining = ciphertext.size - offset,
               size = remaining < CIPHER_CHUNK_SIZE ? remaining : CIPHER_CHUNK_SIZE;
        struct myco_slice chunk = myco_bytes((const uint8_t *)ciphertext.data + offset, size);
        bool final = size == remaining,
             must_be_last = size < CIPHER_CHUNK_SIZE || (final && to_end);
        if (size < MYCO_CIPHER_TAG_SIZE) ok = false;
        for (int last = final; ok && last >= 0; last--) {
            make_chunk_nonce(first, last, nonce);
            if (myco_decrypt(store->cipher, &derived_key, nonce, myco_buf_as_slice(&aad), chunk,
                    out->data + out->size))
                break;
            if (!last || must_be_last) ok = false;
        }
        offset += size;
        if (ok) out->size += size - MYCO_CIPHER_TAG_SIZE;
    }
    myco_wipe(&derived_key, sizeof derived_key);
    myco_buf_free(&aad);
    return ok ? 0 : has_memory ? MYCO_ECORRUPT : MYCO_ENOMEM;
}

static void finish_get(
    struct get_request *request, int status, const char *message, struct myco_buf *bytes)
{
    struct myco_buf empty_buf = {0};
    request->cb(status, message, bytes ? bytes : &empty_buf, request->data);
    if (bytes) myco_buf_free(bytes);
    myco_free(request);
}

MYCO_PRINTF(3, 4)
static void fail_get(struct get_request *request, int status, const char *format, ...)
{
    char message[250];
    va_list args;
    int size = snprintf(message, sizeof message, "%.100s: ", request->key);
    va_start(args, format);
    vsnprintf(message + size, sizeof message - (size_t)size, format, args);
    va_end(args);
    finish_get(request, status, message, NULL);
}

static void on_plaintext_read(int status, const char *message, struct myco_buf *bytes, void *data)
{
    finish_get(data, status, message, status ? NULL : bytes);
}

static void reply_with_range(struct get_request *request, struct myco_buf *plain, uint64_t skip)
{
    myco_buf_drop_front(plain, skip < plain->size ? skip : plain->size);
    if (request->size > 0 && plain->size > request->size) plain->size = request->size;
    finish_get(request, 0, "", plain);
}

#define KEY_ERROR "the object is " /* Part of each message about keys that do not fit. */

bool myco_object_lacks_key(int status, const char *message)
{
    return status == MYCO_EDENIED && strstr(message, KEY_ERROR);
}

int myco_object_denial_as_outage(int status, const char *message)
{
    bool is_outage = status == MYCO_EDENIED && !myco_object_lacks_key(status, message);
    return is_outage ? MYCO_EUNAVAILABLE : status;
}

/* Returns the requested range of an unencrypted object, or fails if plaintext is not allowed. */
static void return_unencrypted(struct get_request *request, struct myco_buf *bytes)
{
    if (!request->store->keys.allow_plaintext) {
        fail_get(request, MYCO_EDENIED,
            KEY_ERROR "not encrypted: while you migrate the store to encryption, add the line "
                      "\"plain\" to the store keys");
        return;
    }
    reply_with_range(request, bytes, request->offset);
}

/* Saves the header and returns the key that it names. Otherwise fails the read and returns NULL. */
static const struct myco_cipher_key *parse_header(
    struct get_request *request, struct myco_slice bytes)
{
    uint64_t key_id = 0;
    memcpy(request->header, bytes.data, HEADER_SIZE);
    (void)myco_object_is_encrypted(bytes, &key_id); /* The callers have checked that. */
    const struct myco_cipher_key *key = find_key_by_id(request->store, key_id);
    if (request->header[4] != FORMAT_VERSION)
        fail_get(request, MYCO_EVERSION, "the object is encrypted in unknown format %u",
            request->header[4]);
    else if (!key)
        fail_get(request, MYCO_EDENIED,
            KEY_ERROR "encrypted with key %016" PRIx64
                      ", which is not among this node's store keys",
            key_id);
    else
        return key;
    return NULL;
}

/* Decrypts the chunks from `offset` on. Frees `ciphertext` before the callback, to save memory. */
static void decrypt_and_return(struct get_request *request, const struct myco_cipher_key *key,
    uint64_t first, struct myco_buf *ciphertext, size_t offset, bool to_end)
{
    struct myco_buf plaintext = {0};
    struct myco_slice cipher_chunks = myco_bytes(
        offset ? ciphertext->data + offset : ciphertext->data, ciphertext->size - offset);
    int rc = decrypt_chunks(request, key, first, cipher_chunks, to_end, &plaintext);
    myco_buf_free(ciphertext);
    if (rc == 0) {
        reply_with_range(request, &plaintext, request->offset - first * PLAIN_CHUNK_SIZE);
        return;
    }
    myco_buf_free(&plaintext);
    fail_get(request, rc, "%s",
        rc == MYCO_ENOMEM ? "not enough memory to decrypt the object"
                          : "the object is corrupted: it failed authentication");
}

static void on_object_read(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct get_request *request = data;
    uint64_t key_id;
    if (status) {
        finish_get(request, status, message, NULL);
        return;
    }
    if (!myco_object_is_encrypted(myco_buf_as_slice(bytes), &key_id)) {
        return_unencrypted(request, bytes);
        return;
    }
    const struct myco_cipher_key *key = parse_header(request, myco_buf_as_slice(bytes));
    if (!key) return;
    if (bytes->size < HEADER_SIZE + MYCO_CIPHER_TAG_SIZE)
        fail_get(request, MYCO_ECORRUPT, "the object is corrupted: it is truncated");
    else
        decrypt_and_return(request, key, 0, bytes, HEADER_SIZE, true);
}

static void on_chunks_read(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct get_request *request = data;
    struct myco_slice header = myco_bytes(request->header, HEADER_SIZE);
    const struct myco_cipher_key *key = status ? NULL : parse_header(request, header);
    if (status)
        finish_get(request, status, message, NULL);
    else if (key)
        decrypt_and_return(request, key, request->offset / PLAIN_CHUNK_SIZE, bytes, 0, false);
}

static void on_header_read(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct get_request *request = data;
    struct myco_object_store *inner = request->store->inner;
    uint64_t key_id;
    if (status) {
        finish_get(request, status, message, NULL);
        return;
    }
    if (!myco_object_is_encrypted(myco_buf_as_slice(bytes), &key_id)) {
        if (request->store->keys.allow_plaintext)
            inner->ops->get(
                inner, request->key, request->offset, request->size, on_plaintext_read, request);
        else
            return_unencrypted(request, bytes);
        return;
    }
    memcpy(request->header, bytes->data, HEADER_SIZE);
    uint64_t first_chunk = request->offset / PLAIN_CHUNK_SIZE,
             last = (request->offset + request->size - 1) / PLAIN_CHUNK_SIZE;
    inner->ops->get(inner, request->key, HEADER_SIZE + first_chunk * CIPHER_CHUNK_SIZE,
        (last - first_chunk + 1) * CIPHER_CHUNK_SIZE, on_chunks_read, request);
}

static void encrypted_get(struct myco_object_store *base, const char *key, uint64_t offset,
    uint64_t size, myco_object_get_cb cb, void *data)
{
    struct encrypted_store *store = as_encrypted_store(base);
    size_t length = strlen(key) + 1;
    struct get_request *request = myco_alloc(sizeof *request + length);
    request->store = store;
    request->offset = offset;
    request->size = size > UINT64_MAX / 4 ? 0 : size;
    request->cb = cb;
    request->data = data;
    memcpy(request->key, key, length);
    if (request->size == 0 || offset > UINT64_MAX / 4)
        store->inner->ops->get(store->inner, key, 0, 0, on_object_read, request);
    else
        store->inner->ops->get(store->inner, key, 0, HEADER_SIZE, on_header_read, request);
}

static uint64_t plaintext_size(uint64_t size)
{
    if (size < HEADER_SIZE + MYCO_CIPHER_TAG_SIZE) return size; /* Too short to be encrypted. */
    uint64_t body = size - HEADER_SIZE, chunks = (body + CIPHER_CHUNK_SIZE - 1) / CIPHER_CHUNK_SIZE;
    return body - chunks * MYCO_CIPHER_TAG_SIZE;
}

static void on_objects_listed(
    int status, const char *message, const struct myco_object_info *infos, size_t count, void *data)
{
    struct list_request *listing = data;
    struct myco_object_info *plaintext_infos =
        myco_try_alloc((count + 1) * sizeof *plaintext_infos);
    if (!plaintext_infos) status = MYCO_ENOMEM, message = myco_strerror(status), count = 0;
    for (size_t i = 0; i < count; i++) {
        plaintext_infos[i] = infos[i];
        plaintext_infos[i].size = plaintext_size(infos[i].size);
    }
    listing->cb(status, message, plaintext_infos, count, listing->data);
    myco_free(plaintext_infos);
    myco_free(listing);
}

static void encrypted_list(
    struct myco_object_store *base, const char *prefix, myco_object_list_cb cb, void *data)
{
    struct encrypted_store *store = as_encrypted_store(base);
    struct list_request *listing = myco_alloc(sizeof *listing);
    *listing = (struct list_request){cb, data};
    store->inner->ops->list(store->inner, prefix, on_objects_listed, listing);
}

static void encrypted_del(
    struct myco_object_store *base, const char *key, myco_object_cb cb, void *data)
{
    struct encrypted_store *store = as_encrypted_store(base);
    store->inner->ops->del(store->inner, key, cb, data);
}

static void encrypted_del_many(struct myco_object_store *base, const char *const *keys,
    size_t count, myco_object_cb cb, void *data)
{
    struct encrypted_store *store = as_encrypted_store(base);
    store->inner->ops->del_many(store->inner, keys, count, cb, data);
}

/* ── Key rotation ── The header shows whether the object must be read and rewritten. */

struct reencrypt_request {
    struct encrypted_store *store;
    myco_object_cb cb;
    void *data;
    char key[];
};

static void on_reencrypted(int status, const char *message, void *data)
{
    struct reencrypt_request *request = data;
    request->cb(status, message, request->data);
    myco_free(request);
}

static void on_reencrypt_read(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct reencrypt_request *request = data;
    if (status)
        on_reencrypted(status, message, request);
    else
        encrypted_put(&request->store->base, request->key, myco_buf_as_slice(bytes), 0,
            on_reencrypted, request);
}

static void on_reencrypt_header(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct reencrypt_request *request = data;
    const struct encrypted_store *store = request->store;
    uint64_t key_id = 0;
    bool is_encrypted = !status && myco_object_is_encrypted(myco_buf_as_slice(bytes), &key_id);
    if (status)
        on_reencrypted(status, message, request);
    else if (is_encrypted && key_id == store->key_ids[0])
        on_reencrypted(MYCO_EEXISTS, "", request);
    else if (is_encrypted ? !find_key_by_id(store, key_id) : !store->keys.allow_plaintext)
        on_reencrypted(
            MYCO_ECORRUPT, "none of this node's store keys decrypts the object", request);
    else
        encrypted_get(&request->store->base, request->key, 0, 0, on_reencrypt_read, request);
}

static void encrypted_reencrypt(
    struct myco_object_store *base, const char *key, myco_object_cb cb, void *data)
{
    struct encrypted_store *store = as_encrypted_store(base);
    size_t key_size = strlen(key) + 1;
    struct reencrypt_request *request = myco_alloc(sizeof *request + key_size);
    *request = (struct reencrypt_request){.store = store, .cb = cb, .data = data};
    memcpy(request->key, key, key_size);
    store->inner->ops->get(store->inner, key, 0, HEADER_SIZE, on_reencrypt_header, request);
}

static void encrypted_close(struct myco_object_store *base)
{
    struct encrypted_store *store = as_encrypted_store(base);
    store->inner->ops->close(store->inner); /* Cancels all requests in flight. */
    myco_cipher_free(store->cipher);
    myco_wipe(&store->keys, sizeof store->keys);
    myco_free(store);
}

struct myco_object_store *myco_object_encrypted_new(
    struct myco_object_store *inner, const struct myco_store_keys *keys)
{
    struct encrypted_store *store = myco_alloc(sizeof *store);
    store->ops = (struct myco_object_ops){.name = inner->ops->name,
        .has_put_if_absent = inner->ops->has_put_if_absent,
        .put = encrypted_put,
        .get = encrypted_get,
        .list = encrypted_list,
        .del = encrypted_del,
        .close = encrypted_close,
        .del_many = inner->ops->del_many ? encrypted_del_many : NULL,
        .reencrypt = encrypted_reencrypt};
    store->base = (struct myco_object_store){.ops = &store->ops, .env = inner->env};
    store->inner = inner;
    store->keys = *keys;
    for (unsigned i = 0; i < keys->key_count; i++)
        store->key_ids[i] = myco_key_fingerprint(&keys->keys[i]);
    store->cipher = myco_cipher_new();
    return &store->base;
}
