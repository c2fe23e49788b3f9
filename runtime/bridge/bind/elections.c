/* Lua bindings for elections, locks and barriers. */
#include "base/mem.h"
#include "bridge/bind/bind.h"
#include "consensus/state/state.h"

static int push_election_state(lua_State *L, const void *payload)
{
    const struct myco_election_state *state = payload;
    lua_createtable(L, 0, 4);
    myco__set_string_field(L, "name", state->name);
    myco__set_boolean(L, "held", state->held);
    myco__set_integer_field(L, "epoch", state->epoch);
    myco__set_string_field(L, "leader", state->leader);
    return 1;
}

static void on_election_state(const struct myco_election_state *state, void *data)
{
    myco__callback_invoke(data, push_election_state, state);
}

static void resign_candidacy(struct myco__resource *resource)
{
    myco_resign(resource->handle, NULL, NULL);
}

/* campaign(node, name, priority, labels or nil, cooldown_ms, function(state)): makes the node a
 * candidate, and returns a resource. */
static int election_campaign(lua_State *L)
{
    struct myco_err err = {0};
    struct myco_election *election = NULL;
    struct myco *node = myco__check_node(L, 1);
    const char *name = myco__check_text(L, 2);
    struct myco_campaign_options options = {.size = sizeof options,
        .priority = (int)myco__opt_integer(L, 3, "priority", INT_MIN, INT_MAX, 0),
        .labels = myco__opt_text(L, 4, NULL),
        .cooldown_ms = myco__optional_ms(L, 5, "cooldown")};
    struct myco__resource *resource =
        myco__resource_new(L, node, myco__callback_new(L, 6), resign_candidacy);
    int rc = myco_campaign_with(
        node, name, &options, on_election_state, resource->callback, &election, &err);
    return myco__resource_finish(L, resource, rc, election, &err);
}

static int push_leadership(lua_State *L, const void *payload)
{
    const struct myco_leadership *leadership = payload;
    lua_createtable(L, 0, 4);
    myco__set_string_field(L, "name", leadership->name);
    myco__set_string_field(L, "leader", leadership->leader);
    myco__set_integer_field(L, "epoch", leadership->epoch);
    myco__set_string_field(L, "reason", leadership->reason);
    return 1;
}

static void on_leadership(const struct myco_leadership *leadership, void *data)
{
    myco__callback_invoke(data, push_leadership, leadership);
}

static void stop_observing(struct myco__resource *resource)
{
    myco_unobserve(resource->handle, NULL, NULL);
}

/* observe(node, name, function(leadership)): returns a resource that watches an election. */
static int election_observe(lua_State *L)
{
    struct myco_err err = {0};
    struct myco_observer *observer = NULL;
    struct myco *node = myco__check_node(L, 1);
    const char *name = myco__check_text(L, 2);
    struct myco__resource *resource =
        myco__resource_new(L, node, myco__callback_new(L, 3), stop_observing);
    int rc = myco_observe(node, name, on_leadership, resource->callback, &observer, &err);
    return myco__resource_finish(L, resource, rc, observer, &err);
}

/* hand_over(node, name, to, timeout_ms, callback): transfers leadership, and yields true. */
static int election_transfer_leader(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    const char *name = myco__check_text(L, 2), *target = myco__check_text(L, 3);
    unsigned timeout_ms = myco__optional_ms(L, 4, "timeout");
    MYCO_LUA_RETURN_ASYNC(
        L, 5, myco__on_done_result, myco_transfer_leader_async, node, name, target, timeout_ms);
}

static int push_lock_state(lua_State *L, const void *payload)
{
    const struct myco_lock_state *state = payload;
    lua_createtable(L, 0, 5);
    myco__set_boolean(L, "held", state->held);
    myco__set_integer_field(L, "epoch", state->epoch);
    myco__set_string_field(L, "fence", state->fence.name);
    myco__set_string_field(L, "message", state->message);
    myco__set_string_field(L, "code", myco_errname(state->status));
    return 1;
}

static void on_lock_state(const struct myco_lock_state *state, void *data)
{
    myco__callback_invoke(data, push_lock_state, state);
}

static void release_lock(struct myco__resource *resource)
{
    myco_unlock(resource->handle, NULL, NULL); /* Does nothing after lock_release(). */
}

/* lock(node, name, permits, try, wait_ms, function(state)): returns the request's resource. */
static int lock_acquire(lua_State *L)
{
    struct myco_err err = {0};
    struct myco_lock *lock = NULL;
    struct myco *node = myco__check_node(L, 1);
    const char *name = myco__check_text(L, 2);
    struct myco_lock_options options = {
        .permits = (unsigned)myco__check_integer(L, 3, "permits", 1, MYCO_LOCK_PERMITS_MAX),
        .at_once = lua_toboolean(L, 4),
        .wait_ms = myco__optional_ms(L, 5, "wait")};
    struct myco__resource *resource =
        myco__resource_new(L, node, myco__callback_new(L, 6), release_lock);
    int rc = myco_lock_async(node, name, &options, on_lock_state, resource->callback, &lock, &err);
    return myco__resource_finish(L, resource, rc, lock, &err);
}

/* The lock's callback may be running until the release completes. */
struct lock_release {
    struct myco__callback *on_state, *on_done;
};

static void on_lock_released(const struct myco_result *result, void *data)
{
    struct lock_release *release = data;
    myco__callback_release(release->on_state);
    myco__on_done_result(result, release->on_done);
    myco_free(release);
}

/* lock_release(lock, timeout_ms, callback): yields true. The resource still needs release(). */
static int lock_release(lua_State *L)
{
    struct myco__resource *resource = myco__check_resource(L, 1);
    if (!resource) return myco__push_failure(L, MYCO_ECLOSED, "the node is closed");
    luaL_argcheck(L, resource->release == release_lock && resource->handle, 1, "not an open lock");
    unsigned timeout_ms = myco__optional_ms(L, 2, "timeout");
    struct myco__callback *callback = myco__callback_new(L, 3);
    struct lock_release *release = myco_alloc(sizeof *release);
    *release = (struct lock_release){resource->callback, callback};
    int status = myco_lock_release_async(resource->handle, timeout_ms, on_lock_released, release);
    resource->handle = NULL;
    if (status)
        myco_free(release);
    else
        resource->callback = NULL;
    return myco__push_start_status(L, status, callback);
}

/* barrier(node, name, parties, wait_ms, callback): yields the barrier's epoch. */
static int barrier_wait(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    const char *name = myco__check_text(L, 2);
    unsigned party_count = (unsigned)myco__check_integer(L, 3, "parties", 1, MYCO_LOCK_PERMITS_MAX);
    unsigned wait_ms = myco__optional_ms(L, 4, "wait");
    MYCO_LUA_RETURN_ASYNC(
        L, 5, myco__on_version_result, myco_barrier_async, node, name, party_count, wait_ms);
}

const luaL_Reg myco__election_functions[] = {{"campaign", election_campaign},
    {"observe", election_observe}, {"hand_over", election_transfer_leader}, {"lock", lock_acquire},
    {"lock_release", lock_release}, {"barrier", barrier_wait}, {NULL, NULL}};
