/* Lua bindings of the Redis server. init.lua uses them for administration and authentication. */
#include <stdio.h>
#include <string.h>

#include "base/clamp_size.h"
#include "base/mem.h"
#include "http/listeners.h"
#include "listener/lua_binding.h"
#include "redis/lua_server.h"

#define SERVER_METATABLE  "mycorrizal.redis.server"
#define LUA_ARGUMENTS_MAX 65536 /* for commands that Lua handles */

MYCO_API int luaopen_redis(lua_State *L);

struct lua_server {
    struct listener_binding base;
    int on_command, on_open; /* Lua callbacks, as registry references */
};

struct redis_server *redis_check_server(lua_State *L)
{
    return listener_check_server(L, SERVER_METATABLE);
}

/* ── Callbacks into Lua ── */

/* Passes a client's command to the Lua callback on_command(id, name, argument, …). */
static void on_command(struct redis_connection *connection, const struct myco_slice *arguments,
    uint32_t count, void *data)
{
    struct lua_server *binding = data;
    lua_State *L = binding->base.L;
    if (!L || count > LUA_ARGUMENTS_MAX || !lua_checkstack(L, (int)count + 8)) {
        myco_resp_error(&connection->out, "ERR too many arguments");
        connection->is_busy = false;
        return;
    }
    lua_rawgeti(L, LUA_REGISTRYINDEX, binding->on_command);
    lua_pushinteger(L, (lua_Integer)connection->id);
    for (uint32_t i = 0; i < count; i++) lua_pushlstring(L, arguments[i].data, arguments[i].size);
    listener_call_lua(&binding->base, (int)count + 1);
}

/* Asks Lua to open a database, through the callback on_open(database, may_create). */
static void on_open(unsigned database, bool may_create, void *data)
{
    struct lua_server *lua_server = data;
    lua_State *L = lua_server->base.L;
    if (!L) return;
    lua_rawgeti(L, LUA_REGISTRYINDEX, lua_server->on_open);
    lua_pushinteger(L, database);
    lua_pushboolean(L, may_create);
    listener_call_lua(&lua_server->base, 2);
}

/* ── Opening and closing ── */

/* open(options): returns a server, or nil, a message and the name of the error. */
static int open_server(lua_State *L)
{
    struct myco_err err = {0};
    struct redis_options options = {.host = module_string_option(L, "host"),
        .port = (int)myco__check_integer_field(L, 1, "port", 0, UINT16_MAX),
        .certificate = module_string_option(L, "certificate"),
        .key = module_string_option(L, "key"),
        .client_ca = module_string_option(L, "clients"),
        .connections_max = module_limit_option(L, "connections"),
        .database_count = myco__u32_field(L, 1, "databases"),
        .is_cluster = listener_boolean_field(L, 1, "cluster"),
        .delays_batches = listener_boolean_field(L, 1, "gather"),
        .value_size_max = myco__u32_field(L, 1, "value"),
        .primary_wait_ms = myco__u32_field(L, 1, "timeout"),
        .send_timeout_ms = myco__u64_field(L, 1, "patience"),
        .unsent_bytes_max = myco_clamp_size(myco__u64_field(L, 1, "unread"))};
    luaL_argcheck(
        L, options.database_count && options.database_count <= REDIS_DATABASES_MAX, 1, "databases");
    const struct myco_module_calls *calls = listener_pointer_option(L, "calls");
    struct myco *node = listener_pointer_option(L, "node");
    uv_loop_t *loop = listener_pointer_option(L, "loop");
    struct lua_server initial = {.on_command = listener_callback_option(L, "on_command"),
        .on_open = listener_callback_option(L, "on_open")};
    struct lua_server *binding =
        listener_binding_new(L, SERVER_METATABLE, &initial.base, sizeof initial);
    struct redis_lua_callbacks lua_callbacks = {.on_command = on_command,
        .on_error = listener_report_reload_error,
        .on_open = on_open,
        .on_closed = listener_binding_on_closed,
        .data = binding};
    struct redis_server *server =
        redis_server_open(node, loop, calls, &options, &lua_callbacks, &err);
    if (server) server->allows_remote = listener_boolean_field(L, 1, "everybody");
    binding->base.server = server;
    return listener_binding_return(L, &binding->base, calls, &err);
}

/* drain(): starts no further commands, and closes the connections that have no reply pending.
 * Returns whether all replies have been sent. Subscribers stay until the server closes. */
