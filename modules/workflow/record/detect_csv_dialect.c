/* Finds the separator, which splits the first rows into equal numbers of fields, and the quoting
 * style. It then names the columns, and checks that the text is not a log that resembles a
 * table. */
#include "record/detect_csv_dialect.h"

#include <string.h>

#include "base/mem.h"
#include "base/numbers.h"
#include "record/detect_header.h"
#include "record/number.h"
#include "record/simd_scan.h"

static void add_field_to_sample(struct table_sample *sample, const uint8_t *text,
    const struct rec_csv_field *field, uint32_t index, bool is_last)
{
    if (field->is_quoted)
        sample->quoted_fields++;
    else if (field->size)
        sample->bare_fields++;
    else
        sample->empty_fields += !is_last;
    if (!index || (!field->is_quoted && !field->size)) return;
    bool has_leading_space = text[field->offset - 1 - field->is_quoted] == ' ';
    sample->spaced_fields += has_leading_space;
    sample->unspaced_fields += !has_leading_space && !field->is_quoted;
}

static struct row_stats sample_row(struct table_sample *sample, const struct rec_csv_row *row,
    const uint8_t *text, uint32_t from, uint32_t line)
{
    struct row_stats stats = {.offset = from, .line = line, .field_count = row->count};
    for (uint32_t i = 0; i < row->count; i++) {
        const struct rec_csv_field *field = &row->fields[i];
        add_field_to_sample(sample, text, field, i, i + 1 == row->count);
        if (!field->size) continue;
        stats.filled_count++;
        stats.last_filled = i + 1;
    }
    return stats;
}

/* Returns whether a row is blank, including rows of empty quotes, which some programs write. */
static bool is_blank_row(const struct rec_csv_row *row, const uint8_t *text)
{
    static const struct rec_csv_dialect dialect = {.quotes_all = true};
    return rec_csv_is_blank(row, &dialect, text);
}

static void find_common_field_count(struct table_sample *sample)
{
    for (uint32_t i = 0; i < sample->row_count; i++) {
        uint32_t regular_rows = 0, width = sample->rows[i].field_count;
        for (uint32_t k = 0; k < sample->row_count; k++)
            regular_rows += !sample->rows[k].is_malformed && sample->rows[k].field_count == width;
        if (sample->rows[i].is_malformed || regular_rows < sample->regular_rows) continue;
        if (regular_rows == sample->regular_rows && width <= sample->width) continue;
        sample->regular_rows = regular_rows;
        sample->width = width;
    }
}

static int sample_table(struct table_sample *sample, const struct rec_csv_dialect *dialect,
    struct myco_slice text, uint32_t from, bool is_eof)
{
    struct rec_csv_row row = {0};
    struct rec_csv_dialect space_skipping_dialect = *dialect;
    uint32_t line = 1 + rec_scan_count(text.data, from, '\n');
    int result = REC_ROW_COMPLETE;
    memset(sample, 0, sizeof *sample);
    space_skipping_dialect.skips_spaces = true;
    while (from < text.size && sample->row_count < SAMPLE_ROWS_MAX) {
        result = rec_csv_read_row(&row, &space_skipping_dialect, text, from, is_eof, 0);
        if (result == REC_ROW_INCOMPLETE || result == REC_ROW_ENOMEM) break;
        if (result == REC_ROW_MALFORMED)
            sample->rows[sample->row_count++] =
                (struct row_stats){.offset = from, .line = line, .is_malformed = true};
        else if (!is_blank_row(&row, text.data))
            sample->rows[sample->row_count++] = sample_row(sample, &row, text.data, from, line);
        else if (sample->row_count)
            sample->rows[sample->row_count - 1].precedes_blank_line = true;
        line += rec_scan_count((const uint8_t *)text.data + from, row.end_offset - from, '\n');
        from = row.end_offset;
    }
    rec_csv_row_free(&row);
    find_common_field_count(sample);
    return result == REC_ROW_ENOMEM ? MYCO_ENOMEM : 0;
}

