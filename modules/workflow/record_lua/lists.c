/* Lists that contain nulls. A null is nil in Lua, and the length of a table with nils is undefined.
 * Such a list therefore has its own metatable, which holds the position of the last null. The list
 * ends with the values that follow that position. */
#include <lualib.h>

#include "record_lua/bindings.h"

enum { LAST_NULL_KEY = 1 };

static int list_length(lua_State *L);

/* Returns the position of the last null, or 0. */
static lua_Integer last_null(lua_State *L, int list)
{
    if (!lua_istable(L, list) || !lua_getmetatable(L, list)) return 0;
    lua_pushliteral(L, "__len");
    lua_rawget(L, -2);
    lua_rawgeti(L, -2, LAST_NULL_KEY);
    lua_Integer position = lua_tocfunction(L, -2) == list_length ? lua_tointeger(L, -1) : 0;
    lua_pop(L, 3);
    return position > 0 && position <= INT32_MAX ? position : 0;
}

static bool has_value(lua_State *L, int list, lua_Integer position)
{
    bool is_present = lua_rawgeti(L, list, position) != LUA_TNIL;
    lua_pop(L, 1);
    return is_present;
}

lua_Integer myco__length_with_nulls(lua_State *L, int list)
{
    lua_Integer length = last_null(L, list), step = 1;
    if (!length) return 0;
    for (; step < INT32_MAX && has_value(L, list, length + step); step *= 2) length += step;
    for (step /= 2; step; step /= 2)
        if (has_value(L, list, length + step)) length += step;
    return length;
}

static int list_length(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_Integer length = myco__length_with_nulls(L, 1);
    lua_pushinteger(L, length ? length : (lua_Integer)lua_rawlen(L, 1));
    return 1;
}

static int list_assign(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_settop(L, 3);
    lua_rawset(L, 1);
    myco__mark_nulls(L, 1, last_null(L, 1));
    return 0;
}

void myco__mark_nulls(lua_State *L, int list, lua_Integer end)
{
    list = lua_absindex(L, list);
    while (end > 0 && has_value(L, list, end)) end--;
    if (last_null(L, list)) {
        lua_getmetatable(L, list);
    } else if (lua_getmetatable(L, list)) { /* The user's own metatable stays. */
        lua_pop(L, 1);
        return;
    } else if (end) {
        static const luaL_Reg methods[] = {
            {"__len", list_length}, {"__newindex", list_assign}, {NULL, NULL}};
        lua_createtable(L, 1, 2);
        luaL_setfuncs(L, methods, 0);
    } else {
        return;
    }
    lua_pushinteger(L, end);
    lua_rawseti(L, -2, LAST_NULL_KEY);
    if (!end) lua_pushnil(L), lua_remove(L, -2);
    lua_setmetatable(L, list);
}

/* The functions below wrap those of Lua's library. The original is their upvalue. */
static int run_original(lua_State *L)
{
    return lua_tocfunction(L, lua_upvalueindex(1))(L);
}

/* Calls the original with a copy of the arguments, and leaves one result. */
static void call_original(lua_State *L)
{
    int count = lua_gettop(L);
    luaL_checkstack(L, count + 8, "too many arguments");
    lua_pushvalue(L, lua_upvalueindex(1));
    for (int i = 1; i <= count; i++) lua_pushvalue(L, i);
    lua_call(L, count, 1);
}

static int next_element(lua_State *L)
{
    lua_Integer position = myco__check_i64(L, 2, "position") + 1;
    lua_pushinteger(L, position);
    return lua_geti(L, 1, position) != LUA_TNIL || position <= last_null(L, 1) ? 2 : 1;
}

static int list_ipairs(lua_State *L)
{
    if (!last_null(L, 1)) return run_original(L);
    lua_pushcfunction(L, next_element);
    lua_pushvalue(L, 1);
    lua_pushinteger(L, 0);
    return 3;
}

