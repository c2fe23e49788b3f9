#include "platform/windows/wide.h"

#include <errno.h>
#include <string.h>
#include <wchar.h>

#ifndef ERROR_DISK_QUOTA_EXCEEDED /* MinGW-w64 10 lacks it. */
#define ERROR_DISK_QUOTA_EXCEEDED 1295
#endif

int myco__os_last_error(void)
{
    switch (GetLastError()) {
    case ERROR_FILE_NOT_FOUND:
    case ERROR_PATH_NOT_FOUND:
    case ERROR_INVALID_DRIVE:
    case ERROR_INVALID_NAME:
    case ERROR_BAD_PATHNAME:
    case ERROR_BAD_NETPATH:
    case ERROR_BAD_NET_NAME:
    case ERROR_DELETE_PENDING: return -ENOENT;
    case ERROR_DIRECTORY: return -ENOTDIR;
    case ERROR_FILE_EXISTS:
    case ERROR_ALREADY_EXISTS: return -EEXIST;
    case ERROR_DIR_NOT_EMPTY: return -ENOTEMPTY;
    case ERROR_ACCESS_DENIED:
    case ERROR_NETWORK_ACCESS_DENIED:
    case ERROR_PRIVILEGE_NOT_HELD: return -EACCES;
    case ERROR_WRITE_PROTECT: return -EROFS;
    case ERROR_SHARING_VIOLATION:
    case ERROR_LOCK_VIOLATION:
    case ERROR_USER_MAPPED_FILE: return -EBUSY;
    case ERROR_DISK_FULL:
    case ERROR_DISK_QUOTA_EXCEEDED:
    case ERROR_HANDLE_DISK_FULL: return -ENOSPC;
    case ERROR_FILE_TOO_LARGE: return -EFBIG;
    case ERROR_NOT_ENOUGH_MEMORY:
    case ERROR_OUTOFMEMORY:
    case ERROR_NOT_ENOUGH_QUOTA: /* This quota, like the next, is one of memory. */
    case ERROR_WORKING_SET_QUOTA:
    case ERROR_COMMITMENT_LIMIT:
    case ERROR_NO_SYSTEM_RESOURCES: return -ENOMEM;
    case ERROR_TOO_MANY_OPEN_FILES: return -EMFILE;
    case ERROR_FILENAME_EXCED_RANGE:
    case ERROR_INSUFFICIENT_BUFFER: return -ENAMETOOLONG;
    case ERROR_NO_UNICODE_TRANSLATION: return -EILSEQ;
    case ERROR_INVALID_PARAMETER: return -EINVAL;
    case ERROR_INVALID_HANDLE: return -EBADF;
    case ERROR_NOT_SAME_DEVICE: return -EXDEV;
    case ERROR_BROKEN_PIPE:
    case ERROR_NO_DATA: return -EPIPE;
    case ERROR_INVALID_FUNCTION:
    case ERROR_NOT_SUPPORTED:
    case ERROR_CALL_NOT_IMPLEMENTED: return -ENOSYS;
    default: return -EIO;
    }
}

int myco__os_to_wide(const char *text, wchar_t *wide, size_t size)
{
    int count = MultiByteToWideChar(CP_UTF8, MB_ERR_INVALID_CHARS, text, -1, wide, (int)size);
    return count ? 0 : myco__os_last_error();
}

int myco__os_from_wide(const wchar_t *wide, char *text, size_t size)
{
    int count = WideCharToMultiByte(CP_UTF8, 0, wide, -1, text, (int)size, NULL, NULL);
    return count ? 0 : myco__os_last_error();
}

static bool has_prefix(const wchar_t *path, const wchar_t *prefix)
{
    return wcsncmp(path, prefix, wcslen(prefix)) == 0;
}

/* Windows takes a path with the prefix literally, so '/', "." and ".." are resolved first. */
int myco__os_wide_path(const char *path, wchar_t wide[MYCO__WIDE_PATH_MAX])
{
    wchar_t given[MYCO_OS_PATH_MAX];
    int result = *path ? myco__os_to_wide(path, given, MYCO_OS_PATH_MAX) : -ENOENT;
    if (result < 0) return result;
    DWORD size = GetFullPathNameW(given, MYCO_OS_PATH_MAX, wide, NULL);
    if (size == 0) return myco__os_last_error();
    if (size >= MYCO_OS_PATH_MAX) return -ENAMETOOLONG;
    if (has_prefix(wide, L"\\\\?\\") || has_prefix(wide, L"\\\\.\\")) return 0;

    bool is_share = has_prefix(wide, L"\\\\"); /* \\server becomes \\?\UNC\server. */
    const wchar_t *prefix = is_share ? L"\\\\?\\UNC" : L"\\\\?\\";
    wmemmove(wide + wcslen(prefix), wide + is_share, size + 1 - is_share);
    wmemcpy(wide, prefix, wcslen(prefix));
    return 0;
}

int myco__os_from_wide_path(const wchar_t *wide, char path[MYCO_OS_PATH_MAX])
{
    bool is_share = has_prefix(wide, L"\\\\?\\UNC\\");
    if (is_share)
        wide += wcslen(L"\\\\?\\UN"); /* The 'C' makes space for the first separator. */
    else if (has_prefix(wide, L"\\\\?\\") && wide[4] && wide[5] == L':')
        wide += wcslen(L"\\\\?\\");
    int result = myco__os_from_wide(wide, path, MYCO_OS_PATH_MAX);
    if (result < 0) return result;
    if (is_share) path[0] = '/';
    while ((path = strchr(path, '\\'))) *path = '/';
    return 0;
}
