/* Maps the fields of a batch to a table's columns, and encodes the rows. See rows.h.
 *
 * A field that a record lacks is not written, so the column keeps its value or gets its default.
 * Rows are therefore grouped by their fields, with one statement per group. For example,
 * {"id":1,"a":1} {"id":2} {"id":3,"a":2} form the groups (id, a): 1, 3 and (id): 2. If a key would
 * occur in two groups, only consecutive rows are grouped, to preserve their order. If a key occurs
 * twice in a group, the number at the start of each row identifies the later row. */
#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "base/mem.h"
#include "connectors/sql/change_fields.h"
#include "connectors/sql/rows_private.h"
#include "record/float.h"
#include "record/json.h"
#include "record/json_string.h"
#include "record/utf8.h"
#include "record/value.h"
#include "sandbox/lua_numbers.h"

/* The text buffer is freed once its capacity exceeds 2 * (last batch's size) + TEXT_SLACK_MAX. */
enum { TEXT_SLACK_MAX = 64 * 1024 };

static struct row_encoder *check_encoder(lua_State *L)
{
    const struct rows_format *format = lua_touserdata(L, lua_upvalueindex(1));
    return luaL_checkudata(L, 1, format->type_name);
}

static int close_row_encoder(lua_State *L)
{
    struct row_encoder *rows = check_encoder(L);
    for (uint32_t i = 0; i < rows->column_count; i++) rows_free_type(&rows->columns[i].definition);
    myco_free(rows->columns);
    myco_free(rows->cell_of);
    myco_free(rows->sets);
    myco_free(rows->entries);
    myco_free(rows->extra_cells);
    myco_buf_free(&rows->text);
    myco_buf_free(&rows->reason);
    *rows = (struct row_encoder){.format = rows->format};
    return 0;
}

void *rows_grow_array(lua_State *L, void *items, uint32_t count, uint32_t *capacity, size_t size)
{
    if (count < *capacity) return items;
    uint32_t new_capacity = *capacity ? *capacity * 2 : 64;
    void *grown_items = myco_try_realloc(items, new_capacity * size);
    if (!grown_items) luaL_error(L, "out of memory while encoding a batch of rows");
    *capacity = new_capacity;
    return grown_items;
}

static bool is_number_kind(const char *kind)
{
    return strcmp(kind, "integer") == 0 || strcmp(kind, "decimal") == 0 ||
           strcmp(kind, "numeric") == 0 || strcmp(kind, "float") == 0;
}

static void read_column_definition(lua_State *L, struct row_encoder *rows, bool is_inferred)
{
    static const char *const empty_rules[] = {"keep", "missing", "reject", NULL};
    struct column *column = &rows->columns[rows->column_count++];
    luaL_checktype(L, -1, LUA_TTABLE);
    lua_getfield(L, -1, "name");
    column->name.data = luaL_checklstring(L, -1, &column->name.size);
    lua_pop(L, 1);
    rows_read_type(L, &column->definition, rows->format->kinds);
    column->definition.is_created_from_source = record_get_boolean(L, -1, "is_created");
    column->definition.removes_nul = record_get_boolean(L, -1, "removes_nul");
    column->is_base64 = record_get_boolean(L, -1, "is_base64");
    column->definition.is_microseconds = record_get_boolean(L, -1, "is_microseconds");
    column->rejects_codes = is_inferred && !column->definition.is_created_from_source &&
                            is_number_kind(rows->format->kinds[column->definition.kind]);
    column->parses_json = record_get_boolean(L, -1, "parses_json");
    column->is_array = strcmp(rows->format->kinds[column->definition.kind], "array") == 0;
    column->is_key = record_get_boolean(L, -1, "key");
    column->key_index = rows->key_count;
    rows->key_count += column->is_key;
    lua_getfield(L, -1, "empty");
    column->empty_rule = (enum empty_string_rule)luaL_checkoption(L, -1, "keep", empty_rules);
    lua_pop(L, 1);
}

/* rows({{name =, kind =, size =, key =, empty =, is_created =}, …}, is_inferred): creates a row
 * encoder. With `is_inferred`, the column types may have been chosen from earlier records. */
