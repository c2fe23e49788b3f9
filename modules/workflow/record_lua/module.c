/* The entry point of the Lua module mycorrizal.record, and its engines and parsers. */
#include "bridge/lua_host.h"
#include "record_lua/bindings.h"

#include "base/clamp_size.h"
#include "base/err.h"
#include "bridge/bind/bind.h"
#include "record/parser.h"

#define MYCO_LUA_PARSER "mycorrizal.record.parser"

const struct myco__lua_host *_Atomic myco__record_host;

MYCO_API int luaopen_record(lua_State *L);

struct record_engine *myco__check_record_engine(lua_State *L, int index)
{
    return luaL_checkudata(L, index, MYCO_LUA_RECORD_ENGINE);
}

struct record_engine *myco__record_engine_of(lua_State *L, int index)
{
    lua_getiuservalue(L, index, 1);
    struct record_engine *engine = lua_touserdata(L, -1);
    lua_pop(L, 1);
    return engine;
}

void myco__check_same_record_engine(lua_State *L, int index)
{
    luaL_argcheck(L, myco__record_engine_of(L, index) == myco__record_engine_of(L, 1), index,
        "the batch or object belongs to a different record.engine(): create both with the same "
        "engine");
}

/* engine([{memory = bytes, batch_ms = …}]): creates an engine. The options limit its Lua steps. */
static int new_engine(lua_State *L)
{
    lua_Integer memory_max_bytes = 0, batch_ms = 0;
    if (!lua_isnoneornil(L, 1)) {
        luaL_checktype(L, 1, LUA_TTABLE);
        memory_max_bytes = myco__opt_integer_field(L, 1, "memory", 0, INT64_MAX, 0);
        batch_ms = myco__opt_integer_field(L, 1, "batch_ms", 0, INT32_MAX, 0);
    }
    struct record_engine *engine = lua_newuserdatauv(L, sizeof *engine, 1);
    memset(engine, 0, sizeof *engine);
    engine->memory_max = myco_clamp_size((uint64_t)memory_max_bytes);
    engine->batch_time_limit_ms = (unsigned)batch_ms;
    if (rec_keys_init(&engine->keys))
        return luaL_error(L, "out of memory while creating a record engine");
    luaL_setmetatable(L, MYCO_LUA_RECORD_ENGINE);
    lua_newtable(L); /* Records which objects were already copied to the Lua steps' sandbox. */
    lua_setiuservalue(L, -2, 1);
    return 1;
}

static int engine_gc(lua_State *L)
{
    struct record_engine *engine = lua_touserdata(L, 1);
    myco__transform_close(&engine->transform);
    rec_keys_free(&engine->keys);
    myco_buf_free(&engine->scratch);
    return 0;
}

/* batch([extra_size]): creates a batch, with its size limit raised by `extra_size` bytes. */
static int engine_new_batch(lua_State *L)
{
    myco__check_record_engine(L, 1);
    lua_Integer extra_size = myco__opt_integer(L, 2, "extra_size", 0, INT32_MAX, 0);
    myco__push_batch(L, 1)->batch.size_max += (uint32_t)extra_size;
    return 1;
}

/* rows(list): creates a batch from a list of tables. */
static int batch_from_rows(lua_State *L)
{
    struct record_engine *engine = myco__check_record_engine(L, 1);
    luaL_checktype(L, 2, LUA_TTABLE);
    lua_settop(L, 2);
    struct rec_batch *batch = &myco__push_batch(L, 1)->batch;
    lua_Integer count = luaL_len(L, 2);
    for (lua_Integer i = 1; i <= count; i++) {
        lua_settop(L, 3);
        if (lua_geti(L, 2, i) != LUA_TTABLE)
            return luaL_error(L,
                "record %I is not a table: each record in the list must be a table of fields", i);
        myco__add_row(L, 4, engine, batch);
    }
    lua_settop(L, 3);
    return 1;
}

