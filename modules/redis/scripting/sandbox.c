/* The environment of scripts: no files, no bytecode, and no state that outlives a script. Shared
 * tables are read-only: scripts get an empty proxy whose metatable reads the real table and rejects
 * writes. Functions that bypass metatables, like rawset(), check for proxies. */
#include <limits.h>
#include <lualib.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "redis/scripting/engine.h"

#define READONLY_ERROR         "Attempt to modify a readonly table"
#define UNTIMED_SORT_ITEMS_MAX 1000 /* elements that are sorted without a clock check */

#if defined(__x86_64__) && LONG_MAX > INT32_MAX
#define NEEDS_INTEGER_WRAPPERS false
#else
#define NEEDS_INTEGER_WRAPPERS true /* See integers.c. */
#endif

/* The build links Lua to these instead of libc's standard streams. No script can use them. */
void *engine_stdin, *engine_stdout, *engine_stderr;

static int reject_write(lua_State *L)
{
    return luaL_error(L, READONLY_ERROR);
}

static int reject_missing_global(lua_State *L)
{
    if (!lua_isstring(L, 2)) return luaL_error(L, "Script attempted to access nonexistent global");
    return luaL_error(
        L, "Script attempted to access nonexistent global variable '%s'", lua_tostring(L, 2));
}

/* Replaces the table on top with a read-only proxy, for which getmetatable() returns the proxy. */
static void make_readonly(lua_State *L)
{
    lua_newtable(L);
    lua_createtable(L, 0, 3);
    lua_pushvalue(L, -3);
    lua_setfield(L, -2, "__index");
    lua_pushcfunction(L, reject_write);
    lua_setfield(L, -2, "__newindex");
    lua_pushvalue(L, -2);
    lua_setfield(L, -2, "__metatable");
    lua_setmetatable(L, -2);
    lua_remove(L, -2);
}

/* Makes it an error to read a missing field of the table on top of the stack. */
static void make_table_strict(lua_State *L)
{
    lua_createtable(L, 0, 1);
    lua_pushcfunction(L, reject_missing_global);
    lua_setfield(L, -2, "__index");
    lua_setmetatable(L, -2);
}

static bool is_readonly(lua_State *L, int index)
{
    if (!luaL_getmetafield(L, index, "__newindex")) return false;
    bool rejects_writes = lua_tocfunction(L, -1) == reject_write;
    lua_pop(L, 1);
    return rejects_writes;
}

void engine_select_globals(lua_State *L, int globals)
{
    lua_getmetatable(L, LUA_GLOBALSINDEX);
    lua_rawgeti(L, LUA_REGISTRYINDEX, globals);
    lua_setfield(L, -2, "__index");
    lua_pop(L, 1);
}

/* ── Wrappers of standard functions ── Their upvalue is the original, which has no upvalues. */

int engine_call_original(lua_State *L)
{
    return lua_tocfunction(L, lua_upvalueindex(1))(L);
}

static int guard_write(lua_State *L)
{
    return is_readonly(L, 1) ? luaL_error(L, READONLY_ERROR) : engine_call_original(L);
}

/* Wraps rawget() and next(), so that they read the real table behind a read-only proxy. */
static int read_through_proxy(lua_State *L)
{
    if (is_readonly(L, 1) && luaL_getmetafield(L, 1, "__index")) lua_replace(L, 1);
    return engine_call_original(L);
}

/* Implements pairs(). Its upvalue is the sandbox's next(), which can iterate read-only proxies. */
static int sandbox_pairs(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_pushvalue(L, 1);
    lua_pushnil(L);
    return 3;
}

/* Implements pcall(). For a failed command, it returns the text instead of { err = text }. */
static int sandbox_pcall(lua_State *L)
{
    int result_count = engine_call_original(L);
    if (lua_toboolean(L, 1) || !lua_istable(L, 2)) return result_count;
    if (engine_push_raw_field(L, 2, "err") == LUA_TSTRING) lua_replace(L, 2);
    lua_settop(L, 2);
    return 2;
}

static int sandbox_unpack(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    int64_t first = luaL_optint(L, 2, 1), last = luaL_optint(L, 3, (int)lua_objlen(L, 1));
    if (last - first >= LUAI_MAXCSTACK) return luaL_error(L, "too many results to unpack");
    return engine_call_original(L);
}

static int sandbox_loadstring(lua_State *L)
{
    if (*luaL_checkstring(L, 1) != LUA_SIGNATURE[0]) return engine_call_original(L);
    lua_pushnil(L);
    lua_pushliteral(L, "attempt to load a binary chunk");
    return 2;
}