static int new_row_encoder(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    size_t column_count = lua_rawlen(L, 1);
    bool is_inferred = lua_toboolean(L, 2);
    luaL_argcheck(L, column_count <= TABLE_COLUMNS_MAX, 1, "too many columns");
    const struct rows_format *format = lua_touserdata(L, lua_upvalueindex(1));
    /* The userdata references argument 1, which keeps the column names alive. */
    struct row_encoder *rows = record_new_userdata(L, sizeof *rows, format->type_name, 1);
    rows->format = format;
    rows->columns = myco_alloc(column_count * sizeof *rows->columns);
    rows->cell_of = myco_alloc(column_count * sizeof *rows->cell_of);
    for (size_t i = 1; i <= column_count; i++) {
        lua_rawgeti(L, 1, (lua_Integer)i);
        read_column_definition(L, rows, is_inferred);
        lua_pop(L, 1);
    }
    rows->bitmap_words = (rows->column_count + 63) / 64;
    return 1;
}

static uint16_t declare_field(
    lua_State *L, struct row_encoder *rows, struct rec_keys *keys, uint32_t column)
{
    struct myco_slice name = rows->columns[column].name;
    if (!rows->changes) return rec_intern_declared_name(keys, name);
    uint16_t id = rec_intern_declared_name(keys, change_push_field_name(L, name));
    lua_pop(L, 1);
    return id;
}

static void map_field_ids(lua_State *L, struct row_encoder *rows, struct rec_batch *batch)
{
    if (rows->keys == batch->keys) return;
    rows->keys = batch->keys;
    memset(rows->column_by_field_id, 0, sizeof rows->column_by_field_id);
    for (uint32_t i = 0; i < rows->column_count; i++) {
        uint16_t id = declare_field(L, rows, batch->keys, i);
        if (id != REC_NO_ID) rows->column_by_field_id[id] = (uint16_t)(i + 1);
    }
    for (int i = 0; rows->changes && i < CHANGE_META_COUNT; i++)
        rows->column_by_field_id[rows->changes->meta_ids[i]] = META_COLUMN;
}

uint32_t rows_find_column(
    const struct row_encoder *rows, const struct rec_batch *batch, struct myco_slice name)
{
    uint16_t id = rec_find_field_name_id(batch->keys, name);
    if (id != REC_NO_ID)
        return rows->column_by_field_id[id] == META_COLUMN ? 0 : rows->column_by_field_id[id];
    if (rows->changes) name = change_column_name(name);
    for (uint32_t i = 0; i < rows->column_count; i++) {
        struct myco_slice column_name = rows->columns[i].name;
        if (column_name.size == name.size && memcmp(column_name.data, name.data, name.size) == 0)
            return i + 1;
    }
    return 0;
}

static uint32_t find_cell_column(
    const struct row_encoder *rows, struct rec_batch *batch, const struct rec_cell *cell)
{
    if (cell->id != REC_NO_ID) return rows->column_by_field_id[cell->id];
    return rows_find_column(rows, batch, rec_cell_name(batch, cell));
}

/* Adds a field that has no column to the Lua table at `unknown`, as {[n] = name, [name] = type}. A
 * null value does not determine the type, and conflicting types become decimal or string. */
