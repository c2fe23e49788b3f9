/* See dependencies.h. A private copy of Lua would not avoid its conflicts, because C modules such
 * as luv could not find that copy. */
#include "bridge/dependencies.h"

#include <lauxlib.h>
#include <luv/luv.h>

#include "base/err.h"
#include "base/library_conflict.h"

static int check_version(lua_State *L)
{
    luaL_checkversion(L);
    return 0;
}

/* Detects a Lua that replaces all our functions: a later version, or one with other number types. */
static int check_lua_version(struct myco_err *err)
{
    lua_State *L = luaL_newstate();
    if (!L) return myco_err(err, MYCO_ENOMEM, "cannot start Lua: out of memory");
    lua_pushcfunction(L, check_version);
    int rc = lua_pcall(L, 0, 0, 0) == LUA_OK
                 ? 0
                 : myco_err(err, MYCO_ENOTSUP,
                       "cannot use this program's Lua: %.100s. Link it statically with "
                       "-Wl,--exclude-libs,ALL, or set the option no_lua",
                       lua_tostring(L, -1));
    lua_close(L);
    return rc;
}

int myco_dependencies_check(bool uses_lua, struct myco_err *err)
{
    const struct myco_dependency libuv = {"libuv",
        {uv_run, uv_tcp_init, uv_poll_init, uv_timer_init, uv_sem_init, uv_available_parallelism},
        uses_lua ? luv_set_loop : NULL, "uv_loop_alive"};
    const struct myco_dependency lua = {"Lua 5.4",
        {lua_gettop, lua_newstate, luaL_ref, lua_newuserdatauv, lua_closeslot}, luv_set_loop,
        "lua_xmove", ", or set the option no_lua"};
    int rc = myco_base_dependencies_check(err);
    if (rc == 0) rc = myco_dependency_check(&libuv, err);
    if (rc || !uses_lua) return rc;
    rc = myco_dependency_check(&lua, err);
    return rc ? rc : check_lua_version(err);
}
