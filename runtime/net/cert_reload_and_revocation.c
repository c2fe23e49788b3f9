/* Reloads certificates and revocation lists, and enrols clients that have no certificate.
 *
 * The TLS directory is polled every few seconds. Once its files are stable and valid, new
 * connections use them, and links whose certificate would now be rejected are closed. Until then,
 * or if the new files are invalid, the previous ones stay active.
 *
 * A client without a certificate can only send one ENROL, and wait for the response:
 *
 *     client ── TLS, without a certificate ──→ node that can sign
 *            ←─ the chain, which must contain the CA whose hash is in the token ──
 *            ── ENROL: token, request ──→  on_enrol
 *            ←─ ENROLLED: certificate ──   myco_net_reply_enrolment() */
#include <inttypes.h>
#include <time.h>

#include "base/err.h"
#include "base/hash.h"
#include "base/mem.h"
#include "net/net_private.h"
#include "platform/file.h"
#include "platform/path.h"

#define CRL_RENEW_MARGIN_S (24 * 3600) /* How long before its expiry crl.pem is renewed. */

/* Hashes the identity, size and mtime of the files, so that any replacement or write is detected. */
static uint64_t hash_tls_files(const char *dir)
{
    static const char *const names[] = {
        "ca.pem", "node.pem", "node.key", "crl.pem", "ca.key", "admin.token"};
    uint64_t hash = 1;
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        char path[MYCO_OS_PATH_MAX];
        struct myco_os_file_info file;
        snprintf(path, sizeof path, "%s/%s", dir, names[i]);
        if (myco_os_path_info(path, &file) != 0) continue;
        hash = myco_hash_mix(hash, i + 1);
        hash = myco_hash_mix(hash, file.id.file ^ file.size << 40);
        hash = myco_hash_mix(hash, (uint64_t)file.modified_ns);
    }
    return hash;
}

/* Renews the CRL before it expires, or warns once it has. Uses the system clock, like OpenSSL. */
static void check_crl_expiry(struct myco_net *net)
{
    const struct myco_net_options *options = &net->options;
    uint64_t expires_s = myco__tls_crl_expires_s(net->tls_context), now = (uint64_t)time(NULL);
    if (expires_s == 0 || expires_s > now + CRL_RENEW_MARGIN_S) return;
    if (!net->crl_renewal_tried && options->renew_crl != NULL &&
        (net->can_sign || options->load_files == NULL)) {
        net->crl_renewal_tried = true;
        if (options->renew_crl(options->security_data)) net->crl_warning_done = true;
    }
    if (net->crl_warning_done || expires_s > now) return;
    net->crl_warning_done = true;
    MYCO_WARN(options->log, "net",
        "crl.pem has expired, so recent revocations are unknown: renew it with the CA's key",
        "folder=%s expired=%" PRIu64, net->tls_dir, expires_s);
}

static void report_tls_status(struct myco_net *net)
{
    const struct myco_net_options *options = &net->options;
    MYCO_METRIC_SET(options->metrics, TLS_FILES_REJECTED, net->tls_status.load_error.code != 0);
    MYCO_METRIC_SET(options->metrics, TLS_OPTIONAL, options->tls_mode != MYCO_TLS_REQUIRE);
    if (options->on_tls_status != NULL)
        options->on_tls_status(&net->tls_status, options->security_data);
}

/* Validates this node's certificate. On a reload, an invalid one is rejected. At startup it is only
 * logged, so that the node can run, report the problem and load a renewed certificate. */
static int check_own_certificate(
    struct myco_net *net, void *context, struct myco_net_tls_status *status, struct myco_err *err)
{
    const struct myco_net_options *options = &net->options;
    int rc = myco__tls_check_own_cert(context, net->name, status, err);
    if (rc != 0 && net->tls_context != NULL) return myco_err_wrap(err, rc, "%s", net->tls_dir);
    if (rc != 0)
        MYCO_ERROR(options->log, "net",
            "peers may reject this node's certificate, because it failed validation",
            "directory=%s error=\"%s\"", net->tls_dir, err->message);
    bool can_sign = options->on_enrol != NULL;
    rc = options->load_files != NULL ? options->load_files(&can_sign, err, options->security_data)
                                     : 0;
    if (rc == 0 && can_sign) rc = myco__tls_allow_anonymous(context, err);
    if (rc == 0) net->can_sign = can_sign;
    return rc;
}

static int load_tls_context(struct myco_net *net, struct myco_err *err)
{
    struct myco_net_tls_status status = {.last_failure = net->tls_status.last_failure};
    void *context = myco__tls_context_new(net->tls_dir, err);
    if (context == NULL || check_own_certificate(net, context, &status, err) != 0) {
        myco__tls_context_free(context);
        return myco_err_code(err);
    }
    myco__tls_context_free(net->tls_context); /* Existing connections hold references. */
    net->tls_context = context;
    net->tls_status = status;
    MYCO_METRIC_SET(net->options.metrics, CERTIFICATE_EXPIRES, status.expires_s);
    MYCO_METRIC_SET(net->options.metrics, CA_EXPIRES, status.ca_expires_s);
    MYCO_METRIC_SET(net->options.metrics, CRL_EXPIRES, myco__tls_crl_expires_s(context));
    net->crl_warning_done = net->crl_renewal_tried = false;
    check_crl_expiry(net);
    report_tls_status(net);
    return 0;
}