static void record_unknown_field(lua_State *L, const struct row_encoder *rows, int unknown,
    struct rec_batch *batch, const struct rec_cell *cell)
{
    static const char *const types[] = {[REC_TRUE] = "boolean",
        [REC_FALSE] = "boolean",
        [REC_INTEGER] = "integer",
        [REC_DECIMAL] = "decimal",
        [REC_STRING] = "string",
        [REC_BYTES] = "bytes",
        [REC_DATE] = "date",
        [REC_TIME] = "time",
        [REC_TIMESTAMP] = "timestamp",
        [REC_UUID] = "uuid",
        [REC_MAP] = "map",
        [REC_LIST] = "list"};
    const char *type = cell->type == REC_NULL ? "null" : types[cell->type];
    struct myco_slice name = rec_cell_name(batch, cell);
    if (rows->changes) name = change_column_name(name);
    lua_pushlstring(L, name.data, name.size);
    lua_pushvalue(L, -1);
    lua_rawget(L, unknown);
    const char *previous_type = lua_tostring(L, -1);
    bool is_same_type =
        previous_type && (strcmp(previous_type, type) == 0 || cell->type == REC_NULL);
    if (previous_type && !is_same_type && strcmp(previous_type, "null") != 0) {
        bool are_numbers = cell->type == REC_INTEGER || cell->type == REC_DECIMAL;
        are_numbers = are_numbers && (strcmp(previous_type, "integer") == 0 ||
                                         strcmp(previous_type, "decimal") == 0);
        type = are_numbers ? "decimal" : "string";
    }
    lua_pop(L, 1);
    if (is_same_type) {
        lua_pop(L, 1);
        return;
    }
    if (!previous_type) {
        lua_pushvalue(L, -1);
        lua_rawseti(L, unknown, (lua_Integer)lua_rawlen(L, unknown) + 1);
    }
    lua_pushstring(L, type);
    lua_rawset(L, unknown);
}

/* Remembers the cell if it is the field _old, _unchanged or _copying. */
static void record_meta_cell(struct row_encoder *rows, const struct rec_batch *batch, uint32_t cell)
{
    for (int i = CHANGE_OLD; i <= CHANGE_COPYING; i++)
        if (batch->cells[cell].id == rows->changes->meta_ids[i]) rows->meta_cells[i] = cell + 1;
}

void rows_load_row(
    lua_State *L, struct row_encoder *rows, struct rec_batch *batch, uint32_t row, int unknown)
{
    uint32_t first_cell = batch->rows[row].first_cell,
             end = first_cell + batch->rows[row].cell_count;
    memset(rows->present_columns, 0, rows->bitmap_words * sizeof *rows->present_columns);
    memset(rows->unchanged_columns, 0, rows->bitmap_words * sizeof *rows->unchanged_columns);
    memset(rows->meta_cells, 0, sizeof rows->meta_cells);
    for (uint32_t i = first_cell; i < end; i++) {
        uint8_t type = batch->cells[i].type;
        if (type == REC_ABSENT) continue;
        uint32_t column = find_cell_column(rows, batch, &batch->cells[i]);
        if (column == META_COLUMN) {
            record_meta_cell(rows, batch, i);
            continue;
        }
        if (column == 0) {
            if (unknown && type != REC_UNCHANGED)
                record_unknown_field(L, rows, unknown, batch, &batch->cells[i]);
            continue;
        }
        uint64_t *set = type == REC_UNCHANGED ? rows->unchanged_columns : rows->present_columns;
        set[(column - 1) / 64] |= UINT64_C(1) << (column - 1) % 64;
        rows->cell_of[column - 1] = i;
    }
}

uint32_t rows_intern_column_set(
    lua_State *L, struct row_encoder *rows, const uint64_t *columns, uint32_t guess)
{
    size_t bitmap_size = rows->bitmap_words * sizeof *columns;
    if (guess < rows->set_count && memcmp(rows->sets[guess].columns, columns, bitmap_size) == 0)
        return guess;
    uint64_t hash = myco_hash(columns, bitmap_size);
    for (uint32_t i = 0; i < rows->set_count; i++)
        if (rows->sets[i].hash == hash) return i;
    rows->sets =
        rows_grow_array(L, rows->sets, rows->set_count, &rows->set_capacity, sizeof *rows->sets);
    struct column_set set = {.hash = hash};
    memcpy(set.columns, columns, bitmap_size);
    rows->sets[rows->set_count] = set;
    return rows->set_count++;
}

void rows_reject_row(lua_State *L, struct row_encoder *rows, int rejected, uint32_t row,
    const struct column *column, bool is_too_wide)
{
    lua_createtable(L, 0, 4);
    myco__set_integer_field(L, "row", row + 1);
    if (column) {
        lua_pushlstring(L, column->name.data, column->name.size);
        lua_pushvalue(L, -1);
        lua_setfield(L, -3, "column");
        lua_pushliteral(L, ": ");
    }
    lua_pushlstring(L, (const char *)rows->reason.data, rows->reason.size);
    if (column) lua_concat(L, 3);
    lua_setfield(L, -2, "reason");
    myco__set_boolean(L, "wide", is_too_wide);
    lua_rawseti(L, rejected, (lua_Integer)lua_rawlen(L, rejected) + 1);
    myco_buf_clear(&rows->reason);
}

