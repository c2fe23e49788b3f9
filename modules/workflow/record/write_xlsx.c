/* Writes records as worksheet rows (ECMA-376 part 1, 18.3.1.73); mycorrizal.io.xlsx_writer writes
 * the rest of the workbook. Rows and cells are unnumbered, so a row can go anywhere. An empty cell
 * is <c/>.
 *
 * Numbers, booleans, dates and times become typed cells, even if they arrived as text, unless that
 * loses information: 007, more digits than a double holds, or a time with a zone. After one such
 * number, all later numbers of an untyped column are also written as text. */
#include <stdio.h>

#include "base/mem.h"
#include "record/columns.h"
#include "record/datetime.h"
#include "record/json_string.h"
#include "record/value.h"
#include "record/writer.h"

/* Indexes into the workbook's list of cell formats, `cellXfs` in xlsx_writer.lua. */
enum cell_style {
    STYLE_PLAIN,
    STYLE_HEADER,
    STYLE_INTEGER,
    STYLE_DATE,
    STYLE_TIME,
    STYLE_TIME_MS,
    STYLE_DATETIME,
    STYLE_DATETIME_MS
};

enum {
    CELL_TEXT_MAX = 32767,   /* UTF-16 code units per cell. */
    INTEGER_DIGITS_MAX = 15, /* The most digits that Excel preserves in an integer. */
    DECIMAL_DIGITS_MAX = 17, /* The most digits that a printed double has. */
    DISPLAY_DIGITS_MAX = 11, /* A longer integer would be displayed as 1E+12. */
    SECONDS_PER_DAY = 86400,
    EXCEL_EPOCH_DAY = -25569, /* Excel's day 0, in days since 1970. */
    FIRST_VALID_DAY = 61,     /* Earlier days are off by Excel's fictitious 1900-02-29. */
};

struct sheet_writer {
    struct rec_writer writer;
    struct settings {
        bool header, strict;
    } settings;
    struct rec_columns columns;
    bool *has_codes; /* Per column: whether its numbers must stay text, like the code 007. */
    bool *is_text;   /* Per column, if the option `text` is set: whether it is declared as text. */
    bool has_started;
};

static void put_markup(struct myco_buf *out, const char *text)
{
    myco_buf_bytes(out, text, strlen(text));
}

static size_t utf16_size(struct myco_slice text)
{
    const uint8_t *pos = text.data, *end = pos + text.size;
    size_t code_units = 0;
    for (; pos < end; pos++) code_units += ((*pos & 0xc0) != 0x80) + (*pos >= 0xf0);
    return code_units;
}

/* Returns whether the text looks like an escape such as "_x0041_", and so needs escaping. */
static bool looks_escaped(const uint8_t *pos, const uint8_t *end)
{
    if (end - pos < 7 || pos[1] != 'x' || pos[6] != '_') return false;
    for (int i = 2; i < 6; i++)
        if (!strchr("0123456789abcdefABCDEF", pos[i]) || !pos[i]) return false;
    return true;
}

/* Returns the escape for the character at `pos`, or NULL. Sets *size to the character's size. */
static const char *find_xml_escape(
    const uint8_t *pos, const uint8_t *end, char buffer[8], size_t *size)
{
    *size = 1;
    switch (*pos) {
    case '&': return "&amp;";
    case '<': return "&lt;";
    case '>': return "&gt;";
    case '_': return looks_escaped(pos, end) ? "_x005F_" : NULL;
    case '\t':
    case '\n': return NULL;
    case 0xef: /* XML forbids U+FFFE and U+FFFF. */
        if (end - pos < 3 || pos[1] != 0xbf || pos[2] < 0xbe) return NULL;
        *size = 3;
        return pos[2] == 0xbe ? "_xFFFE_" : "_xFFFF_";
    default:
        if (*pos >= ' ') return NULL;
        snprintf(buffer, 8, "_x%04X_", *pos);
        return buffer;
    }
}

