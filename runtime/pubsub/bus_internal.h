/* The private state and functions of the pub/sub bus. */
#pragma once

#include "base/array.h"
#include "base/list.h"
#include "base/map.h"
#include "base/mem.h"
#include "pubsub/bus.h"

#define MYCO__SUBS_MAX               524288 /* Local subscriptions. More give ETOOBIG. */
#define MYCO__INTERESTS_PER_PEER_MAX 524288 /* Per peer. More are ignored, and logged. */
#define MYCO__SEEN_FENCE_NAMES_MAX   4096   /* The least recently seen name is evicted. */
#define MYCO__SEEN_MESSAGE_IDS_MAX   65536 /* For deduplication. Beyond it, the oldest is evicted. */
#define MYCO__QUEUE_GROUPS_MAX       128   /* Per peer, for one message. More give ETOOBIG. */
#define MYCO__QUEUE_BYTES_MAX        (64 * 1024 * 1024) /* Undelivered bytes. More get EFULL. */
#define MYCO__FORCED_EXCESS_MAX      (8 * 1024 * 1024)  /* See MYCO_BUS_FORCED. */

/* A queue group's cached load factor at one node. Valid while `cost_version` is
 * bus->cost_version. */
struct myco__cached_load_factor {
    uint64_t cost_version;
    uint32_t load_multiplier;
};

/* A queue group of local and remote subscriptions. The fields `stamp` to `first_candidate` are for
 * routing one message, and are valid only while `stamp` equals bus->match_stamp. */
struct myco__queue_group {
    struct myco__queue_group *next; /* The next group with the same hash. */
    size_t refs;
    uint64_t round_robin_counter;                /* The round-robin counter of the local members. */
    struct myco__cached_load_factor load_factor; /* The group's cached load factor at this node. */
    uint64_t stamp, wanted_stamp;
    size_t idlest_count, min_load; /* How many local members have the least load, and that load. */
    size_t seen_count, picked_index;
    bool has_local_capacity; /* A local member can take a message immediately. */
    bool is_in_remote_groups;
    bool goes_remote; /* The current message goes to a less busy member on another node. */
    const struct myco__interest *full_member; /* A remote member that has no capacity now. */
    struct myco__interest *stalled_member;    /* A remote member that stopped acknowledging. */
    size_t candidate_count, first_candidate;  /* The list of remote members. */
    size_t name_size;
    char name[];
};

/* Flow control for a peer's subscription, in bytes. `marked` is `sent` at the last ack request. */
struct myco__flow_credit {
    uint64_t sent, marked, acked;
    uint64_t sent_count, marked_count, acked_count; /* The same positions, counted in messages. */
    /* Time of last ack request; of running out of credit, or 0. */
    uint64_t marked_ms, exhausted_ms;
    uint64_t missed_count;         /* Skipped messages that are not reported yet. */
    uint64_t unacked_missed_count; /* Skipped messages reported, but not yet acked. */
    struct myco_list missed_link;  /* In bus->interests_with_missed_messages. */
    uint32_t backlog; /* The subscribers' unhandled messages, as their node last reported. */
    bool blocked, lossless;
};

/* The subscriptions to one (pattern, queue) on `peer`, or on this node if that is NULL. The fields
 * from `link` to `held_ack_requests` are used only for this node, and `credit` and `load_factor`
 * for peers. */
struct myco__interest {
    struct myco__interest *next; /* The next pattern with the same hash. */
    struct myco__peer *peer;
    struct myco__queue_group *group; /* NULL for plain subscriptions. */
    struct myco_list link;           /* In bus->interests, sorted by serial. */
    struct myco_list removed_link;   /* In bus->removed_interests while it is unused. */
    uint64_t change_serial;          /* The sequence number of the last change to this interest. */
    size_t sub_count; /* At 0, the interest is kept until all peers know of its removal. */
    struct myco_list subscriptions;
    size_t backlog; /* Messages that its flow-controlled subscriptions have not handled yet. */
    uint64_t dropped_count;
    unsigned lossless_subscriber_count; /* Members that must not miss a message. */
    unsigned blocked_count; /* How many of the lossless subscribers have a full queue. */
    /* Publishers' ack requests, unanswered while a member is full. */
    struct myco_list held_ack_requests;
    struct myco__flow_credit credit;
    struct myco__cached_load_factor load_factor;
    size_t pattern_size;
    char pattern[];
};

