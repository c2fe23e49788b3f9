/* The CSV parser. Its fast path turns 64 bytes at a time into bit masks of quotes, separators and
 * line endings. A prefix XOR of the quote mask gives the quoted ranges, and each separator or line
 * ending outside them ends a field. Only rows with irregular quotes take the slow path
 * (csv_row.c). */
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "base/utf8.h"
#include "record/cast.h"
#include "record/csv.h"
#include "record/locale_values.h"
#include "record/option.h"
#include "record/parser.h"
#include "record/simd_mask.h"
#include "record/value.h"

struct column {
    uint16_t field_id;
    uint8_t notation;  /* enum rec_notation */
    uint8_t undecided; /* enum rec_undecided */
    uint8_t type;      /* 1 + the result of rec_cast_find_type(), or 0 if no type was specified */
};

struct csv_parser {
    struct rec_parser parser;
    struct rec_keys *keys;
    struct rec_csv_dialect dialect;
    struct column *columns; /* NULL until the header has been read. */
    uint32_t width, shape;
    uint32_t *converted; /* The columns that have a notation or a type, or are undecided. */
    uint32_t converted_count;
    bool has_cr_line_ends;    /* Rows end with CR. */
    uint32_t first_data_line; /* The option `data_line`: where the records start. 0 if unset. */
    uint32_t header_line;     /* The header's line number, if before `first_data_line`. */
    struct rec_csv_row row;   /* The row last read by rec_csv_read_row(). */
    struct rec_convention convention;
    bool
        fails_ambiguous_rows; /* An ambiguous value fails its row instead of stopping the parser. */
    bool is_stopped;          /* The current call has met an ambiguous value. */
    struct myco_err ambiguity; /* Describes that value. */
};

static int set_columns(struct csv_parser *csv, const struct myco_buf *names, struct myco_err *err)
{
    struct myco_reader reader = myco_reader(names->data, names->size);
    uint32_t width = 0;
    for (; myco_read_left(&reader); width++) myco_read_slice(&reader);
    if (names->failed || !(csv->columns = myco_try_alloc((width + 1) * sizeof *csv->columns)))
        return myco_err(err, MYCO_ENOMEM, "out of memory for %u CSV columns", width);
    csv->width = width;
    csv->shape = REC_SHAPE_EMPTY;
    reader = myco_reader(names->data, names->size);
    for (uint32_t i = 0; i < width; i++) {
        struct myco_slice name = myco_read_slice(&reader);
        csv->columns[i] = (struct column){
            .field_id = rec_intern_declared_name(csv->keys, name), .undecided = REC_DECIDED};
        if (csv->columns[i].field_id == REC_NO_ID && memchr(name.data, 0, name.size))
            return myco_err(err, MYCO_EINVAL,
                "the header has NUL bytes, so the input is corrupt or is not text");
        if (csv->columns[i].field_id == REC_NO_ID)
            return myco_err(err, MYCO_EINVAL,
                "column %u, \"%.*s\": the name is too long, or there are more than %u distinct "
                "field names",
                i + 1, (int)(name.size > 60 ? 60 : name.size), (const char *)name.data,
                REC_NAMES_MAX);
        csv->shape = rec_shape_append(csv->keys, csv->shape, csv->columns[i].field_id);
    }
    return 0;
}

static int read_header(struct csv_parser *csv, const struct rec_batch *batch, struct myco_err *err)
{
    struct myco_buf names = {0};
    uint32_t width = csv->row.count;
    while (width > 1 && !csv->row.fields[width - 1].size) width--;
    if (width > REC_COLUMNS_MAX)
        return myco_err(err, MYCO_EINVAL, "the header has %u columns, but the limit is %u", width,
            REC_COLUMNS_MAX);
    rec_csv_column_names(&names, &csv->row, width, batch->data, &csv->dialect);
    int result = set_columns(csv, &names, err);
    myco_buf_free(&names);
    return result;
}

