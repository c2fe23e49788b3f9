/* Creates the sandbox state, and calls a workflow's functions in it. See lua_sandbox.h. */
#include "record_lua/transform/lua_sandbox.h"

#include <lauxlib.h>
#include <string.h>
#include <uv.h>

#include "base/err.h"
#include "bridge/blocked_code.h"
#include "platform/text.h"
#include "record_lua/bindings.h"
#include "record_lua/transform/record_view.h"

/* Lua registry indexes. Lower ones belong to Lua itself and to
 * MYCO_TRANSFORM_OBJECTS_REGISTRY_INDEX. */
enum { VIEW_REF = 4, TABLES_REF };
enum { HOOK_INSTRUCTIONS = 1000, RECORD_TIME_DIVISOR = 100, MESSAGE_SIZE = 160 };

static void *sandbox_alloc(void *data, void *memory, size_t old_size, size_t new_size)
{
    struct myco__transform *transform = data;
    myco__watchdog_yield(&transform->watchdog_entry);
    return myco__pool_resize(&transform->pool, memory, memory ? old_size : 0, new_size);
}

/* The hook that the watchdog installs once a batch has exceeded its time limit. From then on, each
 * record gets only a small fraction of that limit. */
static void on_timeout(lua_State *L, lua_Debug *event)
{
    struct myco__transform *transform = myco__transform_of(L);
    if (transform->record_deadline_ns && uv_hrtime() < transform->record_deadline_ns) return;
    lua_sethook(L, on_timeout, LUA_MASKCOUNT, 1); /* Keeps interrupting even inside pcall(). */
    if (!transform->has_timed_out && lua_getinfo(L, "Sl", event))
        snprintf(transform->timeout_location, sizeof transform->timeout_location, "%s:%d",
            event->short_src, event->currentline);
    transform->has_timed_out = true;
    /* Only this error skips the handler of xpcall(), which no hook could interrupt. */
    lua_pushliteral(L, "not enough memory");
    lua_error(L);
}

static int init_sandbox(lua_State *L)
{
    struct record_engine *engine = lua_touserdata(L, 1);
    lua_newtable(L);
    lua_rawseti(L, LUA_REGISTRYINDEX, MYCO_TRANSFORM_OBJECTS_REGISTRY_INDEX);
    lua_newtable(L);
    myco__push_record_view(L, engine, lua_gettop(L));
    myco__transform_of(L)->view = lua_touserdata(L, -1);
    lua_rawseti(L, LUA_REGISTRYINDEX, VIEW_REF);
    lua_rawseti(L, LUA_REGISTRYINDEX, TABLES_REF);
    myco__define_empty_map_lua_type(L);
    myco__transform_push_globals(L);
    lua_rawseti(L, LUA_REGISTRYINDEX, LUA_RIDX_GLOBALS);
    lua_gc(L, LUA_GCINC, 200, 400, 0); /* Collect quickly, so the heap fits in the CPU caches. */
    return 0;
}

int myco__transform_open(struct myco__transform *transform, struct record_engine *engine,
    size_t memory, unsigned batch_ms, struct myco_err *err)
{
    memset(transform, 0, sizeof *transform);
    transform->engine = engine;
    transform->pool.max_bytes = memory ? memory : MYCO_TRANSFORM_DEFAULT_MEMORY_BYTES;
    transform->batch_timeout_ns =
        (batch_ms ? batch_ms : MYCO_TRANSFORM_DEFAULT_TIMEOUT_MS) * 1000000ull;
    transform->L = lua_newstate(sandbox_alloc, transform);
    if (!transform->L)
        return myco_err(
            err, MYCO_ENOMEM, "out of memory while creating the Lua state for workflow functions");
    *(struct myco__transform **)lua_getextraspace(transform->L) = transform;
    transform->watchdog_entry.L = transform->L;
    transform->watchdog_entry.hook = on_timeout;
    int result = myco__watchdog_add(&transform->watchdog_entry);
    if (result) {
        lua_close(transform->L);
        transform->L = NULL;
        return myco_err(err, result, "cannot start the watchdog thread for workflow functions");
    }
    result = myco__transform_pcall(transform, init_sandbox, engine, err);
    if (result) myco__transform_close(transform);
    return result;
}

void myco__transform_close(struct myco__transform *transform)
{
    if (!transform->L) return;
    myco__watchdog_remove(&transform->watchdog_entry);
    lua_close(transform->L);
    transform->L = NULL;
    myco__pool_free(&transform->pool);
}

void myco__transform_set_caller(struct myco__transform *transform, lua_State *caller)
{
    lua_getfield(caller, LUA_REGISTRYINDEX, MYCO__BLOCKED_CODE_REPORTER);
    transform->reporter = lua_touserdata(caller, -1);
    transform->caller = caller;
    lua_pop(caller, 1);
}

