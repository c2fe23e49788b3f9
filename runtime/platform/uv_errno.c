/* See uv_errno.h. */
#include "platform/uv_errno.h"

#include <errno.h>
#include <uv.h>

#define SAME(name)                                                                                 \
    case UV_##name: return name

int myco_os_errno_from_uv(int uv_error)
{
    switch (uv_error) {
        /* clang-format off */
    SAME(EACCES); SAME(EADDRINUSE); SAME(EADDRNOTAVAIL); SAME(EAFNOSUPPORT); SAME(EAGAIN);
    SAME(EBADF); SAME(EBUSY); SAME(ECANCELED); SAME(ECONNABORTED); SAME(ECONNREFUSED);
    SAME(ECONNRESET); SAME(EEXIST); SAME(EFBIG); SAME(EHOSTUNREACH); SAME(EINVAL); SAME(EISDIR);
    SAME(ELOOP); SAME(EMFILE); SAME(EMSGSIZE); SAME(ENAMETOOLONG); SAME(ENETDOWN);
    SAME(ENETUNREACH); SAME(ENOBUFS); SAME(ENOENT); SAME(ENOMEM); SAME(ENOSPC); SAME(ENOSYS);
    SAME(ENOTCONN); SAME(ENOTDIR); SAME(ENOTEMPTY); SAME(ENOTSOCK); SAME(ENOTSUP); SAME(EPERM);
    SAME(EPIPE); SAME(EROFS); SAME(ESRCH); SAME(ETIMEDOUT); SAME(EXDEV);
        /* clang-format on */
    default: /* The codes from UV_EAI_ADDRFAMILY downwards are libuv's own. */
        return uv_error > UV_EAI_ADDRFAMILY ? -uv_error : EIO;
    }
}
