/* Sequencing, acknowledgement and flow control for the messages of a session.
 *
 *   send ─ window of the lane ─ next hop ─→ … ─→ tag, sequence ─ on_message
 *      ↑                                             │
 *      └──── ACK: units received of each lane ───────┘   after 256 KiB, or 200 ms
 *
 * A message costs one unit per payload byte, plus 64. Each lane has a window of unacknowledged
 * units. Beyond it, a send fails with EFULL, and on_drain follows once half the window is free. So
 * a slow receiver applies backpressure, and hubs queue little. The lower transport splits large
 * messages. */
#include "base/internal_limits.h"
#include "route/route_private.h"
#include "wire/message.h"

#define ACK_AFTER_BYTES (MYCO_LIMIT(RELAY_WINDOW_BYTES) / 4)
#define ACK_DELAY_MS    200
/* The minimum time between replies to data that arrives for a closed session. */
#define STALE_REPLY_INTERVAL_MS 50

/* The limit of unacknowledged bytes per lane, overhead included. One message may exceed it, or steady
 * small ones would starve a large one. */
static uint64_t window_units(enum myco_lane lane)
{
    static const uint64_t factors[MYCO_LANE_COUNT] = {1, 8, 32};
    return factors[lane] * MYCO_LIMIT(RELAY_WINDOW_BYTES);
}

/* The next hop stays the same while data is in flight, so that messages are not reordered. */
struct myco__peer *myco__flow_next_hop(
    const struct myco_route *route, const struct myco__peer *peer)
{
    const struct myco__session *session = peer->session;
    struct myco__peer *via = session ? myco__route_find_peer(route, session->last_hop_id) : NULL;
    if (via == peer || !myco__can_relay(via)) via = NULL;
    if (via && session->state == MYCO__SESSION_OPEN && !myco_list_empty(&session->unacked))
        return via;
    struct myco__peer *hop = myco__detour_hop(route, peer);
    if (!hop) hop = myco__next_hop(route, peer->id, 0);
    if (!hop) hop = via;
    return hop ? hop : myco__star_detour_hop(route, peer->id, 0);
}

static int send_relay(struct myco_route *route, struct myco__peer *hop,
    const struct myco__relay_message *relay, uint16_t count, struct myco_buf *buf)
{
    myco__relay_put_trailer(buf, relay, count);
    return route->lower->ops->send(route->lower, hop->id, relay->lane, MYCO_MESSAGE_RELAY, buf);
}

bool myco__flow_send_control(struct myco_route *route, struct myco__peer *hop, uint64_t to,
    uint8_t kind, uint32_t tag, struct myco_buf *payload)
{
    struct myco__relay_message relay = {.sender_id = route->options.self,
        .kind = kind,
        .lane = MYCO_LANE_CONTROL,
        .hops_left = MYCO__RELAY_HOPS_MAX};
    myco__relay_put_destination(payload, &(struct myco__relay_dest){to, tag, 0});
    return send_relay(route, hop, &relay, 1, payload) == 0;
}

bool myco__flow_is_window_open(uint64_t in_flight, enum myco_lane lane)
{
    return !MYCO_LIMIT_REACHED(RELAY_WINDOW_BYTES, in_flight >= window_units(lane));
}

/* Returns 0, and the next hop in `*hop`, if the message can be sent now. */
static int check_send(struct myco_route *route, struct myco__peer *peer, enum myco_lane lane,
    size_t size, struct myco__peer **hop)
{
    struct myco__session *session = peer->session;
    if (!myco__session_is_up(peer)) return MYCO_ENOTCONN;
    if (size > MYCO__FLOW_PAYLOAD_SIZE_MAX) return MYCO_ETOOBIG;
    *hop = myco__flow_next_hop(route, peer);
    if (!*hop) return MYCO_ENOTCONN;
    if (myco__flow_is_window_open(session->sent_units[lane] - session->acked_units[lane], lane))
        return 0;
    session->was_full[lane] = true;
    return MYCO_EFULL;
}

