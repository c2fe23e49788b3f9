/* Reads syslog lines. The priority <34> is facility * 8 + severity, and files usually omit it.
 *
 * - RFC 5424: <34>1 2003-10-11T22:14:15.003Z host su 77 ID47 [a@1 b="c"] text
 * - RFC 3164: <34>Oct 11 22:14:15 host su[77]: text
 * - Devices without a clock: <34>text
 * - Modern log files: 2026-12-24T18:30:00.123456+01:00 host su[77]: text */
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "platform/text.h"
#include "record/datetime.h"
#include "record/json_string.h"
#include "record/line.h"
#include "record/number.h"
#include "record/syslog_frames.h"

enum {
    SYSLOG_PRIORITY,
    SYSLOG_FACILITY,
    SYSLOG_SEVERITY,
    SYSLOG_TIME,
    SYSLOG_HOST,
    SYSLOG_APP,
    SYSLOG_PID,
    SYSLOG_MSGID,
    SYSLOG_DATA,
    SYSLOG_MESSAGE,
    SYSLOG_FIELD_COUNT
};
static const char *const field_names[SYSLOG_FIELD_COUNT] = {
    "priority", "facility", "severity", "time", "host", "app", "pid", "msgid", "data", "message"};
static const char *const facilities[] = {"kern", "user", "mail", "daemon", "auth", "syslog", "lpr",
    "news", "uucp", "cron", "authpriv", "ftp", "ntp", "audit", "alert", "clock", "local0", "local1",
    "local2", "local3", "local4", "local5", "local6", "local7"};
static const char *const severities[] = {
    "emerg", "alert", "crit", "err", "warning", "notice", "info", "debug"};

struct syslog_reader {
    struct rec_line_reader reader;
    uint16_t field_ids[SYSLOG_FIELD_COUNT];
};

struct line {
    struct syslog_reader *syslog_reader;
    struct rec_batch *batch;
    struct rec_row *row;
    struct rec_line_cursor cursor;
};

static void set_field(struct line *line, int field, struct myco_slice text)
{
    if (field == SYSLOG_PID)
        rec_put_number(line->batch, line->row, line->syslog_reader->field_ids[field], text);
    else
        rec_put_text(line->batch, line->row, line->syslog_reader->field_ids[field], text);
}

/* Sets a field to the next token, unless that is "-", which means absent. */
static void set_field_from_next_token(struct line *line, int field)
{
    struct myco_slice token = rec_line_read_until(&line->cursor, ' ');
    if (token.size && !(token.size == 1 && *(const char *)token.data == '-'))
        set_field(line, field, token);
}

static void set_string_field(struct line *line, int field, const char *name)
{
    struct rec_cell *cell =
        rec_ensure_field(line->batch, line->row, line->syslog_reader->field_ids[field]);
    if (cell) rec_set_text(line->batch, cell, REC_STRING, myco_str(name));
}

static bool read_priority(
    struct rec_line_cursor *cursor, struct myco_slice *digits, unsigned *priority)
{
    if (!rec_line_accept(cursor, '<')) return false;
    *digits = rec_line_read_until(cursor, '>');
    const uint8_t *bytes = digits->data;
    *priority = 0;
    for (size_t i = 0; i < digits->size; i++) {
        if (bytes[i] < '0' || bytes[i] > '9' || i == 3) return false;
        *priority = *priority * 10 + (bytes[i] - '0');
    }
    return digits->size && *priority < 192;
}

/* Reads the text of a time such as "Oct  9 22:14:15", with any fraction, year or zone. */
static bool read_rfc3164_time(struct rec_line_cursor *cursor, struct myco_slice *time)
{
    const uint8_t *text = cursor->batch->data + cursor->pos;
    if (cursor->end - cursor->pos < RFC3164_TIME_SIZE || !rec_syslog_month(text)) return false;
    uint32_t time_end = cursor->pos + RFC3164_TIME_SIZE;
    while (time_end < cursor->end && text[time_end - cursor->pos] != ' ') time_end++;
    *time = (struct myco_slice){text, time_end - cursor->pos};
    if (rec_syslog_may_have_suffix(text + time->size, cursor->end - time_end)) {
        size_t size = rec_syslog_suffix_read(text + time->size, cursor->end - time_end).size;
        time_end += (uint32_t)size;
        if (size) time->size += size - (text[time->size + size - 1] == ':');
    }
    cursor->pos = time_end + (time_end < cursor->end);
    return true;
}

