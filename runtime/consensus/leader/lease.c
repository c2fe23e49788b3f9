/* Node leases: the holder's renewals and the voters' replies. See also lease_grants.c. */
#include "consensus/leader/lease_internal.h"

#include "base/mem.h"
#include "base/numbers.h"
#include "env/quick_clock.h"

#define PAUSE_THRESHOLD_NS  10000000
#define EXPIRY_GRACE_NS     2000000
#define RENEW_DIVISOR       4 /* A holder renews after 1/4 of the lease. */
#define VOTER_RENEW_DIVISOR 8 /* A voter renews after 1/8 of a lease, with a heartbeat reply. */

static void on_tick(void *data);

struct myco_lease *myco_lease_new(
    struct myco_env *env, uint64_t self, const struct myco_lease_events *events)
{
    struct myco_lease *lease = myco_alloc(sizeof *lease);
    lease->env = env;
    lease->self = self;
    lease->events = *events;
    lease->started_ns = lease->other_term_replied_ns = lease->replied_ns = myco_now_ns(env);
    lease->serial = myco_random_u64(env) >> 1; /* Random, so no pre-restart grant matches it. */
    myco_timer_init(&lease->timer, env, on_tick, lease);
    myco_timer_init(&lease->expiry_timer, env, on_tick, lease);
    myco__grants_init(lease);
    return lease;
}

void myco_lease_free(struct myco_lease *lease)
{
    if (!lease) return;
    myco_timer_stop(&lease->timer);
    myco_timer_stop(&lease->expiry_timer);
    myco__grants_free(lease);
    myco_free(lease);
}

static void send_lease_message(struct myco_lease *lease, uint64_t to, struct myco_buf *out)
{
    if (to == lease->self) {
        myco_lease_receive(lease, to, myco_buf_as_slice(out));
        myco_buf_free(out);
    } else {
        lease->events.send(to, out, lease->events.data);
    }
}

static struct myco_buf lease_message(uint8_t type, uint64_t a, uint64_t b, uint64_t c)
{
    struct myco_buf out = myco_buf_message(type, a);
    myco_buf_u64(&out, b);
    myco_buf_u64(&out, c);
    return out;
}

void myco__lease_send(
    struct myco_lease *lease, uint64_t to, uint8_t type, uint64_t a, uint64_t b, uint64_t c)
{
    struct myco_buf out = lease_message(type, a, b, c);
    send_lease_message(lease, to, &out);
}

/* Runs on a voter at a term's first quorum check. Saves when the old leader's last lease began. */
static void record_new_term_leader(struct myco_lease *lease, uint64_t term, uint64_t leader)
{
    lease->former_leader = lease->leader;
    lease->former_lease_start_ns =
        max_u64(lease->leader_lease_start_ns, lease->other_term_replied_ns);
    lease->other_term_replied_ns = lease->replied_ns;
    lease->replied_term = term;
    lease->leader = leader;
    lease->leader_lease_start_ns = 0;
}

static void reply_to_quorum_check(
    struct myco_lease *lease, uint64_t from, uint64_t term, uint64_t round, uint64_t own_ms)
{
    if (!lease->log || term != myco_raft_log_term(lease->log)) return;
    /* A response promises to ignore older leaders even after a restart, so save the term first. */
    if (!myco_raft_log_is_term_durable(lease->log)) return;
    uint64_t now_ns = myco_now_ns(lease->env), own_ns = own_ms * 1000000;
    if (term != lease->replied_term) record_new_term_leader(lease, term, from);
    lease->replied_ns = now_ns;
    uint64_t full_ns = min_u64(lease->lease_ns, SHORTENABLE_LEASE_MAX_NS);
    uint64_t shortened_by_ns = own_ms && own_ns < full_ns ? full_ns - own_ns : 0;
    lease->leader_lease_start_ns = max_u64(lease->leader_lease_start_ns, now_ns - shortened_by_ns);
    struct myco_buf out =
        lease_message(ROUND_OK, term, round, (now_ns - lease->other_term_replied_ns) / 1000000);
    if (own_ms) {
        myco_buf_u64(&out, lease->former_leader);
        myco_buf_u64(&out, (now_ns - lease->former_lease_start_ns) / 1000000);
    }
    send_lease_message(lease, from, &out);
}

static void extend_lease(struct myco_lease *lease, uint64_t deadline)
{
    if (deadline <= lease->deadline_ns) return;
    lease->deadline_ns = deadline;
    if (lease->events.on_extended) lease->events.on_extended(deadline, lease->events.data);
    myco_timer_start_at(&lease->expiry_timer, deadline);
    bool was_valid = lease->valid && !lease->was_seen_expired;
    lease->was_seen_expired = false;
    lease->valid = myco_now_ns(lease->env) < deadline || myco_lease_is_held_by_sole_voter(lease);
    if (lease->valid && !was_valid) lease->events.on_gained(lease->events.data);
}

