/* Lua bindings for pub/sub: subscribe, publish, gather and flush. release() unsubscribes. */
#include "base/byte_window.h"
#include "base/mem.h"
#include "bridge/bind/bind.h"
#include "bridge/script_support.h"

void myco__push_headers(lua_State *L, const struct myco_msg *msg)
{
    struct myco_header header;
    lua_newtable(L);
    for (size_t offset = 0; myco_msg_header_next(msg, &offset, &header);) {
        lua_pushlstring(L, header.name.data, header.name.size);
        lua_pushlstring(L, header.value.data, header.value.size);
        lua_rawset(L, -3);
    }
}

static int push_message(lua_State *L, const void *payload)
{
    const struct myco_msg *msg = payload;
    lua_createtable(L, 0, 5);
    if (msg->headers.size) {
        myco__push_headers(L, msg);
        lua_setfield(L, -2, "headers");
    }
    myco__set_slice_field(L, "subject", msg->subject);
    myco__set_slice_field(L, "data", msg->data);
    if (msg->reply.size) myco__set_slice_field(L, "reply", msg->reply);
    myco__set_integer_field(L, "publisher", msg->publisher);
    if (msg->id) myco__set_string_field(L, "id", msg->id);
    if (msg->fence.name) {
        lua_createtable(L, 0, 2);
        myco__set_string_field(L, "name", msg->fence.name);
        myco__set_integer_field(L, "epoch", msg->fence.epoch);
        lua_setfield(L, -2, "fence");
    }
    return 1;
}

struct lua_subscription {
    struct myco__callback *on_message, *on_gap;
    struct myco_sub *sub;
};

static void on_subscription_message(const struct myco_msg *msg, void *data)
{
    myco__callback_invoke(((struct lua_subscription *)data)->on_message, push_message, msg);
}

struct missed_messages_notice {
    uint64_t missed_count;
    bool has_subscription_ended;
};

static int push_missed_notice(lua_State *L, const void *payload)
{
    const struct missed_messages_notice *notice = payload;
    lua_pushinteger(L, (lua_Integer)notice->missed_count);
    lua_pushboolean(L, notice->has_subscription_ended);
    return 2;
}

static void on_gap(uint64_t missed, bool has_ended, void *data)
{
    struct missed_messages_notice gap = {missed, has_ended};
    myco__callback_invoke(((struct lua_subscription *)data)->on_gap, push_missed_notice, &gap);
}

static void close_subscription(struct myco__resource *resource)
{
    struct lua_subscription *subscription = resource->handle;
    if (subscription->sub)
        myco_unsubscribe(subscription->sub, NULL, NULL); /* Synchronous on the loop thread. */
    myco__callback_release(subscription->on_gap);
    myco_free(subscription);
}

/* subscribe(node, subject, queue or nil, window, slow, waiting_max, on_message(msg), on_gap(missed,
 * ended)): returns the subscription as a resource, to pass to handled(). */
static int cytoplasm_subscribe(lua_State *L)
{
    struct myco_err err = {0};
    struct myco *node = myco__check_node(L, 1);
    const char *subject = myco__check_text(L, 2);
    struct myco_sub_options options = {.queue = myco__opt_text(L, 3, NULL),
        .window = myco__check_u32(L, 4, "window") | MYCO_WINDOW_LIMITS_BYTES,
        .slow = (enum myco_slow)myco__check_int(L, 5, "slow"),
        .waiting_max = myco__check_size(L, 6, "waiting"),
        .gap = on_gap};
    luaL_checktype(L, 7, LUA_TFUNCTION);
    luaL_checktype(L, 8, LUA_TFUNCTION);
    struct lua_subscription *subscription = myco_alloc(sizeof *subscription);
    struct myco__resource *resource =
        myco__resource_new(L, node, myco__callback_new(L, 7), close_subscription);
    *subscription = (struct lua_subscription){resource->callback, myco__callback_new(L, 8), NULL};
    int rc = myco_subscribe(
        node, subject, &options, on_subscription_message, subscription, &subscription->sub, &err);
    if (rc) {
        myco__callback_release(subscription->on_gap);
        myco_free(subscription);
    }
    return myco__resource_finish(L, resource, rc, rc ? NULL : subscription, &err);
}

/* Returns the handle in a subscription's resource, or NULL if its node has closed. */
static struct myco_sub *check_subscription(lua_State *L)
{
    struct myco__resource *resource = myco__check_resource(L, 1);
    return resource ? ((struct lua_subscription *)resource->handle)->sub : NULL;
}

/* handled(subscription, count): reports `count` messages as processed, so that more may arrive. */
static int cytoplasm_ack_messages(lua_State *L)
{
    struct myco_sub *sub = check_subscription(L);
    if (sub) myco_sub_ack(sub, myco__check_u32(L, 2, "count"));
    return 0;
}

/* drain_subscription(subscription, timeout_ms, callback): yields true. */
static int cytoplasm_drain(lua_State *L)
{
    struct myco_sub *sub = check_subscription(L);
    unsigned timeout_ms = myco__optional_ms(L, 2, "timeout");
    if (!sub) return luaL_error(L, "the node is closed");
    MYCO_LUA_RETURN_ASYNC(L, 3, myco__on_done_result, myco_sub_drain_async, sub, timeout_ms);
}

/* unhandled(subscription): counts the messages that are queued or in progress. */
static int cytoplasm_count_unhandled(lua_State *L)
{
    const struct myco_sub *sub = check_subscription(L);
    lua_pushinteger(L, sub ? (lua_Integer)myco__sub_unhandled(sub) : 0);
    return 1;
}

