/* A streaming parser for JSON documents: a list of objects, multi-line objects, or nested records.
 * For example, path = "data.items" selects two records in {"data": {"items": [{"id": 1}, {"id":
 * 2}]}}. It advances token by token, and keeps its state when the input is incomplete. It consumes
 * input only up to the end of a record or document. At such an offset, the following bytes alone
 * determine the state, so a source can resume there after a restart. */
#include "base/err.h"
#include "base/mem.h"
#include "platform/optional_result.h"
#include "record/json.h"
#include "record/json_string.h"
#include "record/option.h"
#include "record/parser.h"

enum { LEVELS_MAX = 64, OFF_PATH = UINT32_MAX };

struct nesting_level {
    /* LEVEL_RESUMED stands for any number of maps that were opened before a restart. */
    enum { LEVEL_MAP, LEVEL_RECORDS, LEVEL_RESUMED } kind;
    uint32_t path_offset; /* Where the unmatched rest of the option `path` begins, or OFF_PATH. */
};

struct json_document {
    struct rec_parser parser;
    char *path; /* "" if not set. */
    uint32_t path_size;

    /* The token expected at batch->scanned_end - 1, if that field is not 0. EXPECT_FIRST: a
     * container's first member. EXPECT_SEPARATOR: a comma or the container's end. */
    enum { EXPECT_VALUE, EXPECT_KEY, EXPECT_FIRST, EXPECT_SEPARATOR } expected;
    uint32_t path_offset; /* The start of the part of `path` that is not matched yet. */
    struct nesting_level levels[LEVELS_MAX];
    uint32_t depth;
    bool saw_start;      /* The document was read from its start. */
    bool has_no_records; /* The document has had no records so far. */
    /* The input offset after the last parsed record, if its document was still open; or 0. It
     * outlasts a seek, after which nothing else would reveal that the input ends too early. */
    uint64_t open_offset;

    /* The state of the search for the end of an incomplete value. */
    uint32_t scanned, open_brackets;
    bool in_string;
};

struct document_parse_state {
    struct json_document *document;
    struct rec_batch *batch;
    struct rec_json_parser json;
    uint32_t offset;
    bool is_eof, needs_input;
    bool is_record_open; /* The document continues after batch->parsed. */
};

/* Always returns false. */
MYCO_OPTIONAL_RESULT static bool set_error(
    struct document_parse_state *state, uint32_t pos, const char *expected)
{
    state->json.error_offset = pos;
    state->json.error_message = expected;
    return false;
}

/* Skips a value that is not a record. A number at the very end of the input may be incomplete. */
static uint32_t skip_value(struct document_parse_state *state)
{
    struct rec_cell ignored;
    uint32_t value_end = rec_json_parse_value(&state->json, state->offset, &ignored);
    if (!value_end || state->is_eof || value_end < state->batch->input_size) return value_end;
    state->json.error_offset = value_end;
    return 0;
}

/* Handles a parse error, which may only mean that the rest of the token has not arrived yet. */
static bool fail_or_await_more_input(struct document_parse_state *state)
{
    state->needs_input = !state->is_eof && state->json.error_offset + 8 > state->batch->input_size;
    return false;
}

/* Returns whether the value at `pos` ends within the input. It resumes its previous scan, so that a
 * large value is not rescanned after each read. */
static bool is_value_complete(
    struct json_document *document, const struct rec_batch *batch, uint32_t pos)
{
    const uint8_t *bytes = batch->data + pos;
    uint32_t bytes_left = batch->input_size - pos, i = document->scanned;
    for (; i < bytes_left; i++) {
        if (bytes[i] == '\\') {
            if (i + 1 == bytes_left) break; /* The escaped byte has not arrived yet. */
            i++;
        } else if (bytes[i] == '"') {
            document->in_string = !document->in_string;
        } else if (!document->in_string) {
            if (bytes[i] == '{' || bytes[i] == '[') document->open_brackets++;
            if ((bytes[i] == '}' || bytes[i] == ']') && document->open_brackets)
                document->open_brackets--;
        }
        if (!document->open_brackets && !document->in_string) return true;
    }
    document->scanned = i;
    return false;
}

static void reset_bracket_scan(struct json_document *document)
{
    document->scanned = document->open_brackets = 0;
    document->in_string = false;
}

/* Copies JSON onto one line, without the whitespace between tokens. Returns its offset. */
static uint32_t compact_json(struct rec_batch *batch, uint32_t from, uint32_t size)
{
    uint8_t *out = rec_batch_reserve(batch, size), *to = out;
    if (!out) return 0;
    const uint8_t *pos = batch->data + from, *end = pos + size;
    for (bool in_string = false; pos < end; pos++) {
        if (!in_string && *pos <= ' ') continue;
        *to++ = *pos;
        if (*pos == '"') in_string = !in_string;
        if (*pos == '\\') *to++ = *++pos;
    }
    *to = 0;
    return rec_batch_commit_reserved(batch, (uint32_t)(to - out));
}

