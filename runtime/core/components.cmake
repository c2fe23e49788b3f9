# Which component of the core may include which header. ../../cmake/check_includes.cmake enforces this table.
#
#   INTERFACE  The headers that others may include. The other headers in the directory are private.
#   USES       The components whose whole interface it may include, or single headers of an interface.
#
# `core` is the top-level directory, whose interface every component may include.
component(backup INTERFACE backup.h backup_internal.h maintenance.h USES capacity common election member object_store
    outbox schedule serve shards stream)
component(bus INTERFACE bus.h bus_internal.h service_registration.h USES common election member serve stream)
component(cache INTERFACE read_through.h write_behind.h write_behind_flush.h USES client common serve shards)
component(capacity INTERFACE free_space_report.h USES common replication serve shards stream)
component(client INTERFACE batch_routing.h cache_request_builders.h client.h client_internal.h direct_calls.h op.h
    operation_latency.h recent_failures.h write_attempts.h USES backup cache common engine inspect member outbox reshard
    schedule serve shards stream)
component(common INTERFACE context.h deletion_rule.h event_log.h failure.h policy_call.h publish.h subsystem.h USES bus)
component(core INTERFACE core.h USES backup bus cache client common election inspect lifecycle member object_store serve
    shards stream)
component(election INTERFACE election.h users_and_roles.h USES common member)
component(engine INTERFACE commands.h engine.h layer_functions.h USES client common serve shards)
component(inspect INTERFACE event_sources.h USES backup bus client common election lifecycle member object_store outbox
    reshard serve shards stream)
component(lifecycle INTERFACE idle_sleep.h USES backup client common election member object_store schedule serve shards
    stream)
component(member INTERFACE adaptive_latency.h gossip_key_format.h gossip_key_rotation.h loop_lag_and_slow_node.h
    member.h member_internal.h USES common election engine lifecycle serve shards stream)
component(object_store INTERFACE manifest_source.h same_store_proof.h USES backup common lifecycle member shards)
component(outbox INTERFACE item.h outbox.h USES backup client common schedule serve shards stream)
component(replication INTERFACE rebalance_throttle.h replication_internal.h USES backup capacity client common member
    object_store outbox schedule serve shards stream)
component(reshard INTERFACE reshard.h USES backup capacity client common member outbox serve shards)
component(schedule INTERFACE schedule.h USES backup client common member serve shards stream)
component(serve INTERFACE atomic_update.h direct_read_gate.h direct_reads.h direct_writes.h expiry_barrier.h
    expiry_index.h hot_keys.h load_leases_and_invalidation.h lock_floor.h maintenance.h memory_pressure.h min_in_sync.h
    name_binding.h post_commit_events.h producer_marks.h replica_reads.h scan.h serve.h serve_internal.h
    shard_positions.h table_scan.h trace.h value_compression.h write_behind_backlog.h write_receipts.h USES backup
    client common engine member outbox reshard schedule shards stream)
component(shards INTERFACE active_replicas.h replicas.h USES replication serve)
component(stream INTERFACE append.h append_order.h deduplication.h group_requests.h segment_handover.h stream.h USES
    backup client common object_store serve shards)
component(node DIRECTORY runtime/node USES bus/bus.h bus/service_registration.h cache/read_through.h
    cache/write_behind.h cache/write_behind_flush.h client/batch_routing.h client/client.h client/direct_calls.h
    common/context.h common/event_log.h common/publish.h core.h election/election.h election/users_and_roles.h
    engine/commands.h engine/engine.h member/gossip_key_format.h member/gossip_key_rotation.h member/member.h
    object_store/same_store_proof.h outbox/item.h outbox/outbox.h reshard/reshard.h schedule/schedule.h
    serve/atomic_update.h serve/direct_reads.h serve/name_binding.h stream/group_requests.h stream/stream.h)
component(cli DIRECTORY runtime/cli USES common/event_log.h core.h)
component(modules DIRECTORY modules USES engine/engine.h serve/post_commit_events.h)