static void record_send(struct myco_route *route, struct myco__peer *peer, enum myco_lane lane,
    size_t size, const struct myco__peer *hop)
{
    struct myco__session *session = peer->session;
    session->send_seq[lane]++;
    session->sent_units[lane] += size + MYCO__MESSAGE_OVERHEAD;
    session->last_hop_id = hop->id;
    if (!myco_list_empty(&session->unacked)) return;
    session->last_progress_ms = myco_now_ms(route->env);
    myco_list_append(&route->unacked, &session->unacked);
    myco__start_tick_timer(route);
}

static void put_relay_dest(struct myco_buf *buf, const struct myco__peer *peer, enum myco_lane lane)
{
    struct myco__relay_dest dest = {
        peer->id, peer->session->tag_out, peer->session->send_seq[lane]};
    myco__relay_put_destination(buf, &dest);
}

static struct myco__relay_message make_data_message(
    const struct myco_route *route, enum myco_lane lane, uint8_t type)
{
    return (struct myco__relay_message){.sender_id = route->options.self,
        .kind = MYCO__RELAY_DATA,
        .type = type,
        .lane = (uint8_t)lane,
        .hops_left = MYCO__RELAY_HOPS_MAX};
}

int myco__flow_send(struct myco_route *route, struct myco__peer *peer, enum myco_lane lane,
    uint8_t type, struct myco_buf *payload)
{
    size_t payload_size = payload->size;
    struct myco__peer *hop;
    if (payload->failed) return MYCO_ENOMEM;
    if (myco__must_queue_sends(peer))
        return myco__session_enqueue(route, peer, lane, type, payload);
    int rc = check_send(route, peer, lane, payload_size, &hop);
    if (rc) return rc;
    struct myco__relay_message relay = make_data_message(route, lane, type);
    put_relay_dest(payload, peer, lane);
    rc = send_relay(route, hop, &relay, 1, payload);
    if (rc == 0) record_send(route, peer, lane, payload_size, hop);
    if (rc == MYCO_EFULL) peer->session->was_full[lane] = true;
    return rc;
}

/* Sends one message to all remaining peers, from `first` on, that share a next hop. */
static void send_group(struct myco_route *route, const uint64_t *peers, size_t count, size_t first,
    const struct myco__relay_message *relay, const struct myco_buf *payload, int *results)
{
    struct myco__peer *hop = NULL, *peer_hop = NULL;
    struct myco_buf buf = {0};
    uint16_t destination_count = 0;
    size_t last_index = first;
    myco_buf_reserve(&buf, payload->size + MYCO__RELAY_DEST_SIZE + MYCO__RELAY_TRAILER_SIZE);
    myco_buf_append(&buf, payload);
    for (size_t i = first; i < count && destination_count < MYCO__RELAY_DESTS_MAX; i++) {
        struct myco__peer *peer = results[i] == 1 ? myco__route_find_peer(route, peers[i]) : NULL;
        if (results[i] != 1) continue;
        int rc =
            peer ? check_send(route, peer, relay->lane, payload->size, &peer_hop) : MYCO_ENOTCONN;
        if (rc) results[i] = rc;
        if (rc || (hop && peer_hop != hop)) continue;
        hop = peer_hop;
        put_relay_dest(&buf, peer, relay->lane);
        results[i] =
            2 + destination_count++; /* A value of 2 or more marks it as in this message. */
        last_index = i;
    }
    int rc = buf.failed ? MYCO_ENOMEM : 0;
    if (destination_count && rc == 0) rc = send_relay(route, hop, relay, destination_count, &buf);
    for (size_t i = first; destination_count && i <= last_index; i++) {
        if (results[i] < 2) continue;
        struct myco__peer *peer = myco__route_find_peer(route, peers[i]);
        results[i] = rc;
        if (rc == 0) record_send(route, peer, relay->lane, payload->size, hop);
        if (rc == MYCO_EFULL) peer->session->was_full[relay->lane] = true;
    }
    myco_buf_free(&buf);
}

