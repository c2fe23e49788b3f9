/* Lua bindings for runners, the threads on which slow Lua code runs (bridge/runner_thread.h). */
#include "bridge/runner_thread.h"

#include "bridge/bind/bind.h"
#include "bridge/blocked_code.h"
#include "sandbox/msgpack.h"

#define RUNNER_METATABLE "mycorrizal.runner"

static int runner_gc(lua_State *L)
{
    struct myco__runner **runner = lua_touserdata(L, 1);
    if (*runner) myco__runner_close(*runner, false);
    *runner = NULL;
    return 0;
}

/* Passes a runner's message to the Lua function in upvalue 2. A call without arguments means that
 * the runner in upvalue 1 has exited. */
static int on_runner_message(lua_State *L)
{
    struct myco__runner **runner = lua_touserdata(L, lua_upvalueindex(1));
    if (lua_gettop(L) == 0 && *runner) {
        myco__runner_close(*runner, true);
        *runner = NULL;
    }
    lua_pushvalue(L, lua_upvalueindex(2));
    lua_insert(L, 1);
    lua_call(L, lua_gettop(L) - 1, 0);
    return 0;
}

/* Returns a string field of `package`, and leaves it on the stack. */
static const char *get_lua_package_field(lua_State *L, const char *name)
{
    lua_getglobal(L, "package");
    lua_getfield(L, -1, name);
    return luaL_checkstring(L, -1);
}

/* runner(node, script, function(message)): starts a runner (struct myco__runner_options). A message
 * is any value that MessagePack can encode. On exit, the function is called without one. */
static int runner_open(lua_State *L)
{
    struct myco_err err = {0};
    struct myco__lua_state *state = myco__state_of(L);
    struct myco__runner_options options = {
        .node = myco__check_node(L, 1), .log = state->log, .script = myco__check_text(L, 2)};
    luaL_checktype(L, 3, LUA_TFUNCTION);
    lua_settop(L, 3);
    if (myco__state_open_queue(state, &err)) return myco__push_err(L, &err);
    options.queue = state->queue;
    options.lua_path = myco__library_override_dir(L);
    options.path = get_lua_package_field(L, "path");
    options.cpath = get_lua_package_field(L, "cpath");
    struct myco__runner **runner =
        myco__new_userdata(L, sizeof(struct myco__runner *), RUNNER_METATABLE, runner_gc);
    int userdata_index = lua_gettop(L);
    lua_pushvalue(L, userdata_index);
    lua_pushvalue(L, 3);
    lua_pushcclosure(L, on_runner_message, 2);
    options.on_message = myco__local_callback_new(L, -1);
    if (myco__runner_open(&options, runner, &err)) return myco__push_err(L, &err);
    lua_pushvalue(L, userdata_index);
    return 1;
}

/* runner_send(runner, message): sends a Lua value to the runner's thread, as MessagePack. */
static int runner_send(lua_State *L)
{
    struct myco__runner **runner = luaL_checkudata(L, 1, RUNNER_METATABLE);
    const char *error;
    struct myco_buf *packed_message = myco__new_buf(L);
    if (!myco__msgpack_pack(L, 2, packed_message, &error))
        return luaL_error(
            L, "cannot encode a message between the node and the workflow thread: %s", error);
    int rc = *runner ? myco__runner_send(*runner, myco_buf_as_slice(packed_message)) : 0;
    return rc ? luaL_error(L, "%s", myco_last_error(rc)->message) : 0;
}

const luaL_Reg myco__runner_functions[] = {{"runner", runner_open}, {"runner_send", runner_send},
    {"watch_code", myco__lua_watch_code}, {NULL, NULL}};
