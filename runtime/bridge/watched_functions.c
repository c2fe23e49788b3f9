/* The standard functions that a node's Lua state replaces, so that time_limit.c can interrupt all
 * code. They behave like the originals. blocked_code.c needs the first two kinds.
 *
 * - The coroutine functions record which coroutine runs.
 * - pcall() and xpcall() synchronize with the watchdog, and report an abort with its own message.
 * - Lua disables hooks during a finalizer. So setmetatable() gives a table with __gc a sentinel,
 *   which is collected with the table, and calls __gc on a coroutine of its own. */
#include <lauxlib.h>

#include "bridge/blocked_code.h"
#include "bridge/state.h"
#include "sandbox/lua_values.h"

#define SENTINEL_METATABLE "mycorrizal.sentinel"
/* A recursion through pcall() catches no errors deeper than this, because unwinding it is quadratic.
 * It is recognized by the number of protected calls among the innermost frames. */
#define CATCH_DEPTH_MAX      5000
#define RECURSION_FRAMES     400
#define RECURSION_PCALLS_MIN 4

static const char sentinels_key; /* In the registry, for a map from each table to its sentinel */

static struct myco__lua_state *state_of(lua_State *L)
{
    return *(struct myco__lua_state **)lua_getextraspace(L);
}

static int watched_pcall(lua_State *L);
static int watched_xpcall(lua_State *L);

static bool is_deep_protected_recursion(lua_State *L)
{
    lua_Debug frame;
    unsigned count = 0;
    if (!lua_getstack(L, CATCH_DEPTH_MAX, &frame)) return false;
    for (int level = 0; level < RECURSION_FRAMES && lua_getstack(L, level, &frame); level++) {
        lua_getinfo(L, "f", &frame);
        lua_CFunction function = lua_tocfunction(L, -1);
        lua_pop(L, 1);
        count += function == watched_pcall || function == watched_xpcall;
        if (count == RECURSION_PCALLS_MIN) return true;
    }
    return false;
}

/* The stack has the message handler, if any, then `true`, and then the results or the error. */
static int finish_protected_call(lua_State *L, int status, lua_KContext handler_count)
{
    if (status != LUA_OK && status != LUA_YIELD) {
        if (is_deep_protected_recursion(L)) return lua_error(L);
        if (status == LUA_ERRMEM) myco__time_limit_explain(state_of(L), L);
        lua_pushboolean(L, false);
        lua_replace(L, (int)handler_count + 1);
    }
    return lua_gettop(L) - (int)handler_count;
}

static int start_protected_call(lua_State *L, int handler_count)
{
    lua_pushboolean(L, true);
    lua_insert(L, handler_count + 1);
    myco__watchdog_sync(&state_of(L)->watchdog);
    int status = lua_pcallk(L, lua_gettop(L) - handler_count - 2, LUA_MULTRET, handler_count,
        handler_count, finish_protected_call);
    return finish_protected_call(L, status, handler_count);
}

static int watched_pcall(lua_State *L)
{
    luaL_checkany(L, 1);
    return start_protected_call(L, 0);
}

static int watched_xpcall(lua_State *L)
{
    luaL_checktype(L, 2, LUA_TFUNCTION);
    lua_pushvalue(L, 1);
    lua_copy(L, 2, 1);
    lua_replace(L, 2);
    return start_protected_call(L, 1);
}

static int run_in_coroutine(lua_State *L, lua_CFunction original)
{
    struct myco__lua_state *state = state_of(L);
    myco__time_limit_switch(state, lua_tothread(L, 1));
    int result_count = original(L);
    myco__time_limit_return(state, L);
    return result_count;
}

static int watched_resume(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTHREAD);
    lua_State *coroutine = lua_tothread(L, 1);
    bool was_alive = lua_status(coroutine) != LUA_ERRMEM;
    int result_count = run_in_coroutine(L, state_of(L)->limit.resume);
    if (was_alive && lua_status(coroutine) == LUA_ERRMEM) myco__time_limit_explain(state_of(L), L);
    return result_count;
}

static int watched_close(lua_State *L)
{
    lua_Debug frame;
    luaL_checktype(L, 1, LUA_TTHREAD);
    lua_State *coroutine = lua_tothread(L, 1);
    /* Hooks stay disabled in a coroutine that a hook has ended, so it must run no more code. */
    if (lua_status(coroutine) == LUA_ERRMEM && lua_gethook(coroutine) == myco__on_limit_hook) {
        lua_pushboolean(L, false);
        lua_pushliteral(L, "the coroutine was aborted, so its variables cannot be closed");
        return 2;
    }
    bool is_active = lua_status(coroutine) == LUA_OK && lua_getstack(coroutine, 0, &frame);
    lua_CFunction original = state_of(L)->limit.close;
    return is_active ? original(L) /* It raises an error. */ : run_in_coroutine(L, original);
}

