/* The lists of clients that subscribe to each topic, such as a channel or a tracked key. */
#include <string.h>

#include "base/hash.h"
#include "base/mem.h"
#include "redis/server.h"

void redis_subscriber_lists_init(struct redis_counted_list lists[REDIS_KIND_COUNT])
{
    for (size_t i = 0; i < REDIS_KIND_COUNT; i++) myco_list_init(&lists[i].list);
}

static uint64_t hash_topic(enum redis_topic_kind kind, unsigned database, struct myco_slice name)
{
    return myco_hash_mix(myco_hash(name.data, name.size), (uint64_t)kind << 32 | database);
}

struct redis_topic *redis_topic_find(const struct redis_server *server, enum redis_topic_kind kind,
    unsigned database, struct myco_slice name)
{
    if (!server->topics[kind].item_count) return NULL;
    struct redis_topic *topic =
        myco_map_get(&server->topics_by_hash, hash_topic(kind, database, name));
    while (topic && (topic->kind != kind || topic->database_index != database ||
                        topic->name.size != name.size ||
                        (name.size && memcmp(topic->name.data, name.data, name.size) != 0)))
        topic = topic->next_in_bucket;
    return topic;
}

/* Walks the topic's and the connection's lists together, so the shorter one bounds the cost. */
struct redis_subscription *redis_subscription_find(
    struct redis_connection *connection, struct redis_topic *topic)
{
    if (!topic) return NULL;
    struct myco_list *own_subs = &connection->subs[topic->kind].list;
    for (struct myco_list *a = topic->subscriptions.next, *b = own_subs->next;
         a != &topic->subscriptions && b != own_subs; a = a->next, b = b->next) {
        if (REDIS_TOPIC_SUB(a)->connection == connection) return REDIS_TOPIC_SUB(a);
        if (REDIS_SUB_OF_LINK(b)->topic == topic) return REDIS_SUB_OF_LINK(b);
    }
    return NULL;
}

static struct redis_topic *topic_new(struct redis_server *server, enum redis_topic_kind kind,
    unsigned database, struct myco_slice name)
{
    struct redis_topic *topic = myco_try_alloc(sizeof *topic + name.size);
    if (!topic) return NULL;
    *topic = (struct redis_topic){
        .server = server, .kind = kind, .database_index = database, .name = {topic + 1, name.size}};
    if (name.size) memcpy(topic + 1, name.data, name.size);
    myco_list_init(&topic->subscriptions);
    myco_list_append(&server->topics[kind].list, &topic->link);
    server->topics[kind].item_count++;
    topic->next_in_bucket =
        myco_map_put(&server->topics_by_hash, hash_topic(kind, database, name), topic);
    return topic;
}

static void topic_free(struct redis_topic *topic)
{
    struct redis_server *server = topic->server;
    uint64_t hash = hash_topic(topic->kind, topic->database_index, topic->name);
    struct redis_topic *first = myco_map_get(&server->topics_by_hash, hash), **link = &first;
    while (*link != topic) link = &(*link)->next_in_bucket;
    *link = topic->next_in_bucket;
    if (first)
        myco_map_put(&server->topics_by_hash, hash, first);
    else
        myco_map_del(&server->topics_by_hash, hash);
    myco_list_remove(&topic->link);
    server->topics[topic->kind].item_count--;
    if (topic->bus_sub) server->calls->unsubscribe(topic->bus_sub, NULL, NULL);
    myco_free(topic);
}

struct redis_subscription *redis_subscriber_list_join(struct redis_connection *connection,
    enum redis_topic_kind kind, unsigned database, struct myco_slice name)
{
    struct redis_server *server = connection->server;
    struct redis_topic *topic = redis_topic_find(server, kind, database, name);
    struct redis_subscription *sub = redis_subscription_find(connection, topic);
    if (sub) return sub;
    if (!topic) topic = topic_new(server, kind, database, name);
    if (!topic) return NULL;
    sub = myco_alloc(sizeof *sub);
    sub->topic = topic;
    sub->connection = connection;
    myco_list_append(&topic->subscriptions, &sub->topic_link);
    myco_list_append(&connection->subs[kind].list, &sub->connection_link);
    topic->subscriber_count++;
    connection->subs[kind].item_count++;
    server->topic_bytes[kind] += sizeof *sub + sizeof *topic + name.size;
    return sub;
}

void redis_topic_unsubscribe(struct redis_subscription *sub)
{
    struct redis_topic *topic = sub->topic;
    myco_list_remove(&sub->topic_link);
    myco_list_remove(&sub->connection_link);
    sub->connection->subs[topic->kind].item_count--;
    topic->server->topic_bytes[topic->kind] -= sizeof *sub + sizeof *topic + topic->name.size;
    myco_free(sub);
    topic->subscriber_count--;
    if (topic->kind == REDIS_CHANNEL || topic->kind == REDIS_PATTERN ||
        topic->kind == REDIS_SHARD_CHANNEL)
        /* This only replaces a bus subscription, which fails only at shutdown. */
        (void)redis_announce_subscriber_count(topic);
    if (!topic->subscriber_count) topic_free(topic);
}

void redis_topics_leave_all(struct redis_connection *connection, enum redis_topic_kind kind)
{
    MYCO_LIST_EACH (item, &connection->subs[kind].list)
        redis_topic_unsubscribe(REDIS_SUB_OF_LINK(item));
}