struct myco__peer_counts; /* See lost_messages.c. */

struct myco__peer {
    uint64_t id, connect_order;
    struct myco__peer_counts *message_counts;
    struct myco_map interests; /* Maps a hash to a struct myco__interest. */
    size_t interest_count;
    bool supports_credit; /* It supports flow control. */
    bool reset_sent;      /* The peer was told to forget our old subscription patterns. */
    uint64_t sent_serial, acked_serial; /* Our last subscription change sent, and last acked. */
    uint64_t received_serial, confirmed_serial; /* The peer's last change: received; acked by us. */
    /* For drain.c: all messages that the peer published before it knew our change `barrier_serial`
     * have arrived. The last probe asked about `probed_serial`, at `probed_ms`. */
    uint64_t barrier_serial, probed_serial, probed_ms;
    /* Temporary state, valid only while one message is being routed. */
    bool is_target, has_plain_match;
    uint64_t sent_stamp, failed_stamp;
    uint64_t plain_stamp, lost_stamp; /* Last message sent to, or lost by, non-group subscribers. */
    size_t first_assigned; /* 1 + the index of this peer's first entry in bus->assigned. */
    uint16_t assigned_queue_group_count;
};

struct myco_bus_sub {
    struct myco_list link;           /* In bus->subs. */
    struct myco_list member;         /* In interest->members. */
    struct myco__interest *interest; /* NULL once it has ended. */
    myco_msg_cb cb;
    void *data;
    size_t reference_count; /* One while it is open, plus one per pending delivery. */
    bool closed;
    struct myco__drain *drain; /* Set while it drains. */

    /* The remaining fields are used by slow_subscribers.c. */
    bool ended, lossless, blocked, limits_bytes;
    unsigned window, in_progress;
    uint64_t in_progress_bytes; /* An estimate, because an acknowledgement has only a count. */
    enum myco_slow slow_action, policy_action; /* If slow: its own action; the cached policy's. */
    uint64_t policy_version;
    myco_gap_cb on_gap;
    struct myco_list waiting, ready_link;
    size_t waiting_count, waiting_bytes, waiting_max;
    uint64_t missed_count; /* Messages dropped since the last one that was queued. */
};

/* A message queued for local subscribers, because it was published locally or they are slow. */
struct myco__delivery {
    struct myco_list link; /* In bus->queue. */
    unsigned refs;
    size_t size;
    struct myco_msg msg; /* Points into this allocation, after the array `subs`. */
    size_t sub_count;    /* Counts `subs`: the receivers with no limit on messages in flight. */
    struct myco_bus_sub *subs[];
};

struct myco__flush_request {
    struct myco_list link;
    uint64_t serial, sequence;
    void (*done)(void *data);
    void *data;
};

/* A remote member that may get a queue group's message. */
struct myco__queue_group_candidate {
    struct myco__interest *interest;
    size_t next_index_plus_one; /* 1 + the index of the next candidate, or 0. */
};
struct myco__queue_group_assignment {
    struct myco__queue_group *group;
    struct myco__interest *interest;
    size_t next_assignment_number;
};
#define MYCO__ARRAY(type)                                                                          \
    struct {                                                                                       \
        type *items;                                                                               \
        size_t count, capacity;                                                                    \
    }
#define MYCO__ARRAY_ADD(array, item)                                                               \
    MYCO_ARRAY_PUSH((array)->items, (array)->count, (array)->capacity, item)

struct myco_bus {
    struct myco_env *env;
    struct myco_bus_events events;
    uint64_t self;
    bool is_in_send_callback; /* Inside events.send, which must not call back. */
    bool warned_long_subject; /* A long subject was dropped, which is logged once. */

    struct myco_list subs;
    size_t sub_count;
    struct myco_trie *local_trie;  /* The values are struct myco_bus_sub. */
    struct myco_trie *remote_trie; /* The values are the peers' struct myco__interest. */
    struct myco_map queue_groups;  /* Maps a hash to a struct myco__queue_group. */

