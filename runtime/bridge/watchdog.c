/* See watchdog.h. */
#include "bridge/watchdog.h"

#include "bridge/blocked_code.h"
#include "bridge/state.h"
#include "platform/clock.h"

#define LIMIT_TICKS_MIN 4
/* If the hook has not run for this long, Lua is inside a C function. */
#define C_CALL_REPORT_TICKS 12

static void install_hook(struct myco__watchdog *watchdog, lua_State *L, int count)
{
    lua_Hook hook = lua_gethook(L);
    if (hook && hook != myco__on_limit_hook) {
        watchdog->displaced.L = L;
        watchdog->displaced.hook = hook;
        watchdog->displaced.mask = lua_gethookmask(L);
        watchdog->displaced.count = lua_gethookcount(L);
    }
    lua_sethook(L, myco__on_limit_hook, LUA_MASKCOUNT, count);
}

static void remove_hook(struct myco__watchdog *watchdog, lua_State *L)
{
    if (L != watchdog->displaced.L) {
        lua_sethook(L, NULL, 0, 0);
        return;
    }
    lua_sethook(L, watchdog->displaced.hook, watchdog->displaced.mask, watchdog->displaced.count);
    watchdog->displaced.L = NULL;
}

void myco__watchdog_set_hook(struct myco__watchdog *watchdog, lua_State *L, int count)
{
    if (watchdog->limit_ticks) myco_mutex_lock(&watchdog->lock);
    if (count)
        install_hook(watchdog, L, count);
    else
        remove_hook(watchdog, L);
    if (watchdog->limit_ticks) myco_mutex_unlock(&watchdog->lock);
}

static void report_long_c_call(struct myco__watchdog *watchdog)
{
    myco_mutex_unlock(&watchdog->lock); /* The host's log callback may wait for the loop thread. */
    if (myco__only_reports(watchdog))
        myco__state_log(MYCO_CONTAINER(watchdog, struct myco__lua_state, watchdog), MYCO_LOG_WARN,
            "a workflow has blocked its thread for over 10 s in a C function, such as "
            "os.execute()");
    else
        MYCO_WARN(watchdog->log, "lua",
            "Lua code is blocking the event loop in a C function, which cannot be interrupted",
            "blocked_ms=%d", C_CALL_REPORT_TICKS * MYCO__WATCHDOG_TICK_MS);
    myco_mutex_lock(&watchdog->lock);
}

/* Returns false if the entry has ended. */
static bool wait_for_tick(struct myco__watchdog *watchdog, unsigned entry)
{
    uint64_t deadline_ns = myco_os_monotonic_ns() + MYCO__WATCHDOG_TICK_MS * UINT64_C(1000000);
    while (
        !watchdog->is_closed && myco_cond_wait_until(&watchdog->wake, &watchdog->lock, deadline_ns))
        continue;
    return !watchdog->is_closed && atomic_load(&watchdog->entry) == entry;
}

static void watch_entry(struct myco__watchdog *watchdog, unsigned entry)
{
    unsigned c_call_ticks = C_CALL_REPORT_TICKS;
    if (myco__only_reports(watchdog)) c_call_ticks += MYCO__BLOCKED_TICKS;
    for (unsigned ticks = 1; wait_for_tick(watchdog, entry); ticks++) {
        atomic_store(&watchdog->slow_entry, entry);
        watchdog->unclaimed_ticks++;
        /* The flag is set one tick early, so that the loop thread has certainly seen it. */
        if (ticks + 1 == watchdog->overdue_ticks) atomic_store(&watchdog->is_overdue, true);
        if (ticks >= watchdog->overdue_ticks)
            install_hook(watchdog, atomic_load(&watchdog->running), 1);
        if (watchdog->unclaimed_ticks == c_call_ticks) report_long_c_call(watchdog);
    }
    watchdog->unclaimed_ticks = 0;
    atomic_store(&watchdog->is_overdue, false);
}

