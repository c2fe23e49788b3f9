/* The public functions for locks and barriers. */

#include "base/err.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "core/election/election.h"
#include "node/api/blocking.h"

struct myco_lock {
    struct node_handle handle;
    struct myco_core_lock *lock; /* Used only on the loop */
    enum myco_lock_kind kind;
    struct myco_lock_options options;
    char name[MYCO_STATE_NAME_MAX + 1], fence[MYCO_FENCE_NAME_SIZE_MAX + 1];
    uint64_t epoch;
    myco_lock_cb cb;
    void *data;
    struct node_waiter *waiter; /* The thread that is blocked in myco_lock(), or NULL */
    struct node_post post; /* The event-loop task that acquires the lock and later releases it */
};

static void on_lock_state(const struct myco_lock_state *state, void *data)
{
    struct myco_lock *lock = data;
    if (state->held) {
        lock->epoch = state->epoch;
        myco_text_copy(lock->fence, sizeof lock->fence, state->fence.name);
    }
    struct node_waiter *waiter = lock->waiter;
    lock->waiter = NULL;
    if (waiter)
        node_waiter_wake(
            &(struct myco_result){.status = state->status, .message = state->message}, waiter);
    else if (lock->cb)
        lock->cb(state, lock->data);
}

static int start_lock(struct myco *node, void *arg)
{
    struct myco_lock *lock = arg;
    lock->lock = myco_core_lock(node->core, lock->kind, lock->name, lock->options.permits,
        lock->options.at_once, lock->options.wait_ms, on_lock_state, lock);
    return 0;
}

static int check_lock_arguments(const char *name, unsigned permits, struct myco_err *err)
{
    if (!name || !myco__state_name_is_valid(name))
        return myco_err(err, MYCO_EINVAL,
            "lock name '%.80s' must be 1 to 63 printable characters without spaces or '/'",
            name ? name : "");
    if (permits > MYCO_LOCK_PERMITS_MAX)
        return myco_err(err, MYCO_EINVAL, "lock %s: %u permits were requested; the limit is %d",
            name, permits, MYCO_LOCK_PERMITS_MAX);
    return 0;
}

static struct myco_lock *new_lock(
    const char *name, const struct myco_lock_options *options, myco_lock_cb cb, void *data)
{
    struct myco_lock *lock = myco_alloc(sizeof *lock);
    if (options) lock->options = *options;
    lock->cb = cb;
    lock->data = data;
    myco_text_copy(lock->name, sizeof lock->name, name);
    return lock;
}

int myco_lock_async(struct myco *node, const char *name, const struct myco_lock_options *options,
    myco_lock_cb cb, void *data, struct myco_lock **lock_out, struct myco_err *err)
{
    int rc = check_lock_arguments(name, options ? options->permits : 0, err);
    if (rc) return rc;
    struct myco_lock *lock = new_lock(name, options, cb, data);
    *lock_out = lock;
    rc = node_handle_start(&lock->handle, node, start_lock, lock);
    if (rc == 0) return 0;
    *lock_out = NULL;
    return myco_err(err, rc, "lock %s: %s", name, node_strerror(node, rc));
}

/* Starts to acquire the lock. If the node closes later, core_locks_close() ends the wait. */
static void start_acquire(struct myco *node, struct node_post *post, bool closed)
{
    struct myco_lock *lock = MYCO_CONTAINER(post, struct myco_lock, post);
    if (closed)
        on_lock_state(
            &(struct myco_lock_state){.status = MYCO_ECLOSED, .message = "the node is closing"},
            lock);
    else
        start_lock(node, lock);
}

