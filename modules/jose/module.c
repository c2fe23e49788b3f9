/* Verifies JSON Web Signatures with cjose, for OpenID Connect sign-in. The caller chooses the key,
 * restricts the algorithm and checks the claims (modules/control/oidc/id_token.lua). */
#include "mycorrizal.h"

#include <cjose/cjose.h>
#include <lauxlib.h>
#include <lua.h>
#include <openssl/err.h>

#include "platform/thread.h"

#define RSA_BITS_MIN 2048

MYCO_API int luaopen_jose(lua_State *L);

/* Returns the reason why the signature is not acceptable, or NULL. */
static const char *check_signature(cjose_jws_t *token, const cjose_jwk_t *key)
{
    cjose_err err = {0};
    if (!token) return "the token is malformed";
    if (!key) return "the provider's signing key is malformed";
    cjose_jwk_kty_t type = cjose_jwk_get_kty(key, &err);
    if (type != CJOSE_JWK_KTY_RSA && type != CJOSE_JWK_KTY_EC)
        return "the provider's signing key is not a public key";
    if (type == CJOSE_JWK_KTY_RSA && cjose_jwk_get_keysize(key, &err) < RSA_BITS_MIN)
        return "the provider's RSA key is shorter than 2048 bits";
    return cjose_jws_verify(token, key, &err) ? NULL : "the token's signature is wrong";
}

/* verify(compact JWS, JWK as JSON) returns true, or nil and the reason. */
static int verify_token(lua_State *L)
{
    size_t token_size, key_size;
    const char *token_text = luaL_checklstring(L, 1, &token_size);
    const char *key_text = luaL_checklstring(L, 2, &key_size);
    const char *reason;
    { /* A Lua error must not leave this block. */
        MYCO_DEFER_FORK();
        cjose_err err = {0};
        cjose_jws_t *token = cjose_jws_import(token_text, token_size, &err);
        cjose_jwk_t *key = cjose_jwk_import(key_text, key_size, &err);
        reason = check_signature(token, key);
        if (token) cjose_jws_release(token);
        if (key) cjose_jwk_release(key);
        /* Errors that stay in this thread's queue would be blamed on its next TLS operation. */
        ERR_clear_error();
    }
    if (!reason) {
        lua_pushboolean(L, 1);
        return 1;
    }
    lua_pushnil(L);
    lua_pushstring(L, reason);
    return 2;
}

int luaopen_jose(lua_State *L)
{
    lua_newtable(L);
    lua_pushcfunction(L, verify_token);
    lua_setfield(L, -2, "verify");
    return 1;
}
