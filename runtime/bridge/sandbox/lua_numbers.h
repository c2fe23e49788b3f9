/* Converts Lua numbers to C integers without truncation. A value that does not fit raises an error
 * such as "count must be an integer from 0 to 4294967295, but is -1". `name` is the name that the Lua
 * programmer wrote, and ranges are inclusive. As in lauxlib, 3.0 and "3" are integers, and 3.5, NaN
 * and infinity are not. Everything is inline, so native modules need not link against the library. */
#pragma once

#include <lauxlib.h>
#include <limits.h>
#include <lua.h>
#include <stdint.h>
#include <stdlib.h>

/* The largest size that both Lua and C can represent */
#define MYCO_LUA_SIZE_MAX ((lua_Integer)(SIZE_MAX < INT64_MAX ? SIZE_MAX : INT64_MAX))

/* Raises the error for the value at `index`. The error points to the program's call of the library,
 * except in a Lua state without the library, where it points to the direct caller. */
static inline _Noreturn __attribute__((cold)) void myco__raise_range_error(
    lua_State *L, int index, const char *name, lua_Integer min, lua_Integer max, const char *format)
{
    luaL_checkstack(L, 6, name);
    const char *actual = "missing";
    if (lua_isnumber(L, index))
        actual = luaL_tolstring(L, index, NULL);
    else if (!lua_isnoneornil(L, index))
        actual = lua_pushfstring(L, "a %s", luaL_typename(L, index));
    int level = 1;
    luaL_getsubtable(L, LUA_REGISTRYINDEX, LUA_LOADED_TABLE);
    if (lua_getfield(L, -1, "mycorrizal.util.call_site") == LUA_TFUNCTION) {
        lua_call(L, 0, 2);
        level = (int)lua_tointeger(L, -1) - 1; /* For luaL_where(), this function is level 0. */
    }
    luaL_where(L, level);
    lua_pushfstring(L, format, name, min, max, actual);
    lua_concat(L, 2);
    lua_error(L);
    abort(); /* lua_error() does not return, but is not declared so. */
}

/* Returns the integer at `index`, or raises an error if it is not in the range. */
static inline lua_Integer myco__check_integer(
    lua_State *L, int index, const char *name, lua_Integer min, lua_Integer max)
{
    int is_integer;
    lua_Integer value = lua_tointegerx(L, index, &is_integer);
    if (!is_integer || value < min || value > max)
        myco__raise_range_error(
            L, index, name, min, max, "%s must be an integer from %I to %I, but is %s");
    return value;
}

/* Like myco__check_integer(), but returns `fallback` for nil. `fallback` need not be in the range. */
static inline lua_Integer myco__opt_integer(lua_State *L, int index, const char *name,
    lua_Integer min, lua_Integer max, lua_Integer fallback)
{
    return lua_isnoneornil(L, index) ? fallback : myco__check_integer(L, index, name, min, max);
}

/* These two read the field `name` of the table at `table`, and leave the stack unchanged. */
static inline lua_Integer myco__check_integer_field(
    lua_State *L, int table, const char *name, lua_Integer min, lua_Integer max)
{
    lua_getfield(L, table, name);
    lua_Integer value = myco__check_integer(L, -1, name, min, max);
    lua_pop(L, 1);
    return value;
}

static inline lua_Integer myco__opt_integer_field(lua_State *L, int table, const char *name,
    lua_Integer min, lua_Integer max, lua_Integer fallback)
{
    lua_getfield(L, table, name);
    lua_Integer value = myco__opt_integer(L, -1, name, min, max, fallback);
    lua_pop(L, 1);
    return value;
}

/* Returns a duration in milliseconds, or 0 for nil. A fraction is dropped, but a positive duration
 * never becomes 0, which would select a default. `max_ms` must be less than 2^53. */
static inline uint64_t myco__opt_duration(
    lua_State *L, int index, const char *name, lua_Integer max_ms)
{
    int is_number;
    lua_Number ms = lua_tonumberx(L, index, &is_number);
    if (is_number ? !(ms >= 0 && ms <= (lua_Number)max_ms) : !lua_isnoneornil(L, index))
        myco__raise_range_error(
            L, index, name, 0, max_ms, "%s must be from %I to %I ms, but is %s ms");
    return ms > 0 && ms < 1 ? 1 : (uint64_t)ms;
}

/* The remaining functions accept every value of their C type that Lua can represent, so their
 * callers need no cast. The _field functions return 0 for nil. */

static inline int myco__check_int(lua_State *L, int index, const char *name)
{
    return (int)myco__check_integer(L, index, name, INT_MIN, INT_MAX);
}

static inline uint32_t myco__check_u32(lua_State *L, int index, const char *name)
{
    return (uint32_t)myco__check_integer(L, index, name, 0, UINT32_MAX);
}

static inline uint32_t myco__opt_u32(lua_State *L, int index, const char *name, uint32_t fallback)
{
    return (uint32_t)myco__opt_integer(L, index, name, 0, UINT32_MAX, fallback);
}

static inline uint32_t myco__u32_field(lua_State *L, int table, const char *name)
{
    return (uint32_t)myco__opt_integer_field(L, table, name, 0, UINT32_MAX, 0);
}

static inline size_t myco__check_size(lua_State *L, int index, const char *name)
{
    return (size_t)myco__check_integer(L, index, name, 0, MYCO_LUA_SIZE_MAX);
}

static inline uint64_t myco__check_u64(lua_State *L, int index, const char *name)
{
    return (uint64_t)myco__check_integer(L, index, name, 0, INT64_MAX);
}

static inline uint64_t myco__opt_u64(lua_State *L, int index, const char *name, uint64_t fallback)
{
    return lua_isnoneornil(L, index) ? fallback : myco__check_u64(L, index, name);
}

static inline uint64_t myco__u64_field(lua_State *L, int table, const char *name)
{
    return (uint64_t)myco__opt_integer_field(L, table, name, 0, INT64_MAX, 0);
}

/* Also use these two for a hash, a random ID or another uint64_t that C has passed to Lua: with its
 * top bit set it is negative in Lua, and a cast to uint64_t restores it. */
static inline int64_t myco__check_i64(lua_State *L, int index, const char *name)
{
    return myco__check_integer(L, index, name, INT64_MIN, INT64_MAX);
}

static inline int64_t myco__opt_i64(lua_State *L, int index, const char *name, int64_t fallback)
{
    return myco__opt_integer(L, index, name, INT64_MIN, INT64_MAX, fallback);
}
