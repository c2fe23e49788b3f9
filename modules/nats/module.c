/* The NATS server's Lua binding. init.lua opens it, and authentication.lua admits the clients. */
#include <lauxlib.h>
#include <lua.h>

#include "base/clamp_size.h"
#include "base/descriptors.h"
#include "http/listeners.h"
#include "listener/lua_binding.h"
#include "nats/binding.h"
#include "nats/consumer.h"
#include "nats/websocket.h"
#include "sandbox/lua_numbers.h"
#include "sandbox/lua_values.h"
#include "stream/subjects.h"

#define SERVER_METATABLE "mycorrizal.nats.server"

MYCO_API int luaopen_nats(lua_State *L);

struct server_binding {
    struct listener_binding base;
    /* Lua registry references to the callbacks. */
    int on_connect, check_permission, allows_origin, on_request, on_subscribed;
};

struct nats_server *nats_check_server(lua_State *L)
{
    return listener_check_server(L, SERVER_METATABLE);
}

lua_State *nats_lua_state(const struct nats_server *server)
{
    return ((const struct listener_binding *)server->events.data)->L;
}

/* Calls on_connect(client_id, options_json, is_remote, address). */
static void on_connect(struct nats_client *client, struct myco_slice options, void *data)
{
    struct server_binding *binding = data;
    lua_State *L = binding->base.L;
    if (!L) return;
    lua_rawgeti(L, LUA_REGISTRYINDEX, binding->on_connect);
    lua_pushinteger(L, (lua_Integer)client->conn.id);
    lua_pushlstring(L, options.data, options.size);
    lua_pushboolean(L, client->conn.is_remote);
    lua_pushstring(L, client->conn.address);
    listener_call_lua(&binding->base, 4);
}

/* Calls Lua's permission check: may(user, credentials time, is_write, name, is_bucket). */
static bool check_permission(const struct nats_client *client, bool is_write,
    struct myco_slice name, bool is_bucket, void *data)
{
    struct server_binding *binding = data;
    lua_State *L = binding->base.L;
    if (!L) return false;
    lua_rawgeti(L, LUA_REGISTRYINDEX, binding->check_permission);
    lua_pushstring(L, client->user);
    lua_pushinteger(L, (lua_Integer)client->credentials_set_ms);
    lua_pushboolean(L, is_write);
    lua_pushlstring(L, name.data, name.size);
    lua_pushboolean(L, is_bucket);
    return listener_call_lua(&binding->base, 5);
}

/* Calls on_request(client_id, user, since, subject, reply, headers, data), which must call
 * done(). */
static void on_request(struct nats_client *client, const struct myco_msg *msg, void *data)
{
    struct server_binding *binding = data;
    lua_State *L = binding->base.L;
    if (!L) return;
    lua_rawgeti(L, LUA_REGISTRYINDEX, binding->on_request);
    lua_pushinteger(L, (lua_Integer)client->conn.id);
    lua_pushstring(L, client->user);
    lua_pushinteger(L, (lua_Integer)client->credentials_set_ms);
    myco__push_slice(L, msg->subject);
    myco__push_slice(L, msg->reply);
    myco__push_slice(L, msg->headers);
    myco__push_slice(L, msg->data);
    listener_call_lua(&binding->base, 7);
}

static void on_subscribed(struct myco_slice subject, void *data)
{
    struct server_binding *binding = data;
    lua_State *L = binding->base.L;
    if (!L) return;
    lua_rawgeti(L, LUA_REGISTRYINDEX, binding->on_subscribed);
    myco__push_slice(L, subject);
    listener_call_lua(&binding->base, 1);
}

static bool allows_origin(struct myco_slice origin, void *data)
{
    struct server_binding *binding = data;
    lua_State *L = binding->base.L;
    if (!L) return false;
    lua_rawgeti(L, LUA_REGISTRYINDEX, binding->allows_origin);
    myco__push_slice(L, origin);
    return listener_call_lua(&binding->base, 1);
}

