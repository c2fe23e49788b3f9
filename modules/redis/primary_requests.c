/* Sends a connection's request to the primary of a database, and receives its result. */
#include "redis/server.h"

static void process_run_report(struct redis_connection *connection, struct myco_result *result)
{
    struct redis_run_report report = {0};
    if (!result->status) report = redis_extract_run_report(&result->value);
    connection->wants_report = false;
    redis_monitors_feed_script(connection, report.script_calls);
    if (connection->tracking.mode) redis_tracking_on_reply(connection, report, result->version);
}

void redis_on_result(const struct myco_result *result, void *data)
{
    struct redis_connection *connection = data;
    struct myco_result result_without_report;
    if (connection->wants_report) {
        result_without_report = *result;
        process_run_report(connection, &result_without_report);
        result = &result_without_report;
    }
    if (connection->script_sent_ms) {
        myco_map_del(&connection->server->clients_awaiting_script, connection->id);
        connection->script_sent_ms = 0;
    }
    if (result->status != MYCO_EFENCED) {
        connection->on_reply(result, connection);
    } else if (redis_end_request(connection)) {
        /* Retry after SWAPDB. The request used up any CLIENT CACHING YES; assuming one is safe. */
        connection->tracking.caching_flag = connection->tracking.mode == REDIS_TRACKING_OPTIN;
        connection->retry(connection);
    }
}

void redis_defer_refusal(struct redis_connection *connection, int status)
{
    connection->refusal = status;
    redis_defer(connection, REDIS_DEFER_INPUT);
}

void redis_report_refusal(struct redis_connection *connection)
{
    int status = connection->refusal;
    if (!status) return;
    connection->refusal = 0;
    struct myco_result result = {
        .status = status, .message = connection->server->calls->strerror(status)};
    redis_on_result(&result, connection);
}

static void send_request(struct redis_connection *connection, struct myco_septum *septum,
    struct myco_slice commands, unsigned flags)
{
    struct redis_server *server = connection->server;
    bool can_bundle = connection->batch_size && !connection->skips_bundle && connection->in_on_read;
    connection->skips_bundle = true; /* Do not merge this batch's rest with other clients'. */
    connection->in_flight = true;
    connection->request_septum = septum;
    if (!(flags & MYCO_REDIS_READS))
        connection->written_databases |= UINT64_C(1) << connection->request_db;
    if (connection->tracking.mode)
        redis_tracking_on_request(
            connection, connection->request_db, commands, flags & MYCO_REDIS_ATOMIC);
    if (!redis_permissions_of(connection)->can_publish) flags |= MYCO_REDIS_NO_PUBLISH;
    if (!redis_permissions_of(connection)->can_subscribe) flags |= MYCO_REDIS_NO_PUBSUB;
    if (connection->no_touch) flags |= MYCO_REDIS_NO_TOUCH;
    if (!connection->multi.local_count) flags |= MYCO_REDIS_CHUNKED;
    flags |= MYCO_REDIS_DATABASE(server->options.is_cluster ? 0 : connection->request_db);
    if (server->options.is_cluster) flags |= REDIS_SHARD_COUNT_FLAG(server->options.database_count);
    if (connection->resp_version == 3) flags |= MYCO_REDIS_VERSION_3;
    connection->batch_sent_ns = 0;
    /* Merged requests share a version, so CLIENT TRACKING NOLOOP could not spot its own writes. */
    if (can_bundle && !connection->tracking.no_loop && redis_bundle_add(connection, septum, flags))
        return;
    if (server->busy_ms) redis_start_timing_script(connection, commands);
    connection->wants_report = connection->tracking.mode || server->monitor_clients.count;
    if (connection->wants_report) flags |= REDIS_WANTS_RUN_REPORT;
    if (connection->batch_size) connection->batch_sent_ns = uv_hrtime();
    int rc = server->calls->run_redis(
        septum, commands, flags, server->options.primary_wait_ms, redis_on_result, connection);
    if (rc) redis_defer_refusal(connection, rc);
}

void redis_request_same_septum(
    struct redis_connection *connection, struct myco_slice commands, unsigned flags)
{
    send_request(connection, connection->request_septum, commands, flags);
}

void redis_request(struct redis_connection *connection, unsigned number, bool may_create,
    struct myco_slice commands, unsigned flags, void (*retry)(struct redis_connection *connection),
    myco_result_cb on_reply)
{
    struct redis_server *server = connection->server;
    struct redis_database *database = &server->databases[number];
    connection->is_busy = true;
    connection->request_db = number;
    connection->retry = retry;
    connection->on_reply = on_reply;
    if (redis_database_septum(server, number)) {
        send_request(connection, database->septum, commands, flags | MYCO_REDIS_BY_NAME);
        return;
    }
    connection->awaited_database_index = (int)number;
    connection->may_create_db = may_create;
    if (database->is_opening) return;
    database->is_opening = true;
    server->callbacks.on_open(number, may_create, server->callbacks.data);
}

bool redis_end_request(struct redis_connection *connection)
{
    connection->in_flight = false;
    if (!uv_is_closing((uv_handle_t *)&connection->socket)) return true;
    if (connection->state == REDIS_CLOSED) redis_connection_free(connection);
    return false;
}

void redis_finish_command(struct redis_connection *connection)
{
    connection->is_busy = connection->large_reply != 0;
    if (connection->timed_bytes.size) redis_command_timing_end(connection);
    if (!connection->is_busy) redis_flush_deferred_pushes(connection);
    if (!connection->is_processing) redis_process_input(connection);
}
