/* The script engine's jobs. Each job is one protected Lua call, whose result is a reply. */
#include "redis/scripting/engine.h"

#include <string.h>

#include "base/mem.h"
#include "platform/optional_result.h"
#include "platform/text.h"

#define RETAINED_BUFFER_BYTES_MAX (64u * 1024) /* A larger buffer is freed between jobs. */

/* Lua's error message handler. Converts the raised value to { err =, source =, line = }. */
static int on_error(lua_State *L)
{
    lua_Debug frame;
    bool has_frame = lua_getstack(L, 1, &frame) && lua_getinfo(L, "Sl", &frame);
    if (has_frame && *frame.what == 'C')
        has_frame = lua_getstack(L, 2, &frame) && lua_getinfo(L, "Sl", &frame);
    lua_createtable(L, 0, 3);
    if (!lua_istable(L, 1)) {
        const char *text = lua_isstring(L, 1)    ? lua_tostring(L, 1)
                           : lua_isboolean(L, 1) ? (lua_toboolean(L, 1) ? "true" : "false")
                                                 : luaL_typename(L, 1);
        lua_pushfstring(L, "ERR %s", text);
    } else if (engine_push_raw_field(L, 1, "err") != LUA_TSTRING) {
        lua_pop(L, 1);
        lua_pushliteral(L, "ERR unknown error");
    }
    lua_setfield(L, -2, "err");
    if (!has_frame) return 1;
    lua_pushstring(L, frame.source);
    lua_setfield(L, -2, "source");
    lua_pushinteger(L, frame.currentline);
    lua_setfield(L, -2, "line");
    return 1;
}

/* Replies with the error on top of the stack: on_error()'s table, or a string if that failed. */
static void write_error(lua_State *L, const char *prefix, const char *script)
{
    struct myco_buf *out = &engine_of(L)->reply;
    int error = lua_gettop(L);
    myco_buf_clear(out);
    myco_buf_printf(out, "-%s", prefix);
    if (!lua_istable(L, error)) {
        engine_write_line(out, *prefix ? "" : "ERR ");
        engine_write_line(out, lua_isstring(L, error) ? lua_tostring(L, error) : "unknown error");
    } else if (engine_push_raw_field(L, error, "err") == LUA_TSTRING) {
        engine_write_line(out, lua_tostring(L, -1));
        if (script && engine_push_raw_field(L, error, "source") == LUA_TSTRING) {
            myco_buf_printf(out, " script: %s, on ", script);
            engine_write_line(out, lua_tostring(L, -1));
            engine_push_raw_field(L, error, "line");
            myco_buf_printf(out, ":%d.", (int)lua_tointeger(L, -1));
        }
    }
    myco_buf_bytes(out, "\r\n", 2);
}

/* ── Jobs ── They report a failure through the userdata argument of lua_cpcall(). */

/* Always returns 0, the number of Lua results. */
MYCO_OPTIONAL_RESULT static int fail_job(lua_State *L, const char *prefix, const char *script)
{
    write_error(L, prefix, script);
    *(bool *)lua_touserdata(L, 1) = true;
    return 0;
}

/* Pushes the compiled function, or pushes a message and returns false. Bytecode is rejected. */
static bool compile_source(lua_State *L, const char *name)
{
    struct myco_slice source = engine_of(L)->job->script_text;
    if (!source.size || *(const char *)source.data != LUA_SIGNATURE[0])
        return luaL_loadbuffer(L, source.data, source.size, name) == 0;
    lua_pushfstring(L, "%s:1: unexpected symbol near 'char(27)'", name + 1);
    return false;
}

/* Calls the function below its `count` arguments on the stack. Returns false on an error. */
static bool call_protected(lua_State *L, int count)
{
    struct redis_engine *engine = engine_of(L);
    int function_index = lua_gettop(L) - count;
    lua_rawgeti(L, LUA_REGISTRYINDEX, engine->on_error);
    lua_insert(L, function_index);
    bool ok = lua_pcall(L, count, 1, function_index) == 0;
    engine_check_limits(L);
    return ok;
}

static int compile_script(lua_State *L)
{
    if (!compile_source(L, "@user_script"))
        return fail_job(L, "ERR Error compiling script (new function): ", NULL);
    engine_of(L)->job->compiled_handle = luaL_ref(L, LUA_REGISTRYINDEX);
    return 0;
}

static int load_library(lua_State *L)
{
    struct redis_engine *engine = engine_of(L);
    engine_select_globals(L, engine->load_globals);
    lua_newtable(L);
    lua_pushvalue(L, -1);
    lua_rawseti(L, LUA_REGISTRYINDEX, engine->library);
    if (!compile_source(L, "@user_function"))
        return fail_job(L, "ERR Error compiling function: ", NULL);
    engine->is_loading = true;
    if (!call_protected(L, 0)) return fail_job(L, "ERR Error registering functions: ", NULL);
    lua_pushvalue(L, 2);
    engine->job->compiled_handle = luaL_ref(L, LUA_REGISTRYINDEX);
    return 0;
}

static void push_list(lua_State *L, const struct myco_slice *texts, uint32_t count)
{
    lua_createtable(L, (int)count, 0);
    for (uint32_t i = 0; i < count; i++) {
        lua_pushlstring(L, texts[i].data, texts[i].size);
        lua_rawseti(L, -2, (int)i + 1);
    }
}

