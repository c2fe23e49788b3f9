/* Finds the header of a CSV file or a sheet: the first row that holds names rather than values, and
 * is not just a title like "Sales report,,". Years count as names, so "name,2023,2024" is a header
 * above the data row "Ana,12.5,13.1". */
#include "record/detect_header.h"

#include <string.h>

#include "record/datetime.h"
#include "record/locale_values.h"

enum { TITLE_ROWS_MAX = 20, SHEET_REMARKS_MAX = 30, SHEET_WIDE_REMARKS_MAX = 5 };

const struct rec_csv_row *rec_sample_read_row(struct header_search *search, uint32_t index)
{
    struct rec_csv_dialect dialect = search->table->dialect;
    dialect.skips_spaces = true;
    /* The row was complete when it was sampled, and search->row has room for its fields. */
    (void)rec_csv_read_row(&search->row, &dialect, search->text, search->sample->rows[index].offset,
        search->is_eof, 0);
    return &search->row;
}

bool rec_is_number_or_date(const uint8_t *text, uint32_t size)
{
    struct rec_datetime datetime;
    return rec_classify_notation(text, size) >= REC_HINT_DAY_FIRST ||
           rec_datetime_read(&datetime, (struct myco_slice){text, size});
}

/* Parses one to four digits, such as a year or a column number. Returns -1 for other text. */
static int parse_small_number(const uint8_t *text, uint32_t size)
{
    int number = 0;
    for (uint32_t i = 0; i < size; i++) {
        if (size > 4 || text[i] < '0' || text[i] > '9') return -1;
        number = number * 10 + (text[i] - '0');
    }
    return size ? number : -1;
}

/* Counts a column's numbers and dates in the next ten rows. `seen` counts non-empty fields. */
static uint32_t count_numbers_and_dates(
    struct header_search *search, uint32_t after, uint32_t column, uint32_t *seen)
{
    uint32_t value_count = 0;
    *seen = 0;
    for (uint32_t i = after + 1; i < search->sample->row_count && i <= after + 10; i++) {
        const struct rec_csv_row *row = rec_sample_read_row(search, i);
        if (column >= row->count || !row->fields[column].size) continue;
        ++*seen;
        value_count +=
            rec_is_number_or_date((const uint8_t *)search->text.data + row->fields[column].offset,
                row->fields[column].size);
    }
    return value_count;
}

static bool has_non_numeric_field(const struct rec_csv_row *row, const uint8_t *text)
{
    for (uint32_t i = 0; i < row->count; i++)
        if (row->fields[i].size &&
            !rec_is_number_or_date(text + row->fields[i].offset, row->fields[i].size))
            return true;
    return false;
}

/* Returns whether a number is a column name: a year, or in a sequence like "question,1,2,3". */
static bool is_numeric_name(const struct rec_csv_row *row, const uint8_t *text, uint32_t column)
{
    const struct rec_csv_field *field = &row->fields[column];
    int number = parse_small_number(text + field->offset, field->size), before = -1, after = -1;
    if (number < 0) return false;
    if (column) before = parse_small_number(text + field[-1].offset, field[-1].size);
    if (column + 1 < row->count) after = parse_small_number(text + field[1].offset, field[1].size);
    bool is_sequence = (before >= 0 && number == before + 1) || (after >= 0 && after == number + 1);
    return (number >= 1800 && number <= 2100) || (is_sequence && has_non_numeric_field(row, text));
}

/* Returns whether a row is ",0,1,2" above a filled first column. That is how pandas writes a table
 * with an index and without column names. ",0" is common in data, so its index must start at 0. */
static bool is_index_header(struct header_search *search, uint32_t index)
{
    const uint8_t *text = search->text.data;
    const struct rec_csv_row *row = rec_sample_read_row(search, index);
    if (row->count < 2 || row->fields[0].size) return false;
    for (uint32_t i = 1; i < row->count; i++)
        if (parse_small_number(text + row->fields[i].offset, row->fields[i].size) != (int)i - 1)
            return false;
    bool needs_zero = row->count == 2;
    for (uint32_t i = index + 1; i < search->sample->row_count; i++, needs_zero = false) {
        row = rec_sample_read_row(search, i);
        if (!row->count || !row->fields[0].size) return false;
        if (needs_zero &&
            parse_small_number(text + row->fields[0].offset, row->fields[0].size) != 0)
            return false;
    }
    return !needs_zero;
}