static bool is_field_false(lua_State *L, int table, const char *name)
{
    bool is_false = lua_getfield(L, table, name) == LUA_TBOOLEAN && !lua_toboolean(L, -1);
    lua_pop(L, 1);
    return is_false;
}

/* open { calls =, node =, loop =, host =, port =, certificate =, key =, authorities =, clients =,
 * patience =, payload =, unread =, subscriptions =, ping =, stall =, everybody =, on_connect =, may
 * =, on_request =, on_subscribed =, allows_origin =, on_closed =, on_trouble = }: starts a NATS
 * server and returns it, or nil, a message and an error code. */
static int open_server(lua_State *L)
{
    struct myco_err err = {0};
    struct listener_options listener_options = {.host = module_string_option(L, "host"),
        .port = (int)myco__check_integer_field(L, 1, "port", 0, UINT16_MAX),
        .certificate = module_string_option(L, "certificate"),
        .key = module_string_option(L, "key"),
        .clients = module_string_option(L, "authorities"),
        .clients_max = myco_descriptors_raise_limit(module_limit_option(L, "clients")),
        .write_timeout_ms = myco__u64_field(L, 1, "patience"),
        .rejection = "INFO {}\r\n-ERR 'maximum connections exceeded'\r\n",
        .greets_before_tls = true};
    struct nats_options options = {.calls = listener_pointer_option(L, "calls"),
        .node = listener_pointer_option(L, "node"),
        .payload_max = myco_clamp_size(myco__u64_field(L, 1, "payload")),
        .unread_bytes_max = myco_clamp_size(myco__u64_field(L, 1, "unread")),
        .subscriptions_max = module_limit_option(L, "subscriptions"),
        .ping_interval_ms = myco__u64_field(L, 1, "ping"),
        .stall_timeout_ms = myco__u64_field(L, 1, "stall")};
    uv_loop_t *loop = listener_pointer_option(L, "loop");
    struct server_binding callbacks = {.on_connect = listener_callback_option(L, "on_connect"),
        .check_permission = listener_callback_option(L, "may"),
        .allows_origin = listener_callback_option(L, "allows_origin"),
        .on_request = listener_callback_option(L, "on_request"),
        .on_subscribed = listener_callback_option(L, "on_subscribed")};
    struct server_binding *binding =
        listener_binding_new(L, SERVER_METATABLE, &callbacks.base, sizeof callbacks);
    struct nats_events events = {.connect = on_connect,
        .is_allowed = check_permission,
        .allows_origin = allows_origin,
        .request = on_request,
        .subscribed = on_subscribed,
        .on_error = listener_report_reload_error,
        .closed = listener_binding_on_closed,
        .data = binding};
    struct nats_server *server = nats_open(loop, &listener_options, &options, &events, &err);
    if (server) server->allows_remote_clients = listener_boolean_field(L, 1, "everybody");
    binding->base.server = server;
    return listener_binding_return(L, &binding->base, options.calls, &err);
}

/* close(): starts closing the server, and calls on_closed when that is complete. */
static int close_server(lua_State *L)
{
    struct listener_binding *binding = listener_open_binding(L, SERVER_METATABLE);
    if (!binding) return 0;
    nats_close(binding->server);
    binding->server = NULL;
    return 0;
}

static int gc_server(lua_State *L)
{
    int result_count = close_server(L);
    listener_binding_collect(L, SERVER_METATABLE);
    return result_count;
}

static int push_address(lua_State *L)
{
    const struct listener *listener = nats_check_server(L)->listener;
    lua_pushstring(L, listener->address);
    lua_pushinteger(L, listener->options.port);
    return 2;
}

/* listen_websocket(host, port): returns the bound address and port, or nil, message and code. */
static int listen_websocket(lua_State *L)
{
    struct nats_server *server = nats_check_server(L);
    const char *host = luaL_checkstring(L, 2);
    int port = (int)myco__check_integer(L, 3, "port", 0, UINT16_MAX);
    struct myco_err err = {0};
    if (listener_listen_framed(server->listener, host, port, &nats_websocket_framing, &err)) {
        lua_pushnil(L);
        lua_pushstring(L, err.message);
        lua_pushstring(L, server->options.calls->errname(err.code));
        return 3;
    }
    lua_pushstring(L, server->listener->framed.address);
    lua_pushinteger(L, server->listener->framed.port);
    return 2;
}

