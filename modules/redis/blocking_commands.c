/* Blocking commands: BLPOP and its relatives, and XREAD and XREADGROUP with BLOCK. The primary
 * never blocks. If it finds nothing, the client's node watches the keys, and retries when one
 * changes (key_change_feed.c). So blocking survives a failover, and nothing is popped for a client
 * that has disconnected.
 *
 * Clients that compete for the same elements form a "rival group", of which only the oldest is
 * retried. So they are served in order, and a push costs two requests however many clients wait.
 * The primary orders the clients of different nodes by ticket numbers
 * (engine/blocked_clients.h). */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/slice.h"
#include "redis/server.h"

#define TIMER_GRANULARITY_MS 5 /* Timeouts within this interval are handled together. */
#define RIVAL_GROUPS_MAX     8 /* Waking skips rivals of a woken client, for this many groups. */

static void try_blocking_command(struct redis_connection *connection);

/* Appends an internal command: `name NODE TICKET WAITED`, then the client's blocking command. */
static void wrap_blocking_command_with_ticket(
    struct redis_connection *connection, const char *name, struct myco_buf *out)
{
    const struct myco_buf *command = &connection->wait.command;
    struct myco_reader in = myco_reader(command->data, command->size);
    const uint64_t ticket_fields[] = {
        redis_node_id(connection->server), connection->wait_ticket, connection->wait.has_waited};
    char text[24];
    int64_t argument_count = 0;
    /* The command was stored as a RESP array. */
    (void)redis_read_header(&in, '*', &argument_count);
    myco_resp_array(out, (size_t)argument_count + 4);
    myco_resp_bytes(out, myco_str(name));
    for (size_t i = 0; i < 3; i++) {
        snprintf(text, sizeof text, "%" PRId64, (int64_t)ticket_fields[i]);
        myco_resp_bytes(out, myco_str(text));
    }
    myco_buf_bytes(out, in.at, myco_read_left(&in));
}

/* Leaves the primary's queue of blocked clients. */
static void leave_blocked_client_queue(struct redis_connection *connection)
{
    struct redis_server *server = connection->server;
    struct myco_septum *septum = server->is_closing ? NULL : connection->request_septum;
    if (connection->cancel_wait_command.size && !connection->cancel_wait_command.failed && septum)
        /* If this request is refused or lost, the place in the queue times out. */
        (void)server->calls->run_redis(septum, myco_buf_as_slice(&connection->cancel_wait_command),
            MYCO_REDIS_READS, server->options.primary_wait_ms, NULL, NULL);
}

void redis_block_leave_wait_queue(struct redis_connection *connection)
{
    leave_blocked_client_queue(connection);
    myco_buf_free(&connection->cancel_wait_command);
}

static void schedule_retry(struct redis_connection *connection)
{
    connection->wait.needs_retry = true;
    if (connection->wait.is_parked) redis_defer(connection, REDIS_DEFER_RETRY);
}

void redis_blocked_recheck_access(struct redis_connection *connection)
{
    const struct redis_permissions *permissions = redis_permissions_of(connection);
    if (!connection->wait.command.size) return;
    bool is_write = connection->server->required_permissions[connection->wait.name] & REDIS_WRITE;
    uint64_t database_mask =
        permissions->readable & (is_write ? permissions->writable : UINT64_MAX);
    if (!(database_mask >> connection->db_index & 1)) schedule_retry(connection);
}

/* Clients that compete for the same elements form a group. Retries the first blocked client of each
 * group, or only that of `only_group` if it is nonzero. */
static void wake_waiters(struct redis_topic *topic, uint64_t only_group, bool for_barrier)
{
    uint64_t seen_groups[RIVAL_GROUPS_MAX];
    size_t seen_count = 0;
    MYCO_LIST_EACH (item, &topic->subscriptions) {
        struct redis_connection *connection = REDIS_TOPIC_SUB(item)->connection;
        uint64_t rival_group = connection->wait.rival_group;
        size_t i = 0;
        while (i < seen_count && seen_groups[i] != rival_group) i++;
        if (i < seen_count || (only_group && rival_group != only_group)) continue;
        schedule_retry(connection);
        if (for_barrier) redis_barrier_await_client(connection);
        if (only_group) return;
        if (rival_group && seen_count < RIVAL_GROUPS_MAX) seen_groups[seen_count++] = rival_group;
    }
}

void redis_wake_for_key(struct redis_server *server, unsigned database, struct myco_slice key)
{
    struct redis_topic *topic = redis_topic_find(server, REDIS_AWAITED_KEY, database, key);
    if (topic) wake_waiters(topic, 0, false);
}

