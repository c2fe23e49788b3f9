/* CLIENT PAUSE and CLIENT REPLY. */
#include "redis/server.h"

/* ── CLIENT PAUSE ── */

void redis_unpause(struct redis_server *server)
{
    server->pause = REDIS_PAUSES_NOTHING;
    server->paused_until_ms = 0;
    uv_timer_stop(&server->pause_timer);
    MYCO_LIST_EACH (link, &server->connections) {
        struct redis_connection *connection = MYCO_CONTAINER(link, struct redis_connection, link);
        if (connection->is_paused) redis_later(connection, REDIS_DUE_TALK);
        connection->is_paused = false;
    }
}

static void on_pause_end(uv_timer_t *timer)
{
    redis_unpause(timer->data);
}

/* As in Redis, the later end and the stricter mode of overlapping pauses apply. */
void redis_pause(struct redis_server *server, enum redis_pause pause, uint64_t ms)
{
    uint64_t now = uv_now(server->loop);
    if (pause > server->pause) server->pause = pause;
    if (now + ms < server->paused_until_ms) return;
    server->paused_until_ms = now + ms;
    uv_timer_start(&server->pause_timer, on_pause_end, ms, 0);
}

bool redis_is_pausable(const struct redis_connection *connection, enum redis_command command)
{
    if (command == REDIS_DO_exec) return connection->queue.is_pausable;
    if (command == REDIS_DO_pfcount) return true; /* as in Redis, where it may write */
    return connection->paused_script != REDIS_SCRIPT_READS &&
           redis_names[command].flags & (REDIS_WRITE | REDIS_TELLS);
}

bool redis_pause_holds(
    struct redis_connection *connection, enum redis_command command, uint32_t count)
{
    if (command == REDIS_COMMAND_COUNT || !redis_arity_fits(command, count)) return false;
    return connection->server->pause == REDIS_PAUSES_ALL || redis_is_pausable(connection, command);
}

static void on_script_checked(const struct myco_result *result, void *data)
{
    struct redis_connection *connection = data;
    if (!redis_answered(connection)) return;
    bool reads = !result->status && redis_is_word(result->value, ":1\r\n");
    connection->paused_script = reads ? REDIS_SCRIPT_READS : REDIS_SCRIPT_WRITES;
    redis_done(connection);
}

bool redis_pause_check_script(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments)
{
    if (connection->server->pause != REDIS_PAUSES_WRITES || connection->paused_script ||
        !redis_runs_script(command))
        return false;
    size_t replied = connection->out.size;
    bool may = redis_may(connection, command, connection->server->needs[command]);
    connection->out.size = replied;
    if (!may) return false;
    struct myco_slice words[] = {myco_str("nowrites"), arguments[0], arguments[1]};
    struct myco_buf request = {0};
    myco_resp_command(&request, words, 3);
    redis_ask(connection, connection->database, true, myco_buf_as_slice(&request), MYCO_REDIS_READS,
        redis_done, on_script_checked);
    myco_buf_free(&request);
    return true;
}

/* ── CLIENT REPLY ── Replies are generated as usual, and then cut from the end of `out`. */

void redis_replies_discard(struct redis_connection *connection)
{
    if (connection->is_muted) connection->out.size = connection->unmuted_size;
}

void redis_replies_set(struct redis_connection *connection, enum redis_replies mode)
{
    if (mode == REDIS_REPLIES_SKIP && connection->replies == REDIS_REPLIES_OFF) return;
    redis_replies_discard(connection);
    connection->is_muted = false;
    connection->replies = mode;
    connection->has_modes = true;
}

bool redis_replies_review(struct redis_connection *connection)
{
    bool has_skipped = connection->is_muted && connection->replies != REDIS_REPLIES_OFF &&
                       connection->commands > connection->muted_at;
    if (has_skipped && connection->at) return false;
    redis_replies_discard(connection);
    bool stays_muted = connection->is_muted && !has_skipped;
    connection->is_muted = false;
    redis_pushes_release(connection);
    connection->is_muted = stays_muted || connection->replies != REDIS_REPLIES_ON;
    connection->unmuted_size = connection->out.size;
    if (!stays_muted) connection->muted_at = connection->commands;
    if (connection->replies == REDIS_REPLIES_SKIP) connection->replies = REDIS_REPLIES_ON;
    connection->has_modes = connection->is_muted;
    return true;
}
