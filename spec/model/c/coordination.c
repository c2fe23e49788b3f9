/* The verbs on locks, barriers, elections and services. */
#include "driver.h"

static void set_token(struct call *owner, const char *name, uint64_t epoch)
{
    pthread_mutex_lock(&driver.mutex);
    if (!owner->token_epoch) snprintf(owner->token_name, sizeof owner->token_name, "%s", name);
    owner->token_epoch = epoch;
    pthread_mutex_unlock(&driver.mutex);
}

static void finish_lock(struct call *call, struct myco_fence fence)
{
    struct record record;
    record_begin(&record);
    record_number(&record, "epoch", (int64_t)fence.epoch);
    record_text(&record, "token", myco_str(fence.name));
    if (fence.name) set_token(call, fence.name, fence.epoch);
    set_flag(&call->is_open);
    finish_record(call, &record, 0, "");
}

static void on_lock(const struct myco_lock_state *state, void *data)
{
    struct call *call = data;
    struct record record;
    if (!call->is_async || count_word("lock %u", call->id) > 1) {
        record_event(&record, "lost");
        record_print(&record, "event", call->id);
    } else if (state->held) {
        finish_lock(call, state->fence);
    } else {
        struct myco_result result = {state->status, .message = keep_text(myco_str(state->message))};
        myco_unlock(call->handle, NULL, NULL);
        on_result(&result, call);
    }
}

DEFINE_CLOSE(unlock, myco_unlock, handle, NULL, NULL)

static void close_lock(struct call *call)
{
    if (strcmp(call->verb, "release") == 0)
        CALL(myco_lock_release, (call->target->handle, TIMEOUT), ERR);
    else
        unlock(call);
}

#define ACQUIRE(function)                                                                          \
    (SET(permits, count_of(call, "permits")), SET(at_once, is(call, "wait", "0")),                 \
        SET(wait_ms, count_of(call, "wait")),                                                      \
        is_async ? USE(function##_async)(call->node, name, &options, on_lock, call, handle, ERR)   \
                 : USE(function)(call->node, name, &options, on_lock, call, handle, ERR))

static void lock(struct call *call)
{
    const char *name = text(call, "name");
    struct myco_lock **handle = (struct myco_lock **)&call->handle;
    struct myco_fence fence = {0};
    bool is_async = call->is_async;
    int status;
    call->close = close_lock;
    if (call->form < 3) {
        OPTIONS(myco_lock_options, {0});
        status = ACQUIRE(myco_lock);
    } else {
        OPTIONS(myco_locking_options, MYCO_LOCKING_OPTIONS_INIT);
        status = ACQUIRE(myco_lock_with);
    }
    if (status) {
        finish_status(call, status);
    } else if (!is_async) {
        /* A lock that is lost already has no token. */
        finish_lock(call, USE(myco_lock_held)(*handle, &fence) ? fence : (struct myco_fence){0});
    }
}

static void barrier(struct call *call)
{
    CALL(myco_barrier,
        (call->node, text(call, "name"), count_of(call, "parties"), count_of(call, "wait")), ERR);
}

/* The line's `count` is the epoch of its current leadership, or 0. */
static void on_election(const struct myco_election_state *state, void *data)
{
    struct call *owner = data;
    struct record record;
    uint64_t epoch = state->held ? state->epoch : 0;
    if (epoch == owner->count) return;
    owner->count = epoch;
    if (epoch) set_token(owner, state->name, epoch);
    record_event(&record, epoch ? "gained" : "lost");
    record_number(&record, "epoch", (int64_t)epoch);
    handle_event(owner, &record);
    if (epoch) count_word("gained-%u", owner->id);
}

DEFINE_CLOSE(resign, myco_resign, handle, NULL, NULL)

static void campaign(struct call *call)
{
    const char *name = text(call, "name");
    OPTIONS(myco_campaign_options, MYCO_CAMPAIGN_OPTIONS_INIT);
    SET(priority, (int)number(call, "priority"));
    SET(labels, text(call, "labels"));
    SET(cooldown_ms, count_of(call, "cooldown"));
    call->close = resign;
    if (PREFERS_ASYNC || options.priority || options.labels || options.cooldown_ms)
        OPEN(myco_election, myco_campaign_async, myco_campaign_with,
            (call->node, name, &options, on_election, call));
    else
        opened(call, USE(myco_campaign)(call->node, name, on_election, call,
                         (struct myco_election **)&call->handle, ERR));
}

static void on_leadership(const struct myco_leadership *leadership, void *owner)
{
    struct record record;
    record_event(&record, "leader");
    record_text(&record, "leader", myco_str(leadership->leader));
    record_number(&record, "epoch", (int64_t)leadership->epoch);
    handle_event(owner, &record);
}

DEFINE_CLOSE(unobserve, myco_unobserve, handle, NULL, NULL)

static void observe(struct call *call)
{
    call->close = unobserve;
    OPEN(myco_observer, myco_observe_async, myco_observe,
        (call->node, text(call, "name"), on_leadership, call));
}

static void transfer(struct call *call)
{
    CALL(myco_transfer_leader, (call->node, text(call, "name"), text(call, "to"), TIMEOUT), ERR);
}

DEFINE_CLOSE(withdraw, myco_withdraw, handle)

static void advertise(struct call *call)
{
    OPTIONS(myco_service_options, MYCO_SERVICE_OPTIONS_INIT);
    SET(address, text(call, "address"));
    SET(version, text(call, "version"));
    SET(tags, text(call, "tag"));
    call->close = withdraw;
    OPEN(myco_service, myco_advertise_async, myco_advertise,
        (call->node, text(call, "name"), &options));
}

static void health(struct call *call)
{
    finish_status(call, USE(myco_service_health)(call->target->handle, number(call, "healthy")));
}

static void lookup(struct call *call)
{
    CALL_TIMED(myco_lookup, (call->node, text(call, "name"), text(call, "tag")), &call->value, ERR);
}

static void on_services(const struct myco_result *result, void *data)
{
    enum { ARRAY_OF_ONE = 0x91, SHORT_STRING_MASK = 0x1f }; /* MessagePack */
    struct call *owner = data;
    struct record record;
    if (result->status) return;
    const unsigned char *list = result->value.data;
    const char *address = memmem(list, result->value.size, "host", 4);
    record_event(&record, "services");
    record_text(&record, "value", result->value);
    handle_event(owner, &record);
    if (list[0] == ARRAY_OF_ONE && address)
        count_word("services-%u-%.*s", owner->id, address[-1] & SHORT_STRING_MASK, address);
}

DEFINE_CLOSE(unwatch_services, myco_service_unwatch, handle)

static void watch_services(struct call *call)
{
    call->close = unwatch_services;
    OPEN(myco_service_watch, myco_service_watch_async, myco_service_watch,
        (call->node, text(call, "name"), text(call, "tag"), on_services, call));
}

const struct verb coordination_verbs[] = {{"lock", lock}, {"release", close_handle},
    {"barrier", barrier}, {"campaign", campaign}, {"observe", observe}, {"transfer", transfer},
    {"advertise", advertise}, {"health", health}, {"lookup", lookup},
    {"watch_services", watch_services}, {0}};