static struct rec_row *add_row(struct document_parse_state *state, uint32_t from, uint32_t end)
{
    struct rec_row *row = rec_row_add(state->batch, from, end - from);
    state->offset = end;
    state->document->expected = EXPECT_SEPARATOR;
    state->document->has_no_records = false;
    state->batch->parsed = state->offset;
    state->is_record_open = state->document->depth > 0;
    return row;
}

static bool read_record(struct document_parse_state *state)
{
    struct rec_batch *batch = state->batch;
    uint32_t record_start = state->offset, end = rec_json_parse_object(&state->json, record_start);
    if (!end) return fail_or_await_more_input(state);
    if (memchr(batch->data + record_start, '\n', end - record_start)) {
        uint32_t copy = compact_json(batch, record_start, end - record_start);
        if (!copy || !rec_json_parse_object(&state->json, copy)) return false;
    }
    struct rec_row *row = add_row(state, record_start, end);
    if (row) rec_json_finish_row(&state->json, row);
    return !batch->failed;
}

/* Adds a failed row for an element of the record list that is not an object. */
static bool reject_element(struct document_parse_state *state)
{
    uint32_t element_start = state->offset, end = skip_value(state);
    char reason[256];
    if (!end) return fail_or_await_more_input(state);
    set_error(state, element_start, "expected an object {…}");
    rec_json_format_error(&state->json, reason, sizeof reason);
    struct rec_row *row = add_row(state, element_start, end);
    if (row) rec_fail_row(state->batch, row, "%s", reason);
    return !state->batch->failed;
}

/* Returns the path offset after `name` if that is the path's next component, or else OFF_PATH. */
static uint32_t follow_path(
    const struct json_document *document, uint32_t path_offset, struct myco_slice name)
{
    if (path_offset == OFF_PATH) return OFF_PATH;
    const char *path = document->path + path_offset;
    size_t path_left = document->path_size - path_offset;
    if (!path_left || name.size > path_left || memcmp(path, name.data, name.size) != 0)
        return OFF_PATH;
    if (name.size == path_left) return document->path_size;
    return path[name.size] == '.' ? path_offset + (uint32_t)name.size + 1 : OFF_PATH;
}

static bool enter_container(struct document_parse_state *state, int kind)
{
    struct json_document *document = state->document;
    if (document->depth == LEVELS_MAX)
        return set_error(state, state->offset,
            "the JSON document is too deep: expected the records within 64 levels of nesting");
    document->levels[document->depth++] = (struct nesting_level){kind, document->path_offset};
    document->expected = EXPECT_FIRST;
    state->offset++;
    return true;
}

static bool read_value(struct document_parse_state *state)
{
    struct json_document *document = state->document;
    const struct nesting_level *level =
        document->depth ? &document->levels[document->depth - 1] : NULL;
    uint8_t byte = state->batch->data[state->offset];
    bool is_at_path = document->path_offset == document->path_size,
         in_records = level && level->kind == LEVEL_RECORDS;
    if ((byte == '{' || byte == '[' || byte == '"') && document->scanned && !state->is_eof &&
        !is_value_complete(document, state->batch, state->offset)) {
        state->needs_input = true;
        return false;
    }
    if (is_at_path && byte == '{') return read_record(state);
    if (is_at_path && byte == '[' && !in_records) return enter_container(state, LEVEL_RECORDS);
    if (in_records) return reject_element(state);
    if (byte == '{' && document->path_offset != OFF_PATH) return enter_container(state, LEVEL_MAP);
    if (!level)
        return set_error(state, state->offset, "expected an object {…} or a list of objects");
    uint32_t value_end = skip_value(state);
    if (!value_end) return fail_or_await_more_input(state);
    if (is_at_path && byte == 'n') document->has_no_records = false; /* null is an empty list. */
    state->offset = value_end;
    document->expected = EXPECT_SEPARATOR;
    return true;
}

static bool read_key(struct document_parse_state *state)
{
    struct json_document *document = state->document;
    struct rec_batch *batch = state->batch;
    struct rec_cell key;
    if (batch->data[state->offset] != '"')
        return set_error(state, state->offset, "expected a quoted field name");
    uint32_t key_end = rec_json_parse_value(&state->json, state->offset, &key);
    if (!key_end) return fail_or_await_more_input(state);
    key_end = rec_json_skip_space(&state->json, key_end);
    if (key_end >= batch->input_size || batch->data[key_end] != ':') {
        set_error(state, key_end, "expected \":\"");
        return fail_or_await_more_input(state);
    }
    uint8_t unescaped[REC_NAME_SIZE_MAX];
    struct myco_slice name = {batch->data + key.offset, key.size};
    if (key.flags & REC_ESCAPED && key.size <= sizeof unescaped)
        name = (struct myco_slice){unescaped, rec_json_unescape(unescaped, name)};
    document->path_offset =
        follow_path(document, document->levels[document->depth - 1].path_offset, name);
    document->expected = EXPECT_VALUE;
    state->offset = key_end + 1;
    return true;
}

