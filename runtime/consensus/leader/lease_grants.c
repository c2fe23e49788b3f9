/* The leader's side of node leases: quorum checks with the voters (rounds), grants, and expiry. */
#include "consensus/leader/lease_internal.h"

#include <string.h>

#include "base/backoff.h"
#include "base/mem.h"
#include "base/numbers.h"

#define WAITING_RENEWALS_MAX 4096 /* Limit of queued renewals. A power of two. */
#define FULL_POLL_DIVISOR    12   /* A quorum check that takes 1/12 of the lease asks all voters. */
/* A quorum check longer than 1/5 of the lease counts as lag. */
#define LAG_THRESHOLD_LEASE_DIVISOR 5

/* The Raft leader gives itself this shorter lease, so that its roles fail over sooner. Exception: a
 * much longer configured lease suggests that nodes sometimes pause, and is not shortened. */
#define LEADER_OWN_LEASE_NS    150000000
#define STABLE_PERIOD_NS       10000000000 /* Lag-free time before the leader shortens its lease. */
#define LAG_FREE_PERIOD_MAX_NS 640000000000
#define LAG_HISTORY_WINDOW_NS  3600000000000 /* New lag within this time doubles stable_period_ns. */

/* Much longer than a node may be unresponsive, which is measured from its last grant. */
#define EXPIRED_GRANT_RETENTION_NS 60000000000

static void ask_silent_voters(void *data);

void myco__grants_init(struct myco_lease *lease)
{
    lease->stable_period_ns = STABLE_PERIOD_NS;
    lease->stable_at_ns = lease->started_ns + STABLE_PERIOD_NS;
    myco_timer_init(&lease->widen_timer, lease->env, ask_silent_voters, lease);
}

void myco__grants_free(struct myco_lease *lease)
{
    myco_timer_stop(&lease->widen_timer);
    myco_defer_cancel(&lease->next_round_task);
    myco_map_free_with_values(&lease->grants);
    myco_map_free(&lease->denied_until_ns);
    myco_free(lease->waiting);
    myco_free(lease->covered);
    myco_free(lease->deferred);
}

/* Keeps the leader's lease long for a while. That period doubles if lag returns after it ended. */
void myco_lease_report_lag(struct myco_lease *lease)
{
    uint64_t now_ns = myco_now_ns(lease->env);
    bool lag_recurred = now_ns >= lease->stable_at_ns,
         was_long_stable = now_ns >= lease->stable_at_ns + LAG_HISTORY_WINDOW_NS;
    if (lag_recurred)
        lease->stable_period_ns = myco_backoff_next(STABLE_PERIOD_NS, LAG_FREE_PERIOD_MAX_NS,
            was_long_stable ? 0 : lease->stable_period_ns);
    lease->stable_at_ns = lease->lagging_until_ns = now_ns + lease->stable_period_ns;
}

static uint64_t leader_own_lease_ns(const struct myco_lease *lease, uint64_t now)
{
    bool can_shorten =
        lease->lease_ns > LEADER_OWN_LEASE_NS && lease->lease_ns <= SHORTENABLE_LEASE_MAX_NS;
    return can_shorten && now >= lease->stable_at_ns ? LEADER_OWN_LEASE_NS : lease->lease_ns;
}

bool myco__grants_check_leader(struct myco_lease *lease)
{
    if (!lease->log || !myco_raft_log_is_leader(lease->log)) return false;
    uint64_t term = myco_raft_log_term(lease->log);
    if (term != lease->term) {
        lease->term = term;
        lease->in_round = false;
        lease->reply_count = 0;
        lease->waiting_count = lease->covered_count = lease->deferred_count = 0;
        lease->old_grants_expiry_ns = UINT64_MAX;
        lease->last_quorum_check_start_ns = 0;
        lease->established_ns = myco_now_ns(lease->env);
        MYCO_MAP_EACH (struct lease_grant_record, granted, &lease->grants)
            *granted = (struct lease_grant_record){0};
    }
    return true;
}

/* Returns the ms from the start of this quorum check until the leader's own lease surely ends. */
static uint64_t own_lease_bound_ms(const struct myco_lease *lease)
{
    uint64_t until_ns = lease->round_start_ns + lease->round_own_lease_ns;
    if (lease->deadline_ns > until_ns) until_ns = lease->deadline_ns;
    if (lease->waiting_deadline_ns > until_ns) until_ns = lease->waiting_deadline_ns;
    return (until_ns - lease->round_start_ns) / 1000000 + 1;
}

