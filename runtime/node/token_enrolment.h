/* Verifies tokens that the cluster's CA has signed. A join token lets a new node request a
 * certificate (net/cert_reload_and_revocation.c) from a node whose TLS directory has ca.key. A
 * login token identifies a user, and any node with TLS can verify it with ca.pem. */
#pragma once

#include "base/certificate_authority.h"
#include "node/node.h"

struct node_enrolment {
    struct myco *node;
    struct myco_ca *ca;
};

/* Only for a node with TLS. Call node_enrolment_load_ca() successfully before other functions. */
struct node_enrolment *node_enrolment_new(struct myco *node);
/* Loads ca.pem and, if it exists, ca.key (which sets `*can_sign`). On error, the old CA stays. */
int node_enrolment_load_ca(struct node_enrolment *enrolment, bool *can_sign, struct myco_err *err);
/* Returns true if `token` is a valid login token from our CA, and stores it in `ticket`. */
bool node_verify_login_token(
    const struct node_enrolment *enrolment, struct myco_slice token, struct myco_ticket *ticket);
/* Callbacks for struct myco_net_options. */
bool node_enrolment_is_trusted(const char *name, uint64_t signed_s, void *enrolment);
void node_enrolment_on_request(
    uint64_t connection_id, const struct myco_enrol_request *request, void *enrolment);
bool node_enrolment_renew_crl(void *enrolment);             /* Signs crl.pem again */
void node_enrolment_free(struct node_enrolment *enrolment); /* Free the core first; NULL is OK */