void redis_wake_blocked_in_database(struct redis_server *server, unsigned database)
{
    MYCO_LIST_EACH (item, &server->topics[REDIS_AWAITED_KEY].list)
        if (REDIS_TOPIC_OF_LINK(item)->database_index == database)
            wake_waiters(REDIS_TOPIC_OF_LINK(item), 0, false);
}

void redis_wake_for_barrier(struct redis_server *server, uint64_t databases)
{
    MYCO_LIST_EACH (item, &server->topics[REDIS_AWAITED_KEY].list)
        if (databases >> REDIS_TOPIC_OF_LINK(item)->database_index & 1)
            wake_waiters(REDIS_TOPIC_OF_LINK(item), 0, true);
}

/* Stops waiting on all keys. `wakes_next` wakes the next waiter, which may have missed elements. */
static void stop_waiting(struct redis_connection *connection, bool wakes_next)
{
    struct redis_blocked_command *block = &connection->wait;
    MYCO_LIST_EACH (item, &connection->subs[REDIS_AWAITED_KEY].list) {
        struct redis_topic *topic = REDIS_SUB_OF_LINK(item)->topic;
        bool has_others = topic->subscriber_count > 1;
        redis_topic_unsubscribe(REDIS_SUB_OF_LINK(item));
        if (has_others && wakes_next && block->rival_group)
            wake_waiters(topic, block->rival_group, block->barrier_attempts > 0);
    }
    redis_on_blocked_attempt_ended(connection, true);
    if (block->has_waited) redis_change_feed_release(connection->server, connection->db_index);
    myco_list_remove(&block->link);
    myco_buf_free(&block->command);
    *block = (struct redis_blocked_command){0};
    myco_list_init(&block->link);
}

void redis_block_cancel(struct redis_connection *connection)
{
    stop_waiting(connection, true);
}

static void finish_blocked_command(struct redis_connection *connection, bool wakes_next)
{
    redis_block_leave_wait_queue(connection);
    stop_waiting(connection, wakes_next);
    redis_finish_command(connection);
}

static void on_block_timer(uv_timer_t *timer);

static void arm_block_timer(struct redis_server *server, uint64_t at_ms)
{
    uint64_t now_ms = uv_now(server->loop);
    if (uv_is_active((uv_handle_t *)&server->block_timer) && server->block_deadline_ms <= at_ms)
        return;
    server->block_deadline_ms =
        at_ms > now_ms + TIMER_GRANULARITY_MS ? at_ms : now_ms + TIMER_GRANULARITY_MS;
    uv_timer_start(&server->block_timer, on_block_timer, server->block_deadline_ms - now_ms, 0);
}

static void on_block_timer(uv_timer_t *timer)
{
    struct redis_server *server = timer->data;
    uint64_t now_ms = uv_now(server->loop);
    MYCO_LIST_EACH (item, &server->blocked) {
        struct redis_connection *connection =
            MYCO_CONTAINER(item, struct redis_connection, wait.link);
        if (connection->wait.deadline_ms > now_ms)
            arm_block_timer(server, connection->wait.deadline_ms);
        else if (connection->wait.deadline_ms)
            redis_unblock(connection, false);
    }
}

bool redis_unblock(struct redis_connection *connection, bool as_error)
{
    struct redis_blocked_command *blocked_command = &connection->wait;
    if (!blocked_command->command.size || blocked_command->has_timed_out) return false;
    blocked_command->has_timed_out = true;
    blocked_command->is_unblocked = as_error;
    if (blocked_command->is_parked) redis_defer(connection, REDIS_DEFER_RETRY);
    return true;
}

static bool is_empty_reply(const struct redis_blocked_command *block, struct myco_slice reply)
{
    return myco__bytes_start_with(reply, myco_str("*-1")) ||
           myco__bytes_start_with(reply, myco_str("$-1")) ||
           myco__bytes_start_with(reply, myco_str("_")) ||
           (block->primary_lacks_wait_queue && block->has_waited && block->ignores_wrongtype &&
               myco__bytes_start_with(reply, myco_str("-WRONGTYPE")));
}

void redis_block_resume(struct redis_connection *connection)
{
    struct redis_blocked_command *block = &connection->wait;
    if (!block->is_parked || (!block->has_timed_out && !block->needs_retry)) return;
    block->is_parked = false;
    if (block->is_unblocked)
        myco_resp_error(&connection->out, "UNBLOCKED client unblocked via CLIENT UNBLOCK");
    else if (block->has_timed_out)
        myco_resp_null_array(&connection->out, connection->resp_version);
    if (block->has_timed_out || !redis_authorize(connection, block->name,
                                    connection->server->required_permissions[block->name]))
        finish_blocked_command(connection, block->needs_retry);
    else
        try_blocking_command(connection);
}

