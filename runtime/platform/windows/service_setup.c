/* The installer's side of service.h: registers, starts and removes a service. */
#include <stdio.h>
#include <wchar.h>
#include <windows.h>
/* These headers need the one above. */
#include <aclapi.h>
#include <sddl.h>
#include <wincrypt.h>

#include "platform/service.h"
#include "platform/windows/error_message.h"
#include "platform/windows/wide.h"

#define NAME_MAX_CHARS   257
#define RESTART_DELAY_MS 2000
#define PENDING_MS_MAX   60000 /* how long a start or a stop may take */
#define POLL_MS          100

/* The steps below return an error code of Windows, which this function reports. */
static bool check(DWORD code, const char *operation, const char *object, char *error)
{
    return code == ERROR_SUCCESS ||
           myco__os_fail(error, MYCO_OS_SERVICE_ERROR_MAX, code, operation, object);
}

static DWORD error_unless(BOOL succeeded)
{
    return succeeded ? ERROR_SUCCESS : GetLastError();
}

/* ── The service's directory ── */

/* The SID of NT SERVICE\NAME is the SHA-1 hash of the name in capitals, as `sc showsid` shows.
 * Unlike a lookup, this works before the service exists. */
static DWORD describe_permissions(const char *name, PSECURITY_DESCRIPTOR *descriptor)
{
    wchar_t wide[NAME_MAX_CHARS], text[256];
    DWORD hash[5], size = sizeof hash;
    if (myco__os_to_wide(name, wide, ARRAYSIZE(wide))) return ERROR_INVALID_NAME;
    _wcsupr(wide);
    if (!CryptHashCertificate(0, CALG_SHA1, 0, (const BYTE *)wide,
            (DWORD)(wcslen(wide) * sizeof *wide), (BYTE *)hash, &size))
        return GetLastError();
    swprintf(text, ARRAYSIZE(text),
        L"O:BAD:P(A;OICI;FA;;;BA)(A;OICI;FA;;;SY)(A;OICI;FA;;;S-1-5-80-%lu-%lu-%lu-%lu-%lu)",
        hash[0], hash[1], hash[2], hash[3], hash[4]);
    return error_unless(ConvertStringSecurityDescriptorToSecurityDescriptorW(
        text, SDDL_REVISION_1, descriptor, NULL));
}

/* Any user can create a directory in ProgramData, and can add files to one that inherits its
 * permissions. Such a directory may contain a planted configuration or data. */
static DWORD check_existing_directory(HANDLE directory)
{
    PSID owner;
    PSECURITY_DESCRIPTOR found;
    SECURITY_DESCRIPTOR_CONTROL control = 0;
    DWORD code = GetSecurityInfo(directory, SE_FILE_OBJECT,
        OWNER_SECURITY_INFORMATION | DACL_SECURITY_INFORMATION, &owner, NULL, NULL, NULL, &found);
    if (code) return code;
    GetSecurityDescriptorControl(found, &control, &(DWORD){0});
    bool is_trusted = (control & SE_DACL_PROTECTED) && owner &&
                      (IsWellKnownSid(owner, WinBuiltinAdministratorsSid) ||
                          IsWellKnownSid(owner, WinLocalSystemSid));
    LocalFree(found);
    return is_trusted ? ERROR_SUCCESS : ERROR_ALREADY_EXISTS;
}

static DWORD create_directory(const char *path, PSECURITY_DESCRIPTOR descriptor)
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    SECURITY_ATTRIBUTES attributes = {sizeof attributes, descriptor, FALSE};
    if (myco__os_wide_path(path, wide)) return ERROR_INVALID_NAME;
    DWORD code = error_unless(CreateDirectoryW(wide, &attributes));
    if (code != ERROR_ALREADY_EXISTS) return code;
    HANDLE directory =
        CreateFileW(wide, READ_CONTROL, FILE_SHARE_READ | FILE_SHARE_WRITE | FILE_SHARE_DELETE,
            NULL, OPEN_EXISTING, FILE_FLAG_BACKUP_SEMANTICS | FILE_FLAG_OPEN_REPARSE_POINT, NULL);
    if (directory == INVALID_HANDLE_VALUE) return GetLastError();
    code = check_existing_directory(directory);
    CloseHandle(directory);
    return code;
}

bool myco_os_service_create_directory(
    const char *name, const char *path, char error[MYCO_OS_SERVICE_ERROR_MAX])
{
    PSECURITY_DESCRIPTOR descriptor = NULL;
    DWORD code = describe_permissions(name, &descriptor);
    if (code == ERROR_SUCCESS) code = create_directory(path, descriptor);
    LocalFree(descriptor);
    if (code != ERROR_ALREADY_EXISTS) return check(code, "create the directory", path, error);
    snprintf(error, MYCO_OS_SERVICE_ERROR_MAX,
        "the directory %s already exists, and other users may have written to it: move it away",
        path);
    return false;
}

/* ── Installing ── */