static bool read_iso_time(struct rec_line_cursor *cursor, struct myco_slice *time)
{
    struct rec_datetime datetime;
    uint32_t time_start = cursor->pos;
    *time = rec_line_read_until(cursor, ' ');
    if (rec_datetime_read(&datetime, *time) && datetime.has_date && datetime.has_time) return true;
    cursor->pos = time_start;
    return false;
}

/* RFC 5424 */

/* Writes a value as a JSON string. In the input, \" \\ and \] are escapes for " \ and ]. */
static void write_value(struct myco_buf *json, struct myco_slice value)
{
    const uint8_t *text = value.data;
    size_t run_start = 0;
    myco_buf_u8(json, '"');
    for (size_t i = 0; i + 1 < value.size; i++) {
        if (text[i] != '\\' || !text[i + 1] || !strchr("\"\\]", text[i + 1])) continue;
        rec_json_escape(json, (struct myco_slice){text + run_start, i - run_start});
        run_start = ++i;
    }
    rec_json_escape(json, (struct myco_slice){text + run_start, value.size - run_start});
    myco_buf_u8(json, '"');
}

static struct myco_slice read_param_name(struct rec_line_cursor *cursor)
{
    uint32_t name_start = cursor->pos;
    while (cursor->pos < cursor->end && !strchr(" =]\"", cursor->batch->data[cursor->pos]))
        cursor->pos++;
    return (struct myco_slice){cursor->batch->data + name_start, cursor->pos - name_start};
}

/* A parameter of the structured data. The start of each element is also an entry, without a
 * name. */
struct structured_param {
    struct myco_slice id, name, value;
    size_t index;
    size_t id_index, name_index; /* Where the ID, and this name within it, first occurred. */
};

static bool read_parameters(struct rec_line_cursor *cursor, struct myco_buf *list)
{
    struct structured_param next = {0};
    bool has_escapes;
    while (rec_line_accept(cursor, '[')) {
        next.id = read_param_name(cursor);
        next.name = (struct myco_slice){0};
        myco_buf_bytes(list, &next, sizeof next);
        for (next.index++; rec_line_accept(cursor, ' '); next.index++) {
            next.name = read_param_name(cursor);
            if (!next.name.size || !rec_line_accept(cursor, '=') || !rec_line_accept(cursor, '"') ||
                !rec_line_read_quoted(cursor, &next.value, &has_escapes))
                return false;
            myco_buf_bytes(list, &next, sizeof next);
        }
        if (!rec_line_accept(cursor, ']')) return false;
    }
    return !list->failed && list->size;
}

static int compare_numbers(size_t a, size_t b)
{
    return (a > b) - (a < b);
}

static int compare_names(struct myco_slice a, struct myco_slice b)
{
    if (a.size != b.size || !a.size) return compare_numbers(a.size, b.size);
    return memcmp(a.data, b.data, a.size);
}

static int compare_by_name(const void *left, const void *right)
{
    const struct structured_param *a = left, *b = right;
    int order = compare_names(a->id, b->id);
    if (!order) order = compare_names(a->name, b->name);
    return order ? order : compare_numbers(a->index, b->index);
}

static int compare_by_first_occurrence(const void *left, const void *right)
{
    const struct structured_param *a = left, *b = right;
    int order = compare_numbers(a->id_index, b->id_index);
    if (!order) order = compare_numbers(a->name_index, b->name_index);
    return order ? order : compare_numbers(a->index, b->index);
}

