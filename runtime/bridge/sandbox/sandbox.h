/* A Lua state that can reach only pure functions: no I/O, clock, randomness, addresses or garbage
 * collector. Instructions and long-running library functions are charged to a budget, and memory is
 * limited. Each use gets a new state, so that nothing persists from one evaluation to the next. */
#pragma once

#include <lua.h>

#include "base/buf.h"

#define MYCO_SANDBOX_INSTRUCTIONS_MAX  2000000            /* Instructions; a few milliseconds */
#define MYCO_SANDBOX_MEMORY_MAX        (16 * 1024 * 1024) /* Bytes in use at any one time */
#define MYCO_SANDBOX_ALLOC_TOTAL_MAX   (64 * 1024 * 1024) /* Total allocated, to limit copying */
#define MYCO_SANDBOX_STRING_MAX        (16 * 1024)        /* Limits the cost of comparing strings */
#define MYCO_SANDBOX_SOURCE_BYTES_MAX  (64 * 1024)
#define MYCO_SANDBOX_RESULT_VALUES_MAX (256 * 1024) /* Values in one policy result */
/* The size of an entry processor's input, and of its result. See myco__msgpack_push_bounded(). */
#define MYCO_SANDBOX_PROCESSOR_COST_MAX (256 * 1024)
/* The CPU time limit. The instruction budget is the same on all machines, but does not account for
 * slow instructions, such as comparing two long strings. */
#define MYCO_SANDBOX_CPU_LIMIT_MS      5
#define MYCO_SANDBOX_NS_PER_INPUT_ITEM 10000 /* Additional time for each item of the input */
/* Additional instructions for each item of the input. */
#define MYCO_SANDBOX_INSTRUCTIONS_PER_ITEM 500

struct myco__sandbox {
    lua_State *L;
    long budget, initial_budget;                /* Instructions left, and allowed at the start */
    size_t used_bytes, peak_bytes, total_bytes; /* Now, at the peak, and in total */
    bool limits_string_size; /* The string size limit applies. Off for the sandbox's own strings. */
    bool is_linting;         /* Results must also pass sandbox/lint_result.h */
    unsigned failed_allocations;     /* Limited, as each causes a slow full garbage collection */
    const char *limit_error_message; /* The message of the memory limit that was hit, or NULL */
    uint64_t (*cpu_ns)(void); /* The CPU clock. NULL in the simulator, which has no time limit. */
    uint64_t last_check_ns, spent_ns, allowed_ns;
    double instructions_since_clock_check; /* Instructions since the last clock check */
    int hook_interval;                     /* Instructions between two checks of the limits */
};

/* Creates the Lua state. `*sandbox` must not move until it is closed. `cpu_ns` is a clock from
 * platform/clock.h, or NULL. Returns 0 or MYCO_ENOMEM. */
int myco__sandbox_open(
    struct myco__sandbox *sandbox, uint64_t (*cpu_ns)(void), struct myco_err *err);
void myco__sandbox_close(struct myco__sandbox *sandbox);

/* Calls `work` in protected mode, with `data` as a light userdata, and leaves the stack empty. If
 * it raises an error, returns `code` and stores the message in `err`. */
int myco__sandbox_run(
    struct myco__sandbox *sandbox, lua_CFunction work, void *data, int code, struct myco_err *err);

/* The remaining functions are for use inside `work`. */
struct myco__sandbox *myco__sandbox_of(lua_State *L);
/* Charges instructions to the budget, and raises an error if it is exhausted. */
void myco__sandbox_charge(lua_State *L, double instructions);
void myco__sandbox_reset_budget(lua_State *L);
/* Raises the limits for a large input: the instruction limit with the number of `items`, and the
 * CPU time limit with the number of item `pairs`. Call it after myco__sandbox_reset_budget(). */
void myco__sandbox_scale_limits(lua_State *L, double items, double pairs);
/* Runs `source` and pushes the one value that it returns. May raise an error. */
void myco__sandbox_load(lua_State *L, const char *name, struct myco_slice source);

/* Pushes the sandbox's table of globals (sandbox/policy_functions.c). */
void myco__sandbox_push_globals(lua_State *L);
