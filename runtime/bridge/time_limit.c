/* Keeps Lua code from blocking its node. One hook enforces two limits:
 *
 * - In a node's state, each entry from C may hold the event loop for the option `lua_time`.
 *   watchdog.h installs the hook only when an entry is overdue.
 * - A guarded task, such as REPL input, always has the hook. It is suspended when its time slice
 *   ends, as if it had yielded, and is aborted at its deadline. The library's code expects other
 *   tasks to run only while it waits, so the suspension is postponed until a short call returns.
 *   During or just after a long call of the library or a long callback of C, it can happen at any
 *   instruction outside the scheduler.
 *
 * During an abort, the hook runs before every instruction. It raises an error in the user's code,
 * which therefore cannot continue after catching one. The library's code finishes its step and runs
 * its cleanup, and is interrupted only if it does not end. The scheduler is never interrupted.
 *
 * Cleanup may wait. The table `aborted` therefore maps a coroutine to its error message until none
 * of the user's functions remains on its stack. The key `true` has the most recent message. */
#include <lauxlib.h>
#include <string.h>

#include "bridge/blocked_code.h"
#include "bridge/state.h"
#include "platform/clock.h"

#define HOOK_INTERVAL_INSTRUCTIONS 10000 /* About 50 µs */
/* The time allowed in code that cannot yield, such as sort, gsub or a metamethod called from C. */
#define UNYIELDABLE_NS_MAX (250 * 1000000ull)
/* One slow step, such as a garbage collection during a require, can use up UNYIELDABLE_NS_MAX. So
 * the task is aborted only if it still cannot be paused after this many further checks. */
#define OVERDUE_CHECKS_BEFORE_ABORT 10
/* During an abort, library code gets an error after this many instructions, or a second. After
 * LIBRARY_ERRORS_MAX errors, it is treated like the user's code. */
#define LIBRARY_STEPS_MAX  200000
#define LIBRARY_ERRORS_MAX 3
/* After the end of a time slice, library code may run this many instructions before it is paused. */
#define STEPS_BEFORE_PAUSE_MAX 5000
/* A node that shuts down this soon after an abort does not wait out the whole limit again. */
#define RECENT_ABORT_NS (60 * UINT64_C(1000000000))
/* Code that gets little CPU time, because the process is starved or the code waits in C functions,
 * is aborted no sooner than this. */
#define WAITING_TICKS_MIN (5000 / MYCO__WATCHDOG_TICK_MS)

#define ABORT_MS_MAX 1e12 /* 31 years. Much longer limits would overflow as nanoseconds. */

static const char aborted_key; /* In the registry */

/* Pushes the message of an aborted coroutine, or nil. Returns whether there is one. */
MYCO_OPTIONAL_RESULT static bool push_abort_message(lua_State *L, int coroutine)
{
    coroutine = lua_absindex(L, coroutine);
    if (lua_rawgetp(L, LUA_REGISTRYINDEX, &aborted_key) == LUA_TNIL) return false;
    lua_pushvalue(L, coroutine);
    lua_rawget(L, -2);
    lua_remove(L, -2);
    return !lua_isnil(L, -1);
}

static bool is_aborted(lua_State *L)
{
    lua_pushthread(L);
    bool has_message = push_abort_message(L, -1);
    lua_pop(L, 2);
    return has_message;
}

/* Pops a key and a value, and stores them in the table of aborted coroutines. */
static void store_abort_message(lua_State *L)
{
    lua_rawgetp(L, LUA_REGISTRYINDEX, &aborted_key);
    lua_insert(L, -3);
    lua_rawset(L, -3);
    lua_pop(L, 1);
}

static void mark_aborted(struct myco__lua_state *state, lua_State *L)
{
    if (L == state->L || !state->limit.entry.has_message || is_aborted(L)) return;
    lua_pushthread(L);
    lua_pushboolean(L, true);
    push_abort_message(L, -1);
    lua_remove(L, -2);
    store_abort_message(L);
}

static bool has_user_frame(lua_State *L, lua_State *coroutine)
{
    lua_Debug frame;
    for (int level = 0; lua_getstack(coroutine, level, &frame); level++)
        if (myco__code_kind(L, &frame) == MYCO__CODE_USER) return true;
    return false;
}

/* Ends the abort of the coroutine at stack index 1 if the user's functions have all returned. */
static void unmark_if_unwound(lua_State *L)
{
    lua_State *coroutine = lua_tothread(L, 1);
    bool is_marked = push_abort_message(L, 1);
    lua_pop(L, 1);
    if (!is_marked || has_user_frame(L, coroutine)) return;
    lua_pushvalue(L, 1);
    lua_pushnil(L);
    store_abort_message(L);
}

