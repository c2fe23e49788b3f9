/* Private files. Their access control list (ACL) inherits nothing, and admits only the user who
 * created them, and the accounts that correspond to root: SYSTEM and the administrators. A file is
 * still private if an administrator has admitted the account of a service. */
#include <errno.h>
#include <string.h>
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

/* Returns whether `sid` is NT SERVICE\NAME. The group of all services has a shorter one. */
static bool is_one_service(PSID sid)
{
    static const SID_IDENTIFIER_AUTHORITY nt = {SECURITY_NT_AUTHORITY};
    return memcmp(GetSidIdentifierAuthority(sid), &nt, sizeof nt) == 0 &&
           *GetSidSubAuthorityCount(sid) == SECURITY_SERVICE_ID_RID_COUNT &&
           *GetSidSubAuthority(sid, 0) == SECURITY_SERVICE_ID_BASE_RID;
}

static bool admits_other_user(ACL *acl, PSID owner, PSID user)
{
    ACCESS_ALLOWED_ACE *entry;
    for (DWORD i = 0; GetAce(acl, i, (void **)&entry); i++) {
        PSID sid = &entry->SidStart;
        if (entry->Header.AceType != ACCESS_ALLOWED_ACE_TYPE || !(entry->Mask & CONTENT_ACCESS))
            continue;
        if (!(owner && EqualSid(sid, owner)) && !EqualSid(sid, user) &&
            !IsWellKnownSid(sid, WinLocalSystemSid) &&
            !IsWellKnownSid(sid, WinBuiltinAdministratorsSid) &&
            !IsWellKnownSid(sid, WinCreatorOwnerSid) &&
            !IsWellKnownSid(sid, WinCreatorOwnerRightsSid) && !is_one_service(sid))
            return true;
    }
    return false;
}

static int check_private(HANDLE handle, bool *is_private)
{
    union user user;
    PSECURITY_DESCRIPTOR descriptor;
    PSID owner;
    ACL *acl;
    int result = get_current_user(&user);
    if (result == 0)
        result = acl_result(GetSecurityInfo(handle, SE_FILE_OBJECT,
            OWNER_SECURITY_INFORMATION | DACL_SECURITY_INFORMATION, &owner, NULL, &acl, NULL,
            &descriptor));
    if (result < 0) return result;
    /* A file without an ACL, as on FAT, admits everyone. */
    *is_private = acl && !admits_other_user(acl, owner, user.token.User.Sid);
    LocalFree(descriptor);
    return 0;
}

bool myco_os_file_is_private(int fd)
{
    bool is_private;
    return check_private(myco__os_handle(fd), &is_private) < 0 || is_private;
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

/* Lets a private file inherit from its directory too, provided that it then stays private. */
static int inherit_if_private(HANDLE file, HANDLE directory)
{
    SECURITY_ATTRIBUTES security;
    bool is_private;
    int result = check_private(directory, &is_private);
    if (result < 0 || !is_private) return result;
    result = myco__os_security_attributes(MYCO_OS_PRIVATE, &security);
    if (result < 0) return result;
    SetSecurityDescriptorControl(security.lpSecurityDescriptor, SE_DACL_PROTECTED, 0);
    return set_acl(file, security.lpSecurityDescriptor);
}

static int copy_acl(HANDLE file, HANDLE old)
{
    PSECURITY_DESCRIPTOR descriptor;
    int result = acl_result(GetSecurityInfo(
        old, SE_FILE_OBJECT, DACL_SECURITY_INFORMATION, NULL, NULL, NULL, NULL, &descriptor));
    return result < 0 ? result : set_acl(file, descriptor);
}

/* The ACL alone decides who can read a file, so the owner is left as it is. */
int myco_os_file_inherit_owner(int fd, const char *directory, const char *path)
{
    HANDLE file, model;
    int result = myco__os_open_existing_utf8(path, READ_CONTROL, &model);
    bool is_new = result == -ENOENT;
    if (is_new) result = myco__os_open_existing_utf8(directory, READ_CONTROL, &model);
    if (result < 0) return result;
    result = reopen_for_acl(fd, &file);
    if (result == 0) {
        result = is_new ? inherit_if_private(file, model) : copy_acl(file, model);
        CloseHandle(file);
    }
    CloseHandle(model);
    return result;
}