static void on_blocking_command_reply(const struct myco_result *result, void *data)
{
    struct redis_connection *connection = data;
    struct redis_blocked_command *blocked = &connection->wait;
    if (!redis_end_request(connection)) return;
    if (!result->status &&
        myco__bytes_start_with(result->value, myco_str("-ERR unknown command 'awaiting'"))) {
        blocked->primary_lacks_wait_queue = true;
        try_blocking_command(connection);
        return;
    }
    if (result->status || !is_empty_reply(blocked, result->value)) {
        if (!result->status && !myco__bytes_start_with(result->value, myco_str("-")))
            myco_buf_free(
                &connection->cancel_wait_command); /* The primary has already dequeued it. */
        redis_reply_with_result(connection, result, 1);
        redis_record_duration(connection, blocked->name, myco_buf_as_slice(&blocked->command),
            uv_hrtime() - connection->timing_started_ns);
        finish_blocked_command(connection, true);
        return;
    }
    if (!blocked->has_waited) {
        blocked->has_waited = true;
        myco_list_append(&connection->server->blocked, &blocked->link);
        if (blocked->deadline_ms) arm_block_timer(connection->server, blocked->deadline_ms);
        redis_change_feed_acquire(connection->server, connection->db_index);
    }
    blocked->is_parked = true;
    redis_on_blocked_attempt_ended(connection, !blocked->needs_retry);
    redis_flush_deferred_pushes(connection);
    if (blocked->needs_retry || blocked->has_timed_out) redis_defer(connection, REDIS_DEFER_RETRY);
}

static void try_blocking_command(struct redis_connection *connection)
{
    struct redis_blocked_command *block = &connection->wait;
    struct myco_buf wrapped_command = {0};
    if (block->has_waited && connection->server->calls->is_swapped(connection->request_septum))
        leave_blocked_client_queue(connection);
    block->needs_retry = false;
    connection->timing_started_ns = uv_hrtime(); /* Only the last attempt counts as latency. */
    if (connection->cancel_wait_command.size && !block->primary_lacks_wait_queue)
        wrap_blocking_command_with_ticket(connection, "awaiting", &wrapped_command);
    if (wrapped_command.size &&
        connection->tracking.mode) /* Track the original command: `awaiting` hides its keys. */
        redis_tracking_on_request(
            connection, connection->db_index, myco_buf_as_slice(&block->command), false);
    redis_request(connection, connection->db_index, true,
        myco_buf_as_slice(
            wrapped_command.size && !wrapped_command.failed ? &wrapped_command : &block->command),
        redis_specs[block->name].flags & REDIS_WRITE ? 0 : MYCO_REDIS_READS, try_blocking_command,
        on_blocking_command_reply);
    myco_buf_free(&wrapped_command);
}

/* ── XREAD's "$" is resolved to an ID once, so that all attempts wait for the same entries ── */

static bool is_dollar_id(struct myco_slice id)
{
    return redis_is_word(id, "$");
}

/* Replaces each "$" in an XREAD with an ID from `reply`. Returns false if `reply` has no IDs. */
static bool substitute_last_ids(struct myco_buf *command, struct myco_slice reply)
{
    struct myco_reader ids = myco_reader(reply.data, reply.size);
    struct redis_command_iter iter = redis_command_iter(myco_buf_unchecked_slice(command));
    struct myco_buf new_command = {0};
    int64_t count, size;
    bool ok = redis_read_header(&ids, '*', &count) && redis_command_iter_next(&iter);
    if (ok) myco_resp_array(&new_command, iter.argument_count);
    for (uint32_t i = 0; ok && i < iter.argument_count; i++) {
        struct myco_slice argument = iter.arguments[i];
        if (i >= iter.argument_count - count) {
            ok = redis_read_header(&ids, '$', &size);
            struct myco_slice id = myco_read_bytes(&ids, ok ? (size_t)size : 0);
            myco_read_bytes(&ids, 2);
            if (is_dollar_id(argument)) argument = id;
        }
        myco_resp_bytes(&new_command, argument);
    }
    redis_command_iter_free(&iter);
    myco_buf_move(command, &new_command);
    return ok && !command->failed;
}

static void on_last_stream_ids(const struct myco_result *result, void *data)
{
    struct redis_connection *connection = data;
    if (!redis_end_request(connection)) return;
    if (!result->status && substitute_last_ids(&connection->wait.command, result->value)) {
        try_blocking_command(connection);
        return;
    }
    redis_reply_with_result(connection, result, 1);
    finish_blocked_command(connection, false);
}

