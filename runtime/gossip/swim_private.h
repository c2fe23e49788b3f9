/* The private state and functions of the SWIM implementation, whose files are:
 *
 *   swim.c             the interface: creation, incoming datagrams, the timer, leaving
 *   members.c          the member table, the precedence of updates, and events
 *   suspicion.c        suspicion timers and confirmations
 *   failure_detection.c            direct and indirect probes, and the local health score
 *   broadcast_queue.c  updates that are piggybacked on other datagrams
 *   sync.c             full-state sync: joining, anti-entropy, reconnecting to dead members
 *   addressing.c       datagrams that are meant for a former owner of this node's address
 *   copy_check.c       the search for a running original, if the data directory may be a copy
 *   codec.c            the wire format
 *
 * All memory that a peer can cause to be allocated is bounded by the constants below. */
#pragma once

#include "base/client_generation.h"
#include "base/list.h"
#include "base/map.h"
#include "base/numbers.h"
#include "gossip/swim.h"
#include "platform/optional_result.h"

#define MYCO__PROBE_MS         200 /* The interval between probes. */
#define MYCO__PROBE_TIMEOUT_MS 100 /* For a direct probe, before indirect ones start. */
/* After this many TCP-only acks in a row, UDP counts as blocked. */
#define MYCO__TCP_ONLY_ACKS_MAX      3
#define MYCO__MEMBERS_MAX            4096 /* Further members are rejected and logged. */
#define MYCO__TOMBSTONES_MAX         256 /* From this many on, each new member displaces the oldest. */
#define MYCO__ACCUSERS_MAX           4 /* Nodes recorded per suspicion: the first, and 3 more. */
#define MYCO__TRANSMITS_MAX          32
#define MYCO__PROBES_MAX             8
#define MYCO__INDIRECT_PROBES_MAX    64
#define MYCO__SEED_JOIN_ATTEMPTS_MAX 4 /* One per second, before a seed counts as absent. */
#define MYCO__LOCAL_HEALTH_SCORE_MAX 8
/* The most members that are sent an urgent update directly. Gossip reaches the rest. */
#define MYCO__BROADCAST_MEMBERS_MAX 128
#define MYCO__NEVER                 UINT64_MAX

/* The suspicion that a member has failed. It exists only while the member is suspected. */
struct myco__suspicion {
    struct myco_list link; /* In swim->suspects. */
    struct myco__member *member;
    uint64_t since_ms;
    /* The timeout was already extended once because this process was paused. */
    bool was_timeout_extended;
    uint64_t accuser_ids[MYCO__ACCUSERS_MAX];
    unsigned accuser_count;
};

/* A member. Kept small (about 130 bytes, plus name and metadata), as there may be thousands. */
struct myco__member {
    struct myco_member pub;      /* Must be first. Its name and meta point into `name_and_meta`. */
    struct myco_list queue_link; /* In swim->queue[transmits], or unlinked. */
    char *name_and_meta;         /* One allocation: the name, its terminator, and the metadata. */
    struct myco__suspicion *suspicion; /* NULL unless it is suspected. */
    uint64_t last_seen_ms, last_probe_ms;
    uint8_t gossip_transmit_count;
    uint8_t tcp_only_acks; /* Consecutive probes that were acknowledged only over TCP. */
    bool warned_no_udp;    /* The warning about blocked UDP was logged. */
    /* This generation was already declared dead for refusing a connection. */
    bool had_connection_refused;
};

/* A member update from a message. Unless `is_full`, it has no address, name or metadata. */
struct myco__member_update {
    uint64_t id, generation;
    uint32_t incarnation;
    enum myco_member_state state;
    uint64_t accuser_ids[MYCO__ACCUSERS_MAX];
    unsigned accuser_count;
    bool has_member_details;
    uint32_t age_ms; /* The time since the member's state changed, according to the sender. */
    struct myco_addr addr;
    char name[MYCO_NAME_SIZE_MAX + 1];
    struct myco_slice meta; /* Points into the datagram. */
};

