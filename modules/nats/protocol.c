/* Parses the commands of the NATS client protocol, and checks permissions. See
 * docs.nats.io/reference/reference-protocols/nats-protocol. */
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "nats/nats.h"
#include "platform/text.h"

enum { LINE_TOKENS_MAX = 5 };
/* The longest line: NATS_LINE_MAX plus the verb and CRLF, which nats-server does not count. */
enum { WHOLE_LINE_MAX = NATS_LINE_MAX + sizeof "HPUB \r\n" - 1 };

struct command_line {
    struct myco_slice tokens[LINE_TOKENS_MAX];
    unsigned token_count;      /* LINE_TOKENS_MAX + 1 if there are too many. */
    const uint8_t *next, *end; /* The end of the line, and the end of the input. */
};

void nats_send_error(struct nats_client *client, const char *format, ...)
{
    char text[NATS_LINE_MAX + 512]; /* Fits a whole subject, by which clients match the error. */
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    for (char *cursor = text; *cursor; cursor++)
        if (*cursor == '\r' || *cursor == '\n' || *cursor == '\'') *cursor = ' ';
    myco_buf_printf(&client->conn.out, "-ERR '%s'\r\n", text);
    listener_client_schedule_write(&client->conn);
}

void nats_reject_client(struct nats_client *client, const char *reason)
{
    nats_send_error(client, "%s", reason);
    listener_close_after_flush(&client->conn);
}

static void send_text(struct nats_client *client, const char *text)
{
    myco_buf_bytes(&client->conn.out, text, strlen(text));
    listener_client_schedule_write(&client->conn);
}

void nats_send_ok(struct nats_client *client)
{
    if (client->is_verbose) send_text(client, "+OK\r\n");
}

void nats_admit_client(struct nats_client *client, const struct nats_admit_options *admission)
{
    client->is_authenticating = false;
    client->is_connected = true;
    client->credentials_set_ms = admission->credentials_set_ms;
    client->is_unrestricted = admission->is_unrestricted;
    client->is_verbose = admission->is_verbose;
    client->is_pedantic = admission->is_pedantic;
    client->wants_headers = admission->wants_headers;
    client->wants_no_responders = admission->wants_headers && admission->wants_no_responders;
    client->wants_no_echo = admission->wants_no_echo;
    snprintf(client->user, sizeof client->user, "%s", admission->user);
    nats_send_ok(client);
    listener_resume(&client->conn);
}

static void handle_connect(struct nats_client *client, struct myco_slice options)
{
    client->is_authenticating = true;
    listener_pause(&client->conn);
    client->server->events.connect(client, options, client->server->events.data);
}

/* Returns whether the client may send commands. With anonymous access, CONNECT is optional. */
static bool admit_if_allowed(struct nats_client *client)
{
    const struct nats_server *server = client->server;
    if (client->is_connected) return true;
    if (server->requires_auth || (client->conn.is_remote && !server->allows_remote_clients))
        return false;
    client->is_connected = client->is_unrestricted = true;
    return true;
}

/* Returns true for an inbox subject, unless it is a wildcard for all inboxes. An inbox needs no
 * permission, because only its owner and the receivers of its requests know its random name. */
static bool is_inbox(struct myco_slice subject)
{
    static const char prefix[] = "_INBOX.";
    size_t prefix_size = sizeof prefix - 1;
    const char *cursor = subject.data;
    return subject.size > prefix_size && memcmp(cursor, prefix, prefix_size) == 0 &&
           cursor[prefix_size] != '*' && cursor[prefix_size] != '>';
}

static bool check_permission(
    struct nats_client *client, bool is_write, struct myco_slice name, bool is_bucket)
{
    static char allowed, denied;
    const struct nats_events *events = &client->server->events;
    uint64_t key = (myco_hash(name.data, name.size) * 2 + is_bucket) * 2 + is_write;
    const char *cached_verdict = myco_map_get(&client->permission_cache, key);
    if (cached_verdict) return cached_verdict == &allowed;
    if (client->permission_cache.count >= NATS_PERMISSION_CACHE_MAX)
        myco_map_free(&client->permission_cache);
    bool is_allowed = events->is_allowed(client, is_write, name, is_bucket, events->data);
    if (!client->conn.is_closed)
        myco_map_put(&client->permission_cache, key, is_allowed ? &allowed : &denied);
    return is_allowed;
}

bool nats_can_access_subject(struct nats_client *client, bool is_write, struct myco_slice subject)
{
    return client->is_unrestricted || is_inbox(subject) ||
           check_permission(client, is_write, subject, false);
}

bool nats_can_access_bucket(struct nats_client *client, bool is_write, struct myco_slice name)
{
    return check_permission(client, is_write, name, true);
}

