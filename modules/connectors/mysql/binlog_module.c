/* Lua bindings of the binary log decoder. mysql-changes/binlog_stream.lua lists the methods. */
#include <string.h>

#include "connectors/lua_type.h"
#include "connectors/mysql/binlog.h"
#include "sandbox/lua_numbers.h"

#define DECODER_TYPE "mycorrizal.mysql.binlog"

enum { INPUT_SLOT = 1, DEFINITIONS_SLOT }; /* Lua user values that keep borrowed data alive. */
enum { TABLE_COLUMNS_MAX = 4096 };

static struct binlog_decoder *check_decoder(lua_State *L)
{
    return luaL_checkudata(L, 1, DECODER_TYPE);
}

static int new_decoder(lua_State *L)
{
    uint64_t skip_count = myco__check_u64(L, 1, "skip_count");
    struct binlog_decoder *decoder = lua_newuserdatauv(L, sizeof *decoder, 2);
    *decoder = (struct binlog_decoder){.skip_count = skip_count};
    luaL_setmetatable(L, DECODER_TYPE);
    lua_newtable(L);
    lua_setiuservalue(L, -2, DEFINITIONS_SLOT);
    return 1;
}

static int close_decoder(lua_State *L)
{
    binlog_free(check_decoder(L));
    return 0;
}

static int feed_events(lua_State *L)
{
    struct binlog_decoder *decoder = check_decoder(L);
    size_t events_size;
    const char *events = luaL_checklstring(L, 2, &events_size);
    decoder->input = myco_reader(events, events_size);
    lua_settop(L, 2);
    lua_setiuservalue(L, 1, INPUT_SLOT);
    return 0;
}

static int decode_events(lua_State *L)
{
    static const char *const names[] = {"continue", "empty", "full", "mark", "step", "file",
        "statement", "table", "changed", "deleted", "updated", "corrupt", "no_character", "unknown",
        "compressed", "partial_row", "partial_json", "xa", "no_gtid", "incident"};
    struct binlog_decoder *decoder = check_decoder(L);
    struct rec_batch *batch = connector_check_batch(L, 2);
    size_t batch_limit = myco__check_size(L, 3, "limit");
    decoder->stop_at = (uint64_t)myco__opt_i64(L, 4, "stop_at", 0);
    decoder->is_stepping = lua_toboolean(L, 5);
    enum binlog_result result = binlog_decode(decoder, batch, batch_limit);
    if (batch->failed) return luaL_error(L, "the rows exceed the maximum batch size");
    if (result == BINLOG_NO_MEMORY)
        return luaL_error(L, "out of memory while reading the binary log");
    lua_pushstring(L, names[result]);
    switch (result) {
    case BINLOG_STATEMENT:
        myco__push_slice(L, decoder->detail.text);
        myco__push_slice(L, decoder->detail.database);
        myco__push_slice(L, decoder->detail.variables);
        return 4;
    case BINLOG_NEED_TABLE:
    case BINLOG_CHANGED:
    case BINLOG_DELETED:
    case BINLOG_UPDATED:
    case BINLOG_PARTIAL_ROW:
    case BINLOG_PARTIAL_JSON:
    case BINLOG_XA: myco__push_slice(L, myco_buf_as_slice(&decoder->current->table_map)); return 2;
    case BINLOG_NO_CHARACTER:
        myco__push_slice(L, myco_buf_as_slice(&decoder->current->table_map));
        lua_pushinteger(L, (lua_Integer)decoder->detail.column + 1);
        return 3;
    case BINLOG_UNKNOWN_EVENT: lua_pushinteger(L, decoder->detail.type); return 2;
    default: return 1;
    }
}

static int skip_statement(lua_State *L)
{
    binlog_skip_statement(check_decoder(L));
    return 0;
}

