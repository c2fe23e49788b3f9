/* Runs file_functions.lua with the replacements for Lua's file and shell functions. The library
 * installs all of them only on Windows, but they must behave in the same way everywhere. */
#include <lauxlib.h>

#include "bridge/file_functions.h"
#include "bridge/state.h"
#include "os_kit.h"
#include "platform/process.h"

static int report(lua_State *L)
{
    ok(lua_toboolean(L, 2), "%s", luaL_checkstring(L, 1));
    if (!lua_toboolean(L, 2)) note("%s", luaL_tolstring(L, 3, NULL));
    return 0;
}

static int run_script(lua_State *L)
{
    if (!myco_os_is_windows) {
        myco__replace_file_functions(L);
        myco__replace_shell_functions(L);
    }
    if (myco__load_file(L, SCRIPT, "t") != LUA_OK) return lua_error(L);
    lua_pushcfunction(L, report);
    lua_pushstring(L, kit_folder());
    lua_pushboolean(L, myco_os_is_windows);
    lua_call(L, 3, 0);
    return 0;
}

int main(void)
{
    struct myco__lua_state state;
    struct myco_err err = {0};
    uv_loop_t loop;
    uv_loop_init(&loop);
    if (myco__state_open(&state, &loop, MYCO_LUA_DIR, NULL, &err) ||
        myco__state_enter(&state, run_script, NULL, &err))
        bail_out("%s", err.message);
    myco__state_close_with_loop(&state);
    return plan_done();
}
