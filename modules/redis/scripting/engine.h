/* Internals of the script engine (redis/engine/script_engine.h): a Lua 5.1 state, its libraries,
 * and the limits that abort scripts. Lua errors longjmp over C frames, which would leak memory. So
 * functions here allocate nothing themselves, and use the engine's buffers instead. */
#pragma once

#include <lauxlib.h>
#include <lua.h>
#include <stdlib.h>

#include "base/buf.h"
#include "platform/optional_result.h"
#include "redis/engine/script_engine.h"

_Static_assert(LUA_VERSION_NUM == 501,
    "Redis scripts require Lua 5.1: build this module with the Lua 5.1 headers");

/* The cjson settings that a script can change. Each script starts with the defaults. */
struct engine_cjson_settings {
    int sparse_convert, sparse_ratio, sparse_safe;
    int encode_depth, decode_depth, precision;
    int keep_buffer, encode_invalid, decode_invalid;
};

union float_bits {
    uint64_t as_u64;
    uint32_t as_u32;
    double as_double;
    float as_float;
};

struct redis_engine {
    lua_State *L;
    struct redis_job *job;               /* NULL while no job is running */
    enum redis_job_outcome abort_reason; /* REDIS_JOB_OK unless the job was aborted */
    size_t size, size_max;               /* bytes allocated by Lua */
    size_t bytes_since_clock_check;      /* bytes allocated since the time limit was last checked */
    unsigned calls_until_clock_check;    /* calls left until the clock is checked again */
    uint64_t start_ns, cpu_start_ns, next_check_ns, next_yield_ns;
    bool is_loading;       /* A library is loading, and may only register functions. */
    unsigned resp_version; /* the RESP version of the replies that the script receives */
    uint64_t rng_state;
    struct engine_cjson_settings json;
    struct myco_buf scratch; /* temporary output of one C function, which must not call Lua */
    struct myco_buf reply;   /* the job's result */
    /* Lua registry references. `globals` is the read-only proxy that scripts see. */
    int globals, run_globals, load_globals;
    int on_error, library;
};

/* ── time_and_memory_limits.c ── */

struct redis_engine *engine_of(lua_State *L);
void *engine_allocate(void *engine, void *memory, size_t old_size, size_t size); /* lua_Alloc */
void engine_begin_job(struct redis_engine *engine, struct redis_job *job);
uint64_t engine_job_elapsed_ns(const struct redis_engine *engine);
void engine_check_limits(lua_State *L); /* Raises an error if the job's time is up. */
_Noreturn int engine_abort(lua_State *L, enum redis_job_outcome reason);
struct myco_buf *engine_scratch(lua_State *L); /* Clears the buffer first. */
void engine_abort_if_buffer_failed(lua_State *L, const struct myco_buf *buf);
/* Pushes the scratch buffer as a string. Always returns 1. */
MYCO_OPTIONAL_RESULT int engine_push_scratch(lua_State *L);

/* ── sandbox.c ── */

void engine_open_sandbox(lua_State *L);
void engine_select_globals(lua_State *L, int globals); /* `run_globals` or `load_globals` */
int engine_call_original(lua_State *L); /* In a wrapper, calls the standard function. */

/* ── integers.c: wrappers of standard functions ── */

int engine_string_format(lua_State *L);
int engine_tonumber(lua_State *L);

/* ── Libraries: each engine_open function pushes its table ── */

void engine_open_redis_lua_library(lua_State *L, bool loading);
void engine_open_cjson(lua_State *L);
void engine_reset_cjson(struct engine_cjson_settings *json);
extern const luaL_Reg engine_cmsgpack_functions[], engine_struct_functions[];
extern const luaL_Reg engine_bit_functions[];
extern const luaL_Reg engine_pattern_functions[]; /* for the table `string` */

/* ── redis_call.c ── */

_Noreturn int engine_raise(lua_State *L, const char *message); /* raises { err = "ERR message" } */

/* ── register_function.c ── */

int engine_register_function(lua_State *L);

/* ── replies.c ── */

void engine_push_reply(lua_State *L, struct myco_reader *reply);
void engine_pop_and_encode_reply(lua_State *L, struct myco_buf *out); /* encodes the top value */
/* Appends text to a one-line reply, with line breaks replaced by spaces. Adds no terminator. */
void engine_write_line(struct myco_buf *out, const char *text);
/* Pushes a table's field without using its metatable, and returns the field's type. */
MYCO_OPTIONAL_RESULT int engine_push_raw_field(lua_State *L, int table, const char *name);
/* Formats a number with the fewest digits that preserve it. Integers are written in full. */
struct myco_slice engine_format_number(double number, char text[32]);
int64_t engine_to_int64(double number); /* Truncates; INT64_MIN if out of range. */
