/* Transactions. This node queues the commands between MULTI and EXEC, and the primary runs them
 * atomically. The versions of watched keys are also stored here and sent with EXEC, so the primary
 * holds no state for an open transaction.
 *
 * Commands about the connection or the server run on this node, after the primary has run the
 * others. Their replies are then inserted into the primary's reply. */
#include <string.h>

#include "base/hash.h"
#include "redis/engine/subcommands.h"
#include "redis/server.h"

void redis_multi_clear(struct redis_multi *multi)
{
    myco_buf_free(&multi->commands);
    myco_buf_free(&multi->watched_keys);
    myco_map_free(&multi->watched_offsets);
    myco_buf_free(&multi->local_commands);
    myco_buf_free(&multi->primary_replies);
    *multi = (struct redis_multi){0};
}

void redis_multi_discard(struct redis_connection *connection)
{
    if (connection->multi.local_count && !connection->server->options.is_cluster)
        connection->db_index = connection->multi.initial_db;
    redis_multi_clear(&connection->multi);
}

static void start_reply(struct redis_connection *connection, struct myco_slice replies)
{
    struct redis_multi *multi = &connection->multi;
    myco_buf_bytes(&multi->primary_replies, replies.data, replies.size);
    connection->out.failed |= multi->primary_replies.failed;
    myco_resp_array(&connection->out, multi->reply_count);
    if (!connection->server->options.is_cluster) connection->db_index = multi->initial_db;
    multi->is_open = false;
    multi->is_replying = connection->has_special_reply_mode = true;
}

static struct myco_slice take_replies(struct redis_multi *multi, uint32_t count)
{
    if (!count || multi->primary_replies.failed) return myco_str("");
    struct myco_slice unread_replies = {multi->primary_replies.data + multi->reply_offset,
        multi->primary_replies.size - multi->reply_offset};
    struct myco_slice taken_replies = myco_resp_take_replies(&unread_replies, count);
    multi->reply_offset += taken_replies.size;
    multi->consumed_reply_count += count;
    return taken_replies;
}

void redis_multi_continue_reply(struct redis_connection *connection)
{
    struct redis_multi *multi = &connection->multi;
    struct myco_reader in = myco_reader(multi->local_commands.data + multi->local_offset,
        multi->local_commands.size - multi->local_offset);
    bool is_last = !myco_read_left(&in);
    uint32_t reply_index = is_last ? multi->command_count : myco_read_u32(&in);
    struct myco_slice replies = take_replies(multi, reply_index - multi->consumed_reply_count);
    myco_buf_bytes(&connection->out, replies.data, replies.size);
    if (is_last) {
        redis_multi_clear(multi);
        return;
    }
    struct myco_slice bytes = myco_read_slice(&in);
    struct redis_command_iter command = redis_command_iter(bytes);
    multi->local_offset = multi->local_commands.size - myco_read_left(&in);
    if (redis_command_iter_next(&command)) {
        if (command.name == REDIS_DO_flushall) take_replies(multi, 1); /* Skip FLUSHDB's reply. */
        redis_run_locally(
            connection, command.name, command.arguments, command.argument_count, bytes);
    } else {
        connection->out.failed = true; /* out of memory */
    }
    redis_command_iter_free(&command);
}

static void on_executed(const struct myco_result *result, void *data)
{
    struct redis_connection *connection = data;
    if (!redis_end_request(connection)) return;
    struct myco_reader in = myco_reader(result->value.data, result->value.size);
    int64_t reply_count;
    if (connection->multi.local_count && !result->status &&
        redis_read_header(&in, '*', &reply_count) && reply_count >= 0) {
        start_reply(connection, myco_bytes(in.at, myco_read_left(&in)));
    } else {
        redis_reply_with_result(connection, result, 1);
        redis_multi_discard(connection);
    }
    redis_finish_command(connection);
}

