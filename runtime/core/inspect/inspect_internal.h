/* The private state of the inspect component (status documents, events and traces). */
#pragma once

#include <msgpack.h>

#include "consensus/raft/log.h"
#include "core/common/context.h"
#include "mycorrizal.h"

struct core_inspect {
    struct last_observed_cluster_state *observed;
    struct myco_list subject_traces; /* Those in progress (trace_subscriptions.c). */
    uint64_t last_trace_id;
};
void core_subject_trace_on_reply(
    struct myco_core *core, uint64_t from, uint64_t trace_id, struct myco_reader *in);
void core_subject_trace_on_query(
    struct myco_core *core, uint64_t to, uint64_t trace_id, struct myco_reader *in);
void core_subject_traces_close(struct myco_core *core);

/* ── Status documents that have their own files. Each function packs one value. ── */

void inspect_voters(struct myco_core *core, struct msgpack_packer *pack);
void inspect_member_role_counts(struct myco_core *core, struct msgpack_packer *pack);
void inspect_cluster_events(struct myco_core *core, struct msgpack_packer *pack);
void inspect_health(struct myco_core *core, struct msgpack_packer *pack);
void inspect_locks(struct myco_core *core, struct msgpack_packer *pack);
void inspect_topology(struct myco_core *core, struct msgpack_packer *pack);
void inspect_features(struct myco_core *core, struct msgpack_packer *pack);
void inspect_feature_names(struct msgpack_packer *pack, struct myco_features features);

/* ── The last observed cluster state, shared by event_sources.c and event_sources_shards.c ── */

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

/* ── The list of subscriptions that a node returns for a message trace ── */

/* Returns whether `entries` holds exactly `count` well-formed subscriptions. */
bool core_subject_trace_is_valid(struct myco_slice entries, uint32_t count);
/* Packs the already validated subscriptions in `entries` as a MessagePack array of maps. */
void core_subject_trace_pack(msgpack_packer *pack, struct myco_slice entries, uint32_t count);