    struct myco_map local_interests; /* Maps a hash to a struct myco__interest. */
    struct myco_list interests;      /* `local_interests`, in order of their last change. */
    struct myco_list removed_interests;
    uint64_t change_serial;
    struct myco_deferred deferred_interest_sync;
    bool is_interest_sync_pending;
    struct myco_timer retry_timer;

    struct myco_map peers; /* The connected peers, by id. */
    uint64_t next_sequence;
    struct myco_list pending_flushes;
    struct myco_deferred deferred_flush_check;

    struct myco_list queue; /* Of struct myco__delivery. */
    size_t queue_bytes;
    struct myco_deferred deferred_delivery;
    struct myco_list ready_subs; /* Flow-controlled subscriptions that have work. */
    struct myco_deferred deferred_ready_subs_drain;
    uint64_t policy_version; /* Incremented when the slow_subscriber policy changes. */
    uint64_t cost_version;   /* Incremented by myco_bus_on_routing_costs_changed(). */

    struct myco_map message_tallies; /* Sent and received counts of each node. */
    /* The last publisher's entry in `message_tallies`, or NULL. */
    struct myco__peer_counts *last_tally;
    struct myco_trie *offline_interests; /* The patterns that disconnected nodes subscribed to. */
    struct myco_timer offline_timer;

    /* Peers' patterns with missed messages to report. */
    struct myco_list interests_with_missed_messages;
    struct myco_timer missed_timer, credit_timer;
    struct myco_deferred deferred_on_writable;

    struct myco_map seen_fences; /* Fencing token name's hash → highest epoch seen (fences.c). */
    struct myco_list fences_lru[2]; /* Fencing token names: custom; of locks and elections. */
    size_t fences_lru_counts[2];

    struct myco_map seen_ids; /* Hashes of the ids that were seen (deduplication.c). */
    uint64_t *ids_ring, ids_next;
    struct myco_list pending_confirms;

    uint64_t match_stamp;
    bool is_forced;      /* The message being published has MYCO_BUS_FORCED. */
    bool is_local_match; /* The message being routed was published on this node. */
    MYCO__ARRAY(struct myco_bus_sub *) matched;
    MYCO__ARRAY(struct myco_bus_sub *) chosen;
    MYCO__ARRAY(struct myco__queue_group *) remote_groups; /* Groups with remote members. */
    MYCO__ARRAY(struct myco__interest *) plain_interests;  /* Peers' matching non-group patterns. */
    MYCO__ARRAY(struct myco__interest *) lost_interests;   /* Peers whose send queue was full. */
    const struct myco__interest *full_receiver;            /* One that has no capacity now. */
    bool has_skipped_receiver; /* The last message skipped a receiver. */
    size_t message_size; /* The size of the message being routed, as flow control counts it. */
    MYCO__ARRAY(struct myco__queue_group_candidate) candidates;
    MYCO__ARRAY(struct myco__queue_group_assignment) assigned;
    MYCO__ARRAY(struct myco__peer *) targets;
    MYCO__ARRAY(struct myco__peer *) multicast_peers; /* Targets that get identical bytes. */
    MYCO__ARRAY(uint64_t) multicast_ids;
    MYCO__ARRAY(int) multicast_results;

    size_t full_pattern_size; /* See myco_bus_full_pattern(). */
    char full_pattern[MYCO_LONG_SUBJECT_SIZE_MAX];
};

static inline void myco__add_target_peer(struct myco_bus *bus, struct myco__peer *peer)
{
    if (peer->is_target) return;
    peer->is_target = true;
    MYCO__ARRAY_ADD(&bus->targets, peer);
}

/* ── bus_and_subscriptions.c ── */

/* Takes ownership of the payload and sends it, or fails with ENOMEM if it is incomplete. */
int myco__bus_send(struct myco_bus *bus, uint64_t node, uint8_t type, struct myco_buf *payload);
bool myco__peer_supports(const struct myco_bus *bus, uint64_t node, uint8_t type);

/* ── drain.c ── */