static void put_xml_escaped(struct myco_buf *out, struct myco_slice text)
{
    const uint8_t *pos = text.data, *end = pos + text.size, *from = pos;
    char escape_text[8];
    for (size_t size; pos < end; pos += size) {
        const char *replacement = find_xml_escape(pos, end, escape_text, &size);
        if (!replacement) continue;
        myco_buf_bytes(out, from, (size_t)(pos - from));
        put_markup(out, replacement);
        from = pos + size;
    }
    myco_buf_bytes(out, from, (size_t)(end - from));
}

static void put_text(struct myco_buf *out, enum cell_style style, struct myco_slice text)
{
    const uint8_t *bytes = text.data;
    bool has_outer_space = text.size && (bytes[0] <= ' ' || bytes[text.size - 1] <= ' ');
    put_markup(out,
        style == STYLE_HEADER ? "<c s=\"1\" t=\"inlineStr\"><is><t" : "<c t=\"inlineStr\"><is><t");
    put_markup(out, has_outer_space ? " xml:space=\"preserve\">" : ">");
    put_xml_escaped(out, text);
    put_markup(out, "</t></is></c>");
}

/* This function and those below return NULL on success, or why the value cannot be written. */
static const char *put_checked_text(struct myco_buf *out, struct myco_slice text)
{
    if (text.size > CELL_TEXT_MAX && utf16_size(text) > CELL_TEXT_MAX)
        return "the value is too long for an Excel cell, which holds at most 32767 characters";
    put_text(out, STYLE_PLAIN, text);
    return NULL;
}

static const char *put_bytes_as_base64(struct myco_buf *out, struct myco_slice bytes)
{
    struct myco_buf text = {0};
    rec_write_base64(&text, bytes);
    const char *reason = put_checked_text(out, myco_buf_as_slice(&text));
    myco_buf_free(&text);
    return reason;
}

static void put_number(struct myco_buf *out, enum cell_style style, struct myco_slice number)
{
    if (style == STYLE_PLAIN)
        put_markup(out, "<c><v>");
    else
        myco_buf_printf(out, "<c s=\"%d\"><v>", style);
    myco_buf_bytes(out, number.data, number.size);
    put_markup(out, "</v></c>");
}

/* Returns whether a numeric cell preserves this number, and sets *style to its display style. */
static bool fits_numeric_cell(
    struct rec_cell value, struct myco_slice number, enum cell_style *style)
{
    const char *pos = number.data, *end = pos + number.size;
    bool is_typed = value.type != REC_STRING, is_integer = true;
    int significant_digits = 0, exponent_size = 0;
    if (*pos == '+') return false;
    if (*pos == '-') pos++;
    if (!is_typed && end - pos > 1 && pos[0] == '0' && pos[1] != '.') return false;
    for (; pos < end && *pos != 'e' && *pos != 'E'; pos++) {
        if (*pos == '.') is_integer = false;
        if (*pos != '.' && (significant_digits || *pos != '0')) significant_digits++;
    }
    if (pos < end) { /* Needs `is_typed`: a bare 12E5 is probably a product code. */
        is_integer = false;
        exponent_size = (int)(end - pos);
    }
    *style = is_integer && significant_digits > DISPLAY_DIGITS_MAX ? STYLE_INTEGER : STYLE_PLAIN;
    return significant_digits <= (is_integer ? INTEGER_DIGITS_MAX : DECIMAL_DIGITS_MAX) &&
           exponent_size <= (is_typed ? 4 : 0);
}

