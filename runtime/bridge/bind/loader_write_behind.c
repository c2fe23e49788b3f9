/* Lua bindings for loaders (read-through) and write-behind. Lua receives each pending load or batch
 * as a light userdata, and must complete it exactly once, passing the node with it. */

#include "bridge/bind/bind.h"

/* Returns the node in argument 1, or NULL if it is closed and its pending work has been freed. */
static struct myco *get_open_node(lua_State *L)
{
    return ((struct myco__lua_node *)luaL_checkudata(L, 1, MYCO_LUA_NODE))->node;
}

static void *check_work_pointer(lua_State *L, int index)
{
    luaL_checktype(L, index, LUA_TLIGHTUSERDATA);
    return lua_touserdata(L, index);
}

/* A loader request or write-behind batch being passed to Lua. If Lua lacks the memory to receive
 * it, it must be failed immediately, because other callers wait for it. */
struct lua_delivery {
    const void *load_or_batch;
    bool *was_passed_to_lua;
};

static bool pass_to_lua(struct myco__callback *callback, myco__push_cb push, const void *item)
{
    bool was_pushed = false;
    struct lua_delivery delivery = {item, &was_pushed};
    myco__callback_invoke(callback, push, &delivery);
    return was_pushed;
}

static int push_load_request(lua_State *L, const void *payload)
{
    const struct lua_delivery *delivery = payload;
    const struct myco_load *load = delivery->load_or_batch;
    lua_pushlightuserdata(L, (void *)(uintptr_t)load);
    lua_pushlstring(L, load->key.data, load->key.size);
    *delivery->was_passed_to_lua = true;
    return 2;
}

static void on_load(struct myco_load *load, void *data)
{
    if (!pass_to_lua(data, push_load_request, load)) myco_load_failed(load, MYCO_ELUA, NULL);
}

static void close_loader(struct myco__resource *resource)
{
    myco_loader_close(resource->handle, NULL, NULL);
}

/* loader(node, septum, ttl_ms, timeout_ms, function(load, key)): returns a resource. Each load must
 * be completed with loaded() or load_failed(). */
static int loader_open(lua_State *L)
{
    struct myco_err err = {0};
    struct myco_loader *loader = NULL;
    struct myco *node = myco__check_node(L, 1);
    struct myco_septum *septum = myco__check_septum(L, 2);
    struct myco_loader_options options = {.size = sizeof options,
        .ttl_ms = myco__optional_ttl(L, 3),
        .timeout_ms = myco__optional_ms(L, 4, "timeout")};
    if (myco__is_on_other_loop(L, node)) return myco__push_other_loop_error(L, "loader");
    struct myco__resource *resource =
        myco__resource_new(L, node, myco__callback_new(L, 5), close_loader);
    int rc = myco_loader(septum, &options, on_load, resource->callback, &loader, &err);
    return myco__resource_finish(L, resource, rc, loader, &err);
}

static int push_load_result(lua_State *L, const void *payload)
{
    const struct myco_result *result = payload;
    if (result->status == MYCO_ENOTFOUND && !*result->message) return 0;
    if (result->status) return myco__push_failed_result(L, result);
    myco__push_slice(L, result->value);
    lua_pushinteger(L, (lua_Integer)result->version);
    return 2;
}

static void on_loaded(const struct myco_result *result, void *data)
{
    myco__callback_finish(data, push_load_result, result);
}

/* loader_get(loader, key, callback): yields the value and version, or just nil if there is none. */
static int loader_get(lua_State *L)
{
    struct myco__resource *resource = myco__check_resource(L, 1);
    struct myco_slice key = myco__check_slice(L, 2);
    if (!resource || resource->release != close_loader)
        return myco__push_failure(L, MYCO_ECLOSED, "cannot load the key: the loader is closed");
    MYCO_LUA_RETURN_ASYNC(L, 3, on_loaded, myco_loader_get_async, resource->handle, key);
}

/* loaded(node, load, value): completes a load. */
static int complete_load(lua_State *L)
{
    struct myco_load *load = check_work_pointer(L, 2);
    struct myco_slice value = myco__check_slice(L, 3);
    if (get_open_node(L)) myco_load_complete(load, value, 0);
    return 0;
}

