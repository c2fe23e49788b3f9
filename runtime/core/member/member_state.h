/* The state and the inner functions of the member component. Only lifecycle/ uses them too. */
#pragma once

#include "consensus/leader/bootstrap_expected_nodes.h"
#include "core/member/loop_lag_and_slow_node.h"
#include "core/member/member.h"

/* Other clusters with the same name that this node has met (cluster_id_and_other_clusters.c). */
#define CORE_FOREIGN_CLUSTERS_MAX 16
struct core_foreign_cluster {
    uint64_t id, node;
    uint64_t last_seen_ms; /* When gossip last mentioned this cluster. */
    struct myco_addr addr;
    char name[MYCO_NAME_SIZE_MAX + 1];
};

struct core_cluster_id_state {
    uint64_t id;          /* The cluster's ID, or 0 if this node is in no cluster yet. */
    bool is_bootstrapped; /* This node took part in a bootstrap, so the log will supply `id`. */
    bool must_drop_foreign_nodes;
    struct myco_map other_cluster_nodes; /* node ID → its generation (uint64_t) */
    struct core_foreign_cluster foreign_clusters[CORE_FOREIGN_CLUSTERS_MAX];
    unsigned foreign_cluster_count;
};

/* Keeps the metrics about dead and draining members current. */
struct core_member_metrics {
    bool is_stale;
    uint64_t next_update_ms;
};

/* Detects that files of the journal or the Raft log were deleted while the node is running. */
struct core_lost_file_detector {
    struct core_lost_files_check *check; /* The check in progress, or NULL. */
    uint64_t syncs, next_ms; /* The fsync count at the last check; when the next check is due. */
    char path[64];           /* The first file that was lost, or "". */
};

struct core_membership_state {
    struct myco_list unsaved_files; /* Defined in small_files.c. */
    struct core_cluster_id_state own_cluster;
    struct core_topology *topology;
    struct core_gossip_keys *keys;
    struct core_policy_state *policy; /* Defined in policy_auto_rollback.c. */
    struct core_lag lag;
    /* What the active placement policy declares (policy_auto_rollback.c). */
    struct myco_placement_policy_settings placement_traits;
    struct core_lost_file_detector lost_file_detector;
    bool is_slow_or_disk_hung; /* This node's loop lags or its disk hangs, so others should lead. */
    struct myco_timer lag_probe_timer; /* A timer that only measures the loop's lag. */
    char admin_addr[MYCO_ADMIN_ADDRESS_MAX + 1];
    uint64_t leader_hint; /* The Raft leader according to gossip, or 0. */
    /* The peer whose refused connection is being passed to gossip, or 0. */
    uint64_t peer_with_refused_port;
    uint64_t next_leader_transfer_ms;
    struct myco_last_run_member known_members[MYCO_KNOWN_MEMBERS_MAX]; /* For missing_voters.c. */
    unsigned known_member_count;

    bool must_save_address, is_saved_as_only_member; /* See copied_directory.c. */
    bool is_founder; /* This process took part in the bootstrap of its cluster. */
    struct myco_addr join_addrs[MYCO_JOINS_MAX];
    unsigned join_addr_count;
    struct myco_addr store_owner_addr; /* The leader that a diskless node found in the store. */

    struct core_member_metrics metrics;
};

/* Makes a diskless node a part of `cluster`, without storing its ID. */
void core_cluster_id_switch(struct myco_core *core, uint64_t cluster);
/* Makes a diskless node send gossip to `addr`, and request the gossip keys there if necessary. */
void core_contact_store_owner(struct myco_core *core, const struct myco_addr *addr);

void core_topology_open(struct myco_core *core);
void core_topology_close(struct myco_core *core);
void core_topology_on_election(struct myco_core *core, const struct myco_election_record *election);

/* Returns whether this node lacks a route that it needs to serve, and if so, writes why. */
bool core_is_cut_off(struct myco_core *core, char *reason, size_t size);

void core_copy_check_tick(struct myco_core *core);
void core_small_files_tick(struct myco_core *core);
void core_small_files_close(struct myco_core *core);
void core_keys_close(struct myco_core *core);

bool core_member_is_slow(struct myco_core *core, uint64_t node); /* Lagging loop or disk. */

/* policy_auto_rollback.c: sets core->policy to options.policy, with a rollback after failures. */
void core_policy_open(struct myco_core *core);
void core_policy_close(struct myco_core *core);

void core_lost_files_check_tick(struct myco_core *core);
void core_lost_files_close(struct myco_core *core);
void core_member_metrics_tick(struct myco_core *core);
