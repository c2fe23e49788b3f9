/* The public functions for watching cluster events. */
#include "base/err.h"
#include "base/mem.h"
#include "core/common/event_log.h"
#include "node/call.h"

struct myco_event_watch {
    struct node_handle handle;
    struct event_follower *follower;
};

struct watch_events_args {
    uint64_t from_sequence;
    myco_event_cb cb;
    void *data;
    struct myco_event_watch *handle;
};

static int start_event_watch(struct myco *node, void *arg)
{
    struct watch_events_args *args = arg;
    args->handle->follower =
        myco_core_follow_events(node->core, args->from_sequence, args->cb, args->data);
    return args->handle->follower ? 0 : MYCO_EFULL;
}

int myco_watch_events(struct myco *node, uint64_t from, myco_event_cb cb, void *data,
    struct myco_event_watch **follower, struct myco_err *err)
{
    NODE_REQUIRE(cb, err);
    struct watch_events_args args = {.from_sequence = from, .cb = cb, .data = data};
    *follower = args.handle = myco_alloc(sizeof **follower);
    int rc =
        node_handle_start_even_if_stopped(&args.handle->handle, node, start_event_watch, &args);
    if (rc == 0) return 0;
    *follower = NULL;
    if (rc == MYCO_EFULL)
        return myco_err(err, rc,
            "cannot follow events: this node already has the maximum of %d followers",
            EVENT_FOLLOWERS_MAX);
    return myco_err(err, rc, "cannot follow events: %s", myco_strerror(rc));
}

static int stop_event_watch(struct myco *node, void *arg)
{
    struct myco_event_watch *watch = arg;
    (void)node;
    event_log_unfollow(watch->follower);
    return 0;
}

/* Stops the watch, unless the node is closing: its event log has then already stopped it. */
void myco_unwatch_events(struct myco_event_watch *follower, void (*done)(void *data), void *data)
{
    if (!follower) return;
    node_call_teardown(follower->handle.node, stop_event_watch, follower);
    node_handle_free(&follower->handle);
    if (done) done(data);
}
