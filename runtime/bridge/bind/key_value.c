/* Lua bindings for septa: put, get, del, count and scan. Keys and values are plain strings here;
 * any serialisation is done in Lua. */
#include "bridge/bind/bind.h"
#include "bridge/bound_handle.h"

#define SEPTUM_METATABLE "mycorrizal.septum"

struct myco_septum *myco__check_septum(lua_State *L, int index)
{
    return myco__check_handle(L, index, SEPTUM_METATABLE);
}

static void on_septum_opened(
    struct myco_septum *septum, int status, const char *message, void *data)
{
    myco__finish_handle_open(septum, status, message, data);
}

static void on_bound_septum_opened(
    struct myco_septum *septum, int status, const char *message, void *data)
{
    myco__finish_handle_open(septum ? myco__bound_septum(septum) : NULL, status, message, data);
}

static int open_septum(lua_State *L, myco_septum_cb on_opened)
{
    struct myco__open_arguments arguments;
    struct myco__callback *callback = myco__begin_handle_open(L, SEPTUM_METATABLE, &arguments);
    int status = myco_septum_async(
        arguments.node, arguments.name, arguments.spec, arguments.timeout_ms, on_opened, callback);
    return myco__push_start_status(L, status, callback);
}

/* septum(node, name, spec or nil, timeout_ms, callback): yields the septum's handle. */
static int mycel_open_septum(lua_State *L)
{
    return open_septum(L, on_septum_opened);
}

/* bound_septum(…): like septum(), but the handle is bound to the name (bridge/bound_handle.h). */
static int mycel_open_bound_septum(lua_State *L)
{
    return open_septum(L, on_bound_septum_opened);
}

/* septum_alter(node, name, version or nil, spec, timeout_ms, callback): yields the number of times
 * that the septum's options have been changed. */
static int mycel_septum_alter(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    const char *name = myco__check_text(L, 2), *spec = myco__check_text(L, 4);
    bool is_unconditional = lua_isnoneornil(L, 3);
    uint64_t version = myco__opt_u64(L, 3, "if_version", 0);
    unsigned timeout_ms = myco__optional_ms(L, 5, "timeout");
    struct myco__callback *callback = myco__callback_new(L, 6);
    int status = is_unconditional ? myco_septum_alter_async(node, name, spec, timeout_ms,
                                        myco__on_version_result, callback)
                                  : myco_septum_alter_if_async(node, name, version, spec,
                                        timeout_ms, myco__on_version_result, callback);
    return myco__push_start_status(L, status, callback);
}

/* septum_reshard(node, name, shards, cancel, callback): yields the number of the new layout. */
static int mycel_septum_reshard(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    const char *name = myco__check_text(L, 2);
    lua_Integer requested = myco__check_i64(L, 3, "shards");
    /* The core rejects UINT32_MAX like any other invalid count, with an error that has the range. */
    uint32_t shard_count =
        requested < 0 || requested > UINT32_MAX ? UINT32_MAX : (uint32_t)requested;
    bool is_cancel = lua_toboolean(L, 4);
    struct myco__callback *callback = myco__callback_new(L, 5);
    int status = is_cancel ? myco_septum_reshard_cancel_async(
                                 node, name, 0, myco__on_version_result, callback)
                           : myco_septum_reshard_async(
                                 node, name, shard_count, 0, myco__on_version_result, callback);
    return myco__push_start_status(L, status, callback);
}

/* septum_delete(node, name, is_stream, timeout_ms, callback): deletes a septum or a stream. */
static int mycel_septum_delete(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    const char *name = myco__check_text(L, 2);
    bool is_stream = lua_toboolean(L, 3);
    unsigned timeout_ms = myco__optional_ms(L, 4, "timeout");
    MYCO_LUA_RETURN_ASYNC(L, 5, myco__on_version_result,
        is_stream ? myco_stream_delete_async : myco_septum_delete_async, node, name, timeout_ms);
}

/* septum_deleted(septum): returns true if this node knows that the septum was deleted. */
static int mycel_is_septum_deleted(lua_State *L)
{
    lua_pushboolean(L, myco_septum_deleted(myco__check_septum(L, 1)));
    return 1;
}

