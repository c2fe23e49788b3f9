/* The code that septa and streams share for opening a handle asynchronously by name. */
#include "bridge/bind/bind.h"

struct open_result {
    void *handle;
    int status;
    const char *message;
};

struct myco__callback *myco__begin_handle_open(
    lua_State *L, const char *type, struct myco__open_arguments *arguments)
{
    *arguments = (struct myco__open_arguments){.node = myco__check_node(L, 1),
        .name = myco__check_text(L, 2),
        .spec = myco__opt_text(L, 3, NULL),
        .timeout_ms = myco__optional_ms(L, 4, "timeout")};
    struct myco__callback *callback = myco__callback_new(L, 5);
    myco__callback_set_handle_type(L, callback, type);
    return callback;
}

static int push_open_result(lua_State *L, const void *payload)
{
    const struct open_result *result = payload;
    if (result->status) return myco__push_failure(L, result->status, result->message);
    lua_pushinteger(L, (lua_Integer)(uintptr_t)result->handle);
    return 1;
}

void myco__finish_handle_open(
    void *handle, int status, const char *message, struct myco__callback *callback)
{
    struct open_result result = {handle, status, message};
    myco__callback_finish(callback, push_open_result, &result);
}

void *myco__check_handle(lua_State *L, int index, const char *type)
{
    void **handle = luaL_checkudata(L, index, type);
    myco__check_node_open(L, index);
    return *handle;
}
