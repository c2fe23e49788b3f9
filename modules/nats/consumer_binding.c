/* A consumer's Lua handle (see consumer.h). Events call methods of the Lua object that owns it. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/assert.h"
#include "base/hash.h"
#include "connectors/lua_type.h"
#include "listener/lua_binding.h"
#include "nats/binding.h"
#include "nats/consumer.h"
#include "platform/optional_result.h"

#define CONSUMER_METATABLE "mycorrizal.nats.consumer"

struct consumer_handle {
    struct nats_consumer *consumer; /* NULL once it is closed. */
    int owner_ref; /* A Lua registry reference to the object that gets the consumer's events. */
};

static struct nats_consumer *check_consumer(lua_State *L)
{
    const struct consumer_handle *handle = luaL_checkudata(L, 1, CONSUMER_METATABLE);
    luaL_argcheck(L, handle->consumer, 1, "the consumer is closed");
    MYCO_ASSERT(handle->consumer);
    return handle->consumer;
}

static int push_config_field(lua_State *L, const char *name)
{
    luaL_checkstack(L, 1, name);
    lua_getfield(L, 2, name);
    return lua_gettop(L);
}

/* Returns a deadline `ms` from now, plus a margin as the loop's clock rounds down. 0 stays 0. */
static uint64_t deadline_after(const struct nats_consumer *consumer, uint64_t ms)
{
    uv_update_time(consumer->timer.loop);
    return ms ? nats_consumer_now_ms(consumer) + ms + 2 : 0;
}

/* Calls `method`(text, first, second) of the consumer's Lua object. A NULL `text` is omitted.
 * Returns whether the method returned a true value. Errors go to the server's error callback. */
MYCO_OPTIONAL_RESULT static bool call_owner_method(const struct consumer_handle *handle,
    const char *method, const char *text, uint64_t first, uint64_t second)
{
    lua_State *L = nats_lua_state(handle->consumer->server);
    if (!L || !lua_checkstack(L, LUA_MINSTACK)) return false;
    lua_rawgeti(L, LUA_REGISTRYINDEX, handle->owner_ref);
    lua_getfield(L, -1, method);
    lua_insert(L, -2);
    if (text) lua_pushstring(L, text);
    lua_pushinteger(L, (lua_Integer)first);
    lua_pushinteger(L, (lua_Integer)second);
    return listener_call_lua(handle->consumer->server->events.data, text ? 4 : 3);
}

static bool on_check_access(const struct nats_client *client, void *data)
{
    return call_owner_method(data, "may", client->user, client->credentials_set_ms, 0);
}

static void on_needs_messages(unsigned count, unsigned wait_ms, void *data)
{
    call_owner_method(data, "on_starved", NULL, count, wait_ms);
}

static void on_needs_msg_count(uint64_t offset, void *data)
{
    call_owner_method(data, "on_count", NULL, offset, 0);
}

static void on_failed(const char *message, void *data)
{
    call_owner_method(data, "on_failed", message, 0, 0);
}

static void on_needs_pinned_client(void *data)
{
    call_owner_method(data, "on_unpinned", NULL, 0, 0);
}

static void on_backlog_measurement_needed(void *data)
{
    call_owner_method(data, "on_measure", NULL, 0, 0);
}

/* configure(JetStream configuration, priority groups, remaining pause in ms, max_msg_size or 0) */
static int configure_consumer(lua_State *L)
{
    static const char *const ack_policies[] = {"none", "explicit", "all", NULL};
    static const char *const priority_policies[] = {
        "none", "overflow", "pinned_client", "prioritized", NULL};
    struct nats_consumer *consumer = check_consumer(L);
    struct nats_consumer_config *config = &consumer->config;
    config->ack_policy = (enum nats_ack_policy)luaL_checkoption(
        L, push_config_field(L, "ack_policy"), NULL, ack_policies);
    config->is_push = lua_toboolean(L, push_config_field(L, "deliver_subject"));
    config->headers_only = lua_toboolean(L, push_config_field(L, "headers_only"));
    config->flow_control = lua_toboolean(L, push_config_field(L, "flow_control"));
    config->replays_original_timing =
        strcmp(module_opt_slice(L, push_config_field(L, "replay_policy")).data, "original") == 0;
    config->sample_percent =
        strtoul(module_opt_slice(L, push_config_field(L, "sample_freq")).data, NULL, 10);
    config->max_waiting = myco__u64_field(L, 2, "max_waiting");
    config->max_batch = myco__u64_field(L, 2, "max_batch");
    config->max_bytes = myco__u64_field(L, 2, "max_bytes");
    config->max_expires_ms = nats_ns_to_ms(myco__u64_field(L, 2, "max_expires"));
    config->heartbeat_ms = nats_ns_to_ms(myco__u64_field(L, 2, "idle_heartbeat"));
    config->pin_ttl_ms = nats_ns_to_ms(myco__u64_field(L, 2, "priority_timeout"));
    config->priority_policy = (enum nats_priority_policy)luaL_checkoption(
        L, push_config_field(L, "priority_policy"), "none", priority_policies);
    snprintf(config->priority_groups, sizeof config->priority_groups, "%s", luaL_checkstring(L, 3));
    config->bytes_per_ms = (double)myco__u64_field(L, 2, "rate_limit_bps") / 8000;
    uint64_t max_msg_size = myco__opt_u64(L, 5, "max_msg_size", 0);
    config->burst_size =
        (double)(max_msg_size ? max_msg_size : consumer->server->options.payload_max);
    config->paused_until_ms = deadline_after(consumer, myco__opt_u64(L, 4, "pause_ms", 0));
    myco_map_free(&consumer->allowed_users); /* A new configuration may need more permissions. */
    nats_consumer_wake(consumer);
    return 0;
}