/* extend_input_deadline(time_ms): see listener/input_deadline.h. */
static int extend_input_deadline(lua_State *L)
{
    listener_extend_input_deadline(nats_check_server(L)->listener, luaL_checknumber(L, 2));
    return 0;
}

static int stop_listening(lua_State *L)
{
    listener_stop_listening(nats_check_server(L)->listener);
    return 0;
}

/* dismiss(keep_count): disconnects all but the newest clients, and returns how many are open. */
static int drain_clients(lua_State *L)
{
    struct nats_server *server = nats_check_server(L);
    nats_drain_clients(server, myco__check_size(L, 2, "count"));
    lua_pushinteger(L, server->listener->client_count);
    return 1;
}

/* set_server_info(json, requires_auth, is_websocket): sets the INFO. `json` lacks its closing
 * brace. */
static int set_server_info(lua_State *L)
{
    struct nats_server *server = nats_check_server(L);
    struct myco_slice info_json;
    info_json.data = luaL_checklstring(L, 2, &info_json.size);
    server->requires_auth = lua_toboolean(L, 3);
    nats_set_info(server, info_json, lua_toboolean(L, 4));
    return 0;
}

/* counts(): returns a table of the server's connection and message counters. */
static int push_stats(lua_State *L)
{
    const struct nats_server *server = nats_check_server(L);
    size_t subscription_count = 0;
    MYCO_LIST_EACH (link, &server->listener->clients)
        subscription_count += nats_client_of_link(link)->subscriptions.count;
    lua_createtable(L, 0, 12);
    myco__set_integer_field(L, "subscriptions", subscription_count);
    myco__set_integer_field(L, "open_max", server->listener->options.clients_max);
    myco__set_integer_field(L, "connections", server->listener->accepted);
    myco__set_integer_field(L, "open", server->listener->client_count);
    myco__set_integer_field(L, "refused", server->listener->rejected);
    myco__set_integer_field(L, "received", server->stats.messages_in);
    myco__set_integer_field(L, "sent", server->stats.messages_out);
    myco__set_integer_field(L, "received_bytes", server->stats.in_bytes);
    myco__set_integer_field(L, "sent_bytes", server->stats.out_bytes);
    myco__set_integer_field(
        L, "slow", server->stats.slow_clients + server->listener->timed_out_count);
    myco__set_integer_field(L, "stalls", server->stats.stalls);
    myco__set_integer_field(L, "dropped", server->stats.dropped);
    return 1;
}

/* purges(): returns how many purges purge_fast_path.c has handled, and how many of them failed. */
static int push_purge_counts(lua_State *L)
{
    const struct nats_server *server = nats_check_server(L);
    lua_pushinteger(L, (lua_Integer)server->stats.purges);
    lua_pushinteger(L, (lua_Integer)server->stats.failed_purges);
    return 2;
}

/* Returns the client whose ID is argument 2, or NULL if it has disconnected. */
static struct nats_client *find_client(lua_State *L)
{
    return nats_find_client(nats_check_server(L), (uint64_t)myco__check_i64(L, 2, "id"));
}

/* admit(client_id, user, since, is_unrestricted, connect_options): accepts a client's CONNECT. */
static int admit_client(lua_State *L)
{
    struct nats_client *client = find_client(L);
    luaL_checktype(L, 6, LUA_TTABLE);
    struct nats_admit_options admission = {.user = luaL_checkstring(L, 3),
        .credentials_set_ms = (uint64_t)myco__check_i64(L, 4, "since"),
        .is_unrestricted = lua_toboolean(L, 5),
        .is_verbose = listener_boolean_field(L, 6, "verbose"),
        .wants_headers = listener_boolean_field(L, 6, "headers"),
        .wants_no_responders = listener_boolean_field(L, 6, "no_responders"),
        .wants_no_echo = is_field_false(L, 6, "echo"),
        .is_pedantic = !is_field_false(L, 6, "pedantic")};
    if (client && client->is_authenticating) nats_admit_client(client, &admission);
    return 0;
}

