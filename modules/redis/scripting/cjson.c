/* The `cjson` library for scripts, with the same output and error messages as in Redis. */
#include <ctype.h>
#include <limits.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "base/json_reader.h"
#include "platform/optional_result.h"
#include "platform/text.h"
#include "redis/scripting/engine.h"

enum { INVALID_REJECT, INVALID_LITERAL, INVALID_NULL }; /* how to encode NaN and inf */

/* The letters that follow a backslash, and the bytes that they represent. */
static const char escape_letters[] = "\"\\/bfnrt", escaped_bytes[] = "\"\\/\b\f\n\r\t";

void engine_reset_cjson(struct engine_cjson_settings *json)
{
    *json = (struct engine_cjson_settings){.sparse_ratio = 2,
        .sparse_safe = 10,
        .encode_depth = 1000,
        .decode_depth = 1000,
        .precision = 14,
        .keep_buffer = 1,
        .decode_invalid = 1};
}

static void raise_encode_error(lua_State *L, int index, const char *reason)
{
    luaL_error(L, "Cannot serialise %s: %s", luaL_typename(L, index), reason);
}

static void write_string(lua_State *L, int index, struct myco_buf *out)
{
    size_t size, from = 0;
    const char *text = lua_tolstring(L, index, &size);
    myco_buf_u8(out, '"');
    for (size_t i = 0; i < size; i++) {
        uint8_t byte = (uint8_t)text[i];
        if (byte >= ' ' && byte != '"' && byte != '\\' && byte != '/' && byte != 0x7f) continue;
        const char *escape = byte ? strchr(escaped_bytes, byte) : NULL;
        myco_buf_bytes(out, text + from, i - from);
        myco_buf_bytes(out, escape ? "\\" : "\\u00", escape ? 1 : 4);
        if (!escape) myco_buf_u8(out, (uint8_t)('0' + byte / 16));
        myco_buf_u8(out, (uint8_t)(escape ? escape_letters[escape - escaped_bytes]
                                          : "0123456789abcdef"[byte % 16]));
        engine_abort_if_buffer_failed(L, out);
        from = i + 1;
    }
    myco_buf_bytes(out, text + from, size - from);
    myco_buf_u8(out, '"');
}

static void write_number(lua_State *L, int index, struct myco_buf *out)
{
    const struct engine_cjson_settings *json = &engine_of(L)->json;
    double number = lua_tonumber(L, index);
    if (!isfinite(number) && json->encode_invalid == INVALID_REJECT)
        raise_encode_error(L, index, "must not be NaN or Inf");
    if (!isfinite(number) && json->encode_invalid == INVALID_NULL)
        myco_buf_bytes(out, "null", 4);
    else
        myco_buf_printf(out, "%.*g", json->precision, isnan(number) ? fabs(number) : number);
}

/* Returns the array length of the table on top of the stack, or 0 if it is an object. */
static int table_array_length(lua_State *L)
{
    const struct engine_cjson_settings *settings = &engine_of(L)->json;
    double max_index = 0, count = 0;
    for (lua_pushnil(L); lua_next(L, -2); lua_pop(L, 1), count++) {
        double key = lua_type(L, -2) == LUA_TNUMBER ? lua_tonumber(L, -2) : 0;
        if (key < 1 || key != floor(key) || key > INT_MAX) {
            lua_pop(L, 2);
            return 0;
        }
        max_index = fmax(key, max_index);
    }
    bool is_sparse = settings->sparse_ratio && max_index > count * settings->sparse_ratio &&
                     max_index > settings->sparse_safe;
    if (is_sparse && !settings->sparse_convert)
        raise_encode_error(L, -1, "excessively sparse array");
    return is_sparse ? 0 : (int)max_index;
}

static void write_value(lua_State *L, struct myco_buf *out, int depth);

