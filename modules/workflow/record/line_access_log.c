/* Reads web server access logs in the "common" and "combined" formats of Apache and nginx. The
 * fields are client, ident, user, time, method, path, protocol, status, size, referrer and agent:
 * 192.0.2.7 - ana [20/Jul/2009:22:59:26 +0000] "GET /a?b=c HTTP/1.1" 200 134 "https://…"
 * "curl/8" */
#include <string.h>

#include "base/mem.h"
#include "platform/text.h"
#include "record/datetime.h"
#include "record/line.h"
#include "record/number.h"

enum {
    ACCESS_HOST, /* The virtual host, which some formats put first. */
    ACCESS_CLIENT,
    ACCESS_USER,
    ACCESS_TIME,
    ACCESS_METHOD,
    ACCESS_PATH,
    ACCESS_PROTOCOL,
    ACCESS_REQUEST, /* A request line that cannot be split. */
    ACCESS_STATUS,
    ACCESS_SIZE,
    ACCESS_REFERRER,
    ACCESS_AGENT,
    ACCESS_MORE,
    ACCESS_FIELD_COUNT
};
static const char *const field_names[ACCESS_FIELD_COUNT] = {"host", "client", "user", "time",
    "method", "path", "protocol", "request", "status", "size", "referrer", "agent", "more"};

struct access_reader {
    struct rec_line_reader reader;
    uint16_t field_ids[ACCESS_FIELD_COUNT];
};

/* Reads a quoted string, in which a backslash escapes the next character. */
static bool read_quoted(struct rec_line_cursor *cursor, struct myco_slice *text)
{
    bool has_escapes;
    if (!rec_line_accept(cursor, '"') || !rec_line_read_quoted(cursor, text, &has_escapes))
        return false;
    return cursor->pos == cursor->end || rec_line_accept(cursor, ' ');
}

static bool is_address(struct myco_slice token)
{
    const uint8_t *bytes = token.data;
    bool has_separator = false;
    for (size_t i = 0; i < token.size; i++) {
        bool is_digit = (bytes[i] >= '0' && bytes[i] <= '9') ||
                        ((bytes[i] | 32) >= 'a' && (bytes[i] | 32) <= 'f');
        if (!is_digit && bytes[i] != '.' && bytes[i] != ':') return false;
        has_separator |= !is_digit;
    }
    return has_separator;
}

/* Reads what precedes the time: an optional host, the client, and optionally ident and user. */
static bool read_client_fields(struct myco_slice *spans, struct rec_line_cursor *cursor)
{
    struct myco_slice first_token = rec_line_read_until(cursor, ' '), second;
    if (!first_token.size) return false;
    spans[ACCESS_CLIENT] = first_token;
    if (rec_line_peek(cursor) == '[') return true;
    second = rec_line_read_until(cursor, ' ');
    if (is_address(second) && !is_address(first_token)) {
        spans[ACCESS_HOST] = first_token;
        spans[ACCESS_CLIENT] = second;
        rec_line_read_until(cursor, ' ');
    }
    struct rec_line_cursor user_start = *cursor;
    rec_line_read_until(cursor, '[');
    if (cursor->pos < user_start.pos + 2 || cursor->pos == cursor->end) return false;
    spans[ACCESS_USER] =
        (struct myco_slice){cursor->batch->data + user_start.pos, cursor->pos - 2 - user_start.pos};
    cursor->pos--;
    return true;
}

/* Splits a request line such as "GET /path HTTP/1.1". */
static void split_request_line(struct myco_slice *spans, struct myco_slice request)
{
    const uint8_t *text = request.data, *end = text + request.size;
    const uint8_t *path = memchr(text, ' ', request.size);
    const uint8_t *protocol = path ? myco_memrchr(path, ' ', (size_t)(end - path)) : NULL;
    bool starts_with_method = path && path > text;
    for (const uint8_t *pos = text; starts_with_method && pos < path; pos++)
        starts_with_method = *pos >= 'A' && *pos <= 'Z';
    if (!starts_with_method) {
        spans[ACCESS_REQUEST] = request;
        return;
    }
    if (protocol == path) protocol = end;
    spans[ACCESS_METHOD] = (struct myco_slice){text, (size_t)(path - text)};
    spans[ACCESS_PATH] = (struct myco_slice){path + 1, (size_t)(protocol - path - 1)};
    if (protocol < end)
        spans[ACCESS_PROTOCOL] = (struct myco_slice){protocol + 1, (size_t)(end - protocol - 1)};
}

static bool locate_fields(struct myco_slice *spans, struct rec_line_cursor cursor)
{
    struct myco_slice request;
    if (!read_client_fields(spans, &cursor) || !rec_line_accept(&cursor, '[')) return false;
    spans[ACCESS_TIME] = rec_line_read_until(&cursor, ']');
    if (!rec_line_accept(&cursor, ' ') || !read_quoted(&cursor, &request)) return false;
    split_request_line(spans, request);
    spans[ACCESS_STATUS] = rec_line_read_until(&cursor, ' ');
    spans[ACCESS_SIZE] = rec_line_read_until(&cursor, ' ');
    if (!rec_is_all_digits(spans[ACCESS_STATUS])) return false;
    if (read_quoted(&cursor, &spans[ACCESS_REFERRER]))
        (void)read_quoted(&cursor, &spans[ACCESS_AGENT]); /* The user agent is optional. */
    spans[ACCESS_MORE] =
        (struct myco_slice){cursor.batch->data + cursor.pos, (size_t)(cursor.end - cursor.pos)};
    return true;
}

static bool is_empty_or_dash(struct myco_slice text)
{
    return !text.size || (text.size == 1 && *(const char *)text.data == '-');
}

static bool read_access_line(struct rec_line_reader *reader, struct rec_batch *batch,
    struct rec_row *row, uint32_t pos, uint32_t size)
{
    struct access_reader *access_reader = (struct access_reader *)reader;
    struct myco_slice field_texts[ACCESS_FIELD_COUNT] = {
        0}; /* Located first, so that a malformed line sets no field. */
    struct rec_datetime datetime;
    static const char pattern[] = "%d/%b/%Y:%H:%M:%S %z";
    if (!locate_fields(field_texts, (struct rec_line_cursor){batch, pos, pos + size}) ||
        !rec_datetime_parse(
            &datetime, (struct myco_slice){pattern, sizeof pattern - 1}, field_texts[ACCESS_TIME]))
        return false;
    for (int i = 0; i < ACCESS_FIELD_COUNT; i++) {
        if (is_empty_or_dash(field_texts[i])) continue;
        if (i == ACCESS_STATUS || i == ACCESS_SIZE)
            rec_put_number(batch, row, access_reader->field_ids[i], field_texts[i]);
        else
            rec_put_text(batch, row, access_reader->field_ids[i], field_texts[i]);
    }
    /* Set the time last: it may move the batch's data, into which the other texts point. */
    struct rec_cell *time = rec_ensure_field(batch, row, access_reader->field_ids[ACCESS_TIME]);
    char text[REC_DATETIME_TEXT_MAX];
    if (time)
        rec_set_text(batch, time, REC_TIMESTAMP,
            (struct myco_slice){text, rec_datetime_write(&datetime, text)});
    return true;
}

struct rec_line_reader *rec_access_log_reader_new(struct rec_keys *keys)
{
    struct access_reader *access = myco_alloc(sizeof *access);
    access->reader = (struct rec_line_reader){read_access_line, rec_line_reader_free};
    rec_declare_all(keys, access->field_ids, field_names, ACCESS_FIELD_COUNT);
    return &access->reader;
}