static const char *error_message(
    struct myco__transform *transform, int status, char text[MESSAGE_SIZE])
{
    lua_State *L = transform->L;
    if (status == LUA_ERRMEM && transform->pool.hit_limit) {
        snprintf(text, MESSAGE_SIZE, "the function used more than %zu MiB of memory",
            transform->pool.max_bytes >> 20);
        return text;
    }
    if (status == LUA_ERRMEM && transform->has_timed_out) {
        snprintf(text, MESSAGE_SIZE, "%s: the function took too long: the limit is %d ms per batch",
            transform->timeout_location, (int)(transform->batch_timeout_ns / 1000000));
        return text;
    }
    if (status == LUA_ERRMEM) return "out of memory";
    return lua_type(L, -1) == LUA_TSTRING ? lua_tostring(L, -1)
                                          : "the function raised an error that is not a string";
}

int myco__transform_pcall(
    struct myco__transform *transform, lua_CFunction work, void *data, struct myco_err *err)
{
    lua_State *L = transform->L;
    char text[MESSAGE_SIZE];
    transform->pool.hit_limit = transform->has_timed_out = false;
    lua_pushcfunction(L, work);
    lua_pushlightuserdata(L, data);
    int status = lua_pcall(L, 1, 0, 0);
    if (status == LUA_OK) return 0;
    myco_err(err, MYCO_EINVAL, "%s", error_message(transform, status, text));
    lua_settop(L, 0);
    return MYCO_EINVAL;
}

struct row_transform_progress {
    struct rec_batch *batch;
    uint32_t next_row;
    int function_ref;
    myco__call_cb row_callback;
    void *data;
};

/* Runs the Lua function on the remaining rows. If one raises, the next call resumes after it. */
static int transform_remaining_rows(lua_State *L)
{
    struct row_transform_progress *progress = lua_touserdata(L, 1);
    struct rec_batch *batch = progress->batch;
    lua_rawgeti(L, LUA_REGISTRYINDEX, progress->function_ref);
    lua_rawgeti(L, LUA_REGISTRYINDEX, VIEW_REF);
    lua_rawgeti(L, LUA_REGISTRYINDEX, TABLES_REF);
    struct record_view *view = lua_touserdata(L, 3);
    while (progress->next_row < batch->row_count) {
        struct rec_row *row = &batch->rows[progress->next_row++];
        if (row->flags) continue;
        myco__view_begin(view, batch, row);
        progress->row_callback(L, view, batch, row, progress->data);
        lua_settop(L, 4);
    }
    return 0;
}

/* Once the batch has timed out, gives the next record a fraction of the batch's time limit. */
static void extend_deadline(struct myco__transform *transform)
{
    if (!lua_gethook(transform->L)) return;
    transform->record_deadline_ns = uv_hrtime() + transform->batch_timeout_ns / RECORD_TIME_DIVISOR;
    lua_sethook(transform->L, on_timeout, LUA_MASKCOUNT, HOOK_INSTRUCTIONS);
}

void myco__transform_each_row(struct myco__transform *transform, int function,
    struct rec_batch *batch, myco__call_cb call, void *data)
{
    lua_State *L = transform->L;
    struct row_transform_progress loop = {batch, 0, function, call, data};
    char text[MESSAGE_SIZE];
    struct myco_locale *host_locale = myco_use_c_locale();
    transform->record_deadline_ns = 0;
    myco__watchdog_arm(&transform->watchdog_entry, uv_hrtime() + transform->batch_timeout_ns);
    while (loop.next_row < batch->row_count) {
        transform->pool.hit_limit = transform->has_timed_out = false;
        lua_pushcfunction(L, transform_remaining_rows);
        lua_pushlightuserdata(L, &loop);
        int status = lua_pcall(L, 1, 0, 0);
        if (status == LUA_OK) continue;
        if (transform->has_timed_out && transform->reporter)
            transform->reporter->report(transform->caller, transform->timeout_location);
        extend_deadline(transform);
        rec_fail_row(
            batch, &batch->rows[loop.next_row - 1], "%s", error_message(transform, status, text));
        lua_settop(L, 0);
    }
    myco__view_begin(transform->view, NULL, NULL);
    myco__watchdog_disarm(&transform->watchdog_entry);
    myco_restore_locale(host_locale);
}

static void call_with_record(lua_State *L, struct record_view *view, struct rec_batch *batch,
    struct rec_row *row, void *data)
{
    (void)batch, (void)data;
    lua_pushvalue(L, 2);
    lua_pushvalue(L, 3);
    lua_call(L, 1, 1);
    if (lua_isboolean(L, -1) && !lua_toboolean(L, -1))
        row->flags |= REC_DROPPED;
    else
        myco__view_write_back(L, view, 4);
}

void myco__transform_run(struct myco__transform *transform, int function, struct rec_batch *batch)
{
    myco__transform_each_row(transform, function, batch, call_with_record, NULL);
}