/* Moves each repeated ID and name next to its first occurrence. Sorts, to avoid quadratic time. */
static void group_parameters(struct structured_param *params, size_t count)
{
    qsort(params, count, sizeof *params, compare_by_name);
    for (size_t i = 0; i < count; i++) {
        bool same_id = i && !compare_names(params[i].id, params[i - 1].id);
        bool same_name = same_id && !compare_names(params[i].name, params[i - 1].name);
        params[i].id_index = same_id ? params[i - 1].id_index : params[i].index;
        params[i].name_index = same_name ? params[i - 1].name_index : params[i].index;
    }
    qsort(params, count, sizeof *params, compare_by_first_occurrence);
}

/* Writes a name with its value, or with a list of values if the name is repeated. */
static void write_parameter(
    struct myco_buf *json, const struct structured_param *params, size_t count)
{
    rec_json_quote(json, params->name);
    myco_buf_bytes(json, ":[", count > 1 ? 2 : 1);
    for (size_t i = 0; i < count; i++) {
        if (i) myco_buf_u8(json, ',');
        write_value(json, params[i].value);
    }
    if (count > 1) myco_buf_u8(json, ']');
}

static void write_parameters(
    struct myco_buf *json, const struct structured_param *params, size_t count)
{
    myco_buf_u8(json, '{');
    for (size_t i = 0, end; i < count; i = end) {
        for (end = i + 1; end < count && params[end].name_index == params[i].name_index;) end++;
        if (params[i].name.size) {
            if (params[i - 1].name.size) myco_buf_u8(json, ',');
            write_parameter(json, params + i, end - i);
        } else {
            if (i) myco_buf_bytes(json, "},", 2);
            rec_json_quote(json, params[i].id);
            myco_buf_bytes(json, ":{", 2);
        }
    }
    myco_buf_bytes(json, "}}", 2);
}

/* Converts [id name="value" …][id …] to {"id":{"name":"value",…},…}. Returns false if malformed. */
static bool write_structured_data(struct myco_buf *json, struct rec_line_cursor *cursor)
{
    struct myco_buf parameter_array = {0};
    bool is_valid = read_parameters(cursor, &parameter_array);
    if (is_valid) {
        struct structured_param *params = (void *)parameter_array.data;
        group_parameters(params, parameter_array.size / sizeof *params);
        write_parameters(json, params, parameter_array.size / sizeof *params);
    }
    myco_buf_free(&parameter_array);
    return is_valid && !json->failed;
}

static void set_structured_data(struct line *line)
{
    struct myco_buf json = {0};
    struct rec_line_cursor cursor = line->cursor;
    if (rec_line_peek(&cursor) != '[') {
        set_field_from_next_token(line, SYSLOG_DATA);
        return;
    }
    if (write_structured_data(&json, &cursor)) {
        struct rec_cell *cell =
            rec_ensure_field(line->batch, line->row, line->syslog_reader->field_ids[SYSLOG_DATA]);
        if (cell) rec_set_text(line->batch, cell, REC_MAP, myco_buf_as_slice(&json));
        rec_line_accept(&cursor, ' ');
        line->cursor = cursor;
    }
    myco_buf_free(&json);
}

static void read_rfc5424_header(struct line *line)
{
    set_field_from_next_token(line, SYSLOG_HOST);
    set_field_from_next_token(line, SYSLOG_APP);
    set_field_from_next_token(line, SYSLOG_PID);
    set_field_from_next_token(line, SYSLOG_MSGID);
    set_structured_data(line);
}

/* RFC 3164 */

/* Flags for bytes that cannot be in a tag or host name. Most indicate JSON or key=value text. */
enum { ENDS_TAG = 1, ENDS_HOST = 2, ENDS_BOTH = 3 };
static const uint8_t delimiter_flags[256] = {[0] = ENDS_BOTH,
    ['\t'] = ENDS_BOTH,
    ['\n'] = ENDS_BOTH,
    ['\r'] = ENDS_BOTH,
    [0x1b] = ENDS_BOTH,
    [' '] = ENDS_BOTH,
    ['"'] = ENDS_BOTH,
    ['\''] = ENDS_BOTH,
    [','] = ENDS_BOTH,
    ['<'] = ENDS_BOTH,
    ['='] = ENDS_BOTH,
    ['['] = ENDS_BOTH,
    ['{'] = ENDS_BOTH,
    ['|'] = ENDS_BOTH,
    [':'] = ENDS_TAG,
    ['/'] = ENDS_HOST};

