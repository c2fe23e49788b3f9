/* libuv's error codes are negated errno values on POSIX systems, but not on Windows. */
#pragma once

/* Returns the errno value for a negative UV_E… code, or EIO if the system has none. */
int myco_os_errno_from_uv(int uv_error);
