/* The error for a native module that was not built or is not installed. */
#ifndef MYCO_SANDBOX_MISSING_MODULE_H
#define MYCO_SANDBOX_MISSING_MODULE_H

#include "base/err.h"

/* Writes into `err` how to obtain lib/mycorrizal/NAME.so. Returns MYCO_ENOTFOUND, or
 * MYCO_ENOTSUP in a static program. */
int myco_missing_module(const char *name, struct myco_err *err);

#endif
