/* The member component: this node's cluster, links to peers, and its own health and theirs. */
#pragma once

#include "consensus/leader/controller.h"
#include "core/common/context.h"
#include "env/transport.h"

struct core_lag; /* loop_lag_and_slow_node.h */

/* How close the node is to its memory limit. Each level includes the actions of earlier ones. */
enum core_pressure {
    CORE_PRESSURE_NONE,
    CORE_PRESSURE_TRACK,   /* Caches record how their entries are used. */
    CORE_PRESSURE_EVICT,   /* Caches evict entries to free memory. */
    CORE_PRESSURE_FULL,    /* Writes that add data are rejected, unless they can evict. */
    CORE_PRESSURE_CRITICAL /* Even consumers' state may not grow, and transfers pause. */
};

void core_topology_multicast(const uint64_t *nodes, size_t count, uint8_t type,
    struct myco_buf *payload, int *results, void *data);
/* Schedules recomputing the topology. Call it when members, voters, labels or its policy change. */
void core_topology_changed(struct myco_core *core);

/* A file of the data directory that is replaced as a whole, and read only at startup. */
struct core_small_file {
    const char *path;
    int flags;        /* for put() of env/disk.h */
    const char *risk; /* What can happen while the file is not saved, for the log. */
};
/* Writes the file and blocks. Logs an error, and retries after a temporary one. `file` is static. */
void core_small_file_save(
    struct myco_core *core, const struct core_small_file *file, struct myco_slice bytes);

/* Call it after the Raft log is open. */
int core_cluster_id_open(struct myco_core *core, struct myco_err *err);
void core_cluster_id_on_formed(struct myco_core *core);
void core_cluster_id_refresh(struct myco_core *core);
bool core_cluster_admits_member(const struct myco_member *member, void *core);
bool core_cluster_is_shared_with(const struct myco_member *sender, void *core);
bool core_is_foreign_node(const struct myco_core *core, uint64_t node); /* In another cluster. */
void core_pack_discovery(struct myco_core *core, struct msgpack_packer *pack);

enum myco_placement_fitness core_member_placement_fitness(uint64_t node, void *core);
void core_pack_broken_links(struct myco_core *core, struct msgpack_packer *pack);

bool core_member_addr(const struct myco_core *core, uint64_t id, struct myco_addr *addr);
/* Names the voters missing for a quorum in `text`. Returns false if a leader exists or can win. */
bool core_voters_missing(struct myco_core *core, char *text, size_t size);

/* Returns whether the node is being declared dead because its port refused a connection. */
bool core_gossip_port_refused(const struct myco_core *core, uint64_t node);
void core_gossip_on_member(
    struct myco_core *core, const struct myco_member *current, const struct myco_member *previous);
bool core_gossip_send_via_transport(uint64_t peer, struct myco_slice bytes, void *core);
void core_gossip_on_peer_down(struct myco_core *core, uint64_t peer, enum myco_down_reason reason);

void core_copy_check_start(struct myco_core *core); /* Call it once gossip is created. */
void core_on_duplicate_identity(uint64_t generation, bool has_precedence, void *core);

int core_keys_open(struct myco_core *core, struct myco_err *err);
void core_keys_start(struct myco_core *core); /* Call it with the Raft log open, before gossip. */
void core_keys_on_ring_changed(struct myco_core *core);
/* Submits a change of the key ring, without waiting for its commit. `verb` is "install" with a key,
 * or "use" or "remove" with a fingerprint. */
int core_change_gossip_keys(
    struct myco_core *core, const char *verb, const char *text, struct myco_err *err);

void core_loop_lag_start_probe(void *core); /* Starts the timer that measures the lag. */
void core_loop_lag_stop_probe(struct myco_core *core);
void core_loop_lag_tick(struct myco_core *core);
const struct core_lag *core_loop_lag(const struct myco_core *core);
/* Returns whether the loop has recently lagged enough to endanger a short lease. */
bool core_lag_is_elevated(const struct myco_core *core);
/* Returns whether `node` is healthy enough to take over this node's leader roles. */
bool core_member_is_healthier(struct myco_core *core, uint64_t node);

void core_latency_receive(struct myco_core *core, uint64_t from, struct myco_slice payload);
/* Describes the temporary error that stalls the journal or the Raft log. Returns false if none. */
bool core_disk_describe_error(const struct myco_core *core, char *reason, size_t size);
/* Returns whether a disk write has been waiting for so long that this node's shards must move.
 * env->disk_hung stays set for a while after that. */