static int call_wrapped_coroutine(lua_State *L)
{
    lua_State *coroutine = lua_tothread(L, lua_upvalueindex(1));
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_insert(L, 1);
    int result_count = watched_resume(L);
    if (lua_toboolean(L, -result_count)) return result_count - 1;
    int status = lua_status(coroutine);
    if (status != LUA_OK && status != LUA_YIELD)
        (void)watched_close(L); /* It pushes the final error. */
    if (status == LUA_ERRMEM) {
        lua_settop(L, 3); /* The coroutine, `false` and the original error */
    } else if (lua_type(L, -1) == LUA_TSTRING) {
        luaL_where(L, 1);
        lua_insert(L, -2);
        lua_concat(L, 2);
    }
    return lua_error(L);
}

static int watched_wrap(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TFUNCTION);
    lua_State *coroutine = lua_newthread(L);
    lua_pushvalue(L, 1);
    lua_xmove(L, coroutine, 1);
    lua_pushcclosure(L, call_wrapped_coroutine, 1);
    return 1;
}

static int finalize_sentinel(lua_State *L)
{
    struct myco__lua_state *state = state_of(L);
    lua_rawgetp(L, LUA_REGISTRYINDEX, &sentinels_key);
    lua_getiuservalue(L, 1, 1);
    lua_pushvalue(L, 3);
    lua_pushnil(L);
    lua_rawset(L, 2); /* The finalizer may register the table again. */
    lua_State *coroutine = lua_newthread(L);
    if (luaL_getmetafield(L, 3, "__gc") == LUA_TNIL) return 0;
    lua_pushvalue(L, 3);
    lua_xmove(L, coroutine, 2);
    bool was_aborting = state->limit.entry.abort_reason != NULL;
    /* A Lua error is logged, and no caller waits for it. */
    (void)myco__state_call(state, coroutine, 1, 0, NULL);
    if (!was_aborting && state->limit.entry.abort_reason) myco__time_limit_excuse(state);
    return 0;
}

/* Gives the table at index 1 a sentinel, unless it has one. */
static void add_sentinel(lua_State *L)
{
    lua_rawgetp(L, LUA_REGISTRYINDEX, &sentinels_key);
    lua_pushvalue(L, 1);
    if (lua_rawget(L, -2) != LUA_TNIL) return;
    lua_pushvalue(L, 1);
    lua_newuserdatauv(L, 0, 1);
    lua_pushvalue(L, 1);
    lua_setiuservalue(L, -2, 1);
    luaL_setmetatable(L, SENTINEL_METATABLE);
    lua_rawset(L, -4);
}

/* Its upvalue is the string "__gc". */
static int watched_setmetatable(lua_State *L)
{
    lua_CFunction original = state_of(L)->limit.setmetatable;
    if (!lua_istable(L, 2)) return original(L);
    lua_pushvalue(L, lua_upvalueindex(1));
    if (lua_rawget(L, 2) == LUA_TNIL || !lua_istable(L, 1) ||
        luaL_getmetafield(L, 1, "__metatable") != LUA_TNIL)
        return original(L);
    int finalizer = lua_gettop(L);
    add_sentinel(L);
    /* Lua looks for __gc only at this moment, so hiding it prevents a second call. */
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_pushnil(L);
    lua_rawset(L, 2);
    lua_pushvalue(L, 2);
    lua_setmetatable(L, 1);
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_pushvalue(L, finalizer);
    lua_rawset(L, 2);
    lua_settop(L, 1);
    return 1;
}

/* Replaces a field of the table below the function on top of the stack. Returns the original. */
static lua_CFunction replace_function(lua_State *L, const char *name)
{
    lua_getfield(L, -2, name);
    lua_CFunction original = lua_tocfunction(L, -1);
    lua_pop(L, 1);
    lua_setfield(L, -2, name);
    return original;
}

void myco__replace_watched_functions(lua_State *L)
{
    struct myco__lua_state *state = myco__state_of(L);
    myco__push_weak_table(L, &sentinels_key);
    luaL_newmetatable(L, SENTINEL_METATABLE);
    myco__set_function_field(L, "__gc", finalize_sentinel);
    lua_pushglobaltable(L);
    myco__set_function_field(L, "pcall", watched_pcall);
    myco__set_function_field(L, "xpcall", watched_xpcall);
    if (!myco__only_reports(&state->watchdog)) {
        lua_pushliteral(L, "__gc");
        lua_pushcclosure(L, watched_setmetatable, 1);
        state->limit.setmetatable = replace_function(L, "setmetatable");
    }
    lua_getfield(L, -1, "coroutine");
    myco__set_function_field(L, "wrap", watched_wrap);
    lua_pushcfunction(L, watched_resume);
    state->limit.resume = replace_function(L, "resume");
    lua_pushcfunction(L, watched_close);
    state->limit.close = replace_function(L, "close");
    lua_pop(L, 4);
}
