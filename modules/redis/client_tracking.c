/* Clients that cache what they read hear when it changes: CLIENT TRACKING.
 *
 * A key is noted before its command is sent, so no change is missed; and what a client is to hear
 * while a command of it is under way comes behind the reply (redis_push()), so none is overtaken by
 * the older value. Where changes may have been missed, it hears that all is in doubt. */
#include <string.h>

#include "redis/server.h"

#define CACHED_BYTES_MAX ((size_t)256 * 1024 * 1024) /* of all that is noted: then the oldest go */

/* key NULL: all that it has. */
static void invalidate(struct redis_connection *connection, const struct myco_slice *key)
{
    uint64_t redirect = connection->tracking.redirect;
    struct redis_connection *to =
        redirect ? redis_server_find(connection->server, redirect) : connection;
    struct myco_buf *out = NULL;
    if (!to) {
        if (connection->version == 3) out = redis_push(connection, "tracking-redir-broken", 1);
        if (out) myco_resp_integer(out, (int64_t)redirect);
        return;
    }
    if (to->version == 3) {
        out = redis_push(to, "invalidate", 1);
    } else if (redirect && redis_listens(to)) {
        out = redis_push(to, "message", 2);
        if (out) myco_resp_bytes(out, myco_str("__redis__:invalidate"));
    }
    if (out && key) {
        myco_resp_array(out, 1);
        myco_resp_bytes(out, *key);
    } else if (out) {
        myco_resp_null_array(out, to->version);
    }
}

/* All in it hear of it once, and the line is gone. */
static void invalidate_line(struct redis_line *line)
{
    for (size_t left = line->count; left; left--) {
        struct redis_place *place = REDIS_IN_LINE(line->places.next);
        invalidate(place->connection, &line->name);
        redis_line_leave(place);
    }
}

static bool follows(const struct redis_connection *connection, unsigned database)
{
    return connection->tracking.databases >> database & 1;
}

void redis_tracking_changed(struct redis_server *server, unsigned database, struct myco_slice key)
{
    struct redis_line *line = redis_line_find(server, REDIS_CACHED, database, key);
    if (line) invalidate_line(line);
    MYCO_LIST_EACH (item, &server->lines[REDIS_PREFIX].all) {
        struct myco_slice prefix = REDIS_LINE(item)->name;
        if (prefix.size > key.size || memcmp(prefix.data, key.data, prefix.size) != 0) continue;
        MYCO_LIST_EACH (place, &REDIS_LINE(item)->places) {
            struct redis_connection *connection = REDIS_IN_LINE(place)->connection;
            if (follows(connection, database) && redis_rights_of(connection)->reads >> database & 1)
                invalidate(connection, &key);
        }
    }
}

void redis_tracking_missed(struct redis_server *server, unsigned database, bool is_certain)
{
    MYCO_LIST_EACH (item, &server->connections) {
        struct redis_connection *connection = MYCO_CONTAINER(item, struct redis_connection, link);
        if (!follows(connection, database) || !(is_certain || connection->tracking.has_read))
            continue;
        invalidate(connection, NULL);
        redis_lines_leave(connection, REDIS_CACHED);
    }
}

/* ── what is read ── */

static void note_keys(
    struct redis_connection *connection, unsigned database, const struct redis_commands *read)
{
    struct redis_server *server = connection->server;
    struct redis_keys keys = redis_keys_of(read->name, read->arguments, read->count);
    for (uint32_t i = 0; i < redis_keys_count(keys); i++) {
        struct myco_slice key = read->arguments[redis_keys_at(keys, i)];
        if (!redis_line_join(connection, REDIS_CACHED, database, key)) invalidate(connection, &key);
    }
    while (server->place_bytes[REDIS_CACHED] > CACHED_BYTES_MAX)
        invalidate_line(REDIS_LINE(server->lines[REDIS_CACHED].all.next));
}

static void follow(struct redis_connection *connection, unsigned database)
{
    if (follows(connection, database)) return;
    connection->tracking.databases |= UINT64_C(1) << database;
    redis_feed_use(connection->server, database);
}

void redis_tracking_note(
    struct redis_connection *connection, unsigned database, struct myco_slice commands, bool is_one)
{
    struct redis_tracking *tracking = &connection->tracking;
    struct redis_commands read = redis_commands(commands);
    follow(connection, database);
    while (redis_commands_next(&read)) {
        const struct redis_name *name = &redis_names[read.name];
        bool is_wanted = tracking->mode == REDIS_TRACKS_OPTIN ? tracking->is_exception
                         : tracking->mode == REDIS_TRACKS_OPTOUT
                             ? !tracking->is_exception
                             : tracking->mode == REDIS_TRACKS_ALL;
        bool reads = name->flags & REDIS_READ || strcmp(name->family, "scripting") == 0;
        if (name->flags & REDIS_HIDDEN) continue;
        tracking->has_read |= reads;
        if (reads && is_wanted) note_keys(connection, database, &read);
        if (!is_one) tracking->is_exception = false;
    }
    tracking->is_exception = false;
    redis_commands_free(&read);
}

/* ── on and off ── */

void redis_tracking_start(
    struct redis_connection *connection, enum redis_tracks mode, uint64_t redirect)
{
    connection->tracking.mode = mode;
    connection->tracking.redirect = redirect;
    follow(connection, connection->database);
    const struct redis_options *options = &connection->server->options;
    for (unsigned i = 0; options->is_cluster && i < options->database_count; i++)
        if (redis_is_own(connection->server, i)) follow(connection, i);
}

void redis_tracking_stop(struct redis_connection *connection)
{
    redis_lines_leave(connection, REDIS_CACHED);
    redis_lines_leave(connection, REDIS_PREFIX);
    for (unsigned i = 0; i < REDIS_DATABASES_MAX; i++)
        if (follows(connection, i)) redis_feed_leave(connection->server, i);
    connection->tracking = (struct redis_tracking){0};
}