static void send_transaction(struct redis_connection *connection)
{
    struct redis_multi *multi = &connection->multi;
    const struct myco_septum *septum =
        redis_database_septum(connection->server, connection->db_index);
    if (septum && multi->watched_septum && septum != multi->watched_septum) {
        /* The septum was replaced since WATCH, so versions cannot be compared: abort EXEC. */
        myco_resp_null_array(&connection->out, connection->resp_version);
        redis_multi_discard(connection);
        redis_finish_command(connection);
        return;
    }
    bool is_read_only = !multi->has_writes && !multi->watched_count;
    redis_request(connection, connection->db_index, true, myco_buf_as_slice(&multi->commands),
        MYCO_REDIS_ATOMIC | (is_read_only ? MYCO_REDIS_READS : 0), send_transaction, on_executed);
}

/* Prepends the internal command `unchanged`, which checks the watched keys and has no reply. */
static void prepend_watch_check(struct redis_multi *multi)
{
    struct myco_buf all_commands = {0};
    if (!multi->watched_count) return;
    myco_resp_array(&all_commands, 1 + 2 * (size_t)multi->watched_count);
    myco_resp_bytes(&all_commands, myco_str("unchanged"));
    myco_buf_bytes(&all_commands, multi->watched_keys.data, multi->watched_keys.size);
    myco_buf_bytes(&all_commands, multi->commands.data, multi->commands.size);
    myco_buf_move(&multi->commands, &all_commands);
}

static void handle_exec(struct redis_connection *connection)
{
    struct redis_multi *multi = &connection->multi;
    if (!multi->is_open) {
        myco_resp_error(&connection->out, "ERR EXEC without MULTI");
        return;
    }
    if (multi->local_count && !connection->server->options.is_cluster) {
        unsigned fallback = multi->watched_count ? multi->watched_db : connection->db_index;
        connection->db_index = multi->command_count ? multi->target_db : fallback;
    }
    bool watches_other_db = multi->watched_count && multi->watched_db != connection->db_index;
    prepend_watch_check(multi);
    if (multi->has_error)
        myco_resp_error(
            &connection->out, "EXECABORT Transaction discarded because of previous errors.");
    else if (!redis_authorize(connection, REDIS_DO_exec, multi->required_permissions))
        multi->has_error = true; /* a permission was revoked after the commands were queued */
    else if (watches_other_db)
        myco_resp_error(&connection->out,
            "EXECABORT the watched keys are in a different database from the transaction");
    else if (multi->commands.failed || multi->local_commands.failed)
        myco_resp_error(&connection->out, "OOM not enough memory to queue the transaction");
    else if (!multi->reply_count && !multi->watched_count)
        myco_resp_array(&connection->out, 0);
    else if (!multi->command_count && !multi->watched_count) {
        start_reply(connection, myco_str(""));
        return;
    } else {
        multi->is_open = false; /* Later commands are not queued. */
        send_transaction(connection);
        return;
    }
    redis_multi_discard(connection);
}

/* Adds a watched key. If it is already watched, its first version counts. */
static void watch_key(struct redis_multi *multi, struct myco_slice key, struct myco_slice version)
{
    struct myco_buf *keys = &multi->watched_keys;
    uint64_t hash = myco_hash(key.data, key.size);
    uint64_t earlier = myco_map_get_u64(&multi->watched_offsets, hash);
    size_t start = keys->size;
    myco_resp_bytes(keys, key);
    if (earlier && !keys->failed &&
        !memcmp(&keys->data[earlier - 1], &keys->data[start], keys->size - start)) {
        keys->size = start;
        return;
    }
    myco_map_put_u64(&multi->watched_offsets, hash, start + 1);
    myco_resp_bytes(keys, version);
    multi->watched_count++;
}

static void on_versions(const struct myco_result *result, void *data)
{
    struct redis_connection *connection = data;
    if (!redis_end_request(connection)) return;
    struct redis_multi *multi = &connection->multi;
    struct myco_reader in = myco_reader(result->value.data, result->value.size);
    struct myco_slice queued_commands = myco_buf_as_slice(&multi->commands);
    struct myco_resp_reader reader = myco_resp_trusted_reader();
    int64_t version_count = 0, version;
    bool ok = !result->status && redis_read_header(&in, '*', &version_count) &&
              myco_resp_read(&reader, queued_commands) == MYCO_RESP_COMMAND &&
              reader.argument_count == (uint64_t)version_count + 1;
    for (uint32_t i = 1; ok && i <= version_count; i++) {
        const char *digits = (const char *)in.at + 1;
        ok = redis_read_header(&in, ':', &version);
        const struct myco_resp_argument *key = &reader.arguments[i];
        watch_key(multi, myco_bytes(multi->commands.data + key->offset, key->size),
            myco_bytes(digits, (size_t)((const char *)in.at - digits) - 2));
        if (ok && version && !multi->watched_septum)
            multi->watched_septum = connection->request_septum;
    }
    myco_resp_reader_free(&reader);
    myco_buf_free(&multi->commands);
    if (ok)
        myco_resp_text(&connection->out, "OK");
    else
        redis_reply_with_result(connection, result, 1);
    redis_finish_command(connection);
}

