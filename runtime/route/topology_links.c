/* Decides which connections this node maintains, and which of them leads to another node.
 *
 *   leaf ── hub ── hub ── leaf    Each leaf connects to its hub and its standby hub. Hubs connect
 *            │      │             to all hubs and standby hubs. Voters also connect to each other.
 *         standby   …
 *
 * Nodes may briefly see different members, and so compute different topologies, which is harmless:
 * a connection is kept while either side wants it, a message without a path is reported to its
 * sender as lost, and the hop count is limited. */
#include "route/route_private.h"

#include "wire/message.h"

#define LINK_DROP_DELAY_MS 1000 /* How long an unwanted connection stays open. */
#define DEMAND_MS          5000 /* How long a publish makes a link to another leaf wanted. */

const struct myco_route_position *myco__find_position(const struct myco_route *route, uint64_t id)
{
    return myco_map_get(&route->positions, id);
}

static bool is_hub(const struct myco_route_position *position)
{
    return position->hub == position->id;
}

static bool hub_wants_link(
    const struct myco_route_position *hub, const struct myco_route_position *other)
{
    return other->hub == hub->id || other->standby == hub->id || is_hub(other);
}

/* Returns whether the node at `position` takes over as the hub if its own hub fails. */
static bool is_standby_hub(
    const struct myco_route *route, const struct myco_route_position *position)
{
    const struct myco_route_position *hub = myco__find_position(route, position->hub);
    return hub && hub->standby == position->id;
}

bool myco__is_hub_or_standby(const struct myco_route *route, uint64_t id)
{
    const struct myco_route_position *position = myco__find_position(route, id);
    return position && (is_hub(position) || is_standby_hub(route, position));
}

static bool should_be_linked(const struct myco_route *route, const struct myco_route_position *a,
    const struct myco_route_position *b)
{
    if (is_hub(a) && (hub_wants_link(a, b) || is_standby_hub(route, b))) return true;
    if (is_hub(b) && (hub_wants_link(b, a) || is_standby_hub(route, a))) return true;
    return a->standby == b->id || b->standby == a->id;
}

/* Returns whether the star topology links this node to `peer`. In a mesh, uses the last star. */
static bool star_wants_link(const struct myco_route *route, uint64_t peer)
{
    const struct myco_map *direct = &route->direct_peer_ids;
    if (myco_map_get_u64(direct, route->options.self) && myco_map_get_u64(direct, peer))
        return true;
    const struct myco_route_position *target =
        route->own_position ? myco__find_position(route, peer) : NULL;
    if (target && route->links_leaves_on_demand) return is_hub(target);
    return target && should_be_linked(route, route->own_position, target);
}

bool myco_route_wants_link(const struct myco_route *route, uint64_t peer)
{
    return route->mesh || star_wants_link(route, peer);
}

bool myco__can_relay(const struct myco__peer *peer)
{
    bool is_closing = peer && (peer->switch_state == MYCO__SWITCH_RELAY_SENT ||
                                  peer->switch_state == MYCO__SWITCH_RELAY_AGREED);
    return peer && peer->up && !is_closing && myco_features_has(peer->features, MYCO_FEATURE_RELAY);
}

static struct myco__peer *usable_relay(
    const struct myco_route *route, uint64_t id, uint64_t to, uint64_t except)
{
    if (id == 0 || id == except || id == to || id == route->options.self) return NULL;
    struct myco__peer *peer = myco__route_find_peer(route, id);
    return myco__can_relay(peer) ? peer : NULL;
}

/* Picks the next hop: `to` itself, else its hub or standby hub, else those of this node. */
struct myco__peer *myco__next_hop(const struct myco_route *route, uint64_t to, uint64_t except)
{
    struct myco__peer *hop = myco__route_find_peer(route, to);
    if (to != except && myco__can_relay(hop)) return hop;
    const struct myco_route_position *target = myco__find_position(route, to),
                                     *own = route->own_position;
    hop = NULL;
    if (target) hop = usable_relay(route, target->hub, to, except);
    if (target && !hop) hop = usable_relay(route, target->standby, to, except);
    if (own && !hop) hop = usable_relay(route, own->hub, to, except);
    if (own && !hop) hop = usable_relay(route, own->standby, to, except);
    return hop;
}

/* Avoids a direct connection that exists only because the topology is changing to a mesh (the peer
 * may learn that first). It would let a message overtake those in flight via the hub of `to`. */
struct myco__peer *myco__forwarding_hop(const struct myco_route *route, uint64_t to, uint64_t prev)
{
    const struct myco_route_position *target = myco__find_position(route, to);
    const struct myco__peer *peer = myco__route_find_peer(route, to);
    struct myco__peer *hop = peer ? myco__detour_hop(route, peer) : NULL;
    if (hop && hop->id != prev && myco__session_state(peer) == MYCO__SESSION_OPEN) return hop;
    hop = myco__next_hop(route, to, prev);
    if (!hop) return myco__star_detour_hop(route, to, prev);
    if (hop->id != to || !(route->mesh || hop->invited)) return hop;
    if (!target || prev == target->hub || prev == target->standby || star_wants_link(route, to))
        return hop;
    struct myco__peer *hub = usable_relay(route, target->hub, to, prev);
    return hub ? hub : hop;
}

