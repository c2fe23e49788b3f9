/* Guesses a text's format from its file name and its first lines. */
#include "record/detect_format.h"

#include <string.h>

#include "platform/text.h"
#include "record/line.h"

static bool is_ignored_suffix(const char *suffix)
{
    static const char *const compressed[] = {"gz", "zst", "xz", "bz2"};
    for (size_t i = 0; i < sizeof compressed / sizeof *compressed; i++)
        if (myco_strcasecmp(suffix, compressed[i]) == 0) return true;
    return *suffix && strspn(suffix, "0123456789-_") == strlen(suffix);
}

const char *rec_guess_format_by_name(const char *name)
{
    static const struct {
        const char *extension, *kind;
    } extensions[] = {{"csv", "csv"}, {"tsv", "tsv"}, {"tab", "tsv"}, {"jsonl", "jsonl"},
        {"ndjson", "jsonl"}, {"json", "json"}, {"log", "log"}};
    char text[256];
    const char *file = strrchr(name, '/');
    strncpy(text, file ? file + 1 : name, sizeof text - 1);
    text[sizeof text - 1] = '\0';
    for (char *end; (end = strrchr(text, '.')); *end = '\0') {
        for (size_t i = 0; i < sizeof extensions / sizeof *extensions; i++) {
            size_t size = strlen(extensions[i].extension);
            if (myco_strncasecmp(extensions[i].extension, end + 1, size) != 0) continue;
            const char *suffix = end + 1 + size; /* logrotate appends a date: error.log-20261224 */
            if (!*suffix || (strchr("-_", *suffix) && is_ignored_suffix(suffix)))
                return extensions[i].kind;
        }
        if (!is_ignored_suffix(end + 1)) return NULL;
    }
    return NULL;
}

#define SIGNATURE(at, text, what)                                                                  \
    {                                                                                              \
        at, sizeof(text) - 1, text, what                                                           \
    }

const char *rec_guess_binary_format(struct myco_slice bytes)
{
    static const struct {
        size_t offset, size;
        const char *text, *description;
    } formats[] = {SIGNATURE(0, "PK\3\4", "a zip archive or a workbook"),
        SIGNATURE(0, "PK\5\6", "an empty zip archive"), SIGNATURE(0, "\x1f\x8b\x08", "gzip data"),
        SIGNATURE(0, "\x28\xb5\x2f\xfd", "zstd data"), SIGNATURE(0, "\3757zXZ\0", "xz data"),
        SIGNATURE(4, "1AY&SY", "bzip2 data"), SIGNATURE(0, "\x04\x22\x4d\x18", "LZ4 data"),
        SIGNATURE(0, "7z\xbc\xaf\x27\x1c", "a 7z archive"),
        SIGNATURE(257, "ustar\0", "a tar archive"), SIGNATURE(257, "ustar  \0", "a tar archive"),
        SIGNATURE(0, "\xd0\xcf\x11\xe0", "an .xls file or an encrypted workbook"),
        SIGNATURE(0, "PAR1\x15", "a Parquet file"), SIGNATURE(0, "Obj\1", "an Avro file"),
        SIGNATURE(0, "SQLite format 3\0", "an SQLite database"),
        SIGNATURE(0, "LPKSHHRH", "a systemd journal"), SIGNATURE(0, "%PDF-", "a PDF document"),
        SIGNATURE(0, "\x89PNG", "a PNG image"), SIGNATURE(0, "\xff\xd8\xff", "a JPEG image"),
        SIGNATURE(0, "\177ELF", "a program")};
    const uint8_t *data = bytes.data;
    for (size_t i = 0; i < sizeof formats / sizeof *formats; i++)
        if (bytes.size >= formats[i].offset + formats[i].size &&
            memcmp(data + formats[i].offset, formats[i].text, formats[i].size) == 0)
            return formats[i].description;
    return NULL;
}

/* Binary data has control characters of several kinds, whereas text uses few, as separators. A run
 * of zeros counts once, because crashes and truncation leave such runs in logs. */
