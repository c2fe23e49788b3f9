/* The slow path for reading one CSV row, and the naming of columns. See csv.h. Examples:
 *   1,"said ""no""",3   A quoted field may contain separators, line endings and doubled quotes.
 *   1,5" pipe,3         A quote is an ordinary character unless it starts the field.
 *   1,"never closed,3   A malformed row ends before the next line that is a valid row by itself. */
#include "record/csv.h"

#include <string.h>

#include "base/mem.h"
#include "record/json_string.h"

struct row_scanner {
    const struct rec_csv_dialect *dialect;
    const uint8_t *text;
    uint32_t pos, size;
    uint64_t quote_limit; /* An open quote must close before this offset. */
    bool is_eof;
    const char *error;
};

static const uint8_t *find_byte(const struct row_scanner *scanner, uint32_t from, uint8_t byte)
{
    return from < scanner->size ? memchr(scanner->text + from, byte, scanner->size - from) : NULL;
}

static void skip_spaces(struct row_scanner *scanner)
{
    while (scanner->pos < scanner->size && scanner->text[scanner->pos] == ' ') scanner->pos++;
}

/* Checks that a closing quote is followed by a separator or line ending, after optional spaces. */
static int end_quoted(struct row_scanner *scanner)
{
    skip_spaces(scanner);
    uint32_t bytes_left = scanner->size - scanner->pos;
    const uint8_t *pos = scanner->text + scanner->pos;
    if (bytes_left && *pos == '\r' && (bytes_left == 1 || pos[1] == '\n')) {
        scanner->pos++;
        pos++;
        bytes_left--;
    }
    if (!bytes_left) return scanner->is_eof ? REC_ROW_COMPLETE : REC_ROW_INCOMPLETE;
    if (*pos == scanner->dialect->separator || *pos == '\n') return REC_ROW_COMPLETE;
    scanner->error = "a quote inside a quoted field is not doubled";
    return REC_ROW_MALFORMED;
}

/* Returns whether an odd number of escape characters precedes `pos`. */
static bool is_escaped(const struct row_scanner *scanner, uint32_t from, const uint8_t *pos)
{
    const uint8_t *escapes_start = pos;
    while (
        escapes_start > scanner->text + from && escapes_start[-1] == scanner->dialect->escape_char)
        escapes_start--;
    return scanner->dialect->escape_char && (pos - escapes_start) % 2;
}

static int read_quoted(struct row_scanner *scanner, struct rec_csv_field *field)
{
    uint8_t quote = scanner->dialect->quote;
    field->offset = ++scanner->pos;
    field->is_quoted = true;
    for (;;) {
        const uint8_t *next = find_byte(scanner, scanner->pos, quote);
        if (!next && !scanner->is_eof && scanner->size <= scanner->quote_limit)
            return REC_ROW_INCOMPLETE;
        if (!next || next > scanner->text + scanner->quote_limit) {
            scanner->pos = scanner->size < scanner->quote_limit ? scanner->size
                                                                : (uint32_t)scanner->quote_limit;
            scanner->error = "a quoted field has no closing quote";
            return REC_ROW_MALFORMED;
        }
        scanner->pos = (uint32_t)(next - scanner->text) + 1;
        if (is_escaped(scanner, field->offset, next)) {
            field->has_escapes = true;
            continue;
        }
        if (scanner->pos == scanner->size && !scanner->is_eof) return REC_ROW_INCOMPLETE;
        if (scanner->pos == scanner->size || scanner->text[scanner->pos] != quote) break;
        field->has_escapes = true;
        scanner->pos++;
    }
    field->size = scanner->pos - 1 - field->offset;
    field->has_escapes |= scanner->dialect->escape_char != 0;
    return end_quoted(scanner);
}

