/* A node's pub/sub bus: its local subscriptions, the patterns that each node subscribes to (its
 * "interest"), and message routing. A message is sent once to each interested node. For a queue
 * group, the publisher picks the least busy node, preferring its own, and that node picks one
 * member. A newly connected peer is sent this node's whole interest, and then each change in order.
 * Changes are numbered, so a flush can wait for them. All I/O goes through callbacks. */
#pragma once

#include "env/env.h"
#include "env/transport.h"
#include "stream/subjects.h"

struct myco_bus;
struct myco_bus_sub;

#define MYCO_MESSAGE_DATA_MAX (MYCO_MESSAGE_SIZE_MAX - 64 * 1024) /* The largest payload. */

/* myco_msg_size() returns the bytes that a message points to. myco_msg_copy() makes a deep copy,
 * and stores those bytes in `bytes`. */
size_t myco_msg_size(const struct myco_msg *msg);
void myco_msg_copy(struct myco_msg *copy, const struct myco_msg *msg, void *bytes);

/* Describes a subscriber whose queue is full to the `slow_subscriber` policy. */
struct myco_bus_slow_subscriber {
    struct myco_slice pattern, queue;
    size_t waiting_count, waiting_bytes;
};

/* A node's subscriptions to one pattern. The counters and `is_blocked` are known only locally. */
struct myco_bus_interest {
    uint64_t node;
    struct myco_slice pattern, queue;
    size_t subscriptions, waiting;
    uint64_t dropped_count;
    bool is_blocked;
};

enum {
    MYCO_BUS_COST_MIN = 1000,
    MYCO_BUS_COST_LAST_RESORT = 1000000000 /* Used only if no other node can take the message. */
};

struct myco_bus_events {
    /* Sends a bus message and returns the transport's result. Takes ownership of `payload`. */
    int (*send)(uint64_t node, uint8_t type, struct myco_buf *payload, void *data);
    void *data;
    /* Like send(), for several nodes, and sets results[i] for nodes[i]. If NULL, send() is used. */
    void (*send_many)(const uint64_t *nodes, size_t count, uint8_t type, struct myco_buf *payload,
        int *results, void *data);
    /* Returns true if `node` supports this message type. If NULL, all nodes do. */
    bool (*peer_supports)(uint64_t node, uint8_t type, void *data);
    /* If the fencing token is outdated, returns the newer epoch, or else 0. May be NULL. */
    uint64_t (*newer_fence_epoch)(const struct myco_fence *fence, void *data);
    /* Returns true if the fencing token names a lock or an election, and sets *ahead if this node
     * has not seen its epoch issued yet. If NULL, all tokens are defined by the publishers. */
    bool (*is_cluster_fence)(const struct myco_fence *fence, bool *ahead, void *data);
    /* Reports that a request with this reply subject found no subscriber. May be NULL. */
    void (*on_no_responders)(struct myco_slice reply, void *data);
    /* Decides what happens to a slow subscriber's messages. The default drops the oldest. */
    enum myco_slow (*slow_policy)(const struct myco_bus_slow_subscriber *subscriber, void *data);
    /* Returns a number that changes each time `node` restarts. May be NULL. */
    uint64_t (*node_generation)(uint64_t node, void *data);
    /* Returns a weight (MYCO_BUS_COST_*) for the queue group's load at `node`. A message goes to
     * the lowest weighted load. Cached until myco_bus_on_routing_costs_changed(). May be NULL. */
    uint32_t (*queue_cost)(struct myco_slice queue, uint64_t node, void *data);
    /* Signals that a publish that failed with EFULL may be retried. May be NULL. */
    void (*on_writable)(void *data);
    /* Accept subjects over 255 bytes from peers, instead of dropping them as missed messages. */
    bool accepts_long_subjects;
};

struct myco_bus *myco_bus_new(
    struct myco_env *env, uint64_t self, const struct myco_bus_events *events);
void myco_bus_free(struct myco_bus *bus);
/* Gives a bus without peers another node ID and callback argument. Subscriptions to an internal
 * subject for the old ID move to the new one. Pending confirmations end without a callback. */
void myco_bus_change_owner(struct myco_bus *bus, uint64_t self, void *data);
int myco_bus_subscribe(struct myco_bus *bus, struct myco_slice pattern, struct myco_slice queue,
    myco_msg_cb cb, void *data, struct myco_bus_sub **sub, struct myco_err *err);
/* Like myco_bus_subscribe(), with options, which may be NULL. See myco_subscribe(). */
int myco_bus_subscribe_with(struct myco_bus *bus, struct myco_slice pattern,
    const struct myco_sub_options *options, myco_msg_cb cb, void *data, struct myco_bus_sub **sub,
    struct myco_err *err);
/* Reports `count` messages as handled, so that more can be delivered. Safe in a callback. */
void myco_bus_ack(struct myco_bus *bus, struct myco_bus_sub *sub, unsigned count);
/* Discards the cached decisions of the `slow_subscriber` policy. */
void myco_bus_on_slow_subscriber_policy_changed(struct myco_bus *bus);
void myco_bus_on_routing_costs_changed(struct myco_bus *bus);
/* Calls `cb` for each (pattern, queue) that this node or a connected peer subscribes to. */
void myco_bus_each_interest(const struct myco_bus *bus,
    void (*cb)(const struct myco_bus_interest *interest, void *data), void *data);
