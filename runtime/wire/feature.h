/* Features: capabilities that older releases lack. Each has a number, which is never reassigned.
 *
 * A node announces its features in the handshake with each peer, and in its JOIN command.
 *
 * - A message is sent only to a peer that has announced its feature. See core_peer_supports(), and
 *   the `feature` column in wire/message.h.
 * - A command is logged only while its feature is active. The Raft leader activates a feature,
 *   permanently, once all current members have it. See myco_state_feature(), and the `feature`
 *   column in consensus/state/state.h. A node that lacks an active feature cannot join, because it
 *   could not apply the log.
 *
 * - A new format is stored, on disk or in a backup, only while its feature is active.
 *
 * This allows rolling upgrades. A feature with `built` 0 only reserves a number. Features above 63
 * depend on MORE_FEATURES (base/feature_set.h). */
#pragma once

#include "base/feature_set.h"

/* The cluster features, as X(symbol, bit, 1 if implemented or 0, "name", "description"). */
#define MYCO_FEATURES(X)                                                                           \
    X(FEATURES, 0, 1, "features",                                                                  \
        "Lets nodes with different versions agree on which features to use")                       \
    X(TAIL, 1, 1, "tail", "Lets non-voting nodes receive the Raft log from a nearby node")         \
    X(RELAY, 2, 1, "relay",                                                                        \
        "Lets hub nodes relay messages between nodes that are not directly connected")             \
    X(FENCES, 3, 1, "fences",                                                                      \
        "Adds fencing tokens, which reject writes from a former leader or lock holder")            \
    X(LOCKS, 4, 1, "locks", "Adds distributed locks")                                              \
    X(KEYRING, 5, 1, "keyring", "Adds cluster-wide rotation of the gossip encryption keys")        \
    X(PUSH_PULL, 6, 1, "push_pull",                                                                \
        "Lets nodes exchange member lists over TCP, and probe over TCP when UDP fails")            \
    X(EVENTS, 7, 0, "events", "Adds cluster events")                                               \
    X(CAMPAIGN_OPTIONS, 8, 1, "campaign_options", "Adds options for election candidates")          \
    X(BARRIER_READ, 9, 0, "barrier_read",                                                          \
        "Adds linearizable reads of the cluster's replicated state")                               \
    X(REMOVAL, 10, 1, "removal", "Lets members be removed permanently")                            \
    X(ACCEPT_LOSS, 11, 1, "accept_loss",                                                           \
        "Lets an operator accept the loss of a shard's data, so that it serves again")             \
    X(OPERATIONS, 12, 1, "operations",                                                             \
        "Adds atomic counters, appends and batches to the key-value store")                        \
    X(TOPIC_FENCES, 13, 1, "topic_fences", "Adds fencing tokens to published messages")            \
    X(OBJECT_LEVEL, 14, 1, "object_level",                                                         \
        "Adds level=object, which acknowledges a write once it is in the object store")            \
    X(CACHE_FORGET, 16, 1, "cache_forget",                                                         \
        "Lets a cache shard start again without data when all of its replicas are lost")           \
    X(SEPTUM_OPTIONS, 20, 1, "septum_options",                                                     \
        "Adds size limits for septa (buckets), and lets their options be changed")                 \
    X(GROUPS, 21, 1, "groups",                                                                     \
        "Adds transactions, which write several keys of one shard atomically")                     \
    X(PROCESSORS, 22, 1, "processors",                                                             \
        "Adds Lua functions that update a key's value atomically on its primary node")             \
    X(STREAMS, 34, 1, "streams", "Adds durable streams and consumer groups")                       \
    X(STREAM_FENCES, 35, 1, "stream_fences",                                                       \
        "Adds fencing tokens to streams, delayed messages, schedules and jobs")                    \
    X(TIERS, 47, 1, "tiers",                                                                       \
        "Lets streams move old messages to the object store (tiered storage)")                     \
    X(KEYED, 48, 1, "keyed",                                                                       \
        "Lets a stream use one part of the message subject as its partition key")                  \
    X(READERS, 50, 1, "readers",                                                                   \
        "Lets streams retain messages until they are read, and adds trimming and batch appends")   \
    X(PRODUCERS, 53, 1, "producers",                                                               \
        "Lets streams drop duplicate messages by the producer's sequence number")                  \
    X(SUBJECT_INDEX, 32, 1, "subject_index",                                                       \
        "Adds stream queries and limits by subject, work queues, and NATS buckets as streams")     \
    X(TALLIES, 49, 1, "tallies",                                                                   \
        "Notifies subscribers when messages are lost because a connection broke")                  \
    X(QUESTIONS, 59, 1, "questions",                                                               \
        "Redelivers stream messages immediately if they were lost on the way to a consumer")       \
    X(STORE_IDENTITY, 41, 1, "store_identity",                                                     \
        "Checks that all nodes use the same object store, and lets them load shards from it")      \
    X(TIMED, 42, 1, "timed",                                                                       \
        "Adds delayed messages, cron schedules, jobs and message deduplication")                   \
    X(COMPRESSION, 43, 1, "compression", "Adds compression of stored values")                      \
    X(ROLLING, 27, 1, "rolling",                                                                   \
        "Lets a stopping node finish its requests first, for rolling restarts")                    \
    X(SHARDING, 45, 1, "sharding", "Adds sharding policies, which decide how keys map to shards")  \
    X(RESHARD, 46, 1, "reshard",                                                                   \
        "Lets a septum (bucket) change its number of shards while it is in use")                   \
    X(TRACE, 57, 1, "trace",                                                                       \
        "Adds `pulse trace`, which times each step of an operation across nodes")                  \
    X(HEADERS, 30, 1, "headers",                                                                   \
        "Adds message headers, and returns an error if no subscriber exists for a request")        \
    X(CREDIT, 31, 1, "credit", "Adds flow control for subscriptions")                              \
    X(ACCESS, 51, 1, "access",                                                                     \
        "Replicates users and roles, and remembers which join tokens have been used")              \
    X(GUARDS, 52, 1, "guards", "Includes users, roles and gossip keys in backups and restores")    \
    X(PING_INTERVAL, 61, 1, "patience",                                                            \
        "Lets each node announce when it will send its next gossip ping")                          \
    X(MOVES, 62, 1, "moves",                                                                       \
        "Prevents message loss when traffic switches between a direct and a relayed connection")   \
    X(POLICY_HISTORY, 55, 1, "policy_history",                                                     \
        "Records the history of each policy, and allows a rollback to any version")                \
    X(DRAIN, 38, 1, "drain", "Adds `pulse drain`, and lets nodes announce a graceful shutdown")    \
    X(TIMING, 40, 1, "timing",                                                                     \
        "Measures disk and network latency, and lets the lease duration change at run time")       \
    X(FLEET, 23, 1, "fleet",                                                                       \
        "Adds policies that assign workflows to daemons and roll out new versions")                \
    X(DELETION, 24, 1, "deletion", "Lets septa (buckets) and streams be deleted permanently")      \
    X(REDIS, 36, 1, "redis", "Adds Redis commands, which run on the primary node of their keys")   \
    X(SWAP, 29, 1, "swap", "Adds the Redis command SWAPDB, which exchanges two septa's names")     \
    X(TYPES, 25, 1, "types", "Lets a key hold a hash, list, set or sorted set")                    \
    X(FIELD_TTL, 26, 1, "field_ttl", "Lets the fields of a hash expire individually")              \
    X(COMPARE_REPLICAS, 39, 1, "compare_replicas",                                                 \
        "Compares a node's data with its replicas after a restart, to detect lost writes")         \
    X(RESERVED_OFFSETS, 54, 1, "reserved_offsets",                                                 \
        "Prevents a key's version number from being reused after a shard loses data")              \
    X(LARGE_WRITES, 37, 1, "large_writes",                                                         \
        "Adds large atomic writes, partial updates of strings, and copying of keys")               \
    X(BACKUP_HISTORY, 44, 1, "backup_history",                                                     \
        "Adds incremental backup manifests and the command `pulse backup now`")                    \
    X(JOB_CONTROL, 60, 1, "job_control",                                                           \
        "Lets workers return jobs that they have not started to the queue, and lets cron "         \
        "schedules create jobs and use ranges such as FRI-MON")                                    \
    X(POLICY_TRAITS, 33, 1, "policy_traits",                                                       \
        "Lets placement policies use the size and load of shards, and opt out of automatic "       \
        "rollback")                                                                                \
    X(BACKING, 58, 1, "backing",                                                                   \
        "Adds durable queues for write-behind (delayed writes to a database), one shared load "    \
        "per missing cache key, and cache invalidation")                                           \
    X(POLICY_IF, 56, 1, "policy_if",                                                               \
        "Lets a policy change require a specific current version (compare-and-set)")               \
    X(LARGE_DATA, 28, 1, "large_data",                                                             \
        "Stores streams in segment files, and transfers shards of any size in bounded memory")     \
    X(DIRECT_ACCESS, 15, 1, "direct_access",                                                       \
        "Adds linearizable reads on replicas, requests that application threads send on their "    \
        "own connections, and scans by range")                                                     \
    X(OUTBOX, 17, 1, "outbox",                                                                     \
        "Lets transactions publish messages and push jobs, and lets shards forget the fencing "    \
        "tokens of released locks")                                                                \
    X(LIVENESS, 18, 1, "liveness",                                                                 \
        "Keeps the cluster serving while links between nodes are broken or nodes are slow")        \
    X(WIDE_SUBJECTS, 19, 1, "wide_subjects",                                                       \
        "Lets a stream store hundreds of subjects, and lets NATS clients publish on subjects "     \
        "that contain wildcards")                                                                  \
    X(MORE_FEATURES, 63, 1, "more_features", "Lets the cluster use more than 64 features")         \
    X(RECEIPTS, 64, 1, "receipts",                                                                 \
        "Lets writes return their real result after a failover, and keeps the writes to a key "    \
        "in order when they are retried")                                                          \
    X(INTACT_COPIES, 65, 1, "intact_copies",                                                       \
        "Lets nodes keep and repair the last copies of stream segments, and erase messages")       \
    X(CLIENT_NODES, 66, 1, "client_nodes",                                                         \
        "Adds client nodes, which use the cluster without storing data or voting")                 \
    X(FORGET_MEMBERS, 67, 1, "forget_members",                                                     \
        "Lets the cluster forget departed members, so that any number of nodes can come and go")   \
    X(JOB_LIMITS, 68, 1, "job_limits",                                                             \
        "Adds the limits and pausing of job queues, keys and successors of jobs, postponing, and " \
        "schedules that skip overlapping runs")                                                    \
    X(GROUP_TAKEOVER, 69, 1, "group_takeover",                                                     \
        "Keeps ordered consumer groups in order when a partition gets a new primary, and stores "  \
        "when a group's options and position were set")                                            \
    X(RECEIPT_EXPIRY, 70, 1, "receipt_expiry",                                                     \
        "Frees the kept result of a write once its caller has it or has timed out, and lets "      \
        "reads pass unsettled writes to other keys")                                               \
    X(AGREED_CLOCK, 71, 1, "agreed_clock",                                                         \
        "Lets nodes compare their wall clocks, and lets pulse set the cluster's time back")        \
    X(JOB_PROGRESS, 73, 1, "job_progress",                                                         \
        "Stores a running job's progress and renewals without writing its payload again")          \
    X(LEASE_BLOCKS, 74, 1, "lease_blocks",                                                         \
        "Gives each renewal of a diskless cluster's store lease a constant cost")                  \
    X(FORGET_NAMES, 75, 1, "forget_names",                                                         \
        "Lets the cluster forget unused elections, and adds the septum option fence_idle")         \
    X(RISING_VERSIONS, 76, 1, "rising_versions",                                                   \
        "Keeps versions rising when a restore replaces a septum, or the store is claimed")