bool core_disk_is_hung(const struct myco_core *core);

/* Returns true for this node, and for members that gossip considers alive or suspect. */
bool core_member_is_running(struct myco_core *core, uint64_t id);
/* Returns whether the node is a member that is running, or that may return with its data. */
bool core_node_may_hold_data(struct myco_core *core, uint64_t node);
/* Returns whether `id` is in sync for a durable shard, and no other in-sync member is running. */
bool core_is_last_replica(struct myco_core *core, const struct myco_septum_record *septum,
    const struct myco_shard_record *shard, uint64_t id);
/* Counts the shards whose last running replica is on `id`. Optional `*septum` names an example. */
uint32_t core_count_last_replicas(struct myco_core *core, uint64_t id, const char **septum);
void core_member_metrics_invalidate(struct myco_core *core);

const char *core_node_name(const struct myco_core *core, uint64_t id); /* "?" if it is unknown. */
const char *core_admin_address(const struct myco_core *core); /* See myco_core_set_admin_addr(). */
/* Returns how often the placement policy wants reports of the shards' load, or 0 for never. */
uint32_t core_load_report_interval_ms(const struct myco_core *core);

void myco_core_add_seed_address(struct myco_core *core, const struct myco_addr *addr);
/* Replaces the list of addresses to join through. `count` is at most MYCO_JOINS_MAX. */
void myco_core_set_join_addrs(
    struct myco_core *core, const struct myco_addr *addrs, unsigned count);
/* The members that this node saw before its restart, shown in status until the Raft log loads. */
#define MYCO_KNOWN_MEMBERS_MAX 16
struct myco_last_run_member {
    uint64_t id;
    struct myco_addr addr;
    char name[MYCO_NAME_SIZE_MAX + 1];
};
void myco_core_set_known_members(
    struct myco_core *core, const struct myco_last_run_member *known, unsigned count);
bool myco_core_is_alone(const struct myco_core *core); /* Gossip knows no other live node. */

/* Announces the address at which `pulse` reaches this node, or "" if there is none. */
void myco_core_set_admin_addr(struct myco_core *core, const char *admin);
/* Evaluates the active policy of this kind. consensus/state/policy.h describes the input and the
 * result. A policy that fails is rolled back. */
int myco_core_evaluate_policy(struct myco_core *core, const char *kind, struct myco_slice input,
    struct myco_buf *result, struct myco_err *err);

/* ── Identity and cluster ── */

/* Reads the stored identity, whose ID is 0 if there is none. Blocks. Can fail with ECORRUPT. */
int myco_identity_read(
    struct myco_disk *disk, struct myco_identity *identity, struct myco_err *err);
int myco_identity_write(struct myco_disk *disk, const struct myco_identity *identity);
/* Loads or creates the identity, with a new generation. Blocks. Errors: EWRONGCLUSTER, ECORRUPT. */
int myco_identity_load(struct myco_disk *disk, struct myco_env *env, const char *cluster,
    struct myco_identity *identity, struct myco_err *err);
/* A core with this identity is a client node. It uses no disk or store, and expects no nodes. */
struct myco_identity myco_identity_of_new_client(struct myco_env *env, const char *cluster);
/* Reads the ID of the cluster that the data directory belongs to, which is 0 if unknown. Blocks. */
int myco_cluster_id_read(struct myco_disk *disk, uint64_t *id, struct myco_err *err);
uint64_t core_cluster_id(const struct myco_core *core); /* 0 if the node has no cluster yet. */

/* ── Leases ── */

void core_apply_lease_duration(struct myco_core *core); /* Applies the replicated lease duration. */
/* Returns whether this node is a primary or a leader, or holds or waits for a lock. */
bool core_needs_lease(struct myco_core *core);
/* Returns whether the lease is valid, or only suspended for idle mode. For status reports only. */
bool core_has_lease_or_sleeps(struct myco_core *core);
/* Changes the length of node leases. See myco_set_lease_async(). */
void myco_core_set_lease(
    struct myco_core *core, uint32_t lease_ms, unsigned timeout_ms, myco_result_cb cb, void *data);
void core_pack_lease_and_latency_status(struct myco_core *core, struct msgpack_packer *pack);
