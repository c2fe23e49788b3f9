/* Chooses the main connection (the link) to a peer. Both sides may dial, and they must agree:
 *
 *      dialler                       listener
 *        │ ── HELLO (ID, session) ──→   │    session 0: the sender has not linked the peer yet
 *        │ ←─ HELLO (ID, session) ───   │
 *        │ ←→ READY (session)      ←→   │    later, from a side whose HELLO had session 0
 *        │          ACCEPT              │    from the side with the lower ID, once both are ready
 *
 * The node with the lower ID accepts the first connection that is ready, closes the others, and is
 * up. The other node is up when ACCEPT arrives. Since only one side chooses, on_up does not flap.
 *
 * A node's session number increases each time it loses the link to that peer. So a HELLO or READY
 * with a newer session or generation than the current link means that the peer has lost that link,
 * which is then dropped without waiting for a timeout. An equal session means a simultaneous dial.
 *
 * Failures call on_down with these reasons. FOREIGN: the connection was rejected, for example for
 * its cluster or version. DISPLACED: another node has the address. CLOSED: the peer did not link
 * this node in `unlinked_timeout_ms`. TIMEOUT: the peer was silent. RESET: the connection broke, and
 * only then is it redialled without backoff. */
#include <inttypes.h>

#include "base/parse_units.h"
#include "net/net_private.h"

struct myco__peer *myco__peer_get(struct myco_net *net, uint64_t id)
{
    return myco_map_get(&net->peers, id);
}

static const char *down_reason_name(enum myco_down_reason reason)
{
    static const char *const names[] = {[MYCO_DOWN_CLOSED] = "closed",
        [MYCO_DOWN_RESET] = "reset",
        [MYCO_DOWN_REFUSED] = "refused",
        [MYCO_DOWN_TIMEOUT] = "timeout",
        [MYCO_DOWN_FOREIGN] = "foreign",
        [MYCO_DOWN_DISPLACED] = "displaced"};
    return names[reason];
}

static void notify_down(
    struct myco_net *net, uint64_t id, bool was_up, enum myco_down_reason reason)
{
    const struct myco_transport_events *events = &net->events;
    if (!net->is_closing) events->on_down(id, was_up, reason, events->data);
}

/* Handles the loss of the link. The caller has already closed its connection. */
static void on_link_lost(
    struct myco_net *net, struct myco__peer *peer, enum myco_down_reason reason)
{
    char text[MYCO_ADDR_TEXT_MAX];
    MYCO_INFO(net->options.log, "net", "lost the connection to a peer",
        "peer=%016" PRIx64 " name=%s addr=%s reason=%s", peer->id, peer->main_conn->name,
        myco_addr_text(&peer->main_conn->addr, text), down_reason_name(reason));
    peer->main_conn = NULL;
    myco__calls_peer_lost(net, peer->id);
    peer->session = ++net->last_session;
    MYCO_METRIC_SET(net->options.metrics, PEERS_CONNECTED, --net->up_count);
    if (reason != MYCO_DOWN_RESET && peer->backoff_ms == 0)
        peer->backoff_ms = net->options.backoff_min_ms;
    myco__dial_with_backoff(net, peer);
    notify_down(net, peer->id, true, reason);
}

static bool has_other_waiting_conn(
    struct myco_net *net, uint64_t id, const struct myco__conn *except)
{
    MYCO_LIST_EACH_OF (struct myco__conn, conn, &net->conns, link)
        if (conn != except && conn->id == id && conn->state == MYCO__CONN_WAITING) return true;
    return false;
}

/* Handles a failed dial. It is not reported if another connection is about to become the link. */
static void on_dial_failed(
    struct myco_net *net, struct myco__peer *peer, enum myco_down_reason reason)
{
    struct myco__conn *conn = peer->dial_conn;
    char text[MYCO_ADDR_TEXT_MAX];
    int level = peer->last_dial_failure == reason ? MYCO_LOG_DEBUG : MYCO_LOG_INFO;
    MYCO_LOG_AT(net->options.log, level, "net", "cannot connect to a peer",
        "peer=%016" PRIx64 " addr=%s reason=%s", peer->id, myco_addr_text(&conn->addr, text),
        down_reason_name(reason));
    peer->last_dial_failure = reason;
    peer->dial_conn = NULL;
    if (peer->main_conn != NULL) return;
    if (peer->backoff_ms == 0) peer->backoff_ms = net->options.backoff_min_ms;
    myco__dial_with_backoff(net, peer);
    if (!has_other_waiting_conn(net, peer->id, conn)) notify_down(net, peer->id, false, reason);
}

