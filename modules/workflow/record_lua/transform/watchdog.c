/* See watchdog.h. */
#include "record_lua/transform/watchdog.h"

#include <uv.h>

#include "base/err.h"
#include "platform/clock.h"
#include "platform/descriptors.h"
#include "platform/thread.h"

enum { CHECK_INTERVAL_MS = 50, IDLE_CHECKS_MAX = 20, HOOK_INSTRUCTIONS = 1000 };

static struct {
    myco_mutex lifecycle_lock; /* Serializes starting and stopping the thread. */
    myco_mutex lock;           /* Guards the other fields. */
    myco_cond wake;            /* Initialised only while the thread exists. */
    myco_thread thread;
    struct myco_list entries;
    unsigned count, fork_count;
    atomic_bool is_sleeping;
} watch = {.lifecycle_lock = MYCO_MUTEX_INIT, .lock = MYCO_MUTEX_INIT};

/* Interrupts overdue Lua code in two consecutive calls. The first sets `is_overdue`, which makes
 * code that frees Lua call frames take the lock, and the second installs the hook. lua_sethook() is
 * safe to call during execution, as from a signal handler. Each later call sets the hook again,
 * because on a CPU that reorders stores, Lua may have missed it. */
static bool check_deadline(struct myco__watchdog_entry *watched, uint64_t now)
{
    uint64_t deadline_ns = atomic_load(&watched->deadline_ns);
    bool is_overdue = deadline_ns && now > deadline_ns;
    if (is_overdue && atomic_load(&watched->is_overdue)) {
        int count = lua_gethook(watched->L) ? lua_gethookcount(watched->L) : HOOK_INSTRUCTIONS;
        lua_sethook(watched->L, watched->hook, LUA_MASKCOUNT, count);
    }
    atomic_store(&watched->is_overdue, is_overdue);
    return deadline_ns != 0;
}

static bool check_all_deadlines(void)
{
    bool is_busy = false;
    uint64_t now_ns = uv_hrtime();
    MYCO_LIST_EACH (link, &watch.entries)
        is_busy |= check_deadline(MYCO_CONTAINER(link, struct myco__watchdog_entry, link), now_ns);
    return is_busy;
}

static void *run_watchdog(void *unused)
{
    (void)unused;
    myco_mutex_lock(&watch.lock);
    for (unsigned idle_checks = 0; watch.count; idle_checks++) {
        if (check_all_deadlines()) idle_checks = 0;
        if (idle_checks < IDLE_CHECKS_MAX) {
            /* The deadlines are checked after a timeout and after a signal alike. */
            (void)myco_cond_wait_until(&watch.wake, &watch.lock,
                myco_os_monotonic_ns() + CHECK_INTERVAL_MS * UINT64_C(1000000));
            continue;
        }
        /* Lua code that starts now either sees this flag and wakes us, or the check sees it. */
        atomic_store(&watch.is_sleeping, true);
        if (!check_all_deadlines()) myco_cond_wait(&watch.wake, &watch.lock);
        atomic_store(&watch.is_sleeping, false);
        idle_checks = 0;
    }
    myco_mutex_unlock(&watch.lock);
    return NULL;
}

static void wake_watchdog(void)
{
    myco_mutex_lock(&watch.lock);
    myco_cond_signal(&watch.wake);
    myco_mutex_unlock(&watch.lock);
}

static int start_thread(void)
{
    myco_cond_init(&watch.wake);
    if (myco_thread_start(&watch.thread, run_watchdog, NULL) == 0) return 0;
    myco_cond_destroy(&watch.wake);
    return MYCO_ENOMEM;
}

/* A child inherits no thread, and runs none of its parent's functions. */
static void reset_in_child(void)
{
    watch.lifecycle_lock = watch.lock = (myco_mutex)MYCO_MUTEX_INIT;
    watch.count = 0;
    watch.fork_count++;
    atomic_store(&watch.is_sleeping, false);
}

static void register_fork_handler(void)
{
    myco_os_handle_forks(reset_in_child);
}

int myco__watchdog_add(struct myco__watchdog_entry *watched)
{
    static myco_once once = MYCO_ONCE_INIT;
    int result = 0;
    myco_call_once(&once, register_fork_handler);
    watched->fork_count = watch.fork_count;
    myco_mutex_lock(&watch.lifecycle_lock);
    myco_mutex_lock(&watch.lock);
    if (!watch.count) myco_list_init(&watch.entries);
    myco_list_append(&watch.entries, &watched->link);
    watch.count++;
    if (watch.count == 1) result = start_thread();
    if (result) {
        myco_list_remove(&watched->link);
        watch.count = 0;
    }
    myco_mutex_unlock(&watch.lock);
    myco_mutex_unlock(&watch.lifecycle_lock);
    return result;
}

void myco__watchdog_remove(struct myco__watchdog_entry *watched)
{
    if (watched->fork_count != watch.fork_count) return;
    myco_mutex_lock(&watch.lifecycle_lock);
    myco_mutex_lock(&watch.lock);
    myco_list_remove(&watched->link);
    bool is_last = --watch.count == 0;
    myco_cond_signal(&watch.wake);
    myco_mutex_unlock(&watch.lock);
    if (is_last) {
        myco_thread_join(watch.thread);
        myco_cond_destroy(&watch.wake);
    }
    myco_mutex_unlock(&watch.lifecycle_lock);
}

void myco__watchdog_arm(struct myco__watchdog_entry *watched, uint64_t deadline_ns)
{
    atomic_store(&watched->deadline_ns, deadline_ns);
    if (atomic_load(&watch.is_sleeping)) wake_watchdog();
}

void myco__watchdog_disarm(struct myco__watchdog_entry *watched)
{
    atomic_store(&watched->deadline_ns, 0);
    if (!atomic_load(&watched->is_overdue)) return;
    myco_mutex_lock(&watch.lock);
    lua_sethook(watched->L, NULL, 0, 0);
    atomic_store(&watched->is_overdue, false);
    myco_mutex_unlock(&watch.lock);
}

void myco__watchdog_wait_for_check(void)
{
    myco_mutex_lock(&watch.lock);
    myco_mutex_unlock(&watch.lock);
}