/* Pops two values, and stores them in the globals KEYS and ARGV. */
static void set_keys_and_arguments(lua_State *L)
{
    lua_rawgeti(L, LUA_REGISTRYINDEX, engine_of(L)->run_globals);
    lua_insert(L, -3);
    lua_setfield(L, -3, "ARGV");
    lua_setfield(L, -2, "KEYS");
    lua_pop(L, 1);
}

static int run_compiled_script(lua_State *L)
{
    struct redis_engine *engine = engine_of(L);
    const struct redis_job *job = engine->job;
    engine_select_globals(L, engine->run_globals);
    lua_rawgeti(L, LUA_REGISTRYINDEX, job->compiled_handle);
    bool is_library_function = lua_istable(L, -1);
    if (is_library_function) {
        lua_getfield(L, -1, job->name);
    } else {
        lua_pushvalue(L, LUA_GLOBALSINDEX); /* An earlier call may have changed its environment. */
        lua_setfenv(L, -2);
    }
    push_list(L, job->arguments, job->key_count);
    push_list(L, job->arguments + job->key_count, job->count - job->key_count);
    if (!is_library_function) set_keys_and_arguments(L);
    if (call_protected(L, is_library_function ? 2 : 0))
        engine_pop_and_encode_reply(L, &engine->reply);
    else
        fail_job(L, "", job->name);
    lua_pushnil(L);
    lua_pushnil(L);
    set_keys_and_arguments(L);
    return 0;
}

static int release_compiled_script(lua_State *L)
{
    luaL_unref(L, LUA_REGISTRYINDEX, engine_of(L)->job->compiled_handle);
    return 0;
}

static void reset_buffer(struct myco_buf *buf)
{
    size_t size_max = buf->size_max;
    if (buf->capacity > RETAINED_BUFFER_BYTES_MAX) myco_buf_free(buf);
    myco_buf_clear(buf);
    buf->size_max = size_max;
}

static enum redis_job_outcome run_job(
    struct redis_engine *engine, struct redis_job *job, lua_CFunction body)
{
    bool failed = false;
    struct myco_locale *old_locale = myco_use_c_locale();
    reset_buffer(&engine->reply);
    engine->resp_version = 2;
    engine_reset_cjson(&engine->json);
    lua_rawgeti(engine->L, LUA_REGISTRYINDEX, engine->globals);
    lua_replace(engine->L, LUA_GLOBALSINDEX);
    engine_begin_job(engine, job);
    bool has_raised = lua_cpcall(engine->L, body, &failed) != 0;
    if (!engine->abort_reason && (has_raised || engine->reply.failed))
        engine->abort_reason = REDIS_JOB_NO_MEMORY;
    job->cpu_used_ns = engine_job_elapsed_ns(engine);
    engine->job = NULL;
    engine->is_loading = false;
    lua_settop(engine->L, 0);
    job->reply = myco_buf_unchecked_slice(&engine->reply);
    reset_buffer(&engine->scratch);
    myco_restore_locale(old_locale);
    return engine->abort_reason ? engine->abort_reason : failed ? REDIS_JOB_FAILED : REDIS_JOB_OK;
}

static enum redis_job_outcome compile_job(struct redis_engine *engine, struct redis_job *job)
{
    return run_job(engine, job, compile_script);
}

static enum redis_job_outcome run_library_load(struct redis_engine *engine, struct redis_job *job)
{
    return run_job(engine, job, load_library);
}

static enum redis_job_outcome execute_job(struct redis_engine *engine, struct redis_job *job)
{
    return run_job(engine, job, run_compiled_script);
}

static enum redis_job_outcome release_job(struct redis_engine *engine, struct redis_job *job)
{
    return run_job(engine, job, release_compiled_script);
}

static int init_state(lua_State *L)
{
    struct redis_engine *engine = engine_of(L);
    lua_pushcfunction(L, on_error);
    engine->on_error = luaL_ref(L, LUA_REGISTRYINDEX);
    lua_newtable(L);
    engine->library = luaL_ref(L, LUA_REGISTRYINDEX);
    engine_open_sandbox(L);
    return 0;
}

static void close_engine(struct redis_engine *engine)
{
    if (engine->L) lua_close(engine->L);
    myco_buf_free(&engine->scratch);
    myco_buf_free(&engine->reply);
    myco_free(engine);
}

static struct redis_engine *open_engine(size_t size_max, uint64_t seed)
{
    struct redis_engine *engine = myco_alloc(sizeof *engine);
    engine->size_max = engine->scratch.size_max = engine->reply.size_max = size_max;
    engine->rng_state = seed;
    engine->L = lua_newstate(engine_allocate, engine);
    if (engine->L && lua_cpcall(engine->L, init_state, NULL) == 0) return engine;
    close_engine(engine);
    return NULL;
}

MYCO_API extern const struct redis_engine_ops myco_redis_engine;
const struct redis_engine_ops myco_redis_engine = {.version = REDIS_ENGINE_VERSION,
    .open = open_engine,
    .close = close_engine,
    .compile = compile_job,
    .load = run_library_load,
    .run = execute_job,
    .release = release_job};
