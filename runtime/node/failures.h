/* Records that the node or one of its modules has stopped for good, and tells the host. */
#pragma once

#include "base/list.h"
#include "env/env.h"
#include "mycorrizal.h"

struct node_failures {
    /* The latest failure of the node and of each module, oldest first. Only the event loop changes
     * this list, and holds the node's mutex to do so. */
    struct myco_list records;
    uint64_t last_sequence;
    struct myco_list watches; /* struct myco_failure_watch */
    struct myco_deferred delivery;
    bool has_node_stopped; /* Atomic. Once it is set, `rejection` does not change. */
    struct myco_err rejection;
};

void node_failures_init(struct node_failures *failures);
void node_failures_stop(struct node_failures *failures); /* No callback runs after this. */
void node_failures_free(struct node_failures *failures);

/* These two run on the event loop, and take the node as `data`. */
void node_on_failed(int status, const char *message, void *data);
/* A `status` of 0 reports that the module runs again. */
void node_on_module_status(const char *module, int status, const char *message, void *data);

/* Like myco_check_failure(), for a caller that holds the node's mutex. */
int node_find_failure(struct myco *node, const char *module, struct myco_err *err);
/* Fails with ECLOSED if the node has stopped for good, and names the cause in `err`. */
int node_check_not_stopped(const struct myco *node, struct myco_err *err);
/* Like myco_strerror(), but for the ECLOSED of a stopped node, it returns the cause. */
const char *node_strerror(const struct myco *node, int code);