struct myco__swim_probe {
    bool active, indirect_sent;
    /* The timeout was already extended once because this process was paused. */
    bool got_extra_timeout;
    uint64_t id, generation;
    uint32_t sequence;
    uint64_t indirect_at_ms, deadline_ms;
    unsigned nacks_expected, nack_count;
};

/* The origin of a message, and so the destination of its reply. */
struct myco__swim_path {
    struct myco_addr addr;
    uint64_t tcp_peer; /* The peer whose TCP connection carried the message, or 0 for UDP. */
    uint64_t key;      /* The ID of the message's key, which may be the sender's only one. */
};

struct myco__indirect_probe { /* A probe that another node has asked this node to make. */
    bool active, nacked;
    struct myco__swim_path from;
    uint32_t sequence, requester_sequence;
    uint64_t id;
    uint64_t nack_due_ms, deadline_ms;
};

struct myco__seed {
    struct myco_addr addr;
    bool is_self;      /* This address turned out to be the node's own, so it is not tried again. */
    uint64_t owner_id; /* If not 0, the address is only remembered as that of this member. */
    uint8_t attempt_count; /* Counts up to MYCO__SEED_JOIN_ATTEMPTS_MAX. */
};

struct myco__copy_check {
    uint64_t alias_id; /* The sender's ID in all datagrams, or 0 if no check is in progress. */
    struct myco_addr original_addr;
    uint64_t round_end_ms;
    unsigned silent_rounds;
};

struct myco_swim {
    struct myco_env *env;
    struct myco_swim_events events;
    uint64_t cluster_hash;
    bool is_ticked_externally, is_muted;
    uint64_t forget_ms;

    struct myco__member self;
    struct myco_map members;           /* Node ID → struct myco__member, without this node. */
    struct myco__member **probe_order; /* The shuffled round-robin order of probes. */
    uint32_t order_count, order_capacity, order_index;
    size_t state_counts[MYCO_MEMBER_LEFT + 1];  /* Members in each state, without this node. */
    size_t client_counts[MYCO_MEMBER_LEFT + 1]; /* The client nodes among them. */
    struct myco_list queue[MYCO__TRANSMITS_MAX];
    uint32_t queued_count;
    struct myco_list suspects;

    struct myco__swim_probe probes[MYCO__PROBES_MAX];
    struct myco__indirect_probe indirect_probes[MYCO__INDIRECT_PROBES_MAX];
    uint32_t probe_sequence;
    uint64_t priority_probe_id; /* The ID of a member to probe before the others, or 0. */
    uint64_t watcher_id;        /* A member that hears from all others, or 0. */
    unsigned health_score; /* 0 if this node is healthy. Higher values lengthen its timeouts. */

    struct myco__seed seeds[MYCO_SWIM_SEEDS_MAX];
    unsigned seed_count, oldest_seed;
    bool is_seed_lookup_pending;
    struct myco_swim_rejected_datagram rejected_datagram;
    uint64_t just_joined_until_ms; /* Until then, don't gossip what member lists tell this node. */
    uint32_t dead_member_cursor;   /* A map cursor to the next dead member to contact. */
    /* The interval between a new node's member list syncs. It grows. */
    uint64_t early_sync_interval_ms;
    uint64_t sync_rate_window_start_ms; /* The start of the current second, for rate limiting. */
    unsigned sync_records_this_second;
    struct myco__copy_check copy_check;
    /* The highest generation of a duplicate with this node's ID that has precedence. */
    uint64_t duplicate_node_generation;
    uint64_t last_warning_ms; /* When a rejected datagram was last logged. */

    struct myco_timer timer;
    uint64_t timer_due_ms;
    uint64_t probe_due_ms, gossip_due_ms, sync_due_ms, join_due_ms, dead_retry_ms, forget_due_ms;
    unsigned leave_repeats_left;
    uint64_t leave_gossip_due_ms;
    struct myco_buf out;
    size_t out_buffer_bytes_max; /* The size limit of `out`. */
    struct myco_buf ciphertext;
    struct myco_keyring *keyring; /* May be NULL. */
};

