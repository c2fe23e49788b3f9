/* Failure detection by probing.
 *
 *     0 ms   PING the next member in a shuffled order.
 *   100 ms   Without an ACK, send PING_REQ to three others, in case the direct path is broken.
 *            They ping the target, and reply with NACK if it does not respond in time. Also PING
 *            over TCP, because a network may block only UDP.
 *   200 ms   Without any ACK, suspect the member. The next probe starts.
 *
 * A ping to a suspect includes the suspicion (Lifeguard's buddy system), so that a refutation takes
 * one round trip. So does an ACK to a sender that is considered suspect, dead or departed.
 *
 * The local health score is 0 to 8. If a probe fails and even the NACKs are missing, this node is
 * probably the slow one. Each point adds one timeout to its waits, and each successful probe
 * removes a point. The probe rate stays the same, with up to eight probes in flight, so that a
 * survivor quickly detects the loss of most of a cluster.
 *
 * In a small cluster, a member is probed once it has been silent for 150 ms on both TCP and UDP, so
 * heartbeats and other nodes' pings replace probes. A node that hears from the leader relies on the
 * leader to detect other failures. Every member is still probed every two seconds, to test UDP.
 *
 * A probe names its target's generation. A restarted process also responds, with its new record. */
#include "gossip/swim_private.h"

#define INDIRECT_PROBERS            3 /* Members that are asked to probe indirectly. */
#define SMALL_CLUSTER_MEMBERS_MAX   5 /* The most members of a small cluster, including this node. */
#define PERIODS_BEFORE_FORCED_PROBE 10 /* Even a member that sends traffic is probed this often. */

static bool is_alive(const struct myco__member *member)
{
    return member->pub.state == MYCO_MEMBER_ALIVE;
}

static uint64_t scale_by_health(const struct myco_swim *swim, unsigned ms)
{
    return (uint64_t)ms * (1 + swim->health_score);
}

/* Returns the round-trip time plus a margin for jitter. Timeouts add it once per round trip. */
static uint64_t round_trip_ms(const struct myco_swim *swim)
{
    return (uint64_t)swim->env->latency.rtt_ms * 5 / 4;
}

void myco__local_health_score_add(struct myco_swim *swim, int points)
{
    int new_score = (int)swim->health_score + points;
    swim->health_score =
        new_score < 0 ? 0 : min_u32((uint32_t)new_score, MYCO__LOCAL_HEALTH_SCORE_MAX);
}

static void write_ping(struct myco_swim *swim, const struct myco__member *target, uint32_t sequence)
{
    struct myco__swim_message ping = {.type = MYCO__PING,
        .sequence = sequence,
        .id = target->pub.id,
        .generation = target->pub.generation};
    myco__begin_datagram_with(swim, &ping);
    if (!is_alive(target)) myco__encode_member(swim, target, false);
    myco__queue_piggyback_updates(swim);
}

static void send_ping(struct myco_swim *swim, const struct myco__member *target, uint32_t sequence)
{
    write_ping(swim, target, sequence);
    myco__send_udp(swim, &target->pub.addr);
}

static struct myco__swim_probe *find_free_probe(struct myco_swim *swim, uint64_t id)
{
    struct myco__swim_probe *found = NULL;
    for (unsigned i = 0; i < MYCO__PROBES_MAX; i++) {
        struct myco__swim_probe *probe = &swim->probes[i];
        if (probe->active && probe->id == id) return NULL;
        if (!probe->active && !found) found = probe;
    }
    return found;
}

/* Pings the member, unless it is already being probed or too many probes are in flight. */
void myco__probe_start(struct myco_swim *swim, struct myco__member *target)
{
    struct myco__swim_probe *probe = find_free_probe(swim, target->pub.id);
    if (!probe) return;
    uint64_t now_ms = myco_now_ms(swim->env);
    target->last_probe_ms = now_ms;
    *probe = (struct myco__swim_probe){.active = true,
        .id = target->pub.id,
        .generation = target->pub.generation,
        .sequence = ++swim->probe_sequence,
        .indirect_at_ms =
            now_ms + scale_by_health(swim, MYCO__PROBE_TIMEOUT_MS) + round_trip_ms(swim),
        .deadline_ms = now_ms + scale_by_health(swim, MYCO__PROBE_MS) + 3 * round_trip_ms(swim)};
    send_ping(swim, target, probe->sequence);
    myco__swim_schedule_timer(swim);
}