void myco__conn_report_end(struct myco__conn *conn, enum myco_down_reason reason)
{
    struct myco_net *net = conn->net;
    struct myco__peer *peer = myco__peer_get(net, conn->id);
    if (peer == NULL || net->is_closing || conn->call_request_id) return;
    if (peer->main_conn == conn)
        on_link_lost(net, peer, reason);
    else if (peer->dial_conn == conn)
        on_dial_failed(net, peer, reason);
    else if (peer->main_conn == NULL && peer->dial_conn == NULL)
        myco__dial_soon(net, peer); /* Dialling was put off while this connection was pending. */
}

/* If the peer may already use this connection, starts a new session number so that it drops it. */
void myco__conn_abort(struct myco__conn *conn, enum myco_down_reason reason)
{
    if (conn->state == MYCO__CONN_CLOSED) return;
    bool was_lingering = conn->state == MYCO__CONN_LINGERING;
    bool had_sent_ready = conn->state == MYCO__CONN_WAITING && conn->ready_sent;
    myco__conn_close(conn);
    if (was_lingering) return; /* Its end was already reported when GOODBYE was sent. */
    struct myco__peer *peer = myco__peer_get(conn->net, conn->id);
    if (had_sent_ready && peer != NULL && peer->main_conn == NULL)
        peer->session = ++conn->net->last_session;
    myco__conn_report_end(conn, reason);
}

static bool has_lower_id(const struct myco__conn *conn)
{
    return conn->net->options.id < conn->id;
}

static bool is_newer_connection(const struct myco__conn *conn, const struct myco__conn *main_conn)
{
    if (conn->generation != main_conn->generation) return conn->generation > main_conn->generation;
    return conn->session > main_conn->session;
}

static void close_other_conns(struct myco__conn *main_conn)
{
    MYCO_LIST_EACH_OF (struct myco__conn, conn, &main_conn->net->conns, link) {
        if (conn == main_conn || conn->id != main_conn->id || myco__conn_is_closing(conn)) continue;
        if (has_lower_id(main_conn))
            myco__conn_send_goodbye(conn, MYCO_GOODBYE_DUPLICATE);
        else
            myco__conn_close(conn);
    }
}

static void promote_to_main_conn(struct myco__conn *conn, struct myco__peer *peer)
{
    struct myco_net *net = conn->net;
    char text[MYCO_ADDR_TEXT_MAX];
    myco__conn_set_state(conn, MYCO__CONN_UP);
    conn->frames.version = conn->protocol_version;
    conn->ticks_since_read = conn->ticks_since_write = 0;
    peer->main_conn = conn;
    peer->dial_conn = NULL;
    peer->dial_at_ms = MYCO__NEVER;
    peer->call_conn_dial_at_ms = 0;
    peer->generation = conn->generation;
    peer->last_refusal = MYCO__NO_REFUSAL;
    peer->last_dial_failure = MYCO_DOWN_CLOSED;
    close_other_conns(conn);
    MYCO_METRIC_SET(net->options.metrics, PEERS_CONNECTED, ++net->up_count);
    MYCO_INFO(net->options.log, "net", "peer connected",
        "peer=%016" PRIx64 " name=%s addr=%s generation=%" PRIu64, peer->id, conn->name,
        myco_addr_text(&conn->addr, text), conn->generation);
    const struct myco_transport_events *events = &net->events;
    events->on_up(peer->id, conn->generation, conn->features, events->data);
}

/* Drops the link that `conn` replaces. Returns the peer, or NULL if a callback unlinked the peer or
 * closed `conn`. */
static struct myco__peer *drop_old_link(struct myco__conn *conn)
{
    struct myco__peer *peer = myco__peer_get(conn->net, conn->id);
    if (peer == NULL || peer->main_conn == NULL) return peer;
    myco__conn_abort(peer->main_conn, MYCO_DOWN_RESET);
    if (conn->state != MYCO__CONN_WAITING) return NULL;
    return myco__peer_get(conn->net, conn->id);
}

void myco__conn_send_frame(struct myco__conn *conn, struct myco_buf *frame)
{
    myco__lane_put_link_frames(conn, frame);
    myco__conn_mark_dirty(conn);
}

