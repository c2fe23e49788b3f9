/* Kinds of text. */
#include "record/detect_format.h"

#include <string.h>
#include <strings.h>

#include "record/line.h"

/* ── By name ── */

static bool is_passed(const char *end) /* what rotation and compression add */
{
    if (strcasecmp(end, "gz") == 0 || strcasecmp(end, "zst") == 0) return true;
    return *end && strspn(end, "0123456789-_") == strlen(end);
}

const char *rec_kind_of_name(const char *name)
{
    static const struct {
        const char *end, *kind;
    } ends[] = {{"csv", "csv"}, {"tsv", "tsv"}, {"tab", "tsv"}, {"jsonl", "jsonl"},
        {"ndjson", "jsonl"}, {"json", "json"}, {"log", "log"}};
    char text[256];
    const char *file = strrchr(name, '/');
    strncpy(text, file ? file + 1 : name, sizeof text - 1);
    text[sizeof text - 1] = '\0';
    for (char *end; (end = strrchr(text, '.')); *end = '\0') {
        for (size_t i = 0; i < sizeof ends / sizeof *ends; i++)
            if (strcasecmp(ends[i].end, end + 1) == 0) return ends[i].kind;
        if (!is_passed(end + 1)) return NULL;
    }
    return NULL;
}

/* ── By content ── */

static const uint8_t *skip_space(const uint8_t *at, const uint8_t *end)
{
    while (at < end && (*at == ' ' || *at == '\t' || *at == '\r' || *at == '\n')) at++;
    return at;
}

/* A log line may begin with [, too: a list of records has { behind it. */
const char *rec_kind_of_json(struct myco_slice text)
{
    const uint8_t *end = (const uint8_t *)text.data + text.size, *at = skip_space(text.data, end);
    if (at == end) return NULL;
    if (*at == '[') {
        at = skip_space(at + 1, end);
        return at == end || *at == '{' || *at == ']' ? "json" : NULL;
    }
    if (*at != '{') return NULL;
    const uint8_t *line_end = memchr(at, '\n', (size_t)(end - at));
    if (!line_end) line_end = end;
    while (line_end > at && line_end[-1] <= ' ') line_end--;
    return line_end[-1] == '}' ? "jsonl" : "json";
}

struct trial {
    struct rec_keys keys;
    struct rec_batch batch;
};

/* logfmt takes any line with an equals sign: here each word must have one. */
static bool is_all_pairs(const struct rec_batch *batch, const struct rec_row *row)
{
    for (uint32_t i = 0; i < row->count; i++)
        if (batch->cells[row->first + i].type == REC_TRUE) return false;
    return row->count > 1;
}

static bool is_mostly(struct trial *trial, const char *form, bool is_end)
{
    struct rec_reader *reader;
    struct rec_batch *batch = &trial->batch;
    uint32_t lines = 0, fit = 0, at = 0;
    bool is_logfmt = strcmp(form, "logfmt") == 0;
    if (rec_reader_make(&reader, form, &trial->keys, (struct rec_options){0}, NULL) < 0)
        return false;
    while (lines < 50 && at < batch->input) {
        const uint8_t *end = memchr(batch->data + at, '\n', batch->input - at);
        if (!end && !is_end && lines) break;
        uint32_t size = end ? (uint32_t)(end - batch->data) - at : batch->input - at;
        uint32_t next = at + size + 1;
        if (size && batch->data[at + size - 1] == '\r') size--;
        struct rec_row *row = size ? rec_row_add(batch, at, size) : NULL;
        lines += row != NULL;
        if (row && reader->read(reader, batch, row, at, size))
            fit += !is_logfmt || is_all_pairs(batch, row);
        at = next;
    }
    reader->free(reader);
    return fit * 2 > lines;
}

const char *rec_kind_of_log(struct myco_slice text, bool is_end)
{
    static const char *const forms[] = {"access", "syslog", "logfmt"};
    const char *found = NULL;
    struct trial trial;
    if (rec_keys_init(&trial.keys) < 0) return NULL;
    rec_batch_init(&trial.batch, &trial.keys, 0);
    size_t size = text.size < 65536 ? text.size : 65536;
    uint8_t *room = rec_batch_room(&trial.batch, (uint32_t)size);
    if (room && size) memcpy(room, text.data, size);
    if (room) rec_batch_filled(&trial.batch, (uint32_t)size);
    for (size_t i = 0; i < sizeof forms / sizeof *forms && !found && room; i++)
        if (is_mostly(&trial, forms[i], is_end && size == text.size)) found = forms[i];
    rec_batch_free(&trial.batch);
    rec_keys_free(&trial.keys);
    return found;
}