static void unescape_cell(
    struct csv_parser *csv, struct rec_batch *batch, struct rec_cell *cell, bool quoted)
{
    uint8_t *out = rec_batch_reserve(batch, cell->size);
    if (!out) return;
    cell->size =
        rec_csv_unescape(out, batch->data + cell->offset, cell->size, quoted, &csv->dialect);
    cell->offset = rec_batch_commit_reserved(batch, cell->size);
}

/* Fills a column's cell. `pos` and `size` exclude the field's quotes. */
static inline void put_field(struct csv_parser *csv, struct rec_batch *batch, uint32_t column,
    uint32_t pos, uint32_t size, bool quoted, bool has_escapes)
{
    struct rec_cell *cell = &batch->cells[batch->cell_count + column];
    *cell = (struct rec_cell){.offset = pos,
        .size = size,
        .type = REC_STRING,
        .flags = REC_DIRTY | REC_UNTYPED,
        .id = csv->columns[column].field_id};
    if (has_escapes) unescape_cell(csv, batch, cell, quoted);
    if (!size && (!quoted || csv->dialect.quotes_all)) cell->type = REC_NULL;
    if (size == 2 && !quoted && memcmp(batch->data + pos, "\\N", 2) == 0) cell->type = REC_NULL;
}

static void reject_wrong_notation(const struct csv_parser *csv, struct rec_batch *batch,
    struct rec_row *row, uint32_t column, enum rec_notation notation)
{
    static const char *const descriptions[] = {[REC_DAY_FIRST] = "date with the day first",
        [REC_MONTH_FIRST] = "date with the month first",
        [REC_DECIMAL_COMMA] = "number with a decimal comma",
        [REC_DECIMAL_POINT] = "number with a decimal point"};
    struct myco_slice name = rec_name_unescaped(csv->keys, csv->columns[column].field_id);
    struct myco_slice text = rec_cell_text(batch, batch->cells[row->first_cell + column]);
    if (rec_classify_notation(text.data, text.size) == REC_HINT_NO_CENTURY)
        rec_fail_row(batch, row,
            "column %.*s: the century of %.*s is unclear; write the year with four digits, or set "
            "the column to \"text\" in `types`",
            (int)name.size, (const char *)name.data, rec_truncated_size(text, 40),
            (const char *)text.data);
    else
        rec_fail_row(batch, row, "column %.*s: %.*s is not a %s, which is %s", (int)name.size,
            (const char *)name.data, rec_truncated_size(text, 40), (const char *)text.data,
            descriptions[notation],
            csv->columns[column].notation
                ? "this column's format"
                : "the file's format. This column's earlier values may have been misread");
}

/* Converts a cell to its column's type. Returns false if that fails the row. */
static bool cast_cell(
    const struct csv_parser *csv, struct rec_batch *batch, struct rec_row *row, uint32_t column)
{
    struct rec_cell value = batch->cells[row->first_cell + column];
    int type = csv->columns[column].type - 1;
    if (rec_cast_value(batch, &value, type)) {
        value.id = csv->columns[column].field_id;
        batch->cells[row->first_cell + column] = value;
        return true;
    }
    char excerpt[48];
    struct myco_slice name = rec_name_unescaped(csv->keys, csv->columns[column].field_id);
    rec_fail_row(batch, row,
        "column %.*s: %s is not a valid %s, which is this column's type in `types`", (int)name.size,
        (const char *)name.data, rec_describe_value(batch, value, excerpt), rec_cast_name(type));
    return false;
}