static int drain_server(lua_State *L)
{
    struct redis_server *server = redis_check_server(L);
    bool is_drained = true;
    redis_pause(server, REDIS_PAUSE_ALL, UINT32_MAX);
    MYCO_LIST_EACH (link, &server->connections) {
        struct redis_connection *connection = MYCO_CONTAINER(link, struct redis_connection, link);
        if ((connection->is_busy && !connection->wait.is_parked) || connection->multi.is_replying ||
            connection->out.size || connection->sending.size)
            is_drained = false;
        else if (connection->wait.is_parked || !redis_is_subscriber(connection))
            redis_connection_close(connection);
    }
    lua_pushboolean(L, is_drained);
    return 1;
}

/* close(): starts closing the server. on_closed is called when it has finished. */
static int close_server(lua_State *L)
{
    struct listener_binding *binding = listener_open_binding(L, SERVER_METATABLE);
    if (!binding) return 0;
    redis_server_close(binding->server);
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
    lua_pushstring(L, redis_check_server(L)->address);
    return 1;
}

/* ── Databases and permissions ── */

static unsigned check_database(lua_State *L, const struct redis_server *server)
{
    unsigned database_index = myco__check_u32(L, 2, "database");
    luaL_argcheck(
        L, database_index < server->options.database_count, 2, "the Redis database does not exist");
    return database_index;
}

/* database(number, name): sets the name of a database's septum. */
static int set_database_name(lua_State *L)
{
    struct redis_server *server = redis_check_server(L);
    unsigned database_index = check_database(L, server);
    snprintf(server->databases[database_index].name, REDIS_SEPTUM_NAME_SIZE, "%s",
        luaL_checkstring(L, 3));
    return 0;
}

/* opened(database, septum or nil, message, failure): reports the result of opening a database. */
static int set_database_septum(lua_State *L)
{
    static const char *const names[] = {"unavailable", "absent", "invalid", NULL};
    static const int statuses[] = {MYCO_EUNAVAILABLE, MYCO_ENOTFOUND, MYCO_EINVAL};
    struct redis_server *server = redis_check_server(L);
    redis_server_set_septum(server, check_database(L, server), lua_touserdata(L, 3),
        statuses[luaL_checkoption(L, 5, "unavailable", names)], luaL_optstring(L, 4, ""));
    return 0;
}

/* placement(database): returns the ID of the node that serves it, and its number of replicas. */
static int push_placement(lua_State *L)
{
    struct redis_server *server = redis_check_server(L);
    unsigned database_index = check_database(L, server);
    lua_pushinteger(L, (lua_Integer)redis_shard_owner_node(server, database_index));
    lua_pushinteger(L, redis_placement_of(server, database_index).replicas);
    return 2;
}

/* set_cluster_node_addresses({ [node ID] = { address = }, … }): sets each node's Redis Cluster
 * address. */
static int set_cluster_node_addresses(lua_State *L)
{
    struct redis_server *server = redis_check_server(L);
    luaL_checktype(L, 2, LUA_TTABLE);
    redis_clear_node_addresses(server);
    for (lua_pushnil(L); lua_next(L, 2); lua_pop(L, 2)) {
        lua_getfield(L, -1, "address");
        redis_add_node_address(
            server, (uint64_t)myco__check_i64(L, -3, "node"), luaL_checkstring(L, -1));
    }
    return 0;
}

/* Reads four arguments: masks of readable and writable databases, and two flags for pub/sub. */
static struct redis_permissions check_permissions(lua_State *L, int first)
{
    return (struct redis_permissions){(uint64_t)myco__check_i64(L, first, "reads"),
        (uint64_t)myco__check_i64(L, first + 1, "writes"), lua_toboolean(L, first + 2),
        lua_toboolean(L, first + 3)};
}

/* Applies changed permissions. As in Redis, a subscriber that lost its access is disconnected. */
static void recheck_permissions(struct redis_connection *connection)
{
    bool is_allowed = redis_permissions_of(connection)->can_subscribe &&
                      (connection->is_logged_in || !connection->server->requires_auth);
    if (!is_allowed && redis_is_subscriber(connection)) redis_defer(connection, REDIS_DEFER_CLOSE);
    redis_blocked_recheck_access(connection);
}

/* needs(command, read, write, subscribe, publish): sets the permissions that a command requires. */
static int set_required_access(lua_State *L)
{
    struct redis_server *server = redis_check_server(L);
    enum redis_command command = redis_find_command(myco_str(luaL_checkstring(L, 2)));
    if (command == REDIS_COMMAND_COUNT) return luaL_argerror(L, 2, "unknown command");
    server->required_permissions[command] =
        (lua_toboolean(L, 3) ? REDIS_READ : 0U) | (lua_toboolean(L, 4) ? REDIS_WRITE : 0U) |
        (lua_toboolean(L, 5) ? REDIS_SUBSCRIBE : 0U) | (lua_toboolean(L, 6) ? REDIS_PUBLISH : 0U);
    return 0;
}

