/* Renames, deletes and lists files.
 *
 * NTFS can replace and delete open files as POSIX does (Windows 10 1709 and later). Elsewhere, an
 * open file cannot be replaced, and a deleted one keeps its name until it is closed. On any file
 * system, a program such as a virus scanner can hold a file open in a way that prevents both.
 *
 * Names are changed through write-through handles, because only some file systems can flush a
 * directory. */
#include <errno.h>
#include <string.h>
#include <wchar.h>

#include "platform/clock.h"
#include "platform/windows/file_internal.h"

#define BUSY_WAIT_MS_MAX 1000
#define DELETED_PREFIX   L".mycorrizal-deleted-"

/* MinGW-w64's headers lack these. */
#define RENAME_INFO_EX      ((FILE_INFO_BY_HANDLE_CLASS)22)
#define DISPOSITION_INFO_EX ((FILE_INFO_BY_HANDLE_CLASS)21)
enum { RENAME_REPLACE = 1, RENAME_POSIX = 2 };
enum { DISPOSITION_DELETE = 1, DISPOSITION_POSIX = 2, DISPOSITION_IGNORE_READ_ONLY = 16 };

struct rename_info { /* FILE_RENAME_INFO */
    DWORD flags;
    HANDLE root;
    DWORD name_size;
    wchar_t name[MYCO__WIDE_PATH_MAX + 40];
};

/* Returns whether to retry after `result`. Windows cannot notify us when a file is closed. */
static bool wait_if_busy(int result, DWORD *waited_ms)
{
    if ((result != -EBUSY && result != -EACCES) || *waited_ms >= BUSY_WAIT_MS_MAX) return false;
    DWORD pause_ms = *waited_ms / 4 + 1;
    Sleep(pause_ms);
    *waited_ms += pause_ms;
    return true;
}

static int open_name(const wchar_t *path, DWORD attributes, HANDLE *handle)
{
    return myco__os_open_existing(
        path, DELETE, attributes | FILE_FLAG_OPEN_REPARSE_POINT | FILE_FLAG_WRITE_THROUGH, handle);
}

static bool rename_handle(HANDLE handle, FILE_INFO_BY_HANDLE_CLASS type, struct rename_info *info)
{
    info->name_size = (DWORD)(wcslen(info->name) * sizeof(wchar_t));
    return SetFileInformationByHandle(handle, type, info, sizeof *info);
}

static bool replace_as_posix(const wchar_t *from, const wchar_t *to)
{
    struct rename_info info = {.flags = RENAME_REPLACE | RENAME_POSIX};
    HANDLE handle;
    if (open_name(from, 0, &handle) < 0) return false;
    wcscpy(info.name, to);
    bool is_done = rename_handle(handle, RENAME_INFO_EX, &info);
    CloseHandle(handle);
    return is_done;
}

static int try_rename(const wchar_t *from, const wchar_t *to, int flags)
{
    DWORD replace = flags & MYCO_OS_EXCLUSIVE ? 0 : MOVEFILE_REPLACE_EXISTING;
    if (replace && replace_as_posix(from, to)) return 0;
    return myco__os_result(MoveFileExW(from, to, replace | MOVEFILE_WRITE_THROUGH));
}

int myco__os_rename(const wchar_t *from, const wchar_t *to, int flags)
{
    DWORD attributes = GetFileAttributesW(from), waited_ms = 0;
    if (attributes == INVALID_FILE_ATTRIBUTES) return myco__os_last_error();
    if (attributes & FILE_ATTRIBUTE_DIRECTORY) return try_rename(from, to, MYCO_OS_EXCLUSIVE);
    int result;
    while (wait_if_busy(result = try_rename(from, to, flags), &waited_ms)) continue;
    return result;
}

int myco_os_rename(const char *from, const char *to, int flags)
{
    wchar_t wide_from[MYCO__WIDE_PATH_MAX], wide_to[MYCO__WIDE_PATH_MAX];
    int result = myco__os_wide_path(from, wide_from);
    if (result == 0) result = myco__os_wide_path(to, wide_to);
    return result < 0 ? result : myco__os_rename(wide_from, wide_to, flags);
}

static bool remove_as_posix(const wchar_t *path)
{
    DWORD flags = DISPOSITION_DELETE | DISPOSITION_POSIX | DISPOSITION_IGNORE_READ_ONLY;
    HANDLE handle;
    if (open_name(path, 0, &handle) < 0) return false;
    bool is_done = SetFileInformationByHandle(handle, DISPOSITION_INFO_EX, &flags, sizeof flags);
    CloseHandle(handle);
    return is_done;
}

