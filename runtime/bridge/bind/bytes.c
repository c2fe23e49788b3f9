/* Lua bindings that convert every byte of a string, which Lua code would do too slowly. */
#include "base/utf8.h"
#include "bridge/bind/bind.h"

static const char base64_digits[] =
    "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

static const uint8_t *check_bytes(lua_State *L, int index, size_t *size)
{
    return (const uint8_t *)luaL_checklstring(L, index, size);
}

/* to_base64(bytes): returns their encoding, with padding. */
static int to_base64(lua_State *L)
{
    size_t size;
    luaL_Buffer buffer;
    const uint8_t *bytes = check_bytes(L, 1, &size);
    size_t text_size = (size + 2) / 3 * 4;
    char *out = luaL_buffinitsize(L, &buffer, text_size);
    for (size_t i = 0; i < size; i += 3) {
        size_t left = size - i;
        unsigned bits = (unsigned)bytes[i] << 16 | (left > 1 ? bytes[i + 1] : 0u) << 8 |
                        (left > 2 ? bytes[i + 2] : 0u);
        *out++ = base64_digits[bits >> 18];
        *out++ = base64_digits[bits >> 12 & 63];
        *out++ = left > 1 ? base64_digits[bits >> 6 & 63] : '=';
        *out++ = left > 2 ? base64_digits[bits & 63] : '=';
    }
    luaL_pushresultsize(&buffer, text_size);
    return 1;
}

/* Pushes the bytes that digits of `width` bits encode, or nil if a character is not a digit. If
 * `alphabet` has more characters than there are digits, it repeats them in another spelling. */
static int push_decoded(
    lua_State *L, const uint8_t *text, size_t size, const char *alphabet, unsigned width)
{
    uint8_t values[256] = {0}; /* The value of each digit, plus 1 */
    for (unsigned i = 0; alphabet[i]; i++)
        values[(uint8_t)alphabet[i]] = (uint8_t)(i % (1u << width) + 1);
    luaL_Buffer buffer;
    char *out = luaL_buffinitsize(L, &buffer, size);
    size_t out_size = 0;
    unsigned bits = 0, bit_count = 0;
    for (size_t i = 0; i < size; i++) {
        if (!values[text[i]]) {
            lua_pushnil(L);
            return 1;
        }
        bits = bits << width | (values[text[i]] - 1u);
        bit_count += width;
        if (bit_count < 8) continue;
        bit_count -= 8;
        out[out_size++] = (char)(bits >> bit_count);
    }
    luaL_pushresultsize(&buffer, out_size);
    return 1;
}

/* from_base64(text): returns the bytes, or nil. */
static int from_base64(lua_State *L)
{
    size_t size;
    const uint8_t *text = check_bytes(L, 1, &size);
    lua_pushnil(L);
    if (size % 4) return 1;
    for (int i = 0; i < 2 && size && text[size - 1] == '='; i++) size--;
    return push_decoded(L, text, size, base64_digits, 6);
}

/* from_hex(text): returns the bytes, or nil. */
static int from_hex(lua_State *L)
{
    size_t size;
    const uint8_t *text = check_bytes(L, 1, &size);
    lua_pushnil(L);
    return size % 2 ? 1 : push_decoded(L, text, size, "0123456789abcdef0123456789ABCDEF", 4);
}

static int hex_value(uint8_t digit)
{
    if (digit >= '0' && digit <= '9') return digit - '0';
    return (digit | 0x20) >= 'a' && (digit | 0x20) <= 'f' ? (digit | 0x20) - 'a' + 10 : -1;
}

/* percent_decode(text, is_form): replaces each %XX with its byte, and in a form, + with a space. */
static int percent_decode(lua_State *L)
{
    size_t size, out_size = 0;
    luaL_Buffer buffer;
    const uint8_t *text = check_bytes(L, 1, &size);
    bool is_form = lua_toboolean(L, 2);
    char *out = luaL_buffinitsize(L, &buffer, size);
    for (size_t i = 0; i < size; i++) {
        int high = text[i] == '%' ? hex_value(text[i + 1]) : -1; /* The final NUL is no digit. */
        int low = high >= 0 ? hex_value(text[i + 2]) : -1;
        out[out_size++] = (char)(low >= 0                    ? high << 4 | low
                                 : is_form && text[i] == '+' ? ' '
                                                             : text[i]);
        if (low >= 0) i += 2;
    }
    luaL_pushresultsize(&buffer, out_size);
    return 1;
}

/* xor(bytes, key): combines the bytes with repetitions of the key. */
static int xor_with_key(lua_State *L)
{
    size_t size, key_size;
    luaL_Buffer buffer;
    const uint8_t *bytes = check_bytes(L, 1, &size), *key = check_bytes(L, 2, &key_size);
    luaL_argcheck(L, key_size > 0, 2, "the key is empty");
    char *out = luaL_buffinitsize(L, &buffer, size);
    for (size_t i = 0, k = 0; i < size; i++, k = k + 1 < key_size ? k + 1 : 0)
        out[i] = (char)(bytes[i] ^ key[k]);
    luaL_pushresultsize(&buffer, size);
    return 1;
}

