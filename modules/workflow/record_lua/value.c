/* Converts between record values and Lua values. */
#include <errno.h>
#include <math.h>
#include <stdlib.h>

#include "base/utf8.h"
#include "record/field_ref.h"
#include "record/float.h"
#include "record/json_string.h"
#include "record/simd_scan.h"
#include "record_lua/bindings.h"
#include "record_lua/transform/origins.h"
#include "sandbox/msgpack.h"

#define EMPTY_MAP_METATABLE "mycorrizal.record.map" /* The metatable of an empty map. */

static void push_number(lua_State *L, const char *text, size_t size, bool is_integer)
{
    bool is_negative = *text == '-';
    if (is_integer && size < 19) {
        lua_Integer value = 0;
        for (size_t i = is_negative; i < size; i++) value = value * 10 + (text[i] - '0');
        lua_pushinteger(L, is_negative ? -value : value);
        return;
    }
    char number_text[24];
    if (is_integer && size < sizeof number_text) {
        memcpy(number_text, text, size);
        number_text[size] = 0;
        errno = 0;
        long long value = strtoll(number_text, NULL, 10);
        if (errno == 0) {
            lua_pushinteger(L, value);
            return;
        }
    }
    lua_pushnumber(L, rec_float_read(text, size));
}

struct json_source {
    const uint8_t *data;
    struct myco__origins *origins; /* NULL outside the sandbox. */
    int tables;
};

static const uint8_t *push_json(lua_State *L, const struct json_source *source, const uint8_t *pos);

static const uint8_t *skip_space(const uint8_t *pos)
{
    while (rec_is_space(*pos)) pos++;
    return pos;
}

/* Pushes the JSON string whose content starts at `pos`, and returns the position after it. */
const uint8_t *myco__push_json_string(lua_State *L, const uint8_t *pos)
{
    const uint8_t *close_quote = pos;
    bool has_escapes = false;
    for (; *close_quote != '"'; close_quote += *close_quote == '\\' ? 2 : 1)
        has_escapes |= *close_quote == '\\';
    size_t text_size = (size_t)(close_quote - pos);
    if (!has_escapes) {
        lua_pushlstring(L, (const char *)pos, text_size);
    } else {
        luaL_Buffer out;
        char *to = luaL_buffinitsize(L, &out, text_size);
        luaL_pushresultsize(
            &out, rec_json_unescape((uint8_t *)to, (struct myco_slice){pos, text_size}));
    }
    return close_quote + 1;
}

static const uint8_t *push_json_list(
    lua_State *L, const struct json_source *source, const uint8_t *pos)
{
    lua_newtable(L);
    lua_Integer count = 0, last_null = 0;
    pos = skip_space(pos + 1);
    while (*pos != ']') {
        if (*pos == 'n') last_null = count + 1;
        pos = skip_space(push_json(L, source, pos));
        lua_rawseti(L, -2, ++count);
        if (*pos == ',') pos = skip_space(pos + 1);
    }
    if (last_null) myco__mark_nulls(L, -1, last_null);
    return pos + 1;
}

static const uint8_t *push_json_map(
    lua_State *L, const struct json_source *source, const uint8_t *pos)
{
    lua_newtable(L);
    pos = skip_space(pos + 1);
    bool is_empty = true;
    while (*pos != '}') {
        pos = skip_space(myco__push_json_string(L, pos + 1));
        pos = skip_space(push_json(L, source, skip_space(pos + 1)));
        is_empty &= lua_isnil(L, -1);
        lua_rawset(L, -3);
        if (*pos == ',') pos = skip_space(pos + 1);
    }
    if (is_empty) luaL_setmetatable(L, EMPTY_MAP_METATABLE);
    return pos + 1;
}

