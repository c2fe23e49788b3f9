/* Reads the type of a column, with the types inside it, from its description in Lua. */
#include <limits.h>

#include "base/mem.h"
#include "connectors/sql/rows_private.h"
#include "sandbox/lua_numbers.h"

void rows_read_type(lua_State *L, struct rows_column *type, const char *const *kinds)
{
    luaL_checkstack(L, 4, "a column's type is nested too deeply");
    type->type_modifier = (int)myco__opt_integer_field(L, -1, "size", INT_MIN, INT_MAX, 0);
    lua_getfield(L, -1, "kind");
    type->kind = luaL_checkoption(L, -1, kinds[0], kinds);
    size_t count = lua_getfield(L, -2, "parts") == LUA_TTABLE ? lua_rawlen(L, -1) : 0;
    if (count) type->parts = myco_alloc(count * sizeof *type->parts);
    while (type->part_count < count) {
        lua_rawgeti(L, -1, (lua_Integer)type->part_count + 1);
        rows_read_type(L, &type->parts[type->part_count++], kinds);
        lua_pop(L, 1);
    }
    lua_pop(L, 2);
}

void rows_free_type(struct rows_column *type)
{
    for (size_t i = 0; i < type->part_count; i++) rows_free_type(&type->parts[i]);
    myco_free(type->parts);
}