static bool replied_to_quorum_check(const struct myco_lease *lease, uint64_t voter)
{
    for (uint32_t i = 0; i < lease->reply_count; i++)
        if (lease->quorum_replies[i].voter == voter) return true;
    return false;
}

/* Lists the voters: this node, then those that replied to the last quorum check, then the rest. */
static size_t list_voters(struct myco_lease *lease, uint64_t ids[MYCO_RAFT_LOG_SERVERS_MAX])
{
    struct myco_raft_voters voters = myco_raft_log_voters(lease->log);
    size_t used = 0;
    for (int rank = 0; rank < 3; rank++) {
        for (size_t i = 0; i < voters.count; i++) {
            uint64_t id = voters.ids[i];
            int voter_rank = id == lease->self ? 0 : replied_to_quorum_check(lease, id) ? 1 : 2;
            if (voter_rank == rank) ids[used++] = id;
        }
    }
    return used;
}

static void send_check_to_voters(struct myco_lease *lease, const uint64_t *voters, size_t count)
{
    /* This node's own reply is synchronous, and may end this quorum check and begin another. */
    uint64_t round_number = lease->round;
    uint64_t own_lease_ms = own_lease_bound_ms(lease);
    for (size_t i = 0; i < count && lease->in_round && lease->round == round_number; i++)
        myco__lease_send(lease, voters[i], ROUND, lease->term, round_number, own_lease_ms);
}

/* Starts a quorum check. If a majority replied to the last one, asks only a majority at first. */
static void send_quorum_check(struct myco_lease *lease)
{
    uint64_t voters[MYCO_RAFT_LOG_SERVERS_MAX] = {0};
    size_t voter_count = list_voters(lease, voters), recipient_count = voter_count;
    if (lease->reply_count > voter_count / 2) recipient_count = voter_count / 2 + 1;
    if (lease->waiting_count)
        memcpy(lease->covered + lease->covered_count, lease->waiting,
            lease->waiting_count * sizeof *lease->waiting);
    lease->covered_count += lease->waiting_count;
    lease->waiting_count = 0;
    lease->in_round = true;
    lease->round++;
    lease->round_start_ns = myco_now_ns(lease->env);
    lease->reply_count = 0;
    lease->min_age_ms = UINT64_MAX;
    lease->quorum_check_lease_ns = lease->lease_ns;
    lease->round_own_lease_ns = leader_own_lease_ns(lease, lease->round_start_ns);
    if (recipient_count < voter_count)
        myco_timer_start(&lease->widen_timer, lease->lease_ns / FULL_POLL_DIVISOR / 1000000 + 1, 0);
    send_check_to_voters(lease, voters, recipient_count);
}

/* Sends the quorum check to all voters that have not replied. A duplicate reply counts once. */
static void ask_silent_voters(void *data)
{
    struct myco_lease *lease = data;
    uint64_t voters[MYCO_RAFT_LOG_SERVERS_MAX], silent[MYCO_RAFT_LOG_SERVERS_MAX];
    if (!myco__grants_check_leader(lease) || !lease->in_round) return;
    size_t voter_count = list_voters(lease, voters), silent_count = 0;
    for (size_t i = 0; i < voter_count; i++)
        if (!replied_to_quorum_check(lease, voters[i])) silent[silent_count++] = voters[i];
    send_check_to_voters(lease, silent, silent_count);
}

bool myco__grants_denies_renewal(const struct myco_lease *lease, uint64_t node)
{
    uint64_t until_ns = myco_map_get_u64(&lease->denied_until_ns, node);
    return until_ns && myco_now_ns(lease->env) < until_ns;
}

/* Deletes what no longer affects any decision, so that departed nodes leave nothing behind. */
static void drop_expired_records(struct myco_lease *lease)
{
    uint64_t now_ns = myco_now_ns(lease->env);
    MYCO_MAP_EACH_PAIR (const struct lease_grant_record, granted, node, &lease->grants)
        if (granted->expiry_ns + EXPIRED_GRANT_RETENTION_NS < now_ns)
            myco_free(myco_map_del(&lease->grants, node));
    MYCO_MAP_EACH_KEY (node, &lease->denied_until_ns)
        if (!myco__grants_denies_renewal(lease, node))
            myco_map_del_u64(&lease->denied_until_ns, node);
}