/* Pushes a JSON value, which the parser has already validated and limited to 1,024 levels. */
static const uint8_t *push_json(lua_State *L, const struct json_source *source, const uint8_t *pos)
{
    struct rec_cell origin = {.offset = (uint32_t)(pos - source->data), .id = REC_NO_ID};
    const uint8_t *end;
    luaL_checkstack(L, 8, "a field's value is nested too deeply");
    switch (*pos) {
    case '"': return myco__push_json_string(L, pos + 1);
    case 't': lua_pushboolean(L, 1); return pos + 4;
    case 'f': lua_pushboolean(L, 0); return pos + 5;
    case 'n': lua_pushnil(L); return pos + 4;
    case '[': origin.type = REC_LIST, end = push_json_list(L, source, pos); break;
    case '{': origin.type = REC_MAP, end = push_json_map(L, source, pos); break;
    default:
        end = pos + strspn((const char *)pos, "-0123456789");
        origin.type = *end == '.' || *end == 'e' || *end == 'E' ? REC_DECIMAL : REC_INTEGER;
        end += strspn((const char *)end, "+-0123456789.eE");
        push_number(L, (const char *)pos, (size_t)(end - pos), origin.type == REC_INTEGER);
        if (lua_isinteger(L, -1)) return end;
    }
    origin.size = (uint32_t)(end - pos);
    if (source->origins) myco__origins_add(L, source->origins, source->tables, &origin);
    return end;
}

void myco__push_json(lua_State *L, const struct rec_batch *batch, const struct rec_cell *cell,
    struct myco__origins *origins, int tables)
{
    push_json(L, &(struct json_source){batch->data, origins, tables}, batch->data + cell->offset);
}

void myco__push_cell(lua_State *L, struct rec_batch *batch, const struct rec_cell *cell)
{
    const uint8_t *text = batch->data + cell->offset;
    switch (cell->type) {
    case REC_ABSENT:
    case REC_NULL:
    case REC_UNCHANGED: lua_pushnil(L); break;
    case REC_FALSE:
    case REC_TRUE: lua_pushboolean(L, cell->type == REC_TRUE); break;
    case REC_INTEGER:
    case REC_DECIMAL:
        push_number(L, (const char *)text, cell->size, cell->type == REC_INTEGER);
        break;
    case REC_MAP:
    case REC_LIST: myco__push_json(L, batch, cell, NULL, 0); break;
    default: myco__push_slice(L, rec_plain_text(batch, cell));
    }
}

bool myco__cell_equals_value(
    lua_State *L, struct rec_batch *batch, const struct rec_cell *cell, int index)
{
    if (cell->type == REC_ABSENT || cell->type == REC_MAP || cell->type == REC_LIST) return false;
    myco__push_cell(L, batch, cell);
    bool is_equal = lua_rawequal(L, -1, index) && lua_isinteger(L, -1) == lua_isinteger(L, index);
    lua_pop(L, 1);
    return is_equal;
}

static size_t write_number(lua_State *L, int index, char text[REC_FLOAT_TEXT_MAX])
{
    if (lua_isinteger(L, index)) return rec_integer_write(lua_tointeger(L, index), text);
    double value = lua_tonumber(L, index);
    if (!isfinite(value))
        luaL_error(L, "%s is not a valid field value: a number must be finite",
            isnan(value) ? "nan" : "inf");
    return rec_float_write(value, text);
}

static void write_string(lua_State *L, struct myco_buf *out, int index)
{
    struct myco_slice text;
    text.data = lua_tolstring(L, index, &text.size);
    myco_buf_u8(out, '"');
    if (myco_is_utf8(text.data, text.size))
        rec_json_escape(out, text);
    else
        rec_write_base64(out, text);
    myco_buf_u8(out, '"');
}

/* Returns whether a table is a list: its keys are all positive integers, with few gaps (nulls). An
 * empty table counts as a list, unless it was converted from a map. */
