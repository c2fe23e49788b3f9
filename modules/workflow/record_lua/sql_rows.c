/* Batch methods for rows that are from a SQL table. */
#include "base/err.h"
#include "base/hash.h"
#include "bridge/bind/bind.h"
#include "record/field_ref.h"
#include "record/value.h"
#include "record_lua/bindings.h"

/* Returns whether the row's `_table`, or else "", is a key of the Lua table at index `tables`. */
static bool is_of_tables(lua_State *L, struct rec_batch *batch, struct rec_row *row, int tables)
{
    int index = rec_find_by_name(batch, row, myco_str("_table"));
    myco__push_slice(
        L, index < 0 ? myco_str("")
                     : rec_plain_text(batch, &batch->cells[row->first_cell + (uint32_t)index]));
    bool is_listed = lua_rawget(L, tables) != LUA_TNIL;
    lua_pop(L, 1);
    return is_listed;
}

/* mark_column(field [, padded]): gives the field's values the flag REC_SQL_COLUMN. Strings get it
 * only in the set of tables `padded`. See workflow/engine/sql_columns.lua. */
int myco__batch_mark_sql_column(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    struct myco_err err = {0};
    struct rec_lookup lookup;
    if (rec_lookup_init(&lookup, batch->keys, myco__check_slice(L, 2), &err))
        return luaL_error(L, "%s", err.message);
    bool has_padded = lua_istable(L, 3);
    for (struct rec_row *row = batch->rows; row < batch->rows + batch->row_count; row++) {
        int index = row->flags ? -1 : rec_lookup_find(&lookup, batch, row);
        struct rec_cell *cell = index < 0 ? NULL : &batch->cells[row->first_cell + (uint32_t)index];
        if (!cell || rec_is_null(*cell)) continue;
        if (cell->type != REC_STRING || (has_padded && is_of_tables(L, batch, row, 3)))
            cell->flags |= REC_SQL_COLUMN;
    }
    return 0;
}

static uint64_t hash_cell(const struct rec_batch *batch, uint64_t hash, struct rec_cell cell)
{
    if (rec_is_null(cell) || cell.type == REC_TRUE || cell.type == REC_FALSE)
        return myco_hash_mix(hash, cell.type);
    return myco_hash_mix(hash, myco_hash(batch->data + cell.offset, cell.size));
}

/* hashes(row, key_fields): returns a hash of those fields, and a hash of all values of the row.
 * Positions store the hashes, so they must not change. See connector/tied_rows.lua. */
int myco__batch_hash_rows(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    struct rec_row *row = myco__check_row(L, 2, batch);
    luaL_checktype(L, 3, LUA_TTABLE);
    uint64_t key_hash = 0, row_hash = 0;
    for (lua_Integer i = 1; lua_rawgeti(L, 3, i) != LUA_TNIL; i++, lua_pop(L, 1)) {
        int index = rec_find_by_name(batch, row, myco__check_slice(L, -1));
        if (index >= 0)
            key_hash = hash_cell(batch, key_hash, batch->cells[row->first_cell + (uint32_t)index]);
    }
    for (uint32_t i = 0; i < row->cell_count; i++)
        row_hash = hash_cell(batch, row_hash, batch->cells[row->first_cell + i]);
    lua_pushinteger(L, (uint32_t)key_hash);
    lua_pushinteger(L, (uint32_t)row_hash);
    return 2;
}
