/* See blocked_code.h. */
#include "bridge/blocked_code.h"

#include <lauxlib.h>
#include <stdio.h>
#include <string.h>

#include "bridge/state.h"

#define SEARCHED_FRAMES_MAX 100

static const char report_key; /* In the registry */
static struct myco__blocked_code_reporter reporter = {myco__report_blocked_code};

int myco__lua_watch_code(lua_State *L)
{
    struct myco__lua_state *state = myco__state_of(L);
    luaL_checktype(L, 1, LUA_TFUNCTION);
    if (state->watchdog.limit_ticks) return 0;
    lua_settop(L, 1);
    lua_rawsetp(L, LUA_REGISTRYINDEX, &report_key);
    lua_pushlightuserdata(L, &reporter);
    lua_setfield(L, LUA_REGISTRYINDEX, MYCO__BLOCKED_CODE_REPORTER);
    int rc = myco__watchdog_start(&state->watchdog, MYCO__NO_TIME_LIMIT, state->log);
    if (rc) return luaL_error(L, "cannot start the watchdog thread: %s", strerror(rc));
    myco__replace_os_execute(L); /* system() would make the whole process ignore SIGINT. */
    myco__replace_watched_functions(L);
    myco__time_limit_switch(state, L);
    return 0;
}

/* Finds the innermost frame of the user's code, or else the innermost frame. */
static bool find_blocking_frame(lua_State *L, lua_Debug *frame)
{
    for (int level = 0; level < SEARCHED_FRAMES_MAX && lua_getstack(L, level, frame); level++)
        if (myco__code_kind(L, frame) == MYCO__CODE_USER) return true;
    return lua_getstack(L, 0, frame);
}

static int protected_report(lua_State *L)
{
    lua_rawgetp(L, LUA_REGISTRYINDEX, &report_key);
    lua_pushstring(L, lua_touserdata(L, 1));
    lua_call(L, 1, 0);
    return 0;
}

void myco__report_blocked_code(lua_State *L, const char *location)
{
    struct myco__lua_state *state = myco__state_of(L);
    if (!state || !myco__only_reports(&state->watchdog)) return;
    if (!myco__watchdog_claim_ticks(&state->watchdog) || state->limit.entry.was_reported) return;
    state->limit.entry.was_reported = true;
    char text[LUA_IDSIZE + 16] = "?";
    lua_Debug frame;
    if (location)
        snprintf(text, sizeof text, "%s", location);
    else if (find_blocking_frame(L, &frame) && lua_getinfo(L, "Sl", &frame))
        snprintf(text, sizeof text, "%s:%d", frame.short_src, frame.currentline);
    lua_pushcfunction(L, protected_report);
    lua_pushlightuserdata(L, text);
    /* A Lua error is logged, and must not reach the interrupted code. */
    (void)myco__state_call(state, L, 1, 0, NULL);
}