/* Rejects a row that has no columns, because no statement can write it. */
static bool require_any_column(lua_State *L, struct row_encoder *rows, uint32_t row, int rejected)
{
    for (uint32_t i = 0; i < rows->bitmap_words; i++)
        if (rows->present_columns[i]) return true;
    if (rows->column_count == 0) return true; /* The caller only wants the field names. */
    myco_buf_printf(&rows->reason, "none of the record's fields matches a column of the table");
    rows_reject_row(L, rows, rejected, row, NULL, false);
    return false;
}

static bool require_key(lua_State *L, struct row_encoder *rows, const struct rec_batch *batch,
    uint32_t row, int rejected)
{
    for (uint32_t i = 0; i < rows->column_count; i++) {
        const struct column *column = &rows->columns[i];
        if (!column->is_key) continue;
        if (rows_has_column(rows->present_columns, i) &&
            batch->cells[rows->cell_of[i]].type != REC_NULL)
            continue;
        myco_buf_printf(&rows->reason, "the record has no value for the key column %.*s",
            (int)column->name.size, (const char *)column->name.data);
        rows_reject_row(L, rows, rejected, row, NULL, false);
        return false;
    }
    return true;
}

bool rows_validate_row(lua_State *L, struct row_encoder *rows, const struct rec_batch *batch,
    uint32_t row, int rejected)
{
    return require_any_column(L, rows, row, rejected) && require_key(L, rows, batch, row, rejected);
}

uint64_t rows_hash_value(struct rec_batch *batch, const struct rec_cell *cell)
{
    struct myco_slice text = rec_plain_text(batch, cell);
    char number_text[64] = {0};
    if (text.size < sizeof number_text) memcpy(number_text, text.data, text.size);
    char *parse_end = number_text;
    double value = strtod(number_text, &parse_end) + 0.0; /* Turns -0 into 0. */
    if (parse_end != number_text && *parse_end == '\0') return myco_hash(&value, sizeof value);
    uint64_t hash = 0;
    for (size_t pos = 0; pos < text.size; pos++)
        hash = hash * 31 + (uint64_t)tolower(((const uint8_t *)text.data)[pos]);
    return hash;
}

static uint64_t hash_key(const struct row_encoder *rows, struct rec_batch *batch)
{
    uint64_t hash = 0;
    for (uint32_t i = 0; i < rows->column_count; i++)
        if (rows->columns[i].is_key)
            hash = myco_hash_mix(hash, rows_hash_value(batch, &batch->cells[rows->cell_of[i]]));
    return hash | 1;
}

/* Returns whether two rows with the same key set different columns. Their order then matters. */
static bool key_spans_column_sets(lua_State *L, struct row_encoder *rows, struct rec_batch *batch)
{
    struct seen {
        uint64_t hash;
        uint32_t set;
    } * seen;
    size_t slot_count = 64;
    while (slot_count < 2 * (size_t)rows->entry_count) slot_count *= 2;
    seen = lua_newuserdatauv(L, slot_count * sizeof *seen, 0);
    memset(seen, 0, slot_count * sizeof *seen);
    bool found = false;
    for (uint32_t i = 0; i < rows->entry_count && !found; i++) {
        rows_load_row(L, rows, batch, rows->entries[i].row, 0);
        uint64_t hash = hash_key(rows, batch);
        size_t pos = hash & (slot_count - 1);
        while (seen[pos].hash && seen[pos].hash != hash) pos = (pos + 1) & (slot_count - 1);
        found = seen[pos].hash && seen[pos].set != rows->entries[i].column_set;
        seen[pos].hash = hash;
        seen[pos].set = rows->entries[i].column_set;
    }
    lua_pop(L, 1);
    return found;
}