static int read_unquoted(struct row_scanner *scanner, struct rec_csv_field *field)
{
    const uint8_t *text = scanner->text;
    uint32_t field_end = field->offset = scanner->pos;
    for (; field_end < scanner->size && text[field_end] != scanner->dialect->separator &&
           text[field_end] != '\n';
         field_end++) {
        if (text[field_end] != scanner->dialect->escape_char || !text[field_end]) continue;
        field->has_escapes = true;
        field_end++;
    }
    if (field_end > scanner->size) field_end = scanner->size;
    scanner->pos = field_end;
    if (field_end == scanner->size && !scanner->is_eof) return REC_ROW_INCOMPLETE;
    bool is_last = field_end == scanner->size || text[field_end] == '\n';
    if (is_last && field_end > field->offset && text[field_end - 1] == '\r') field_end--;
    field->size = field_end - field->offset;
    return REC_ROW_COMPLETE;
}

static int read_field(struct row_scanner *scanner, struct rec_csv_field *field)
{
    *field = (struct rec_csv_field){0};
    if (scanner->dialect->skips_spaces) skip_spaces(scanner);
    bool is_quoted = scanner->dialect->quote && scanner->pos < scanner->size &&
                     scanner->text[scanner->pos] == scanner->dialect->quote;
    return is_quoted ? read_quoted(scanner, field) : read_unquoted(scanner, field);
}

/* Consumes a separator or line ending, and returns whether the row has another field. */
static bool next_field(struct row_scanner *scanner)
{
    return scanner->pos < scanner->size &&
           scanner->text[scanner->pos++] == scanner->dialect->separator;
}

/* Returns whether a line is a valid row by itself, without stray quotes. */
static bool is_valid_line(
    const struct row_scanner *scanner, uint32_t from, uint32_t to, uint32_t width)
{
    struct row_scanner line = {scanner->dialect, scanner->text, from, to, to, true, NULL};
    struct rec_csv_field field;
    uint32_t field_count = 0;
    do {
        if (read_field(&line, &field) != REC_ROW_COMPLETE) return false;
        if (!field.is_quoted &&
            memchr(scanner->text + field.offset, scanner->dialect->quote, field.size))
            return false;
        field_count++;
    } while (next_field(&line));
    return !width || field_count == width;
}

static int find_malformed_row_end(
    struct row_scanner *scanner, struct rec_csv_row *row, uint32_t from, uint32_t width)
{
    const uint8_t *line_end = find_byte(scanner, from, '\n'), *next;
    for (; line_end; line_end = next) {
        row->end_offset = (uint32_t)(line_end - scanner->text) + 1;
        if (row->end_offset >= scanner->pos) return REC_ROW_MALFORMED;
        next = find_byte(scanner, row->end_offset, '\n');
        if (!next && !scanner->is_eof) return REC_ROW_INCOMPLETE;
        uint32_t to = next ? (uint32_t)(next - scanner->text) : scanner->size;
        if (is_valid_line(scanner, row->end_offset, to, width)) return REC_ROW_MALFORMED;
    }
    row->end_offset = scanner->size;
    return scanner->is_eof ? REC_ROW_MALFORMED : REC_ROW_INCOMPLETE;
}

static struct rec_csv_field *add_field(struct rec_csv_row *row)
{
    if (row->count == row->capacity) {
        uint32_t new_capacity = row->capacity ? row->capacity * 2 : 32;
        struct rec_csv_field *fields = myco_try_realloc(row->fields, new_capacity * sizeof *fields);
        if (!fields) return NULL;
        row->fields = fields;
        row->capacity = new_capacity;
    }
    return &row->fields[row->count++];
}

int rec_csv_read_row(struct rec_csv_row *row, const struct rec_csv_dialect *dialect,
    struct myco_slice text, uint32_t from, bool is_eof, uint32_t width)
{
    struct row_scanner scanner = {.dialect = dialect,
        .text = text.data,
        .pos = from,
        .size = (uint32_t)text.size,
        .quote_limit = (uint64_t)from + REC_ROW_SIZE_MAX,
        .is_eof = is_eof};
    row->count = 0;
    row->error = NULL;
    do {
        struct rec_csv_field *field = add_field(row);
        if (!field) return REC_ROW_ENOMEM;
        int result = read_field(&scanner, field);
        if (result == REC_ROW_INCOMPLETE) return result;
        if (result == REC_ROW_MALFORMED) {
            row->error = scanner.error;
            return find_malformed_row_end(&scanner, row, from, width);
        }
    } while (next_field(&scanner));
    row->end_offset = scanner.pos;
    return REC_ROW_COMPLETE;
}