static int append_traceback(lua_State *L)
{
    luaL_traceback(L, L, lua_tostring(L, 1), 1);
    return 1;
}

/* A hook has no call frame, so a large luaL_Buffer would mark the interrupted function's frame as
 * having a variable to close, which corrupts its results. A C function has its own frame. */
static void push_traceback(lua_State *L, const char *reason, lua_Debug *event)
{
    lua_getinfo(L, "Sl", event);
    lua_pushfstring(L, "%s:%d: %s", event->short_src, event->currentline, reason);
    lua_pushcfunction(L, append_traceback);
    lua_pushvalue(L, -2);
    lua_remove(L, lua_pcall(L, 1, 1, 0) == LUA_OK ? -2 : -1); /* The C stack may be full. */
}

static void store_first_message(struct myco__lua_state *state, lua_State *L, lua_Debug *event)
{
    state->limit.entry.has_message = true;
    lua_pushboolean(L, true);
    push_traceback(L, state->limit.entry.abort_reason, event);
    if (!state->limit.guard.task) {
        state->limit.last_abort_ns = uv_hrtime();
        MYCO_METRIC_ADD(state->metrics, LUA_ABORTS, 1);
        myco__state_log(state, MYCO_LOG_WARN, lua_tostring(L, -1));
    }
    store_abort_message(L);
}

static bool may_continue_during_abort(struct myco__lua_state *state, enum myco__code_kind kind)
{
    struct myco__time_limit *limit = &state->limit;
    if (kind != MYCO__CODE_LIBRARY) return kind == MYCO__CODE_SCHEDULER;
    if (!limit->entry.abort_reason || ++limit->entry.library_steps < LIBRARY_STEPS_MAX) return true;
    if (++limit->entry.library_errors < LIBRARY_ERRORS_MAX) limit->entry.library_steps = 0;
    return false;
}

/* Runs the hook before every instruction. Setting a hook visits each frame of the stack. */
static void keep_stepping(struct myco__lua_state *state, lua_State *L)
{
    if (lua_gethookcount(L) != 1) myco__watchdog_set_hook(&state->watchdog, L, 1);
}

static void continue_abort(struct myco__lua_state *state, lua_State *L, lua_Debug *event)
{
    keep_stepping(state, L);
    if (may_continue_during_abort(state, myco__code_kind(L, event))) return;
    if (state->limit.entry.abort_reason && !state->limit.entry.has_message)
        store_first_message(state, L, event);
    mark_aborted(state, L);
    /* Lua disables hooks in a message handler that this error would call, so a loop in the handler
     * would never end. A memory error is the only one that skips the handler. */
    myco__raise_memory_error(L);
}

static bool is_loading_library(lua_State *L)
{
    lua_Debug frame;
    for (int level = 0; lua_getstack(L, level, &frame); level++) {
        if (myco__code_kind(L, &frame) == MYCO__CODE_USER) return false;
        if (strcmp(frame.what, "main") == 0) return true;
    }
    return false;
}

static bool has_exceeded_limit(const struct myco__lua_state *state)
{
    const struct myco__time_limit *limit = &state->limit;
    const struct myco__watchdog *watchdog = &state->watchdog;
    unsigned ticks = limit->entry.charged_ticks;
    if (limit->is_stopping && limit->last_abort_ns &&
        uv_hrtime() - limit->last_abort_ns < RECENT_ABORT_NS)
        return ticks >= watchdog->overdue_ticks;
    uint64_t cpu_ticks = limit->entry.charged_cpu_ns / 1000000 / MYCO__WATCHDOG_TICK_MS;
    return ticks >= watchdog->limit_ticks &&
           (watchdog->overdue_ticks + cpu_ticks >= watchdog->limit_ticks ||
               ticks >= WAITING_TICKS_MIN);
}

/* Charges the ticks since the last call to the entry. One call charges at most the time after which
 * an entry is overdue, so a long C function alone cannot cause an abort. */
