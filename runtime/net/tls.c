/* Mutual TLS 1.3 over memory BIOs. OpenSSL never sees the socket.
 *
 *     socket ─ receive ─→ [incoming BIO] ─ SSL ─ read  ─→ frames
 *     socket ←─ output ── [outgoing BIO] ─ SSL ─ write ←─ chunks
 *
 * A peer is trusted if its chain ends in ca.pem, which signs only nodes of this cluster, and
 * crl.pem, if it exists, does not list it. The name in its HELLO must also be in its certificate
 * (myco__tls_peer_has_name()). */
#include <limits.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/calendar.h"
#include "base/certificate_authority.h"
#include "base/err.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "net/net_private.h"
#include "platform/clock.h"
#include "platform/file.h"
#include "platform/path.h"
#include "platform/thread.h"

#define OUTPUT_SIZE_MAX (64 * 1024) /* Bytes taken from OpenSSL for one write. */
/* Records per key. AES-GCM is safe for 24 million full records (RFC 8446, 5.5). */
#define DEFAULT_RECORDS_PER_KEY_MAX (4 * 1000 * 1000)
#define FORK_PROBE_MS               10000

struct myco__tls {
    SSL *ssl;
    BIO *incoming, *outgoing; /* Owned by `ssl`. */
    uint8_t *output;          /* Output that is being written to the socket. */
    size_t output_size, output_offset;
    unsigned records, records_max; /* Records since the last key update, and their limit. */
    char error_message[160];
};

/* Copies the text of OpenSSL's oldest error, and clears this thread's error queue. */
static const char *take_openssl_error(char *text, size_t size)
{
    unsigned long code = ERR_get_error();
    const char *message = code != 0 ? ERR_reason_error_string(code) : NULL;
    ERR_clear_error();
    myco_text_copy(text, size, message != NULL ? message : "no reason given");
    return text;
}

static int file_path(
    char path[MYCO_OS_PATH_MAX], const char *dir, const char *name, struct myco_err *err)
{
    int path_size = snprintf(path, MYCO_OS_PATH_MAX, "%s/%s", dir, name);
    if (path_size < 0 || path_size >= MYCO_OS_PATH_MAX)
        return myco_err(err, MYCO_EINVAL, "the path of the TLS directory is too long");
    int rc = myco_os_check_access(path, MYCO_OS_READ);
    return rc ? myco_err_sys(err, -rc, "cannot read %s", path) : 0;
}

static int pem_file_error(const char *path, struct myco_err *err)
{
    char text[128];
    return myco_err(err, MYCO_ECORRUPT, "%s: %s", path, take_openssl_error(text, sizeof text));
}

/* Accepts an expired CRL, which still lists revocations. Otherwise every peer would be rejected. */
static int accept_expired_crl(int ok, X509_STORE_CTX *verify_ctx)
{
    int error = X509_STORE_CTX_get_error(verify_ctx);
    if (error != X509_V_ERR_CRL_HAS_EXPIRED && error != X509_V_ERR_CRL_NOT_YET_VALID) return ok;
    X509_STORE_CTX_set_error(verify_ctx, X509_V_OK);
    return 1;
}

/* Loads crl.pem if it exists, and then checks every peer certificate against it. */
static int load_crl(SSL_CTX *context, const char *dir, struct myco_err *err)
{
    char path[MYCO_OS_PATH_MAX];
    if (file_path(path, dir, "crl.pem", NULL) == MYCO_ENOTFOUND) return 0;
    X509_STORE *store = SSL_CTX_get_cert_store(context);
    X509_LOOKUP *lookup = X509_STORE_add_lookup(store, X509_LOOKUP_file());
    if (lookup == NULL || X509_load_crl_file(lookup, path, X509_FILETYPE_PEM) < 1 ||
        X509_STORE_set_flags(store, X509_V_FLAG_CRL_CHECK) != 1)
        return pem_file_error(path, err);
    X509_STORE_set_verify_cb(store, accept_expired_crl);
    return 0;
}

/* Returns the certificates of ca.pem. The caller frees the stack, but not the certificates. */
static STACK_OF(X509) * trusted_cas(SSL_CTX *context)
{
    const STACK_OF(X509_OBJECT) *objects = X509_STORE_get0_objects(SSL_CTX_get_cert_store(context));
    STACK_OF(X509) *cas = sk_X509_new_null();
    for (int i = 0; cas != NULL && i < sk_X509_OBJECT_num(objects); i++) {
        X509 *ca = X509_OBJECT_get0_X509(sk_X509_OBJECT_value(objects, i));
        if (ca != NULL) sk_X509_push(cas, ca);
    }
    return cas;
}

