/* Gives string.format() and tonumber() the integers that they have on x86-64 Linux. Lua 5.1 uses
 * `long`, which may have 32 bits, and casts whose result depends on the CPU, as in ("%x", -1). */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "redis/scripting/engine.h"

#define DIGITS "0123456789"

static const char *skip(const char *text, const char *characters, size_t count_max)
{
    size_t count = strspn(text, characters);
    return text + (count < count_max ? count : count_max);
}

/* Skips a percent sign, and as many flags and digits as Lua accepts after it. */
static const char *find_conversion(const char *percent)
{
    const char *at = skip(skip(percent + 1, "-+ #0", 5), DIGITS, 2);
    return *at == '.' ? skip(at + 1, DIGITS, 2) : at;
}

static uint64_t to_uint64(double number)
{
    if (number >= 0x1p64) return 0;
    return number >= 0x1p63 ? (uint64_t)number : (uint64_t)engine_to_int64(number);
}

static void push_integer_text(
    lua_State *L, double number, const char *percent, const char *conversion)
{
    char format[16], text[128];
    snprintf(format, sizeof format, "%.*sll%c", (int)(conversion - percent), percent, *conversion);
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wformat-nonliteral"
    if (*conversion == 'd' || *conversion == 'i')
        snprintf(text, sizeof text, format, (long long)engine_to_int64(number));
    else
        snprintf(text, sizeof text, format, (unsigned long long)to_uint64(number));
#pragma GCC diagnostic pop
    lua_pushstring(L, text);
}

/* Replaces each integer argument with its text, and its conversion with %s. */
int engine_string_format(lua_State *L)
{
    size_t size;
    const char *at = luaL_checklstring(L, 1, &size), *end = at + size;
    int argument = 1, argument_count = lua_gettop(L);
    luaL_Buffer format;
    luaL_buffinit(L, &format);
    for (const char *percent; (percent = memchr(at, '%', (size_t)(end - at)));) {
        const char *conversion = find_conversion(percent);
        if (!*conversion || (*conversion != '%' && ++argument > argument_count)) break;
        if (strchr("diouxX", *conversion)) {
            push_integer_text(L, luaL_checknumber(L, argument), percent, conversion);
            lua_replace(L, argument);
            luaL_addlstring(&format, at, (size_t)(percent - at));
            luaL_addstring(&format, "%s");
        } else {
            luaL_addlstring(&format, at, (size_t)(conversion + 1 - at));
        }
        at = conversion + 1;
    }
    luaL_addlstring(&format, at, (size_t)(end - at));
    luaL_pushresult(&format);
    lua_replace(L, 1);
    return engine_call_original(L);
}

int engine_tonumber(lua_State *L)
{
    int base = luaL_optint(L, 2, 10);
    /* tonumber() returns one value. */
    (void)engine_call_original(L);
    if (base != 10 && !lua_isnil(L, -1))
        lua_pushnumber(L, (lua_Number)strtoull(lua_tostring(L, 1), NULL, base));
    return 1;
}
