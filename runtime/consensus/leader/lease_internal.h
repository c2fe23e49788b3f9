/* The private messages and state of leases, for the roles of holder, voter and leader. */
#pragma once

#include "base/map.h"
#include "consensus/leader/lease.h"

/* A message is a u8 type and three u64 values:
 *   RENEW serial · ROUND term, round, own_ms · GRANT serial, index, length_ms
 *   ROUND_OK term, round, age_ms; if own_ms was set, also u64 former_leader, former_age_ms
 *
 * `own_ms` is the most that the leader's own lease can last, whichever leader granted it, and
 * `length_ms` is the length of the granted lease. Older releases send 0, which means a full lease.
 *
 * `index` is the leader's last log entry at the time of the grant. The lease begins once the holder
 * has applied that entry. Otherwise a node that was offline for longer than its lease would get a
 * new one, and resume roles that unseen entries have given to other nodes.
 *
 * A round goes only to a majority of voters, preferring those that responded to the last round.
 * After a twelfth of the lease, it goes to all. A renewal that arrives soon after a round, for a
 * lease with time left, waits for the next tick, so that one round serves several renewals and
 * travels with the heartbeats. The resulting grants to voters also wait for a tick. Waiting never
 * extends a lease, because the leader counts from the arrival of the RENEW. A leader that lagged
 * recently does not wait, because it may be paused when the tick is due.
 *
 *     tick   leader → voters   heartbeat, ROUND, GRANT of the last round
 *            voters → leader   heartbeat reply, ROUND_OK, RENEW for the next round
 *
 * So in an idle group, each voter wakes once per tick of the leader. */
enum { RENEW = 1, ROUND, ROUND_OK, GRANT }; /* Message types. idle_sleep.c uses 16 and above. */

#define TICKS_PER_LEASE 6

/* The leader may use a shorter lease for itself only if the full lease is at most this long. Voters
 * report the shortening relative to at most this length, and the next leader waits at least this
 * long. The wait is thus safe even if the nodes disagree about the lease length. */
#define SHORTENABLE_LEASE_MAX_NS 300000000

struct renewal {
    uint64_t node, serial, received_ns; /* The holder counts its lease from before `received_ns`. */
    uint64_t length_ns; /* Set once a quorum has confirmed the leader for this renewal. */
};

struct lease_grant_record {
    uint64_t renewed_ns, length_ns; /* The last granted renewal's arrival and duration, or 0. */
    uint64_t expiry_ns;             /* When all leases granted in this term have expired. */
};

/* A voter's reply to a quorum check. `age_ms`: time since its last reply in another term, led by
 * `former_leader`. `former_age_ms`: that leader's lease age, assuming a full-length lease. */
struct quorum_reply {
    uint64_t voter, age_ms, former_leader, former_age_ms;
};

struct myco_lease {
    struct myco_env *env;
    struct myco_raft_log *log;
    struct myco_lease_events events;
    uint64_t self, lease_ns, started_ns;
    uint64_t bound_ns; /* An upper bound on the length of all running leases. */
    /* When leases granted before the lease was last shortened end. */
    uint64_t pre_shortening_expiry_ns;
    struct myco_timer timer, expiry_timer;
    const struct myco_quick_clock *clock;
    bool has_limit; /* See myco_lease_require_limit(). */
    uint64_t limit_ns, limit_term, invalidated_ns;

    /* This node's state as the holder of a lease. */
    bool holds_role, valid;
    bool in_grace_period; /* The lease expired during a pause, but a renewal may be unread. */
    /* A caller saw the lease expired before `on_lost` ran, so a renewal must call `on_gained`. */
    bool was_seen_expired;
    uint64_t serial, deadline_ns;
    uint64_t renewal_leader;                     /* The leader that received the last renewal. */
    uint64_t waiting_deadline_ns, waiting_index; /* A grant that waits for a Raft log index. */
    uint64_t renewal_sent_ns[8]; /* Send times of the last 8 renewals, by serial number % 8. */

    /* State as a voter. A shortened lease is stored as a full-length one with an earlier start. */
    uint64_t replied_term, replied_ns, other_term_replied_ns;
    uint64_t leader, leader_lease_start_ns; /* The leader of `replied_term`; its lease start. */
    uint64_t former_leader, former_lease_start_ns;

    /* State of the leader. A round is one check that a majority of voters still follows it. */
    uint64_t term, round, round_start_ns;
    uint64_t old_grants_expiry_ns; /* When older leaders' grants expire. UINT64_MAX: unknown. */
    uint64_t established_ns, min_age_ms;
    uint64_t last_leader, last_leader_expiry_ns; /* The previous leader, and its lease's end. */
    uint64_t quorum_check_lease_ns; /* The length of leases that this round grants to others. */
    uint64_t round_own_lease_ns;    /* This node's own lease length in the current quorum check. */
    /* From when the leader may shorten its own lease, and how long it must first run lag-free. */
    uint64_t stable_at_ns, stable_period_ns;
    uint64_t lagging_until_ns; /* Until then, recent lag keeps the leader from delaying grants. */
    /* When this term's last successful quorum check began, or 0. */
    uint64_t last_quorum_check_start_ns;
    uint64_t last_tick_ns, no_batching_until_ns; /* After a pause, renewals are not batched. */
    bool in_round;
    struct quorum_reply quorum_replies[16];
    uint32_t reply_count;
    struct myco_timer widen_timer; /* Asks the other voters if no majority replies soon. */
    struct myco_deferred next_round_task;
    struct renewal *waiting, *covered; /* Renewals for the next and the current quorum check. */
    struct renewal *deferred; /* Renewals that a quorum has confirmed, to grant at the next tick. */
    uint32_t waiting_count, covered_count, deferred_count;
    uint32_t capacity; /* The size of each list above. Any one may need to hold all renewals. */
    struct myco_map grants;          /* Node ID → struct lease_grant_record. */
    struct myco_map denied_until_ns; /* Node ID → until when (ns) its lease renewals are refused. */
};

static inline bool myco__lease_is_voter(const struct myco_lease *lease, uint64_t node)
{
    return myco_raft_log_role(lease->log, node) == MYCO_ROLE_VOTER;
}

static inline bool myco__lease_is_within_limit(const struct myco_lease *lease, uint64_t expiry_ns)
{
    return !lease->has_limit ||
           (lease->limit_term == myco_raft_log_term(lease->log) && expiry_ns <= lease->limit_ns);
}

/* Sends a lease message with its three values, to this node or another one (lease.c). */
void myco__lease_send(
    struct myco_lease *lease, uint64_t to, uint8_t type, uint64_t a, uint64_t b, uint64_t c);

/* The leader's side of leases (lease_grants.c). */
void myco__grants_init(struct myco_lease *lease);
void myco__grants_free(struct myco_lease *lease);
bool myco__grants_check_leader(struct myco_lease *lease); /* Also resets state in a new term. */
bool myco__grants_denies_renewal(const struct myco_lease *lease, uint64_t node);
void myco__grants_on_renewal(struct myco_lease *lease, uint64_t from, uint64_t serial);
void myco__grants_on_reply(
    struct myco_lease *lease, uint64_t term, uint64_t round, const struct quorum_reply *response);
void myco__grants_record_lease_shortening(
    struct myco_lease *lease); /* Call before lowering `lease_ns`. */
/* In each tick, call send_deferred() before this node renews its own lease, and tick() after it. */
void myco__grants_send_deferred(struct myco_lease *lease);
void myco__grants_tick(struct myco_lease *lease, uint64_t now, bool was_paused);
