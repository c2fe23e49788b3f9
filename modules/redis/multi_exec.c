/* Transactions: what comes between MULTI and EXEC is kept here, and runs at the primary as one. Of
 * what is watched the versions are kept here, too, and go along: so the primary knows nothing of it
 * before. */
#include <string.h>

#include "redis/server.h"

void redis_queue_clear(struct redis_queue *queue)
{
    myco_buf_free(&queue->commands);
    myco_buf_free(&queue->watched);
    *queue = (struct redis_queue){0};
}

/* ── EXEC ── */

static void on_executed(const struct myco_result *result, void *data)
{
    struct redis_connection *connection = data;
    if (!redis_answered(connection)) return;
    redis_reply(connection, result, 1);
    redis_queue_clear(&connection->queue);
    redis_done(connection);
}

static void send_queue(struct redis_connection *connection)
{
    struct redis_queue *queue = &connection->queue;
    bool reads = !queue->writes && !queue->watched_count;
    redis_ask(connection, connection->database, true, myco_buf_as_slice(&queue->commands),
        MYCO_REDIS_ATOMIC | (reads ? MYCO_REDIS_READS : 0), send_queue, on_executed);
}

/* What is watched stands before the commands: one command of the primary's, without a reply. */
static void prepend_watched(struct redis_queue *queue)
{
    struct myco_buf all = {0};
    if (!queue->watched_count) return;
    myco_resp_array(&all, 1 + 2 * (size_t)queue->watched_count);
    myco_resp_bytes(&all, myco_str("unchanged"));
    myco_buf_bytes(&all, queue->watched.data, queue->watched.size);
    myco_buf_bytes(&all, queue->commands.data, queue->commands.size);
    myco_buf_move(&queue->commands, &all);
}

static void execute(struct redis_connection *connection)
{
    struct redis_queue *queue = &connection->queue;
    bool elsewhere = queue->watched_count && queue->database != connection->database;
    if (!queue->open) {
        myco_resp_error(&connection->out, "ERR EXEC without MULTI");
        return;
    }
    prepend_watched(queue);
    if (queue->spoiled)
        myco_resp_error(
            &connection->out, "EXECABORT Transaction discarded because of previous errors.");
    else if (!redis_may(connection, REDIS_DO_exec, queue->needs))
        queue->spoiled = true; /* a permission was revoked after the commands were queued */
    else if (elsewhere)
        myco_resp_error(&connection->out,
            "EXECABORT the watched keys are in a different database from the transaction");
    else if (queue->commands.failed)
        myco_resp_error(&connection->out, "OOM not enough memory to queue the transaction");
    else if (!queue->count && !queue->watched_count)
        myco_resp_array(&connection->out, 0);
    else {
        queue->open = false; /* what comes next is not queued */
        send_queue(connection);
        return;
    }
    redis_queue_clear(queue);
}

/* ── WATCH ── */

static void on_versions(const struct myco_result *result, void *data)
{
    struct redis_connection *connection = data;
    if (!redis_answered(connection)) return;
    struct redis_queue *queue = &connection->queue;
    struct myco_reader in = myco_reader(result->value.data, result->value.size);
    struct myco_slice command = myco_buf_as_slice(&queue->commands);
    struct myco_resp_reader reader = {.argument_max = SIZE_MAX / 4,
        .command_max = SIZE_MAX / 4,
        .count_max = MYCO_RESP_ARGUMENTS_MAX};
    int64_t count = 0, version;
    bool whole = !result->status && redis_read_head(&in, '*', &count) &&
                 myco_resp_read(&reader, command) == MYCO_RESP_COMMAND &&
                 reader.count == (uint64_t)count + 1;
    for (uint32_t i = 1; whole && i <= count; i++) {
        const char *digits = (const char *)in.at + 1;
        whole = redis_read_head(&in, ':', &version);
        const struct myco_resp_argument *key = &reader.arguments[i];
        myco_resp_bytes(&queue->watched, myco_bytes(queue->commands.data + key->at, key->size));
        myco_resp_bytes(
            &queue->watched, myco_bytes(digits, (size_t)((const char *)in.at - digits) - 2));
        queue->watched_count++;
    }
    myco_resp_reader_free(&reader);
    myco_buf_free(&queue->commands);
    if (whole)
        myco_resp_text(&connection->out, "OK");
    else
        redis_reply(connection, result, 1);
    redis_done(connection);
}

static void send_watch(struct redis_connection *connection)
{
    redis_ask(connection, connection->database, true,
        myco_buf_as_slice(&connection->queue.commands), MYCO_REDIS_READS, send_watch, on_versions);
}

static void watch(
    struct redis_connection *connection, const struct myco_slice *arguments, uint32_t count)
{
    struct redis_queue *queue = &connection->queue;
    if (queue->watched_count && queue->database != connection->database) {
        myco_resp_error(&connection->out, "ERR all watched keys must be in the same database");
        return;
    }
    queue->database = connection->database;
    myco_resp_array(&queue->commands, count);
    myco_resp_bytes(&queue->commands, myco_str("versions"));
    for (uint32_t i = 1; i < count; i++) myco_resp_bytes(&queue->commands, arguments[i]);
    send_watch(connection);
}

/* ── what is said of them ── */

static void keep(
    struct redis_connection *connection, enum redis_command command, struct myco_slice bytes)
{
    struct redis_queue *queue = &connection->queue;
    if (command >= REDIS_FIRST_TALK || redis_is_of_node(connection, command)) {
        const char *name = command < REDIS_COMMAND_COUNT ? redis_names[command].name : "it";
        myco_resp_error(&connection->out, "ERR '%s' is not allowed in transactions", name);
        queue->spoiled = true;
        return;
    }
    if (queue->commands.size + bytes.size > REDIS_COMMAND_MAX) {
        myco_resp_error(&connection->out, "ERR the transaction exceeds the limit of 12 MiB");
        queue->spoiled = true;
        return;
    }
    myco_buf_bytes(&queue->commands, bytes.data, bytes.size);
    queue->count++;
    queue->writes |= (redis_names[command].flags & REDIS_WRITE) != 0;
    myco_resp_text(&connection->out, "QUEUED");
}

static void begin(struct redis_connection *connection)
{
    struct redis_queue *queue = &connection->queue;
    if (queue->open) {
        myco_resp_error(&connection->out, "ERR MULTI calls can not be nested");
        return;
    }
    queue->open = true;
    queue->spoiled = queue->writes = queue->has_slot = false;
    queue->count = queue->needs = 0;
    myco_resp_text(&connection->out, "OK");
}

bool redis_queue_take(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count, struct myco_slice bytes)
{
    struct redis_queue *queue = &connection->queue;
    bool ends = command == REDIS_DO_quit || command == REDIS_DO_reset;
    if (command == REDIS_DO_multi) {
        begin(connection);
    } else if (command == REDIS_DO_exec) {
        execute(connection);
    } else if (command == REDIS_DO_discard && !queue->open) {
        myco_resp_error(&connection->out, "ERR DISCARD without MULTI");
    } else if (command == REDIS_DO_discard || (command == REDIS_DO_unwatch && !queue->open)) {
        redis_queue_clear(queue);
        myco_resp_text(&connection->out, "OK");
    } else if (command == REDIS_DO_watch && queue->open) {
        myco_resp_error(&connection->out, "ERR WATCH inside MULTI is not allowed");
    } else if (command == REDIS_DO_watch) {
        watch(connection, arguments, count);
    } else if (queue->open && !ends) {
        queue->needs |= redis_needs(connection->server, command, arguments, count);
        keep(connection, command, bytes);
    } else {
        return false;
    }
    return true;
}
