/* In a node's state, only the user's code fails at the memory limit. The library continues in the
 * reserve, so the scheduler stays consistent, no callback is lost, and pulse still works.
 *
 * The allocator cannot tell whose code runs. It grants the block and installs the hook, which
 * raises the error if the next instruction is the user's. A leak may also consist of blocks that
 * the library allocates. So further into the reserve, the hook waits for the user's code. */
#include <lauxlib.h>

#include "base/mem.h"
#include "bridge/blocked_code.h"
#include "bridge/state.h"
#include "sandbox/lua_values.h"

#define MIB ((size_t)1 << 20)
/* Thresholds in the reserve. The first one spaces out full collections close to the limit. Guarded
 * tasks are stopped last, so that an operator can still release a leak with pulse. */
#define CHECK_ABOVE        (MYCO_LUA_MEMORY_MAX + 8 * MIB)
#define STOP_ABOVE         (MYCO_LUA_MEMORY_MAX + 24 * MIB)
#define STOP_GUARDED_ABOVE (MYCO_LUA_MEMORY_MAX + 36 * MIB)
#define FAIL_ABOVE         (MYCO_LUA_MEMORY_MAX + 48 * MIB)
#define RESERVE_BLOCK_MAX  (4 * MIB)
#define FULL_ABOVE         (MYCO_LUA_MEMORY_MAX / 10 * 9)
/* The results of calls cannot use this much, so that the tasks that wait for them can still run. */
#define RESULT_HEADROOM (8 * MIB)

#define COLLECT_ABOVE      (4 * MIB)
#define COLLECT_STEP_NS    2000000
#define COLLECT_PAUSE_MS   2
#define COLLECT_CYCLES     2  /* A cycle that is in progress misses the newest garbage. */
#define REST_TO_WORK_RATIO 20 /* Repeated collections use at most 5 % of the time. */

struct stack_slot {
    lua_Number value;
    char tag;
};
/* The sizes of a Lua stack at its limit, and with the slots that Lua adds to report an overflow. */
#define FULL_STACK_BYTES  (LUAI_MAXSTACK * sizeof(struct stack_slot))
#define ERROR_STACK_BYTES (FULL_STACK_BYTES + 256 * sizeof(struct stack_slot))

/* Returns true if Lua would catch an allocation failure. It always does inside a finalizer, which
 * is detected by a negative result of lua_gc(). */
static bool is_in_protected_call(const struct myco__lua_state *state)
{
    return !state->L || state->limit.depth > 0 || lua_gc(state->L, LUA_GCCOUNT) < 0;
}

static bool may_exceed_limit(struct myco__lua_state *state, size_t growth)
{
    size_t used_bytes = state->used_bytes + growth;
    if (!is_in_protected_call(state)) return true;
    size_t headroom = state->memory.is_pushing_result ? 0 : RESULT_HEADROOM;
    if (!state->watchdog.limit_ticks || myco__only_reports(&state->watchdog))
        return used_bytes <= MYCO_LUA_MEMORY_MAX + headroom;
    if (growth > RESERVE_BLOCK_MAX || used_bytes > FAIL_ABOVE + headroom) return false;
    if (used_bytes > CHECK_ABOVE && state->limit.depth > 0) {
        state->memory.is_check_due = true;
        myco__watchdog_set_hook(&state->watchdog, atomic_load(&state->watchdog.running), 1);
    }
    return true;
}

static void free_block(struct myco__lua_state *state, void *memory, size_t size)
{
    struct myco__watchdog *watchdog = &state->watchdog;
    lua_State *running = atomic_load_explicit(&watchdog->running, memory_order_relaxed);
    /* A memory error inside coroutine.resume() itself skips the switch back to the caller. */
    if (running && memory == lua_getextraspace(running)) atomic_store(&watchdog->running, state->L);
    myco__watchdog_sync(watchdog);
    myco_free(memory);
    state->used_bytes -= size;
}

/* The collector calls finalizers on the running stack. If that is full, each of them overflows it
 * again, which copies the whole stack and loses the finalizer. No hook can interrupt that. */
static void pause_collector(struct myco__lua_state *state)
{
    if (state->limit.depth == 0 || lua_gc(state->L, LUA_GCISRUNNING) != 1) return;
    lua_gc(state->L, LUA_GCSTOP);
    state->memory.is_collector_paused = true;
}

void myco__memory_resume_collector(struct myco__lua_state *state)
{
    /* Inside a finalizer, lua_gc() fails. */
    state->memory.is_collector_paused = lua_gc(state->L, LUA_GCRESTART) < 0;
}

void *myco__memory_allocate(void *data, void *memory, size_t old_size, size_t new_size)
{
    struct myco__lua_state *state = data;
    if (!memory) old_size = 0; /* For a new block, Lua passes the object type here. */
    if (new_size == 0) {
        if (memory) free_block(state, memory, old_size);
        return NULL;
    }
    size_t growth = new_size > old_size ? new_size - old_size : 0;
    if (growth && state->used_bytes + growth > MYCO_LUA_MEMORY_MAX &&
        !may_exceed_limit(state, growth))
        return NULL;
    if (new_size >= FULL_STACK_BYTES && new_size <= ERROR_STACK_BYTES) pause_collector(state);
    void *block = myco_try_realloc(memory, new_size);
    if (block) state->used_bytes += new_size - old_size;
    return block;
}

