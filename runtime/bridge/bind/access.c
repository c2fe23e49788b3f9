/* Lua bindings for access control: logins, and changes to users and roles. */
#include <stdio.h>

#include "base/aes_gcm.h"
#include "base/sha1.h"
#include "bridge/bind/bind.h"

/* Pushes the user's name and, for a token, the Unix time at which it was signed. */
static int push_logged_in_user(lua_State *L, const void *payload)
{
    const struct myco_result *result = payload;
    if (result->status) return myco__push_failed_result(L, result);
    lua_pushlstring(L, result->value.data, result->value.size);
    if (result->version)
        lua_pushinteger(L, (lua_Integer)result->version);
    else
        lua_pushnil(L);
    return 2;
}

static void on_login(const struct myco_result *result, void *callback)
{
    myco__callback_finish(callback, push_logged_in_user, result);
}

/* login(node, credential, callback): yields the user's name, and a token's signing time or nil. */
static int access_login(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    struct myco_slice credential = myco__check_slice(L, 2);
    MYCO_LUA_RETURN_ASYNC(L, 3, on_login, myco_login_async, node, credential);
}

/* access_change(node, name, document or "", secret or "", expected version, callback): changes a
 * user or role. The callback gets the new version. */
static int access_change(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    struct myco_access_change change = {.size = sizeof change,
        .name = myco__check_text(L, 2),
        .document = myco__check_slice(L, 3),
        .secret = myco__check_slice(L, 4),
        .version = myco__check_u64(L, 5, "version")};
    MYCO_LUA_RETURN_ASYNC(L, 6, myco__on_version_result, myco_access_update_async, node, &change);
}

/* access_version(node): returns a number that increases with each change of users or roles. */
static int access_version(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)myco_access_version(myco__check_node(L, 1)));
    return 1;
}

/* digest(bytes): returns the SHA-256 as 64 hex digits. */
static int access_sha256_hex(lua_State *L)
{
    uint8_t digest[32];
    char text[2 * sizeof digest + 1];
    myco_sha256(myco__check_slice(L, 1), digest);
    for (size_t i = 0; i < sizeof digest; i++) snprintf(text + 2 * i, 3, "%02x", digest[i]);
    lua_pushstring(L, text);
    return 1;
}

/* sha1(bytes): returns the 20-byte SHA-1 digest. */
static int access_sha1(lua_State *L)
{
    uint8_t digest[MYCO_SHA1_SIZE];
    myco_sha1(myco__check_slice(L, 1), digest);
    lua_pushlstring(L, (const char *)digest, sizeof digest);
    return 1;
}

const luaL_Reg myco__access_functions[] = {{"digest", access_sha256_hex}, {"sha1", access_sha1},
    {"login", access_login}, {"access_change", access_change}, {"access_version", access_version},
    {NULL, NULL}};