/* Returns true if the interest has a subscription that is not draining. Peers know only those. */
bool myco__interest_is_announced(const struct myco__interest *interest);
/* Returns true if a draining subscription still accepts the message that is being routed. */
bool myco__drain_accepts(const struct myco_bus *bus, const struct myco__drain *drain);
void myco__drain_finish(struct myco_bus_sub *sub, int status); /* Ignored unless it drains. */
/* Returns true if `reply`, from a NO_RESPONDERS message, answers a probe. */
bool myco__drain_receive_barrier(struct myco_bus *bus, uint64_t from, struct myco_slice reply);

/* ── queue_groups.c ── */

struct myco__queue_group *myco__queue_group_find(
    const struct myco_bus *bus, struct myco_slice name);
struct myco_slice myco__queue_name(const struct myco__queue_group *group);
struct myco__queue_group *myco__queue_group_ref(struct myco_bus *bus, struct myco_slice name);
void myco__queue_group_unref(struct myco_bus *bus, struct myco__queue_group *group);
void myco__queue_group_add_local(struct myco_bus *bus, const struct myco_bus_sub *sub);
void myco__queue_group_add_remote(struct myco_bus *bus, struct myco__interest *interest);
bool myco__is_chosen_member(struct myco_bus *bus, struct myco_bus_sub *sub, bool all_groups);
bool myco__queue_group_assign(struct myco_bus *bus, struct myco__queue_group *group);

/* ── interest.c ── */

/* Finds the subscriptions with this pattern and queue group (empty for none), or returns NULL. */
struct myco__interest *myco__interest_find(const struct myco_bus *bus, const struct myco_map *set,
    struct myco_slice pattern, struct myco_slice queue);
/* Adds an interest (a subscribed pattern and queue group). It must not be in the set yet. */
struct myco__interest *myco__interest_add(
    struct myco_bus *bus, struct myco_map *set, struct myco_slice pattern, struct myco_slice queue);
void myco__interest_remove(
    struct myco_bus *bus, struct myco_map *set, struct myco__interest *interest);
void myco__interest_free_all(struct myco_bus *bus, struct myco_map *set);
struct myco_slice myco__interest_pattern(const struct myco__interest *interest);

/* ── remote_subscriptions.c ── */

/* Gives a change to the local subscriptions a serial number, and schedules sending it to peers. */
void myco__interest_changed(struct myco_bus *bus, struct myco__interest *interest);
void myco__interest_sync(struct myco_bus *bus); /* Sends the pending changes now. */
void myco__interest_receive(struct myco_bus *bus, uint64_t from, struct myco_slice payload);
void myco__peers_init(struct myco_bus *bus);
void myco__peers_free(struct myco_bus *bus);

/* ── delivery.c ── */

/* Fills bus->chosen with the local receivers: a least busy member of each queue group and, if
 * `plain`, the matching subscriptions outside groups. Unless `all_groups`, only groups whose
 * wanted_stamp is bus->match_stamp count. The caller first increments bus->match_stamp. */
void myco__choose_local_subscribers(
    struct myco_bus *bus, struct myco_slice subject, bool plain, bool all_groups);
/* Updates bus->full_receiver with the chosen subscriptions that cannot take the message. */
void myco__find_full_subscribers(struct myco_bus *bus, const struct myco_msg *msg);
/* Removes from bus->chosen the members of queue groups that get the message on another node. */
void myco__drop_remotely_served_choices(struct myco_bus *bus);
int myco__deliver_deferred(struct myco_bus *bus, const struct myco_msg *msg); /* 0 or ENOMEM. */
void myco__deliver_now(struct myco_bus *bus, const struct myco_msg *msg);
void myco__delivery_unref(struct myco__delivery *delivery);
void myco__delivery_free(struct myco_bus *bus);
void myco__sub_unref(struct myco_bus_sub *sub);
/* Removes a subscription from its pattern, so that it gets no more messages. */
void myco__sub_detach(struct myco_bus *bus, struct myco_bus_sub *sub);

/* ── slow_subscribers.c ── */

void myco__slow_subscriber_init(struct myco_bus_sub *sub, const struct myco_sub_options *options);
void myco__slow_discard_queue(struct myco_bus *bus, struct myco_bus_sub *sub);
/* With a limit on messages in flight, these queue a message, or try to deliver it now. */
void myco__slow_subscriber_enqueue(
    struct myco_bus *bus, struct myco_bus_sub *sub, struct myco__delivery *delivery);
