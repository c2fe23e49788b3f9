/* Calls Lua callbacks from C, always on their state's thread. A state that uses a node on another
 * thread receives that node's callbacks through a callback queue, which it runs on its own loop. */
#include <lauxlib.h>

#include "base/assert.h"
#include "base/err.h"
#include "base/mem.h"
#include "bridge/state.h"
#include "sandbox/lua_numbers.h"

#define RESULT_BYTES_MAX ((size_t)256 * 1024 * 1024)

/* It outlives its state until libuv has closed it. */
struct myco__queue_poller {
    uv_async_t async; /* Keeps the loop alive while there are callbacks */
    myco_thread thread;
    int callback_count;
    bool is_in_use;
    struct myco_callback_queue *host_queue; /* What the thread used before `is_in_use` */
};

static void wake_loop(void *async)
{
    uv_async_send(async);
}

static void run_queue(uv_async_t *async)
{
    /* This fails only in a nested loop, and the outer run then continues with the entries. */
    (void)myco_callback_queue_run(async->data);
}

int myco__state_open_queue(struct myco__lua_state *state, struct myco_err *err)
{
    if (state->queue) return 0;
    struct myco__queue_poller *poller = myco_alloc(sizeof *poller);
    int rc = uv_async_init(state->loop, &poller->async, run_queue);
    if (rc) {
        myco_free(poller);
        return myco_err(err, MYCO_EIO,
            "cannot create a queue for results from the node's thread: %s", uv_strerror(rc));
    }
    uv_unref((uv_handle_t *)&poller->async);
    poller->thread = myco_thread_self();
    state->poller = poller;
    state->queue = myco_callback_queue_for_binding(RESULT_BYTES_MAX, wake_loop, &poller->async);
    poller->async.data = state->queue;
    return 0;
}

static void free_poller(uv_handle_t *async)
{
    myco_free(async);
}

void myco__state_close_queue(struct myco__lua_state *state)
{
    if (!state->queue) return;
    myco__state_end_call(state);
    myco_callback_queue_close(state->queue);
    uv_close((uv_handle_t *)&state->poller->async, free_poller);
    state->queue = NULL;
    state->poller = NULL;
}

void myco__state_begin_call(struct myco__lua_state *state)
{
    if (!state->queue || state->poller->is_in_use) return;
    state->poller->is_in_use = true;
    state->poller->host_queue = myco_callback_queue_use(state->queue);
}

void myco__state_end_call(struct myco__lua_state *state)
{
    if (!state->queue || !state->poller->is_in_use) return;
    state->poller->is_in_use = false;
    myco_callback_queue_use(state->poller->host_queue);
}

static void count_callbacks(struct myco__queue_poller *poller, int change)
{
    if (!poller) return;
    poller->callback_count += change;
    if (poller->callback_count)
        uv_ref((uv_handle_t *)&poller->async);
    else
        uv_unref((uv_handle_t *)&poller->async);
}

void myco__state_expect_callbacks(struct myco__lua_state *state, int change)
{
    count_callbacks(state->poller, change);
}

struct myco__callback *myco__local_callback_new(lua_State *L, int function)
{
    luaL_checktype(L, function, LUA_TFUNCTION);
    lua_pushvalue(L, function);
    int function_ref = luaL_ref(L, LUA_REGISTRYINDEX);
    struct myco__callback *callback = myco_alloc(sizeof *callback);
    *callback = (struct myco__callback){
        .state = myco__state_of(L), .function_ref = function_ref, .node_ref = LUA_NOREF};
    callback->poller = callback->state->poller;
    count_callbacks(callback->poller, 1);
    myco_list_append(&callback->state->callbacks, &callback->link);
    return callback;
}

struct myco__callback *myco__callback_new(lua_State *L, int function)
{
    struct myco__callback *callback = myco__local_callback_new(L, function);
    myco__state_begin_call(callback->state);
    return callback;
}

void myco__callback_set_handle_type(lua_State *L, struct myco__callback *callback, const char *type)
{
    lua_pushvalue(L, 1);
    callback->node_ref = luaL_ref(L, LUA_REGISTRYINDEX);
    callback->handle_type = type;
}

void myco__callback_release(struct myco__callback *callback)
{
    if (callback->state) {
        luaL_unref(callback->state->L, LUA_REGISTRYINDEX, callback->function_ref);
        luaL_unref(callback->state->L, LUA_REGISTRYINDEX, callback->node_ref);
        myco_list_remove(&callback->link);
        count_callbacks(callback->poller, -1);
    }
    myco_free(callback);
}

/* Replaces the address at stack index `first` with a userdata handle. */
static void wrap_in_userdata(lua_State *L, int first, const struct myco__callback *callback)
{
    if (!lua_isinteger(L, first)) return; /* The open failed, so there is no address. */
    void **handle = lua_newuserdatauv(L, sizeof *handle, 1);
    *handle = (void *)(uintptr_t)myco__check_i64(L, first, "the address");
    luaL_newmetatable(L, callback->handle_type);
    lua_setmetatable(L, -2);
    lua_rawgeti(L, LUA_REGISTRYINDEX, callback->node_ref);
    lua_setiuservalue(L, -2, 1);
    lua_replace(L, first);
}

struct callback_invocation {
    struct myco__callback *callback;
    myco__push_cb push;
    const void *payload;
    bool is_result; /* A task waits for it. */
    bool has_called;
};

static int protected_invoke(lua_State *L)
{
    struct callback_invocation *invocation = lua_touserdata(L, 1);
    struct myco__lua_memory *memory = &invocation->callback->state->memory;
    lua_rawgeti(L, LUA_REGISTRYINDEX, invocation->callback->function_ref);
    memory->is_pushing_result = invocation->is_result;
    int first_arg = lua_gettop(L) + 1, count = invocation->push(L, invocation->payload);
    if (invocation->callback->handle_type) wrap_in_userdata(L, first_arg, invocation->callback);
    memory->is_pushing_result = false;
    invocation->has_called = true;
    lua_call(L, count, 0);
    return 0;
}

/* Returns false if the arguments could not be pushed, so that the function was not called. */
MYCO_OPTIONAL_RESULT static bool invoke(struct callback_invocation invocation, struct myco_err *err)
{
    struct myco__lua_state *state = invocation.callback->state;
    const struct myco__queue_poller *poller = invocation.callback->poller;
    if (!state) return true;
    MYCO_ASSERT(!poller || myco_thread_is_current(poller->thread));
    /* A Lua error is logged, and no caller waits for it. */
    (void)myco__state_enter(state, protected_invoke, &invocation, err);
    state->memory.is_pushing_result = false;
    return invocation.has_called;
}

void myco__callback_invoke(struct myco__callback *callback, myco__push_cb push, const void *payload)
{
    invoke((struct callback_invocation){callback, push, payload}, NULL);
}

/* The operation may have been a write that took effect, so the code is EUNKNOWN. */
static int push_lost_result(lua_State *L, const void *cause)
{
    struct myco_err err;
    myco_err(&err, MYCO_EUNKNOWN,
        "cannot pass the result to Lua (%.80s): free memory, or request less at once",
        ((const struct myco_err *)cause)->message);
    return myco__push_err(L, &err);
}

void myco__callback_finish(struct myco__callback *callback, myco__push_cb push, const void *payload)
{
    struct myco_err err;
    if (!invoke((struct callback_invocation){callback, push, payload, .is_result = true}, &err))
        myco__callback_invoke(callback, push_lost_result, &err);
    myco__callback_release(callback);
}
