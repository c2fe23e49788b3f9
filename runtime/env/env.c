/* A node's timer heap and deferred callbacks, shared by the libuv env and the simulator. Each calls
 * myco__env_run_due_callbacks() at the last requested time, which runs one loop iteration:
 *
 *   1. Run the callbacks that were deferred before this iteration, in order.
 *   2. Fire the expired timers that were started before step 2, by due time and then start order.
 *   3. Request the next wakeup: immediately if anything is deferred, otherwise for the first timer.
 *
 * Steps 1 and 2 handle only what was pending when they began. A callback that keeps rescheduling
 * itself therefore runs once per iteration, and sockets are served in between. */
#include "env/env.h"

#include "base/assert.h"
#include "base/mem.h"
#include "base/wide_multiply.h"

#define NOT_IN_HEAP          SIZE_MAX
#define CLOSED_HEAP_CAPACITY SIZE_MAX /* the value of heap_capacity after closing */
#define WAKE_NEVER           UINT64_MAX
#define WAKE_NOW             0

#define EARLY_FIRED_TIMERS_MAX 32 /* The most timers that myco_env_align_ticks() fires early. */

uint64_t myco_random_u64(struct myco_env *env)
{
    uint64_t value;
    env->ops->random(env, &value, sizeof value);
    return value;
}

/* Uses the high half of a 128-bit product to avoid a division. The bias is below bound / 2^64. */
uint64_t myco_random_below(struct myco_env *env, uint64_t bound)
{
    MYCO_ASSERT(bound > 0);
    return myco_multiply_high(myco_random_u64(env), bound);
}

/* The timers form a binary min-heap, ordered by due time and then by start order. */

static bool fires_before(const struct myco_timer *a, const struct myco_timer *b)
{
    return a->due_ns != b->due_ns ? a->due_ns < b->due_ns : a->sequence < b->sequence;
}

static void heap_set(struct myco_env *env, struct myco_timer *timer, size_t index)
{
    env->timer_heap[index] = timer;
    timer->heap_index = index;
}

static void sift_up(struct myco_env *env, struct myco_timer *timer, size_t index)
{
    while (index > 0 && fires_before(timer, env->timer_heap[(index - 1) / 2])) {
        heap_set(env, env->timer_heap[(index - 1) / 2], index);
        index = (index - 1) / 2;
    }
    heap_set(env, timer, index);
}

static void sift_down(struct myco_env *env, struct myco_timer *timer, size_t index)
{
    for (;;) {
        size_t child = 2 * index + 1;
        if (child >= env->heap_count) break;
        if (child + 1 < env->heap_count &&
            fires_before(env->timer_heap[child + 1], env->timer_heap[child])) {
            child++;
        }
        if (!fires_before(env->timer_heap[child], timer)) break;
        heap_set(env, env->timer_heap[child], index);
        index = child;
    }
    heap_set(env, timer, index);
}

static void heap_add(struct myco_env *env, struct myco_timer *timer)
{
    if (env->heap_count == env->heap_capacity) {
        env->heap_capacity = env->heap_capacity == 0 ? 16 : env->heap_capacity * 2;
        env->timer_heap =
            myco_realloc(env->timer_heap, env->heap_capacity * sizeof(struct myco_timer *));
    }
    sift_up(env, timer, env->heap_count++);
}

static void heap_remove(struct myco_env *env, struct myco_timer *timer)
{
    size_t index = timer->heap_index;
    struct myco_timer *last = env->timer_heap[--env->heap_count];
    timer->heap_index = NOT_IN_HEAP;
    if (last == timer) return;
    sift_down(env, last, index);
    sift_up(env, last, last->heap_index);
}

/* Requests a wakeup at `ns`, unless an earlier one is pending. It does nothing during a loop
 * iteration (wake_at_ns is then 0), because the iteration requests its own wakeup when it ends. */
static void request_wake(struct myco_env *env, uint64_t ns)
{
    if (ns >= env->wake_at_ns) return;
    env->wake_at_ns = ns;
    env->ops->wake_at(env, ns);
}

static uint64_t next_wake_ns(const struct myco_env *env)
{
    if (!myco_list_empty(&env->deferred_calls)) return WAKE_NOW;
    return env->heap_count > 0 ? env->timer_heap[0]->due_ns : WAKE_NEVER;
}

/* Postpones the pending wakeup if it was for the timer at `stopped_ns`, which has been stopped. */
static void postpone_loop_wakeup(struct myco_env *env, uint64_t stopped_ns)
{
    uint64_t wake_ns = next_wake_ns(env);
    if (stopped_ns != env->wake_at_ns || wake_ns <= stopped_ns) return;
    env->wake_at_ns = wake_ns;
    env->ops->wake_at(env, wake_ns);
}

void myco_timer_init(struct myco_timer *timer, struct myco_env *env, myco_timer_cb cb, void *data)
{
    *timer = (struct myco_timer){.env = env, .cb = cb, .data = data, .heap_index = NOT_IN_HEAP};
}

