/* Drives format detection (detect.h). The first bytes (the head) give the encoding and format. A
 * table's rows are then parsed until each column's date order and decimal separator are known. */
#include "record/detect.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "record/cast.h"
#include "record/detect_format.h"
#include "record/detect_private.h"
#include "record/parser.h"

#define FORMAT_SAMPLE_BYTES (64u * 1024)
#define SNIFF_BUFFER_MAX    (8u * 1024 * 1024) /* The most bytes buffered for a long first row. */

static const char *get_option_text(
    const struct rec_sniffer *sniffer, const char *name, char text[64])
{
    size_t cursor = 0;
    const struct rec_option *option = rec_options_next(sniffer->input.given, name, &cursor);
    if (!option) return NULL;
    snprintf(text, 64, "%.*s", (int)option->value.size, (const char *)option->value.data);
    return text;
}

static int read_choice_option(const struct rec_sniffer *sniffer, const char *name,
    const char *const *choices, int *choice, struct myco_err *err)
{
    char text[64], choice_list[96] = "";
    const char *value = get_option_text(sniffer, name, text);
    *choice = -1;
    if (!value) return 0;
    for (int i = 0; choices[i]; i++) {
        if (strcmp(choices[i], value) == 0) *choice = i;
        size_t size = strlen(choice_list);
        snprintf(choice_list + size, sizeof choice_list - size, "%s%s", i ? ", " : "", choices[i]);
    }
    if (*choice >= 0) return 0;
    return myco_err(
        err, MYCO_EINVAL, "%s = \"%s\" is not valid; valid values: %s", name, value, choice_list);
}

static int read_dialect_options(struct rec_sniffer *sniffer, struct myco_err *err)
{
    char text[64];
    struct rec_csv_dialect *dialect = &sniffer->table.dialect;
    const char *separator = get_option_text(sniffer, "separator", text);
    if (separator) dialect->separator = (uint8_t)*separator;
    if (separator && (strlen(separator) != 1 || strchr("\r\n\"", *separator)))
        return myco_err(err, MYCO_EINVAL, "separator must be one character, such as ';'");
    const char *quote = get_option_text(sniffer, "quote", text);
    dialect->quote = quote ? (uint8_t)*quote : '"';
    const char *escape_text = get_option_text(sniffer, "escape", text);
    dialect->escape_char = escape_text ? (uint8_t)*escape_text : 0;
    size_t cursor = 0;
    const struct rec_option *column_option;
    while ((column_option = rec_options_next(sniffer->input.given, "columns", &cursor)))
        myco_buf_slice(&sniffer->table.names, column_option->value);
    return 0;
}

static int read_header_option(struct rec_sniffer *sniffer, struct myco_err *err)
{
    char text[64];
    size_t cursor = 0;
    const struct rec_option *option = rec_options_next(sniffer->input.given, "header", &cursor);
    if (!get_option_text(sniffer, "header", text) || !option) return 0;
    bool has_no_header = strcmp(text, "false") == 0;
    sniffer->table.header_mode = has_no_header ? REC_HEADER_NONE : REC_HEADER_PRESENT;
    char *number_end;
    double line = strtod(text, &number_end);
    bool is_line = !*number_end && line >= 1 && line <= SNIFF_BUFFER_MAX && line == (uint32_t)line;
    if (is_line) sniffer->table.specified_header_line = (uint32_t)line;
    bool is_single = !option->key.size && rec_options_count(sniffer->input.given, "header") == 1;
    if (is_single && (is_line || has_no_header || strcmp(text, "true") == 0)) return 0;
    return myco_err(err, MYCO_EINVAL,
        "header must be a row number from 1, true or false; to name the columns, set `columns`");
}

static int check_types_option(const struct rec_sniffer *sniffer, struct myco_err *err)
{
    const struct rec_option *option;
    for (size_t cursor = 0; (option = rec_options_next(sniffer->input.given, "types", &cursor));) {
        if (!option->key.size)
            return myco_err(err, MYCO_EINVAL,
                "types must map column names to types, such as { zip = \"text\" }");
        if (rec_cast_find_type(option->value) < 0)
            return myco_err(err, MYCO_EINVAL,
                "types: column %.*s has the unknown type '%.*s'; valid types: " REC_CAST_TYPE_NAMES,
                (int)option->key.size, (const char *)option->key.data, (int)option->value.size,
                (const char *)option->value.data);
    }
    return 0;
}