/* Fails the batch's last row, or removes it and stops the parser before it. */
static void reject_ambiguous_value(struct csv_parser *csv, struct rec_batch *batch,
    struct rec_row *row, uint32_t column, const char *reason)
{
    struct myco_slice name = rec_name_unescaped(csv->keys, csv->columns[column].field_id);
    const struct rec_cell *cell = &batch->cells[row->first_cell + column];
    struct myco_slice text = {batch->data + cell->offset, cell->size};
    csv->ambiguity = (struct myco_err){0};
    myco_err(&csv->ambiguity, MYCO_EINVAL, "column %.*s, row %llu: %.*s is ambiguous, because %s",
        rec_truncated_size(name, 40), (const char *)name.data,
        (unsigned long long)rec_line_number(batch, row->line_offset), rec_truncated_size(text, 40),
        (const char *)text.data, reason);
    if (csv->fails_ambiguous_rows) {
        rec_fail_row(batch, row, "%s", csv->ambiguity.message);
        return;
    }
    csv->is_stopped = true;
    batch->cell_count = row->first_cell;
    batch->row_count--;
}

/* Returns whether a text is 1 to 8 digits. It reads 8 bytes, and has no unpredictable loop. */
static inline bool is_short_integer(const uint8_t *text, uint32_t size)
{
    const uint64_t byte_ones = 0x0101010101010101;
    uint64_t digits;
    if (size - 1 > 7) return false;
    memcpy(&digits, text, 8);
    digits = (myco_le64(digits) ^ '0' * byte_ones) << (64 - 8 * size);
    return !((digits | (digits + 0x76 * byte_ones)) & 0x80 * byte_ones);
}

/* Returns whether a cell of an undecided column certainly stays as written. Most cells do. */
static inline bool is_plain_number(
    const struct rec_batch *batch, const struct rec_cell *cell, bool has_decimal_point)
{
    const uint8_t *pos = batch->data + cell->offset, *end = pos + cell->size;
    if (cell->type != REC_STRING || is_short_integer(pos, cell->size)) return true;
    pos += pos < end && *pos == '-';
    while (pos < end && (unsigned)(*pos - '0') < 10) pos++;
    pos += pos < end && *pos == '.' && has_decimal_point;
    while (pos < end && (unsigned)(*pos - '0') < 10) pos++;
    return pos == end;
}

static void apply_column_formats(
    struct csv_parser *csv, struct rec_batch *batch, struct rec_row *row)
{
    for (uint32_t n = 0; n < csv->converted_count; n++) {
        uint32_t i = csv->converted[n];
        struct column column = csv->columns[i];
        struct rec_cell *cell = &batch->cells[row->first_cell + i];
        enum rec_notation notation = column.notation;
        const char *ambiguity = NULL;
        if (column.undecided != REC_DECIDED &&
            !is_plain_number(batch, cell, column.undecided == REC_UNDECIDED_GROUPING))
            ambiguity = rec_choose_notation(&csv->convention, column.undecided,
                myco_bytes(batch->data + cell->offset, cell->size), &notation);
        if (ambiguity) {
            reject_ambiguous_value(csv, batch, row, i, ambiguity);
            return;
        }
        if (notation && !rec_apply_notation(batch, cell, notation)) {
            reject_wrong_notation(csv, batch, row, i, notation);
            return;
        }
        if (column.type && !cast_cell(csv, batch, row, i)) return;
    }
}

/* Converts a row's non-UTF-8 cells. Fails if the encoding is not mixed, or the batch is full. */
static __attribute__((noinline)) bool convert_cells_to_utf8(
    const struct csv_parser *csv, struct rec_batch *batch)
{
    if (!rec_has_mixed_encoding(batch)) return false;
    for (uint32_t i = 0; i < csv->width; i++) {
        struct rec_cell *cell = &batch->cells[batch->cell_count + i];
        if (myco_is_utf8(batch->data + cell->offset, cell->size)) continue;
        if (!rec_mixed_text_to_utf8(batch, &cell->offset, &cell->size)) return false;
    }
    return true;
}

static struct rec_row *add_row(struct rec_batch *batch, uint32_t from, uint32_t end)
{
    uint32_t line_size = end - from;
    if (line_size && batch->data[from + line_size - 1] == '\n') line_size--;
    if (line_size && batch->data[from + line_size - 1] == '\r') line_size--;
    return rec_row_add(batch, from, line_size);
}