int myco__certificates_open(struct myco_net *net, const char *dir, struct myco_err *err)
{
    struct myco_err load_err = {0};
    net->tls_dir = myco_strdup(dir);
    net->tls_hash = net->polled_hash = hash_tls_files(dir);
    if (load_tls_context(net, &load_err) == 0) return 0;
    myco_free(net->tls_dir);
    return myco_err(err, load_err.code, "%s", load_err.message);
}

bool myco__conn_is_trusted(const struct myco__conn *conn, const char *name)
{
    const struct myco_net_options *options = &conn->net->options;
    return conn->tls == NULL || options->is_trusted == NULL ||
           options->is_trusted(
               name, myco__tls_peer_signing_time_s(conn->tls), options->security_data);
}

void myco_net_recheck_peers(struct myco_net *net)
{
    if (net->is_closing || net->tls_context == NULL) return;
    /* Other threads own the TLS state of pooled connections, so new handshakes check those. */
    myco__calls_close_idle(net->options.call_pool, 0, false);
    MYCO_LIST_EACH_OF (struct myco__conn, conn, &net->conns, link) {
        if (conn->tls == NULL || myco__conn_is_closing(conn) || !myco__tls_has_peer_cert(conn->tls))
            continue;
        if (conn->state < MYCO__CONN_WAITING) continue; /* The peer's name is not known yet. */
        if (!myco__tls_peer_is_valid(conn->tls, net->tls_context) ||
            !myco__conn_is_trusted(conn, conn->name))
            myco__conn_refuse(conn, MYCO_NET_REFUSED_REVOKED, conn->name);
    }
}

const struct myco_net_tls_status *myco_net_tls_status(const struct myco_net *net)
{
    return &net->tls_status;
}

int myco_net_reload_tls(struct myco_net *net, struct myco_err *err)
{
    uint64_t old_hash = net->tls_hash, stamp = hash_tls_files(net->tls_dir);
    bool last_load_failed = net->tls_status.load_error.code != 0;
    /* Skip unchanged files, so that an expired certificate cannot fail an unrelated reload. */
    if (stamp == old_hash && !last_load_failed) return 0;
    net->tls_hash = net->polled_hash = stamp;
    if (load_tls_context(net, err) != 0) {
        net->tls_status.load_error = *err;
        report_tls_status(net);
        return myco_err_code(err);
    }
    MYCO_INFO(net->options.log, "net", "new certificates are active", "folder=%s expires=%" PRIu64,
        net->tls_dir, net->tls_status.expires_s);
    myco_net_recheck_peers(net);
    return 0;
}

void myco_net_set_tls_mode(struct myco_net *net, enum myco_tls_mode mode)
{
    net->options.tls_mode = mode;
    report_tls_status(net);
    if (mode != MYCO_TLS_REQUIRE) return;
    myco__calls_close_idle(net->options.call_pool, 0, false);
    MYCO_LIST_EACH_OF (struct myco__conn, conn, &net->conns, link)
        if (conn->tls == NULL && conn->state != MYCO__CONN_DIALLING && !myco__conn_is_closing(conn))
            myco__conn_abort(conn, MYCO_DOWN_RESET);
}

/* Reloads changed TLS files once two polls agree, so that a half-finished update is not loaded. */
void myco__certificates_tick(struct myco_net *net)
{
    uint64_t now_ms = uv_now(net->loop);
    if (net->tls_context == NULL || net->is_closing || now_ms < net->next_tls_check_ms) return;
    net->next_tls_check_ms = now_ms + net->options.tls_poll_interval_ms;
    check_crl_expiry(net);
    report_tls_status(net);
    uint64_t files_hash = hash_tls_files(net->tls_dir);
    bool is_unchanged_since_poll = files_hash == net->polled_hash;
    net->polled_hash = files_hash;
    if (!is_unchanged_since_poll || files_hash == net->tls_hash) return;
    struct myco_err err = {0};
    if (myco_net_reload_tls(net, &err) != 0)
        MYCO_ERROR(net->options.log, "net",
            "the new certificates are invalid; the previous ones remain in use",
            "folder=%s detail=\"%s\"", net->tls_dir, err.message);
}

bool myco__conn_is_anonymous(const struct myco__conn *conn)
{
    return conn->tls != NULL && conn->state != MYCO__CONN_UP && !myco__tls_has_peer_cert(conn->tls);
}

void myco__conn_on_enrol_frame(struct myco__conn *conn, const struct myco_frame_message *message)
{
    struct myco_net *net = conn->net;
    struct myco_enrol_request request;
    if (message->lane != MYCO_FRAME_LANE_LINK || message->type != MYCO_LINK_ENROL ||
        conn->state != MYCO__CONN_HANDSHAKE || !net->can_sign ||
        myco_link_get_enrol(&request, message->payload) != 0) {
        myco__conn_refuse(conn, MYCO_NET_REFUSED_TLS, "the peer has no certificate");
        return;
    }
    conn->enrolment_id = ++net->last_enrolment_id;
    myco__conn_set_state(conn, MYCO__CONN_WAITING); /* Closed after `unlinked_timeout_ms`. */
    net->options.on_enrol(conn->enrolment_id, &request, net->options.security_data);
}

void myco_net_reply_enrolment(
    struct myco_net *net, uint64_t enrolment_id, const struct myco_enrol_reply *response)
{
    MYCO_LIST_EACH_OF (struct myco__conn, conn, &net->conns, link) {
        if (conn->enrolment_id != enrolment_id || myco__conn_is_closing(conn)) continue;
        struct myco_buf frame = {0};
        myco_link_put_enrolled(&frame, response);
        myco__conn_send_frame(conn, &frame);
        return;
    }
}