static int push_get_result(lua_State *L, const void *payload)
{
    const struct myco_result *result = payload;
    if (result->status == MYCO_ENOTFOUND) return 0;
    if (result->status) return myco__push_failed_result(L, result);
    myco__push_slice(L, result->value);
    lua_pushinteger(L, (lua_Integer)result->version);
    if (result->expires_in_ms == 0) return 2;
    lua_pushinteger(L, (lua_Integer)result->expires_in_ms);
    return 3;
}

static void on_get(const struct myco_result *result, void *data)
{
    myco__callback_finish(data, push_get_result, result);
}

uint64_t myco__check_fence_epoch(lua_State *L, int index)
{
    const char *name = "the epoch of fence";
    if (lua_isinteger(L, index) && myco__check_i64(L, index, name) <= -(INT64_C(1) << 47))
        return (uint64_t)myco__check_i64(L, index, name);
    return myco__check_u64(L, index, name);
}

struct myco_fence myco__check_fence(lua_State *L, int first)
{
    struct myco_fence fence = {myco__opt_text(L, first, NULL), 0};
    if (fence.name) fence.epoch = myco__check_fence_epoch(L, first + 1);
    return fence;
}

/* Reads if_version, ttl_ms, if_absent and timeout_ms, starting at argument `first`. */
static struct myco_put_options check_put_options(lua_State *L, int first)
{
    struct myco_put_options options = {0};
    options.if_version = myco__opt_u64(L, first, "if_version", 0);
    options.ttl_ms = myco__opt_u64(L, first + 1, "ttl", 0);
    options.if_absent = lua_toboolean(L, first + 2);
    options.timeout_ms = myco__optional_ms(L, first + 3, "timeout");
    return options;
}

/* put(septum, key, value, if_version, ttl_ms, if_absent, timeout_ms, fence, epoch, callback):
 * yields the new version. */
static int mycel_put(lua_State *L)
{
    struct myco_septum *septum = myco__check_septum(L, 1);
    struct myco_slice key = myco__check_slice(L, 2), value = myco__check_slice(L, 3);
    struct myco_put_options options = check_put_options(L, 4);
    options.fence = myco__check_fence(L, 8);
    MYCO_LUA_RETURN_ASYNC(
        L, 10, myco__on_version_result, myco_put_async, septum, key, value, &options);
}

/* get(septum, key, timeout_ms, fence, epoch, version_min, callback): yields value, version and
 * expires_in_ms, or nil if the key does not exist. */
static int mycel_get(lua_State *L)
{
    struct myco_septum *septum = myco__check_septum(L, 1);
    struct myco_slice key = myco__check_slice(L, 2);
    struct myco_read_options options = MYCO_READ_OPTIONS_INIT;
    options.timeout_ms = myco__optional_ms(L, 3, "timeout");
    options.fence = myco__check_fence(L, 4);
    options.version_min = myco__opt_u64(L, 6, "version_min", 0);
    MYCO_LUA_RETURN_ASYNC(L, 7, on_get, myco_read_async, septum, key, &options);
}

/* get_now(septum, key): returns true and the results of get(), or false if it would wait. */
static int mycel_try_get(lua_State *L)
{
    struct myco_septum *septum = myco__check_septum(L, 1);
    struct myco_slice key = myco__check_slice(L, 2);
    struct myco_value *value = myco__new_value(L);
    int status = myco_try_get(septum, key, value);
    lua_pushboolean(L, status == 0 || status == MYCO_ENOTFOUND);
    if (status) return 1;
    lua_pushlstring(L, value->data, value->size);
    lua_pushinteger(L, (lua_Integer)value->version);
    lua_pushinteger(L, (lua_Integer)value->expires_in_ms);
    int result_count = value->expires_in_ms ? 4 : 3;
    myco_value_release(value);
    if (result_count == 3) lua_pop(L, 1);
    return result_count;
}

/* del(septum, key, if_version, timeout_ms, fence, epoch, callback): yields whether key existed. */
static int mycel_del(lua_State *L)
{
    struct myco_septum *septum = myco__check_septum(L, 1);
    struct myco_slice key = myco__check_slice(L, 2);
    struct myco_put_options options = {.if_version = myco__opt_u64(L, 3, "if_version", 0),
        .timeout_ms = myco__optional_ms(L, 4, "timeout"),
        .fence = myco__check_fence(L, 5)};
    MYCO_LUA_RETURN_ASYNC(L, 7, myco__on_existed_result, myco_del_async, septum, key, &options);
}

