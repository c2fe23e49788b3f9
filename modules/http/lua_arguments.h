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

/* Returns a field of the first argument that limits a count. A limit above UINT_MAX, such as
 * math.maxinteger, cannot be reached either, and becomes UINT_MAX. */
static inline unsigned module_limit_option(lua_State *L, const char *name)
{
    uint64_t limit = myco__u64_field(L, 1, name);
    return limit < UINT_MAX ? (unsigned)limit : UINT_MAX;
}

/* Returns a string field of the first argument, or NULL. It is valid until the table changes. */
static inline const char *module_string_option(lua_State *L, const char *name)
{
    lua_getfield(L, 1, name);
    const char *text = luaL_optstring(L, -1, NULL);
    lua_pop(L, 1);
    return text;
}