/* Sends to each peer with results[i] == 1. Large messages go singly, as peer lists take space. */
void myco__flow_send_many(struct myco_route *route, const uint64_t *peers, size_t count,
    enum myco_lane lane, uint8_t type, const struct myco_buf *payload, int *results)
{
    struct myco__relay_message relay = make_data_message(route, lane, type);
    bool is_large = payload->size > MYCO_MESSAGE_SIZE_MAX -
                                        MYCO__RELAY_DESTS_MAX * MYCO__RELAY_DEST_SIZE -
                                        MYCO__RELAY_TRAILER_SIZE;
    for (size_t i = 0; i < count; i++) {
        struct myco__peer *peer = results[i] == 1 ? myco__route_find_peer(route, peers[i]) : NULL;
        if (!peer || !myco__must_queue_sends(peer)) continue;
        struct myco_buf copy = {0};
        myco_buf_append(&copy, payload);
        results[i] = myco__flow_send(route, peer, lane, type, &copy);
        myco_buf_free(&copy);
    }
    for (size_t i = 0; i < count; i++) {
        if (results[i] != 1) continue;
        send_group(route, peers, is_large ? i + 1 : count, i, &relay, payload, results);
    }
}

void myco__flow_acknowledge(struct myco_route *route, struct myco__peer *peer)
{
    struct myco__session *session = peer->session;
    struct myco__peer *hop = myco__flow_next_hop(route, peer);
    struct myco_buf payload = {0};
    if (!hop) return; /* No route for the ACK: the sender will time out. */
    for (int lane = 0; lane < MYCO_LANE_COUNT; lane++)
        myco_buf_u64(&payload, session->received_units[lane]);
    if (!myco__flow_send_control(route, hop, peer->id, MYCO__RELAY_ACK, session->tag_out, &payload))
        return;
    session->unacked_received_units = 0;
    myco_list_remove(&session->ack_pending);
}

static void schedule_ack(struct myco_route *route, struct myco__peer *peer, size_t units)
{
    struct myco__session *session = peer->session;
    session->unacked_received_units += units;
    if (myco_list_empty(&session->ack_pending)) {
        session->ack_at_ms = myco_now_ms(route->env) + ACK_DELAY_MS;
        myco_list_append(&route->ack_pending, &session->ack_pending);
        myco__start_tick_timer(route);
    }
    if (session->unacked_received_units >= ACK_AFTER_BYTES) myco__flow_acknowledge(route, peer);
}

/* Replies to data of an ended session: OPEN if a new session exists, else that it was lost. */
static void on_ended_session_data(struct myco_route *route, const struct myco__relay_message *relay,
    const struct myco__relay_dest *dest, uint64_t prev)
{
    struct myco__peer *peer = myco__route_find_peer(route, relay->sender_id);
    uint64_t now_ms = myco_now_ms(route->env);
    route->stats.dropped[MYCO_ROUTE_DROP_STALE]++;
    MYCO_METRIC_ADD(route->env->metrics, RELAY_DROPPED, 1);
    struct myco__session *session = peer ? peer->session : NULL;
    if (session && now_ms < session->stale_reply_ms + STALE_REPLY_INTERVAL_MS) return;
    if (session) session->stale_reply_ms = now_ms;
    struct myco__peer *hop = myco__route_find_peer(route, prev);
    if (peer && !peer->up && myco__session_state(peer) != MYCO__SESSION_CLOSED) {
        myco__session_send_open(route, peer);
    } else if (hop && hop->up) {
        struct myco_buf payload = {0};
        myco_buf_u64(&payload, route->options.self);
        myco_buf_u32(&payload, dest->tag);
        myco_buf_u8(&payload, MYCO_ROUTE_DROP_STALE);
        /* If this is lost, further data of the ended session causes another reply. */
        (void)myco__flow_send_control(route, hop, relay->sender_id, MYCO__RELAY_BREAK, 0, &payload);
    }
}

