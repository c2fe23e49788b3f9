/* Ensures that the standard file descriptors are open, and that enough are free for libuv. */
#pragma once

#include "mycorrizal.h"

/* Opens /dev/null in place of a closed stdin, stdout or stderr. Otherwise, a socket or data file
 * would get that number: libuv aborts when it closes one, and the host's output would go into the
 * file. Fails with MYCO_EMFILE if too few descriptors are free for an event loop, which would also
 * make libuv abort. */
int myco_descriptors_ensure_standard(struct myco_err *err);

/* Fails with MYCO_EMFILE if almost no descriptors are free. Only start-up reports this code. A
 * running node reports MYCO_EUNAVAILABLE, which its callers retry, and which older peers
 * understand. */
int myco_descriptors_check_free(struct myco_err *err);

/* Returns whether a pool that holds `count` optional connections may add `fd`. A pool may use 1/16
 * of the process's descriptor limit, but may not grow once half of the limit is in use. */
bool myco_connection_pool_may_keep_fd(intptr_t fd, size_t count);