static int read_options(struct rec_sniffer *sniffer, struct myco_err *err)
{
    static const char *const orders[] = {"dmy", "mdy", "text", NULL};
    static const char *const separators[] = {".", ",", NULL};
    char text[64];
    int choice, result;
    const char *encoding_name = get_option_text(sniffer, "encoding", text);
    sniffer->encoding = encoding_name ? rec_encoding_find(encoding_name) : -1;
    if (encoding_name && sniffer->encoding < 0)
        return myco_err(err, MYCO_EINVAL, "unknown encoding '%s'; supported encodings: %s",
            encoding_name, rec_encoding_names());
    if ((result = read_header_option(sniffer, err)) || (result = check_types_option(sniffer, err)))
        return result;
    if ((result = read_choice_option(sniffer, "dates", orders, &choice, err))) return result;
    sniffer->profile.skips_date_conversion = choice == 2;
    if (choice == 0 || choice == 1) sniffer->profile.dates = REC_DAY_FIRST + choice;
    if ((result = read_choice_option(sniffer, "decimal", separators, &choice, err))) return result;
    if (choice >= 0) sniffer->profile.decimal = choice ? REC_DECIMAL_COMMA : REC_DECIMAL_POINT;
    return read_dialect_options(sniffer, err);
}

int rec_sniffer_new(
    struct rec_sniffer **created, const struct rec_sniffer_input *input, struct myco_err *err)
{
    struct rec_sniffer *sniffer = myco_alloc(sizeof *sniffer);
    sniffer->input = *input;
    int result = rec_keys_init(&sniffer->keys);
    rec_batch_init(&sniffer->batch, &sniffer->keys, 0);
    result = result ? myco_err(err, result, "out of memory for field names")
                    : read_options(sniffer, err);
    if (result < 0)
        rec_sniffer_free(sniffer);
    else
        *created = sniffer;
    return result;
}

void rec_sniffer_free(struct rec_sniffer *sniffer)
{
    for (size_t i = 0; i < sniffer->option_count; i++) {
        myco_free((void *)sniffer->options[i].key.data);
        myco_free((void *)sniffer->options[i].value.data);
    }
    myco_free(sniffer->options);
    if (sniffer->parser) sniffer->parser->free(sniffer->parser);
    rec_profile_free(&sniffer->profile);
    myco_buf_free(&sniffer->table.names);
    myco_buf_free(&sniffer->input_head);
    rec_batch_free(&sniffer->batch);
    rec_keys_free(&sniffer->keys);
    myco_free(sniffer);
}

void rec_sniffer_add_option(
    struct rec_sniffer *sniffer, const char *name, struct myco_slice key, struct myco_slice value)
{
    sniffer->options =
        myco_realloc(sniffer->options, (sniffer->option_count + 1) * sizeof *sniffer->options);
    sniffer->options[sniffer->option_count++] = (struct rec_option){.name = name,
        .key = {myco_memdup(key.data, key.size), key.size},
        .value = {myco_memdup(value.data, value.size), value.size}};
}

static void add_option(struct rec_sniffer *sniffer, const char *name, struct myco_slice value)
{
    rec_sniffer_add_option(sniffer, name, myco_str(""), value);
}

static void add_dialect_options(struct rec_sniffer *sniffer)
{
    const struct rec_csv_dialect *dialect = &sniffer->table.dialect;
    add_option(sniffer, "separator", (struct myco_slice){&dialect->separator, 1});
    if (dialect->quote != '"')
        add_option(sniffer, "quote", (struct myco_slice){&dialect->quote, dialect->quote != 0});
    if (dialect->escape_char)
        add_option(sniffer, "escape", (struct myco_slice){&dialect->escape_char, 1});
    if (dialect->skips_spaces) add_option(sniffer, "trim", myco_str("true"));
    if (dialect->quotes_all) add_option(sniffer, "quotes_all", myco_str("true"));
    struct myco_reader reader = myco_reader(sniffer->table.names.data, sniffer->table.names.size);
    while (myco_read_left(&reader)) add_option(sniffer, "columns", myco_read_slice(&reader));
}

struct line_ending_counts {
    size_t cr, lf; /* A CR LF pair counts as LF. */
};

