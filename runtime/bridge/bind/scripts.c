/* Redis' commands on any septum of one hypha: for the shelves of scripts, which are no databases. */
#include "bridge/bind/bind.h"
#include "mycorrizal_redis.h"

/* redis_run(septum, commands, only_reads, timeout_ms, callback): their replies. The callback may come
 * before this returns. */
static int redis_run(lua_State *L)
{
    struct myco_septum *septum = myco__check_septum(L, 1);
    struct myco_slice commands = myco__check_slice(L, 2);
    unsigned flags = lua_toboolean(L, 3) ? MYCO_REDIS_READS : 0;
    unsigned timeout_ms = myco__optional_ms(L, 4);
    struct myco__call *call = myco__call_new(L, 5);
    return myco__started(
        L, myco_redis(septum, commands, flags, timeout_ms, myco__give_bytes, call), call);
}

const luaL_Reg myco__bind_scripts[] = {{"redis_run", redis_run}, {NULL, NULL}};
