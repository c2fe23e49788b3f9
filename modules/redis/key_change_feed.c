/* Reports the changed keys of a database through one watch, which runs while local clients block on
 * keys or track them. The watch survives failovers, and also sees writes from pulse, C and Lua. */
#include "redis/server.h"

#define WATCH_LINGER_MS 10000 /* Keep an unused watch, because clients soon block again. */

static void stop_database_watch(struct redis_database *database)
{
    if (database->watch) database->server->calls->unwatch(database->watch, NULL, NULL);
    database->watch = NULL;
}

static void notify_watch_gap(struct redis_server *server, unsigned number, bool is_certain)
{
    redis_wake_blocked_in_database(server, number);
    redis_tracking_on_watch_gap(server, number, is_certain);
}

static bool on_watch_page(const struct myco_watch_page *page, void *data)
{
    struct redis_database *database = data;
    struct redis_server *server = database->server;
    unsigned database_index = (unsigned)(database - server->databases);
    for (size_t i = 0; i < page->count; i++)
        redis_wake_for_key(server, database_index, page->events[i].key);
    redis_tracking_on_changes(server, database_index, page);
    if (page->status && page->status != MYCO_ECOMPACTED)
        redis_database_forget(server, database_index);
    else if (page->status || !page->count) /* The watch failed, or (empty page) has just started. */
        notify_watch_gap(server, database_index, page->status != 0);
    return true;
}

void redis_change_feed_start(struct redis_server *server, unsigned number)
{
    struct redis_database *database = &server->databases[number];
    if (database->watch || !database->septum || !database->watch_user_count || server->is_closing)
        return;
    /* Errors are ignored: this fails only while the node closes, when changes no longer matter. */
    (void)server->calls->watch_keys(
        database->septum, myco_bytes(NULL, 0), on_watch_page, database, &database->watch, NULL);
}

void redis_change_feed_acquire(struct redis_server *server, unsigned number)
{
    struct redis_database *database = &server->databases[number];
    if (!database->watch_user_count++) database->has_watch_started_late = !database->septum;
    redis_change_feed_start(server, number);
}

void redis_change_feed_release(struct redis_server *server, unsigned number)
{
    struct redis_database *database = &server->databases[number];
    database->watch_last_used_ms = uv_now(server->loop);
    if (!--database->watch_user_count) redis_server_start_check_timer(server);
}

bool redis_stop_unused_database_watches(struct redis_server *server)
{
    bool has_lingering_feed = false;
    for (unsigned i = 0; i < server->options.database_count; i++) {
        struct redis_database *database = &server->databases[i];
        if (!database->watch || database->watch_user_count) continue;
        if (uv_now(server->loop) - database->watch_last_used_ms >= WATCH_LINGER_MS)
            stop_database_watch(database);
        else
            has_lingering_feed = true;
    }
    return has_lingering_feed;
}

void redis_database_forget(struct redis_server *server, unsigned number)
{
    if (server->databases[number].watch) notify_watch_gap(server, number, true);
    stop_database_watch(&server->databases[number]);
    server->databases[number].septum = NULL;
    server->databases[number].has_watch_started_late = true;
}

struct myco_septum *redis_database_septum(struct redis_server *server, unsigned number)
{
    const struct myco_septum *septum = server->databases[number].septum;
    if (septum && (server->calls->is_septum_deleted(septum) || server->calls->is_swapped(septum)))
        redis_database_forget(server, number);
    return server->databases[number].septum;
}
