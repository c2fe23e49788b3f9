/* The Lua bindings of mycorrizal_redis.h. */
#include "bridge/bind/bind.h"
#include "consensus/state/state.h"
#include "mycorrizal_redis.h"

static int push_replies(lua_State *L, const void *payload)
{
    const struct myco_result *result = payload;
    if (result->status) return myco__push_failed_result(L, result);
    lua_pushlstring(L, result->value.data, result->value.size);
    lua_pushinteger(L, (lua_Integer)result->count);
    lua_pushinteger(L, (lua_Integer)result->version);
    return 3;
}

static void on_replies(const struct myco_result *result, void *callback)
{
    myco__callback_finish(callback, push_replies, result);
}

/* Runs the Redis commands in argument 2 on the septum in argument 1. The callback is the argument
 * after `timeout_index`. It receives the replies, the byte size of the executed commands, and the
 * version of the written keys. It may run before this function returns. */
static int run_commands(lua_State *L, unsigned flags, int timeout_index)
{
    struct myco_septum *septum = myco__check_septum(L, 1);
    struct myco_slice commands = myco__check_slice(L, 2);
    unsigned timeout_ms = myco__optional_ms(L, timeout_index, "timeout");
    MYCO_LUA_RETURN_ASYNC(
        L, timeout_index + 1, on_replies, myco_redis, septum, commands, flags, timeout_ms);
}

/* redis_run(septum, commands, is_read_only, timeout_ms, callback): runs Redis commands, unless
 * SWAPDB has renamed the septum. */
static int redis_run(lua_State *L)
{
    return run_commands(L, MYCO_REDIS_BY_NAME | (lua_toboolean(L, 3) ? MYCO_REDIS_READS : 0), 4);
}

/* redis_transact(septum, commands, is_read_only, by_name, timeout_ms, callback): MULTI/EXEC. */
static int redis_transact(lua_State *L)
{
    unsigned flags = MYCO_REDIS_ATOMIC | (lua_toboolean(L, 3) ? MYCO_REDIS_READS : 0) |
                     (lua_toboolean(L, 4) ? MYCO_REDIS_BY_NAME : 0);
    return run_commands(L, flags, 5);
}

/* redis_swapdb(node, first, second, timeout_ms, callback): swaps two databases, for SWAPDB. */
static int redis_swapdb(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    const char *first_septum = myco__check_text(L, 2), *second_septum = myco__check_text(L, 3);
    unsigned timeout_ms = myco__optional_ms(L, 4, "timeout");
    MYCO_LUA_RETURN_ASYNC(L, 5, myco__on_version_result, myco_redis_swap, node, first_septum,
        second_septum, timeout_ms);
}

static int redis_is_swapped(lua_State *L)
{
    lua_pushboolean(L, myco_redis_swapped(myco__check_septum(L, 1)));
    return 1;
}

/* redis_read_large(septum, request, fetches, timeout_ms, callback): runs reads that do not count as
 * key accesses. The mode is MYCO_REDIS_FETCH if `fetches` is true, else MYCO_REDIS_CHUNKED. */
static int redis_read_large(lua_State *L)
{
    unsigned flags = MYCO_REDIS_READS | MYCO_REDIS_NO_TOUCH |
                     (lua_toboolean(L, 3) ? MYCO_REDIS_FETCH : MYCO_REDIS_CHUNKED);
    return run_commands(L, flags, 4);
}

/* redis_check_septum(name, options): returns why it cannot be a Redis database, or nothing. */
static int redis_check_septum(lua_State *L)
{
    struct myco_septum_options options;
    struct myco_err err = {0};
    if (!myco__state_name_is_valid(luaL_checkstring(L, 1)))
        lua_pushliteral(L, "the name must be 1 to 63 printable characters without spaces");
    else if (myco_septum_options_parse(&options, luaL_checkstring(L, 2), &err))
        lua_pushstring(L, err.message);
    else if (options.stream || options.shard_count != 1)
        lua_pushliteral(L, "a Redis database requires hyphae=1, and cannot be a stream");
    else
        return 0;
    return 1;
}

const luaL_Reg myco__redis_functions[] = {{"redis_check_septum", redis_check_septum},
    {"redis_run", redis_run}, {"redis_transact", redis_transact}, {"redis_swap", redis_swapdb},
    {"redis_swapped", redis_is_swapped}, {"redis_read_large", redis_read_large}, {NULL, NULL}};