/* Adds a row. The parser has already written its cells, starting at index batch->cell_count. */
static void commit_row(
    struct csv_parser *csv, struct rec_batch *batch, uint32_t from, uint32_t end, bool is_ascii)
{
    struct rec_row *row = add_row(batch, from, end);
    if (!row) return;
    if (!is_ascii && !myco_is_utf8(batch->data + from, end - from) &&
        !convert_cells_to_utf8(csv, batch)) {
        rec_fail_row(batch, row,
            "this row is not valid UTF-8; set the file's encoding, such as encoding = "
            "\"windows-1252\"");
        return;
    }
    row->cell_count = (uint16_t)csv->width;
    row->shape_id = csv->shape;
    batch->cell_count += csv->width;
    rec_add_spare_cells(batch);
    apply_column_formats(csv, batch, row);
}

static void reject_field_count(
    struct csv_parser *csv, struct rec_batch *batch, uint32_t from, uint32_t end, uint32_t count)
{
    struct rec_row *row = add_row(batch, from, end);
    if (row)
        rec_fail_row(batch, row, "this row has %u field%s, but the header has %u", count,
            count == 1 ? "" : "s", csv->width);
}

/* The slow path, for rows with irregular quotes */

/* Counts the row's fields, ignoring empty ones beyond the header's width. */
static uint32_t count_fields(const struct csv_parser *csv)
{
    uint32_t field_count = csv->row.count;
    while (field_count > csv->width && !csv->row.fields[field_count - 1].size) field_count--;
    return field_count;
}

static bool is_above_table(
    const struct csv_parser *csv, const struct rec_batch *batch, uint32_t pos)
{
    return csv->first_data_line && batch->lines_before_batch < csv->first_data_line &&
           rec_line_number(batch, pos) < csv->first_data_line;
}

/* Reports a row above the table as a failed record, unless it is the header. */
static void reject_above_table(const struct csv_parser *csv, struct rec_batch *batch, uint32_t from)
{
    if (rec_line_number(batch, from) == csv->header_line) return;
    uint32_t table_line = csv->header_line ? csv->header_line : csv->first_data_line;
    struct rec_row *row = add_row(batch, from, csv->row.end_offset);
    if (row)
        rec_fail_row(batch, row,
            "this row is above the table that starts in row %u, and may belong to another table. "
            "If this row is a title or a note, set header = %u to skip the rows above the table. "
            "If the file has several tables, save each table in its own file",
            table_line, table_line);
}

/* Reads one row on the slow path. Returns 1 after a row, 0 if it is incomplete, or an error. */
static int read_row_slow(struct csv_parser *csv, struct rec_batch *batch, uint32_t *pos,
    bool is_eof, struct myco_err *err)
{
    struct myco_slice text = {batch->data, batch->input_size};
    uint32_t row_start = *pos;
    int result = rec_csv_read_row(&csv->row, &csv->dialect, text, row_start, is_eof, csv->width);
    if (result == REC_ROW_INCOMPLETE) return 0;
    if (result == REC_ROW_ENOMEM)
        return myco_err(err, MYCO_ENOMEM, "out of memory while reading a CSV row");
    *pos = csv->row.end_offset;
    if (result == REC_ROW_COMPLETE && rec_csv_is_blank(&csv->row, &csv->dialect, batch->data))
        return 1;
    if (is_above_table(csv, batch, row_start)) {
        reject_above_table(csv, batch, row_start);
        return 1;
    }
    if (result == REC_ROW_MALFORMED) {
        if (!csv->columns)
            return myco_err(err, MYCO_EINVAL, "the CSV header is malformed: %s", csv->row.error);
        struct rec_row *row = add_row(batch, row_start, csv->row.end_offset);
        if (row) rec_fail_row(batch, row, "%s", csv->row.error);
        return 1;
    }
    if (!csv->columns) {
        result = read_header(csv, batch, err);
        return result < 0 ? result : 1;
    }
    uint32_t field_count = count_fields(csv);
    if (field_count != csv->width) {
        reject_field_count(csv, batch, row_start, csv->row.end_offset, field_count);
        return 1;
    }
    if (!rec_cells_reserve(batch, csv->width)) return 1;
    for (uint32_t i = 0; i < csv->width; i++) {
        const struct rec_csv_field *field = &csv->row.fields[i];
        put_field(csv, batch, i, field->offset, field->size, field->is_quoted, field->has_escapes);
    }
    commit_row(csv, batch, row_start, csv->row.end_offset, false);
    if (csv->is_stopped) *pos = row_start;
    return 1;
}

