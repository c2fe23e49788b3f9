/* Detects another Lua version in the process. All versions export the same names, and the dynamic
 * linker binds to the first definition. If that is Lua 5.1 or LuaJIT, C modules such as luv call it
 * with a Lua 5.4 state, and crash. Symbol versions cannot help, as LuaJIT and C modules have none.
 * Nor can a private copy of Lua in this library, which C modules could not find. */
#include "bridge/lua_conflict.h"

#include "base/err.h"
#include "platform/library.h"
#include "platform/path.h"

int myco_lua_conflict_check(struct myco_err *err)
{
    char path[MYCO_OS_PATH_MAX];
    const void *first = myco_os_global_symbol("lua_gettop"),
               *lua_5_4 = myco_os_global_symbol("lua_newuserdatauv");
    if (!first || !lua_5_4 || myco_os_library_base(first) == myco_os_library_base(lua_5_4))
        return 0;
    return myco_err(err, MYCO_ENOTSUP,
        "cannot start Lua 5.4: it conflicts with another Lua version in %.80s. Link that Lua "
        "statically with -Wl,--exclude-libs,ALL, or set the option no_lua",
        myco_os_image_path(first, path) == 0 ? path : "this program");
}
