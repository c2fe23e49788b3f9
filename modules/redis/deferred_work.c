/* Work that connections defer to the next loop iteration. This keeps node callbacks and loops over
 * subscribers from running commands or closing sockets, and batches messages into one write. */
#include <time.h>

#include "platform/clock.h"
#include "redis/server.h"

static void run_deferred(struct redis_connection *connection)
{
    unsigned work_flags = connection->deferred_flags;
    connection->deferred_flags = 0;
    if (work_flags & REDIS_DEFER_CLOSE) {
        redis_connection_close(connection);
        return;
    }
    redis_report_refusal(connection);
    if (work_flags & REDIS_DEFER_SCAN) redis_key_scan_continue(connection);
    if (work_flags & REDIS_DEFER_RETRY) redis_block_resume(connection);
    redis_process_from_loop(connection); /* This also sends any pending output. */
}

static void run_deferred_connections(uv_idle_t *handle)
{
    struct redis_server *server = handle->data;
    struct myco_list ready, *link;
    myco_list_init(&ready);
    uv_idle_stop(handle);
    while ((link = myco_list_pop(&server->deferred))) myco_list_append(&ready, link);
    while ((link = myco_list_pop(&ready)))
        run_deferred(MYCO_CONTAINER(link, struct redis_connection, deferred_link));
}

void redis_defer(struct redis_connection *connection, unsigned work)
{
    struct redis_server *server = connection->server;
    if (server->is_closing || uv_is_closing((uv_handle_t *)&connection->socket)) return;
    if (!connection->deferred_flags)
        myco_list_append(&server->deferred, &connection->deferred_link);
    connection->deferred_flags |= work;
    uv_idle_start(&server->deferred_work_handle, run_deferred_connections);
}

/* send_replies_after_poll() writes replies only after all sockets have been read, so that a client
 * that the first reply wakes does not take the CPU from the others. */

/* Sleeps briefly before the loop blocks, so that more commands form one batch (batch_delay.h). */
static void on_before_poll(uv_prepare_t *handle)
{
    struct redis_server *server = handle->data;
    if (uv_backend_timeout(server->loop) == 0) return;
    uv_prepare_stop(handle);
    uint64_t start_ns = uv_hrtime();
    myco_os_sleep_us(REDIS_DELAY_SLEEP_US);
    redis_delay_record_sleep(&server->batch_delay, uv_hrtime() - start_ns, uv_now(server->loop));
    server->counts.batch_delay_count++;
}

static void send_replies_after_poll(uv_check_t *handle)
{
    struct redis_server *server = handle->data;
    struct myco_list *link;
    unsigned sent_count = 0;
    uv_check_stop(handle);
    redis_send_request_bundles(server);
    for (; (link = myco_list_pop(&server->unsent)); sent_count++)
        redis_connection_send(MYCO_CONTAINER(link, struct redis_connection, unsent_link));
    if (server->options.delays_batches && !server->is_closing &&
        redis_delay_should_sleep(&server->batch_delay, sent_count, uv_now(server->loop)))
        uv_prepare_start(&server->batch_delay_hook, on_before_poll);
    else
        uv_prepare_stop(&server->batch_delay_hook);
}

void redis_send_soon(struct redis_connection *connection)
{
    struct redis_server *server = connection->server;
    if (!myco_list_empty(&connection->unsent_link) ||
        uv_is_closing((uv_handle_t *)&connection->socket))
        return;
    redis_batch_delay_count_active_client(
        &server->batch_delay, &connection->counted_ms, uv_now(server->loop));
    myco_list_append(&server->unsent, &connection->unsent_link);
    uv_check_start(&server->send_replies_handle, send_replies_after_poll);
}

/* Returns whether push messages must wait, as `out` may end mid-reply or be truncated later. */
static bool must_delay_push_messages(const struct redis_connection *connection)
{
    return connection->large_reply || connection->is_muted || connection->multi.is_replying;
}

struct myco_buf *redis_buffer_for_pushes(struct redis_connection *connection)
{
    struct myco_buf *out = connection->in_flight || must_delay_push_messages(connection)
                               ? &connection->held_pushes
                               : &connection->out;
    size_t unsent_size = connection->out.size + connection->held_pushes.size;
    if (unsent_size > connection->server->options.unsent_bytes_max &&
        !(connection->deferred_flags & REDIS_DEFER_CLOSE)) {
        connection->server->counts.slow_client_disconnects++;
        redis_defer(connection, REDIS_DEFER_CLOSE);
    }
    if (connection->deferred_flags & REDIS_DEFER_CLOSE || connection->state != REDIS_OPEN)
        return NULL;
    if (!connection->in_flight) redis_defer(connection, REDIS_DEFER_INPUT);
    return out;
}

struct myco_buf *redis_begin_push_message(
    struct redis_connection *connection, const char *type, size_t count)
{
    struct myco_buf *out = redis_buffer_for_pushes(connection);
    if (!out) return NULL;
    size_t push_offset = out->size;
    myco_resp_array(out, 1 + count);
    if (connection->resp_version == 3 && !out->failed) out->data[push_offset] = '>';
    myco_resp_bytes(out, myco_str(type));
    return out;
}

void redis_flush_deferred_pushes(struct redis_connection *connection)
{
    struct myco_buf *pushes = &connection->held_pushes;
    if ((!pushes->size && !pushes->failed) || must_delay_push_messages(connection)) return;
    myco_buf_bytes(&connection->out, pushes->data, pushes->size);
    connection->out.failed |= pushes->failed;
    myco_buf_free(pushes);
    redis_defer(connection, REDIS_DEFER_INPUT);
}
