/* The public functions for subscriptions. */
#include "base/mem.h"
#include "core/common/publish.h"
#include "node/call.h"
#include "stream/pubsub/bus.h"

struct myco_sub {
    struct node_handle handle;
    struct myco_bus_sub *bus_sub;
};

struct subscribe_args {
    const char *subject;
    const struct myco_sub_options *options;
    myco_msg_cb cb;
    void *data;
    struct myco_sub *sub;
    struct myco_err err;
};

static int start_subscription(struct myco *node, void *arg)
{
    struct subscribe_args *args = arg;
    int rc = core_subject_check(node->core, myco_str(args->subject), &args->err);
    if (rc) return rc;
    return myco_bus_subscribe_with(myco_core_bus(node->core), myco_str(args->subject),
        args->options, args->cb, args->data, &args->sub->bus_sub, &args->err);
}

int myco_subscribe(struct myco *node, const char *subject, const struct myco_sub_options *options,
    myco_msg_cb cb, void *data, struct myco_sub **sub, struct myco_err *err)
{
    NODE_REQUIRE(subject, err);
    NODE_REQUIRE(cb, err);
    struct subscribe_args args = {.subject = subject, .options = options, .cb = cb, .data = data};
    *sub = args.sub = myco_alloc(sizeof **sub);
    int rc = node_handle_start(&args.sub->handle, node, start_subscription, &args);
    if (rc == 0) return 0;
    *sub = NULL;
    return args.err.code ? myco_err(err, rc, "%s", args.err.message)
                         : myco_err(err, rc, "subscribe %s: %s", subject, node_strerror(node, rc));
}

int myco_subscribe_with(struct myco *node, const char *subject,
    const struct myco_subscribe_options *user_options, myco_msg_cb cb, void *data,
    struct myco_sub **sub, struct myco_err *err)
{
    struct myco_subscribe_options options;
    int rc = NODE_COPY_OPTIONS(options, myco_subscribe_options, user_options, err);
    if (rc) return rc;
    struct myco_sub_options sub_options = {.queue = options.queue,
        .window = options.window,
        .slow = options.slow,
        .waiting_max = options.waiting_max,
        .gap = options.gap};
    return myco_subscribe(node, subject, &sub_options, cb, data, sub, err);
}

static int stop_subscription(struct myco *node, void *arg)
{
    struct myco_sub *sub = arg;
    myco_bus_unsubscribe(myco_core_bus(node->core), sub->bus_sub);
    return 0;
}

struct ack_post {
    struct node_post post;
    struct myco_sub *sub;
    unsigned acked_count;
};

/* Unsubscribes, unless the node is closing and has already done so. The handle is freed later,
 * after the calls that other threads have queued for it have run. */
void myco_unsubscribe(struct myco_sub *sub, void (*done)(void *data), void *data)
{
    if (!sub) return;
    if (node_call_teardown(sub->handle.node, stop_subscription, sub) == 0) sub->bus_sub = NULL;
    node_handle_free_deferred(&sub->handle);
    if (done) done(data);
}

static void run_ack(struct myco *node, struct node_post *post, bool closed)
{
    struct ack_post *ack = MYCO_CONTAINER(post, struct ack_post, post);
    if (!closed && ack->sub->bus_sub)
        myco_bus_ack(myco_core_bus(node->core), ack->sub->bus_sub, ack->acked_count);
    myco_free(ack);
}

void myco_sub_ack(struct myco_sub *sub, unsigned count)
{
    struct myco *node = sub->handle.node;
    if (!node_on_loop(node)) {
        struct ack_post *post = myco_alloc(sizeof *post);
        *post = (struct ack_post){{.run = run_ack, .runs_while_closing = true}, sub, count};
        if (node_post(node, &post->post)) myco_free(post);
    } else if (node->core && sub->bus_sub) {
        myco_bus_ack(myco_core_bus(node->core), sub->bus_sub, count);
    }
}