static inline void skip_to_delimiter(struct rec_line_cursor *cursor, uint8_t stop)
{
    const uint8_t *data = cursor->batch->data, *pos = data + cursor->pos, *end = data + cursor->end;
    while (pos < end && !(delimiter_flags[*pos] & stop)) pos++;
    cursor->pos = (uint32_t)(pos - data);
}

static bool is_letter(uint8_t byte)
{
    return (unsigned)((byte | 0x20) - 'a') < 26;
}

static bool is_log_level(struct myco_slice token)
{
    static const char *const levels[] = {
        "trace", "debug", "info", "notice", "warn", "warning", "error", "critical", "fatal"};
    for (size_t i = 0; i < sizeof levels / sizeof *levels; i++)
        if (strlen(levels[i]) == token.size && !myco_strncasecmp(levels[i], token.data, token.size))
            return true;
    return false;
}

/* Reads the tag: "app[pid]: ", "app: ", or "app[7] " as rsyslog forwards it. After a host name,
 * "app:text" is a tag too. Any other word, such as "12:30" or a URL, is part of the message. */
static bool read_app_and_pid(
    struct rec_line_cursor *cursor, bool has_host, struct myco_slice *app, struct myco_slice *pid)
{
    struct rec_line_cursor ahead = *cursor;
    skip_to_delimiter(&ahead, ENDS_TAG);
    *app = (struct myco_slice){cursor->batch->data + cursor->pos, ahead.pos - cursor->pos};
    if (!app->size || rec_is_all_digits(*app)) return false;
    *pid = rec_line_accept(&ahead, '[') ? rec_line_read_until(&ahead, ']') : (struct myco_slice){0};
    bool has_colon = rec_line_accept(&ahead, ':');
    if (rec_line_accept(&ahead, ' ')) {
        if (!has_colon && !rec_is_all_digits(*pid)) return false;
    } else if (!has_colon || !(ahead.pos == ahead.end || rec_is_all_digits(*pid) ||
                                 (has_host && is_letter(rec_line_peek(&ahead))))) {
        return false;
    }
    if (!has_host && !pid->size && is_log_level(*app)) return false;
    *cursor = ahead;
    return true;
}

/* Reads the next word if it can be a host name. A program that writes to a local socket omits the
 * host. A relay may join several names with slashes. */
static bool read_host(struct line *line)
{
    struct rec_line_cursor ahead = line->cursor;
    const uint8_t *text = ahead.batch->data + ahead.pos;
    size_t host_size;
    do {
        skip_to_delimiter(&ahead, ENDS_HOST);
        host_size = ahead.pos - line->cursor.pos;
        if (host_size && text[host_size - 1] == ':') return false;
    } while (host_size && rec_line_accept(&ahead, '/'));
    if (!rec_line_accept(&ahead, ' ') && ahead.pos < ahead.end) return false;
    line->cursor = ahead;
    if (host_size > 1 || (host_size && *text != '-'))
        set_field(line, SYSLOG_HOST, (struct myco_slice){text, host_size});
    return true;
}

/* Returns whether a year or zone follows an ISO 8601 time. If so, no host or tag is parsed. */
static bool has_time_suffix(struct rec_line_cursor cursor)
{
    const uint8_t *text = cursor.batch->data + cursor.pos - 1;
    size_t text_size = cursor.end - cursor.pos + 1;
    return rec_syslog_may_have_suffix(text, text_size) &&
           rec_syslog_suffix_read(text, text_size).size;
}

static void read_rfc3164_header(struct line *line, bool has_time)
{
    struct myco_slice app, pid;
    if (has_time && has_time_suffix(line->cursor)) return;
    bool has_host = has_time && read_host(line);
    if (!read_app_and_pid(&line->cursor, has_host, &app, &pid)) return;
    set_field(line, SYSLOG_APP, app);
    if (pid.size) set_field(line, SYSLOG_PID, pid);
}