/* Continues the handshake after a valid HELLO or READY, or after this node has linked the peer. */
void myco__conn_advance_handshake(struct myco__conn *conn)
{
    struct myco__peer *peer = myco__peer_get(conn->net, conn->id);
    if (peer == NULL || conn->state != MYCO__CONN_WAITING) return;
    struct myco_buf frame = {0};
    if (!conn->ready_sent) {
        conn->ready_sent = true;
        myco_link_put_ready(&frame, peer->session);
        myco__conn_send_frame(conn, &frame);
    }
    if (conn->session == 0) return;
    if (peer->main_conn != NULL && !is_newer_connection(conn, peer->main_conn)) {
        if (has_lower_id(conn)) myco__conn_dismiss(conn, MYCO_GOODBYE_DUPLICATE, MYCO_DOWN_CLOSED);
        return;
    }
    peer = drop_old_link(conn);
    if (peer == NULL || !has_lower_id(conn)) return;
    myco_link_put_empty(&frame, MYCO_LINK_ACCEPT);
    myco__conn_send_frame(conn, &frame);
    promote_to_main_conn(conn, peer);
}

void myco__conn_send_hello(struct myco__conn *conn)
{
    const struct myco_net *net = conn->net;
    const struct myco_net_options *options = &net->options;
    const struct myco__peer *peer = myco__peer_get(conn->net, conn->id);
    struct myco_hello hello = {
        .version_lowest = MYCO_WIRE_VERSION_LOWEST,
        .version_highest = MYCO_WIRE_VERSION_HIGHEST,
        .features = options->features,
        .cluster = options->cluster_hash,
        .id = options->id,
        .generation = options->generation,
        .session = peer != NULL ? peer->session : 0,
        .listen_address = options->advertised_addr,
        .call_tag = conn->is_outbound ? conn->call_request_id : 0,
    };
    myco_text_copy(hello.name, sizeof hello.name, net->name);
    conn->ready_sent = peer != NULL;
    struct myco_buf frame = {0};
    myco_link_put_hello(&frame, &hello);
    myco__conn_send_frame(conn, &frame);
}

static enum myco_net_refusal check_hello(struct myco__conn *conn, const struct myco_hello *remote)
{
    const struct myco_net_options *options = &conn->net->options;
    const struct myco_hello local = {
        .version_lowest = MYCO_WIRE_VERSION_LOWEST, .version_highest = MYCO_WIRE_VERSION_HIGHEST};
    conn->protocol_version = myco_hello_negotiate_version(&local, remote);
    if (conn->protocol_version == 0) return MYCO_NET_REFUSED_VERSION;
    if (conn->tls != NULL && !myco__tls_peer_has_name(conn->tls, remote->name))
        return MYCO_NET_REFUSED_NAME;
    if (!myco__conn_is_trusted(conn, remote->name)) return MYCO_NET_REFUSED_REVOKED;
    if (remote->cluster != options->cluster_hash) return MYCO_NET_REFUSED_CLUSTER;
    if (remote->id == options->id) return MYCO_NET_REFUSED_SELF;
    if (conn->is_outbound && remote->id != conn->id) return MYCO_NET_REFUSED_IDENTITY;
    const struct myco__peer *peer = myco__peer_get(conn->net, remote->id);
    if (peer == NULL) return MYCO__NO_REFUSAL;
    if (remote->generation < peer->generation) return MYCO_NET_REFUSED_STALE;
    bool same_generation = peer->main_conn != NULL && remote->generation == peer->generation;
    if (same_generation &&
        !myco_addr_equal(&remote->listen_address, &peer->main_conn->advertised_address))
        return MYCO_NET_REFUSED_DUPLICATE_ID; /* Another node runs from a copy of its data. */
    return MYCO__NO_REFUSAL;
}

