/* The command `renew`, which issues a new node certificate and a new admin token. */
#pragma once

#include "cli/command.h"

/* Renews node.pem, and admin.token if it exists, with the CA key in the same directory. */
int myco_renew_tls_directory(const char *dir, struct myco_err *err);

/* If *dir is NULL, sets it to the only ./NAME.tls that contains `file`. The caller frees it. */
int myco_choose_tls_directory(char **dir, const char *file, struct myco_err *err);
