/* The step `parse` turns a structured string, such as JSON in a message, into fields:
 *
 * - { "parse", field = "message", as = "json" } turns {"message":"{\"id\":1}"} into {"id":1}.
 * - With into = "log", the result is a nested map instead, such as {"log":{"id":1}}.
 *
 * The formats are implemented in parse_*.c and line_*.c. */
#include "record/text_parser.h"

#include <string.h>

#include "base/mem.h"
#include "record/builtin_steps.h"
#include "record/value.h"
#include "record/value_steps.h"
#include "record/writer.h"

struct parse_step {
    struct rec_step step;
    struct parse_options {
        char *field, *format, *into;
        bool keep;
        enum rec_otherwise otherwise;
    } options;
    struct rec_field_ref source;
    struct rec_lookup target_field;
    struct rec_text_parser *parser;
    struct myco_buf json_scratch;
};

/* Parses the fields into a temporary row, and converts that row to a map. */
static const char *read_as_map(
    struct parse_step *parse, struct rec_batch *batch, struct rec_cell text, struct rec_cell *value)
{
    struct rec_row *row = rec_row_add(batch, 0, 0);
    if (!row) return "out of memory";
    const char *error = parse->parser->parse_fields(parse->parser, batch, row, text);
    myco_buf_clear(&parse->json_scratch);
    if (!error) rec_write_json_row(&parse->json_scratch, batch, row);
    batch->row_count--;
    if (error) return error;
    *value = rec_copy_string(batch, myco_buf_unchecked_slice(&parse->json_scratch));
    value->type = REC_MAP;
    batch->failed |= parse->json_scratch.failed;
    return NULL;
}

static const char *parse_field_text(
    struct parse_step *parse, struct rec_batch *batch, struct rec_cell text, struct rec_cell *value)
{
    if (parse->parser->parse_value)
        return parse->parser->parse_value(parse->parser, batch, text, value);
    return read_as_map(parse, batch, text, value);
}

/* Stores the parsed value in the field `into`, or else in place of the text. */
static void store_value(
    struct parse_step *parse, struct rec_batch *batch, struct rec_row *row, struct rec_cell value)
{
    if (!parse->options.into) {
        rec_ref_set(&parse->source, batch, row, value);
        return;
    }
    if (!parse->options.keep) rec_ref_remove(&parse->source, batch, row);
    rec_lookup_set(&parse->target_field, batch, row, value);
}

/* Adds the parsed fields to the row. First removes the source field, whose name one may reuse. */
static const char *merge_parsed_fields(
    struct parse_step *parse, struct rec_batch *batch, struct rec_row *row, struct rec_cell text)
{
    int index = rec_lookup_find(&parse->source.full_name, batch, row);
    struct rec_cell original_cell = {0};
    if (index >= 0 && !parse->options.keep) {
        original_cell = batch->cells[row->first_cell + (uint32_t)index];
        rec_remove_field(batch, row, index);
    }
    const char *error = parse->parser->parse_fields(parse->parser, batch, row, text);
    if (error && original_cell.type != REC_ABSENT)
        batch->cells[row->first_cell + (uint32_t)index] = original_cell;
    else if (!error && index < 0 && !parse->options.keep)
        rec_ref_remove(&parse->source, batch, row);
    return error;
}

static bool should_merge_fields(
    const struct parse_step *parse, const struct rec_batch *batch, struct rec_cell text)
{
    if (parse->options.into || !parse->parser->parse_fields) return false;
    return !parse->parser->has_fields || parse->parser->has_fields(batch, text);
}

static void parse_row(struct parse_step *parse, struct rec_batch *batch, uint32_t index)
{
    struct rec_cell original = rec_ref_value(&parse->source, batch, &batch->rows[index]),
                    value = original;
    struct rec_cell text = rec_cell_unescaped(batch, original);
    bool is_text = text.type >= REC_INTEGER && text.type <= REC_LIST, is_merged = false;
    const char *error = is_text ? NULL : "cannot parse the field: the value is not a string";
    if (rec_is_null(text) || batch->failed) return;
    if (is_text && (is_merged = should_merge_fields(parse, batch, text)))
        error = merge_parsed_fields(parse, batch, &batch->rows[index], text);
    else if (is_text)
        error = parse_field_text(parse, batch, text, &value); /* This may move the rows. */
    struct rec_row *row = &batch->rows[index];
    if (error) {
        value = original; /* The parser may have partly overwritten it. */
        rec_handle_invalid(
            parse->options.otherwise, batch, row, &value, "%s: %s", parse->options.field, error);
        if (value.type == REC_NULL) store_value(parse, batch, row, value);
    } else if (!is_merged) {
        store_value(parse, batch, row, value);
    }
}