bool myco__is_list(lua_State *L, int table, lua_Integer *size)
{
    lua_Integer count = *size = myco__length_with_nulls(L, table);
    for (lua_pushnil(L); lua_next(L, table); lua_pop(L, 1), count++) {
        lua_Integer key = lua_isinteger(L, -2) ? lua_tointeger(L, -2) : 0;
        if (key < 1) {
            lua_pop(L, 2);
            return false;
        }
        if (key > *size) *size = key;
    }
    if (count) return *size <= 2 * count + 8;
    bool was_map = lua_getmetatable(L, table);
    if (was_map) lua_pop(L, 1);
    return !was_map;
}

static void write_list(lua_State *L, struct myco_buf *out, int table, lua_Integer size, int depth)
{
    myco_buf_u8(out, '[');
    for (lua_Integer i = 1; i <= size; i++) {
        if (i > 1) myco_buf_u8(out, ',');
        lua_rawgeti(L, table, i);
        myco__write_json(L, out, lua_gettop(L), depth + 1);
        lua_pop(L, 1);
    }
    myco_buf_u8(out, ']');
}

void myco__write_json_key(lua_State *L, struct myco_buf *out, int key)
{
    luaL_tolstring(L, key, NULL); /* Converts a numeric key. */
    write_string(L, out, lua_gettop(L));
    myco_buf_u8(out, ':');
    lua_pop(L, 1);
}

static void write_map(lua_State *L, struct myco_buf *out, int table, int depth)
{
    size_t key_count;
    if (!myco__push_sorted_keys(L, table, &key_count))
        luaL_error(L, "a map key must not be a table or a function");
    int keys = lua_gettop(L);
    myco_buf_u8(out, '{');
    for (size_t i = 1; i <= key_count; i++) {
        if (i > 1) myco_buf_u8(out, ',');
        lua_rawgeti(L, keys, (lua_Integer)i);
        myco__write_json_key(L, out, keys + 1);
        lua_rawget(L, table);
        myco__write_json(L, out, keys + 1, depth + 1);
        lua_settop(L, keys);
    }
    lua_pop(L, 1);
    myco_buf_u8(out, '}');
}

void myco__write_json(lua_State *L, struct myco_buf *out, int index, int depth)
{
    char number_text[REC_FLOAT_TEXT_MAX];
    lua_Integer size;
    luaL_checkstack(L, 8, "a field's value is nested too deeply");
    switch (lua_type(L, index)) {
    case LUA_TNIL: myco_buf_bytes(out, "null", 4); break;
    case LUA_TBOOLEAN: myco_buf_printf(out, lua_toboolean(L, index) ? "true" : "false"); break;
    case LUA_TNUMBER: myco_buf_bytes(out, number_text, write_number(L, index, number_text)); break;
    case LUA_TSTRING: write_string(L, out, index); break;
    case LUA_TTABLE:
        if (depth > MYCO_TABLE_DEPTH_MAX)
            luaL_error(L, "a table is more than %d levels deep", MYCO_TABLE_DEPTH_MAX);
        if (myco__is_list(L, index, &size))
            write_list(L, out, index, size, depth);
        else
            write_map(L, out, index, depth);
        break;
    default: luaL_error(L, "a %s is not a valid field value", luaL_typename(L, index));
    }
}

/* Stores a Lua string in `cell`, and notes whether it needs escaping, to save writers a scan. */
void myco__make_string_cell(lua_State *L, int value, struct rec_batch *batch, struct rec_cell *cell)
{
    size_t text_size;
    const char *text = lua_tolstring(L, value, &text_size);
    uint8_t *dest = batch->data + batch->size;
    if ((uint64_t)batch->size + text_size + REC_PAD > batch->capacity) {
        dest = text_size < UINT32_MAX ? rec_batch_reserve(batch, (uint32_t)text_size) : NULL;
        if (!dest) return (void)luaL_error(L, "out of memory while storing a string"); /* Raises. */
    }
    memcpy(dest, text, text_size);
    dest[text_size] = '"';
    unsigned non_ascii = 0;
    bool is_json_safe = rec_scan_json_string(dest, &non_ascii) == dest + text_size;
    bool is_text = !non_ascii || myco_is_utf8(dest, text_size);
    cell->type = is_text ? REC_STRING : REC_BYTES;
    cell->flags = is_text && is_json_safe ? REC_JSON_SAFE : 0;
    cell->size = (uint32_t)text_size;
    cell->offset = rec_batch_commit_reserved(batch, cell->size);
}