void myco_lease_deny_renewals(struct myco_lease *lease, uint64_t node)
{
    drop_expired_records(lease);
    myco_map_put_u64(&lease->denied_until_ns, node, myco_now_ns(lease->env) + 2 * lease->bound_ns);
}

static void send_grant(struct myco_lease *lease, const struct renewal *renewal)
{
    if (myco__grants_denies_renewal(lease, renewal->node)) return;
    struct lease_grant_record *granted = myco_map_get(&lease->grants, renewal->node);
    if (!granted) {
        drop_expired_records(lease);
        myco_map_put(&lease->grants, renewal->node, granted = myco_alloc(sizeof *granted));
    }
    uint64_t expiry_ns = renewal->received_ns + myco_lease_add_clock_drift(renewal->length_ns);
    if (expiry_ns > granted->expiry_ns) granted->expiry_ns = expiry_ns;
    if (renewal->received_ns > granted->renewed_ns) {
        granted->renewed_ns = renewal->received_ns;
        granted->length_ns = renewal->length_ns;
    }
    /* The grant is recorded even if it is withheld, so that the node does not count as silent. */
    if (!myco__lease_is_within_limit(lease, expiry_ns)) return;
    bool is_own_lease = renewal->node == lease->self;
    uint64_t length_ms = (is_own_lease ? lease->round_own_lease_ns : renewal->length_ns) / 1000000;
    myco__lease_send(lease, renewal->node, GRANT, renewal->serial,
        myco_raft_log_last_index(lease->log), length_ms);
}

/* Returns whether a node's renewal can be delayed, as over half of its lease is left. While this
 * node lags, it delays no voters: they hold the most roles, which a pause could make them lose. */
static bool can_delay_renewal(struct myco_lease *lease, uint64_t node, uint64_t now)
{
    const struct lease_grant_record *granted = myco_map_get(&lease->grants, node);
    if (node == lease->self && lease->round_own_lease_ns < lease->lease_ns) return false;
    if (now < lease->lagging_until_ns && myco__lease_is_voter(lease, node)) return false;
    if (!granted || granted->length_ns != lease->lease_ns) return false;
    return now < granted->renewed_ns + lease->lease_ns / 2;
}

/* Returns whether a lease grant can wait for the next tick. Only voters renew often enough. */
static bool can_defer_grant(struct myco_lease *lease, uint64_t node, uint64_t now)
{
    return node != lease->self && myco__lease_is_voter(lease, node) &&
           now >= lease->no_batching_until_ns && can_delay_renewal(lease, node, now);
}

void myco__grants_send_deferred(struct myco_lease *lease)
{
    if (!myco__grants_check_leader(lease)) return;
    uint32_t grant_count = lease->deferred_count;
    lease->deferred_count = 0;
    for (uint32_t i = 0; i < grant_count; i++) send_grant(lease, &lease->deferred[i]);
}

/* Queues the grant for the next tick, replacing an earlier one for the same node. */
static void defer_grant(struct myco_lease *lease, const struct renewal *renewal)
{
    uint32_t index = 0;
    while (index < lease->deferred_count && lease->deferred[index].node != renewal->node) index++;
    if (index == lease->deferred_count) lease->deferred_count++;
    lease->deferred[index] = *renewal;
}

/* Starts a quorum check immediately if the process was just paused, or if the lease of a node that
 * awaits renewal is running out. Otherwise leaves the check to the next tick. */
static void check_quorum_if_urgent(struct myco_lease *lease)
{
    uint64_t now_ns = myco_now_ns(lease->env);
    bool is_round_recent = now_ns < lease->round_start_ns + lease->lease_ns / TICKS_PER_LEASE;
    bool can_delay_round = is_round_recent && now_ns >= lease->no_batching_until_ns &&
                           lease->old_grants_expiry_ns != UINT64_MAX;
    for (uint32_t i = 0; i < lease->waiting_count && can_delay_round; i++)
        can_delay_round = can_delay_renewal(lease, lease->waiting[i].node, now_ns);
    if (!can_delay_round) send_quorum_check(lease);
}

