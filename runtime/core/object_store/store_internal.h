/* State that the store_*.c files share. See same_store_proof.h for the overview. */
#pragma once

#include "core/common/context.h"
#include "core/object_store/store_lease.h"
#include "object/cluster_marker.h"

#define STORE_RETRY_MS           1000
#define STORE_REJECTED_NODES_MAX 16

/* The result of checking that a node uses the cluster's store. The values are sent to peers. */
enum store_check_result {
    STORE_UNVERIFIED,  /* Not checked yet, or the check was inconclusive. */
    STORE_MATCHES,     /* The cluster's store, and each side can decrypt what the other writes. */
    STORE_KEYS_DIFFER, /* The cluster's store, while its encryption key is being changed. */
    STORE_WRONG_STORE,
    STORE_WRONG_KEY,
    STORE_ABSENT, /* The node has no store, but the cluster has one. */
};

/* Flags with which a node describes itself when it asks a peer to verify its store. */
enum { STORE_JOINING = 1, STORE_MEMBER = 2, STORE_READS_MARKER = 4 };

/* What a node must know about the cluster to check its store. */
struct store_facts {
    uint64_t cluster, incarnation;
    struct myco_store_ownership_record store;
    bool is_member;      /* The node whose store is being checked has joined the cluster before. */
    bool is_only_member; /* The cluster has no other member. */
};

/* A search for a peer whose object store is confirmed, so that it can verify this node's store. */
struct store_verifier_search {
    uint64_t query_id; /* The ID of the current query to the peers, or 0. */
    uint64_t began_ms, verifier;
    uint32_t pending_replies;
};

/* A running check that our store is the cluster's. A probe only checks that it is not taken. */
struct store_identity_check {
    bool active, is_probe, can_read_marker;
    bool awaits_verdict;
    struct store_facts facts;
    uint64_t manifest_writer_epoch; /* The manifest writer's epoch when the check began. */
    uint64_t verifier, nonce, last_step_ms;
    struct myco_cluster_marker_summary markers;
    enum store_check_result verdict;
};

struct store_admission_state {
    bool admitted, has_facts;
    struct store_facts facts; /* As reported by the Raft leader. */
    uint64_t leader, query_sent_ms, facts_received_ms;
    bool is_leader_store_confirmed;
};

struct store_heartbeat {
    bool writing, stopping;
    uint64_t epoch; /* The leader epoch in which the ownership marker was last written. */
    uint64_t incarnation, began_ms, written_ms, last_heartbeat_ms, retry_ms, next_bind_ms;
    void (*flush_cb)(void *data);
    void *flush_data;
    struct myco_timer deadline_timer;
};

struct store_takeover_wait {
    bool is_polling, waiting;
    bool is_rival_forming; /* Another new cluster has claimed the store, but has no marker yet. */
    uint64_t claimed_incarnation; /* The highest claim at the last poll. */
    struct myco_cluster_marker marker;
    struct myco_chain_position position; /* The manifest that `marker` names. */
    uint64_t signature; /* A hash of the newest claim, marker and manifest, to detect changes. */
    /* When polling began, and when the store's ownership marker or manifests last changed. */
    uint64_t first_seen_ms, last_change_ms;
    uint64_t began_ms, last_began_ms, next_poll_ms, valid_until_ms;
};

/* An uninterrupted series of failed requests to the store. */
struct store_failure_streak {
    uint64_t since_ms; /* 0 if the last request succeeded. */
    char message[160];
};

struct store_shard {
    uint64_t epoch, offset; /* The log position at which the shard's backup ends. */
    /* The epoch in which the shard began serving without a check against the manifest, or 0. */
    uint64_t epoch_before_manifest_read;
};

/* The newest manifest, which this node reads after a restart to detect outdated local data. */
struct store_rollback_check {
    bool reading, is_read, is_checked;
    uint64_t retry_at_ms, read_ms;
    struct store_failure_streak read_failure;
    uint64_t cluster, incarnation, epoch;
    uint64_t max_septum_id;        /* The highest septum ID in the manifest. */
    struct myco_map shards_by_key; /* backup_shard_key() → struct store_shard */
};

