/* The private state and functions of the routing overlay. */
#pragma once

#include "base/list.h"
#include "base/map.h"
#include "route/relay_codec.h"
#include "route/route.h"
#include "wire/feature.h"

#define MYCO__ROUTE_TICK_MS 50

enum myco__session_state { MYCO__SESSION_CLOSED, MYCO__SESSION_OPENING, MYCO__SESSION_OPEN };

struct myco__session {
    enum myco__session_state state;
    uint64_t local_number, remote_number;  /* Session numbers. The remote one is 0 until known. */
    uint32_t tag_out, tag_in;              /* Valid while the session is open. */
    uint32_t send_seq[MYCO_LANE_COUNT];    /* The sequence number of the next message to send. */
    uint32_t receive_seq[MYCO_LANE_COUNT]; /* The sequence number that is expected next. */
    uint64_t sent_units[MYCO_LANE_COUNT];
    uint64_t acked_units[MYCO_LANE_COUNT];
    uint64_t received_units[MYCO_LANE_COUNT];
    uint64_t unacked_received_units; /* Received, but not acknowledged yet. */
    bool was_full[MYCO_LANE_COUNT];  /* A send failed with EFULL, so on_drain must be called. */
    uint64_t remote_features; /* The first word of the features in the last OPEN received, or 0. */
    uint64_t last_hop_id;     /* The neighbour that carried the last message. */
    uint64_t open_at_ms, last_progress_ms, stale_reply_ms, ack_at_ms;
    uint64_t backoff_ms;
    struct myco_list opening, unacked, ack_pending; /* Links into the route's lists. */
    struct myco_list send_queue; /* struct myco__queued_message that cannot be sent yet. */
    uint64_t queued_units[MYCO_LANE_COUNT]; /* Queued data, which counts towards the flow limit. */
    bool peer_confirmed;   /* The peer's request to go direct (TO_DIRECT) named this session. */
    bool is_changing_path; /* The path is changing, so sends wait until nothing is in flight. */
    bool is_detour;        /* It was opened in a mesh, so at least one end found the link broken. */
    bool needs_reroute;    /* The relaying node is slow, so the session will be reopened. */
    struct myco__peer *peer;
};

struct myco__queued_message {
    struct myco_list link;
    enum myco_lane lane;
    uint8_t type;
    struct myco_buf payload;
};

/* The state of a switch between a direct connection and a relayed session. The connection exists in
 * all states but NONE. Sends are queued from DIRECT_SENT on, or while the session is draining. */
enum myco__path_switch_state {
    MYCO__SWITCH_NONE,
    MYCO__SWITCH_TO_DIRECT, /* A new direct connection exists; the relayed session is still open. */
    MYCO__SWITCH_DIRECT_SENT,  /* The TO_DIRECT message was sent to the peer. */
    MYCO__SWITCH_RELAY_SENT,   /* TO_RELAY was sent, to replace the connection by a relay. */
    MYCO__SWITCH_RELAY_AGREED, /* The peer's TO_RELAY message and all earlier data have arrived. */
};

/* A peer that the core wants to reach. Keep it small: there may be thousands of idle ones. */
struct myco__peer {
    uint64_t id;
    struct myco_addr addr;
    bool linked, invited, up;   /* Respectively: kept open; wanted only by the peer; connected. */
    bool is_removed;            /* The core unlinked it. It is freed in the next loop iteration. */
    bool presumed_up;           /* It was reported as reachable, but has no session yet. */
    bool was_session_attempted; /* A session was attempted since the peer last started. */
    bool ever_had_session; /* A session was attempted with any generation: old data may arrive. */
    uint64_t generation;   /* 0 if unknown. */
    struct myco_features features;    /* The features of the current connection. */
    uint64_t max_peer_session_number; /* The highest session number seen from the peer. */
    bool broken, rejected, slow;      /* detour.c uses the fields from here to `redial_at_ms`. */
    bool is_probing;    /* A connection exists, but is not `up` until it passes a probe. */
    uint8_t loss_count; /* Consecutive connections lost since the peer last started. */
    uint64_t pause_ms;
    uint64_t lost_generation;       /* The peer's generation that `loss_count` refers to. */
    uint64_t connection_lost_at_ms; /* When a connection was last lost, or a probe began. */
    uint64_t link_healed_at_ms;     /* When a broken link last came up; 0: never. */
    /* While the peer is reached via a relay, do not dial before this; or 0. */
    uint64_t redial_at_ms;
    uint64_t drop_link_at_ms;
    uint64_t in_demand_until_ms; /* Publishes have made this node want a link until then. */
    enum myco__path_switch_state switch_state;
    uint64_t path_switch_deadline_ms;
    struct myco_list switch_link;   /* In route->switching while sends wait for a path change. */
    struct myco_list dropping_link; /* In route->dropping, or unlinked. */
    struct myco_list deferred_link; /* In `pending_peers` or `removed_peers`, or unlinked. */
    struct myco__session *session;  /* NULL until needed. It lives as long as the peer. */
};