static int take_gtid_ranges(lua_State *L)
{
    struct binlog_decoder *decoder = check_decoder(L);
    lua_createtable(L, (int)decoder->gtid_range_count, 0);
    for (uint32_t i = 0; i < decoder->gtid_range_count; i++) {
        const struct binlog_gtid_range *range = &decoder->gtid_ranges[i];
        const uint64_t numbers[] = {range->first, range->last, range->server_id};
        lua_createtable(L, 4, 0);
        myco__push_slice(L, (struct myco_slice){range->source, range->source_size});
        lua_rawseti(L, -2, 1);
        for (int n = 0; n < 3; n++) {
            lua_pushinteger(L, (lua_Integer)numbers[n]);
            lua_rawseti(L, -2, n + 2);
        }
        lua_rawseti(L, -2, (lua_Integer)i + 1);
    }
    decoder->gtid_range_count = 0;
    return 1;
}

static int get_binlog_position(lua_State *L)
{
    const struct binlog_decoder *log = check_decoder(L);
    lua_pushinteger(
        L, (lua_Integer)(log->event_count > log->skip_count ? log->event_count : log->skip_count));
    lua_pushboolean(L, log->in_transaction);
    lua_pushinteger(L, (lua_Integer)log->location);
    lua_pushinteger(L, log->file_created_time);
    lua_pushinteger(L, (lua_Integer)log->commit_time_us);
    return 5;
}

static int list_changed_tables(lua_State *L)
{
    const struct binlog_decoder *log = check_decoder(L);
    lua_Integer count = 0;
    lua_newtable(L);
    for (uint32_t i = 0; i < log->slot_count; i++) {
        if (log->table_slots[i].last_transaction != log->transaction_seq) continue;
        myco__push_slice(L, myco_buf_as_slice(&log->table_slots[i].table_map));
        lua_rawseti(L, -2, ++count);
    }
    return 1;
}

/* Allocates zeroed memory that lives as long as the Lua table at the stack index `owner`. */
static void *alloc_owned(lua_State *L, int owner, size_t count, size_t size)
{
    void *memory = lua_newuserdatauv(L, count * size, 0);
    memset(memory, 0, count * size);
    lua_rawseti(L, owner, luaL_len(L, owner) + 1);
    return memory;
}

static uint8_t get_byte_field(lua_State *L, const char *name, uint8_t fallback)
{
    return (uint8_t)myco__opt_integer_field(L, -1, name, 0, UINT8_MAX, fallback);
}

static uint8_t get_enum_field(lua_State *L, const char *name, const char *const *choices)
{
    lua_getfield(L, -1, name);
    int value = luaL_checkoption(L, -1, choices[0], choices);
    lua_pop(L, 1);
    return (uint8_t)value;
}

static struct myco_slice pop_string(lua_State *L)
{
    struct myco_slice text = {0};
    if (lua_type(L, -1) == LUA_TSTRING) text.data = lua_tolstring(L, -1, &text.size);
    lua_pop(L, 1);
    return text;
}

static struct myco_slice get_string_field(lua_State *L, const char *name)
{
    lua_getfield(L, -1, name);
    return pop_string(L);
}

static void read_column(lua_State *L, int owner, struct binlog_column *column)
{
    static const char *const kinds[] = {"integer", "float", "double", "decimal", "bit", "year",
        "date", "time", "datetime", "timestamp", "text", "bytes", "json_text", "json", "enum",
        "set", "uuid", "inet6", "inet4", NULL};
    static const char *const encodings[] = {"utf8", "mapped", "utf16", "utf16le", "utf32", NULL};
    *column = (struct binlog_column){.kind = get_enum_field(L, "kind", kinds),
        .encoding = get_enum_field(L, "encoding", encodings),
        .prefix_size = get_byte_field(L, "prefix", 0),
        .fixed_size = get_byte_field(L, "size", 0),
        .precision = get_byte_field(L, "precision", 0),
        .scale = get_byte_field(L, "scale", BINLOG_ANY_SCALE),
        .is_unsigned = record_get_boolean(L, -1, "is_unsigned"),
        .is_key = record_get_boolean(L, -1, "is_key"),
        .is_hidden = record_get_boolean(L, -1, "is_hidden"),
        .is_cascade_parent = record_get_boolean(L, -1, "is_referenced"),
        .charset_map = get_string_field(L, "characters")};
    if (lua_getfield(L, -1, "labels") == LUA_TTABLE) {
        column->label_count = (uint32_t)luaL_len(L, -1);
        column->labels = alloc_owned(L, owner, column->label_count, sizeof *column->labels);
    }
    for (uint32_t i = 0; i < column->label_count; i++) {
        lua_rawgeti(L, -1, (lua_Integer)i + 1);
        column->labels[i] = pop_string(L);
    }
    lua_pop(L, 1);
}

