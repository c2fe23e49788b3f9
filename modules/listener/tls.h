/* Server-side TLS on memory buffers. OpenSSL never accesses the socket. */
#pragma once

#include "base/buf.h"

struct listener_tls;
struct listener_tls_session;

/* Loads the PEM files of the certificate, its key and the client CA, which may be NULL, and reloads
 * them when they change. Returns NULL and sets `err` to ENOTFOUND, EDENIED or EINVAL. */
struct listener_tls *listener_tls_new(
    const char *certificate, const char *key, const char *clients, struct myco_err *err);
void listener_tls_free(struct listener_tls *tls);
/* Reloads changed files. Call it before each new session. After an error, which the caller must
 * report, the previous certificate stays in use. */
int listener_tls_renew(struct listener_tls *tls, struct myco_err *err);
struct listener_tls_session *listener_session_new(struct listener_tls *tls);
void listener_session_free(struct listener_tls_session *session);
bool listener_session_is_ready(const struct listener_tls_session *session); /* handshake done */
/* Decrypts `bytes` into `in`, and appends bytes to send to `out`. False if the session ended. */
bool listener_session_receive(struct listener_tls_session *session, struct myco_slice bytes,
    struct myco_buf *in, struct myco_buf *out);
bool listener_session_send(
    struct listener_tls_session *session, struct myco_slice plain, struct myco_buf *out);
/* Appends the alert that ends this side's output to `out`. */
void listener_session_shut_down(struct listener_tls_session *session, struct myco_buf *out);
