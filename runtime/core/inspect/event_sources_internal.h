/* The last observed cluster state, shared by event_sources.c and event_sources_shards.c. */
#pragma once

#include "consensus/raft/log.h"
#include "core/common/context.h"

#define RAFT_SERVERS_MAX  64
#define BATCHED_MOVES_MAX 64 /* Batches of shard moves that can wait to be reported. */

/* The last observed primary of each shard of a septum. */
struct observed_septum {
    char name[MYCO_STATE_NAME_MAX + 1];
    uint32_t shard_count;
    uint64_t primary_ids[];
};

/* A batch of a septum's shards whose primary recently moved between the same two nodes. */
struct observed_primary_moves {
    uint64_t septum, from, to, epoch; /* `epoch` is the highest epoch among these shards. */
    uint32_t shard_count;
    const char *reason; /* A static string. */
};

struct last_observed_cluster_state {
    struct myco_map elections; /* Hash of the election's name → struct observed_election */
    struct myco_map septa;     /* Septum ID → struct observed_septum */
    struct observed_primary_moves moves[BATCHED_MOVES_MAX];
    uint32_t shard_move_count;
    uint64_t policy_versions[MYCO_POLICY_KIND_COUNT]; /* The active version of each policy. */
    struct myco_raft_server servers[RAFT_SERVERS_MAX];
    uint64_t last_contact_ms[RAFT_SERVERS_MAX]; /* The time of each server's last Raft message. */
    size_t server_count;
    uint64_t leader, term, leader_seen_ms;
    struct myco_features features;
    bool quorum_lost, lease_lost;
};

/* Returns "left", "died", "restarted", or NULL if the node still runs in `generation` (0: any). */
const char *events_departure_reason(
    const struct myco_core *core, uint64_t node, uint64_t generation);
void events_flush_shard_moves(struct myco_core *core); /* Emits the batched shard moves. */
