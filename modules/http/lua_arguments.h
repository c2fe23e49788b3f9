/* Reads the Lua arguments of the HTTP and NATS modules. */
#pragma once

#include <lauxlib.h>

#include "mycorrizal.h"
#include "sandbox/lua_numbers.h"

static inline struct myco_slice module_opt_slice(lua_State *L, int index)
{
    struct myco_slice bytes;
    bytes.data = luaL_optlstring(L, index, "", &bytes.size);
    return bytes;
}

/* Returns a string field of the first argument, or NULL. It is valid until the table changes. */
static inline const char *module_string_option(lua_State *L, const char *name)
{
    lua_getfield(L, 1, name);
    const char *text = luaL_optstring(L, -1, NULL);
    lua_pop(L, 1);
    return text;
}