static void write_object(lua_State *L, struct myco_buf *out, int depth)
{
    size_t start_size = out->size;
    for (lua_pushnil(L); lua_next(L, -2);) {
        if (out->size > start_size) myco_buf_u8(out, ',');
        if (lua_type(L, -2) == LUA_TSTRING) {
            write_string(L, -2, out);
        } else if (lua_type(L, -2) == LUA_TNUMBER) {
            myco_buf_u8(out, '"');
            write_number(L, -2, out);
            myco_buf_u8(out, '"');
        } else {
            raise_encode_error(L, -2, "table key must be a number or string");
        }
        myco_buf_u8(out, ':');
        write_value(L, out, depth);
    }
}

static void write_table(lua_State *L, struct myco_buf *out, int depth)
{
    if (depth > engine_of(L)->json.encode_depth || !lua_checkstack(L, 4))
        luaL_error(L, "Cannot serialise, excessive nesting (%d)", depth);
    int array_length = table_array_length(L);
    myco_buf_u8(out, array_length ? '[' : '{');
    if (!array_length) write_object(L, out, depth);
    for (int i = 0; i < array_length; i++) {
        if (i) myco_buf_u8(out, ',');
        lua_rawgeti(L, -1, i + 1);
        write_value(L, out, depth);
    }
    myco_buf_u8(out, array_length ? ']' : '}');
}

/* Encodes and pops the value on top of the stack. */
static void write_value(lua_State *L, struct myco_buf *out, int depth)
{
    switch (lua_type(L, -1)) {
    case LUA_TSTRING: write_string(L, -1, out); break;
    case LUA_TNUMBER: write_number(L, -1, out); break;
    case LUA_TTABLE: write_table(L, out, depth + 1); break;
    case LUA_TBOOLEAN: myco_buf_printf(out, "%s", lua_toboolean(L, -1) ? "true" : "false"); break;
    case LUA_TNIL:
    case LUA_TLIGHTUSERDATA: myco_buf_bytes(out, "null", 4); break;
    default: raise_encode_error(L, -1, "type not supported");
    }
    lua_pop(L, 1);
    engine_abort_if_buffer_failed(L, out);
}

static int cjson_encode(lua_State *L)
{
    luaL_argcheck(L, lua_gettop(L) == 1, 1, "expected 1 argument");
    write_value(L, engine_scratch(L), 0);
    return engine_push_scratch(L);
}

struct json_parser {
    struct myco_json json; /* Must be first: scan_number() casts it to the enclosing struct. */
    lua_State *L;
    const char *text;
    double last_number; /* The value of the last number. */
    /* cjson's error text if the last token was an invalid number or word. */
    const char *token_error;
};

static const char *describe_token(const struct json_parser *parser)
{
    static const char tokens[] = "{}[]\"0tfn:,";
    static const char *const names[] = {"T_OBJ_BEGIN", "T_OBJ_END", "T_ARR_BEGIN", "T_ARR_END",
        "T_STRING", "T_NUMBER", "T_BOOLEAN", "T_BOOLEAN", "T_NULL", "T_COLON", "T_COMMA", "T_END"};
    if (parser->json.token != MYCO_JSON_INVALID)
        return names[strchr(tokens, (int)parser->json.token) - tokens];
    switch (parser->json.flaw) {
    case MYCO_JSON_BAD_WORD: return parser->token_error;
    case MYCO_JSON_UNTERMINATED_STRING: return "unexpected end of string";
    case MYCO_JSON_BAD_ESCAPE: return "invalid escape code";
    default: return "invalid unicode escape code";
    }
}

