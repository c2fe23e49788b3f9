/* Lua functions that describe Redis commands: their table, keys and slots, and glob patterns. */
#include "redis/engine/glob.h"
#include "redis/lua_server.h"

/* names(): lists all commands as { name =, arity =, flags =, first =, last =, step =, … }. */
static int push_command_specs(lua_State *L)
{
    lua_Integer count = 0;
    lua_newtable(L);
    for (int i = 0; i < REDIS_COMMAND_COUNT; i++) {
        const struct redis_command_spec *spec = &redis_specs[i];
        if (spec->flags & REDIS_HIDDEN) continue;
        lua_createtable(L, 0, 8);
        set_string(L, "name", spec->name);
        set_string(L, "family", spec->family);
        set_string(L, "doc", spec->doc);
        myco__set_integer_field(L, "arity", (uint64_t)spec->arity);
        myco__set_integer_field(L, "flags", spec->flags);
        myco__set_integer_field(L, "first", (uint64_t)spec->first_key);
        myco__set_integer_field(L, "last", (uint64_t)spec->last_key);
        myco__set_integer_field(L, "step", (uint64_t)spec->key_step);
        myco__set_boolean(L, "moves", redis_has_movable_keys((enum redis_command)i));
        lua_rawseti(L, -2, ++count);
    }
    return 1;
}

/* keys(name, argument, …): returns a command's keys, or nil for a wrong name or arity. */
static int push_keys(lua_State *L)
{
    uint32_t argc = (uint32_t)lua_gettop(L);
    luaL_checkstring(L, 1);
    struct myco_slice *arguments = lua_newuserdatauv(L, argc * sizeof *arguments, 0);
    for (uint32_t i = 0; i < argc; i++)
        arguments[i].data = luaL_checklstring(L, (int)i + 1, &arguments[i].size);
    enum redis_command command = redis_find_command(arguments[0]);
    if (command == REDIS_COMMAND_COUNT || !redis_is_arity_valid(command, argc)) return 0;
    struct redis_keys keys = redis_keys_of(command, arguments, argc);
    lua_newtable(L);
    for (uint32_t i = 0; i < redis_keys_count(keys); i++) {
        lua_pushvalue(L, (int)redis_key_argument_index(keys, i) + 1);
        lua_rawseti(L, -2, i + 1);
    }
    return 1;
}

/* slot(key): returns the key's Redis Cluster hash slot. */
static int push_key_hash_slot(lua_State *L)
{
    struct myco_slice key;
    key.data = luaL_checklstring(L, 1, &key.size);
    lua_pushinteger(L, redis_slot_of(key));
    return 1;
}

static int match_glob(lua_State *L)
{
    struct myco_slice pattern, text;
    pattern.data = luaL_checklstring(L, 1, &pattern.size);
    text.data = luaL_checklstring(L, 2, &text.size);
    lua_pushboolean(L, redis_glob_match(pattern, text));
    return 1;
}

const luaL_Reg redis_command_functions[] = {{"names", push_command_specs}, {"keys", push_keys},
    {"slot", push_key_hash_slot}, {"matches_glob", match_glob}, {NULL, NULL}};