/* Starts the next quorum check. Deferred, so that it covers all renewals read after a pause. */
static void on_next_round(void *data)
{
    struct myco_lease *lease = data;
    if (myco__grants_check_leader(lease) && lease->waiting_count && !lease->in_round)
        check_quorum_if_urgent(lease);
}

/* Returns when a lease is sure to have expired, given no renewal in the last `youngest_ms`. */
static uint64_t certain_expiry_ns(uint64_t length_ns, uint64_t now, uint64_t youngest_ms)
{
    uint64_t age_ns = youngest_ms * 1000000, wait_ns = myco_lease_add_clock_drift(length_ns);
    age_ns -= age_ns / 50;
    return now + (age_ns < wait_ns ? wait_ns - age_ns : 0);
}

/* Computes when the previous leader's own lease expires. That leader is the one named by the voter
 * with the most recent contact. For other voters, their last contact with any leader counts. */
static void compute_last_leader_expiry(struct myco_lease *lease, uint64_t now)
{
    const struct quorum_reply *latest = &lease->quorum_replies[0];
    uint64_t min_reply_age_ms = UINT64_MAX;
    for (uint32_t i = 1; i < lease->reply_count; i++)
        if (lease->quorum_replies[i].age_ms < latest->age_ms) latest = &lease->quorum_replies[i];
    lease->last_leader = latest->former_leader;
    for (uint32_t i = 0; i < lease->reply_count; i++) {
        const struct quorum_reply *reply = &lease->quorum_replies[i];
        bool knows_leader = reply->former_leader && reply->former_leader == lease->last_leader;
        uint64_t age_ms = knows_leader ? reply->former_age_ms : reply->age_ms;
        if (age_ms < min_reply_age_ms) min_reply_age_ms = age_ms;
    }
    uint64_t full_ns = max_u64(lease->bound_ns, SHORTENABLE_LEASE_MAX_NS);
    lease->last_leader_expiry_ns =
        min_u64(certain_expiry_ns(full_ns, now, min_reply_age_ms), lease->old_grants_expiry_ns);
}

static void finish_quorum_check(struct myco_lease *lease)
{
    uint64_t now_ns = myco_now_ns(lease->env);
    if (now_ns - lease->round_start_ns > lease->lease_ns / LAG_THRESHOLD_LEASE_DIVISOR)
        myco_lease_report_lag(lease);
    lease->in_round = false;
    lease->last_quorum_check_start_ns = lease->round_start_ns;
    myco_timer_stop(&lease->widen_timer);
    if (lease->old_grants_expiry_ns == UINT64_MAX) {
        lease->old_grants_expiry_ns = certain_expiry_ns(lease->bound_ns, now_ns, lease->min_age_ms);
        compute_last_leader_expiry(lease, now_ns);
    }
    uint32_t covered_renewal_count = lease->covered_count;
    lease->covered_count = 0;
    for (uint32_t i = 0; i < covered_renewal_count; i++) {
        lease->covered[i].length_ns = lease->quorum_check_lease_ns;
        if (can_defer_grant(lease, lease->covered[i].node, now_ns))
            defer_grant(lease, &lease->covered[i]);
        else
            send_grant(lease, &lease->covered[i]);
    }
    if (lease->waiting_count) myco_defer(lease->env, &lease->next_round_task, on_next_round, lease);
}

void myco__grants_on_reply(
    struct myco_lease *lease, uint64_t term, uint64_t round, const struct quorum_reply *response)
{
    if (!myco__grants_check_leader(lease) || term != lease->term || !lease->in_round ||
        round != lease->round)
        return;
    if (!myco__lease_is_voter(lease, response->voter)) return;
    if (replied_to_quorum_check(lease, response->voter)) return;
    if (lease->reply_count < 16) lease->quorum_replies[lease->reply_count++] = *response;
    if (response->age_ms < lease->min_age_ms) lease->min_age_ms = response->age_ms;
    if (lease->reply_count > myco_raft_log_voters(lease->log).count / 2) finish_quorum_check(lease);
}

static bool reserve_renewal_slot(struct myco_lease *lease)
{
    if (lease->waiting_count + lease->covered_count + lease->deferred_count < lease->capacity)
        return true;
    if (lease->capacity == WAITING_RENEWALS_MAX) return false;
    lease->capacity = lease->capacity ? 2 * lease->capacity : 16;
    lease->waiting = myco_realloc(lease->waiting, lease->capacity * sizeof *lease->waiting);
    lease->covered = myco_realloc(lease->covered, lease->capacity * sizeof *lease->covered);
    lease->deferred = myco_realloc(lease->deferred, lease->capacity * sizeof *lease->deferred);
    return true;
}