static void run_parse_step(struct rec_step *step, struct rec_batch *batch)
{
    for (uint32_t i = 0, count = batch->row_count; i < count && !batch->failed; i++)
        if (!batch->rows[i].flags) parse_row((struct parse_step *)step, batch, i);
}

static const struct myco_option scalar_options[] = {
    {"field", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct parse_options, field),
        .doc = "field that contains the string to parse"},
    {"as", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct parse_options, format),
        .doc = "format of the string to parse, such as json or csv"},
    {"into", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct parse_options, into),
        .doc = "field in which to store the parsed result"},
    {"keep", MYCO_OPTION_BOOL, MYCO_OPTION_AT(struct parse_options, keep),
        .doc = "keep the original string in its field"},
    REC_OTHERWISE_OPTION(struct parse_options), {0}};

static void free_parse(struct rec_step *step)
{
    struct parse_step *parse = (struct parse_step *)step;
    if (parse->parser) parse->parser->free(parse->parser);
    rec_ref_free(&parse->source);
    myco_buf_free(&parse->json_scratch);
    myco_options_release(scalar_options, &parse->options);
    myco_free(parse);
}

static int create_text_parser(
    struct parse_step *parse, struct rec_keys *keys, struct rec_options given, struct myco_err *err)
{
    static const struct rec_text_parser_kind *const kinds[] = {&rec_parse_json, &rec_parse_logfmt,
        &rec_parse_pattern, &rec_parse_csv, &rec_parse_time, &rec_parse_access, &rec_parse_syslog};
    for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++)
        if (strcmp(kinds[i]->name, parse->options.format) == 0)
            return kinds[i]->create(&parse->parser, keys, given, err);
    return myco_err(err, MYCO_EINVAL,
        "the option `as` has an unknown format '%s'; valid formats: json, logfmt, pattern, csv, "
        "time, access, syslog",
        parse->options.format);
}

static int configure_step(struct parse_step *parse, struct rec_keys *keys, struct rec_options own,
    struct rec_options others, struct myco_err *err)
{
    int result = rec_options_read(own, scalar_options, &parse->options, NULL, err);
    if (!result)
        result = rec_options_require(
            own, "field", "specify the field that contains the string to parse", err);
    if (!result)
        result =
            rec_options_require(own, "as", "specify the format of the string, such as json", err);
    if (!result) result = rec_ref_init(&parse->source, keys, myco_str(parse->options.field), err);
    if (!result && parse->options.into)
        result = rec_lookup_init(&parse->target_field, keys, myco_str(parse->options.into), err);
    return result ? result : create_text_parser(parse, keys, others, err);
}

static int create_parse_step(
    struct rec_step **step, struct rec_keys *keys, struct rec_options given, struct myco_err *err)
{
    struct rec_option *sorted = myco_alloc((given.item_count + 1) * sizeof *sorted);
    size_t option_count = 0;
    for (size_t i = 0; i < given.item_count; i++)
        if (myco_options_find(scalar_options, given.items[i].name))
            sorted[option_count++] = given.items[i];
    struct rec_options own_options = {sorted, option_count},
                       others = {sorted + option_count, given.item_count - option_count};
    for (size_t i = 0; i < given.item_count; i++)
        if (!myco_options_find(scalar_options, given.items[i].name))
            sorted[option_count++] = given.items[i];
    struct parse_step *parse = myco_alloc(sizeof *parse);
    parse->step = (struct rec_step){run_parse_step, free_parse};
    int result = configure_step(parse, keys, own_options, others, err);
    myco_free(sorted);
    return rec_step_finish_init(step, &parse->step, result);
}

const struct rec_step_kind rec_step_parse = {"parse", create_parse_step};
