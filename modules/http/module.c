/* The C part of lua/mycorrizal/http.lua: server inboxes, responses and HMAC verification. */
#include <lauxlib.h>
#include <lua.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <string.h>

#include "base/clamp_size.h"
#include "base/mem.h"
#include "connectors/lua_type.h"
#include "http/listeners.h"
#include "http/lua_arguments.h"
#include "http/response.h"
#include "http/server.h"
#include "http/websocket_frames.h"
#include "platform/thread.h"
#include "sandbox/lua_values.h"

#define INBOX_METATABLE    "mycorrizal.http.desk"
#define EXCHANGE_METATABLE "mycorrizal.http.exchange"

MYCO_API int luaopen_http(lua_State *L);

struct responder {
    struct http_exchange *exchange; /* Counted reference; NULL after the response */
    bool is_started, closes_connection;
    bool is_websocket, is_event_stream;
};

static int push_error(lua_State *L, const struct myco_err *err)
{
    lua_pushnil(L);
    lua_pushstring(L, err->message);
    lua_pushstring(L, myco_errname(err->code));
    return 3;
}

static struct responder *check_responder(lua_State *L)
{
    struct responder *responder = luaL_checkudata(L, 1, EXCHANGE_METATABLE);
    luaL_argcheck(
        L, responder->exchange, 1, "cannot respond to the request: the response was already sent");
    return responder;
}

static void push_exchange(lua_State *L, struct http_exchange *exchange)
{
    struct responder *responder = lua_newuserdatauv(L, sizeof *responder, 0);
    *responder = (struct responder){.exchange = exchange};
    luaL_setmetatable(L, EXCHANGE_METATABLE);
}

static void end_exchange(struct responder *responder)
{
    http_exchange_unref(responder->exchange);
    responder->exchange = NULL;
}

/* Ends an unanswered request with an error response. If the response has already started, closes
 * the connection instead, so that the client sees that it is truncated. */
static void abort_exchange(struct responder *responder, int status, const char *detail)
{
    struct myco_buf empty = {0};
    if (!responder->exchange) return;
    if (responder->is_started)
        http_exchange_send(responder->exchange, &empty, true, true);
    else
        http_send_error(responder->exchange, status, detail);
    end_exchange(responder);
}

/* fail(): responds with status 500, unless the response is already complete. */
static int fail_exchange(lua_State *L)
{
    abort_exchange(luaL_checkudata(L, 1, EXCHANGE_METATABLE), 500,
        "internal error while handling the request: see the node's log");
    return 0;
}

/* abandon(): ends the response of a client that has left, unless it is already complete. */
static int abandon_exchange(lua_State *L)
{
    abort_exchange(luaL_checkudata(L, 1, EXCHANGE_METATABLE), 503, "the client has disconnected");
    return 0;
}

/* has_left(): returns whether the client has disconnected. */
static int push_has_left(lua_State *L)
{
    lua_pushboolean(L, atomic_load(&check_responder(L)->exchange->is_disconnected));
    return 1;
}

/* watch(): makes the server find out whether the client disconnects before the response starts. */
static int watch_client(lua_State *L)
{
    const struct responder *responder = luaL_checkudata(L, 1, EXCHANGE_METATABLE);
    if (responder->exchange) atomic_store(&responder->exchange->is_watched, true);
    return 0;
}

static int gc_exchange(lua_State *L)
{
    abort_exchange(luaL_checkudata(L, 1, EXCHANGE_METATABLE), 503,
        "the request handler did not send a response");
    return 0;
}

/* Pushes the headers as a table. The values of a repeated header are joined with commas. */
static void push_headers(lua_State *L, const struct http_head *head)
{
    lua_createtable(L, 0, (int)head->field_count);
    for (size_t i = 0; i < head->field_count; i++) {
        struct http_header_field field = head->fields[i];
        lua_pushlstring(L, field.name.data, field.name.size);
        lua_pushvalue(L, -1);
        bool is_repeated = lua_rawget(L, -3) != LUA_TNIL;
        if (is_repeated) lua_pushliteral(L, ", ");
        lua_pushlstring(L, field.value.data, field.value.size);
        if (is_repeated)
            lua_concat(L, 3);
        else
            lua_remove(L, -2);
        lua_rawset(L, -3);
    }
}

/* request(): returns the request as a table. Call it only once, because it frees the body. */
static int push_request(lua_State *L)
{
    struct http_exchange *exchange = check_responder(L)->exchange;
    const struct http_head *head = &exchange->head;
    lua_createtable(L, 0, 8);
    if (head->method.data) myco__set_slice_field(L, "method", head->method);
    if (head->path.data) myco__set_slice_field(L, "path", head->path);
    if (head->query.data) myco__set_slice_field(L, "query", head->query);
    push_headers(L, head);
    lua_setfield(L, -2, "headers");
    myco__set_slice_field(L, "body", myco_buf_as_slice(&exchange->body));
    myco__set_string_field(L, "client", exchange->client_address);
    myco__set_integer_field(L, "route", exchange->route_id);
    myco_buf_free(&exchange->body);
    return 1;
}