static int compare_entries(const void *a, const void *b)
{
    const struct row_entry *left = a, *right = b;
    if (left->stage != right->stage) return left->stage < right->stage ? -1 : 1;
    if (left->action != right->action) return left->action < right->action ? -1 : 1;
    if (left->column_set != right->column_set) return left->column_set < right->column_set ? -1 : 1;
    if (left->may_be_missing != right->may_be_missing) return left->may_be_missing ? 1 : -1;
    return left->input_order < right->input_order ? -1 : left->input_order > right->input_order;
}

bool rows_is_text_too_long(struct myco_slice text, size_t limit, struct myco_buf *reason)
{
    if (!limit || text.size <= limit) return false;
    size_t char_count = rec_utf8_length(text);
    if (char_count <= limit) return false;
    myco_buf_printf(reason, "the value has %zu characters, but the column allows at most %zu",
        char_count, limit);
    return true;
}

static void write_row_number(struct myco_buf *out, uint32_t number)
{
    char digits[REC_FLOAT_TEXT_MAX];
    myco_buf_bytes(out, digits, rec_integer_write(number, digits));
}

static const struct rec_cell *get_entry_cell(const struct row_encoder *rows,
    const struct rec_batch *batch, const struct row_entry *entry, uint32_t column)
{
    const struct column *definition = &rows->columns[column];
    if (entry->key_cells && definition->is_key)
        return &rows->extra_cells[entry->key_cells - 1 + definition->key_index];
    if (entry->cells) return &rows->extra_cells[entry->cells - 1 + column];
    return &batch->cells[rows->cell_of[column]];
}

/* Returns whether a string would lose a leading zero, plus sign or space if it became a number. */
static bool is_code(struct myco_slice text)
{
    const char *pos = text.data, *end = pos + text.size;
    pos += pos < end && *pos == '-';
    return end - pos > 1 && (*pos == '0' || *pos == '+' || *pos == ' ') && pos[1] >= '0' &&
           pos[1] <= '9';
}

/* Encodes the JSON value that a string cell spells. */
static enum rows_write_result write_parsed_json(struct row_encoder *rows, struct rec_batch *batch,
    const struct rec_cell *cell, const struct column *column)
{
    struct myco_slice text = rec_plain_text(batch, cell);
    /* The formats write a list's text to a JSON column as it is, whichever JSON value it is. */
    struct rec_cell ignored, value = {.type = REC_LIST, .size = (uint32_t)text.size};
    value.offset = rec_batch_add_padded(batch, text);
    if (batch->failed) {
        myco_buf_printf(&rows->reason, "the batch has no memory left to parse the text as JSON");
        return ROWS_REJECTED;
    }
    struct rec_json_parser json = {.batch = batch};
    uint32_t end = rec_json_parse_value(&json, rec_json_skip_space(&json, value.offset), &ignored);
    if (!end || rec_json_skip_space(&json, end) != value.offset + value.size) {
        myco_buf_printf(&rows->reason, "the text is not valid JSON");
        return ROWS_REJECTED;
    }
    return rows->format->write(&rows->text, batch, &value, &column->definition, &rows->reason);
}

static enum rows_write_result write_as_base64(struct row_encoder *rows, struct rec_batch *batch,
    const struct rec_cell *cell, const struct column *column)
{
    struct myco_buf text = {0};
    rec_write_base64(&text, rec_plain_text(batch, cell));
    struct rec_cell value = {.type = REC_STRING, .size = (uint32_t)text.size};
    if (text.size && !text.failed) value.offset = rec_batch_add_text(batch, text.data, value.size);
    bool has_failed = text.failed || batch->failed;
    myco_buf_free(&text);
    if (has_failed) {
        myco_buf_printf(&rows->reason, "the batch has no memory left to encode the bytes");
        return ROWS_REJECTED;
    }
    return rows->format->write(&rows->text, batch, &value, &column->definition, &rows->reason);
}

/* Recognizes a JSON list, as in a CSV field. An array literal such as [0:0]={1} ends with }. */
static bool is_bracketed(struct myco_slice text)
{
    const char *chars = text.data;
    return text.size > 1 && chars[0] == '[' && chars[text.size - 1] == ']';
}