/* refuse(client_id, reason): sends an error and closes the connection. */
static int reject_client(lua_State *L)
{
    struct nats_client *client = find_client(L);
    const char *reason = luaL_checkstring(L, 3);
    if (client) nats_reject_client(client, reason);
    return 0;
}

/* reauthorize(client_id, is_unrestricted): applies a change of the client's permissions. */
static int recheck_permissions(lua_State *L)
{
    struct nats_client *client = find_client(L);
    if (client) nats_recheck_permissions(client, lua_toboolean(L, 3));
    return 0;
}

/* clients(): returns a list of { id =, address =, user = or nil, since =, subscriptions =, unread
 * =, is_far =, is_connected = }. `is_far` means that the client is on another machine. */
static int push_clients(lua_State *L)
{
    struct nats_server *server = nats_check_server(L);
    lua_Integer count = 0;
    lua_newtable(L);
    MYCO_LIST_EACH (link, &server->listener->clients) {
        const struct nats_client *client = nats_client_of_link(link);
        lua_createtable(L, 0, 8);
        myco__set_integer_field(L, "id", client->conn.id);
        myco__set_integer_field(L, "since", client->credentials_set_ms);
        myco__set_integer_field(L, "subscriptions", client->subscriptions.count);
        myco__set_integer_field(L, "unread", listener_buffered_size(&client->conn));
        myco__set_string_field(L, "address", client->conn.address);
        myco__set_boolean(L, "is_far", client->conn.is_remote);
        myco__set_boolean(L, "is_connected", client->is_connected);
        if (*client->user) myco__set_string_field(L, "user", client->user);
        lua_rawseti(L, -2, ++count);
    }
    return 1;
}

/* done(client_id, size): completes a request. `size` is the size of its headers and data. */
static int end_request(lua_State *L)
{
    struct nats_client *client = find_client(L);
    size_t request_size = myco__check_size(L, 3, "size");
    if (client) nats_end_in_flight_operation(client, request_size);
    return 0;
}

/* begun(client_id): reports that Lua has started all requests that were passed to it for this
 * client. C may then handle the client's next request itself, without overtaking them. */
static int mark_requests_started(lua_State *L)
{
    struct nats_client *client = find_client(L);
    if (client) client->has_queued_requests = false;
    return 0;
}

/* bucket(name, stream or nil, septum or nil, max_value_size): serves a KV bucket without Lua. */
static int register_bucket(lua_State *L)
{
    nats_register_bucket(nats_check_server(L), luaL_checkstring(L, 2), lua_touserdata(L, 3),
        lua_touserdata(L, 4), myco_clamp_size(myco__opt_u64(L, 5, "max_msg_size", 0)));
    return 0;
}

/* purgeable(name, stream or nil, metadata septum, metadata key, metadata version): lets C code
 * serve the stream's purges without Lua. A nil stream undoes that. */
static int register_purgeable_stream(lua_State *L)
{
    struct nats_purgeable_stream stream = {.stream = lua_touserdata(L, 3),
        .metadata = lua_touserdata(L, 4),
        .metadata_version = (uint64_t)myco__opt_i64(L, 6, "version", 0)};
    snprintf(stream.metadata_key, sizeof stream.metadata_key, "%s", luaL_optstring(L, 5, ""));
    nats_register_purgeable_stream(
        nats_check_server(L), luaL_checkstring(L, 2), stream.stream ? &stream : NULL);
    return 0;
}

/* put(client_id, bucket, subject, reply, headers, data): writes a key with nats_kv_put(). */
static int put_key(lua_State *L)
{
    struct nats_client *client = find_client(L);
    struct myco_msg msg = {.subject = module_opt_slice(L, 4),
        .reply = module_opt_slice(L, 5),
        .headers = module_opt_slice(L, 6),
        .data = module_opt_slice(L, 7)};
    lua_pushboolean(L, nats_kv_put(nats_check_server(L), client, module_opt_slice(L, 3), &msg));
    return 1;
}

