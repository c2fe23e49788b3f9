/* Declarations shared by the files that implement the Redis server's Lua methods. */
#pragma once

#include <lauxlib.h>

#include "redis/server.h"
#include "sandbox/lua_numbers.h"
#include "sandbox/lua_values.h"

/* Returns the server in argument 1. Raises an error if it is closed. */
struct redis_server *redis_check_server(lua_State *L);

static inline struct redis_connection *get_connection_argument(lua_State *L)
{
    return redis_find_connection(redis_check_server(L), (uint64_t)myco__check_i64(L, 2, "id"));
}

static inline void set_string(lua_State *L, const char *name, const char *text)
{
    lua_pushstring(L, text ? text : "");
    lua_setfield(L, -2, name);
}

extern const luaL_Reg redis_command_functions[]; /* lua_command_info.c */

extern const luaL_Reg redis_operation_methods[];
int redis_push_cpu_seconds(lua_State *L); /* returns the process's system and user time */