static void send_indirect_probes(struct myco_swim *swim, struct myco__swim_probe *probe)
{
    probe->indirect_sent = true;
    struct myco__member *target = myco__member_get(swim, probe->id);
    if (!target) return;
    myco__advance_nonce_counter(swim);
    write_ping(swim, target, probe->sequence);
    (void)myco__send_tcp(swim, probe->id); /* The indirect probes follow in either case. */
    struct myco__member *picked[INDIRECT_PROBERS];
    unsigned count = myco__members_pick_random(swim, probe->id, INDIRECT_PROBERS, picked);
    struct myco__swim_message request = {.type = MYCO__PING_REQ,
        .sequence = probe->sequence,
        .id = probe->id,
        .generation = probe->generation,
        .addr = target->pub.addr};
    for (unsigned i = 0; i < count; i++) {
        myco__begin_datagram_with(swim, &request);
        myco__queue_piggyback_updates(swim);
        myco__send_to_member(swim, picked[i]);
    }
    probe->nacks_expected = count;
}

static void fail_probe(struct myco_swim *swim, struct myco__swim_probe *probe)
{
    probe->active = false;
    unsigned missing =
        probe->nacks_expected > probe->nack_count ? probe->nacks_expected - probe->nack_count : 0;
    myco__local_health_score_add(swim, probe->nacks_expected > 0 ? (int)missing : 1);
    struct myco__member *target = myco__member_get(swim, probe->id);
    if (!target || !myco__member_is_live(target)) return;
    if (target->pub.generation != probe->generation) return;
    MYCO_DEBUG(swim->env->log, "gossip", "a member did not respond to a probe",
        "name=%s health=%u nacks=%u/%u", target->pub.name, swim->health_score, probe->nack_count,
        probe->nacks_expected);
    myco__member_set_state(swim, target, MYCO_MEMBER_SUSPECT);
}

static void reply_to_ping(struct myco_swim *swim, const struct myco__swim_path *from,
    const struct myco__swim_header *header, const struct myco__swim_message *ping)
{
    const struct myco_member *self = &swim->self.pub;
    struct myco__swim_message ack = {.type = MYCO__ACK,
        .sequence = ping->sequence,
        .id = self->id,
        .generation = self->generation};
    myco__begin_datagram_with(swim, &ack);
    const struct myco__member *sender = myco__member_get(swim, header->id);
    if (sender && !is_alive(sender) && sender->pub.generation == header->generation) {
        myco__encode_member(swim, sender, false);
    }
    if (ping->generation != self->generation || self->state != MYCO_MEMBER_ALIVE) {
        myco__encode_member(swim, &swim->self, true);
    }
    myco__queue_piggyback_updates(swim);
    myco__send_via_udp_or_tcp(swim, from);
}

/* Probes a target on behalf of another node. If too many such probes are running, no reply is sent,
 * from which the requester correctly concludes that this node is overloaded. */
static void start_indirect_probe(struct myco_swim *swim, const struct myco__swim_path *from,
    const struct myco__swim_message *request)
{
    unsigned index = 0;
    while (index < MYCO__INDIRECT_PROBES_MAX && swim->indirect_probes[index].active) index++;
    if (index == MYCO__INDIRECT_PROBES_MAX || request->id == swim->self.pub.id) return;
    uint64_t now_ms = myco_now_ms(swim->env);
    struct myco__indirect_probe *indirect = &swim->indirect_probes[index];
    *indirect = (struct myco__indirect_probe){.active = true,
        .from = *from,
        .sequence = ++swim->probe_sequence,
        .requester_sequence = request->sequence,
        .id = request->id,
        .nack_due_ms = now_ms + MYCO__PROBE_TIMEOUT_MS * 4 / 5 + round_trip_ms(swim),
        .deadline_ms = now_ms + MYCO__PROBE_MS + round_trip_ms(swim)};
    struct myco__member *known = myco__member_get(swim, request->id);
    struct myco__member unknown = {
        .pub = {.id = request->id, .generation = request->generation, .addr = request->addr}};
    bool is_known = known && known->pub.generation == request->generation;
    send_ping(swim, is_known ? known : &unknown, indirect->sequence);
    myco__swim_schedule_timer(swim);
}