/* Parses a field as a year from 1900 to 2099, which may be a column heading. Otherwise 0. */
static int parse_sheet_year(const uint8_t *text, struct rec_csv_field field)
{
    int number = parse_small_number(text + field.offset, field.size);
    return number >= 1900 && number < 2100 ? number : 0;
}

static bool is_date(const uint8_t *text, struct rec_csv_field field)
{
    struct rec_datetime datetime;
    return field.size &&
           rec_datetime_read(&datetime, (struct myco_slice){text + field.offset, field.size});
}

/* Returns whether a spreadsheet row is data, not a header. Any number or date makes it data, except
 * ascending years, and dates above a column of numbers: those can be column names. */
static bool is_spreadsheet_data_row(struct header_search *search, uint32_t index)
{
    const uint8_t *text = search->text.data;
    int year_count = 0, previous = 0;
    for (uint32_t i = 0; i < search->sample->rows[index].field_count; i++) {
        struct rec_csv_field field = rec_sample_read_row(search, index)->fields[i];
        if (!rec_is_number_or_date(text + field.offset, field.size)) continue;
        if (index + 1 == search->sample->row_count ||
            i >= search->sample->rows[index + 1].field_count)
            return true;
        struct rec_csv_field below = rec_sample_read_row(search, index + 1)->fields[i];
        if (is_date(text, field)) {
            if (!rec_is_number_or_date(text + below.offset, below.size) || is_date(text, below))
                return true;
            continue;
        }
        if (parse_sheet_year(text, field) <= previous || parse_sheet_year(text, below)) return true;
        previous = parse_sheet_year(text, field);
        year_count++;
    }
    return year_count == 1;
}

static bool is_last_filled_row(const struct table_sample *sample, uint32_t index)
{
    for (uint32_t i = index + 1; i < sample->row_count; i++)
        if (sample->rows[i].filled_count) return false;
    return true;
}

/* Returns whether a row is data: it has a number or date in a column where most later rows do.
 * Without later rows, any number or date suffices, except a numeric name beside other names. */
bool rec_sample_is_data_row(struct header_search *search, uint32_t index)
{
    const uint8_t *text = search->text.data;
    uint32_t columns = search->sample->rows[index].field_count, seen;
    if (is_index_header(search, index)) return false;
    if (search->table->is_sheet) return is_spreadsheet_data_row(search, index);
    bool is_last = is_last_filled_row(search->sample, index);
    for (uint32_t i = 0; i < columns; i++) {
        const struct rec_csv_row *row = rec_sample_read_row(search, index);
        if (!rec_is_number_or_date(text + row->fields[i].offset, row->fields[i].size)) continue;
        if (is_numeric_name(row, text, i) && (!is_last || has_non_numeric_field(row, text)))
            continue;
        if (is_last || count_numbers_and_dates(search, index, i, &seen) * 2 > seen) return true;
    }
    return false;
}

static bool is_comment_row(const struct header_search *search, uint32_t index)
{
    const uint8_t *pos = (const uint8_t *)search->text.data + search->sample->rows[index].offset;
    while (search->table->is_sheet && *pos == ',') pos++;
    return *pos == '#' || memcmp(pos, "```", 3) == 0;
}

/* Returns whether the row looks like a header: it has text above a column of numbers or dates. */
bool rec_sample_is_above_values(struct header_search *search, uint32_t index)
{
    const uint8_t *text = search->text.data;
    if (!search->table->is_sheet && rec_sample_is_data_row(search, index)) return false;
    for (uint32_t i = 0, seen; i < search->sample->rows[index].field_count; i++) {
        struct rec_csv_field field = rec_sample_read_row(search, index)->fields[i];
        if (rec_classify_notation(text + field.offset, field.size) != REC_HINT_OTHER) continue;
        if (search->table->is_sheet && is_date(text, field)) continue;
        if (count_numbers_and_dates(search, index, i, &seen) * 2 > seen) return true;
    }
    return false;
}

/* Returns whether a row is less than half filled, like a title, a remark or column group names. */
static bool is_sparse_row(const struct header_search *search, uint32_t index)
{
    const struct row_stats *stats = &search->sample->rows[index];
    return stats->is_malformed || (stats->filled_count == 1 && stats->last_filled == 1) ||
           stats->filled_count * 2 < search->sample->width;
}

/* Returns whether a mostly empty row is a title: it precedes a blank line, is a comment, or is
 * padded with separators to the table's width. */
static bool is_title(const struct header_search *search, uint32_t index)
{
    const struct row_stats *stats = &search->sample->rows[index];
    return stats->precedes_blank_line || is_comment_row(search, index) ||
           (search->sample->width > 1 && stats->field_count == search->sample->width);
}

