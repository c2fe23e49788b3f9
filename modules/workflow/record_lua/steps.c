/* Creates and runs a list of steps, each a built-in C step or a Lua function. */
#include <uv.h>

#include "base/err.h"
#include "base/mem.h"
#include "bridge/bind/bind.h"
#include "record/step.h"
#include "record_lua/bindings.h"

#define STEPS_METATABLE "mycorrizal.record.steps"

/* A step's cumulative statistics, updated once per batch. */
struct step_stats {
    uint64_t received, sent, failed;
    uint64_t elapsed_ns;
};

struct lua_steps {
    size_t step_count;
    struct {
        struct step_stats stats;
        struct rec_step *step;          /* NULL for a Lua function. */
        int function;                   /* The Lua function's reference in the sandbox. */
        struct myco__apply_step *apply; /* NULL unless this is an `apply` step. */
    } steps[];
};

static int steps_gc(lua_State *L)
{
    struct lua_steps *steps = lua_touserdata(L, 1);
    for (size_t i = 0; i < steps->step_count; i++) {
        if (steps->steps[i].step) steps->steps[i].step->free(steps->steps[i].step);
        myco_free(steps->steps[i].apply);
    }
    steps->step_count = 0;
    return 0;
}

/* Creates the built-in step on top of the stack, such as {"rename", fields = {…}}. */
static int create_builtin_step(lua_State *L, struct rec_keys *keys, lua_Integer number,
    struct rec_step **step, struct myco_err *err)
{
    int table = lua_gettop(L);
    if (!lua_istable(L, table) || lua_rawgeti(L, table, 1) != LUA_TSTRING)
        return myco_err(err, MYCO_EINVAL,
            "step %d must be a function, or a table that starts with a step name", (int)number);
    const char *name = myco__to_text(L, -1);
    const struct rec_step_kind *kind = rec_step_find(name);
    if (!kind) return myco_err(err, MYCO_EINVAL, "step %d: unknown step '%s'", (int)number, name);
    struct rec_options options = myco__record_options_from_table(L, table);
    int status = rec_step_new(kind, step, keys, options, err);
    return status ? myco_err_wrap(err, status, "step %d, %s", (int)number, name) : 0;
}

/* Copies the function on top of the stack into the engine's sandbox state. */
static int copy_function_to_sandbox(lua_State *L, struct record_engine *engine, lua_Integer number,
    int *function, struct myco_err *err)
{
    int top = lua_gettop(L);
    if (!engine->transform.L && myco__transform_open(&engine->transform, engine, engine->memory_max,
                                    engine->batch_time_limit_ms, err))
        return myco_err_code(err);
    lua_getiuservalue(L, 1, 1);
    *function = myco__transform_copy_function(&engine->transform, L, top, top + 1, err);
    return *function < 0 ? myco_err_wrap(err, myco_err_code(err), "cannot load step %d, a function",
                               (int)number)
                         : 0;
}

/* Returns whether the top of the stack is a step { "apply", reads = …, writes = …, call = … }. */
static bool is_apply_step(lua_State *L)
{
    if (!lua_istable(L, -1)) return false;
    lua_rawgeti(L, -1, 1);
    const char *name = lua_type(L, -1) == LUA_TSTRING ? lua_tostring(L, -1) : "";
    lua_pop(L, 1);
    return strcmp(name, "apply") == 0;
}

static int create_function_step(lua_State *L, struct record_engine *engine, lua_Integer number,
    int *function, struct myco__apply_step **apply, struct myco_err *err)
{
    int definition_index = lua_gettop(L);
    if (lua_getfield(L, definition_index, "call") != LUA_TFUNCTION)
        return myco_err(
            err, MYCO_EINVAL, "step %d, apply: the option 'call' must be a function", (int)number);
    int result = copy_function_to_sandbox(L, engine, number, function, err);
    if (result) return result;
    lua_newtable(L);
    for (const char *const *name = (const char *const[]){"reads", "writes", NULL}; *name; name++) {
        lua_getfield(L, definition_index, *name);
        lua_setfield(L, -2, *name);
    }
    struct rec_options options = myco__record_options_from_table(L, lua_gettop(L));
    result = myco__apply_step_new(apply, &engine->keys, options, err);
    return result ? myco_err_wrap(err, result, "step %d, apply", (int)number) : 0;
}

