/* The member component: this node's cluster, links to peers, health, joining and leaving. */
#pragma once

#include "consensus/leader/controller.h"
#include "core/common/context.h"
#include "env/transport.h"

struct core_lag; /* loop_lag_and_slow_node.h */

/* The stages of a graceful shutdown, in order. */
enum core_leave_stage {
    LEAVE_NONE,
    LEAVE_FLUSH,
    LEAVE_WAIT,
    LEAVE_DEPART,
    LEAVE_HAND_OVER,
    LEAVE_DRAIN_REQUESTS,
    LEAVE_CLOSE
};

void core_topology_multicast(const uint64_t *nodes, size_t count, uint8_t type,
    struct myco_buf *payload, int *results, void *data);
/* Schedules recomputing the topology. Call it when members, voters, labels or its policy change. */
void core_topology_changed(struct myco_core *core);

void core_bootstrap_advance(struct myco_core *core); /* Advances the creation of a new cluster. */

void core_join_start(struct myco_core *core);
void core_join_check_membership(struct myco_core *core); /* Checks if this node was removed. */

/* Describes the temporary error that stalls the journal or the Raft log. Returns false if none. */
bool core_disk_describe_error(const struct myco_core *core, char *reason, size_t size);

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
bool core_is_foreign_node(const struct myco_core *core, uint64_t node); /* In another cluster. */
void core_pack_discovery(struct myco_core *core, struct msgpack_packer *pack);

bool core_peer_accepts_requests(struct myco_core *core, uint64_t node); /* Up, not leaving. */
/* Tells leaving peers once our writes to them end. */
void core_ack_leaving_peers(struct myco_core *core);
void core_farewell_receive(struct myco_core *core, uint64_t from, struct myco_slice payload);

void core_update_readiness(struct myco_core *core);
/* Writes why the node is not ready, or "" if it is. */
void core_not_ready_reason(struct myco_core *core, char *reason, size_t size);
void core_wake_readiness_waiters(struct myco_core *core); /* Call it once ready, or on failure. */

enum myco_placement_fitness core_member_placement_fitness(uint64_t node, void *core);
void core_pack_broken_links(struct myco_core *core, struct msgpack_packer *pack);

bool core_member_addr(const struct myco_core *core, uint64_t id, struct myco_addr *addr);
/* Names the voters missing for a quorum in `text`. Returns false if a leader exists or can win. */
bool core_voters_missing(struct myco_core *core, char *text, size_t size);

void core_gossip_update_meta(struct myco_core *core);      /* Publishes changed metadata. */
void core_gossip_announce_failure(struct myco_core *core); /* Reports a fatal error to the peers. */
void core_gossip_on_member(
    struct myco_core *core, const struct myco_member *current, const struct myco_member *previous);
bool core_gossip_send_via_transport(uint64_t peer, struct myco_slice bytes, void *core);
void core_gossip_on_peer_down(struct myco_core *core, uint64_t peer, enum myco_down_reason reason);

int core_keys_open(struct myco_core *core, struct myco_err *err);
void core_keys_on_ring_changed(struct myco_core *core);
/* Submits a change of the key ring, without waiting for its commit. `verb` is "install" with a key,
 * or "use" or "remove" with a fingerprint. */
int core_change_gossip_keys(
    struct myco_core *core, const char *verb, const char *text, struct myco_err *err);

void core_loop_lag_start_probe(void *core); /* Starts the timer that measures the lag. */
void core_loop_lag_tick(struct myco_core *core);
/* Returns whether the loop has recently lagged enough to endanger a short lease. */
bool core_lag_is_elevated(const struct myco_core *core);
/* Returns whether `node` is healthy enough to take over this node's leader roles. */
bool core_member_is_healthier(struct myco_core *core, uint64_t node);

void core_latency_receive(struct myco_core *core, uint64_t from, struct myco_slice payload);
/* Returns whether a disk write has been waiting for so long that this node's shards must move.
 * env->disk_hung stays set for a while after that. */
bool core_disk_is_hung(const struct myco_core *core);
void core_apply_lease_duration(struct myco_core *core); /* Applies the replicated lease duration. */
void core_pack_lease_and_latency_status(struct myco_core *core, struct msgpack_packer *pack);

/* Returns true for this node, and for members that gossip considers alive or suspect. */
bool core_member_is_running(struct myco_core *core, uint64_t id);
/* Returns whether `id` is in sync for a durable shard, and no other in-sync member is running. */
bool core_is_last_replica(struct myco_core *core, const struct myco_septum_record *septum,
    const struct myco_shard_record *shard, uint64_t id);
/* Counts the shards whose last running replica is on `id`. Optional `*septum` names an example. */
uint32_t core_count_last_replicas(struct myco_core *core, uint64_t id, const char **septum);
void core_member_metrics_invalidate(struct myco_core *core);

/* Starts the control loop that runs while this node leads the Raft group. */
void core_controller_start(struct myco_core *core);
struct myco_progress *core_progress(struct myco_core *core); /* Detects stalled control loops. */
void core_control_loops_pack(struct myco_core *core, struct msgpack_packer *pack);

void core_leave_tick(struct myco_core *core);
enum core_leave_stage core_leave_stage(const struct myco_core *core);
bool core_leave_is_pending(
    const struct myco_core *core); /* myco_core_leave() has yet to call back. */

/* Fails with EUNAVAILABLE while a new cluster may still be loading its septa, policies and users
 * from the object store, because "not found" could then be wrong. `err` may be NULL. */
int core_check_formed(struct myco_core *core, struct myco_err *err);
/* Sets this node's labels (at most MYCO_LABELS_SIZE_MAX bytes). They spread once there is a
 * leader. */
void core_labels_set(struct myco_core *core, const char *labels);
const char *core_node_name(const struct myco_core *core, uint64_t id); /* "?" if it is unknown. */
uint64_t core_cluster_id(const struct myco_core *core); /* 0 if the node has no cluster yet. */
const char *core_admin_address(const struct myco_core *core); /* See myco_core_set_admin_addr(). */
const struct core_lag *core_loop_lag(const struct myco_core *core);
/* Returns whether the node is being declared dead because its port refused a connection. */
bool core_gossip_port_refused(const struct myco_core *core, uint64_t node);
/* Returns how often the placement policy wants reports of the shards' load, or 0 for never. */
uint32_t core_load_report_interval_ms(const struct myco_core *core);
