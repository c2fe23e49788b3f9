#include "platform/path.h"

#include <errno.h>
#include <string.h>

#include "platform/text.h"
#include "platform/windows/file_internal.h"

bool myco_os_is_separator(char c)
{
    return c == '/' || c == '\\';
}

static bool has_drive(const char *path)
{
    return (path[0] | 0x20) >= 'a' && (path[0] | 0x20) <= 'z' && path[1] == ':';
}

static bool has_two_separators(const char *path)
{
    return myco_os_is_separator(path[0]) && myco_os_is_separator(path[1]);
}

/* "C:data" and "/data" are not absolute. */
bool myco_os_path_is_absolute(const char *path)
{
    return has_drive(path) ? myco_os_is_separator(path[2]) : has_two_separators(path);
}

static size_t skip_components(const char *path, size_t at, int count)
{
    while (count-- > 0) {
        at += strcspn(path + at, "/\\");
        if (path[at]) at++;
    }
    return at;
}

size_t myco_os_path_root_size(const char *path)
{
    if (has_drive(path)) return myco_os_is_separator(path[2]) ? 3 : 2;
    if (!has_two_separators(path)) return myco_os_is_separator(path[0]);
    /* Both \\server\share\ and \\?\C:\ have two components, but \\?\UNC\server\share\ has four. */
    bool is_prefixed_share = path[2] == '?' && myco_os_is_separator(path[3]) &&
                             myco_strncasecmp(path + 4, "UNC", 3) == 0;
    return skip_components(path, 2, is_prefixed_share ? 4 : 2);
}

int myco_os_absolute_path(const char *path, char absolute[MYCO_OS_PATH_MAX])
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    int result = myco__os_wide_path(*path ? path : ".", wide);
    return result < 0 ? result : myco__os_from_wide_path(wide, absolute);
}

/* Converts the result of a Windows call that returns the size that its path needs. */
static int convert_result(DWORD size, const wchar_t *wide, char path[MYCO_OS_PATH_MAX])
{
    if (size == 0) return myco__os_last_error();
    return size >= MYCO__WIDE_PATH_MAX ? -ENAMETOOLONG : myco__os_from_wide_path(wide, path);
}

int myco_os_real_path(const char *path, char real[MYCO_OS_PATH_MAX])
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    HANDLE handle;
    int result = myco__os_open_existing_utf8(path, FILE_READ_ATTRIBUTES, &handle);
    if (result < 0) return result;
    DWORD size = GetFinalPathNameByHandleW(handle, wide, MYCO__WIDE_PATH_MAX, VOLUME_NAME_DOS);
    CloseHandle(handle);
    /* Some file systems, such as RAM disks, cannot tell. Links then stay unresolved. */
    return size == 0 ? myco_os_absolute_path(path, real) : convert_result(size, wide, real);
}

int myco_os_temp_dir(char path[MYCO_OS_PATH_MAX])
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    int result = convert_result(GetTempPathW(MYCO__WIDE_PATH_MAX, wide), wide, path);
    if (result == 0 && path[myco_os_path_root_size(path)])
        path[strlen(path) - 1] = '\0'; /* Windows adds a separator. */
    return result;
}

static int module_path(HMODULE module, char path[MYCO_OS_PATH_MAX])
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    char loaded[MYCO_OS_PATH_MAX];
    int result =
        convert_result(GetModuleFileNameW(module, wide, MYCO__WIDE_PATH_MAX), wide, loaded);
    return result < 0 ? result : myco_os_real_path(loaded, path);
}

bool myco_os_program_path(char *path, size_t size)
{
    char real[MYCO_OS_PATH_MAX];
    return module_path(NULL, real) == 0 && (size_t)snprintf(path, size, "%s", real) < size;
}

int myco_os_image_path(const void *address, char path[MYCO_OS_PATH_MAX])
{
    HMODULE module;
    DWORD flags =
        GET_MODULE_HANDLE_EX_FLAG_FROM_ADDRESS | GET_MODULE_HANDLE_EX_FLAG_UNCHANGED_REFCOUNT;
    return GetModuleHandleExW(flags, address, &module) ? module_path(module, path) : -ENOENT;
}

/* The path is that of an ordinary file, which contains the name of a pipe. */
size_t myco_os_socket_path_max(void)
{
    return MYCO_OS_PATH_MAX;
}