static void send_watch(struct redis_connection *connection)
{
    redis_request(connection, connection->db_index, true,
        myco_buf_as_slice(&connection->multi.commands), MYCO_REDIS_READS, send_watch, on_versions);
}

static void handle_watch(
    struct redis_connection *connection, const struct myco_slice *arguments, uint32_t count)
{
    struct redis_multi *multi = &connection->multi;
    if (multi->watched_count && multi->watched_db != connection->db_index) {
        myco_resp_error(&connection->out, "ERR all watched keys must be in the same database");
        return;
    }
    multi->watched_db = connection->db_index;
    myco_resp_array(&multi->commands, count);
    myco_resp_bytes(&multi->commands, myco_str("versions"));
    for (uint32_t i = 1; i < count; i++) myco_resp_bytes(&multi->commands, arguments[i]);
    if (multi->commands.failed) {
        myco_buf_free(&multi->commands);
        myco_resp_error(&connection->out, "OOM not enough memory for the keys to watch");
        return;
    }
    send_watch(connection);
}

static bool runs_locally(
    enum redis_command command, const struct myco_slice *arguments, uint32_t count)
{
    if (redis_is_memory_stats(command, arguments, count)) return true;
    return command >= REDIS_FIRST_LOCAL || command == REDIS_DO_info || command == REDIS_DO_select ||
           command == REDIS_DO_pubsub || command == REDIS_DO_wait;
}

static const char *rejection_reason(const struct redis_connection *connection,
    enum redis_command command, const struct myco_slice *arguments, uint32_t count)
{
    const struct redis_multi *multi = &connection->multi;
    bool is_cluster = connection->server->options.is_cluster,
         is_flushall = command == REDIS_DO_flushall;
    unsigned database_count = connection->server->options.database_count;
    bool changes_protocol =
        command == REDIS_DO_auth || command == REDIS_DO_hello || command == REDIS_DO_monitor ||
        (command == REDIS_DO_client && redis_is_word(arguments[1], "reply")) ||
        (runs_locally(command, arguments, count) && strstr(redis_specs[command].name, "subscribe"));
    if (changes_protocol || (is_cluster && (is_flushall || command == REDIS_DO_flushdb)))
        return "in transactions";
    if (is_flushall && count > 1 &&
        (count > 2 ||
            (!redis_is_word(arguments[1], "async") && !redis_is_word(arguments[1], "sync"))))
        return "with these arguments";
    if (is_flushall && ~redis_permissions_of(connection)->writable << (64 - database_count))
        return "without permission to write to all databases";
    if (runs_locally(command, arguments, count) && !is_flushall) return NULL;
    if (redis_spans_databases(connection, command, arguments, count)) return NULL;
    if (redis_command_spans_shards(connection, command)) return NULL;
    if (multi->spans_databases && is_cluster)
        return "after a command that covers several shards, such as DBSIZE: queue that one last";
    if (multi->spans_databases)
        return "after SWAPDB, MOVE or COPY to another database in a transaction: send it after "
               "EXEC";
    if (!is_cluster && multi->command_count && multi->target_db != connection->db_index)
        return "here, because a transaction can use only one database";
    if (multi->changes_scripts && redis_specs[command].flags & REDIS_NO_SCRIPT &&
        command != REDIS_DO_eval && command != REDIS_DO_eval_ro && command != REDIS_DO_unwatch)
        return "after SCRIPT or FUNCTION in a transaction: send that command before MULTI";
    return NULL;
}

