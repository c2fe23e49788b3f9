/* The client side of locks and barriers: submits the commands, tracks grants and notifies owners.
 *
 *     REQUESTED ─LOCK is applied─▶ WAITING ─granted, and the lease is valid─▶ HELD
 *         └─ rejected ─▶ ENDED ◀───────┴─ timed out or revoked ─ lease expired ─┘
 *
 * UNLOCK is sent only once the result of LOCK is known. Otherwise it might be applied first, and
 * the entry would stay. A lost lock is released, and stays lost even if the lease is regained. */
#include <stdio.h>

#include "consensus/leader/lease.h"
#include "core/election/election_internal.h"

enum lock_stage { REQUESTED, WAITING, HELD, ENDED };

struct myco_core_lock {
    struct myco_core *core;
    enum myco_lock_kind kind;
    enum lock_stage stage;
    char name[MYCO_STATE_NAME_MAX + 1], fence[MYCO_FENCE_NAME_SIZE_MAX + 1];
    uint32_t permit_count;
    bool no_wait, released;         /* `released`: the owner has given up the handle. */
    bool lock_in_flight, has_entry; /* `has_entry`: LOCK was applied, and no UNLOCK sent. */
    bool unlock_in_flight;
    bool end_notified, is_unsupported; /* `is_unsupported`: a member is too old for locks. */
    uint64_t ticket, epoch, deadline_ns;
    myco_lock_cb cb;
    myco_result_cb on_released; /* From core_lock_release(). NULL once called. */
    void *data;
    struct myco_deferred deferred;
    int status;
    char message[sizeof((struct myco_err *)NULL)->message];
};

static void submit_unlock_command(struct myco_core_lock *lock);

static bool can_free_lock(const struct myco_core_lock *lock)
{
    return lock->released && !lock->lock_in_flight && !lock->has_entry && !lock->unlock_in_flight;
}

static void finish_release(void *data);

static void free_if_finished(struct myco_core_lock *lock)
{
    if (!can_free_lock(lock)) return;
    if (lock->on_released) {
        myco_defer(lock->core->env, &lock->deferred, finish_release, lock);
        return;
    }
    myco_map_del(&lock->core->election->locks_by_ticket, lock->ticket);
    core_schedule_state_refresh(lock->core);
    myco_free(lock);
}

static void report_release(struct myco_core_lock *lock, int status, const char *message)
{
    myco_result_cb cb = lock->on_released;
    lock->on_released = NULL;
    if (cb)
        MYCO_COMPLETE(cb, lock->data, &(struct myco_result){.status = status, .message = message});
}

/* Runs when the release is committed, or when its deadline has passed. */
static void finish_release(void *data)
{
    struct myco_core_lock *lock = data;
    if (can_free_lock(lock))
        report_release(lock, 0, "");
    else
        report_release(lock, MYCO_EUNKNOWN,
            "the cluster did not commit the release of the lock in time: the node keeps trying. "
            "Check that the cluster has a quorum");
    free_if_finished(lock);
}

static void notify_lock_owner(void *data)
{
    struct myco_core_lock *lock = data;
    if (!lock->cb || lock->end_notified) return;
    lock->end_notified = lock->stage == ENDED;
    struct myco_lock_state state = {.name = lock->name,
        .held = lock->stage == HELD,
        .epoch = lock->epoch,
        .fence = {lock->fence, lock->epoch},
        .status = lock->status,
        .message = lock->message};
    MYCO_COMPLETE(lock->cb, lock->data, &state);
}

static void end_lock(struct myco_core_lock *lock, int status, const char *message)
{
    if (lock->stage == ENDED) return;
    lock->stage = ENDED;
    lock->status = status;
    myco_text_copy(lock->message, sizeof lock->message, message);
    myco_defer_cancel(&lock->deferred);
    if (!lock->released) myco_defer(lock->core->env, &lock->deferred, notify_lock_owner, lock);
    submit_unlock_command(lock);
}

static void update_lock_stage(struct myco_core_lock *lock)
{
    struct myco_core *core = lock->core;
    if (lock->stage == ENDED || !lock->epoch) return;
    bool has_lease = myco_lease_is_valid(core->lease) && !core->leaving;
    if (lock->kind == MYCO_LOCK_BARRIER) {
        lock->has_entry = false; /* Passing a barrier removes all its entries. */
        end_lock(lock, 0, "");
    } else if (lock->stage == HELD && !has_lease) {
        MYCO_METRIC_ADD(core->env->metrics, LOCKS_LOST, 1);
        end_lock(lock, MYCO_ECLOSED,
            core->leaving ? "the node is leaving the cluster" : "the node's lease expired");
    } else if (lock->stage != HELD && has_lease && lock->has_entry) {
        lock->stage = HELD;
        if (!lock->released) myco_defer(core->env, &lock->deferred, notify_lock_owner, lock);
    }
}