static void read_columns(lua_State *L, int owner, struct binlog_table *table)
{
    static const char *const meta_names[BINLOG_META_FIELDS] = {"_op", "_table", "_time"};
    uint32_t column_count = table->column_count;
    table->columns = alloc_owned(L, owner, column_count, sizeof *table->columns);
    table->before = alloc_owned(L, owner, column_count, sizeof *table->before);
    table->after = alloc_owned(L, owner, column_count, sizeof *table->after);
    table->fields = alloc_owned(L, owner, BINLOG_META_FIELDS + column_count, sizeof *table->fields);
    table->key_fields =
        alloc_owned(L, owner, BINLOG_META_FIELDS + column_count, sizeof *table->fields);
    for (int i = 0; i < BINLOG_META_FIELDS; i++)
        table->fields[i] = table->key_fields[i] = (struct page_field){
            .name = myco_str(meta_names[i]), .decoding_code = i - BINLOG_META_FIELDS};
    table->field_count = table->key_field_count = BINLOG_META_FIELDS;
    for (uint32_t i = 0; i < column_count; i++) {
        struct binlog_column *column = &table->columns[i];
        lua_rawgeti(L, -1, (lua_Integer)i + 1);
        luaL_checktype(L, -1, LUA_TTABLE);
        read_column(L, owner, column);
        struct page_field field = {.name = get_string_field(L, "field"), .decoding_code = (int)i};
        lua_pop(L, 1);
        if (column->is_hidden) continue;
        table->fields[table->field_count++] = field;
        if (column->is_key) table->key_fields[table->key_field_count++] = field;
    }
}

static int define_table(lua_State *L)
{
    enum { DEFINITION_ARG = 3 };
    struct binlog_decoder *decoder = check_decoder(L);
    struct rec_batch *batch = connector_check_batch(L, 2);
    luaL_checktype(L, DEFINITION_ARG, LUA_TTABLE);
    luaL_argcheck(L, decoder->current, 1, "no table needs a definition");
    lua_settop(L, DEFINITION_ARG);
    struct binlog_table *table = alloc_owned(L, DEFINITION_ARG, 1, sizeof *table);
    *table = (struct binlog_table){.name = get_string_field(L, "name"),
        .emits_records = record_get_boolean(L, -1, "is_delivered"),
        .is_keyless = record_get_boolean(L, -1, "is_keyless"),
        .report_next_change = record_get_boolean(L, -1, "reports_change"),
        .report_next_delete = record_get_boolean(L, -1, "reports_delete"),
        .report_next_update = record_get_boolean(L, -1, "reports_update"),
        .delete_actions = get_string_field(L, "delete_actions"),
        .update_actions = get_string_field(L, "update_actions")};
    lua_Integer count = lua_getfield(L, -1, "columns") == LUA_TTABLE ? luaL_len(L, -1) : 0;
    luaL_argcheck(L, count <= TABLE_COLUMNS_MAX, DEFINITION_ARG, "the table has too many columns");
    table->column_count = (uint32_t)count;
    read_columns(L, DEFINITION_ARG, table);
    if (table->emits_records) {
        page_intern_fields(table->fields, table->field_count, batch->keys);
        page_intern_fields(table->key_fields, table->key_field_count, batch->keys);
    }
    lua_getiuservalue(L, 1, DEFINITIONS_SLOT);
    lua_pushvalue(L, DEFINITION_ARG);
    lua_rawseti(L, -2, decoder->current - decoder->table_slots + 1);
    decoder->current->table = table;
    return 0;
}

static int undefine_tables(lua_State *L)
{
    struct binlog_decoder *decoder = check_decoder(L);
    for (uint32_t i = 0; i < decoder->slot_count; i++) decoder->table_slots[i].table = NULL;
    return 0;
}