/* The state of the SIMD fast path. */

struct csv_scan_state {
    uint32_t row_start, field_start; /* Where the current row and field start. */
    uint32_t column;
    bool is_row_non_blank; /* The row is certainly not blank. */
    bool has_non_ascii;    /* The row had non-ASCII bytes in earlier blocks. */
    bool needs_escape;     /* In earlier input blocks, the field had bytes that JSON must escape. */
};

/* Finishes a quoted field. Returns false if its quotes are irregular. */
static bool finish_quoted_field(
    struct csv_parser *csv, struct rec_batch *batch, uint32_t column, uint32_t pos, uint32_t size)
{
    const uint8_t *text = batch->data + pos;
    if (size < 2 || text[size - 1] != csv->dialect.quote) return false;
    if (column >= csv->width) return size == 2;
    put_field(csv, batch, column, pos + 1, size - 2, true,
        memchr(text + 1, csv->dialect.quote, size - 2) != NULL);
    return true;
}

/* Finishes a field. Returns false if the row needs the slow path. */
static inline bool end_field(struct csv_parser *csv, struct rec_batch *batch,
    struct csv_scan_state *state, uint32_t end, bool is_json_safe)
{
    uint32_t field_start = state->field_start, size = end - field_start, column = state->column++;
    uint8_t first_byte = batch->data[field_start];
    if (size && first_byte == csv->dialect.quote && first_byte) {
        state->is_row_non_blank |= !csv->dialect.quotes_all || size > 2;
        return finish_quoted_field(csv, batch, column, field_start, size);
    }
    if (column >= csv->width) return !size; /* Extra non-empty fields need the slow path. */
    state->is_row_non_blank |=
        size && first_byte > ' ' && first_byte != 0xef; /* A byte-order mark? */
    bool is_null = !size || (size == 2 && memcmp(batch->data + field_start, "\\N", 2) == 0);
    batch->cells[batch->cell_count + column] = (struct rec_cell){.offset = field_start,
        .size = size,
        .type = is_null ? REC_NULL : REC_STRING,
        .flags = REC_DIRTY | REC_UNTYPED | (is_json_safe ? REC_JSON_SAFE : 0),
        .id = csv->columns[column].field_id};
    return true;
}

/* Finishes the row whose last field ends at `end`. Returns false if it needs the slow path. */
static inline bool end_row(struct csv_parser *csv, struct rec_batch *batch,
    struct csv_scan_state *state, uint32_t end, bool is_ascii)
{
    if (state->column < csv->width || !state->is_row_non_blank ||
        end - state->row_start >= REC_ROW_SIZE_MAX)
        return false;
    commit_row(csv, batch, state->row_start, end + 1, is_ascii);
    *state = (struct csv_scan_state){.row_start = end + 1, .field_start = end + 1};
    return !csv->is_stopped;
}