static int fail_load(lua_State *L)
{
    struct myco_load *load = check_work_pointer(L, 2);
    const char *code = myco__check_text(L, 3), *message = myco__optional_message(L, 4, "");
    if (get_open_node(L)) myco_load_failed(load, myco__error_code(code, MYCO_EIO), message);
    return 0;
}

/* Pushes a write-behind batch's handle and its list of changes, with the batch's `resync` flag. */
static int push_change_batch(lua_State *L, const void *payload)
{
    const struct lua_delivery *delivery = payload;
    const struct myco_batch *batch = delivery->load_or_batch;
    lua_pushlightuserdata(L, (void *)(uintptr_t)batch);
    myco__push_changes(L, batch->changes, batch->count);
    if (batch->resync) myco__set_boolean(L, "resync", true);
    *delivery->was_passed_to_lua = true;
    return 2;
}

static void on_batch(struct myco_batch *batch, void *data)
{
    if (!pass_to_lua(data, push_change_batch, batch)) myco_batch_complete(batch, MYCO_ELUA, NULL);
}

static void close_writer(struct myco__resource *resource)
{
    myco_write_behind_close(resource->handle, NULL, NULL);
}

/* write_behind(node, septum, name, prefix, size, every_ms, function(batch, changes)): returns a
 * resource. Each batch must be completed with written(). */
static int open_writer(lua_State *L)
{
    struct myco_err err = {0};
    struct myco_write_behind_writer *writer = NULL;
    struct myco *node = myco__check_node(L, 1);
    struct myco_septum *septum = myco__check_septum(L, 2);
    const char *name = myco__check_text(L, 3);
    struct myco_write_behind_options options = {.size = sizeof options,
        .prefix = myco__check_slice(L, 4),
        .count_max = myco__optional_limit(L, 5, "size", 0),
        .wait_ms = myco__optional_ms(L, 6, "every")};
    if (myco__is_on_other_loop(L, node)) return myco__push_other_loop_error(L, "write_behind");
    struct myco__resource *resource =
        myco__resource_new(L, node, myco__callback_new(L, 7), close_writer);
    int rc = myco_write_behind(septum, name, &options, on_batch, resource->callback, &writer, &err);
    return myco__resource_finish(L, resource, rc, writer, &err);
}

/* written(node, batch, reason or nil): ends a batch. With a reason, it failed and is retried. */
static int complete_write_behind_batch(lua_State *L)
{
    struct myco_batch *batch = check_work_pointer(L, 2);
    const char *reason = myco__optional_message(L, 3, NULL);
    if (get_open_node(L)) myco_batch_complete(batch, reason ? MYCO_ELUA : 0, reason);
    return 0;
}

/* invalidate(septum, key, callback): yields true if the key was cached. */
static int invalidate_key(lua_State *L)
{
    struct myco_septum *septum = myco__check_septum(L, 1);
    struct myco_slice key = myco__check_slice(L, 2);
    MYCO_LUA_RETURN_ASYNC(L, 3, myco__on_existed_result, myco_invalidate_async, septum, key);
}

/* behind_remove(septum, name, callback): yields true if the writer existed. */
static int remove_writer(lua_State *L)
{
    struct myco_septum *septum = myco__check_septum(L, 1);
    const char *name = myco__check_text(L, 2);
    MYCO_LUA_RETURN_ASYNC(
        L, 3, myco__on_existed_result, myco_write_behind_remove_async, septum, name);
}

/* behind_flush(septum, callback): yields true once the write-behind writers have caught up. */
static int flush_writers(lua_State *L)
{
    struct myco_septum *septum = myco__check_septum(L, 1);
    MYCO_LUA_RETURN_ASYNC(L, 2, myco__on_existed_result, myco_write_behind_flush_async, septum);
}

const luaL_Reg myco__loader_functions[] = {{"behind_flush", flush_writers},
    {"invalidate", invalidate_key}, {"behind_remove", remove_writer}, {"loader", loader_open},
    {"loader_get", loader_get}, {"loaded", complete_load}, {"load_failed", fail_load},
    {"write_behind", open_writer}, {"written", complete_write_behind_batch}, {NULL, NULL}};
