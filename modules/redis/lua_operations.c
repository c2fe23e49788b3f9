/* The Redis server's Lua methods for health checks, statistics and client modes. */
#include "redis/lua_server.h"

/* healthy(ms): reports a passed health check, valid for `ms`, or a failed one if `ms` is 0. */
static int set_healthy_for_ms(lua_State *L)
{
    struct redis_server *server = redis_check_server(L);
    server->next_health_check_ms = uv_now(server->loop) + myco__check_u64(L, 2, "ms");
    server->is_unhealthy = lua_tointeger(L, 2) == 0;
    return 0;
}

/* topology_version(client ID or nil): returns it, and notes that the client has now seen it. */
static int push_topology_version(lua_State *L)
{
    struct redis_server *server = redis_check_server(L);
    struct redis_connection *connection = lua_isnoneornil(L, 2) ? NULL : get_connection_argument(L);
    uint64_t version = redis_topology_version(server);
    if (connection) {
        connection->topology_version = version;
        connection->has_read_topology = true;
    }
    lua_pushinteger(L, (lua_Integer)version);
    return 1;
}

/* notify(channel, message): sends a message only to this listener's subscribers. */
static int publish_locally(lua_State *L)
{
    redis_deliver_locally(redis_check_server(L), myco_str(luaL_checkstring(L, 2)),
        myco_str(luaL_checkstring(L, 3)), 0);
    return 0;
}

/* mode(id, name): sets a connection mode, such as "reply off", "monitor" or "no-touch on". */
static int set_connection_mode(lua_State *L)
{
    enum { MONITOR = REDIS_REPLIES_SKIP + 1, TOUCH, NO_TOUCH, EVICT, NO_EVICT };
    static const char *const names[] = {"reply on", "reply off", "reply skip", "monitor",
        "no-touch off", "no-touch on", "no-evict off", "no-evict on", NULL};
    struct redis_server *server = redis_check_server(L);
    struct redis_connection *connection = get_connection_argument(L);
    int mode = luaL_checkoption(L, 3, NULL, names);
    if (!connection) return 0;
    if (mode < MONITOR)
        redis_set_reply_mode(connection, (enum redis_reply_mode)mode);
    else if (mode == MONITOR)
        myco_map_put(&server->monitor_clients, connection->id, connection);
    else if (mode <= NO_TOUCH)
        connection->no_touch = mode == NO_TOUCH;
    else
        connection->no_evict = mode == NO_EVICT;
    return 0;
}

/* stop_reading(id): the connection runs no further commands, except the rest of a transaction */
static int stop_reading(lua_State *L)
{
    struct redis_connection *connection = get_connection_argument(L);
    if (connection && !connection->multi.is_replying) redis_close_after_reply(connection);
    return 0;
}

/* pause(mode, ms): pauses "write" or "all" commands for `ms`. The mode "none" ends the pause. */
static int set_client_pause(lua_State *L)
{
    static const char *const names[] = {"none", "write", "all", NULL};
    struct redis_server *server = redis_check_server(L);
    enum redis_pause pause = (enum redis_pause)luaL_checkoption(L, 2, NULL, names);
    if (pause)
        redis_pause(server, pause, myco__check_u64(L, 3, "timeout"));
    else
        redis_unpause(server);
    return 0;
}

/* thresholds(slow_us, slow_log_max, spike_ms): configures the slow log and the latency monitor. */
static int set_slowlog_and_latency(lua_State *L)
{
    struct redis_diagnostics *diagnostics = &redis_check_server(L)->diagnostics;
    lua_Integer slow_us = myco__check_i64(L, 2, "slowlog-log-slower-than"),
                spike_ms =
                    myco__check_integer(L, 4, "latency-monitor-threshold", 0, INT64_MAX / 1000);
    diagnostics->slow_us = slow_us < 0 ? UINT64_MAX : (uint64_t)slow_us;
    diagnostics->slow_log_max = myco__check_u64(L, 3, "slowlog-max-len");
    diagnostics->spike_threshold_us = spike_ms ? (uint64_t)spike_ms * 1000 : UINT64_MAX;
    redis_slow_log_trim(diagnostics, diagnostics->slow_log_max);
    return 0;
}

