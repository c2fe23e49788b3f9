/* Modules of the Lua layer by the names that programs may know them by: those that moved into a
 * room are found under both, and are one module. */
#include <lauxlib.h>

#include "bridge/state.h"

static const struct {
    const char *known, *now;
} names[] = {
    {"mycorrizal.audit", "mycorrizal.admin.audit"},
    {"mycorrizal.io.admin", "mycorrizal.admin"},
    {"mycorrizal.requests", "mycorrizal.admin.requests"},
    {"mycorrizal.rights", "mycorrizal.admin.required_rights"},
    {"mycorrizal.session", "mycorrizal.admin.repl_session"},
    {"mycorrizal.tunnel", "mycorrizal.admin.tunnel"},
};

/* What require() calls, with the name and its upvalue: the name now. */
static int load_by_name(lua_State *L)
{
    lua_getglobal(L, "require");
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_call(L, 1, 1);
    return 1;
}

void myco__offer_names(lua_State *L)
{
    luaL_getsubtable(L, LUA_REGISTRYINDEX, LUA_PRELOAD_TABLE);
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        lua_pushstring(L, names[i].now);
        lua_pushcclosure(L, load_by_name, 1);
        lua_setfield(L, -2, names[i].known);
    }
    lua_pop(L, 1);
}