/* An escaper has a replacement for each byte, and for each C1 control character in UTF-8. */
enum { C1_LEAD = 0xc2, C1_FIRST = 0x80, C1_COUNT = 32, REPLACEMENT_COUNT = 256 + C1_COUNT };

struct replacement {
    char text[7];
    uint8_t size; /* 0 if the character is not replaced */
};

/* Returns the replacement for the character at `*cursor`, and advances past that character. */
static inline const struct replacement *next_replacement(
    const struct replacement *table, const uint8_t **cursor)
{
    const uint8_t *at = (*cursor)++; /* A Lua string ends with NUL, so at[1] is readable. */
    if (at[0] != C1_LEAD || at[1] < C1_FIRST || at[1] >= C1_FIRST + C1_COUNT ||
        !table[256 + at[1] - C1_FIRST].size)
        return &table[at[0]];
    return &table[256 + *(*cursor)++ - C1_FIRST];
}

enum kept_sequences { KEEP_NONE, KEEP_CRLF, KEEP_UTF8 };

/* Returns the size of the sequence at `at` that must not be escaped, or 0. */
static size_t kept_size(enum kept_sequences kept, const uint8_t *at, const uint8_t *end)
{
    if (kept == KEEP_CRLF) return at[0] == '\r' && at[1] == '\n' ? 2 : 0;
    if (at[0] < C1_LEAD) return 0;
    size_t size = at[0] < 0xe0 ? 2 : at[0] < 0xf0 ? 3 : 4;
    return size <= (size_t)(end - at) && myco_is_utf8(at, size) ? size : 0;
}

static int escape(lua_State *L)
{
    const struct replacement *table = lua_touserdata(L, lua_upvalueindex(1));
    enum kept_sequences kept = (enum kept_sequences)myco__check_int(L, lua_upvalueindex(2), "kept");
    size_t size, plain_size = 0;
    const uint8_t *text = check_bytes(L, 1, &size), *end = text + size;
    lua_settop(L, 1);
    while (plain_size < size && !table[text[plain_size]].size && text[plain_size] != C1_LEAD)
        plain_size++;
    if (plain_size == size) return 1;
    luaL_Buffer buffer;
    luaL_buffinit(L, &buffer);
    luaL_addlstring(&buffer, (const char *)text, plain_size);
    for (const uint8_t *cursor = text + plain_size; cursor < end;) {
        size_t skipped = kept == KEEP_NONE ? 0 : kept_size(kept, cursor, end);
        if (skipped) {
            luaL_addlstring(&buffer, (const char *)cursor, skipped);
            cursor += skipped;
            continue;
        }
        const struct replacement *found = next_replacement(table, &cursor);
        if (buffer.size - buffer.n < sizeof *found) luaL_prepbuffsize(&buffer, sizeof *found);
        memcpy(buffer.b + buffer.n, found, sizeof *found); /* Its text is the byte if size is 0. */
        luaL_addsize(&buffer, found->size ? found->size : 1u);
    }
    luaL_pushresult(&buffer);
    return 1;
}

/* escaper(replace, kept): returns a function that escapes a string. replace(character) is called
 * once for each byte and for each C1 control character in UTF-8, and returns up to 7 bytes, or nil.
 * If `kept` is "crlf" or "utf8", CR LF pairs or valid multibyte characters are never escaped. */
static int new_escaper(lua_State *L)
{
    static const char *const kept_names[] = {"none", "crlf", "utf8", NULL};
    int kept = myco__check_option(L, 2, "none", kept_names);
    struct replacement *table = lua_newuserdatauv(L, REPLACEMENT_COUNT * sizeof *table, 0);
    for (int i = 0; i < REPLACEMENT_COUNT; i++) {
        const uint8_t character[] = {C1_LEAD, (uint8_t)(i < 256 ? i : i - 256 + C1_FIRST)};
        size_t size = 0;
        lua_pushvalue(L, 1);
        lua_pushlstring(L, (const char *)character + (i < 256), i < 256 ? 1 : 2);
        lua_call(L, 1, 1);
        const char *text = lua_tolstring(L, -1, &size);
        luaL_argcheck(L, size <= sizeof table->text, 1, "a replacement is too long");
        table[i] = (struct replacement){{(char)i}, (uint8_t)size};
        if (text) memcpy(table[i].text, text, size);
        lua_pop(L, 1);
    }
    lua_pushinteger(L, kept);
    lua_pushcclosure(L, escape, 2);
    return 1;
}

const luaL_Reg myco__byte_functions[] = {{"to_base64", to_base64}, {"from_base64", from_base64},
    {"from_hex", from_hex}, {"percent_decode", percent_decode}, {"xor", xor_with_key},
    {"escaper", new_escaper}, {NULL, NULL}};
