/* See stop_request.h. Requests arrive on other threads, which set an event.
 *
 * Windows has no SIGTERM, and a console event goes to every process on the console. To stop a
 * single process, connect to its pipe \\.\pipe\mycorrizal-stop-PID. lua/mycorrizal/io/platform.lua
 * follows the same convention. */
#include "platform/stop_request.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <uv.h>
#include <wchar.h>

#include "platform/process.h"
#include "platform/thread.h"
#include "platform/windows/program_internal.h"

static _Atomic(HANDLE) stop_event, reload_event;
static atomic_int exit_status = -1; /* Unless it is negative, a stop request exits with it. */

void myco__os_deliver_request(enum myco_os_request request)
{
    if (request == MYCO_OS_REQUEST_RELOAD) {
        if (reload_event) SetEvent(reload_event);
    } else if (exit_status >= 0 || !stop_event) {
        myco_os_exit_now(exit_status >= 0 ? exit_status : EXIT_FAILURE);
    } else {
        SetEvent(stop_event);
    }
}

static BOOL WINAPI on_console_event(DWORD event)
{
    /* Only services receive the other events, and their manager reports a shutdown itself. */
    if (event != CTRL_C_EVENT && event != CTRL_BREAK_EVENT && event != CTRL_CLOSE_EVENT)
        return FALSE;
    myco__os_deliver_request(MYCO_OS_REQUEST_STOP);
    /* Windows terminates the process when this handler returns, or else after five seconds. */
    if (event == CTRL_CLOSE_EVENT) Sleep(INFINITE);
    return TRUE;
}

static void *serve_stop_pipe(void *pipe)
{
    /* The errors mean that the client was faster, and has connected or even closed already. */
    while (ConnectNamedPipe(pipe, NULL) || GetLastError() == ERROR_PIPE_CONNECTED ||
           GetLastError() == ERROR_NO_DATA) {
        myco__os_deliver_request(MYCO_OS_REQUEST_STOP);
        DisconnectNamedPipe(pipe);
    }
    return NULL;
}

static int listen_on_stop_pipe(void)
{
    wchar_t name[64];
    HANDLE pipe;
    swprintf(name, ARRAYSIZE(name), L"\\\\.\\pipe\\mycorrizal-stop-%lu", GetCurrentProcessId());
    int rc = myco__os_create_pipe(name, FILE_FLAG_FIRST_PIPE_INSTANCE, &pipe);
    /* The name is predictable. Another user who takes it must not prevent a service's start. */
    if (rc) return rc == UV_EADDRINUSE ? 0 : rc;
    if (myco_thread_start(NULL, serve_stop_pipe, pipe) == 0) return 0;
    CloseHandle(pipe);
    return UV_ENOMEM;
}

int myco_os_catch_reload_requests(void)
{
    reload_event = CreateEventW(NULL, FALSE, FALSE, NULL);
    return reload_event ? 0 : uv_translate_sys_error((int)GetLastError());
}

int myco_os_catch_stop_requests(void)
{
    stop_event = CreateEventW(NULL, TRUE, FALSE, NULL);
    if (!stop_event || !SetConsoleCtrlHandler(on_console_event, TRUE))
        return uv_translate_sys_error((int)GetLastError());
    return listen_on_stop_pipe();
}

enum myco_os_request myco_os_wait_for_request(unsigned wait_ms)
{
    switch (WaitForMultipleObjects(2, (HANDLE[]){stop_event, reload_event}, FALSE, wait_ms)) {
    case WAIT_OBJECT_0: return MYCO_OS_REQUEST_STOP;
    case WAIT_OBJECT_0 + 1: return MYCO_OS_REQUEST_RELOAD;
    default: return MYCO_OS_REQUEST_NONE;
    }
}

void myco_os_exit_on_stop_request(int status)
{
    exit_status = status;
}
