/* Batch methods that turn an update (CDC) into the delete of the row's previous version. See
 * workflow/engine/row_selection.lua. */
#include "bridge/bind/bind.h"
#include "record/field_ref.h"
#include "record/nested_json.h"
#include "record/typed_json.h"
#include "record_lua/bindings.h"

static int check_memory(lua_State *L, const struct rec_batch *batch, int result_count)
{
    return batch->failed ? luaL_error(L, "out of memory while rewriting a change") : result_count;
}

static struct rec_cell *find_cell(
    struct rec_batch *batch, struct rec_row *row, struct myco_slice name)
{
    int index = rec_find_by_name(batch, row, name);
    return index < 0 ? NULL : &batch->cells[row->first_cell + (uint32_t)index];
}

/* Removes a field, and returns its value or a REC_ABSENT cell. */
static struct rec_cell take_field(struct rec_batch *batch, struct rec_row *row, const char *name)
{
    int index = rec_find_by_name(batch, row, myco_str(name));
    if (index < 0) return (struct rec_cell){.type = REC_ABSENT};
    struct rec_cell value = batch->cells[row->first_cell + (uint32_t)index];
    rec_remove_field(batch, row, index);
    return value;
}

static void set_operation(struct rec_batch *batch, struct rec_row *row, const char *operation)
{
    struct rec_cell *cell = find_cell(batch, row, myco_str("_op"));
    if (cell) rec_set_text(batch, cell, REC_STRING, myco_str(operation));
}

/* Moves the values of `_old` to their fields. JSON has lost their types, so each gets the type that
 * the Lua table at index `types` names or, if that index is 0, the type of the field's new value. */
static void apply_old_values(lua_State *L, struct rec_batch *batch, struct rec_row *row, int types)
{
    struct rec_cell old = take_field(batch, row, "_old");
    if (old.type != REC_MAP) return;
    struct rec_json_iter iter = rec_json_iter(batch, &old);
    for (int top = lua_gettop(L); rec_json_iter_next(&iter); iter.data = batch->data) {
        struct rec_cell value = rec_json_iter_cell(&iter);
        struct rec_cell key = {.key_offset = iter.key_offset, .id = REC_NO_ID};
        myco__push_slice(L, rec_cell_name(batch, &key));
        struct myco_slice name = myco__check_slice(L, -1);
        struct rec_cell *cell = find_cell(batch, row, name);
        if (cell) {
            const char *type = rec_extra_type_name(batch, cell);
            lua_pushvalue(L, -1);
            if (types && lua_rawget(L, types) == LUA_TSTRING) type = lua_tostring(L, -1);
            uint8_t column_flag = cell->flags & REC_SQL_COLUMN;
            rec_cell_assign(cell, value);
            if (type) rec_restore_type(batch, row, name, myco_str(type));
            cell->flags |= column_flag;
        }
        lua_settop(L, top);
    }
}

/* restore(row): takes back the drop of a record. Returns false if the record has failed. */
int myco__batch_restore_row(lua_State *L)
{
    struct rec_row *row = myco__check_row(L, 2, &myco__check_record_batch(L, 1)->batch);
    if (row->flags == REC_DROPPED) row->flags = 0;
    lua_pushboolean(L, !row->flags);
    return 1;
}

/* distrust(row, fields): marks the fields that map to true as REC_UNRELIABLE, and removes those
 * that map to false. Returns whether the record had any of them. */
int myco__batch_distrust_fields(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    struct rec_row *row = myco__check_row(L, 2, batch);
    luaL_checktype(L, 3, LUA_TTABLE);
    bool has_any = false;
    for (lua_pushnil(L); lua_next(L, 3); lua_pop(L, 1)) {
        int index = rec_find_by_name(batch, row, myco__check_slice(L, -2));
        if (index < 0) continue;
        has_any = true;
        if (lua_toboolean(L, -1))
            batch->cells[row->first_cell + (uint32_t)index].flags |= REC_UNRELIABLE;
        else
            rec_remove_field(batch, row, index);
    }
    batch->matches_input = false;
    lua_pushboolean(L, has_any);
    return 1;
}

/* to_delete(row): turns a change into the delete of the key that its row had before. */
int myco__batch_turn_into_delete(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    struct rec_row *row = myco__check_row(L, 2, batch);
    apply_old_values(L, batch, row, 0);
    take_field(batch, row, "_unchanged");
    set_operation(batch, row, "delete");
    batch->matches_input = false;
    return check_memory(L, batch, 0);
}

/* Appends the delete of the previous version of a row without a key, whose `_old` omits nulls. */
static void add_keyless_delete(
    lua_State *L, struct rec_batch *batch, struct rec_row update, int types)
{
    struct rec_row *row = rec_row_add(batch, 0, 0);
    if (!row || !rec_cells_reserve(batch, update.cell_count)) return;
    *row = update;
    row->first_cell = batch->cell_count;
    memcpy(batch->cells + row->first_cell, batch->cells + update.first_cell,
        update.cell_count * sizeof *batch->cells);
    batch->cell_count += update.cell_count;
    for (lua_pushnil(L); lua_next(L, types); lua_pop(L, 1)) {
        struct rec_cell *cell = find_cell(batch, row, myco__check_slice(L, -2));
        if (cell) rec_cell_assign(cell, (struct rec_cell){.type = REC_NULL});
    }
    apply_old_values(L, batch, row, types);
    set_operation(batch, row, "delete");
}

/* split_updates(rows): replaces updates of tables without a key with a delete and an insert. `rows`
 * maps the number of each such row to the type names of all its columns, by field. */
int myco__batch_split_updates(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    luaL_checktype(L, 2, LUA_TTABLE);
    uint32_t input_rows = batch->row_count;
    uint32_t *new_indexes = lua_newuserdatauv(L, input_rows * sizeof *new_indexes, 0);
    for (uint32_t i = 0; i < input_rows && !batch->failed; i++, lua_pop(L, 1)) {
        if (lua_rawgeti(L, 2, (lua_Integer)i + 1) == LUA_TTABLE) {
            add_keyless_delete(L, batch, batch->rows[i], lua_gettop(L));
            take_field(batch, &batch->rows[i], "_old");
            set_operation(batch, &batch->rows[i], "insert");
        }
        new_indexes[i] = batch->row_count - input_rows;
        struct rec_row *kept = rec_row_add(batch, 0, 0);
        if (kept) *kept = batch->rows[i];
    }
    if (!batch->failed) myco__remove_leading_rows(batch, input_rows, new_indexes);
    batch->matches_input = false;
    return check_memory(L, batch, 0);
}
