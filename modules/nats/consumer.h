/* Delivers the messages of a JetStream consumer to the clients of this node, and handles their
 * acknowledgements. No node owns a consumer: each fetches only what its own clients can receive.
 *
 *     stream → consumer_feed.c → consumer.c → consumer_pull.c, consumer_push.c → client
 *     stream ← consumer_ack_batch.c ← consumer_request.c ← client
 *
 * consumer_delivery.lua opens and configures a consumer through consumer_binding.c. A request for a
 * consumer that is not open on this node goes to Lua first, and then reaches the same code. */
#pragma once

#include "nats/nats.h"

#include "platform/text.h"

#define NATS_NO_DEADLINE UINT64_MAX

enum nats_ack_policy { NATS_ACK_NONE, NATS_ACK_EXPLICIT, NATS_ACK_ALL };
enum nats_priority_policy {
    NATS_PRIORITY_NONE,
    NATS_PRIORITY_OVERFLOW,
    NATS_PRIORITY_PINNED,
    NATS_PRIORITY_ORDERED
};
enum { NATS_LABEL_SIZE = 32 }; /* Fits a priority group name or a pin ID. */
enum { NATS_PRIORITY_GROUPS_MAX = 32 };

/* A consumer's configuration. A limit or interval of 0 means that it is not set. */
struct nats_consumer_config {
    enum nats_ack_policy ack_policy;
    bool is_push, headers_only, flow_control;
    uint64_t max_waiting, max_batch, max_bytes, max_expires_ms;
    uint64_t heartbeat_ms, sample_percent;
    double bytes_per_ms, burst_size; /* The rate limit. */
    bool replays_original_timing;
    uint64_t paused_until_ms; /* On the loop's clock. */
    enum nats_priority_policy priority_policy;
    char priority_groups[NATS_PRIORITY_GROUPS_MAX * NATS_LABEL_SIZE]; /* Separated by spaces. */
    uint64_t pin_ttl_ms;
};

struct nats_consumer_events {
    /* Returns true if the client may use the consumer. This is cached until permissions change. */
    bool (*is_allowed)(const struct nats_client *client, void *data);
    /* Asks Lua for messages, when the consumer has no stream attached yet or reads from a septum.
     * The handler must call nats_feed_attach(), nats_feed_page_ready() or nats_feed_fail(). */
    void (*needs_messages)(unsigned count, unsigned wait_ms, void *data);
    /* Asks Lua to count the messages after `offset`, in a stream without a subject index. The
     * handler must call nats_feed_page_ready() or nats_feed_fail(). */
    void (*needs_count)(uint64_t offset, void *data);
    void (*failed)(const char *message, void *data);
    /* Asks Lua to pick the one client that may receive. It must call nats_priority_set_pin(). */
    void (*needs_pin)(void *data);
    /* Requests an update of the consumer's `backlog`. */
    void (*needs_backlog)(void *data);
    void *data;
};

/* A fetched message. Its headers are in NATS wire format. */
struct nats_feed_entry {
    struct myco_msg msg;
    uint64_t offset, time_ms;
    uint32_t delivery_attempt;
};

/* The fields of a pull request. `batch` and `max_bytes` count down as messages are delivered. */
struct nats_pull_request {
    uint64_t batch, max_bytes, expires_ms, heartbeat_ms;
    uint64_t no_wait, min_pending, min_ack_pending, priority;
    /* The heartbeat interval exceeds half of the request's timeout. */
    bool expires_before_second_heartbeat;
    char group[NATS_LABEL_SIZE], pin_id[NATS_LABEL_SIZE];
};

/* A waiting pull request, or a subscription to the subject of a push consumer. */
struct nats_receiver {
    struct myco_list link;
    struct myco_list client_link; /* In the client's `pull_requests`, until it disconnects. */
    struct nats_consumer *consumer;
    uint64_t client_id;
    struct nats_pull_request pull_request;
    uint64_t expiry_ms, heartbeat_due_ms; /* Each is NATS_NO_DEADLINE if there is none. */
    uint64_t listing_due_ms;              /* When to list it in the pull directory, likewise. */
    uint64_t listing_id;                  /* Its ID in that directory, or 0. */
    /* Skips subscription lookups: the client's `subscribe_count` when only one matched, or 0. */
    uint64_t subscribe_count_at_single_match;
    bool has_received;
    bool is_direct; /* This node serves the receiver itself, instead of forwarding its request. */
    struct myco_sub *forwarded_subscription; /* Receives forwarded messages, or NULL. */
    char sid[NATS_SID_MAX];
    char subject[];
};

