/* Connects a server to its Lua userdata and callbacks. The callbacks run from the event loop, never
 * inside a call from Lua. The options of open() are the table in argument 1. */
#pragma once

#include "base/assert.h"
#include "base/mem.h"
#include "bridge/module_calls.h"
#include "http/lua_arguments.h"
#include "platform/optional_result.h"

/* The first member of a protocol's own binding, which adds its callbacks. It is freed once the
 * userdata is garbage-collected and the server has finished closing. */
struct listener_binding {
    void *server; /* NULL once close() was called. */
    lua_State *L; /* The main thread, or NULL after garbage collection. */
    bool is_server_freed;
    int on_closed, on_error; /* Lua registry references to the callbacks. */
};

static inline bool listener_boolean_field(lua_State *L, int table, const char *name)
{
    lua_getfield(L, table, name);
    bool value = lua_toboolean(L, -1);
    lua_pop(L, 1);
    return value;
}

static inline void *listener_pointer_option(lua_State *L, const char *name)
{
    lua_getfield(L, 1, name);
    void *pointer = lua_touserdata(L, -1);
    luaL_argcheck(L, pointer, 1, name);
    lua_pop(L, 1);
    return pointer;
}

/* Returns a registry reference to the function in an option. */
static inline int listener_callback_option(lua_State *L, const char *name)
{
    if (lua_getfield(L, 1, name) != LUA_TFUNCTION)
        luaL_error(L, "the callback %s must be a function", name);
    return luaL_ref(L, LUA_REGISTRYINDEX);
}

/* Pushes a userdata, and returns a copy of `initial`, a protocol's binding of `size` bytes. Set its
 * `server`, and then call listener_binding_return(). */
static inline void *listener_binding_new(
    lua_State *L, const char *metatable, struct listener_binding *initial, size_t size)
{
    initial->on_closed = listener_callback_option(L, "on_closed");
    initial->on_error = listener_callback_option(L, "on_trouble");
    lua_rawgeti(L, LUA_REGISTRYINDEX, LUA_RIDX_MAINTHREAD);
    initial->L = lua_tothread(L, -1);
    lua_pop(L, 1);
    struct listener_binding **userdata = lua_newuserdatauv(L, sizeof *userdata, 0);
    *userdata = NULL;
    luaL_setmetatable(L, metatable);
    return myco_memdup(initial, size);
}

/* Returns the userdata to Lua. Without a server, frees the binding and returns the error. */
static inline int listener_binding_return(lua_State *L, struct listener_binding *binding,
    const struct myco_module_calls *calls, const struct myco_err *err)
{
    if (binding->server) {
        *(struct listener_binding **)lua_touserdata(L, -1) = binding;
        return 1;
    }
    myco_free(binding);
    lua_pushnil(L);
    lua_pushstring(L, err->message);
    lua_pushstring(L, calls->errname(err->code));
    return 3;
}

/* Returns the binding in argument 1, or NULL if it has no open server. */
static inline struct listener_binding *listener_open_binding(lua_State *L, const char *metatable)
{
    struct listener_binding **userdata = luaL_checkudata(L, 1, metatable);
    return *userdata && (*userdata)->server ? *userdata : NULL;
}

/* Returns the server in argument 1. Raises an error if it is closed. */
static inline void *listener_check_server(lua_State *L, const char *metatable)
{
    const struct listener_binding *binding = listener_open_binding(L, metatable);
    if (!binding) luaL_argerror(L, 1, "the server is closed");
    MYCO_ASSERT(binding);
    return binding->server;
}

static inline int listener_add_traceback(lua_State *L)
{
    luaL_traceback(L, L, lua_tostring(L, 1), 1);
    return 1;
}

/* Calls the Lua function that is on the stack with its `count` arguments, and passes any error to
 * the error callback. Returns true if the function returns a true value. */
MYCO_OPTIONAL_RESULT static inline bool listener_call_lua(
    const struct listener_binding *binding, int count)
{
    lua_State *L = binding->L;
    int handler_index = lua_gettop(L) - count;
    lua_pushcfunction(L, listener_add_traceback);
    lua_insert(L, handler_index);
    bool succeeded = lua_pcall(L, count, 1, handler_index) == LUA_OK,
         is_true = succeeded && lua_toboolean(L, -1);
    if (!succeeded) {
        lua_rawgeti(L, LUA_REGISTRYINDEX, binding->on_error);
        lua_insert(L, -2);
        lua_pcall(L, 1, 0, 0);
    }
    lua_settop(L, handler_index - 1);
    return is_true;
}

/* The server's last callback. `data` is the binding. */
static inline void listener_binding_on_closed(void *data)
{
    struct listener_binding *binding = data;
    binding->is_server_freed = true;
    if (!binding->L) {
        myco_free(binding);
        return;
    }
    lua_rawgeti(binding->L, LUA_REGISTRYINDEX, binding->on_closed);
    listener_call_lua(binding, 0);
}

/* Passes the reason why the certificate cannot be reloaded to the error callback. */
static inline void listener_report_reload_error(const char *message, void *data)
{
    const struct listener_binding *binding = data;
    if (!binding->L) return;
    lua_rawgeti(binding->L, LUA_REGISTRYINDEX, binding->on_error);
    lua_pushfstring(
        binding->L, "cannot reload the certificate; still using the previous one: %s", message);
    listener_call_lua(binding, 1);
}

/* Detaches the userdata in argument 1, whose server is closed or closing, for __gc. on_closed is
 * then not called, because the Lua state may be gone by then. */
static inline void listener_binding_collect(lua_State *L, const char *metatable)
{
    struct listener_binding **userdata = luaL_checkudata(L, 1, metatable), *binding = *userdata;
    *userdata = NULL;
    if (binding && binding->is_server_freed)
        myco_free(binding);
    else if (binding)
        binding->L = NULL;
}