/* Counts the line ends outside quoted fields. */
static struct line_ending_counts count_line_ends(struct myco_slice text)
{
    const uint8_t *data = text.data;
    struct line_ending_counts ends = {0};
    bool in_quotes = false;
    for (size_t i = 0; i < text.size; i++) {
        if (data[i] == '"' &&
            (in_quotes || !i || (data[i - 1] && strchr(",;|\t\r\n \"", data[i - 1]))))
            in_quotes = !in_quotes;
        if (in_quotes) continue;
        ends.lf += data[i] == '\n';
        ends.cr += data[i] == '\r' && i + 1 < text.size && !strchr("\r\n", data[i + 1]);
    }
    return ends;
}

static int reject_encoding(struct rec_sniffer *sniffer)
{
    return myco_err(&sniffer->err, MYCO_EINVAL,
        "the encoding is neither UTF-8 nor Windows-1252; set `encoding` to one of %s",
        rec_encoding_names());
}

static int reject_binary(struct rec_sniffer *sniffer, const char *format)
{
    if (format)
        return myco_err(&sniffer->err, MYCO_ECORRUPT,
            "the data is binary (%s), not text; unpack it or convert it to CSV or JSON first",
            format);
    return myco_err(&sniffer->err, MYCO_ECORRUPT,
        "the data is binary, not text; convert it to CSV or JSON first, or set `encoding` if it is "
        "text");
}

/* Decodes the first bytes of the input into the batch, skipping the byte-order mark. */
static int load_input_head(struct rec_sniffer *sniffer, size_t bom_size)
{
    sniffer->batch.encoding = (uint8_t)sniffer->encoding;
    rec_batch_seek(&sniffer->batch, bom_size, 0);
    if (rec_batch_add_input(&sniffer->batch, sniffer->input_head.data + bom_size,
            sniffer->input_head.size - bom_size))
        return 0;
    return myco_err(&sniffer->err, MYCO_ENOMEM, "out of memory while reading the first rows");
}

static bool starts_with_utf32_mark(const struct myco_buf *head)
{
    return head->size >= 4 && (memcmp(head->data, "\xff\xfe\0\0", 4) == 0 ||
                                  memcmp(head->data, "\0\0\xfe\xff", 4) == 0);
}

static int decode_input_head(struct rec_sniffer *sniffer, bool is_eof)
{
    const struct myco_buf *head = &sniffer->input_head;
    const char *binary_format = rec_guess_binary_format(myco_buf_as_slice(head));
    if (binary_format) return reject_binary(sniffer, binary_format);
    if (starts_with_utf32_mark(head))
        return myco_err(&sniffer->err, MYCO_EINVAL,
            "the encoding UTF-32 is not supported; convert the text to UTF-8 first");
    unsigned bom_size = 0;
    int guessed_encoding = rec_encoding_guess(head->data, head->size, is_eof, &bom_size);
    bool is_encoding_given = rec_options_count(sniffer->input.given, "encoding") > 0;
    bool is_utf16 = guessed_encoding == REC_UTF16_LE || guessed_encoding == REC_UTF16_BE;
    sniffer->is_encoding_guessed = !is_encoding_given && !bom_size;
    if (!is_encoding_given && !is_utf16 && rec_looks_binary(myco_buf_as_slice(head)))
        return reject_binary(sniffer, NULL);
    if (!is_encoding_given || bom_size) {
        sniffer->non_ascii_lines = rec_count_non_ascii_lines(head->data, head->size);
        sniffer->is_encoding_unknown = guessed_encoding < 0;
        bool is_ascii = !bom_size && !is_utf16 && !sniffer->non_ascii_lines;
        sniffer->encoding = is_ascii               ? REC_ASCII
                            : guessed_encoding < 0 ? REC_UTF8
                                                   : guessed_encoding;
    }
    int result = load_input_head(sniffer, bom_size);
    struct myco_slice text = {sniffer->batch.data, sniffer->batch.input_size};
    if (result == 0 && !is_encoding_given && is_utf16 && rec_looks_binary(text))
        return reject_binary(sniffer, NULL);
    return result;
}

static bool has_csv_options(const struct rec_sniffer *sniffer)
{
    static const char *const names[] = {"header", "types", "separator", "columns"};
    for (size_t i = 0; i < sizeof names / sizeof *names; i++)
        if (rec_options_count(sniffer->input.given, names[i])) return true;
    return false;
}

