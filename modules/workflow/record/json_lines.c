/* Parses JSON Lines: one object per line. An invalid line only becomes a failed row. */
#include "base/err.h"
#include "base/mem.h"
#include "base/utf8.h"
#include "platform/text.h"
#include "record/json.h"
#include "record/parser.h"

/* Returns the offset after the last complete line. At the end of the input, the last line needs no
 * newline: one is written into the padding, outside the input. */
static uint32_t find_complete_lines_end(struct rec_batch *batch, bool is_eof)
{
    if (is_eof) {
        if (batch->input_size > batch->parsed) batch->data[batch->input_size] = '\n';
        return batch->input_size;
    }
    uint32_t scan_start = batch->scanned_end > batch->parsed ? batch->scanned_end : batch->parsed;
    const uint8_t *newline =
        myco_memrchr(batch->data + scan_start, '\n', batch->input_size - scan_start);
    batch->scanned_end = batch->input_size;
    return newline ? (uint32_t)(newline - batch->data) + 1 : batch->parsed;
}

static uint32_t find_line_end(const struct rec_batch *batch, uint32_t pos)
{
    const uint8_t *newline = memchr(batch->data + pos, '\n', batch->input_size + 1 - pos);
    return (uint32_t)(newline - batch->data);
}

/* Parses a line of mixed-encoding input again, converted to UTF-8. Returns true on success. */
static __attribute__((noinline)) bool read_converted(
    struct rec_batch *batch, struct rec_row *row, uint32_t pos, uint32_t end)
{
    struct rec_json_parser json = {.batch = batch, .is_single_line = true};
    uint32_t size = end - pos;
    if (!rec_has_mixed_encoding(batch) || myco_is_utf8(batch->data + pos, size)) return false;
    if (!rec_mixed_text_to_utf8(batch, &pos, &size)) return false;
    end = rec_json_parse_object(&json, pos);
    if (!end || rec_json_skip_space(&json, end) != pos + size) return false;
    rec_json_finish_row(&json, row);
    return true;
}

/* Reads the line at batch->parsed. Returns false if memory runs out. */
static bool read_line(struct rec_batch *batch, struct rec_json_parser *json)
{
    uint32_t line_start = batch->parsed, pos = rec_json_skip_space(json, line_start);
    if (batch->data[pos] == '\n') {
        batch->parsed = pos + 1;
        return true;
    }
    struct rec_row *row = rec_row_add(batch, line_start, 0);
    if (!row) return false;
    uint32_t object_end = rec_json_parse_object(json, pos);
    if (object_end && batch->data[object_end] != '\n')
        object_end = rec_json_skip_space(json, object_end);
    if (object_end && batch->data[object_end] != '\n') {
        json->error_offset = object_end;
        json->error_message = "expected the end of the line after the JSON object";
        object_end = 0;
    }
    if (object_end)
        rec_json_finish_row(json, row);
    else
        object_end = find_line_end(batch, pos);
    batch->parsed = object_end + 1;
    row->line_size =
        object_end - line_start - (object_end > line_start && batch->data[object_end - 1] == '\r');
    if (json->error_message && !read_converted(batch, row, pos, object_end)) {
        char reason[256];
        rec_json_format_error(json, reason, sizeof reason);
        rec_fail_row(batch, row, "%s", reason);
    }
    json->error_message = NULL;
    return !batch->failed;
}

static int parse_json_lines(
    struct rec_parser *parser, struct rec_batch *batch, bool is_eof, struct myco_err *err)
{
    (void)parser;
    struct rec_json_parser json = {.batch = batch, .is_single_line = true};
    if (!batch->data) return 0;
    uint32_t lines_end = find_complete_lines_end(batch, is_eof);
    if (batch->input_offset + batch->parsed == 0 && lines_end >= 3 &&
        memcmp(batch->data, "\xef\xbb\xbf", 3) == 0)
        batch->parsed = 3;
    rec_count_parsed_lines(batch);
    while (batch->parsed < lines_end) {
        if (!read_line(batch, &json))
            return myco_err(err, MYCO_ENOMEM, "out of memory while reading JSON records");
        if (batch->parsed > batch->input_size) break; /* The last line had no real newline. */
        batch->counted_size = batch->parsed;
        batch->counted_lines++;
    }
    if (batch->parsed > batch->input_size) batch->parsed = batch->input_size;
    return 0;
}

static void free_lines(struct rec_parser *parser)
{
    myco_free(parser);
}

static int create_json_lines_parser(struct rec_parser **parser, struct rec_keys *keys,
    struct rec_options given, struct myco_err *err)
{
    (void)keys;
    if (given.item_count)
        return myco_err(
            err, MYCO_EINVAL, "%s: this option is not supported for JSON lines", given.items->name);
    *parser = myco_alloc(sizeof **parser);
    **parser = (struct rec_parser){&rec_format_jsonl, parse_json_lines, free_lines};
    return 0;
}

const struct rec_format rec_format_jsonl = {"jsonl", create_json_lines_parser};
