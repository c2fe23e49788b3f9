/* What lua/mycorrizal has to hand to the module `nats`. */
#include "bridge/nats.h"

#include "bridge/bind/bind.h"
#include "mycorrizal_relay.h"
#include "mycorrizal_uv.h"

static const struct myco_nats_calls calls = {sizeof calls, myco_try_publish, myco_publish_async,
    myco_subscribe_with, myco_unsubscribe, myco_strerror, myco_errname, myco_stream_for_subject,
    myco_stream_relay_settings, myco_stream_relay_publish_with, myco_put_async, myco_get_async,
    myco_stream_select_async, myco_stream_count_async, myco_stream_read_async, myco_fetch_async,
    myco_ack, myco_stream_ack_many_async, myco_stream_ack_through_async, myco_access_version,
    myco_stream_relay_batch, myco_stream_purge_async, myco_try_get, myco_value_release};

/* nats_calls(node): struct myco_nats_calls *, struct myco *, and the loop on which they may be called */
static int nats_calls(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    if (myco__is_apart(L, node)) return myco__refuse_apart(L, "the module nats");
    lua_pushlightuserdata(L, (void *)(uintptr_t)&calls);
    lua_pushlightuserdata(L, node);
    lua_pushlightuserdata(L, myco_loop(node));
    return 3;
}

/* stream_keeper(node, subject): the name of the stream that stores the subject, or nil. */
static int stream_keeper(lua_State *L)
{
    lua_pushstring(L, myco_stream_for_subject(myco__check_node(L, 1), myco__check_slice(L, 2)));
    return 1;
}

const luaL_Reg myco__bind_nats[] = {
    {"nats_calls", nats_calls}, {"stream_keeper", stream_keeper}, {NULL, NULL}};