void myco__grants_on_renewal(struct myco_lease *lease, uint64_t from, uint64_t serial)
{
    if (!myco__grants_check_leader(lease)) return;
    uint64_t now_ns = myco_now_ns(lease->env);
    for (uint32_t i = 0; i < lease->waiting_count; i++) {
        if (lease->waiting[i].node != from) continue;
        lease->waiting[i].serial = serial;
        lease->waiting[i].received_ns = now_ns;
        return;
    }
    if (!reserve_renewal_slot(lease)) return; /* The holder will retry. */
    lease->waiting[lease->waiting_count++] = (struct renewal){from, serial, now_ns, 0};
    if (!lease->in_round && myco_raft_log_can_grant_leases(lease->log))
        check_quorum_if_urgent(lease);
}

uint64_t myco_lease_expiry_ns(struct myco_lease *lease, uint64_t node)
{
    if (!myco__grants_check_leader(lease) || lease->old_grants_expiry_ns == UINT64_MAX) return 0;
    const struct lease_grant_record *granted = myco_map_get(&lease->grants, node);
    uint64_t inherited_expiry_ns = node && node == lease->last_leader ? lease->last_leader_expiry_ns
                                                                      : lease->old_grants_expiry_ns;
    return max_u64(inherited_expiry_ns, granted ? granted->expiry_ns : 0);
}

bool myco_lease_has_expired(struct myco_lease *lease, uint64_t node)
{
    uint64_t expiry_ns = myco_lease_expiry_ns(lease, node);
    return expiry_ns && myco_now_ns(lease->env) > expiry_ns;
}

/* Call when the lease is shortened. Records when all leases of the old length will have expired. */
void myco__grants_record_lease_shortening(struct myco_lease *lease)
{
    uint64_t expiry_ns = myco_now_ns(lease->env) + myco_lease_add_clock_drift(lease->lease_ns);
    if (expiry_ns > lease->pre_shortening_expiry_ns) lease->pre_shortening_expiry_ns = expiry_ns;
}

bool myco_lease_longer_leases_expired(struct myco_lease *lease)
{
    uint64_t now_ns = myco_now_ns(lease->env);
    return myco__grants_check_leader(lease) && now_ns > lease->old_grants_expiry_ns &&
           now_ns > lease->pre_shortening_expiry_ns;
}

bool myco_lease_confirm_quorum(struct myco_lease *lease, uint64_t since_ns)
{
    if (!myco__grants_check_leader(lease) || !myco_raft_log_can_grant_leases(lease->log))
        return false;
    if (lease->last_quorum_check_start_ns <= since_ns && !lease->in_round) send_quorum_check(lease);
    return lease->last_quorum_check_start_ns > since_ns;
}

uint64_t myco_lease_ms_since_grant(struct myco_lease *lease, uint64_t node)
{
    if (!myco__grants_check_leader(lease)) return 0;
    const struct lease_grant_record *granted = myco_map_get(&lease->grants, node);
    uint64_t since_ns =
        granted && granted->renewed_ns ? granted->renewed_ns : lease->established_ns;
    return (myco_now_ns(lease->env) - since_ns) / 1000000;
}

/* Starts to confirm leadership with a quorum if renewals wait for that, the last try timed out, or
 * older leases' expiry is unknown. After a pause it waits longer, as replies may be unread. */
void myco__grants_tick(struct myco_lease *lease, uint64_t now, bool was_paused)
{
    if (!myco__grants_check_leader(lease) || !myco_raft_log_can_grant_leases(lease->log)) return;
    uint64_t timeout_ns = was_paused ? lease->lease_ns : lease->lease_ns / 3;
    timeout_ns += (uint64_t)lease->env->voter_latency.rtt_ms * 1000000;
    bool is_stuck = lease->in_round && now > lease->round_start_ns + timeout_ns;
    bool needs_new_round = lease->waiting_count > 0 || lease->old_grants_expiry_ns == UINT64_MAX;
    if (is_stuck || (!lease->in_round && needs_new_round)) send_quorum_check(lease);
}
