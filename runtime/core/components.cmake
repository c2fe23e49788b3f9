# Which component of the core may include which header. ../../cmake/check_includes.cmake enforces this table.
#
#   INTERFACE  The headers that others may include. The other headers in the directory are private.
#   USES       The components whose whole interface it may include, or single headers of an interface.
#
# `core` is the top-level directory, whose interface every component may include.
component(core
  INTERFACE context.h core.h deletion_rule.h failure.h policy_call.h subsystem.h
  USES backup bus client election inspect member serve shards stream)
component(backup
  INTERFACE backup.h manifest_source.h same_store_proof.h
  USES election inspect/event_log.h member outbox schedule serve shards stream)
component(bus
  INTERFACE bus.h service_registration.h subject_limits.h
  USES election member serve stream)
component(client
  INTERFACE batch_routing.h client.h name_binding.h op.h operation_latency.h read_through.h recent_failures.h
            write_attempts.h write_behind.h write_behind_flush.h
  USES backup engine inspect member outbox reshard schedule serve shards stream)
component(election
  INTERFACE election.h users_and_roles.h
  USES member)
component(engine
  INTERFACE commands.h engine.h layer_functions.h
  USES client serve shards)
component(inspect
  INTERFACE event_log.h event_sources.h trace.h
  USES backup bus client election member outbox reshard serve shards stream)
component(member
  INTERFACE gossip_key_format.h gossip_key_rotation.h idle_sleep.h loop_lag_and_slow_node.h member.h
  USES backup client election engine inspect/event_log.h schedule serve shards stream/segment_handover.h)
component(outbox
  INTERFACE item.h outbox.h
  USES backup client/op.h schedule serve shards stream)
component(reshard
  INTERFACE reshard.h
  USES backup client member outbox serve shards)
component(schedule
  INTERFACE schedule.h
  USES backup client/op.h member serve shards stream)
component(serve
  INTERFACE direct_calls.h direct_read_gate.h direct_reads.h direct_writes.h hot_keys.h atomic_update.h post_commit_events.h
            load_leases_and_invalidation.h lock_floor.h maintenance.h memory_pressure.h min_in_sync.h producer_marks.h replica_reads.h scan.h serve.h
            expiry_barrier.h expiry_index.h shard_positions.h table_scan.h value_compression.h write_behind_backlog.h
            write_receipts.h
  USES backup client engine inspect/trace.h member outbox reshard schedule shards stream)
component(shards
  INTERFACE active_replicas.h free_space_report.h replicas.h
  USES backup client inspect/trace.h member serve stream)
component(stream
  INTERFACE append.h append_order.h deduplication.h group_requests.h segment_handover.h stream.h
  USES backup bus/subject_limits.h client inspect/event_log.h serve shards)

# The users of the core. The simulator and the tests are not listed, because they may include any header.
component(node DIRECTORY runtime/node
  USES backup/same_store_proof.h bus client context.h core.h election engine inspect/event_log.h member outbox reshard
       schedule serve stream)
component(cli DIRECTORY runtime/cli
  USES core.h inspect/event_log.h)
component(modules DIRECTORY modules
  USES engine/engine.h serve/post_commit_events.h)
