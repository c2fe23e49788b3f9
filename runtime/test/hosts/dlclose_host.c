/* A host that loads the library as a plugin, and unloads it while a node runs. Usage: dlclose_host
 * DATA */
#ifdef _WIN32
#include <windows.h>
#define LOAD()        LoadLibraryA(LIBRARY)
#define FIND_LOADED() GetModuleHandleA(LIBRARY)
#define dlsym         (void (*)(void)) GetProcAddress
#define dlclose       FreeLibrary
#else
#include <dlfcn.h>
#define LOAD()        dlopen(LIBRARY, RTLD_NOW)
#define FIND_LOADED() dlopen(LIBRARY, RTLD_NOW | RTLD_NOLOAD)
#endif

#include "mycorrizal.h"
#include "tap.h"

#define FUNCTION(library, name) ((__typeof__(name) *)dlsym((library), #name))

int main(int argc, char **argv)
{
    struct myco_options options = MYCO_OPTIONS_INIT;
    struct myco_err err;
    struct myco *node;
    void *library = LOAD();
    if (!library || argc < 2) bail_out("cannot load %s", LIBRARY);
    options.data = argv[1];
    if (FUNCTION(library, myco_open)(&node, &options, &err)) bail_out("%s", err.message);
    dlclose(library);

    library = FIND_LOADED();
    if (!library) bail_out("dlclose() has unloaded the code of a running node");
    is_int(FUNCTION(library, myco_wait_ready)(node, 30000, &err), 0, "a node survives dlclose()");
    FUNCTION(library, myco_close)(node);
    return plan_done();
}