/* Encodes a cell. Where the database would turn "" into 0 or false, writes NULL or rejects the
 * record instead. A key never becomes NULL, because the database might then generate a value. */
static enum rows_write_result write_cell(struct row_encoder *rows, struct rec_batch *batch,
    const struct rec_cell *cell, const struct column *column)
{
    static const struct rec_cell null = {.type = REC_NULL};
    if (cell->type == REC_STRING && cell->size == 0 && column->empty_rule != EMPTY_KEEP) {
        bool is_untyped = cell->flags & REC_UNTYPED;
        if (is_untyped && !column->is_key) {
            cell = &null;
        } else if (is_untyped || column->empty_rule == EMPTY_REJECT) {
            myco_buf_printf(&rows->reason,
                "the field is empty, and an empty string is not a value of the column's type; %s",
                column->is_key ? "this is a key column, so give the record a key"
                               : "to store NULL, add a `clean` step with empty = \"null\"");
            return ROWS_REJECTED;
        }
    }
    if (cell->type == REC_BYTES && column->is_base64)
        return write_as_base64(rows, batch, cell, column);
    if (cell->type == REC_STRING &&
        (column->parses_json || (column->is_array && is_bracketed(rec_cell_text(batch, *cell)))))
        return write_parsed_json(rows, batch, cell, column);
    if (cell->type == REC_STRING && column->rejects_codes && !(cell->flags & REC_UNTYPED)) {
        struct myco_slice text = rec_plain_text(batch, cell);
        if (is_code(text)) {
            myco_buf_printf(&rows->reason,
                "'%.*s' would be altered if it were stored as a number; use a TEXT column, or "
                "declare the field as a number in `schema`",
                rec_truncated_size(text, 40), (const char *)text.data);
            return ROWS_REJECTED;
        }
    }
    return rows->format->write(&rows->text, batch, cell, &column->definition, &rows->reason);
}

static bool write_row(lua_State *L, struct row_encoder *rows, struct rec_batch *batch,
    const struct row_entry *entry, uint32_t number, int rejected)
{
    const struct rows_format *format = rows->format;
    const uint64_t *columns = rows->sets[entry->column_set].columns;
    size_t row_offset = rows->text.size;
    bool is_first =
        !format->prefixes_row_number || (rows->key_count == 0 && entry->action != ROWS_DELETE);
    if (!entry->cells && entry->action != ROWS_DELETE) rows_load_row(L, rows, batch, entry->row, 0);
    if (!is_first) write_row_number(&rows->text, number);
    for (uint32_t word = 0; word < rows->bitmap_words; word++) {
        for (uint64_t remaining_bits = columns[word]; remaining_bits;
             remaining_bits &= remaining_bits - 1) {
            uint32_t i = word * 64 + (uint32_t)__builtin_ctzll(remaining_bits);
            struct column *column = &rows->columns[i];
            if (!is_first)
                myco_buf_bytes(&rows->text, format->separator, strlen(format->separator));
            is_first = false;
            enum rows_write_result result =
                write_cell(rows, batch, get_entry_cell(rows, batch, entry, i), column);
            if (result == ROWS_WRITTEN) continue;
            rows->text.size = row_offset;
            rows_reject_row(L, rows, rejected, entry->row, column, result == ROWS_TOO_WIDE);
            return false;
        }
    }
    myco_buf_bytes(&rows->text, format->terminator, strlen(format->terminator));
    return true;
}

/* Encodes all entries, dropping rejected ones. A key update's two entries are dropped together. */
static void encode_entries(
    lua_State *L, struct row_encoder *rows, struct rec_batch *batch, int rejected)
{
    uint32_t row_count = 0, size;
    for (uint32_t i = 0; i < rows->entry_count; i += size) {
        bool written = true;
        size = rows->entries[i].action == ROWS_MOVE ? 2 : 1;
        for (uint32_t j = 0; j < size && written; j++) {
            struct row_entry entry = rows->entries[i + j];
            entry.text_offset = rows->text.size;
            written = write_row(L, rows, batch, &entry, row_count + j + 1, rejected);
            if (written)
                rows->entries[row_count + j] = entry;
            else if (j)
                rows->text.size = rows->entries[row_count].text_offset;
        }
        if (written) row_count += size;
    }
    rows->entry_count = row_count;
    if (rows->text.failed || batch->failed)
        luaL_error(L, "out of memory while encoding a batch of rows");
}

