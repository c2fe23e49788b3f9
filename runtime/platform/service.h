/* Running under the system's service manager: systemd, or the service control manager of Windows.
 * Strings are UTF-8. A function that fails returns false, and writes the reason to `error`. */
#pragma once

#include <stdbool.h>

#define MYCO_OS_SERVICE_ERROR_MAX 512

enum myco_os_service_state {
    MYCO_OS_SERVICE_RUNNING, /* The node is open. This does not revoke READY. */
    MYCO_OS_SERVICE_READY,
    MYCO_OS_SERVICE_STOPPING,
};

/* Reports the state, and one line of text, to the service manager that started this program, if there is one. */
bool myco_os_service_notify(
    enum myco_os_service_state state, const char *status, char error[MYCO_OS_SERVICE_ERROR_MAX]);

/* The rest is for Windows, and fails elsewhere: systemd runs ordinary programs from unit files. */

/* Connects to the service control manager, and calls `run`, which returns the exit status. The
 * manager's controls arrive through stop_request.h. A service has no console, so stdout and stderr
 * go to `log_path`, which is renamed to LOG_PATH.1 when it exceeds 10 MiB. */
bool myco_os_service_run(const char *log_path, int (*run)(void *data), void *data,
    char error[MYCO_OS_SERVICE_ERROR_MAX]);

/* Creates a directory that only the service `name`, administrators and the system can access. An
 * existing directory must belong to administrators or the system, and inherit no permissions. */
bool myco_os_service_create_directory(
    const char *name, const char *path, char error[MYCO_OS_SERVICE_ERROR_MAX]);

/* Registers a service that starts at boot, restarts after a failure, and runs as the unprivileged
 * account NT SERVICE\NAME. */
bool myco_os_service_install(const char *name, const char *description, const char *command_line,
    char error[MYCO_OS_SERVICE_ERROR_MAX]);

/* Starts the service, and waits until it runs. */
bool myco_os_service_start(const char *name, char error[MYCO_OS_SERVICE_ERROR_MAX]);

/* Stops the service, waits until it has stopped, and deletes it. */
bool myco_os_service_remove(const char *name, char error[MYCO_OS_SERVICE_ERROR_MAX]);