/* parser(format [, options]): creates a parser that turns input in `format` into records. */
static int engine_new_parser(lua_State *L)
{
    struct record_engine *engine = myco__check_record_engine(L, 1);
    const char *name = myco__check_text(L, 2);
    struct myco_err err = {0};
    lua_settop(L, 3);
    const struct rec_format *format = rec_format_find(name);
    if (!format) {
        lua_pushfstring(L, "unknown format '%s'", name);
        return myco__push_failure(L, MYCO_EINVAL, lua_tostring(L, -1));
    }
    struct rec_options options = myco__record_options_from_table(L, 3);
    struct rec_parser **parser = record_new_userdata(L, sizeof *parser, MYCO_LUA_PARSER, 1);
    if (format->create(parser, &engine->keys, options, &err)) return myco__push_err(L, &err);
    return 1;
}

static int parser_gc(lua_State *L)
{
    struct rec_parser **parser = lua_touserdata(L, 1);
    if (*parser) (*parser)->free(*parser);
    *parser = NULL;
    return 0;
}

/* parse(batch, is_eof): returns the row count, or nil, a message and a code for bad input. */
static int parser_parse(lua_State *L)
{
    struct rec_parser *parser = *(struct rec_parser **)luaL_checkudata(L, 1, MYCO_LUA_PARSER);
    struct rec_batch *batch = &myco__check_record_batch(L, 2)->batch;
    struct myco_err err = {0};
    myco__check_same_record_engine(L, 2);
    batch->matches_input = true;
    if (parser->parse(parser, batch, lua_toboolean(L, 3), &err)) return myco__push_err(L, &err);
    lua_pushinteger(L, batch->row_count);
    return 1;
}

void myco__define_record_type(
    lua_State *L, const char *type, const luaL_Reg *methods, lua_CFunction gc)
{
    luaL_newmetatable(L, type);
    lua_newtable(L);
    luaL_setfuncs(L, methods, 0);
    lua_setfield(L, -2, "__index");
    myco__set_function_field(L, "__gc", gc);
    lua_pop(L, 1);
}

static void bind_host_library(lua_State *L)
{
    lua_getfield(L, LUA_REGISTRYINDEX, MYCO_LUA_HOST_KEY);
    const struct myco__lua_host *host = lua_touserdata(L, -1);
    if (host != NULL && strcmp(host->version(), myco_version()) == 0)
        myco__record_host = host;
    else
        luaL_error(L,
            "the module record needs version %s of the library: install matching versions, and "
            "restart the program",
            myco_version());
    lua_pop(L, 1);
}

int luaopen_record(lua_State *L)
{
    static const luaL_Reg engine[] = {{"parser", engine_new_parser}, {"batch", engine_new_batch},
        {"rows", batch_from_rows}, {"steps", myco__engine_create_steps},
        {"unpack", myco__engine_unpack_record}, {"writer", myco__engine_new_writer}, {NULL, NULL}};
    static const luaL_Reg parser[] = {{"parse", parser_parse}, {NULL, NULL}};
    static const luaL_Reg functions[] = {{"engine", new_engine},
        {"find_header", myco__find_sheet_header}, {"syslog_lines", myco__syslog_frames_to_lines},
        {"resp_lines", myco__resp_to_lines}, {NULL, NULL}};
    bind_host_library(L);
    myco__define_record_type(L, MYCO_LUA_RECORD_ENGINE, engine, engine_gc);
    myco__define_record_type(L, MYCO_LUA_PARSER, parser, parser_gc);
    myco__define_batch_type(L);
    myco__define_steps_lua_type(L);
    myco__define_writer_lua_type(L);
    myco__define_empty_map_lua_type(L);
    lua_createtable(L, 0, 3);
    luaL_setfuncs(L, functions, 0);
    myco__define_bulk_writer(L);
    lua_setfield(L, -2, "bulk");
    myco__define_format_sniffer(L);
    lua_setfield(L, -2, "sniff");
    myco__push_comparison_function(L);
    lua_setfield(L, -2, "comparison");
    myco__register_text_functions(L);
    myco__register_whole_file_functions(L);
    return 1;
}
