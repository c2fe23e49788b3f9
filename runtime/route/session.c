/* Sessions give relayed messages the guarantees of a connection: they arrive in order, and any
 * possible loss is reported.
 *
 *     lower ID                                   higher ID
 *        │ ── OPEN (a, 0) ──────→ … hubs … ──────→ │   takes number b; up
 *     up │ ←── OPEN (b, a) ────── … hubs … ─────── │
 *        │ ←→  DATA (tag of a and b, sequence) ←→  │
 *
 * A session is a pair of numbers, one from each side, and no data is sent until both know it. A
 * side takes a new number after every loss. A node never reuses a number, for any peer or
 * generation. Each message carries a tag derived from the pair, and its lane's sequence number.
 * Hubs keep no state.
 *
 * A loss is detected when:
 * - the relaying neighbour disconnects while data is unacknowledged;
 * - a hub cannot forward a message, or the destination has no such session (BREAK);
 * - a sequence number is skipped;
 * - or, as the last resort, no acknowledgement arrives in time.
 * The side that detects it calls on_down, takes a new number and sends OPEN. The other side sees
 * the newer number, and does the same. A side that uses an outdated number is sent the current one.
 * So both cores get on_down before any message that follows the loss.
 *
 * An idle session costs nothing. If its hub dies, it continues through another.
 *
 * Most of thousands of peers never exchange a message. So if gossip supplies a peer's generation
 * and features, it is presumed reachable once a hub leads to it, and on_up is called without any
 * traffic. The first message opens the session, and waits for it. That is allowed only if neither
 * side can know an earlier session. After a loss, or when a peer is linked again, OPEN is exchanged
 * first.
 *
 * Release 0.3.0 rejects an OPEN that has the extension of the feature set. So a node omits the
 * extension until it knows that the peer can read it. Such a peer does not accept the incomplete
 * OPEN, but replies with its own, which is complete. */
#include <string.h>

#include "base/backoff.h"
#include "base/hash.h"
#include "base/mem.h"
#include "route/route_private.h"
#include "wire/message.h"

#define HIGHER_ID_OPEN_DELAY_MS    500 /* The node with the higher ID waits, so only one sends OPEN. */
#define OPEN_BACKOFF_MS            100 /* The first delay between OPEN attempts. It doubles each time. */
#define BACKOFF_MS_MAX             2000
#define ACK_TIMEOUT_MS             2000 /* The ACK timeout. It is longer for a large backlog. */
#define PATH_BYTES_PER_MS_MIN      1024 /* A slower path counts as broken. */
#define SESSION_OPENS_PER_TICK_MAX 512

uint64_t myco__session_next_number(struct myco_route *route)
{
    return route->options.generation << 32 | (++route->session_counter & UINT32_MAX);
}

uint32_t myco__session_tag(uint64_t sender, uint64_t receiver)
{
    uint32_t tag = (uint32_t)myco_hash_mix(sender, receiver);
    return tag ? tag : 1; /* Tag 0 means no session. */
}

enum myco__session_state myco__session_state(const struct myco__peer *peer)
{
    return peer->session ? peer->session->state : MYCO__SESSION_CLOSED;
}

bool myco__session_is_up(const struct myco__peer *peer)
{
    return peer->presumed_up || myco__session_state(peer) == MYCO__SESSION_OPEN;
}

static void init_session(struct myco__session *session, struct myco__peer *peer)
{
    session->peer = peer;
    myco_list_init(&session->opening);
    myco_list_init(&session->unacked);
    myco_list_init(&session->ack_pending);
    myco_list_init(&session->send_queue);
}

struct myco__session *myco__session_ensure(struct myco__peer *peer)
{
    if (!peer->session) init_session(peer->session = myco_alloc(sizeof *peer->session), peer);
    return peer->session;
}

static void adjust_relayed_session_count(struct myco_route *route, int change)
{
    route->session_count += (uint32_t)change;
    MYCO_METRIC_SET(route->env->metrics, PEERS_OVER_HUBS, route->session_count);
}

static bool lookup_relay_peer(const struct myco_route *route, uint64_t id, uint64_t *generation,
    struct myco_features *features)
{
    const struct myco_route_options *options = &route->options;
    return options->lookup_peer && options->lookup_peer(id, generation, features, options->data) &&
           myco_features_has(*features, MYCO_FEATURE_RELAY);
}