void myco__flow_on_data(struct myco_route *route, const struct myco__relay_message *relay,
    const struct myco__relay_dest *dest, uint64_t prev)
{
    struct myco__peer *peer = myco__route_find_peer(route, relay->sender_id);
    if (peer) myco__switch_on_relayed_data(route, peer, dest->tag);
    struct myco__session *session = peer ? peer->session : NULL;
    if (!session || session->state != MYCO__SESSION_OPEN || session->tag_in != dest->tag) {
        on_ended_session_data(route, relay, dest, prev);
        return;
    }
    if (dest->sequence != session->receive_seq[relay->lane]) { /* An earlier message was lost. */
        MYCO_DEBUG(route->env->log, "route",
            "a message that another node relayed was lost in transit", "peer=%016llx lane=%u",
            (unsigned long long)peer->id, relay->lane);
        myco__session_reset(route, peer, MYCO_DOWN_RESET, 0);
        return;
    }
    session->receive_seq[relay->lane]++;
    session->received_units[relay->lane] += relay->payload.size + MYCO__MESSAGE_OVERHEAD;
    if (myco_list_empty(&session->unacked)) session->last_hop_id = prev;
    schedule_ack(route, peer, relay->payload.size + MYCO__MESSAGE_OVERHEAD);
    route->events.on_message(peer->id, relay->type, relay->payload, route->events.data);
}

static void notify_if_drained(
    struct myco_route *route, struct myco__peer *peer, enum myco_lane lane)
{
    struct myco__session *session = peer->session;
    if (myco__session_state(peer) != MYCO__SESSION_OPEN || !session->was_full[lane]) return;
    if (session->sent_units[lane] - session->acked_units[lane] > window_units(lane) / 2) return;
    session->was_full[lane] = false;
    route->events.on_drain(peer->id, lane, route->events.data);
}

void myco__flow_on_ack(struct myco_route *route, const struct myco__relay_message *relay,
    const struct myco__relay_dest *dest)
{
    struct myco__peer *peer = myco__route_find_peer(route, relay->sender_id);
    struct myco__session *session = peer ? peer->session : NULL;
    if (!session || session->state != MYCO__SESSION_OPEN || session->tag_in != dest->tag) return;
    struct myco_reader in = myco_reader(relay->payload.data, relay->payload.size);
    for (int lane = 0; lane < MYCO_LANE_COUNT; lane++) {
        uint64_t units = myco_read_u64(&in);
        bool valid = units > session->acked_units[lane] && units <= session->sent_units[lane];
        if (in.failed || !valid) continue;
        session->acked_units[lane] = units;
        session->last_progress_ms = myco_now_ms(route->env);
    }
    if (myco__session_units_in_flight(session) == 0) myco_list_remove(&session->unacked);
    for (int lane = 0; lane < MYCO_LANE_COUNT && !peer->is_removed; lane++)
        notify_if_drained(route, peer, (enum myco_lane)lane);
    if (!peer->is_removed && session->state == MYCO__SESSION_OPEN) myco__switch_on_ack(route, peer);
}

/* Calls on_drain for the blocked sessions that go via `hop`, now that its `lane` has room again. */
void myco__flow_on_hop_drained(struct myco_route *route, uint64_t hop, enum myco_lane lane)
{
    MYCO_MAP_EACH (struct myco__peer, peer, &route->peers) {
        if (!route->session_count) break;
        if (!peer->session || !peer->session->was_full[lane]) continue;
        const struct myco__peer *next_hop = myco__flow_next_hop(route, peer);
        if (next_hop && next_hop->id == hop) notify_if_drained(route, peer, lane);
    }
}

void myco__flow_tick(struct myco_route *route, uint64_t now_ms)
{
    MYCO_LIST_EACH_OF (struct myco__session, session, &route->ack_pending, ack_pending) {
        if (session->ack_at_ms > now_ms) break; /* The list is ordered by deadline. */
        myco__flow_acknowledge(route, session->peer);
    }
}
