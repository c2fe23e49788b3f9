/* Starts, stops and closes a node's Lua state by calling lua/mycorrizal/node/start.lua. That script
 * returns nil, a message and an error name, or else the table {admin, ready(), close(callback)}.
 * The table may also have stop(callback), which returns false and does not call back if there is
 * nothing to wait for. */
#include "bridge/bridge.h"

#include <stdio.h>

#include "base/err.h"
#include "base/mem.h"
#include "bridge/bind/bind.h"
#include "sandbox/msgpack.h"

#define DEFAULT_TIME_LIMIT_MS 10000
#define DRAIN_INTERVAL_MS     2
#define CLOSE_TIMEOUT_MS      3000 /* How long Lua may clean up before its handles are closed. */

struct myco_bridge {
    struct myco__lua_state state;
    char admin_address[128];
    void (*on_workflow)(const char *name, const char *event, const char *error, void *data);
    void (*on_module_status)(const char *module, int status, const char *message, void *data);
    int (*evaluate_policy)(const char *kind, struct myco_slice input, struct myco_buf *result,
        struct myco_err *err, void *data);
    void *data;
    int ready_ref, stop_ref, close_ref; /* Registry references; `stop_ref` may be LUA_NOREF */
    uv_timer_t timer; /* Collects garbage; while closing, polls for open handles */
    uint64_t close_started_ms;
    bool is_lua_closed, stop_pending;
    void (*on_stopped)(void *data);
    void *on_stopped_data;
    void (*on_closed)(void *data);
    void *closed_data;
};

struct start_args {
    struct myco_bridge *bridge;
    struct myco_err start_error;
    const struct myco_bridge_options *options;
};

static int ref_function_field(lua_State *L, const char *name)
{
    if (lua_getfield(L, -1, name) != LUA_TFUNCTION)
        luaL_error(
            L, "the library's Lua module mycorrizal.node.start lacks the function '%s'", name);
    return luaL_ref(L, LUA_REGISTRYINDEX);
}

/* on_workflow(name, event, reason or nil): passes a workflow event to the node. */
static int report_workflow_event(lua_State *L)
{
    const struct myco_bridge *bridge = lua_touserdata(L, lua_upvalueindex(1));
    const char *name = myco__check_text(L, 1), *event = myco__check_text(L, 2);
    bridge->on_workflow(name, event, myco__optional_message(L, 3, ""), bridge->data);
    return 0;
}

/* on_module_status(name, message, code): reports a failure, or without a message, a start. */
static int report_module_status(lua_State *L)
{
    const struct myco_bridge *bridge = lua_touserdata(L, lua_upvalueindex(1));
    const char *name = myco__check_text(L, 1), *message = myco__optional_message(L, 2, NULL);
    int status = message ? myco__error_code(luaL_optstring(L, 3, ""), MYCO_ELUA) : 0;
    bridge->on_module_status(name, status, message, bridge->data);
    return 0;
}

/* evaluate_policy(kind, input): returns the active policy's result, or nil, message and code. */
static int evaluate_policy(lua_State *L)
{
    const struct myco_bridge *bridge = lua_touserdata(L, lua_upvalueindex(1));
    struct myco_err err = {0};
    const char *error, *kind = myco__check_text(L, 1);
    luaL_checktype(L, 2, LUA_TTABLE);
    struct myco_buf *input = myco__new_buf(L), *result = myco__new_buf(L);
    if (!myco__msgpack_pack(L, 2, input, &error))
        return luaL_error(L, "cannot encode the policy's input: %s", error);
    if (bridge->evaluate_policy(kind, myco_buf_as_slice(input), result, &err, bridge->data))
        return myco__push_err(L, &err);
    return myco__push_document(L, myco_buf_as_slice(result));
}

static int protected_start(lua_State *L)
{
    struct start_args *args = lua_touserdata(L, 1);
    myco__replace_shell_functions(L);
    myco__replace_watched_functions(L);
    lua_getglobal(L, "require");
    lua_pushliteral(L, "mycorrizal.node.start");
    lua_call(L, 1, 1);
    myco__push_node(L, args->options->node);
    lua_createtable(L, 0, 6);
    myco__set_string_field(L, "admin", args->options->admin_address);
    myco__set_string_field(L, "socket", args->options->admin_socket_path);
    myco__set_string_field(L, "config", args->options->config_lua_source);
    myco__set_string_field(L, "join", args->options->join_sources);
    lua_pushlightuserdata(L, args->bridge);
    lua_pushcclosure(L, report_workflow_event, 1);
    lua_setfield(L, -2, "on_workflow");
    lua_pushlightuserdata(L, args->bridge);
    lua_pushcclosure(L, report_module_status, 1);
    lua_setfield(L, -2, "on_module_status");
    lua_pushlightuserdata(L, args->bridge);
    lua_pushcclosure(L, evaluate_policy, 1);
    lua_setfield(L, -2, "ask_policy");
    lua_call(L, 2, 3);
    if (lua_isnil(L, -3)) {
        myco_err(&args->start_error, myco__error_code(luaL_optstring(L, -1, ""), MYCO_ELUA), "%s",
            luaL_optstring(L, -2, "refused"));
        return 0;
    }
    lua_pop(L, 2);
    args->bridge->ready_ref = ref_function_field(L, "ready");
    args->bridge->close_ref = ref_function_field(L, "close");
    bool has_stop = lua_getfield(L, -1, "stop") == LUA_TFUNCTION;
    if (has_stop)
        args->bridge->stop_ref = luaL_ref(L, LUA_REGISTRYINDEX);
    else
        lua_pop(L, 1);
    lua_getfield(L, -1, "admin");
    snprintf(args->bridge->admin_address, sizeof args->bridge->admin_address, "%s",
        luaL_optstring(L, -1, ""));
    return 0;
}