struct myco_route {
    struct myco_transport transport; /* The interface that this layer offers to the core. */
    struct myco_route_options options;
    struct myco_env *env;
    struct myco_transport_events events;
    struct myco_transport *lower;
    struct myco_map peers; /* Node ID → struct myco__peer. */
    /* Node ID → generation, for unlinked peers that may still have a session with this node. */
    struct myco_map former_peers;
    struct myco_list removed_peers;
    struct myco_list pending_peers; /* Peers whose session is checked in the next loop iteration. */
    uint64_t session_counter;
    struct myco_map linked_peers; /* The subset of `peers` that is directly connected. */
    uint32_t session_count;
    int broken_link_count;

    bool mesh, has_topology, links_leaves_on_demand;
    struct myco_map positions; /* Node ID → struct myco_route_position, in `position_array`. */
    struct myco_route_position *position_array;
    const struct myco_route_position *own_position; /* This node's entry in `positions`, or NULL. */
    struct myco_map direct_peer_ids;                /* A set of node IDs. */

    struct myco_list opening, unacked, ack_pending, dropping, switching;
    struct myco_timer tick_timer, detour_timer;
    struct myco_deferred check_task;
    bool check_scheduled, check_all, check_hops;

    struct myco_route_stats stats;
    struct myco__peer *next_hops[MYCO__RELAY_DESTS_MAX]; /* Scratch space for forwarding. */
};

/* route.c */
struct myco__peer *myco__route_find_peer(const struct myco_route *route, uint64_t id);
void myco__notify_peer_down(struct myco_route *route, struct myco__peer *peer, bool was_up,
    enum myco_down_reason reason); /* The callback may unlink the peer. */
void myco__notify_peer_up(struct myco_route *route, const struct myco__peer *peer);
void myco__start_using_probed_link(struct myco_route *route, uint64_t id);
void myco__route_on_link_down(struct myco_route *route, struct myco__peer *peer);
void myco__schedule_check_all(struct myco_route *route); /* Runs in the next loop iteration. */
void myco__schedule_peer_check(struct myco_route *route, struct myco__peer *peer);
void myco__start_tick_timer(struct myco_route *route);

/* topology_links.c */
const struct myco_route_position *myco__find_position(const struct myco_route *route, uint64_t id);
/* Creates, keeps or drops the connection to match the topology, and opens a session if needed. */
/* Call this for each message to `peer` if `links_leaves_on_demand` is set. */
void myco__note_demand(struct myco_route *route, struct myco__peer *peer, uint8_t type);
void myco__reconcile_link(struct myco_route *route, struct myco__peer *peer);
/* Returns the neighbour, other than `except`, that is the next hop to `to`, or NULL. */
struct myco__peer *myco__next_hop(const struct myco_route *route, uint64_t to, uint64_t except);
/* Like myco__next_hop(), for a forwarded message that arrived from `prev`. */
struct myco__peer *myco__forwarding_hop(const struct myco_route *route, uint64_t to, uint64_t prev);
bool myco__is_hub_or_standby(const struct myco_route *route, uint64_t id);
/* Returns whether one of this node's hubs is connected, in which case all peers are reachable. */
bool myco__has_connected_hub(const struct myco_route *route);
bool myco__can_relay(const struct myco__peer *peer);
void myco__drop_expired_links(struct myco_route *route, uint64_t now_ms);
/* Returns whether the direct connection is unwanted by the topology and another path exists. */
bool myco__can_drop_link(const struct myco_route *route, const struct myco__peer *peer);
/* Closes the connection, and notifies the core. */
void myco__drop_link(struct myco_route *route, struct myco__peer *peer);

