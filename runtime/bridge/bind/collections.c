/* Lua bindings that encode edits and queries of collections, and decode their results. */
#include <string.h>

#include "bridge/bind/bind.h"

static const char *const type_names[] = {"string", "hash", "list", "set", "sorted", "stream", NULL};
static const char *const edit_kind_names[] = {
    "put", "drop", "insert", "set", "remove", "clear", NULL};

static lua_Number number_field(lua_State *L, int index, const char *name)
{
    lua_getfield(L, index, name);
    if (!lua_isnil(L, -1) && !lua_isnumber(L, -1)) luaL_error(L, "%s must be a number", name);
    lua_Number number = lua_tonumber(L, -1);
    lua_pop(L, 1);
    return number;
}

static struct myco_edit check_edit(lua_State *L, int index)
{
    luaL_checktype(L, index, LUA_TTABLE);
    struct myco_edit edit = {.element = {.key = myco__slice_field(L, index, "key"),
                                 .value = myco__slice_field(L, index, "value"),
                                 .score = number_field(L, index, "score")}};
    edit.place = myco__opt_integer_field(L, index, "place", INT64_MIN, INT64_MAX, 0);
    edit.count = myco__u64_field(L, index, "count");
    struct myco_slice kind = myco__slice_field(L, index, "kind");
    for (int i = 0; edit_kind_names[i]; i++)
        if (kind.data && strcmp(edit_kind_names[i], kind.data) == 0)
            edit.kind = (enum myco_edit_kind)(MYCO_EDIT_PUT + i);
    return edit;
}

static int push_packed(lua_State *L, struct myco_value *bytes, int status, struct myco_err *err)
{
    if (status) return myco__push_failure(L, status, err->message);
    lua_pushlstring(L, bytes->data, bytes->size);
    return 1;
}

/* edits(type, { {kind =, key =, value =, score =, place =, count =}, … }): returns the encoded
 * value for a change of kind "edit". */
static int encode_edits(lua_State *L)
{
    enum myco_type type = (enum myco_type)luaL_checkoption(L, 1, NULL, type_names);
    luaL_checktype(L, 2, LUA_TTABLE);
    size_t edit_count = (size_t)luaL_len(L, 2);
    struct myco_edit *edits = lua_newuserdatauv(L, (edit_count + 1) * sizeof *edits, 0);
    for (size_t i = 0; i < edit_count; i++) {
        lua_rawgeti(L, 2, (lua_Integer)i + 1);
        edits[i] = check_edit(L, lua_gettop(L));
        lua_pop(L, 1); /* The edit's strings stay valid: the table in argument 2 holds them. */
    }
    struct myco_err err = {0};
    struct myco_value *bytes = myco__new_value(L);
    int status = myco_edits_pack(type, edits, edit_count, bytes, &err);
    return push_packed(L, bytes, status, &err);
}

/* query{keys =} or query{from =, max =, low =, high =}: encodes an "elements" change's value. */
static int encode_query(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    struct myco_query query = {
        .from = myco__opt_integer_field(L, 1, "from", INT64_MIN, INT64_MAX, 0)};
    lua_getfield(L, 1, "max");
    query.max = myco__opt_u64(L, -1, "limit", 0);
    query.low = number_field(L, 1, "low");
    query.high = number_field(L, 1, "high");
    query.scored = lua_getfield(L, 1, "high") != LUA_TNIL;
    if (lua_getfield(L, 1, "keys") == LUA_TTABLE) {
        int list = lua_gettop(L);
        query.key_count = (size_t)luaL_len(L, list);
        struct myco_slice *keys = lua_newuserdatauv(L, (query.key_count + 1) * sizeof *keys, 0);
        for (size_t i = 0; i < query.key_count; i++) {
            lua_rawgeti(L, list, (lua_Integer)i + 1);
            if (lua_type(L, -1) != LUA_TSTRING) return luaL_error(L, "the key must be a string");
            keys[i].data = lua_tolstring(L, -1, &keys[i].size);
            lua_pop(L, 1);
        }
        query.keys = keys;
    }
    struct myco_err err = {0};
    struct myco_value *bytes = myco__new_value(L);
    int status = myco_query_pack(&query, bytes, &err);
    return push_packed(L, bytes, status, &err);
}

static int elements_gc(lua_State *L)
{
    myco_elements_release(lua_touserdata(L, 1));
    return 0;
}

/* elements(value, count): decodes the result of a query on a collection into two tables. The first
 * has the fields type, total, place and before, and an array of the keys (for a list, the values).
 * The second is an array of a hash's values, or a sorted set's scores. */
static int decode_elements(lua_State *L)
{
    struct myco_slice value = myco__check_slice(L, 1);
    uint64_t total_element_count = myco__check_u64(L, 2, "count"), before;
    struct myco_elements *elements =
        myco__new_userdata(L, sizeof *elements, "mycorrizal.elements", elements_gc);
    int status = myco_elements_unpack(value, total_element_count, elements, &before);
    if (status) return myco__push_failure(L, status, NULL);
    lua_createtable(L, (int)elements->count, 4);
    myco__set_string_field(L, "type", myco_type_name(elements->type));
    myco__set_integer_field(L, "total", elements->total);
    myco__set_integer_field(L, "place", elements->place);
    myco__set_integer_field(L, "before", before);
    lua_createtable(L, (int)elements->count, 0);
    for (size_t i = 0; i < elements->count; i++) {
        const struct myco_element *element = &elements->items[i];
        myco__push_slice(L, elements->type == MYCO_TYPE_LIST ? element->value : element->key);
        lua_rawseti(L, -3, (lua_Integer)i + 1);
        if (elements->type == MYCO_TYPE_SORTED)
            lua_pushnumber(L, element->score);
        else
            myco__push_slice(L, element->value);
        lua_rawseti(L, -2, (lua_Integer)i + 1);
    }
    return 2;
}

const luaL_Reg myco__container_functions[] = {
    {"edits", encode_edits}, {"query", encode_query}, {"elements", decode_elements}, {NULL, NULL}};