/* Skips the quoted field at the current position. If the field is malformed, skips only its first
 * quote, so that it does not swallow the following rows. Returns false if more input is needed. */
static bool skip_quoted(struct row_scanner *scanner)
{
    struct rec_csv_field field = {.size = UINT32_MAX}; /* The size is set at the closing quote. */
    uint32_t field_start = scanner->pos;
    scanner->quote_limit = (uint64_t)field_start + REC_ROW_SIZE_MAX;
    int result = read_quoted(scanner, &field);
    if (field.size != UINT32_MAX) {
        scanner->pos = field.offset + field.size + 1;
        skip_spaces(scanner);
        if (scanner->pos < scanner->size && scanner->text[scanner->pos] == '\r') return true;
    }
    if (result == REC_ROW_MALFORMED) scanner->pos = field_start + 1;
    return result != REC_ROW_INCOMPLETE;
}

void rec_csv_convert_cr_to_lf(
    const struct rec_csv_dialect *dialect, uint8_t *text, uint32_t from, uint32_t size, bool is_eof)
{
    struct row_scanner scanner = {
        .dialect = dialect, .text = text, .pos = from, .size = size, .is_eof = is_eof};
    bool is_field_start = true;
    while (scanner.pos < size) {
        uint8_t byte = text[scanner.pos];
        if (is_field_start && byte && byte == dialect->quote) {
            if (!skip_quoted(&scanner)) return;
            is_field_start = false;
            continue;
        }
        if (byte == '\r' && (scanner.pos + 1 == size || text[scanner.pos + 1] != '\n'))
            byte = text[scanner.pos] = '\n';
        scanner.pos++;
        is_field_start = byte == dialect->separator || byte == '\n' ||
                         (is_field_start && dialect->skips_spaces && byte == ' ');
    }
}

void rec_csv_row_free(struct rec_csv_row *row)
{
    myco_free(row->fields);
    *row = (struct rec_csv_row){0};
}

/* Programs that encode a file in several pieces leave byte-order marks inside it. */
static uint32_t byte_order_mark_size(const uint8_t *text, size_t size)
{
    return size >= 3 && memcmp(text, "\xef\xbb\xbf", 3) == 0 ? 3 : 0;
}

bool rec_csv_is_blank(
    const struct rec_csv_row *row, const struct rec_csv_dialect *dialect, const uint8_t *text)
{
    for (uint32_t i = 0; i < row->count; i++) {
        const struct rec_csv_field *field = &row->fields[i];
        if (field->is_quoted && (field->size || !dialect->quotes_all)) return false;
        for (uint32_t k = byte_order_mark_size(text + field->offset, field->size); k < field->size;
             k++)
            if (text[field->offset + k] != ' ' && text[field->offset + k] != '\t') return false;
    }
    return true;
}

uint32_t rec_csv_unescape(uint8_t *out, const uint8_t *text, uint32_t size, bool quoted,
    const struct rec_csv_dialect *dialect)
{
    uint8_t *dest = out, escaped[] = {dialect->quote, dialect->escape_char, dialect->separator,
                             '\n', '\r', '\t'};
    for (const uint8_t *end = text + size; text < end; text++) {
        if (!dialect->escape_char) {
            *dest++ = *text;
            text += *text == dialect->quote; /* Skip the second quote of a pair. */
            continue;
        }
        bool is_pair = text + 1 < end &&
                       (*text == dialect->escape_char
                               ? memchr(escaped, text[1], sizeof escaped) != NULL
                               : quoted && *text == dialect->quote && text[1] == dialect->quote);
        text += is_pair;
        *dest++ = *text;
    }
    return (uint32_t)(dest - out);
}