/* detour.c */
/* Handles a new connection. Returns true if it must pass a test with large packets before use. */
bool myco__detour_needs_probe(struct myco_route *route, struct myco__peer *peer,
    uint64_t generation, struct myco_features features);
/* Returns whether to ignore the peer's dial for now, because its connections keep getting lost. */
bool myco__detour_defers_dial(const struct myco__peer *peer);
void myco__detour_on_link_up(struct myco_route *route, struct myco__peer *peer);
void myco__detour_link_down(struct myco_route *route, struct myco__peer *peer, bool was_connected,
    enum myco_down_reason reason); /* It runs a callback that may unlink the peer. */
/* Resets the peer's broken-link state. Call it when no link to the peer is wanted. */
void myco__detour_clear(struct myco_route *route, struct myco__peer *peer);
/* Pauses dialling a link that keeps breaking, if a neighbour relays instead or the link stalls. */
void myco__detour_pause_dialling(struct myco_route *route, struct myco__peer *peer);
/* Picks the next neighbour to try as the relay. Returns false on wrapping around to the first. */
bool myco__detour_select_next_relay(struct myco_route *route, struct myco__peer *peer);
/* Returns the neighbour that relays around this peer's broken link, or NULL. Only in a mesh. */
struct myco__peer *myco__detour_hop(const struct myco_route *route, const struct myco__peer *peer);
/* Returns the neighbour, other than `except`, that relays around the broken link to `to` or to its
 * hub, or NULL. Only in a star, as the last resort if myco__next_hop() finds nothing. */
struct myco__peer *myco__star_detour_hop(
    const struct myco_route *route, uint64_t to, uint64_t except);
void myco__detour_on_timer(void *route);

/* session.c */
enum myco__session_state myco__session_state(const struct myco__peer *peer);
bool myco__session_is_up(const struct myco__peer *peer); /* Open, or presumed reachable. */
uint64_t myco__session_units_in_flight(const struct myco__session *session);
/* Opens a relayed session if one is needed now. Otherwise it reports the peer as reachable, and
 * leaves the session to be opened on first use. */
void myco__session_reconcile(struct myco_route *route, struct myco__peer *peer);
/* Takes ownership of the payload, and queues it until the session can send it. Sessions are opened
 * lazily, so this opens it if necessary. */
int myco__session_enqueue(struct myco_route *route, struct myco__peer *peer, enum myco_lane lane,
    uint8_t type, struct myco_buf *payload);
/* Closes the session without calling on_down. */
void myco__session_close(struct myco_route *route, struct myco__peer *peer);
/* Closes the session, and calls on_down if the peer was reachable. */
void myco__session_down(
    struct myco_route *route, struct myco__peer *peer, enum myco_down_reason reason);
/* Like myco__session_down(), and then opens a new session after `delay_ms`. */
void myco__session_reset(struct myco_route *route, struct myco__peer *peer,
    enum myco_down_reason reason, uint64_t delay_ms);
void myco__session_send_open(struct myco_route *route, struct myco__peer *peer);
void myco__session_on_open(
    struct myco_route *route, uint64_t from, uint64_t prev, struct myco_slice payload);
void myco__session_on_break_message(struct myco_route *route, struct myco_slice payload);
void myco__session_tick(struct myco_route *route, uint64_t now_ms);
/* Resets the sessions whose relaying neighbour is gone, because their messages may be lost. */
void myco__session_hops_changed(struct myco_route *route);

/* Marks the session as open, with the peer's session number, without sending OPEN. */
void myco__session_mark_open(
    struct myco_route *route, struct myco__peer *peer, uint64_t remote_number);