static _Noreturn void raise_error(const struct json_parser *parser, enum myco_json_error error)
{
    static const char *const expected[] = {[MYCO_JSON_EXPECTED_VALUE] = "value",
        [MYCO_JSON_EXPECTED_NAME] = "object key string",
        [MYCO_JSON_EXPECTED_COLON] = "colon",
        [MYCO_JSON_EXPECTED_OBJECT_END] = "comma or object end",
        [MYCO_JSON_EXPECTED_ARRAY_END] = "comma or array end",
        [MYCO_JSON_EXPECTED_END] = "the end"};
    const struct myco_json *json = &parser->json;
    int position =
        (int)((json->token == MYCO_JSON_INVALID ? json->at : json->token_start) - parser->text) + 1;
    if (error == MYCO_JSON_TOO_DEEP)
        luaL_error(parser->L, "Found too many nested data structures (%d) at character %d",
            (int)json->depth, position);
    luaL_error(parser->L, "Expected %s but found %s at character %d", expected[error],
        describe_token(parser), position);
    abort(); /* luaL_error() does not return, but is not declared so. */
}

/* Returns whether the text is a number for C but not for JSON: +1, 01, 0x1, inf or nan. */
static bool is_nonstandard_number(const char *at)
{
    if (*at == '+') return true;
    at += *at == '-';
    if (*at == '0') return isdigit((unsigned char)at[1]) || at[1] == 'x' || at[1] == 'X';
    return myco_strncasecmp(at, "inf", 3) == 0 || myco_strncasecmp(at, "nan", 3) == 0;
}

static const char *scan_number(struct myco_json *json)
{
    struct json_parser *parser = (struct json_parser *)json;
    char *parse_end;
    bool starts_number = *json->at == '-' || isdigit((unsigned char)*json->at);
    bool is_allowed =
        is_nonstandard_number(json->at) ? engine_of(parser->L)->json.decode_invalid : starts_number;
    parser->last_number = strtod(json->at, &parse_end);
    parser->token_error = starts_number || is_allowed ? "invalid number" : "invalid token";
    return is_allowed && parse_end > json->at ? parse_end : NULL;
}

static void push_string(lua_State *L, struct myco_slice text)
{
    struct myco_buf *out = engine_scratch(L);
    if (!memchr(text.data, '\\', text.size))
        myco_buf_bytes(out, text.data, text.size);
    else if (myco_buf_reserve(out, text.size))
        out->size = myco_json_unescape(out->data, text, false);
    engine_push_scratch(L);
}

static void push_value(struct json_parser *parser);

static void push_table(struct json_parser *parser)
{
    lua_State *L = parser->L;
    struct myco_json *json = &parser->json;
    if (!lua_checkstack(L, 4)) raise_error(parser, MYCO_JSON_TOO_DEEP);
    lua_newtable(L);
    if (json->token == MYCO_JSON_ARRAY) {
        for (int i = 1; myco_json_next_element(json); i++) {
            push_value(parser);
            lua_rawseti(L, -2, i);
        }
        return;
    }
    for (struct myco_slice name; myco_json_next_member(json, &name);) {
        push_string(L, name);
        push_value(parser);
        lua_rawset(L, -3);
    }
}

/* Pushes the value whose first token was just read. */
static void push_value(struct json_parser *parser)
{
    lua_State *L = parser->L;
    switch (parser->json.token) {
    case MYCO_JSON_OBJECT:
    case MYCO_JSON_ARRAY: push_table(parser); break;
    case MYCO_JSON_STRING: push_string(L, parser->json.text); break;
    case MYCO_JSON_NUMBER: lua_pushnumber(L, parser->last_number); break;
    case MYCO_JSON_NULL: lua_pushlightuserdata(L, NULL); break;
    default: lua_pushboolean(L, parser->json.token == MYCO_JSON_TRUE);
    }
}

