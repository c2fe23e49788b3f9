/* Records command durations, and sends commands to the clients that ran MONITOR. */
#include "redis/slowlog_latency_monitor.h"

#include <ctype.h>
#include <string.h>

#include "base/mem.h"
#include "platform/clock.h"
#include "redis/server.h"

#define LOGGED_ARGUMENTS_MAX   32  /* per slow log entry, as in Redis */
#define LOGGED_ARG_BYTES_MAX   128 /* per argument, as in Redis */
#define TYPICAL_ENTRY_SIZE     256
#define SLOWLOG_CANDIDATES_MAX 16 /* commands examined in a slow batch to pick one to log */

#define DASHES_CHECKED_PER_REPLY 4

static uint64_t wall_us(void)
{
    return myco_os_wall_ns() / 1000;
}

/* Returns whether an argument could be a password. The command may be malformed or unsupported, as
 * CONFIG SET requirepass is, so this lists the arguments that are safe to show. */
static bool may_be_password(
    enum redis_command command, const struct myco_slice *arguments, uint32_t index)
{
    struct myco_slice argument = arguments[index];
    switch (command) {
    case REDIS_DO_auth: return index > 0;
    case REDIS_DO_hello:
        if (index == 1 && argument.size == 1) return false; /* the protocol version */
        return index > 0 && !redis_is_word(argument, "auth") && !redis_is_word(argument, "setname");
    case REDIS_DO_config:
        if (index < 2 || redis_is_word(arguments[1], "get")) return false;
        return index > 2 || !redis_is_word(arguments[1], "set");
    case REDIS_DO_acl:
    case REDIS_DO_module:
    case REDIS_DO_sentinel: return index > 1;
    default: return false;
    }
}

static struct myco_slice redact_argument(
    enum redis_command command, const struct myco_slice *arguments, uint32_t index)
{
    return may_be_password(command, arguments, index) ? myco_str("(redacted)") : arguments[index];
}

void redis_slow_log_trim(struct redis_diagnostics *diagnostics, uint64_t count)
{
    struct myco_map *slow_log = &diagnostics->slow_log;
    while (slow_log->count > count) {
        struct myco_buf *entry =
            myco_map_del(slow_log, diagnostics->next_slow_id - slow_log->count);
        myco_buf_free(entry);
        myco_free(entry);
    }
    if (!count) myco_map_free(slow_log);
}

static void put_arguments(struct myco_buf *entry, const struct redis_command_iter *command)
{
    uint32_t logged_count = command->argument_count < LOGGED_ARGUMENTS_MAX ? command->argument_count
                                                                           : LOGGED_ARGUMENTS_MAX;
    struct myco_buf text = {0};
    myco_resp_array(entry, logged_count);
    for (uint32_t i = 0; i < logged_count; i++) {
        struct myco_slice argument = redact_argument(command->name, command->arguments, i);
        myco_buf_clear(&text);
        if (i + 1 == logged_count && logged_count < command->argument_count) {
            myco_buf_printf(&text, "... (%u more arguments)", command->argument_count - i);
        } else if (argument.size > LOGGED_ARG_BYTES_MAX) {
            myco_buf_bytes(&text, argument.data, LOGGED_ARG_BYTES_MAX);
            myco_buf_printf(&text, "... (%zu more bytes)", argument.size - LOGGED_ARG_BYTES_MAX);
        } else {
            myco_resp_bytes(entry, argument);
            continue;
        }
        myco_resp_bytes(entry, myco_buf_as_slice(&text));
    }
    myco_buf_free(&text);
}

static void add_slowlog_entry(struct redis_connection *connection,
    const struct redis_command_iter *command, uint64_t elapsed_us)
{
    struct redis_diagnostics *diagnostics = &connection->server->diagnostics;
    struct myco_buf log_entry = {0};
    myco_buf_reserve(&log_entry, TYPICAL_ENTRY_SIZE);
    myco_resp_array(&log_entry, 6);
    myco_resp_integer(&log_entry, (int64_t)diagnostics->next_slow_id);
    myco_resp_integer(&log_entry, (int64_t)(wall_us() / 1000000));
    myco_resp_integer(&log_entry, (int64_t)elapsed_us);
    put_arguments(&log_entry, command);
    myco_resp_bytes(&log_entry, myco_str(connection->address));
    myco_resp_bytes(&log_entry, myco_str(connection->name));
    if (log_entry.failed) {
        myco_buf_free(&log_entry);
        return;
    }
    myco_map_put(&diagnostics->slow_log, diagnostics->next_slow_id++,
        myco_memdup(&log_entry, sizeof log_entry));
    redis_slow_log_trim(diagnostics, diagnostics->slow_log_max);
}