/* Handles a GRANT. A lapsed lease resumes only once log entry `index` is applied on this node. */
static void on_grant(struct myco_lease *lease, uint64_t serial, uint64_t index, uint64_t length_ms)
{
    if (serial > lease->serial || serial + 8 <= lease->serial || !lease->holds_role) return;
    uint64_t length_ns = length_ms ? length_ms * 1000000 : lease->lease_ns;
    uint64_t deadline_ns = lease->renewal_sent_ns[serial % 8] + length_ns;
    if (myco_lease_is_valid(lease) || myco_raft_log_applied_index(lease->log) >= index) {
        extend_lease(lease, deadline_ns);
        return;
    }
    /* If an earlier grant still waits for its log index to be applied, extend its deadline but keep
     * its index, as no role can have moved since that grant. With the newer index, a holder could
     * wait forever on a busy log whose commits take longer than the lease. */
    if (myco_now_ns(lease->env) < lease->waiting_deadline_ns && index >= lease->waiting_index) {
        if (deadline_ns > lease->waiting_deadline_ns) lease->waiting_deadline_ns = deadline_ns;
        return;
    }
    lease->waiting_deadline_ns = deadline_ns;
    lease->waiting_index = index;
}

static void send_renewal(struct myco_lease *lease);

/* Activates a lease grant that was waiting for the log to be applied. If the leader has changed,
 * also asks the new one for a renewal, because the old leader may never reply. */
void myco_lease_on_applied(struct myco_lease *lease)
{
    if (lease->holds_role && lease->renewal_leader != myco_raft_log_leader(lease->log))
        send_renewal(lease);
    if (!lease->waiting_deadline_ns ||
        myco_raft_log_applied_index(lease->log) < lease->waiting_index)
        return;
    uint64_t deadline_ns = lease->waiting_deadline_ns;
    lease->waiting_deadline_ns = 0;
    if (lease->holds_role) extend_lease(lease, deadline_ns);
}

static void send_renewal(struct myco_lease *lease)
{
    uint64_t leader = myco_raft_log_leader(lease->log);
    if (!leader) return;
    lease->renewal_leader = leader;
    lease->serial++;
    lease->renewal_sent_ns[lease->serial % 8] = myco_now_ns(lease->env);
    myco__lease_send(lease, leader, RENEW, lease->serial, 0, 0);
}

void myco_lease_extend_before_leader_transfer(struct myco_lease *lease)
{
    if (!myco__grants_check_leader(lease)) return;
    lease->stable_at_ns = myco_now_ns(lease->env) + lease->stable_period_ns;
    if (lease->holds_role) send_renewal(lease);
}

/* After a process pause, timers run before a lease grant waiting in the socket is read. So this
 * delays declaring the lease lost, once, and returns true if it did. Nothing is served
 * meanwhile. */
static bool begin_grace_period(struct myco_lease *lease, uint64_t now, bool was_paused)
{
    bool is_late_after_pause = was_paused || now - lease->deadline_ns > PAUSE_THRESHOLD_NS;
    lease->in_grace_period = is_late_after_pause && !lease->in_grace_period;
    if (lease->in_grace_period) myco_timer_start_at(&lease->expiry_timer, now + EXPIRY_GRACE_NS);
    return lease->in_grace_period;
}

/* Returns whether to renew: periodically, and at every tick once half of the lease is over. */
static bool is_renewal_due(const struct myco_lease *lease, uint64_t now)
{
    uint64_t last_sent_ns = lease->renewal_sent_ns[lease->serial % 8];
    if (now + lease->lease_ns / 2 > lease->deadline_ns) return true;
    bool is_voter = myco__lease_is_voter(lease, lease->self);
    return now >= last_sent_ns + lease->lease_ns / (is_voter ? VOTER_RENEW_DIVISOR : RENEW_DIVISOR);
}

static void lose_lease(struct myco_lease *lease)
{
    bool was_valid = lease->valid;
    lease->valid = false;
    if (!was_valid || !lease->holds_role) return;
    MYCO_METRIC_ADD(lease->env->metrics, LEASE_LOST, 1);
    lease->events.on_lost(lease->events.data);
}

static void clear_lease_deadline(struct myco_lease *lease)
{
    __atomic_store_n(&lease->deadline_ns, 0, __ATOMIC_RELEASE);
    myco_timer_stop(&lease->expiry_timer);
}

/* Gives up the lease. Advancing `serial` by 8 makes on_grant() ignore all grants in flight. */
void myco_lease_invalidate(struct myco_lease *lease)
{
    lease->serial += 8;
    lease->limit_ns = 0;
    lease->invalidated_ns = myco_now_ns(lease->env);
    lease->waiting_deadline_ns = 0;
    clear_lease_deadline(lease);
    if (lease->events.on_extended) lease->events.on_extended(0, lease->events.data);
    lose_lease(lease);
    if (lease->holds_role && lease->log) send_renewal(lease);
}

bool myco_lease_is_held_by_sole_voter(const struct myco_lease *lease)
{
    return lease->holds_role && lease->log && !lease->has_limit &&
           myco_raft_log_is_sole_voter(lease->log) &&
           !myco__grants_denies_renewal(lease, lease->self);
}

void myco_lease_require_limit(struct myco_lease *lease)
{
    lease->has_limit = true;
}

