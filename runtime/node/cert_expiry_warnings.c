/* Warns before the node certificate, the CA certificate or the admin token expires. */
#include <time.h>

#include "base/calendar.h"
#include "node/secret_files.h"
#include "node/token_enrolment.h"

#define SECONDS_PER_DAY          UINT64_C(86400)
#define CERT_EXPIRY_WARNING_DAYS 30

static uint64_t read_admin_token_expiry(struct myco *node)
{
    struct myco_buf text = {0};
    struct myco_ticket ticket = {0};
    struct myco_err err = {0};
    int rc = myco_secret_read(node->tls, "admin.token", &text, &err);
    while (text.size > 0 && text.data[text.size - 1] <= ' ') text.size--;
    if (rc == 0) rc = myco_ticket_read(myco_buf_as_slice(&text), &ticket, &err);
    myco_secret_free(&text);
    if (rc && rc != MYCO_ENOTFOUND)
        MYCO_WARN(&node->log, "net", "cannot monitor the expiry of admin.token", "error=\"%s\"",
            err.message);
    return rc ? 0 : ticket.expires_s;
}

static void set_credential_expiry(struct myco *node, int credential, uint64_t expires_s)
{
    struct node_expiry *expiry = &node->security.expiries[credential];
    if (expiry->expires_s != expires_s) *expiry = (struct node_expiry){.expires_s = expires_s};
}

/* Warns daily in the last CERT_EXPIRY_WARNING_DAYS before a credential expires, and again when it
 * does. */
static void warn_of_expiry(struct myco *node, int credential, uint64_t now_s)
{
    static const char *const subjects[] = {
        "the node certificate", "the CA certificate", "the admin token"};
    struct node_expiry *expiry = &node->security.expiries[credential];
    if (!expiry->expires_s ||
        expiry->expires_s > now_s + CERT_EXPIRY_WARNING_DAYS * SECONDS_PER_DAY)
        return;
    bool is_expired = expiry->expires_s <= now_s;
    bool just_expired = is_expired && expiry->warned_s < expiry->expires_s;
    if (now_s < expiry->warned_s + SECONDS_PER_DAY && !just_expired) return;
    expiry->warned_s = now_s;
    char message[160], date[32];
    struct tm utc;
    strftime(
        date, sizeof date, "%Y-%m-%dT%H:%M:%SZ", myco_utc_fields((int64_t)expiry->expires_s, &utc));
    snprintf(message, sizeof message, "%s %s: %s", subjects[credential],
        is_expired ? "has expired" : "expires soon",
        credential == NODE_EXPIRY_CA ? "rotate the CA, starting with `mycorrizal ca prepare`"
                                     : "renew it with `mycorrizal renew`");
    MYCO_LOG_AT(&node->log, is_expired ? MYCO_LOG_ERROR : MYCO_LOG_WARN, "net", message,
        "directory=%s expires=%s", node->tls, date);
}

static void on_tls_status(const struct myco_net_tls_status *status, void *enrolment)
{
    struct myco *node = ((struct node_enrolment *)enrolment)->node;
    set_credential_expiry(node, NODE_EXPIRY_CERTIFICATE, status->expires_s);
    set_credential_expiry(node, NODE_EXPIRY_CA, status->ca_expires_s);
    for (int i = 0; i < NODE_EXPIRY_COUNT; i++) warn_of_expiry(node, i, (uint64_t)time(NULL));
}

static int load_tls_files(bool *can_sign, struct myco_err *err, void *enrolment)
{
    struct myco *node = ((struct node_enrolment *)enrolment)->node;
    int rc = node_enrolment_load_ca(enrolment, can_sign, err);
    if (rc) return rc;
    uint64_t expires_s = read_admin_token_expiry(node);
    set_credential_expiry(node, NODE_EXPIRY_ADMIN_TOKEN, expires_s);
    MYCO_METRIC_SET(&node->metrics, ADMIN_TOKEN_EXPIRES, expires_s);
    return 0;
}

void node_expiry_fill_net_options(struct myco_net_options *net)
{
    net->load_files = load_tls_files;
    net->on_tls_status = on_tls_status;
}