int myco_lock(struct myco *node, const char *name, const struct myco_lock_options *options,
    myco_lock_cb cb, void *data, struct myco_lock **lock_out, struct myco_err *err)
{
    struct node_waiter waiter;
    struct myco_err lock_err;
    if (node_on_loop(node))
        return myco_err(
            err, MYCO_EBUSY, "myco_lock would block the event-loop thread: use myco_lock_async");
    int rc = check_lock_arguments(name, options ? options->permits : 0, err);
    if (rc) return rc;
    struct myco_lock *lock = *lock_out = new_lock(name, options, cb, data);
    lock->waiter = &waiter;
    lock->post =
        (struct node_post){.run = start_acquire, .runs_while_closing = true, .is_unordered = true};
    node_handle_register(&lock->handle, node);
    node_waiter_init(&waiter, node, &lock_err, NULL);
    rc = node_waiter_wait(&waiter, node_post_operation(node, &lock->post), "cannot begin");
    if (rc == 0) return 0;
    myco_unlock(lock, NULL, NULL);
    *lock_out = NULL;
    return myco_err(err, rc, "lock %s: %s", name, lock_err.message);
}

struct lock_held_query {
    struct myco_lock *lock;
    struct myco_fence *fence;
};

static int query_lock_held(struct myco *node, void *arg)
{
    const struct lock_held_query *query = arg;
    struct myco_lock *lock = query->lock;
    (void)node;
    if (query->fence) *query->fence = (struct myco_fence){lock->fence, lock->epoch};
    return lock->epoch && myco_core_lock_is_held(lock->lock) ? 0 : MYCO_ENOTLEADER;
}

bool myco_lock_held(struct myco_lock *lock, struct myco_fence *fence)
{
    struct lock_held_query query = {lock, fence};
    return node_call(lock->handle.node, query_lock_held, &query) == 0;
}

static int unlock_on_loop(struct myco *node, void *arg)
{
    struct myco_lock *lock = arg;
    (void)node;
    if (lock->lock) myco_core_unlock(lock->lock);
    return 0;
}

static void run_unlock(struct myco *node, struct node_post *post, bool closed)
{
    struct myco_lock *lock = MYCO_CONTAINER(post, struct myco_lock, post);
    if (!closed) unlock_on_loop(node, lock);
    node_handle_free(&lock->handle);
}

/* Blocks only if the lock has a callback, so that the callback cannot run after this returns. */
void myco_unlock(struct myco_lock *lock, void (*done)(void *data), void *data)
{
    if (!lock) return;
    struct myco *node = lock->handle.node;
    bool must_wait = lock->cb || node_on_loop(node);
    lock->post = (struct node_post){
        .run = run_unlock, .runs_while_closing = true, .is_teardown = true, .is_unordered = true};
    if (must_wait) node_call_teardown(node, unlock_on_loop, lock);
    if (must_wait || node_post(node, &lock->post)) node_handle_free(&lock->handle);
    if (done) done(data);
}

struct lock_release_arguments {
    struct myco_lock *lock;
    unsigned timeout_ms;
    myco_result_cb cb;
    void *data;
};

static int release_on_loop(struct myco *node, void *arg)
{
    const struct lock_release_arguments *args = arg;
    (void)node;
    core_lock_release(args->lock->lock, args->timeout_ms, args->cb, args->data);
    return 0;
}

int myco_lock_release_async(
    struct myco_lock *lock, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    NODE_REQUIRE(lock, myco_thread_err());
    struct lock_release_arguments args = {lock, timeout_ms, cb ? cb : node_ignore_result, data};
    int rc = node_call_teardown(lock->handle.node, release_on_loop, &args);
    if (rc) node_fail(rc, "lock %s: %s", lock->name, myco_strerror(rc));
    node_handle_free(&lock->handle);
    return rc;
}

int myco_lock_release(struct myco_lock *lock, unsigned timeout_ms, struct myco_err *err)
{
    if (!lock) return 0;
    struct node_blocking_call call = {lock->handle.node, err};
    return NODE_BLOCK(&call, myco_lock_release_async, lock, timeout_ms);
}

static struct myco_lock_options to_lock_options(const struct myco_locking_options *options)
{
    return (struct myco_lock_options){
        .permits = options->permits, .at_once = options->at_once, .wait_ms = options->wait_ms};
}

