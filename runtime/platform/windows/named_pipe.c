/* See named_pipe.h. One instance of the pipe waits for a client. When one connects, the system's
 * thread pool wakes the loop, which creates the next instance before it hands over this one. The
 * name therefore exists at all times, and a client that arrives in between waits its turn. */
#include "platform/named_pipe.h"

#include <io.h>
#include <stdbool.h>
#include <stdlib.h>
#include <uv.h>
#include <wchar.h>
/* These headers need uv.h. */
#include <aclapi.h>
#include <sddl.h>

#include "platform/windows/program_internal.h"
#include "platform/windows/wide.h"

#define BUFFER_SIZE (64 * 1024)

struct myco_os_pipe_listener {
    uv_async_t connected;
    HANDLE pipe, wait; /* `wait` watches the event in `connect`. */
    OVERLAPPED connect;
    bool is_pending; /* The system has yet to complete `connect`. */
    myco_os_pipe_cb on_connection;
    void *data;
    wchar_t name[257];
};

static int last_error(void)
{
    return uv_translate_sys_error((int)GetLastError());
}

/* ── Permissions ── */

union process_user {
    TOKEN_USER token;
    char bytes[sizeof(TOKEN_USER) + SECURITY_MAX_SID_SIZE];
};

static bool get_process_user(union process_user *user)
{
    HANDLE token;
    DWORD size;
    if (!OpenProcessToken(GetCurrentProcess(), TOKEN_QUERY, &token)) return false;
    bool is_known = GetTokenInformation(token, TokenUser, user, sizeof *user, &size);
    CloseHandle(token);
    return is_known;
}

/* Returns true for NT SERVICE\…, LocalSystem, LocalService and NetworkService. */
static bool is_service_account(PSID sid)
{
    static const SID_IDENTIFIER_AUTHORITY nt_authority = {SECURITY_NT_AUTHORITY};
    if (memcmp(GetSidIdentifierAuthority(sid), &nt_authority, sizeof nt_authority) != 0 ||
        *GetSidSubAuthorityCount(sid) == 0)
        return false;
    DWORD first = *GetSidSubAuthority(sid, 0);
    return first == SECURITY_SERVICE_ID_BASE_RID || first == SECURITY_LOCAL_SYSTEM_RID ||
           first == SECURITY_LOCAL_SERVICE_RID || first == SECURITY_NETWORK_SERVICE_RID;
}

/* The owner is explicit, because for an elevated process it would be the group Administrators. */
static bool create_security_descriptor(PSECURITY_DESCRIPTOR *descriptor)
{
    union process_user user;
    wchar_t *sid, text[512];
    if (!get_process_user(&user) || !ConvertSidToStringSidW(user.token.User.Sid, &sid))
        return false;
    swprintf(text, ARRAYSIZE(text), L"O:%lsD:P(A;;FA;;;%ls)%ls", sid, sid,
        is_service_account(user.token.User.Sid) ? L"(A;;FA;;;BA)" : L"");
    LocalFree(sid);
    return ConvertStringSecurityDescriptorToSecurityDescriptorW(
        text, SDDL_REVISION_1, descriptor, NULL);
}

int myco__os_create_pipe(const wchar_t *name, DWORD flags, HANDLE *pipe)
{
    SECURITY_ATTRIBUTES attributes = {.nLength = sizeof attributes};
    if (!create_security_descriptor(&attributes.lpSecurityDescriptor)) return last_error();
    *pipe = CreateNamedPipeW(name, PIPE_ACCESS_DUPLEX | flags,
        PIPE_TYPE_BYTE | PIPE_WAIT | PIPE_REJECT_REMOTE_CLIENTS, PIPE_UNLIMITED_INSTANCES,
        BUFFER_SIZE, BUFFER_SIZE, 0, &attributes);
    DWORD error = *pipe == INVALID_HANDLE_VALUE ? GetLastError() : ERROR_SUCCESS;
    LocalFree(attributes.lpSecurityDescriptor);
    if (error == ERROR_ACCESS_DENIED || error == ERROR_PIPE_BUSY) return UV_EADDRINUSE;
    return uv_translate_sys_error((int)error);
}

