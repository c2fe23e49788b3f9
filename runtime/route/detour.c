/* Detours: a relayed session replaces a connection that the topology wants, but that is broken.
 *
 *     A ──╳── B      A link is broken once its connection has timed out or a dial has failed. Both
 *      ╲     ╱       ends then send OPEN through one neighbour after another, and the session uses
 *         C          the neighbour through which the other end replied. If that neighbour has a
 *                    detour to the destination itself, it relays through that.
 *
 * One end may never see a failure, if it keeps accepting handshakes that do not finish. It uses
 * the detour that the other end has opened, also to relay for others.
 *
 * In a star, standby hubs bypass most broken links. But a hub has no other hop to its own standby,
 * or to a cohort without one. It then uses its detour, also for the messages of other nodes.
 *
 * No node has to know which links work elsewhere, and a healthy cluster sends nothing for this.
 * The lower transport keeps dialling, and a new connection takes over without a loss
 * (path_switch.c).
 *
 * Each break stops the pair's traffic until it is noticed. A link that breaks again soon after it
 * healed is therefore not dialled for a while, unless this node fails to open some detour.
 *
 * A link that drops only large packets can be dialled, but each connection stalls and is lost. It
 * counts as broken too. Dialling it pauses even before the detour opens, because a dial would
 * finish first. After the pause, traffic stays on the detour until a large probe is answered.
 *
 * A peer that was rejected, for example for its certificate, gets no detour. */
#include "base/backoff.h"
#include "base/hash.h"
#include "route/route_private.h"

#define FLAP_WINDOW_MS 60000 /* A link that breaks this soon after healing is flapping. */
/* The initial delay before redialling a flapping link. Each further delay doubles. */
#define REDIAL_PAUSE_MS_MIN 15000
#define REDIAL_PAUSE_MS_MAX 240000
#define RELAY_FAILING_BACKOFF_THRESHOLD_MS                                                         \
    800                           /* Retry delay once each neighbour has been tried three times. */
#define LOSSES_UNTIL_BROKEN 3     /* Lost connections in a row that mark a link as broken. */
#define LOSS_GAP_MS_MAX     15000 /* Losses further apart than this do not count as in a row. */

static void set_link_broken(struct myco_route *route, struct myco__peer *peer, bool broken)
{
    if (peer->broken == broken) return;
    peer->broken = broken;
    route->broken_link_count += broken ? 1 : -1;
    MYCO_METRIC_SET(route->env->metrics, LINKS_BROKEN, route->broken_link_count);
}

void myco__detour_clear(struct myco_route *route, struct myco__peer *peer)
{
    set_link_broken(route, peer, false);
    peer->redial_at_ms = 0;
    peer->is_probing = false;
}

static bool keeps_losing_link(const struct myco__peer *peer)
{
    return peer->loss_count == LOSSES_UNTIL_BROKEN && peer->lost_generation == peer->generation;
}

static void count_link_loss(struct myco__peer *peer, uint64_t now_ms)
{
    if (now_ms >= peer->connection_lost_at_ms + LOSS_GAP_MS_MAX ||
        peer->lost_generation != peer->generation)
        peer->loss_count = 0;
    peer->lost_generation = peer->generation;
    if (!keeps_losing_link(peer)) peer->loss_count++;
    peer->connection_lost_at_ms = now_ms;
}

static void back_off_flapping_link(struct myco__peer *peer, uint64_t now_ms)
{
    if (!peer->link_healed_at_ms || now_ms >= peer->link_healed_at_ms + FLAP_WINDOW_MS) {
        peer->pause_ms = 0;
        return;
    }
    peer->pause_ms = myco_backoff_next(REDIAL_PAUSE_MS_MIN, REDIAL_PAUSE_MS_MAX, peer->pause_ms);
    peer->redial_at_ms = now_ms + peer->pause_ms;
}