/* Returns whether the peer's last OPEN, or else gossip, shows that it reads the extension. */
static bool reads_feature_extension(const struct myco_route *route, const struct myco__peer *peer)
{
    struct myco_features features = {{peer->session->remote_features}};
    uint64_t generation;
    return (features.words[0] || lookup_relay_peer(route, peer->id, &generation, &features)) &&
           myco_features_has_extension(features);
}

void myco__session_send_open(struct myco_route *route, struct myco__peer *peer)
{
    const struct myco__session *session = peer->session;
    struct myco__session_open open = {session->local_number, session->remote_number,
        route->options.generation, route->options.features, !reads_feature_extension(route, peer)};
    struct myco__peer *hop = myco__flow_next_hop(route, peer);
    if (!hop) return;
    struct myco_buf payload = {0};
    myco__session_open_write(&payload, &open);
    /* OPEN is repeated until the session is established. */
    (void)myco__flow_send_control(route, hop, peer->id, MYCO__RELAY_OPEN, 0, &payload);
}

static void start_session(struct myco_route *route, struct myco__peer *peer, uint64_t delay_ms)
{
    struct myco__session *session = myco__session_ensure(peer);
    if (route->options.self > peer->id && !peer->broken && delay_ms < HIGHER_ID_OPEN_DELAY_MS)
        delay_ms = HIGHER_ID_OPEN_DELAY_MS;
    peer->was_session_attempted = peer->ever_had_session = true;
    session->state = MYCO__SESSION_OPENING;
    session->local_number = myco__session_next_number(route);
    session->remote_number = 0;
    session->backoff_ms = OPEN_BACKOFF_MS;
    session->open_at_ms = myco_now_ms(route->env) + delay_ms;
    myco_list_append(&route->opening, &session->opening);
    myco__start_tick_timer(route);
}

void myco__queued_message_free(struct myco__queued_message *queued)
{
    myco_buf_free(&queued->payload);
    myco_free(queued);
}

void myco__session_send_queued(struct myco_route *route, struct myco__peer *peer)
{
    struct myco__session *session = peer->session;
    int rc = 0;
    for (struct myco_list *link; rc == 0 && (link = myco_list_pop(&session->send_queue));) {
        struct myco__queued_message *queued =
            MYCO_CONTAINER(link, struct myco__queued_message, link);
        rc = myco__flow_send(route, peer, queued->lane, queued->type, &queued->payload);
        myco__queued_message_free(queued);
    }
    memset(session->queued_units, 0, sizeof session->queued_units);
    if (rc) myco__session_reset(route, peer, MYCO_DOWN_RESET, 0);
}

int myco__session_enqueue(struct myco_route *route, struct myco__peer *peer, enum myco_lane lane,
    uint8_t type, struct myco_buf *payload)
{
    struct myco__session *session = myco__session_ensure(peer);
    if (payload->size > MYCO__FLOW_PAYLOAD_SIZE_MAX) return MYCO_ETOOBIG;
    if (peer->presumed_up && !myco__flow_next_hop(route, peer)) return MYCO_ENOTCONN;
    if (!myco__flow_is_window_open(session->queued_units[lane], lane)) {
        session->was_full[lane] = true;
        return MYCO_EFULL;
    }
    if (peer->presumed_up && session->state == MYCO__SESSION_CLOSED) {
        start_session(route, peer, 0);
        session->open_at_ms = myco_now_ms(route->env) + OPEN_BACKOFF_MS;
        myco__session_send_open(route, peer);
    }
    struct myco__queued_message *queued = myco_alloc(sizeof *queued);
    queued->lane = lane;
    queued->type = type;
    myco_buf_move(&queued->payload, payload);
    session->queued_units[lane] += queued->payload.size + MYCO__MESSAGE_OVERHEAD;
    myco_list_append(&session->send_queue, &queued->link);
    if (!peer->presumed_up || !myco_list_empty(&session->unacked)) return 0;
    session->last_progress_ms = myco_now_ms(route->env);
    myco_list_append(&route->unacked, &session->unacked);
    return 0;
}