static void add_all_rows(
    lua_State *L, struct row_encoder *rows, struct rec_batch *batch, int rejected, int unknown)
{
    uint32_t column_set_index = 0;
    for (uint32_t row = 0; row < batch->row_count; row++) {
        if (batch->rows[row].flags) continue; /* The row was dropped or has failed. */
        rows_load_row(L, rows, batch, row, unknown);
        if (!rows_validate_row(L, rows, batch, row, rejected)) continue;
        column_set_index = rows_intern_column_set(L, rows, rows->present_columns, column_set_index);
        rows->entries = rows_grow_array(
            L, rows->entries, rows->entry_count, &rows->entry_capacity, sizeof *rows->entries);
        rows->entries[rows->entry_count++] = (struct row_entry){
            .row = row, .column_set = column_set_index, .input_order = row, .action = ROWS_UPSERT};
    }
}

/* take(batch, ignore[, changes, part, in_order]): encodes the batch's rows, or the changes for one
 * destination table. Returns the number of rows to send, the rejected rows as a list of {row =,
 * reason =, column =, wide =}, and the fields without a column, unless `ignore` is set. */
static int encode_batch(lua_State *L)
{
    enum { COUNT_SLOT = 6, REJECTED_SLOT, UNKNOWN_SLOT };
    struct row_encoder *rows = check_encoder(L);
    struct rec_batch *batch = connector_check_batch(L, 2);
    const struct change_list *changes = lua_isnoneornil(L, 4) ? NULL : change_list_check(L, 4);
    int unknown_fields_slot = lua_toboolean(L, 3) ? 0 : UNKNOWN_SLOT;
    lua_settop(L, COUNT_SLOT);
    lua_newtable(L);
    lua_newtable(L);
    if (changes != rows->changes) rows->keys = NULL;
    rows->changes = changes;
    map_field_ids(L, rows, batch);
    rows->set_count = rows->entry_count = rows->extra_count = 0;
    memset(rows->null_columns, 0, sizeof rows->null_columns);
    if (rows->text.capacity > TEXT_SLACK_MAX + 2 * rows->text.size) myco_buf_free(&rows->text);
    myco_buf_clear(&rows->text);
    myco_buf_clear(&rows->reason);
    static const char *const orders[] = {"merged", "in order", "moves", "reinserted", NULL};
    enum change_order order = lua_toboolean(L, 6) ? CHANGES_IN_ORDER : CHANGES_MERGED;
    if (lua_type(L, 6) == LUA_TSTRING) order = luaL_checkoption(L, 6, NULL, orders);
    if (changes)
        merge_table_changes(L, rows, batch, myco__check_u32(L, 5, "partition"), order,
            REJECTED_SLOT, unknown_fields_slot);
    else
        add_all_rows(L, rows, batch, REJECTED_SLOT, unknown_fields_slot);
    bool needs_sort = changes || (rows->set_count > 1 && !rows->format->keeps_input_order &&
                                     !(rows->key_count && key_spans_column_sets(L, rows, batch)));
    if (needs_sort) qsort(rows->entries, rows->entry_count, sizeof *rows->entries, compare_entries);
    encode_entries(L, rows, batch, REJECTED_SLOT);
    lua_pushinteger(L, rows->entry_count);
    lua_replace(L, COUNT_SLOT);
    return 3;
}

static void push_column_numbers(lua_State *L, const struct row_encoder *rows, const uint64_t *set)
{
    lua_Integer count = 0;
    lua_newtable(L);
    for (uint32_t i = 0; i < rows->column_count; i++) {
        if (!rows_has_column(set, i)) continue;
        lua_pushinteger(L, (lua_Integer)i + 1);
        lua_rawseti(L, -2, ++count);
    }
}

