/* The `csv` format of the step `parse`: reads a string as one CSV row. */
#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "record/csv.h"
#include "record/text_parser.h"
#include "record/value.h"

struct csv_text_parser {
    struct rec_text_parser base;
    struct settings {
        char *separator;
    } settings;
    struct rec_csv_dialect dialect;
    struct rec_csv_row row;
    char error[80];
    size_t column_count;
    uint16_t field_ids[];
};

static const char *parse_fields(struct rec_text_parser *base, struct rec_batch *batch,
    struct rec_row *row, struct rec_cell text)
{
    struct csv_text_parser *format = (struct csv_text_parser *)base;
    if (rec_csv_read_row(&format->row, &format->dialect, rec_cell_text(batch, text), 0, true, 0) !=
        REC_ROW_COMPLETE)
        return "not a valid CSV row";
    if (format->row.count != format->column_count || format->row.end_offset < text.size) {
        snprintf(format->error, sizeof format->error,
            "the row has %u values%s, but there are %zu columns", format->row.count,
            format->row.end_offset < text.size ? " in its first line" : "", format->column_count);
        return format->error;
    }
    for (size_t i = 0; i < format->column_count; i++) {
        struct rec_csv_field field = format->row.fields[i];
        struct rec_cell value = {
            .type = REC_STRING, .offset = text.offset + field.offset, .size = field.size};
        uint8_t *out = field.has_escapes ? rec_batch_reserve(batch, field.size) : NULL;
        if (out) {
            value.size = rec_csv_unescape(
                out, batch->data + value.offset, value.size, field.is_quoted, &format->dialect);
            value.offset = rec_batch_commit_reserved(batch, value.size);
        }
        struct rec_cell *cell = rec_ensure_field(batch, row, format->field_ids[i]);
        if (!cell) return "the record has too many fields";
        cell->offset = value.offset;
        cell->size = value.size;
        cell->type = field.size || field.is_quoted ? REC_STRING : REC_NULL;
        cell->flags = REC_DIRTY | REC_UNTYPED;
    }
    return NULL;
}

static const struct myco_option scalar_options[] = {
    {"separator", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct settings, separator), .default_text = ",",
        .doc = "character that separates values"},
    {0}};

static void free_parser(struct rec_text_parser *base)
{
    struct csv_text_parser *format = (struct csv_text_parser *)base;
    myco_options_release(scalar_options, &format->settings);
    myco_free(format->row.fields);
    myco_free(format);
}

static int read_columns(struct csv_text_parser *format, struct rec_keys *keys,
    struct rec_options options, struct myco_err *err)
{
    const struct rec_option *option;
    int result = rec_options_require(options, "columns", "specify the column names, in order", err);
    for (size_t cursor = 0; !result && (option = rec_options_next(options, "columns", &cursor));) {
        format->field_ids[format->column_count] = rec_intern_declared_name(keys, option->value);
        if (format->field_ids[format->column_count++] == REC_NO_ID)
            result = myco_err(err, MYCO_EINVAL, "there are too many distinct field names");
    }
    if (!result && strlen(format->settings.separator) != 1)
        result = myco_err(err, MYCO_EINVAL, "separator must be one character, such as ';'");
    format->dialect =
        (struct rec_csv_dialect){.separator = (uint8_t)*format->settings.separator, .quote = '"'};
    return result;
}

static int create_parser(struct rec_text_parser **format, struct rec_keys *keys,
    struct rec_options options, struct myco_err *err)
{
    static const char *const list_names[] = {"columns", NULL};
    struct csv_text_parser *created =
        myco_alloc(sizeof *created + (options.item_count + 1) * sizeof *created->field_ids);
    created->base = (struct rec_text_parser){.parse_fields = parse_fields, .free = free_parser};
    int result = rec_options_read(options, scalar_options, &created->settings, list_names, err);
    if (!result) result = read_columns(created, keys, options, err);
    *format = &created->base;
    return result;
}

const struct rec_text_parser_kind rec_parse_csv = {"csv", create_parser};
