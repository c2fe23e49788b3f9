/* Distributed locks, semaphores and barriers. mycorrizal.h includes this header, and its rules for
 * threads, errors and ownership apply. */
#include <mycorrizal.h> /* Includes this header after the declarations that it needs. */

#ifndef MYCORRIZAL_LOCKS_H
#define MYCORRIZAL_LOCKS_H

#ifdef __cplusplus
extern "C" {
#endif

/* ── Locks and semaphores ────────────────────────────────────────────────────────────────────── */

/* An opaque handle for a lock that is held or requested. Free it with myco_unlock(). */
struct myco_lock;

/* Options for myco_lock(). This struct cannot gain members: see myco_lock_with(). */
struct myco_lock_options {
    /* Number of concurrent holders, at most 1,024. More than 1 makes the lock a semaphore.
     * (default: 1) */
    unsigned permits;
    /* Fail with MYCO_EBUSY instead of waiting if no permit is free. */
    bool at_once;
    /* Maximum time to wait for a permit in milliseconds. 0 uses the node's default timeout. */
    unsigned wait_ms;
};

/* The state of a lock request. */
struct myco_lock_state {
    /* Name of the lock. */
    const char *name;
    /* True if the lock is held now. */
    bool held;
    /* The fencing token. It increases with every acquisition, and never repeats. */
    uint64_t epoch;
    /* The token to pass to other operations, which reject it once the lock is released or lost. Its
     * name is "lock/NAME", or "lock/NAME/SLOT" for further permits. */
    struct myco_fence fence;
    /* 0 if the lock is held, and MYCO_ECLOSED if it was held and is lost. If it was not acquired:
     * MYCO_EBUSY, MYCO_ETIMEDOUT, MYCO_EINVAL, MYCO_EFULL, MYCO_EVERSION, or MYCO_ECONFLICT if it
     * is in use with another number of permits. */
    int status;
    /* The error message, if `status` is not 0. */
    const char *message;
};

/* Called once when a lock is acquired or the request fails. It is called again if a held lock is
 * lost, because the node's lease expired or the node is leaving. It runs on the event-loop thread,
 * and `state` is valid until it returns. */
typedef void (*myco_lock_cb)(const struct myco_lock_state *state, void *data);

/* Asynchronous form of myco_lock(). `cb` reports the outcome, and later the loss of the lock. If
 * the call returns 0, the caller must free `*lock` with myco_unlock(), even if the lock is never
 * acquired. May be called from any thread. */
MYCO_API int myco_lock_async(struct myco *node, const char *name,
    const struct myco_lock_options *options, myco_lock_cb cb, void *data, struct myco_lock **lock,
    struct myco_err *err);

/* Acquires a lock. Waiters acquire it in the order of their requests. The lock is not re-entrant: a
 * holder that requests it again waits for itself. On success, the caller must release `*lock` with
 * myco_unlock(). `cb` may be NULL, and runs if the lock is lost.
 *
 * A lock depends on its node's lease. If the node fails, the lock becomes free when the lease has
 * certainly expired. A holder that pauses for longer may still believe that it has the lock, so
 * pass the fencing token from myco_lock_held() with each write.
 *
 * A cluster supports 65,536 lock names, each with 4,096 holders and waiters. `struct
 * myco_lock_state` lists the errors. This function blocks, and fails with MYCO_EBUSY on the
 * event-loop thread. */
MYCO_API int myco_lock(struct myco *node, const char *name, const struct myco_lock_options *options,
    myco_lock_cb cb, void *data, struct myco_lock **lock, struct myco_err *err);

/* Options for myco_lock_with(). */
struct myco_locking_options {
    /* Size of this struct, set by the initialiser. */
    size_t size;
    /* Number of concurrent holders, at most 1,024. (default: 1) */
    unsigned permits;
    /* Fail with MYCO_EBUSY instead of waiting if no permit is free. */
    bool at_once;
    /* Maximum time to wait for a permit in milliseconds. 0 uses the node's default timeout. */
    unsigned wait_ms;
};

/* Initialiser for `struct myco_locking_options`. It sets the size and selects all defaults. */
#define MYCO_LOCKING_OPTIONS_INIT MYCO_SIZED(struct myco_locking_options)

/* Like myco_lock_async(), with an options struct that later versions can extend. NULL `options`
 * request a mutex. May be called from any thread. */
MYCO_API int myco_lock_with_async(struct myco *node, const char *name,
    const struct myco_locking_options *options, myco_lock_cb cb, void *data,
    struct myco_lock **lock, struct myco_err *err);

/* Like myco_lock(), with an options struct that later versions can extend. NULL `options` request a
 * mutex. This function blocks, and fails with MYCO_EBUSY on the event-loop thread. */
MYCO_API int myco_lock_with(struct myco *node, const char *name,
    const struct myco_locking_options *options, myco_lock_cb cb, void *data,
    struct myco_lock **lock, struct myco_err *err);

/* Returns true if the lock is held now, and stores its fencing token in `*fence`. The token's name
 * is valid until myco_unlock(). May be called from any thread. */
MYCO_API bool myco_lock_held(struct myco_lock *lock, struct myco_fence *fence);

/* Releases a lock, or stops waiting for it, and frees the handle. No callback of the handle starts
 * after this call. `done` may be NULL, and runs on the calling thread before the function returns.
 * A NULL handle is ignored. May be called from any thread. */
MYCO_API void myco_unlock(struct myco_lock *lock, void (*done)(void *data), void *data);

/* ── Barriers ────────────────────────────────────────────────────────────────────────────────── */

/* Asynchronous form of myco_barrier(). `result->version` is an epoch that is the same for all
 * parties that passed together. May be called from any thread. The callback runs once on the
 * event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_barrier_async(struct myco *node, const char *name, unsigned parties,
    unsigned wait_ms, myco_result_cb cb, void *data);

/* Waits until `parties` callers have reached the barrier `name`. All of them then continue, and the
 * barrier can be used again.
 *
 * Fails with MYCO_ETIMEDOUT after `wait_ms`, and with MYCO_ECONFLICT if other callers wait for a
 * different number of parties. MYCO_EUNKNOWN means that the node installed a snapshot while
 * waiting, and the barrier may have been passed. This function blocks, and fails with MYCO_EBUSY on
 * the event-loop thread. */
MYCO_API int myco_barrier(
    struct myco *node, const char *name, unsigned parties, unsigned wait_ms, struct myco_err *err);

#ifdef __cplusplus
}
#endif

#endif