void myco__raise_memory_error(lua_State *L)
{
    lua_pushliteral(L, "not enough memory"); /* lua_error() recognizes this string. */
    lua_error(L);
}

/* After one failure, the code that failed may have released everything. After two, it is a leak. */
static bool is_within_limit_after_collection(struct myco__lua_state *state, lua_State *L)
{
    struct myco__lua_memory *memory = &state->memory;
    uint64_t start_ns = uv_hrtime();
    if (memory->failed_checks >= 2 && start_ns < memory->next_check_ns) return false;
    lua_gc(L, LUA_GCCOLLECT);
    uint64_t end_ns = uv_hrtime();
    memory->next_check_ns = end_ns + (end_ns - start_ns) * REST_TO_WORK_RATIO;
    memory->failed_checks = state->used_bytes > MYCO_LUA_MEMORY_MAX ? memory->failed_checks + 1 : 0;
    return memory->failed_checks == 0;
}

void myco__memory_check(struct myco__lua_state *state, lua_State *L, lua_Debug *event)
{
    struct myco__lua_memory *memory = &state->memory;
    if (myco__code_kind(L, event) != MYCO__CODE_USER) {
        memory->is_check_due =
            state->used_bytes > (state->limit.guard.task ? STOP_GUARDED_ABOVE : STOP_ABOVE);
        if (memory->is_check_due) myco__watchdog_set_hook(&state->watchdog, L, 1);
        return;
    }
    bool is_ok = state->used_bytes <= CHECK_ABOVE || is_within_limit_after_collection(state, L);
    memory->is_check_due = false;
    if (is_ok) return;
    /* See watched_close(): the hook shows that hooks are disabled if this ends the coroutine. */
    myco__watchdog_set_hook(&state->watchdog, L, 1);
    myco__raise_memory_error(L);
}

void myco__memory_count_failure(struct myco__lua_state *state)
{
    if (!state->metrics) return;
    MYCO_METRIC_ADD(state->metrics, LUA_OUT_OF_MEMORY, 1);
    state->memory.last_failure_ns = uv_hrtime();
    myco__memory_collect(state);
}

static int protected_collect_step(lua_State *L)
{
    struct myco__lua_memory *memory = lua_touserdata(L, 1);
    uint64_t start_ns = uv_hrtime(), elapsed_ns = 0;
    lua_gc(L, LUA_GCINC, 0, 0, 0); /* In generational mode, no step would finish a cycle. */
    while (memory->collection.cycles_left && elapsed_ns < COLLECT_STEP_NS) {
        if (lua_gc(L, LUA_GCSTEP, 0)) memory->collection.cycles_left--;
        elapsed_ns = uv_hrtime() - start_ns;
    }
    memory->collection.spent_ns += elapsed_ns;
    return 0;
}

static void on_collection_timer(uv_timer_t *timer)
{
    struct myco__lua_state *state = timer->data;
    struct myco__lua_memory *memory = &state->memory;
    /* A Lua error is logged, and no caller waits for it. */
    (void)myco__state_enter(state, protected_collect_step, memory, NULL);
    if (memory->collection.cycles_left) return;
    uv_timer_stop(timer);
    memory->collection.entry = atomic_load(&state->watchdog.entry);
    memory->collection.next_start_ns =
        uv_hrtime() + memory->collection.spent_ns * REST_TO_WORK_RATIO;
}

void myco__memory_collect(struct myco__lua_state *state)
{
    struct myco__lua_memory *memory = &state->memory;
    if (!memory->collection.timer || memory->collection.cycles_left ||
        state->used_bytes < COLLECT_ABOVE || uv_hrtime() < memory->collection.next_start_ns ||
        memory->collection.entry == atomic_load(&state->watchdog.entry))
        return;
    memory->collection.cycles_left = COLLECT_CYCLES;
    memory->collection.spent_ns = 0;
    memory->collection.timer->data = state;
    uv_timer_start(memory->collection.timer, on_collection_timer, 0, COLLECT_PAUSE_MS);
}

static void set_age_field(lua_State *L, const char *name, uint64_t time_ns)
{
    if (time_ns) myco__set_integer_field(L, name, (uv_hrtime() - time_ns) / 1000000);
}

int myco__lua_health(lua_State *L)
{
    const struct myco__lua_state *state = myco__state_of(L);
    lua_newtable(L);
    myco__set_integer_field(L, "memory", state->used_bytes);
    myco__set_integer_field(L, "memory_max", MYCO_LUA_MEMORY_MAX);
    lua_pushboolean(L, state->used_bytes > FULL_ABOVE);
    lua_setfield(L, -2, "is_full");
    set_age_field(L, "out_of_memory_ago_ms", state->memory.last_failure_ns);
    set_age_field(L, "aborted_ago_ms", state->limit.last_abort_ns);
    return 1;
}
