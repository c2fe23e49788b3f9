/* Sorts the keys of a Lua table into an order that does not depend on addresses or hash seeds. */
#include "base/slice.h"
#include "sandbox/msgpack.h"

#include <lauxlib.h>
#include <stdlib.h>

#define RADIX_SORT_COUNT_MIN 8
#define RADIX_SORT_DEPTH_MAX 32

/* Numbers come before strings, and those before booleans. Keys of one table are never equal. */
struct sort_key {
    uint8_t type_rank;
    bool is_integer;
    int slot;
    uint8_t window[8]; /* The bytes of `text` that the radix sort is at, to avoid cache misses */
    union {
        struct {
            lua_Number number;
            lua_Integer integer;
        };
        struct myco_slice text;
    };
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

/* Strings that end before `depth` are in bucket 0. */
static unsigned bucket_of(const struct sort_key *key, size_t depth)
{
    return depth < key->text.size ? key->window[depth % sizeof key->window] + 1u : 0;
}

static void load_window(struct sort_key *key, size_t depth)
{
    size_t size = key->text.size - depth;
    memcpy(key->window, (const char *)key->text.data + depth, size < 8 ? size : 8);
}

/* Sorts strings whose first `depth` bytes are equal, with a radix sort. For large tables, that is
 * several times faster than qsort(). */
static void sort_strings(struct sort_key *keys, struct sort_key *scratch, size_t n, size_t depth)
{
    if (n < RADIX_SORT_COUNT_MIN || depth == RADIX_SORT_DEPTH_MAX) {
        if (n > 1) qsort(keys, n, sizeof *keys, compare_keys);
        return;
    }
    for (size_t i = 0; i < n && depth && depth % 8 == 0; i++) load_window(&keys[i], depth);
    uint32_t ends[258] = {0};
    for (size_t i = 0; i < n; i++) ends[bucket_of(&keys[i], depth) + 1]++;
    if (ends[bucket_of(keys, depth) + 1] == n) {
        sort_strings(keys, scratch, n, depth + 1);
        return;
    }
    for (size_t i = 1; i < 258; i++) ends[i] += ends[i - 1];
    for (size_t i = 0; i < n; i++) scratch[ends[bucket_of(&keys[i], depth)]++] = keys[i];
    memcpy(keys, scratch, n * sizeof *keys);
    for (size_t i = 1; i < 257; i++)
        sort_strings(keys + ends[i - 1], scratch, ends[i] - ends[i - 1], depth + 1);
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
        load_window(key, 0);
    } else if (type == LUA_TBOOLEAN) {
        key->type_rank = 2;
        key->is_integer = lua_toboolean(L, index);
    } else {
        return false;
    }
    return true;
}

size_t myco__count_keys(lua_State *L, int index)
{
    size_t key_count = 0;
    for (lua_pushnil(L); lua_next(L, index); lua_pop(L, 1)) key_count++;
    return key_count;
}

bool myco__push_sorted_keys(lua_State *L, int index, size_t *count)
{
    index = lua_absindex(L, index);
    luaL_checkstack(L, 6, "sorted keys");
    size_t n = myco__count_keys(L, index);
    lua_createtable(L, (int)n, 0);
    int sorted_table = lua_gettop(L);
    lua_createtable(L, (int)n, 0); /* The keys in traversal order. */
    int unsorted_table = lua_gettop(L);
    struct sort_key *keys = lua_newuserdatauv(L, 2 * n * sizeof *keys, 0); /* Half is scratch. */

    size_t i = 0, string_count = 0;
    for (lua_pushnil(L); lua_next(L, index); lua_pop(L, 1)) {
        if (!read_key(L, -2, &keys[i])) {
            lua_settop(L, sorted_table - 1);
            return false;
        }
        string_count += keys[i].type_rank == 1;
        keys[i].slot = (int)i + 1;
        lua_pushvalue(L, -2);
        lua_rawseti(L, unsorted_table, (lua_Integer)++i);
    }
    if (string_count == n)
        sort_strings(keys, keys + n, n, 0);
    else
        qsort(keys, n, sizeof *keys, compare_keys);
    for (i = 0; i < n; i++) {
        lua_rawgeti(L, unsorted_table, keys[i].slot);
        lua_rawseti(L, sorted_table, (lua_Integer)i + 1);
    }
    lua_settop(L, sorted_table);
    *count = n;
    return true;
}
