/* AWS Signature Version 4: builds the canonical request, puts its hash into the string to sign, and
 * computes that string's HMAC with a key derived from the secret, day, region and service. */
#include "s3/signature_v4.h"

#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/aes_gcm.h"
#include "base/assert.h"
#include "base/calendar.h"
#include "platform/thread.h"

#define SHA256_SIZE        32
#define SIGNED_HEADERS_MAX 16
#define SCOPE_SIZE_MAX     128

const struct myco_s3_dialect myco_s3_amazon = {"AWS4-HMAC-SHA256", "AWS4", "s3", "aws4_request",
    "x-amz-content-sha256", "x-amz-date", "x-amz-security-token"};
const struct myco_s3_dialect myco_s3_google = {"GOOG4-HMAC-SHA256", "GOOG4", "storage",
    "goog4_request", "x-goog-content-sha256", "x-goog-date", "x-goog-security-token"};

void myco_s3_format_time(uint64_t time_ms, char text[17])
{
    struct tm utc;
    myco_utc_fields((int64_t)(time_ms / 1000), &utc);
    if (strftime(text, 17, "%Y%m%dT%H%M%SZ", &utc) != 16) memcpy(text, "19700101T000000Z", 17);
}

static void to_hex(const uint8_t *bytes, size_t size, char *hex)
{
    static const char digits[] = "0123456789abcdef";
    for (size_t i = 0; i < size; i++) {
        hex[2 * i] = digits[bytes[i] >> 4];
        hex[2 * i + 1] = digits[bytes[i] & 15];
    }
    hex[2 * size] = '\0';
}

void myco_s3_sha256_hex(struct myco_slice bytes, char hex[MYCO_S3_HASH_SIZE])
{
    uint8_t hash[SHA256_SIZE];
    myco_sha256(bytes, hash);
    to_hex(hash, sizeof(hash), hex);
}

void myco_s3_checksum_base64(const char hex[MYCO_S3_HASH_SIZE], char text[MYCO_S3_CHECKSUM_SIZE])
{
    uint8_t hash[SHA256_SIZE];
    for (size_t i = 0; i < SHA256_SIZE; i++) {
        const char digits[3] = {hex[2 * i], hex[2 * i + 1]};
        hash[i] = (uint8_t)strtoul(digits, NULL, 16);
    }
    EVP_EncodeBlock((unsigned char *)text, hash, SHA256_SIZE);
}

static void hmac_sha256(
    const void *key, size_t key_size, const char *text, uint8_t out[SHA256_SIZE])
{
    MYCO_DEFER_FORK();
    unsigned mac_size = SHA256_SIZE;
    const void *rc = HMAC(EVP_sha256(), key, (int)key_size, (const unsigned char *)text,
        strlen(text), out, &mac_size);
    MYCO_ASSERT(rc != NULL);
}

void myco_s3_uri_encode(struct myco_buf *out, const char *text, bool encode_slash)
{
    for (const unsigned char *at = (const unsigned char *)text; *at; at++) {
        bool is_unreserved = (*at >= 'A' && *at <= 'Z') || (*at >= 'a' && *at <= 'z') ||
                             (*at >= '0' && *at <= '9') || strchr("-._~", *at) != NULL;
        if (is_unreserved || (*at == '/' && !encode_slash))
            myco_buf_u8(out, *at);
        else
            myco_buf_printf(out, "%%%02X", *at);
    }
}

void myco_s3_write_query(
    struct myco_buf *out, const struct myco_s3_parameter *query, size_t query_count)
{
    for (size_t i = 0; i < query_count; i++) {
        if (i > 0) myco_buf_u8(out, '&');
        myco_s3_uri_encode(out, query[i].name, true);
        myco_buf_u8(out, '=');
        myco_s3_uri_encode(out, query[i].value, true);
    }
}