static void split_line(struct command_line *line, const uint8_t *cursor, const uint8_t *end)
{
    line->token_count = 0;
    while (cursor < end) {
        while (cursor < end && (*cursor == ' ' || *cursor == '\t')) cursor++;
        const uint8_t *start = cursor;
        while (cursor < end && *cursor != ' ' && *cursor != '\t') cursor++;
        if (cursor == start) return;
        if (line->token_count < LINE_TOKENS_MAX)
            line->tokens[line->token_count] = myco_bytes(start, (size_t)(cursor - start));
        if (++line->token_count > LINE_TOKENS_MAX) return;
    }
}

static bool token_equals(struct myco_slice token, const char *name)
{
    return token.size == strlen(name) && myco_strncasecmp(token.data, name, token.size) == 0;
}

bool nats_parse_number(struct myco_slice token, uint64_t *number)
{
    const char *cursor = token.data;
    *number = 0;
    for (size_t i = 0; i < token.size; i++) {
        if (cursor[i] < '0' || cursor[i] > '9' || i == 18) return false;
        *number = *number * 10 + (uint64_t)(cursor[i] - '0');
    }
    return token.size > 0;
}

/* Handles "PUB subject [reply] size" and "HPUB subject [reply] header_size size". Returns the bytes
 * consumed after the line, or 0 if the payload is incomplete. */
static size_t handle_pub(
    struct nats_client *client, const struct command_line *line, bool has_headers)
{
    unsigned size_count = has_headers ? 2 : 1, subject_count = line->token_count - 1 - size_count;
    uint64_t header_size = 0, size;
    if (line->token_count > LINE_TOKENS_MAX || (subject_count != 1 && subject_count != 2) ||
        !nats_parse_number(line->tokens[line->token_count - 1], &size) ||
        (has_headers && !nats_parse_number(line->tokens[line->token_count - 2], &header_size)) ||
        header_size > size) {
        nats_reject_client(client, "Parser Error");
        return 1;
    }
    if (size > client->server->options.payload_max) {
        nats_reject_client(client, "Maximum Payload Violation");
        return 1;
    }
    if ((size_t)(line->end - line->next) < size + 2) return 0;
    if (memcmp(line->next + size, "\r\n", 2) != 0) {
        nats_reject_client(client, "Parser Error");
        return 1;
    }
    struct myco_slice reply = subject_count == 2 ? line->tokens[2] : myco_bytes(NULL, 0);
    nats_publish(client, line->tokens[1], reply, myco_bytes(line->next, header_size),
        myco_bytes(line->next + header_size, size - header_size));
    return size + 2;
}

static void handle_sub(struct nats_client *client, const struct command_line *line)
{
    struct myco_slice empty = {NULL, 0};
    if (line->token_count != 3 && line->token_count != 4) {
        nats_reject_client(client, "Parser Error");
        return;
    }
    if (nats_subscribe(client, line->tokens[1], line->token_count == 4 ? line->tokens[2] : empty,
            line->tokens[line->token_count - 1]))
        nats_send_ok(client);
}

static void handle_unsub(struct nats_client *client, const struct command_line *line)
{
    uint64_t max_messages = 0;
    if (line->token_count < 2 || line->token_count > 3 ||
        (line->token_count == 3 && !nats_parse_number(line->tokens[2], &max_messages))) {
        nats_reject_client(client, "Parser Error");
        return;
    }
    nats_unsubscribe(client, line->tokens[1], max_messages);
    nats_send_ok(client);
}

static void handle_control_command(struct nats_client *client, const struct command_line *line)
{
    struct myco_slice verb = line->tokens[0];
    if (token_equals(verb, "PING")) {
        send_text(client, "PONG\r\n");
        if (client->has_stale_info) nats_send_info(client);
    } else if (token_equals(verb, "PONG")) {
        client->unanswered_pings = 0;
        nats_pull_directory_on_pong(client);
    } else if (token_equals(verb, "SUB")) {
        handle_sub(client, line);
    } else if (token_equals(verb, "UNSUB")) {
        handle_unsub(client, line);
    } else if (!token_equals(verb, "+OK")) {
        nats_reject_client(client, "Unknown Protocol Operation");
    }
}

/* Handles any command but CONNECT. Returns 1 + the bytes used after the line; 0 if incomplete. */
static size_t handle_command(struct nats_client *client, const struct command_line *line)
{
    struct myco_slice verb = line->tokens[0];
    bool has_headers = token_equals(verb, "HPUB");
    if (!admit_if_allowed(client)) {
        nats_reject_client(client, "Authorization Violation");
    } else if (has_headers || token_equals(verb, "PUB")) {
        size_t consumed = handle_pub(client, line, has_headers);
        return consumed ? consumed + 1 : 0;
    } else {
        handle_control_command(client, line);
    }
    return 1;
}