struct nats_consumer {
    struct nats_server *server;
    struct myco_stream *stream; /* NULL for a key-value bucket that is stored in a septum. */
    struct nats_consumer_config config;
    struct nats_consumer_events events;
    uv_timer_t timer;
    struct nats_feed *feed;
    struct nats_ack_batch *pending_acks; /* Acks collected in this loop iteration, or NULL. */
    struct myco_list receivers;          /* In round-robin order. */
    unsigned receiver_count;
    uint64_t sequence, offset; /* The number of deliveries, and the highest offset among them. */
    uint64_t last_used_ms;
    struct {
        uint64_t id; /* The same on all nodes. Depends on the delivery subject and queue group. */
        bool has_group;
        bool is_elected_sender; /* Without a queue group, only one node sends: this one. */
        bool is_shared;         /* Other nodes may have subscribers. */
        struct myco_sub *flow_subscription;
    } push;
    struct {
        size_t count, size;
        bool is_full;
    } window; /* Messages pushed since the last flow control response. */
    struct {
        char id[NATS_LABEL_SIZE];
        uint64_t until_ms;
        bool is_unclaimed; /* This node must pick the one client that receives, but has not. */
    } pin;
    struct {
        uint64_t pending, ack_pending, due_ms;
    } backlog; /* Message counts, measured while a request has min_pending or min_ack_pending. */
    struct {
        uint64_t stored_ms, sent_ms; /* Original and replayed times of the last message. */
        uint64_t due_ms;             /* When the next message is due. */
        bool has_caught_up;
    } replay;
    struct {
        double level; /* Bytes in the bucket. Deliveries fill it; it drains at the rate limit. */
        uint64_t drained_ms;
        size_t last_size;
    } rate;                        /* The rate limiter, a leaky bucket. */
    struct myco_map ack_samples;   /* Sampled message's offset → uv_hrtime() of its delivery. */
    struct myco_map allowed_users; /* Users accepted by `events.is_allowed`, cached by hash. */
    uint64_t access_version;
    bool is_wake_scheduled;
    const char *name;                     /* Points into `address`. */
    char address[2 * NATS_LONG_NAME_MAX]; /* STREAM.CONSUMER */
    char group_name[NATS_NAME_MAX];
};

static inline uint64_t nats_ns_to_ms(uint64_t ns)
{
    return (ns + 999999) / 1000000;
}

static inline uint64_t nats_consumer_now_ms(const struct nats_consumer *consumer)
{
    return uv_now(consumer->timer.loop);
}

static inline struct nats_receiver *nats_receiver_of(struct myco_list *link)
{
    return MYCO_CONTAINER(link, struct nats_receiver, link);
}

/* Returns the size of a message as counted by `max_bytes` and flow control. */
static inline size_t nats_delivery_size(const struct myco_msg *msg)
{
    return msg->subject.size + msg->reply.size + msg->headers.size + msg->data.size;
}

/* Implemented in consumer.c. */

/* Returns the name of the stream or group behind a JetStream stream or consumer: the same name or,
 * if it is too long, a prefix, a dot and a digest. JetStream names contain no dots. */
const char *nats_stored_name(const char *name, char stored[NATS_NAME_MAX]);
struct nats_consumer *nats_consumer_open(struct nats_server *server, struct myco_stream *stream,
    const char *stream_name, const char *name, const struct nats_consumer_events *events);
/* Closes the consumer. Waiting pull requests get `status`, unless NULL. No callback follows. */
void nats_consumer_close(struct nats_consumer *consumer, const char *status);
/* Schedules the consumer's pending work for the next loop iteration. */
void nats_consumer_wake(struct nats_consumer *consumer);
bool nats_consumer_allows_client(struct nats_consumer *consumer, const struct nats_client *client);

/* Implemented in consumer_receivers.c. */

/* Sends a client a status with no payload. `format` gives the status and further header lines. */
void nats_send_status(struct nats_subscription *subscription, struct myco_slice subject,
    const char *reply, const char *format, ...) MYCO_PRINTF(4, 5);
