/* Writes records as CSV with a header. Empty strings are quoted, as an empty field means null. */
#include <ctype.h>
#include <string.h>

#include "base/mem.h"
#include "record/columns.h"
#include "record/csv.h"
#include "record/json_string.h"
#include "record/number.h"
#include "record/value.h"
#include "record/writer.h"

struct csv_writer {
    struct rec_writer writer;
    struct settings {
        char *separator;
        bool header, strict, guard_formulas;
    } settings;
    struct rec_columns columns;
    bool needs_quotes[256]; /* Indexed by byte. */
    uint8_t separator;
    bool has_started;
};

/* Returns whether a spreadsheet would run this text as a formula. Signed numbers are safe. */
static bool is_formula(struct myco_slice text)
{
    const char *chars = text.data;
    size_t first_nonblank = 0;
    if (text.size && (chars[0] == '\t' || chars[0] == '\r')) return true;
    while (first_nonblank < text.size &&
           (chars[first_nonblank] == ' ' || chars[first_nonblank] == '\n'))
        first_nonblank++;
    if (first_nonblank == text.size) return false;
    if (chars[first_nonblank] == '=' || chars[first_nonblank] == '@') return true;
    if (chars[first_nonblank] != '+' && chars[first_nonblank] != '-') return false;
    if (rec_is_number(text)) return false;
    for (size_t i = first_nonblank + 1; i < text.size; i++)
        if (!isdigit((unsigned char)chars[i]) && chars[i] != '.' && chars[i] != ',') return true;
    return false;
}

static void put_quoted(struct myco_buf *out, struct myco_slice text, bool is_guarded)
{
    const char *pos = text.size ? text.data : "", *end = pos + text.size;
    myco_buf_u8(out, '"');
    if (is_guarded) myco_buf_u8(out, '\'');
    for (const char *quote; (quote = memchr(pos, '"', (size_t)(end - pos))); pos = quote + 1) {
        myco_buf_bytes(out, pos, (size_t)(quote + 1 - pos));
        myco_buf_u8(out, '"');
    }
    myco_buf_bytes(out, pos, (size_t)(end - pos));
    myco_buf_u8(out, '"');
}

static void put_text(const struct csv_writer *csv, struct myco_buf *out, struct myco_slice text)
{
    const uint8_t *bytes = text.data;
    bool needs_formula_escape = csv->settings.guard_formulas && is_formula(text);
    bool must_quote = needs_formula_escape || text.size == 0 || bytes[0] == ' ' ||
                      bytes[text.size - 1] == ' ' ||
                      rec_text_equals(text, "\\N"); /* Unquoted, it is null. */
    for (size_t i = 0; i < text.size && !must_quote; i++) must_quote = csv->needs_quotes[bytes[i]];
    if (must_quote)
        put_quoted(out, text, needs_formula_escape);
    else
        myco_buf_bytes(out, bytes, text.size);
}

static void put_value(const struct csv_writer *csv, struct myco_buf *out,
    const struct rec_batch *batch, struct rec_cell value)
{
    struct myco_slice text = rec_cell_text(batch, value);
    switch (value.type) {
    case REC_ABSENT:
    case REC_NULL: break;
    case REC_TRUE: myco_buf_bytes(out, "true", 4); break;
    case REC_FALSE: myco_buf_bytes(out, "false", 5); break;
    case REC_INTEGER:
    case REC_DECIMAL: myco_buf_bytes(out, text.data, text.size); break;
    case REC_BYTES:
        if (text.size)
            rec_write_base64(out, text);
        else
            put_quoted(out, text, false);
        break;
    default: put_text(csv, out, text);
    }
}

static void put_header(struct csv_writer *csv, struct myco_buf *out)
{
    csv->has_started = true;
    if (!csv->settings.header) return;
    for (size_t i = 0; i < csv->columns.column_count; i++) {
        if (i) myco_buf_u8(out, csv->separator);
        put_text(csv, out, myco_str(csv->columns.refs[i].name));
    }
    myco_buf_u8(out, '\n');
}

static void put_row(
    struct csv_writer *csv, struct myco_buf *out, struct rec_batch *batch, struct rec_row *row)
{
    size_t row_start = out->size;
    for (size_t i = 0; i < csv->columns.column_count; i++) {
        struct rec_cell value = rec_columns_value(&csv->columns, i, batch, row);
        if (i) myco_buf_u8(out, csv->separator);
        put_value(csv, out, batch, value);
        if (value.type != REC_UNCHANGED) continue;
        rec_fail_row(batch, row,
            "%s: the update did not change this column, so the change record does not contain its "
            "value",
            csv->columns.refs[i].name);
        out->size = row_start;
        return;
    }
    /* CSV readers skip empty lines, so write an empty row as "". */
    if (out->size == row_start) myco_buf_bytes(out, "\"\"", 2);
    myco_buf_u8(out, '\n');
}

static void write_records(struct rec_writer *writer, struct myco_buf *out, struct rec_batch *batch)
{
    struct csv_writer *csv = (struct csv_writer *)writer;
    for (uint32_t i = 0; i < batch->row_count && !batch->failed; i++) {
        struct rec_row *row = &batch->rows[i];
        if (row->flags || !rec_columns_check_row(&csv->columns, batch, row)) continue;
        if (!csv->has_started) put_header(csv, out);
        put_row(csv, out, batch, row);
    }
}

static const struct myco_option scalar_options[] = {
    {"separator", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct settings, separator), .default_text = ",",
        .check = rec_csv_check_separator, .doc = "character that separates values"},
    {"header", MYCO_OPTION_BOOL, MYCO_OPTION_AT(struct settings, header), .default_text = "true",
        .doc = "write the column names in the first line"},
    {"strict", MYCO_OPTION_BOOL, MYCO_OPTION_AT(struct settings, strict),
        .doc = "treat a record as failed if it has a field that is not one of the columns"},
    {"guard_formulas", MYCO_OPTION_BOOL, MYCO_OPTION_AT(struct settings, guard_formulas),
        .doc = "put an apostrophe before text that a spreadsheet would run as a formula"},
    {0}};

static void free_csv(struct rec_writer *writer)
{
    struct csv_writer *csv = (struct csv_writer *)writer;
    rec_columns_free(&csv->columns);
    myco_options_release(scalar_options, &csv->settings);
    myco_free(csv);
}

static int create_csv_writer(struct rec_writer **writer, struct rec_keys *keys,
    struct rec_options given, struct myco_err *err)
{
    static const char *const list_names[] = {"columns", NULL};
    struct csv_writer *csv = myco_alloc(sizeof *csv);
    csv->writer = (struct rec_writer){write_records, free_csv, &csv->columns};
    int result = rec_options_read(given, scalar_options, &csv->settings, list_names, err);
    if (!result) result = rec_columns_init(&csv->columns, keys, given, err);
    if (result) {
        free_csv(&csv->writer);
        return result;
    }
    if (csv->settings.strict) csv->columns.has_explicit_columns = false;
    csv->separator = (uint8_t)*csv->settings.separator;
    csv->needs_quotes[csv->separator] = csv->needs_quotes['"'] = true;
    csv->needs_quotes['\n'] = csv->needs_quotes['\r'] = true;
    /* Quote at all common separators, or a spreadsheet could start a new cell inside a value. */
    if (csv->settings.guard_formulas)
        csv->needs_quotes[','] = csv->needs_quotes[';'] = csv->needs_quotes['\t'] = true;
    *writer = &csv->writer;
    return 0;
}

const struct rec_writer_factory rec_writer_csv = {"csv", create_csv_writer};