static void on_hello(struct myco__conn *conn, struct myco_slice payload)
{
    struct myco_hello hello;
    struct myco_err err = {0};
    if (myco_link_get_hello(&hello, payload, &err) != 0) {
        myco__conn_refuse(conn, MYCO_NET_REFUSED_GARBAGE, err.message);
        return;
    }
    enum myco_net_refusal refusal = check_hello(conn, &hello);
    if (refusal == MYCO__NO_REFUSAL) conn->id = hello.id;
    if (!conn->is_outbound) conn->call_request_id = hello.call_tag;
    if (!conn->is_outbound)
        myco__conn_send_hello(conn); /* Also to a rejected peer, so that it can log why. */
    if (refusal != MYCO__NO_REFUSAL) {
        myco__conn_refuse(conn, refusal, hello.name);
        return;
    }
    conn->generation = hello.generation;
    conn->advertised_address = hello.listen_address;
    conn->features = myco_features_common(hello.features, conn->net->options.features);
    conn->session = hello.session;
    myco_text_copy(conn->name, sizeof conn->name, hello.name);
    if (conn->call_request_id) {
        if (!conn->is_outbound) myco__calls_accept(conn);
        return;
    }
    myco__conn_set_state(conn, MYCO__CONN_WAITING);
    const struct myco_transport_events *events = &conn->net->events;
    if (events->on_unlinked_peer != NULL && myco__peer_get(conn->net, conn->id) == NULL)
        events->on_unlinked_peer(conn->id, events->data);
    if (!myco__conn_is_closing(conn)) myco__conn_advance_handshake(conn);
}

static bool on_ready(struct myco__conn *conn, struct myco_slice payload)
{
    if (conn->state != MYCO__CONN_WAITING) return conn->state == MYCO__CONN_UP;
    if (myco_link_get_ready(&conn->session, payload) != 0) return false;
    myco__conn_advance_handshake(conn);
    return true;
}

static bool on_accept(struct myco__conn *conn)
{
    if (conn->call_request_id && conn->is_outbound && conn->generation) {
        myco__calls_add_to_pool(conn);
        return true;
    }
    if (conn->state != MYCO__CONN_WAITING || !conn->ready_sent || has_lower_id(conn)) return false;
    struct myco__peer *peer = drop_old_link(conn);
    if (peer != NULL) promote_to_main_conn(conn, peer);
    return true;
}

static void on_goodbye(struct myco__conn *conn, struct myco_slice payload)
{
    char text[MYCO_ADDR_TEXT_MAX];
    uint8_t reason = 0;
    (void)myco_link_get_goodbye(&reason, payload); /* If it is malformed, the reason is unknown. */
    bool is_displaced = reason == MYCO_GOODBYE_IDENTITY;
    bool is_incompatible_peer = reason == MYCO_GOODBYE_VERSION || reason == MYCO_GOODBYE_CLUSTER ||
                                reason == MYCO_GOODBYE_STALE ||
                                reason == MYCO_GOODBYE_DUPLICATE_ID ||
                                reason == MYCO_GOODBYE_NAME || reason == MYCO_GOODBYE_REVOKED;
    MYCO_DEBUG(conn->net->options.log, "net", "goodbye", "addr=%s name=%s reason=\"%s\"",
        myco_addr_text(&conn->addr, text), conn->name, myco_goodbye_reason_text(reason));
    myco__conn_close(conn);
    myco__conn_report_end(conn, is_displaced           ? MYCO_DOWN_DISPLACED
                                : is_incompatible_peer ? MYCO_DOWN_FOREIGN
                                                       : MYCO_DOWN_CLOSED);
}

/* Sets the peer's timeout to three times the ping interval that it announces, up to a limit. */
static bool on_ping(struct myco__conn *conn, struct myco_slice payload)
{
    uint32_t next_ping_ms;
    if (myco_link_get_ping(&next_ping_ms, payload) != 0) return false;
    conn->peer_timeout_ms =
        3 * (next_ping_ms < MYCO__PING_INTERVAL_MS_MAX ? next_ping_ms : MYCO__PING_INTERVAL_MS_MAX);
    return true;
}

void myco__conn_on_link_frame(struct myco__conn *conn, const struct myco_frame_message *message)
{
    bool is_expected = true;
    switch (message->type) {
    case MYCO_LINK_HELLO:
        is_expected = conn->state == MYCO__CONN_HANDSHAKE;
        if (is_expected) on_hello(conn, message->payload);
        break;
    case MYCO_LINK_READY: is_expected = on_ready(conn, message->payload); break;
    case MYCO_LINK_ACCEPT: is_expected = on_accept(conn); break;
    case MYCO_LINK_GOODBYE: on_goodbye(conn, message->payload); break;
    case MYCO_LINK_PING: is_expected = on_ping(conn, message->payload); break;
    default: break; /* Frames from later releases are skipped. */
    }
    if (!is_expected) myco__conn_refuse(conn, MYCO_NET_REFUSED_GARBAGE, "unexpected link frame");
}
