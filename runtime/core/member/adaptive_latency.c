/* Measures round-trip times to peers, and derives the cluster's latency from them and from the
 * peers' disks. Each interval, a node pings only one peer in rotation and its slowest peer, so the
 * traffic does not grow with the cluster. A lease holder may also ping the leader. A sample far
 * from the estimate triggers another ping immediately.
 *
 * A node that lacks CPU time delays messages as a slow network does, but a ping can miss its
 * pauses. So each node reports their length (loop_lag_and_slow_node.c), and the published
 * round-trip times include it.
 *
 *     u8 PING or PONG, u64 time of the ping, u32 the sender's rtt_ms, u32 its fsync_ms, u8 flags,
 *     u32 its pause_ms, which older versions omit and ignore,
 *     with the feature `agreed_clock`: u64 its steady time, u64 its agreed time or 0 */
#include "core/member/adaptive_latency.h"

#include "consensus/leader/command_submission.h"
#include "core/common/subsystem.h"
#include "core/member/member_state.h"
#include "route/route.h"

enum { PING = 1, PONG };
enum { FLAG_STALLED = 1, FLAG_NEEDS_LEASE = 2 };

#define PING_INTERVAL_MS            1000
#define IDLE_PING_MS                5000
#define PING_TIMEOUT_NS             UINT64_C(5000000000) /* A ping without a response is repeated. */
#define FORGET_PEER_AFTER_MS        30000
#define LATENCY_BROADCAST_PEERS_MAX 16 /* With more peers, latency changes are not broadcast. */
#define NEGLIGIBLE_LATENCY_MS       20 /* Lower latencies do not extend timeouts. */
#define RTT_MS_MAX                  2000
#define FSYNC_MS_MAX                1000 /* Timeouts grow up to this. Slower replicas fall out of sync. */
#define TIMEOUT_MS                  5000 /* An operation's default timeout, before adapting to latency. */
#define WRITES_PER_OP_MAX           8 /* Most sequential replicated writes that one operation awaits. */

static uint32_t clamp_latency(uint64_t ms, uint32_t max_ms)
{
    return ms < NEGLIGIBLE_LATENCY_MS ? 0 : ms > max_ms ? max_ms : (uint32_t)ms;
}

static void raise_latency_to_max(struct myco_latency *latency, struct myco_latency other)
{
    if (other.rtt_ms > latency->rtt_ms) latency->rtt_ms = other.rtt_ms;
    if (other.fsync_ms > latency->fsync_ms) latency->fsync_ms = other.fsync_ms;
}

uint32_t core_node_loop_pause_ms(const struct myco_core *core, uint64_t node)
{
    if (node == core->identity.id) return core->member->lag.pause_ms;
    const struct core_peer_latency *peer = myco_map_get(&core->latency->peer_latencies, node);
    return peer ? peer->pause_ms : 0;
}

/* Returns the longest event-loop pause among this node, the leader and the fastest majority of
 * voters. Slower voters are ignored, so that they do not delay elections or lengthen leases. */
static uint32_t consensus_pause_ms(struct myco_core *core)
{
    struct myco_raft_voters voters = myco_raft_log_voters(core->log);
    uint32_t sorted_ms[MYCO_RAFT_LOG_SERVERS_MAX] = {0};
    size_t reachable = 0;
    for (size_t i = 0; i < voters.count; i++) {
        if (voters.ids[i] != core->identity.id && !core_peer_is_up(core, voters.ids[i])) continue;
        uint32_t ms = core_node_loop_pause_ms(core, voters.ids[i]);
        size_t position = reachable++;
        for (; position > 0 && sorted_ms[position - 1] > ms; position--)
            sorted_ms[position] = sorted_ms[position - 1];
        sorted_ms[position] = ms;
    }
    uint32_t leader_ms = core_node_loop_pause_ms(core, myco_raft_log_leader(core->log));
    return max_u32(max_u32(core->member->lag.pause_ms, leader_ms), sorted_ms[voters.count / 2]);
}

