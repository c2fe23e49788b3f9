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
#include "core/lifecycle/lifecycle_internal.h"

#define DRAIN_TIMEOUT_MS 1000 /* The wait for peers to confirm that no request is pending. */

void core_farewell_broadcast(
    struct myco_core *core, enum core_farewell kind, enum myco_feature feature)
{
    MYCO_MAP_EACH_KEY (peer, &core->peers)
        if (core_peer_supports(core, peer, feature)) core_send_farewell(core, peer, kind);
}

void core_announce_leaving_to(struct myco_core *core, uint64_t id, struct core_peer *peer)
{
    peer->has_no_requests_left =
        peer->is_leaving || !core_peer_supports(core, id, MYCO_FEATURE_ROLLING);
    if (!peer->has_no_requests_left) core_send_farewell(core, id, CORE_FAREWELL_LEAVING);
}

void core_announce_leaving(struct myco_core *core)
{
    MYCO_MAP_EACH_PAIR (struct core_peer, peer, id, &core->peers)
        core_announce_leaving_to(core, id, peer);
}

bool core_request_drain_is_over(struct myco_core *core, uint64_t elapsed_ms)
{
    if (elapsed_ms >= DRAIN_TIMEOUT_MS) return true;
    MYCO_MAP_EACH (struct core_peer, peer, &core->peers)
        if (!peer->has_no_requests_left || peer->unacked_report_count) return false;
    return true;
}

void core_farewell_receive(struct myco_core *core, uint64_t from, struct myco_slice payload)
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    uint8_t kind = myco_read_u8(&in);
    struct core_peer *peer = myco_map_get(&core->peers, from);
    if (peer && kind == CORE_FAREWELL_UPLOADED) {
        core_uploads_receive_report(core, from, &in);
        core_send_farewell(core, from, CORE_FAREWELL_UPLOADED_ACK);
    } else if (peer && kind == CORE_FAREWELL_UPLOADED_ACK && peer->unacked_report_count) {
        peer->unacked_report_count--;
    } else if (!myco_read_done(&in) || !peer || kind < CORE_FAREWELL_LEAVING ||
               kind > CORE_FAREWELL_FLUSHING) {
        MYCO_METRIC_ADD(core->env->metrics, FRAMES_REFUSED, 1);
    } else if (kind == CORE_FAREWELL_FLUSHING) {
        peer->is_flushing = true;
    } else if (kind == CORE_FAREWELL_STOPPING) {
        struct myco_map *stopping = &core->lifecycle->leave.stopping_peers;
        peer->is_stopping = true;
        if (core->joined) myco_state_prune_node_map(core->state, stopping);
        myco_free(
            myco_map_put(stopping, from, myco_memdup(&peer->generation, sizeof peer->generation)));
    } else if (kind == CORE_FAREWELL_LEAVING) {
        peer->is_leaving = true;
        peer->has_no_requests_left = false;
        core_ack_leaving_peers(core);
    } else if (core->is_leave_pending) {
        peer->has_no_requests_left = true;
        core_leave_tick(core);
    }
}
