/* Server-side TLS for listeners, on memory buffers. */
#include <openssl/err.h>
#include <openssl/ssl.h>

#include "base/err.h"
#include "base/mem.h"
#include "listener/certificate_reload.h"
#include "listener/tls.h"
#include "platform/thread.h"

struct listener_tls {
    SSL_CTX *context;
    struct http_certificate certificate;
};

struct listener_tls_session {
    SSL *ssl;                 /* NULL if memory was exhausted */
    BIO *incoming, *outgoing; /* owned by ssl */
};

void listener_tls_free(struct listener_tls *tls)
{
    MYCO_DEFER_FORK();
    if (!tls) return;
    SSL_CTX_free(tls->context);
    http_certificate_free(&tls->certificate);
    myco_free(tls);
}

struct listener_tls *listener_tls_new(
    const char *certificate, const char *key, const char *clients, struct myco_err *err)
{
    MYCO_DEFER_FORK();
    if (!key) {
        myco_err(err, MYCO_EINVAL,
            "cannot enable TLS: the option 'certificate' also requires the option 'key'");
        return NULL;
    }
    struct listener_tls *tls = myco_alloc(sizeof *tls);
    tls->certificate.file = myco_strdup(certificate);
    tls->certificate.key = myco_strdup(key);
    if (clients) tls->certificate.clients = myco_strdup(clients);
    tls->context = SSL_CTX_new(TLS_server_method());
    int rc = tls->context ? http_certificate_load(&tls->certificate, tls->context, err)
                          : myco_err(err, MYCO_ENOMEM, "cannot enable TLS: out of memory");
    if (rc == 0) {
        http_certificate_register(&tls->certificate);
        return tls;
    }
    listener_tls_free(tls);
    return NULL;
}

int listener_tls_renew(struct listener_tls *tls, struct myco_err *err)
{
    return http_certificate_renew(&tls->certificate, tls->context, err);
}

struct listener_tls_session *listener_session_new(struct listener_tls *tls)
{
    MYCO_DEFER_FORK();
    struct listener_tls_session *session = myco_alloc(sizeof *session);
    session->ssl = SSL_new(tls->context);
    session->incoming = BIO_new(BIO_s_mem());
    session->outgoing = BIO_new(BIO_s_mem());
    if (!session->ssl || !session->incoming || !session->outgoing) {
        BIO_free(session->incoming);
        BIO_free(session->outgoing);
        SSL_free(session->ssl);
        session->ssl = NULL;
        return session;
    }
    SSL_set_bio(session->ssl, session->incoming, session->outgoing);
    SSL_set_accept_state(session->ssl);
    return session;
}

void listener_session_free(struct listener_tls_session *session)
{
    MYCO_DEFER_FORK();
    if (!session) return;
    SSL_free(session->ssl);
    myco_free(session);
}

bool listener_session_is_ready(const struct listener_tls_session *session)
{
    return session->ssl && SSL_is_init_finished(session->ssl);
}

static void drain_output(struct listener_tls_session *session, struct myco_buf *out)
{
    char *bytes;
    long output_size = BIO_get_mem_data(session->outgoing, &bytes);
    if (output_size <= 0) return;
    myco_buf_bytes(out, bytes, (size_t)output_size);
    (void)BIO_reset(session->outgoing); /* Emptying a memory buffer cannot fail. */
}

static bool is_retryable(const struct listener_tls_session *session, int rc)
{
    int error = SSL_get_error(session->ssl, rc);
    ERR_clear_error();
    return error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE;
}

bool listener_session_receive(struct listener_tls_session *session, struct myco_slice bytes,
    struct myco_buf *in, struct myco_buf *out)
{
    MYCO_DEFER_FORK();
    char plain[16 * 1024];
    int read_size;
    if (!session->ssl ||
        BIO_write(session->incoming, bytes.data, (int)bytes.size) != (int)bytes.size)
        return false;
    while ((read_size = SSL_read(session->ssl, plain, sizeof plain)) > 0)
        myco_buf_bytes(in, plain, (size_t)read_size);
    bool ok = is_retryable(session, read_size);
    drain_output(session, out);
    return ok;
}

bool listener_session_send(
    struct listener_tls_session *session, struct myco_slice plain, struct myco_buf *out)
{
    MYCO_DEFER_FORK();
    size_t sent_bytes = 0;
    if (!session->ssl) return false;
    bool ok = SSL_write_ex(session->ssl, plain.data, plain.size, &sent_bytes) == 1;
    ERR_clear_error();
    drain_output(session, out);
    return ok && sent_bytes == plain.size;
}

void listener_session_shut_down(struct listener_tls_session *session, struct myco_buf *out)
{
    MYCO_DEFER_FORK();
    if (!listener_session_is_ready(session)) return;
    SSL_shutdown(session->ssl);
    ERR_clear_error();
    drain_output(session, out);
}
