/* Notices Lua code that holds the event loop, and makes it run myco__on_limit_hook().
 *
 * A permanent count hook would slow down all code. Instead, a thread checks at each tick whether
 * the same entry from C into Lua is still running. Once that entry is overdue, each tick installs
 * the hook on the running coroutine, and the hook removes itself. The thread sleeps while no Lua
 * code runs. It counts ticks and not time, so a pause of the process counts for nothing.
 *
 * lua_sethook() writes to the coroutine's call frames. While an entry is overdue, the loop thread
 * therefore calls myco__watchdog_sync() before it frees memory or starts a protected call, whose
 * frame stores its error handler where a Lua function's frame has the flag for hooks.
 *
 * Call all functions on the state's thread. */
#pragma once

#include <lua.h>
#include <stdatomic.h>

#include "base/log.h"
#include "platform/optional_result.h"
#include "platform/thread.h"

#define MYCO__WATCHDOG_TICK_MS      100
#define MYCO__WATCHDOG_REPORT_TICKS 5 /* A node that is blocked for this long loses its lease. */

struct myco__watchdog {
    struct myco_log *log;
    unsigned limit_ticks;   /* 0 if the state is not watched */
    unsigned overdue_ticks; /* After this many ticks, an entry is overdue */
    myco_thread thread;
    _Atomic(lua_State *) running;
    atomic_uint entry;      /* Counts the starts and ends of entries, so it is odd during one */
    atomic_uint slow_entry; /* The last entry that lasted a whole tick */
    atomic_bool is_overdue, is_sleeping;
    myco_mutex lock; /* Guards the remaining fields */
    myco_cond wake;
    bool is_closed;
    unsigned unclaimed_ticks; /* Ticks of `slow_entry` since the hook last ran */
    struct {                  /* Another hook that ours has displaced, such as a debugger's */
        lua_State *L;
        lua_Hook hook;
        int mask, count;
    } displaced;
};

/* Starts to watch. Returns 0 or an errno value. */
int myco__watchdog_start(struct myco__watchdog *watchdog, unsigned limit_ms, struct myco_log *log);
void myco__watchdog_stop(struct myco__watchdog *watchdog);
/* Call at the start and at the end of each outermost entry. */
void myco__watchdog_toggle(struct myco__watchdog *watchdog);
/* Returns whether the current entry has lasted a whole tick. */
bool myco__watchdog_is_slow(const struct myco__watchdog *watchdog);
/* Returns the current entry's ticks since the last call. */
unsigned myco__watchdog_claim_ticks(struct myco__watchdog *watchdog);
/* Makes `L` run the hook after every `count` instructions, or with 0, removes the hook. */
void myco__watchdog_set_hook(struct myco__watchdog *watchdog, lua_State *L, int count);

/* Waits until the thread has left the call frames. Returns whether the hook is due. */
bool myco__watchdog_wait(struct myco__watchdog *watchdog);
MYCO_OPTIONAL_RESULT static inline bool myco__watchdog_sync(struct myco__watchdog *watchdog)
{
    return atomic_load_explicit(&watchdog->is_overdue, memory_order_relaxed) &&
           myco__watchdog_wait(watchdog);
}

void myco__on_limit_hook(lua_State *L, lua_Debug *event); /* See time_limit.c. */
