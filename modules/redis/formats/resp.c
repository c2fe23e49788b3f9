/* See resp.h. */
#include "redis/formats/resp.h"

#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "base/mem.h"

#define HEADER_SIZE_MAX        32 /* A longer header line cannot be a valid length. */
#define INT64_DIGITS_MAX       19 /* enough for any int64_t, and too few to overflow a uint64_t */
#define ERROR_MESSAGE_SIZE_MAX 400

bool myco_resp_number(struct myco_slice text, int64_t *number)
{
    const char *digits = text.data;
    bool is_negative = text.size && digits[0] == '-';
    uint64_t max_magnitude = is_negative ? UINT64_C(1) << 63 : INT64_MAX, sum = 0;
    if (text.size <= is_negative || text.size - is_negative > INT64_DIGITS_MAX) return false;
    if (digits[is_negative] == '0' && text.size > 1) return false;
    for (size_t i = is_negative; i < text.size; i++) {
        uint64_t digit = (uint64_t)(digits[i] - '0');
        if (digit > 9) return false;
        sum = sum * 10 + digit;
    }
    if (sum > max_magnitude) return false;
    *number = is_negative ? (int64_t)(0 - sum) : (int64_t)sum;
    return true;
}

static enum myco_resp_status protocol_error(struct myco_resp_reader *reader, const char *reason)
{
    reader->error = reason;
    return MYCO_RESP_INVALID;
}

/* Finds the line at `offset`, without its terminator. Returns false if it is incomplete. */
static bool find_line(struct myco_slice bytes, size_t offset, struct myco_slice *line, size_t *next)
{
    const char *line_start = (const char *)bytes.data + offset;
    const char *newline =
        offset < bytes.size ? memchr(line_start, '\n', bytes.size - offset) : NULL;
    if (!newline) return false;
    *next = (size_t)(newline - (const char *)bytes.data) + 1;
    *line = myco_bytes(
        line_start, (size_t)(newline - line_start) - (newline > line_start && newline[-1] == '\r'));
    return true;
}

/* Parses a header such as "*3" or "$5". Returns 1, or 0 if incomplete, or -1 if invalid. */
static int parse_header(struct myco_slice bytes, size_t offset, int64_t *number, size_t *next)
{
    struct myco_slice line;
    if (!find_line(bytes, offset, &line, next))
        return bytes.size - offset > HEADER_SIZE_MAX ? -1 : 0;
    struct myco_slice digits = {(const char *)line.data + 1, line.size ? line.size - 1 : 0};
    return line.size && myco_resp_number(digits, number) ? 1 : -1;
}

/* Fast path for "$1" to "$9999" and the like. Returns the header's end, or NULL for other input. */
static inline const char *parse_short_header(
    const char *at, const char *end, char type, size_t *number)
{
    if (end - at < (ptrdiff_t)sizeof "$9999\r\n" - 1 || at[0] != type) return NULL;
    size_t length = (size_t)(at[1] - '0');
    if (length < 1 || length > 9) return NULL;
    for (size_t i = 2; i < sizeof "$9999"; i++) {
        if (memcmp(at + i, "\r\n", 2) == 0) {
            *number = length;
            return at + i + 2;
        }
        size_t digit = (size_t)(at[i] - '0');
        if (digit > 9) break;
        length = length * 10 + digit;
    }
    return NULL;
}

static inline int parse_header_fast(
    struct myco_slice bytes, size_t offset, int64_t *number, size_t *next)
{
    const char *input = bytes.data;
    size_t length;
    const char *header_end =
        parse_short_header(input + offset, input + bytes.size, input[offset], &length);
    if (!header_end) return parse_header(bytes, offset, number, next);
    *number = (int64_t)length;
    *next = (size_t)(header_end - input);
    return 1;
}

/* The fast path for a small, complete command. Returns false if it must be read incrementally. */
static bool read_complete_command(struct myco_resp_reader *reader, struct myco_slice bytes)
{
    const char *start = bytes.data, *end = start + bytes.size;
    struct myco_resp_argument *arguments = reader->arguments;
    size_t count, size, sum = 0;
    const char *cursor = parse_short_header(start, end, '*', &count);
    if (!cursor || count > reader->capacity || count > reader->argument_count_max) return false;
    for (size_t i = 0; i < count; i++) {
        cursor = parse_short_header(cursor, end, '$', &size);
        if (!cursor || (size_t)(end - cursor) < size + 2) return false;
        arguments[i] = (struct myco_resp_argument){(size_t)(cursor - start), size};
        sum += size;
        cursor += size + 2;
    }
    if (sum > reader->argument_size_max || sum > reader->command_size_max) return false;
    reader->argument_count = reader->expected_count = (uint32_t)count;
    reader->total_size = sum;
    reader->offset = (size_t)(cursor - start);
    return true;
}

