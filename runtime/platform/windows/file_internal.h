/* What the Windows implementations of file.h, path.h and tree.h share. Wide paths come from
 * myco__os_wide_path(), and errors are negated errno values. */
#pragma once

#include <io.h>

#include "platform/file.h"
#include "platform/windows/wide.h"

#define MYCO__SHARE_ALL (FILE_SHARE_READ | FILE_SHARE_WRITE | FILE_SHARE_DELETE)
#define MYCO__NAME_SIZE (MAX_PATH * 3) /* enough for the name of any entry, in UTF-8 */

static inline HANDLE myco__os_handle(int fd)
{
    return (HANDLE)_get_osfhandle(fd);
}

/* Converts the result of a Windows call to the convention of file.h. */
static inline int myco__os_result(BOOL succeeded)
{
    return succeeded ? 0 : myco__os_last_error();
}

/* Opens an existing file or directory, without getting in the way of other users. */
int myco__os_open_existing(const wchar_t *path, DWORD access, DWORD attributes, HANDLE *handle);
int myco__os_open_existing_utf8(const char *path, DWORD access, HANDLE *handle);
int myco__os_handle_info(HANDLE handle, struct myco_os_file_info *info);
int64_t myco__os_unix_ns(FILETIME time);

/* These are the functions of file.h, for wide paths. */

int myco__os_open(const wchar_t *path, int flags, DWORD attributes);
int myco__os_path_info(const wchar_t *path, struct myco_os_file_info *info);
int myco__os_rename(const wchar_t *from, const wchar_t *to, int flags);
int myco__os_remove(const wchar_t *path);
int myco__os_sync_names(const wchar_t *directory);
/* During each visit, `path` is extended to the path of the entry. */
typedef int (*myco__os_visit)(const WIN32_FIND_DATAW *entry, void *data);
int myco__os_list(wchar_t path[MYCO__WIDE_PATH_MAX], myco__os_visit visit, void *data);

/* Sets up the attributes with which to create something that has the flags of file.h. The caller
 * frees attributes->lpSecurityDescriptor with LocalFree(). */
int myco__os_security_attributes(int flags, SECURITY_ATTRIBUTES *attributes);