static int list_insert(lua_State *L)
{
    lua_Integer last = last_null(L, 1);
    bool has_position = lua_gettop(L) > 2, is_null = lua_isnil(L, -1);
    if (!last && !(is_null && has_position && lua_istable(L, 1))) return run_original(L);
    lua_Integer position = has_position ? myco__check_i64(L, 2, "position") : luaL_len(L, 1) + 1;
    call_original(L);
    myco__mark_nulls(L, 1, position <= last ? last + 1 : is_null ? position : last);
    return 0;
}

static int list_remove(lua_State *L)
{
    lua_Integer last = last_null(L, 1);
    if (!last) return run_original(L);
    lua_Integer position = myco__opt_i64(L, 2, "position", luaL_len(L, 1));
    call_original(L);
    myco__mark_nulls(L, 1, last - (position <= last));
    return 1;
}

static int list_move(lua_State *L)
{
    lua_Integer source_last = last_null(L, 1);
    if (!source_last) return run_original(L);
    int target = lua_isnoneornil(L, 5) ? 1 : 5;
    lua_Integer last = last_null(L, target), first = myco__check_i64(L, 2, "first");
    lua_Integer end = myco__check_i64(L, 3, "last"), to = myco__check_i64(L, 4, "target");
    call_original(L);
    if (end > source_last) end = source_last;
    if (first <= end && to + (end - first) > last) last = to + (end - first);
    if (lua_istable(L, target)) myco__mark_nulls(L, target, last);
    return 1;
}

/* Pushes a list of the positions up to `length` that have a value, and returns their number. */
static lua_Integer push_positions(lua_State *L, int list, lua_Integer length)
{
    lua_Integer count = 0;
    lua_newtable(L);
    for (lua_pushnil(L); lua_next(L, list);) {
        lua_pop(L, 1);
        lua_Integer position = lua_isinteger(L, -1) ? lua_tointeger(L, -1) : 0;
        if (position < 1 || position > length) continue;
        lua_pushinteger(L, position);
        lua_rawseti(L, -3, ++count);
    }
    return count;
}

static void sort_with_original(lua_State *L, int list, int comparison)
{
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_pushvalue(L, list);
    if (comparison) lua_pushvalue(L, comparison);
    lua_call(L, comparison ? 2 : 1, 0);
}

/* Sorts the values, and puts the nulls last. The comparison function never sees a null. The time
 * depends on the number of values, not on the length, which a script can make huge. */
static int list_sort(lua_State *L)
{
    if (!last_null(L, 1)) return run_original(L);
    enum { LIST = 1, COMPARISON, POSITIONS, VALUES };
    lua_settop(L, COMPARISON);
    lua_Integer length = luaL_len(L, LIST), count = push_positions(L, LIST, length);
    sort_with_original(L, POSITIONS, 0); /* The order of lua_next() must not affect ties. */
    lua_newtable(L);
    for (lua_Integer i = 1; i <= count; i++) {
        lua_rawgeti(L, POSITIONS, i);
        lua_rawget(L, LIST);
        lua_rawseti(L, VALUES, i);
    }
    sort_with_original(L, VALUES, COMPARISON);
    for (lua_Integer i = 1; i <= count; i++) {
        lua_rawgeti(L, POSITIONS, i); /* It is at least i, so no sorted value is removed. */
        lua_pushnil(L);
        lua_rawset(L, LIST);
        lua_rawgeti(L, VALUES, i);
        lua_rawseti(L, LIST, i);
    }
    myco__mark_nulls(L, LIST, length);
    return 0;
}

static void wrap_function(lua_State *L, const char *name, lua_CFunction wrapper)
{
    lua_getfield(L, -1, name);
    lua_pushcclosure(L, wrapper, 1);
    lua_setfield(L, -2, name);
}

void myco__wrap_list_functions(lua_State *L)
{
    wrap_function(L, "ipairs", list_ipairs);
    lua_getfield(L, -1, LUA_TABLIBNAME);
    wrap_function(L, "insert", list_insert);
    wrap_function(L, "move", list_move);
    wrap_function(L, "remove", list_remove);
    wrap_function(L, "sort", list_sort);
    lua_pop(L, 1);
}