static void begin_document(struct json_document *document)
{
    document->depth = 0;
    document->expected = EXPECT_VALUE;
    document->path_offset = 0;
    document->saw_start = document->has_no_records = true;
}

/* Adds a failed row for a document without the list, whose last byte is at the offset. If it is the
 * first document, the path is probably wrong, and an error leaves the input unconsumed. */
static bool reject_document(struct document_parse_state *state)
{
    struct rec_batch *batch = state->batch;
    uint32_t start = rec_json_skip_space(&state->json, batch->parsed), end = state->offset + 1;
    char reason[256];
    set_error(state, state->offset, "expected records at the configured path in the JSON document");
    if (rec_batch_input_offset(batch, batch->parsed) == 0) return false;
    rec_json_format_error(&state->json, reason, sizeof reason);
    state->document->depth = 0;
    struct rec_row *row = add_row(state, start, end);
    if (row) rec_fail_row(batch, row, "%s", reason);
    begin_document(state->document);
    return !batch->failed;
}

static bool leave_container(struct document_parse_state *state)
{
    struct json_document *document = state->document;
    document->expected = EXPECT_SEPARATOR;
    if (document->levels[document->depth - 1].kind == LEVEL_RESUMED) {
        state->offset++;
        return true;
    }
    bool is_path_missing = document->saw_start && document->has_no_records && document->path_size;
    if (document->depth == 1 && is_path_missing) return reject_document(state);
    state->offset++;
    if (--document->depth == 0) {
        begin_document(document);
        state->batch->parsed = state->offset;
        state->is_record_open = false;
    }
    return true;
}

/* Reads what follows a value: a comma, or the end of the open container. */
static bool read_separator(struct document_parse_state *state)
{
    struct json_document *document = state->document;
    if (!document->depth) {
        begin_document(document);
        return true;
    }
    const struct nesting_level *level = &document->levels[document->depth - 1];
    uint8_t byte = state->batch->data[state->offset];
    if (byte == ',') {
        document->expected = level->kind == LEVEL_RECORDS ? EXPECT_VALUE : EXPECT_KEY;
        document->path_offset = level->path_offset;
        state->offset++;
        return true;
    }
    if (level->kind == LEVEL_RESUMED && (byte == '{' || byte == '[')) { /* a new document */
        begin_document(document);
        return true;
    }
    if (byte == (level->kind == LEVEL_RECORDS ? ']' : '}')) return leave_container(state);
    return set_error(state, state->offset,
        level->kind == LEVEL_RECORDS ? "expected \",\" or \"]\"" : "expected \",\" or \"}\"");
}

static bool read_first_member(struct document_parse_state *state)
{
    struct json_document *document = state->document;
    const struct nesting_level *level = &document->levels[document->depth - 1];
    uint8_t byte = state->batch->data[state->offset];
    if (byte == (level->kind == LEVEL_RECORDS ? ']' : '}')) {
        if (level->kind == LEVEL_RECORDS) document->has_no_records = false; /* [] is valid. */
        return leave_container(state);
    }
    document->expected = level->kind == LEVEL_RECORDS ? EXPECT_VALUE : EXPECT_KEY;
    return true;
}

/* Infers the parser's state when it resumes mid-document. Returns false if it needs more input. */
static bool infer_resume_state(struct document_parse_state *state)
{
    struct json_document *document = state->document;
    const uint8_t *data = state->batch->data;
    uint32_t pos = state->offset, end = state->batch->input_size;
    uint32_t second = data[pos] == ',' ? rec_json_skip_space(&state->json, pos + 1) : pos;
    if (second >= end) return false;
    bool in_records =
        data[pos] == ']' || (data[pos] == ',' && (!document->path_size || data[second] == '{'));
    begin_document(document);
    if (data[pos] == '{' || data[pos] == '[') return true;
    document->saw_start = false;
    document->expected = EXPECT_SEPARATOR;
    if (document->path_size)
        document->levels[document->depth++] = (struct nesting_level){LEVEL_RESUMED, OFF_PATH};
    if (in_records)
        document->levels[document->depth++] =
            (struct nesting_level){LEVEL_RECORDS, document->path_size};
    return true;
}

static bool read_next_token(struct document_parse_state *state)
{
    switch (state->document->expected) {
    case EXPECT_VALUE: return read_value(state);
    case EXPECT_KEY: return read_key(state);
    case EXPECT_FIRST: return read_first_member(state);
    default: return read_separator(state);
    }
}