/* Calls `cb` for each subscribed pattern that matches `subject`. It must not use the bus. */
void myco_bus_each_matching_interest(const struct myco_bus *bus, struct myco_slice subject,
    void (*cb)(const struct myco_bus_interest *interest, void *data), void *data);
/* Counts the local subscriptions and the peers' subscribed patterns that match a subject. */
size_t myco_bus_count_receivers(const struct myco_bus *bus, struct myco_slice subject);
/* Ends a subscription. No callback runs after this returns. It may be called from a callback. */
void myco_bus_unsubscribe(struct myco_bus *bus, struct myco_bus_sub *sub);
/* Stops new messages to a subscription, and ends it once it has handled those that are queued or in
 * flight from peers. Unless this fails with EBUSY, because a drain is in progress, `done` runs once:
 * with 0, with ETIMEDOUT, with ECANCELED from myco_bus_unsubscribe(), or with ECLOSED from
 * myco_bus_free(). After the first two, the caller must still unsubscribe. */
int myco_bus_drain(struct myco_bus *bus, struct myco_bus_sub *sub, uint64_t timeout_ms,
    void (*done)(int status, void *data), void *data);
/* For a subscription with a window: counts its messages that are queued or in progress. */
size_t myco_bus_unhandled_count(const struct myco_bus_sub *sub);
/* Changes the options `slow` and `waiting_max` of a subscription with a window. */
void myco_bus_set_queue_limit(struct myco_bus_sub *sub, enum myco_slow slow, size_t waiting_max);
/* Publishes a message. Local deliveries run in order, in a later loop iteration. *receivers, if not
 * NULL, counts local subscriptions and remote nodes. EFULL means that nobody got it, as a blocking
 * subscriber is full, a link is congested, or no queue group member can take it; retry after
 * events.on_writable. A stalled peer is skipped, and later told what it missed. */
int myco_bus_publish(struct myco_bus *bus, struct myco_slice subject, struct myco_slice data,
    struct myco_slice reply, size_t *receivers, struct myco_err *err);
/* Like myco_bus_publish(), with headers (myco_headers_write()) and a fence or an id. `publisher` is
 * ignored. Fails with EINVAL for an invalid fence, and with EFENCED if this node knows a newer
 * epoch. A receiver that knows a newer epoch drops the message. However often an id is published,
 * each node delivers it once to its plain subscriptions and once per queue group. */
int myco_bus_publish_message(
    struct myco_bus *bus, const struct myco_msg *msg, size_t *receivers, struct myco_err *err);
enum {
    /* Delivers to local subscribers before the call returns, without a copy, unless earlier
     * messages are still queued. Do not use it in a callback of the bus. */
    MYCO_BUS_NOW = 1,
    /* The subjects may contain wildcards, which are ordinary tokens. Older peers reject those. */
    MYCO_BUS_RELAYED = 2,
    /* Waits for no receiver. A full one gets the message if it exceeds its limit by less than
     * 8 MiB, and otherwise a gap. */
    MYCO_BUS_FORCED = 4,
};
/* Like myco_bus_publish_message(), with the flags above. */
int myco_bus_publish_with(struct myco_bus *bus, const struct myco_msg *msg, unsigned flags,
    size_t *receivers, struct myco_err *err);
/* Returns the widest pattern of the subscriptions that caused the last EFULL, or an empty slice. */
struct myco_slice myco_bus_full_pattern(const struct myco_bus *bus);
/* Reports a gap of one message to all subscribers of the subject, on every node. */
void myco_bus_report_loss(struct myco_bus *bus, struct myco_slice subject);
/* Publishes a message with an id, and confirms it. Unless this fails, `done` runs later: with 0
 * once every receiving node has delivered it, ENOTCONN or ETIMEDOUT (5 s) if one did not confirm,
 * or EFULL if one was skipped. Publish it again after an error. `done` never runs after
 * myco_bus_free(). */
int myco_bus_publish_deduplicated(struct myco_bus *bus, const struct myco_msg *msg,
    void (*done)(int status, void *data), void *data, struct myco_err *err);
void myco_bus_receive(struct myco_bus *bus, uint64_t from, uint8_t type, struct myco_slice payload);
void myco_bus_peer_up(struct myco_bus *bus, uint64_t node);
/* Makes every peer acknowledge this node's subscriptions, even if there are none. Only after this
 * call does the next function tell whether a peer's subscriptions have arrived. */
void myco_bus_greet_peers(struct myco_bus *bus);
bool myco_bus_knows_subscriptions_of(const struct myco_bus *bus, uint64_t node);
void myco_bus_peer_down(struct myco_bus *bus, uint64_t node); /* Forgets its subscriptions. */
void myco_bus_forget_peer(
    struct myco_bus *bus, uint64_t node); /* It is down, and will not return. */
/* Calls `done` once each connected peer has acknowledged our subscriptions, or disconnected. */
void myco_bus_flush_subscriptions(struct myco_bus *bus, void (*done)(void *data), void *data);
/* Returns the pattern of a subscription whose window has unhandled messages, or an empty slice. */
struct myco_slice myco_bus_find_unhandled(const struct myco_bus *bus);
void myco_bus_check_invariants(const struct myco_bus *bus); /* See base/invariants.h. */

/* Appends the NUL-terminated queue group name of each subscription whose pattern equals `subject`.
 * If `subject` ends in a dot, it matches as a prefix, which scans all subscriptions. If `is_local`,
 * the subscriptions of other nodes are left out. */
void myco_bus_queue_names(
    const struct myco_bus *bus, const char *subject, bool is_local, struct myco_buf *names);