/* limits(busy_ms, idle_ms, keys_max): sets the BUSY delay, idle timeout and tracked key limit. */
static int set_server_limits(lua_State *L)
{
    struct redis_server *server = redis_check_server(L);
    server->busy_ms = myco__check_u64(L, 2, "busy-reply-threshold");
    server->idle_ms = myco__check_u64(L, 3, "timeout");
    server->tracked_keys_max = myco__check_u64(L, 4, "tracking-table-max-keys");
    redis_tracking_trim(server);
    if (server->idle_ms) redis_server_start_check_timer(server);
    return 0;
}

/* slow_log(count): returns up to `count` encoded entries, newest first, and the log's length. */
static int push_slow_log(lua_State *L)
{
    const struct redis_diagnostics *diagnostics = &redis_check_server(L)->diagnostics;
    lua_Integer count = myco__check_i64(L, 2, "count");
    lua_newtable(L);
    for (lua_Integer i = 1; i <= count && i <= diagnostics->slow_log.count; i++) {
        const struct myco_buf *entry =
            myco_map_get(&diagnostics->slow_log, diagnostics->next_slow_id - (uint64_t)i);
        lua_pushlstring(L, (const char *)entry->data, entry->size);
        lua_rawseti(L, -2, i);
    }
    lua_pushinteger(L, diagnostics->slow_log.count);
    return 2;
}

/* spikes(): returns { { second =, ms = }, … }, the oldest first, and the longest duration in ms. */
static int push_latency_spikes(lua_State *L)
{
    const struct redis_diagnostics *diagnostics = &redis_check_server(L)->diagnostics;
    lua_newtable(L);
    for (unsigned i = 0; i < diagnostics->spike_count; i++) {
        lua_createtable(L, 0, 2);
        myco__set_integer_field(L, "second", diagnostics->spikes[i].second);
        myco__set_integer_field(L, "ms", diagnostics->spikes[i].ms);
        lua_rawseti(L, -2, i + 1);
    }
    lua_pushinteger(L, (lua_Integer)diagnostics->highest_spike_ms);
    return 2;
}

/* command_stats(): lists used commands as { name =, calls =, total_us =, histogram buckets… }. */
static int push_command_stats(lua_State *L)
{
    const struct redis_diagnostics *diagnostics = &redis_check_server(L)->diagnostics;
    lua_Integer count = 0;
    lua_newtable(L);
    for (int i = 0; i < REDIS_COMMAND_COUNT; i++) {
        const struct redis_command_stats *stats = &diagnostics->commands[i];
        if ((!stats->calls && !stats->rejected) || redis_specs[i].flags & REDIS_HIDDEN) continue;
        lua_createtable(L, REDIS_LATENCY_BUCKETS, 3);
        myco__set_string_field(L, "name", redis_specs[i].name);
        myco__set_integer_field(L, "calls", stats->calls);
        myco__set_integer_field(L, "rejected", stats->rejected);
        myco__set_integer_field(L, "failed", stats->failed);
        myco__set_integer_field(L, "total_us", stats->total_us);
        for (int bucket = 0; bucket < REDIS_LATENCY_BUCKETS; bucket++) {
            lua_pushinteger(L, (lua_Integer)stats->latency_histogram[bucket]);
            lua_rawseti(L, -2, bucket + 1);
        }
        lua_rawseti(L, -2, ++count);
    }
    return 1;
}

/* error_stats(): returns a table of the number of error replies by error code. */
static int push_error_stats(lua_State *L)
{
    const struct redis_diagnostics *diagnostics = &redis_check_server(L)->diagnostics;
    lua_newtable(L);
    for (unsigned i = 0; i < diagnostics->error_code_count; i++)
        myco__set_integer_field(
            L, diagnostics->error_codes[i].name, diagnostics->error_codes[i].count);
    return 1;
}

static void set_client_counts(lua_State *L, struct redis_server *server)
{
    size_t waiting_count = 0, subscribers = 0, tracking = 0, cached_items = 0;
    MYCO_LIST_EACH (link, &server->connections) {
        const struct redis_connection *connection =
            MYCO_CONTAINER(link, struct redis_connection, link);
        waiting_count += connection->wait.has_waited || connection->is_paused;
        subscribers += redis_is_subscriber(connection);
        tracking += connection->tracking.mode != REDIS_TRACKING_OFF;
        cached_items += connection->subs[REDIS_TRACKED_KEY].item_count;
    }
    myco__set_integer_field(L, "waiting", waiting_count);
    myco__set_integer_field(L, "subscribers", subscribers);
    myco__set_integer_field(L, "tracking", tracking);
    myco__set_integer_field(L, "cached_items", cached_items);
}

