/* Exposes libmycorrizal as a Lua module. `require "mycorrizal"` works in any Lua 5.4 whose
 * package.cpath finds the library under that name (cmake/Install.cmake installs a link). A host can
 * also pass its own node to Lua with myco_push(). */
#include <lauxlib.h>
#include <stdio.h>
#include <string.h>

#include "bridge/bind/bind.h"
#include "bridge/dependencies.h"
#include "mycorrizal_lua.h"
#include "platform/library.h"
#include "sandbox/lua_path.h"

MYCO_API int luaopen_mycorrizal(struct lua_State *L);

/* A fake Lua allocator. Its return address reveals which Lua library this code is linked with. */

static void *record_caller_address(void *data, void *block, size_t old_size, size_t size)
{
    const void **caller_address = data;
    (void)block, (void)old_size, (void)size;
    *caller_address = __builtin_return_address(0);
    return NULL; /* Makes lua_newstate() fail. */
}

/* Returns true if `caller` is in the same Lua library that we use. Another Lua version has a
 * different state layout, which our code must not touch. We locate our library by the return
 * address of a callback, because a Lua function's address may be a stub in the executable. */
static bool is_same_lua_library(const void *caller)
{
    const void *our_caller = NULL;
    lua_newstate(record_caller_address, (void *)&our_caller);
    const void *theirs = myco_os_library_base(caller), *ours = myco_os_library_base(our_caller);
    return !theirs || !ours || theirs == ours;
}

/* Reports the wrong Lua version through the caller's own luaL_error(), which every version has. */
static int raise_version_error(lua_State *L, const void *caller)
{
    static const char message[] =
        "mycorrizal needs Lua 5.4, but this interpreter is another version. Run programs with "
        "`lua5.4` or `mycorrizal lua`, and run tests with `lua5.4 /usr/bin/busted FILE`";
    int (*raise)(lua_State *, const char *, ...) = NULL;
    void *address = myco_os_symbol_beside(caller, "luaL_error");
    memcpy(&raise, &address, sizeof raise);
    if (raise) return raise(L, "%s", message);
    fprintf(stderr, "%s\n", message);
    return 0;
}

int luaopen_mycorrizal(struct lua_State *L)
{
    char path[MYCO_LUA_PATH_MAX];
    const void *caller = __builtin_return_address(0);
    if (!is_same_lua_library(caller)) return raise_version_error(L, caller);
    struct myco_err err = {0};
    if (myco_dependencies_check(true, &err) || myco_lua_override_dir(NULL, path, &err))
        return luaL_error(L, "%s", err.message);
    myco__state_adopt(L, path);
    myco__load_library_lua_file(L, "mycorrizal/init.lua");
    lua_call(L, 0, 1);
    return 1;
}

int myco_push(struct lua_State *L, struct myco *node)
{
    luaL_requiref(L, "mycorrizal", luaopen_mycorrizal, 0);
    lua_getglobal(L, "require");
    lua_pushliteral(L, "mycorrizal.node");
    lua_call(L, 1, 1);
    lua_getfield(L, -1, "new");
    myco__push_node(L, node);
    lua_pushboolean(L, 0); /* The Lua object does not own the node: the host does. */
    lua_call(L, 2, 1);
    lua_replace(L, -3);
    lua_pop(L, 1);
    return 1;
}