int myco_lock_with_async(struct myco *node, const char *name,
    const struct myco_locking_options *user_options, myco_lock_cb cb, void *data,
    struct myco_lock **lock, struct myco_err *err)
{
    struct myco_locking_options options;
    int rc = NODE_COPY_OPTIONS(options, myco_locking_options, user_options, err);
    if (rc) return rc;
    struct myco_lock_options lock_options = to_lock_options(&options);
    return myco_lock_async(node, name, &lock_options, cb, data, lock, err);
}

int myco_lock_with(struct myco *node, const char *name,
    const struct myco_locking_options *user_options, myco_lock_cb cb, void *data,
    struct myco_lock **lock, struct myco_err *err)
{
    struct myco_locking_options options;
    int rc = NODE_COPY_OPTIONS(options, myco_locking_options, user_options, err);
    if (rc) return rc;
    struct myco_lock_options lock_options = to_lock_options(&options);
    return myco_lock(node, name, &lock_options, cb, data, lock, err);
}

struct barrier_wait {
    struct myco_core_lock *lock;
    myco_result_cb cb;
    void *data;
};

static void on_barrier_wait_done(const struct myco_lock_state *state, void *data)
{
    struct barrier_wait *barrier = data;
    struct myco_err saved_error; /* Unlocking frees state->message, so copy it first. */
    myco_text_copy(saved_error.message, sizeof saved_error.message, state->message);
    struct myco_result result = {
        .status = state->status, .message = saved_error.message, .version = state->epoch};
    myco_core_unlock(barrier->lock);
    barrier->cb(&result, barrier->data);
    myco_free(barrier);
}

struct barrier_request {
    struct node_request base;
    const char *name;
    unsigned parties, wait_ms;
};

static void begin_barrier(struct myco *node, struct node_request *base)
{
    const struct barrier_request *request = MYCO_CONTAINER(base, struct barrier_request, base);
    struct barrier_wait *barrier = myco_alloc(sizeof *barrier);
    barrier->cb = base->cb;
    barrier->data = base->data;
    barrier->lock = myco_core_lock(node->core, MYCO_LOCK_BARRIER, request->name, request->parties,
        false, request->wait_ms, on_barrier_wait_done, barrier);
}

int myco_barrier_async(struct myco *node, const char *name, unsigned parties, unsigned wait_ms,
    myco_result_cb cb, void *data)
{
    if (check_lock_arguments(name, parties, myco_thread_err())) return MYCO_EINVAL;
    if (parties == 0)
        return node_fail(
            MYCO_EINVAL, "barrier %s: the number of participants must be at least 1", name);
    struct barrier_request request = {
        {.begin = begin_barrier, .cb = cb, .data = data}, name, parties, wait_ms};
    return NODE_SUBMIT(node, &request, .strings = {&request.name});
}

int myco_barrier(
    struct myco *node, const char *name, unsigned parties, unsigned wait_ms, struct myco_err *err)
{
    struct node_waiter waiter;
    struct myco_err cause;
    if (node_on_loop(node))
        return myco_err(err, MYCO_EBUSY,
            "myco_barrier would block the event-loop thread: use myco_barrier_async");
    int rc = check_lock_arguments(name, parties, err);
    if (rc == 0 && parties == 0)
        rc = myco_err(
            err, MYCO_EINVAL, "barrier %s: the number of participants must be at least 1", name);
    if (rc) return rc;
    node_waiter_init(&waiter, node, &cause, NULL);
    rc = myco_barrier_async(node, name, parties, wait_ms, node_waiter_wake, &waiter);
    rc = node_waiter_wait(&waiter, rc, "cannot begin");
    if (rc == 0) return 0;
    return myco_err(
        err, rc, "barrier %s: %s", name, *cause.message ? cause.message : myco_strerror(rc));
}
