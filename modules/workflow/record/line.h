/* Readers for structured log lines, such as `level=info msg="started"`. A reader sets a row's
 * fields from one line, which may be a line of the input or a string inside a record. */
#pragma once

#include "platform/optional_result.h"
#include "record/option.h"

struct rec_line_reader {
    /* Reads the batch's text at `pos`. On a mismatch, returns false and leaves the row as is. */
    bool (*read)(struct rec_line_reader *reader, struct rec_batch *batch, struct rec_row *row,
        uint32_t pos, uint32_t size);
    void (*free)(struct rec_line_reader *reader); /* Also frees the reader itself. */
};

/* Creates a reader for "logfmt", "syslog", "access" (web server logs), or "pattern", which needs
 * the option `pattern`. Fails with EINVAL for another format or an invalid option. */
int rec_line_reader_new(struct rec_line_reader **reader, const char *format, struct rec_keys *keys,
    struct rec_options options, struct myco_err *err);

struct rec_line_reader *rec_logfmt_reader_new(struct rec_keys *keys);
struct rec_line_reader *rec_syslog_reader_new(struct rec_keys *keys);
struct rec_line_reader *rec_access_log_reader_new(struct rec_keys *keys);
int rec_pattern_reader_new(struct rec_line_reader **reader, struct rec_keys *keys,
    struct rec_options options, struct myco_err *err);

/* The unread part of a line. It uses offsets because the batch's data may move. */
struct rec_line_cursor {
    const struct rec_batch *batch;
    uint32_t pos, end;
};

static inline uint8_t rec_line_peek(const struct rec_line_cursor *cursor)
{
    return cursor->pos < cursor->end ? cursor->batch->data[cursor->pos] : 0;
}

/* Skips the next byte if it is `byte`, and returns whether it was. */
MYCO_OPTIONAL_RESULT static inline bool rec_line_accept(
    struct rec_line_cursor *cursor, uint8_t byte)
{
    if (cursor->pos == cursor->end || cursor->batch->data[cursor->pos] != byte) return false;
    cursor->pos++;
    return true;
}

/* Reads from after an opening quote to the next unescaped quote. Returns false if there is none. */
static inline bool rec_line_read_quoted(
    struct rec_line_cursor *cursor, struct myco_slice *value, bool *escaped)
{
    uint32_t value_start = cursor->pos;
    *escaped = false;
    for (; cursor->pos < cursor->end; cursor->pos++) {
        uint8_t byte = cursor->batch->data[cursor->pos];
        if (byte == '"') {
            *value =
                (struct myco_slice){cursor->batch->data + value_start, cursor->pos - value_start};
            cursor->pos++;
            return true;
        }
        if (byte != '\\') continue;
        *escaped = true;
        if (++cursor->pos == cursor->end) break;
    }
    return false;
}

/* Returns the text up to `byte`, or up to the end, and advances past that byte. */
struct myco_slice rec_line_read_until(struct rec_line_cursor *cursor, uint8_t byte);

/* Sets a field to untyped text that is already in the batch's data. */
void rec_put_text(
    struct rec_batch *batch, struct rec_row *row, uint16_t id, struct myco_slice text);
/* Like rec_put_text(), but the field becomes a number if it is an integer without leading zeros. */
void rec_put_number(
    struct rec_batch *batch, struct rec_row *row, uint16_t id, struct myco_slice text);
/* Finds or adds a field that the input names. May move the row's cells. NULL if out of memory. */
struct rec_cell *rec_ensure_input_named_field(
    struct rec_batch *batch, struct rec_row *row, struct myco_slice name);
/* Sets a cell to untyped text that is already in the batch's data. */
void rec_set_untyped_text(
    struct rec_cell *cell, const struct rec_batch *batch, struct myco_slice text);
void rec_declare_all(struct rec_keys *keys, uint16_t *ids, const char *const *names, size_t count);

/* Frees a reader that owns no other memory. Use it as the reader's `free` callback. */
void rec_line_reader_free(struct rec_line_reader *reader);
