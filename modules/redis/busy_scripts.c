/* The setting busy-reply-threshold. When a script of one of this node's clients has not replied for
 * that long, the other clients of its database get BUSY instead of waiting for it. */
#include "redis/server.h"

void redis_busy_note(struct redis_connection *connection, struct myco_slice commands)
{
    struct redis_commands each = redis_commands(commands);
    while (!connection->script_ms && redis_commands_next(&each)) {
        if (!redis_runs_script(each.name)) continue;
        connection->script_ms = uv_now(connection->server->loop);
        myco_map_put(&connection->server->script_clients, connection->id, connection);
    }
    redis_commands_free(&each);
}

static bool is_allowed(enum redis_command command, const struct myco_slice *arguments)
{
    switch (command) {
    case REDIS_DO_script:
    case REDIS_DO_function:
        return redis_is_word(arguments[1], "kill") || redis_is_word(arguments[1], "stats");
    case REDIS_DO_config:
    case REDIS_DO_discard:
    case REDIS_DO_multi:
    case REDIS_DO_select:
    case REDIS_DO_unwatch:
    case REDIS_DO_watch: return true;
    default: return redis_names[command].flags & REDIS_EARLY;
    }
}

static bool is_busy(struct redis_server *server, unsigned database)
{
    MYCO_MAP_EACH (struct redis_connection, client, &server->script_clients) {
        if (uv_now(server->loop) - client->script_ms < server->busy_ms) break; /* oldest first */
        if (client->asked_database == database) return true;
    }
    return false;
}

bool redis_busy_rejects(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments)
{
    if (is_allowed(command, arguments) || !is_busy(connection->server, connection->database))
        return false;
    bool aborts = command == REDIS_DO_exec && connection->queue.open;
    myco_resp_error(&connection->out,
        "%sBUSY the database is running a script: retry later, or use SCRIPT KILL or FUNCTION KILL",
        aborts ? "EXECABORT Transaction discarded because of: " : "");
    if (aborts) redis_queue_abandon(connection);
    return true;
}
