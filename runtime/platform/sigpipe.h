/* Writing to a connection that the peer has reset raises SIGPIPE, which kills the process, and
 * libuv's writes cannot suppress it. This code installs a signal handler instead of blocking or
 * ignoring the signal, because child programs would inherit either of those settings. Windows has
 * no such signal. */
#pragma once

/* Protects the calling thread from SIGPIPE, unless the host already handles or ignores it. On macOS,
 * that protects all threads. */
void myco_os_sigpipe_protect_thread(void);
/* Protects all threads from SIGPIPE. Only the project's own programs call this. */
void myco_os_sigpipe_ignore(void);
/* Ends the calling thread's protection, which a forked child must not inherit. */
void myco_os_sigpipe_unprotect_thread(void);