static void mark_session_open(struct myco__peer *peer, uint64_t remote_number)
{
    struct myco__session *session = peer->session;
    session->state = MYCO__SESSION_OPEN;
    session->remote_number = peer->max_peer_session_number = remote_number;
    session->tag_out = myco__session_tag(session->local_number, session->remote_number);
    session->tag_in = myco__session_tag(session->remote_number, session->local_number);
}

void myco__session_mark_open(
    struct myco_route *route, struct myco__peer *peer, uint64_t remote_number)
{
    peer->was_session_attempted = peer->ever_had_session = true;
    mark_session_open(peer, remote_number);
    adjust_relayed_session_count(route, 1);
}

/* In a star, the detour to a hub may be the only path to its leaves. */
static void on_detour_changed(struct myco_route *route, const struct myco__peer *peer)
{
    if (!route->mesh && peer->linked && !peer->up && myco__is_hub_or_standby(route, peer->id))
        myco__schedule_check_all(route);
}

static void on_established(
    struct myco_route *route, struct myco__peer *peer, const struct myco__session_open *open)
{
    struct myco__session *session = peer->session;
    bool was_presumed_up = peer->presumed_up;
    peer->presumed_up = false;
    peer->generation = open->generation;
    myco_list_remove(&session->opening);
    mark_session_open(peer, open->sender_number);
    session->is_detour = route->mesh;
    myco__detour_pause_dialling(route, peer);
    on_detour_changed(route, peer);
    if (open->receiver_number == 0) myco__session_send_open(route, peer);
    if (was_presumed_up) {
        myco_list_remove(&session->unacked);
        myco__session_send_queued(route, peer);
        return;
    }
    adjust_relayed_session_count(route, 1);
    struct myco_features features = myco_features_common(open->features, route->options.features);
    route->events.on_up(peer->id, open->generation, features, route->events.data);
}

/* If the peer has restarted, closes the session, which the new process does not know. */
static void update_generation(
    struct myco_route *route, struct myco__peer *peer, uint64_t generation)
{
    if (peer->generation && generation > peer->generation) {
        myco__session_down(route, peer, MYCO_DOWN_RESET);
        if (peer->is_removed || peer->up) return;
        myco__session_close(route, peer);
        peer->max_peer_session_number = generation << 32;
        peer->was_session_attempted = false;
    }
    if (generation > peer->generation) peer->generation = generation;
}

void myco__session_reconcile(struct myco_route *route, struct myco__peer *peer)
{
    uint64_t generation = 0;
    struct myco_features features = {0};
    if (peer->is_removed || peer->up) return;
    bool is_relay_peer_known = lookup_relay_peer(route, peer->id, &generation, &features);
    if (is_relay_peer_known) update_generation(route, peer, generation);
    if (peer->is_removed || peer->up || peer->presumed_up) return;
    if (myco__session_state(peer) != MYCO__SESSION_CLOSED) return;
    if (peer->broken && (route->mesh || !myco__flow_next_hop(route, peer))) {
        if (myco_features_has(route->options.features, MYCO_FEATURE_RELAY))
            start_session(route, peer, 0);
        return;
    }
    if (route->mesh) return;
    if (!is_relay_peer_known || peer->was_session_attempted || generation != peer->generation) {
        start_session(route, peer, 0);
    } else if (myco__flow_next_hop(route, peer)) {
        peer->presumed_up = true;
        adjust_relayed_session_count(route, 1);
        features = myco_features_common(features, route->options.features);
        route->events.on_up(peer->id, generation, features, route->events.data);
    }
}

void myco__session_close(struct myco_route *route, struct myco__peer *peer)
{
    struct myco__session *session = peer->session;
    if (myco__session_is_up(peer)) adjust_relayed_session_count(route, -1);
    peer->presumed_up = false;
    if (!session) return;
    myco_list_remove(&session->opening);
    myco_list_remove(&session->unacked);
    myco_list_remove(&session->ack_pending);
    MYCO_LIST_POP_EACH (struct myco__queued_message, queued, &session->send_queue, link)
        myco__queued_message_free(queued);
    *session = (struct myco__session){
        .last_hop_id = session->last_hop_id, .stale_reply_ms = session->stale_reply_ms};
    init_session(session, peer);
}