/* Writes a date or time cell. Returns false for other text, or if Excel would alter the value. */
static bool put_datetime(struct myco_buf *out, struct myco_slice text)
{
    struct rec_datetime datetime;
    char formatted[REC_DATETIME_TEXT_MAX], number[32];
    const char *chars = text.data;
    if (text.size < 8 || text.size > 23 || (chars[4] != '-' && chars[2] != ':') ||
        !rec_datetime_read(&datetime, text) || datetime.has_zone || datetime.fraction_digits > 3)
        return false;
    size_t formatted_size = rec_datetime_write(&datetime, formatted);
    if (datetime.has_date && datetime.has_time) formatted[10] = chars[10];
    if (formatted_size != text.size || memcmp(formatted, chars, formatted_size) != 0) return false;
    int64_t second =
        datetime.seconds - (datetime.has_date ? (int64_t)EXCEL_EPOCH_DAY * SECONDS_PER_DAY : 0);
    if (datetime.has_date && second < FIRST_VALID_DAY * SECONDS_PER_DAY) return false;
    double serial_days = ((double)second + datetime.nanos / 1e9) / SECONDS_PER_DAY;
    formatted_size = (size_t)snprintf(number, sizeof number, "%.15g", serial_days);
    enum cell_style style = !datetime.has_time  ? STYLE_DATE
                            : datetime.has_date ? STYLE_DATETIME
                                                : STYLE_TIME;
    put_number(
        out, style + (datetime.fraction_digits > 0), (struct myco_slice){number, formatted_size});
    return true;
}

/* Writes untyped text as a boolean or a number if possible. Returns false otherwise. */
static bool put_untyped(
    struct myco_buf *out, const struct rec_batch *batch, struct rec_cell value, bool is_code)
{
    enum cell_style style;
    struct myco_slice text = rec_cell_text(batch, value);
    bool is_true = rec_text_equals(text, "true");
    if (is_true || rec_text_equals(text, "false")) {
        put_markup(out, is_true ? "<c t=\"b\"><v>1</v></c>" : "<c t=\"b\"><v>0</v></c>");
        return true;
    }
    if (is_code || !rec_is_number(text) || !fits_numeric_cell(value, text, &style)) return false;
    put_number(out, style, text);
    return true;
}

static const char *put_value(
    struct myco_buf *out, const struct rec_batch *batch, struct rec_cell value, bool is_code)
{
    struct myco_slice text = rec_cell_text(batch, value);
    enum cell_style style;
    switch (value.type) {
    case REC_ABSENT:
    case REC_NULL: put_markup(out, "<c/>"); return NULL;
    case REC_TRUE: put_markup(out, "<c t=\"b\"><v>1</v></c>"); return NULL;
    case REC_FALSE: put_markup(out, "<c t=\"b\"><v>0</v></c>"); return NULL;
    case REC_UNCHANGED:
        return "the update did not change this column, so the change record does not contain its "
               "value";
    case REC_INTEGER:
    case REC_DECIMAL:
        if (!fits_numeric_cell(value, text, &style)) break;
        put_number(out, style, text);
        return NULL;
    case REC_BYTES: return put_bytes_as_base64(out, text);
    case REC_STRING:
        if (value.flags & REC_UNTYPED && put_untyped(out, batch, value, is_code)) return NULL;
        break;
    default: break;
    }
    if (value.type < REC_MAP && put_datetime(out, text)) return NULL;
    return put_checked_text(out, text);
}

static void put_header_row(struct sheet_writer *sheet, struct myco_buf *out)
{
    sheet->has_started = true;
    if (!sheet->settings.header) return;
    put_markup(out, "<row>");
    for (size_t i = 0; i < sheet->columns.column_count; i++)
        put_text(out, STYLE_HEADER, myco_str(sheet->columns.refs[i].name));
    put_markup(out, "</row>");
}

static void put_row(
    struct sheet_writer *sheet, struct myco_buf *out, struct rec_batch *batch, struct rec_row *row)
{
    size_t row_start = out->size;
    put_markup(out, "<row>");
    for (size_t i = 0; i < sheet->columns.column_count; i++) {
        struct rec_cell value = rec_columns_value(&sheet->columns, i, batch, row);
        const char *reason = sheet->is_text && sheet->is_text[i] && value.type == REC_STRING
                                 ? put_checked_text(out, rec_cell_text(batch, value))
                                 : put_value(out, batch, value, sheet->has_codes[i]);
        if (!reason) continue;
        rec_fail_row(batch, row, "%s: %s", sheet->columns.refs[i].name, reason);
        out->size = row_start;
        return;
    }
    put_markup(out, "</row>");
}