/* set_anonymous_access(requires_auth, is_loading, permissions…): for unauthenticated clients. */
static int set_anonymous_access(lua_State *L)
{
    struct redis_server *server = redis_check_server(L);
    server->requires_auth = lua_toboolean(L, 2);
    server->is_loading = lua_toboolean(L, 3);
    server->anonymous = check_permissions(L, 4);
    MYCO_LIST_EACH (link, &server->connections)
        recheck_permissions(MYCO_CONTAINER(link, struct redis_connection, link));
    return 0;
}

/* extend_input_deadline(time_ms): see listener/input_deadline.h. */
static int extend_input_deadline(lua_State *L)
{
    struct redis_server *server = redis_check_server(L);
    if (!input_deadline_extend(&server->input_deadline, luaL_checknumber(L, 2))) return 0;
    MYCO_LIST_EACH (link, &server->connections)
        redis_connection_update_reading(MYCO_CONTAINER(link, struct redis_connection, link));
    return 0;
}

/* events(classes): sets notify-keyspace-events. Returns whether it succeeded, and a message. */
static int set_event_classes(lua_State *L)
{
    struct redis_server *server = redis_check_server(L);
    int rc = redis_set_keyspace_events(server, luaL_checkstring(L, 2));
    lua_pushboolean(L, rc == 0);
    lua_pushstring(L, server->calls->strerror(rc));
    return 2;
}

/* ── Connections ── */

/* answer(id, replies): completes a command that was passed to on_command. */
static int reply_to_client(lua_State *L)
{
    struct myco_slice replies;
    struct redis_server *server = redis_check_server(L);
    replies.data = luaL_checklstring(L, 3, &replies.size);
    redis_reply_from_lua(server, (uint64_t)myco__check_i64(L, 2, "id"), replies);
    return 0;
}

/* user(id, name, since, permissions…): marks a connection as authenticated. */
static int set_authenticated_user(lua_State *L)
{
    struct redis_connection *connection = get_connection_argument(L);
    const char *name = luaL_checkstring(L, 3);
    if (!connection) return 0;
    snprintf(connection->user, sizeof connection->user, "%s", name);
    connection->user_since = (uint64_t)myco__opt_i64(L, 4, "since", 0);
    connection->permissions = check_permissions(L, 5);
    connection->is_logged_in = true;
    recheck_permissions(connection);
    return 0;
}

/* protocol(id, version): sets a connection's RESP version, 2 or 3. */
static int set_protocol(lua_State *L)
{
    struct redis_connection *connection = get_connection_argument(L);
    if (connection) connection->resp_version = myco__check_u32(L, 3, "protocol") == 3 ? 3 : 2;
    return 0;
}

/* name(id, field, text): sets "name", "library", "library_version" or "subcommand". */
static int set_client_name_field(lua_State *L)
{
    static const char *const names[] = {"name", "library", "library_version", "subcommand", NULL};
    struct redis_connection *connection = get_connection_argument(L);
    int index = luaL_checkoption(L, 3, NULL, names);
    const char *text = luaL_checkstring(L, 4);
    if (!connection) return 0;
    char **fields[] = {&connection->name, &connection->library, &connection->library_version,
        &connection->subcommand};
    myco_free(*fields[index]);
    *fields[index] = myco_strdup(text);
    return 0;
}

/* kill(id): closes a connection, and returns whether it existed. */
static int kill_connection(lua_State *L)
{
    struct redis_connection *connection = get_connection_argument(L);
    if (connection) redis_connection_close(connection);
    lua_pushboolean(L, connection != NULL);
    return 1;
}

/* unblock(id, as_error): ends a blocking command, and returns whether the client was blocked. */
static int unblock_client(lua_State *L)
{
    struct redis_connection *connection = get_connection_argument(L);
    lua_pushboolean(L, connection && redis_unblock(connection, lua_toboolean(L, 3)));
    return 1;
}

static const char *const tracking_modes[] = {"off", "on", "optin", "optout", "bcast", NULL};