void myco__session_down(
    struct myco_route *route, struct myco__peer *peer, enum myco_down_reason reason)
{
    bool was_open = myco__session_state(peer) == MYCO__SESSION_OPEN,
         was_presumed = peer->presumed_up;
    myco__session_close(route, peer);
    if (was_open) {
        route->stats.resets++;
        MYCO_METRIC_ADD(route->env->metrics, ROUTE_RESETS, 1);
        on_detour_changed(route, peer);
    }
    if (was_open || was_presumed) myco__notify_peer_down(route, peer, true, reason);
}

void myco__session_reset(struct myco_route *route, struct myco__peer *peer,
    enum myco_down_reason reason, uint64_t delay_ms)
{
    myco__session_down(route, peer, reason);
    if (!peer->is_removed && peer->up) myco__switch_on_session_down(route, peer);
    if (peer->is_removed || peer->up || myco__session_state(peer) != MYCO__SESSION_CLOSED) return;
    start_session(route, peer, delay_ms);
    /* Without a delay, send OPEN at once, regardless of which end normally opens the session. */
    if (delay_ms == 0) peer->session->open_at_ms = myco_now_ms(route->env);
}

static void restart_session(struct myco_route *route, struct myco__peer *peer)
{
    myco__session_down(route, peer, MYCO_DOWN_RESET);
    if (!peer->is_removed && !peer->up && myco__session_state(peer) == MYCO__SESSION_CLOSED)
        start_session(route, peer, 0);
}

/* Handles OPEN. Replies with this node's session number if the message has an old one, or none. */
void myco__session_on_open(
    struct myco_route *route, uint64_t from, uint64_t prev, struct myco_slice payload)
{
    struct myco__peer *peer = myco__route_find_peer(route, from);
    struct myco__session_open open;
    if (myco__session_open_read(&open, payload) != 0) {
        MYCO_METRIC_ADD(route->env->metrics, FRAMES_REFUSED, 1);
        return;
    }
    /* Ignore an unknown peer, one that is connected by now, and an outdated OPEN. */
    if (!peer || peer->up || open.sender_number < peer->max_peer_session_number ||
        open.generation < peer->generation)
        return;
    if (peer->rejected && route->mesh) return;
    update_generation(route, peer, open.generation);
    if (peer->is_removed || peer->up) return;
    struct myco__session *session = myco__session_ensure(peer);
    if (myco_list_empty(&session->unacked)) session->last_hop_id = prev;
    if (session->state == MYCO__SESSION_OPEN && open.sender_number == session->remote_number) {
        session->remote_features = open.features.words[0];
        if (open.receiver_number != session->local_number) myco__session_send_open(route, peer);
        return;
    }
    if (session->state == MYCO__SESSION_OPEN) restart_session(route, peer);
    if (session->state == MYCO__SESSION_CLOSED) start_session(route, peer, 0);
    if (peer->is_removed || session->state != MYCO__SESSION_OPENING) return;
    session->last_hop_id = prev;
    session->remote_features = open.features.words[0];
    bool is_complete =
        !open.omits_extension || !myco_features_has_extension(route->options.features);
    if (is_complete && (open.receiver_number == 0 || open.receiver_number == session->local_number))
        on_established(route, peer, &open);
    else
        myco__session_send_open(route, peer);
}

static void retry_open(struct myco_route *route, struct myco__peer *peer, uint64_t now_ms)
{
    struct myco__session *session = peer->session;
    session->open_at_ms = now_ms + session->backoff_ms / 2 +
                          myco_random_below(route->env, session->backoff_ms / 2 + 1);
    if (!peer->broken || !myco__detour_select_next_relay(route, peer))
        session->backoff_ms = myco_backoff(session->backoff_ms, BACKOFF_MS_MAX, 1);
    myco__session_send_open(route, peer);
}

static void retry_session_opens(struct myco_route *route, uint64_t now_ms)
{
    unsigned sent_count = 0;
    MYCO_LIST_EACH_OF (struct myco__session, session, &route->opening, opening) {
        if (session->open_at_ms > now_ms) continue;
        if (++sent_count > SESSION_OPENS_PER_TICK_MAX) break;
        retry_open(route, session->peer, now_ms);
    }
}