static void update_latency_estimates(struct myco_core *core)
{
    struct core_latency *latency = core->latency;
    struct myco_latency cluster = {0, clamp_latency(latency->disk.fsync_us / 1000, FSYNC_MS_MAX)};
    struct myco_latency voter_latency = cluster, holders = cluster;
    uint32_t any_pause_ms = core->member->lag.pause_ms, holder_pause_ms = 0;
    latency->slowest_peer = latency->rtt_us = 0;
    MYCO_MAP_EACH_PAIR (const struct core_peer_latency, peer, id, &latency->peer_latencies) {
        /* A slow client node delays nobody else, unless it holds a role. */
        if (!peer->needs_lease && myco_map_get(&core->state->clients, id)) continue;
        struct myco_latency peer_latency = {clamp_latency(peer->rtt_us / 1000, RTT_MS_MAX),
            clamp_latency(peer->fsync_ms, FSYNC_MS_MAX)};
        bool is_voter = myco_raft_log_role(core->log, id) == MYCO_ROLE_VOTER;
        raise_latency_to_max(&cluster, peer_latency);
        if (is_voter) raise_latency_to_max(&voter_latency, peer_latency);
        if (is_voter || peer->needs_lease) raise_latency_to_max(&holders, peer_latency);
        any_pause_ms = max_u32(any_pause_ms, peer->pause_ms);
        if (peer->needs_lease) holder_pause_ms = max_u32(holder_pause_ms, peer->pause_ms);
        if (peer->rtt_us <= latency->rtt_us) continue;
        latency->slowest_peer = id;
        latency->rtt_us = peer->rtt_us;
    }
    uint32_t voter_pause_ms = any_pause_ms ? consensus_pause_ms(core) : 0;
    if (!myco_raft_log_is_sole_voter(core->log))
        holder_pause_ms = max_u32(holder_pause_ms, voter_pause_ms);
    latency->voter_rtt_ms = voter_latency.rtt_ms;
    cluster.rtt_ms += any_pause_ms;
    voter_latency.rtt_ms += voter_pause_ms;
    core->env->latency = cluster;
    /* Before bootstrap the voters are unknown, so use the whole cluster's latency. */
    core->env->voter_latency = core->state->cluster ? voter_latency : cluster;
    latency->lease_rtt_ms = holders.rtt_ms + holder_pause_ms;
    if (latency->has_adaptive_op_timeout)
        core->timeout_ms =
            TIMEOUT_MS + WRITES_PER_OP_MAX * (uint32_t)myco_latency_write_ms(cluster);
    MYCO_METRIC_SET(core->env->metrics, ROUND_TRIP, latency->rtt_us);
}

static bool differ_significantly(uint64_t a_us, uint64_t b_us)
{
    uint64_t low_us = a_us < b_us ? a_us : b_us, high_us = a_us < b_us ? b_us : a_us;
    return high_us > low_us + low_us / 2 + NEGLIGIBLE_LATENCY_MS * UINT64_C(1000);
}

/* While either node pauses, all samples may include a pause. A longer round trip then counts only
 * once it has outlasted a burst of pauses, for the reason given in loop_lag_and_slow_node.c. */
static void add_sample(struct myco_core *core, struct core_peer_latency *peer, uint64_t sample_us)
{
    uint64_t now_ms = myco_now_ms(core->env), rtt_us = UINT64_MAX;
    peer->sample_us[peer->sample_count++ % CORE_RTT_SAMPLES] = sample_us ? sample_us : 1;
    if (peer->sample_count < CORE_RTT_SAMPLES) return;
    for (size_t i = 0; i < CORE_RTT_SAMPLES; i++)
        if (peer->sample_us[i] < rtt_us) rtt_us = peer->sample_us[i];
    bool may_be_pause = (peer->pause_ms || core->member->lag.pause_ms) && peer->rtt_us &&
                        rtt_us > peer->rtt_us && differ_significantly(rtt_us, peer->rtt_us);
    if (may_be_pause && now_ms < peer->rtt_updated_ms + MYCO_LAG_BURST_MS) return;
    peer->rtt_us = rtt_us;
    peer->rtt_updated_ms = now_ms;
}

