/* See library.h. */
#include "platform/library.h"

#include <stdint.h>

#include "platform/windows/error_message.h"
#include "platform/windows/wide.h"

const char myco_os_module_suffix[] = ".dll";

/* Keeps this library loaded, as `-z nodelete` does on Linux. Its threads may outlive the host's
 * FreeLibrary(), which a Lua interpreter calls when it closes its state. */
__attribute__((constructor)) static void pin_this_library(void)
{
    HMODULE module;
    GetModuleHandleExW(GET_MODULE_HANDLE_EX_FLAG_FROM_ADDRESS | GET_MODULE_HANDLE_EX_FLAG_PIN,
        (const void *)myco_os_module_suffix, &module);
}

/* A library's dependencies are searched for in its own directory, then in the program's, and then
 * in the system's. Libraries that are already loaded, such as Lua, are found by name. */
void *myco_os_library_open(const char *path, char *error, size_t error_size)
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    bool has_directory = myco_os_path_name(path) != path;
    if (has_directory ? myco__os_wide_path(path, wide)
                      : myco__os_to_wide(path, wide, ARRAYSIZE(wide))) {
        myco__os_fail(error, error_size, ERROR_INVALID_NAME, "load", path);
        return NULL;
    }
    HMODULE library = LoadLibraryExW(wide, NULL,
        LOAD_LIBRARY_SEARCH_DEFAULT_DIRS | (has_directory ? LOAD_LIBRARY_SEARCH_DLL_LOAD_DIR : 0));
    if (!library) myco__os_fail(error, error_size, GetLastError(), "load", path);
    return library;
}

void myco_os_library_close(void *library)
{
    FreeLibrary(library);
}

void *myco_os_library_symbol(void *library, const char *name)
{
    return (void *)(uintptr_t)GetProcAddress(library, name);
}

void *myco_os_global_symbol(const char *name)
{
    (void)name;
    return NULL;
}

static HMODULE find_module(const void *address)
{
    HMODULE module = NULL;
    GetModuleHandleExW(
        GET_MODULE_HANDLE_EX_FLAG_FROM_ADDRESS | GET_MODULE_HANDLE_EX_FLAG_UNCHANGED_REFCOUNT,
        address, &module);
    return module;
}

void *myco_os_symbol_beside(const void *address, const char *name)
{
    HMODULE module = find_module(address);
    return module ? myco_os_library_symbol(module, name) : NULL;
}

const void *myco_os_library_base(const void *address)
{
    return find_module(address);
}
