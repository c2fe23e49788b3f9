/* Aborts scripts that exceed their time or memory limit. It limits CPU time, so that a loaded
 * machine does not abort short scripts. Reading the CPU clock costs a system call, so the wall
 * clock is checked first: in a hook on each call and every 100 instructions, in the allocator, and
 * in C functions that can run long.
 *
 * To abort a script, the allocator fails all its allocations. That error bypasses the handlers of
 * xpcall(), and a script that catches it gets it again at the next instruction. */
#include <time.h>

#include "base/mem.h"
#include "platform/clock.h"
#include "redis/scripting/engine.h"

#define INSTRUCTIONS_PER_HOOK    100
#define CALLS_BEFORE_CLOCK_CHECK 5 /* The first hook calls skip the costly clock check. */
/* The time limit is checked after every CHECK_BYTES allocated, and each allocation adds this. Lua
 * 5.1 hashes only part of a long string, so creating one may compare it with many others. */
#define ALLOCATION_COST_BYTES (CHECK_BYTES / 8)
#define CHECK_BYTES           (256u * 1024)
#define YIELD_INTERVAL_NS     2000000 /* time between the yields of a slow script */
#define WALL_TIMED_NS         500000 /* A script's first 0.5 ms count as wall time, the rest as CPU. */

struct redis_engine *engine_of(lua_State *L)
{
    void *engine;
    lua_getallocf(L, &engine);
    return engine;
}

uint64_t engine_job_elapsed_ns(const struct redis_engine *engine)
{
    if (engine->cpu_start_ns) return WALL_TIMED_NS + myco_thread_cpu_ns() - engine->cpu_start_ns;
    uint64_t spent_ns = myco_os_monotonic_ns() - engine->start_ns;
    return spent_ns < WALL_TIMED_NS ? spent_ns : WALL_TIMED_NS;
}

static void yield_or_check_time_limit(struct redis_engine *engine)
{
    uint64_t current_ns = myco_os_monotonic_ns();
    engine->bytes_since_clock_check = 0;
    if (!engine->job || engine->abort_reason) return;
    struct redis_script_host *host = engine->job->host;
    if (host && host->yield && current_ns >= engine->next_yield_ns) {
        if (!host->yield(host)) engine->abort_reason = REDIS_JOB_TIMEOUT;
        engine->next_yield_ns = myco_os_monotonic_ns() + YIELD_INTERVAL_NS;
    }
    if (current_ns < engine->next_check_ns) return;
    if (!engine->cpu_start_ns) engine->cpu_start_ns = myco_thread_cpu_ns();
    uint64_t spent_ns = engine_job_elapsed_ns(engine);
    if (spent_ns >= engine->job->cpu_limit_ns)
        engine->abort_reason = REDIS_JOB_TIMEOUT;
    else
        engine->next_check_ns = current_ns + (engine->job->cpu_limit_ns - spent_ns);
}

void *engine_allocate(void *data, void *memory, size_t old_size, size_t size)
{
    struct redis_engine *engine = data;
    if (size == 0) {
        myco_free(memory);
        engine->size -= old_size;
        return NULL;
    }
    if (size > old_size) {
        engine->bytes_since_clock_check += size - old_size + ALLOCATION_COST_BYTES;
        if (engine->bytes_since_clock_check > CHECK_BYTES) yield_or_check_time_limit(engine);
        if (!engine->abort_reason && size - old_size > engine->size_max - engine->size)
            engine->abort_reason = REDIS_JOB_NO_MEMORY;
        if (engine->abort_reason) return NULL;
    }
    void *resized = myco_try_realloc(memory, size);
    if (!resized && size > old_size) {
        engine->abort_reason = REDIS_JOB_NO_MEMORY;
        return NULL;
    }
    engine->size += size - old_size;
    return resized ? resized : memory;
}

static void on_lua_hook(lua_State *L, lua_Debug *activation)
{
    struct redis_engine *engine = engine_of(L);
    if (activation->event == LUA_HOOKCALL && engine->calls_until_clock_check &&
        !engine->abort_reason)
        engine->calls_until_clock_check--;
    else
        engine_check_limits(L);
}

_Noreturn int engine_abort(lua_State *L, enum redis_job_outcome reason)
{
    struct redis_engine *engine = engine_of(L);
    if (!engine->abort_reason) engine->abort_reason = reason;
    lua_sethook(L, on_lua_hook, LUA_MASKCOUNT, 1);
    lua_newuserdata(L, 1);
    abort(); /* The allocator now refuses all memory, so Lua has raised an error. */
}

void engine_check_limits(lua_State *L)
{
    struct redis_engine *engine = engine_of(L);
    yield_or_check_time_limit(engine);
    if (engine->abort_reason) engine_abort(L, engine->abort_reason);
}

void engine_begin_job(struct redis_engine *engine, struct redis_job *job)
{
    engine->job = job;
    engine->start_ns = myco_os_monotonic_ns();
    engine->next_check_ns = engine->start_ns + WALL_TIMED_NS;
    engine->next_yield_ns = engine->start_ns + YIELD_INTERVAL_NS;
    engine->cpu_start_ns = 0;
    engine->calls_until_clock_check = CALLS_BEFORE_CLOCK_CHECK;
    lua_sethook(engine->L, on_lua_hook, LUA_MASKCALL | LUA_MASKCOUNT, INSTRUCTIONS_PER_HOOK);
}

struct myco_buf *engine_scratch(lua_State *L)
{
    struct myco_buf *scratch = &engine_of(L)->scratch;
    myco_buf_clear(scratch);
    return scratch;
}

void engine_abort_if_buffer_failed(lua_State *L, const struct myco_buf *buf)
{
    struct redis_engine *engine = engine_of(L);
    if (buf->failed) engine_abort(L, REDIS_JOB_NO_MEMORY);
    engine->bytes_since_clock_check += CHECK_BYTES / 256; /* checks the limits every 256 calls */
    if (engine->bytes_since_clock_check > CHECK_BYTES) engine_check_limits(L);
}

int engine_push_scratch(lua_State *L)
{
    const struct myco_buf *scratch = &engine_of(L)->scratch;
    engine_abort_if_buffer_failed(L, scratch);
    lua_pushlstring(L, scratch->size ? (const char *)scratch->data : "", scratch->size);
    return 1;
}