static void request_last_ids(struct redis_connection *connection)
{
    struct redis_command_iter iter =
        redis_command_iter(myco_buf_as_slice(&connection->wait.command));
    struct redis_keys keys = {0};
    struct myco_buf command = {0};
    if (redis_command_iter_next(&iter))
        keys = redis_keys_of(iter.name, iter.arguments, iter.argument_count);
    myco_resp_array(&command, 1 + keys.count);
    myco_resp_bytes(&command, myco_str("lastids"));
    for (uint32_t i = 0; i < keys.count; i++)
        myco_resp_bytes(&command, iter.arguments[keys.first + i]);
    redis_command_iter_free(&iter);
    redis_request(connection, connection->db_index, true, myco_buf_as_slice(&command),
        MYCO_REDIS_READS, request_last_ids, on_last_stream_ids);
    myco_buf_free(&command);
}

static bool is_stream_command(enum redis_command command)
{
    return redis_specs[command].name[0] == 'x';
}

/* Returns the index of the timeout argument, or 0 if the command does not block. */
static uint32_t find_timeout_argument(
    enum redis_command command, const struct myco_slice *arguments, uint32_t count)
{
    if (command == REDIS_DO_blmpop || command == REDIS_DO_bzmpop) return 1;
    if (!is_stream_command(command)) return count - 1;
    uint32_t i = redis_is_word(arguments[1], "group") ? 4 : 1;
    for (; i + 1 < count && !redis_is_word(arguments[i], "streams"); i++)
        if (redis_is_word(arguments[i], "block")) return i + 1;
    return 0;
}

bool redis_can_block(enum redis_command command, const struct myco_slice *arguments, uint32_t count)
{
    return redis_specs[command].flags & REDIS_BLOCKS && redis_is_arity_valid(command, count) &&
           find_timeout_argument(command, arguments, count);
}

/* Returns 0 if there is no timeout, or if it is invalid (the primary then rejects the command). */
static uint64_t parse_timeout_ms(enum redis_command command, struct myco_slice text)
{
    uint64_t timeout_ms = 0;
    int64_t block_ms;
    if (!is_stream_command(command)) return redis_parse_timeout(text, &timeout_ms) ? 0 : timeout_ms;
    return myco_resp_number(text, &block_ms) && block_ms > 0 ? (uint64_t)block_ms : 0;
}

static uint64_t waiter_group_hash(enum redis_command command, const struct myco_slice *arguments)
{
    const char *command_family = redis_specs[command].family;
    if (!is_stream_command(command)) return myco_hash(command_family, strlen(command_family)) | 1;
    if (!redis_is_word(arguments[1], "group")) return 0;
    return myco_hash(arguments[2].data, arguments[2].size) | 1;
}

void redis_block_start(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count, struct myco_slice bytes)
{
    if (connection->saw_eof) { /* Do not pop for a client that may be gone. */
        redis_close_after_reply(connection);
        return;
    }
    struct redis_blocked_command *block = &connection->wait;
    struct redis_keys keys = redis_keys_of(command, arguments, count);
    bool is_move = command == REDIS_DO_blmove || command == REDIS_DO_brpoplpush,
         has_dollar_id = false;
    uint64_t ms =
        parse_timeout_ms(command, arguments[find_timeout_argument(command, arguments, count)]);
    block->name = command;
    block->deadline_ms = ms ? uv_now(connection->server->loop) + ms + 1 : 0;
    block->rival_group = waiter_group_hash(command, arguments);
    block->ignores_wrongtype = !is_move && !(is_stream_command(command) && block->rival_group);
    myco_buf_bytes(&block->command, bytes.data, bytes.size);
    bool ok = !block->command.failed;
    for (uint32_t i = 0; i < (is_move ? 1 : keys.count) && ok; i++) {
        ok = redis_subscriber_list_join(
            connection, REDIS_AWAITED_KEY, connection->db_index, arguments[keys.first + i]);
        has_dollar_id |= !block->rival_group && is_dollar_id(arguments[count - 1 - i]);
    }
    if (ok) {
        connection->wait_ticket = ++connection->server->next_ticket;
        wrap_blocking_command_with_ticket(connection, "unawait", &connection->cancel_wait_command);
        (has_dollar_id ? request_last_ids : try_blocking_command)(connection);
        return;
    }
    myco_resp_error(&connection->out, "OOM not enough memory to block on these keys");
    stop_waiting(connection, false);
}