/* count(septum, prefix, timeout_ms, callback): yields the number of keys with the prefix. */
static int mycel_count(lua_State *L)
{
    struct myco_septum *septum = myco__check_septum(L, 1);
    struct myco_slice prefix = myco__check_slice(L, 2);
    unsigned timeout_ms = myco__optional_ms(L, 3, "timeout");
    MYCO_LUA_RETURN_ASYNC(
        L, 4, myco__on_count_result, myco_count_prefix_async, septum, prefix, timeout_ms);
}

/* Pushes a flat list of (key, value, version) triples, the cursor, a map from keys to their
 * remaining TTL in ms, and a map from the keys of collections to their type. */
static int push_page(lua_State *L, const void *payload)
{
    const struct myco_page *page = payload;
    if (page->status) return myco__push_failure(L, page->status, page->message);
    lua_createtable(L, (int)page->count * 3, 0);
    for (size_t i = 0; i < page->count; i++) {
        myco__push_slice(L, page->items[i].key);
        lua_rawseti(L, -2, (lua_Integer)i * 3 + 1);
        myco__push_slice(L, page->items[i].value);
        lua_rawseti(L, -2, (lua_Integer)i * 3 + 2);
        lua_pushinteger(L, (lua_Integer)page->items[i].version);
        lua_rawseti(L, -2, (lua_Integer)i * 3 + 3);
    }
    myco__push_slice(L, page->cursor);
    lua_newtable(L);
    for (size_t i = 0; i < page->count; i++) {
        if (!page->expires_in_ms[i]) continue;
        myco__push_slice(L, page->items[i].key);
        lua_pushinteger(L, (lua_Integer)page->expires_in_ms[i]);
        lua_rawset(L, -3);
    }
    lua_newtable(L);
    for (size_t i = 0; i < page->count; i++) {
        if (page->types[i] == MYCO_TYPE_STRING) continue;
        myco__push_slice(L, page->items[i].key);
        lua_pushstring(L, myco_type_name(page->types[i]));
        lua_rawset(L, -3);
    }
    return 4;
}

static void on_page(const struct myco_page *page, void *data)
{
    myco__callback_finish(data, push_page, page);
}

/* scan(septum, prefix, cursor, limit, keys_only, timeout_ms, start, end, sorted, reverse,
 * callback): yields a page. The last page has the cursor "". */
static int mycel_scan(lua_State *L)
{
    struct myco_septum *septum = myco__check_septum(L, 1);
    struct myco_scan_options options = {.size = sizeof options,
        .prefix = myco__check_slice(L, 2),
        .cursor = myco__check_slice(L, 3),
        .limit = (unsigned)myco__check_integer(L, 4, "limit", 1, 100000),
        .keys_only = lua_toboolean(L, 5),
        .timeout_ms = myco__optional_ms(L, 6, "timeout"),
        .start = myco__check_slice(L, 7),
        .end = myco__check_slice(L, 8),
        .sorted = lua_toboolean(L, 9),
        .reverse = lua_toboolean(L, 10)};
    MYCO_LUA_RETURN_ASYNC(L, 11, on_page, myco_scan_with_async, septum, &options);
}

/* hypha_of(septum, key): returns the index of the key's shard. */
static int mycel_shard_of(lua_State *L)
{
    lua_pushinteger(L, myco_septum_hypha(myco__check_septum(L, 1), myco__check_slice(L, 2)));
    return 1;
}

/* hypha_of_async(septum, key, callback): like hypha_of(), but waits for the cluster's state. */
static int mycel_shard_of_async(lua_State *L)
{
    struct myco_septum *septum = myco__check_septum(L, 1);
    struct myco_slice key = myco__check_slice(L, 2);
    MYCO_LUA_RETURN_ASYNC(L, 3, myco__on_count_result, myco_septum_hypha_async, septum, key);
}

const luaL_Reg myco__key_value_functions[] = {{"septum", mycel_open_septum},
    {"bound_septum", mycel_open_bound_septum}, {"septum_alter", mycel_septum_alter},
    {"septum_reshard", mycel_septum_reshard}, {"septum_delete", mycel_septum_delete},
    {"septum_deleted", mycel_is_septum_deleted}, {"put", mycel_put}, {"get", mycel_get},
    {"get_now", mycel_try_get}, {"del", mycel_del}, {"count", mycel_count}, {"scan", mycel_scan},
    {"hypha_of", mycel_shard_of}, {"hypha_of_async", mycel_shard_of_async}, {NULL, NULL}};
