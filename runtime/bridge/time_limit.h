/* Limits how long Lua code holds the event loop. See time_limit.c. */
#pragma once

#include <lua.h>
#include <stdbool.h>
#include <stdint.h>

struct myco__lua_state;

struct myco__time_limit {
    struct {                      /* The outermost entry from C into Lua */
        const char *abort_reason; /* Set once its code is being aborted */
        bool has_message;         /* That abort's message is in the table of aborted coroutines */
        bool was_reported, was_resumed;
        unsigned held_ticks, charged_ticks;
        uint64_t charged_cpu_ns, last_cpu_ns;   /* Thread CPU time, measured once it is overdue */
        unsigned library_steps, library_errors; /* Of library code during the abort */
    } entry;
    struct { /* The guarded task that is running */
        lua_State *task;
        uint64_t slice_end_ns, abort_at_ns;
        uint64_t cpu_deadline_ns;    /* When the task must be paused, in thread CPU time */
        unsigned overdue_checks;     /* Failed attempts to pause the task after `cpu_deadline_ns` */
        unsigned steps_before_pause; /* Checks since the slice ended */
    } guard;
    unsigned depth;                            /* Nesting depth of entries */
    uint64_t last_abort_ns;                    /* When an entry last exceeded the limit, or 0 */
    bool is_stopping;                          /* The node is shutting down */
    lua_CFunction resume, close, setmetatable; /* The originals of watched_functions.c */
};

/* Call these around each entry from C into Lua. Pass the result of the first to the second. */
lua_State *myco__time_limit_enter(struct myco__lua_state *state, lua_State *L);
void myco__time_limit_leave(struct myco__lua_state *state, lua_State *previous);
/* Records that `L` runs from now on. */
void myco__time_limit_switch(struct myco__lua_state *state, lua_State *L);
/* Call after `L` has resumed or closed the coroutine at stack index 1. */
void myco__time_limit_return(struct myco__lua_state *state, lua_State *L);
/* Lets the code that a finalizer interrupted continue after that finalizer was aborted. */
void myco__time_limit_excuse(struct myco__lua_state *state);
/* Call when `L` has caught LUA_ERRMEM, which is on top of its stack. If that was an abort, replaces
 * it with the abort's message. */
void myco__time_limit_explain(struct myco__lua_state *state, lua_State *L);
int myco__lua_set_time_slice(lua_State *L); /* Implements guard(). */
/* Adds is_loop_held(), abort_caller() and the table `aborted` to the table on top of the stack. */
void myco__time_limit_register(lua_State *L);

/* Replaces the standard functions that must cooperate with the watchdog (watched_functions.c). */
void myco__replace_watched_functions(lua_State *L);