static uint64_t add_saturated(uint64_t a, uint64_t b)
{
    return a > UINT64_MAX - b ? UINT64_MAX : a + b;
}

static uint64_t ms_to_ns(uint64_t ms)
{
    return ms > UINT64_MAX / 1000000 ? UINT64_MAX : ms * 1000000;
}

static void schedule_timer(struct myco_timer *timer, uint64_t due_ns, uint64_t repeat_ns)
{
    struct myco_env *env = timer->env;
    bool was_active = myco_timer_active(timer);
    uint64_t previous_due_ns = was_active ? timer->due_ns : WAKE_NEVER;
    if (was_active) heap_remove(env, timer);
    if (env->heap_capacity == CLOSED_HEAP_CAPACITY) return;
    timer->due_ns = due_ns;
    timer->repeat_ns = repeat_ns;
    timer->is_aligned = false;
    timer->sequence = env->timer_sequence++;
    heap_add(env, timer);
    request_wake(env, env->timer_heap[0]->due_ns);
    postpone_loop_wakeup(env, previous_due_ns);
}

void myco_timer_start(struct myco_timer *timer, uint64_t delay_ms, uint64_t repeat_ms)
{
    uint64_t now_ns = myco_now_ns(timer->env);
    schedule_timer(timer, add_saturated(now_ns, ms_to_ns(delay_ms)), ms_to_ns(repeat_ms));
}

/* A due time in the past becomes now, so that a timer that keeps restarting starves no others. */
void myco_timer_start_at(struct myco_timer *timer, uint64_t due_ns)
{
    uint64_t now_ns = myco_now_ns(timer->env);
    schedule_timer(timer, due_ns > now_ns ? due_ns : now_ns, 0);
}

void myco_timer_start_aligned(struct myco_timer *timer, uint64_t period_ms)
{
    struct myco_env *env = timer->env;
    uint64_t now_ns = myco_now_ns(env), period_ns = ms_to_ns(period_ms);
    if (env->tick_origin_ns == 0) env->tick_origin_ns = now_ns;
    uint64_t latest_ns = now_ns + period_ns + period_ns / 2;
    schedule_timer(timer, latest_ns - (latest_ns - env->tick_origin_ns) % period_ns, period_ns);
    timer->is_aligned = true;
}

uint64_t myco_round_to_tick_ns(const struct myco_env *env, uint64_t due_ns, uint64_t period_ms)
{
    uint64_t period_ns = ms_to_ns(period_ms);
    if (env->tick_origin_ns == 0 || due_ns <= env->tick_origin_ns) return due_ns;
    uint64_t wait_ns = period_ns - 1 - (due_ns - 1 - env->tick_origin_ns) % period_ns;
    return wait_ns <= period_ns / 4 ? due_ns + wait_ns : due_ns;
}

void myco_timer_start_aligned_now(struct myco_timer *timer, uint64_t period_ms)
{
    schedule_timer(timer, myco_now_ns(timer->env), ms_to_ns(period_ms));
    timer->is_aligned = true;
}

/* Appends to `found` the aligned timers due by `until_ns` in the heap's subtree at `index`. */
static size_t find_aligned_timers(const struct myco_env *env, size_t index, uint64_t until_ns,
    struct myco_timer *found[EARLY_FIRED_TIMERS_MAX], size_t count)
{
    if (index >= env->heap_count || env->timer_heap[index]->due_ns > until_ns) return count;
    if (env->timer_heap[index]->is_aligned && count < EARLY_FIRED_TIMERS_MAX)
        found[count++] = env->timer_heap[index];
    count = find_aligned_timers(env, 2 * index + 1, until_ns, found, count);
    return find_aligned_timers(env, 2 * index + 2, until_ns, found, count);
}

/* Leaves overdue timers unchanged, because their lateness measures the event-loop lag. */
void myco_env_align_ticks(struct myco_env *env, uint64_t period_ms)
{
    struct myco_timer *timers[EARLY_FIRED_TIMERS_MAX];
    uint64_t now_ns = myco_now_ns(env), period_ns = ms_to_ns(period_ms);
    if (env->heap_capacity == CLOSED_HEAP_CAPACITY) return;
    env->tick_origin_ns = now_ns + period_ns / 4 - period_ns;
    size_t timer_count = find_aligned_timers(env, 0, now_ns + period_ns / 2, timers, 0);
    for (size_t i = 0; i < timer_count; i++) {
        if (timers[i]->due_ns <= now_ns) continue;
        timers[i]->due_ns = now_ns;
        sift_up(env, timers[i], timers[i]->heap_index);
    }
    if (timer_count > 0) request_wake(env, env->timer_heap[0]->due_ns);
}