static bool grow_arguments(struct myco_resp_reader *reader)
{
    if (reader->argument_count < reader->capacity) return true;
    uint32_t capacity = reader->capacity ? reader->capacity * 2 : 8;
    void *grown_array = myco_try_realloc(reader->arguments, capacity * sizeof *reader->arguments);
    if (!grown_array) return false;
    reader->arguments = grown_array;
    reader->capacity = capacity;
    return true;
}

/* Skips an oversized argument. The command is then rejected, but the connection stays open. */
static enum myco_resp_status skip_argument(struct myco_resp_reader *reader, size_t size)
{
    reader->has_oversized_argument = true;
    reader->discard_bytes = size + 2;
    reader->arguments[reader->argument_count++] = (struct myco_resp_argument){reader->offset, 0};
    return reader->argument_count == reader->expected_count ? MYCO_RESP_COMMAND
                                                            : MYCO_RESP_INCOMPLETE;
}

#define BULK_SIZE_MAX (512 * 1024 * 1024) /* A larger length is a protocol error. */

/* Returns true if it has read an argument. Otherwise sets *status to the parser's result. */
static bool read_argument(
    struct myco_resp_reader *reader, struct myco_slice bytes, enum myco_resp_status *status)
{
    int64_t bulk_size;
    size_t data_offset;
    *status = MYCO_RESP_INCOMPLETE;
    if (reader->offset >= bytes.size) return false;
    if (((const char *)bytes.data)[reader->offset] != '$') {
        *status = protocol_error(reader, "expected '$'");
        return false;
    }
    int parse_status = parse_header_fast(bytes, reader->offset, &bulk_size, &data_offset);
    if (parse_status == 0) return false;
    if (parse_status < 0 || bulk_size < 0 || bulk_size > BULK_SIZE_MAX) {
        *status = protocol_error(reader, "invalid bulk length");
        return false;
    }
    if (!grow_arguments(reader)) {
        *status =
            protocol_error(reader, "out of memory while reading the arguments of a Redis command");
        return false;
    }
    if ((size_t)bulk_size > reader->argument_size_max ||
        reader->total_size + (size_t)bulk_size > reader->command_size_max) {
        reader->offset = data_offset;
        *status = skip_argument(reader, (size_t)bulk_size);
        return false;
    }
    if (bytes.size - data_offset < (size_t)bulk_size + 2) return false;
    reader->arguments[reader->argument_count++] =
        (struct myco_resp_argument){data_offset, (size_t)bulk_size};
    reader->total_size += (size_t)bulk_size;
    reader->offset = data_offset + (size_t)bulk_size + 2;
    return true;
}

static enum myco_resp_status read_inline_line(
    struct myco_resp_reader *reader, struct myco_slice bytes)
{
    struct myco_slice line;
    size_t next_line_offset;
    bool is_complete = find_line(bytes, 0, &line, &next_line_offset);
    if ((is_complete ? next_line_offset : bytes.size) > MYCO_RESP_INLINE_MAX)
        return protocol_error(reader, "too big inline request");
    if (!is_complete) return MYCO_RESP_INCOMPLETE;
    reader->offset = next_line_offset;
    return line.size ? MYCO_RESP_INLINE : MYCO_RESP_EMPTY;
}

__attribute__((noinline)) static enum myco_resp_status read_incrementally(
    struct myco_resp_reader *reader, struct myco_slice bytes)
{
    enum myco_resp_status status;
    int64_t count;
    if (!reader->expected_count) {
        if (*(const char *)bytes.data != '*') return read_inline_line(reader, bytes);
        int parsed = parse_header_fast(bytes, 0, &count, &reader->offset);
        if (parsed == 0) {
            reader->offset = 0;
            return MYCO_RESP_INCOMPLETE;
        }
        if (parsed < 0 || count > (int64_t)reader->argument_count_max)
            return protocol_error(reader, "invalid multibulk length");
        if (count <= 0) return MYCO_RESP_EMPTY;
        reader->expected_count = (uint32_t)count;
    }
    while (reader->argument_count < reader->expected_count)
        if (!read_argument(reader, bytes, &status)) return status;
    return MYCO_RESP_COMMAND;
}

