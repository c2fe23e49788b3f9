/* Reports Lua code that blocks a thread that runs workflows. Such a state has a watchdog, but no
 * time limit: the code may only be slow, so it is never suspended or aborted. */
#pragma once

#include "bridge/watchdog.h"

#define MYCO__NO_TIME_LIMIT 0 /* The `limit_ms` of a watchdog that only reports */
#define MYCO__BLOCKED_TICKS (10000 / MYCO__WATCHDOG_TICK_MS)

static inline bool myco__only_reports(const struct myco__watchdog *watchdog)
{
    return watchdog->overdue_ticks == MYCO__BLOCKED_TICKS;
}

/* watch_code(report): calls report("FILE:LINE") once for each entry that lasts 10 s. That call
 * interrupts the blocking code, so `report` must do nothing but log or send a message. */
int myco__lua_watch_code(lua_State *L);

/* Makes that report if it is due. `location` is NULL for the code that runs on `L`. */
void myco__report_blocked_code(lua_State *L, const char *location);

/* A native module cannot link to that function, so watch_code() puts it into the registry. */
#define MYCO__BLOCKED_CODE_REPORTER "mycorrizal.blocked_code_reporter"
struct myco__blocked_code_reporter {
    void (*report)(lua_State *L, const char *location);
};
