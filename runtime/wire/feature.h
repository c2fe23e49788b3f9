/* Features: what nodes of one version can do and those of the version before it can't. One list,
 * one bit each; numbers are for ever.
 *
 * A node announces what its build has: in the handshake to each peer, and in its JOIN to the
 * cluster. Two uses follow:
 *
 *   - to a peer goes only a message that the peer announced it knows: core_peer_has(), and the
 *     column `feature` of wire/message.h;
 *   - into the log goes only a command that every member knows: the consensus leader logs FEATURES
 *     once each member that has not left has a bit, and from then on it is active, for ever
 *     (myco_state_feature(), and the column `feature` of consensus/state/state.h). A node without
 *     an active feature can't join any more: it would not understand the log.
 *
 * So a cluster is upgraded by starting one node after the other anew. A feature that is built gets
 * `built` 1, and is announced; the others only reserve their bit. */
#ifndef MYCO_WIRE_FEATURE_H
#define MYCO_WIRE_FEATURE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* X(symbol, bit, built, "name", "what it is") */
#define MYCO_FEATURES(X)                                                                           \
    X(FEATURES, 0, 1, "features",                                                                  \
        "negotiation of features, which are stored in snapshots (format 2)")                       \
    X(TAIL, 1, 1, "tail", "non-voting nodes receive the consensus log from a neighbouring node")   \
    X(RELAY, 2, 1, "relay", "relaying of messages through hub nodes")                              \
    X(FENCES, 3, 1, "fences", "fencing tokens for septa and subjects")                             \
    X(LOCKS, 4, 1, "locks", "distributed locks")                                                   \
    X(KEYRING, 5, 1, "keyring", "gossip encryption keys and key rotation")                         \
    X(PUSH_PULL, 6, 1, "push_pull",                                                                \
        "gossip over TCP: full member lists, and probes when UDP fails")                           \
    X(EVENTS, 7, 0, "events", "cluster events")                                                    \
    X(CAMPAIGN_OPTIONS, 8, 1, "campaign_options", "options for election candidates")               \
    X(BARRIER_READ, 9, 0, "barrier_read", "linearizable reads of the replicated state")            \
    X(REMOVAL, 10, 1, "removal", "permanent removal of members")                                   \
    X(ACCEPT_LOSS, 11, 1, "accept_loss", "an operator can accept the loss of a shard's data")      \
    X(OPERATIONS, 12, 1, "operations",                                                             \
        "counters, appends, batches and other operations on the primary")                          \
    X(TOPIC_FENCES, 13, 1, "topic_fences", "fencing tokens on published messages")                 \
    X(OBJECT_LEVEL, 14, 1, "object_level",                                                         \
        "septa that acknowledge a write once it is in the object store")                           \
    X(CACHE_FORGET, 16, 1, "cache_forget",                                                         \
        "a cache shard restarts empty when all its replicas are lost")                             \
    X(SEPTUM_OPTIONS, 20, 1, "septum_options",                                                     \
        "septum limits, and changing the options of a septum")                                     \
    X(GROUPS, 21, 1, "groups", "transactions: several writes to one shard in one record")          \
    X(PROCESSORS, 22, 1, "processors",                                                             \
        "entry processors: named Lua functions that update a value on its primary")                \
    X(STREAMS, 34, 1, "streams", "durable streams and their consumers")                            \
    X(STREAM_FENCES, 35, 1, "stream_fences",                                                       \
        "fencing tokens for streams, delayed messages, schedules and jobs")                        \
    X(TIERS, 47, 1, "tiers", "tiered storage of old stream messages in the object store")          \
    X(KEYED, 48, 1, "keyed", "streams that are partitioned and ordered by a token of the subject") \
    X(READERS, 50, 1, "readers",                                                                   \
        "retention of stream messages until read, trimming, and batch appends")                    \
    X(PRODUCERS, 53, 1, "producers",                                                               \
        "deduplication of stream messages by producer sequence number")                            \
    X(TALLIES, 49, 1, "tallies",                                                                   \
        "subscribers are notified when a broken connection loses messages")                        \
    X(QUESTIONS, 59, 1, "questions",                                                               \
        "immediate redelivery when the reply to a consumer's fetch is lost")                       \
    X(STORE_IDENTITY, 41, 1, "store_identity",                                                     \
        "nodes verify that they use the same object store, and can load shards from it")           \
    X(TIMED, 42, 1, "timed", "delayed messages, schedules, jobs and message IDs")                  \
    X(COMPRESSION, 43, 1, "compression", "compression of septum values")                           \
    X(ROLLING, 27, 1, "rolling", "rolling restarts: a stopping node finishes its requests first")  \
    X(SHARDING, 45, 1, "sharding", "policies that map keys to shards")                             \
    X(RESHARD, 46, 1, "reshard", "the shards of a septum can be changed while it serves")          \
    X(TRACE, 57, 1, "trace", "tracing of one operation across nodes, with timings")                \
    X(HEADERS, 30, 1, "headers", "message headers, and an error for requests without responders")  \
    X(CREDIT, 31, 1, "credit", "flow control for subscriptions")                                   \
    X(ACCESS, 51, 1, "access", "replicated users, roles and used tokens")                          \
    X(GUARDS, 52, 1, "guards", "users, roles and keys are restored from the object store")         \
    X(PATIENCE, 61, 1, "patience", "each gossip ping announces when the next one is due")          \
    X(MOVES, 62, 1, "moves", "lossless switching between direct connections and hub nodes")        \
    X(POLICY_HISTORY, 55, 1, "policy_history",                                                     \
        "policy history with reasons, and rollback to any version")                                \
    X(DRAIN, 38, 1, "drain", "draining nodes, and announcing a graceful shutdown")                 \
    X(TIMING, 40, 1, "timing", "latency is measured, and the lease can be changed")                \
    X(FLEET, 23, 1, "fleet", "policies for the workflows of daemons")                              \
    X(DELETION, 24, 1, "deletion", "permanent deletion of septa and streams")                      \
    X(REDIS, 36, 1, "redis", "Redis commands that run on the primary")                             \
    X(TYPES, 25, 1, "types", "hashes, lists, sets and sorted sets as values")                      \
    X(COMPARE_REPLICAS, 39, 1, "compare_replicas", "replicas are compared after a restart")        \
    X(RESERVED_OFFSETS, 54, 1, "reserved_offsets",                                                 \
        "key versions do not repeat after a shard has lost its log")                               \
    X(LARGE_WRITES, 37, 1, "large_writes",                                                         \
        "writes that span several records, string edits and key copies")                           \
    X(BACKUP_HISTORY, 44, 1, "backup_history",                                                     \
        "incremental backup manifests, and `pulse backup now`")                                    \
    X(JOB_CONTROL, 60, 1, "job_control",                                                           \
        "returning a job unused, schedules that push jobs, and cron ranges that wrap around")      \
    X(POLICY_TRAITS, 33, 1, "policy_traits",                                                       \
        "placement policies that fail closed or measure shards")                                   \
    X(BACKING, 58, 1, "backing", "write-behind backlogs, load leases and invalidation")            \
    X(POLICY_IF, 56, 1, "policy_if", "compare-and-set for policies")

enum myco_feature {
#define X(symbol, bit, built, name, doc) MYCO_FEATURE_##symbol = bit,
    MYCO_FEATURES(X)
#undef X
        MYCO_FEATURE_NONE = 255 /* of commands and messages that all versions know */
};

#define MYCO_FEATURE_BIT(feature) (UINT64_C(1) << (feature))

/* The bits of what this build has. */
uint64_t myco_features_own(void);

/* As in the list; NULL: a bit of a newer version. Static. */
const char *myco_feature_name(unsigned bit);
const char *myco_feature_doc(unsigned bit);
/* "tail, locks, 40": writes at most `size` bytes with the ending zero. Returns `out`. */
const char *myco_features_text(uint64_t features, char *out, size_t size);

#endif