static void check_entry(struct myco__lua_state *state, lua_State *L, lua_Debug *event)
{
    struct myco__time_limit *limit = &state->limit;
    struct myco__watchdog *watchdog = &state->watchdog;
    if (myco__only_reports(watchdog)) {
        myco__report_blocked_code(L, NULL);
        return;
    }
    unsigned ticks = myco__watchdog_claim_ticks(watchdog);
    if (!ticks) return;
    if (limit->entry.abort_reason) {
        limit->entry.library_steps += LIBRARY_STEPS_MAX / (1000 / MYCO__WATCHDOG_TICK_MS);
        return;
    }
    limit->entry.held_ticks += ticks;
    uint64_t previous_cpu_ns = limit->entry.last_cpu_ns;
    limit->entry.last_cpu_ns = myco_thread_cpu_ns();
    if (is_loading_library(L)) return;
    if (previous_cpu_ns) limit->entry.charged_cpu_ns += limit->entry.last_cpu_ns - previous_cpu_ns;
    limit->entry.charged_ticks += ticks < watchdog->overdue_ticks ? ticks : watchdog->overdue_ticks;
    if (has_exceeded_limit(state)) {
        limit->entry.abort_reason = "the Lua code blocked the event loop for too long (node option "
                                    "lua_time): end its loop, or call task.yield() in it";
    } else if (limit->entry.held_ticks >= MYCO__WATCHDOG_REPORT_TICKS &&
               !limit->entry.was_reported) {
        limit->entry.was_reported = true;
        push_traceback(L, "Lua code has blocked the event loop for half a second or more", event);
        myco__state_log(state, MYCO_LOG_WARN, lua_tostring(L, -1));
        lua_pop(L, 1);
    }
}

/* Returns why the guarded task must be aborted, or NULL. */
static const char *check_guard(struct myco__time_limit *limit, bool can_pause, uint64_t now_ns)
{
    if (now_ns >= limit->guard.abort_at_ns) return "the Lua code exceeded its time limit";
    if (!can_pause && now_ns > limit->guard.slice_end_ns + UNYIELDABLE_NS_MAX &&
        myco_thread_cpu_ns() > limit->guard.cpu_deadline_ns &&
        ++limit->guard.overdue_checks > OVERDUE_CHECKS_BEFORE_ABORT)
        return "the Lua code ran for too long without yielding, in a context that cannot be "
               "paused, such as a callback from C";
    return NULL;
}

/* Suspending a task inside the scheduler would leave the ready queue half updated. In other library
 * code, it could separate a check from the wait that follows it, which loses a wake-up. */
static bool must_postpone_pause(struct myco__time_limit *limit, enum myco__code_kind kind)
{
    if (kind != MYCO__CODE_LIBRARY) return kind == MYCO__CODE_SCHEDULER;
    return ++limit->guard.steps_before_pause < STEPS_BEFORE_PAUSE_MAX;
}

/* A task cannot be paused in a callback of C. Stepping finds the end of a short one. */
static bool is_callback_short(struct myco__time_limit *limit, uint64_t now_ns)
{
    return now_ns <= limit->guard.slice_end_ns + UNYIELDABLE_NS_MAX &&
           ++limit->guard.steps_before_pause < 2 * STEPS_BEFORE_PAUSE_MAX;
}

void myco__on_limit_hook(lua_State *L, lua_Debug *event)
{
    struct myco__lua_state *state = myco__state_of(L);
    struct myco__time_limit *limit = &state->limit;
    uint64_t now_ns = limit->guard.task ? uv_hrtime() : 0;
    bool is_slice_over = limit->guard.task && now_ns >= limit->guard.slice_end_ns;
    bool is_pause_due = is_slice_over && L == limit->guard.task;
    bool can_pause = is_pause_due && lua_isyieldable(L);
    check_entry(state, L, event);
    if (is_slice_over && !limit->entry.abort_reason)
        limit->entry.abort_reason = check_guard(limit, can_pause, now_ns);
    if (limit->entry.abort_reason || is_aborted(L)) {
        continue_abort(state, L, event);
        return;
    }
    bool must_step = can_pause ? must_postpone_pause(limit, myco__code_kind(L, event))
                               : is_pause_due && is_callback_short(limit, now_ns);
    int interval = limit->guard.task ? HOOK_INTERVAL_INSTRUCTIONS : 0;
    if (must_step)
        keep_stepping(state, L);
    else
        myco__watchdog_set_hook(&state->watchdog, L, interval);
    if (state->memory.is_check_due) myco__memory_check(state, L, event);
    if (can_pause && !must_step) lua_yield(L, 0);
}

void myco__time_limit_switch(struct myco__lua_state *state, lua_State *L)
{
    atomic_store_explicit(&state->watchdog.running, L, memory_order_release);
    if (myco__watchdog_sync(&state->watchdog) || state->limit.entry.abort_reason)
        myco__watchdog_set_hook(&state->watchdog, L, 1);
}

void myco__time_limit_return(struct myco__lua_state *state, lua_State *L)
{
    myco__time_limit_switch(state, L);
    if (lua_gethook(lua_tothread(L, 1)) != myco__on_limit_hook) return;
    luaL_checkstack(L, 4, NULL);
    mark_aborted(state, L);
    unmark_if_unwound(L);
}

