/* The public functions for watching cluster events. */
#include "base/err.h"
#include "core/common/event_log.h"
#include "node/call.h"

struct myco_event_watch {
    struct node_handle handle;
    uint64_t from_sequence;
    struct event_follower *follower;
};

static int start_event_watch(struct myco *node, struct node_handle *handle, struct myco_err *err)
{
    struct myco_event_watch *watch = (struct myco_event_watch *)handle;
    watch->follower = myco_core_follow_events(
        node->core, watch->from_sequence, NODE_CALLBACK(handle, event), NODE_CALLBACK_DATA(handle));
    if (watch->follower) return 0;
    return myco_err(err, MYCO_EFULL,
        "cannot follow events: this node already has the maximum of %d followers",
        EVENT_FOLLOWERS_MAX);
}

static void stop_event_watch(struct myco *node, struct node_handle *handle)
{
    (void)node;
    event_log_unfollow(((struct myco_event_watch *)handle)->follower);
}

int myco_watch_events_async(struct myco *node, uint64_t from, myco_event_cb cb, void *data,
    myco_result_cb ready, void *ready_data, struct myco_event_watch **follower,
    struct myco_err *err)
{
    static const struct node_handle_type type = {
        "cannot follow events", start_event_watch, stop_event_watch, .works_if_stopped = true};
    NODE_REQUIRE(cb, err);
    struct myco_event_watch initial = {{&type, node, {.event = cb}, data}, from};
    struct node_opening opening = {NULL, ready, ready_data, follower, err};
    return NODE_OPEN(&initial, &opening, .strings = {NULL});
}

int myco_watch_events(struct myco *node, uint64_t from, myco_event_cb cb, void *data,
    struct myco_event_watch **follower, struct myco_err *err)
{
    return myco_watch_events_async(node, from, cb, data, node_wait_for_start, NULL, follower, err);
}

void myco_unwatch_events(struct myco_event_watch *follower, void (*done)(void *data), void *data)
{
    node_handle_close(follower, done, data);
}

int myco_unwatch_events_async(struct myco_event_watch *follower, myco_result_cb done, void *data)
{
    return node_handle_close_async(follower, done, data);
}
