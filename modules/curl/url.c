/* Resolves URLs with the parser that libcurl uses to connect, so that both agree on the origin. */
#include "module.h"

#include <curl/curl.h>
#include <lauxlib.h>
#include <stdbool.h>

int myco_curl_resolve(lua_State *L)
{
    const char *base = luaL_checkstring(L, 1), *reference = luaL_optstring(L, 2, NULL);
    char *whole = NULL, *scheme = NULL, *host = NULL, *port = NULL;
    CURLU *url = curl_url();
    bool is_valid = url && !curl_url_set(url, CURLUPART_URL, base, 0) &&
                    (!reference || !curl_url_set(url, CURLUPART_URL, reference, 0)) &&
                    !curl_url_set(url, CURLUPART_FRAGMENT, NULL, 0) &&
                    !curl_url_get(url, CURLUPART_URL, &whole, 0) &&
                    !curl_url_get(url, CURLUPART_SCHEME, &scheme, 0) &&
                    !curl_url_get(url, CURLUPART_HOST, &host, 0) &&
                    !curl_url_get(url, CURLUPART_PORT, &port, CURLU_DEFAULT_PORT);
    curl_url_cleanup(url);
    if (is_valid) {
        lua_pushstring(L, whole);
        lua_pushfstring(L, "%s://%s:%s", scheme, host, port);
    } else {
        lua_pushnil(L);
    }
    curl_free(whole);
    curl_free(scheme);
    curl_free(host);
    curl_free(port);
    return is_valid ? 2 : 1;
}
