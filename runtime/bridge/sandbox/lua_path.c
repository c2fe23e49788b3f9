#include "sandbox/lua_path.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/parse_units.h"

#define LAYER      "share/mycorrizal/lua"
#define SUFFIX_MAX 128

static bool is_there(const char *path, const char *probe)
{
    char file[MYCO_LUA_PATH_MAX + 64];
    snprintf(file, sizeof file, "%s%s", path, probe);
    return access(file, R_OK) == 0;
}

int myco_lua_path(const char *wanted, char path[MYCO_LUA_PATH_MAX], struct myco_err *err)
{
    static const char probe[] = "/mycorrizal/init.lua";
    if (wanted == NULL) wanted = getenv("MYCORRIZAL_LUA");
    if (wanted != NULL && wanted[0] != '\0') {
        if (myco_text_copy(path, MYCO_LUA_PATH_MAX, wanted) && is_there(path, probe)) return 0;
        return myco_err(err, MYCO_ENOTFOUND,
            "cannot find the library's Lua modules: %s/mycorrizal/init.lua does not exist", wanted);
    }
    if (myco_installed_path(LAYER, probe, path)) return 0;
    return myco_err(err, MYCO_ENOTFOUND,
        "cannot find the library's Lua modules: " LAYER
        " is not next to the program or library, or in " MYCO_PREFIX
        " or /usr; set the option lua_path or the environment variable MYCORRIZAL_LUA");
}

bool myco_module_path(const char *name, char path[MYCO_LUA_PATH_MAX])
{
    static const char *const folders[] = {"lib", MYCO_LIBDIR};
    const char *folder = getenv("MYCORRIZAL_MODULES");
    if (folder != NULL && folder[0] != '\0') {
        int size = snprintf(path, MYCO_LUA_PATH_MAX, "%s/%s.so", folder, name);
        return size < MYCO_LUA_PATH_MAX && access(path, R_OK) == 0;
    }
    for (int i = 0; i < 2; i++) {
        char suffix[SUFFIX_MAX];
        snprintf(suffix, sizeof suffix, "%s/mycorrizal/%s.so", folders[i], name);
        if (myco_installed_path(suffix, "", path)) return true;
    }
    return false;
}