/* Returns whether a quote follows any leading brackets, which suggests JSON rather than CSV. */
static bool starts_with_json_key(struct myco_slice text)
{
    const uint8_t *pos = text.data, *end = pos + text.size;
    while (pos < end && (*pos == '[' || *pos == '{' || *pos <= ' ')) pos++;
    return pos < end && *pos == '"';
}

/* Returns the name of the text's format, such as "csv", or NULL if it is not yet known. */
static const char *find_format(struct rec_sniffer *sniffer, struct myco_slice text, bool is_eof)
{
    char format_option[64];
    const char *format = get_option_text(sniffer, "format", format_option), *kind = NULL, *guess;
    if (!format && rec_options_count(sniffer->input.given, "pattern")) return "pattern";
    if (format && strcmp(format, "tsv") != 0) {
        const struct rec_format *known = rec_format_find(format);
        return known ? known->name : NULL;
    }
    if (!format && sniffer->input.name) kind = rec_guess_format_by_name(sniffer->input.name);
    if (!format && (guess = rec_guess_json_format(text)) && starts_with_json_key(text)) {
        bool is_truncated_line =
            kind && strcmp(kind, "jsonl") == 0 && *(const char *)text.data != '[';
        return is_truncated_line ? kind : guess;
    }
    if (format || (kind && strcmp(kind, "tsv") == 0)) {
        if (!sniffer->table.dialect.separator && (format || memchr(text.data, '\t', text.size)))
            sniffer->table.dialect.separator = '\t';
        return "csv";
    }
    if (kind && (strcmp(kind, "csv") == 0 || strcmp(kind, "jsonl") == 0)) return kind;
    if ((guess = rec_guess_json_format(text))) return guess;
    if (kind && strcmp(kind, "json") == 0) return kind;
    if (has_csv_options(sniffer)) return "csv";
    if ((guess = rec_guess_log_format(text, is_eof))) return guess;
    return kind ? "lines" : NULL;
}

/* Returns whether the text in the batch would be read as a table. Does not change the sniffer. */
static bool would_read_as_table(struct rec_sniffer *sniffer, bool is_eof)
{
    struct myco_slice text = {sniffer->batch.data, sniffer->batch.input_size};
    struct rec_table_layout trial_layout = {.dialect = sniffer->table.dialect};
    const char *format = find_format(sniffer, text, is_eof);
    sniffer->table.dialect = trial_layout.dialect;
    if (format) return strcmp(format, "csv") == 0;
    struct myco_err ignored = {0};
    bool is_table =
        rec_table_detect(&trial_layout, text, is_eof, &ignored) > 0 && trial_layout.is_certain;
    myco_buf_free(&trial_layout.names);
    return is_table;
}

/* Decides whether a lone CR ends a line, as on old Macs. If the text also has LFs, CR counts only
 * in a table, because progress bars in logs also produce more CRs than LFs. */
static int detect_cr_line_ends(struct rec_sniffer *sniffer, bool is_eof)
{
    struct line_ending_counts ends =
        count_line_ends((struct myco_slice){sniffer->batch.data, sniffer->batch.input_size});
    if (!ends.cr || ends.cr < ends.lf) return 0;
    int encoding = sniffer->encoding;
    size_t bom_size = (size_t)sniffer->batch.input_offset;
    sniffer->encoding = (encoding == REC_ASCII ? REC_UTF8 : encoding) | REC_CR_LINE_ENDS;
    sniffer->was_ascii = encoding == REC_ASCII;
    int result = load_input_head(sniffer, bom_size);
    if (result < 0 || !ends.lf || would_read_as_table(sniffer, is_eof)) return result;
    sniffer->encoding = encoding;
    return load_input_head(sniffer, bom_size);
}

/* Returns 1 if it found a table, 0 if there is no complete row yet, or an error. */
static int detect_table_layout(struct rec_sniffer *sniffer, struct myco_slice text, bool is_eof)
{
    int result = rec_table_detect(&sniffer->table, text, is_eof, &sniffer->err);
    if (result <= 0) return result;
    if (sniffer->table.has_data_above) return 1; /* Parse and report the rows above the table. */
    sniffer->start_offset = rec_batch_input_offset(&sniffer->batch, sniffer->table.data_offset);
    sniffer->start_lines = rec_line_number(&sniffer->batch, sniffer->table.data_offset) - 1;
    return 1;
}