/* Reads Excel's optional first line "sep=;", which names the separator. Returns its size, or 0. */
static uint32_t read_sep_line(struct rec_table_layout *table, struct myco_slice text)
{
    const uint8_t *bytes = text.data;
    if (text.size < 6 || memcmp(bytes, "sep=", 4) != 0) return 0;
    uint32_t line_end = 5 + (bytes[5] == '\r');
    if (line_end >= text.size || bytes[line_end] != '\n') return 0;
    table->dialect.separator = bytes[4];
    return line_end + 1;
}

static int find_separator(struct rec_table_layout *table, struct table_sample *best,
    struct myco_slice text, uint32_t from, bool is_eof)
{
    static const char candidates[] = "\t;,|";
    struct table_sample sample;
    if (table->dialect.separator) return sample_table(best, &table->dialect, text, from, is_eof);
    memset(best, 0, sizeof *best);
    for (const char *pos = candidates; *pos; pos++) {
        struct rec_csv_dialect dialect = table->dialect;
        dialect.separator = (uint8_t)*pos;
        int result = sample_table(&sample, &dialect, text, from, is_eof);
        if (result < 0) return result;
        bool is_better =
            sample.width > 1 && sample.regular_rows * 2 >= sample.row_count &&
            (sample.regular_rows > best->regular_rows ||
                (sample.regular_rows == best->regular_rows && sample.width > best->width));
        if (!is_better) continue;
        *best = sample;
        table->dialect.separator = dialect.separator;
    }
    if (table->dialect.separator) return 0;
    table->dialect.separator = ',';
    return sample_table(best, &table->dialect, text, from, is_eof);
}

static uint32_t count_malformed(const struct table_sample *sample)
{
    uint32_t malformed_rows = 0;
    for (uint32_t i = 0; i < sample->row_count; i++) malformed_rows += sample->rows[i].is_malformed;
    return malformed_rows;
}

/* If rows are malformed or uneven, tries backslash escapes, single quotes, and no quotes (TSV). */
static int detect_quoting_style(struct rec_table_layout *table, struct table_sample *best,
    struct myco_slice text, uint32_t from, bool is_eof)
{
    struct rec_csv_dialect dialects[] = {table->dialect, table->dialect, table->dialect};
    dialects[0].escape_char = '\\';
    dialects[1].quote = '\'';
    dialects[2].quote = 0;
    size_t style_count = table->dialect.separator == '\t' ? 3 : 2;
    bool is_default_quoting = table->dialect.quote == '"' && !table->dialect.escape_char;
    for (size_t i = 0; i < style_count && is_default_quoting &&
                       (count_malformed(best) || best->regular_rows < best->row_count);
         i++) {
        struct table_sample sample;
        int result = sample_table(&sample, &dialects[i], text, from, is_eof);
        if (result < 0) return result;
        if (sample.regular_rows < sample.row_count || sample.row_count < 2 || sample.width < 2)
            continue;
        bool is_single = dialects[i].quote == '\'';
        if (is_single && (!sample.quoted_fields || memchr(text.data, '"', text.size))) continue;
        *best = sample;
        table->dialect = dialects[i];
    }
    return 0;
}

static uint32_t max_filled_width(const struct table_sample *sample, uint32_t limit)
{
    uint32_t width = 1;
    for (uint32_t i = 0; i < sample->row_count; i++)
        if (sample->rows[i].last_filled > width && sample->rows[i].field_count <= limit)
            width = sample->rows[i].last_filled;
    return width;
}

