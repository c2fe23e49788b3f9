/* Parses each line into a record, with a line reader (line.h) or as plain text. A line that does
 * not match the format, such as part of a stack trace, gets the single field `line`. */
#include "record/line.h"

#include <string.h>

#include "base/mem.h"
#include "base/utf8.h"
#include "record/parser.h"

int rec_line_reader_new(struct rec_line_reader **reader, const char *format, struct rec_keys *keys,
    struct rec_options options, struct myco_err *err)
{
    static const struct {
        const char *format;
        struct rec_line_reader *(*create)(struct rec_keys *keys);
    } formats[] = {{"logfmt", rec_logfmt_reader_new}, {"syslog", rec_syslog_reader_new},
        {"access", rec_access_log_reader_new}};
    if (strcmp(format, "pattern") == 0) return rec_pattern_reader_new(reader, keys, options, err);
    for (size_t i = 0; i < sizeof formats / sizeof *formats; i++) {
        if (strcmp(formats[i].format, format) != 0) continue;
        int result = rec_options_read(options, NULL, NULL, NULL, err);
        if (result == 0) *reader = formats[i].create(keys);
        return result;
    }
    return myco_err(err, MYCO_EINVAL,
        "unknown line format '%s'; valid formats: logfmt, syslog, access, pattern", format);
}

void rec_line_reader_free(struct rec_line_reader *reader)
{
    myco_free(reader);
}

struct myco_slice rec_line_read_until(struct rec_line_cursor *cursor, uint8_t byte)
{
    const uint8_t *token_start = cursor->batch->data + cursor->pos;
    size_t token_size = cursor->end - cursor->pos;
    const uint8_t *delimiter = token_size ? memchr(token_start, byte, token_size) : NULL;
    if (delimiter) token_size = (size_t)(delimiter - token_start);
    cursor->pos += (uint32_t)token_size + (delimiter != NULL);
    return (struct myco_slice){token_start, token_size};
}

void rec_set_untyped_text(
    struct rec_cell *cell, const struct rec_batch *batch, struct myco_slice text)
{
    cell->offset = (uint32_t)((const uint8_t *)text.data - batch->data);
    cell->size = (uint32_t)text.size;
    cell->type = REC_STRING;
    cell->flags = REC_DIRTY | REC_UNTYPED;
}

void rec_put_text(struct rec_batch *batch, struct rec_row *row, uint16_t id, struct myco_slice text)
{
    struct rec_cell *cell = rec_ensure_field(batch, row, id);
    if (cell) rec_set_untyped_text(cell, batch, text);
}

struct rec_cell *rec_ensure_input_named_field(
    struct rec_batch *batch, struct rec_row *row, struct myco_slice name)
{
    uint16_t id = rec_intern_field_name(batch->keys, name);
    if (id != REC_NO_ID) return rec_ensure_field(batch, row, id);
    uint32_t key = rec_batch_add_key(batch, name);
    struct rec_cell *cell = batch->failed ? NULL : rec_cell_add(batch, row, REC_NO_ID);
    if (cell) cell->key_offset = key;
    return cell;
}

void rec_put_number(
    struct rec_batch *batch, struct rec_row *row, uint16_t id, struct myco_slice text)
{
    const uint8_t *digits = text.data;
    size_t digit_count = 0;
    while (digit_count < text.size && digits[digit_count] >= '0' && digits[digit_count] <= '9')
        digit_count++;
    struct rec_cell *cell = rec_ensure_field(batch, row, id);
    if (!cell) return;
    rec_set_untyped_text(cell, batch, text);
    if (!digit_count || digit_count < text.size || (digit_count > 1 && *digits == '0')) return;
    cell->type = REC_INTEGER;
    cell->flags = REC_DIRTY;
}

void rec_declare_all(struct rec_keys *keys, uint16_t *ids, const char *const *names, size_t count)
{
    for (size_t i = 0; i < count; i++) ids[i] = rec_intern_declared_name(keys, myco_str(names[i]));
}

struct line_parser {
    struct rec_parser parser;
    struct rec_line_reader *reader; /* NULL for plain lines. */
    uint16_t line_field_id;
};

static void read_line(
    struct line_parser *lines, struct rec_batch *batch, uint32_t pos, uint32_t size)
{
    struct rec_row *row = rec_row_add(batch, pos, size);
    if (!row) return;
    if (!myco_is_utf8(batch->data + pos, size) &&
        !(rec_has_mixed_encoding(batch) && rec_mixed_text_to_utf8(batch, &pos, &size))) {
        rec_fail_row(batch, row,
            "this line is not valid UTF-8; set the file's encoding, such as encoding = "
            "\"windows-1252\"");
        return;
    }
    if (lines->reader && lines->reader->read(lines->reader, batch, row, pos, size)) return;
    rec_put_text(batch, row, lines->line_field_id, (struct myco_slice){batch->data + pos, size});
}

static bool is_blank(const uint8_t *text, uint32_t size)
{
    while (size && (text[size - 1] == ' ' || text[size - 1] == '\t')) size--;
    return !size;
}

static int parse_lines(
    struct rec_parser *parser, struct rec_batch *batch, bool is_eof, struct myco_err *err)
{
    struct line_parser *line_parser = (struct line_parser *)parser;
    (void)err;
    while (batch->parsed < batch->input_size && !batch->failed) {
        uint32_t pos = batch->parsed, remaining = batch->input_size - pos;
        const uint8_t *end = memchr(batch->data + pos, '\n', remaining);
        if (!end && !is_eof) break;
        uint32_t size = end ? (uint32_t)(end - batch->data) - pos : remaining;
        batch->parsed = pos + size + (end != NULL);
        if (size && batch->data[pos + size - 1] == '\r') size--;
        if (!is_blank(batch->data + pos, size)) read_line(line_parser, batch, pos, size);
    }
    return 0;
}

static void free_lines(struct rec_parser *parser)
{
    struct line_parser *lines = (struct line_parser *)parser;
    if (lines->reader) lines->reader->free(lines->reader);
    myco_free(lines);
}

static int create_line_parser(struct rec_parser **parser, const struct rec_format *format,
    struct rec_keys *keys, struct rec_options options, struct myco_err *err)
{
    struct rec_line_reader *reader = NULL;
    int result = format == &rec_format_lines
                     ? rec_options_read(options, NULL, NULL, NULL, err)
                     : rec_line_reader_new(&reader, format->name, keys, options, err);
    if (result < 0) return result;
    struct line_parser *lines = myco_alloc(sizeof *lines);
    *lines =
        (struct line_parser){.parser = {.format = format, .parse = parse_lines, .free = free_lines},
            .reader = reader,
            .line_field_id = rec_intern_declared_name(keys, (struct myco_slice){"line", 4})};
    *parser = &lines->parser;
    return 0;
}

#define DEFINE_LINE_FORMAT(name)                                                                   \
    static int create_##name(struct rec_parser **parser, struct rec_keys *keys,                    \
        struct rec_options given, struct myco_err *err)                                            \
    {                                                                                              \
        return create_line_parser(parser, &rec_format_##name, keys, given, err);                   \
    }                                                                                              \
    const struct rec_format rec_format_##name = {#name, create_##name};

DEFINE_LINE_FORMAT(lines)
DEFINE_LINE_FORMAT(logfmt)
DEFINE_LINE_FORMAT(syslog)
DEFINE_LINE_FORMAT(access)
DEFINE_LINE_FORMAT(pattern)