static void *run_watchdog(void *data)
{
    struct myco__watchdog *watchdog = data;
    myco_mutex_lock(&watchdog->lock);
    while (!watchdog->is_closed) {
        /* An entry that starts now either sees this flag, or is seen by the next line. */
        atomic_store(&watchdog->is_sleeping, true);
        if (atomic_load(&watchdog->entry) % 2 == 0)
            myco_cond_wait(&watchdog->wake, &watchdog->lock);
        atomic_store(&watchdog->is_sleeping, false);
        /* If the entry has already ended, this waits a tick, so a busy node rarely has to wake us. */
        watch_entry(watchdog, (atomic_load(&watchdog->entry) - 1) | 1);
    }
    myco_mutex_unlock(&watchdog->lock);
    return NULL;
}

int myco__watchdog_start(struct myco__watchdog *watchdog, unsigned limit_ms, struct myco_log *log)
{
    unsigned ticks = limit_ms / MYCO__WATCHDOG_TICK_MS;
    if (ticks < LIMIT_TICKS_MIN) ticks = LIMIT_TICKS_MIN;
    watchdog->log = log;
    watchdog->overdue_ticks =
        ticks / 2 < MYCO__WATCHDOG_REPORT_TICKS ? ticks / 2 : MYCO__WATCHDOG_REPORT_TICKS;
    if (limit_ms == MYCO__NO_TIME_LIMIT) watchdog->overdue_ticks = MYCO__BLOCKED_TICKS;
    myco_mutex_init(&watchdog->lock);
    myco_cond_init(&watchdog->wake);
    int rc = myco_thread_start(&watchdog->thread, run_watchdog, watchdog);
    if (rc) {
        myco_cond_destroy(&watchdog->wake);
        myco_mutex_destroy(&watchdog->lock);
    } else {
        watchdog->limit_ticks = ticks;
    }
    return rc;
}

void myco__watchdog_stop(struct myco__watchdog *watchdog)
{
    if (!watchdog->limit_ticks) return;
    myco_mutex_lock(&watchdog->lock);
    watchdog->is_closed = true;
    myco_cond_signal(&watchdog->wake);
    myco_mutex_unlock(&watchdog->lock);
    myco_thread_join(watchdog->thread);
    myco_cond_destroy(&watchdog->wake);
    myco_mutex_destroy(&watchdog->lock);
    watchdog->limit_ticks = 0;
}

void myco__watchdog_toggle(struct myco__watchdog *watchdog)
{
    bool is_starting = atomic_fetch_add(&watchdog->entry, 1) % 2 == 0;
    if (!is_starting || !atomic_load(&watchdog->is_sleeping)) return;
    myco_mutex_lock(&watchdog->lock);
    atomic_store(&watchdog->is_sleeping, false);
    myco_cond_signal(&watchdog->wake);
    myco_mutex_unlock(&watchdog->lock);
}

bool myco__watchdog_is_slow(const struct myco__watchdog *watchdog)
{
    return watchdog->limit_ticks &&
           atomic_load_explicit(&watchdog->slow_entry, memory_order_relaxed) ==
               atomic_load_explicit(&watchdog->entry, memory_order_relaxed);
}

unsigned myco__watchdog_claim_ticks(struct myco__watchdog *watchdog)
{
    if (!atomic_load(&watchdog->is_overdue) || !myco__watchdog_is_slow(watchdog)) return 0;
    myco_mutex_lock(&watchdog->lock);
    unsigned ticks = watchdog->unclaimed_ticks;
    watchdog->unclaimed_ticks = 0;
    myco_mutex_unlock(&watchdog->lock);
    return ticks;
}

bool myco__watchdog_wait(struct myco__watchdog *watchdog)
{
    myco_mutex_lock(&watchdog->lock);
    bool is_due = watchdog->unclaimed_ticks > 0 && myco__watchdog_is_slow(watchdog);
    myco_mutex_unlock(&watchdog->lock);
    return is_due;
}