uint64_t myco__session_units_in_flight(const struct myco__session *session)
{
    uint64_t unacked_units = 0;
    for (int lane = 0; lane < MYCO_LANE_COUNT; lane++)
        unacked_units += session->sent_units[lane] - session->acked_units[lane];
    return unacked_units;
}

static bool has_ack_timed_out(const struct myco__session *session, uint64_t now_ms)
{
    return now_ms > session->last_progress_ms + ACK_TIMEOUT_MS +
                        myco__session_units_in_flight(session) / PATH_BYTES_PER_MS_MIN;
}

/* Returns whether sent data may be lost. If `now_ms` is nonzero, that means a timeout. If it is 0,
 * it means that the neighbour that relayed the last message is gone. */
static bool may_have_lost_sent_data(
    const struct myco_route *route, const struct myco__session *session, uint64_t now_ms)
{
    if (now_ms) return has_ack_timed_out(session, now_ms);
    if (session->state != MYCO__SESSION_OPEN || !session->last_hop_id) return false;
    const struct myco__peer *via = myco__route_find_peer(route, session->last_hop_id);
    return !via || !via->up;
}

/* Resets the sessions that may have lost data. Collects them first, as callbacks edit the list. */
static void reset_lost_sessions(struct myco_route *route, uint64_t now_ms)
{
    struct myco_list lost_sessions;
    myco_list_init(&lost_sessions);
    MYCO_LIST_EACH_OF (struct myco__session, session, &route->unacked, unacked) {
        if (!may_have_lost_sent_data(route, session, now_ms)) continue;
        myco_list_move(&lost_sessions, &session->unacked);
    }
    MYCO_LIST_POP_EACH (struct myco__session, session, &lost_sessions, unacked)
        myco__session_reset(route, session->peer, now_ms ? MYCO_DOWN_TIMEOUT : MYCO_DOWN_RESET, 0);
}

void myco__session_tick(struct myco_route *route, uint64_t now_ms)
{
    reset_lost_sessions(route, now_ms);
    retry_session_opens(route, now_ms);
}

/* Closes the sessions that have no next hop left, after this node has lost all of its hubs. */
static void close_unreachable(struct myco_route *route)
{
    uint64_t *lost_ids = myco_alloc(route->session_count * sizeof *lost_ids);
    size_t lost_count = 0; /* Collect them first, because callbacks may change the map. */
    MYCO_MAP_EACH (struct myco__peer, peer, &route->peers)
        if (myco__session_is_up(peer) && !myco__flow_next_hop(route, peer))
            lost_ids[lost_count++] = peer->id;
    for (size_t i = 0; i < lost_count; i++) {
        struct myco__peer *peer = myco__route_find_peer(route, lost_ids[i]);
        if (!peer || !myco__session_is_up(peer)) continue;
        /* No publish would dial the peer, because its subscriptions end with the session. */
        if (route->links_leaves_on_demand) myco__note_demand(route, peer, MYCO_MESSAGE_PUBLISH);
        if (peer->was_session_attempted)
            myco__session_reset(route, peer, MYCO_DOWN_RESET, 0);
        else
            myco__session_down(route, peer, MYCO_DOWN_RESET);
    }
    myco_free(lost_ids);
}

void myco__session_hops_changed(struct myco_route *route)
{
    reset_lost_sessions(route, 0);
    if (route->session_count && !myco__has_connected_hub(route)) close_unreachable(route);
}

void myco__session_on_break_message(struct myco_route *route, struct myco_slice payload)
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    struct myco__peer *peer = myco__route_find_peer(route, myco_read_u64(&in));
    uint32_t session_tag = myco_read_u32(&in);
    myco_read_u8(&in);
    if (!myco_read_done(&in)) {
        MYCO_METRIC_ADD(route->env->metrics, FRAMES_REFUSED, 1);
        return;
    }
    if (peer && myco__session_state(peer) == MYCO__SESSION_OPEN &&
        peer->session->tag_out == session_tag)
        myco__session_reset(route, peer, MYCO_DOWN_RESET, OPEN_BACKOFF_MS);
}