void myco_env_reschedule_ticks(struct myco_env *env, uint64_t ms)
{
    if (env->heap_capacity == CLOSED_HEAP_CAPACITY) return;
    uint64_t now_ns = env->tick_origin_ns = myco_now_ns(env);
    for (size_t i = 0; i < env->heap_count; i++) {
        struct myco_timer *timer = env->timer_heap[i];
        if (timer->is_aligned && timer->due_ns > now_ns) timer->due_ns = now_ns + ms_to_ns(ms);
    }
    for (size_t i = env->heap_count / 2; i-- > 0;) sift_down(env, env->timer_heap[i], i);
    if (env->wake_at_ns == WAKE_NOW) return; /* The iteration's end will set the wakeup. */
    env->wake_at_ns = next_wake_ns(env);
    env->ops->wake_at(env, env->wake_at_ns);
}

void myco_timer_stop(struct myco_timer *timer)
{
    if (!myco_timer_active(timer)) return;
    heap_remove(timer->env, timer);
    postpone_loop_wakeup(timer->env, timer->due_ns);
}

bool myco_timer_active(const struct myco_timer *timer)
{
    return timer->env != NULL && timer->heap_index != NOT_IN_HEAP;
}

/* Removes or reschedules the timer first, because its callback may stop, restart or free it. */
static void fire_timer(struct myco_timer *timer, uint64_t now_ns)
{
    uint64_t repeat_ns = timer->repeat_ns, due_ns = add_saturated(timer->due_ns, repeat_ns);
    if (repeat_ns == 0) {
        heap_remove(timer->env, timer);
    } else if (timer->is_aligned) {
        myco_timer_start_aligned(timer, repeat_ns / 1000000);
    } else {
        schedule_timer(
            timer, due_ns > now_ns ? due_ns : add_saturated(now_ns, repeat_ns), repeat_ns);
    }
    timer->cb(timer->data);
}

/* Not inlined, because scripts/bench/redis --check excludes this function from its counts. */
__attribute__((noinline)) static void run_timers(struct myco_env *env)
{
    uint64_t now_ns = myco_now_ns(env), sequence_end = env->timer_sequence;
    uint64_t due_ns = env->heap_count > 0 ? env->timer_heap[0]->due_ns : now_ns;
    uint64_t lag_ns = env->has_loop_started && due_ns < now_ns ? now_ns - due_ns : 0;
    if (lag_ns > env->max_lag_ns) env->max_lag_ns = lag_ns;
    env->has_loop_started = true;
    while (env->heap_count > 0) {
        struct myco_timer *first = env->timer_heap[0];
        if (first->due_ns > now_ns || first->sequence >= sequence_end) break;
        fire_timer(first, now_ns);
    }
}

void myco_defer(
    struct myco_env *env, struct myco_deferred *deferred, void (*cb)(void *data), void *data)
{
    deferred->cb = cb;
    deferred->data = data;
    if (deferred->link.next == NULL) myco_list_init(&deferred->link);
    if (!myco_list_empty(&deferred->link) || env->heap_capacity == CLOSED_HEAP_CAPACITY) return;
    myco_list_append(&env->deferred_calls, &deferred->link);
    request_wake(env, WAKE_NOW);
}

void myco_defer_cancel(struct myco_deferred *deferred)
{
    if (deferred->link.next != NULL) myco_list_remove(&deferred->link);
}

/* Runs the callbacks that are pending now. A sentinel marks their end in the list, instead of
 * moving them to another list, so that they can still be cancelled at any time. */
static void run_deferred(struct myco_env *env)
{
    struct myco_list marker, *item;
    if (myco_list_empty(&env->deferred_calls)) return;
    myco_list_append(&env->deferred_calls, &marker);
    while ((item = myco_list_pop(&env->deferred_calls)) != NULL && item != &marker) {
        struct myco_deferred *deferred = MYCO_CONTAINER(item, struct myco_deferred, link);
        deferred->cb(deferred->data);
    }
}

void myco__env_init(struct myco_env *env, const struct myco_env_ops *ops)
{
    env->ops = ops;
    env->timer_heap = NULL;
    env->heap_count = env->heap_capacity = 0;
    env->timer_sequence = 0;
    env->wake_at_ns = WAKE_NEVER;
    env->tick_origin_ns = env->max_lag_ns = 0;
    env->has_loop_started = false;
    myco_list_init(&env->deferred_calls);
}

void myco__env_close(struct myco_env *env)
{
    while (env->heap_count > 0) heap_remove(env, env->timer_heap[0]);
    while (myco_list_pop(&env->deferred_calls) != NULL) {
    }
    myco_free(env->timer_heap);
    env->timer_heap = NULL;
    env->heap_capacity = CLOSED_HEAP_CAPACITY;
    env->wake_at_ns = WAKE_NEVER;
}

void myco__env_run_due_callbacks(struct myco_env *env)
{
    if (env->heap_capacity == CLOSED_HEAP_CAPACITY) return;
    env->wake_at_ns = WAKE_NOW; /* Suppresses wakeup requests during this iteration. */
    run_deferred(env);
    run_timers(env);
    if (env->heap_capacity == CLOSED_HEAP_CAPACITY) return; /* A callback closed the env. */
    env->wake_at_ns = next_wake_ns(env);
    env->ops->wake_at(env, env->wake_at_ns);
}
