/* Keeps REPL code from blocking its node: its task is suspended when its time slice ends, as if it
 * had yielded, and is aborted at its deadline. Other tasks are not guarded, because this needs a
 * slow count hook. A coroutine that inherited the hook removes it if no task is being guarded. */
#include <lauxlib.h>
#include <string.h>

#include "bridge/state.h"
#include "platform/clock.h"

#define HOOK_INTERVAL_INSTRUCTIONS 10000 /* About 50 µs */
/* The time allowed in code that cannot yield, such as sort, gsub or a metamethod called from C. */
#define UNYIELDABLE_NS_MAX (250 * 1000000ull)
/* One slow step, such as a garbage collection during a require, can use up UNYIELDABLE_NS_MAX. So
 * the task is aborted only if it still cannot be paused after this many further checks. */
#define OVERDUE_CHECKS_BEFORE_ABORT 10

/* Returns true if the hook interrupted the scheduler. Suspending a task there would leave the ready
 * queue half updated, and no task would run again. */
static bool is_in_scheduler(lua_State *L, lua_Debug *event)
{
    lua_getinfo(L, "S", event);
    return event->source[0] == '@' && (strstr(event->source, "mycorrizal/task.lua") ||
                                          strstr(event->source, "mycorrizal/io/loop.lua"));
}

static void on_count_hook(lua_State *L, lua_Debug *event)
{
    struct myco__lua_state *state = myco__state_of(L);
    uint64_t now_ns = uv_hrtime();
    if (!state->guard.task) {
        lua_sethook(L, NULL, 0, 0);
        return;
    }
    if (now_ns < state->guard.slice_end_ns) return;
    if (now_ns >= state->guard.abort_at_ns) {
        lua_sethook(L, on_count_hook, LUA_MASKCOUNT, 1); /* Raise again if pcall catches this. */
        luaL_error(L, "the Lua code exceeded its time limit");
    }
    if (L == state->guard.task && lua_isyieldable(L)) {
        if (is_in_scheduler(L, event)) /* Yield only once the task has left the scheduler's code. */
            lua_sethook(L, on_count_hook, LUA_MASKCOUNT, 1);
        else
            lua_yield(L, 0);
        return;
    }
    if (now_ns > state->guard.slice_end_ns + UNYIELDABLE_NS_MAX &&
        myco_thread_cpu_ns() > state->guard.cpu_deadline_ns &&
        ++state->guard.overdue_checks > OVERDUE_CHECKS_BEFORE_ABORT) {
        lua_sethook(L, on_count_hook, LUA_MASKCOUNT, 1);
        luaL_error(L, "the Lua code ran for too long without yielding, in a context that cannot be "
                      "paused, such as a callback from C");
    }
}

/* guard(task, slice_ms, abort_ms): limits the next resume of `task` to `slice_ms`, and aborts the
 * task `abort_ms` from now. guard() without arguments reports that the resume has returned. */
int myco__lua_set_time_slice(lua_State *L)
{
    struct myco__lua_state *state = myco__state_of(L);
    state->guard.task = NULL;
    if (lua_isnone(L, 1)) return 0;
    luaL_checktype(L, 1, LUA_TTHREAD);
    lua_Number slice_ms = luaL_checknumber(L, 2), abort_ms = luaL_checknumber(L, 3);
    uint64_t now_ns = uv_hrtime();
    state->guard.task = lua_tothread(L, 1);
    state->guard.slice_end_ns = now_ns + (uint64_t)(slice_ms * 1e6);
    state->guard.cpu_deadline_ns =
        myco_thread_cpu_ns() + (uint64_t)(slice_ms * 1e6) + UNYIELDABLE_NS_MAX;
    state->guard.overdue_checks = 0;
    state->guard.abort_at_ns = now_ns + (uint64_t)(abort_ms > 0 ? abort_ms * 1e6 : 0);
    lua_sethook(state->guard.task, on_count_hook, LUA_MASKCOUNT, HOOK_INTERVAL_INSTRUCTIONS);
    return 0;
}
