/* An HTTP client for Lua, built on libcurl. */
#include "module.h"
#include "mycorrizal.h"

#include <curl/curl.h>
#include <lauxlib.h>
#include <pthread.h>

MYCO_API int luaopen_curl(lua_State *L);

static void initialise_libcurl(void)
{
    curl_global_init(CURL_GLOBAL_DEFAULT);
}

int luaopen_curl(lua_State *L)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    static const luaL_Reg functions[] = {
        {"open", myco_curl_session_open}, {"resolve", myco_curl_resolve}, {NULL, NULL}};
    pthread_once(&once, initialise_libcurl);
    lua_newtable(L);
    luaL_setfuncs(L, functions, 0);
    return 1;
}
