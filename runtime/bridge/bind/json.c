/* The Lua binding of base/json_reader.h, for mycorrizal.json. */
#include <math.h>
#include <string.h>

#include "base/json_reader.h"
#include "bridge/bind/bind.h"
#include "sandbox/msgpack.h"

enum { DEPTH_MAX = 101 }; /* The depth that json.encode() can write. */

struct json_decoder {
    lua_State *L;
    struct myco_json json;
    const char *error_message; /* Why the last valid JSON token cannot be converted to Lua. */
    int error_code;
};

static bool set_error(struct json_decoder *decoder, int code, const char *message)
{
    decoder->error_code = code;
    decoder->error_message = message;
    return false;
}

static void push_string(lua_State *L, struct myco_slice escaped)
{
    if (!memchr(escaped.data, '\\', escaped.size)) {
        lua_pushlstring(L, escaped.data, escaped.size);
        return;
    }
    luaL_Buffer buffer;
    uint8_t *out = (uint8_t *)luaL_buffinitsize(L, &buffer, escaped.size);
    luaL_pushresultsize(&buffer, myco_json_unescape(out, escaped, false));
}

static bool push_number(lua_State *L, const struct myco_json *json)
{
    int64_t integer;
    if (json->is_integer) {
        if (!myco_json_integer(json, &integer)) return false;
        lua_pushinteger(L, integer);
        return true;
    }
    /* Unlike strtod(), Lua accepts the decimal point in every locale. */
    if (!lua_stringtonumber(L, lua_pushlstring(L, json->text.data, json->text.size))) return false;
    lua_remove(L, -2);
    return isfinite(lua_tonumber(L, -1));
}

static bool push_value(struct json_decoder *decoder);

static bool push_array(struct json_decoder *decoder)
{
    lua_newtable(decoder->L);
    for (lua_Integer i = 1; myco_json_next_element(&decoder->json); i++) {
        if (decoder->json.token == MYCO_JSON_NULL)
            return set_error(decoder, MYCO_EINVAL, "null is not supported inside a JSON array");
        if (!push_value(decoder)) return false;
        lua_rawseti(decoder->L, -2, i);
    }
    return !decoder->json.error;
}

static bool push_object(struct json_decoder *decoder)
{
    lua_State *L = decoder->L;
    lua_newtable(L);
    for (struct myco_slice name; myco_json_next_member(&decoder->json, &name);) {
        push_string(L, name);
        if (!push_value(decoder)) return false;
        lua_rawset(L, -3);
    }
    lua_pushnil(L);
    if (lua_next(L, -2)) {
        lua_pop(L, 2);
    } else {
        luaL_newmetatable(L, MYCO_LUA_MAP_METATABLE);
        lua_setmetatable(L, -2);
    }
    return !decoder->json.error;
}

static bool push_value(struct json_decoder *decoder)
{
    lua_State *L = decoder->L;
    luaL_checkstack(L, 4, "the JSON value is nested too deeply");
    switch (decoder->json.token) {
    case MYCO_JSON_OBJECT: return push_object(decoder);
    case MYCO_JSON_ARRAY: return push_array(decoder);
    case MYCO_JSON_NUMBER:
        return push_number(L, &decoder->json) ||
               set_error(decoder, MYCO_ERANGE, "number out of range");
    case MYCO_JSON_STRING: push_string(L, decoder->json.text); return true;
    case MYCO_JSON_NULL: lua_pushnil(L); return true;
    default: lua_pushboolean(L, decoder->json.token == MYCO_JSON_TRUE); return true;
    }
}

/* Returns a message for a syntax error. On entry, `*position` is the start of the last token. If
 * the error is inside a string, `*position` is moved to it. */
static const char *describe_error(const struct myco_json *json, const char **position)
{
    static const char *const errors[] = {[MYCO_JSON_EXPECTED_VALUE] = "invalid number",
        [MYCO_JSON_EXPECTED_NAME] = "expected a member name in double quotes",
        [MYCO_JSON_EXPECTED_COLON] = "expected ':'",
        [MYCO_JSON_EXPECTED_OBJECT_END] = "expected ',' or '}'",
        [MYCO_JSON_EXPECTED_ARRAY_END] = "expected ',' or ']'",
        [MYCO_JSON_TOO_DEEP] = "nested too deeply"};
    static const char *const string_errors[] = {
        [MYCO_JSON_UNTERMINATED_STRING] = "unterminated string",
        [MYCO_JSON_CONTROL_CHARACTER] = "a string contains an unescaped control character",
        [MYCO_JSON_BAD_ESCAPE] = "invalid escape sequence",
        [MYCO_JSON_BAD_UNICODE_ESCAPE] = "invalid \\u escape",
        [MYCO_JSON_LONE_SURROGATE] = "incomplete surrogate pair"};
    bool wants_value = json->error == MYCO_JSON_EXPECTED_VALUE;
    if (**position == '"' && (wants_value || json->error == MYCO_JSON_EXPECTED_NAME)) {
        bool is_unicode =
            json->flaw == MYCO_JSON_BAD_UNICODE_ESCAPE || json->flaw == MYCO_JSON_LONE_SURROGATE;
        *position = json->at + (is_unicode ? strlen("\\u") : 0);
        return string_errors[json->flaw];
    }
    bool starts_literal = **position == 't' || **position == 'f' || **position == 'n';
    return wants_value && starts_literal ? "invalid literal" : errors[json->error];
}

/* json_decode(text): returns the value, or nil, message and code. */
static int decode_json(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TSTRING);
    struct myco_slice text = myco__check_slice(L, 1);
    struct json_decoder decoder = {
        .L = L, .json = myco_json_reader(text, DEPTH_MAX), .error_code = MYCO_EPROTO};
    struct myco_json *json = &decoder.json;
    json->allow_flags = MYCO_JSON_ALLOW_LONE_LOW_SURROGATES; /* Python escapes raw bytes so. */
    bool has_value = myco_json_next_value(json) && push_value(&decoder);
    const char *error_start = has_value ? json->at : json->token_start,
               *message = decoder.error_message;
    if (has_value && myco_json_finish(json)) return 1;
    if (!message)
        message =
            has_value ? "unexpected text after the JSON value" : describe_error(json, &error_start);
    lua_Integer position = error_start - (const char *)text.data + 1;
    return myco__push_failure(
        L, decoder.error_code, lua_pushfstring(L, "%s at byte %I", message, position));
}

/* json_token(text, position): returns the next token's kind (enum myco_json_token), its text
 * (decoded for a string), and the position after it. Skips commas and colons. Unlike decoding, this
 * preserves the order of members, nulls and all digits. */
static int next_token(lua_State *L)
{
    struct myco_json json = myco_json_reader(myco__check_slice(L, 1), 0);
    const char *text_start = json.at;
    lua_Integer position = myco__check_integer(L, 2, "position", 1, json.end - text_start + 1);
    json.at += position - 1;
    do {
        myco_json_next_token(&json);
    } while (json.token == MYCO_JSON_COMMA || json.token == MYCO_JSON_COLON);
    lua_pushinteger(L, json.token);
    if (json.token == MYCO_JSON_STRING)
        push_string(L, json.text);
    else
        lua_pushlstring(L, json.text.data, json.text.size);
    lua_pushinteger(L, json.at - text_start + 1);
    return 3;
}

const luaL_Reg myco__json_functions[] = {
    {"json_decode", decode_json}, {"json_token", next_token}, {NULL, NULL}};
