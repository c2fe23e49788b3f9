/* Handles peers that connect or disconnect, and dispatches their messages to the components. */
#include "consensus/leader/bootstrap_expected_nodes.h"
#include "consensus/leader/command_submission.h"
#include "core/assembly.h"
#include "core/core.h"
#include "core/inspect/event_sources.h"
#include "core/lifecycle/idle_sleep.h"
#include "core/object_store/same_store_proof.h"
#include "core/serve/write_receipts.h"
#include "pubsub/bus.h"
#include "route/route.h"

void core_peer_lost(struct myco_core *core, uint64_t peer)
{
    if (!core_peer_is_up(core, peer)) return;
    myco_free(myco_map_del(&core->peers, peer));
    myco_raft_log_tail_peer_down(core->log, peer);
    myco_bus_peer_down(core->bus, peer);
    CORE_NOTIFY(core, on_peer_down, peer);
}

static void on_peer_up(
    uint64_t peer, uint64_t generation, struct myco_features features, void *data)
{
    struct myco_core *core = data;
    if (core_is_foreign_node(core, peer)) return;
    struct core_peer *slot = myco_map_ensure(&core->peers, peer, sizeof *slot);
    *slot = (struct core_peer){.generation = generation, .features = features};
    myco_bus_peer_up(core->bus, peer);
    CORE_NOTIFY(core, on_peer_up, peer, generation);
    myco_swim_report_connected(core->swim, peer, generation);
    core_schedule_state_refresh(core);
}

static void on_peer_down(uint64_t peer, bool was_up, enum myco_down_reason reason, void *data)
{
    struct myco_core *core = data;
    if (was_up) core_peer_lost(core, peer);
    core_gossip_on_peer_down(core, peer, reason);
}

/* Returns false for the background messages that even an idle cluster exchanges. */
static bool counts_as_activity(uint8_t type)
{
    return type != MYCO_MESSAGE_RAFT && type != MYCO_MESSAGE_LEASE && type != MYCO_MESSAGE_GOSSIP &&
           type != MYCO_MESSAGE_LATENCY && type != MYCO_MESSAGE_SHARD_LOAD;
}

static void on_message(uint64_t peer, uint8_t type, struct myco_slice payload, void *data)
{
    struct myco_core *core = data;
    if (core_is_foreign_node(core, peer)) return;
    /* Ignore a removed peer, which may still use the Raft group from before a recovery. Only its
     * attempts to join are handled, so that it learns of its removal. */
    bool precedes_join =
        type == MYCO_MESSAGE_SUBMIT || type == MYCO_MESSAGE_STORE || type == MYCO_MESSAGE_LATENCY;
    if (!precedes_join && myco_state_is_removed(core->state, peer)) return;
    if (counts_as_activity(type)) core_note_activity(core);
    switch (type) {
    case MYCO_MESSAGE_RAFT:
    case MYCO_MESSAGE_RAFT_BULK:
        events_record_raft_contact(core, peer);
        myco_swim_report_tcp_message(core->swim, peer);
        myco_raft_log_receive(core->log, peer, payload);
        return;
    case MYCO_MESSAGE_TAIL:
    case MYCO_MESSAGE_TAIL_BULK: myco_raft_log_tail_receive(core->log, peer, payload); return;
    case MYCO_MESSAGE_BOOTSTRAP:
        myco_bootstrap_receive(core->assembly->bootstrap, peer, payload);
        return;
    case MYCO_MESSAGE_SUBMIT:
    case MYCO_MESSAGE_SUBMIT_REFUSED:
        myco_commands_receive(core->commands, peer, type, payload);
        return;
    case MYCO_MESSAGE_LEASE:
        if (!core_idle_handle_message(core, peer, payload))
            myco_lease_receive(core->lease, peer, payload);
        return;
    case MYCO_MESSAGE_LATENCY: core_latency_receive(core, peer, payload); return;
    case MYCO_MESSAGE_REPLICATION:
    case MYCO_MESSAGE_REPLICATION_BULK: core_replicas_receive(core, peer, payload); return;
    case MYCO_MESSAGE_REQUEST:
        if (!core_idle_buffer_request(core, peer, payload)) core_serve_request(core, peer, payload);
        return;
    case MYCO_MESSAGE_RESPONSE: core_ops_on_response(core, peer, payload); return;
    case MYCO_MESSAGE_RESPONSE_DROPPED: core_ops_on_dropped_response(core, peer, payload); return;
    case MYCO_MESSAGE_RELEASE: core_receipts_on_release(core, payload); return;
    case MYCO_MESSAGE_INTEREST:
    case MYCO_MESSAGE_PUBLISH:
    case MYCO_MESSAGE_PUBLISH_ONCE:
    case MYCO_MESSAGE_PUBLISH_ACK:
    case MYCO_MESSAGE_PUBLISH_FENCED:
    case MYCO_MESSAGE_PUBLISH_HEADED:
    case MYCO_MESSAGE_NO_RESPONDERS:
    case MYCO_MESSAGE_MARK:
    case MYCO_MESSAGE_TALLY:
    case MYCO_MESSAGE_CREDIT: myco_bus_receive(core->bus, peer, type, payload); return;
    case MYCO_MESSAGE_GOSSIP: myco_swim_receive_tcp(core->swim, peer, payload); return;
    case MYCO_MESSAGE_FAREWELL: core_farewell_receive(core, peer, payload); return;
    case MYCO_MESSAGE_COPIES: core_accept_loss_receive(core, peer, payload); return;
    case MYCO_MESSAGE_COMPARE: core_compare_receive(core, peer, payload); return;
    case MYCO_MESSAGE_SEGMENT: core_segment_fetch_receive(core, peer, payload); return;
    case MYCO_MESSAGE_GROUP_TAKEOVER: core_takeover_receive(core, peer, payload); return;
    case MYCO_MESSAGE_SHARD_LOAD: core_load_report_receive(core, peer, payload); return;
    case MYCO_MESSAGE_TRACE: core_trace_receive(core, peer, payload); return;
    case MYCO_MESSAGE_STORE: core_store_proof_receive(core, peer, payload); return;
    case MYCO_MESSAGE_BACKUP: core_backup_receive(core, peer, payload); return;
    default: MYCO_METRIC_ADD(core->env->metrics, FRAMES_REFUSED, 1);
    }
}

static void on_send_queue_drained(uint64_t peer, enum myco_lane lane, void *data)
{
    (void)lane;
    core_replicas_on_drain(data, peer);
}

struct myco_transport_events core_peer_events(struct myco_core *core)
{
    return (struct myco_transport_events){.on_up = on_peer_up,
        .on_down = on_peer_down,
        .on_message = on_message,
        .on_drain = on_send_queue_drained,
        .data = core};
}

struct myco_transport_events myco_core_transport_events(struct myco_core *core)
{
    return myco_route_events(core->route);
}