void core_lock_fence_name(
    char fence[MYCO_FENCE_NAME_SIZE_MAX + 1], const char *name, uint32_t permit_slot)
{
    if (permit_slot)
        snprintf(fence, MYCO_FENCE_NAME_SIZE_MAX + 1, "lock/%s/%u", name, permit_slot);
    else
        snprintf(fence, MYCO_FENCE_NAME_SIZE_MAX + 1, "lock/%s", name);
}

/* Ends the lock if the Raft state no longer lists it. Loading a snapshot can drop it silently. */
static void end_lock_if_unlisted(struct myco_core_lock *lock)
{
    struct myco_core *core = lock->core;
    const struct myco_lock_entry *entry =
        myco_lock_entry(myco_state_lock(core->state, lock->kind, lock->name), core->identity.id,
            core->identity.generation, lock->ticket);
    if (entry) lock->has_entry = true;
    if (entry || !lock->has_entry || lock->unlock_in_flight) return;
    lock->has_entry = false;
    if (lock->kind == MYCO_LOCK_BARRIER)
        end_lock(lock, MYCO_EUNKNOWN,
            "the barrier's outcome is unknown: this node fell behind the cluster, and cannot tell "
            "whether the barrier was released");
    else
        end_lock(lock, MYCO_ECLOSED, "the cluster revoked this node's lock");
}

void core_locks_on_entry_changed(struct myco_core *core, const struct myco_lock_record *record,
    const struct myco_lock_entry *entry)
{
    core_schedule_state_refresh(core);
    if (!entry) {
        MYCO_MAP_EACH (struct myco_core_lock, lock, &core->election->locks_by_ticket)
            end_lock_if_unlisted(lock);
        return;
    }
    if (entry->node != core->identity.id || entry->generation != core->identity.generation) return;
    struct myco_core_lock *lock = myco_map_get(&core->election->locks_by_ticket, entry->ticket);
    if (!lock || lock->kind != record->kind) return;
    lock->has_entry = entry->permit_slot != UINT32_MAX;
    if (!lock->has_entry) {
        end_lock(lock, MYCO_ECLOSED, "the cluster declared this node dead");
        return;
    }
    if (!entry->epoch) return;
    lock->epoch = entry->epoch;
    core_lock_fence_name(lock->fence, lock->name, entry->permit_slot);
    update_lock_stage(lock);
}

void core_locks_on_lease_change(struct myco_core *core)
{
    MYCO_MAP_EACH (struct myco_core_lock, lock, &core->election->locks_by_ticket)
        update_lock_stage(lock);
}

bool core_has_locks(const struct myco_core *core)
{
    return core->election->locks_by_ticket.count > 0;
}

bool myco_core_lock_is_held(const struct myco_core_lock *lock)
{
    return lock->stage == HELD && !lock->released && !lock->core->leaving &&
           myco_lease_is_valid(lock->core->lease);
}

/* Returns whether this caller has passed its barrier, which then no longer lists it. */
static bool has_passed_barrier(const struct myco_core_lock *lock)
{
    return lock->kind == MYCO_LOCK_BARRIER && lock->epoch;
}

static void on_lock_applied(const struct myco_command_result *result, void *data)
{
    struct myco_core_lock *lock = data;
    lock->lock_in_flight = false;
    /* The node is closing; core_locks_close() frees the lock. */
    if (result->status == MYCO_ECLOSED) return;
    if (result->status && !result->is_duplicate) {
        end_lock(lock, result->status,
            *result->message ? result->message : myco_strerror(result->status));
    } else {
        if (lock->stage == REQUESTED) lock->stage = WAITING;
        lock->has_entry = !has_passed_barrier(lock);
        if (result->is_duplicate) end_lock_if_unlisted(lock);
        update_lock_stage(lock);
    }
    if (lock->stage == ENDED || lock->released) submit_unlock_command(lock);
    free_if_finished(lock);
}

static void submit_lock_command(struct myco_core_lock *lock)
{
    struct myco_buf body = {0};
    myco_command_lock(
        &body, lock->kind, lock->name, lock->permit_count, lock->ticket, lock->no_wait);
    int rc = myco_commands_submit(
        lock->core->commands, MYCO_COMMAND_LOCK, &body, UINT32_MAX, on_lock_applied, lock);
    lock->lock_in_flight = rc == 0;
    lock->is_unsupported = rc == MYCO_EVERSION; /* Retry later: the feature may become active. */
    if (rc && rc != MYCO_EFULL && !lock->is_unsupported) end_lock(lock, rc, myco_strerror(rc));
}

static void on_unlock_applied(const struct myco_command_result *result, void *data)
{
    struct myco_core_lock *lock = data;
    lock->unlock_in_flight = false;
    if (result->status != MYCO_ECLOSED) free_if_finished(lock);
}

