/* Interrupts Lua code that runs for too long. An instruction-counting hook would slow down all
 * code, so a thread checks the clock instead, and installs the hook only after a deadline has
 * passed. The process has one such thread while any state is watched, and it sleeps when no code
 * runs. */
#pragma once

#include <lua.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/list.h"

struct myco__watchdog_entry {
    struct myco_list link;
    lua_State *L;
    lua_Hook hook;                /* Called every 1,000 instructions after the deadline. */
    _Atomic uint64_t deadline_ns; /* The running code's deadline; 0 when idle. */
    atomic_bool is_overdue;
    unsigned fork_count; /* Reveals an entry that a child has inherited. */
};

/* Starts to watch a Lua state. Set the entry's `L` and `hook` first. May fail with ENOMEM. */
int myco__watchdog_add(struct myco__watchdog_entry *watched);
void myco__watchdog_remove(struct myco__watchdog_entry *watched);

void myco__watchdog_arm(struct myco__watchdog_entry *watched, uint64_t deadline_ns);
void myco__watchdog_disarm(struct myco__watchdog_entry *watched);

/* Blocks the allocator while the watchdog sets a Lua hook, so no call frame is freed meanwhile. */
void myco__watchdog_wait_for_check(void);
static inline void myco__watchdog_yield(struct myco__watchdog_entry *watched)
{
    if (atomic_load_explicit(&watched->is_overdue, memory_order_relaxed))
        myco__watchdog_wait_for_check();
}