/* Counts the keys on which XREADGROUP is blocked. Deleting such a key unblocks its clients. */
static size_t count_keys_awaited_by_groups(struct redis_server *server)
{
    size_t key_count = 0;
    MYCO_LIST_EACH (item, &server->topics[REDIS_AWAITED_KEY].list) {
        bool has_group = false;
        MYCO_LIST_EACH (link, &REDIS_TOPIC_OF_LINK(item)->subscriptions)
            has_group |= REDIS_TOPIC_SUB(link)->connection->wait.name == REDIS_DO_xreadgroup;
        key_count += has_group;
    }
    return key_count;
}

/* counts(): the listener's counters and gauges, by name */
static int push_listener_metrics(lua_State *L)
{
    struct redis_server *server = redis_check_server(L);
    lua_createtable(L, 0, 4);
    myco__set_integer_field(L, "connections", server->counts.connections);
    myco__set_integer_field(L, "open", server->connection_count);
    myco__set_integer_field(L, "refused", server->counts.rejected);
    myco__set_integer_field(L, "commands", server->counts.commands);
    myco__set_integer_field(L, "node", redis_node_id(server));
    myco__set_integer_field(L, "most", server->options.connections_max);
    myco__set_integer_field(L, "bytes_in", server->counts.bytes_in);
    myco__set_integer_field(L, "bytes_out", server->counts.bytes_out);
    myco__set_integer_field(L, "shards", server->topics[REDIS_SHARD_CHANNEL].item_count);
    myco__set_integer_field(L, "slow", server->counts.slow_client_disconnects);
    myco__set_integer_field(L, "gathered", server->counts.batch_delay_count);
    myco__set_integer_field(L, "channels", server->topics[REDIS_CHANNEL].item_count);
    myco__set_integer_field(L, "patterns", server->topics[REDIS_PATTERN].item_count);
    myco__set_integer_field(L, "cached", server->topics[REDIS_TRACKED_KEY].item_count);
    myco__set_integer_field(L, "prefixes", server->topics[REDIS_TRACKED_PREFIX].item_count);
    myco__set_integer_field(L, "awaited", server->topics[REDIS_AWAITED_KEY].item_count);
    myco__set_integer_field(L, "awaited_by_groups", count_keys_awaited_by_groups(server));
    myco__set_integer_field(L, "errors", server->diagnostics.error_count);
    set_client_counts(L, server);
    return 1;
}

/* reset(what): clears the "slow log", the latency "spikes" or the "statistics". */
static int reset_diagnostics(lua_State *L)
{
    enum { SLOW_LOG, SPIKES };
    static const char *const names[] = {"slow log", "spikes", "statistics", NULL};
    struct redis_server *server = redis_check_server(L);
    struct redis_diagnostics *diagnostics = &server->diagnostics;
    int reset_kind = luaL_checkoption(L, 2, NULL, names);
    if (reset_kind == SLOW_LOG) {
        redis_slow_log_trim(diagnostics, 0);
    } else if (reset_kind == SPIKES) {
        diagnostics->highest_spike_ms = diagnostics->spike_count = 0;
    } else {
        server->counts = (struct redis_server_counters){0};
        diagnostics->error_count = diagnostics->error_code_count = 0;
        for (int i = 0; i <= REDIS_COMMAND_COUNT; i++)
            diagnostics->commands[i] = (struct redis_command_stats){0};
    }
    return 0;
}

int redis_push_cpu_seconds(lua_State *L)
{
    uv_rusage_t usage = {0};
    uv_getrusage(&usage);
    lua_pushnumber(L, (double)usage.ru_stime.tv_sec + (double)usage.ru_stime.tv_usec / 1e6);
    lua_pushnumber(L, (double)usage.ru_utime.tv_sec + (double)usage.ru_utime.tv_usec / 1e6);
    return 2;
}

const luaL_Reg redis_operation_methods[] = {{"healthy", set_healthy_for_ms},
    {"notify", publish_locally}, {"mode", set_connection_mode}, {"pause", set_client_pause},
    {"thresholds", set_slowlog_and_latency}, {"slow_log", push_slow_log},
    {"spikes", push_latency_spikes}, {"command_stats", push_command_stats},
    {"error_stats", push_error_stats}, {"counts", push_listener_metrics},
    {"limits", set_server_limits}, {"stop_reading", stop_reading}, {"reset", reset_diagnostics},
    {"topology_version", push_topology_version}, {NULL, NULL}};
