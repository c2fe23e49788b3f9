/* What lua/mycorrizal has to hand to the module `redis`. */
#include "bridge/redis.h"

#include "bridge/bind/bind.h"
#include "mycorrizal_uv.h"

static const struct myco_redis_calls calls = {sizeof calls, myco_redis, myco_strerror, myco_errname,
    myco_watch_keys, myco_unwatch, myco_publish_now, myco_publish_async, myco_subscribe_with,
    myco_unsubscribe, myco_flush_async, myco_redis_place, myco_id};

/* redis_calls(node): struct myco_redis_calls *, the loop on which they may be called, struct myco * */
static int redis_calls(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    if (myco__is_apart(L, node)) return myco__refuse_apart(L, "the module redis");
    lua_pushlightuserdata(L, (void *)(uintptr_t)&calls);
    lua_pushlightuserdata(L, myco_loop(node));
    lua_pushlightuserdata(L, node);
    return 3;
}

/* redis_septum(septum): struct myco_septum *, which lives as long as the node */
static int redis_septum(lua_State *L)
{
    lua_pushlightuserdata(L, myco__check_septum(L, 1));
    return 1;
}

const luaL_Reg myco__bind_redis[] = {
    {"redis_calls", redis_calls}, {"redis_septum", redis_septum}, {NULL, NULL}};
