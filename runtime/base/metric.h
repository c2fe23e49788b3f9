/* A node's counters and gauges. An update costs one addition. The event loop writes the
 * metrics, and any thread may read them with relaxed atomics. */
#pragma once

#include <stdint.h>

/* X(symbol, "name", kind, "help") — names follow Prometheus: unit last, _total for counters. */
#define MYCO_METRICS(X)                                                                            \
    X(PEERS_CONNECTED, "mycorrizal_peers_connected", GAUGE, "open connections to peers")           \
    X(CERTIFICATE_EXPIRES, "mycorrizal_certificate_expires_seconds", GAUGE,                        \
        "Unix time at which this node's peer certificate expires, or 0 without TLS")               \
    X(CA_EXPIRES, "mycorrizal_ca_expires_seconds", GAUGE,                                          \
        "Unix time at which the CA of this node's certificate expires, or 0 without TLS")          \
    X(ADMIN_TOKEN_EXPIRES, "mycorrizal_admin_token_expires_seconds", GAUGE,                        \
        "Unix time at which admin.token expires, or 0 if the TLS directory has no such file")      \
    X(TLS_FILES_REJECTED, "mycorrizal_tls_files_rejected", GAUGE,                                  \
        "1 if the node rejected its new TLS files and still uses the previous ones")               \
    X(TLS_OPTIONAL, "mycorrizal_tls_optional", GAUGE,                                              \
        "1 if this node has a certificate but still accepts peers without TLS")                    \
    X(TLS_FAILURES, "mycorrizal_peer_tls_failures_total", COUNTER,                                 \
        "TLS handshakes with peers that failed")                                                   \
    X(KEY_FILE_STALE, "mycorrizal_gossip_key_file_stale", GAUGE,                                   \
        "1 if the gossip key file could not be updated with the current keys")                     \
    X(RELOADS, "mycorrizal_reloads_total", COUNTER,                                                \
        "configuration reloads, including failed ones")                                            \
    X(RELOAD_FAILED, "mycorrizal_reload_failed", GAUGE,                                            \
        "1 if the last configuration reload failed")                                               \
    X(RESTART_PENDING, "mycorrizal_restart_pending", GAUGE,                                        \
        "1 if the last reload found changes that need a restart")                                  \
    X(CRL_EXPIRES, "mycorrizal_crl_expires_seconds", GAUGE,                                        \
        "Unix time at which the certificate revocation list must be renewed, or 0 if there is no " \
        "list")                                                                                    \
    X(TLS_KEYS, "mycorrizal_tls_keys_renewed_total", COUNTER,                                      \
        "TLS session key renewals on open peer connections")                                       \
    X(FRAMES_IN, "mycorrizal_frames_received_total", COUNTER, "frames received from peers")        \
    X(FRAMES_OUT, "mycorrizal_frames_sent_total", COUNTER, "frames sent to peers")                 \
    X(BYTES_IN, "mycorrizal_received_bytes_total", COUNTER, "bytes received from peers")           \
    X(BYTES_OUT, "mycorrizal_sent_bytes_total", COUNTER, "bytes sent to peers")                    \
    X(FRAMES_REFUSED, "mycorrizal_frames_refused_total", COUNTER,                                  \
        "malformed frames received from peers or clients")                                         \
    X(STRANGERS_LATE, "mycorrizal_peer_strangers_late_total", COUNTER,                             \
        "peer connections closed because the handshake timed out")                                 \
    X(STRANGERS_CHATTY, "mycorrizal_peer_strangers_chatty_total", COUNTER,                         \
        "peer connections closed for sending too much data before the handshake")                  \
    X(STRANGERS_CROWDED, "mycorrizal_peer_strangers_crowded_total", COUNTER,                       \
        "peer connections rejected because too many were still unauthenticated")                   \
    X(ADMIN_LATE, "mycorrizal_admin_strangers_late_total", COUNTER,                                \
        "admin connections closed because the login timed out")                                    \
    X(ADMIN_CHATTY, "mycorrizal_admin_strangers_chatty_total", COUNTER,                            \
        "admin connections closed for sending too much data before the login")                     \
    X(ADMIN_CROWDED, "mycorrizal_admin_strangers_crowded_total", COUNTER,                          \
        "admin connections rejected because too many were still unauthenticated")                  \
    X(DESCRIPTOR_SHORTAGES, "mycorrizal_descriptor_shortages_total", COUNTER,                      \
        "connections that any listener of this process rejected or delayed for lack of file "      \
        "descriptors")                                                                             \
    X(QUEUE_FULL, "mycorrizal_peer_queue_full_total", COUNTER,                                     \
        "frames not sent because the send queue of a peer was full")                               \
    X(GOSSIP_REFUSED, "mycorrizal_gossip_refused_total", COUNTER, "gossip datagrams rejected")     \
    X(GOSSIP_UNSEALED, "mycorrizal_gossip_unsealed_total", COUNTER,                                \
        "unencrypted gossip datagrams dropped because this node requires encryption")              \
    X(GOSSIP_FOREIGN, "mycorrizal_gossip_foreign_total", COUNTER,                                  \
        "gossip datagrams that were corrupted or encrypted with an unknown key")                   \
    X(GOSSIP_REPLAYED, "mycorrizal_gossip_replayed_total", COUNTER,                                \
        "encrypted gossip datagrams dropped as replays")                                           \
    X(GOSSIP_BY_TCP, "mycorrizal_gossip_probes_by_tcp_total", COUNTER,                             \
        "failure-detection probes that succeeded over TCP but not over UDP")                       \
    X(FOREIGN_REFUSED, "mycorrizal_foreign_members_refused_total", COUNTER,                        \
        "gossip updates ignored because they came from another cluster with the same name")        \
    X(DISCOVERY_RUNS, "mycorrizal_discovery_runs_total", COUNTER, "queries to discovery sources")  \
    X(DISCOVERY_ERRORS, "mycorrizal_discovery_errors_total", COUNTER,                              \
        "failed queries to discovery sources")                                                     \
    X(MEMBERS_ALIVE, "mycorrizal_members_alive", GAUGE, "members that this node considers alive")  \
    X(MEMBERS_DEAD, "mycorrizal_members_dead", GAUGE,                                              \
        "members that are down, and have not left or been removed or replaced")                    \
    X(MEMBERS_DRAINING, "mycorrizal_members_draining", GAUGE,                                      \
        "members that are being drained or have been drained")                                     \
    X(DRAIN_COPIES, "mycorrizal_drain_copies", GAUGE,                                              \
        "shard replicas that are still stored on nodes being drained")                             \
    X(HYPHAE_STRANDED, "mycorrizal_hyphae_stranded", GAUGE,                                        \
        "durable shards whose in-sync replicas are all on nodes that are down")                    \
    X(RAFT_TERM, "mycorrizal_consensus_term", GAUGE, "current Raft term")                          \
    X(RAFT_COMMIT, "mycorrizal_consensus_commit_index", GAUGE,                                     \
        "index of the last committed Raft log entry")                                              \
    X(RAFT_PROPOSED, "mycorrizal_consensus_proposed_total", COUNTER,                               \
        "commands that this node appended to the Raft log as leader")                              \
    X(RAFT_BATCHES, "mycorrizal_consensus_batches_total", COUNTER,                                 \
        "batches of commands that this node appended to the Raft log")                             \
    X(SERVERS_REMOVED, "mycorrizal_consensus_servers_removed_total", COUNTER,                      \
        "dead nodes that this node removed from the consensus group while it was the leader")      \
    X(NAPS, "mycorrizal_naps_total", COUNTER,                                                      \
        "times that this node entered its low-CPU idle mode")                                      \
    X(LEASE_LOST, "mycorrizal_lease_lost_total", COUNTER,                                          \
        "number of times that this node lost its lease (its time-limited right to act as a "       \
        "leader, primary or lock holder)")                                                         \
    X(LEASE_MS, "mycorrizal_lease_ms", GAUGE,                                                      \
        "current duration of the lease, the time-limited right of a node to act as a leader or "   \
        "primary")                                                                                 \
    X(ELECTION_TIMEOUT, "mycorrizal_election_timeout_ms", GAUGE,                                   \
        "current election timeout, including measured latency and backoff")                        \
    X(ROUND_TRIP, "mycorrizal_round_trip_us", GAUGE, "round-trip time to the slowest peer")        \
    X(FSYNC, "mycorrizal_fsync_us", GAUGE, "median duration of the last five fsync calls")         \
    X(DISK_WAIT, "mycorrizal_disk_wait_ms", GAUGE, "age of the oldest unfinished disk write")      \
    X(DISK_HUNG, "mycorrizal_disk_hung", GAUGE,                                                    \
        "1 while this node avoids leader roles because its disk is not responding, otherwise 0")   \
    X(DISK_BELOW_RESERVE, "mycorrizal_disk_below_reserve", GAUGE,                                  \
        "1 while the free disk space is below disk_reserve, otherwise 0")                          \
    X(SCRUB_AGE, "mycorrizal_scrub_age_seconds", GAUGE,                                            \
        "time since the last complete scrub of this node's files, or else since its start")        \
    X(SCRUB_BYTES, "mycorrizal_scrub_bytes_total", COUNTER, "bytes that the scrub has read")       \
    X(SCRUB_DAMAGE_FOUND, "mycorrizal_scrub_damage_found_total", COUNTER,                          \
        "local files that the scrub found missing or corrupted")                                   \
    X(SCRUB_UNREPAIRED, "mycorrizal_scrub_unrepaired_files", GAUGE,                                \
        "damaged files of the journal and the consensus log that have not been replaced yet")      \
    X(DATA_FILES_LOST, "mycorrizal_data_files_lost", GAUGE,                                        \
        "1 if the journal or the consensus log was deleted or replaced while the node was "        \
        "running")                                                                                 \
    X(LOOP_LAG_P99, "mycorrizal_loop_lag_p99_ms", GAUGE, "event-loop lag, p99 over the last 10 s") \
    X(LOOP_LAG_MAX, "mycorrizal_loop_lag_max_ms", GAUGE,                                           \
        "maximum event-loop lag in the last 10 s")                                                 \
    X(SLOW, "mycorrizal_slow", GAUGE,                                                              \
        "1 while this node avoids leader roles because its event loop is running late, otherwise " \
        "0")                                                                                       \
    X(PAUSE, "mycorrizal_pause_ms", GAUGE,                                                         \
        "length of this node's recurring event-loop pauses, by which timeouts are extended")       \
    X(CONTROL_LOOPS_STALLED, "mycorrizal_control_loops_stalled", GAUGE,                            \
        "control loops on this node, such as placement or resharding, that make no progress")      \
    X(KEYS, "mycorrizal_keys", GAUGE, "keys for which this node is the primary")                   \
    X(DATA_BYTES, "mycorrizal_data_bytes", GAUGE,                                                  \
        "bytes of keys and values in all primaries and replicas on this node")                     \
    X(MEMORY_USED, "mycorrizal_memory_used_bytes", GAUGE,                                          \
        "bytes of memory that count against the node's memory limit")                              \
    X(MEMORY_LIMIT, "mycorrizal_memory_limit_bytes", GAUGE,                                        \
        "the node's memory limit in bytes, or 0 if there is none")                                 \
    X(MEMORY_FULL, "mycorrizal_memory_full", GAUGE,                                                \
        "1 while writes that add data are rejected because memory is nearly full")                 \
    X(MEMORY_REJECTED, "mycorrizal_memory_rejected_total", COUNTER,                                \
        "writes rejected because this node or a replica was near its memory limit")                \
    X(OPERATIONS_FAILED, "mycorrizal_operations_failed_total", COUNTER,                            \
        "operations that timed out, or failed for lack of a primary, memory or space")             \
    X(GETS, "mycorrizal_gets_total", COUNTER,                                                      \
        "key reads (gets) that this node served as the shard's primary")                           \
    X(GETS_ASKED, "mycorrizal_gets_asked_total", COUNTER,                                          \
        "reads that an application thread sent directly to another node, without going through "   \
        "this node's event loop")                                                                  \
    X(WRITES_DIRECT, "mycorrizal_direct_writes_total", COUNTER,                                    \
        "writes that an application thread applied to a local cache, or sent directly to another " \
        "node, without waiting for this node's event loop")                                        \
    X(READ_LEASES, "mycorrizal_read_leases", GAUGE,                                                \
        "replicas on this node that hold a read lease, and therefore answer gets")                 \
    X(NEAR_BYTES, "mycorrizal_near_bytes", GAUGE,                                                  \
        "bytes in this node's near cache, which holds values recently read from other nodes")      \
    X(WATCH_RESYNCS, "mycorrizal_watch_resyncs_total", COUNTER,                                    \
        "times that a watch on this node missed changes, and reported a resync")                   \
    X(COMPRESSION_IN, "mycorrizal_compression_in_bytes_total", COUNTER,                            \
        "uncompressed bytes that this node wrote, as primary, to septa (buckets) with "            \
        "compression")                                                                             \
    X(COMPRESSION_OUT, "mycorrizal_compression_out_bytes_total", COUNTER,                          \
        "compressed bytes that this node wrote, as primary, to septa (buckets) with compression")  \
    X(EVICTIONS, "mycorrizal_evictions_total", COUNTER, "entries evicted from full caches")        \
    X(PUTS, "mycorrizal_puts_total", COUNTER, "puts and deletes that this node served as primary") \
    X(STREAM_APPENDS, "mycorrizal_stream_appends_total", COUNTER,                                  \
        "messages that this node appended to stream partitions as primary")                        \
    X(STREAM_DROPS, "mycorrizal_stream_drops_total", COUNTER,                                      \
        "messages removed from streams by their age or size limits")                               \
    X(STREAM_ACKS, "mycorrizal_stream_acks_total", COUNTER, "messages acknowledged by consumers")  \
    X(STREAM_FAILURES, "mycorrizal_stream_failures_total", COUNTER,                                \
        "failed attempts by consumers to process a message")                                       \
    X(STREAM_DEAD, "mycorrizal_stream_dead_total", COUNTER,                                        \
        "messages that exhausted their retries and were dead-lettered or discarded")               \
    X(STREAM_MISSED, "mycorrizal_stream_missed_total", COUNTER,                                    \
        "messages that a stream dropped before a consumer group acknowledged them")                \
    X(STREAM_LAG, "mycorrizal_stream_lag", GAUGE,                                                  \
        "messages not yet acknowledged by a consumer group, in this node's primary partitions")    \
    X(STREAM_SEGMENTS, "mycorrizal_stream_segments_total", COUNTER,                                \
        "segments of old stream messages uploaded to the object store")                            \
    X(STREAM_FILE_BYTES, "mycorrizal_stream_file_bytes", GAUGE,                                    \
        "bytes of stream segment files on this node")                                              \
    X(STREAM_FILES_MISSING, "mycorrizal_stream_files_missing", GAUGE,                              \
        "stream segment files that this node lacks and is trying to fetch")                        \
    X(STREAM_FILES_STRANDED, "mycorrizal_stream_files_stranded", GAUGE,                            \
        "missing stream segment files that only an unreachable node may still have")               \
    X(STREAM_FILES_LOST, "mycorrizal_stream_files_lost", GAUGE,                                    \
        "stream segment files that neither this node, its peers nor the object store has")         \
    X(STREAM_COMPACTIONS, "mycorrizal_stream_compactions_total", COUNTER,                          \
        "times that this node rewrote sparse or small stream segments")                            \
    X(STREAM_LOADS, "mycorrizal_stream_loads_total", COUNTER,                                      \
        "segments of old stream messages that were read back from the object store")               \
    X(MESSAGES_LOST, "mycorrizal_messages_lost_total", COUNTER,                                    \
        "messages from peers that were lost when a connection broke")                              \
    X(CHANGES, "mycorrizal_changes_total", COUNTER,                                                \
        "increments, appends and similar updates that this node served as primary")                \
    X(COMMITS, "mycorrizal_commits_total", COUNTER,                                                \
        "transactions that this node served as the shard's primary")                               \
    X(MOVES, "mycorrizal_moves", GAUGE,                                                            \
        "shards that are being copied from this node to other nodes")                              \
    X(MOVED_BYTES, "mycorrizal_moved_bytes_total", COUNTER,                                        \
        "bytes copied to other nodes by rebalancing")                                              \
    X(PROCESSED, "mycorrizal_processed_total", COUNTER,                                            \
        "calls of entry processors (Lua functions that update a key) on this node")                \
    X(LOADS, "mycorrizal_loads_total", COUNTER,                                                    \
        "keys that were missing from the cache and were requested from the application's loader "  \
        "function (read-through)")                                                                 \
    X(OUTBOX_ITEMS, "mycorrizal_outbox_backlog", GAUGE,                                            \
        "messages and jobs of committed transactions in this node's primary shards that their "    \
        "stream or queue has not stored yet")                                                      \
    X(OUTBOX_BYTES, "mycorrizal_outbox_backlog_bytes", GAUGE,                                      \
        "size of the messages and jobs in the outboxes of this node's primary shards")             \
    X(OUTBOX_AGE_MS, "mycorrizal_outbox_backlog_age_ms", GAUGE,                                    \
        "age of the oldest message or job in the outboxes of this node's primary shards")          \
    X(OUTBOX_DELIVERED, "mycorrizal_outbox_delivered_total", COUNTER,                              \
        "messages and jobs that this node has moved from an outbox to their stream or queue")      \
    X(OUTBOX_REJECTED, "mycorrizal_outbox_rejected_total", COUNTER,                                \
        "transactions that were rejected because an outbox was full")                              \
    X(OUTBOX_DISCARDED, "mycorrizal_outbox_discarded_total", COUNTER,                              \
        "messages and jobs that were discarded from an outbox, or deleted with their septum")      \
    X(WRITE_BEHIND_CHANGES, "mycorrizal_write_behind_backlog", GAUGE,                              \
        "changes in this node's primary shards that are still queued for writing to an external "  \
        "database (write-behind)")                                                                 \
    X(WRITE_BEHIND_AGE_MS, "mycorrizal_write_behind_backlog_age_ms", GAUGE,                        \
        "age of the oldest change that is still queued for writing to an external database "       \
        "(write-behind)")                                                                          \
    X(JOURNAL_BYTES, "mycorrizal_journal_bytes_total", COUNTER, "bytes appended to the journal")   \
    X(JOURNAL_SYNCS, "mycorrizal_journal_syncs_total", COUNTER,                                    \
        "group commits (batched disk writes) of the journal")                                      \
    X(SHARDS_COMPARING, "mycorrizal_shards_comparing", GAUGE,                                      \
        "shard replicas on this node that wait, after a restart, to be checked against the other " \
        "replicas for lost writes")                                                                \
    X(SHARDS_INCOMPLETE, "mycorrizal_shards_incomplete", GAUGE,                                    \
        "primary shards on this node that are missing writes already acknowledged to clients")     \
    X(PUBLISHED, "mycorrizal_published_total", COUNTER, "messages published on this node")         \
    X(DELIVERED, "mycorrizal_delivered_total", COUNTER,                                            \
        "messages delivered to subscribers on this node")                                          \
    X(MESSAGES_FENCED, "mycorrizal_messages_fenced_total", COUNTER,                                \
        "messages dropped on this node because their fencing token was stale")                     \
    X(MESSAGES_REPEATED, "mycorrizal_messages_repeated_total", COUNTER,                            \
        "duplicate messages dropped on this node because their ID was already seen")               \
    X(JOBS_WAITING, "mycorrizal_jobs_waiting", GAUGE,                                              \
        "waiting jobs in the queues that this node serves")                                        \
    X(JOBS_DEAD, "mycorrizal_jobs_dead", GAUGE,                                                    \
        "jobs that exhausted their retries, in the queues that this node serves")                  \
    X(SCHEDULES_BLOCKED, "mycorrizal_schedules_blocked", GAUGE,                                    \
        "schedules that this node serves and cannot fire, for example without their time zone")    \
    X(TIMED_REJECTED, "mycorrizal_timed_rejected", GAUGE,                                          \
        "1 while a stream, queue or subscriber rejects a due delayed or scheduled item here")      \
    X(TIMED_PUBLISHED, "mycorrizal_timed_published_total", COUNTER,                                \
        "delayed and scheduled messages published by this node")                                   \
    X(FENCED, "mycorrizal_fenced_total", COUNTER,                                                  \
        "operations and messages rejected because their fencing token was stale")                  \
    X(LOCKS_LOST, "mycorrizal_locks_lost_total", COUNTER,                                          \
        "locks that this node lost because its lease expired")                                     \
    X(DROPPED, "mycorrizal_dropped_total", COUNTER,                                                \
        "messages that a subscriber missed because it, or its node, was too slow")                 \
    X(PUBLISH_HELD, "mycorrizal_publish_held_total", COUNTER,                                      \
        "publishes rejected or delayed because a subscriber's buffer was full")                    \
    X(SUBSCRIBERS_ENDED, "mycorrizal_slow_subscribers_ended_total", COUNTER,                       \
        "subscriptions closed because the subscriber was too slow")                                \
    X(STORE_PUTS, "mycorrizal_store_puts_total", COUNTER, "objects written to the object store")   \
    X(STORE_ERRORS, "mycorrizal_store_errors_total", COUNTER,                                      \
        "failed requests to the object store")                                                     \
    X(STORE_UNREACHABLE, "mycorrizal_store_unreachable", GAUGE,                                    \
        "1 while this node's requests to the object store fail")                                   \
    X(STORE_MISMATCH, "mycorrizal_store_mismatch", GAUGE,                                          \
        "1 until this node has verified that it uses the same object store and encryption key as " \
        "the cluster")                                                                             \
    X(STORE_TAKEN_OVER, "mycorrizal_store_taken_over", GAUGE,                                      \
        "1 while the object store belongs to another cluster")                                     \
    X(STORE_REJECTED, "mycorrizal_store_rejected_nodes", GAUGE,                                    \
        "nodes that this node recently rejected because they had the wrong object store or store " \
        "key")                                                                                     \
    X(STORE_LOADS_FAILING, "mycorrizal_store_loads_failing", GAUGE,                                \
        "shards that this node currently cannot load from the object store")                       \
    X(STORE_HELD, "mycorrizal_store_held", GAUGE,                                                  \
        "writes on this node that are waiting for their upload to the object store")               \
    X(STORE_BEHIND_BYTES, "mycorrizal_store_behind_bytes", GAUGE,                                  \
        "bytes committed in this node's primary shards that are not backed up yet")                \
    X(STORE_BEHIND_MS, "mycorrizal_store_behind_ms", GAUGE,                                        \
        "age of the oldest committed write that is not backed up yet")                             \
    X(STORE_OVERDUE_MS, "mycorrizal_store_overdue_ms", GAUGE,                                      \
        "how long an upload has been overdue, by the schedule of the persistence policy")          \
    X(STORE_ORPHANS, "mycorrizal_store_orphans_total", COUNTER,                                    \
        "unused objects deleted from the object store because no backup manifest referred to "     \
        "them")                                                                                    \
    X(STORE_REQUEST_MS, "mycorrizal_store_request_ms", GAUGE,                                      \
        "latency of object store requests, measured on the node that coordinates backups")         \
    X(BACKUP_CHECK_FAILING, "mycorrizal_backup_check_failing", GAUGE,                              \
        "1 if this node's last check of the backup could not finish")                              \
    X(S3_REQUESTS, "mycorrizal_store_s3_requests_total", COUNTER,                                  \
        "HTTP requests to S3, including retries")                                                  \
    X(S3_SENT_BYTES, "mycorrizal_store_s3_sent_bytes_total", COUNTER,                              \
        "bytes sent in the bodies of S3 requests")                                                 \
    X(BACKUP_DAMAGE_FOUND, "mycorrizal_backup_damage_found_total", COUNTER,                        \
        "objects of the newest backup found missing or corrupted")                                 \
    X(BACKUP_DAMAGED, "mycorrizal_backup_damaged_objects", GAUGE,                                  \
        "damaged backup objects that have not been uploaded again yet")                            \
    X(BACKUP_HISTORY_LOST, "mycorrizal_backup_history_lost_objects", GAUGE,                        \
        "backup objects that were found to be lost since the last full backup")                    \
    X(BACKUP_SEGMENTS_LOST, "mycorrizal_backup_lost_segments", GAUGE,                              \
        "missing or corrupted segments of archived stream messages, in the partitions for which "  \
        "this node is the primary")                                                                \
    X(BACKUP_UNDELETED, "mycorrizal_backup_undeleted_objects", GAUGE,                              \
        "expired objects that could not be deleted")                                               \
    X(BACKUP_HISTORY_OBJECTS, "mycorrizal_backup_history_objects", GAUGE,                          \
        "backup objects that are retained only for older restore points")                          \
    X(BACKUP_RESTORE_POINTS, "mycorrizal_backup_restore_points", GAUGE,                            \
        "restore points in the object store")                                                      \
    X(MANIFESTS, "mycorrizal_store_manifests_total", COUNTER, "backup manifests written")          \
    X(EVENTS_MEMBER, "mycorrizal_events_member_total", COUNTER, "membership events")               \
    X(EVENTS_ELECTION, "mycorrizal_events_election_total", COUNTER, "election events")             \
    X(EVENTS_CONSENSUS, "mycorrizal_events_consensus_total", COUNTER, "consensus group events")    \
    X(EVENTS_LEASE, "mycorrizal_events_lease_total", COUNTER,                                      \
        "cluster events recorded about node leases and event-loop lag")                            \
    X(EVENTS_HYPHA, "mycorrizal_events_hypha_total", COUNTER,                                      \
        "cluster events recorded about changes to shards and their primaries")                     \
    X(EVENTS_CLUSTER, "mycorrizal_events_cluster_total", COUNTER,                                  \
        "cluster events recorded about changes to septa (buckets), policies, features and gossip " \
        "keys")                                                                                    \
    X(EVENTS_WORKFLOW, "mycorrizal_events_workflow_total", COUNTER, "workflow events")             \
    X(EVENTS_MODULE, "mycorrizal_events_module_total", COUNTER, "events of scripts and modules")   \
    X(MODULE_FAILURES, "mycorrizal_module_failures_total", COUNTER,                                \
        "failures of scripts and modules, including failed reloads")                               \
    X(MODULES_FAILING, "mycorrizal_modules_failing", GAUGE,                                        \
        "scripts and modules that have failed, could not be reloaded, or were restarted after a "  \
        "failure in the last minute")                                                              \
    X(LUA_ERRORS, "mycorrizal_lua_errors_total", COUNTER, "errors raised in Lua tasks")            \
    X(LUA_ABORTS, "mycorrizal_lua_aborts_total", COUNTER,                                          \
        "times that Lua code was aborted because it blocked the event loop")                       \
    X(LUA_OUT_OF_MEMORY, "mycorrizal_lua_out_of_memory_total", COUNTER,                            \
        "errors raised because the node's Lua state reached its memory limit")                     \
    X(POLICY_REFUSED, "mycorrizal_policy_refused_total", COUNTER,                                  \
        "policy results rejected as invalid")                                                      \
    X(PLACEMENT_BLOCKED, "mycorrizal_placement_blocked_shards", GAUGE,                             \
        "shards that cannot be assigned to a node because a placement policy with fail_closed "    \
        "fails or allows none (reported by the Raft leader)")                                      \
    X(POLICY_FAILED, "mycorrizal_policy_failed_total", COUNTER,                                    \
        "policies that failed at run time and were rolled back")                                   \
    X(PEERS_OVER_HUBS, "mycorrizal_peers_over_hubs", GAUGE,                                        \
        "peers reached through other nodes instead of a direct connection")                        \
    X(LINKS_BROKEN, "mycorrizal_links_broken", GAUGE,                                              \
        "live peers to which this node cannot keep a direct connection")                           \
    X(RELAYED_MESSAGES, "mycorrizal_relayed_messages_total", COUNTER,                              \
        "messages relayed for other nodes")                                                        \
    X(RELAYED_BYTES, "mycorrizal_relayed_bytes_total", COUNTER, "bytes relayed for other nodes")   \
    X(RELAY_DROPPED, "mycorrizal_relay_dropped_total", COUNTER,                                    \
        "relayed messages dropped because they could not be forwarded")                            \
    X(ROUTE_RESETS, "mycorrizal_route_resets_total", COUNTER,                                      \
        "connections relayed through hub nodes that broke and were re-established")

enum myco_metric {
#define X(symbol, name, kind, help) MYCO_METRIC_##symbol,
    MYCO_METRICS(X)
#undef X
        MYCO_METRIC_COUNT
};

struct myco_metrics {
    uint64_t values[MYCO_METRIC_COUNT];
};

#define MYCO_METRIC_ADD(metrics, symbol, n)                                                        \
    ((void)__atomic_fetch_add(&(metrics)->values[MYCO_METRIC_##symbol], (n), __ATOMIC_RELAXED))
#define MYCO_METRIC_SET(metrics, symbol, n)                                                        \
    __atomic_store_n(&(metrics)->values[MYCO_METRIC_##symbol], (uint64_t)(n), __ATOMIC_RELAXED)

const char *myco_metric_name(int metric);
const char *myco_metric_help(int metric);
const char *myco_metric_kind_name(int metric); /* "counter" or "gauge" */
