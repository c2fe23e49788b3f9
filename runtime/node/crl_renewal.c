/* Signs crl.pem again, which the network layer requests shortly before the list expires. */
#include <time.h>

#include "node/secret_files.h"
#include "node/token_enrolment.h"

bool node_enrolment_renew_crl(void *data)
{
    const struct node_enrolment *enrolment = data;
    struct myco *node = enrolment->node;
    struct myco_buf current_crl = {0}, renewed = {0};
    struct myco_err err = {0};
    if (node->options.client) return false; /* It writes no file. */
    int rc = myco_secret_read(node->tls, "crl.pem", &current_crl, &err);
    if (rc == 0)
        rc = myco_ca_renew_crl(
            enrolment->ca, myco_buf_as_slice(&current_crl), (uint64_t)time(NULL), &renewed, &err);
    if (rc == 0) rc = myco_secret_replace(node->tls, "crl.pem", myco_buf_as_slice(&renewed), &err);
    myco_buf_free(&current_crl);
    myco_buf_free(&renewed);
    if (rc)
        MYCO_WARN(
            &node->log, "net", "cannot renew crl.pem on this node", "error=\"%s\"", err.message);
    else
        MYCO_INFO(&node->log, "net", "renewed crl.pem", "days=%d", MYCO_CA_CRL_VALID_DAYS);
    return rc == 0;
}
