/* Reading certificates, and reading them again: they are good for 90 days, and a server runs longer. */
#include "listener/certificate.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/rand.h>
#include <sys/stat.h>

#include "base/err.h"
#include "base/mem.h"

#define LOOK_S 60

static time_t changed_at(const char *path, struct myco_err *err)
{
    struct stat found;
    if (stat(path, &found) == 0) return found.st_mtime;
    myco_err_sys(err, errno, "%s", path);
    if (err && errno == ENOENT) err->code = MYCO_ENOTFOUND;
    return 0;
}

static int refuse(const char *path, struct myco_err *err)
{
    unsigned long code = ERR_get_error();
    const char *reason = code ? ERR_reason_error_string(code) : NULL;
    ERR_clear_error();
    return myco_err(err, MYCO_EINVAL, "%s: %s", path,
        reason ? reason : "cannot load the TLS certificate or key");
}

static int load(const struct http_certificate *certificate, SSL_CTX *tls, struct myco_err *err)
{
    ERR_clear_error();
    if (SSL_CTX_use_certificate_chain_file(tls, certificate->file) != 1)
        return refuse(certificate->file, err);
    if (SSL_CTX_use_PrivateKey_file(tls, certificate->key, SSL_FILETYPE_PEM) != 1 ||
        SSL_CTX_check_private_key(tls) != 1)
        return refuse(certificate->key, err);
    if (!certificate->clients) return 0;
    STACK_OF(X509_NAME) *names = SSL_load_client_CA_file(certificate->clients);
    X509_STORE *trusted = X509_STORE_new(); /* a new one, so that a removed CA is forgotten */
    if (!names || !trusted || X509_STORE_load_file(trusted, certificate->clients) != 1) {
        X509_STORE_free(trusted);
        sk_X509_NAME_pop_free(names, X509_NAME_free);
        return refuse(certificate->clients, err);
    }
    SSL_CTX_set_cert_store(tls, trusted);
    SSL_CTX_set_client_CA_list(tls, names);
    /* A resumed session skips verification, so sessions from before this load must not match. */
    unsigned char session_context[16];
    if (RAND_bytes(session_context, sizeof session_context) != 1 ||
        SSL_CTX_set_session_id_context(tls, session_context, sizeof session_context) != 1)
        return refuse(certificate->clients, err);
    SSL_CTX_set_verify(tls, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, NULL);
    return 0;
}

/* 0: there is none, and err says why. */
static time_t newer(const struct http_certificate *certificate, struct myco_err *err)
{
    time_t file = changed_at(certificate->file, err);
    time_t key = file ? changed_at(certificate->key, err) : 0;
    time_t clients = key && certificate->clients ? changed_at(certificate->clients, err) : key;
    time_t pair = file > key ? file : key;
    return !clients ? 0 : pair > clients ? pair : clients;
}

static struct myco_secure_files files_of(const struct http_certificate *certificate)
{
    return (struct myco_secure_files){certificate->clients, certificate->file, certificate->key};
}

void http_certificate_register(struct http_certificate *certificate)
{
    myco_tls_listener_add(&certificate->listener, files_of(certificate));
}

void http_certificate_free(struct http_certificate *certificate)
{
    myco_tls_listener_remove(&certificate->listener);
    myco_free(certificate->file);
    myco_free(certificate->key);
    myco_free(certificate->clients);
}

int http_certificate_load(struct http_certificate *certificate, SSL_CTX *tls, struct myco_err *err)
{
    certificate->looked = time(NULL);
    certificate->generation = myco_tls_listeners_generation();
    certificate->changed = newer(certificate, err);
    if (!certificate->changed) return err->code;
    return load(certificate, tls, err);
}

/* What was written by half is tried on a context of its own. */
int http_certificate_renew(struct http_certificate *certificate, SSL_CTX *tls, struct myco_err *err)
{
    time_t now = time(NULL);
    unsigned generation = myco_tls_listeners_generation();
    bool reloads = generation != certificate->generation;
    if (!reloads && now - certificate->looked < LOOK_S) return 0;
    certificate->looked = now;
    certificate->generation = generation;
    time_t changed = newer(certificate, err);
    if (!changed) return err->code;
    if (!reloads && changed == certificate->changed) return 0;
    struct myco_secure_files files = files_of(certificate);
    int rc = myco_secure_check(&files, err);
    if (rc) return rc;
    certificate->changed = changed;
    return load(certificate, tls, err);
}
