/* The Lua binding of the HTTP client, for http_client.lua. A session is a client that runs one
 * request at a time. Lua calls session:start(), and then session:step() whenever the session's
 * descriptor is readable or the delay of the last step has passed, until a step has the result. */
#include <curl/curl.h>
#include <lauxlib.h>
#include <limits.h>

#include "base/clamp_size.h"
#include "base/err.h"
#include "connectors/lua_type.h"
#include "curl/client.h"
#include "sandbox/lua_numbers.h"
#include "sandbox/lua_values.h"

#define SESSION_TYPE    "mycorrizal.curl.session"
#define CONNECTIONS_MAX 4

MYCO_API int luaopen_curl(lua_State *L);

struct curl_session {
    struct myco_curl *client;
    lua_State *L; /* The coroutine that is in step_session(). */
};

static int fail(lua_State *L, int code, const char *message)
{
    lua_pushnil(L);
    lua_pushstring(L, message);
    lua_pushstring(L, myco_errname(code));
    return 3;
}

static struct curl_session *check_open_session(lua_State *L)
{
    struct curl_session *session = luaL_checkudata(L, 1, SESSION_TYPE);
    luaL_argcheck(L, session->client, 1, "the libcurl session is closed");
    return session;
}

static void append_header(const char *name, const char *value, void *L)
{
    lua_Integer count = (lua_Integer)lua_rawlen(L, -1);
    lua_pushstring(L, name);
    lua_seti(L, -2, count + 1);
    lua_pushstring(L, value);
    lua_seti(L, -2, count + 2);
}

/* Pushes the result table. Once the response's head has arrived, it has `status`, `body` and the
 * headers as name, value, name, value. It has `message` and `code` if the request failed. */
static void push_result(const struct myco_http_response *response, void *data)
{
    lua_State *L = ((const struct curl_session *)data)->L;
    lua_newtable(L);
    if (response->status != 0) {
        myco_curl_each_header(response, append_header, L);
        myco__set_integer_field(L, "status", (uint64_t)response->status);
        lua_pushlstring(L, (const char *)response->body->data, response->body->size);
        lua_setfield(L, -2, "body");
    }
    if (response->error == 0) return;
    myco__set_string_field(L, "code", myco_errname(response->error));
    myco__set_string_field(L, "message", response->message);
}

/* These two functions read a field of the request at index 2, and leave it on the stack. */

static const char *request_string_field(lua_State *L, const char *name, size_t *size)
{
    lua_getfield(L, 2, name);
    return lua_tolstring(L, -1, size);
}

/* session:start(request, { name, value, … }): returns true, or nil, a message and a code. */
static int start_request(lua_State *L)
{
    struct curl_session *session = check_open_session(L);
    struct myco_http_request request = {.header_count = (size_t)luaL_len(L, 3) / 2};
    struct myco_http_header *headers =
        lua_newuserdatauv(L, request.header_count * sizeof *headers, 0);
    for (size_t i = 0; i < request.header_count; i++) {
        lua_geti(L, 3, 2 * (lua_Integer)i + 1);
        lua_geti(L, 3, 2 * (lua_Integer)i + 2);
        headers[i] = (struct myco_http_header){luaL_checkstring(L, -2), luaL_checkstring(L, -1)};
        lua_pop(L, 2);
    }
    request.headers = headers;
    request.method = request_string_field(L, "method", NULL);
    request.url = request_string_field(L, "url", NULL);
    request.proxy_url = request_string_field(L, "proxy", NULL);
    request.ca_file = request_string_field(L, "ca", NULL);
    request.certificate = request_string_field(L, "certificate", NULL);
    request.key = request_string_field(L, "key", NULL);
    request.response_max = myco_clamp_size(myco__u64_field(L, 2, "response_max"));
    uint64_t timeout_ms = myco__u64_field(L, 2, "timeout_ms");
    request.total_timeout_ms = timeout_ms < INT_MAX ? (unsigned)timeout_ms : INT_MAX;
    request.body.data = request_string_field(L, "body", &request.body.size);
    lua_setiuservalue(L, 1, 1); /* Keeps the body alive while the client uses it. */
    if (myco_curl_send(session->client, &request, push_result, session) == NULL)
        return fail(L, MYCO_ENOMEM, "libcurl cannot start the request");
    lua_pushboolean(L, true);
    return 1;
}

/* session:step() returns the result, or nil and the milliseconds until the next step is due. */
static int step_session(lua_State *L)
{
    struct curl_session *session = check_open_session(L);
    lua_settop(L, 1);
    session->L = L;
    int delay_ms = myco_curl_step(session->client);
    lua_pushnil(L);
    if (lua_istable(L, 2)) {
        lua_setiuservalue(L, 1, 1); /* The request has ended, so its body is released. */
        return 1;
    }
    lua_pushinteger(L, delay_ms);
    return 2;
}

/* session:close() cancels the request and closes the connections. */
static int close_session(lua_State *L)
{
    struct curl_session *session = luaL_checkudata(L, 1, SESSION_TYPE);
    myco_curl_free(session->client);
    session->client = NULL;
    return 0;
}

/* open() returns a session and the descriptor to poll, or nil, a message and a code. */
static int open_session(lua_State *L)
{
    static const luaL_Reg methods[] = {{"start", start_request}, {"step", step_session},
        {"close", close_session}, {"__gc", close_session}, {NULL, NULL}};
    struct myco_err err;
    struct curl_session *session = lua_newuserdatauv(L, sizeof *session, 1);
    *session = (struct curl_session){0};
    connector_define_type(L, SESSION_TYPE, methods);
    luaL_setmetatable(L, SESSION_TYPE);
    if (myco_curl_new(CONNECTIONS_MAX, &session->client, &err) != 0)
        return fail(L, err.code, err.message);
    lua_pushinteger(L, myco_curl_poll_fd(session->client));
    return 2;
}

/* resolve(url [, reference]) returns the absolute URL and its origin (scheme, host and port), or
 * nil if the URL is malformed. It uses libcurl's parser, so the origin is the one that is
 * contacted. */
static int resolve_url(lua_State *L)
{
    const char *base_url = luaL_checkstring(L, 1), *reference = luaL_optstring(L, 2, NULL);
    char *absolute_url = NULL, *scheme = NULL, *host = NULL, *port = NULL;
    CURLU *url = curl_url();
    bool is_valid = url && !curl_url_set(url, CURLUPART_URL, base_url, 0) &&
                    (!reference || !curl_url_set(url, CURLUPART_URL, reference, 0)) &&
                    !curl_url_set(url, CURLUPART_FRAGMENT, NULL, 0) &&
                    !curl_url_get(url, CURLUPART_URL, &absolute_url, 0) &&
                    !curl_url_get(url, CURLUPART_SCHEME, &scheme, 0) &&
                    !curl_url_get(url, CURLUPART_HOST, &host, 0) &&
                    !curl_url_get(url, CURLUPART_PORT, &port, CURLU_DEFAULT_PORT);
    curl_url_cleanup(url);
    if (is_valid) {
        lua_pushstring(L, absolute_url);
        lua_pushfstring(L, "%s://%s:%s", scheme, host, port);
    } else {
        lua_pushnil(L);
    }
    curl_free(absolute_url);
    curl_free(scheme);
    curl_free(host);
    curl_free(port);
    return is_valid ? 2 : 1;
}

int luaopen_curl(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"open", open_session}, {"resolve", resolve_url}, {NULL, NULL}};
    lua_newtable(L);
    luaL_setfuncs(L, functions, 0);
    return 1;
}