/* Sends the status that ends a pull request, from whose counts the client sizes its next one. */
void nats_send_final_status(struct nats_subscription *subscription, const char *reply,
    const struct nats_pull_request *pull, const char *status);
struct nats_receiver *nats_receiver_add(struct nats_consumer *consumer,
    const struct nats_subscription *subscription, struct myco_slice subject,
    const struct nats_pull_request *pull);
/* Removes and frees a receiver. A pull request is first sent `status`, unless it is NULL. */
void nats_receiver_end(
    struct nats_consumer *consumer, struct nats_receiver *receiver, const char *status);
/* Returns the receiver's subscription, or NULL if it has ended. A pull request can use any
 * subscription that matches its reply subject. */
struct nats_subscription *nats_receiver_subscription(
    const struct nats_consumer *consumer, const struct nats_receiver *receiver);
bool nats_receiver_has_capacity(
    const struct nats_consumer *consumer, const struct nats_receiver *receiver);
void nats_receiver_send(const struct nats_consumer *consumer, struct nats_receiver *receiver,
    const struct myco_msg *msg);
/* Moves the receiver behind the others of the same priority, for round-robin delivery. */
void nats_receiver_move_to_back(struct nats_consumer *consumer, struct nats_receiver *receiver);
/* Removes the receivers that have lost their subscription or their permission. */
void nats_receivers_prune(struct nats_consumer *consumer);
/* Sends heartbeats and ends expired requests. Returns the time at which to call it again. */
uint64_t nats_receivers_tick(struct nats_consumer *consumer);

/* Implemented in consumer_pull.c. */

void nats_pull_add(struct nats_consumer *consumer, struct nats_subscription *inbox,
    struct myco_slice reply, const struct nats_pull_request *pull);
/* Lowers `*count` and `*wait_ms` to what the waiting requests need. */
void nats_pull_cap_fetch_to_demand(
    const struct nats_consumer *consumer, unsigned *count, unsigned *wait_ms);
/* Delivers the message to one waiting request. Returns false if none can accept it now. */
bool nats_pull_deliver(struct nats_consumer *consumer, const struct myco_msg *msg);
/* Ends the no_wait requests. Call it when no messages are available. */
void nats_pull_end_no_wait_requests(struct nats_consumer *consumer);

/* Implemented in pull_directory.c. */

/* Tells all nodes about a waiting pull request. */
void nats_pull_directory_add(struct nats_receiver *request);
void nats_pull_directory_remove(struct nats_receiver *request);

/* Implemented in consumer_priority.c. */

/* Checks a new pull request against the priority policy. Returns the status that rejects it, or
 * NULL. A request from the pinned (exclusive) client extends that client's exclusivity. */
const char *nats_priority_rejection(
    struct nats_consumer *consumer, const struct nats_pull_request *pull);
bool nats_priority_allows_pull(
    const struct nats_consumer *consumer, const struct nats_pull_request *pull);
/* Call before delivering to `pull`. False if the consumer must first pick its exclusive client. */
bool nats_priority_claim_pin(struct nats_consumer *consumer, struct nats_pull_request *pull);
void nats_priority_set_pin(
    struct nats_consumer *consumer, const char *id, uint64_t until_ms, bool is_won);
/* Ends the requests of a client that is no longer the pinned (exclusive) one, and refreshes the
 * backlog counts if necessary. Returns the time at which to call it again. */
uint64_t nats_priority_tick(struct nats_consumer *consumer);

/* Implemented in consumer_push.c. */

#define NATS_FLOW_CONTROL_SUBJECT_FORMAT                                                           \
    "$JS.FC.%s.%llu" /* Takes the consumer's address and sequence. */

/* Makes this node's subscriptions to `subject` the consumer's receivers. `group` may be empty. */
void nats_push_consumer_bind_subscribers(
    struct nats_consumer *consumer, const char *subject, const char *group, uint64_t id);
/* Returns true if this node has a subscriber to which the consumer delivers messages. */
bool nats_push_has_local_subscriber(const struct nats_consumer *consumer);
bool nats_push_is_sent_by_this_node(const struct nats_consumer *consumer);
/* Sends a heartbeat or a flow control request to the subscribers that this node serves. */
void nats_push_send_status(struct nats_consumer *consumer, const char *reply, const char *status);
bool nats_push_has_subscriber(struct nats_server *server, const char *subject);
/* Delivers the message. Returns false if the subscribers cannot accept it now. */
bool nats_push_deliver(struct nats_consumer *consumer, const struct myco_msg *msg);
void nats_push_open_flow_window(struct nats_consumer *consumer);

