/* Batch methods for steps outside the engine: reading a field, merging and dropping records. */
#include "base/err.h"
#include "bridge/bind/bind.h"
#include "record/field_ref.h"
#include "record/typed_json.h"
#include "record/value.h"
#include "record/writer.h"
#include "record_lua/bindings.h"

void myco__push_cell_json(lua_State *L, const struct rec_batch *batch, const struct rec_cell *value)
{
    struct myco_buf *out = &myco__record_engine_of(L, 1)->scratch;
    myco_buf_clear(out);
    rec_write_json_value(out, batch, value);
    if (out->failed) luaL_error(L, "out of memory");
    lua_pushlstring(L, (const char *)out->data, out->size);
}

/* column(field [, as_json]): returns { [row] = text or false }, except dropped and failed rows. */
int myco__batch_column_values(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    struct myco_err err = {0};
    struct rec_field_ref ref;
    bool wants_json_text = lua_toboolean(L, 3);
    if (rec_ref_init(&ref, batch->keys, myco__check_slice(L, 2), &err))
        return luaL_error(L, "%s", err.message);
    lua_newtable(L);
    for (uint32_t i = 0; i < batch->row_count; i++) {
        if (batch->rows[i].flags) continue;
        struct rec_cell value = rec_ref_value(&ref, batch, &batch->rows[i]);
        if (rec_is_null(value) || value.type == REC_UNCHANGED) {
            lua_pushboolean(L, 0);
        } else if (wants_json_text) {
            myco__push_cell_json(L, batch, &value);
        } else {
            myco__push_slice(L, rec_cell_text(batch, rec_cell_as_text(batch, value)));
        }
        lua_rawseti(L, -2, (lua_Integer)i + 1);
    }
    rec_ref_free(&ref);
    return 1;
}

struct rec_row *myco__check_row(lua_State *L, int index, struct rec_batch *batch)
{
    lua_Integer number = lua_tointeger(L, index);
    if (number < 1 || number > batch->row_count) luaL_error(L, "the row number is out of range");
    return &batch->rows[number - 1];
}

/* take(other, rows [, replace]): copies fields from another batch. `rows` maps each row number to
 * its source row in `source_batch`. With `replace`, the row's existing fields are removed first. */
int myco__batch_copy_fields(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    struct rec_batch *source_batch = &myco__check_record_batch(L, 2)->batch;
    luaL_checktype(L, 3, LUA_TTABLE);
    luaL_argcheck(L, source_batch != batch && source_batch->keys == batch->keys, 2,
        "the argument must be another batch from the same record.engine()");
    batch->matches_input = false;
    bool replaces_fields = lua_toboolean(L, 4);
    for (lua_pushnil(L); lua_next(L, 3); lua_pop(L, 1)) {
        struct rec_row *row = myco__check_row(L, -2, batch);
        const struct rec_row *from = myco__check_row(L, -1, source_batch);
        if (replaces_fields) rec_row_clear(batch, row);
        if (rec_row_copy_fields(batch, row, source_batch, from))
            return luaL_error(L, "out of memory while merging records");
    }
    return 0;
}

int myco__batch_drop_row(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    myco__check_row(L, 2, batch)->flags |= REC_DROPPED;
    return 0;
}

void myco__remove_leading_rows(struct rec_batch *batch, uint32_t count, const uint32_t *new_indexes)
{
    batch->row_count -= count;
    if (count) memmove(batch->rows, batch->rows + count, batch->row_count * sizeof *batch->rows);
    for (uint32_t i = 0; i < batch->failure_count; i++)
        batch->failures[i].row = new_indexes[batch->failures[i].row];
}

/* arrange(names [, by_position]): gives each record exactly these fields, in this order. It takes
 * their values from the fields with the same name or position, and a missing one becomes null. */
