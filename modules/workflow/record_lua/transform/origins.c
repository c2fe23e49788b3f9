/* See origins.h. New entries are searched linearly, and are sorted once there are many. */
#include "record_lua/transform/origins.h"

#include <lauxlib.h>
#include <stdlib.h>

#include "record/value.h"

enum { UNSORTED_MAX = 64 };

struct origin {
    uint64_t key; /* A table's address, a float's bits, or a string's size. */
    int lua_type;
    struct rec_cell cell;
};

static inline struct origin identify(lua_State *L, int index)
{
    struct origin origin = {.lua_type = lua_type(L, index)};
    if (origin.lua_type == LUA_TNUMBER) {
        double number = lua_tonumber(L, index);
        memcpy(&origin.key, &number, sizeof number);
    } else {
        origin.key = origin.lua_type == LUA_TTABLE ? (uintptr_t)lua_topointer(L, index)
                                                   : lua_rawlen(L, index);
    }
    return origin;
}

void myco__origins_add(
    lua_State *L, struct myco__origins *origins, int tables, const struct rec_cell *cell)
{
    struct myco_buf *entries = &origins->entries;
    struct origin origin = identify(L, -1);
    origin.cell = *cell;
    origins->has_strings |= origin.lua_type == LUA_TSTRING;
    if (origin.lua_type == LUA_TTABLE) {
        lua_pushvalue(L, -1);
        lua_rawseti(L, tables, ++origins->table_count);
    }
    entries->size = origins->count * sizeof origin;
    if (entries->size + sizeof origin > entries->capacity) {
        entries->failed = false;
        if (!myco_buf_reserve(entries, sizeof origin))
            return (void)luaL_error(L, "out of memory while reading a field"); /* Raises. */
    }
    ((struct origin *)entries->data)[origins->count++] = origin;
}

static int compare_keys(const void *a, const void *b)
{
    uint64_t left = ((const struct origin *)a)->key, right = ((const struct origin *)b)->key;
    return (left > right) - (left < right);
}

/* Returns the index of the first sorted entry whose key is at least `key`. */
static uint32_t lower_bound(const struct origin *entries, uint32_t count, uint64_t key)
{
    uint32_t low = 0;
    while (low < count) {
        uint32_t middle = low + (count - low) / 2;
        if (entries[middle].key < key)
            low = middle + 1;
        else
            count = middle;
    }
    return low;
}

struct rec_cell myco__origins_find(lua_State *L, struct myco__origins *origins,
    const struct rec_batch *batch, int index, bool *is_ambiguous)
{
    struct rec_cell found = {.type = REC_ABSENT};
    if (!origins->count || lua_isinteger(L, index)) return found;
    struct origin *entries = (struct origin *)origins->entries.data, wanted = identify(L, index);
    if (origins->count - origins->sorted_count > UNSORTED_MAX + origins->count / UNSORTED_MAX) {
        qsort(entries, origins->count, sizeof *entries, compare_keys);
        origins->sorted_count = origins->count;
    }
    uint32_t sorted_count = origins->sorted_count, matches = 0;
    for (uint32_t i = lower_bound(entries, sorted_count, wanted.key); i < origins->count; i++) {
        if (i < sorted_count && (entries[i].key != wanted.key || matches > UNSORTED_MAX))
            i = sorted_count - 1; /* Continue with the unsorted entries. */
        else if (entries[i].key == wanted.key && entries[i].lua_type == wanted.lua_type) {
            struct myco_slice text = rec_cell_text(batch, entries[i].cell);
            if (wanted.lua_type == LUA_TSTRING &&
                memcmp(text.data, lua_tostring(L, index), text.size) != 0)
                continue;
            if (matches++ && wanted.lua_type == LUA_TNUMBER &&
                rec_number_compare(text, rec_cell_text(batch, found)) != 0)
                *is_ambiguous = true;
            found = entries[i].cell;
        }
    }
    return found;
}

_Noreturn void myco__raise_ambiguous_number(lua_State *L)
{
    luaL_error(L, "cannot move a number without changing it, because it differs from "
                  "another one only in digits that Lua rounds: cast such numbers to text");
    abort(); /* luaL_error() does not return, but is not declared so. */
}
