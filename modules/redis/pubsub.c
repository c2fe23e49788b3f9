/* Redis pub/sub over the cluster's message bus (engine/channels.h). A node subscribes once to each
 * channel of its clients, and to all channels while any client has a pattern. */
#include "redis/engine/channels.h"
#include "redis/engine/glob.h"
#include "redis/engine/subscriber_counts.h"
#include "redis/server.h"

static const struct reply_types {
    const char *subscribe, *unsubscribe, *message;
} reply_types[REDIS_KIND_COUNT] = {[REDIS_CHANNEL] = {"subscribe", "unsubscribe", "message"},
    [REDIS_PATTERN] = {"psubscribe", "punsubscribe", "pmessage"},
    [REDIS_SHARD_CHANNEL] = {"ssubscribe", "sunsubscribe", "smessage"}};

/* Sends a message to the subscribers that may read one of `databases`, or to all if that is 0. */
static void deliver_to_topic(struct redis_topic *topic, struct myco_slice channel,
    struct myco_slice message, uint64_t databases)
{
    bool is_pattern = topic->kind == REDIS_PATTERN;
    MYCO_LIST_EACH (item, &topic->subscriptions) {
        struct redis_connection *connection = REDIS_TOPIC_SUB(item)->connection;
        if (databases && !(redis_permissions_of(connection)->readable & databases)) continue;
        struct myco_buf *out =
            redis_begin_push_message(connection, reply_types[topic->kind].message, 2 + is_pattern);
        if (!out) continue;
        if (is_pattern) myco_resp_bytes(out, topic->name);
        myco_resp_bytes(out, channel);
        myco_resp_bytes(out, message);
    }
}

static void deliver_by_patterns(struct redis_server *server, struct myco_slice channel,
    struct myco_slice message, uint64_t databases)
{
    MYCO_LIST_EACH (item, &server->topics[REDIS_PATTERN].list)
        if (redis_glob_match(REDIS_TOPIC_OF_LINK(item)->name, channel))
            deliver_to_topic(REDIS_TOPIC_OF_LINK(item), channel, message, databases);
}

void redis_deliver_locally(struct redis_server *server, struct myco_slice channel,
    struct myco_slice message, uint64_t databases)
{
    struct redis_topic *topic = redis_topic_find(server, REDIS_CHANNEL, 0, channel);
    if (topic) deliver_to_topic(topic, channel, message, databases);
    deliver_by_patterns(server, channel, message, databases);
}

/* Decodes a bus message. Returns false if it is malformed, as another publisher's may be. */
static bool read_message(
    const struct myco_msg *msg, struct myco_slice *channel, struct myco_slice *message)
{
    struct myco_reader in = myco_reader(msg->data.data, msg->data.size);
    *channel = myco_read_slice(&in);
    *message = myco_read_bytes(&in, myco_read_left(&in));
    return !in.failed;
}

static void on_channel_message(const struct myco_msg *msg, void *data)
{
    struct redis_topic *topic = data;
    struct myco_slice channel, message;
    if (read_message(msg, &channel, &message) &&
        redis_topic_find(topic->server, topic->kind, 0, channel) == topic)
        deliver_to_topic(topic, channel, message, 0);
}

static void on_any_channel_message(const struct myco_msg *msg, void *data)
{
    struct myco_slice channel, message;
    if (read_message(msg, &channel, &message)) deliver_by_patterns(data, channel, message, 0);
}

static size_t subscription_count(
    const struct redis_connection *connection, enum redis_topic_kind kind)
{
    const struct redis_counted_list *subs = connection->subs;
    return kind == REDIS_SHARD_CHANNEL
               ? subs[kind].item_count
               : subs[REDIS_CHANNEL].item_count + subs[REDIS_PATTERN].item_count;
}

bool redis_is_subscriber(const struct redis_connection *connection)
{
    return subscription_count(connection, REDIS_CHANNEL) ||
           subscription_count(connection, REDIS_SHARD_CHANNEL);
}

/* Confirms a subscription or an unsubscription. `name` is NULL if there was nothing to remove. */
static void push_confirmation(struct redis_connection *connection, const char *type,
    const struct myco_slice *name, size_t count)
{
    struct myco_buf *out = redis_begin_push_message(connection, type, 2);
    if (!out) return;
    if (name)
        myco_resp_bytes(out, *name);
    else
        myco_resp_null(out, connection->resp_version);
    myco_resp_integer(out, (int64_t)count);
}