/* Sets `has_codes` for each column in which this row has a number that must stay text. */
static void detect_text_number_columns(
    struct sheet_writer *sheet, struct rec_batch *batch, struct rec_row *row)
{
    size_t column_count = sheet->columns.column_count;
    enum cell_style style;
    if (!sheet->has_codes) sheet->has_codes = myco_alloc(column_count + 1);
    for (size_t i = 0; i < column_count; i++) {
        if (sheet->has_codes[i]) continue;
        struct rec_cell value = rec_columns_value(&sheet->columns, i, batch, row);
        struct myco_slice text = rec_cell_text(batch, value);
        if (value.type == REC_STRING && value.flags & REC_UNTYPED && rec_is_number(text))
            sheet->has_codes[i] = !fits_numeric_cell(value, text, &style);
    }
}

static void write_records(struct rec_writer *writer, struct myco_buf *out, struct rec_batch *batch)
{
    struct sheet_writer *sheet = (struct sheet_writer *)writer;
    for (uint32_t i = 0; i < batch->row_count && !batch->failed; i++) {
        struct rec_row *row = &batch->rows[i];
        if (!row->flags && rec_columns_check_row(&sheet->columns, batch, row))
            detect_text_number_columns(sheet, batch, row);
    }
    for (uint32_t i = 0; i < batch->row_count && !batch->failed; i++) {
        if (batch->rows[i].flags) continue;
        if (!sheet->has_started) put_header_row(sheet, out);
        put_row(sheet, out, batch, &batch->rows[i]);
    }
}

static const struct myco_option scalar_options[] = {
    {"header", MYCO_OPTION_BOOL, MYCO_OPTION_AT(struct settings, header), .default_text = "true",
        .doc = "write the column names in the first row"},
    {"strict", MYCO_OPTION_BOOL, MYCO_OPTION_AT(struct settings, strict),
        .doc = "treat a record as failed if it has a field that is not one of the columns"},
    {0}};

static void free_sheet(struct rec_writer *writer)
{
    struct sheet_writer *sheet = (struct sheet_writer *)writer;
    rec_columns_free(&sheet->columns);
    myco_free(sheet->has_codes);
    myco_free(sheet->is_text);
    myco_options_release(scalar_options, &sheet->settings);
    myco_free(sheet);
}

/* Reads the option `text`, which lists those `columns` whose strings never become dates. */
static void read_text_columns(struct sheet_writer *sheet, struct rec_options given)
{
    size_t cursor = 0;
    for (const struct rec_option *option; (option = rec_options_next(given, "text", &cursor));) {
        if (!sheet->columns.column_count) return;
        if (!sheet->is_text) sheet->is_text = myco_alloc(sheet->columns.column_count);
        for (size_t i = 0; i < sheet->columns.column_count; i++)
            sheet->is_text[i] |= rec_text_equals(option->value, sheet->columns.refs[i].name);
    }
}

static int create_sheet_writer(struct rec_writer **writer, struct rec_keys *keys,
    struct rec_options given, struct myco_err *err)
{
    static const char *const list_names[] = {"columns", "text", NULL};
    struct sheet_writer *sheet = myco_alloc(sizeof *sheet);
    sheet->writer = (struct rec_writer){write_records, free_sheet, &sheet->columns};
    int result = rec_options_read(given, scalar_options, &sheet->settings, list_names, err);
    if (!result) result = rec_columns_init(&sheet->columns, keys, given, err);
    if (result) {
        free_sheet(&sheet->writer);
        return result;
    }
    read_text_columns(sheet, given);
    if (sheet->settings.strict) sheet->columns.has_explicit_columns = false;
    *writer = &sheet->writer;
    return 0;
}

const struct rec_writer_factory rec_writer_sheet = {"sheet", create_sheet_writer};