struct store_rejected_node {
    char name[MYCO_NAME_SIZE_MAX + 1];
    enum store_check_result verdict;
    uint64_t at_ms;
};

struct core_store {
    struct myco_core *core;
    struct myco_chain *chain; /* Reads the manifests and claims the store. NULL without a store. */
    bool stopped, claiming, has_reported_twin;

    /* `proved_config` and `live_foreign_cluster_id` are saved in the file `store` in the data
     * directory. */
    uint64_t proved_config;           /* The options.store_config_hash that was last verified. */
    uint64_t live_foreign_cluster_id; /* Another cluster that was seen alive in the store. */

    enum store_check_result verdict;
    uint64_t verdict_epoch;       /* The manifest writer's epoch for which `verdict` holds. */
    uint64_t verdict_incarnation; /* The state's claimed_incarnation for which `verdict` holds. */
    uint64_t taken_over_by;       /* The incarnation of the cluster that took the store, or 0. */
    uint64_t proposed_cluster;    /* The ID of the new cluster that this node has proposed, or 0. */
    uint64_t writer_epoch;        /* The manifest writer's epoch at the last tick. */
    uint64_t next_check_ms, backoff_ms, last_contact_ms, unconfirmed_since_ms;
    struct store_failure_streak read_failure, write_failure, lease_failure;

    struct store_verifier_search search;
    struct store_identity_check run;
    struct store_admission_state admission;
    struct store_heartbeat heartbeat;
    struct store_takeover_wait vacancy;
    struct core_store_lease lease;
    struct store_rollback_check rollback;
    struct store_rejected_node rejected[STORE_REJECTED_NODES_MAX];
    uint32_t rejected_count, proofs_in_flight;
};

/* Returns false on a client node, and when simulating an old release. */
bool store_check_is_enabled(const struct myco_core *core);
/* Returns the election `mycel`, whose leader writes backup manifests, or NULL without a leader. */
const struct myco_election_record *store_writer_election(const struct myco_core *core);
bool store_is_manifest_writer(const struct myco_core *core);
bool store_is_confirmed(const struct core_store *store);
struct store_facts store_cluster_info_for(const struct myco_core *core, uint64_t node);
void store_confirm_ownership(struct core_store *store);
/* Starts to check that our store is the cluster's, via `verifier`, or if 0 the ownership marker. */
void store_start_identity_check(
    struct core_store *store, const struct store_facts *facts, uint64_t verifier, bool is_probe);
void store_on_verdict(struct core_store *store, enum store_check_result verdict);

void store_send_verifier_query(struct core_store *store, uint64_t peer, uint64_t id);
/* Finds a peer whose object store is verified (0 if none). Returns false while awaiting replies. */
bool store_find_verifier(struct core_store *store, uint64_t *verifier);
void store_proof_key(char key[64], uint64_t node, uint64_t nonce);
void store_request_proof_check(
    struct core_store *store, uint64_t verifier, uint64_t nonce, unsigned flags);
void store_rejections_expire(struct core_store *store);

/* store_join_gate.c */
void store_proof_save_to_disk(struct core_store *store);
/* Lets a joining node proceed or fails it, depending on the result of its store check. */
void store_admission_decide(struct core_store *store);

/* store_heartbeat.c */
void store_heartbeat_open(struct core_store *store);
void store_heartbeat_tick(struct core_store *store);

/* stale_data_directory.c */
void store_rollback_check_tick(struct core_store *store);

/* Implemented in store_status.c. */
const char *store_verdict_text(enum store_check_result verdict);
void store_record_failure(
    struct core_store *store, struct store_failure_streak *failure, const char *message);
void store_record_success(struct core_store *store, struct store_failure_streak *failure);
void store_update_metrics(struct core_store *store);