/* A client would take a status below 200 for an interim response, and keep waiting. */
static int check_final_status(lua_State *L)
{
    lua_Integer status = myco__check_i64(L, 2, "status");
    if (status < 200 || status > 999)
        luaL_error(L, "cannot respond with status %I: use a status from 200 to 999", status);
    return (int)status;
}

/* Raises an error if `bytes` is incomplete, because the client would misread all later output. */
static void check_complete(lua_State *L, struct myco_buf *bytes)
{
    if (!bytes->failed) return;
    myco_buf_free(bytes);
    luaL_error(L, "cannot send an HTTP response: out of memory");
}

/* answer(status, lines, body): sends a complete response. */
static int send_response(lua_State *L)
{
    struct responder *responder = check_responder(L);
    const struct http_head *head = &responder->exchange->head;
    int status = check_final_status(L);
    struct myco_slice headers = module_opt_slice(L, 3), body = module_opt_slice(L, 4);
    struct myco_buf bytes = {0};
    /* A body of known length does not need the connection to be closed. */
    (void)http_write_response_head(&bytes, head, status, headers, body.size);
    if (http_response_has_body(head, status)) myco_buf_bytes(&bytes, body.data, body.size);
    check_complete(L, &bytes);
    http_server_count_response(responder->exchange->server, status);
    http_exchange_send(responder->exchange, &bytes, true, false);
    end_exchange(responder);
    return 0;
}

/* begin(status, lines, is_event_stream): starts a streamed response. Returns false if the response
 * must not have a body, in which case it is already complete. */
static int begin_response(lua_State *L)
{
    struct responder *responder = check_responder(L);
    struct myco_buf bytes = {0};
    luaL_argcheck(L, !responder->is_started, 1,
        "cannot start the response: the response has already started");
    int status = check_final_status(L);
    bool has_body = http_response_has_body(&responder->exchange->head, status);
    responder->closes_connection = http_write_response_head(
        &bytes, &responder->exchange->head, status, module_opt_slice(L, 3), HTTP_LENGTH_STREAMED);
    check_complete(L, &bytes);
    responder->is_started = true;
    http_server_count_response(responder->exchange->server, status);
    responder->is_event_stream = has_body && lua_toboolean(L, 4);
    http_exchange_send_output(
        responder->exchange, (struct http_output){.bytes = bytes,
                                 .is_last = !has_body,
                                 .closes_connection = responder->closes_connection,
                                 .allows_comment = responder->is_event_stream});
    if (!has_body) end_exchange(responder);
    lua_pushboolean(L, has_body);
    return 1;
}

/* upgrade(): switches to the WebSocket protocol. Returns false if the client did not request it. */
static int upgrade_to_websocket(lua_State *L)
{
    struct responder *responder = check_responder(L);
    struct myco_buf bytes = {0};
    luaL_argcheck(L, !responder->is_started, 1,
        "cannot start the response: the response has already started");
    bool is_upgraded = http_write_upgrade(&bytes, &responder->exchange->head);
    responder->is_websocket = responder->is_started = is_upgraded;
    if (is_upgraded)
        http_exchange_send_output(
            responder->exchange, (struct http_output){.bytes = bytes, .starts_websocket = true});
    lua_pushboolean(L, is_upgraded);
    return 1;
}

/* send(bytes, is_text): sends a chunk or a WebSocket message. Returns true, false if the caller
 * must wait for the "room" event, or nil if the client has disconnected. */
static int send_chunk(lua_State *L)
{
    struct responder *responder = check_responder(L);
    struct http_exchange *exchange = responder->exchange;
    struct myco_buf bytes = {0};
    luaL_argcheck(L, responder->is_started, 1,
        "cannot write the response body: the response has not started yet");
    if (atomic_load(&exchange->is_disconnected)) return 0;
    struct myco_slice part = module_opt_slice(L, 2);
    if (responder->is_websocket)
        http_frame_write(&bytes, lua_toboolean(L, 3) ? HTTP_FRAME_TEXT : HTTP_FRAME_BINARY, part);
    else
        http_write_chunk(&bytes, &exchange->head, part);
    check_complete(L, &bytes);
    bool ends_line = part.size && ((const char *)part.data)[part.size - 1] == '\n';
    http_exchange_send_output(
        exchange, (struct http_output){.bytes = bytes,
                      .closes_connection = responder->closes_connection,
                      .allows_comment = responder->is_event_stream && ends_line});
    atomic_store(&exchange->wants_writable, true);
    lua_pushboolean(L, atomic_load(&exchange->unsent_bytes) < HTTP_UNSENT_HIGH_WATER);
    return 1;
}