static enum rec_column_kind column_kind_for_type(struct myco_slice type)
{
    int cast = rec_cast_find_type(type);
    if (cast < 0) return REC_COLUMN_OTHER;
    enum rec_undecided values = rec_undecided_for_type(rec_cast_name(cast));
    if (values == REC_UNDECIDED_DATES) return REC_COLUMN_DATES;
    return values == REC_UNDECIDED_NUMBERS ? REC_COLUMN_NUMBERS : REC_COLUMN_OTHER;
}

/* Tells the profile the type of the column that `option` names. Returns false if there is none. */
static bool set_column_kind(struct rec_sniffer *sniffer, const struct rec_option *option)
{
    struct myco_reader reader = myco_reader(sniffer->table.names.data, sniffer->table.names.size);
    for (uint32_t i = 0; myco_read_left(&reader); i++) {
        struct myco_slice name = myco_read_slice(&reader);
        if (name.size != option->key.size || memcmp(name.data, option->key.data, name.size) != 0)
            continue;
        sniffer->profile.columns[i].kind = column_kind_for_type(option->value);
        sniffer->profile.columns[i].is_integer = rec_text_equals(option->value, "integer");
        return true;
    }
    return false;
}

/* Applies an entry of the option `types` to the profile, and passes it on to the parser. */
static int apply_type_option(struct rec_sniffer *sniffer, const struct rec_option *option)
{
    if (set_column_kind(sniffer, option)) {
        rec_sniffer_add_option(sniffer, "types", option->key, option->value);
        return 0;
    }
    struct myco_reader reader = myco_reader(sniffer->table.names.data, sniffer->table.names.size);
    char names[160] = "";
    while (myco_read_left(&reader)) {
        struct myco_slice name = myco_read_slice(&reader);
        size_t size = strlen(names);
        if (size + name.size + 8 <= sizeof names)
            snprintf(names + size, sizeof names - size, "%s%.*s", size ? ", " : "", (int)name.size,
                (const char *)name.data);
    }
    return myco_err(&sniffer->err, MYCO_EINVAL,
        "types: the table has no column '%.*s'; its columns include %s", (int)option->key.size,
        (const char *)option->key.data, names);
}

static void add_number_option(struct rec_sniffer *sniffer, const char *name, uint64_t number)
{
    char text[24];
    snprintf(text, sizeof text, "%llu", (unsigned long long)number);
    add_option(sniffer, name, myco_str(text));
}

static int begin_profiling_rows(struct rec_sniffer *sniffer)
{
    add_dialect_options(sniffer);
    struct rec_options options = {sniffer->options, sniffer->option_count};
    int result = rec_format_csv.create(&sniffer->parser, &sniffer->keys, options, &sniffer->err);
    if (result < 0) return result;
    sniffer->profile.separator = sniffer->table.dialect.separator;
    if (rec_profile_init(&sniffer->profile, sniffer->table.width) < 0)
        return myco_err(&sniffer->err, MYCO_ENOMEM, "out of memory while analysing the columns");
    const struct rec_option *type;
    /* Unlike `types`, these types convert nothing. */
    for (size_t cursor = 0; (type = rec_options_next(sniffer->input.given, "declared", &cursor));)
        /* The table need not have the column. */
        (void)set_column_kind(sniffer, type);
    for (size_t cursor = 0; (type = rec_options_next(sniffer->input.given, "types", &cursor));)
        if ((result = apply_type_option(sniffer, type)) < 0) return result;
    if (sniffer->table.has_data_above) {
        add_number_option(
            sniffer, "data_line", rec_line_number(&sniffer->batch, sniffer->table.data_offset));
        add_number_option(sniffer, "header_line", sniffer->table.header_line);
    }
    sniffer->batch.parsed = sniffer->table.data_offset;
    rec_batch_clear_records(&sniffer->batch);
    sniffer->stage = STAGE_ROWS;
    return 1;
}