/* The fast path for the most common input: "PUB subject size" with its complete payload. Returns
 * the bytes consumed, or 0 for any other input. */
static size_t parse_simple_pub(struct nats_client *client, const uint8_t *start, const uint8_t *end)
{
    enum { HEAD_MAX = MYCO_SUBJECT_SIZE_MAX + 16, DIGITS_MAX = 8 };
    if (!client->is_connected || end - start < 4 || memcmp(start, "PUB ", 4) != 0) return 0;
    const uint8_t *subject = start + 4, *cursor = subject;
    const uint8_t *head_end = end - start > HEAD_MAX ? start + HEAD_MAX : end;
    while (cursor != head_end && *cursor > ' ') cursor++;
    if (cursor == subject || cursor == head_end || *cursor != ' ') return 0;
    const uint8_t *digits = ++cursor;
    size_t payload_size = 0;
    while (cursor < head_end && cursor - digits < DIGITS_MAX && *cursor >= '0' && *cursor <= '9')
        payload_size = payload_size * 10 + (size_t)(*cursor++ - '0');
    if (cursor == digits || payload_size > client->server->options.payload_max ||
        (size_t)(end - cursor) < payload_size + 4 || memcmp(cursor, "\r\n", 2) != 0 ||
        memcmp(cursor + 2 + payload_size, "\r\n", 2) != 0)
        return 0;
    struct myco_slice empty = {NULL, 0};
    nats_publish(client, myco_bytes(subject, (size_t)(digits - 1 - subject)), empty,
        myco_bytes(cursor + 2, 0), myco_bytes(cursor + 2, payload_size));
    return (size_t)(cursor - start) + payload_size + 4;
}

static bool can_keep_reading(const struct nats_client *client)
{
    return !client->conn.is_paused && !client->conn.is_ending && !client->conn.is_closed;
}

/* Parses one command and its payload. Returns the bytes consumed, or 0 if more input is needed. */
static size_t parse_command(struct nats_client *client, const uint8_t *cursor, const uint8_t *end)
{
    struct command_line line = {.end = end};
    size_t bytes_left = (size_t)(end - cursor), consumed = 1;
    const uint8_t *newline =
        memchr(cursor, '\n', bytes_left < WHOLE_LINE_MAX ? bytes_left : WHOLE_LINE_MAX);
    if (!newline && bytes_left >= WHOLE_LINE_MAX)
        nats_reject_client(client, "Maximum Control Line Exceeded");
    if (!newline) return 0;
    const uint8_t *line_end = newline > cursor && newline[-1] == '\r' ? newline - 1 : newline;
    line.next = newline + 1;
    split_line(&line, cursor, line_end);
    if (line.token_count && token_equals(line.tokens[0], "CONNECT")) {
        const uint8_t *json = (const uint8_t *)line.tokens[0].data + line.tokens[0].size;
        handle_connect(client, myco_bytes(json, (size_t)(line_end - json)));
    } else if (line.token_count) {
        consumed = handle_command(client, &line);
    }
    return consumed ? (size_t)(line.next - cursor) + consumed - 1 : 0;
}

/* Pauses the client to keep order, and returns true, unless it PUBs to the subject being stored. */
static bool pause_if_other_subject(struct nats_client *client, struct myco_slice input)
{
    const char *line_start = input.data;
    const char *subject_end = input.size > 4 && memcmp(line_start, "PUB ", 4) == 0
                                  ? memchr(line_start + 4, ' ', input.size - 4)
                                  : NULL;
    if (subject_end && (myco_hash(line_start + 4, (size_t)(subject_end - line_start) - 4) | 1) ==
                           client->no_reply_publish_subject_hash)
        return false;
    nats_pause_until_publishes_finish(client);
    return true;
}

size_t nats_parse_input(struct listener_client *conn, const uint8_t *bytes, size_t size)
{
    struct nats_client *client = (struct nats_client *)conn;
    const uint8_t *cursor = bytes, *end = bytes + size;
    if (client->is_disconnecting) listener_pause(conn);
    while (cursor < end && can_keep_reading(client)) {
        if (client->no_reply_publish_subject_hash &&
            pause_if_other_subject(client, myco_bytes(cursor, (size_t)(end - cursor))))
            break;
        size_t consumed = parse_simple_pub(client, cursor, end);
        if (!consumed) consumed = parse_command(client, cursor, end);
        if (client->conn.is_ending || client->conn.is_closed) return size; /* Discards the rest. */
        if (!consumed) break;
        cursor += consumed;
    }
    return (size_t)(cursor - bytes);
}
