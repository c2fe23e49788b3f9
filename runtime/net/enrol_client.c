/* Requests a certificate for a new node, over one TLS connection. See enrol_client.h. */
#include "net/enrol_client.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <string.h>
#include <uv.h>

#include "base/certificate_authority.h"
#include "base/err.h"
#include "platform/socket.h"
#include "platform/uv_errno.h"
#include "wire/frame.h"

struct enrol_client {
    myco_socket_t socket;
    unsigned timeout_ms; /* For each wait. */
    SSL_CTX *context;
    SSL *ssl;
};

static int connect_to(
    struct enrol_client *client, const struct myco_addr *addr, struct myco_err *err)
{
    char text[MYCO_ADDR_TEXT_MAX];
    int rc = myco_os_tcp_connect(addr, (int)client->timeout_ms, &client->socket);
    if (rc == 0) return 0;
    return myco_err(err, rc == UV_ETIMEDOUT ? MYCO_ETIMEDOUT : MYCO_ENOTCONN, "%s: %s",
        myco_addr_text(addr, text), strerror(myco_os_errno_from_uv(rc)));
}

/* Takes the result of an OpenSSL call. If the call needs the socket, waits until it is ready.
 * Returns true if the call should be repeated. */
static bool wait_to_repeat(const struct enrol_client *client, int result)
{
    int error = SSL_get_error(client->ssl, result);
    if (error != SSL_ERROR_WANT_READ && error != SSL_ERROR_WANT_WRITE) return false;
    return myco_os_socket_wait(client->socket,
        error == SSL_ERROR_WANT_READ ? MYCO_OS_READABLE : MYCO_OS_WRITABLE,
        (int)client->timeout_ms);
}

/* Does the TLS handshake without verification. verify_server() checks the chain afterwards. */
static int start_tls(struct enrol_client *client, struct myco_err *err)
{
    ERR_clear_error();
    client->context = SSL_CTX_new(TLS_client_method());
    client->ssl = client->context ? SSL_new(client->context) : NULL;
    if (!client->ssl) return myco_err(err, MYCO_ENOMEM, "cannot set up TLS: out of memory");
    SSL_set_min_proto_version(client->ssl, TLS1_3_VERSION);
    SSL_set_verify(client->ssl, SSL_VERIFY_NONE, NULL);
    SSL_set_fd(client->ssl, (int)client->socket); /* A Windows handle fits in 32 bits. */
    int result;
    do result = SSL_connect(client->ssl);
    while (wait_to_repeat(client, result));
    if (result == 1) return 0;
    ERR_clear_error();
    return myco_err(err, MYCO_EPROTO, "no node with TLS responds at this address");
}

/* Writes the chain's root certificates. A CA rotation has two, and a new node must trust both. */
static bool write_root_certs(BIO *bio, STACK_OF(X509) * chain, X509 *first)
{
    bool ok = PEM_write_bio_X509(bio, first) == 1;
    for (int i = 1; ok && i < sk_X509_num(chain); i++) {
        X509 *other = sk_X509_value(chain, i);
        if (X509_cmp(other, first) != 0 && X509_self_signed(other, 1) == 1)
            ok = PEM_write_bio_X509(bio, other) == 1;
    }
    return ok;
}

/* Checks that the chain contains the token's CA, and that this CA signed the server's certificate.
 * Writes the root certificates to `out`. */