void nats_subscribe_to_message_copies(struct nats_receiver *receiver, const char *queue);
/* Forwards a copy of `msg` to the subscribers that this node does not serve directly. On failure,
 * none of them receives it. MYCO_EBUSY means that the message bus is congested. */
int nats_publish_message_copy(const struct nats_consumer *consumer, const struct myco_msg *msg);
/* Reopens the flow control window whenever another node forwards a client's flow response. */
void nats_subscribe_to_forwarded_flow_control(struct nats_consumer *consumer);
void nats_forward_flow_control_response(const struct nats_consumer *consumer);

/* A feed fetches a consumer's messages from its stream (consumer_feed.c). */

struct nats_consumer_feed_options {
    /* The consumer group handle, borrowed until the feed closes. NULL: read without a group. */
    struct myco_consumer *group_member;
    const char *subject_filter;
    uint64_t latest_at;
    bool lacks_subject_index; /* The cluster feature `subject_index` is not active yet. */
};

struct nats_feed *nats_feed_open(struct nats_consumer *consumer);
void nats_feed_close(struct nats_feed *feed);
void nats_feed_attach(struct nats_feed *feed, const struct nats_consumer_feed_options *options);
/* Fetches more messages, unless some are still undelivered. Returns when to call it again. */
uint64_t nats_feed_fetch(struct nats_feed *feed, unsigned count, unsigned wait_ms);
void nats_feed_add(struct nats_feed *feed, const struct nats_feed_entry *entry);
/* Marks the fetched messages as deliverable. `remaining` counts those after them in the stream. */
void nats_feed_page_ready(struct nats_feed *feed, uint64_t remaining);
/* Sets the number of messages that the consumer group has not given to any member yet. */
void nats_feed_set_unfetched(struct nats_feed *feed, uint64_t count);
void nats_feed_fail(struct nats_feed *feed, const char *message);
/* Returns the next fetched message in `entry`, which borrows its bytes, without consuming it; or
 * returns false. `*pending` is the number of undelivered messages after it. */
bool nats_feed_peek(struct nats_feed *feed, struct nats_feed_entry *entry, uint64_t *pending);
void nats_feed_mark_delivered(struct nats_feed *feed, const struct nats_feed_entry *entry);
/* Returns the fetched but undelivered messages to the consumer group, if there is one. */
void nats_feed_requeue_page(struct nats_feed *feed);
/* Returns true if every fetched message was delivered. If the consumer has no consumer group,
 * `*offset` is then the last offset that was scanned. */
bool nats_feed_scanned_offset(const struct nats_feed *feed, uint64_t *offset);

/* Implemented in consumer_ack_batch.c. */

struct nats_ack {
    struct myco_acknowledgement acknowledgement;
    uint64_t attempt, sequence; /* Identify the delivery. */
    bool is_cumulative;         /* Also acknowledges all earlier messages. */
    struct myco_slice reply;    /* If not empty, receives a confirmation after the commit. */
};

/* Adds an ack to the batch. `client` is NULL if it disconnected, or if this node made the ack. */
void nats_add_to_ack_batch(
    struct nats_consumer *consumer, struct nats_client *client, const struct nats_ack *ack);
void nats_acks_flush(struct nats_consumer *consumer);

/* Implemented in consumer_advisories.c. */

/* Publishes the advisory for a -NAK, or for a +TERM with its reason. */
void nats_publish_rejection_advisory(
    const struct nats_consumer *consumer, const struct nats_ack *ack, struct myco_slice reason);
/* Measure the ack latency for a sample of the deliveries, and publish it as a metric. */
void nats_sample_ack_latency(struct nats_consumer *consumer, uint64_t offset);
void nats_sample_ack(struct nats_consumer *consumer, const struct nats_ack *ack);

/* Handles a pull request, an acknowledgement or a flow control response. Later ones bypass Lua and
 * go directly to this consumer. The caller has checked the permission. `client` may be NULL. */
void nats_consumer_handle_request(
    struct nats_consumer *consumer, struct nats_client *client, const struct myco_msg *msg);
/* Stops handling requests for the consumer `address` in C, so that the next one goes to Lua. */
void nats_consumer_remove_route(struct nats_server *server, const char *address);