bool core_peer_is_stalled(const struct myco_core *core, uint64_t node)
{
    const struct core_peer_latency *peer = myco_map_get(&core->latency->peer_latencies, node);
    return peer && peer->stalled;
}

static struct core_peer_latency *get_or_add_peer_latency(struct myco_core *core, uint64_t id)
{
    struct core_peer_latency *peer = myco_map_get(&core->latency->peer_latencies, id);
    if (peer) return peer;
    peer = myco_alloc(sizeof *peer);
    peer->received_ms = myco_now_ms(core->env);
    myco_map_put(&core->latency->peer_latencies, id, peer);
    return peer;
}

static void send_ping_or_pong(struct myco_core *core, uint64_t to, uint8_t kind, uint64_t pinged_ns)
{
    const struct core_disk_health *disk = &core->latency->disk;
    const struct core_peer_latency *peer = myco_map_get(&core->latency->peer_latencies, to);
    struct myco_buf out = myco_buf_message(kind, pinged_ns);
    myco_buf_u32(&out, peer ? (uint32_t)(peer->rtt_us / 1000) : 0);
    myco_buf_u32(&out, (uint32_t)(disk->fsync_us / 1000));
    myco_buf_u8(&out,
        (disk->is_stalled ? FLAG_STALLED : 0) | (core_needs_lease(core) ? FLAG_NEEDS_LEASE : 0));
    myco_buf_u32(&out, core->member->lag.pause_ms);
    if (core_peer_supports(core, to, MYCO_FEATURE_AGREED_CLOCK)) {
        struct core_clock_sample own = core_clock_own_sample(core);
        uint64_t now_ms = myco_elapsed_ms(core->env);
        myco_buf_u64(&out, now_ms + own.steady_offset_ms);
        myco_buf_u64(&out, own.agreed_offset_ms ? now_ms + own.agreed_offset_ms : 0);
    }
    core_send(core, to, MYCO_MESSAGE_LATENCY, &out);
}

/* Only one ping is in flight per peer, so that a pause of the peer spoils only one sample. */
void core_latency_ping(struct myco_core *core, uint64_t id)
{
    if (!core_peer_supports(core, id, MYCO_FEATURE_TIMING)) return;
    struct core_peer_latency *peer = get_or_add_peer_latency(core, id);
    uint64_t now_ns = myco_now_ns(core->env);
    if (peer->ping_sent_ns && now_ns < peer->ping_sent_ns + PING_TIMEOUT_NS) return;
    peer->ping_sent_ns = now_ns;
    peer->ping_sent_elapsed_ms = myco_elapsed_ms(core->env);
    send_ping_or_pong(core, id, PING, now_ns);
}

/* A report is an unsolicited PONG. */
void core_latency_report_to(struct myco_core *core, uint64_t id)
{
    if (core_peer_supports(core, id, MYCO_FEATURE_TIMING)) send_ping_or_pong(core, id, PONG, 0);
}

static void report_to_all_peers(struct myco_core *core)
{
    MYCO_MAP_EACH_KEY (id, &core->peers) core_latency_report_to(core, id);
}

/* Reports a change in how long this node stalls. With many peers, only the leader hears at once. */
static void report_event_loop_pauses_if_changed(struct myco_core *core)
{
    struct core_latency *latency = core->latency;
    uint32_t pause_ms = core->member->lag.pause_ms, previous_ms = latency->reported_pause_ms;
    bool needs_lease = pause_ms && core_needs_lease(core);
    uint64_t leader = myco_commands_leader(core->commands);
    if (pause_ms >= previous_ms && pause_ms <= previous_ms + previous_ms / 4 &&
        needs_lease == latency->reported_needs_lease)
        return;
    latency->reported_pause_ms = pause_ms;
    latency->reported_needs_lease = needs_lease;
    if (core->peers.count <= LATENCY_BROADCAST_PEERS_MAX)
        report_to_all_peers(core);
    else
        core_latency_report_to(core, leader);
}

