/* Lua bindings for TLS sessions over connections that Lua manages (base/tls_session.h). */
#include "base/tls_listeners.h"
#include "bridge/bind/bind.h"

#define TLS_SERVER_METATABLE  "mycorrizal.tls_server"
#define TLS_SESSION_METATABLE "myco.tls"

static int tls_gc(lua_State *L)
{
    struct myco_tls_session **tls = luaL_checkudata(L, 1, TLS_SESSION_METATABLE);
    myco_tls_session_free(*tls);
    *tls = NULL;
    return 0;
}

static struct myco_tls_session **push_tls(lua_State *L)
{
    return myco__new_userdata(L, sizeof(struct myco_tls_session *), TLS_SESSION_METATABLE, tls_gc);
}

/* tls_open(host, ca, certificate, key): returns a client session; a server one if host is nil. */
static int tls_open(lua_State *L)
{
    lua_settop(L, 4);
    const char *host = lua_isnil(L, 1) ? NULL : myco__check_text(L, 1);
    struct myco_pem_files files = {
        myco__opt_text(L, 2, ""), myco__opt_text(L, 3, ""), myco__opt_text(L, 4, "")};
    struct myco_tls_session **tls = push_tls(L);
    struct myco_err err = {0};
    int rc = host ? myco_tls_session_connect(host, &files, tls, &err)
                  : myco_tls_session_accept(&files, tls, &err);
    return rc == 0 ? 1 : myco__push_err(L, &err);
}

static int tls_server_close(lua_State *L)
{
    struct myco_tls_server **server = luaL_checkudata(L, 1, TLS_SERVER_METATABLE);
    myco_tls_server_free(*server);
    *server = NULL;
    return 0;
}

/* tls_server(ca, certificate, key): returns a TLS context that rereads these files on a reload. */
static int tls_server_new(lua_State *L)
{
    lua_settop(L, 3);
    struct myco_pem_files files = {
        myco__opt_text(L, 1, ""), myco__opt_text(L, 2, ""), myco__opt_text(L, 3, "")};
    struct myco_tls_server **server = myco__new_userdata(
        L, sizeof(struct myco_tls_server *), TLS_SERVER_METATABLE, tls_server_close);
    struct myco_err err = {0};
    return myco_tls_server_new(&files, server, &err) == 0 ? 1 : myco__push_err(L, &err);
}

/* tls_accept(server): returns a new server session. */
static int tls_accept(lua_State *L)
{
    struct myco_tls_server **server = luaL_checkudata(L, 1, TLS_SERVER_METATABLE);
    struct myco_err err = {0};
    luaL_argcheck(L, *server != NULL, 1, "cannot use the TLS object: it is closed");
    return myco_tls_server_accept(*server, push_tls(L), &err) == 0 ? 1 : myco__push_err(L, &err);
}

/* tls_reload(): reloads every listener's certificate. Returns true, or nil, message and code. */
static int tls_reload(lua_State *L)
{
    struct myco_err err = {0};
    if (myco_tls_listeners_check_pem_files(&err)) return myco__push_err(L, &err);
    myco_tls_listeners_reload();
    lua_pushboolean(L, true);
    return 1;
}

/* tls_step(tls, received, plaintext): returns the bytes to send, the decrypted bytes, whether the
 * handshake is complete, and whether the session has ended. On failure, returns nil, a message, a
 * code, and bytes that must still be sent. */
static int tls_step(lua_State *L)
{
    struct myco_tls_session **tls = luaL_checkudata(L, 1, TLS_SESSION_METATABLE);
    struct myco_slice ciphertext = myco__check_slice(L, 2), plaintext = myco__check_slice(L, 3);
    struct myco_tls_session_state state;
    struct myco_err err = {0};
    luaL_argcheck(L, *tls != NULL, 1, "cannot use the TLS object: it is closed");
    struct myco_buf to_send = {0}, decrypted = {0};
    int rc = myco_tls_session_decrypt_encrypt(
        *tls, ciphertext, plaintext, &to_send, &decrypted, &state, &err);
    if (rc == 0) {
        myco__push_slice(L, myco_buf_as_slice(&to_send));
        myco__push_slice(L, myco_buf_as_slice(&decrypted));
        lua_pushboolean(L, state.is_ready);
        lua_pushboolean(L, state.is_closed_by_peer);
    } else {
        myco__push_err(L, &err);
        myco__push_slice(L, myco_buf_as_slice(&to_send));
    }
    myco_buf_free(&to_send);
    myco_buf_free(&decrypted);
    return 4;
}

const luaL_Reg myco__tls_functions[] = {{"tls_open", tls_open}, {"tls_step", tls_step},
    {"tls_server", tls_server_new}, {"tls_server_close", tls_server_close},
    {"tls_accept", tls_accept}, {"tls_reload", tls_reload}, {NULL, NULL}};