/* Returns 1 to go on to the rows, 2 if more input is needed, 0 when done, or a negative error. */
static int inspect_input_start(struct rec_sniffer *sniffer, bool is_eof)
{
    if (!sniffer->input_head.size) return 0;
    int result = decode_input_head(sniffer, is_eof);
    if (result == 0) result = detect_cr_line_ends(sniffer, is_eof);
    if (result < 0) return result;
    struct myco_slice text = {sniffer->batch.data, sniffer->batch.input_size};
    char format_option[64];
    const char *format = find_format(sniffer, text, is_eof);
    if (!format && get_option_text(sniffer, "format", format_option))
        return myco_err(&sniffer->err, MYCO_EINVAL, "unknown format '%s'", format_option);
    sniffer->start_offset = sniffer->batch.input_offset;
    bool is_table = format && strcmp(format, "csv") == 0;
    if (is_table || !format) {
        result = detect_table_layout(sniffer, text, is_eof);
        if (result < 0) return result;
        if (result == 0 && is_table) return is_eof ? 0 : 2;
        is_table |= result && sniffer->table.is_certain;
    }
    sniffer->format = is_table ? "csv" : format ? format : "lines";
    /* With a path to the records, each line of JSON is a document, not a record. */
    if (strcmp(sniffer->format, "jsonl") == 0 && rec_options_count(sniffer->input.given, "path"))
        sniffer->format = "json";
    bool is_json = strcmp(sniffer->format, "json") == 0 || strcmp(sniffer->format, "jsonl") == 0;
    /* A log may have one line in an unknown encoding, which becomes a failed record. */
    bool is_log = !is_table && strcmp(sniffer->format, "json") != 0;
    if (sniffer->is_encoding_unknown && (!is_log || sniffer->non_ascii_lines > 1))
        return reject_encoding(sniffer);
    /* JSON requires UTF-8. */
    if (is_json && sniffer->encoding == REC_ASCII) sniffer->encoding = REC_UTF8;
    if (is_table) return begin_profiling_rows(sniffer);
    sniffer->start_offset = sniffer->batch.input_offset;
    sniffer->start_lines = 0;
    return 0;
}

static int parse_and_profile_rows(struct rec_sniffer *sniffer, bool is_eof)
{
    int result = sniffer->parser->parse(sniffer->parser, &sniffer->batch, is_eof, &sniffer->err);
    if (result < 0) return result;
    if (sniffer->batch.failed)
        return myco_err(&sniffer->err, MYCO_ENOMEM, "cannot detect the format: a row is too long");
    sniffer->row_count += sniffer->batch.row_count;
    rec_profile_add_rows(&sniffer->profile, &sniffer->batch);
    rec_batch_clear_records(&sniffer->batch);
    return 0;
}

static int feed_bytes(struct rec_sniffer *sniffer, struct myco_slice bytes, bool is_eof)
{
    if (sniffer->stage == STAGE_HEAD) {
        myco_buf_bytes(&sniffer->input_head, bytes.data, bytes.size);
        if (sniffer->input_head.failed)
            return myco_err(&sniffer->err, MYCO_ENOMEM, "out of memory while detecting the format");
        if (!is_eof && sniffer->input_head.size < FORMAT_SAMPLE_BYTES) return 1;
        int result = inspect_input_start(sniffer, is_eof);
        if (result == 2 && sniffer->input_head.size < SNIFF_BUFFER_MAX) return 1;
        if (result == 2)
            return myco_err(&sniffer->err, MYCO_EINVAL, "the first row exceeds the limit of 8 MiB");
        if (result <= 0) return result;
        myco_buf_free(&sniffer->input_head);
    } else if (!rec_batch_add_input(&sniffer->batch, bytes.data, bytes.size)) {
        return myco_err(&sniffer->err, MYCO_ENOMEM, "cannot detect the format: a row is too long");
    }
    int result = parse_and_profile_rows(sniffer, is_eof);
    if (result < 0 || is_eof || sniffer->input.cannot_reread) return result;
    return !sniffer->row_count || rec_profile_needs_more_rows(&sniffer->profile);
}

bool rec_sniffer_feed(struct rec_sniffer *sniffer, struct myco_slice bytes, bool is_eof)
{
    if (sniffer->stage == STAGE_DONE) return false;
    int result = feed_bytes(sniffer, bytes, is_eof);
    if (result > 0) return true;
    sniffer->error_code = result;
    sniffer->stage = STAGE_DONE;
    return false;
}