uint64_t myco__session_next_number(struct myco_route *route);
uint32_t myco__session_tag(uint64_t sender, uint64_t receiver);
struct myco__session *myco__session_ensure(struct myco__peer *peer);
void myco__queued_message_free(struct myco__queued_message *queued);
void myco__session_send_queued(struct myco_route *route, struct myco__peer *peer);

/* Returns whether the core's messages for this peer use the direct connection. */
bool myco__uses_direct_link(const struct myco__peer *peer);
bool myco__must_queue_sends(const struct myco__peer *peer);
/* Starts to replace the direct connection by a session relayed through a hub, once little data is
 * in flight. Returns false if the peer cannot switch without losing messages. */
bool myco__switch_to_relay(struct myco_route *route, struct myco__peer *peer);
/* Starts to move a relayed session to a new direct connection. Returns false if that is not
 * possible. The core must then treat the connection as a new link. */
bool myco__switch_to_direct(
    struct myco_route *route, struct myco__peer *peer, bool same_generation);
/* Sends a large ECHO to test that the connection carries full-sized packets. A reply proves it. */
void myco__send_full_size_probe(struct myco_route *route, const struct myco__peer *peer);
void myco__switch_on_echo(struct myco_route *route, uint64_t from, struct myco_slice payload);
void myco__switch_on_to_relay(struct myco_route *route, uint64_t from, struct myco_slice payload);
void myco__switch_on_to_direct(struct myco_route *route, uint64_t from, struct myco_slice payload);
/* Completes a switch from a direct to a relayed path, if relayed data arrives before the close. */
void myco__switch_on_relayed_data(struct myco_route *route, struct myco__peer *peer, uint32_t tag);
/* Continues a switch between relayed and direct paths. */
void myco__switch_on_ack(struct myco_route *route, struct myco__peer *peer);
/* Handles a connection that broke during a path switch. Returns true if no message was lost, in
 * which case the core is not told. */
bool myco__switch_on_link_down(struct myco_route *route, struct myco__peer *peer);
/* Abandons a switch to a direct connection after the session broke, without notifying the core. */
void myco__switch_on_session_down(struct myco_route *route, struct myco__peer *peer);
void myco__switch_stop(struct myco__peer *peer);
void myco__switch_tick(struct myco_route *route, uint64_t now_ms);

/* flow_control.c */
#define MYCO__MESSAGE_OVERHEAD      64
#define MYCO__FLOW_PAYLOAD_SIZE_MAX /* Leaves room for a relay trailer with one destination. */    \
    (MYCO_MESSAGE_SIZE_MAX - MYCO__RELAY_DEST_SIZE - MYCO__RELAY_TRAILER_SIZE)
/* Returns whether a lane with this much unacknowledged data accepts another message. */
bool myco__flow_is_window_open(uint64_t in_flight, enum myco_lane lane);
int myco__flow_send(struct myco_route *route, struct myco__peer *peer, enum myco_lane lane,
    uint8_t type, struct myco_buf *payload);
void myco__flow_send_many(struct myco_route *route, const uint64_t *peers, size_t count,
    enum myco_lane lane, uint8_t type, const struct myco_buf *payload, int *results);
void myco__flow_on_data(struct myco_route *route, const struct myco__relay_message *relay,
    const struct myco__relay_dest *dest, uint64_t prev);
void myco__flow_on_ack(struct myco_route *route, const struct myco__relay_message *relay,
    const struct myco__relay_dest *dest);
void myco__flow_acknowledge(struct myco_route *route, struct myco__peer *peer);
void myco__flow_on_hop_drained(struct myco_route *route, uint64_t hop, enum myco_lane lane);
void myco__flow_tick(struct myco_route *route, uint64_t now_ms);
/* Sends a message on the control lane. Takes ownership of `payload`. Returns false on error. */
bool myco__flow_send_control(struct myco_route *route, struct myco__peer *hop, uint64_t to,
    uint8_t kind, uint32_t tag, struct myco_buf *payload);
struct myco__peer *myco__flow_next_hop(
    const struct myco_route *route, const struct myco__peer *peer);

/* Implemented in relay_forward.c. */
void myco__relay_receive(struct myco_route *route, uint64_t prev, struct myco_slice bytes);