/* set_position(sequence, offset): sets the delivery count and the highest delivered offset. */
static int set_position(lua_State *L)
{
    struct nats_consumer *consumer = check_consumer(L);
    consumer->sequence = myco__opt_u64(L, 2, "sequence", 0);
    consumer->offset = myco__opt_u64(L, 3, "offset", 0);
    if (!consumer->sequence) memset(&consumer->replay, 0, sizeof consumer->replay);
    return 0;
}

/* state(): returns the delivery count, the highest delivered offset, the number of receivers, the
 * idle time (ms), the pinned client's remaining time (ms), and whether a push subscriber exists. */
static int push_state(lua_State *L)
{
    struct nats_consumer *consumer = check_consumer(L);
    uint64_t now_ms = nats_consumer_now_ms(consumer), pinned_ms = consumer->pin.until_ms;
    nats_acks_flush(consumer);
    nats_receivers_prune(consumer);
    if (consumer->receiver_count) consumer->last_used_ms = now_ms;
    lua_pushinteger(L, (lua_Integer)consumer->sequence);
    lua_pushinteger(L, (lua_Integer)consumer->offset);
    lua_pushinteger(L, consumer->receiver_count);
    lua_pushinteger(L, (lua_Integer)(now_ms - consumer->last_used_ms));
    lua_pushinteger(L, pinned_ms > now_ms ? (lua_Integer)(pinned_ms - now_ms) : 0);
    lua_pushboolean(L, nats_push_has_local_subscriber(consumer));
    return 6;
}

/* reached(): returns the last offset scanned, or nil while fetched messages are undelivered. */
static int push_scanned_offset(lua_State *L)
{
    uint64_t offset;
    if (!nats_feed_scanned_offset(check_consumer(L)->feed, &offset)) return 0;
    lua_pushinteger(L, (lua_Integer)offset);
    return 1;
}

/* request(client_id, subject, reply, data): handles a pull, an ack or a flow control response. */
static int handle_request(lua_State *L)
{
    struct nats_consumer *consumer = check_consumer(L);
    struct listener_client *client =
        listener_find_client(consumer->server->listener, myco__opt_u64(L, 2, "id", 0));
    struct myco_msg msg = {.subject = module_opt_slice(L, 3),
        .reply = module_opt_slice(L, 4),
        .data = module_opt_slice(L, 5)};
    nats_consumer_handle_request(consumer, (struct nats_client *)client, &msg);
    return 0;
}

/* connect(subject, group, id): attaches push subscribers. `id` names consumer, subject and
 * group. */
static int connect_subscribers(lua_State *L)
{
    struct myco_slice id = module_opt_slice(L, 4);
    nats_push_consumer_bind_subscribers(check_consumer(L), luaL_checkstring(L, 2),
        luaL_checkstring(L, 3), myco_hash(id.data, id.size));
    return 0;
}

/* set_push_role(is_elected_sender, is_shared). `is_shared`: other nodes may have subscribers. */
static int set_push_role(lua_State *L)
{
    struct nats_consumer *consumer = check_consumer(L);
    bool is_elected_sender = lua_toboolean(L, 2);
    if (is_elected_sender != consumer->push.is_elected_sender) nats_push_open_flow_window(consumer);
    consumer->push.is_elected_sender = is_elected_sender;
    consumer->push.is_shared = lua_toboolean(L, 3);
    return 0;
}

/* attach(member or nil, filter, latest_at or nil, is_unindexed): starts reading the stream. */
static int attach_stream(lua_State *L)
{
    struct nats_consumer_feed_options options = {lua_touserdata(L, 2), luaL_checkstring(L, 3),
        myco__opt_u64(L, 4, "latest_at", 0), lua_toboolean(L, 5)};
    nats_feed_attach(check_consumer(L)->feed, &options);
    return 0;
}

/* detach(): stops reading the stream, and releases the messages that were fetched. */
static int detach_stream(lua_State *L)
{
    struct nats_consumer *consumer = check_consumer(L);
    nats_feed_close(consumer->feed);
    consumer->feed = nats_feed_open(consumer);
    nats_consumer_wake(consumer);
    return 0;
}