enum myco_resp_status myco_resp_read(struct myco_resp_reader *reader, struct myco_slice bytes)
{
    if (!bytes.size || reader->discard_bytes) return MYCO_RESP_INCOMPLETE;
    if (!reader->expected_count && read_complete_command(reader, bytes)) return MYCO_RESP_COMMAND;
    return read_incrementally(reader, bytes);
}

void myco_resp_reader_reset(struct myco_resp_reader *reader)
{
    reader->offset = reader->discard_bytes = reader->total_size = 0;
    reader->argument_count = reader->expected_count = 0;
    reader->has_oversized_argument = false;
    if (reader->capacity > 1024) myco_resp_reader_free(reader);
}

void myco_resp_reader_free(struct myco_resp_reader *reader)
{
    myco_free(reader->arguments);
    reader->arguments = NULL;
    reader->capacity = 0;
}

static int hex_digit_value(char c)
{
    return c >= '0' && c <= '9' ? c - '0' : isxdigit((unsigned char)c) ? (c | 32) - 'a' + 10 : -1;
}

/* Decodes the escape after a backslash in double quotes. Returns how many characters it used. */
static size_t decode_escape(const char *at, const char *end, struct myco_buf *token)
{
    static const char names[] = "nrtba", bytes[] = "\n\r\t\b\a";
    const char *name = memchr(names, *at, sizeof names - 1);
    int high_nibble = *at == 'x' && end - at > 2 ? hex_digit_value(at[1]) : -1;
    int low_nibble = high_nibble >= 0 ? hex_digit_value(at[2]) : -1;
    if (low_nibble >= 0) {
        myco_buf_u8(token, (uint8_t)(high_nibble * 16 + low_nibble));
        return 3;
    }
    myco_buf_u8(token, (uint8_t)(name ? bytes[name - names] : *at));
    return 1;
}

/* Reads a quoted token, from after its opening quote. Returns NULL if it is not closed properly. */
static const char *read_quoted(const char *at, const char *end, char quote, struct myco_buf *token)
{
    while (at < end && *at != quote) {
        if (quote == '"' && *at == '\\' && at + 1 < end) {
            at++;
            at += decode_escape(at, end, token);
        } else if (quote == '\'' && *at == '\\' && at + 1 < end && at[1] == '\'') {
            myco_buf_u8(token, '\'');
            at += 2;
        } else {
            myco_buf_u8(token, (uint8_t)*at++);
        }
    }
    if (at == end) return NULL;
    at++;
    return at == end || isspace((unsigned char)*at) ? at : NULL;
}

static const char *read_token(const char *at, const char *end, struct myco_buf *token)
{
    while (at < end && !isspace((unsigned char)*at)) {
        if (*at == '"' || *at == '\'') return read_quoted(at + 1, end, *at, token);
        myco_buf_u8(token, (uint8_t)*at++);
    }
    return at;
}

bool myco_resp_parse_inline_command(struct myco_slice line, struct myco_buf *out)
{
    const char *cursor = line.data, *end = cursor + line.size;
    struct myco_buf tokens = {0}, token = {0};
    size_t token_count = 0;
    while (cursor) {
        while (cursor < end && isspace((unsigned char)*cursor)) cursor++;
        if (cursor == end) break;
        myco_buf_clear(&token);
        cursor = read_token(cursor, end, &token);
        if (cursor) myco_resp_bytes(&tokens, myco_buf_unchecked_slice(&token)), token_count++;
    }
    if (cursor && token_count) {
        myco_resp_array(out, token_count);
        myco_buf_bytes(out, tokens.data, tokens.size);
    }
    out->failed |= tokens.failed || token.failed;
    myco_buf_free(&tokens);
    myco_buf_free(&token);
    return cursor != NULL;
}

void myco_resp_command(struct myco_buf *out, const struct myco_slice *arguments, size_t count)
{
    myco_resp_array(out, count);
    for (size_t i = 0; i < count; i++) myco_resp_bytes(out, arguments[i]);
}

/* Extends `out` by `size` bytes, and returns their address, or NULL if the buffer has failed. */
static inline uint8_t *extend_buffer(struct myco_buf *out, size_t size)
{
    bool has_space = !out->failed && !out->size_max && size <= out->capacity - out->size;
    if (!has_space && !myco_buf_reserve(out, size)) return NULL;
    out->size += size;
    return out->data + out->size - size;
}

static inline uint8_t *put_line_end(uint8_t *at)
{
    at[0] = '\r';
    at[1] = '\n';
    return at + 2;
}

