/* What `init`, `token`, `keygen`, `renew`, `ca` and the enrolment of `run --token` share. They create
 * the certificates and keys with which the nodes of a cluster authenticate each other. */
#pragma once

#include "cli/command.h"
#include "cli/options.h"

void get_node_name(const char *given_name, char *name, size_t size); /* NULL: the host name */

/* Finds the node's TLS directory (NAME.tls by default) and sets the option `tls`. If the directory
 * has no certificate yet and --token is set, first requests one from a node in --join. */
int myco_init_tls(struct myco_run_options *options, struct myco_err *err);
/* Sets the option `tls` to its default, NAME.tls, if that directory has a certificate. */
void myco_find_tls_directory(struct myco_run_options *options);

/* Sends a signing request to the first node in `join` that responds. Fails like myco_enrol(). */
struct myco_enrolment;
int myco_request_certificate(const char *join, const char *token, const char *name,
    struct myco_slice request, struct myco_enrolment *enrolment, struct myco_err *err);

/* Writes a secret and a newline to stdout. If stdout is a file, first makes it accessible only to
 * its owner, regardless of the umask. Fails with EDENIED if another user owns the file, or EIO. */
int myco_print_secret(const char *secret, struct myco_err *err);

/* Renews node.pem, and admin.token if it exists, with the CA key in the same directory. */
int myco_renew_tls_directory(const char *dir, struct myco_err *err);

/* If *dir is NULL, sets it to the only ./NAME.tls that contains `file`. The caller frees it. */
int myco_choose_tls_directory(char **dir, const char *file, struct myco_err *err);
