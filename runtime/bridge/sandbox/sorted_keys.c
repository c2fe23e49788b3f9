/* Sorts the keys of a Lua table into an order that does not depend on addresses or hash seeds. */
#include "base/slice.h"
#include "sandbox/msgpack.h"

#include <lauxlib.h>
#include <stdlib.h>

/* Numbers come before strings, and those before booleans. Keys of one table are never equal. */
struct sort_key {
    int type_rank, slot;
    lua_Number number;
    lua_Integer integer;
    bool is_integer;
    struct myco_slice text;
};

static int compare_numbers(const struct sort_key *a, const struct sort_key *b)
{
    if (a->is_integer && b->is_integer) return a->integer < b->integer ? -1 : 1;
    return a->number < b->number ? -1 : a->number > b->number ? 1 : a->slot - b->slot;
}

static int compare_keys(const void *left, const void *right)
{
    const struct sort_key *a = left, *b = right;
    if (a->type_rank != b->type_rank) return a->type_rank - b->type_rank;
    if (a->type_rank == 0) return compare_numbers(a, b);
    if (a->type_rank == 1) return myco_key_compare(a->text, b->text);
    return a->is_integer - b->is_integer; /* false before true */
}

static bool read_key(lua_State *L, int index, struct sort_key *key)
{
    int type = lua_type(L, index);
    if (type == LUA_TNUMBER) {
        key->type_rank = 0;
        key->is_integer = lua_isinteger(L, index);
        key->integer = key->is_integer ? lua_tointeger(L, index) : 0;
        key->number = lua_tonumber(L, index);
    } else if (type == LUA_TSTRING) {
        key->type_rank = 1;
        key->text.data = lua_tolstring(L, index, &key->text.size);
    } else if (type == LUA_TBOOLEAN) {
        key->type_rank = 2;
        key->is_integer = lua_toboolean(L, index);
    } else {
        return false;
    }
    return true;
}

static size_t count_keys(lua_State *L, int index)
{
    size_t key_count = 0;
    for (lua_pushnil(L); lua_next(L, index); lua_pop(L, 1)) key_count++;
    return key_count;
}

bool myco__push_sorted_keys(lua_State *L, int index, size_t *count)
{
    index = lua_absindex(L, index);
    luaL_checkstack(L, 6, "sorted keys");
    size_t n = count_keys(L, index);
    lua_createtable(L, (int)n, 0);
    int sorted_table = lua_gettop(L);
    lua_createtable(L, (int)n, 0); /* The keys in traversal order. */
    int unsorted_table = lua_gettop(L);
    struct sort_key *keys = lua_newuserdatauv(L, (n ? n : 1) * sizeof *keys, 0);
    memset(keys, 0, (n ? n : 1) * sizeof *keys);

    size_t i = 0;
    for (lua_pushnil(L); lua_next(L, index); lua_pop(L, 1)) {
        if (!read_key(L, -2, &keys[i])) {
            lua_settop(L, sorted_table - 1);
            return false;
        }
        keys[i].slot = (int)i + 1;
        lua_pushvalue(L, -2);
        lua_rawseti(L, unsorted_table, (lua_Integer)++i);
    }
    qsort(keys, n, sizeof *keys, compare_keys);
    for (i = 0; i < n; i++) {
        lua_rawgeti(L, unsorted_table, keys[i].slot);
        lua_rawseti(L, sorted_table, (lua_Integer)i + 1);
    }
    lua_settop(L, sorted_table);
    *count = n;
    return true;
}