static void reply_to_requester(struct myco_swim *swim, const struct myco__indirect_probe *indirect,
    uint8_t type, uint64_t generation)
{
    struct myco__swim_message message = {.type = type,
        .sequence = indirect->requester_sequence,
        .id = indirect->id,
        .generation = generation};
    myco__begin_datagram_with(swim, &message);
    myco__queue_piggyback_updates(swim);
    myco__send_via_udp_or_tcp(swim, &indirect->from);
}

/* Tracks acks that arrive only over TCP, and warns once that UDP is blocked. */
static void track_ack_transport(struct myco_swim *swim, uint64_t id, bool via_tcp)
{
    struct myco__member *member = myco__member_get(swim, id);
    if (!member) return;
    if (!via_tcp) {
        member->tcp_only_acks = 0;
        return;
    }
    MYCO_METRIC_ADD(swim->env->metrics, GOSSIP_BY_TCP, 1);
    if (member->tcp_only_acks < MYCO__TCP_ONLY_ACKS_MAX) member->tcp_only_acks++;
    if (member->tcp_only_acks < MYCO__TCP_ONLY_ACKS_MAX || member->warned_no_udp) return;
    member->warned_no_udp = true;
    char text[MYCO_ADDR_TEXT_MAX];
    MYCO_WARN(swim->env->log, "gossip",
        "a member is reachable over TCP but not UDP, which slows gossip: allow UDP in the firewall",
        "name=%s addr=%s", member->pub.name, myco_addr_text(&member->pub.addr, text));
}

static void on_ack(struct myco_swim *swim, const struct myco__swim_path *from,
    const struct myco__swim_message *ack)
{
    for (unsigned i = 0; i < MYCO__PROBES_MAX; i++) {
        struct myco__swim_probe *probe = &swim->probes[i];
        if (!probe->active || probe->sequence != ack->sequence || probe->id != ack->id) continue;
        probe->active = false;
        myco__local_health_score_add(swim, -1);
        track_ack_transport(swim, ack->id, from->tcp_peer != 0);
    }
    for (unsigned i = 0; i < MYCO__INDIRECT_PROBES_MAX; i++) {
        struct myco__indirect_probe *indirect = &swim->indirect_probes[i];
        if (!indirect->active || indirect->sequence != ack->sequence || indirect->id != ack->id)
            continue;
        indirect->active = false;
        reply_to_requester(swim, indirect, MYCO__ACK, ack->generation);
    }
}

static void on_nack(struct myco_swim *swim, const struct myco__swim_message *nack)
{
    for (unsigned i = 0; i < MYCO__PROBES_MAX; i++) {
        struct myco__swim_probe *probe = &swim->probes[i];
        if (probe->active && probe->sequence == nack->sequence) probe->nack_count++;
    }
}

void myco__probe_receive(struct myco_swim *swim, const struct myco__swim_path *from,
    const struct myco__swim_header *header, const struct myco__swim_message *message)
{
    struct myco__member *sender = myco__member_get(swim, header->id);
    if (sender && sender->pub.generation == header->generation && !from->tcp_peer)
        sender->last_seen_ms = myco_now_ms(swim->env);
    switch (message->type) {
    case MYCO__PING:
        if (message->id == swim->self.pub.id) reply_to_ping(swim, from, header, message);
        break;
    case MYCO__PING_REQ:
        if (swim->self.pub.state == MYCO_MEMBER_ALIVE) start_indirect_probe(swim, from, message);
        break;
    case MYCO__ACK: on_ack(swim, from, message); break;
    case MYCO__NACK: on_nack(swim, message); break;
    default: break;
    }
}

