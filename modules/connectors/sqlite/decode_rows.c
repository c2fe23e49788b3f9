/* Converts a page of SQLite rows to records: the inverse of encode_value.c. A value's type is its
 * storage class, not the column's declared type. Only 1 and 0 in a boolean column are converted, to
 * true and false. */
#include <math.h>
#include <string.h>

#include "base/utf8.h"
#include "connectors/sql/change_fields.h"
#include "connectors/sql/result_page.h"
#include "record/float.h"
#include "sandbox/lua_numbers.h"
#include "sqlite.h"

static void decode_integer(
    struct rec_batch *batch, struct rec_cell *cell, int64_t value, bool is_boolean)
{
    uint8_t *digits;
    if (is_boolean && (value == 0 || value == 1)) {
        cell->type = value ? REC_TRUE : REC_FALSE;
        return;
    }
    if (!(digits = rec_batch_reserve(batch, REC_FLOAT_TEXT_MAX))) return;
    cell->type = REC_INTEGER;
    cell->size = (uint32_t)rec_integer_write(value, (char *)digits);
    cell->offset = rec_batch_commit_reserved(batch, cell->size);
}

static void decode_float(struct rec_batch *batch, struct rec_cell *cell, double value)
{
    uint8_t *digits;
    if (!isfinite(value)) {
        rec_set_text(batch, cell, REC_STRING, myco_str(value > 0 ? "Infinity" : "-Infinity"));
        return;
    }
    if (!(digits = rec_batch_reserve(batch, REC_FLOAT_TEXT_MAX))) return;
    cell->type = REC_DECIMAL;
    cell->size = (uint32_t)rec_float_write(value, (char *)digits);
    cell->offset = rec_batch_commit_reserved(batch, cell->size);
}

/* Decodes the next value. Text that is not valid UTF-8 becomes bytes. */
static void decode_next_value(struct rec_batch *batch, struct rec_cell *cell,
    const struct page_field *field, struct myco_reader *values)
{
    uint8_t type = myco_read_u8(values);
    struct myco_slice text;
    switch (type) {
    case SQ_TAG_NULL: return;
    case SQ_TAG_INTEGER:
        decode_integer(batch, cell, (int64_t)myco_read_u64(values), field->decoding_code != 0);
        return;
    case SQ_TAG_FLOAT: decode_float(batch, cell, sq_read_float(values)); return;
    default: break;
    }
    text = myco_read_slice(values);
    bool is_text = type == SQ_TAG_TEXT && myco_is_utf8(text.data, text.size);
    rec_set_text(batch, cell, is_text ? REC_STRING : REC_BYTES, text);
}

static void add_hex_literal(luaL_Buffer *out, struct myco_slice bytes)
{
    static const char digits[] = "0123456789abcdef";
    const uint8_t *octets = bytes.data;
    luaL_addstring(out, "x'");
    for (size_t i = 0; i < bytes.size; i++) {
        luaL_addchar(out, digits[octets[i] >> 4]);
        luaL_addchar(out, digits[octets[i] & 15]);
    }
    luaL_addchar(out, '\'');
}

static void add_text_literal(luaL_Buffer *out, struct myco_slice text)
{
    const char *chars = text.data;
    if (memchr(chars, 0, text.size) || !myco_is_utf8(text.data, text.size)) {
        luaL_addstring(out, "cast(");
        add_hex_literal(out, text);
        luaL_addstring(out, " as text)");
        return;
    }
    luaL_addchar(out, '\'');
    for (size_t i = 0; i < text.size; i++) {
        if (chars[i] == '\'') luaL_addchar(out, '\'');
        luaL_addchar(out, chars[i]);
    }
    luaL_addchar(out, '\'');
}