/* add(subject, headers or nil, data, offset, time_ms): adds a message that Lua has fetched. */
static int add_message(lua_State *L)
{
    struct nats_feed_entry entry = {.msg = {.subject = module_opt_slice(L, 2),
                                        .headers = module_opt_slice(L, 3),
                                        .data = module_opt_slice(L, 4)},
        .offset = myco__opt_u64(L, 5, "offset", 0),
        .time_ms = myco__opt_u64(L, 6, "time_ms", 0),
        .delivery_attempt = 1};
    nats_feed_add(check_consumer(L)->feed, &entry);
    return 0;
}

/* ready(remaining): allows delivery of the added messages. `remaining` counts those yet to come. */
static int mark_page_ready(lua_State *L)
{
    nats_feed_page_ready(check_consumer(L)->feed, myco__opt_u64(L, 2, "pending", 0));
    return 0;
}

/* fail(message): reports that a fetch or count has failed. */
static int fail_fetch(lua_State *L)
{
    nats_feed_fail(check_consumer(L)->feed, luaL_checkstring(L, 2));
    return 0;
}

/* pin(id, ttl_ms, is_won): pins the consumer to one client, which alone receives its messages. */
static int set_pinned_client(lua_State *L)
{
    struct nats_consumer *consumer = check_consumer(L);
    nats_priority_set_pin(consumer, luaL_checkstring(L, 2),
        deadline_after(consumer, myco__opt_u64(L, 3, "ttl_ms", 0)), lua_toboolean(L, 4));
    return 0;
}

/* set_backlog(pending, ack_pending): stores the measured backlog. */
static int set_backlog(lua_State *L)
{
    struct nats_consumer *consumer = check_consumer(L);
    consumer->backlog.pending = myco__opt_u64(L, 2, "pending", 0);
    consumer->backlog.ack_pending = myco__opt_u64(L, 3, "ack_pending", 0);
    nats_feed_set_unfetched(consumer->feed, consumer->backlog.pending);
    nats_consumer_wake(consumer);
    return 0;
}

/* close(status): closes the consumer. Waiting pull requests receive `status`, unless it is nil. */
static int close_consumer(lua_State *L)
{
    struct consumer_handle *handle = luaL_checkudata(L, 1, CONSUMER_METATABLE);
    if (!handle->consumer) return 0;
    nats_consumer_close(handle->consumer, lua_tostring(L, 2));
    handle->consumer = NULL;
    luaL_unref(L, LUA_REGISTRYINDEX, handle->owner_ref);
    return 0;
}

/* The finalizer. A handle is still open only at shutdown, when its stream may already be freed. */
static int gc_consumer(lua_State *L)
{
    const struct consumer_handle *handle = luaL_checkudata(L, 1, CONSUMER_METATABLE);
    if (handle->consumer) handle->consumer->stream = NULL;
    return close_consumer(L);
}

/* open_consumer(owner, stream or nil, stream name, name): returns a handle that `owner` stores. */
static int open_consumer(lua_State *L)
{
    struct nats_server *server = nats_check_server(L);
    const char *stream_name = luaL_checkstring(L, 4), *name = luaL_checkstring(L, 5);
    struct consumer_handle *handle = lua_newuserdatauv(L, sizeof *handle, 0);
    struct nats_consumer_events events = {on_check_access, on_needs_messages, on_needs_msg_count,
        on_failed, on_needs_pinned_client, on_backlog_measurement_needed, handle};
    lua_pushvalue(L, 2);
    handle->owner_ref = luaL_ref(L, LUA_REGISTRYINDEX);
    handle->consumer = nats_consumer_open(server, lua_touserdata(L, 3), stream_name, name, &events);
    luaL_setmetatable(L, CONSUMER_METATABLE);
    return 1;
}

/* unroute("STREAM.CONSUMER"): makes the consumer's next request go to Lua instead of C. */
static int unroute_consumer(lua_State *L)
{
    nats_consumer_remove_route(nats_check_server(L), luaL_checkstring(L, 2));
    return 0;
}

/* has_subscriber(subject): returns true if a local client subscribes to exactly this subject. */
static int has_subscriber(lua_State *L)
{
    lua_pushboolean(L, nats_push_has_subscriber(nats_check_server(L), luaL_checkstring(L, 2)));
    return 1;
}

void nats_register_consumer_methods(lua_State *L)
{
    static const luaL_Reg server_methods[] = {{"open_consumer", open_consumer},
        {"unroute", unroute_consumer}, {"has_subscriber", has_subscriber}, {NULL, NULL}};
    static const luaL_Reg methods[] = {{"configure", configure_consumer},
        {"set_position", set_position}, {"state", push_state}, {"reached", push_scanned_offset},
        {"request", handle_request}, {"connect", connect_subscribers}, {"set_role", set_push_role},
        {"attach", attach_stream}, {"detach", detach_stream}, {"add", add_message},
        {"ready", mark_page_ready}, {"fail", fail_fetch}, {"pin", set_pinned_client},
        {"set_backlog", set_backlog}, {"close", close_consumer}, {"__gc", gc_consumer},
        {NULL, NULL}};
    luaL_setfuncs(L, server_methods, 0);
    connector_define_type(L, CONSUMER_METATABLE, methods);
}