uint64_t myco__probe_due_ms(const struct myco_swim *swim)
{
    uint64_t due_ms = swim->is_ticked_externally ? MYCO__NEVER : swim->probe_due_ms;
    for (unsigned i = 0; i < MYCO__PROBES_MAX; i++) {
        const struct myco__swim_probe *probe = &swim->probes[i];
        if (!probe->active) continue;
        due_ms = min_u64(due_ms, probe->indirect_sent ? probe->deadline_ms : probe->indirect_at_ms);
    }
    for (unsigned i = 0; i < MYCO__INDIRECT_PROBES_MAX; i++) {
        const struct myco__indirect_probe *indirect = &swim->indirect_probes[i];
        if (!indirect->active) continue;
        due_ms = min_u64(due_ms, indirect->nacked ? indirect->deadline_ms : indirect->nack_due_ms);
    }
    return due_ms;
}

static void tick_indirect_probes(struct myco_swim *swim, uint64_t now_ms)
{
    for (unsigned i = 0; i < MYCO__INDIRECT_PROBES_MAX; i++) {
        struct myco__indirect_probe *indirect = &swim->indirect_probes[i];
        if (indirect->active && !indirect->nacked && now_ms >= indirect->nack_due_ms) {
            indirect->nacked = true; /* It stays active, so a late ACK is still forwarded. */
            reply_to_requester(swim, indirect, MYCO__NACK, 0);
        }
        if (indirect->active && now_ms >= indirect->deadline_ms) indirect->active = false;
    }
}

static bool was_seen_within(const struct myco__member *member, uint64_t now_ms, uint64_t silent_ms)
{
    return is_alive(member) && now_ms < member->last_seen_ms + silent_ms;
}

static void probe_silent_members(struct myco_swim *swim, uint64_t now_ms)
{
    uint64_t silent_ms = MYCO__PROBE_MS * 3 / 4,
             forced_ms = (uint64_t)MYCO__PROBE_MS * PERIODS_BEFORE_FORCED_PROBE;
    const struct myco__member *watcher = myco__member_get(swim, swim->watcher_id);
    bool has_watcher = watcher && was_seen_within(watcher, now_ms, silent_ms);
    for (uint32_t i = 0; i < swim->order_count; i++) {
        struct myco__member *member = swim->probe_order[i];
        bool is_active =
            has_watcher ? is_alive(member) : was_seen_within(member, now_ms, silent_ms);
        bool recently_probed = now_ms < member->last_probe_ms + (is_active ? forced_ms : silent_ms);
        if (myco__member_is_live(member) && !recently_probed) myco__probe_start(swim, member);
    }
}

void myco__probe_next(struct myco_swim *swim, uint64_t now_ms)
{
    if (myco__live_member_count(swim) <= SMALL_CLUSTER_MEMBERS_MAX) {
        probe_silent_members(swim, now_ms);
    } else if (now_ms >= swim->probe_due_ms) {
        struct myco__member *target = myco__members_next_probe(swim);
        if (target) myco__probe_start(swim, target);
    } else {
        return;
    }
    swim->probe_due_ms = now_ms + MYCO__PROBE_MS;
}

void myco__probe_tick(struct myco_swim *swim, uint64_t now_ms)
{
    tick_indirect_probes(swim, now_ms);
    for (unsigned i = 0; i < MYCO__PROBES_MAX; i++) {
        struct myco__swim_probe *probe = &swim->probes[i];
        if (probe->active && !probe->indirect_sent && now_ms >= probe->indirect_at_ms)
            send_indirect_probes(swim, probe);
        if (probe->active && now_ms >= probe->deadline_ms) fail_probe(swim, probe);
    }
    if (!swim->is_ticked_externally && now_ms >= swim->probe_due_ms) myco__probe_next(swim, now_ms);
}

/* Extends the deadlines after a pause of this node, because replies may wait in its socket. */
void myco__probe_extend_deadlines(struct myco_swim *swim, uint64_t pause_ms)
{
    for (unsigned i = 0; i < MYCO__PROBES_MAX; i++) {
        struct myco__swim_probe *probe = &swim->probes[i];
        uint64_t shift_ms = pause_ms + (probe->got_extra_timeout ? 0 : MYCO__PROBE_TIMEOUT_MS);
        probe->indirect_at_ms += shift_ms;
        probe->deadline_ms += shift_ms;
        probe->got_extra_timeout = true;
    }
}
