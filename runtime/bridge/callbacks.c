/* Calls Lua callbacks from C: directly on their state's thread, otherwise through its mailbox. */
#include <lauxlib.h>

#include "base/mem.h"
#include "bridge/mailbox.h"
#include "sandbox/lua_numbers.h"

struct myco__callback *myco__callback_new(lua_State *L, int function)
{
    luaL_checktype(L, function, LUA_TFUNCTION);
    lua_pushvalue(L, function);
    int function_ref = luaL_ref(L, LUA_REGISTRYINDEX);
    struct myco__callback *callback = myco_alloc(sizeof *callback);
    *callback = (struct myco__callback){
        .state = myco__state_of(L), .function_ref = function_ref, .node_ref = LUA_NOREF};
    callback->mailbox = callback->state->mailbox;
    if (callback->mailbox) myco__mailbox_add_callback(callback->mailbox);
    myco_list_append(&callback->state->callbacks, &callback->link);
    return callback;
}

void myco__callback_set_handle_type(lua_State *L, struct myco__callback *callback, const char *type)
{
    lua_pushvalue(L, 1);
    callback->node_ref = luaL_ref(L, LUA_REGISTRYINDEX);
    callback->handle_type = type;
}

static bool is_on_other_thread(const struct myco__callback *callback)
{
    return callback->mailbox && myco__mailbox_is_other_thread(callback->mailbox);
}

void myco__callback_release(struct myco__callback *callback)
{
    if (is_on_other_thread(callback)) {
        myco__mailbox_post(callback, NULL, NULL, true);
        return;
    }
    if (callback->state) {
        luaL_unref(callback->state->L, LUA_REGISTRYINDEX, callback->function_ref);
        luaL_unref(callback->state->L, LUA_REGISTRYINDEX, callback->node_ref);
        myco_list_remove(&callback->link);
    }
    struct myco__mailbox *mailbox = callback->mailbox;
    if (mailbox && !myco__mailbox_mark_released(callback)) return;
    myco_free(callback);
    if (mailbox) myco__mailbox_remove_callback(mailbox);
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
};

static int protected_invoke(lua_State *L)
{
    struct callback_invocation *invocation = lua_touserdata(L, 1);
    lua_rawgeti(L, LUA_REGISTRYINDEX, invocation->callback->function_ref);
    int first_arg = lua_gettop(L) + 1, count = invocation->push(L, invocation->payload);
    if (invocation->callback->handle_type) wrap_in_userdata(L, first_arg, invocation->callback);
    lua_call(L, count, 0);
    return 0;
}

void myco__callback_invoke(struct myco__callback *callback, myco__push_cb push, const void *payload)
{
    struct callback_invocation invocation = {callback, push, payload};
    if (is_on_other_thread(callback))
        myco__mailbox_post(callback, push, payload, false);
    else if (callback->state)
        /* A Lua error is logged, and no caller waits for it. */
        (void)myco__state_enter(callback->state, protected_invoke, &invocation, NULL);
}

void myco__callback_finish(struct myco__callback *callback, myco__push_cb push, const void *payload)
{
    if (is_on_other_thread(callback)) {
        myco__mailbox_post(callback, push, payload, true);
        return;
    }
    myco__callback_invoke(callback, push, payload);
    myco__callback_release(callback);
}
