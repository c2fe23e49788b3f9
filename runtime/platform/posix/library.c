/* See library.h. */
#include "platform/library.h"

#include <dlfcn.h>
#include <stdio.h>

const char myco_os_module_suffix[] = ".so";

void *myco_os_library_open(const char *path, char *error, size_t error_size)
{
    void *library = dlopen(path, RTLD_NOW | RTLD_LOCAL);
    if (library == NULL) snprintf(error, error_size, "%s", dlerror());
    return library;
}

void myco_os_library_close(void *library)
{
    dlclose(library);
}

void *myco_os_library_symbol(void *library, const char *name)
{
    return dlsym(library, name);
}

void *myco_os_global_symbol(const char *name)
{
    return dlsym(RTLD_DEFAULT, name);
}

void *myco_os_symbol_beside(const void *address, const char *name)
{
    Dl_info info;
    if (!dladdr(address, &info)) return NULL;
    void *library = dlopen(info.dli_fname, RTLD_LAZY | RTLD_NOLOAD); /* Fails for the program. */
    void *symbol = dlsym(library ? library : RTLD_DEFAULT, name);
    if (library) dlclose(library); /* Drops only this function's reference. */
    return symbol;
}

const void *myco_os_library_base(const void *address)
{
    Dl_info info;
    return dladdr(address, &info) ? info.dli_fbase : NULL;
}