/* Sends all CAs: a client that enrols must find its token's CA, and then trusts the others. */
int myco__tls_allow_anonymous(void *context, struct myco_err *err)
{
    MYCO_DEFER_FORK();
    STACK_OF(X509) *trusted = trusted_cas(context);
    bool ok = trusted != NULL;
    for (int i = 0; ok && i < sk_X509_num(trusted); i++)
        ok = SSL_CTX_add1_chain_cert(context, sk_X509_value(trusted, i)) == 1;
    sk_X509_free(trusted);
    SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
    return ok ? 0 : pem_file_error("ca.pem", err);
}

static int load_certificate_files(SSL_CTX *context, const char *dir, struct myco_err *err)
{
    char path[MYCO_OS_PATH_MAX];
    int status = file_path(path, dir, "ca.pem", err);
    if (status != 0) return status;
    if (SSL_CTX_load_verify_file(context, path) != 1) return pem_file_error(path, err);

    if ((status = load_crl(context, dir, err)) != 0) return status;

    if ((status = file_path(path, dir, "node.pem", err)) != 0) return status;
    if (SSL_CTX_use_certificate_chain_file(context, path) != 1) return pem_file_error(path, err);

    if ((status = file_path(path, dir, "node.key", err)) != 0) return status;
    SSL_CTX_set_default_passwd_cb_userdata(context, (void *)(uintptr_t) ""); /* Never prompt. */
    if (SSL_CTX_use_PrivateKey_file(context, path, SSL_FILETYPE_PEM) != 1 ||
        SSL_CTX_check_private_key(context) != 1)
        return pem_file_error(path, err);
    return 0;
}

void *myco__tls_context_new(const char *dir, struct myco_err *err)
{
    MYCO_DEFER_FORK();
    ERR_clear_error();
    SSL_CTX *context = SSL_CTX_new(TLS_method());
    if (context == NULL) {
        myco_err(err, MYCO_ENOMEM, "cannot set up TLS: out of memory");
        return NULL;
    }
    SSL_CTX_set_min_proto_version(context, TLS1_3_VERSION);
    SSL_CTX_set_verify(context, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, NULL);
    SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_num_tickets(context, 0); /* Links are long-lived and never resumed. */
    SSL_CTX_set_mode(context, SSL_MODE_RELEASE_BUFFERS); /* Saves 32 KiB per idle peer. */
    if (load_certificate_files(context, dir, err) != 0) {
        SSL_CTX_free(context);
        return NULL;
    }
    return context;
}

struct fork_probe {
    char dir[MYCO_OS_PATH_MAX];
    bool is_done; /* Atomic. */
};

static void *run_fork_probe(void *data)
{
    struct fork_probe *probe = data;
    myco__tls_context_free(myco__tls_context_new(probe->dir, NULL));
    __atomic_store_n(&probe->is_done, true, __ATOMIC_RELEASE);
    return NULL;
}

static bool has_special_file(const char *dir)
{
    static const char *const names[] = {"ca.pem", "crl.pem", "node.pem", "node.key"};
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        char path[MYCO_OS_PATH_MAX];
        struct myco_os_file_info file;
        if (file_path(path, dir, names[i], NULL) == 0 && myco_os_path_info(path, &file) == 0 &&
            file.type == MYCO_OS_SPECIAL_FILE)
            return true;
    }
    return false;
}

/* fork() cannot wait for threads of the host or of other libraries, and OpenSSL's locks cannot be
 * tested. So a spare thread takes them first. If it hangs, it keeps the probe. */
int myco_net_check_tls_after_fork(const char *tls_dir, struct myco_err *err)
{
    myco_thread thread;
    if (has_special_file(tls_dir)) return 0; /* A pipe can be read only once. */
    struct fork_probe *probe = myco_alloc(sizeof *probe);
    myco_text_copy(probe->dir, sizeof probe->dir, tls_dir);
    int rc = myco_thread_start(&thread, run_fork_probe, probe);
    for (unsigned ms = 0; rc == 0 && !__atomic_load_n(&probe->is_done, __ATOMIC_ACQUIRE); ms++) {
        if (ms == FORK_PROBE_MS) {
            myco_thread_detach(thread);
            return myco_err(err, MYCO_EFORKED,
                "cannot set up TLS: OpenSSL is locked, because another thread was using it when "
                "this process was forked. End this process with _exit(), and fork again");
        }
        myco_os_sleep_us(1000);
    }
    if (rc == 0) myco_thread_join(thread);
    myco_free(probe);
    return rc ? myco_err_sys(err, rc, "cannot start a thread") : 0;
}