static int cjson_decode(lua_State *L)
{
    size_t text_size;
    luaL_argcheck(L, lua_gettop(L) == 1, 1, "expected 1 argument");
    const char *text = luaL_checklstring(L, 1, &text_size);
    if (text_size >= 2 && (!text[0] || !text[1]))
        return luaL_error(L, "JSON parser does not support UTF-16 or UTF-32");
    /* As in cjson, a zero byte ends the text. */
    struct json_parser parser = {.L = L,
        .text = text,
        .json = myco_json_reader(
            myco_bytes(text, strlen(text)), (unsigned)engine_of(L)->json.decode_depth)};
    parser.json.allow_flags = MYCO_JSON_ALLOW_CONTROL_CHARACTERS;
    parser.json.scan_number = scan_number;
    if (myco_json_next_value(&parser.json)) push_value(&parser);
    if (!myco_json_finish(&parser.json)) raise_error(&parser, parser.json.error);
    return 1;
}

/* ── Settings ── Each function takes an optional new value, and returns the current one. */

static struct engine_cjson_settings *check_settings(lua_State *L, int count)
{
    luaL_argcheck(L, lua_gettop(L) <= count, count + 1, "found too many arguments");
    lua_settop(L, count);
    return &engine_of(L)->json;
}

/* This function and the next push the setting, and return 1. */
MYCO_OPTIONAL_RESULT static int set_integer_setting(
    lua_State *L, int index, int *setting, int min, int max)
{
    int new_value = luaL_optint(L, index, *setting);
    if (new_value < min || new_value > max)
        luaL_argerror(L, 1, lua_pushfstring(L, "expected integer between %d and %d", min, max));
    lua_pushinteger(L, *setting = new_value);
    return 1;
}

MYCO_OPTIONAL_RESULT static int set_on_off_setting(
    lua_State *L, int *setting, const char *extra_option)
{
    const char *const names[] = {"off", "on", extra_option, NULL};
    if (!lua_isnil(L, 1))
        *setting = lua_isboolean(L, 1) ? lua_toboolean(L, 1) : luaL_checkoption(L, 1, NULL, names);
    if (*setting > 1)
        lua_pushstring(L, extra_option);
    else
        lua_pushboolean(L, *setting);
    return 1;
}

static int encode_sparse_array(lua_State *L)
{
    struct engine_cjson_settings *json = check_settings(L, 3);
    set_on_off_setting(L, &json->sparse_convert, NULL);
    set_integer_setting(L, 2, &json->sparse_ratio, 0, INT_MAX);
    set_integer_setting(L, 3, &json->sparse_safe, 0, INT_MAX);
    return 3;
}

static int set_encode_max_depth(lua_State *L)
{
    return set_integer_setting(L, 1, &check_settings(L, 1)->encode_depth, 1, INT_MAX);
}

static int set_decode_max_depth(lua_State *L)
{
    return set_integer_setting(L, 1, &check_settings(L, 1)->decode_depth, 1, INT_MAX);
}

static int encode_number_precision(lua_State *L)
{
    return set_integer_setting(L, 1, &check_settings(L, 1)->precision, 1, 14);
}

static int encode_keep_buffer(lua_State *L)
{
    return set_on_off_setting(L, &check_settings(L, 1)->keep_buffer, NULL);
}

static int set_encode_invalid_numbers(lua_State *L)
{
    return set_on_off_setting(L, &check_settings(L, 1)->encode_invalid, "null");
}

static int decode_invalid_numbers(lua_State *L)
{
    return set_on_off_setting(L, &check_settings(L, 1)->decode_invalid, NULL);
}

void engine_open_cjson(lua_State *L)
{
    static const luaL_Reg functions[] = {{"encode", cjson_encode}, {"decode", cjson_decode},
        {"encode_sparse_array", encode_sparse_array}, {"encode_max_depth", set_encode_max_depth},
        {"decode_max_depth", set_decode_max_depth},
        {"encode_number_precision", encode_number_precision},
        {"encode_keep_buffer", encode_keep_buffer},
        {"encode_invalid_numbers", set_encode_invalid_numbers},
        {"decode_invalid_numbers", decode_invalid_numbers}, {NULL, NULL}};
    lua_newtable(L);
    luaL_register(L, NULL, functions);
    lua_pushlightuserdata(L, NULL);
    lua_setfield(L, -2, "null");
}