/* Appends a line such as "$123", and space for `extra_size` bytes. Returns that space, or NULL.
 * Every value has such a line, so it is formatted in place and without printf. */
static inline uint8_t *write_header(
    struct myco_buf *out, char type, int64_t number, size_t extra_size)
{
    uint64_t magnitude = number < 0 ? 0 - (uint64_t)number : (uint64_t)number;
    size_t header_size = number < 0 ? 3 : 2;
    for (uint64_t power = 10; power <= magnitude; power *= 10) header_size++;
    uint8_t *line = extend_buffer(out, header_size + 2 + extra_size);
    if (!line) return NULL;
    line[0] = (uint8_t)type;
    if (number < 0) line[1] = '-';
    uint8_t *digit = line + header_size - 1;
    for (; magnitude >= 10; magnitude /= 10) *digit-- = (uint8_t)('0' + magnitude % 10);
    *digit = (uint8_t)('0' + magnitude);
    return put_line_end(line + header_size);
}

static inline void put_line(uint8_t *at, struct myco_slice bytes)
{
    put_line_end(at + bytes.size);
    if (bytes.size) memcpy(at, bytes.data, bytes.size);
}

void myco_resp_text(struct myco_buf *out, const char *text)
{
    struct myco_slice line = myco_str(text);
    uint8_t *write_pos = extend_buffer(out, 1 + line.size + 2);
    if (!write_pos) return;
    *write_pos = '+';
    put_line(write_pos + 1, line);
}

void myco_resp_error(struct myco_buf *out, const char *format, ...)
{
    char text[ERROR_MESSAGE_SIZE_MAX];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    for (char *at = text; *at; at++)
        if (*at == '\r' || *at == '\n') *at = ' ';
    myco_buf_u8(out, '-');
    myco_buf_bytes(out, text, strlen(text));
    myco_buf_bytes(out, "\r\n", 2);
}

void myco_resp_integer(struct myco_buf *out, int64_t number)
{
    write_header(out, ':', number, 0);
}

void myco_resp_bytes(struct myco_buf *out, struct myco_slice bytes)
{
    uint8_t *write_pos = write_header(out, '$', (int64_t)bytes.size, bytes.size + 2);
    if (write_pos) put_line(write_pos, bytes);
}

void myco_resp_null(struct myco_buf *out, unsigned version)
{
    if (version == 3)
        myco_buf_bytes(out, "_\r\n", 3);
    else
        myco_buf_bytes(out, "$-1\r\n", 5);
}

void myco_resp_null_array(struct myco_buf *out, unsigned version)
{
    if (version == 3)
        myco_buf_bytes(out, "_\r\n", 3);
    else
        myco_buf_bytes(out, "*-1\r\n", 5);
}

void myco_resp_array(struct myco_buf *out, size_t count)
{
    write_header(out, '*', (int64_t)count, 0);
}

void myco_resp_set_header(struct myco_buf *out, size_t count, unsigned version)
{
    write_header(out, version == 3 ? '~' : '*', (int64_t)count, 0);
}

void myco_resp_map(struct myco_buf *out, size_t count, unsigned version)
{
    write_header(out, version == 3 ? '%' : '*', (int64_t)(version == 3 ? count : count * 2), 0);
}

void myco_resp_double(struct myco_buf *out, struct myco_slice text, unsigned version)
{
    if (version == 3) {
        myco_buf_u8(out, ',');
        myco_buf_bytes(out, text.data, text.size);
        myco_buf_bytes(out, "\r\n", 2);
    } else {
        myco_resp_bytes(out, text);
    }
}

struct myco_slice myco_resp_take_replies(struct myco_slice *replies, size_t count)
{
    const char *start = replies->data, *at = start, *end = start + replies->size;
    for (; count && at < end; count--) {
        char type = *at++;
        size_t number = 0;
        while (at < end && (unsigned)(*at - '0') < 10) number = number * 10 + (size_t)(*at++ - '0');
        bool is_null = at < end && *at == '-';
        while (at < end && *at++ != '\n') continue;
        if (type == '*' || type == '~' || type == '>') count += number;
        if (type == '%') count += 2 * number;
        if ((type == '$' || type == '=' || type == '!') && !is_null)
            at = end - at >= 2 && number <= (size_t)(end - at) - 2 ? at + number + 2 : end;
    }
    *replies = myco_bytes(at, (size_t)(end - at));
    return myco_bytes(start, (size_t)(at - start));
}
