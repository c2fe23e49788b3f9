/* Counters, gauges and histograms of one node, by static tables: a metric costs one add.
 * Written by the loop thread; read by any (relaxed). */
#ifndef MYCO_BASE_METRIC_H
#define MYCO_BASE_METRIC_H

#include <stdint.h>

/* X(symbol, "name", kind, "help") — names follow Prometheus: unit last, _total for counters. */
#define MYCO_METRICS(X)                                                                            \
    X(PEERS_CONNECTED, "mycorrizal_peers_connected", GAUGE, "peer connections that are up")        \
    X(CERTIFICATE_EXPIRES, "mycorrizal_certificate_expires_seconds", GAUGE,                        \
        "when this node's certificate for peers ends, as Unix time; 0: no TLS")                    \
    X(CA_EXPIRES, "mycorrizal_ca_expires_seconds", GAUGE,                                          \
        "when the CA that signed this node's certificate expires, as Unix time; 0: no TLS")        \
    X(ADMIN_TOKEN_EXPIRES, "mycorrizal_admin_token_expires_seconds", GAUGE,                        \
        "when admin.token in the TLS directory expires, as Unix time; 0: there is none")           \
    X(TLS_FILES_REJECTED, "mycorrizal_tls_files_rejected", GAUGE,                                  \
        "1 if the files in the TLS directory were rejected and the previous ones are in use")      \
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
        "when the list of revoked certificates is to be renewed, as Unix time; 0: there is none")  \
    X(TLS_KEYS, "mycorrizal_tls_keys_renewed_total", COUNTER,                                      \
        "keys that were renewed while a connection to a peer stood")                               \
    X(FRAMES_IN, "mycorrizal_frames_received_total", COUNTER, "frames received from peers")        \
    X(FRAMES_OUT, "mycorrizal_frames_sent_total", COUNTER, "frames sent to peers")                 \
    X(BYTES_IN, "mycorrizal_received_bytes_total", COUNTER, "bytes received from peers")           \
    X(BYTES_OUT, "mycorrizal_sent_bytes_total", COUNTER, "bytes sent to peers")                    \
    X(FRAMES_REFUSED, "mycorrizal_frames_refused_total", COUNTER, "garbage from peers or clients") \
    X(STRANGERS_LATE, "mycorrizal_peer_strangers_late_total", COUNTER,                             \
        "connections to the peers' port that did not say in time who they are")                    \
    X(STRANGERS_CHATTY, "mycorrizal_peer_strangers_chatty_total", COUNTER,                         \
        "the same that sent too much before they said it")                                         \
    X(STRANGERS_CROWDED, "mycorrizal_peer_strangers_crowded_total", COUNTER,                       \
        "the same that were too many, of one address or in all")                                   \
    X(ADMIN_LATE, "mycorrizal_admin_strangers_late_total", COUNTER,                                \
        "connections to the admin port that did not log in in time")                               \
    X(ADMIN_CHATTY, "mycorrizal_admin_strangers_chatty_total", COUNTER,                            \
        "the same that sent too much before they did")                                             \
    X(ADMIN_CROWDED, "mycorrizal_admin_strangers_crowded_total", COUNTER,                          \
        "the same that were too many, of one address or in all")                                   \
    X(QUEUE_FULL, "mycorrizal_peer_queue_full_total", COUNTER, "frames refused: lane full")        \
    X(GOSSIP_REFUSED, "mycorrizal_gossip_refused_total", COUNTER, "gossip datagrams refused")      \
    X(GOSSIP_UNSEALED, "mycorrizal_gossip_unsealed_total", COUNTER,                                \
        "gossip in clear that was dropped: this node has a key")                                   \
    X(GOSSIP_FOREIGN, "mycorrizal_gossip_foreign_total", COUNTER,                                  \
        "gossip sealed by a key that this node does not have, or damaged")                         \
    X(GOSSIP_REPLAYED, "mycorrizal_gossip_replayed_total", COUNTER,                                \
        "sealed gossip that came a second time")                                                   \
    X(GOSSIP_BY_TCP, "mycorrizal_gossip_probes_by_tcp_total", COUNTER,                             \
        "probes that only a connection answered, not UDP")                                         \
    X(FOREIGN_REFUSED, "mycorrizal_foreign_members_refused_total", COUNTER,                        \
        "words about members of another cluster of the same name")                                 \
    X(DISCOVERY_RUNS, "mycorrizal_discovery_runs_total", COUNTER, "times a source was asked")      \
    X(DISCOVERY_ERRORS, "mycorrizal_discovery_errors_total", COUNTER,                              \
        "times a source of discovery failed")                                                      \
    X(MEMBERS_ALIVE, "mycorrizal_members_alive", GAUGE, "members believed alive")                  \
    X(MEMBERS_DEAD, "mycorrizal_members_dead", GAUGE,                                              \
        "members that are down, and have not left or been removed or replaced")                    \
    X(MEMBERS_DRAINING, "mycorrizal_members_draining", GAUGE,                                      \
        "members that are being drained or have been drained")                                     \
    X(DRAIN_COPIES, "mycorrizal_drain_copies", GAUGE, "copies that draining members still hold")   \
    X(HYPHAE_STRANDED, "mycorrizal_hyphae_stranded", GAUGE,                                        \
        "durable hyphae whose in-sync copies are all on nodes that are down")                      \
    X(RAFT_TERM, "mycorrizal_consensus_term", GAUGE, "current term")                               \
    X(RAFT_COMMIT, "mycorrizal_consensus_commit_index", GAUGE, "commit index")                     \
    X(RAFT_PROPOSED, "mycorrizal_consensus_proposed_total", COUNTER,                               \
        "commands this node put into the log as leader")                                           \
    X(RAFT_BATCHES, "mycorrizal_consensus_batches_total", COUNTER,                                 \
        "appends they went in: proposed by batches is how many go together")                       \
    X(SERVERS_REMOVED, "mycorrizal_consensus_servers_removed_total", COUNTER,                      \
        "dead servers this node took out of the group as leader")                                  \
    X(NAPS, "mycorrizal_naps_total", COUNTER, "naps that this node began, as nothing happened")    \
    X(LEASE_LOST, "mycorrizal_lease_lost_total", COUNTER,                                          \
        "leases that ran out while we held something")                                             \
    X(LEASE_MS, "mycorrizal_lease_ms", GAUGE, "current length of a node lease")                    \
    X(ELECTION_TIMEOUT, "mycorrizal_election_timeout_ms", GAUGE,                                   \
        "current election timeout, including measured latency and backoff")                        \
    X(ROUND_TRIP, "mycorrizal_round_trip_us", GAUGE, "round-trip time to the slowest peer")        \
    X(FSYNC, "mycorrizal_fsync_us", GAUGE, "median duration of the last five fsync calls")         \
    X(DISK_WAIT, "mycorrizal_disk_wait_ms", GAUGE, "age of the oldest unfinished disk write")      \
    X(DISK_HUNG, "mycorrizal_disk_hung", GAUGE,                                                    \
        "1 while this node leaves leadership to others because its disk hangs")                    \
    X(LOOP_LAG_P99, "mycorrizal_loop_lag_p99_ms", GAUGE,                                           \
        "how late the loop was, p99 of the last 10 s")                                             \
    X(LOOP_LAG_MAX, "mycorrizal_loop_lag_max_ms", GAUGE,                                           \
        "how late the loop was at most, in the last 10 s")                                         \
    X(SLOW, "mycorrizal_slow", GAUGE, "1: the loop is late, and others lead instead")              \
    X(KEYS, "mycorrizal_keys", GAUGE, "keys this node is primary of")                              \
    X(DATA_BYTES, "mycorrizal_data_bytes", GAUGE,                                                  \
        "keys and values of all primaries and replicas here")                                      \
    X(MEMORY_USED, "mycorrizal_memory_used_bytes", GAUGE, "memory that counts against the limit")  \
    X(MEMORY_LIMIT, "mycorrizal_memory_limit_bytes", GAUGE, "the memory limit; 0: none")           \
    X(MEMORY_FULL, "mycorrizal_memory_full", GAUGE,                                                \
        "1: near the memory limit, writes that add data are rejected")                             \
    X(MEMORY_REJECTED, "mycorrizal_memory_rejected_total", COUNTER,                                \
        "writes rejected because this node or a replica was near its memory limit")                \
    X(OPERATIONS_FAILED, "mycorrizal_operations_failed_total", COUNTER,                            \
        "operations that timed out, or failed for lack of a primary, memory or space")             \
    X(GETS, "mycorrizal_gets_total", COUNTER, "gets served as primary")                            \
    X(GETS_ASKED, "mycorrizal_gets_asked_total", COUNTER,                                          \
        "gets that the caller's own thread asked of another node, past the loop")                  \
    X(NEAR_BYTES, "mycorrizal_near_bytes", GAUGE, "kept near of what other nodes lead")            \
    X(COMPRESSION_IN, "mycorrizal_compression_in_bytes_total", COUNTER,                            \
        "bytes of values written to septa with compression, as primary")                           \
    X(COMPRESSION_OUT, "mycorrizal_compression_out_bytes_total", COUNTER,                          \
        "what was stored of them: in by out is the ratio")                                         \
    X(EVICTIONS, "mycorrizal_evictions_total", COUNTER, "entries that full caches dropped")        \
    X(PUTS, "mycorrizal_puts_total", COUNTER, "puts and deletes served as primary")                \
    X(STREAM_APPENDS, "mycorrizal_stream_appends_total", COUNTER,                                  \
        "messages appended to streams by their primaries here")                                    \
    X(STREAM_DROPS, "mycorrizal_stream_drops_total", COUNTER,                                      \
        "messages that streams keep no longer: too old, or too many")                              \
    X(STREAM_ACKS, "mycorrizal_stream_acks_total", COUNTER, "messages settled by consumers")       \
    X(STREAM_FAILURES, "mycorrizal_stream_failures_total", COUNTER,                                \
        "attempts of consumers that failed: messages to be given again")                           \
    X(STREAM_DEAD, "mycorrizal_stream_dead_total", COUNTER,                                        \
        "messages that failed too often: put into a stream of dead letters, or given up")          \
    X(STREAM_MISSED, "mycorrizal_stream_missed_total", COUNTER,                                    \
        "messages that a stream dropped before a group had settled them")                          \
    X(STREAM_LAG, "mycorrizal_stream_lag", GAUGE,                                                  \
        "messages that groups have not settled, of primaries here")                                \
    X(STREAM_SEGMENTS, "mycorrizal_stream_segments_total", COUNTER,                                \
        "segments of old messages that were put into the object store")                            \
    X(STREAM_LOADS, "mycorrizal_stream_loads_total", COUNTER,                                      \
        "segments that were read from the object store, for consumers and replays")                \
    X(MESSAGES_LOST, "mycorrizal_messages_lost_total", COUNTER,                                    \
        "messages of others that were lost with a connection; subscribers are told")               \
    X(CHANGES, "mycorrizal_changes_total", COUNTER,                                                \
        "counters, appends and such served as primary")                                            \
    X(COMMITS, "mycorrizal_commits_total", COUNTER, "transactions served as primary")              \
    X(MOVES, "mycorrizal_moves", GAUGE, "hyphae that are being copied from here to new holders")   \
    X(MOVED_BYTES, "mycorrizal_moved_bytes_total", COUNTER, "bytes copied to new holders")         \
    X(PROCESSED, "mycorrizal_processed_total", COUNTER, "entry processors run as primary")         \
    X(LOADS, "mycorrizal_loads_total", COUNTER, "keys that the host was asked to load")            \
    X(JOURNAL_BYTES, "mycorrizal_journal_bytes_total", COUNTER, "bytes appended to the journal")   \
    X(JOURNAL_SYNCS, "mycorrizal_journal_syncs_total", COUNTER, "group commits of the journal")    \
    X(SHARDS_COMPARING, "mycorrizal_shards_comparing", GAUGE,                                      \
        "shards whose primary, this node, waits to compare replicas after a restart")              \
    X(SHARDS_INCOMPLETE, "mycorrizal_shards_incomplete", GAUGE,                                    \
        "shards whose primary, this node, found that acknowledged writes are missing")             \
    X(PUBLISHED, "mycorrizal_published_total", COUNTER, "messages published here")                 \
    X(DELIVERED, "mycorrizal_delivered_total", COUNTER, "messages delivered to subscribers here")  \
    X(MESSAGES_FENCED, "mycorrizal_messages_fenced_total", COUNTER,                                \
        "messages dropped here because a newer epoch of their fence was known")                    \
    X(MESSAGES_REPEATED, "mycorrizal_messages_repeated_total", COUNTER,                            \
        "messages not handed over here because their id was seen before")                          \
    X(JOBS_WAITING, "mycorrizal_jobs_waiting", GAUGE, "jobs that wait, of queues served here")     \
    X(JOBS_DEAD, "mycorrizal_jobs_dead", GAUGE,                                                    \
        "jobs that failed for the last time, of queues served here")                               \
    X(TIMED_PUBLISHED, "mycorrizal_timed_published_total", COUNTER,                                \
        "delayed messages and instants of schedules that were published here")                     \
    X(FENCED, "mycorrizal_fenced_total", COUNTER,                                                  \
        "operations and messages refused because a newer epoch was known")                         \
    X(LOCKS_LOST, "mycorrizal_locks_lost_total", COUNTER,                                          \
        "locks that this node held when its lease ran out")                                        \
    X(DROPPED, "mycorrizal_dropped_total", COUNTER,                                                \
        "messages that a subscriber missed because it, or its node, was too slow")                 \
    X(PUBLISH_HELD, "mycorrizal_publish_held_total", COUNTER,                                      \
        "publishes refused or delayed: a subscriber had no room")                                  \
    X(SUBSCRIBERS_ENDED, "mycorrizal_slow_subscribers_ended_total", COUNTER,                       \
        "subscriptions ended because they were too slow")                                          \
    X(STORE_PUTS, "mycorrizal_store_puts_total", COUNTER, "objects written to the object store")   \
    X(STORE_ERRORS, "mycorrizal_store_errors_total", COUNTER, "requests the object store failed")  \
    X(STORE_UNREACHABLE, "mycorrizal_store_unreachable", GAUGE,                                    \
        "1 while this node's requests to the object store fail")                                   \
    X(STORE_MISMATCH, "mycorrizal_store_mismatch", GAUGE,                                          \
        "1 while this node cannot prove that it has the cluster's store and key")                  \
    X(STORE_TAKEN_OVER, "mycorrizal_store_taken_over", GAUGE,                                      \
        "1 while the object store belongs to another cluster")                                     \
    X(STORE_REJECTED, "mycorrizal_store_rejected_nodes", GAUGE,                                    \
        "nodes that this node recently rejected for a wrong store or key")                         \
    X(STORE_LOADS_FAILING, "mycorrizal_store_loads_failing", GAUGE,                                \
        "shards that this node fails to load from the object store")                               \
    X(STORE_HELD, "mycorrizal_store_held", GAUGE,                                                  \
        "acknowledgements that wait for the object store here")                                    \
    X(STORE_BEHIND_BYTES, "mycorrizal_store_behind_bytes", GAUGE,                                  \
        "bytes committed in hyphae that are primary here, and not in the manifest")                \
    X(STORE_BEHIND_MS, "mycorrizal_store_behind_ms", GAUGE, "age of the oldest of them")           \
    X(STORE_ORPHANS, "mycorrizal_store_orphans_total", COUNTER,                                    \
        "objects deleted that no manifest ever named")                                             \
    X(STORE_REQUEST_MS, "mycorrizal_store_request_ms", GAUGE,                                      \
        "latency of the object store, at the leader of mycel")                                     \
    X(BACKUP_CHECK_FAILING, "mycorrizal_backup_check_failing", GAUGE,                              \
        "1 if this node's last check of the backup could not finish")                              \
    X(S3_REQUESTS, "mycorrizal_store_s3_requests_total", COUNTER,                                  \
        "HTTP requests to S3, including retries")                                                  \
    X(S3_SENT_BYTES, "mycorrizal_store_s3_sent_bytes_total", COUNTER,                              \
        "bytes in the bodies of those requests")                                                   \
    X(BACKUP_DAMAGE_FOUND, "mycorrizal_backup_damage_found_total", COUNTER,                        \
        "objects of the newest backup found missing or corrupted")                                 \
    X(BACKUP_DAMAGED, "mycorrizal_backup_damaged_objects", GAUGE,                                  \
        "damaged data objects that are not replaced yet")                                          \
    X(BACKUP_HISTORY_LOST, "mycorrizal_backup_history_lost_objects", GAUGE,                        \
        "objects of restore points found lost since the last full backup")                         \
    X(BACKUP_SEGMENTS_LOST, "mycorrizal_backup_lost_segments", GAUGE,                              \
        "missing or corrupted segments of streams that are primary here")                          \
    X(BACKUP_UNDELETED, "mycorrizal_backup_undeleted_objects", GAUGE,                              \
        "expired objects that could not be deleted")                                               \
    X(BACKUP_HISTORY_OBJECTS, "mycorrizal_backup_history_objects", GAUGE,                          \
        "objects that only older restore points need")                                             \
    X(BACKUP_RESTORE_POINTS, "mycorrizal_backup_restore_points", GAUGE,                            \
        "restore points in the object store")                                                      \
    X(MANIFESTS, "mycorrizal_store_manifests_total", COUNTER, "manifests written")                 \
    X(EVENTS_MEMBER, "mycorrizal_events_member_total", COUNTER, "events of members")               \
    X(EVENTS_ELECTION, "mycorrizal_events_election_total", COUNTER, "events of elections")         \
    X(EVENTS_CONSENSUS, "mycorrizal_events_consensus_total", COUNTER,                              \
        "events of the consensus group")                                                           \
    X(EVENTS_LEASE, "mycorrizal_events_lease_total", COUNTER, "events of a node's lease and loop") \
    X(EVENTS_HYPHA, "mycorrizal_events_hypha_total", COUNTER, "events of primaries that moved")    \
    X(EVENTS_CLUSTER, "mycorrizal_events_cluster_total", COUNTER,                                  \
        "events of septa, policies, features, keys")                                               \
    X(EVENTS_WORKFLOW, "mycorrizal_events_workflow_total", COUNTER, "events of workflows")         \
    X(LUA_ERRORS, "mycorrizal_lua_errors_total", COUNTER, "errors raised in Lua tasks")            \
    X(POLICY_REFUSED, "mycorrizal_policy_refused_total", COUNTER, "policy answers refused")        \
    X(POLICY_FAILED, "mycorrizal_policy_failed_total", COUNTER,                                    \
        "policies that failed when they were asked, and were taken back by the cluster")           \
    X(PEERS_OVER_HUBS, "mycorrizal_peers_over_hubs", GAUGE, "peers reached over hubs")             \
    X(RELAYED_MESSAGES, "mycorrizal_relayed_messages_total", COUNTER,                              \
        "messages of others passed on")                                                            \
    X(RELAYED_BYTES, "mycorrizal_relayed_bytes_total", COUNTER, "bytes of others passed on")       \
    X(RELAY_DROPPED, "mycorrizal_relay_dropped_total", COUNTER,                                    \
        "relayed messages that had no way on; their senders are told")                             \
    X(ROUTE_RESETS, "mycorrizal_route_resets_total", COUNTER,                                      \
        "sessions over hubs that broke and began anew")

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
const char *myco_metric_kind(int metric); /* "counter" or "gauge" */

/* A histogram of durations with about 6 % resolution: 16 linear steps in each power of two. */
#define MYCO_HISTOGRAM_BUCKETS (64 * 16)
struct myco_histogram {
    uint64_t count, sum, max;
    uint32_t buckets[MYCO_HISTOGRAM_BUCKETS];
};
void myco_histogram_add(struct myco_histogram *histogram, uint64_t value);
/* Upper bound. */
uint64_t myco_histogram_quantile(const struct myco_histogram *histogram, double quantile);

#endif
