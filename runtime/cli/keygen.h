/* The command `keygen`, and the safe printing of secrets that a command generates. */
#pragma once

#include "cli/command.h"

/* Writes a secret and a newline to stdout. If stdout is a file, first makes it accessible only to
 * its owner, regardless of the umask. Fails with EDENIED if another user owns the file, or EIO. */
int myco_print_secret(const char *secret, struct myco_err *err);
