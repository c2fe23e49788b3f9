/* The `json` format of the step `parse`. */
#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "record/field_ref.h"
#include "record/json.h"
#include "record/text_parser.h"
#include "record/value.h"

struct json_text_parser {
    struct rec_text_parser base;
    struct rec_cell *cells; /* The fields of the most recently parsed object. */
    uint32_t capacity;
    char error[120];
};

static const char *describe_json_error(
    struct json_text_parser *format, const struct rec_json_parser *json, uint32_t begin)
{
    snprintf(format->error, sizeof format->error, "invalid JSON: %s at character %u",
        json->error_message, json->error_offset - begin + 1);
    return format->error;
}

static bool check_end_of_text(
    struct rec_json_parser *json, uint32_t pos, uint32_t begin, uint32_t size)
{
    if (!pos) return false;
    pos = rec_json_skip_space(json, pos);
    json->error_offset = pos;
    json->error_message = "expected the end of the string after the JSON value";
    return pos == begin + size;
}

static bool is_object(const struct rec_batch *batch, struct rec_cell text)
{
    const char *pos = (const char *)batch->data + text.offset, *end = pos + text.size;
    while (pos < end && strchr(" \t\r\n", *pos) && *pos) pos++;
    return pos < end && *pos == '{';
}

/* Copies the parsed cells out of the batch, where extending the row would overwrite them. */
static bool save_cells(struct json_text_parser *format, const struct rec_json_parser *json)
{
    if (json->cell_count > format->capacity) {
        struct rec_cell *larger =
            myco_try_realloc(format->cells, json->cell_count * sizeof *larger);
        if (!larger) return false;
        format->cells = larger;
        format->capacity = json->cell_count;
    }
    if (json->cell_count)
        memcpy(format->cells, json->batch->cells + json->batch->cell_count,
            json->cell_count * sizeof *format->cells);
    return true;
}

static const char *parse_fields(struct rec_text_parser *base, struct rec_batch *batch,
    struct rec_row *row, struct rec_cell text)
{
    struct json_text_parser *parser = (struct json_text_parser *)base;
    struct rec_json_parser json = {.batch = batch};
    uint32_t copy_offset = rec_batch_add_padded(batch, rec_cell_text(batch, text)),
             pos = batch->failed ? 0 : rec_json_skip_space(&json, copy_offset);
    if (batch->failed) return "out of memory";
    if (!check_end_of_text(&json, rec_json_parse_object(&json, pos), copy_offset, text.size))
        return describe_json_error(parser, &json, copy_offset);
    if (!save_cells(parser, &json)) return "out of memory";
    for (uint32_t i = 0; i < json.cell_count; i++) {
        struct rec_cell *parsed = &parser->cells[i];
        struct rec_cell *cell = parsed->id == REC_NO_ID ? rec_cell_add(batch, row, REC_NO_ID)
                                                        : rec_ensure_field(batch, row, parsed->id);
        if (!cell) return "the record has too many fields";
        rec_cell_assign(cell, *parsed);
        cell->key_offset = parsed->key_offset;
    }
    if (row->shape_id == REC_SHAPE_UNKNOWN) rec_remove_duplicate_fields(batch, row);
    return NULL;
}

static const char *parse_value(struct rec_text_parser *base, struct rec_batch *batch,
    struct rec_cell text, struct rec_cell *cell)
{
    struct rec_json_parser json = {.batch = batch};
    uint32_t copy_offset = rec_batch_add_padded(batch, rec_cell_text(batch, text)),
             pos = batch->failed ? 0 : rec_json_skip_space(&json, copy_offset);
    if (batch->failed) return "out of memory";
    if (!check_end_of_text(&json, rec_json_parse_value(&json, pos, cell), copy_offset, text.size))
        return describe_json_error((struct json_text_parser *)base, &json, copy_offset);
    return NULL;
}

static void free_parser(struct rec_text_parser *format)
{
    myco_free(((struct json_text_parser *)format)->cells);
    myco_free(format);
}

static int create_parser(struct rec_text_parser **format, struct rec_keys *keys,
    struct rec_options options, struct myco_err *err)
{
    (void)keys;
    int result = rec_options_read(options, NULL, NULL, NULL, err);
    if (result) return result;
    struct json_text_parser *created = myco_alloc(sizeof *created);
    created->base = (struct rec_text_parser){parse_fields, parse_value, is_object, free_parser};
    *format = &created->base;
    return 0;
}

const struct rec_text_parser_kind rec_parse_json = {"json", create_parser};
