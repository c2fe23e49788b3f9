/* libmycorrizal as a module of Lua: `require "mycorrizal"` in any lua5.4 whose package.cpath finds
 * the library under that name (cmake/Install.cmake puts a link there), or that a host gives a node. */
#include <dlfcn.h>
#include <lauxlib.h>
#include <stdio.h>
#include <string.h>

#include "bridge/bind/bind.h"
#include "mycorrizal_lua.h"
#include "sandbox/lua_path.h"

MYCO_API int luaopen_mycorrizal(struct lua_State *L);

/* ── another Lua ── its state is laid out in another way: nothing of ours may touch it */

static void *note_caller(void *data, void *block, size_t old_size, size_t size)
{
    const void **caller = data;
    (void)block, (void)old_size, (void)size;
    *caller = __builtin_return_address(0);
    return NULL; /* no state is made */
}

/* Who called is the Lua of this state. Ours is asked where it lies: the address of a function may be
 * a stub of the program's. */
static bool is_ours(const void *caller, Dl_info *its)
{
    const void *own_caller = NULL;
    Dl_info own;
    lua_newstate(note_caller, (void *)&own_caller);
    return !dladdr(caller, its) || !dladdr(own_caller, &own) || its->dli_fbase == own.dli_fbase;
}

/* By its own luaL_error(), which all versions have. */
static int refuse(lua_State *L, const Dl_info *its)
{
    static const char message[] =
        "mycorrizal needs Lua 5.4, but this interpreter is another version. Run programs with "
        "`lua5.4` or `mycorrizal lua`, and run tests with `lua5.4 /usr/bin/busted FILE`";
    int (*raise)(lua_State *, const char *, ...) = NULL;
    void *lua = dlopen(its->dli_fname, RTLD_LAZY | RTLD_NOLOAD);
    void *address = dlsym(lua ? lua : RTLD_DEFAULT, "luaL_error");
    memcpy(&raise, &address, sizeof raise);
    if (lua) dlclose(lua); /* it goes on running */
    if (raise) return raise(L, "%s", message);
    fprintf(stderr, "%s\n", message);
    return 0;
}

int luaopen_mycorrizal(struct lua_State *L)
{
    char path[MYCO_LUA_PATH_MAX];
    Dl_info lua;
    if (!is_ours(__builtin_return_address(0), &lua)) return refuse(L, &lua);
    struct myco_err err = {0};
    if (myco_lua_override(NULL, path, &err)) return luaL_error(L, "%s", err.message);
    myco__state_adopt(L, path);
    myco__library_load(L, "mycorrizal/init.lua");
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
    lua_pushboolean(L, 0); /* it is the host's */
    lua_call(L, 2, 1);
    lua_replace(L, -3);
    lua_pop(L, 1);
    return 1;
}