/* Adds a slow batch to the slow log. With a threshold of 0, every command is logged. Otherwise only
 * one is: the first whose cost depends on the data, or else the last one examined. At most one
 * batch is logged per millisecond, because a slow disk makes all of them slow. */
static void add_to_slow_log(
    struct redis_connection *connection, struct myco_slice batch, uint64_t elapsed_us)
{
    struct redis_diagnostics *diagnostics = &connection->server->diagnostics;
    uint64_t now_ms = uv_now(connection->server->loop);
    bool logs_all = diagnostics->slow_us == 0, searches = !logs_all && connection->batch_is_mixed;
    if (!logs_all && diagnostics->last_logged_ms == now_ms) return;
    diagnostics->last_logged_ms = now_ms;
    struct redis_command_iter commands = redis_command_iter(batch);
    for (unsigned i = 1; redis_command_iter_next(&commands); i++) {
        bool is_fast =
            redis_specs[commands.name].flags & REDIS_FAST || commands.name == REDIS_DO_set;
        if (searches && is_fast && commands.unread_input.size && i < SLOWLOG_CANDIDATES_MAX)
            continue;
        add_slowlog_entry(connection, &commands, elapsed_us);
        if (!logs_all) break;
    }
    redis_command_iter_free(&commands);
}

static void record_latency_spike(struct redis_diagnostics *diagnostics, uint64_t ms)
{
    struct redis_spike *latency_spikes = diagnostics->spikes;
    uint64_t second = wall_us() / 1000000;
    unsigned spike_count = diagnostics->spike_count;
    if (ms > diagnostics->highest_spike_ms) diagnostics->highest_spike_ms = ms;
    if (spike_count && latency_spikes[spike_count - 1].second == second) {
        if (ms > latency_spikes[spike_count - 1].ms) latency_spikes[spike_count - 1].ms = ms;
        return;
    }
    if (spike_count == REDIS_LATENCY_SPIKES_MAX)
        memmove(latency_spikes, latency_spikes + 1, --spike_count * sizeof *latency_spikes);
    latency_spikes[spike_count] = (struct redis_spike){second, ms};
    diagnostics->spike_count = spike_count + 1;
}

void redis_record_duration(struct redis_connection *connection, enum redis_command last,
    struct myco_slice commands, uint64_t elapsed_ns)
{
    struct redis_diagnostics *diagnostics = &connection->server->diagnostics;
    uint64_t elapsed_us = elapsed_ns / 1000;
    int bucket = elapsed_us > 1 ? 64 - __builtin_clzll(elapsed_us - 1) : 0;
    if (bucket >= REDIS_LATENCY_BUCKETS) bucket = REDIS_LATENCY_BUCKETS - 1;
    diagnostics->commands[last].total_us += elapsed_us;
    diagnostics->commands[last].latency_histogram[bucket]++;
    if (elapsed_us >= diagnostics->slow_us) add_to_slow_log(connection, commands, elapsed_us);
    if (elapsed_us >= diagnostics->spike_threshold_us)
        record_latency_spike(diagnostics, elapsed_us / 1000);
}

void redis_command_timing_start(
    struct redis_connection *connection, enum redis_command command, struct myco_slice bytes)
{
    unsigned flags = redis_specs[command].flags;
    connection->command_being_timed = command;
    if (connection->multi.is_open && command != REDIS_DO_exec) return;
    if (flags & REDIS_BLOCKS) return; /* A blocking command's wait does not count as latency. */
    if (flags & REDIS_FAST && connection->server->diagnostics.slow_us) return;
    redis_buffer_acquire(connection->server, &connection->timed_bytes);
    myco_buf_bytes(&connection->timed_bytes, bytes.data, bytes.size);
    connection->timing_started_ns = uv_hrtime();
}

void redis_command_timing_end(struct redis_connection *connection)
{
    redis_record_duration(connection, connection->command_being_timed,
        myco_buf_as_slice(&connection->timed_bytes), uv_hrtime() - connection->timing_started_ns);
    redis_buffer_recycle(connection->server, &connection->timed_bytes);
}

static bool is_error(struct myco_slice reply)
{
    return reply.size && *(const char *)reply.data == '-';
}

static void count_error(struct redis_diagnostics *diagnostics, struct myco_slice reply)
{
    struct redis_error_code code = {0}, *codes = diagnostics->error_codes;
    const unsigned char *text = reply.data;
    unsigned index = 0;
    for (size_t i = 1; i < reply.size && i < sizeof code.name && text[i] > ' '; i++)
        code.name[i - 1] = (char)(isalnum(text[i]) ? text[i] : '_');
    while (index < diagnostics->error_code_count && strcmp(codes[index].name, code.name) != 0)
        index++;
    diagnostics->error_count++;
    if (index == REDIS_ERROR_CODES_MAX) return;
    if (index == diagnostics->error_code_count) codes[diagnostics->error_code_count++] = code;
    codes[index].count++;
}

