/* The sandbox's globals: Lua's library and time functions; no files, processes or code loading. */
#include <lauxlib.h>
#include <lualib.h>

#include "record/option.h"
#include "record_lua/bindings.h"

static const char *const base_functions[] = {"assert", "error", "getmetatable", "ipairs", "next",
    "pairs", "pcall", "rawequal", "rawget", "rawlen", "rawset", "select", "tonumber", "tostring",
    "type", "xpcall", "_VERSION", NULL};
static const char *const os_functions[] = {"clock", "date", "difftime", "time", NULL};
/* These functions are replaced by stubs that raise an explanatory error. */
static const char *const blocked_globals[] = {
    "collectgarbage", "dofile", "load", "loadfile", "print", "require", NULL};
static const char *const blocked_os_functions[] = {
    "execute", "exit", "getenv", "remove", "rename", "setlocale", "tmpname", NULL};
static const char *const libraries[] = {
    "_G", "math", "os", "setmetatable", "string", "table", "utf8", NULL};

bool myco__transform_has_global(const char *global)
{
    return rec_contains_name(base_functions, global) || rec_contains_name(libraries, global) ||
           rec_contains_name(blocked_globals, global);
}

static int raise_unavailable(lua_State *L)
{
    return luaL_error(L,
        "%s is not available in a workflow's functions: read external data outside the function, "
        "and store it in a local variable",
        lua_tostring(L, lua_upvalueindex(1)));
}

void myco__transform_push_stub(lua_State *L, const char *name)
{
    lua_pushstring(L, name);
    lua_pushcclosure(L, raise_unavailable, 1);
}

/* Like setmetatable(), but rejects __gc, because the watchdog could not interrupt a finalizer. */
static int set_metatable(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    luaL_argexpected(L, lua_isnoneornil(L, 2) || lua_istable(L, 2), 2, "nil or table");
    lua_settop(L, 2);
    if (luaL_getmetafield(L, 1, "__metatable") != LUA_TNIL)
        return luaL_error(L, "cannot change a protected metatable");
    if (lua_istable(L, 2) && lua_getfield(L, 2, "__gc") != LUA_TNIL)
        return luaL_error(L, "__gc is not available in a workflow's functions");
    lua_settop(L, 2);
    lua_setmetatable(L, 1);
    return 1;
}

/* Pops a table, and copies the fields listed in `names` to the table below it. */
static void copy_fields(lua_State *L, const char *const *names)
{
    for (; *names; names++) {
        lua_getfield(L, -1, *names);
        lua_setfield(L, -3, *names);
    }
    lua_pop(L, 1);
}

static void add_blocked_function_stubs(lua_State *L, const char *const *names, const char *library)
{
    for (; *names; names++) {
        lua_pushfstring(L, "%s%s", library, *names);
        myco__transform_push_stub(L, lua_tostring(L, -1));
        lua_setfield(L, -3, *names);
        lua_pop(L, 1);
    }
}

static void open_library(lua_State *L, const char *name, lua_CFunction open)
{
    lua_pushcfunction(L, open);
    lua_pushstring(L, name);
    lua_call(L, 1, 1);
}

void myco__transform_push_globals(lua_State *L)
{
    lua_newtable(L);
    open_library(L, "_G", luaopen_base);
    copy_fields(L, base_functions);
    add_blocked_function_stubs(L, blocked_globals, "");
    myco__set_function_field(L, "setmetatable", set_metatable);
    lua_newtable(L);
    open_library(L, "os", luaopen_os);
    copy_fields(L, os_functions);
    add_blocked_function_stubs(L, blocked_os_functions, "os.");
    lua_setfield(L, -2, "os");
    static const luaL_Reg full_libraries[] = {{"math", luaopen_math}, {"string", luaopen_string},
        {"table", luaopen_table}, {"utf8", luaopen_utf8}, {NULL, NULL}};
    for (const luaL_Reg *library = full_libraries; library->name; library++) {
        open_library(L, library->name, library->func);
        lua_setfield(L, -2, library->name);
    }
    myco__wrap_list_functions(L);
    lua_pushvalue(L, -1);
    lua_setfield(L, -2, "_G");
}