void myco_lease_extend_limit(
    struct myco_lease *lease, uint64_t term, uint64_t since_ns, uint64_t length_ns)
{
    if (term != myco_raft_log_term(lease->log) || since_ns <= lease->invalidated_ns) return;
    if (term != lease->limit_term || since_ns + length_ns > lease->limit_ns)
        lease->limit_ns = since_ns + length_ns;
    lease->limit_term = term;
}

bool myco_lease_can_grant(const struct myco_lease *lease)
{
    return lease->log && myco__lease_is_within_limit(lease,
                             myco_now_ns(lease->env) + myco_lease_add_clock_drift(lease->lease_ns));
}

/* Runs six times per lease. Detects expiry, and renews the lease when is_renewal_due(). */
static void on_tick(void *data)
{
    struct myco_lease *lease = data;
    uint64_t now_ns = myco_now_ns(lease->env);
    bool was_paused = now_ns - lease->last_tick_ns > lease->lease_ns / 4;
    if (was_paused) lease->no_batching_until_ns = now_ns + lease->lease_ns;
    lease->last_tick_ns = now_ns;
    if (lease->valid && now_ns >= lease->deadline_ns && !myco_lease_is_held_by_sole_voter(lease)) {
        if (begin_grace_period(lease, now_ns, was_paused)) return;
        lose_lease(lease);
    }
    myco__grants_send_deferred(lease);
    myco_lease_on_applied(lease);
    if (lease->holds_role && is_renewal_due(lease, now_ns)) send_renewal(lease);
    myco__grants_tick(lease, now_ns, was_paused);
}

uint64_t myco_lease_deadline_ns(const struct myco_lease *lease)
{
    return lease->deadline_ns;
}

void myco_lease_set_clock(struct myco_lease *lease, const struct myco_quick_clock *clock)
{
    lease->clock = clock;
}

bool myco_lease_is_valid(struct myco_lease *lease)
{
    if (!lease->valid) return false;
    uint64_t now_ns = lease->clock ? myco_quick_clock_ns(lease->clock, lease->env->ops, lease->env)
                                   : myco_now_ns(lease->env);
    if (now_ns < lease->deadline_ns || myco_lease_is_held_by_sole_voter(lease)) return true;
    lease->was_seen_expired = true;
    return false;
}

/* Discards an old lease that was not renewed while the node held no role. Otherwise it could expire
 * just after the node gets a new role, and be reported as lost. */
static void discard_stale_lease(struct myco_lease *lease)
{
    uint64_t age_ns = myco_now_ns(lease->env) - lease->renewal_sent_ns[lease->serial % 8];
    if (age_ns < lease->lease_ns / RENEW_DIVISOR) return;
    lease->valid = false;
    clear_lease_deadline(lease);
}

void myco_lease_set_holds_role(struct myco_lease *lease, bool holding)
{
    if (holding == lease->holds_role) return;
    lease->holds_role = holding;
    if (holding) discard_stale_lease(lease);
    if (holding && lease->log) on_tick(lease);
}

/* Starts lease renewal, or changes the lease length. A change renews immediately, because the
 * current lease could expire before the timer's first tick at the new interval. */
void myco_lease_start(
    struct myco_lease *lease, struct myco_raft_log *log, uint32_t lease_ms, uint32_t bound_ms)
{
    uint64_t lease_ns = (uint64_t)lease_ms * 1000000, previous_ns = lease->lease_ns;
    uint64_t interval_ms = lease_ms >= TICKS_PER_LEASE ? lease_ms / TICKS_PER_LEASE : 1;
    lease->log = log;
    lease->bound_ns = (uint64_t)bound_ms * 1000000;
    if (lease_ns == previous_ns) return;
    if (lease_ns < previous_ns) myco__grants_record_lease_shortening(lease);
    lease->lease_ns = lease_ns;
    lease->last_tick_ns = previous_ns ? myco_now_ns(lease->env) : 0;
    MYCO_METRIC_SET(lease->env->metrics, LEASE_MS, lease_ms);
    if (previous_ns)
        myco_timer_start_aligned_now(&lease->timer, interval_ms);
    else
        myco_timer_start_aligned(&lease->timer, interval_ms);
}

void myco_lease_receive(struct myco_lease *lease, uint64_t from, struct myco_slice payload)
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    uint8_t type = myco_read_u8(&in);
    uint64_t first_field = myco_read_u64(&in);
    uint64_t second_field = myco_read_u64(&in), third_field = myco_read_u64(&in);
    struct quorum_reply response = {.voter = from, .age_ms = third_field};
    if (type == ROUND_OK && myco_read_left(&in)) {
        response.former_leader = myco_read_u64(&in);
        response.former_age_ms = myco_read_u64(&in);
    }
    if (!myco_read_done(&in) || !lease->log) return;
    if (type == RENEW)
        myco__grants_on_renewal(lease, from, first_field);
    else if (type == ROUND)
        reply_to_quorum_check(lease, from, first_field, second_field, third_field);
    else if (type == ROUND_OK)
        myco__grants_on_reply(lease, first_field, second_field, &response);
    else if (type == GRANT)
        on_grant(lease, first_field, second_field, third_field);
}