/* Implements load(): collects the source, and then compiles it like loadstring(). */
static int sandbox_load(lua_State *L)
{
    luaL_Buffer source;
    luaL_checktype(L, 1, LUA_TFUNCTION);
    lua_settop(L, 2);
    lua_pushstring(L, luaL_optstring(L, 2, "=(load)"));
    lua_replace(L, 2);
    luaL_buffinit(L, &source);
    for (;;) {
        lua_pushvalue(L, 1);
        lua_call(L, 0, 1);
        if (!lua_isstring(L, -1) || !lua_objlen(L, -1)) break;
        luaL_addvalue(&source);
    }
    if (!lua_isnil(L, -1) && !lua_isstring(L, -1))
        return luaL_error(L, "reader function must return a string");
    lua_pop(L, 1);
    luaL_pushresult(&source);
    lua_replace(L, 1);
    return sandbox_loadstring(L);
}

/* Ignores the options that would reconfigure the collector, which all scripts share. */
static int sandbox_collectgarbage(lua_State *L)
{
    const char *option = luaL_optstring(L, 1, "collect");
    if (strcmp(option, "stop") != 0 && strncmp(option, "set", 3) != 0)
        return engine_call_original(L);
    lua_pushinteger(L, 0);
    return 1;
}

static int sandbox_rep(lua_State *L)
{
    size_t text_size;
    const char *text = luaL_checklstring(L, 1, &text_size);
    lua_Integer count = luaL_checkinteger(L, 2);
    struct myco_buf *out = engine_scratch(L);
    if (count <= 0 || !text_size) return engine_push_scratch(L);
    if ((size_t)count > out->size_max / text_size) return engine_abort(L, REDIS_JOB_NO_MEMORY);
    size_t total_size = text_size * (size_t)count;
    myco_buf_reserve(out, total_size);
    myco_buf_bytes(out, text, text_size);
    while (!out->failed && out->size < total_size) { /* Double the string each time. */
        size_t remaining = total_size - out->size;
        myco_buf_bytes(out, out->data, remaining < out->size ? remaining : out->size);
    }
    return engine_push_scratch(L);
}

static int is_less(lua_State *L)
{
    lua_pushboolean(L, lua_lessthan(L, 1, 2));
    return 1;
}

/* Wraps table.sort(). Large tables get a comparison function, whose calls check the time limit. */
static int sandbox_sort(lua_State *L)
{
    if (lua_istable(L, 1) && lua_isnoneornil(L, 2) && lua_objlen(L, 1) > UNTIMED_SORT_ITEMS_MAX) {
        lua_settop(L, 1);
        lua_pushcfunction(L, is_less);
    }
    return engine_call_original(L);
}

/* The generator of POSIX's lrand48(), so that a seed gives the same numbers as in Redis. */
static uint32_t next_random(uint64_t *state)
{
    *state = *state * 0x5deece66d + 0xb;
    return *state >> 17 & INT32_MAX;
}

/* Implements math.random() without rand(), whose state belongs to the host program. */
static int random_number(lua_State *L)
{
    int argc = lua_gettop(L);
    double fraction = (double)(next_random(&engine_of(L)->rng_state) % INT32_MAX) / INT32_MAX;
    if (argc > 2) return luaL_error(L, "wrong number of arguments");
    double low = argc == 2 ? luaL_checkint(L, 1) : 1, high = argc ? luaL_checkint(L, argc) : 1;
    luaL_argcheck(L, low <= high, argc, "interval is empty");
    lua_pushnumber(L, argc ? floor(fraction * (high - low + 1)) + low : fraction);
    return 1;
}

static int random_seed(lua_State *L)
{
    uint32_t seed = (uint32_t)engine_to_int64(luaL_checknumber(L, 1));
    engine_of(L)->rng_state = (uint64_t)seed << 16 | 0x330e; /* as in srand48() */
    return 0;
}

static int os_clock(lua_State *L)
{
    lua_pushnumber(L, (double)clock() / CLOCKS_PER_SEC);
    return 1;
}

/* Replaces functions of the table on top with wrappers, whose upvalue is the original. */
static void wrap_functions(lua_State *L, const luaL_Reg *functions)
{
    for (; functions->name; functions++) {
        lua_getfield(L, -1, functions->name);
        lua_pushcclosure(L, functions->func, 1);
        lua_setfield(L, -2, functions->name);
    }
}

static void open_library(lua_State *L, lua_CFunction open)
{
    lua_pushcfunction(L, open);
    lua_call(L, 0, 1);
}

/* Pops the table on top of the stack, and stores a read-only proxy of it as a global. */
static void set_readonly_global(lua_State *L, const char *name)
{
    make_readonly(L);
    lua_setglobal(L, name);
}