/* Returns 1 if `other` is the name itself, N if it is the name with the suffix _N, and otherwise
 * 0. */
static unsigned parse_name_suffix(struct myco_slice other, const uint8_t *name, size_t size)
{
    const uint8_t *text = other.data;
    unsigned suffix = 0;
    if (other.size < size || other.size > size + 5 || memcmp(text, name, size) != 0) return 0;
    if (other.size == size) return 1;
    if (text[size] != '_') return 0;
    for (size_t i = size + 1; i < other.size; i++) {
        if (text[i] < (suffix ? '0' : '1') || text[i] > '9') return 0;
        suffix = suffix * 10 + (text[i] - '0');
    }
    return suffix > 1 ? suffix : 0;
}

/* Returns the lowest N for which `name`_N is not in `names`, or 1 if `name` itself is free. */
static unsigned find_free_suffix(const struct myco_buf *names, const uint8_t *name, size_t size)
{
    bool is_taken[REC_COLUMNS_MAX + 1] = {false};
    struct myco_reader reader = myco_reader(names->data, names->size);
    unsigned suffix;
    while (myco_read_left(&reader)) {
        suffix = parse_name_suffix(myco_read_slice(&reader), name, size);
        if (suffix <= REC_COLUMNS_MAX) is_taken[suffix] = true;
    }
    for (suffix = 1; suffix < REC_COLUMNS_MAX && is_taken[suffix];) suffix++;
    return suffix;
}

/* Appends a column name, with a suffix such as _2 if the name is already taken. */
static void add_unique_name(struct myco_buf *names, const uint8_t *text, size_t size)
{
    struct myco_buf name = {0};
    myco_buf_bytes(&name, text, size);
    unsigned suffix = find_free_suffix(names, text, size);
    if (suffix > 1) myco_buf_printf(&name, "_%u", suffix);
    names->failed |= name.failed;
    myco_buf_slice(names, myco_buf_unchecked_slice(&name));
    myco_buf_free(&name);
}

static void add_column_name(struct myco_buf *names, const struct rec_csv_field *field,
    uint32_t column, const uint8_t *text, const struct rec_csv_dialect *dialect)
{
    struct myco_buf unescaped = {0};
    size_t name_start = 0, end = 0;
    if (field && myco_buf_reserve(&unescaped, field->size + 1)) {
        end = field->size;
        if (field->has_escapes)
            end = rec_csv_unescape(
                unescaped.data, text + field->offset, field->size, field->is_quoted, dialect);
        else if (end)
            memcpy(unescaped.data, text + field->offset, end);
        name_start = byte_order_mark_size(unescaped.data, end);
        while (name_start < end && rec_is_space(unescaped.data[name_start])) name_start++;
        while (end > name_start && rec_is_space(unescaped.data[end - 1])) end--;
    }
    if (end == name_start) {
        unescaped.size = name_start = 0;
        myco_buf_printf(&unescaped, "column_%u", column);
        end = unescaped.size;
    }
    names->failed |= unescaped.failed;
    if (!names->failed) add_unique_name(names, unescaped.data + name_start, end - name_start);
    myco_buf_free(&unescaped);
}

void rec_csv_column_names(struct myco_buf *names, const struct rec_csv_row *header, uint32_t width,
    const uint8_t *text, const struct rec_csv_dialect *dialect)
{
    for (uint32_t i = 0; i < width; i++)
        add_column_name(
            names, header && i < header->count ? &header->fields[i] : NULL, i + 1, text, dialect);
}

int rec_csv_check_separator(const char *value, struct myco_err *err)
{
    if (strlen(value) == 1 && !strchr("\n\r\"", *value)) return 0;
    return myco_err(err, MYCO_EINVAL, "the value must be one character, such as ';'");
}
