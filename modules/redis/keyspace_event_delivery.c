/* Keyspace notifications on the channels __keyspace@N__:KEY and __keyevent@N__:EVENT. While any
 * node subscribes, the primaries publish all events (engine/keyspace_events_and_publish.c). Each
 * node filters them for its clients by its own setting notify-keyspace-events. */
#include <stdio.h>
#include <string.h>

#include "core/serve/post_commit_events.h"
#include "redis/server.h"

static void deliver_event(struct redis_server *server, const char *prefix, unsigned database,
    struct myco_slice name, struct myco_slice message)
{
    struct myco_buf channel = {0};
    myco_buf_printf(&channel, "__%s@%u__:", prefix, server->options.is_cluster ? 0 : database);
    myco_buf_bytes(&channel, name.data, name.size);
    if (!channel.failed)
        redis_deliver_locally(
            server, myco_buf_as_slice(&channel), message, UINT64_C(1) << database);
    myco_buf_free(&channel);
}

static void on_key_event(const struct myco_msg *msg, void *data)
{
    struct redis_server *server = data;
    struct myco_reader in = myco_reader(msg->data.data, msg->data.size);
    char septum[REDIS_SEPTUM_NAME_SIZE];
    myco_read_str(&in, septum, sizeof septum);
    char event_class = (char)myco_read_u8(&in);
    struct myco_slice event_name = myco_read_slice(&in),
                      key = myco_read_bytes(&in, myco_read_left(&in));
    if (in.failed || !event_class || !strchr(server->event_classes, event_class)) return;
    for (unsigned i = 0; i < server->options.database_count; i++) {
        if (strcmp(server->databases[i].name, septum) != 0 || !redis_owns_database(server, i))
            continue;
        if (strchr(server->event_classes, 'K'))
            deliver_event(server, "keyspace", i, key, event_name);
        if (strchr(server->event_classes, 'E'))
            deliver_event(server, "keyevent", i, event_name, key);
    }
}

int redis_set_keyspace_events(struct redis_server *server, const char *classes)
{
    bool is_enabled = strpbrk(classes, "KE") != NULL;
    snprintf(server->event_classes, sizeof server->event_classes, "%s", classes);
    if (is_enabled == (server->key_events != NULL)) return 0;
    if (is_enabled)
        return server->calls->subscribe(server->node, MYCO_KEY_EVENTS_SUBJECT, NULL, on_key_event,
            server, &server->key_events, NULL);
    server->calls->unsubscribe(server->key_events, NULL, NULL);
    server->key_events = NULL;
    return 0;
}