/* Submits UNLOCK if it is due. If too many commands are in flight, the next tick retries. */
static void submit_unlock_command(struct myco_core_lock *lock)
{
    struct myco_buf body = {0};
    if (lock->lock_in_flight || !lock->has_entry || lock->unlock_in_flight) return;
    myco_command_unlock(&body, lock->kind, lock->name, lock->ticket);
    lock->unlock_in_flight = myco_commands_submit(lock->core->commands, MYCO_COMMAND_UNLOCK, &body,
                                 UINT32_MAX, on_unlock_applied, lock) == 0;
    if (lock->unlock_in_flight) lock->has_entry = false;
}

void core_locks_tick(struct myco_core *core)
{
    uint64_t now_ns = myco_now_ns(core->env);
    MYCO_MAP_EACH (struct myco_core_lock, lock, &core->election->locks_by_ticket) {
        bool pending = lock->stage == REQUESTED || lock->stage == WAITING;
        struct myco_err err;
        if (pending && (core_check_not_failed(core, &err) ||
                           (now_ns >= lock->deadline_ns && core_check_formed(core, &err))))
            end_lock(lock, err.code, err.message);
        else if (pending && now_ns >= lock->deadline_ns && lock->is_unsupported)
            end_lock(
                lock, MYCO_EVERSION, "locks are not available yet: a member runs an older version");
        else if (pending && now_ns >= lock->deadline_ns)
            end_lock(lock, MYCO_ETIMEDOUT,
                lock->kind == MYCO_LOCK_BARRIER
                    ? "timed out before all participants arrived at the barrier"
                    : "timed out waiting for the lock to be released");
        else if (lock->stage == REQUESTED && !lock->lock_in_flight && !lock->released)
            submit_lock_command(lock);
        else if (lock->on_released && now_ns >= lock->deadline_ns)
            myco_defer(core->env, &lock->deferred, finish_release, lock);
        if (lock->stage == ENDED || lock->released) submit_unlock_command(lock);
        free_if_finished(lock);
    }
}

struct myco_core_lock *myco_core_lock(struct myco_core *core, enum myco_lock_kind kind,
    const char *name, uint32_t permits, bool no_wait, unsigned wait_ms, myco_lock_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct myco_core_lock *lock = myco_alloc(sizeof *lock);
    lock->core = core;
    lock->kind = kind;
    lock->permit_count = permits ? permits : 1;
    lock->no_wait = no_wait;
    lock->cb = cb;
    lock->data = data;
    lock->ticket = ++core->election->next_lock_ticket;
    lock->deadline_ns = core_deadline_ns(core, myco_now_ns(core->env), wait_ms);
    myco_text_copy(lock->name, sizeof lock->name, name);
    myco_map_put(&core->election->locks_by_ticket, lock->ticket, lock);
    core_schedule_state_refresh(
        core); /* Get the node's lease now, so it is valid when the lock is won. */
    submit_lock_command(lock);
    return lock;
}

/* Releases the lock locally at once, even before the replicated state records that. */
void myco_core_unlock(struct myco_core_lock *lock)
{
    lock->released = true;
    lock->cb = NULL;
    myco_defer_cancel(&lock->deferred);
    end_lock(lock, MYCO_ECANCELED, "");
    submit_unlock_command(lock);
    free_if_finished(lock);
}

void core_lock_release(
    struct myco_core_lock *lock, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    lock->on_released = cb;
    lock->data = data;
    lock->deadline_ns = core_deadline_ns(lock->core, myco_now_ns(lock->core->env), timeout_ms);
    myco_core_unlock(lock);
}

/* The new cluster has no locks, so all of them end. Their handles stay valid until released. */
void core_locks_take(struct myco_core *core, struct myco_core *old)
{
    MYCO_MAP_EACH (struct myco_core_lock, lock, &old->election->locks_by_ticket) {
        lock->core = core;
        lock->ticket = ++core->election->next_lock_ticket;
        lock->has_entry = false;
        myco_map_put(&core->election->locks_by_ticket, lock->ticket, lock);
        end_lock(lock, MYCO_EUNAVAILABLE, "the node has left its failed cluster: retry");
    }
    myco_map_free(&old->election->locks_by_ticket);
}

/* Ends all locks and frees their handles, without waiting for the cluster to release them. */
void core_locks_close(struct myco_core *core)
{
    /* Pretend that each UNLOCK is already in flight, as commands can no longer be sent. */
    MYCO_MAP_EACH (struct myco_core_lock, lock, &core->election->locks_by_ticket)
        lock->unlock_in_flight = true;
    core_locks_on_lease_change(core);
    MYCO_MAP_EACH (struct myco_core_lock, lock, &core->election->locks_by_ticket) {
        if (lock->stage != ENDED) {
            lock->status = MYCO_ECLOSED;
            myco_text_copy(lock->message, sizeof lock->message, "the node is closing");
        }
        lock->stage = ENDED;
        lock->lock_in_flight = lock->has_entry = false;
        myco_defer_cancel(&lock->deferred);
        notify_lock_owner(lock);
        report_release(lock, MYCO_ECLOSED, "the node closed before it had released the lock");
        myco_defer_cancel(&lock->deferred);
        myco_free(lock);
    }
    myco_map_free(&core->election->locks_by_ticket);
}