static int add_truncate_record(lua_State *L)
{
    const struct binlog_decoder *log = check_decoder(L);
    struct rec_batch *batch = connector_check_batch(L, 2);
    struct myco_slice name;
    name.data = luaL_checklstring(L, 3, &name.size);
    binlog_add_truncate(batch, name, lua_toboolean(L, 4) ? log->commit_time_us : 0);
    return batch->failed ? luaL_error(L, "the rows exceed the maximum batch size") : 0;
}

/* Returns whether text has only printable ASCII without backslashes, and no space at its end or
 * before a quote. So a JSON list is plain only if its strings are. */
static bool is_plain_text(struct myco_slice text)
{
    const uint8_t *bytes = text.data;
    uint8_t previous = 0;
    for (size_t i = 0; i < text.size; previous = bytes[i++]) {
        uint8_t byte = bytes[i];
        if (byte < ' ' || byte > '~' || byte == '\\' || (byte == '"' && previous == ' '))
            return false;
    }
    return previous != ' ';
}

static void push_text(lua_State *L, struct myco_slice text)
{
    lua_pushlstring(L, text.data, text.size);
}

enum { FIELDS_RESULT = 3, CASCADES_RESULT };

static void note_cascade(lua_State *L, struct rec_batch *batch, const struct rec_row *row)
{
    const struct rec_cell *cells = &batch->cells[row->first_cell];
    int actions = rec_find_by_name(batch, row, myco_str("actions"));
    int values = rec_find_by_name(batch, row, myco_str("values"));
    if (actions < 0 || values < 0) return;
    push_text(L, rec_plain_text(batch, &cells[actions]));
    lua_pushvalue(L, -1);
    bool was_plain = lua_rawget(L, CASCADES_RESULT) == LUA_TNIL || lua_toboolean(L, -1);
    lua_pop(L, 1);
    lua_pushboolean(L, was_plain && is_plain_text(rec_plain_text(batch, &cells[values])));
    lua_rawset(L, CASCADES_RESULT);
}

static void note_fields(lua_State *L, struct rec_batch *batch, const struct rec_row *row)
{
    const struct rec_cell *cells = &batch->cells[row->first_cell];
    for (uint32_t i = 2; i < row->cell_count; i++) {
        if (cells[i].type != REC_STRING || is_plain_text(rec_plain_text(batch, &cells[i])))
            continue;
        push_text(L, rec_plain_text(batch, &cells[1]));
        luaL_getsubtable(L, FIELDS_RESULT, lua_tostring(L, -1));
        push_text(L, rec_cell_name(batch, &cells[i]));
        lua_pushboolean(L, true);
        lua_rawset(L, -3);
        lua_pop(L, 2);
    }
}

/* Each record of this source begins with the fields _op and _table. */
static int find_special_text(lua_State *L)
{
    struct rec_batch *batch = connector_check_batch(L, 2);
    lua_settop(L, 2);
    lua_newtable(L);
    lua_newtable(L);
    for (uint32_t i = 0; i < batch->row_count; i++) {
        const struct rec_row *row = &batch->rows[i];
        if (row->cell_count < 2) continue;
        if (rec_text_equals(rec_plain_text(batch, &batch->cells[row->first_cell]), "cascade"))
            note_cascade(L, batch, row);
        else
            note_fields(L, batch, row);
    }
    return 2;
}

void binlog_register(lua_State *L)
{
    static const luaL_Reg methods[] = {{"feed", feed_events}, {"take", decode_events},
        {"accept", skip_statement}, {"runs", take_gtid_ranges}, {"progress", get_binlog_position},
        {"changed", list_changed_tables}, {"define", define_table}, {"undefine", undefine_tables},
        {"truncate", add_truncate_record}, {"special_text", find_special_text},
        {"close", close_decoder}, {"__gc", close_decoder}, {NULL, NULL}};
    connector_define_type(L, DECODER_TYPE, methods);
    lua_pushcfunction(L, new_decoder);
    lua_setfield(L, -2, "binlog");
}