/* Marks a file for deletion, and renames it, so that its name is free even if it is still open. */
static int remove_when_closed(const wchar_t *path)
{
    struct rename_info info = {0};
    unsigned number[2];
    HANDLE handle;
    int result = open_name(path, FILE_FLAG_DELETE_ON_CLOSE, &handle);
    if (result < 0) return result;
    myco_os_random(number, sizeof number);
    wchar_t *name = wcsrchr(wcscpy(info.name, path), L'\\') + 1;
    swprintf(name, 40, DELETED_PREFIX L"%08x%08x", number[0], number[1]);
    /* If this fails, the file is still deleted. */
    (void)rename_handle(handle, FileRenameInfo, &info);
    CloseHandle(handle);
    return 0;
}

int myco__os_remove(const wchar_t *path)
{
    if (remove_as_posix(path)) return 0;
    DWORD attributes = GetFileAttributesW(path), waited_ms = 0;
    if (attributes == INVALID_FILE_ATTRIBUTES) return myco__os_last_error();
    if (attributes & FILE_ATTRIBUTE_DIRECTORY) return myco__os_result(RemoveDirectoryW(path));
    if (attributes & FILE_ATTRIBUTE_READONLY) SetFileAttributesW(path, FILE_ATTRIBUTE_NORMAL);
    int result;
    while (wait_if_busy(result = remove_when_closed(path), &waited_ms)) continue;
    return result;
}

int myco_os_remove(const char *path)
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    int result = myco__os_wide_path(path, wide);
    return result < 0 ? result : myco__os_remove(wide);
}

int myco_os_make_directory(const char *path, int flags)
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    SECURITY_ATTRIBUTES security;
    int result = myco__os_wide_path(path, wide);
    if (result == 0) result = myco__os_security_attributes(flags, &security);
    if (result < 0) return result;
    result = myco__os_result(CreateDirectoryW(wide, &security));
    LocalFree(security.lpSecurityDescriptor);
    /* The root of a drive or share is reported as inaccessible rather than as existing. */
    return result == -EACCES && GetFileAttributesW(wide) != INVALID_FILE_ATTRIBUTES ? -EEXIST
                                                                                    : result;
}

/* A write-through change can still be in the drive's cache. This flushes that too. */
int myco__os_sync_names(const wchar_t *directory)
{
    HANDLE handle;
    int result = myco__os_open_existing(directory, FILE_APPEND_DATA, 0, &handle);
    if (result < 0) return result;
    result = myco__os_result(FlushFileBuffers(handle));
    CloseHandle(handle);
    return result == -ENOSYS || result == -EINVAL ? 0 : result; /* as on network drives */
}

int myco_os_sync_names(const char *directory)
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    int result = myco__os_wide_path(directory, wide);
    return result < 0 ? result : myco__os_sync_names(wide);
}

static bool is_listed(const wchar_t *name)
{
    return wcscmp(name, L".") != 0 && wcscmp(name, L"..") != 0 &&
           wcsncmp(name, DELETED_PREFIX, wcslen(DELETED_PREFIX)) != 0;
}

int myco__os_list(wchar_t path[MYCO__WIDE_PATH_MAX], myco__os_visit visit, void *data)
{
    WIN32_FIND_DATAW entry;
    size_t size = wcslen(path);
    if (size + 1 + MAX_PATH > MYCO__WIDE_PATH_MAX) return -ENAMETOOLONG;
    if (path[size - 1] != L'\\') path[size++] = L'\\';
    wcscpy(path + size, L"*");
    HANDLE search = FindFirstFileExW(
        path, FindExInfoBasic, &entry, FindExSearchNameMatch, NULL, FIND_FIRST_EX_LARGE_FETCH);
    if (search == INVALID_HANDLE_VALUE) /* An empty root directory does not even have ".". */
        return GetLastError() == ERROR_FILE_NOT_FOUND ? 0 : myco__os_last_error();
    int result = 0;
    do {
        if (!is_listed(entry.cFileName)) continue;
        wcscpy(path + size, entry.cFileName);
        result = visit(&entry, data);
    } while (result == 0 && FindNextFileW(search, &entry));
    if (result == 0 && GetLastError() != ERROR_NO_MORE_FILES) result = myco__os_last_error();
    FindClose(search);
    return result;
}

struct listing {
    int (*visit)(const char *name, void *data);
    void *data;
};

static int visit_name(const WIN32_FIND_DATAW *entry, void *data)
{
    const struct listing *listing = data;
    char name[MYCO__NAME_SIZE];
    int result = myco__os_from_wide(entry->cFileName, name, sizeof name);
    return result < 0 ? result : listing->visit(name, listing->data);
}

int myco_os_list(const char *directory, int (*visit)(const char *name, void *data), void *data)
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    int result = myco__os_wide_path(directory, wide);
    return result < 0 ? result : myco__os_list(wide, visit_name, &(struct listing){visit, data});
}
