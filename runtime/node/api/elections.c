/* The public functions for elections: campaigning, observing, and transferring a leadership. */
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "node/api/blocking.h"

struct myco_election {
    struct node_handle handle;
    struct myco_campaign *campaign;
    char name[MYCO_STATE_NAME_MAX + 1];
    const struct myco_campaign_options *options; /* Borrowed until the call returns */
    myco_election_cb cb;
    void *data;
};

static int start_campaign(struct myco *node, void *arg)
{
    struct myco_election *election = arg;
    election->campaign = myco_core_campaign_with_options(
        node->core, election->name, election->options, election->cb, election->data);
    election->options = NULL;
    return 0;
}

int myco_campaign(struct myco *node, const char *name, myco_election_cb cb, void *data,
    struct myco_election **election, struct myco_err *err)
{
    return myco_campaign_with(node, name, NULL, cb, data, election, err);
}

static int check_campaign(
    const char *name, const struct myco_campaign_options *options, struct myco_err *err)
{
    if (!myco__state_name_is_valid(name))
        return myco_err(err, MYCO_EINVAL,
            "campaign: election name '%.80s' must be 1 to 63 printable characters without spaces",
            name);
    if (options->labels && strlen(options->labels) > MYCO_LABELS_SIZE_MAX)
        return myco_err(err, MYCO_EINVAL, "campaign %s: the labels are longer than %d bytes", name,
            MYCO_LABELS_SIZE_MAX);
    return 0;
}

int myco_campaign_with(struct myco *node, const char *name,
    const struct myco_campaign_options *user_options, myco_election_cb cb, void *data,
    struct myco_election **election_out, struct myco_err *err)
{
    NODE_REQUIRE(name, err);
    struct myco_campaign_options options;
    int rc = NODE_COPY_OPTIONS(options, myco_campaign_options, user_options, err);
    if (!rc) rc = check_campaign(name, &options, err);
    if (rc) return rc;
    struct myco_election *election = myco_alloc(sizeof *election);
    election->options = user_options ? &options : NULL;
    election->cb = cb;
    election->data = data;
    myco_text_copy(election->name, sizeof election->name, name);
    *election_out = election;
    rc = node_handle_start(&election->handle, node, start_campaign, election);
    if (rc == 0) return 0;
    *election_out = NULL;
    return myco_err(err, rc, "campaign %s: %s", name, node_strerror(node, rc));
}

static int stop_campaign(struct myco *node, void *arg)
{
    struct myco_election *election = arg;
    (void)node;
    myco_core_resign(election->campaign);
    return 0;
}

void myco_resign(struct myco_election *election, void (*done)(void *data), void *data)
{
    if (!election) return;
    node_call_teardown(election->handle.node, stop_campaign, election);
    node_handle_free(&election->handle);
    if (done) done(data);
}

struct myco_observer {
    struct node_handle handle;
    struct myco_core_observer *observer;
    const char *pattern; /* Valid only during creation */
    myco_leadership_cb cb;
    void *data;
};

static int start_observer(struct myco *node, void *arg)
{
    struct myco_observer *observer = arg;
    observer->observer =
        myco_core_observe_elections(node->core, observer->pattern, observer->cb, observer->data);
    return 0;
}

int myco_observe(struct myco *node, const char *pattern, myco_leadership_cb cb, void *data,
    struct myco_observer **observer_out, struct myco_err *err)
{
    NODE_REQUIRE(cb, err);
    if (!pattern || !myco__state_name_is_valid(pattern))
        return myco_err(err, MYCO_EINVAL,
            "observe: '%.80s' is not an election name, or a prefix followed by *",
            pattern ? pattern : "");
    struct myco_observer *observer = myco_alloc(sizeof *observer);
    observer->pattern = pattern;
    observer->cb = cb;
    observer->data = data;
    *observer_out = observer;
    int rc = node_handle_start(&observer->handle, node, start_observer, observer);
    if (rc == 0) return 0;
    *observer_out = NULL;
    return myco_err(err, rc, "observe %s: %s", pattern, node_strerror(node, rc));
}

static int stop_observer(struct myco *node, void *arg)
{
    struct myco_observer *observer = arg;
    (void)node;
    myco_core_unobserve(observer->observer);
    return 0;
}

void myco_unobserve(struct myco_observer *observer, void (*done)(void *data), void *data)
{
    if (!observer) return;
    node_call_teardown(observer->handle.node, stop_observer, observer);
    node_handle_free(&observer->handle);
    if (done) done(data);
}

struct transfer_request {
    struct node_request base;
    const char *name, *target;
    unsigned timeout_ms;
};

static void begin_transfer(struct myco *node, struct node_request *base)
{
    const struct transfer_request *request = MYCO_CONTAINER(base, struct transfer_request, base);
    myco_core_transfer_leadership(
        node->core, request->name, request->target, request->timeout_ms, base->cb, base->data);
}

int myco_transfer_leader_async(struct myco *node, const char *name, const char *to,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    if (!name || !to || !myco__state_name_is_valid(name) || strlen(to) > MYCO_STATE_NAME_MAX)
        return node_fail(MYCO_EINVAL, "the election name or the node name is invalid");
    struct transfer_request request = {
        {.begin = begin_transfer, .cb = cb, .data = data}, name, to, timeout_ms};
    return NODE_SUBMIT(node, &request, .strings = {&request.name, &request.target});
}

int myco_transfer_leader(
    struct myco *node, const char *name, const char *to, unsigned timeout_ms, struct myco_err *err)
{
    struct node_blocking_call call = {node, err};
    return NODE_BLOCK(&call, myco_transfer_leader_async, node, name, to, timeout_ms);
}