/* engine:steps(list): compiles a sequence of steps. Returns it, or nil, a message and a code. */
int myco__engine_create_steps(lua_State *L)
{
    struct record_engine *engine = myco__check_record_engine(L, 1);
    struct myco_err err = {0};
    luaL_checktype(L, 2, LUA_TTABLE);
    lua_settop(L, 2);
    size_t step_count = lua_rawlen(L, 2);
    struct lua_steps *steps = record_new_userdata(
        L, sizeof *steps + step_count * sizeof *steps->steps, STEPS_METATABLE, 1);
    for (lua_Integer i = 0; i < (lua_Integer)step_count; i++) {
        int result, *function = &steps->steps[i].function;
        if (lua_rawgeti(L, 2, i + 1) == LUA_TFUNCTION)
            result = copy_function_to_sandbox(L, engine, i + 1, function, &err);
        else if (is_apply_step(L))
            result = create_function_step(L, engine, i + 1, function, &steps->steps[i].apply, &err);
        else
            result = create_builtin_step(L, &engine->keys, i + 1, &steps->steps[i].step, &err);
        if (result < 0) return myco__push_err(L, &err);
        steps->step_count++;
        lua_settop(L, 3);
    }
    return 1;
}

/* run(batch [, first, last]): runs all steps or that range. Marks dropped and failed records. */
static int steps_run(lua_State *L)
{
    struct lua_steps *steps = luaL_checkudata(L, 1, STEPS_METATABLE);
    struct rec_batch *batch = &myco__check_record_batch(L, 2)->batch;
    struct record_engine *engine = myco__record_engine_of(L, 1);
    myco__check_same_record_engine(L, 2);
    lua_Integer first = myco__opt_i64(L, 3, "first", 1);
    lua_Integer last = myco__opt_i64(L, 4, "last", (lua_Integer)steps->step_count);
    luaL_argcheck(L, first >= 1, 3,
        "the step number is out of range: it must be from 1 to the number of steps");
    luaL_argcheck(L, last <= (lua_Integer)steps->step_count, 4,
        "the step number is out of range: it must be from 1 to the number of steps");
    myco__transform_set_caller(&engine->transform, L);
    batch->matches_input = false;
    uint64_t start_ns = uv_hrtime();
    uint32_t live_count = myco__batch_live_row_count(batch);
    for (lua_Integer i = first - 1; i < last; i++) {
        struct step_stats *stats = &steps->steps[i].stats;
        uint32_t failed = batch->failure_count;
        stats->received += live_count;
        struct rec_step *step = steps->steps[i].step;
        batch->running_step = (uint16_t)(i + 1);
        if (step)
            step->run(step, batch);
        else if (steps->steps[i].apply)
            myco__transform_apply(
                &engine->transform, steps->steps[i].function, steps->steps[i].apply, batch);
        else
            myco__transform_run(&engine->transform, steps->steps[i].function, batch);
        uint64_t now_ns = uv_hrtime();
        live_count = myco__batch_live_row_count(batch);
        stats->sent += live_count;
        stats->failed += batch->failure_count - failed;
        stats->elapsed_ns += now_ns - start_ns;
        start_ns = now_ns;
    }
    batch->running_step = 0;
    return 0;
}

/* counts(): returns each step's totals in order, as { received =, sent =, failed =, took_ms = }. */
static int steps_counts(lua_State *L)
{
    struct lua_steps *steps = luaL_checkudata(L, 1, STEPS_METATABLE);
    lua_createtable(L, (int)steps->step_count, 0);
    for (size_t i = 0; i < steps->step_count; i++) {
        const struct step_stats *stats = &steps->steps[i].stats;
        lua_createtable(L, 0, 4);
        myco__set_integer_field(L, "received", stats->received);
        myco__set_integer_field(L, "sent", stats->sent);
        myco__set_integer_field(L, "failed", stats->failed);
        lua_pushnumber(L, (lua_Number)stats->elapsed_ns / 1e6);
        lua_setfield(L, -2, "took_ms");
        lua_rawseti(L, -2, (lua_Integer)i + 1);
    }
    return 1;
}

void myco__define_steps_lua_type(lua_State *L)
{
    static const luaL_Reg methods[] = {{"counts", steps_counts}, {"run", steps_run}, {NULL, NULL}};
    myco__define_record_type(L, STEPS_METATABLE, methods, steps_gc);
}
