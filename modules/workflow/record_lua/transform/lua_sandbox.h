/* The sandbox for a workflow's Lua functions: a separate Lua state without I/O, with limits on
 * memory and on the time per batch. The functions are copied here from the state that defined them,
 * with everything that they refer to. For example, `function(order) order.dear = order.price >
 * limit end` gets its own copy of the variable `limit`. */
#pragma once

#include <lua.h>

#include "record/batch.h"
#include "record/step.h"
#include "record_lua/transform/memory_pool.h"
#include "record_lua/transform/watchdog.h"

struct record_engine;
struct record_view;

#define MYCO_TRANSFORM_DEFAULT_MEMORY_BYTES (64u * 1024 * 1024)
#define MYCO_TRANSFORM_DEFAULT_TIMEOUT_MS   10000

struct myco__transform {
    lua_State *L;
    struct record_engine *engine; /* Not owned. */
    struct record_view *view;     /* Owned by L. */
    struct myco__pool pool;
    struct myco__watchdog_entry watchdog_entry;
    uint64_t batch_timeout_ns;
    uint64_t record_deadline_ns; /* After the batch times out, when to stop this record; 0: now. */
    bool has_timed_out; /* The memory error of the last call was raised by the time limit. */
    char timeout_location[LUA_IDSIZE + 16]; /* The file and line at which that happened. */
    lua_State *caller;                      /* The coroutine that runs the steps. Not owned. */
    const struct myco__blocked_code_reporter *reporter; /* NULL if its thread is not watched. */
};

void myco__transform_set_caller(struct myco__transform *transform, lua_State *caller);

/* Creates the sandbox. A `memory` or `batch_ms` of 0 selects the default limit. */
int myco__transform_open(struct myco__transform *transform, struct record_engine *engine,
    size_t memory, unsigned batch_ms, struct myco_err *err);
void myco__transform_close(struct myco__transform *transform); /* Accepts a zeroed struct. */

/* Calls the function for each record. An error fails the record, and returning `false` drops it. */
void myco__transform_run(struct myco__transform *transform, int function, struct rec_batch *batch);

/* An `apply` step (apply.c): a function that receives the values of some fields and returns the
 * values of others. Returning nothing drops the record. */
struct myco__apply_step;
/* Reads the options `reads` and `writes`. Fails with EINVAL. */
int myco__apply_step_new(struct myco__apply_step **apply, struct rec_keys *keys,
    struct rec_options given, struct myco_err *err);
void myco__transform_apply(struct myco__transform *transform, int function,
    struct myco__apply_step *apply, struct rec_batch *batch);

/* Copies the function at `index` into the sandbox, and returns its reference or EINVAL. `copied` is
 * a table in L of what was already copied. Raises an error in L if L runs out of memory. */
int myco__transform_copy_function(
    struct myco__transform *transform, lua_State *L, int index, int copied, struct myco_err *err);

/* Processes one row. Lua stack: 2 is the user's function, 3 the record, 4 its nested tables. */
typedef void (*myco__call_cb)(lua_State *L, struct record_view *view, struct rec_batch *batch,
    struct rec_row *row, void *data);
void myco__transform_each_row(struct myco__transform *transform, int function,
    struct rec_batch *batch, myco__call_cb call, void *data);

/* The registry index of the table of Lua objects copied into the sandbox, by object number. */
#define MYCO_TRANSFORM_OBJECTS_REGISTRY_INDEX 3

static inline struct myco__transform *myco__transform_of(lua_State *L)
{
    return *(struct myco__transform **)lua_getextraspace(L);
}
/* Calls `work` in protected mode, with `data` as a light userdata. Stores any error in `err`. */
int myco__transform_pcall(
    struct myco__transform *transform, lua_CFunction work, void *data, struct myco_err *err);
/* Pushes the sandbox's table of globals (sandbox_globals.c). */
void myco__transform_push_globals(lua_State *L);
bool myco__transform_has_global(const char *global);
/* Pushes a stub function that raises an error stating that `name` is not available. */
void myco__transform_push_stub(lua_State *L, const char *name);