/* Reads regular rows and advances *pos. Returns false if the next row needs the slow path. */
static bool read_rows_fast(struct csv_parser *csv, struct rec_batch *batch, uint32_t *pos)
{
    struct csv_scan_state state = {.row_start = *pos, .field_start = *pos};
    uint64_t quote_carry = 0,
             start_carry = 1; /* Both carry state from one 64-byte block to the next. */
    if (!rec_cells_reserve(batch, csv->width)) return true;
    for (uint32_t from = *pos; from < batch->input_size; from += 64) {
        struct rec_simd_block block = rec_simd_block(batch->data + from);
        uint64_t newlines = rec_mask_equal(block, '\n'), non_ascii = rec_mask_non_ascii(block);
        uint64_t ends = rec_mask_equal(block, csv->dialect.separator) | newlines;
        uint64_t quotes = csv->dialect.quote ? rec_mask_equal(block, csv->dialect.quote) : 0;
        uint64_t escaped = rec_mask_backslash_or_control(block);
        /* If the CSV quote character is not '"', then '"' is data, which JSON must escape. */
        if (csv->dialect.quote != '"') escaped |= rec_mask_equal(block, '"');
        if (batch->input_size - from < 64) {
            uint64_t valid = (1ull << (batch->input_size - from)) - 1;
            quotes &= valid, ends &= valid, non_ascii &= valid;
        }
        uint64_t in_quotes = quotes | quote_carry ? rec_mask_in_quotes(quotes) ^ quote_carry : 0;
        uint64_t stray_quotes = quotes & in_quotes & ~((ends | quotes) << 1 | start_carry);
        start_carry = (ends | quotes) >> 63;
        quote_carry = in_quotes >> 63 ? ~0ull : 0;
        ends &= ~in_quotes;
        if (stray_quotes) ends &= (stray_quotes & -stray_quotes) - 1;
        while (ends) {
            uint64_t bit = ends & -ends, later_bits = ~(bit | (bit - 1));
            uint32_t end = from + (uint32_t)__builtin_ctzll(ends);
            bool ends_row = newlines & bit,
                 is_json_safe = !state.needs_escape && !(escaped & (bit - 1));
            uint32_t size_end =
                end - (ends_row && end > state.field_start && batch->data[end - 1] == '\r');
            if (!end_field(csv, batch, &state, size_end, is_json_safe)) return false;
            state.field_start = end + 1;
            state.needs_escape = false;
            escaped &= later_bits;
            ends &= later_bits;
            if (!ends_row) continue;
            if (!end_row(
                    csv, batch, &state, end, !state.has_non_ascii && !(non_ascii & ~later_bits)))
                return false;
            non_ascii &= later_bits;
            *pos = state.row_start;
            if (!rec_cells_reserve(batch, csv->width)) return true;
        }
        state.has_non_ascii |= non_ascii != 0;
        state.needs_escape |= escaped != 0;
        if (stray_quotes) return false;
    }
    return true;
}

static int parse_csv(
    struct rec_parser *parser, struct rec_batch *batch, bool is_eof, struct myco_err *err)
{
    struct csv_parser *csv = (struct csv_parser *)parser;
    uint32_t pos = batch->parsed;
    int result = 1;
    if (csv->has_cr_line_ends)
        rec_csv_convert_cr_to_lf(&csv->dialect, batch->data, pos, batch->input_size, is_eof);
    csv->is_stopped = false;
    while (result > 0 && pos < batch->input_size && !batch->failed && !csv->is_stopped) {
        bool is_regular = csv->columns && !csv->dialect.skips_spaces && !csv->dialect.escape_char &&
                          !is_above_table(csv, batch, pos) && read_rows_fast(csv, batch, &pos);
        if (is_regular && !is_eof && batch->input_size - pos <= REC_ROW_SIZE_MAX) break;
        if (pos < batch->input_size && !csv->is_stopped)
            result = read_row_slow(csv, batch, &pos, is_eof, err);
    }
    if (result < 0) return result;
    /* If another call will follow, return the rows before an ambiguous value first. */
    if (csv->is_stopped && (is_eof || pos == batch->parsed))
        return myco_err(err, MYCO_EINVAL, "%s", csv->ambiguity.message);
    batch->parsed = pos;
    return 0;
}

static void free_csv(struct rec_parser *parser)
{
    struct csv_parser *csv = (struct csv_parser *)parser;
    rec_csv_row_free(&csv->row);
    myco_free(csv->columns);
    myco_free(csv->converted);
    myco_free(csv);
}