bool myco__slow_subscriber_try_deliver(
    struct myco_bus *bus, struct myco_bus_sub *sub, const struct myco_msg *msg);
/* Schedules a notification that tells the subscriber that it has missed `missed` messages. */
void myco__slow_report_gap(struct myco_bus *bus, struct myco_bus_sub *sub, uint64_t missed);
/* Counts a message that the subscription does not get, and reports the gap. */
void myco__slow_skip_message(struct myco_bus *bus, struct myco_bus_sub *sub);
/* Removes the chosen subscriptions that cannot take even a forced message, and reports the gap. */
void myco__skip_overfull_choices(struct myco_bus *bus);

/* ── flow_control.c ── */

enum myco__credit_status {
    MYCO__CREDIT_OK,
    MYCO__CREDIT_WAIT, /* Wait until the peer grants credit, or counts as stalled. */
    MYCO__CREDIT_STALLED,
};
enum myco__credit_status myco__credit_check(
    struct myco_bus *bus, struct myco__interest *interest, size_t size);
void myco__credit_use(struct myco_bus *bus, struct myco__interest *interest, size_t size);
/* Counts messages not sent to a peer, so that its subscribers can be told of the gap later. */
void myco__credit_add_missed(struct myco_bus *bus, struct myco__interest *interest, uint64_t count);
void myco__credit_report_missed(struct myco_bus *bus, struct myco__interest *interest);
uint64_t myco__credit_estimate_load(
    struct myco_bus *bus, struct myco__interest *interest, uint64_t now_ms);
/* Sends the acks that were held back for blocked subscribers, or drops them if `bus` is NULL. */
void myco__credit_release_held_acks(struct myco_bus *bus, struct myco__interest *interest);
void myco__flow_mark_receive(struct myco_bus *bus, uint64_t from, struct myco_slice payload);
void myco__credit_receive(struct myco_bus *bus, uint64_t from, struct myco_slice payload);
void myco__notify_writable(struct myco_bus *bus); /* Schedules events.on_writable. */
void myco__credit_init_position(struct myco_bus *bus, struct myco__interest *interest);
void myco__credit_init(struct myco_bus *bus);
void myco__credit_free(struct myco_bus *bus);

/* ── lost_messages.c ── */

void myco__count_message_to_peer(struct myco__peer *peer);
void myco__count_message_from_peer(struct myco_bus *bus, uint64_t from);
/* Counts a published message as missed by the interested nodes that are disconnected. */
void myco__count_missed_by_offline_peers(struct myco_bus *bus, struct myco_slice subject);
void myco__message_counts_on_peer_up(struct myco_bus *bus, struct myco__peer *peer);
void myco__message_counts_send(
    struct myco_bus *bus, struct myco__peer *peer); /* Reports lost messages. */
/* Passes what a reconnected peer has missed to those of its interests that have arrived. */
void myco__missed_counts_restore(
    struct myco_bus *bus, struct myco__peer *peer, bool has_all_interests);
/* Saves a lost peer's subscriptions, to count the messages it misses. Call before freeing them. */
void myco__loss_tracking_on_peer_down(struct myco_bus *bus, struct myco__peer *peer);
void myco__message_counts_receive(struct myco_bus *bus, uint64_t from, struct myco_slice payload);
void myco__loss_counters_init(struct myco_bus *bus);
void myco__loss_counters_free(struct myco_bus *bus);

/* ── fences.c ── */

/* Checks and records a local publish's fencing token. Fails with EFENCED, EINVAL, EUNAVAILABLE. */
int myco__fence_check_publish(
    struct myco_bus *bus, const struct myco_msg *msg, struct myco_err *err);
/* Returns false if a received or queued message has a stale fencing token. Counts such cases. */
bool myco__fence_check_delivery(struct myco_bus *bus, const struct myco_msg *msg);
void myco__bus_fences_free(struct myco_bus *bus);

/* ── deduplication.c ── */

int myco__message_id_check(
    const struct myco_msg *msg, struct myco_err *err); /* Fails with EINVAL. */
/* Removes from bus->chosen the receivers that have already seen the message ID `id`, and marks it
 * as seen for the others. Does nothing if `id` is NULL. */
