/* The capacities of internal windows, queues, tables, batches and pages. No format, peer or user
 * depends on them, so the simulator replaces them with tiny values that short runs reach
 * (sim/swarm/small_limits.c). They are constants, except in debug builds and in the program
 * mycorrizal-sim. Include this header only in .c files: that program recompiles those. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#define MYCO_INTERNAL_LIMITS(X)                                                                    \
    X(SEND_QUEUE_BYTES, 64 << 20)  /* Of a connection's data lane, and of its bulk lane. */        \
    X(GOSSIP_DATAGRAM_BYTES, 1400) /* Fits common MTUs, with tunnels. */                           \
    X(RELAY_WINDOW_BYTES, 1 << 20) /* Unacknowledged, in the most urgent lane. */                  \
    X(PENDING_COMMANDS, 1023)      /* Sequence numbers from the oldest pending one. */             \
    X(SHARDS_PER_COMMAND, 512)                                                                     \
    X(PLACED_SHARDS_PER_ROUND, 512) /* Re-evaluated by the leader's control loop. */               \
    X(ELECTIONS_PER_ROUND, 64)      /* Evaluated by the leader's control loop. */                  \
    X(RAFT_UNCOMMITTED_ENTRIES, 1024)                                                              \
    X(RAFT_UNACKED_ENTRIES, 128)   /* Per follower. */                                             \
    X(RAFT_MESSAGE_BYTES, 1 << 20) /* One entry may be larger. */                                  \
    X(RAFT_WRITE_BYTES, 1 << 20)   /* One entry may be larger. */                                  \
    X(RAFT_SEGMENT_BYTES, 4 << 20)                                                                 \
    X(RAFT_APPLIES_PER_STEP, 1024)                                                                 \
    X(RAFT_ENTRIES_PER_SNAPSHOT, 1024)                                                             \
    X(JOURNAL_BATCH_BYTES, 1 << 20) /* A batch may exceed this by one record. */                   \
    X(JOURNAL_SNAPSHOT_JOBS, 8)                                                                    \
    X(UNCOMMITTED_BYTES, 16 << 20)       /* Per shard. */                                          \
    X(RETAINED_LOG_BYTES, 32 << 20)      /* Committed records of all shards. */                    \
    X(REPLICATION_WINDOW_BYTES, 1 << 20) /* Unacknowledged, per replica. */                        \
    X(REPLICATION_WINDOW_RECORDS, 4096)                                                            \
    X(REPLICATION_WINDOW_MESSAGES, 64)                                                             \
    X(REPLICATION_MESSAGE_BYTES, 256 << 10) /* A larger record is sent alone. */                   \
    X(FULL_SYNC_PIECE_BYTES, 64 << 10)                                                             \
    X(COMPARISON_MESSAGE_BYTES, 64 << 10)                                                          \
    X(NEW_REPLICAS_PER_STEP, 4096) /* Created by a node that joins. */                             \
    X(HANDOVERS, 8)                /* Concurrent; few, so each waits one Raft round. */            \
    X(OPERATIONS, 65536)           /* In flight, and as many waiting ones. */                      \
    X(BATCH_REQUEST_ITEMS, 4096)                                                                   \
    X(BATCH_REPLY_BYTES, 8 << 20)  /* The client resends changes that do not fit. */               \
    X(SCAN_REPLY_BYTES, 512 << 10) /* From one node. */                                            \
    X(SCAN_PAGE_BYTES, 4 << 20)    /* To the caller. */                                            \
    X(SINGLE_STEP_SCAN_KEYS, 2048) /* A scan of a larger table yields. */                          \
    X(SCAN_KEYS_PER_STEP, 1024)    /* About 0.5 ms of scanning. */                                 \
    X(WAITING_SCANS, 256)                                                                          \
    X(WATCH_PAGE_EVENTS, 2048)                                                                     \
    X(WATCH_POLLS_PER_SEPTUM, 2048) /* With more, the watches of a node share polls. */            \
    X(RESHARD_SCANS, 4)             /* Shards of a node that are scanned at once. */               \
    X(RESHARD_REQUESTS, 4096)       /* In flight, per node. */                                     \
    X(RESHARD_BUCKETS_PER_BATCH, 4096)                                                             \
    X(BUS_DELIVERIES_PER_STEP, 4096)        /* So that I/O and timers can run. */                  \
    X(BUS_CREDIT_BYTES, 8 << 20)            /* Unacknowledged, per peer and pattern. */            \
    X(BUS_INTEREST_MESSAGE_BYTES, 32 << 10) /* One message that lists patterns. */                 \
    X(OUTBOX_DELIVERY_BYTES, 1 << 20)       /* A larger transaction is sent alone. */              \
    X(DUE_ITEMS_PER_STEP, 256)              /* Per shard. */                                       \
    X(DUE_INDEX_BUCKETS_PER_STEP, 512)                                                             \
    X(FIRINGS, 1024)                   /* Unconfirmed publishes of due items. */                   \
    X(JOB_ANNOUNCEMENTS_PER_STEP, 256) /* Messages to workers, per shard. */                       \
    X(FETCH_BYTES, 256 << 10)          /* A page of stream messages ends at this size. */          \
    X(REBUILD_READS_PER_STEP, 4096)    /* Buckets or messages of a partition. */                   \
    X(RETENTION_DROPS_PER_PASS, 16384)                                                             \
    X(RETENTION_DROPS_PER_RECORD, 512)                                                             \
    X(SEALED_EVICTIONS_PER_STEP, 4096) /* Messages that leave the table for a file. */             \
    X(UNWRITTEN_SEGMENTS, 4)           /* Of a partition, waiting for the disk. */                 \
    X(SEGMENT_CACHE_BYTES, 16 << 20)   /* Twice as many after a read from the store. */            \
    X(SEGMENT_FILE_READS, 8)           /* In flight, per node. */                                  \
    X(SEGMENT_READS_FOR_PEERS, 4)                                                                  \
    X(SEGMENT_UPLOADS, 2)        /* In flight, per node. */                                        \
    X(UPLOAD_PLANS_PER_STEP, 64) /* Evaluations of the persistence policy. */                      \
    X(WRITES_AWAITING_UPLOAD, 65536)                                                               \
    X(QUEUED_UPLOAD_REPORTS, 256)  /* Nodes whose report awaits a manifest. */                     \
    X(MANIFEST_DELTAS, 1023)       /* After one checkpoint. */                                     \
    X(BACKUP_PIECE_BYTES, 4 << 20) /* One read of a shard that is being loaded. */                 \
    X(BACKUP_PIECES, 4)            /* In flight, per node. */