/* Collects the headers to sign, sorted by name: `host`, those of the dialect, and the caller's. */
static size_t collect_signed_headers(const struct myco_s3_signing_input *request,
    const struct myco_s3_dialect *dialect, const char *time, const char *token,
    struct myco_http_header *headers)
{
    size_t header_count = 0;
    MYCO_ASSERT(request->header_count + 4 <= SIGNED_HEADERS_MAX);
    headers[header_count++] = (struct myco_http_header){"host", request->host};
    headers[header_count++] =
        (struct myco_http_header){dialect->hash_header, request->content_hash};
    headers[header_count++] = (struct myco_http_header){dialect->date_header, time};
    if (token != NULL)
        headers[header_count++] = (struct myco_http_header){dialect->token_header, token};
    for (size_t i = 0; i < request->header_count; i++) {
        size_t index = header_count++;
        for (; index > 0 && strcmp(headers[index - 1].name, request->headers[i].name) > 0; index--)
            headers[index] = headers[index - 1];
        headers[index] = request->headers[i];
    }
    return header_count;
}

static void write_header_names(
    struct myco_buf *out, const struct myco_http_header *headers, size_t header_count)
{
    for (size_t i = 0; i < header_count; i++)
        myco_buf_printf(out, "%s%s", i > 0 ? ";" : "", headers[i].name);
}

static void write_canonical_request(struct myco_buf *out,
    const struct myco_s3_signing_input *request, const struct myco_http_header *headers,
    size_t header_count)
{
    myco_buf_printf(out, "%s\n", request->method);
    myco_s3_uri_encode(out, request->path, false);
    myco_buf_u8(out, '\n');
    myco_s3_write_query(out, request->query, request->query_count);
    myco_buf_u8(out, '\n');
    for (size_t i = 0; i < header_count; i++)
        myco_buf_printf(out, "%s:%s\n", headers[i].name, headers[i].value);
    myco_buf_u8(out, '\n');
    write_header_names(out, headers, header_count);
    myco_buf_printf(out, "\n%s", request->content_hash);
}

void myco_s3_sign(const struct myco_s3_signing_input *request,
    const struct myco_s3_credentials *credentials, struct myco_buf *authorization)
{
    const struct myco_s3_dialect *dialect =
        request->dialect != NULL ? request->dialect : &myco_s3_amazon;
    struct myco_http_header headers[SIGNED_HEADERS_MAX];
    struct myco_buf text = {0};
    char time[17], day[9], scope[SCOPE_SIZE_MAX], hash[MYCO_S3_HASH_SIZE];
    myco_s3_format_time(request->time_ms, time);
    memcpy(day, time, 8);
    day[8] = '\0';
    size_t header_count =
        collect_signed_headers(request, dialect, time, credentials->token, headers);
    write_canonical_request(&text, request, headers, header_count);
    myco_s3_sha256_hex(myco_buf_unchecked_slice(&text), hash);
    snprintf(scope, sizeof(scope), "%s/%s/%s/%s", day, request->region, dialect->service,
        dialect->terminator);
    myco_buf_clear(&text);
    myco_buf_printf(&text, "%s\n%s\n%s\n%s", dialect->algorithm, time, scope, hash);
    myco_buf_u8(&text, 0);

    uint8_t key[SHA256_SIZE];
    char secret[sizeof(credentials->secret) + 5];
    snprintf(secret, sizeof(secret), "%s%s", dialect->secret_prefix, credentials->secret);
    hmac_sha256(secret, strlen(secret), day, key);
    hmac_sha256(key, sizeof(key), request->region, key);
    hmac_sha256(key, sizeof(key), dialect->service, key);
    hmac_sha256(key, sizeof(key), dialect->terminator, key);
    hmac_sha256(key, sizeof(key), text.failed ? "" : (const char *)text.data, key);
    to_hex(key, sizeof(key), hash);

    myco_buf_printf(authorization, "%s Credential=%s/%s,SignedHeaders=", dialect->algorithm,
        credentials->key_id, scope);
    write_header_names(authorization, headers, header_count);
    myco_buf_printf(authorization, ",Signature=%s", hash);
    myco_buf_u8(authorization, 0);
    OPENSSL_cleanse(secret, sizeof(secret));
    OPENSSL_cleanse(key, sizeof(key));
    myco_buf_free(&text);
}