static uint64_t asn1_to_unix_seconds(const ASN1_TIME *time)
{
    struct tm fields;
    if (time == NULL || ASN1_TIME_to_tm(time, &fields) != 1) return 0;
    int64_t seconds = myco_utc_seconds(&fields);
    return seconds > 0 ? (uint64_t)seconds : 0;
}

static bool name_matches(const GENERAL_NAME *alt_name, const char *name)
{
    int type;
    const ASN1_STRING *text = GENERAL_NAME_get0_value(alt_name, &type);
    if (type != GEN_DNS) return false;
    size_t text_size = (size_t)ASN1_STRING_length(text);
    const uint8_t *bytes = ASN1_STRING_get0_data(text);
    bool is_wildcard = text_size == 1 && bytes[0] == '*';
    return is_wildcard || (text_size == strlen(name) && memcmp(bytes, name, text_size) == 0);
}

static bool cert_has_name(const X509 *certificate, const char *name)
{
    GENERAL_NAMES *names =
        certificate ? X509_get_ext_d2i(certificate, NID_subject_alt_name, NULL, NULL) : NULL;
    bool is_found = false;
    for (int i = 0; i < sk_GENERAL_NAME_num(names) && !is_found; i++)
        is_found = name_matches(sk_GENERAL_NAME_value(names, i), name);
    GENERAL_NAMES_free(names);
    return is_found;
}

static uint64_t ca_fingerprint(const X509 *ca)
{
    uint8_t hash[MYCO_CA_HASH_SIZE] = {0};
    unsigned hash_size = sizeof hash;
    uint64_t fingerprint = 0;
    if (X509_digest(ca, EVP_sha256(), hash, &hash_size) != 1) return 0;
    for (size_t i = 0; i < sizeof fingerprint; i++) fingerprint = fingerprint << 8 | hash[i];
    return fingerprint;
}

/* Verifies the context's own certificate, and records its issuer. Returns an X509_V_… code. */
static int verify_own_cert(
    SSL_CTX *context, STACK_OF(X509) * trusted, struct myco_net_tls_status *status)
{
    STACK_OF(X509) *intermediates = NULL;
    X509_STORE_CTX *verify_ctx = X509_STORE_CTX_new();
    int result = X509_V_ERR_OUT_OF_MEM;
    SSL_CTX_get0_chain_certs(context, &intermediates);
    if (verify_ctx != NULL && X509_STORE_CTX_init(verify_ctx, NULL,
                                  SSL_CTX_get0_certificate(context), intermediates) == 1) {
        X509_STORE_CTX_set0_trusted_stack(verify_ctx, trusted);
        result =
            X509_verify_cert(verify_ctx) == 1 ? X509_V_OK : X509_STORE_CTX_get_error(verify_ctx);
        const STACK_OF(X509) *chain = X509_STORE_CTX_get0_chain(verify_ctx);
        for (int i = 1; i < sk_X509_num(chain); i++) {
            uint64_t expires_s = asn1_to_unix_seconds(X509_get0_notAfter(sk_X509_value(chain, i)));
            if (i == 1 || expires_s < status->ca_expires_s) status->ca_expires_s = expires_s;
            status->issuer_id = ca_fingerprint(sk_X509_value(chain, i));
        }
    }
    X509_STORE_CTX_free(verify_ctx);
    ERR_clear_error();
    return result;
}

int myco__tls_check_own_cert(
    void *context, const char *name, struct myco_net_tls_status *status, struct myco_err *err)
{
    MYCO_DEFER_FORK();
    const X509 *own_cert = SSL_CTX_get0_certificate(context);
    STACK_OF(X509) *trusted = trusted_cas(context);
    status->expires_s = asn1_to_unix_seconds(X509_get0_notAfter(own_cert));
    status->ca_expires_s = status->issuer_id = status->trusted_count = 0;
    for (int i = 0; i < sk_X509_num(trusted) && i < MYCO_NET_TRUSTED_CA_COUNT_MAX; i++)
        status->trusted_cas[status->trusted_count++] = ca_fingerprint(sk_X509_value(trusted, i));
    int result = verify_own_cert(context, trusted, status);
    sk_X509_free(trusted);
    if (result == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY)
        return myco_err(err, MYCO_EDENIED, "node.pem is not signed by a CA in ca.pem");
    if (result != X509_V_OK)
        return myco_err(
            err, MYCO_EDENIED, "node.pem is not valid: %s", X509_verify_cert_error_string(result));
    if (!cert_has_name(own_cert, name))
        return myco_err(err, MYCO_EDENIED, "node.pem is not a certificate for the node %s", name);
    return 0;
}