/* deny(client_id, subject): reports a permissions violation for a publish that expects no reply. */
static int deny_publish(lua_State *L)
{
    struct nats_client *client = find_client(L);
    struct myco_slice subject = module_opt_slice(L, 3);
    if (client) nats_deny_publish(client, subject);
    return 0;
}

/* listener(client_id, subject): returns the ID of a subscription that matches `subject`, or nil. */
static int push_matching_sid(lua_State *L)
{
    struct nats_client *client = find_client(L);
    const struct nats_subscription *found =
        client ? nats_match_subscription(client, module_opt_slice(L, 3)) : NULL;
    lua_pushstring(L, found ? found->sid : NULL);
    return 1;
}

/* reply(client_id, subject, headers, data): sends a reply directly to the client. */
static int send_reply(lua_State *L)
{
    struct myco_msg msg = {.subject = module_opt_slice(L, 3), .data = module_opt_slice(L, 5)};
    nats_reply(find_client(L), &msg, module_opt_slice(L, 4));
    return 0;
}

static struct myco_slice check_slice(lua_State *L, int index)
{
    luaL_checktype(L, index, LUA_TSTRING);
    return module_opt_slice(L, index);
}

/* is_valid_subject(text, allow_wildcards): returns true if `text` is a valid subject. */
static int is_valid_subject(lua_State *L)
{
    lua_pushboolean(L, !myco_subject_check_lenient(check_slice(L, 1), lua_toboolean(L, 2), NULL));
    return 1;
}

static int requires_newer_api(lua_State *L)
{
    lua_pushboolean(L, nats_requires_newer_api(check_slice(L, 1)));
    return 1;
}

/* message_id(value): returns the deduplication ID for a value of Nats-Msg-Id. */
static int push_message_id(lua_State *L)
{
    char id[MYCO_STREAM_KEY_SIZE_MAX + 1];
    lua_pushstring(L, nats_message_id(check_slice(L, 1), id));
    return 1;
}

/* stored_name(name): see nats_stored_name(). */
static int push_stored_name(lua_State *L)
{
    char stored[NATS_NAME_MAX];
    lua_pushstring(L, nats_stored_name(luaL_checkstring(L, 1), stored));
    return 1;
}

/* overlap(pattern, pattern or subject): returns true if some subject matches both. */
static int subjects_overlap(lua_State *L)
{
    lua_pushboolean(L, myco_subject_overlap(check_slice(L, 1), check_slice(L, 2)));
    return 1;
}

int luaopen_nats(lua_State *L)
{
    static const luaL_Reg methods[] = {{"address", push_address}, {"set_info", set_server_info},
        {"listen_websocket", listen_websocket}, {"stop_listening", stop_listening},
        {"extend_input_deadline", extend_input_deadline}, {"dismiss", drain_clients},
        {"counts", push_stats}, {"purges", push_purge_counts}, {"admit", admit_client},
        {"refuse", reject_client}, {"reauthorize", recheck_permissions}, {"clients", push_clients},
        {"done", end_request}, {"begun", mark_requests_started}, {"put", put_key},
        {"bucket", register_bucket}, {"purgeable", register_purgeable_stream},
        {"deny", deny_publish}, {"listener", push_matching_sid}, {"reply", send_reply},
        {"close", close_server}, {"__gc", gc_server}, {NULL, NULL}};
    static const luaL_Reg functions[] = {{"open", open_server}, {"is_subject", is_valid_subject},
        {"requires_newer_api", requires_newer_api}, {"overlap", subjects_overlap},
        {"stored_name", push_stored_name}, {"message_id", push_message_id}, {NULL, NULL}};
    http_share_tls_listeners(L);
    luaL_newmetatable(L, SERVER_METATABLE);
    luaL_setfuncs(L, methods, 0);
    nats_register_consumer_methods(L);
    lua_pushvalue(L, -1);
    lua_setfield(L, -2, "__index");
    lua_pop(L, 1);
    luaL_newlib(L, functions);
    return 1;
}