/* Finds a header below a preamble of name-value rows and a blank line, as in bank statements. The
 * header is the first row that has more filled fields than all rows above it. */
static uint32_t find_header_after_preamble(struct header_search *search)
{
    const struct table_sample *sample = search->sample;
    uint32_t max_filled = sample->rows[0].filled_count;
    for (uint32_t i = 1; i + 1 < sample->row_count && i <= 20; i++) {
        uint32_t filled = sample->rows[i].filled_count;
        if (filled > max_filled && sample->rows[i - 1].precedes_blank_line &&
            rec_sample_is_above_values(search, i))
            return i;
        if (filled > max_filled) max_filled = filled;
    }
    return 0;
}

/* Returns a row's first field without trailing spaces. A sheet's row may start in any column. */
static const uint8_t *first_field(struct header_search *search, uint32_t index, uint32_t *size)
{
    const struct rec_csv_row *row = rec_sample_read_row(search, index);
    uint32_t column = 0;
    while (search->table->is_sheet && column + 1 < row->count && !row->fields[column].size)
        column++;
    const uint8_t *field_text = (const uint8_t *)search->text.data + row->fields[column].offset;
    *size = row->fields[column].size;
    while (*size && field_text[*size - 1] == ' ') --*size;
    return field_text;
}

/* Returns whether a row is a comment, or a label such as "Account:" with its value. */
static bool is_label_or_comment_row(struct header_search *search, uint32_t index)
{
    if (is_comment_row(search, index)) return true;
    if (search->sample->rows[index].is_malformed) return false;
    uint32_t field_size;
    const uint8_t *field_text = first_field(search, index, &field_size);
    bool has_wide_colon =
        field_size >= 3 && memcmp(field_text + field_size - 3, "\xef\xbc\x9a", 3) == 0;
    return has_wide_colon || (field_size && field_text[field_size - 1] == ':');
}

/* Returns whether a row is a comment, a label, or a title of several words. */
static bool is_remark(struct header_search *search, uint32_t index)
{
    const struct row_stats *stats = &search->sample->rows[index];
    if (is_label_or_comment_row(search, index)) return true;
    if (stats->is_malformed) return false;
    uint32_t field_size;
    const uint8_t *field_text = first_field(search, index, &field_size);
    return stats->filled_count == 1 && memchr(field_text, ' ', field_size) &&
           !rec_is_number_or_date(field_text, field_size);
}

/* Returns whether a row's filled fields are adjacent, and none is a number or a date. */
static bool has_only_names(struct header_search *search, uint32_t index)
{
    const struct row_stats *stats = &search->sample->rows[index];
    const struct rec_csv_row *row = rec_sample_read_row(search, index);
    for (uint32_t i = stats->last_filled - stats->filled_count; i < stats->last_filled; i++) {
        const struct rec_csv_field *field = &row->fields[i];
        if (!field->size ||
            rec_is_number_or_date((const uint8_t *)search->text.data + field->offset, field->size))
            return false;
    }
    return true;
}

static bool are_most_rows_wider(const struct table_sample *sample, uint32_t first, uint32_t filled)
{
    uint32_t wider_rows = 0;
    for (uint32_t i = first; i < sample->row_count; i++)
        wider_rows += sample->rows[i].filled_count > filled;
    return wider_rows * 2 > sample->row_count - first;
}

/* Returns whether the row above a candidate header is clearly not part of the table. Having fewer
 * cells is not enough: that row may be the real header, above a record with extra notes. */
static bool may_skip_row_above(struct header_search *search, uint32_t header)
{
    const struct table_sample *sample = search->sample;
    const struct row_stats *above = &sample->rows[header - 1];
    if (above->is_malformed || is_label_or_comment_row(search, header - 1)) return true;
    bool is_wider = are_most_rows_wider(sample, header + 1, above->filled_count);
    bool has_values = rec_sample_is_above_values(search, header);
    if (header + 1 == sample->row_count)
        return above->precedes_blank_line || is_remark(search, header - 1);
    if (above->precedes_blank_line || !has_only_names(search, header - 1))
        return is_wider || has_values;
    if (above->filled_count > 1) return is_wider && has_values;
    return is_wider || (has_values && (above->field_count == 1 || is_remark(search, header - 1)));
}