/* Only a prompt response to a ping tells when the peer read its clocks. Returns whether any other
 * message differs from what is known, so that a ping is needed. */
static bool read_clocks(struct myco_core *core, struct core_peer_latency *peer, bool is_response,
    struct myco_reader *in)
{
    uint64_t steady_ms = myco_read_u64(in), agreed_ms = myco_read_u64(in);
    uint64_t now_ms = myco_elapsed_ms(core->env), rtt_ms = now_ms - peer->ping_sent_elapsed_ms;
    if (in->failed) return false;
    bool is_prompt = is_response && rtt_ms <= MYCO_CLOCK_STEP_MAX_MS;
    uint64_t read_at_ms = is_prompt ? now_ms - rtt_ms / 2 : now_ms;
    struct core_clock_sample sample = {
        steady_ms - read_at_ms, agreed_ms ? agreed_ms - read_at_ms : 0};
    if (is_prompt) peer->clocks = sample;
    return !myco_clocks_agree(sample.steady_offset_ms, peer->clocks.steady_offset_ms) ||
           !myco_clocks_agree(sample.agreed_offset_ms, peer->clocks.agreed_offset_ms);
}

void core_latency_receive(struct myco_core *core, uint64_t from, struct myco_slice payload)
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    uint8_t kind = myco_read_u8(&in);
    uint64_t pinged_ns = myco_read_u64(&in), their_rtt_us = myco_read_u32(&in) * UINT64_C(1000);
    uint32_t fsync_ms = myco_read_u32(&in);
    uint8_t flags = myco_read_u8(&in);
    uint32_t pause_ms = myco_read_left(&in) ? myco_read_u32(&in) : 0;
    if (in.failed || (kind != PING && kind != PONG) || !core_peer_is_up(core, from)) {
        MYCO_METRIC_ADD(core->env->metrics, FRAMES_REFUSED, 1);
        return;
    }
    struct core_peer_latency *peer = get_or_add_peer_latency(core, from);
    if ((flags & FLAG_STALLED) && !peer->stalled) core_disk_start_sync_probe(core);
    peer->received_ms = myco_now_ms(core->env);
    peer->fsync_ms = fsync_ms;
    peer->pause_ms = clamp_latency(pause_ms, RTT_MS_MAX);
    peer->stalled = flags & FLAG_STALLED;
    peer->needs_lease = flags & FLAG_NEEDS_LEASE;
    bool is_response = kind == PONG && pinged_ns && pinged_ns == peer->ping_sent_ns;
    bool has_other_clocks = read_clocks(core, peer, is_response, &in);
    if (kind == PING) {
        send_ping_or_pong(core, from, PONG, pinged_ns);
        if (their_rtt_us && differ_significantly(their_rtt_us, peer->rtt_us))
            core_latency_ping(core, from);
    } else if (is_response) {
        uint64_t sample_us = (myco_now_ns(core->env) - pinged_ns) / 1000;
        peer->ping_sent_ns = 0;
        add_sample(core, peer, sample_us);
        if (!peer->rtt_us || differ_significantly(sample_us, peer->rtt_us))
            core_latency_ping(core, from);
    }
    /* In a large cluster, most pings come from nodes whose clocks do not matter here. */
    if (has_other_clocks && myco_raft_log_role(core->log, from) == MYCO_ROLE_VOTER &&
        (kind == PONG || peer->clocks.steady_offset_ms))
        core_latency_ping(core, from);
}

static void forget_silent_peers(struct myco_core *core, uint64_t now_ms)
{
    MYCO_MAP_EACH_PAIR (struct core_peer_latency, peer, id, &core->latency->peer_latencies)
        if (!peer->stalled && now_ms >= peer->received_ms + FORGET_PEER_AFTER_MS)
            myco_free(myco_map_del(&core->latency->peer_latencies, id));
}

