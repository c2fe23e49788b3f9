/* Compares the replicas of a durable shard after a restart, so that a replica which has lost
 * records never overwrites one that still has them. replica_compare.c describes the rules,
 * replica_compare_codec.c the messages, and replica_compare_report.c shows the state to
 * operators. */
#pragma once

#include "core/common/context.h"
#include "store/shard_compare.h"

enum core_replica_flag {
    CORE_REPLICA_VERIFIED = 1,   /* It is in sync, and known to hold every acknowledged write. */
    CORE_REPLICA_INCOMPLETE = 2, /* Not verified, and its node's journal has lost records. */
    CORE_REPLICA_RECOVERED = 4,  /* myco_shard_log_is_unverified() is true for the replica. */
    CORE_REPLICA_PRIMARY = 8,    /* Its node is the shard's primary in the report's `set_epoch`. */
    CORE_REPLICA_RELEASE = 16,   /* In a response: the requester may delete its replica. */
};

struct core_replica_report {
    uint64_t node, set_epoch;
    struct myco_log_position end, commit;
    uint8_t flags;
};

/* The state of one replica for as long as it takes part in a comparison. */
struct core_comparison {
    struct myco_list link; /* In core_replica_comparisons.comparisons. */
    struct core_replica *replica;
    bool is_unverified;      /* It was in sync before the restart, and may have lost records. */
    bool awaits_deletion;    /* It left the replica set, and awaits permission to be deleted. */
    bool may_delete;         /* The primary has permitted deleting this replica. */
    uint64_t conflict_node;  /* The node that has committed records which this primary lacks. */
    uint64_t epoch, version; /* Identify the replica set to which the fields below apply. */
    uint64_t started_ms, requested_ms;
    uint64_t proposed_ms; /* When this node last proposed a replica set change, or 0. */
    uint8_t report_count;
    struct core_replica_report reports[2 * MYCO_REPLICAS_MAX];
};

struct core_replica_comparisons {
    struct myco_list comparisons;
    struct myco_timer round_timer;
    uint64_t last_surplus_check_ms; /* When surplus replicas were last looked for. */
    bool are_replicas_configured;   /* All replicas have been configured since startup. */
    bool is_announcing; /* The Raft command VERIFIED (all replicas here are checked) is pending. */
    bool reported_waiting, reported_incomplete; /* Each is set once its warning was logged. */
};

void core_compare_open(struct myco_core *core);
void core_compare_close(struct myco_core *core);
/* Stops the node if the Raft log shows that its data directory was restored from an old copy. */
void core_compare_check_reused_generation(struct myco_core *core);
/* Enables detection of lost records, once the cluster feature for comparing replicas is active. */
void core_compare_enable_if_active(struct myco_core *core);
/* Like myco_shard_configure(), but suspends a primary until it is known to have lost no writes. */
void core_compare_configure_shard(struct core_replica *replica, const struct myco_replica_set *set);
void core_compare_on_synced(struct myco_core *core); /* Call once all replicas are configured. */
void core_compare_end_comparison(struct core_replica *replica);
/* Suspends the primary, because `node` has committed records that the primary lacks. */
void core_compare_on_conflict(struct core_replica *replica, uint64_t node);
/* Returns whether a replica that is no longer in the replica set may be deleted. If not, asks the
 * primary for permission, and core_replicas_discard_unwanted() runs after the response. */
bool core_compare_may_discard(struct core_replica *replica);
struct core_replica_report core_compare_describe(const struct core_replica *replica);
/* These handle a peer's report about its replica. The first returns flags for the response. */
uint8_t core_compare_on_request(
    struct core_replica *replica, const struct core_replica_report *requester);
void core_compare_on_response(
    struct core_replica *replica, const struct core_replica_report *response);
/* Returns whether the comparison of replicas still needs a report from the in-sync `node`. */
bool core_compare_awaits_node(const struct core_comparison *comparison, uint64_t node);

/* The messages with which nodes compare their replicas (replica_compare_codec.c). */
/* Adds a request to `requests` (node → message). core_compare_send_requests() sends them
 * together. */
void core_compare_add_request(
    struct myco_map *requests, const struct core_replica *replica, uint64_t node);
void core_compare_send_requests(struct myco_core *core, struct myco_map *requests);

/* replica_compare_report.c */
void core_compare_update_metrics(struct myco_core *core);