static void make_text_cell(lua_State *L, struct rec_batch *batch, struct rec_cell *cell,
    enum rec_type type, struct myco_slice text)
{
    cell->type = (uint8_t)type;
    cell->size = (uint32_t)text.size;
    cell->offset = rec_batch_add_text(batch, text.data, cell->size);
    if (batch->failed) luaL_error(L, "out of memory while storing a value");
}

struct rec_cell myco__cell_from_lua_value(
    lua_State *L, int value, int type, struct record_engine *engine, struct rec_batch *batch)
{
    struct rec_cell cell = {.id = REC_NO_ID};
    char number_text[REC_FLOAT_TEXT_MAX];
    switch (type) {
    case LUA_TSTRING: myco__make_string_cell(L, value, batch, &cell); break;
    case LUA_TBOOLEAN: cell.type = lua_toboolean(L, value) ? REC_TRUE : REC_FALSE; break;
    case LUA_TNUMBER: {
        enum rec_type kind = lua_isinteger(L, value) ? REC_INTEGER : REC_DECIMAL;
        size_t size = write_number(L, value, number_text);
        make_text_cell(L, batch, &cell, kind, (struct myco_slice){number_text, size});
        break;
    }
    default: {
        struct myco_buf *out = &engine->scratch;
        myco_buf_clear(out);
        myco__write_json(L, out, value, 0);
        if (out->failed) luaL_error(L, "out of memory while storing a value");
        make_text_cell(
            L, batch, &cell, *out->data == '[' ? REC_LIST : REC_MAP, myco_buf_as_slice(out));
    }
    }
    return cell;
}

void myco__push_row(lua_State *L, struct rec_batch *batch, const struct rec_row *row)
{
    lua_createtable(L, 0, row->cell_count);
    for (uint32_t i = 0; i < row->cell_count; i++) {
        const struct rec_cell *cell = &batch->cells[row->first_cell + i];
        if (cell->type == REC_ABSENT) continue;
        myco__push_slice(L, rec_cell_name(batch, cell));
        myco__push_cell(L, batch, cell);
        lua_rawset(L, -3);
    }
}

void myco__add_row(lua_State *L, int index, struct record_engine *engine, struct rec_batch *batch)
{
    size_t key_count;
    struct rec_row *row = rec_row_add(batch, 0, 0);
    if (!row) luaL_error(L, "out of memory while storing a record");
    if (!myco__push_sorted_keys(L, index, &key_count)) luaL_error(L, "field names must be strings");
    int keys = lua_gettop(L);
    for (size_t i = 1; i <= key_count; i++) {
        struct myco_slice name;
        struct rec_cell value, *cell;
        if (lua_rawgeti(L, keys, (lua_Integer)i) != LUA_TSTRING)
            luaL_error(L, "a field name must be a string, not a %s", luaL_typename(L, -1));
        name.data = lua_tolstring(L, -1, &name.size);
        lua_pushvalue(L, -1);
        lua_rawget(L, index);
        value = myco__cell_from_lua_value(L, keys + 2, lua_type(L, keys + 2), engine, batch);
        if (!(cell = rec_ensure_by_name(batch, row, name)))
            return (void)luaL_error(
                L, "cannot store a record: out of memory, or too many fields"); /* Raises. */
        rec_cell_assign(cell, value);
        lua_settop(L, keys);
    }
    lua_pop(L, 1);
}

void myco__define_empty_map_lua_type(lua_State *L)
{
    luaL_newmetatable(L, EMPTY_MAP_METATABLE);
    lua_pop(L, 1);
}