void myco__detour_pause_dialling(struct myco_route *route, struct myco__peer *peer)
{
    if (!peer->redial_at_ms || !peer->linked) return;
    if (myco__session_state(peer) != MYCO__SESSION_OPEN && !keeps_losing_link(peer)) return;
    peer->linked = peer->invited = false;
    route->lower->ops->unlink(route->lower, peer->id);
    myco_timer_start(&route->detour_timer, 0, 0);
}

/* If handshakes hang, the peer sees no failure and keeps dialling, so this side must pause. */
bool myco__detour_defers_dial(const struct myco__peer *peer)
{
    return peer->redial_at_ms && keeps_losing_link(peer);
}

/* Ends each peer's reconnection delay that is over by until_ms. Returns the next end, or 0. */
static uint64_t resume_paused_dials(struct myco_route *route, uint64_t until_ms)
{
    uint64_t next_redial_ms = 0;
    MYCO_MAP_EACH (struct myco__peer, peer, &route->peers) {
        if (!peer->redial_at_ms) continue;
        if (peer->redial_at_ms <= until_ms) {
            peer->redial_at_ms = 0;
            myco__schedule_check_all(route);
        } else if (!next_redial_ms || peer->redial_at_ms < next_redial_ms) {
            next_redial_ms = peer->redial_at_ms;
        }
    }
    return next_redial_ms;
}

/* Returns the order in which to try `hop` as a relay: a nonzero hash that both ends agree on. */
static uint64_t relay_rank(
    const struct myco_route *route, const struct myco__peer *peer, uint64_t hop)
{
    return myco_hash_mix(route->options.self ^ peer->id, hop) | 1;
}

/* Returns the next neighbour to try as a relay (the lowest relay_rank() above `after`), or 0. */
static uint64_t next_relay(const struct myco_route *route, const struct myco__peer *peer,
    uint64_t after, bool include_slow)
{
    uint64_t best_id = 0, best_rank = UINT64_MAX;
    MYCO_MAP_EACH (struct myco__peer, hop, &route->linked_peers) {
        uint64_t rank = relay_rank(route, peer, hop->id);
        if (rank <= after || rank > best_rank || (hop->slow && !include_slow)) continue;
        if (!myco__can_relay(hop)) continue;
        best_id = hop->id;
        best_rank = rank;
    }
    return best_id;
}

bool myco__detour_select_next_relay(struct myco_route *route, struct myco__peer *peer)
{
    struct myco__session *session = peer->session;
    bool is_relay_failing = session->backoff_ms >= RELAY_FAILING_BACKOFF_THRESHOLD_MS;
    bool include_slow = is_relay_failing || !next_relay(route, peer, 0, false);
    uint64_t last_rank = session->last_hop_id ? relay_rank(route, peer, session->last_hop_id) : 0;
    uint64_t next_relay_id = next_relay(route, peer, last_rank, include_slow);
    if (is_relay_failing) resume_paused_dials(route, UINT64_MAX);
    session->last_hop_id = next_relay_id ? next_relay_id : next_relay(route, peer, 0, include_slow);
    return next_relay_id != 0;
}

struct myco__peer *myco__detour_hop(const struct myco_route *route, const struct myco__peer *peer)
{
    if (!route->mesh || peer->up || !peer->session) return NULL;
    if (!peer->broken && !peer->session->is_detour) return NULL;
    struct myco__peer *via = myco__route_find_peer(route, peer->session->last_hop_id);
    return myco__can_relay(via) ? via : NULL;
}

static struct myco__peer *open_detour_hop(const struct myco_route *route, uint64_t to)
{
    const struct myco__peer *peer = myco__route_find_peer(route, to);
    if (!peer || !peer->linked || peer->up || myco__session_state(peer) != MYCO__SESSION_OPEN)
        return NULL;
    struct myco__peer *via = myco__route_find_peer(route, peer->session->last_hop_id);
    return myco__can_relay(via) ? via : NULL;
}