/* Names the columns. Returns the index of the header row, or else of the first data row. */
static uint32_t name_columns_and_find_start_row(struct header_search *search)
{
    struct rec_table_layout *table = search->table;
    const struct table_sample *sample = search->sample;
    uint32_t first_row = rec_sample_find_table_start(search);
    const struct row_stats *stats = &sample->rows[first_row];
    bool has_header = table->header_mode == REC_HEADER_PRESENT ||
                      (table->header_mode == REC_HEADER_DETECT && !table->names.size &&
                          !rec_sample_is_data_row(search, first_row));
    table->title_row_count = first_row;
    table->has_data_above = rec_sample_has_data_above(search, first_row);
    const struct rec_csv_row *header = rec_sample_read_row(search, first_row);
    table->data_offset = has_header ? header->end_offset : stats->offset;
    table->header_line = has_header ? stats->line : 0;
    if (table->names.size) {
        struct myco_reader reader = myco_reader(table->names.data, table->names.size);
        for (table->width = 0; myco_read_left(&reader); table->width++) myco_read_slice(&reader);
        return first_row;
    }
    table->width = max_filled_width(sample, has_header ? stats->field_count : sample->width);
    if (has_header && stats->last_filled > table->width) table->width = stats->last_filled;
    if (table->width > REC_COLUMNS_MAX) return first_row;
    rec_csv_column_names(&table->names, has_header ? header : NULL, table->width, search->text.data,
        &table->dialect);
    return first_row;
}

/* Returns the offset after the first time of day, such as 08:00:01, or 0 if there is none. */
static uint32_t find_time_of_day_end(const uint8_t *text, uint32_t size)
{
    for (uint32_t i = 0; i + 7 <= size; i++) {
        const uint8_t *pos = text + i;
        if (pos[1] == ':' && pos[4] == ':' && rec_is_digit(pos[0]) && rec_is_digit(pos[2]) &&
            rec_is_digit(pos[3]) && rec_is_digit(pos[5]) && rec_is_digit(pos[6]))
            return i + 7;
    }
    return 0;
}

static uint32_t count_words(const uint8_t *text, uint32_t size)
{
    uint32_t word_count = 0;
    for (uint32_t i = 0; i < size; i++) word_count += text[i] != ' ' && (!i || text[i - 1] == ' ');
    return word_count;
}

static bool differ_only_in_digits(
    const uint8_t *text, struct rec_csv_field a, struct rec_csv_field b)
{
    const uint8_t *a_pos = text + a.offset, *a_end = a_pos + a.size;
    const uint8_t *b_pos = text + b.offset, *b_end = b_pos + b.size;
    for (;; a_pos++, b_pos++) {
        while (a_pos < a_end && rec_is_digit(*a_pos)) a_pos++;
        while (b_pos < b_end && rec_is_digit(*b_pos)) b_pos++;
        if (a_pos == a_end || b_pos == b_end) return a_pos == a_end && b_pos == b_end;
        if (*a_pos != *b_pos) return false;
    }
}

/* Returns whether most following rows repeat this field, which suggests data and not a header. */
static bool is_field_repeated_below(struct header_search *search, uint32_t index, uint32_t column)
{
    struct rec_csv_field field = rec_sample_read_row(search, index)->fields[column];
    uint32_t rows_seen = 0, similar = 0;
    for (uint32_t i = index + 1; i < search->sample->row_count && rows_seen < 10;
         i++, rows_seen++) {
        const struct rec_csv_row *row = rec_sample_read_row(search, i);
        similar += column < row->count &&
                   differ_only_in_digits(search->text.data, field, row->fields[column]);
    }
    return similar * 2 > rows_seen;
}

/* Returns whether the comma after this field is part of a time, as in "08:00:01,123 INFO". */
static bool is_time_comma(
    const uint8_t *text, struct rec_csv_field field, struct rec_csv_field next)
{
    const uint8_t *next_text = text + next.offset;
    return field.size && find_time_of_day_end(text + field.offset, field.size) == field.size &&
           next.size > 3 && next_text[-1] == ',' && rec_is_digit(next_text[0]) &&
           rec_is_digit(next_text[1]) && rec_is_digit(next_text[2]) &&
           (next_text[3] == ' ' || next_text[3] == ']' || next_text[3] == ':');
}

