/* Converts Relation messages to Lua tables, and Lua table definitions to `struct change_table`. */
#include <string.h>

#include "base/mem.h"
#include "connectors/sql/change_fields.h"
#include "pgoutput_decoder.h"

uint64_t pg_message_read_uint(struct pg_message *message, size_t bytes)
{
    uint64_t number = 0;
    if ((size_t)(message->end - message->pos) < bytes) {
        message->is_malformed = true;
        message->pos = message->end;
        return 0;
    }
    while (bytes--) number = number << 8 | *message->pos++;
    return number;
}

const char *message_read_string(struct pg_message *message)
{
    const char *text = (const char *)message->pos;
    const uint8_t *terminator = memchr(text, 0, (size_t)(message->end - message->pos));
    message->pos = terminator ? terminator + 1 : message->end;
    if (terminator) return text;
    message->is_malformed = true;
    return "";
}

void change_push_relation_message(lua_State *L, struct pg_message message)
{
    lua_createtable(L, 0, 5);
    myco__set_integer_field(L, "oid", pg_message_read_uint(&message, 4));
    const char *schema = message_read_string(&message), *name = message_read_string(&message);
    if (!*schema) schema = "pg_catalog";
    myco__set_string_field(L, "schema", schema);
    lua_pushfstring(L, "%s.%s", schema, name);
    lua_setfield(L, -2, "name");
    myco__set_boolean(L, "full", pg_message_read_uint(&message, 1) == 'f');
    uint64_t column_count = pg_message_read_uint(&message, 2);
    lua_createtable(L, (int)column_count, 0);
    for (uint64_t i = 0; i < column_count && !message.is_malformed; i++) {
        lua_createtable(L, 0, 4);
        myco__set_boolean(L, "key", pg_message_read_uint(&message, 1) & 1);
        myco__set_string_field(L, "name", message_read_string(&message));
        myco__set_integer_field(L, "type", pg_message_read_uint(&message, 4));
        myco__set_integer_field(L, "modifier", (int32_t)pg_message_read_uint(&message, 4));
        lua_rawseti(L, -2, (lua_Integer)i + 1);
    }
    lua_setfield(L, -2, "columns");
}

static enum pg_decoding read_column_decoding(lua_State *L, int column)
{
    static const char *const decoding_names[] = {"text", "boolean", "number", "bytes", "json",
        "date", "time", "timestamp", "uuid", "decimal", NULL};
    lua_getfield(L, column, "form");
    lua_getfield(L, column, "list");
    int decoding = luaL_checkoption(L, -2, "text", decoding_names) +
                   (lua_toboolean(L, -1) ? PG_DECODE_LIST : 0);
    lua_pop(L, 2);
    return (enum pg_decoding)decoding;
}

static struct myco_slice dup_string_field(lua_State *L, int index, const char *name)
{
    size_t text_size;
    lua_getfield(L, index, name);
    const char *text = lua_tolstring(L, -1, &text_size);
    struct myco_slice copy = {
        myco_memdup(text ? text : "", text ? text_size : 0), text ? text_size : 0};
    lua_pop(L, 1);
    return copy;
}

static void read_column(
    lua_State *L, int index, struct rec_keys *keys, bool is_change, struct change_column *column)
{
    column->decoding_code = (uint8_t)read_column_decoding(L, index);
    column->is_key = record_get_boolean(L, index, "key");
    column->is_ignored = record_get_boolean(L, index, "ignore");
    column->is_needed = record_get_boolean(L, index, "needed");
    column->name = dup_string_field(L, index, "name");
    column->server_name_size = column->name.size;
    if (is_change && change_is_reserved_name(column->name)) {
        char *field = myco_realloc((void *)column->name.data, column->name.size + 1);
        field[column->name.size] = '_';
        column->name = (struct myco_slice){field, column->name.size + 1};
    }
    column->id = rec_intern_declared_name(keys, column->name);
}

static void read_optional_fields(lua_State *L, int index, struct change_table *table)
{
    int top = lua_gettop(L);
    lua_getfield(L, index, "root");
    table->root_oid = myco__opt_u32(L, -1, "root", table->oid);
    table->is_keyless = record_get_boolean(L, index, "keyless");
    table->awaits_copy = record_get_boolean(L, index, "awaits_copy");
    if (lua_getfield(L, index, "copied") == LUA_TTABLE) {
        lua_getfield(L, -1, "lsn");
        table->copy_snapshot_lsn = (uint64_t)myco__opt_i64(L, -1, "lsn", 0);
        lua_getfield(L, -2, "snapshot");
        table->copy_snapshot = snapshot_parse(lua_isstring(L, -1) ? lua_tostring(L, -1) : "");
    }
    lua_settop(L, top);
}

struct change_table *change_table_new(
    lua_State *L, int index, struct rec_keys *keys, const uint16_t fields[CHANGE_META_FIELDS])
{
    lua_getfield(L, index, "columns");
    int columns_index = lua_gettop(L);
    size_t column_count = lua_rawlen(L, columns_index);
    for (size_t i = 0; i < column_count; i++) { /* Raise any error before allocating. */
        lua_rawgeti(L, columns_index, (lua_Integer)i + 1);
        /* This only validates the column. */
        (void)read_column_decoding(L, lua_gettop(L));
        lua_pop(L, 1);
    }
    lua_getfield(L, index, "oid");
    uint32_t oid = myco__opt_u32(L, -1, "oid", 0);
    struct change_table *table = myco_alloc(sizeof *table + column_count * sizeof *table->columns);
    *table = (struct change_table){.oid = oid,
        .name_offset = CHANGE_NO_OFFSET,
        .meta_count = record_get_boolean(L, index, "plain") ? 0 : CHANGE_META_FIELDS,
        .is_copying = record_get_boolean(L, index, "copying"),
        .is_ignored = record_get_boolean(L, index, "ignore"),
        .name = dup_string_field(L, index, "name")};
    lua_pop(L, 1);
    read_optional_fields(L, index, table);
    table->full_row_shape_id = REC_SHAPE_EMPTY;
    for (int i = 0; i < table->meta_count; i++)
        table->full_row_shape_id = rec_shape_append(keys, table->full_row_shape_id, fields[i]);
    for (; table->column_count < column_count; table->column_count++) {
        struct change_column *column = &table->columns[table->column_count];
        lua_rawgeti(L, columns_index, (lua_Integer)table->column_count + 1);
        read_column(L, lua_gettop(L), keys, table->meta_count != 0, column);
        lua_pop(L, 1);
        table->full_row_shape_id = rec_shape_append(keys, table->full_row_shape_id, column->id);
    }
    lua_pop(L, 1);
    return table;
}

void change_table_free(struct change_table *table)
{
    if (!table) return;
    for (uint32_t i = 0; i < table->column_count; i++)
        myco_free((void *)table->columns[i].name.data);
    myco_free((void *)table->name.data);
    myco_free(table->copy_snapshot.running_xids);
    myco_free(table);
}