int myco__batch_arrange_fields(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    luaL_checktype(L, 2, LUA_TTABLE);
    bool by_position = lua_toboolean(L, 3);
    batch->matches_input = false;
    for (struct rec_row *row = batch->rows; row < batch->rows + batch->row_count; row++) {
        if (row->flags) continue;
        const struct rec_row before = *row;
        *row = (struct rec_row){.first_cell = batch->cell_count, .shape_id = REC_SHAPE_EMPTY};
        for (int i = 0; lua_rawgeti(L, 2, i + 1) != LUA_TNIL; i++, lua_pop(L, 1)) {
            struct myco_slice name = myco__check_slice(L, -1);
            int index = by_position ? i : rec_find_by_name(batch, &before, name);
            struct rec_cell *cell = rec_ensure_by_name(batch, row, name);
            if (!cell) return luaL_error(L, "out of memory while arranging fields");
            if (index >= 0 && index < before.cell_count)
                rec_cell_assign(cell, batch->cells[before.first_cell + (uint32_t)index]);
        }
        lua_pop(L, 1);
    }
    return 0;
}

/* types(): returns { [row] = JSON } for the records that have types which JSON lacks. */
int myco__batch_types(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    struct myco_buf *out = &myco__record_engine_of(L, 1)->scratch;
    lua_newtable(L);
    for (uint32_t i = 0; i < batch->row_count; i++) {
        myco_buf_clear(out);
        if (!batch->rows[i].flags) rec_write_types(out, batch, &batch->rows[i]);
        if (out->failed) return luaL_error(L, "out of memory while encoding records");
        if (!out->size) continue;
        myco__push_slice(L, myco_buf_as_slice(out));
        lua_rawseti(L, -2, (lua_Integer)i + 1);
    }
    return 1;
}

/* column_types(field, set): adds the field's types that JSON lacks, and "text" for a string.
 * Returns whether the first string is from a format without types. */
int myco__batch_column_types(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    struct myco_err err = {0};
    struct rec_field_ref ref;
    const char *names[REC_UNCHANGED + 1] = {0};
    bool is_untyped = false;
    luaL_checktype(L, 3, LUA_TTABLE);
    lua_settop(L, 3);
    if (rec_ref_init(&ref, batch->keys, myco__check_slice(L, 2), &err))
        return luaL_error(L, "%s", err.message);
    struct rec_field_cursor cursor = rec_field_cursor(&ref.full_name, batch);
    for (uint32_t i = 0, count = batch->row_count; i < count; i++) {
        struct rec_row *row = &batch->rows[i];
        if (row->flags) continue;
        const struct rec_cell *cell = ref.path.data ? NULL : rec_field_cursor_get(&cursor, row);
        if (cell && names[cell->type]) continue;
        struct rec_cell value = cell ? *cell : rec_ref_value(&ref, batch, row);
        if (names[value.type]) continue;
        if (value.type == REC_STRING) is_untyped = value.flags & REC_UNTYPED;
        names[value.type] = value.type == REC_STRING ? "text" : rec_extra_type_name(batch, &value);
    }
    rec_ref_free(&ref);
    for (int type = 0; type < REC_MAP; type++)
        if (names[type]) myco__set_boolean(L, names[type], true);
    lua_pushboolean(L, is_untyped);
    return 1;
}

static int apply_to_batch(lua_State *L, void (*function)(struct rec_batch *batch))
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    function(batch);
    return batch->failed ? luaL_error(L, "out of memory while storing records") : 0;
}

/* restore_types([types]): applies the types that the records contain, or else those in `types`,
 * which maps the input offset of a record's line to { [field] = type }. */
int myco__batch_restore_types(lua_State *L)
{
    if (!lua_istable(L, 2)) return apply_to_batch(L, rec_restore_types);
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    for (uint32_t i = 0; i < batch->row_count; i++) {
        struct rec_row *row = &batch->rows[i];
        lua_Integer offset = (lua_Integer)rec_batch_input_offset(batch, row->line_offset);
        lua_settop(L, 2);
        if (row->flags || lua_rawgeti(L, 2, offset) != LUA_TTABLE) continue;
        for (lua_pushnil(L); lua_next(L, 3); lua_pop(L, 1))
            rec_restore_type(batch, row, myco__check_slice(L, 4), myco__check_slice(L, 5));
    }
    return batch->failed ? luaL_error(L, "out of memory while reading records") : 0;
}

int myco__batch_save_originals(lua_State *L)
{
    return apply_to_batch(L, rec_save_originals);
}
