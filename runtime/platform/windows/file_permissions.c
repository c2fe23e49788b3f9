/* Private files. Their access control list (ACL) inherits nothing, and admits only the user who
 * created them, and the accounts that correspond to root: SYSTEM and the administrators. */
#include <errno.h>
#include <wchar.h>

#include "platform/windows/file_internal.h"

#include <aclapi.h>
#include <sddl.h>

#define CONTENT_ACCESS                                                                             \
    (FILE_READ_DATA | FILE_WRITE_DATA | FILE_APPEND_DATA | WRITE_DAC | WRITE_OWNER |               \
        GENERIC_READ | GENERIC_WRITE | GENERIC_ALL)

const char myco_os_make_private_command[] = "icacls /inheritance:r /grant:r %USERNAME%:F";

union user {
    TOKEN_USER token;
    char space[sizeof(TOKEN_USER) + SECURITY_MAX_SID_SIZE];
};

static int get_current_user(union user *user)
{
    HANDLE token;
    DWORD size;
    if (!OpenProcessToken(GetCurrentProcess(), TOKEN_QUERY, &token)) return myco__os_last_error();
    int result = myco__os_result(GetTokenInformation(token, TokenUser, user, sizeof *user, &size));
    CloseHandle(token);
    return result;
}

int myco__os_security_attributes(int flags, SECURITY_ATTRIBUTES *attributes)
{
    union user user;
    wchar_t *sid, text[256];
    *attributes = (SECURITY_ATTRIBUTES){.nLength = sizeof *attributes};
    if (!(flags & MYCO_OS_PRIVATE)) return 0;
    int result = get_current_user(&user);
    if (result < 0) return result;
    if (!ConvertSidToStringSidW(user.token.User.Sid, &sid)) return myco__os_last_error();
    swprintf(text, sizeof text / sizeof *text,
        L"D:P(A;OICI;FA;;;%ls)(A;OICI;FA;;;SY)(A;OICI;FA;;;BA)", sid);
    LocalFree(sid);
    return myco__os_result(ConvertStringSecurityDescriptorToSecurityDescriptorW(
        text, SDDL_REVISION_1, &attributes->lpSecurityDescriptor, NULL));
}

/* The functions of <aclapi.h> return their error. */
static int acl_result(DWORD error)
{
    SetLastError(error);
    return myco__os_result(error == ERROR_SUCCESS);
}

static bool admits_other_user(ACL *acl, PSID owner, PSID user)
{
    ACCESS_ALLOWED_ACE *entry;
    for (DWORD i = 0; GetAce(acl, i, (void **)&entry); i++) {
        PSID sid = &entry->SidStart;
        if (entry->Header.AceType != ACCESS_ALLOWED_ACE_TYPE ||
            (entry->Header.AceFlags & INHERIT_ONLY_ACE) || !(entry->Mask & CONTENT_ACCESS))
            continue;
        if (!(owner && EqualSid(sid, owner)) && !EqualSid(sid, user) &&
            !IsWellKnownSid(sid, WinLocalSystemSid) &&
            !IsWellKnownSid(sid, WinBuiltinAdministratorsSid) &&
            !IsWellKnownSid(sid, WinCreatorOwnerRightsSid))
            return true;
    }
    return false;
}

bool myco_os_file_is_private(int fd)
{
    union user user;
    PSECURITY_DESCRIPTOR descriptor;
    PSID owner;
    ACL *acl;
    if (get_current_user(&user) < 0 || GetSecurityInfo(myco__os_handle(fd), SE_FILE_OBJECT,
                                           OWNER_SECURITY_INFORMATION | DACL_SECURITY_INFORMATION,
                                           &owner, NULL, &acl, NULL, &descriptor) != ERROR_SUCCESS)
        return true;
    /* A file without an ACL, as on FAT, admits everyone. */
    bool is_private = acl && !admits_other_user(acl, owner, user.token.User.Sid);
    LocalFree(descriptor);
    return is_private;
}

/* Gives a file the ACL of `descriptor`, which it frees. */
static int set_acl(HANDLE handle, PSECURITY_DESCRIPTOR descriptor)
{
    SECURITY_DESCRIPTOR_CONTROL control = 0;
    DWORD revision;
    BOOL is_present, is_default;
    ACL *acl = NULL;
    int result =
        myco__os_result(GetSecurityDescriptorControl(descriptor, &control, &revision) &&
                        GetSecurityDescriptorDacl(descriptor, &is_present, &acl, &is_default));
    DWORD inheritance = control & SE_DACL_PROTECTED ? PROTECTED_DACL_SECURITY_INFORMATION
                                                    : UNPROTECTED_DACL_SECURITY_INFORMATION;
    if (result == 0 && acl)
        result = acl_result(SetSecurityInfo(handle, SE_FILE_OBJECT,
            DACL_SECURITY_INFORMATION | inheritance, NULL, NULL, acl, NULL));
    LocalFree(descriptor);
    return result;
}

static int make_private(HANDLE handle)
{
    SECURITY_ATTRIBUTES security;
    int result = myco__os_security_attributes(MYCO_OS_PRIVATE, &security);
    return result < 0 ? result : set_acl(handle, security.lpSecurityDescriptor);
}

/* A handle for reading and writing lacks the right to change the ACL. */
static int reopen_for_acl(int fd, HANDLE *handle)
{
    *handle = ReOpenFile(myco__os_handle(fd), READ_CONTROL | WRITE_DAC, MYCO__SHARE_ALL, 0);
    return myco__os_result(*handle != INVALID_HANDLE_VALUE);
}

int myco_os_file_make_private(int fd)
{
    HANDLE handle;
    int result = reopen_for_acl(fd, &handle);
    if (result < 0) return result;
    result = make_private(handle);
    CloseHandle(handle);
    return result;
}

int myco_os_path_make_private(const char *path)
{
    HANDLE handle;
    int result = myco__os_open_existing_utf8(path, READ_CONTROL | WRITE_DAC, &handle);
    if (result < 0) return result;
    result = make_private(handle);
    CloseHandle(handle);
    return result;
}

static int copy_acl(HANDLE from, int to_fd)
{
    PSECURITY_DESCRIPTOR descriptor;
    HANDLE to;
    int result = reopen_for_acl(to_fd, &to);
    if (result < 0) return result;
    result = acl_result(GetSecurityInfo(
        from, SE_FILE_OBJECT, DACL_SECURITY_INFORMATION, NULL, NULL, NULL, NULL, &descriptor));
    if (result == 0) result = set_acl(to, descriptor);
    CloseHandle(to);
    return result;
}

/* The ACL alone decides who can read a file, so the owner is left as it is. */
int myco_os_file_inherit_owner(int fd, const char *directory, const char *path)
{
    HANDLE old;
    (void)directory;
    int result = myco__os_open_existing_utf8(path, READ_CONTROL, &old);
    if (result < 0) return result == -ENOENT ? 0 : result;
    result = copy_acl(old, fd);
    CloseHandle(old);
    return result;
}
