/* The components of a core, in the order in which they are notified. The order matters within one
 * loop iteration: an event is logged before its consequences, shards advance before due items are
 * written to them, and lost leaderships are reported before waiting operations are retried. */
#include "core/common/subsystem.h"

extern const struct core_component core_inspect_component, core_shards_component,
    core_serve_component, core_election_component, core_scheduler_component, core_client_component,
    core_bus_component, core_stream_component, core_backup_component, core_engine_component,
    core_member_component, core_idle_sleep_component, core_latency_component,
    core_reshard_component, core_outbox_component;

const struct core_component *const core_components[CORE_COMPONENT_COUNT] = {
    &core_inspect_component,   /* status documents, events and traces */
    &core_latency_component,   /* disk and network latency, and the resulting timeouts */
    &core_shards_component,    /* local replicas: creation, moves, snapshots, handover */
    &core_serve_component,     /* the primary's side of operations */
    &core_election_component,  /* elections, locks and observers */
    &core_scheduler_component, /* delayed messages, schedules, jobs */
    &core_client_component,    /* the client side of operations: routing, retries, deadlines */
    &core_bus_component,       /* publishing, requests, queue groups, services */
    &core_stream_component,    /* durable streams: partitions, groups, consumers */
    &core_outbox_component,    /* delivers the messages and jobs of transactions */
    &core_backup_component,    /* the object store: uploads, manifests, restores */
    &core_engine_component,    /* the command engine, which executes Redis commands */
    &core_reshard_component,   /* copies keys to new shards */
    &core_member_component,    /* identity, cluster membership, links, graceful shutdown */
    &core_idle_sleep_component,
};