/* took(size): reports that a WebSocket message was consumed, so that reading can resume. */
static int consume_message(lua_State *L)
{
    const struct responder *responder = luaL_checkudata(L, 1, EXCHANGE_METATABLE);
    if (responder->exchange)
        http_exchange_consume_message(responder->exchange, myco__check_size(L, 2, "size"));
    return 0;
}

/* finish(): ends a streamed response, or closes a WebSocket. */
static int finish_response(lua_State *L)
{
    struct responder *responder = check_responder(L);
    struct myco_buf bytes = {0};
    if (responder->is_websocket)
        http_frame_write_close(&bytes, HTTP_CLOSE_NORMAL);
    else
        http_write_last_chunk(&bytes, &responder->exchange->head);
    http_exchange_send(
        responder->exchange, &bytes, true, responder->closes_connection || responder->is_websocket);
    end_exchange(responder);
    return 0;
}

static struct http_inbox *check_inbox(lua_State *L)
{
    struct http_inbox **inbox = luaL_checkudata(L, 1, INBOX_METATABLE);
    luaL_argcheck(L, *inbox, 1, "the HTTP server is closed");
    return *inbox;
}

/* open(options): opens an HTTP server, and returns an inbox that receives its events. */
static int open_inbox(lua_State *L)
{
    struct myco_err err;
    struct http_options options = {
        .host = module_string_option(L, "host"),
        .port = (int)myco__check_integer_field(L, 1, "port", 0, UINT16_MAX),
        .certificate = module_string_option(L, "certificate"),
        .key = module_string_option(L, "key"),
        .client_ca = module_string_option(L, "clients"),
        .connections_max = module_limit_option(L, "connections"),
        .head_size_max = myco_clamp_size(myco__u64_field(L, 1, "head")),
        .buffered_max = myco_clamp_size(myco__u64_field(L, 1, "held")),
        .timeout_ms = myco__u64_field(L, 1, "patience"),
        .idle_timeout_ms = myco__u64_field(L, 1, "idle"),
    };
    unsigned requests_max = module_limit_option(L, "requests");
    struct http_inbox **inbox = lua_newuserdatauv(L, sizeof *inbox, 0);
    *inbox = NULL;
    luaL_setmetatable(L, INBOX_METATABLE);
    struct http_server *server = http_server_open(&options, &err);
    if (!server) return push_error(L, &err);
    *inbox = http_inbox_new(server, requests_max, &err);
    if (*inbox) return 1;
    http_server_close(server, NULL);
    return push_error(L, &err);
}

/* accept(): lets the server accept connections. */
static int accept_connections(lua_State *L)
{
    http_server_accept(check_inbox(L)->server);
    return 0;
}

/* close(): closes the inbox. Responses in progress are still sent. */
static int close_inbox(lua_State *L)
{
    struct http_inbox **inbox = luaL_checkudata(L, 1, INBOX_METATABLE);
    if (!*inbox) return 0;
    http_inbox_close(*inbox);
    http_server_close((*inbox)->server, *inbox);
    http_inbox_unref(*inbox);
    *inbox = NULL;
    return 0;
}

/* event(): returns a descriptor that is readable while events are queued. */
static int push_event_descriptor(lua_State *L)
{
    lua_pushinteger(L, check_inbox(L)->wakeup.reader);
    return 1;
}

static int push_address(lua_State *L)
{
    lua_pushstring(L, http_server_address(check_inbox(L)->server));
    return 1;
}

/* route(id, method, pattern, body_max, timeout_ms): adds a route. Returns false if it exists. */
static int add_route(lua_State *L)
{
    struct http_inbox *inbox = check_inbox(L);
    unsigned id = myco__check_u32(L, 2, "id");
    const char *method = luaL_checkstring(L, 3), *pattern = luaL_checkstring(L, 4);
    size_t body_max = myco_clamp_size(myco__check_u64(L, 5, "body"));
    uint64_t timeout_ms = myco__check_u64(L, 6, "patience");
    struct http_route *route = myco_alloc(sizeof *route);
    http_inbox_ref(inbox);
    *route = (struct http_route){.inbox = inbox,
        .id = id,
        .method = myco_strdup(method),
        .pattern = myco_strdup(pattern),
        .body_size_max = body_max,
        .timeout_ms = timeout_ms};
    lua_pushboolean(L, http_server_add_route(inbox->server, route));
    return 1;
}