bool myco__has_connected_hub(const struct myco_route *route)
{
    const struct myco_route_position *own = route->own_position;
    return own && (usable_relay(route, own->hub, 0, 0) || usable_relay(route, own->standby, 0, 0));
}

uint64_t myco_route_next_hop(const struct myco_route *route, uint64_t peer)
{
    if (myco_map_get(&route->linked_peers, peer)) return peer;
    const struct myco__peer *next_hop = myco__next_hop(route, peer, 0);
    return !next_hop                                                              ? 0
           : route->links_leaves_on_demand && !myco_route_wants_link(route, peer) ? peer
                                                                                  : next_hop->id;
}

static void ensure_link(struct myco_route *route, struct myco__peer *peer)
{
    peer->invited = false;
    myco_list_remove(&peer->dropping_link);
    if (peer->linked || (peer->redial_at_ms && route->mesh)) return;
    peer->linked = true;
    route->lower->ops->link(route->lower, peer->id, &peer->addr);
}

void myco__reconcile_link(struct myco_route *route, struct myco__peer *peer)
{
    bool is_wanted = myco_route_wants_link(route, peer->id);
    if (!is_wanted) myco__detour_clear(route, peer);
    if (is_wanted) {
        ensure_link(route, peer);
    } else if (peer->linked && !peer->invited && myco_list_empty(&peer->dropping_link)) {
        peer->drop_link_at_ms = myco_now_ms(route->env) + LINK_DROP_DELAY_MS;
        myco_list_append(&route->dropping, &peer->dropping_link);
        myco__start_tick_timer(route);
    }
    bool needs_session = !route->mesh && !peer->up && !peer->presumed_up;
    if (needs_session && myco__session_state(peer) == MYCO__SESSION_CLOSED)
        myco__schedule_peer_check(route, peer);
}

/* The link is queued for dropping from the start, which is postponed while it is in demand. If it
 * cannot be dialled, the next attempt follows after DEMAND_MS. */
void myco__note_demand(struct myco_route *route, struct myco__peer *peer, uint8_t type)
{
    if (type < MYCO_MESSAGE_PUBLISH || type > MYCO_MESSAGE_PUBLISH_HEADED) return;
    uint64_t now_ms = myco_now_ms(route->env);
    if (!peer->linked && now_ms < peer->in_demand_until_ms) return;
    peer->in_demand_until_ms = now_ms + DEMAND_MS;
    if (peer->linked) return;
    ensure_link(route, peer);
    myco__reconcile_link(route, peer);
}

void myco__drop_link(struct myco_route *route, struct myco__peer *peer)
{
    bool was_up = peer->up;
    peer->linked = false;
    myco__switch_stop(peer);
    if (was_up) myco__session_close(route, peer);
    myco__route_on_link_down(route, peer);
    route->lower->ops->unlink(route->lower, peer->id);
    if (was_up) {
        myco__session_hops_changed(route);
        myco__notify_peer_down(route, peer, true, MYCO_DOWN_CLOSED);
    }
    if (!peer->is_removed) myco__reconcile_link(route, peer);
}

/* Returns whether a hub could relay to the peer. Only then may the direct link be dropped. */
static bool has_other_path(const struct myco_route *route, const struct myco__peer *peer)
{
    const struct myco_route_position *own_position = route->own_position,
                                     *target = myco__find_position(route, peer->id);
    if (!own_position || !target) return !peer->up;
    return usable_relay(route, target->hub, peer->id, 0) ||
           usable_relay(route, own_position->hub, peer->id, 0) ||
           usable_relay(route, target->standby, peer->id, 0) ||
           usable_relay(route, own_position->standby, peer->id, 0);
}

bool myco__can_drop_link(const struct myco_route *route, const struct myco__peer *peer)
{
    return myco__uses_direct_link(peer) && !myco_route_wants_link(route, peer->id) &&
           has_other_path(route, peer);
}

void myco__drop_expired_links(struct myco_route *route, uint64_t now_ms)
{
    struct myco_list expired_peers;
    myco_list_init(&expired_peers);
    MYCO_LIST_EACH_OF (struct myco__peer, peer, &route->dropping, dropping_link) {
        if (peer->drop_link_at_ms > now_ms) break; /* The list is ordered by deadline. */
        peer->drop_link_at_ms = now_ms + LINK_DROP_DELAY_MS;
        myco_list_remove(&peer->dropping_link);
        bool can_drop = peer->switch_state == MYCO__SWITCH_NONE && has_other_path(route, peer) &&
                        now_ms >= peer->in_demand_until_ms;
        bool postponed = !can_drop || myco__switch_to_relay(route, peer);
        myco_list_append(postponed ? &route->dropping : &expired_peers, &peer->dropping_link);
    }
    for (struct myco_list *link; (link = myco_list_pop(&expired_peers));)
        myco__drop_link(route, MYCO_CONTAINER(link, struct myco__peer, dropping_link));
}
