/* See module_loader.h. */
#include "sandbox/module_loader.h"

#include <string.h>

#include "base/descriptors.h"
#include "base/module_init.h"
#include "platform/library.h"
#include "sandbox/lua_path.h"
#include "sandbox/missing_module.h"

/* The modules that are linked in. The shared library has none. */
extern const struct myco_builtin_module myco__builtin_modules[];

static void *find_builtin(const char *name, const char *symbol)
{
    for (const struct myco_builtin_module *row = myco__builtin_modules; row->name; row++) {
        if (strcmp(row->name, name) == 0 && strcmp(row->symbol_name, symbol) == 0)
            return (void *)row->entry;
    }
    return NULL;
}

static void share_allocator_with_module(void *library)
{
    const struct myco_allocator *allocator = myco_host_allocator();
    if (allocator == NULL) return;
    __typeof__(myco_module_init) *init = myco_os_library_symbol(library, "myco_module_init");
    if (init != NULL) init(allocator);
}

static void share_shortage_counter_with_module(void *library)
{
    __typeof__(myco_module_set_shortage_counter) *set =
        myco_os_library_symbol(library, "myco_module_set_shortage_counter");
    if (set != NULL) set(myco_descriptors_shortage_counter());
}

void *myco_module_symbol(const char *name, const char *symbol, struct myco_err *err)
{
    char path[MYCO_LUA_PATH_MAX], error[512];
    void *address = find_builtin(name, symbol);
    if (address != NULL) return address;
    if (!myco_module_path(name, path)) {
        /* The caller finds the code in `err`. */
        (void)myco_missing_module_error(name, err);
        return NULL;
    }
    void *library = myco_os_library_open(path, error, sizeof error);
    if (library == NULL) {
        myco_err(err, MYCO_EIO, "%s", error);
        return NULL;
    }
    address = myco_os_library_symbol(library, symbol);
    if (address == NULL) {
        myco_err(err, MYCO_EINVAL, "%s does not define %s", path, symbol);
        myco_os_library_close(library);
        return NULL;
    }
    share_allocator_with_module(library);
    share_shortage_counter_with_module(library);
    return address;
}

bool myco_module_exists(const char *name)
{
    char path[MYCO_LUA_PATH_MAX];
    for (const struct myco_builtin_module *row = myco__builtin_modules; row->name; row++)
        if (strcmp(row->name, name) == 0) return true;
    return myco_module_path(name, path);
}