/* After a restart, the number of open maps is unknown, but the document must end with a brace. */
static bool is_valid_end_of_input(
    const struct json_document *document, const struct rec_batch *batch)
{
    if (!document->depth) return true;
    uint32_t end = batch->input_size;
    while (end > batch->parsed && batch->data[end - 1] <= ' ') end--;
    return document->levels[document->depth - 1].kind == LEVEL_RESUMED && end &&
           batch->data[end - 1] == '}';
}

static bool starts_with_bom(const struct rec_batch *batch, uint32_t size)
{
    return batch->input_size >= size && memcmp(batch->data, "\xef\xbb\xbf", size) == 0;
}

/* Returns false if parsing stopped early, in which case `state` has the reason. */
static bool read_tokens(struct document_parse_state *state)
{
    struct json_document *document = state->document;
    struct rec_batch *batch = state->batch;
    bool has_known_state = batch->scanned_end;
    state->offset = has_known_state ? batch->scanned_end - 1 : batch->parsed;
    if (!has_known_state) {
        reset_bracket_scan(document);
        begin_document(document);
        has_known_state = rec_batch_input_offset(batch, batch->parsed) == 0;
        if (has_known_state && starts_with_bom(batch, 3)) state->offset = 3;
        state->needs_input = has_known_state && !state->is_eof && batch->input_size < 3 &&
                             starts_with_bom(batch, batch->input_size);
        if (state->needs_input) return false;
    }
    for (;;) {
        state->offset = rec_json_skip_space(&state->json, state->offset);
        if (has_known_state) batch->scanned_end = state->offset + 1;
        if (state->offset >= batch->input_size) {
            state->needs_input = !state->is_eof;
            bool is_open = has_known_state ? !is_valid_end_of_input(document, batch)
                                           : document->open_offset ==
                                                 rec_batch_input_offset(batch, batch->parsed);
            if (!state->is_eof || is_open)
                return set_error(state, state->offset,
                    "the JSON document is truncated: expected the rest of the document");
            batch->parsed = state->offset = batch->input_size;
            state->is_record_open = false;
            return true;
        }
        if (!has_known_state && !(has_known_state = infer_resume_state(state))) {
            state->needs_input = !state->is_eof;
            return set_error(state, state->offset,
                "the JSON document is truncated: expected the rest of the document");
        }
        batch->scanned_end = state->offset + 1;
        if (!read_next_token(state)) break;
        reset_bracket_scan(document);
    }
    if (state->needs_input && !document->scanned) {
        /* Starts the scan that the next read resumes. */
        (void)is_value_complete(document, batch, state->offset);
    }
    return false;
}

static void reject_remainder(struct document_parse_state *state, const char *reason)
{
    struct rec_batch *batch = state->batch;
    struct rec_row *row = rec_row_add(batch, batch->parsed, batch->input_size - batch->parsed);
    if (row) rec_fail_row(batch, row, "%s", reason);
    batch->parsed = batch->input_size;
}

static int parse_document(
    struct rec_parser *parser, struct rec_batch *batch, bool is_eof, struct myco_err *err)
{
    struct document_parse_state state = {
        (struct json_document *)parser, batch, {.batch = batch}, 0, is_eof, false, false};
    char reason[256];
    if (!batch->data) return 0;
    bool is_valid = read_tokens(&state) || state.needs_input;
    if (is_valid && batch->row_count)
        state.document->open_offset =
            state.is_record_open ? rec_batch_input_offset(batch, batch->parsed) : 0;
    if (is_valid) return 0;
    if (batch->failed)
        return myco_err(err, MYCO_ENOMEM, "out of memory while reading JSON records");
    rec_json_format_error(&state.json, reason, sizeof reason);
    if (!batch->row_count) return myco_err(err, MYCO_EINVAL, "%s", reason);
    if (is_eof) reject_remainder(&state, reason); /* Otherwise the next call reports the error. */
    return 0;
}

static const struct myco_option scalar_options[] = {
    {"path", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct json_document, path),
        .doc = "path to the list of records in the JSON document, such as data.items"},
    {0}};

static void free_document(struct rec_parser *parser)
{
    myco_options_release(scalar_options, parser);
    myco_free(parser);
}

static int create_document_parser(struct rec_parser **parser, struct rec_keys *keys,
    struct rec_options given, struct myco_err *err)
{
    (void)keys;
    struct json_document *document = myco_alloc(sizeof *document);
    int result = rec_options_read(given, scalar_options, document, NULL, err);
    if (result) {
        myco_free(document);
        return result;
    }
    document->parser = (struct rec_parser){&rec_format_json, parse_document, free_document};
    if (!document->path) document->path = myco_strdup("");
    document->path_size = (uint32_t)strlen(document->path);
    *parser = &document->parser;
    return 0;
}

const struct rec_format rec_format_json = {"json", create_document_parser};