static void push_row_group(lua_State *L, const struct row_encoder *rows, uint32_t from, uint32_t to)
{
    static const char *const names[] = {[ROWS_TRUNCATE] = "truncate",
        [ROWS_DELETE] = "delete",
        [ROWS_MOVE] = "move",
        [ROWS_UPDATE] = "update",
        [ROWS_UPSERT] = "put"};
    const struct row_entry *entry = &rows->entries[from];
    const struct column_set *set = &rows->sets[entry->column_set];
    lua_createtable(L, 0, 7);
    myco__set_integer_field(L, "from", from + 1);
    myco__set_integer_field(L, "to", to);
    myco__set_string_field(L, "what", names[entry->action]);
    myco__set_integer_field(L, "stage", entry->stage);
    myco__set_integer_field(L, "row", entry->row + 1);
    myco__set_boolean(L, "may_miss", entry->may_be_missing);
    push_column_numbers(L, rows, set->columns);
    lua_setfield(L, -2, "columns");
}

static bool can_share_statement(const struct row_entry *a, const struct row_entry *b)
{
    return a->column_set == b->column_set && a->action == b->action && a->stage == b->stage &&
           a->may_be_missing == b->may_be_missing;
}

/* groups(): returns the runs of rows that share one statement, in send order, as {from =, to =,
 * columns = {1, 3}, what = "put", stage = 0, row = 7}. `row` is the first row's batch index. */
static int list_statement_groups(lua_State *L)
{
    const struct row_encoder *rows = check_encoder(L);
    lua_Integer count = 0;
    lua_newtable(L);
    for (uint32_t from = 0, to; from < rows->entry_count; from = to) {
        for (to = from + 1; to < rows->entry_count; to++)
            if (!can_share_statement(&rows->entries[to], &rows->entries[from])) break;
        push_row_group(L, rows, from, to);
        lua_rawseti(L, -2, ++count);
    }
    return 1;
}

/* row(n): returns the batch index of the nth encoded row. */
static int get_source_row(lua_State *L)
{
    const struct row_encoder *rows = check_encoder(L);
    lua_Integer entry_number = myco__check_integer(L, 2, "row", 1, rows->entry_count);
    lua_pushinteger(L, (lua_Integer)rows->entries[entry_number - 1].row + 1);
    return 1;
}

/* nulls(): returns the indexes of the columns that any change in the batch leaves null. */
static int list_null_columns(lua_State *L)
{
    const struct row_encoder *rows = check_encoder(L);
    push_column_numbers(L, rows, rows->null_columns);
    return 1;
}

/* sent(): frees the encoded text, which the caller no longer needs. */
static int free_encoded_text(lua_State *L)
{
    myco_buf_free(&check_encoder(L)->text);
    return 0;
}

struct myco_slice rows_encoded_text(
    lua_State *L, const struct rows_format *format, int index, lua_Integer from, lua_Integer to)
{
    const struct row_encoder *rows = luaL_checkudata(L, index, format->type_name);
    luaL_argcheck(L, from >= 1 && from <= to && to <= rows->entry_count, index,
        "the row number is outside the batch of records");
    size_t start_offset = rows->entries[from - 1].text_offset;
    size_t end_offset = to < rows->entry_count ? rows->entries[to].text_offset : rows->text.size;
    return (struct myco_slice){rows->text.data + start_offset, end_offset - start_offset};
}

void rows_register_lua_encoder(lua_State *L, const struct rows_format *format)
{
    static const luaL_Reg methods[] = {{"take", encode_batch}, {"groups", list_statement_groups},
        {"row", get_source_row}, {"nulls", list_null_columns}, {"sent", free_encoded_text},
        {"close", close_row_encoder}, {"__gc", close_row_encoder}, {"__close", close_row_encoder},
        {NULL, NULL}};
    luaL_newmetatable(L, format->type_name);
    lua_pushlightuserdata(L, (void *)(uintptr_t)format);
    luaL_setfuncs(L, methods, 1);
    lua_pushvalue(L, -1);
    lua_setfield(L, -2, "__index");
    lua_pop(L, 1);
    lua_pushlightuserdata(L, (void *)(uintptr_t)format);
    lua_pushcclosure(L, new_row_encoder, 1);
    lua_setfield(L, -2, "rows");
    change_list_register(L);
}
