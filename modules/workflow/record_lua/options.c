/* Converts a Lua table of options to the flat list of strings that parsers and steps take. */
#include <math.h>

#include "record/float.h"
#include "record_lua/bindings.h"
#include "sandbox/msgpack.h"

struct option_builder {
    struct rec_option *options;
    size_t count, capacity;
    int anchor_table; /* The stack index of a table that keeps the strings alive. */
};

/* Lua's own conversion to text keeps only 14 digits of a float. */
static void push_exact_number(lua_State *L, int index)
{
    char text[REC_FLOAT_TEXT_MAX];
    if (lua_isinteger(L, index) || !isfinite(lua_tonumber(L, index)))
        lua_pushvalue(L, index);
    else
        lua_pushlstring(L, text, rec_float_write(lua_tonumber(L, index), text));
}

static struct myco_slice to_option_text(
    lua_State *L, struct option_builder *builder, int index, const char *name)
{
    struct myco_slice text = {NULL, 0};
    switch (lua_type(L, index)) {
    case LUA_TBOOLEAN: lua_pushstring(L, lua_toboolean(L, index) ? "true" : "false"); break;
    case LUA_TNUMBER: push_exact_number(L, index); break;
    case LUA_TSTRING: lua_pushvalue(L, index); break;
    default:
        luaL_error(L, "option %s: a %s is not allowed here; use a string, number or boolean", name,
            luaL_typename(L, index));
    }
    text.data = lua_tolstring(L, -1, &text.size);
    lua_rawseti(L, builder->anchor_table, (lua_Integer)lua_rawlen(L, builder->anchor_table) + 1);
    return text;
}

static enum rec_type to_option_type(lua_State *L, int index)
{
    if (lua_isboolean(L, index)) return lua_toboolean(L, index) ? REC_TRUE : REC_FALSE;
    if (lua_type(L, index) != LUA_TNUMBER) return REC_ABSENT;
    return lua_isinteger(L, index) ? REC_INTEGER : REC_DECIMAL;
}

static struct rec_option *add_option(lua_State *L, struct option_builder *builder, const char *name)
{
    if (builder->count == builder->capacity)
        luaL_error(L, "cannot add the option %s: too many options", name);
    struct rec_option *option = &builder->options[builder->count++];
    *option = (struct rec_option){.name = name};
    return option;
}

/* Adds each entry of a Lua table as an option `name`: in list order, or sorted by key for a map. */
static void add_table(lua_State *L, struct option_builder *builder, int table, const char *name)
{
    size_t key_count;
    if (!myco__push_sorted_keys(L, table, &key_count))
        luaL_error(L, "option %s: table keys must be option names", name);
    int keys = lua_gettop(L);
    for (size_t i = 1; i <= key_count; i++) {
        struct rec_option *option = add_option(L, builder, name);
        lua_rawgeti(L, keys, (lua_Integer)i);
        lua_pushvalue(L, -1);
        lua_rawget(L, table);
        if (!lua_isinteger(L, -2)) option->key = to_option_text(L, builder, keys + 1, name);
        option->value = to_option_text(L, builder, keys + 2, name);
        option->type = to_option_type(L, keys + 2);
        lua_settop(L, keys);
    }
    lua_pop(L, 1);
}

static size_t count_options(lua_State *L, int index)
{
    size_t option_count = 0;
    for (lua_pushnil(L); lua_next(L, index); lua_pop(L, 1)) {
        option_count++;
        if (!lua_istable(L, -1)) continue;
        int subtable = lua_gettop(L);
        for (lua_pushnil(L); lua_next(L, subtable); lua_pop(L, 1)) option_count++;
    }
    return option_count;
}

struct rec_options myco__record_options_from_table(lua_State *L, int index)
{
    struct option_builder builder = {0};
    size_t name_count;
    if (lua_isnoneornil(L, index)) {
        lua_pushnil(L);
        return (struct rec_options){0};
    }
    luaL_checktype(L, index, LUA_TTABLE);
    builder.capacity = count_options(L, index);
    builder.options = lua_newuserdatauv(L, builder.capacity * sizeof *builder.options + 1, 1);
    int list = lua_gettop(L);
    lua_newtable(L);
    builder.anchor_table = list + 1;
    lua_pushvalue(L, -1);
    lua_setiuservalue(L, list, 1);
    if (!myco__push_sorted_keys(L, index, &name_count))
        luaL_error(L, "option names must be strings");
    for (size_t i = 1; i <= name_count; i++) {
        lua_settop(L, list + 2);
        if (lua_rawgeti(L, list + 2, (lua_Integer)i) != LUA_TSTRING) continue;
        const char *name = lua_tostring(L, -1);
        lua_pushvalue(L, -1);
        int value = list + 4;
        if (lua_rawget(L, index) == LUA_TTABLE) {
            add_table(L, &builder, value, name);
            continue;
        }
        struct rec_option *option = add_option(L, &builder, name);
        option->value = to_option_text(L, &builder, value, name);
        option->type = to_option_type(L, value);
    }
    lua_settop(L, list);
    return (struct rec_options){builder.options, builder.count};
}