static void ping_leader(struct myco_core *core)
{
    uint64_t leader = myco_commands_leader(core->commands);
    const struct core_peer_latency *peer = myco_map_get(&core->latency->peer_latencies, leader);
    bool is_leader_near =
        peer && peer->rtt_us && peer->rtt_us < NEGLIGIBLE_LATENCY_MS * UINT64_C(1000);
    if (core_needs_lease(core) && !(is_leader_near && core_has_lease_or_sleeps(core)))
        core_latency_ping(core, leader);
}

static void ping_next_peer(struct myco_core *core)
{
    struct core_latency *latency = core->latency;
    uint64_t id = myco_route_next_linked_peer(core->route, &latency->link_cursor);
    if (!id) {
        latency->link_cursor = 0;
        id = myco_route_next_linked_peer(core->route, &latency->link_cursor);
    }
    core_latency_ping(core, id);
    if (core->env->latency.rtt_ms) core_latency_ping(core, latency->slowest_peer);
    ping_leader(core);
}

static void on_tick(struct myco_core *core)
{
    struct core_latency *latency = core->latency;
    uint64_t now_ms = myco_now_ms(core->env);
    bool was_stalled = latency->disk.is_stalled;
    uint64_t previous_fsync_us = latency->disk.fsync_us;
    core_clock_tick(core);
    core_disk_health_tick(core);
    core_lost_files_check_tick(core);
    bool fsync_changed = differ_significantly(previous_fsync_us, latency->disk.fsync_us) &&
                         core->peers.count <= LATENCY_BROADCAST_PEERS_MAX;
    if (fsync_changed || latency->disk.is_stalled != was_stalled) report_to_all_peers(core);
    report_event_loop_pauses_if_changed(core);
    if (now_ms >= latency->ping_at_ms) {
        latency->ping_at_ms = now_ms + (core->wakes_on_activity ? IDLE_PING_MS : PING_INTERVAL_MS);
        forget_silent_peers(core, now_ms);
        ping_next_peer(core);
    }
    update_latency_estimates(core);
    core_lease_tick(core);
}

static void open_latency(struct myco_core *core)
{
    core->latency = myco_alloc(sizeof *core->latency);
    core->latency->has_adaptive_op_timeout = !core->options.timeout_ms;
    core->timeout_ms = core->options.timeout_ms ? core->options.timeout_ms : TIMEOUT_MS;
    core->env->latency = core->env->voter_latency = (struct myco_latency){0};
    core->env->is_disk_hung = core->env->is_sync_overdue = false;
    core_clock_open(core);
    core_disk_health_open(core);
}

static bool is_disk_responsive(struct myco_core *core)
{
    return !core->latency->disk.is_stalled;
}

static void on_peer_up(struct myco_core *core, uint64_t peer, uint64_t generation)
{
    (void)generation;
    if (core->peers.count <= LATENCY_BROADCAST_PEERS_MAX || core->latency->disk.is_stalled)
        core_latency_ping(core, peer);
}

static void on_peer_down(struct myco_core *core, uint64_t peer)
{
    myco_free(myco_map_del(&core->latency->peer_latencies, peer));
}

static void on_lease_changed(struct myco_core *core, bool valid)
{
    if (valid) return;
    core_lease_record_loss(core);
    core->latency->ping_at_ms = 0; /* Ping now: a slower network may have cost the lease. */
}

static void free_latency_state(struct myco_core *core)
{
    myco_map_free_with_values(&core->latency->peer_latencies);
    myco_free(core->latency);
}

const struct core_component core_latency_component = {.open = open_latency,
    .on_tick = on_tick,
    .is_idle = is_disk_responsive,
    .on_peer_up = on_peer_up,
    .on_peer_down = on_peer_down,
    .on_lease = on_lease_changed,
    .close = core_disk_health_close,
    .free = free_latency_state};