bool rec_looks_binary(struct myco_slice bytes)
{
    const uint8_t *data = bytes.data;
    size_t control_count = 0, size = 0;
    uint32_t control_byte_mask = 0;
    for (size_t i = 0; i < bytes.size; i++) {
        uint8_t byte = data[i];
        if (!byte && i && !data[i - 1]) continue;
        size++;
        if (byte >= ' ' || (byte >= '\a' && byte <= '\r') || byte == 0x1b) continue;
        control_count++;
        control_byte_mask |= 1u << byte;
    }
    return control_count * 32 > size &&
           __builtin_popcount(control_byte_mask) >= (control_byte_mask & 1 ? 3 : 5);
}

static const uint8_t *skip_space(const uint8_t *pos, const uint8_t *end)
{
    while (pos < end && (*pos == ' ' || *pos == '\t' || *pos == '\r' || *pos == '\n')) pos++;
    return pos;
}

/* Returns "json", "jsonl" or NULL. '[' alone does not imply JSON: log lines may start with it. */
const char *rec_guess_json_format(struct myco_slice text)
{
    const uint8_t *end = (const uint8_t *)text.data + text.size, *pos = skip_space(text.data, end);
    if (pos == end) return NULL;
    if (*pos == '[') {
        pos = skip_space(pos + 1, end);
        return pos == end || *pos == '{' || *pos == ']' ? "json" : NULL;
    }
    if (*pos != '{') return NULL;
    const uint8_t *line_end = memchr(pos, '\n', (size_t)(end - pos));
    if (!line_end) line_end = end;
    while (line_end > pos && line_end[-1] <= ' ') line_end--;
    return line_end[-1] == '}' ? "jsonl" : "json";
}

struct trial_parse {
    struct rec_keys keys;
    struct rec_batch batch;
};

/* Returns whether a line has only key=value pairs. The logfmt parser itself is more lenient. */
static bool has_only_key_value_pairs(const struct rec_batch *batch, const struct rec_row *row)
{
    for (uint32_t i = 0; i < row->cell_count; i++)
        if (batch->cells[row->first_cell + i].type == REC_TRUE) return false;
    return row->cell_count > 1;
}

static bool do_most_lines_match(struct trial_parse *trial, const char *format, bool is_eof)
{
    struct rec_line_reader *reader;
    struct rec_batch *batch = &trial->batch;
    uint32_t lines = 0, matching = 0, pos = 0;
    bool is_logfmt = strcmp(format, "logfmt") == 0;
    if (rec_line_reader_new(&reader, format, &trial->keys, (struct rec_options){0}, NULL) < 0)
        return false;
    while (lines < 50 && pos < batch->input_size) {
        const uint8_t *end = memchr(batch->data + pos, '\n', batch->input_size - pos);
        if (!end && !is_eof && lines) break;
        uint32_t size = end ? (uint32_t)(end - batch->data) - pos : batch->input_size - pos;
        uint32_t next = pos + size + 1;
        if (size && batch->data[pos + size - 1] == '\r') size--;
        struct rec_row *row = size ? rec_row_add(batch, pos, size) : NULL;
        lines += row != NULL;
        if (row && reader->read(reader, batch, row, pos, size))
            matching += !is_logfmt || has_only_key_value_pairs(batch, row);
        pos = next;
    }
    reader->free(reader);
    return matching * 2 > lines;
}

const char *rec_guess_log_format(struct myco_slice text, bool is_eof)
{
    static const char *const formats[] = {"access", "syslog", "logfmt"};
    const char *format_name = NULL;
    struct trial_parse trial;
    if (rec_keys_init(&trial.keys) < 0) return NULL;
    rec_batch_init(&trial.batch, &trial.keys, 0);
    size_t sample_size = text.size < 65536 ? text.size : 65536;
    bool has_input = rec_batch_add_input(&trial.batch, text.data, sample_size);
    for (size_t i = 0; i < sizeof formats / sizeof *formats && !format_name && has_input; i++)
        if (do_most_lines_match(&trial, formats[i], is_eof && sample_size == text.size))
            format_name = formats[i];
    rec_batch_free(&trial.batch);
    rec_keys_free(&trial.keys);
    return format_name;
}