static int verify_server(struct enrol_client *client, const struct myco_ticket *ticket,
    struct myco_buf *out, struct myco_err *err)
{
    STACK_OF(X509) *chain = SSL_get_peer_cert_chain(client->ssl);
    X509 *ca = NULL;
    for (int i = 0; i < sk_X509_num(chain) && !ca; i++) {
        uint8_t hash[MYCO_CA_HASH_SIZE];
        unsigned size = sizeof hash;
        if (X509_digest(sk_X509_value(chain, i), EVP_sha256(), hash, &size) == 1 &&
            memcmp(hash, ticket->ca_hash, sizeof hash) == 0)
            ca = sk_X509_value(chain, i);
    }
    X509_STORE *store = X509_STORE_new();
    X509_STORE_CTX *verify_ctx = X509_STORE_CTX_new();
    BIO *bio = BIO_new(BIO_s_mem());
    char *text;
    bool ok =
        ca && store && verify_ctx && bio && X509_STORE_add_cert(store, ca) == 1 &&
        X509_STORE_CTX_init(verify_ctx, store, SSL_get0_peer_certificate(client->ssl), NULL) == 1 &&
        X509_verify_cert(verify_ctx) == 1 && write_root_certs(bio, chain, ca);
    if (ok) {
        long size = BIO_get_mem_data(bio, &text);
        myco_buf_bytes(out, text, (size_t)size);
    }
    BIO_free(bio);
    X509_STORE_CTX_free(verify_ctx);
    X509_STORE_free(store);
    ERR_clear_error();
    if (ok) return 0;
    return myco_err(err, MYCO_EDENIED,
        "the node at this address does not belong to the cluster that issued the token, or cannot "
        "sign certificates: use a node that has the CA's key");
}

static int parse_response(
    const struct myco_frame_message *message, struct myco_enrolment *out, struct myco_err *err)
{
    struct myco_enrol_reply response;
    if (message->type != MYCO_LINK_ENROLLED)
        return myco_err(
            err, MYCO_EPROTO, "the node does not issue certificates: use a node that has ca.key");
    if (myco_link_decode_enrol_reply(&response, message->payload) != 0)
        return myco_err(err, MYCO_EPROTO, "the node's reply is malformed");
    if (response.status != 0)
        return myco_err(err, response.status, "%.*s", (int)response.message.size,
            (const char *)response.message.data);
    myco_buf_bytes(&out->certificate, response.certificate.data, response.certificate.size);
    myco_buf_bytes(&out->gossip_key, response.gossip_key.data, response.gossip_key.size);
    return 0;
}

static int request_certificate(struct enrol_client *client, const struct myco_enrol_request *enrol,
    struct myco_enrolment *out, struct myco_err *err)
{
    struct myco_frame_parser frames = {0};
    struct myco_frame_message message;
    struct myco_buf frame = {0};
    uint8_t bytes[4096];
    myco_link_put_enrol(&frame, enrol);
    int size;
    do size = SSL_write(client->ssl, frame.data, (int)frame.size);
    while (wait_to_repeat(client, size));
    int status = size > 0 ? 0 : -1;
    myco_buf_free(&frame);
    while (status == 0) {
        do size = SSL_read(client->ssl, bytes, sizeof bytes);
        while (wait_to_repeat(client, size));
        struct myco_slice input = myco_bytes(bytes, size > 0 ? (size_t)size : 0);
        status = size > 0 ? myco_frame_parser_next(&frames, &input, &message, err) : -1;
    }
    if (status == 1)
        status = parse_response(&message, out, err);
    else
        status = myco_err(err, MYCO_EPROTO, "the node closed the connection: see its log");
    myco_frame_parser_free(&frames);
    ERR_clear_error();
    return status;
}

int myco_enrol(const struct myco_addr *addr, const char *token, const char *name,
    struct myco_slice request, unsigned timeout_ms, struct myco_enrolment *enrolment,
    struct myco_err *err)
{
    struct myco_ticket ticket;
    struct myco_enrol_request enrol = {.token = myco_str(token), .request = request};
    *enrolment = (struct myco_enrolment){0};
    int rc = myco_ticket_read(myco_str(token), &ticket, err);
    if (rc) return rc;
    if (strlen(name) >= sizeof enrol.name)
        return myco_err(err, MYCO_EINVAL, "the node name is too long");
    memcpy(enrol.name, name, strlen(name) + 1);
    struct enrol_client client = {.timeout_ms = timeout_ms};
    if ((rc = connect_to(&client, addr, err))) return rc;
    rc = start_tls(&client, err);
    if (rc == 0) rc = verify_server(&client, &ticket, &enrolment->ca, err);
    if (rc == 0) rc = request_certificate(&client, &enrol, enrolment, err);
    SSL_free(client.ssl);
    SSL_CTX_free(client.context);
    myco_os_socket_close(client.socket);
    return rc;
}
