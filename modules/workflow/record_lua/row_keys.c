/* batch:keyed() computes record keys for callers that must keep each key's records in order. */
#include <ctype.h>

#include "base/err.h"
#include "bridge/bind/bind.h"
#include "record/field_ref.h"
#include "record/number.h"
#include "record_lua/bindings.h"

enum { KEY_FIELDS_MAX = 64 };

/* Normalizes a number, because "007", "7" and "7.0" are the same key in a numeric column. */
static bool append_number(struct myco_buf *out, struct myco_slice text)
{
    struct rec_number number;
    char number_text[REC_NUMBER_TEXT_MAX];
    if (!rec_is_number(text) || !rec_number_read(&number, text)) return false;
    rec_number_normalize(&number);
    myco_buf_bytes(out, number_text, rec_number_write(&number, number_text));
    return true;
}

/* Lowercases text, because databases may compare strings case-insensitively. */
static void append_lowercase(struct myco_buf *out, struct myco_slice text)
{
    const uint8_t *bytes = text.data;
    for (size_t i = 0; i < text.size; i++) myco_buf_u8(out, (uint8_t)tolower(bytes[i]));
}

/* Appends the row's normalized key. Returns false if a key field is missing or null. */
static bool append_key(struct myco_buf *out, struct rec_lookup *lookups, size_t count,
    struct rec_batch *batch, struct rec_row *row)
{
    for (size_t i = 0; i < count; i++) {
        int found = rec_lookup_find(&lookups[i], batch, row);
        const struct rec_cell *cell =
            found < 0 ? NULL : &batch->cells[row->first_cell + (uint32_t)found];
        if (!cell || cell->type == REC_NULL || cell->type == REC_UNCHANGED) return false;
        struct myco_slice text = rec_plain_text(batch, cell);
        if (i > 0) myco_buf_bytes(out, ", ", 2);
        if (!append_number(out, text)) append_lowercase(out, text);
    }
    return true;
}

/* Returns whether the string on top of the stack is a key of `table`, or true if that is nil. */
static bool is_key_in_filter(lua_State *L, int table)
{
    if (lua_isnil(L, table)) return true;
    lua_pushvalue(L, -1);
    bool is_in_table = lua_rawget(L, table) != LUA_TNIL;
    lua_pop(L, 1);
    return is_in_table;
}

/* keyed(fields [, wanted]): returns { [row] = key string }. See batch:keyed() in record.lua. */
int myco__batch_row_keys(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    struct myco_buf *out = &myco__record_engine_of(L, 1)->scratch;
    struct myco_err err = {0};
    luaL_checktype(L, 2, LUA_TTABLE);
    lua_settop(L, 3);
    if (!lua_isnil(L, 3)) luaL_checktype(L, 3, LUA_TTABLE);
    size_t field_count = lua_rawlen(L, 2);
    luaL_argcheck(L, field_count >= 1 && field_count <= KEY_FIELDS_MAX, 2,
        "the list of key fields is empty or too long");
    struct rec_lookup *lookups = lua_newuserdatauv(L, field_count * sizeof *lookups, 0);
    for (size_t i = 0; i < field_count; i++) {
        lua_rawgeti(L, 2, (lua_Integer)i + 1);
        if (rec_lookup_init(&lookups[i], batch->keys, myco__check_slice(L, -1), &err))
            return luaL_error(L, "%s", err.message);
        lua_pop(L, 1);
    }
    lua_newtable(L);
    for (uint32_t i = 0; i < batch->row_count; i++) {
        myco_buf_clear(out);
        if (batch->rows[i].flags || !append_key(out, lookups, field_count, batch, &batch->rows[i]))
            continue;
        if (out->failed) return luaL_error(L, "out of memory");
        lua_pushlstring(L, (const char *)out->data, out->size);
        if (is_key_in_filter(L, 3))
            lua_rawseti(L, 5, (lua_Integer)i + 1);
        else
            lua_pop(L, 1);
    }
    return 1;
}