/* set_queue_limit(subscription, slow, waiting_max): changes those arguments of subscribe(). */
static int cytoplasm_set_queue_limit(lua_State *L)
{
    struct myco_sub *sub = check_subscription(L);
    enum myco_slow slow = (enum myco_slow)myco__check_int(L, 2, "slow");
    if (sub) myco__sub_set_queue_limit(sub, slow, myco__check_size(L, 3, "waiting"));
    return 0;
}

void myco__check_headers(lua_State *L, int index, struct myco__header_list *headers)
{
    headers->item_count = 0;
    if (lua_isnoneornil(L, index)) return;
    luaL_checktype(L, index, LUA_TTABLE);
    for (lua_pushnil(L); lua_next(L, index); lua_pop(L, 1)) {
        struct myco_header *header = &headers->items[headers->item_count];
        if (lua_type(L, -2) != LUA_TSTRING || lua_type(L, -1) != LUA_TSTRING)
            luaL_argerror(L, index, "header names and values must be strings");
        if (headers->item_count++ == MYCO_HEADERS_MAX) luaL_argerror(L, index, "too many headers");
        header->name.data = lua_tolstring(L, -2, &header->name.size);
        header->value.data = lua_tolstring(L, -1, &header->value.size);
    }
}

/* Reads reply, fence, epoch, id and headers from arguments 4 to 8. Each may be nil. */
static struct myco_publish_options check_publish_options(
    lua_State *L, struct myco__header_list *headers)
{
    myco__check_headers(L, 8, headers);
    return (struct myco_publish_options){.size = sizeof(struct myco_publish_options),
        .reply = myco__opt_text(L, 4, NULL),
        .fence = myco__check_fence(L, 5),
        .id = myco__opt_text(L, 7, NULL),
        .headers = headers->items,
        .header_count = headers->item_count};
}

/* publish(node, subject, data, reply, fence, epoch, id, headers): returns true, or an error. */
static int cytoplasm_publish(lua_State *L)
{
    struct myco_err err = {0};
    struct myco *node = myco__check_node(L, 1);
    const char *subject = myco__check_text(L, 2);
    struct myco__header_list headers;
    struct myco_publish_options options = check_publish_options(L, &headers);
    int rc = myco_publish_with(node, subject, myco__check_slice(L, 3), &options, &err);
    return myco__push_status(L, rc, &err);
}

static int push_publish_result(lua_State *L, const void *payload)
{
    const struct myco_result *result = payload;
    if (result->status || !result->version) return myco__push_true_or_failure(L, payload);
    lua_pushinteger(L, (lua_Integer)result->version);
    return 1;
}

static void on_published(const struct myco_result *result, void *data)
{
    myco__callback_finish(data, push_publish_result, result);
}

/* publish_async(node, subject, data, reply, fence, epoch, id, headers, callback): yields true once
 * the message is accepted, or its offset if a stream stores it. */
static int cytoplasm_publish_async(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    const char *subject = myco__check_text(L, 2);
    struct myco_slice data = myco__check_slice(L, 3);
    struct myco__header_list headers;
    struct myco_publish_options options = check_publish_options(L, &headers);
    MYCO_LUA_RETURN_ASYNC(L, 9, on_published, myco_publish_async, node, subject, data, &options);
}

struct gather_request {
    struct myco__callback *on_reply, *on_done;
};

static void on_gather_reply(const struct myco_msg *msg, void *data)
{
    myco__callback_invoke(((struct gather_request *)data)->on_reply, push_message, msg);
}

static void on_gather_done(const struct myco_result *result, void *data)
{
    struct gather_request request = *(struct gather_request *)data;
    myco_free(data);
    myco__callback_release(request.on_reply);
    myco__callback_finish(request.on_done, myco__push_true_or_failure, result);
}

/* gather(node, subject, data, timeout_ms, max replies or nil, headers or nil, function(msg),
 * callback): passes each reply to the function, and then yields true if there was any. */
static int cytoplasm_gather_replies(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    const char *subject = myco__check_text(L, 2);
    struct myco_slice data = myco__check_slice(L, 3);
    struct myco__header_list headers;
    myco__check_headers(L, 6, &headers);
    struct myco_gather_options options = {.size = sizeof options,
        .timeout_ms = myco__optional_ms(L, 4, "timeout"),
        .answers = myco__optional_limit(L, 5, "count", 0),
        .headers = headers.items,
        .header_count = headers.item_count};
    luaL_checktype(L, 7, LUA_TFUNCTION);
    luaL_checktype(L, 8, LUA_TFUNCTION);
    struct gather_request *request = myco_alloc(sizeof *request);
    struct myco__callback *on_done = myco__callback_new(L, 8);
    *request = (struct gather_request){myco__callback_new(L, 7), on_done};
    int rc =
        myco_gather_async(node, subject, data, &options, on_gather_reply, on_gather_done, request);
    if (rc) {
        myco__callback_release(request->on_reply);
        myco_free(request);
    }
    return myco__push_start_status(L, rc, on_done);
}

/* flush(node, timeout_ms, callback): yields true once connected nodes know our subscriptions. */
static int cytoplasm_flush(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    unsigned timeout_ms = myco__optional_ms(L, 2, "timeout");
    MYCO_LUA_RETURN_ASYNC(L, 3, myco__on_done_result, myco_flush_async, node, timeout_ms);
}

const luaL_Reg myco__pubsub_functions[] = {{"subscribe", cytoplasm_subscribe},
    {"handled", cytoplasm_ack_messages}, {"publish", cytoplasm_publish},
    {"publish_async", cytoplasm_publish_async}, {"gather", cytoplasm_gather_replies},
    {"drain_subscription", cytoplasm_drain}, {"unhandled", cytoplasm_count_unhandled},
    {"set_queue_limit", cytoplasm_set_queue_limit}, {"flush", cytoplasm_flush}, {NULL, NULL}};