/* track(id, mode, redirect or 0, noloop, prefix…): starts or stops CLIENT TRACKING. */
static int set_tracking(lua_State *L)
{
    struct redis_connection *connection = get_connection_argument(L);
    enum redis_tracking_mode mode =
        (enum redis_tracking_mode)luaL_checkoption(L, 3, NULL, tracking_modes);
    if (connection && !mode) redis_tracking_stop(connection);
    if (!connection || !mode) return 0;
    redis_tracking_start(connection, mode, (uint64_t)myco__check_i64(L, 4, "redirect"));
    connection->tracking.no_loop = lua_toboolean(L, 5);
    for (int i = 6; i <= lua_gettop(L); i++) {
        struct myco_slice prefix;
        prefix.data = luaL_checklstring(L, i, &prefix.size);
        if (!redis_subscriber_list_join(connection, REDIS_TRACKED_PREFIX, 0, prefix))
            return luaL_error(L, "out of memory");
    }
    return 0;
}

/* except(id): CLIENT CACHING. Exempts the next command from the OPTIN or OPTOUT tracking mode. */
static int set_caching_flag(lua_State *L)
{
    struct redis_connection *connection = get_connection_argument(L);
    if (connection) connection->tracking.caching_flag = true;
    return 0;
}

/* prefixes(id): returns the key prefixes that a connection tracks. */
static int push_tracked_prefixes(lua_State *L)
{
    struct redis_connection *connection = get_connection_argument(L);
    lua_Integer count = 0;
    lua_newtable(L);
    if (!connection) return 1;
    MYCO_LIST_EACH (item, &connection->subs[REDIS_TRACKED_PREFIX].list) {
        struct myco_slice prefix = REDIS_SUB_OF_LINK(item)->topic->name;
        lua_pushlstring(L, prefix.data, prefix.size);
        lua_rawseti(L, -2, ++count);
    }
    return 1;
}

static void push_connection(lua_State *L, const struct redis_connection *connection)
{
    uint64_t now_ms = uv_now(connection->server->loop);
    lua_createtable(L, 0, 18);
    myco__set_integer_field(L, "id", connection->id);
    myco__set_integer_field(L, "age", (now_ms - connection->connected_ms) / 1000);
    myco__set_integer_field(L, "idle", (now_ms - connection->active_ms) / 1000);
    myco__set_integer_field(L, "database", connection->db_index);
    myco__set_integer_field(L, "protocol", connection->resp_version);
    myco__set_integer_field(L, "commands", connection->command_count);
    myco__set_integer_field(L, "unread", connection->out.size + connection->sending.size);
    myco__set_integer_field(L, "received", connection->in.size);
    myco__set_integer_field(L, "watched", connection->multi.watched_count);
    myco__set_integer_field(L, "since", connection->user_since);
    myco__set_integer_field(L, "channels", connection->subs[REDIS_CHANNEL].item_count);
    myco__set_integer_field(L, "patterns", connection->subs[REDIS_PATTERN].item_count);
    myco__set_integer_field(L, "shards", connection->subs[REDIS_SHARD_CHANNEL].item_count);
    myco__set_integer_field(L, "redirect", connection->tracking.redirect_id);
    myco__set_integer_field(L, "reads", redis_permissions_of(connection)->readable);
    myco__set_integer_field(L, "writes", redis_permissions_of(connection)->writable);
    myco__set_integer_field(L, "no_touch", connection->no_touch);
    myco__set_integer_field(L, "no_evict", connection->no_evict);
    if (myco_map_get(&connection->server->monitor_clients, connection->id))
        myco__set_integer_field(L, "monitors", 1);
    if (connection->tracking.no_loop) myco__set_integer_field(L, "no_loop", 1);
    if (connection->tracking.caching_flag) myco__set_integer_field(L, "caching", 1);
    if (connection->is_paused) myco__set_integer_field(L, "paused", 1);
    set_string(L, "tracking", tracking_modes[connection->tracking.mode]);
    if (connection->wait.has_waited)
        set_string(L, "waits", redis_specs[connection->wait.name].name);
    set_string(L, "address", connection->address);
    set_string(L, "local_address", connection->local_address);
    myco__set_integer_field(L, "fd", (uint64_t)connection->fd);
    set_string(L, "name", connection->name);
    set_string(L, "subcommand", connection->subcommand);
    set_string(L, "library", connection->library);
    set_string(L, "library_version", connection->library_version);
    if (connection->is_logged_in) set_string(L, "user", connection->user);
    if (connection->last_command < REDIS_COMMAND_COUNT)
        set_string(L, "last", redis_specs[connection->last_command].name);
    if (connection->multi.is_open)
        myco__set_integer_field(L, "queued", connection->multi.command_count);
}

