/* Limits the memory of a Lua state, and collects its garbage on demand. See lua_memory.c. */
#pragma once

#include <lua.h>
#include <stdbool.h>
#include <stdint.h>
#include <uv.h>

/* The Lua memory limit is enforced only inside a protected call, where a failed allocation can be
 * caught. luv allocates callback arguments outside one, so those may exceed the limit. Once usage
 * also exceeds the reserve, luv callbacks are skipped. */
#define MYCO_LUA_MEMORY_MAX           (256u * 1024 * 1024)
#define MYCO_LUA_BYTES_OVER_LIMIT_MAX (64u * 1024 * 1024)

struct myco__lua_state;

struct myco__lua_memory {
    bool is_check_due;        /* The hook must call myco__memory_check() */
    bool is_collector_paused; /* A stack has reached its limit in this entry from C */
    bool is_pushing_result;   /* The result of a call is being converted to Lua values */
    unsigned failed_checks;   /* Consecutive collections that left the state above its limit */
    uint64_t next_check_ns;   /* Until then, a check that keeps failing does not collect again */
    uint64_t last_failure_ns; /* When Lua code last ran out of memory, or 0 */
    struct {                  /* The incremental collection. Only a node's state has one. */
        uv_timer_t *timer;
        unsigned cycles_left;
        unsigned entry; /* The watchdog's count of entries after the last collection */
        uint64_t spent_ns, next_start_ns;
    } collection;
};

/* The lua_Alloc function of a state, which is its `data`. */
void *myco__memory_allocate(void *data, void *memory, size_t old_size, size_t new_size);
/* Call it at the end of an entry from C if `is_collector_paused` is set. */
void myco__memory_resume_collector(struct myco__lua_state *state);
/* Called by the hook. Raises an error in the user's code if the state is above its limit. */
void myco__memory_check(struct myco__lua_state *state, lua_State *L, lua_Debug *event);
/* Raises the same error as a failed allocation, for which Lua calls no message handler. */
void myco__raise_memory_error(lua_State *L);
void myco__memory_count_failure(struct myco__lua_state *state);
/* Starts to collect all garbage in short steps, unless a collection ran recently. */
void myco__memory_collect(struct myco__lua_state *state);
/* health(): returns {memory, memory_max, is_full, out_of_memory_ago_ms, aborted_ago_ms}. */
int myco__lua_health(lua_State *L);