#define X(name, value) MYCO_DEFAULT_LIMIT_##name = value,
enum { MYCO_INTERNAL_LIMITS(X) };
#undef X

#if defined MYCO_FAULTS || defined MYCO_VARIABLE_LIMITS
#define MYCO_LIMITS_ARE_VARIABLE 1
#define X(name, value)           MYCO_LIMIT_ID_##name,
enum myco_limit_id { MYCO_INTERNAL_LIMITS(X) MYCO_LIMIT_COUNT };
#undef X

/* Only the simulator, which has one thread, sets a limit. Nothing is recorded for the others. */
extern struct myco_small_limit {
    uint32_t value; /* 0 selects the default. */
    bool was_reached;
} myco_small_limits[MYCO_LIMIT_COUNT];

uint32_t myco__limit_value(enum myco_limit_id id, uint32_t default_value);
bool myco__limit_record(enum myco_limit_id id, bool is_reached);

#define MYCO_LIMIT(name)                  myco__limit_value(MYCO_LIMIT_ID_##name, MYCO_DEFAULT_LIMIT_##name)
#define MYCO_LIMIT_REACHED(name, is_full) myco__limit_record(MYCO_LIMIT_ID_##name, is_full)
#else
#define MYCO_LIMIT(name)                  ((uint32_t)MYCO_DEFAULT_LIMIT_##name)
#define MYCO_LIMIT_REACHED(name, is_full) (is_full)
#endif

/* These compare an amount with the limit. Like MYCO_LIMIT_REACHED(), they record a true result. */
#define MYCO_AT_LIMIT(name, amount)   MYCO_LIMIT_REACHED(name, (amount) >= MYCO_LIMIT(name))
#define MYCO_OVER_LIMIT(name, amount) MYCO_LIMIT_REACHED(name, (amount) > MYCO_LIMIT(name))
#define MYCO_CAP_AT_LIMIT(name, amount)                                                            \
    (MYCO_AT_LIMIT(name, amount) ? MYCO_LIMIT(name) : (uint32_t)(amount))