/* clients([id]): describes the connection `id` (nil if it has closed), or all if `id` is nil. */
static int push_clients(lua_State *L)
{
    struct redis_server *server = redis_check_server(L);
    lua_Integer client_count = 0;
    if (!lua_isnoneornil(L, 2)) {
        struct redis_connection *connection = get_connection_argument(L);
        if (connection)
            push_connection(L, connection);
        else
            lua_pushnil(L);
        return 1;
    }
    lua_newtable(L);
    MYCO_LIST_EACH (link, &server->connections) {
        push_connection(L, MYCO_CONTAINER(link, struct redis_connection, link));
        lua_rawseti(L, -2, ++client_count);
    }
    return 1;
}

/* ── Requests from Lua ── */

struct lua_request {
    struct lua_server *binding;
    struct redis_server *server; /* holds a reference until the reply arrives */
    int callback;
    bool has_returned; /* If a reply comes before query() returns, `callback` is not used. */
    bool has_reply;
    struct myco_buf replies;
};

static void free_request(struct lua_request *request)
{
    if (request->binding->base.L)
        luaL_unref(request->binding->base.L, LUA_REGISTRYINDEX, request->callback);
    redis_server_unref(request->server);
    myco_buf_free(&request->replies);
    myco_free(request);
}

static void on_replies(const struct myco_result *result, void *data)
{
    struct lua_request *request = data;
    lua_State *L = request->binding->base.L;
    request->has_reply = true;
    if (result->status && result->status != MYCO_EFENCED) /* After SWAPDB (EFENCED), return "". */
        myco_resp_error(&request->replies, "ERR %s", result->message);
    else
        myco_buf_bytes(&request->replies, result->value.data, result->value.size);
    if (!request->has_returned) return;
    if (L) {
        lua_rawgeti(L, LUA_REGISTRYINDEX, request->callback);
        lua_pushlstring(L, (const char *)request->replies.data, request->replies.size);
        listener_call_lua(&request->binding->base, 1);
    }
    free_request(request);
}

/* query(database, commands, callback): runs read-only commands. Returns the replies if they are
 * ready, or later passes them to the callback. Returns "" if the database is not open. */
static int run_read_commands(lua_State *L)
{
    struct redis_server *server = redis_check_server(L);
    unsigned database_index = check_database(L, server);
    struct myco_slice commands;
    commands.data = luaL_checklstring(L, 3, &commands.size);
    struct myco_septum *septum = redis_database_septum(server, database_index);
    lua_pushliteral(L, "");
    if (!septum) return 1;
    lua_pushvalue(L, 4);
    struct lua_request *request = myco_alloc(sizeof *request);
    request->binding = *(struct lua_server **)lua_touserdata(L, 1);
    request->server = server;
    request->callback = luaL_ref(L, LUA_REGISTRYINDEX);
    server->ref_count++;
    int rc = server->calls->run_redis(
        septum, commands, MYCO_REDIS_READS | MYCO_REDIS_BY_NAME, 0, on_replies, request);
    request->has_returned = true;
    if (!rc && !request->has_reply) return 0;
    if (request->has_reply)
        lua_pushlstring(L, (const char *)request->replies.data, request->replies.size);
    free_request(request);
    return 1;
}

int luaopen_redis(lua_State *L)
{
    static const luaL_Reg methods[] = {{"address", push_address}, {"opened", set_database_septum},
        {"placement", push_placement}, {"set_listeners", set_cluster_node_addresses},
        {"database", set_database_name}, {"events", set_event_classes}, {"unblock", unblock_client},
        {"track", set_tracking}, {"except", set_caching_flag}, {"prefixes", push_tracked_prefixes},
        {"set_anonymous_access", set_anonymous_access}, {"needs", set_required_access},
        {"extend_input_deadline", extend_input_deadline}, {"answer", reply_to_client},
        {"user", set_authenticated_user}, {"protocol", set_protocol},
        {"name", set_client_name_field}, {"kill", kill_connection}, {"clients", push_clients},
        {"query", run_read_commands}, {"drain", drain_server}, {"close", close_server},
        {"__gc", gc_server}, {NULL, NULL}};
    static const luaL_Reg functions[] = {
        {"open", open_server}, {"cpu_seconds", redis_push_cpu_seconds}, {NULL, NULL}};
    http_share_tls_listeners(L);
    luaL_newmetatable(L, SERVER_METATABLE);
    luaL_setfuncs(L, methods, 0);
    luaL_setfuncs(L, redis_operation_methods, 0);
    lua_pushvalue(L, -1);
    lua_setfield(L, -2, "__index");
    lua_pop(L, 1);
    luaL_newlib(L, functions);
    luaL_setfuncs(L, redis_command_functions, 0);
    set_string(L, "version", REDIS_VERSION);
    myco__set_integer_field(L, "process_id", (uint64_t)uv_os_getpid());
    return 1;
}