static void add_library(lua_State *L, const char *name, const luaL_Reg *functions)
{
    lua_newtable(L);
    luaL_register(L, NULL, functions);
    set_readonly_global(L, name);
}

static void open_base(lua_State *L)
{
    static const char *const removed[] = {"dofile", "loadfile", "newproxy", "print"};
    static const luaL_Reg overrides[] = {{"rawset", guard_write}, {"setmetatable", guard_write},
        {"rawget", read_through_proxy}, {"next", read_through_proxy}, {"pcall", sandbox_pcall},
        {"unpack", sandbox_unpack}, {"loadstring", sandbox_loadstring},
        {"collectgarbage", sandbox_collectgarbage}, {NULL, NULL}};
    static const luaL_Reg integers[] = {{"tonumber", engine_tonumber}, {NULL, NULL}};
    open_library(L, luaopen_base);
    lua_getfield(L, -1, "coroutine");
    set_readonly_global(L, "coroutine");
    lua_getglobal(L, "loadstring");
    lua_pushcclosure(L, sandbox_load, 1);
    lua_setglobal(L, "load");
    wrap_functions(L, overrides);
    if (NEEDS_INTEGER_WRAPPERS) wrap_functions(L, integers);
    lua_pop(L, 1);
    lua_getglobal(L, "next");
    lua_pushcclosure(L, sandbox_pairs, 1);
    lua_setglobal(L, "pairs");
    for (size_t i = 0; i < sizeof removed / sizeof *removed; i++) {
        lua_pushnil(L);
        lua_setglobal(L, removed[i]);
    }
}

static void open_string_library(lua_State *L)
{
    static const luaL_Reg overrides[] = {{"rep", sandbox_rep}, {NULL, NULL}};
    static const luaL_Reg integers[] = {{"format", engine_string_format}, {NULL, NULL}};
    open_library(L, luaopen_string);
    wrap_functions(L, overrides);
    if (NEEDS_INTEGER_WRAPPERS) wrap_functions(L, integers);
    luaL_register(L, NULL, engine_pattern_functions);
    set_readonly_global(L, "string");
    lua_pushliteral(L, "");
    lua_getmetatable(L, -1);
    lua_createtable(L, 0, 1); /* the string metatable that scripts see */
    lua_getglobal(L, "string");
    lua_setfield(L, -2, "__index");
    make_readonly(L);
    lua_setfield(L, -2, "__metatable");
    lua_pop(L, 2);
}

static void open_other_libraries(lua_State *L)
{
    static const luaL_Reg table[] = {{"insert", guard_write}, {"sort", sandbox_sort}, {NULL, NULL}};
    static const luaL_Reg math[] = {
        {"random", random_number}, {"randomseed", random_seed}, {NULL, NULL}};
    static const luaL_Reg os[] = {{"clock", os_clock}, {NULL, NULL}};
    open_library(L, luaopen_table);
    wrap_functions(L, table);
    set_readonly_global(L, "table");
    open_library(L, luaopen_math);
    wrap_functions(L, math);
    set_readonly_global(L, "math");
    add_library(L, "os", os);
    engine_open_cjson(L);
    set_readonly_global(L, "cjson");
    add_library(L, "cmsgpack", engine_cmsgpack_functions);
    add_library(L, "struct", engine_struct_functions);
    add_library(L, "bit", engine_bit_functions);
}

/* Adds the `redis` library to the table on top, also under Valkey's name `server`. */
static void add_redis_library(lua_State *L, bool loading)
{
    engine_open_redis_lua_library(L, loading);
    if (loading) make_table_strict(L);
    make_readonly(L);
    lua_pushvalue(L, -1);
    lua_setfield(L, -3, "redis");
    lua_setfield(L, -2, "server");
    make_table_strict(L);
}

void engine_open_sandbox(lua_State *L)
{
    struct redis_engine *engine = engine_of(L);
    open_base(L);
    open_string_library(L);
    open_other_libraries(L);
    lua_newtable(L);
    add_redis_library(L, true);
    engine->load_globals = luaL_ref(L, LUA_REGISTRYINDEX);
    lua_pushvalue(L, LUA_GLOBALSINDEX);
    add_redis_library(L, false);
    lua_pushvalue(L, -1);
    engine->run_globals = luaL_ref(L, LUA_REGISTRYINDEX);
    make_readonly(L);
    lua_pushvalue(L, -1);
    lua_setglobal(L, "_G");
    engine->globals = luaL_ref(L, LUA_REGISTRYINDEX);
}
