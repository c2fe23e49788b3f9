/* A routing overlay that implements env/transport.h on top of another transport (net/ or the
 * simulator's). Two nodes use a direct connection if the topology has one, and otherwise a session
 * that one to three other nodes relay. The layer above sees no difference: link() requests a peer,
 * on_up reports that it is reachable, and on_down that recent messages may be lost. A change of
 * path is invisible and loses nothing (path_switch.c). Use it only on the loop thread.
 *
 *      core ── send to D ──→ route ──┬─ connection to D ────────────→ D
 *                                    └─ session with D, RELAY ──→ hub ──→ hub of D ──→ D
 *
 * The topology is a full mesh until myco_route_set_topology() supplies hubs. In any topology, two
 * nodes whose connection is broken use a session through a neighbour that relays it (detour.c). */
#pragma once

#include "env/env.h"
#include "env/transport.h"

struct myco_route;

struct myco_route_options {
    struct myco_env *env;
    uint64_t self, generation;
    struct myco_features features; /* This node's features, announced to relayed peers. */
    /* The most peers to dial before the topology is first set. 0 means no limit. */
    uint32_t initial_links_max;
    /* Gets a peer's generation and features from gossip, or returns false. A peer that it finds is
     * reachable once there is a path, and is contacted only on a send. May be NULL. */
    bool (*lookup_peer)(
        uint64_t peer, uint64_t *generation, struct myco_features *features, void *data);
    /* The direct connection to a peer was replaced by a relayed session, so protocols that are
     * meant for neighbours should stop using that peer. May be NULL. */
    void (*on_switched_to_relay)(uint64_t peer, void *data);
    void *data;
};

/* Creates the overlay, copying `*events`. No callback ever runs inside a transport call. */
struct myco_route *myco_route_new(
    const struct myco_route_options *options, const struct myco_transport_events *events);
void myco_route_free(struct myco_route *route);
/* Returns the callbacks to give to the underlying transport. They do nothing before start. */
struct myco_transport_events myco_route_events(struct myco_route *route);
/* Starts routing over the transport `lower`, which the caller still owns. */
void myco_route_start(struct myco_route *route, struct myco_transport *lower);
/* Sends a reply directly, never relayed, on the connection that carried the request. Takes
 * ownership of the payload, and drops it if that connection no longer exists. */
void myco_route_reply(
    struct myco_route *route, uint64_t id, uint8_t type, struct myco_buf *payload);
struct myco_transport *myco_route_transport(struct myco_route *route); /* Owned by `route`. */
/* Forgets past sessions with a node. Call it once none of its generations can reconnect. */
void myco_route_forget_peer(struct myco_route *route, uint64_t peer);
/* Marks a peer as slow, so that it relays around a broken link only if no other neighbour can. */
void myco_route_set_peer_slow(struct myco_route *route, uint64_t peer, bool slow);

/* A node's position: its hub (its own ID if it is a hub), and its standby hub or 0. */
struct myco_route_position {
    uint64_t id, hub, standby;
};

/* The input of myco_route_set_topology(), which copies it and must not be called from a transport
 * callback. New links are dialled immediately. Obsolete ones close a second later, once there is
 * another path. The nodes in `direct_ids`, such as voters, form a full mesh. */
struct myco_route_topology {
    /* NULL means a full mesh, unless `links_only_direct_ids` is set. */
    const struct myco_route_position *positions;
    size_t position_count;
    const uint64_t *direct_ids;
    size_t direct_count;
    /* If `positions` is NULL (topology unknown), link only to `direct_ids`. */
    bool links_only_direct_ids;
    /* This node, a leaf, links to every hub, and to another leaf while it publishes to that. */
    bool links_leaves_on_demand;
};
void myco_route_set_topology(struct myco_route *route, const struct myco_route_topology *topology);
/* Returns whether the topology links this node with `peer`. */
bool myco_route_wants_link(const struct myco_route *route, uint64_t peer);
/* Returns the next hop to `peer`: the peer itself if it is connected or a leaf that is linked on
 * demand, or 0 if there is no path. */
uint64_t myco_route_next_hop(const struct myco_route *route, uint64_t peer);
/* Iterates over the directly connected peers. `*cursor` starts at 0. Returns 0 at the end. */
uint64_t myco_route_next_linked_peer(const struct myco_route *route, uint32_t *cursor);

/* Sends one message to all `peers`. It crosses each connection only once. Takes ownership of the
 * payload. results[i] is the result of the send to peers[i]. */
void myco_route_send_many(struct myco_route *route, const uint64_t *peers, size_t count,
    enum myco_lane lane, uint8_t type, struct myco_buf *payload, int *results);

/* X(symbol, "text"): the reasons why a relay drops a message. */
#define MYCO_ROUTE_DROP_REASONS(X)                                                                 \
    X(NO_PATH, "no path")                                                                          \
    X(FULL, "lane full")                                                                           \
    X(LOOP, "too many hops")                                                                       \
    X(STALE, "session over")
enum myco_route_drop_reason {
#define X(symbol, text) MYCO_ROUTE_DROP_##symbol,
    MYCO_ROUTE_DROP_REASONS(X)
#undef X
        MYCO_ROUTE_DROP_COUNT
};
const char *myco_route_drop_reason_text(enum myco_route_drop_reason reason);

struct myco_route_stats {
    uint32_t peers, links, sessions; /* Known, directly connected, and relayed peers. */
    uint64_t relayed_messages, relayed_bytes, resets, dropped[MYCO_ROUTE_DROP_COUNT];
    bool is_mesh;
    struct myco_route_position position; /* This node's. Zero in a mesh. */
};
void myco_route_stats(const struct myco_route *route, struct myco_route_stats *stats);

struct myco_route_peer_info {
    uint64_t id, via;     /* `via` is the relaying neighbour, or 0 if direct or unreachable. */
    bool up, direct;      /* `up`: reachable by any path. `direct`: directly connected. */
    bool linked, invited; /* `linked`: a connection is kept. `invited`: only the peer wants it. */
    bool is_broken;       /* The topology wants a connection, but the network does not allow one. */
    struct myco_route_position position; /* Its hubs in a star topology, or zero. */
};
/* Iterates over the peers, oldest first. `*cursor` starts at 0. Returns false at the end. */
bool myco_route_next_peer(
    const struct myco_route *route, uint32_t *cursor, struct myco_route_peer_info *view);