static int set_column_notation(
    struct csv_parser *csv, const struct rec_option *option, struct myco_err *err)
{
    uint32_t column = 0;
    const uint8_t *digits = option->key.data;
    for (size_t i = 0; i < option->key.size && column <= csv->width; i++)
        column = digits[i] >= '0' && digits[i] <= '9' ? column * 10 + (digits[i] - '0')
                                                      : UINT32_MAX / 16;
    int notation = rec_notation_find(option->value);
    if (!column || column > csv->width || notation < 0)
        return myco_err(err, MYCO_EINVAL,
            "invalid entry %.*s = \"%.*s\" in the option `read`: map a column number to a date "
            "order (dmy, mdy) or a decimal separator (comma, point)",
            (int)option->key.size, (const char *)digits, (int)option->value.size,
            (const char *)option->value.data);
    csv->columns[column - 1].notation = (uint8_t)notation;
    return 0;
}

static int set_column_type(
    struct csv_parser *csv, const struct rec_option *option, struct myco_err *err)
{
    int type = rec_cast_find_type(option->value);
    for (uint32_t i = 0; i < csv->width && type >= 0; i++) {
        struct myco_slice name = rec_name_unescaped(csv->keys, csv->columns[i].field_id);
        if (name.size != option->key.size || !name.size ||
            memcmp(name.data, option->key.data, name.size) != 0)
            continue;
        csv->columns[i].type = (uint8_t)(type + 1);
        return 0;
    }
    return myco_err(err, MYCO_EINVAL,
        "invalid entry in the option `types`: map a column name to one of these "
        "types: " REC_CAST_TYPE_NAMES);
}

struct csv_options {
    char *separator, *quote, *escape, *undecided, *dates, *decimal;
    bool trim, quotes_all, has_cr_line_ends, fails_ambiguous_rows;
    uint32_t data_line, header_line;
};

static const struct myco_option scalar_options[] = {
    {"separator", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct csv_options, separator),
        .default_text = ",", .check = rec_csv_check_separator,
        .doc = "character that separates values"},
    {"quote", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct csv_options, quote), .default_text = "\"",
        .doc = "character that encloses a field containing separators; empty disables quoting"},
    {"escape", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct csv_options, escape),
        .doc = "character that escapes a quote inside a quoted field, instead of a second quote"},
    {"trim", MYCO_OPTION_BOOL, MYCO_OPTION_AT(struct csv_options, trim),
        .doc = "whether each separator is followed by a space"},
    {"quotes_all", MYCO_OPTION_BOOL, MYCO_OPTION_AT(struct csv_options, quotes_all),
        .doc = "whether the input quotes every field; if so, an empty quoted field (\"\") is read "
               "as null"},
    {"cr_ends", MYCO_OPTION_BOOL, MYCO_OPTION_AT(struct csv_options, has_cr_line_ends),
        .doc = "whether a carriage return without a line feed ends a row"},
    {"data_line", MYCO_OPTION_U64, MYCO_OPTION_AT(struct csv_options, data_line),
        .doc =
            "line number of the first data row; any rows above it are reported as failed records"},
    {"header_line", MYCO_OPTION_U64, MYCO_OPTION_AT(struct csv_options, header_line),
        .doc = "line number of the header row, which is skipped; used with `data_line`"},
    {"undecided", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct csv_options, undecided),
        .doc = "one letter for each column, which tells whether it follows `dates` and `decimal`"},
    {"dates", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct csv_options, dates),
        .doc = "order of the dates in undecided columns: dmy, mdy or text"},
    {"decimal", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct csv_options, decimal),
        .doc = "decimal separator of the numbers in undecided columns"},
    {"fail_ambiguous", MYCO_OPTION_BOOL, MYCO_OPTION_AT(struct csv_options, fails_ambiguous_rows),
        .doc = "whether an ambiguous date or number fails its row, instead of the whole input"},
    {0}};