lua_State *myco__time_limit_enter(struct myco__lua_state *state, lua_State *L)
{
    lua_State *previous = atomic_load_explicit(&state->watchdog.running, memory_order_relaxed);
    myco__time_limit_switch(state, L);
    if (state->limit.depth++ == 0) myco__watchdog_toggle(&state->watchdog);
    return previous;
}

void myco__time_limit_leave(struct myco__lua_state *state, lua_State *previous)
{
    if (state->memory.is_collector_paused) myco__memory_resume_collector(state);
    if (--state->limit.depth == 0) {
        myco__watchdog_toggle(&state->watchdog);
        memset(&state->limit.entry, 0, sizeof state->limit.entry);
    }
    myco__time_limit_switch(state, previous);
}

static void end_abort(struct myco__time_limit *limit)
{
    limit->entry.abort_reason = NULL;
    limit->entry.has_message = false;
    limit->entry.library_steps = limit->entry.library_errors = 0;
}

/* This works once for each entry, or else finalizers could hold the loop permanently. */
void myco__time_limit_excuse(struct myco__lua_state *state)
{
    if (state->limit.entry.was_resumed) return;
    state->limit.entry.was_resumed = true;
    state->limit.entry.charged_ticks = state->watchdog.limit_ticks - state->watchdog.overdue_ticks;
    end_abort(&state->limit);
}

void myco__time_limit_explain(struct myco__lua_state *state, lua_State *L)
{
    if (!state->limit.entry.has_message && !is_aborted(L)) {
        myco__memory_count_failure(state);
        return;
    }
    if (is_aborted(L))
        lua_pushthread(L);
    else
        lua_pushboolean(L, true);
    push_abort_message(L, -1);
    lua_replace(L, -3);
    lua_pop(L, 1);
}

/* guard(task, slice_ms, abort_ms): limits the next resume of `task` to `slice_ms`, and aborts the
 * task `abort_ms` from now. guard(task) reports that the resume has returned. */
int myco__lua_set_time_slice(lua_State *L)
{
    struct myco__lua_state *state = myco__state_of(L);
    struct myco__time_limit *limit = &state->limit;
    luaL_checktype(L, 1, LUA_TTHREAD);
    limit->guard.task = NULL;
    if (lua_isnone(L, 2)) {
        end_abort(limit);
        unmark_if_unwound(L);
        return 0;
    }
    lua_Number slice_ms = luaL_checknumber(L, 2), abort_ms = luaL_checknumber(L, 3);
    uint64_t now_ns = uv_hrtime();
    limit->guard.task = lua_tothread(L, 1);
    limit->guard.slice_end_ns = now_ns + (uint64_t)(slice_ms * 1e6);
    limit->guard.cpu_deadline_ns =
        myco_thread_cpu_ns() + (uint64_t)(slice_ms * 1e6) + UNYIELDABLE_NS_MAX;
    limit->guard.overdue_checks = limit->guard.steps_before_pause = 0;
    if (abort_ms > ABORT_MS_MAX) abort_ms = ABORT_MS_MAX;
    limit->guard.abort_at_ns = now_ns + (uint64_t)(abort_ms > 0 ? abort_ms * 1e6 : 0);
    myco__watchdog_set_hook(&state->watchdog, limit->guard.task,
        push_abort_message(L, 1) ? 1 : HOOK_INTERVAL_INSTRUCTIONS);
    return 0;
}

/* is_loop_held(): returns true once Lua has run for so long that the event loop should iterate. */
static int push_is_loop_held(lua_State *L)
{
    const struct myco__lua_state *state = lua_touserdata(L, lua_upvalueindex(1));
    const struct myco__watchdog *watchdog = &state->watchdog;
    lua_pushboolean(L, myco__watchdog_is_slow(watchdog) && !myco__only_reports(watchdog));
    return 1;
}

/* abort_caller(message): aborts the user's code in this coroutine, which has waited for an aborted
 * task. Returns false if there is no such code. */
static int abort_caller(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TSTRING);
    bool has_caller = has_user_frame(L, L);
    if (has_caller) {
        lua_pushthread(L);
        lua_pushvalue(L, 1);
        store_abort_message(L);
        myco__watchdog_set_hook(&myco__state_of(L)->watchdog, L, 1);
    }
    lua_pushboolean(L, has_caller);
    return 1;
}

void myco__time_limit_register(lua_State *L)
{
    lua_pushcfunction(L, abort_caller);
    lua_setfield(L, -2, "abort_caller");
    lua_pushlightuserdata(L, myco__state_of(L));
    lua_pushcclosure(L, push_is_loop_held, 1);
    lua_setfield(L, -2, "is_loop_held");
    myco__push_weak_table(L, &aborted_key);
    lua_setfield(L, -2, "aborted");
}