/* Returns whether to handle a well-formed datagram, whose messages `reader` has (addressing.c). */
bool myco__is_datagram_welcome(struct myco_swim *swim, uint64_t sender, struct myco_reader reader);

void myco__copy_check_tick(struct myco_swim *swim, uint64_t now_ms);
void myco__copy_check_receive(struct myco_swim *swim, uint64_t sender, struct myco_reader reader);

/* codec.c */

#define MYCO__SWIM_MAGIC   0x4743594du /* "MYCG" */
#define MYCO__SWIM_VERSION 1

enum myco__swim_message_type {
    MYCO__PING = 1,
    MYCO__PING_REQ,
    MYCO__ACK,
    MYCO__NACK,
    MYCO__SYNC,
    MYCO__MEMBER,
    MYCO__UPDATE,
};

enum {
    MYCO__SYNC_REQUEST = 1,
    MYCO__SYNC_REPLY = 2,
    MYCO__SYNC_WANT_LIST = 4,
    MYCO__SYNC_NAMES_TARGET = 8 /* `digest` is the target's ID. Release 0.3.0 ignores both. */
};

struct myco__swim_message {
    uint8_t type;
    uint8_t flags;           /* For SYNC. */
    uint32_t sequence;       /* For PING, PING_REQ, ACK and NACK. */
    uint64_t id, generation; /* The target of a PING or PING_REQ, or the source of an ACK. */
    struct myco_addr addr;   /* For PING_REQ. */
    uint64_t digest;         /* For SYNC. */
    struct myco__member_update record; /* For MEMBER and UPDATE. */
};

struct myco__swim_header {
    uint64_t cluster, id, generation;
};

bool myco__decode_header(struct myco_reader *reader, struct myco__swim_header *header);
bool myco__decode_message(struct myco_reader *reader, struct myco__swim_message *message);
/* Starts a datagram in swim->out. Run no callback until it is sent, as the buffer is shared. */
void myco__begin_datagram(struct myco_swim *swim);
void myco__begin_datagram_with(struct myco_swim *swim, const struct myco__swim_message *message);
/* Call it at the start, and whenever a member does not seem to hear this node. The member may be
 * dropping datagrams as replays, because a copy of this node has sent higher counters. */
void myco__advance_nonce_counter(struct myco_swim *swim);
void myco__send_udp(struct myco_swim *swim, const struct myco_addr *to);
void myco__send_via_udp_or_tcp(struct myco_swim *swim, const struct myco__swim_path *path);
bool myco__send_tcp(struct myco_swim *swim, uint64_t peer); /* False if not connected. */
/* Sends over UDP, or over TCP if UDP to this member is known to be blocked. */
void myco__send_to_member(struct myco_swim *swim, const struct myco__member *to);
/* Appends a member's record (with details if `is_full`) if it fits, and returns whether it did. Two
 * records always fit after a datagram's first message. */
MYCO_OPTIONAL_RESULT bool myco__encode_member(
    struct myco_swim *swim, const struct myco__member *member, bool is_full);

/* members.c */

/* Returns the member with this ID, or NULL if the ID is unknown or is this node's own. */
struct myco__member *myco__member_get(const struct myco_swim *swim, uint64_t id);
/* Returns the member that a full record describes. It borrows from the record. */
struct myco_member myco__member_of_update(const struct myco__member_update *record);
bool myco__member_is_live(const struct myco__member *member); /* Alive or suspect. */
bool myco__is_departed_client(enum myco_member_state state, uint64_t generation);
size_t myco__live_member_count(const struct myco_swim *swim); /* Includes this node. */
void myco__report_duplicate_id(struct myco_swim *swim, uint64_t generation, bool has_precedence);
/* Returns whether `record` describes another process with the member's ID and generation. */
bool myco__is_duplicate_of(
    const struct myco_member *member, const struct myco__member_update *record);
