/* The service's side of service.h: its status, its controls and its log file.
 * service_setup.c has the installer's side. */
#include "platform/service.h"

#include <errno.h>
#include <io.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <uv.h>

#include "platform/file.h"
#include "platform/path.h"
#include "platform/process.h"
#include "platform/thread.h"
#include "platform/windows/error_message.h"
#include "platform/windows/program_internal.h"

#define WAIT_HINT_MS 60000 /* how long a start or a stop may take */
#define LOG_SIZE_MAX (10 * 1024 * 1024)
#define LOG_CHECK_MS 10000

static struct {
    SERVICE_STATUS_HANDLE handle; /* NULL unless this program is a service */
    myco_mutex mutex;             /* guards `state` */
    DWORD state;
    atomic_bool has_started, is_stop_requested;
    const char *log_path;
    int (*run)(void *data);
    void *data;
} service = {.mutex = MYCO_MUTEX_INIT};

/* ── Status and controls ── */

/* A service that has begun to stop never reports that it runs. */
static bool report(DWORD state, int exit_status)
{
    SERVICE_STATUS status = {.dwServiceType = SERVICE_WIN32_OWN_PROCESS,
        .dwCurrentState = state,
        .dwWin32ExitCode = exit_status ? ERROR_SERVICE_SPECIFIC_ERROR : NO_ERROR,
        .dwServiceSpecificExitCode = (DWORD)exit_status};
    if (state == SERVICE_RUNNING)
        status.dwControlsAccepted =
            SERVICE_ACCEPT_STOP | SERVICE_ACCEPT_PRESHUTDOWN | SERVICE_ACCEPT_PARAMCHANGE;
    if (state == SERVICE_START_PENDING || state == SERVICE_STOP_PENDING) {
        status.dwCheckPoint = 1;
        status.dwWaitHint = WAIT_HINT_MS;
    }
    myco_mutex_lock(&service.mutex);
    bool is_outdated = service.state == SERVICE_STOPPED ||
                       (service.state == SERVICE_STOP_PENDING && state != SERVICE_STOPPED);
    bool is_reported = is_outdated || SetServiceStatus(service.handle, &status);
    if (!is_outdated) service.state = state;
    myco_mutex_unlock(&service.mutex);
    return is_reported;
}

bool myco_os_service_notify(
    enum myco_os_service_state state, const char *status, char error[MYCO_OS_SERVICE_ERROR_MAX])
{
    /* The service runs even before the node is ready, because a starting one cannot be stopped. */
    DWORD reported = state == MYCO_OS_SERVICE_STOPPING ? SERVICE_STOP_PENDING : SERVICE_RUNNING;
    service.has_started = true;
    return !service.handle || report(reported, 0) ||
           myco__os_fail(error, MYCO_OS_SERVICE_ERROR_MAX, GetLastError(),
               "report the service's status", status);
}

static DWORD WINAPI on_control(DWORD control, DWORD event, void *event_data, void *context)
{
    (void)event, (void)event_data, (void)context;
    switch (control) {
    case SERVICE_CONTROL_STOP:
    case SERVICE_CONTROL_PRESHUTDOWN:
        service.is_stop_requested = true;
        (void)report(SERVICE_STOP_PENDING, 0); /* The service manager has its own timeout. */
        myco__os_deliver_request(MYCO_OS_REQUEST_STOP);
        return NO_ERROR;
    case SERVICE_CONTROL_PARAMCHANGE:
        myco__os_deliver_request(MYCO_OS_REQUEST_RELOAD);
        return NO_ERROR;
    case SERVICE_CONTROL_INTERROGATE: return NO_ERROR;
    default: return ERROR_CALL_NOT_IMPLEMENTED;
    }
}

/* ── The log file ── */

/* Points stdout and stderr at the log file. Returns 0 or a negated errno value. */
static int open_log(void)
{
    int fd = myco_os_file_open(service.log_path, MYCO_OS_WRITE | MYCO_OS_APPEND | MYCO_OS_CREATE);
    if (fd < 0) return fd;
    int targets[] = {MYCO_OS_STDOUT, MYCO_OS_STDERR, _fileno(stdout), _fileno(stderr)}, rc = 0;
    for (size_t i = 0; rc == 0 && i < ARRAYSIZE(targets); i++)
        if (targets[i] >= 0 && _dup2(fd, targets[i])) rc = -errno;
    myco_os_file_close(fd);
    return rc;
}

static void CALLBACK rotate_log(void *data, BOOLEAN is_timer)
{
    struct myco_os_file_info log;
    char old_path[MYCO_OS_PATH_MAX + 2];
    (void)data, (void)is_timer;
    if (myco_os_file_info(MYCO_OS_STDERR, &log) || log.size <= LOG_SIZE_MAX) return;
    snprintf(old_path, sizeof old_path, "%s.1", service.log_path);
    int rc = myco_os_rename(service.log_path, old_path, 0);
    if (rc == 0 || rc == -ENOENT) rc = open_log();
    if (rc) fprintf(stderr, "mycorrizal: cannot rotate %s: %s\n", service.log_path, strerror(-rc));
}

/* A service starts without standard handles, so its streams have no descriptors yet. Wine 8 cannot
 * reopen such streams. The node's log, which is written to the descriptor, works regardless. */
static bool start_log(void)
{
    HANDLE timer;
    if (freopen("NUL", "wb", stdout)) setvbuf(stdout, NULL, _IONBF, 0);
    if (freopen("NUL", "wb", stderr)) setvbuf(stderr, NULL, _IONBF, 0);
    return open_log() == 0 && CreateTimerQueueTimer(&timer, NULL, rotate_log, NULL, 0, LOG_CHECK_MS,
                                  WT_EXECUTEDEFAULT);
}

/* ── The service ── */

/* A service starts in the system directory, where a relative path must not lead. */
static bool enter_log_directory(void)
{
    char directory[MYCO_OS_PATH_MAX];
    int size = (int)(myco_os_path_name(service.log_path) - service.log_path);
    snprintf(directory, sizeof directory, "%.*s", size, service.log_path);
    int rc = uv_chdir(directory);
    if (rc) fprintf(stderr, "mycorrizal: cannot enter %s: %s\n", directory, uv_strerror(rc));
    return rc == 0;
}

static void WINAPI service_main(DWORD argc, wchar_t **argv)
{
    (void)argc;
    service.handle = RegisterServiceCtrlHandlerExW(argv[0], on_control, NULL);
    if (!service.handle) ExitProcess(GetLastError());
    (void)report(SERVICE_START_PENDING, 0); /* The service manager has its own timeout. */
    int status =
        start_log() && enter_log_directory() ? service.run(service.data) : ERROR_CANNOT_MAKE;
    /* The manager restarts a service whose process exits without having reported its stop. */
    if (status != 0 && service.has_started && !service.is_stop_requested) myco_os_exit_now(status);
    (void)report(SERVICE_STOPPED, status); /* The service manager has its own timeout. */
}

bool myco_os_service_run(
    const char *log_path, int (*run)(void *data), void *data, char error[MYCO_OS_SERVICE_ERROR_MAX])
{
    static wchar_t name[] = L""; /* ignored for a service that has its own process */
    const SERVICE_TABLE_ENTRYW table[] = {{name, service_main}, {NULL, NULL}};
    service.log_path = log_path;
    service.run = run;
    service.data = data;
    return StartServiceCtrlDispatcherW(table) ||
           myco__os_fail(error, MYCO_OS_SERVICE_ERROR_MAX, GetLastError(), "run as a service,",
               "which only the service control manager can start");
}
