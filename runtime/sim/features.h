/* The features that a simulator run can contain: workloads, operator actions, faults and phases. A
 * "swarm" run picks a random subset from its seed (swarm/swarm.c). Other runs use the options. */
#pragma once

enum sim_feature_kind {
    SIM_WORKLOAD,
    SIM_DISTURBANCE, /* A fault or action that makes the cluster move or copy data. */
    SIM_PHASE        /* Runs after the faults, on the state that they have left. */
};

/* X(symbol, name, kind, weight, nodes). `weight` is its relative chance of being picked at random,
 * and is low for slow features. With 0, only --with selects it. `nodes` is the smallest cluster in which it has an effect. */
#define SIM_FEATURES(X)                                                                            \
    X(TRANSACTIONS, "transactions", WORKLOAD, 4, 1)                                                \
    X(CONTAINERS, "containers", WORKLOAD, 4, 1)                                                    \
    X(REDIS, "redis", WORKLOAD, 3, 1)                                                              \
    X(SCANS, "scans", WORKLOAD, 3, 1)                                                              \
    X(CACHE, "cache", WORKLOAD, 4, 1)                                                              \
    X(REPLICATED, "level-replicated", WORKLOAD, 3, 1)                                              \
    X(OBJECT_LEVEL, "level-object", WORKLOAD, 2, 1)                                                \
    X(NEAR_CACHE, "near-cache", WORKLOAD, 4, 1)                                                    \
    X(REPLICA_READS, "replica-reads", WORKLOAD, 2, 2)                                              \
    X(SHORTCUTS, "shortcuts", WORKLOAD, 4, 1)                                                      \
    X(PUBSUB, "pubsub", WORKLOAD, 4, 1)                                                            \
    X(FENCES, "fences", WORKLOAD, 3, 1)                                                            \
    X(LOCKS, "locks", WORKLOAD, 4, 1)                                                              \
    X(LOCK_FENCES, "lock-fences", WORKLOAD, 2, 1)                                                  \
    X(GROUPS, "consumer-groups", WORKLOAD, 3, 1)                                                   \
    X(BUFFER, "stream-buffer", WORKLOAD, 3, 1)                                                     \
    X(PRODUCER, "producer", WORKLOAD, 2, 1)                                                        \
    X(OFFLOADING, "offloading", WORKLOAD, 3, 1)                                                    \
    X(OUTBOX, "outbox", WORKLOAD, 4, 1)                                                            \
    X(JOBS, "jobs", WORKLOAD, 3, 1)                                                                \
    X(SWAPDB, "swapdb", WORKLOAD, 4, 1)                                                            \
    X(SIZE_LIMIT, "size-limit", WORKLOAD, 3, 1)                                                    \
    X(MEMORY_LIMIT, "memory-limit", WORKLOAD, 3, 1)                                                \
    X(SMALL_LIMITS, "small-limits", WORKLOAD, 0, 1)                                                \
    X(BACKUP, "backup", WORKLOAD, 4, 1)                                                            \
    X(SEPTUM_RESTORE, "septum-restore", DISTURBANCE, 4, 1)                                         \
    X(DELETION, "deletion", DISTURBANCE, 4, 1)                                                     \
    X(RESHARD, "reshard", DISTURBANCE, 5, 1)                                                       \
    X(DRAIN, "drain", DISTURBANCE, 4, 2)                                                           \
    X(LEAVE, "leave", DISTURBANCE, 4, 2)                                                           \
    X(POLICY, "policy", DISTURBANCE, 4, 1)                                                         \
    X(TOPOLOGY, "topology", DISTURBANCE, 1, 5)                                                     \
    X(LEASE, "lease", DISTURBANCE, 4, 1)                                                           \
    X(UPGRADE, "upgrade", DISTURBANCE, 3, 1)                                                       \
    X(CLIENT_NODES, "client-nodes", DISTURBANCE, 3, 1)                                             \
    X(CRASH, "crash", DISTURBANCE, 6, 1)                                                           \
    X(PAUSE, "pause", DISTURBANCE, 4, 1)                                                           \
    X(SUSPEND, "suspend", DISTURBANCE, 3, 1)                                                       \
    X(CLOCK_JUMP, "clock-jump", DISTURBANCE, 4, 1)                                                 \
    X(PARTITION, "partition", DISTURBANCE, 5, 2)                                                   \
    X(PARTIAL, "partial-partition", DISTURBANCE, 4, 3)                                             \
    X(PACKET_LOSS, "packet-loss", DISTURBANCE, 4, 2)                                               \
    X(FLAKY_LINKS, "flaky-links", DISTURBANCE, 4, 2)                                               \
    X(DISK_FAULTS, "disk-faults", DISTURBANCE, 5, 1)                                               \
    X(HUNG_DISK, "hung-disk", DISTURBANCE, 3, 1)                                                   \
    X(STORE_OUTAGE, "store-outage", DISTURBANCE, 4, 1)                                             \
    X(STORE_BITS, "store-bit-flips", DISTURBANCE, 3, 1)                                            \
    X(SEGMENT_DAMAGE, "segment-damage", DISTURBANCE, 4, 1)                                         \
    X(TORN_DISK, "torn-disk", DISTURBANCE, 0, 1)                                                   \
    X(STORE_REQUESTS, "store-requests", DISTURBANCE, 0, 1)                                         \
    X(WRONG_CLOCKS, "wrong-clocks", DISTURBANCE, 0, 1)                                             \
    X(LOST_SYNCED_DATA, "lost-synced-data", PHASE, 0, 1)                                           \
    X(LASTING, "lasting-faults", PHASE, 1, 3)                                                      \
    X(DEPARTURES, "departures", PHASE, 1, 3)                                                       \
    X(LOST_VOTER, "lost-voter", PHASE, 1, 4)                                                       \
    X(LOST_OBJECTS, "lost-objects", PHASE, 1, 1)                                                   \
    X(RESTORE, "restore", PHASE, 3, 1)

enum sim_feature {
#define X(symbol, name, kind, weight, nodes) SIM_##symbol,
    SIM_FEATURES(X)
#undef X
        SIM_FEATURE_COUNT
};

#define SIM_BIT(symbol) (UINT64_C(1) << SIM_##symbol)