static int start_lua(struct start_args *args, struct myco_err *err)
{
    struct myco__lua_state *state = &args->bridge->state;
    unsigned limit_ms = args->options->time_limit_ms;
    uv_timer_init(state->loop, &args->bridge->timer);
    state->memory.collection.timer = &args->bridge->timer;
    int rc = myco__watchdog_start(
        &state->watchdog, limit_ms ? limit_ms : DEFAULT_TIME_LIMIT_MS, state->log);
    if (rc) return myco_err_sys(err, rc, "cannot start the watchdog thread");
    return myco__state_enter(state, protected_start, args, err);
}

int myco_bridge_open(
    const struct myco_bridge_options *options, struct myco_bridge **bridge, struct myco_err *err)
{
    struct myco_bridge *created = myco_alloc(sizeof *created);
    struct start_args args = {.bridge = created, .options = options};
    created->ready_ref = created->stop_ref = created->close_ref = LUA_NOREF;
    int status =
        myco__state_open(&created->state, options->loop, options->lua_path, options->log, err);
    if (status) {
        myco_free(created);
    } else {
        created->on_workflow = options->on_workflow;
        created->on_module_status = options->on_module_status;
        created->evaluate_policy = options->evaluate_policy;
        created->data = options->data;
        created->state.metrics = options->metrics;
        created->state.store = options->store;
        *bridge = created; /* Set even if the start fails, as the loop must close its handles. */
        status = start_lua(&args, err);
        if (args.start_error.code && err) *err = args.start_error;
        if (args.start_error.code) status = args.start_error.code;
    }
    return status ? myco_err_wrap(err, status, "cannot start Lua") : 0;
}

const char *myco_bridge_admin_address(const struct myco_bridge *bridge)
{
    return bridge->admin_address;
}

static int protected_call_ready(lua_State *L)
{
    struct myco_bridge *bridge = lua_touserdata(L, 1);
    lua_rawgeti(L, LUA_REGISTRYINDEX, bridge->ready_ref);
    lua_call(L, 0, 0);
    return 0;
}

void myco_bridge_on_ready(struct myco_bridge *bridge)
{
    /* A Lua error is logged, and no caller waits for it. */
    (void)myco__state_enter(&bridge->state, protected_call_ready, bridge, NULL);
}

void myco_bridge_collect_garbage(struct myco_bridge *bridge)
{
    myco__memory_collect(&bridge->state);
}

static int on_stopped(lua_State *L)
{
    struct myco_bridge *bridge = lua_touserdata(L, lua_upvalueindex(1));
    void (*stopped)(void *) = bridge->on_stopped;
    bridge->on_stopped = NULL;
    if (stopped) stopped(bridge->on_stopped_data);
    return 0;
}

static int call_lua_stop(lua_State *L)
{
    struct myco_bridge *bridge = lua_touserdata(L, 1);
    lua_rawgeti(L, LUA_REGISTRYINDEX, bridge->stop_ref);
    lua_pushlightuserdata(L, bridge);
    lua_pushcclosure(L, on_stopped, 1);
    lua_call(L, 1, 1);
    bridge->stop_pending = lua_toboolean(L, -1);
    return 0;
}

void myco_bridge_stop(struct myco_bridge *bridge, void (*stopped)(void *data), void *data)
{
    bridge->state.limit.is_stopping = true;
    bridge->on_stopped = stopped;
    bridge->on_stopped_data = data;
    if (bridge->stop_ref != LUA_NOREF &&
        !myco__state_enter(&bridge->state, call_lua_stop, bridge, NULL) && bridge->stop_pending)
        return;
    bridge->on_stopped = NULL;
    stopped(data);
}

/* The last step of closing, after Lua's cleanup and the handles: closes the Lua state. */

static void on_timer_closed(uv_handle_t *handle)
{
    struct myco_bridge *bridge = handle->data;
    myco__state_close(&bridge->state);
    bridge->on_closed(bridge->closed_data);
    myco_free(bridge);
}

static void on_drain_timer(uv_timer_t *timer)
{
    struct myco_bridge *bridge = timer->data;
    bool is_timed_out = uv_now(timer->loop) - bridge->close_started_ms > CLOSE_TIMEOUT_MS;
    if (!bridge->is_lua_closed && !is_timed_out) return;
    if (myco__state_drain_open_resources(&bridge->state) == 0)
        uv_close((uv_handle_t *)timer, on_timer_closed);
}

static int on_lua_closed(lua_State *L)
{
    struct myco_bridge *bridge = lua_touserdata(L, lua_upvalueindex(1));
    bridge->is_lua_closed = true;
    return 0;
}

static int protected_close(lua_State *L)
{
    struct myco_bridge *bridge = lua_touserdata(L, 1);
    lua_rawgeti(L, LUA_REGISTRYINDEX, bridge->close_ref);
    lua_pushlightuserdata(L, bridge);
    lua_pushcclosure(L, on_lua_closed, 1);
    lua_call(L, 1, 0);
    return 0;
}

void myco_bridge_close(struct myco_bridge *bridge, void (*closed)(void *data), void *data)
{
    bridge->on_closed = closed;
    bridge->closed_data = data;
    uv_timer_stop(&bridge->timer);
    bridge->state.memory.collection.timer = NULL;
    bridge->timer.data = bridge;
    bridge->close_started_ms = uv_now(bridge->state.loop);
    if (bridge->close_ref == LUA_NOREF ||
        myco__state_enter(&bridge->state, protected_close, bridge, NULL))
        bridge->is_lua_closed = true;
    uv_timer_start(&bridge->timer, on_drain_timer, 0, DRAIN_INTERVAL_MS);
}