static int remove_route(lua_State *L)
{
    http_server_remove_route(check_inbox(L), myco__check_u32(L, 2, "id"));
    return 0;
}

/* take(): returns the next event, or nothing: ("request", key, exchange), ("room", key) when output
 * may resume, ("gone", key) after a disconnect, ("message", key, bytes, is_text), or ("trouble",
 * text) for an error. `key` identifies the exchange for as long as it exists. */
static int pop_event(lua_State *L)
{
    static const char *const names[] = {"request", "room", "gone", "message", "trouble"};
    struct http_event event;
    if (!http_inbox_pop(check_inbox(L), &event)) return 0;
    lua_pushstring(L, names[event.kind]);
    if (event.kind != HTTP_EVENT_ERROR) lua_pushlightuserdata(L, event.exchange);
    if (event.kind == HTTP_EVENT_REQUEST) {
        push_exchange(L, event.exchange);
        return 3;
    }
    if (event.kind == HTTP_EVENT_ERROR || event.kind == HTTP_EVENT_MESSAGE)
        myco__push_slice(L, myco_buf_as_slice(&event.data));
    if (event.kind == HTTP_EVENT_MESSAGE) lua_pushboolean(L, event.is_text);
    myco_buf_free(&event.data);
    http_exchange_unref(event.exchange);
    return event.kind == HTTP_EVENT_MESSAGE ? 4 : 2;
}

/* counts(): returns { connections =, requests =, refused =, held =, answered = { [STATUS] = } }. */
static int push_stats(lua_State *L)
{
    struct http_stats stats = http_server_stats(check_inbox(L)->server);
    lua_createtable(L, 0, 5);
    myco__set_integer_field(L, "connections", stats.connection_count);
    myco__set_integer_field(L, "requests", stats.requests);
    myco__set_integer_field(L, "refused", stats.rejected);
    myco__set_integer_field(L, "held", stats.buffered_bytes);
    lua_newtable(L);
    for (int i = 0; i < HTTP_STATUS_COUNT; i++) {
        unsigned count = atomic_load(&stats.status_counts[i]);
        if (!count) continue;
        lua_pushinteger(L, count);
        lua_rawseti(L, -2, HTTP_STATUS_MIN + i);
    }
    lua_setfield(L, -2, "answered");
    return 1;
}

/* hmac(algorithm, key, text): returns the raw digest, or nil if the algorithm is unknown. */
static int compute_hmac(lua_State *L)
{
    uint8_t out[EVP_MAX_MD_SIZE];
    unsigned digest_size;
    const char *name = luaL_checkstring(L, 1);
    struct myco_slice key = module_opt_slice(L, 2), text = module_opt_slice(L, 3);
    { /* A Lua error must not leave this block. */
        MYCO_DEFER_FORK();
        const EVP_MD *algorithm = EVP_get_digestbyname(name);
        if (!algorithm ||
            !HMAC(algorithm, key.data, (int)key.size, text.data, text.size, out, &digest_size))
            return 0;
    }
    lua_pushlstring(L, (char *)out, digest_size);
    return 1;
}

/* same(a, b): compares two strings in constant time. */
static int constant_time_equals(lua_State *L)
{
    struct myco_slice a = module_opt_slice(L, 1), b = module_opt_slice(L, 2);
    lua_pushboolean(L, a.size == b.size && CRYPTO_memcmp(a.data, b.data, a.size) == 0);
    return 1;
}

int luaopen_http(lua_State *L)
{
    static const luaL_Reg inbox_methods[] = {{"event", push_event_descriptor},
        {"address", push_address}, {"route", add_route}, {"unroute", remove_route},
        {"accept", accept_connections}, {"take", pop_event}, {"counts", push_stats},
        {"close", close_inbox}, {"__gc", close_inbox}, {NULL, NULL}};
    static const luaL_Reg exchange_methods[] = {{"request", push_request},
        {"answer", send_response}, {"begin", begin_response}, {"upgrade", upgrade_to_websocket},
        {"took", consume_message}, {"send", send_chunk}, {"finish", finish_response},
        {"fail", fail_exchange}, {"abandon", abandon_exchange}, {"has_left", push_has_left},
        {"watch", watch_client}, {"__gc", gc_exchange}, {NULL, NULL}};
    static const luaL_Reg functions[] = {
        {"open", open_inbox}, {"hmac", compute_hmac}, {"same", constant_time_equals}, {NULL, NULL}};
    http_share_tls_listeners(L);
    connector_define_type(L, INBOX_METATABLE, inbox_methods);
    connector_define_type(L, EXCHANGE_METATABLE, exchange_methods);
    luaL_newlib(L, functions);
    return 1;
}
