/* Converts the text values in MySQL results to record values: the inverse of encode_value.c. Times
 * are in UTC, which is the session's time zone. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/utf8.h"
#include "connectors/mysql/mysql.h"
#include "connectors/sql/result_page.h"
#include "record/float.h"
#include "record/json.h"
#include "sandbox/lua_numbers.h"

static void decode_bits(struct rec_batch *batch, struct rec_cell *cell, struct myco_slice bits)
{
    char digits[32];
    const uint8_t *bytes = bits.data;
    uint64_t value = 0;
    for (size_t i = 0; i < bits.size; i++) value = value << 8 | bytes[i];
    int text_size = snprintf(digits, sizeof digits, "%llu", (unsigned long long)value);
    rec_set_text(batch, cell, REC_INTEGER, (struct myco_slice){digits, (size_t)text_size});
}

/* The server prints only six digits of a FLOAT, so the query casts it to a double. This function
 * recovers the original value as the shortest decimal that parses to the same float. */
static void decode_float(struct rec_batch *batch, struct rec_cell *cell, struct myco_slice text)
{
    char digits[32];
    float value = (float)rec_float_read(text.data, text.size);
    int text_size = 0;
    for (int count = 6; count <= 9; count++) {
        text_size = snprintf(digits, sizeof digits, "%.*g", count, (double)value);
        if (strtof(digits, NULL) == value) break;
    }
    rec_set_text(batch, cell, page_number_type((const uint8_t *)digits, (size_t)text_size),
        (struct myco_slice){digits, (size_t)text_size});
}

/* Returns false for invalid dates (0000-00-00) and for times outside 00:00 to 23:59. Such values
 * are decoded as strings, so that they can still be written back to MySQL. */
static bool is_valid_datetime(const char *text, size_t size, enum my_decoding_kind decoding)
{
    if (decoding == MY_DECODE_TIME)
        return size >= 8 && text[2] == ':' && strncmp(text, "24", 2) < 0;
    return size >= 10 && memcmp(text + 5, "00", 2) != 0 && memcmp(text + 8, "00", 2) != 0;
}

static void decode_time(struct rec_batch *batch, struct rec_cell *cell, struct myco_slice text,
    enum my_decoding_kind decoding)
{
    static const uint8_t types[] = {[MY_DECODE_DATE] = REC_DATE,
        [MY_DECODE_TIME] = REC_TIME,
        [MY_DECODE_DATETIME] = REC_TIMESTAMP,
        [MY_DECODE_TIMESTAMP] = REC_TIMESTAMP};
    char iso_text[40];
    bool is_valid =
        text.size < sizeof iso_text && is_valid_datetime(text.data, text.size, decoding);
    if (!is_valid) {
        rec_set_text(batch, cell, REC_STRING, text);
        return;
    }
    memcpy(iso_text, text.data, text.size);
    if (decoding >= MY_DECODE_DATETIME) iso_text[10] = 'T';
    if (decoding == MY_DECODE_TIMESTAMP) iso_text[text.size++] = 'Z';
    rec_set_text(batch, cell, types[decoding], (struct myco_slice){iso_text, text.size});
}

/* Decodes a number without the leading zeros of ZEROFILL and YEAR, which JSON does not allow. */
static void decode_number(struct rec_batch *batch, struct rec_cell *cell, struct myco_slice text)
{
    const uint8_t *digits = text.data;
    size_t text_size = text.size;
    while (text_size > 1 && digits[0] == '0' && digits[1] >= '0' && digits[1] <= '9')
        digits++, text_size--;
    rec_set_text(
        batch, cell, page_number_type(digits, text_size), (struct myco_slice){digits, text_size});
}

/* Stores text as a string, or as bytes if it is invalid UTF-8 (surrogates, or a binary enum). */
static void decode_string(struct rec_batch *batch, struct rec_cell *cell, struct myco_slice text)
{
    rec_set_text(batch, cell, myco_is_utf8(text.data, text.size) ? REC_STRING : REC_BYTES, text);
}

/* Decodes a JSON value. Invalid JSON that MariaDB accepts, such as `1.`, becomes a string. */
static void decode_json(struct rec_batch *batch, struct rec_cell *cell, struct myco_slice text)
{
    uint32_t copy_offset = rec_batch_add_padded(batch, text); /* MySQL limits a value to 1 GiB. */
    if (batch->failed) return;
    struct rec_json_parser json = {.batch = batch};
    struct rec_cell ignored;
    uint32_t value_end =
        rec_json_parse_value(&json, rec_json_skip_space(&json, copy_offset), &ignored);
    if (!value_end || rec_json_skip_space(&json, value_end) != copy_offset + text.size ||
        !myco_is_utf8(text.data, text.size)) {
        decode_string(batch, cell, text);
        return;
    }
    cell->type = REC_STRING;
    cell->offset = copy_offset;
    cell->size = (uint32_t)text.size;
    page_decode_json(batch->data + copy_offset, cell);
}