void myco__dedup_drop_duplicates(struct myco_bus *bus, const char *id);
void myco__dedup_forget_id(struct myco_bus *bus, const char *id); /* Allows `id` to be resent. */
void myco__dedup_send_confirm(struct myco_bus *bus, uint64_t to, const char *id);
void myco__dedup_receive_confirm(struct myco_bus *bus, uint64_t from, struct myco_slice payload);
void myco__dedup_on_peer_down(struct myco_bus *bus, uint64_t node);
void myco__dedup_drop_confirms(struct myco_bus *bus);
void myco__dedup_free(struct myco_bus *bus);

/* ── bus_codec.c ── */

enum { MYCO__PUBLISH_PLAIN = 1 };
enum { MYCO__INTEREST_RESET = 1, MYCO__INTEREST_ACK = 2 };
enum { MYCO__ITEM_ADD = 1, MYCO__ITEM_REMOVE = 2 };

struct myco__publication {
    bool for_ungrouped_subs;
    uint16_t group_count;
    /* Queue group names; read each with myco__read_short_string(). */
    struct myco_reader queue_group_names;
    struct myco_slice subject, reply, data;
};

struct myco__interest_item {
    uint8_t op;
    struct myco_slice pattern, queue;
};

void myco__write_short_string(
    struct myco_buf *buf, struct myco_slice text); /* A u8 size and the bytes. */
struct myco_slice myco__read_short_string(struct myco_reader *reader);
void myco__write_subject(struct myco_buf *buf, struct myco_slice subject); /* Allows 256+ bytes. */
struct myco_slice myco__read_subject(struct myco_reader *reader);
bool myco__publication_decode(struct myco_slice payload, struct myco__publication *publication);
void myco__fence_write(struct myco_buf *buf, const struct myco_fence *fence);
void myco__message_metadata_write(struct myco_buf *buf, const struct myco_msg *msg);
/* Storage for the NUL-terminated strings of a decoded message. */
struct myco__msg_strings {
    char fence[MYCO_FENCE_NAME_SIZE_MAX + 1], id[MYCO_MESSAGE_ID_SIZE_MAX + 1];
};
/* Decodes the fence, id and headers that a message of type `type` has before its publication, and
 * advances *payload past them. `msg` then points into *strings and the payload. */
bool myco__metadata_decode(uint8_t type, struct myco_slice *payload,
    struct myco__msg_strings *strings, struct myco_msg *msg);
void myco__interest_header_write(struct myco_buf *buf, uint8_t flags, uint64_t serial);
void myco__interest_item_write(
    struct myco_buf *buf, uint8_t op, struct myco_slice pattern, struct myco_slice queue);
struct myco__credit_request {
    struct myco_slice pattern, queue;
    uint64_t position, missed;
};
void myco__flow_mark_write(struct myco_buf *buf, const struct myco__credit_request *mark);
bool myco__credit_request_decode(struct myco_slice payload, struct myco__credit_request *mark);

struct myco__credit_reply {
    struct myco_slice pattern, queue;
    /* The position in the sender's bytes that this acknowledges, or 0. */
    uint64_t acked_byte_position;
    uint32_t subscriber_backlog;
    bool is_blocked;  /* The subscribers accept nothing now. */
    bool is_lossless; /* Some subscriber must not miss a message. */
};
void myco__credit_reply_write(struct myco_buf *buf, const struct myco__credit_reply *reply);
bool myco__credit_reply_read(struct myco_slice payload, struct myco__credit_reply *reply);

/* Validates a whole INTEREST message, and leaves `items` at the first item. */
bool myco__interest_decode(
    struct myco_slice payload, uint8_t *flags, uint64_t *serial, struct myco_reader *items);
bool myco__interest_item_read(struct myco_reader *reader, struct myco__interest_item *item);

/* ── publish.c ── */

/* Stores `interest` in `*widest` if that is NULL, or if its pattern covers the stored one. */
void myco__keep_widest(const struct myco__interest **widest, const struct myco__interest *interest);
void myco__publish_receive(
    struct myco_bus *bus, uint64_t from, uint8_t type, struct myco_slice payload);
void myco__no_responders_receive(struct myco_bus *bus, uint64_t from, struct myco_slice payload);