/* Returns whether a host name and a syslog tag follow, which distinguishes syslog from other logs
 * that start with an ISO 8601 time. An all-capitals word such as INFO is not a host. */
static bool has_host_and_tag(struct rec_line_cursor cursor)
{
    struct myco_slice host = rec_line_read_until(&cursor, ' '), app, pid;
    const uint8_t *host_bytes = host.data;
    for (size_t i = 0; i < host.size; i++)
        if (host_bytes[i] >= 'a' && host_bytes[i] <= 'z')
            return read_app_and_pid(&cursor, true, &app, &pid);
    return false;
}

/* The functions below serve both syslog formats. */

static void set_priority(struct line *line, struct myco_slice digits, unsigned priority)
{
    rec_put_number(line->batch, line->row, line->syslog_reader->field_ids[SYSLOG_PRIORITY], digits);
    set_string_field(line, SYSLOG_FACILITY, facilities[priority / 8]);
    set_string_field(line, SYSLOG_SEVERITY, severities[priority % 8]);
}

static void mark_time_as_timestamp(struct line *line)
{
    struct rec_cell *cell =
        rec_ensure_field(line->batch, line->row, line->syslog_reader->field_ids[SYSLOG_TIME]);
    if (!cell) return;
    cell->type = REC_TIMESTAMP;
    cell->flags = REC_DIRTY;
}

static bool read_syslog_line(struct rec_line_reader *reader, struct rec_batch *batch,
    struct rec_row *row, uint32_t pos, uint32_t size)
{
    struct line line = {(struct syslog_reader *)reader, batch, row, {batch, pos, pos + size}};
    struct rec_line_cursor *cursor = &line.cursor, version;
    struct myco_slice digits = {0}, time;
    unsigned priority = 0;
    if (rec_line_peek(cursor) == '<' && !read_priority(cursor, &digits, &priority)) return false;
    version = *cursor;
    bool is_rfc5424 =
        digits.size && rec_line_accept(&version, '1') && rec_line_accept(&version, ' ');
    if (is_rfc5424) *cursor = version;
    bool has_iso_time = read_iso_time(cursor, &time);
    bool has_time = has_iso_time || (!is_rfc5424 && read_rfc3164_time(cursor, &time));
    if (has_iso_time && !digits.size && !has_host_and_tag(*cursor)) return false;
    if (!has_time && is_rfc5424 && !(rec_line_accept(cursor, '-') && rec_line_accept(cursor, ' ')))
        return false;
    if (!has_time && !digits.size) return false;
    uint32_t time_offset = has_time ? (uint32_t)((const uint8_t *)time.data - batch->data) : 0;
    if (digits.size) set_priority(&line, digits, priority); /* May reallocate batch->data. */
    time.data = batch->data + time_offset;
    if (has_time) set_field(&line, SYSLOG_TIME, time);
    if (has_iso_time) mark_time_as_timestamp(&line);
    if (is_rfc5424)
        read_rfc5424_header(&line);
    else
        read_rfc3164_header(&line, has_time);
    /* RFC 5424 allows a byte-order mark before a UTF-8 message. */
    if (cursor->end - cursor->pos >= 3 && memcmp(batch->data + cursor->pos, "\xef\xbb\xbf", 3) == 0)
        cursor->pos += 3;
    if (cursor->pos < cursor->end)
        set_field(&line, SYSLOG_MESSAGE,
            (struct myco_slice){batch->data + cursor->pos, cursor->end - cursor->pos});
    return true;
}

struct rec_line_reader *rec_syslog_reader_new(struct rec_keys *keys)
{
    struct syslog_reader *syslog = myco_alloc(sizeof *syslog);
    syslog->reader = (struct rec_line_reader){read_syslog_line, rec_line_reader_free};
    rec_declare_all(keys, syslog->field_ids, field_names, SYSLOG_FIELD_COUNT);
    return &syslog->reader;
}