static const char *const list_options[] = {"columns", "read", "types", NULL};

static int add_columns(struct csv_parser *csv, struct rec_options given, struct myco_err *err)
{
    struct myco_buf names = {0};
    const struct rec_option *option;
    size_t cursor = 0;
    while ((option = rec_options_next(given, "columns", &cursor)))
        myco_buf_slice(&names, option->value);
    int result = names.size || names.failed ? set_columns(csv, &names, err) : 0;
    myco_buf_free(&names);
    cursor = 0;
    while (result == 0 && (option = rec_options_next(given, "read", &cursor)))
        result = set_column_notation(csv, option, err);
    cursor = 0;
    while (result == 0 && (option = rec_options_next(given, "types", &cursor)))
        result = set_column_type(csv, option, err);
    return result;
}

static void set_convention(struct csv_parser *csv, const struct csv_options *options)
{
    struct rec_convention *convention = &csv->convention;
    const char *dates = options->dates ? options->dates : "";
    if (strcmp(dates, "dmy") == 0) convention->dates = REC_DAY_FIRST;
    if (strcmp(dates, "mdy") == 0) convention->dates = REC_MONTH_FIRST;
    convention->keeps_dates = strcmp(dates, "text") == 0;
    if (options->decimal)
        convention->decimal = *options->decimal == ',' ? REC_DECIMAL_COMMA : REC_DECIMAL_POINT;
    convention->has_comma_separator = csv->dialect.separator == ',';
    csv->fails_ambiguous_rows = options->fails_ambiguous_rows;
    for (uint32_t i = 0; options->undecided && i < csv->width && options->undecided[i]; i++) {
        struct column *column = &csv->columns[i];
        column->undecided = (uint8_t)options->undecided[i];
        if (column->undecided == REC_UNDECIDED_ANY && column->type) /* Set after the detection. */
            column->undecided = (uint8_t)rec_undecided_for_type(rec_cast_name(column->type - 1));
    }
}

static void list_converted_columns(struct csv_parser *csv)
{
    csv->converted = myco_alloc((csv->width + 1) * sizeof *csv->converted);
    for (uint32_t i = 0; i < csv->width; i++) {
        struct column column = csv->columns[i];
        if (column.notation != REC_AS_WRITTEN || column.type || column.undecided != REC_DECIDED)
            csv->converted[csv->converted_count++] = i;
    }
}

static int configure_parser(struct csv_parser *csv, struct rec_options given, struct myco_err *err)
{
    struct csv_options options;
    int result = rec_options_read(given, scalar_options, &options, list_options, err);
    if (result < 0) return result;
    csv->dialect = (struct rec_csv_dialect){.separator = (uint8_t)*options.separator,
        .quote = options.quote ? (uint8_t)*options.quote : 0,
        .escape_char = options.escape ? (uint8_t)*options.escape : 0,
        .skips_spaces = options.trim,
        .quotes_all = options.quotes_all};
    csv->has_cr_line_ends = options.has_cr_line_ends;
    csv->first_data_line = options.data_line;
    csv->header_line = options.header_line;
    result = add_columns(csv, given, err);
    if (result == 0) set_convention(csv, &options);
    if (result == 0) list_converted_columns(csv);
    myco_options_release(scalar_options, &options);
    return result;
}

static int create_csv_parser(struct rec_parser **parser, struct rec_keys *keys,
    struct rec_options given, struct myco_err *err)
{
    struct csv_parser *csv = myco_alloc(sizeof *csv);
    *csv = (struct csv_parser){
        .parser = {.format = &rec_format_csv, .parse = parse_csv, .free = free_csv}, .keys = keys};
    int result = configure_parser(csv, given, err);
    if (result < 0)
        free_csv(&csv->parser);
    else
        *parser = &csv->parser;
    return result;
}

const struct rec_format rec_format_csv = {"csv", create_csv_parser};
