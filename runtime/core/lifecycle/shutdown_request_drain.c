/* Drains requests before a connection closes, so a graceful shutdown fails no write with EUNKNOWN.
 * After handing over its primary roles, a leaving node sends LEAVING. Each peer stops sending it
 * requests, and replies DRAINED once all its writes there have a response. Then the connection
 * closes. Both messages are one u8, and share the requests' channel so that they cannot overtake
 * any.
 *
 * A node also sends STOPPING to all peers when its shutdown begins. This lets them see, even
 * without a quorum, when all nodes are stopping. If it has to upload data before that, it sends
 * FLUSHING, so that other stopping nodes remain available meanwhile. */
#include "core/client/client.h"
#include "core/member/member_internal.h"

enum { LEAVING = 1, DRAINED = 2, STOPPING = 3, FLUSHING = 4 };

bool core_peer_accepts_requests(struct myco_core *core, uint64_t node)
{
    const struct core_peer *peer = myco_map_get(&core->peers, node);
    return peer && !peer->is_leaving;
}

static void send_leave_notice(struct myco_core *core, uint64_t to, uint8_t kind)
{
    struct myco_buf out = {0};
    myco_buf_u8(&out, kind);
    core_send(core, to, MYCO_MESSAGE_FAREWELL, &out);
}

static void broadcast_leave_notice(struct myco_core *core, uint8_t kind, enum myco_feature feature)
{
    uint32_t cursor = 0;
    uint64_t peer;
    while (myco_map_next(&core->peers, &cursor, &peer))
        if (core_peer_supports(core, peer, feature)) send_leave_notice(core, peer, kind);
}

void core_farewell_announce_stop(struct myco_core *core)
{
    broadcast_leave_notice(core, STOPPING, MYCO_FEATURE_DRAIN);
}

void core_farewell_announce_flush(struct myco_core *core)
{
    broadcast_leave_notice(core, FLUSHING, MYCO_FEATURE_INTACT_COPIES);
}

void core_announce_leaving_to(struct myco_core *core, uint64_t id, struct core_peer *peer)
{
    peer->has_no_requests_left =
        peer->is_leaving || !core_peer_supports(core, id, MYCO_FEATURE_ROLLING);
    if (!peer->has_no_requests_left) send_leave_notice(core, id, LEAVING);
}

void core_announce_leaving(struct myco_core *core)
{
    uint32_t cursor = 0;
    uint64_t id;
    struct core_peer *peer;
    while ((peer = myco_map_next(&core->peers, &cursor, &id)))
        core_announce_leaving_to(core, id, peer);
}

bool core_peers_stopped_requests(struct myco_core *core)
{
    MYCO_MAP_EACH (struct core_peer, peer, &core->peers)
        if (!peer->has_no_requests_left) return false;
    return true;
}

void core_ack_leaving_peers(struct myco_core *core)
{
    uint32_t cursor = 0;
    uint64_t id;
    struct core_peer *peer;
    while ((peer = myco_map_next(&core->peers, &cursor, &id))) {
        if (!peer->is_leaving || peer->has_no_requests_left) continue;
        if (core->events.stop_calls && core->events.stop_calls(id, core->events.data)) continue;
        if (core_ops_has_pending_write_to(core, id)) continue;
        peer->has_no_requests_left = true;
        send_leave_notice(core, id, DRAINED);
    }
}

void core_farewell_receive(struct myco_core *core, uint64_t from, struct myco_slice payload)
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    uint8_t kind = myco_read_u8(&in);
    struct core_peer *peer = myco_map_get(&core->peers, from);
    if (!myco_read_done(&in) || !peer || kind < LEAVING || kind > FLUSHING) {
        MYCO_METRIC_ADD(core->env->metrics, FRAMES_REFUSED, 1);
    } else if (kind == FLUSHING) {
        peer->is_flushing = true;
    } else if (kind == STOPPING) {
        core_leave_on_peer_stopping(core, from, peer->generation);
    } else if (kind == LEAVING) {
        peer->is_leaving = true;
        peer->has_no_requests_left = false;
        core_ack_leaving_peers(core);
    } else if (core_leave_is_pending(core)) {
        peer->has_no_requests_left = true;
        core_leave_tick(core);
    }
}