/* A cheap test for error replies, which start a line with '-'. Other replies can also contain '-'.
 * After a few such dashes per reply it gives up and returns true, as parsing is cheaper. */
static bool may_contain_error(struct myco_slice replies, size_t count)
{
    const char *start = replies.data, *at = start;
    if (!replies.size) return false;
    for (size_t i = 0; i < count * DASHES_CHECKED_PER_REPLY; i++, at++) {
        at = memchr(at, '-', replies.size - (size_t)(at - start));
        if (!at) return false;
        if (at == start || at[-1] == '\n') break;
    }
    return true;
}

static void count_batch_failures(struct redis_connection *connection, struct myco_slice replies)
{
    struct redis_diagnostics *diagnostics = &connection->server->diagnostics;
    struct redis_command_iter iter =
        redis_command_iter(myco_bytes(connection->in.data, connection->batch_size));
    for (size_t skipped = 1; replies.size; skipped++) {
        struct myco_slice reply = myco_resp_take_replies(&replies, 1);
        if (!is_error(reply)) continue;
        /* Each reply belongs to a known command of the batch. */
        for (; skipped; skipped--) (void)redis_command_iter_next(&iter);
        diagnostics->commands[iter.name].failed++;
        count_error(diagnostics, reply);
    }
    redis_command_iter_free(&iter);
}

void redis_count_error_replies(struct redis_connection *connection, struct myco_slice replies)
{
    struct redis_diagnostics *diagnostics = &connection->server->diagnostics;
    if (connection->batch_size && connection->batch_count > 1) {
        if (may_contain_error(replies, connection->batch_count))
            count_batch_failures(connection, replies);
    } else if (is_error(replies)) {
        enum redis_command command =
            connection->batch_size ? connection->last_command : connection->command_being_timed;
        diagnostics->commands[command].failed++;
        count_error(diagnostics, replies);
    }
}

void redis_count_rejection(
    struct redis_connection *connection, enum redis_command command, size_t offset)
{
    struct redis_diagnostics *diagnostics = &connection->server->diagnostics;
    const struct myco_buf *out = &connection->out;
    diagnostics->commands[command].rejected++;
    if (out->size > offset)
        count_error(diagnostics, myco_bytes(out->data + offset, out->size - offset));
}

static void put_quoted(struct myco_buf *line, struct myco_slice text)
{
    static const char special[] = "\\\"\n\r\t\a\b", letters[] = "\\\"nrtab";
    const uint8_t *bytes = text.data;
    myco_buf_bytes(line, " \"", 2);
    for (size_t i = 0; i < text.size; i++) {
        const char *found = memchr(special, bytes[i], sizeof special - 1);
        if (found)
            myco_buf_printf(line, "\\%c", letters[found - special]);
        else if (bytes[i] < ' ' || bytes[i] > '~')
            myco_buf_printf(line, "\\x%02x", bytes[i]);
        else
            myco_buf_u8(line, bytes[i]);
    }
    myco_buf_u8(line, '"');
}

void redis_send_to_monitors(struct redis_connection *connection, const char *origin,
    enum redis_command command, const struct myco_slice *arguments, uint32_t count)
{
    struct redis_server *server = connection->server;
    struct myco_buf line = {0};
    if (command == REDIS_DO_config || command == REDIS_DO_latency || command == REDIS_DO_monitor ||
        command == REDIS_DO_slowlog)
        return; /* Redis hides its administrative commands too. */
    uint64_t now_us = wall_us();
    myco_buf_printf(&line, "+%lld.%06d [%u %s]", (long long)(now_us / 1000000),
        (int)(now_us % 1000000), server->options.is_cluster ? 0 : connection->db_index, origin);
    for (uint32_t i = 0; i < count; i++) put_quoted(&line, redact_argument(command, arguments, i));
    myco_buf_bytes(&line, "\r\n", 2);
    MYCO_MAP_EACH (struct redis_connection, monitor, &server->monitor_clients) {
        struct myco_buf *out = monitor == connection ? NULL : redis_buffer_for_pushes(monitor);
        if (!out) continue;
        myco_buf_bytes(out, line.data, line.size);
        out->failed |= line.failed;
    }
    myco_buf_free(&line);
}

void redis_monitors_feed_script(struct redis_connection *connection, struct myco_slice calls)
{
    struct redis_command_iter call = redis_command_iter(calls);
    while (connection->server->monitor_clients.count && redis_command_iter_next(&call))
        redis_send_to_monitors(connection, "lua", call.name, call.arguments, call.argument_count);
    redis_command_iter_free(&call);
}