/* Returns the likely header of a CSV file, whose rows have a known number of fields. */
static uint32_t find_likely_header(struct header_search *search)
{
    const struct table_sample *sample = search->sample;
    uint32_t first_row = 0;
    bool has_title = false;
    for (; first_row + 1 < sample->row_count && is_sparse_row(search, first_row); first_row++) {
        if (sample->width == 1 && !is_title(search, first_row)) break;
        has_title |=
            is_comment_row(search, first_row) || (sample->width > 1 && is_title(search, first_row));
    }
    if (first_row && is_sparse_row(search, first_row) && sample->width > 1) first_row = 0;
    if (first_row && (has_title ? rec_sample_is_data_row(search, first_row)
                                : !rec_sample_is_above_values(search, first_row)))
        first_row = 0;
    if (!first_row) first_row = find_header_after_preamble(search);
    /* Skip a partly filled row of column group names: the real column names are below it. */
    const struct row_stats *next_row = &sample->rows[first_row + 1];
    if (first_row + 2 < sample->row_count &&
        sample->rows[first_row].filled_count < next_row->last_filled &&
        next_row->filled_count >= sample->rows[first_row].filled_count &&
        rec_sample_is_above_values(search, first_row + 1))
        first_row++;
    return first_row;
}

/* Returns whether the rows above `index` are all notes and not part of the table: each is at most
 * half as wide as the table, or just narrower if a blank row precedes the table. */
static bool are_rows_above_remarks(const struct table_sample *sample, uint32_t index)
{
    uint32_t table_width = sample->rows[index].filled_count, wide_count = 0;
    while (table_width > 1 && !are_most_rows_wider(sample, index, table_width - 1)) table_width--;
    bool has_gap = sample->rows[index - 1].precedes_blank_line;
    for (uint32_t i = 0; i < index; i++) {
        uint32_t filled = sample->rows[i].filled_count;
        wide_count += filled > 1;
        if (filled * 2 > table_width && !(has_gap && filled < table_width)) return false;
    }
    /* Multi-cell rows are a table, not remarks, if many or if just above the only data row. */
    return wide_count <= SHEET_WIDE_REMARKS_MAX &&
           (!wide_count || has_gap || index + 1 < sample->row_count);
}

/* Returns the likely header row of a spreadsheet. A row's width is its number of filled cells. */
static uint32_t guess_sheet_header_row(struct header_search *search)
{
    const struct table_sample *sample = search->sample;
    uint32_t first_row = 0;
    /* If a header is known to exist, accept the first candidate row even if it looks like data. */
    bool accepts_data_as_header = search->table->header_mode == REC_HEADER_PRESENT;
    for (uint32_t i = 1; i < sample->row_count && i <= SHEET_REMARKS_MAX; i++) {
        const struct row_stats *above = &sample->rows[i - 1];
        if (!are_rows_above_remarks(sample, i)) continue;
        bool has_names = !rec_sample_is_data_row(search, i);
        if (!has_names && above->filled_count > 1 && !above->precedes_blank_line &&
            !rec_sample_is_data_row(search, i - 1))
            first_row = i - 1; /* Row i is data, so the row above is a header with missing names. */
        else if (has_names || accepts_data_as_header)
            first_row = i;
        accepts_data_as_header = false;
    }
    return first_row;
}

/* Returns the index of the table's first row, after any title rows. 0 if the user set a header. */
uint32_t rec_sample_find_table_start(struct header_search *search)
{
    if (search->table->specified_header_line) return 0;
    if (search->table->header_mode == REC_HEADER_NONE && !is_comment_row(search, 0)) return 0;
    uint32_t first =
        search->table->is_sheet ? guess_sheet_header_row(search) : find_likely_header(search);
    while (first && search->sample->width > 1 && !may_skip_row_above(search, first)) first--;
    return first;
}

/* Returns whether the rows above the table may be data. They may be if two adjacent, similar rows
 * do not look like remarks, or if there are too many rows for a title. */
bool rec_sample_has_data_above(struct header_search *search, uint32_t first)
{
    uint32_t non_comment_rows = 0;
    for (uint32_t i = 0; i < first; i++) {
        const struct row_stats *stats = &search->sample->rows[i];
        bool has_next = i + 1 < first && !stats->precedes_blank_line &&
                        (stats->filled_count > 1) == (stats[1].filled_count > 1);
        if (has_next && !is_remark(search, i) && !is_remark(search, i + 1)) return true;
        non_comment_rows += !is_comment_row(search, i);
    }
    return non_comment_rows > TITLE_ROWS_MAX && !search->table->is_sheet;
}
