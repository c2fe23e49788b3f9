/* See certificate_reload.h. Certificates are often valid for only 90 days, and a server runs
 * longer. */
#include "listener/certificate_reload.h"

#include "base/err.h"
#include "base/mem.h"
#include "platform/file.h"

#define CHECK_INTERVAL_S 60

static time_t modification_time(const char *path, struct myco_err *err)
{
    struct myco_os_file_info info;
    int rc = myco_os_path_info(path, &info);
    if (rc == 0) return (time_t)(info.modified_ns / 1000000000);
    myco_err_sys(err, -rc, "%s", path);
    return 0;
}

/* Returns the latest modification time of the files, or 0 with `err` set. */
static time_t newest_file_mtime(const struct http_certificate *certificate, struct myco_err *err)
{
    time_t certificate_time = modification_time(certificate->file, err);
    time_t key = certificate_time ? modification_time(certificate->key, err) : 0;
    time_t clients =
        key && certificate->clients ? modification_time(certificate->clients, err) : key;
    time_t cert_or_key_mtime = certificate_time > key ? certificate_time : key;
    return !clients ? 0 : cert_or_key_mtime > clients ? cert_or_key_mtime : clients;
}

static struct myco_pem_files pem_files_of(const struct http_certificate *certificate)
{
    return (struct myco_pem_files){certificate->clients, certificate->file, certificate->key};
}

void http_certificate_register(struct http_certificate *certificate)
{
    myco_tls_listener_add(&certificate->listener, pem_files_of(certificate));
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
    certificate->last_check_time_s = time(NULL);
    certificate->seen_reload_count = myco_tls_listeners_reload_count();
    certificate->modified_s = newest_file_mtime(certificate, err);
    if (!certificate->modified_s) return myco_err_code(err);
    struct myco_pem_files files = pem_files_of(certificate);
    return myco_tls_configure_listener(tls, &files, err);
}

/* Reloads changed files. They may be half written, so they are tried in a separate context. */
int http_certificate_renew(struct http_certificate *certificate, SSL_CTX *tls, struct myco_err *err)
{
    time_t now = time(NULL);
    unsigned generation = myco_tls_listeners_reload_count();
    bool is_reload = generation != certificate->seen_reload_count;
    if (!is_reload && now - certificate->last_check_time_s < CHECK_INTERVAL_S) return 0;
    certificate->last_check_time_s = now;
    certificate->seen_reload_count = generation;
    time_t modified_s = newest_file_mtime(certificate, err);
    if (!modified_s) return myco_err_code(err);
    if (!is_reload && modified_s == certificate->modified_s) return 0;
    struct myco_pem_files files = pem_files_of(certificate);
    int rc = myco_pem_files_check(&files, err);
    if (rc) return rc;
    certificate->modified_s = modified_s;
    return myco_tls_configure_listener(tls, &files, err);
}