static void queue_local_command(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, struct myco_slice bytes)
{
    struct redis_multi *multi = &connection->multi;
    const struct redis_options *options = &connection->server->options;
    int64_t database_index;
    myco_buf_u32(&multi->local_commands, multi->command_count);
    myco_buf_slice(&multi->local_commands, bytes);
    multi->local_count++;
    if (command == REDIS_DO_script || command == REDIS_DO_function)
        multi->changes_scripts |=
            !redis_is_word(arguments[1], "exists") && !redis_is_word(arguments[1], "list");
    if (command == REDIS_DO_select && !options->is_cluster &&
        myco_resp_number(arguments[1], &database_index) && database_index >= 0 &&
        database_index < options->database_count)
        connection->db_index = (unsigned)database_index; /* applies to the following commands */
}

/* Queues a command of an open transaction. Returns false after an error reply. */
static bool queue_command(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count, struct myco_slice bytes)
{
    struct redis_multi *multi = &connection->multi;
    struct myco_buf *out = &connection->out;
    if (!redis_check_subcommand(out, command, arguments, count)) return false;
    const char *reason = rejection_reason(connection, command, arguments, count);
    if (reason) {
        myco_resp_error(out, "ERR '%s' is not allowed %s", redis_specs[command].name, reason);
        return false;
    }
    if (multi->commands.size + multi->local_commands.size + bytes.size > REDIS_COMMAND_SIZE_MAX) {
        myco_resp_error(out, "ERR the transaction exceeds the limit of 12 MiB");
        return false;
    }
    multi->reply_count++;
    multi->is_delayed_by_write_pause |= redis_is_pausable(connection, command);
    multi->required_permissions |=
        redis_required_access(connection->server, command, arguments, count);
    myco_resp_text(out, "QUEUED");
    bool spans_databases = redis_spans_databases(connection, command, arguments, count) ||
                           redis_command_spans_shards(connection, command);
    multi->spans_databases |= spans_databases;
    if (runs_locally(command, arguments, count) || spans_databases) {
        queue_local_command(connection, command, arguments, bytes);
        if (command != REDIS_DO_flushall) return true;
        bytes = myco_str("*1\r\n$7\r\nflushdb\r\n"); /* The primary empties the current db. */
    }
    myco_buf_bytes(&multi->commands, bytes.data, bytes.size);
    multi->command_count++;
    multi->target_db = connection->db_index;
    multi->has_writes |= (redis_specs[command].flags & REDIS_WRITE) != 0;
    return true;
}

static void handle_multi(struct redis_connection *connection)
{
    struct redis_multi *multi = &connection->multi;
    if (multi->is_open) {
        myco_resp_error(&connection->out, "ERR MULTI calls can not be nested");
        return;
    }
    multi->is_open = true;
    multi->has_error = multi->has_writes = multi->has_slot = false;
    multi->command_count = multi->required_permissions = 0;
    multi->initial_db = connection->db_index;
    myco_resp_text(&connection->out, "OK");
}

bool redis_multi_handle(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count, struct myco_slice bytes)
{
    struct redis_multi *multi = &connection->multi;
    bool ends_session = command == REDIS_DO_quit || command == REDIS_DO_reset;
    if (command == REDIS_DO_multi) {
        handle_multi(connection);
    } else if (command == REDIS_DO_exec) {
        handle_exec(connection);
    } else if (command == REDIS_DO_discard && !multi->is_open) {
        myco_resp_error(&connection->out, "ERR DISCARD without MULTI");
    } else if (command == REDIS_DO_discard || (command == REDIS_DO_unwatch && !multi->is_open)) {
        redis_multi_discard(connection);
        myco_resp_text(&connection->out, "OK");
    } else if (command == REDIS_DO_watch && multi->is_open) {
        myco_resp_error(&connection->out, "ERR WATCH inside MULTI is not allowed");
    } else if (command == REDIS_DO_watch) {
        handle_watch(connection, arguments, count);
    } else if (multi->is_open && !ends_session) {
        if (!queue_command(connection, command, arguments, count, bytes)) multi->has_error = true;
    } else {
        return false;
    }
    return true;
}
