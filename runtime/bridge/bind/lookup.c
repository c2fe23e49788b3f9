/* The Lua binding of host name lookups (platform/lookup.h). */
#include "platform/lookup.h"

#include <uv.h>

#include "bridge/bind/bind.h"

#define LOOKUP_TYPE "mycorrizal.lookup"

/* Returns nil and libuv's name of the error, which is "EBUSY" if the caller must try again. */
static int push_error_name(lua_State *L, int rc)
{
    luaL_pushfail(L);
    lua_pushstring(L, uv_err_name(rc));
    return 2;
}

static int release_lookup(lua_State *L)
{
    struct myco_os_lookup **lookup = luaL_checkudata(L, 1, LOOKUP_TYPE);
    myco_os_lookup_release(*lookup);
    *lookup = NULL;
    return 0;
}

/* start_lookup(host, family): returns a lookup, which is released when it is collected. */
static int start_lookup(lua_State *L)
{
    const char *host = myco__check_text(L, 1);
    int family = myco__check_int(L, 2, "family");
    struct myco_os_lookup **lookup =
        myco__new_userdata(L, sizeof(void *), LOOKUP_TYPE, release_lookup);
    int rc = myco_os_lookup_start(host, family, lookup);
    return rc ? push_error_name(L, rc) : 1;
}

/* poll_lookup(lookup): returns the list of IP addresses. */
static int poll_lookup(lua_State *L)
{
    struct myco_os_lookup **lookup = luaL_checkudata(L, 1, LOOKUP_TYPE);
    const struct myco_addr *addrs;
    int count = *lookup ? myco_os_lookup_poll(*lookup, &addrs) : UV_ECANCELED;
    if (count < 0) return push_error_name(L, count);
    lua_createtable(L, count, 0);
    for (int i = 0; i < count; i++) {
        char ip[MYCO_OS_IP_TEXT_MAX];
        uv_inet_ntop(addrs[i].family == 6 ? AF_INET6 : AF_INET, addrs[i].ip, ip, sizeof ip);
        lua_pushstring(L, ip);
        lua_rawseti(L, -2, i + 1);
    }
    return 1;
}

const luaL_Reg myco__lookup_functions[] = {
    {"start_lookup", start_lookup}, {"poll_lookup", poll_lookup}, {NULL, NULL}};
