/* A TLS client or server session, as a state machine without I/O. The caller passes in received
 * bytes, and sends the bytes that come out. Only one thread at a time may use a session. */
#pragma once

#include "base/buf.h"
#include "base/err.h"

struct myco_tls_session;

/* The paths of PEM files. NULL or "" means none. */
struct myco_pem_files {
    const char *ca_path;          /* the CAs that may sign the peer's certificate */
    const char *certificate_path; /* this side's certificate chain */
    const char *key_path;         /* the certificate's private key */
};

/* Creates a client session that verifies the server as `host`, a name or an address. Without a CA
 * file, it trusts the system's CAs. An unusable file gives ENOTFOUND, EDENIED or EINVAL. */
int myco_tls_session_connect(const char *host, const struct myco_pem_files *files,
    struct myco_tls_session **session, struct myco_err *err);
/* Creates a server session. With a CA file, it requires a client certificate from that CA. */
int myco_tls_session_accept(
    const struct myco_pem_files *files, struct myco_tls_session **session, struct myco_err *err);
/* Checks that a server can switch to these files. Fails like myco_tls_session_connect() for an
 * unusable file, or with EINVAL if the certificate has expired or is not valid yet. */
int myco_pem_files_check(const struct myco_pem_files *files, struct myco_err *err);

/* Sets up TLS for every listener except the peer port: applies the minimum version, certificate and
 * client CA to an SSL_CTX. Fails like myco_tls_session_accept(). */
struct ssl_ctx_st;
int myco_tls_configure_listener(
    struct ssl_ctx_st *context, const struct myco_pem_files *files, struct myco_err *err);

/* Makes a client's SSL_CTX, which trusts nothing yet, trust the CAs in `ca_path`, or else those of
 * the system. Contexts share the parsed CAs, so do not change the context's store afterwards. */
int myco_tls_trust_cas(struct ssl_ctx_st *context, const char *ca_path, struct myco_err *err);

/* A server that uses the newest files that passed myco_pem_files_check(). Free it after use. */
struct myco_tls_server;
int myco_tls_server_new(
    const struct myco_pem_files *files, struct myco_tls_server **server, struct myco_err *err);
void myco_tls_server_free(struct myco_tls_server *server); /* accepts NULL */
int myco_tls_server_accept(
    struct myco_tls_server *server, struct myco_tls_session **session, struct myco_err *err);

void myco_tls_session_free(struct myco_tls_session *session); /* accepts NULL */

struct myco_tls_session_state {
    bool is_ready;          /* the handshake is complete, so plaintext can be sent */
    bool is_closed_by_peer; /* the peer has closed the session */
};
/* Decrypts `received` into `decrypted`, and encrypts `text` into `to_send`. Send `to_send` even
 * after a failure, because it contains the alert. Errors: EDENIED (authentication), EIO
 * (protocol). */
int myco_tls_session_decrypt_encrypt(struct myco_tls_session *session, struct myco_slice received,
    struct myco_slice text, struct myco_buf *to_send, struct myco_buf *decrypted,
    struct myco_tls_session_state *state, struct myco_err *err);
