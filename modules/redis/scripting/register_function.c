/* redis.register_function(), which a library calls while it is being loaded. */
#include <string.h>

#include "platform/text.h"
#include "redis/scripting/engine.h"

#define NAME_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_"

enum { NAME = 1, CALLBACK, DESCRIPTION, OPTIONS_TABLE }; /* stack indexes */

/* Converts the list of flag names on top of the stack to bits. */
static unsigned read_function_flags(lua_State *L)
{
    static const char *const names[] = {REDIS_SCRIPT_FLAGS, NULL};
    unsigned flags = 0;
    if (!lua_istable(L, -1))
        engine_raise(L, "flags argument to server.register_function must be a table representing "
                        "function flags");
    for (int i = 1; lua_rawgeti(L, -1, i), !lua_isnil(L, -1); i++) {
        const char *name = lua_isstring(L, -1) ? lua_tostring(L, -1) : "";
        unsigned bit = 0;
        while (names[bit] && myco_strcasecmp(names[bit], name) != 0) bit++;
        if (!names[bit]) engine_raise(L, "unknown flag given");
        flags |= 1u << bit;
        lua_pop(L, 1);
    }
    lua_pop(L, 1);
    return flags;
}

/* Moves the top value to the stack index `index`, or raises `error` unless `is_valid`. */
static void replace_argument_or_raise(lua_State *L, int index, bool is_valid, const char *error)
{
    if (!is_valid) engine_raise(L, error);
    lua_replace(L, index);
}

/* Unpacks { function_name =, callback =, description =, flags = }, and returns the flags. */
static unsigned read_named_arguments(lua_State *L)
{
    unsigned flags = 0;
    if (!lua_istable(L, 1))
        engine_raise(L,
            "calling server.register_function with a single argument is only applicable "
            "to Lua table (representing named arguments).");
    lua_settop(L, OPTIONS_TABLE);
    lua_pushvalue(L, 1);
    lua_replace(L, OPTIONS_TABLE);
    lua_pushnil(L);
    lua_replace(L, NAME);
    for (lua_pushnil(L); lua_next(L, OPTIONS_TABLE);) {
        if (!lua_isstring(L, -2))
            engine_raise(L, "named argument key given to server.register_function is not a string");
        const char *key = lua_type(L, -2) == LUA_TSTRING ? lua_tostring(L, -2) : "";
        if (myco_strcasecmp(key, "function_name") == 0) {
            replace_argument_or_raise(L, NAME, lua_isstring(L, -1),
                "function_name argument given to server.register_function must be a string");
        } else if (myco_strcasecmp(key, "description") == 0) {
            replace_argument_or_raise(L, DESCRIPTION, lua_isstring(L, -1),
                "description argument given to server.register_function must be a string");
        } else if (myco_strcasecmp(key, "callback") == 0) {
            replace_argument_or_raise(L, CALLBACK, lua_isfunction(L, -1),
                "callback argument given to server.register_function must be a function");
        } else if (myco_strcasecmp(key, "flags") == 0) {
            flags = read_function_flags(L);
            lua_pop(L, 1);
        } else {
            engine_raise(L, "unknown argument given to server.register_function");
        }
    }
    if (lua_isnil(L, NAME))
        engine_raise(L, "server.register_function must get a function name argument");
    if (lua_isnil(L, CALLBACK))
        engine_raise(L, "server.register_function must get a callback argument");
    return flags;
}

/* Returns whether the library on top of the stack has a function of this name, ignoring case. */
static bool is_registered(lua_State *L, const char *name)
{
    for (lua_pushnil(L); lua_next(L, -2); lua_pop(L, 1)) {
        if (myco_strcasecmp(lua_tostring(L, -2), name) != 0) continue;
        lua_pop(L, 2);
        return true;
    }
    return false;
}

int engine_register_function(lua_State *L)
{
    struct redis_engine *engine = engine_of(L);
    struct myco_slice name, description = {NULL, 0};
    int argument_count = lua_gettop(L);
    if (!engine->is_loading)
        return engine_raise(
            L, "server.register_function can only be called on FUNCTION LOAD command");
    if (argument_count < 1 || argument_count > 2)
        return engine_raise(L, "wrong number of arguments to server.register_function");
    unsigned flags = argument_count == 1 ? read_named_arguments(L) : 0;
    lua_settop(L, DESCRIPTION);
    if (!lua_isstring(L, NAME))
        return engine_raise(L, "first argument to server.register_function must be a string");
    if (!lua_isfunction(L, CALLBACK))
        return engine_raise(L, "second argument to server.register_function must be a function");
    name.data = lua_tolstring(L, NAME, &name.size);
    description.data = lua_tolstring(L, DESCRIPTION, &description.size);
    if (!name.size || strspn(name.data, NAME_CHARACTERS) != name.size)
        return engine_raise(L, "Library names can only contain letters, numbers, or underscores(_) "
                               "and must be at least one character long");
    lua_rawgeti(L, LUA_REGISTRYINDEX, engine->library);
    if (is_registered(L, name.data))
        return engine_raise(L, "Function already exists in the library");
    lua_pushvalue(L, CALLBACK);
    lua_setfield(L, -2, name.data);
    myco_buf_slice(&engine->reply, name);
    myco_buf_u8(&engine->reply, (uint8_t)flags);
    myco_buf_u8(&engine->reply, description.data != NULL);
    myco_buf_slice(&engine->reply, description);
    return 0;
}
