/* Node leases (PROTOCOL rule 7). A node holds one lease for all of its roles, and renews it with
 * messages that are not logged.
 *
 * The holder sends RENEW to the Raft leader every third of the lease. The leader replies with GRANT
 * only after a round (ROUND, ROUND_OK) that began after the RENEW arrived, and in which a majority
 * of voters responded in the leader's term. The holder counts its lease from the moment it sent the
 * RENEW, on a clock that keeps running during suspend.
 *
 * A new leader takes no role from an unreachable node until every lease that an older leader may
 * have granted has expired. In ROUND_OK, each voter reports how long ago it last responded to a
 * round of another term, or else how long ago it started. The lowest such age in a majority bounds
 * all grants, because each grant needed a majority, and there is a round between any two changes of
 * the voters (myco_lease_confirm_quorum()). Each clock may drift by ρ = 1 %.
 *
 * The leader's own lease is shorter while its event loop and the network do not lag. It comes from
 * no other node, so it need not outlast an election, and the leader's roles fail over sooner. Each
 * ROUND carries that length, and a voter tells the next leader when the previous leader's lease
 * ends.
 *
 * The lease of the only voter does not expire, because no other node can become the leader and take
 * its roles. It is still renewed, so its deadline applies as soon as a second voter is added.
 *
 * The length changes through the log (state/lease_length.h). Each GRANT states its own length: the
 * one that the leader had applied when the round began. A new leader waits for the log's bound on
 * all leases that may still be running, and not for the current length. */
#pragma once

#include "consensus/raft/log.h"

struct myco_lease;
struct myco_quick_clock;
struct myco_lease_events {
    void (*send)(uint64_t to, struct myco_buf *payload, void *data); /* Takes ownership. */
    void (*on_lost)(void *data);   /* The lease expired while this node held a role. */
    void (*on_gained)(void *data); /* The lease is valid again, even if `on_lost` never ran. */
    void *data;
    /* Reports the lease's new deadline, or 0 if it was dropped. May be NULL. After a lapse, it is
     * called only once this node has applied all log entries that were committed meanwhile. */
    void (*on_extended)(uint64_t deadline_ns, void *data);
};

/* Returns the shortest lease that can be renewed in time. A renewal may begin when half of the
 * lease is over, and takes up to three round trips: one to the leader, one for the leader's quorum
 * check that is under way, and one for the check that covers the renewal. */
static inline uint32_t myco_lease_length_for_rtt_ms(uint32_t rtt_ms)
{
    return 7 * rtt_ms;
}

/* Returns how long this node's clock must run before a lease of `ns` has expired on another node,
 * if each clock drifts by up to ρ = 1 %. */
static inline uint64_t myco_lease_add_clock_drift(uint64_t ns)
{
    return ns + ns / 49; /* (1 + drift) / (1 − drift) = 1.0203, for a clock drift of 1 % */
}

struct myco_lease *myco_lease_new(
    struct myco_env *env, uint64_t self, const struct myco_lease_events *events);
void myco_lease_free(struct myco_lease *lease);
/* Sets the clock that checks the lease's expiry and may detect a VM pause. Borrowed, or NULL. */
void myco_lease_set_clock(struct myco_lease *lease, const struct myco_quick_clock *clock);
/* Invalidates the lease after a VM pause stopped the clock: other nodes may now hold its roles. */
void myco_lease_invalidate(struct myco_lease *lease);
/* Starts or updates the lease timers. Call it after bootstrap, and whenever a new lease length is
 * applied. `bound_ms` is the longest length of any lease that may still be running. */
void myco_lease_start(
    struct myco_lease *lease, struct myco_raft_log *log, uint32_t lease_ms, uint32_t bound_ms);
/* On the leader: returns whether all leases from before the length was reduced have expired. */
bool myco_lease_longer_leases_expired(struct myco_lease *lease);
/* Sets whether this node is a leader, lock holder or primary. Only then is its lease renewed. */
void myco_lease_set_holds_role(struct myco_lease *lease, bool holding);
/* Reports event-loop or network lag, which stops the leader from shortening leases for a while. */
void myco_lease_report_lag(struct myco_lease *lease);
/* Extends the leader's own lease to the full length before it transfers Raft leadership, because
 * its next lease must come from another leader. */
void myco_lease_extend_before_leader_transfer(struct myco_lease *lease);
void myco_lease_receive(struct myco_lease *lease, uint64_t from, struct myco_slice payload);
void myco_lease_on_applied(struct myco_lease *lease); /* Call after each applied log entry. */
/* Returns the lease's deadline on CLOCK_BOOTTIME, or 0 if there is none. */
uint64_t myco_lease_deadline_ns(const struct myco_lease *lease);
bool myco_lease_is_valid(struct myco_lease *lease);
bool myco_lease_is_held_by_sole_voter(
    const struct myco_lease *lease); /* This node is the only voter. */
/* On the leader: returns true once no lease of `node` can be valid, whichever leader granted it. */
bool myco_lease_has_expired(struct myco_lease *lease, uint64_t node);
/* Returns the time at which myco_lease_has_expired() becomes true, or 0 if it is not known yet. */
uint64_t myco_lease_expiry_ns(struct myco_lease *lease, uint64_t node);
/* On the leader: returns true if a majority of voters confirmed its term in a check begun after
 * `since_ns`, so any later leader learns of all leases granted until then. Else starts a check. */
bool myco_lease_confirm_quorum(struct myco_lease *lease, uint64_t since_ns);
/* On the leader: rejects a live node's renewals for two lease lengths, so its lease expires. */
void myco_lease_deny_renewals(struct myco_lease *lease, uint64_t node);
/* On the leader: returns the time since it last granted `node` a lease, or since it took over. */
uint64_t myco_lease_ms_since_grant(struct myco_lease *lease, uint64_t node);

/* In diskless mode, a leader grants only leases that end within its lease on the object store, the
 * limit. The only voter gets no exception then. myco_lease_invalidate() also ends the limit. */
void myco_lease_require_limit(struct myco_lease *lease);
/* Lets the leader of `term` grant leases that end by `since_ns` + `length_ns`. */
void myco_lease_extend_limit(
    struct myco_lease *lease, uint64_t term, uint64_t since_ns, uint64_t length_ns);
bool myco_lease_can_grant(const struct myco_lease *lease); /* Whether a lease fits in the limit. */
