/* Lists a batch's change records, and groups them by destination table for merge_changes.c. */
#include <string.h>

#include "base/hash.h"
#include "base/mem.h"
#include "connectors/lua_type.h"
#include "connectors/sql/rows_private.h"
#include "sandbox/lua_numbers.h"

#define CHANGE_LIST_METATABLE "mycorrizal.effect"

struct change_list *change_list_check(lua_State *L, int index)
{
    return luaL_checkudata(L, index, CHANGE_LIST_METATABLE);
}

static int close_changes(lua_State *L)
{
    struct change_list *changes = change_list_check(L, 1);
    myco_free(changes->items);
    myco_free(changes->tables);
    memset(changes, 0, sizeof *changes);
    return 0;
}

static int new_change_list(lua_State *L)
{
    record_new_userdata(L, sizeof(struct change_list), CHANGE_LIST_METATABLE, 0);
    return 1;
}

/* Returns a field's text. Its data is NULL if the field is absent or null. */
static struct myco_slice get_field_text(
    struct rec_batch *batch, const struct rec_row *row, uint16_t id)
{
    int index = rec_find_field(batch, row, id);
    if (index < 0 || batch->cells[row->first_cell + index].type == REC_NULL)
        return (struct myco_slice){0};
    return rec_plain_text(batch, &batch->cells[row->first_cell + index]);
}

/* Parses `_op`. A record without that field is upserted, like a row of the initial copy. */
static enum operation parse_operation(struct myco_slice name)
{
    if (!name.data) return RECORD_UPSERT;
    if (rec_text_equals(name, "update")) return RECORD_UPDATE;
    if (rec_text_equals(name, "insert") || rec_text_equals(name, "copy")) return RECORD_UPSERT;
    if (rec_text_equals(name, "delete")) return RECORD_DELETE;
    if (rec_text_equals(name, "cascade")) return RECORD_CASCADE;
    return rec_text_equals(name, "truncate") ? RECORD_TRUNCATE : RECORD_INVALID;
}

/* Returns a table's index, adding the table if it is new. `names` is a Lua list of the names. */
static uint32_t find_or_add_table(
    lua_State *L, struct change_list *changes, struct myco_slice name, uint32_t guess, int names)
{
    uint64_t hash = myco_hash(name.data, name.size);
    if (guess < changes->table_count && changes->tables[guess].name_hash == hash) return guess;
    for (uint32_t i = 0; i < changes->table_count; i++)
        if (changes->tables[i].name_hash == hash) return i;
    changes->tables = rows_grow_array(L, changes->tables, changes->table_count,
        &changes->table_capacity, sizeof *changes->tables);
    changes->tables[changes->table_count++] =
        (struct source_table){.name_hash = hash, .has_table_name = name.size > 0};
    lua_pushlstring(L, name.data, name.size);
    lua_rawseti(L, names, changes->table_count);
    return changes->table_count - 1;
}

static bool has_change_record(const struct rec_batch *batch, uint16_t op_field)
{
    uint32_t previous_shape = REC_SHAPE_UNKNOWN;
    for (uint32_t i = 0; i < batch->row_count; i++) {
        const struct rec_row *row = &batch->rows[i];
        if (row->flags || (row->shape_id == previous_shape && previous_shape != REC_SHAPE_UNKNOWN))
            continue;
        if (rec_find_field(batch, row, op_field) >= 0) return true;
        previous_shape = row->shape_id;
    }
    return false;
}

/* Appends a cascade record to a Lua list. Returns false if the record lacks a field. */
static bool add_cascade(lua_State *L, struct rec_batch *batch, uint32_t row_index, int list)
{
    static const char *const fields[] = {"_table", "actions", "values"};
    const struct rec_row *row = &batch->rows[row_index];
    lua_createtable(L, 0, 4);
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++) {
        int index = rec_find_by_name(batch, row, myco_str(fields[i]));
        if (index < 0) {
            lua_pop(L, 1);
            return false;
        }
        struct myco_slice text = rec_plain_text(batch, &batch->cells[row->first_cell + index]);
        myco__set_slice_field(L, fields[i], myco_bytes(text.data, text.size));
    }
    myco__set_integer_field(L, "row", row_index + 1);
    lua_rawseti(L, list, luaL_len(L, list) + 1);
    return true;
}

/* read(batch): returns the changes' table names ("" for unnamed), or nil if there are none. The
 * second result lists the cascade records: see connector/sql_cascade.lua. */
static int read_changes(lua_State *L)
{
    static const char *const names[CHANGE_META_COUNT] = {
        "_old", "_unchanged", "_copying", "_op", "_table", "_time"};
    struct change_list *changes = change_list_check(L, 1);
    struct rec_batch *batch = connector_check_batch(L, 2);
    for (int i = 0; i < CHANGE_META_COUNT; i++)
        changes->meta_ids[i] = rec_intern_declared_name(batch->keys, myco_str(names[i]));
    changes->count = changes->table_count = 0;
    uint16_t op_field_id = changes->meta_ids[CHANGE_OP], table = changes->meta_ids[CHANGE_TABLE];
    if (!has_change_record(batch, op_field_id)) return 0;
    lua_settop(L, 2);
    lua_newtable(L); /* The results, at the stack indexes 3 and 4. */
    lua_newtable(L);
    uint32_t last_table = 0;
    for (uint32_t i = 0; i < batch->row_count; i++) {
        const struct rec_row *row = &batch->rows[i];
        if (row->flags) continue;
        enum operation op = parse_operation(get_field_text(batch, row, op_field_id));
        if (op == RECORD_CASCADE && !add_cascade(L, batch, i, 4)) op = RECORD_INVALID;
        if (op != RECORD_CASCADE) {
            last_table =
                find_or_add_table(L, changes, get_field_text(batch, row, table), last_table, 3);
            changes->tables[last_table].change_count++;
        }
        changes->items = rows_grow_array(
            L, changes->items, changes->count, &changes->capacity, sizeof *changes->items);
        changes->items[changes->count++] = (struct change){i, last_table, (uint8_t)op};
    }
    return 2;
}

/* assign(parts, has_whole_rows): gives each source table from read() the number of its destination
 * table. */
static int assign_destinations(lua_State *L)
{
    struct change_list *changes = change_list_check(L, 1);
    luaL_checktype(L, 2, LUA_TTABLE);
    changes->has_whole_rows = lua_toboolean(L, 3);
    for (uint32_t i = 0; i < changes->table_count; i++) {
        lua_rawgeti(L, 2, (lua_Integer)i + 1);
        changes->tables[i].partition = myco__check_u32(L, -1, "partition");
        lua_pop(L, 1);
    }
    return 0;
}

void change_list_register(lua_State *L)
{
    static const luaL_Reg methods[] = {{"read", read_changes}, {"assign", assign_destinations},
        {"close", close_changes}, {"__gc", close_changes}, {"__close", close_changes},
        {NULL, NULL}};
    connector_define_type(L, CHANGE_LIST_METATABLE, methods);
    lua_pushcfunction(L, new_change_list);
    lua_setfield(L, -2, "effect");
}
