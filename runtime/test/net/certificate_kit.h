/* Creates CAs, certificates and revocation lists in the test's temporary directory. */
#pragma once

#include <openssl/pem.h>
#include <time.h>

#include "base/certificate_authority.h"
#include "os_kit.h"

struct kit_ca {
    struct myco_buf key, certificate;
    struct myco_ca *ca;
};

struct kit_identity {
    struct myco_buf key, certificate;
};

static inline void kit_ca_open(struct kit_ca *ca)
{
    struct myco_err err;
    *ca = (struct kit_ca){0};
    if (myco_ca_key_new(&ca->key, &err) ||
        myco_ca_new(myco_buf_as_slice(&ca->key), (uint64_t)time(NULL), &ca->certificate, &err) ||
        myco_ca_open(
            myco_buf_as_slice(&ca->certificate), myco_buf_as_slice(&ca->key), &ca->ca, &err))
        bail_out("cannot create a CA: %s", err.message);
}

static inline void kit_ca_close(struct kit_ca *ca)
{
    myco_ca_close(ca->ca);
    myco_buf_free(&ca->key);
    myco_buf_free(&ca->certificate);
}

static inline struct kit_identity kit_issue(const struct kit_ca *ca, const char *name)
{
    struct kit_identity identity = {0};
    struct myco_buf request = {0};
    struct myco_err err;
    if (myco_ca_key_new(&identity.key, &err) ||
        myco_ca_create_csr(myco_buf_as_slice(&identity.key), &request, &err) ||
        myco_ca_sign(ca->ca, myco_buf_as_slice(&request), name, (uint64_t)time(NULL),
            &identity.certificate, &err))
        bail_out("cannot issue a certificate: %s", err.message);
    myco_buf_free(&request);
    return identity;
}

static inline void kit_identity_free(struct kit_identity *identity)
{
    myco_buf_free(&identity->key);
    myco_buf_free(&identity->certificate);
}

/* Writes the file `name` in `directory`, which it creates in the temporary directory. */
static inline void kit_write_pem(const char *directory, const char *name, struct myco_slice pem)
{
    char directory_path[160], path[256], text[4096];
    myco_os_make_directory(kit_path(directory, directory_path), 0);
    snprintf(path, sizeof path, "%s/%s", directory_path, name);
    snprintf(text, sizeof text, "%.*s", (int)pem.size, (const char *)pem.data);
    kit_write_file(path, text);
}

/* Writes a node's TLS directory. */
static inline void kit_install(
    const char *directory, const struct kit_ca *trusted, const struct kit_identity *identity)
{
    kit_write_pem(directory, "ca.pem", myco_buf_as_slice(&trusted->certificate));
    kit_write_pem(directory, "node.pem", myco_buf_as_slice(&identity->certificate));
    kit_write_pem(directory, "node.key", myco_buf_as_slice(&identity->key));
}

/* Writes a TLS directory with a new certificate for `name`. */
static inline void kit_install_new(const char *directory, const struct kit_ca *ca, const char *name)
{
    struct kit_identity identity = kit_issue(ca, name);
    kit_install(directory, ca, &identity);
    kit_identity_free(&identity);
}

static inline X509 *kit_parse_certificate(const struct myco_buf *pem)
{
    BIO *bio = BIO_new_mem_buf(pem->data, (int)pem->size);
    X509 *certificate = PEM_read_bio_X509(bio, NULL, NULL, NULL);
    BIO_free(bio);
    return certificate;
}

/* Writes crl.pem, which lists `revoked`. `expires` is a time such as "20200109000000Z". */
static inline void kit_revoke(const char *directory, const struct kit_ca *ca,
    const struct kit_identity *revoked, const char *expires)
{
    X509 *issuer = kit_parse_certificate(&ca->certificate);
    X509 *subject = kit_parse_certificate(&revoked->certificate);
    BIO *key_pem = BIO_new_mem_buf(ca->key.data, (int)ca->key.size), *out = BIO_new(BIO_s_mem());
    EVP_PKEY *key = PEM_read_bio_PrivateKey(key_pem, NULL, NULL, NULL);
    ASN1_TIME *from = ASN1_TIME_new(), *until = ASN1_TIME_new();
    X509_CRL *crl = X509_CRL_new();
    X509_REVOKED *entry = X509_REVOKED_new();
    if (!ASN1_TIME_set_string_X509(from, "20200101000000Z") ||
        !ASN1_TIME_set_string_X509(until, expires) ||
        !X509_REVOKED_set_serialNumber(entry, X509_get_serialNumber(subject)) ||
        !X509_REVOKED_set_revocationDate(entry, from) || !X509_CRL_add0_revoked(crl, entry) ||
        !X509_CRL_set_issuer_name(crl, X509_get_subject_name(issuer)) ||
        !X509_CRL_set1_lastUpdate(crl, from) || !X509_CRL_set1_nextUpdate(crl, until) ||
        !X509_CRL_sign(crl, key, EVP_sha256()) || !PEM_write_bio_X509_CRL(out, crl))
        bail_out("cannot create a revocation list");
    char *text;
    long size = BIO_get_mem_data(out, &text);
    kit_write_pem(directory, "crl.pem", myco_bytes(text, (size_t)size));
    X509_CRL_free(crl);
    ASN1_TIME_free(from);
    ASN1_TIME_free(until);
    EVP_PKEY_free(key);
    BIO_free(key_pem);
    BIO_free(out);
    X509_free(subject);
    X509_free(issuer);
}
