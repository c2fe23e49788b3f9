/* Requests from outside the process that a program stop, or reload its configuration. Only the
 * project's own programs catch them. Errors are negative UV_E… codes.
 *
 *     Request   POSIX             Windows
 *     stop      SIGTERM, SIGINT   Ctrl-C, Ctrl-Break, closing the console, service stop, shutdown
 *     reload    SIGHUP            the service control PARAMCHANGE */
#pragma once

enum myco_os_request { MYCO_OS_REQUEST_NONE, MYCO_OS_REQUEST_STOP, MYCO_OS_REQUEST_RELOAD };

/* After these calls, a request does not terminate the process, but waits to be collected. */
int myco_os_catch_reload_requests(void);
int myco_os_catch_stop_requests(void);

/* Waits up to `wait_ms` for a request, once both kinds are caught. It may return early without
 * one. A stop takes precedence. Reloads that are pending together are reported as one. */
enum myco_os_request myco_os_wait_for_request(unsigned wait_ms);

/* Makes any further stop request exit the process immediately, with `status`. */
void myco_os_exit_on_stop_request(int status);
