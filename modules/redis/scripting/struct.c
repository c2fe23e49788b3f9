/* The `struct` library for scripts, which packs numbers and strings according to a format:
 *
 *     > < =  byte order    !n  maximum alignment    x  a zero byte    f d  float, double
 *     b h l i in  integers, unsigned in upper case; T    cn  n bytes    s  a C string */
#include <ctype.h>
#include <limits.h>
#include <string.h>

#include "base/clamp_size.h"
#include "redis/scripting/engine.h"

#define INTEGER_SIZE_MAX 32
#define IS_BIG_ENDIAN    (__BYTE_ORDER__ == __ORDER_BIG_ENDIAN__)

struct format {
    lua_State *L;
    const char *cursor;
    bool is_big_endian;
    size_t max_alignment;
    /* `kind` and `size` describe the format field that was parsed last. */
    char kind; /* the format character: i, I, f, d, x, c or s */
    size_t size;
};

static struct format check_format(lua_State *L)
{
    return (struct format){.L = L,
        .cursor = luaL_checkstring(L, 1),
        .is_big_endian = IS_BIG_ENDIAN,
        .max_alignment = 1};
}

static size_t read_size(struct format *format, size_t default_size)
{
    uint64_t field_size = isdigit((unsigned char)*format->cursor) ? 0 : default_size;
    while (isdigit((unsigned char)*format->cursor)) {
        field_size = field_size * 10 + (size_t)(*format->cursor++ - '0');
        if (field_size > INT_MAX) luaL_error(format->L, "integral size overflow");
    }
    return (size_t)field_size;
}

static void read_layout_option(struct format *format, char letter)
{
    if (letter == '>' || letter == '<' || letter == '=')
        format->is_big_endian = letter == '=' ? IS_BIG_ENDIAN : letter == '>';
    else if (letter == '!')
        format->max_alignment = read_size(format, 8);
    else if (letter != ' ')
        luaL_argerror(
            format->L, 1, lua_pushfstring(format->L, "invalid format option '%c'", letter));
    if (!format->max_alignment || format->max_alignment & (format->max_alignment - 1))
        luaL_error(format->L, "alignment %d is not a power of 2", (int)format->max_alignment);
}

static bool next_field(struct format *format)
{
    static const char letters[] = "bBhHlLTiIfdxcs", kinds[] = "iIiIiIIiIfdxcs";
    static const uint8_t sizes[] = {1, 1, 2, 2, 8, 8, 8, 4, 4, 4, 8, 1, 1, 0};
    while (*format->cursor && !strchr(letters, *format->cursor))
        read_layout_option(format, *format->cursor++);
    char format_char = *format->cursor;
    if (!format_char) return false;
    size_t index = (size_t)(strchr(letters, *format->cursor++) - letters);
    format->kind = kinds[index];
    format->size = strchr("iIc", format_char) ? read_size(format, sizes[index]) : sizes[index];
    if (format_char != 'c' && format->size > INTEGER_SIZE_MAX)
        luaL_error(format->L, "integral size %d is larger than limit of %d", (int)format->size,
            INTEGER_SIZE_MAX);
    return true;
}

/* Returns the number of padding bytes before the current field if it starts at `offset`. */
static size_t padding_size(const struct format *format, size_t offset)
{
    size_t alignment = format->size < format->max_alignment ? format->size : format->max_alignment;
    return !alignment || format->kind == 'c'
               ? 0
               : (alignment - (offset & (alignment - 1))) & (alignment - 1);
}

/* Returns the position in the field of the byte with this significance, where 0 is the lowest. */
static size_t byte_position(const struct format *format, size_t significance)
{
    return format->is_big_endian ? format->size - 1 - significance : significance;
}

static void write_number(const struct format *format, double number, struct myco_buf *out)
{
    uint8_t bytes[INTEGER_SIZE_MAX] = {0};
    uint64_t bits =
        number >= 0x1p63 && number < 0x1p64 ? (uint64_t)number : (uint64_t)engine_to_int64(number);
    if (format->kind == 'f') bits = (union float_bits){.as_float = (float)number}.as_u32;
    if (format->kind == 'd') bits = (union float_bits){.as_double = number}.as_u64;
    for (size_t i = 0; i < format->size && i < 8; i++)
        bytes[byte_position(format, i)] = (uint8_t)(bits >> 8 * i);
    myco_buf_bytes(out, bytes, format->size);
}