/* Merges an update. `sync`: it is from a full member list, whose deaths may be outdated. */
void myco__members_merge(
    struct myco_swim *swim, const struct myco__member_update *record, uint64_t sender, bool sync);
/* Sets a member's state as this node observed it, keeping its generation and incarnation. */
void myco__member_set_state(
    struct myco_swim *swim, struct myco__member *member, enum myco_member_state state);
void myco__members_expire(struct myco_swim *swim, uint64_t now_ms);
void myco__members_drop(struct myco_swim *swim, struct myco__member *member);
/* Picks up to `count` distinct live members at random, but not `except`. Returns their number. */
unsigned myco__members_pick_random(
    struct myco_swim *swim, uint64_t except, unsigned count, struct myco__member **picked);
struct myco__member *myco__members_next_probe(struct myco_swim *swim);
uint64_t myco__members_digest(const struct myco_swim *swim);
void myco__members_free(struct myco_swim *swim);
/* Copies in `name` and `meta`, which may alias the current ones. Returns the old copy to free. */
char *myco__member_set_details(
    struct myco__member *member, const char *name, struct myco_slice meta);
/* Raises this node's SWIM incarnation number to exceed `above`, and gossips it. */
void myco__raise_incarnation(struct myco_swim *swim, uint32_t above);

void myco__suspicion_start(
    struct myco_swim *swim, struct myco__member *member, const uint64_t *accusers, unsigned count);
void myco__suspicion_stop(struct myco__member *member); /* Does nothing if it is not suspected. */
/* Records that `accuser` also suspects the member. Returns true if that was not known yet. */
bool myco__suspicion_confirm(struct myco_swim *swim, struct myco__member *member, uint64_t accuser);
uint64_t myco__suspicion_due_ms(const struct myco_swim *swim); /* The next expiry. */
void myco__suspicion_tick(struct myco_swim *swim, uint64_t now_ms);
void myco__suspicion_extend(struct myco_swim *swim, uint64_t pause_ms);

/* failure_detection.c */

void myco__probe_start(struct myco_swim *swim, struct myco__member *target);
void myco__probe_receive(struct myco_swim *swim, const struct myco__swim_path *from,
    const struct myco__swim_header *header, const struct myco__swim_message *message);
uint64_t myco__probe_due_ms(const struct myco_swim *swim);
void myco__probe_tick(struct myco_swim *swim, uint64_t now_ms);
void myco__probe_next(struct myco_swim *swim, uint64_t now_ms);
void myco__probe_extend_deadlines(struct myco_swim *swim, uint64_t pause_ms);
void myco__local_health_score_add(struct myco_swim *swim, int points);

/* The queue of membership updates to gossip (broadcast_queue.c). */

void myco__queue_add(struct myco_swim *swim, struct myco__member *member);
void myco__queue_remove(struct myco_swim *swim, struct myco__member *member);
void myco__queue_count_duplicate(struct myco_swim *swim, struct myco__member *member);
void myco__queue_piggyback_updates(
    struct myco_swim *swim); /* Appends the updates that fit the datagram. */
void myco__queue_tick(struct myco_swim *swim, uint64_t now_ms);
void myco__broadcast_now(struct myco_swim *swim, const struct myco__member *member);

/* sync.c */

/* Requests the member list. `member` is the member at that address, or NULL. */
void myco__sync_request_members(
    struct myco_swim *swim, const struct myco__swim_path *to, const struct myco__member *member);
void myco__sync_receive(struct myco_swim *swim, const struct myco__swim_path *from, uint64_t sender,
    const struct myco__swim_message *message);
void myco__sync_init(struct myco_swim *swim, uint64_t now_ms);
uint64_t myco__member_sync_due_ms(const struct myco_swim *swim);
void myco__sync_tick(struct myco_swim *swim, uint64_t now_ms);

/* Re-arms the timer after a deadline has moved earlier (swim.c). */
void myco__swim_schedule_timer(struct myco_swim *swim);