uint64_t myco__tls_crl_expires_s(void *context)
{
    const STACK_OF(X509_OBJECT) *objects = X509_STORE_get0_objects(SSL_CTX_get_cert_store(context));
    uint64_t earliest_s = 0;
    for (int i = 0; i < sk_X509_OBJECT_num(objects); i++) {
        const X509_CRL *crl = X509_OBJECT_get0_X509_CRL(sk_X509_OBJECT_value(objects, i));
        uint64_t expires_s = crl != NULL ? asn1_to_unix_seconds(X509_CRL_get0_nextUpdate(crl)) : 0;
        if (expires_s != 0 && (earliest_s == 0 || expires_s < earliest_s)) earliest_s = expires_s;
    }
    return earliest_s;
}

void myco__tls_context_free(void *context)
{
    MYCO_DEFER_FORK();
    SSL_CTX_free(context);
}

struct myco__tls *myco__tls_new(void *context, bool dialled, unsigned records_max)
{
    MYCO_DEFER_FORK();
    struct myco__tls *tls = myco_alloc(sizeof *tls);
    tls->records_max = records_max != 0 ? records_max : DEFAULT_RECORDS_PER_KEY_MAX;
    BIO *incoming = BIO_new(BIO_s_mem()), *outgoing = BIO_new(BIO_s_mem());
    tls->ssl = SSL_new(context);
    if (incoming == NULL || outgoing == NULL || tls->ssl == NULL) {
        BIO_free(incoming);
        BIO_free(outgoing);
        myco__tls_free(tls);
        return NULL;
    }
    tls->incoming = incoming, tls->outgoing = outgoing;
    SSL_set_bio(tls->ssl, incoming, outgoing);
    if (dialled)
        SSL_set_connect_state(tls->ssl);
    else
        SSL_set_accept_state(tls->ssl);
    return tls;
}

void myco__tls_free(struct myco__tls *tls)
{
    MYCO_DEFER_FORK();
    if (tls == NULL) return;
    SSL_free(tls->ssl);
    myco_free(tls->output);
    myco_free(tls);
}

const char *myco__tls_error_message(const struct myco__tls *tls)
{
    return tls->error_message;
}

bool myco__tls_is_established(const struct myco__tls *tls)
{
    return SSL_is_init_finished(tls->ssl);
}

bool myco__tls_has_peer_cert(const struct myco__tls *tls)
{
    return myco__tls_is_established(tls) && SSL_get0_peer_certificate(tls->ssl) != NULL;
}

bool myco__tls_peer_has_name(const struct myco__tls *tls, const char *name)
{
    MYCO_DEFER_FORK();
    return cert_has_name(SSL_get0_peer_certificate(tls->ssl), name);
}

uint64_t myco__tls_peer_signing_time_s(const struct myco__tls *tls)
{
    MYCO_DEFER_FORK();
    uint8_t serial[MYCO_CA_SERIAL_SIZE] = {0};
    const X509 *certificate = SSL_get0_peer_certificate(tls->ssl);
    if (certificate == NULL) return 0;
    BIGNUM *serial_number = ASN1_INTEGER_to_BN(X509_get0_serialNumber(certificate), NULL);
    bool has_timestamp = serial_number != NULL && BN_num_bytes(serial_number) == sizeof serial &&
                         BN_bn2bin(serial_number, serial) == sizeof serial &&
                         serial[0] == MYCO_CA_SERIAL_MARKER_BYTE;
    BN_free(serial_number);
    uint64_t seconds = 0;
    for (int i = 1; i <= 5; i++) seconds = seconds << 8 | serial[i];
    if (has_timestamp) return seconds;
    return asn1_to_unix_seconds(X509_get0_notBefore(certificate));
}

bool myco__tls_peer_is_valid(const struct myco__tls *tls, void *context)
{
    MYCO_DEFER_FORK();
    X509 *certificate = SSL_get0_peer_certificate(tls->ssl);
    X509_STORE_CTX *verify_ctx = X509_STORE_CTX_new();
    bool ok = verify_ctx != NULL && certificate != NULL &&
              X509_STORE_CTX_init(verify_ctx, SSL_CTX_get_cert_store(context), certificate,
                  SSL_get_peer_cert_chain(tls->ssl)) == 1 &&
              X509_verify_cert(verify_ctx) == 1;
    X509_STORE_CTX_free(verify_ctx);
    ERR_clear_error();
    return ok;
}