static DWORD configure(SC_HANDLE service, wchar_t *description)
{
    SC_ACTION restart = {SC_ACTION_RESTART, RESTART_DELAY_MS}; /* The last action is repeated. */
    SERVICE_FAILURE_ACTIONSW actions = {
        .dwResetPeriod = INFINITE, .cActions = 1, .lpsaActions = &restart};
    SERVICE_PRESHUTDOWN_INFO shutdown = {PENDING_MS_MAX};
    SERVICE_DESCRIPTIONW text = {description};
    return error_unless(ChangeServiceConfig2W(service, SERVICE_CONFIG_DESCRIPTION, &text) &&
                        ChangeServiceConfig2W(service, SERVICE_CONFIG_FAILURE_ACTIONS, &actions) &&
                        ChangeServiceConfig2W(service, SERVICE_CONFIG_PRESHUTDOWN_INFO, &shutdown));
}

static DWORD create_service(
    SC_HANDLE manager, const char *name, const char *description, const char *command_line)
{
    wchar_t wide_name[NAME_MAX_CHARS], wide_description[NAME_MAX_CHARS], wide_line[8192];
    wchar_t account[NAME_MAX_CHARS + 16];
    if (myco__os_to_wide(name, wide_name, ARRAYSIZE(wide_name)) ||
        myco__os_to_wide(description, wide_description, ARRAYSIZE(wide_description)) ||
        myco__os_to_wide(command_line, wide_line, ARRAYSIZE(wide_line)))
        return ERROR_INVALID_PARAMETER;
    swprintf(account, ARRAYSIZE(account), L"NT SERVICE\\%ls", wide_name);
    SC_HANDLE service = CreateServiceW(manager, wide_name, wide_description, SERVICE_ALL_ACCESS,
        SERVICE_WIN32_OWN_PROCESS, SERVICE_AUTO_START, SERVICE_ERROR_NORMAL, wide_line, NULL, NULL,
        NULL, account, NULL);
    if (!service) return GetLastError();
    DWORD code = configure(service, wide_description);
    if (code) DeleteService(service);
    CloseServiceHandle(service);
    return code;
}

bool myco_os_service_install(const char *name, const char *description, const char *command_line,
    char error[MYCO_OS_SERVICE_ERROR_MAX])
{
    SC_HANDLE manager = OpenSCManagerW(NULL, NULL, SC_MANAGER_CREATE_SERVICE);
    DWORD code =
        manager ? create_service(manager, name, description, command_line) : GetLastError();
    if (manager) CloseServiceHandle(manager);
    return check(code, "create the service", name, error);
}

/* ── Starting and removing ── */

static DWORD with_service(const char *name, DWORD access, DWORD (*step)(SC_HANDLE service))
{
    wchar_t wide[NAME_MAX_CHARS];
    if (myco__os_to_wide(name, wide, ARRAYSIZE(wide))) return ERROR_INVALID_NAME;
    SC_HANDLE manager = OpenSCManagerW(NULL, NULL, SC_MANAGER_CONNECT);
    if (!manager) return GetLastError();
    SC_HANDLE service = OpenServiceW(manager, wide, access | SERVICE_QUERY_STATUS);
    DWORD code = service ? step(service) : GetLastError();
    if (service) CloseServiceHandle(service);
    CloseServiceHandle(manager);
    return code;
}

/* Waits until the service runs or has stopped. */
static DWORD await_steady_state(SC_HANDLE service, SERVICE_STATUS *status)
{
    for (unsigned waited_ms = 0; waited_ms < PENDING_MS_MAX; waited_ms += POLL_MS) {
        if (!QueryServiceStatus(service, status)) return GetLastError();
        if (status->dwCurrentState == SERVICE_RUNNING || status->dwCurrentState == SERVICE_STOPPED)
            return ERROR_SUCCESS;
        Sleep(POLL_MS);
    }
    return ERROR_SERVICE_REQUEST_TIMEOUT;
}

static DWORD start(SC_HANDLE service)
{
    SERVICE_STATUS status;
    if (!StartServiceW(service, 0, NULL)) return GetLastError();
    DWORD code = await_steady_state(service, &status);
    return code || status.dwCurrentState == SERVICE_RUNNING ? code : ERROR_SERVICE_NOT_ACTIVE;
}

static DWORD stop_and_delete(SC_HANDLE service)
{
    SERVICE_STATUS status;
    DWORD code = await_steady_state(service, &status);
    if (code == ERROR_SUCCESS && status.dwCurrentState == SERVICE_RUNNING) {
        code = error_unless(ControlService(service, SERVICE_CONTROL_STOP, &status));
        if (code == ERROR_SUCCESS) code = await_steady_state(service, &status);
    }
    return code ? code : error_unless(DeleteService(service));
}

bool myco_os_service_start(const char *name, char error[MYCO_OS_SERVICE_ERROR_MAX])
{
    return check(with_service(name, SERVICE_START, start), "start the service", name, error);
}

bool myco_os_service_remove(const char *name, char error[MYCO_OS_SERVICE_ERROR_MAX])
{
    return check(with_service(name, SERVICE_STOP | DELETE, stop_and_delete), "remove the service",
        name, error);
}