int myco_os_pipe_check_owner(intptr_t handle)
{
    union process_user user;
    PSID owner;
    PSECURITY_DESCRIPTOR descriptor;
    if (!get_process_user(&user)) return last_error();
    DWORD error = GetSecurityInfo((HANDLE)handle, SE_KERNEL_OBJECT, OWNER_SECURITY_INFORMATION,
        &owner, NULL, NULL, NULL, &descriptor);
    if (error) return uv_translate_sys_error((int)error);
    bool is_trusted = owner && (EqualSid(owner, user.token.User.Sid) || is_service_account(owner));
    LocalFree(descriptor);
    return is_trusted ? 0 : UV_EACCES;
}

/* ── Listening ── */

static void CALLBACK on_event(void *data, BOOLEAN is_timed_out)
{
    struct myco_os_pipe_listener *listener = data;
    (void)is_timed_out;
    uv_async_send(&listener->connected);
}

/* Waits for a client. Whatever the immediate result, on_connected() handles it. */
static void start_connect(struct myco_os_pipe_listener *listener)
{
    listener->is_pending =
        !ConnectNamedPipe(listener->pipe, &listener->connect) && GetLastError() == ERROR_IO_PENDING;
    if (!listener->is_pending) uv_async_send(&listener->connected);
}

static void on_connected(uv_async_t *async)
{
    struct myco_os_pipe_listener *listener = async->data;
    HANDLE connection = listener->pipe, next;
    if (listener->is_pending && !HasOverlappedIoCompleted(&listener->connect)) return;
    int result = myco__os_create_pipe(listener->name, FILE_FLAG_OVERLAPPED, &next);
    if (result == 0) {
        listener->pipe = next;
        result = _open_osfhandle((intptr_t)connection, 0);
        if (result < 0) CloseHandle(connection);
        if (result < 0) result = UV_EMFILE;
    } else {
        DisconnectNamedPipe(connection); /* Rejects this client, and reuses its instance. */
    }
    start_connect(listener);
    listener->on_connection(result, listener->data);
}

static void close_handles(struct myco_os_pipe_listener *listener)
{
    DWORD size;
    if (listener->wait) UnregisterWaitEx(listener->wait, INVALID_HANDLE_VALUE);
    if (listener->is_pending) CancelIoEx(listener->pipe, &listener->connect);
    /* The wait may have consumed the event, but then the operation is already complete. */
    if (listener->is_pending) GetOverlappedResult(listener->pipe, &listener->connect, &size, TRUE);
    if (listener->connect.hEvent) CloseHandle(listener->connect.hEvent);
    CloseHandle(listener->pipe);
}

static int watch_event(struct myco_os_pipe_listener *listener)
{
    HANDLE event = listener->connect.hEvent = CreateEventW(NULL, FALSE, FALSE, NULL), wait;
    if (!event || !RegisterWaitForSingleObject(
                      &wait, event, on_event, listener, INFINITE, WT_EXECUTEINWAITTHREAD))
        return last_error();
    listener->wait = wait;
    return 0;
}

static int open_listener(struct myco_os_pipe_listener *listener, uv_loop_t *loop, const char *name)
{
    if (myco__os_to_wide(name, listener->name, ARRAYSIZE(listener->name))) return UV_ENAMETOOLONG;
    int rc = myco__os_create_pipe(
        listener->name, FILE_FLAG_OVERLAPPED | FILE_FLAG_FIRST_PIPE_INSTANCE, &listener->pipe);
    if (rc) return rc;
    rc = watch_event(listener);
    if (rc == 0) rc = uv_async_init(loop, &listener->connected, on_connected);
    if (rc) close_handles(listener);
    return rc;
}

int myco_os_pipe_listen(struct myco_os_pipe_listener **result, uv_loop_t *loop, const char *name,
    myco_os_pipe_cb on_connection, void *data)
{
    struct myco_os_pipe_listener *listener = calloc(1, sizeof *listener);
    int rc = listener ? open_listener(listener, loop, name) : UV_ENOMEM;
    if (rc) {
        free(listener);
        return rc;
    }
    listener->connected.data = *result = listener;
    listener->on_connection = on_connection;
    listener->data = data;
    start_connect(listener);
    return 0;
}

static void on_closed(uv_handle_t *async)
{
    free(async->data);
}

void myco_os_pipe_close(struct myco_os_pipe_listener *listener)
{
    close_handles(listener);
    uv_close((uv_handle_t *)&listener->connected, on_closed);
}