static double read_number(const struct format *format, const char *bytes)
{
    uint64_t bits = 0;
    for (size_t i = 0; i < format->size && i < 8; i++)
        bits |= (uint64_t)(uint8_t)bytes[byte_position(format, i)] << 8 * i;
    if (format->kind == 'f') return (union float_bits){.as_u32 = (uint32_t)bits}.as_float;
    if (format->kind == 'd') return (union float_bits){.as_u64 = bits}.as_double;
    if (format->kind == 'I' || !format->size) return (double)bits;
    if (format->size < 8 && bits >> (8 * format->size - 1)) bits |= UINT64_MAX << 8 * format->size;
    return (double)(int64_t)bits;
}

static int struct_pack(lua_State *L)
{
    struct format format = check_format(L);
    struct myco_buf *out = engine_scratch(L);
    for (int argument = 2; next_field(&format); engine_abort_if_buffer_failed(L, out)) {
        for (size_t zeros = padding_size(&format, out->size); zeros; zeros--) myco_buf_u8(out, 0);
        if (format.kind == 'c' || format.kind == 's') {
            size_t size;
            const char *text = luaL_checklstring(L, argument++, &size);
            luaL_argcheck(L, size >= format.size, argument, "string too short");
            myco_buf_bytes(out, text, format.size ? format.size : size);
        } else if (format.kind != 'x') {
            write_number(&format, luaL_checknumber(L, argument++), out);
        }
        if (format.kind == 'x' || format.kind == 's') myco_buf_u8(out, 0);
    }
    return engine_push_scratch(L);
}

/* Pops the previously unpacked number, which is the size of a "c0" field and not a result. */
static size_t pop_previous_size(lua_State *L, int results)
{
    if (!results || !lua_isnumber(L, -1)) luaL_error(L, "format 'c0' needs a previous size");
    int64_t size = engine_to_int64(lua_tonumber(L, -1));
    lua_pop(L, 1);
    return myco_clamp_size((uint64_t)size);
}

/* unpack(format, bytes, from): returns the values, and the position after them. */
static int struct_unpack(lua_State *L)
{
    struct format format = check_format(L);
    size_t input_size;
    const char *bytes = luaL_checklstring(L, 2, &input_size);
    size_t offset = (size_t)luaL_optinteger(L, 3, 1);
    luaL_argcheck(L, offset-- > 0, 3, "offset must be 1 or greater");
    lua_settop(L, 2);
    for (; next_field(&format); offset += format.size) {
        offset += offset <= input_size ? padding_size(&format, offset) : 0;
        if (format.kind == 'c' && !format.size)
            format.size = pop_previous_size(L, lua_gettop(L) - 2);
        luaL_argcheck(L, offset <= input_size && format.size <= input_size - offset, 2,
            "data string too short");
        luaL_checkstack(L, 2, "too many results");
        if (format.kind == 's') {
            format.size = strlen(bytes + offset) + 1;
            if (format.size > input_size - offset)
                return luaL_error(L, "unfinished string in data");
            lua_pushstring(L, bytes + offset);
        } else if (format.kind == 'c') {
            lua_pushlstring(L, bytes + offset, format.size);
        } else if (format.kind != 'x') {
            lua_pushnumber(L, read_number(&format, bytes + offset));
        }
    }
    lua_pushnumber(L, (lua_Number)offset + 1);
    return lua_gettop(L) - 2;
}

static int struct_size(lua_State *L)
{
    struct format format = check_format(L);
    size_t total_size = 0;
    while (next_field(&format)) {
        luaL_argcheck(L, format.kind != 's', 1, "option 's' has no fixed size");
        luaL_argcheck(L, format.kind != 'c' || format.size, 1, "option 'c0' has no fixed size");
        total_size += padding_size(&format, total_size) + format.size;
    }
    lua_pushnumber(L, (lua_Number)total_size);
    return 1;
}

const luaL_Reg engine_struct_functions[] = {
    {"pack", struct_pack}, {"unpack", struct_unpack}, {"size", struct_size}, {NULL, NULL}};