enum myco_feature {
#define X(symbol, bit, built, name, doc) MYCO_FEATURE_##symbol = bit,
    MYCO_FEATURES(X)
#undef X
    /* For commands and messages that all releases support. */
    MYCO_FEATURE_NONE = MYCO_FEATURES_OVERFLOW_BIT
};

/* Returns the features that this build supports. */
struct myco_features myco_features_supported(void);

/* The releases to which an upgraded cluster can return until its hold ends. Each value is the
 * release's last feature. */
enum myco_release {
    MYCO_RELEASE_0_3 = MYCO_FEATURE_MORE_FEATURES - 1,
    MYCO_RELEASE_0_4 = MYCO_FEATURE_JOB_LIMITS,
    MYCO_RELEASE_PREVIOUS = MYCO_RELEASE_0_4
};
/* Returns every feature up to the release's last one, including the reserved numbers. */
struct myco_features myco_features_of_release(enum myco_release release);

/* These return a static string, or NULL for a bit that this release does not know. */
const char *myco_feature_name(unsigned bit);
const char *myco_feature_doc(unsigned bit);
/* Formats features as "tail, locks, 40", in at most `size` bytes with the NUL. If they do not all
 * fit, the text ends like "tail and 2 more". Returns `out`. */
const char *myco_features_text(struct myco_features features, char *out, size_t size);