/* Returns whether a supposed table's first row is more likely a log message with a separator. */
static bool is_log_message(struct header_search *search, uint32_t index)
{
    const uint8_t *text = search->text.data;
    const struct rec_table_layout *table = search->table;
    bool has_header = table->header_line != 0;
    bool is_header_proven = has_header && rec_sample_is_above_values(search, index);
    for (uint32_t i = 0; i < search->sample->rows[index].field_count; i++) {
        const struct rec_csv_row *row = rec_sample_read_row(search, index);
        struct rec_csv_field field = row->fields[i];
        const uint8_t *pos = text + field.offset;
        if (i + 1 < row->count && is_time_comma(text, field, row->fields[i + 1])) return true;
        if (!field.size || field.is_quoted || rec_is_number_or_date(pos, field.size)) continue;
        if ((has_header || table->dialect.skips_spaces) && find_time_of_day_end(pos, field.size))
            return true;
        if (!has_header || is_header_proven) continue;
        if (table->dialect.skips_spaces && count_words(pos, field.size) > 3) return true;
        if (is_field_repeated_below(search, index, i)) return true;
    }
    return false;
}

/* Returns the offset of a line, or the size of the text if it has fewer lines. */
static uint32_t find_line(struct myco_slice text, uint32_t line)
{
    const uint8_t *data = text.data;
    uint32_t pos = 0;
    for (; pos < text.size && line > 1; pos++) line -= data[pos] == '\n';
    return pos;
}

int rec_table_detect(
    struct rec_table_layout *table, struct myco_slice text, bool is_eof, struct myco_err *err)
{
    struct table_sample sample;
    struct rec_csv_dialect original = table->dialect;
    uint32_t start_offset = read_sep_line(table, text);
    if (table->specified_header_line) start_offset = find_line(text, table->specified_header_line);
    int result = find_separator(table, &sample, text, start_offset, is_eof);
    if (result == 0) result = detect_quoting_style(table, &sample, text, start_offset, is_eof);
    if (result < 0) return myco_err(err, result, "out of memory while reading a CSV row");
    if (!sample.row_count) {
        table->dialect = original;
        return 0;
    }
    if (table->specified_header_line &&
        (sample.rows[0].line != table->specified_header_line || sample.rows[0].is_malformed))
        return myco_err(err, MYCO_EINVAL,
            "header = %u, but that row is %s; set `header` to the number of the line that contains "
            "the column names",
            table->specified_header_line,
            sample.rows[0].line == table->specified_header_line ? "malformed" : "empty");
    table->is_certain =
        sample.width > 1 && sample.regular_rows == sample.row_count && sample.row_count > 1;
    table->dialect.skips_spaces =
        sample.spaced_fields && !sample.unspaced_fields && table->dialect.separator != '\t';
    table->dialect.quotes_all = sample.quoted_fields && !sample.bare_fields && !sample.empty_fields;
    struct header_search search = {table, &sample, text, is_eof, {.capacity = 1}};
    for (uint32_t i = 0; i < sample.row_count; i++)
        search.row.capacity = max_u32(search.row.capacity, sample.rows[i].field_count);
    search.row.fields = myco_try_alloc(search.row.capacity * sizeof *search.row.fields);
    if (!search.row.fields)
        return myco_err(err, MYCO_ENOMEM, "out of memory for the table's header");
    uint32_t first_row = name_columns_and_find_start_row(&search);
    if (sample.width == 2 && table->dialect.separator == ',')
        table->is_certain &= table->header_line && rec_sample_is_above_values(&search, first_row);
    if (table->is_certain && table->width <= REC_COLUMNS_MAX)
        table->is_certain = !is_log_message(&search, first_row);
    rec_csv_row_free(&search.row);
    if (table->width <= REC_COLUMNS_MAX) return 1;
    return myco_err(err, MYCO_EINVAL, "the table has %u columns, but the limit is %u", table->width,
        REC_COLUMNS_MAX);
}