/* Subscribes this node to the bus subject that carries the topic's messages, if it has not yet. */
static int subscribe_on_bus(struct redis_topic *topic)
{
    struct redis_server *server = topic->server;
    char subject[REDIS_SUBJECT_SIZE];
    bool is_pattern = topic->kind == REDIS_PATTERN;
    struct myco_sub **bus_sub = is_pattern ? &server->all_channels : &topic->bus_sub;
    if (*bus_sub) return 0;
    if (is_pattern)
        return server->calls->subscribe(
            server->node, REDIS_ALL_CHANNELS, NULL, on_any_channel_message, server, bus_sub, NULL);
    redis_channel_subject(topic->name, topic->kind == REDIS_SHARD_CHANNEL, subject);
    return server->calls->subscribe(
        server->node, subject, NULL, on_channel_message, topic, bus_sub, NULL);
}

static void unsubscribe_all_channels_if_no_patterns(struct redis_server *server)
{
    if (!server->all_channels || server->topics[REDIS_PATTERN].item_count) return;
    server->calls->unsubscribe(server->all_channels, NULL, NULL);
    server->all_channels = NULL;
}

/* Confirms SUBSCRIBE even after a timeout: a node that did not reply will catch up, or is dead. */
static void on_flushed(const struct myco_result *result, void *data)
{
    (void)result;
    if (redis_end_request(data)) redis_finish_command(data);
}

/* Subscribes, and confirms only once all nodes know, so that the client misses no later message. */
static void subscribe_client(struct redis_connection *connection, enum redis_topic_kind kind,
    const struct myco_slice *names, uint32_t count)
{
    struct redis_server *server = connection->server;
    for (uint32_t i = 0; i < count; i++) {
        if (names[i].size <= REDIS_CHANNEL_SIZE_MAX) continue;
        myco_resp_error(&connection->out, "ERR the name of a channel or pattern exceeds 64 KiB");
        return;
    }
    connection->is_busy = connection->in_flight = true;
    for (uint32_t i = 0; i < count; i++) {
        struct redis_subscription *sub = redis_subscriber_list_join(connection, kind, 0, names[i]);
        int rc = sub ? subscribe_on_bus(sub->topic) : MYCO_ENOMEM;
        if (!rc) rc = redis_announce_subscriber_count(sub->topic);
        if (rc && sub) redis_topic_unsubscribe(sub);
        if (rc)
            myco_resp_error(&connection->held_pushes, "ERR cannot subscribe: %s",
                rc == MYCO_EFULL ? "this node has reached its limit of channels and patterns"
                                 : server->calls->strerror(rc));
        if (rc) break;
        push_confirmation(connection, reply_types[kind].subscribe, &names[i],
            subscription_count(connection, kind));
    }
    connection->on_reply = on_flushed;
    int flush_rc =
        server->calls->flush(server->node, server->options.primary_wait_ms, on_flushed, connection);
    if (flush_rc) redis_defer_refusal(connection, flush_rc);
}

static void unsubscribe_client(struct redis_connection *connection, enum redis_topic_kind kind,
    const struct myco_slice *names, uint32_t count)
{
    const char *type = reply_types[kind].unsubscribe;
    if (!count && !connection->subs[kind].item_count)
        push_confirmation(connection, type, NULL, subscription_count(connection, kind));
    for (uint32_t i = 0; i < count; i++) {
        struct redis_subscription *sub = redis_subscription_find(
            connection, redis_topic_find(connection->server, kind, 0, names[i]));
        if (sub) redis_topic_unsubscribe(sub);
        push_confirmation(connection, type, &names[i], subscription_count(connection, kind));
    }
    while (!count && connection->subs[kind].item_count) {
        struct redis_subscription *sub = REDIS_SUB_OF_LINK(connection->subs[kind].list.next);
        push_confirmation(
            connection, type, &sub->topic->name, subscription_count(connection, kind) - 1);
        redis_topic_unsubscribe(sub);
    }
    unsubscribe_all_channels_if_no_patterns(connection->server);
}

