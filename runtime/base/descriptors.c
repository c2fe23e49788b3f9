/* The file descriptors that a process needs before it uses libuv. */
#include "base/descriptors.h"

#include "base/err.h"
#include "platform/descriptors.h"
#include "platform/uv_errno.h"

int myco_descriptors_check_free(struct myco_err *err)
{
    if (myco_os_has_descriptors_for_loop()) return 0;
    return myco_err(err, MYCO_EMFILE, "cannot start: %s", myco_strerror(MYCO_EMFILE));
}

int myco_descriptors_ensure_standard(struct myco_err *err)
{
    int rc = myco_os_open_standard_descriptors();
    if (rc == 0) return myco_descriptors_check_free(err);
    return myco_err_sys(err, myco_os_errno_from_uv(rc),
        "cannot open /dev/null to replace a closed standard file descriptor");
}

/* Descriptors are allocated lowest first, so `fd` shows how many are in use. */
bool myco_connection_pool_may_keep_fd(intptr_t fd, size_t count)
{
    uint64_t limit = myco_os_raise_descriptor_limit(0);
    return count < limit / 16 && (uint64_t)fd < limit / 2;
}