void my_decode_text(struct rec_batch *batch, struct rec_cell *cell, enum my_decoding_kind decoding,
    struct myco_slice text)
{
    switch (decoding) {
    case MY_DECODE_NUMBER: decode_number(batch, cell, text); return;
    case MY_DECODE_DECIMAL:
        decode_number(batch, cell, text);
        cell->flags |= REC_EXACT;
        return;
    case MY_DECODE_FLOAT: decode_float(batch, cell, text); return;
    case MY_DECODE_BITS: decode_bits(batch, cell, text); return;
    case MY_DECODE_BYTES: rec_set_text(batch, cell, REC_BYTES, text); return;
    case MY_DECODE_UUID: rec_set_text(batch, cell, REC_UUID, text); return;
    case MY_DECODE_JSON: decode_json(batch, cell, text); return;
    case MY_DECODE_DATE:
    case MY_DECODE_TIME:
    case MY_DECODE_DATETIME:
    case MY_DECODE_TIMESTAMP: decode_time(batch, cell, text, decoding); return;
    default: decode_string(batch, cell, text);
    }
}

static void decode_next_value(struct rec_batch *batch, struct rec_cell *cell,
    const struct page_field *field, struct myco_reader *values)
{
    if (myco_read_u8(values))
        my_decode_text(
            batch, cell, (enum my_decoding_kind)field->decoding_code, myco_read_slice(values));
}

/* Pushes the next value as an SQL literal. Strings are in hex, which works in any escaping mode. */
static void push_literal(lua_State *L, struct myco_reader *values, enum my_decoding_kind decoding)
{
    static const char digits[] = "0123456789abcdef";
    luaL_Buffer out;
    if (!myco_read_u8(values)) {
        lua_pushliteral(L, "null");
        return;
    }
    struct myco_slice text = myco_read_slice(values);
    const uint8_t *bytes = text.data;
    if (decoding == MY_DECODE_NUMBER || decoding == MY_DECODE_DECIMAL ||
        decoding == MY_DECODE_FLOAT) {
        lua_pushlstring(L, text.data, text.size);
        return;
    }
    luaL_buffinit(L, &out);
    luaL_addstring(
        &out, decoding == MY_DECODE_BYTES || decoding == MY_DECODE_BITS ? "x'" : "_utf8mb4 x'");
    for (size_t i = 0; i < text.size; i++) {
        luaL_addchar(&out, digits[bytes[i] >> 4]);
        luaL_addchar(&out, digits[bytes[i] & 15]);
    }
    luaL_addchar(&out, '\'');
    luaL_pushresult(&out);
}

static void skip_value(struct myco_reader *values)
{
    if (myco_read_u8(values)) myco_read_slice(values);
}

int my_decode_rows_into_batch(lua_State *L, const struct my_response *response)
{
    struct rec_batch *batch = connector_check_batch(L, 2);
    lua_Integer extra_columns =
        myco__check_integer(L, 3, "extra_columns", 0, response->column_count);
    luaL_checktype(L, 4, LUA_TTABLE);
    uint32_t field_count = response->column_count - (uint32_t)extra_columns;
    struct page_field *fields =
        lua_newuserdatauv(L, (response->column_count + 1) * sizeof *fields, 0);
    struct myco_reader columns = myco_reader(response->columns.data, response->columns.size);
    struct myco_reader values =
        myco_reader(response->encoded_values.data, response->encoded_values.size);
    for (uint32_t i = 0; i < response->column_count; i++) {
        fields[i].decoding_code = myco_read_u8(&columns);
        fields[i].name = myco_read_slice(&columns);
        myco_read_slice(&columns); /* The type in SQL. */
        lua_rawgeti(L, 4, (lua_Integer)i + 1);
        if (lua_toboolean(L, -1)) fields[i].decoding_code = MY_DECODE_FLOAT;
        lua_pop(L, 1);
    }
    page_intern_fields(fields, field_count, batch->keys);
    lua_pushinteger(L, response->row_count);
    lua_createtable(L, (int)extra_columns, 0);
    for (uint32_t row = 0; row < response->row_count; row++) {
        page_add_row(batch, fields, field_count, decode_next_value, &values);
        if (batch->failed) return luaL_error(L, "the rows exceed the maximum batch size");
        for (uint32_t i = 0; i < (uint32_t)extra_columns; i++) {
            if (row + 1 < response->row_count) {
                skip_value(&values);
                continue;
            }
            push_literal(L, &values, (enum my_decoding_kind)fields[field_count + i].decoding_code);
            lua_rawseti(L, -2, (lua_Integer)i + 1);
        }
    }
    lua_pushboolean(L, response->has_more);
    return 3;
}