static void push_sql_literal(lua_State *L, struct myco_reader *values)
{
    char number_text[REC_FLOAT_TEXT_MAX];
    double value;
    uint8_t type = myco_read_u8(values);
    luaL_Buffer out;
    switch (type) {
    case SQ_TAG_NULL: lua_pushliteral(L, "null"); return;
    case SQ_TAG_INTEGER:
        lua_pushlstring(
            L, number_text, rec_integer_write((int64_t)myco_read_u64(values), number_text));
        return;
    case SQ_TAG_FLOAT:
        value = sq_read_float(values);
        if (isfinite(value))
            lua_pushlstring(L, number_text, rec_float_write(value, number_text));
        else
            lua_pushstring(L, value > 0 ? "9e999" : "-9e999");
        return;
    default: break;
    }
    luaL_buffinit(L, &out);
    if (type == SQ_TAG_BYTES)
        add_hex_literal(&out, myco_read_slice(values));
    else
        add_text_literal(&out, myco_read_slice(values));
    luaL_pushresult(&out);
}

static bool next_text_equals(struct myco_reader values, const char *text)
{
    return myco_read_u8(&values) == SQ_TAG_TEXT && rec_text_equals(myco_read_slice(&values), text);
}

static void skip_value(struct myco_reader *values)
{
    uint8_t type = myco_read_u8(values);
    if (type == SQ_TAG_TEXT || type == SQ_TAG_BYTES)
        myco_read_slice(values);
    else if (type != SQ_TAG_NULL)
        myco_read_u64(values);
}

int sq_add_page_rows_to_batch(lua_State *L, const struct sq_response *response)
{
    struct rec_batch *batch = connector_check_batch(L, 2);
    lua_Integer extra_columns =
        myco__check_integer(L, 3, "extra_columns", 0, response->column_count);
    lua_settop(L, 4);
    uint32_t count = response->column_count - (uint32_t)extra_columns;
    struct page_field *fields = lua_newuserdatauv(L, (count + 1) * sizeof *fields, 0);
    struct myco_reader values =
        myco_reader(response->encoded_values.data, response->encoded_values.size);
    struct myco_reader columns = myco_reader(response->columns.data, response->columns.size);
    for (uint32_t i = 0; i < count; i++) {
        fields[i].name = myco_read_slice(&columns);
        fields[i].decoding_code = myco_read_u8(&columns); /* 1 for a boolean column. */
        myco_read_slice(&columns);                        /* The declared type. */
    }
    bool is_change = !lua_isnoneornil(L, 4);
    lua_Integer delete_column_count =
        myco__opt_integer(L, 4, "delete_columns", 0, UINT32_MAX, count);
    for (uint32_t i = 2; is_change && i < count; i++) /* The first two are _op and _table. */
        if (change_is_reserved_name(fields[i].name))
            fields[i].name = change_push_field_name(L, fields[i].name);
    page_intern_fields(fields, count, batch->keys);
    luaL_checkstack(L, LUA_MINSTACK, "too many columns");
    luaL_argcheck(L, delete_column_count >= 0 && delete_column_count <= count, 4,
        "the number of columns in the SQLite result is out of range");
    lua_pushinteger(L, response->row_count);
    lua_createtable(L, (int)extra_columns, 0);
    for (uint32_t row = 0; row < response->row_count; row++) {
        bool is_last = row + 1 == response->row_count;
        uint32_t field_count = delete_column_count < count && next_text_equals(values, "delete")
                                   ? (uint32_t)delete_column_count
                                   : count;
        page_add_row(batch, fields, field_count, decode_next_value, &values);
        for (uint32_t i = field_count; i < count; i++) skip_value(&values);
        if (batch->failed) return luaL_error(L, "the rows exceed the maximum batch size");
        for (lua_Integer i = 1; i <= extra_columns; i++) {
            if (!is_last) {
                skip_value(&values);
                continue;
            }
            push_sql_literal(L, &values);
            lua_rawseti(L, -2, i);
        }
    }
    lua_pushboolean(L, response->has_more);
    return 3;
}
