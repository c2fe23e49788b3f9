/* The private state and functions of the pubsub component: publishing with backpressure, requests,
 * queue groups and services. The cluster-wide pub/sub bus itself is core->bus. */
#pragma once

#include "core/common/context.h"
#include "core/common/publish.h"

struct core_messaging_state {
    struct myco_map inbox_requests; /* request number → struct inbox_request */
    uint64_t next_inbox_number;
    struct myco_bus_sub *inbox_sub;
    struct myco_timer blocked_publish_timer;
    struct myco_list waiting; /* All messages of core->publish_queues, oldest first. */
    uint64_t last_waiting_number;
    struct myco_list blockers;          /* See publish_queues.c. */
    struct myco_trie *blocker_patterns; /* NULL until a message has had to wait. */
    size_t copied_bytes;                /* The copies of forwarded messages that wait. */
    struct myco_map queue_groups;       /* name hash → struct core_queue_group */
    struct myco_deferred queue_groups_refresh;
    struct core_topics_rollout *topics; /* The `topics` policy result being applied. */
    uint64_t topics_due_ms;             /* When to run the `topics` policy next. 0: not needed. */

    struct myco_list services; /* The services that this node offers. */
    struct myco_timer services_timer;
    uint64_t next_service_number;
    bool is_creating_services_septum; /* The septum `_services` is being created. */
    struct myco_map service_credits;  /* Instance's key hash → its weighted round-robin counter */
    struct myco_list service_watches;
};

void core_queue_groups_invalidate(
    struct myco_core *core); /* Call it when members or the policy change. */
void core_queue_groups_close(struct myco_core *core);
uint32_t core_queue_routing_cost(
    struct myco_slice name, uint64_t node, void *core); /* Bus callback. */

/* topics_policy.c */

void core_topics_schedule_reevaluation(struct myco_core *core);
void core_topics_on_election(struct myco_core *core, const struct myco_election_record *election);
void core_topics_policy_tick(struct myco_core *core);

/* Implemented in blocked_publishes.c: publishing with backpressure. */

void core_publish_backpressure_open(struct myco_core *core);
void core_publish_backpressure_close(struct myco_core *core);
void core_publish_on_capacity_available(void *core);
void core_publish_take_queues(struct myco_core *core, struct myco_core *old);

/* Implemented in publish_queues.c: the order of waiting messages. */

/* Returns true if a new message must wait behind others. */
bool core_publish_must_queue(const struct myco_core *core, const struct myco_msg *msg);
void core_publish_queue_add(struct myco_core *core, struct myco_pending_publish *pending);
void core_publish_queue_remove(struct myco_core *core, struct myco_pending_publish *pending);
/* Publishes and removes a waiting message, or returns false if the bus has returned EFULL. */
typedef bool (*core_publish_retry)(struct myco_pending_publish *pending);
/* Retries messages in order, until all wait again or `failures_max` blockers were still full. */
void core_publish_queues_retry(
    struct myco_core *core, core_publish_retry retry, unsigned failures_max);

/* The subscription that receives replies to this node's requests (request_reply.c). */

void core_reply_inbox_close(struct myco_core *core);
void core_inbox_on_no_responders(struct myco_slice reply, void *core);
/* Like core_publish_stored(), for a message that a committed write has produced. A stream that has
 * its subject stores it first. */
void core_publish_committed(struct myco_core *core, const struct myco_msg *msg);

/* These take over the host's handles from a core that is being replaced. */
void core_services_take(struct myco_core *core, struct myco_core *old);
void core_service_watches_take(struct myco_core *core, struct myco_core *old);