/* Returns 0 if OpenSSL only needs more bytes. Otherwise stores the message, and returns EPROTO. */
static int translate_ssl_result(struct myco__tls *tls, int result)
{
    int code = SSL_get_error(tls->ssl, result);
    if (code == SSL_ERROR_WANT_READ || code == SSL_ERROR_WANT_WRITE) return 0;
    long verify_result = SSL_get_verify_result(tls->ssl);
    if (verify_result != X509_V_OK) {
        ERR_clear_error();
        myco_text_copy(tls->error_message, sizeof tls->error_message,
            X509_verify_cert_error_string(verify_result));
    } else if (code == SSL_ERROR_ZERO_RETURN) {
        myco_text_copy(tls->error_message, sizeof tls->error_message,
            "the TLS connection was closed by the peer");
    } else {
        take_openssl_error(tls->error_message, sizeof tls->error_message);
    }
    return MYCO_EPROTO;
}

int myco__tls_start(struct myco__tls *tls)
{
    MYCO_DEFER_FORK();
    ERR_clear_error();
    int result = SSL_do_handshake(tls->ssl);
    return result == 1 ? 0 : translate_ssl_result(tls, result);
}

int myco__tls_receive(struct myco__tls *tls, struct myco_slice ciphertext)
{
    MYCO_DEFER_FORK();
    int written_size = BIO_write(tls->incoming, ciphertext.data, (int)ciphertext.size);
    if (written_size != (int)ciphertext.size) {
        myco_text_copy(tls->error_message, sizeof tls->error_message, "out of memory");
        return MYCO_EPROTO;
    }
    return myco__tls_is_established(tls) ? 0 : myco__tls_start(tls);
}

int myco__tls_read(struct myco__tls *tls, uint8_t *bytes, size_t size)
{
    MYCO_DEFER_FORK();
    if (!myco__tls_is_established(tls)) return 0;
    ERR_clear_error();
    int result = SSL_read(tls->ssl, bytes, (int)size);
    return result > 0 ? result : translate_ssl_result(tls, result);
}

/* Updates this side's sending key, if due. OpenSSL sends the KeyUpdate before the next record. */
bool myco__tls_rekey_if_due(struct myco__tls *tls)
{
    if (tls->records < tls->records_max) return false;
    tls->records = 0;
    return SSL_key_update(tls->ssl, SSL_KEY_UPDATE_NOT_REQUESTED) == 1;
}

/* The outgoing BIO grows as needed, so a write either completes or fails. */
int myco__tls_write(struct myco__tls *tls, struct myco_slice plain)
{
    MYCO_DEFER_FORK();
    if (plain.size == 0) return 0;
    tls->records += (unsigned)(plain.size / SSL3_RT_MAX_PLAIN_LENGTH) + 1;
    ERR_clear_error();
    int result = SSL_write(tls->ssl, plain.data, (int)plain.size);
    if (result == (int)plain.size) return 0;
    (void)translate_ssl_result(tls, result); /* Stores the message. Any short write is an error. */
    return MYCO_EPROTO;
}

/* Copies the output from the BIO, because a write in flight needs a stable buffer while the
 * handshake may add more. The buffer is freed once everything is written. */
struct myco_slice myco__tls_pending_output(struct myco__tls *tls)
{
    size_t pending_size = BIO_ctrl_pending(tls->outgoing);
    if (tls->output_offset == tls->output_size && pending_size > 0) {
        if (pending_size > OUTPUT_SIZE_MAX) pending_size = OUTPUT_SIZE_MAX;
        tls->output = myco_realloc(tls->output, pending_size);
        int size = BIO_read(tls->outgoing, tls->output, (int)pending_size);
        tls->output_offset = 0;
        tls->output_size = size > 0 ? (size_t)size : 0;
    }
    return myco_bytes(tls->output + tls->output_offset, tls->output_size - tls->output_offset);
}

void myco__tls_consume_output(struct myco__tls *tls, size_t size)
{
    tls->output_offset += size;
    if (tls->output_offset < tls->output_size || BIO_ctrl_pending(tls->outgoing) > 0) return;
    myco_free(tls->output);
    tls->output = NULL;
    tls->output_offset = tls->output_size = 0;
}