void redis_unsubscribe_all(struct redis_connection *connection)
{
    redis_topics_leave_all(connection, REDIS_CHANNEL);
    redis_topics_leave_all(connection, REDIS_PATTERN);
    redis_topics_leave_all(connection, REDIS_SHARD_CHANNEL);
    unsubscribe_all_channels_if_no_patterns(connection->server);
}

static void on_published(const struct myco_result *result, void *data)
{
    struct redis_connection *connection = data;
    if (!redis_end_request(connection)) return;
    if (result->status)
        redis_reply_with_result(connection, result, 1);
    else
        myco_resp_integer(&connection->out, connection->publish_receiver_count);
    redis_finish_command(connection);
}

/* Publishes a message. Under backpressure the client waits, so that its messages stay in order. */
static void publish_message(struct redis_connection *connection, enum redis_topic_kind kind,
    struct myco_slice channel, struct myco_slice message)
{
    struct redis_server *server = connection->server;
    struct myco_buf data = {0};
    struct myco_err err = {0};
    char subject[REDIS_SUBJECT_SIZE];
    if (server->is_unhealthy) {
        myco_resp_error(
            &connection->out, "LOADING this node cannot serve: publish on another node");
        redis_close_after_reply(connection);
        return;
    }
    myco_buf_slice(&data, channel);
    myco_buf_bytes(&data, message.data, message.size);
    struct myco_msg msg = {
        .subject = redis_channel_subject(channel, kind == REDIS_SHARD_CHANNEL, subject),
        .data = myco_buf_unchecked_slice(&data)};
    connection->publish_receiver_count =
        (int64_t)server->calls->count_receivers(server->node, channel, kind == REDIS_SHARD_CHANNEL);
    connection->is_busy = connection->in_flight = true; /* Reply first, then push messages. */
    int rc = data.failed ? MYCO_ENOMEM : server->calls->try_publish(server->node, &msg, NULL, &err);
    bool must_wait = rc == MYCO_EBUSY;
    if (must_wait)
        rc = server->calls->publish_async(
            server->node, subject, msg.data, NULL, on_published, connection);
    myco_buf_free(&data);
    struct myco_result result = {.status = rc, .message = server->calls->strerror(rc)};
    if (rc || !must_wait) on_published(&result, connection);
}

static void on_pubsub_reply(const struct myco_result *result, void *connection)
{
    redis_reply_with_result(connection, result, 1);
}

static void handle_pubsub(
    struct redis_connection *connection, const struct myco_slice *arguments, uint32_t count)
{
    const struct redis_server *server = connection->server;
    int rc = (server->options.is_cluster ? server->calls->pubsub_local : server->calls->pubsub)(
        server->node, arguments, count, on_pubsub_reply, connection);
    if (rc) myco_resp_error(&connection->out, "ERR %s", server->calls->last_error(rc)->message);
}

bool redis_pubsub_handle(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count)
{
    const struct myco_slice *names = arguments + 1;
    switch (command) {
    case REDIS_DO_subscribe: subscribe_client(connection, REDIS_CHANNEL, names, count - 1); break;
    case REDIS_DO_psubscribe: subscribe_client(connection, REDIS_PATTERN, names, count - 1); break;
    case REDIS_DO_ssubscribe:
        subscribe_client(connection, REDIS_SHARD_CHANNEL, names, count - 1);
        break;
    case REDIS_DO_unsubscribe:
        unsubscribe_client(connection, REDIS_CHANNEL, names, count - 1);
        break;
    case REDIS_DO_punsubscribe:
        unsubscribe_client(connection, REDIS_PATTERN, names, count - 1);
        break;
    case REDIS_DO_sunsubscribe:
        unsubscribe_client(connection, REDIS_SHARD_CHANNEL, names, count - 1);
        break;
    case REDIS_DO_publish: publish_message(connection, REDIS_CHANNEL, names[0], names[1]); break;
    case REDIS_DO_spublish:
        publish_message(connection, REDIS_SHARD_CHANNEL, names[0], names[1]);
        break;
    case REDIS_DO_pubsub: handle_pubsub(connection, arguments, count); break;
    default: return false;
    }
    return true;
}