struct myco__peer *myco__star_detour_hop(
    const struct myco_route *route, uint64_t to, uint64_t except)
{
    const struct myco_route_position *target = route->mesh ? NULL : myco__find_position(route, to);
    if (!target) return NULL;
    struct myco__peer *hop = open_detour_hop(route, to);
    if (!hop) hop = open_detour_hop(route, target->hub);
    return hop && hop->id != except ? hop : NULL;
}

void myco_route_set_peer_slow(struct myco_route *route, uint64_t id, bool slow)
{
    struct myco__peer *hop = myco__route_find_peer(route, id);
    if (!hop || hop->slow == slow) return;
    hop->slow = slow;
    if (!slow || !route->broken_link_count) return;
    MYCO_MAP_EACH (struct myco__peer, peer, &route->peers)
        if (myco__detour_hop(route, peer) == hop && next_relay(route, peer, 0, false))
            peer->session->needs_reroute = true;
    myco_timer_start(&route->detour_timer, 0, 0);
}

void myco__detour_on_timer(void *data)
{
    struct myco_route *route = data;
    uint64_t now_ms = myco_now_ms(route->env), next_ms = resume_paused_dials(route, now_ms);
    if (next_ms) myco_timer_start(&route->detour_timer, next_ms - now_ms, 0);
    MYCO_MAP_EACH (struct myco__peer, peer, &route->peers) {
        if (!peer->broken || !peer->session || !peer->session->needs_reroute) continue;
        peer->session->last_hop_id = next_relay(route, peer, 0, false);
        myco__session_reset(route, peer, MYCO_DOWN_RESET, 0);
    }
}

bool myco__detour_needs_probe(struct myco_route *route, struct myco__peer *peer,
    uint64_t generation, struct myco_features features)
{
    peer->is_probing = generation == peer->generation && keeps_losing_link(peer) && peer->broken &&
                       myco__session_state(peer) == MYCO__SESSION_OPEN &&
                       myco_features_has(features, MYCO_FEATURE_MOVES);
    if (!peer->is_probing) return false;
    peer->features = features;
    peer->redial_at_ms = 0;
    peer->connection_lost_at_ms = myco_now_ms(route->env);
    myco__send_full_size_probe(route, peer);
    return true;
}

void myco__detour_on_link_up(struct myco_route *route, struct myco__peer *peer)
{
    if (peer->broken) peer->link_healed_at_ms = myco_now_ms(route->env);
    peer->rejected = false;
    myco__detour_clear(route, peer);
}

/* Decides whether a direct link is broken. One reset is not enough: the next dial must fail too. */
void myco__detour_link_down(struct myco_route *route, struct myco__peer *peer, bool was_connected,
    enum myco_down_reason reason)
{
    bool is_rejected = !was_connected && (reason == MYCO_DOWN_RESET || reason == MYCO_DOWN_REFUSED);
    bool is_failure = reason == MYCO_DOWN_TIMEOUT || is_rejected;
    bool is_link_lost = (was_connected || peer->is_probing) &&
                        (reason == MYCO_DOWN_TIMEOUT || reason == MYCO_DOWN_RESET);
    uint64_t now_ms = myco_now_ms(route->env);
    peer->is_probing = false;
    if (is_link_lost) count_link_loss(peer, now_ms);
    if (keeps_losing_link(peer) && !(route->mesh && next_relay(route, peer, 0, true)))
        peer->loss_count = 0;
    bool is_stalled = is_link_lost && keeps_losing_link(peer);
    if (reason == MYCO_DOWN_FOREIGN) {
        peer->rejected = true;
        myco__detour_clear(route, peer);
        if (route->mesh) myco__session_down(route, peer, reason);
    }
    if (peer->rejected || peer->up || !peer->linked) return;
    if (!is_stalled && (!is_failure || peer->broken)) return;
    if (is_stalled) peer->link_healed_at_ms = now_ms; /* Treat a stall like a flapping link. */
    set_link_broken(route, peer, true);
    if (route->mesh) back_off_flapping_link(peer, now_ms);
    myco__detour_pause_dialling(route, peer);
    myco__schedule_peer_check(route, peer);
}
