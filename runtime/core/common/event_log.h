/* The event log: a bounded in-memory ring of the cluster events that this node has observed, for
 * operators. Events are numbered from 1 at each start of the node, and each is also logged.
 *
 * To emit an event, give it structured fields and a sentence:
 *
 *     struct event_builder event = event_builder(MYCO_EVENT_MEMBER_DEAD, name);
 *     event_add_text(&event, "reason", "its port refuses connections");
 *     event_log_emit(event_log, &event, "%s is dead: its port refuses connections", name); */
#pragma once

#include "mycorrizal.h"

#include "platform/text.h"

struct myco_env;

#define MYCO_EVENT_CAPACITY_DEFAULT 4096
#define MYCO_EVENTS_MAX             1048576
#define EVENT_FOLLOWERS_MAX         256
#define EVENT_TEXT_MAX              255
#define EVENT_FIELDS_MAX            8

/* X(symbol, "kind", level and subsystem of its line in the log, metric). scripts/reference takes
 * the description of each kind from this list:
 *
 * - member.joined: A node joined the cluster, or returned to it.
 * - member.suspected: A member did not answer health probes from other nodes, and is suspected to
 *   have failed.
 * - member.refuted: A member that was suspected to have failed showed that it is still running.
 * - member.dead: A member was declared dead. The field `reason` gives the cause.
 * - member.left: A member shut down gracefully.
 * - election.gained: An election that had no leader now has one.
 * - election.moved: Another node became the leader of an election.
 * - election.lost: An election lost its leader.
 * - leader.changed: The consensus (Raft) group has a new leader.
 * - voter.added: A node joined the consensus (Raft) group.
 * - voter.changed: The role of a node in the consensus (Raft) group changed, for example from
 *   standby to voter.
 * - voter.removed: A node left the consensus (Raft) group.
 * - quorum.lost: This node can no longer reach a majority of the Raft voters.
 * - quorum.regained: This node can reach a majority of the Raft voters again.
 * - snapshot.taken: This node saved a snapshot of the cluster state that Raft replicates.
 * - snapshot.installed: This node replaced its copy of the cluster state with a Raft snapshot.
 * - lease.lost: This node's lease (its time-limited permission to act as a shard's primary or as a
 *   leader) expired.
 * - lease.regained: This node has a valid lease again.
 * - lease.changed: The duration of the cluster's leases changed.
 * - node.slow: This node's event loop responds so slowly that the node may fail to renew its lease
 *   in time.
 * - node.recovered: This node's event-loop lag is back to normal.
 * - node.rejoined: This node found that its own data was corrupt, and rejoined the cluster as a new
 *   member.
 * - node.reset: In diskless mode, this node discarded its data and continues as a new member. The
 *   field `reason` gives the cause.
 * - disk.hung: This node's disk has stopped completing writes, so other nodes take over its
 *   work.
 * - disk.recovered: This node's disk, which had hung, is completing writes again.
 * - control.stalled: A control loop, such as placement or resharding, keeps repeating an action or
 *   has made no progress for a minute.
 * - control.resumed: A control loop is no longer stalled.
 * - hyphae.moved: One or more shards of a septum got a new primary node.
 * - hyphae.loss_accepted: An operator, or diskless mode, accepted data loss to make lost shards of a
 *   septum available again.
 * - septum.created: A septum was created.
 * - septum.deleted: A septum was deleted.
 * - septum.differs: A program opened an existing septum and requested different options. The septum
 *   keeps its existing options, except that the subjects of a stream are replaced.
 * - septum.renamed: The command SWAPDB gave a septum the name of another one.
 * - policy.applied: A new version of a policy became active.
 * - policy.rolled_back: A policy was rolled back to an earlier version.
 * - policy.failed: An active policy failed when it was evaluated, and the cluster rolled it back
 *   automatically. A placement policy that sets `fail_closed` is never rolled back automatically.
 * - feature.activated: A new capability (feature) was enabled, because every node now runs a
 *   version that supports it. Nodes whose software version lacks that capability can no longer join
 *   the cluster.
 * - store.away: This node's uploads to the object store are failing.
 * - store.back: The object store is reachable again.
 * - store.restored: In diskless mode, the cluster failed and was restored from the object store. The
 *   field `backup_ms` is the Unix time of the newest upload. Older writes may be lost too.
 * - keys.rotated: The keys that encrypt gossip (membership) messages changed.
 * - module.starting: A script or module is about to start, reload or restart.
 * - module.started: The start function of a script or module has succeeded.
 * - module.failed: A script or module could not start, or failed while it ran. The field `reason`
 *   gives the cause.
 * - module.reload_failed: The new version of a script could not be loaded or started. The field
 *   `reason` gives the cause.
 * - module.error: A handler, a task or the stop function of a script or module raised the error in
 *   the field `reason`. After 200 errors of a module, the node records one per minute.
 * - election.failed: The Lua function on_gained of this node, which is the leader, failed with the
 *   error in the field `reason`. It runs again after a delay.
 * - workflow.started: A workflow started.
 * - workflow.stopped: A workflow stopped.
 * - workflow.failed: A workflow failed. The field `reason` gives the cause.
 * - workflow.returned: The deployment of a new workflow version was rolled back to the previous
 *   version.
 * - workflow.moved: A workflow that runs on only one daemon at a time moved to another daemon. */
#define MYCO_EVENT_KINDS(X)                                                                        \
    X(MEMBER_JOINED, "member.joined", INFO, "gossip", EVENTS_MEMBER)                               \
    X(MEMBER_SUSPECTED, "member.suspected", WARN, "gossip", EVENTS_MEMBER)                         \
    X(MEMBER_REFUTED, "member.refuted", INFO, "gossip", EVENTS_MEMBER)                             \
    X(MEMBER_DEAD, "member.dead", WARN, "gossip", EVENTS_MEMBER)                                   \
    X(MEMBER_LEFT, "member.left", INFO, "gossip", EVENTS_MEMBER)                                   \
    X(ELECTION_GAINED, "election.gained", INFO, "nodosum", EVENTS_ELECTION)                        \
    X(ELECTION_MOVED, "election.moved", INFO, "nodosum", EVENTS_ELECTION)                          \
    X(ELECTION_LOST, "election.lost", INFO, "nodosum", EVENTS_ELECTION)                            \
    X(LEADER_CHANGED, "leader.changed", INFO, "nodosum", EVENTS_CONSENSUS)                         \
    X(VOTER_ADDED, "voter.added", INFO, "nodosum", EVENTS_CONSENSUS)                               \
    X(VOTER_CHANGED, "voter.changed", INFO, "nodosum", EVENTS_CONSENSUS)                           \
    X(VOTER_REMOVED, "voter.removed", INFO, "nodosum", EVENTS_CONSENSUS)                           \
    X(QUORUM_LOST, "quorum.lost", WARN, "nodosum", EVENTS_CONSENSUS)                               \
    X(QUORUM_REGAINED, "quorum.regained", INFO, "nodosum", EVENTS_CONSENSUS)                       \
    X(SNAPSHOT_TAKEN, "snapshot.taken", INFO, "nodosum", EVENTS_CONSENSUS)                         \
    X(SNAPSHOT_INSTALLED, "snapshot.installed", INFO, "nodosum", EVENTS_CONSENSUS)                 \
    X(LEASE_LOST, "lease.lost", WARN, "nodosum", EVENTS_LEASE)                                     \
    X(LEASE_REGAINED, "lease.regained", INFO, "nodosum", EVENTS_LEASE)                             \
    X(LEASE_CHANGED, "lease.changed", INFO, "nodosum", EVENTS_CLUSTER)                             \
    X(DISK_HUNG, "disk.hung", WARN, "hypha", EVENTS_LEASE)                                         \
    X(DISK_RECOVERED, "disk.recovered", INFO, "hypha", EVENTS_LEASE)                               \
    X(NODE_SLOW, "node.slow", WARN, "hypha", EVENTS_LEASE)                                         \
    X(NODE_RECOVERED, "node.recovered", INFO, "hypha", EVENTS_LEASE)                               \
    X(NODE_REJOINED, "node.rejoined", WARN, "hypha", EVENTS_MEMBER)                                \
    X(NODE_RESET, "node.reset", WARN, "hypha", EVENTS_MEMBER)                                      \
    X(CONTROL_STALLED, "control.stalled", WARN, "nodosum", EVENTS_CLUSTER)                         \
    X(CONTROL_RESUMED, "control.resumed", INFO, "nodosum", EVENTS_CLUSTER)                         \
    X(HYPHAE_MOVED, "hyphae.moved", INFO, "mycel", EVENTS_HYPHA)                                   \
    X(HYPHAE_LOSS_ACCEPTED, "hyphae.loss_accepted", WARN, "mycel", EVENTS_HYPHA)                   \
    X(SEPTUM_CREATED, "septum.created", INFO, "mycel", EVENTS_CLUSTER)                             \
    X(SEPTUM_DELETED, "septum.deleted", INFO, "mycel", EVENTS_CLUSTER)                             \
    X(SEPTUM_DIFFERS, "septum.differs", WARN, "mycel", EVENTS_CLUSTER)                             \
    X(SEPTUM_RENAMED, "septum.renamed", INFO, "mycel", EVENTS_CLUSTER)                             \
    X(POLICY_APPLIED, "policy.applied", INFO, "policy", EVENTS_CLUSTER)                            \
    X(POLICY_ROLLED_BACK, "policy.rolled_back", INFO, "policy", EVENTS_CLUSTER)                    \
    X(POLICY_FAILED, "policy.failed", WARN, "policy", EVENTS_CLUSTER)                              \
    X(FEATURE_ACTIVATED, "feature.activated", DEBUG, "nodosum", EVENTS_CLUSTER)                    \
    X(STORE_AWAY, "store.away", WARN, "mycel", EVENTS_HYPHA)                                       \
    X(STORE_BACK, "store.back", INFO, "mycel", EVENTS_HYPHA)                                       \
    X(STORE_RESTORED, "store.restored", WARN, "mycel", EVENTS_HYPHA)                               \
    X(KEYS_ROTATED, "keys.rotated", INFO, "gossip", EVENTS_CLUSTER)                                \
    X(MODULE_STARTING, "module.starting", DEBUG, "lua", EVENTS_MODULE)                             \
    X(MODULE_STARTED, "module.started", DEBUG, "lua", EVENTS_MODULE)                               \
    X(MODULE_FAILED, "module.failed", WARN, "lua", EVENTS_MODULE)                                  \
    X(MODULE_RELOAD_FAILED, "module.reload_failed", WARN, "lua", EVENTS_MODULE)                    \
    X(MODULE_ERROR, "module.error", DEBUG, "lua", EVENTS_MODULE)                                   \
    X(ELECTION_FAILED, "election.failed", WARN, "lua", EVENTS_ELECTION)                            \
    X(WORKFLOW_STARTED, "workflow.started", INFO, "workflow", EVENTS_WORKFLOW)                     \
    X(WORKFLOW_STOPPED, "workflow.stopped", INFO, "workflow", EVENTS_WORKFLOW)                     \
    X(WORKFLOW_FAILED, "workflow.failed", WARN, "workflow", EVENTS_WORKFLOW)                       \
    X(WORKFLOW_RETURNED, "workflow.returned", WARN, "workflow", EVENTS_WORKFLOW)                   \
    X(WORKFLOW_MOVED, "workflow.moved", INFO, "workflow", EVENTS_WORKFLOW)

enum myco_event_kind {
#define X(symbol, name, level, subsystem, metric) MYCO_EVENT_##symbol,
    MYCO_EVENT_KINDS(X)
#undef X
};

struct event_field {
    const char *key, *text; /* If `text` is NULL, the value is `number`. */
    uint64_t number;
};

struct event_builder {
    enum myco_event_kind kind;
    const char *subject;
    struct event_field fields[EVENT_FIELDS_MAX];
    unsigned field_count;
};

struct myco_event_log;

/* Creates a log that retains `events_max` events, or MYCO_EVENT_CAPACITY_DEFAULT if that is 0. */
struct myco_event_log *event_log_new(struct myco_env *env, uint32_t events_max);
void event_log_free(struct myco_event_log *event_log); /* Also frees its subscribers. */

/* These build an event. Its subject, keys and strings must remain valid until it is emitted. Fields
 * beyond EVENT_FIELDS_MAX are ignored. */
struct event_builder event_builder(enum myco_event_kind kind, const char *subject);
void event_add_text(struct event_builder *builder, const char *key, const char *text);
void event_add_number(struct event_builder *builder, const char *key, uint64_t number);
/* Logs and stores the event. Subscribers are notified in a later loop iteration. */
void event_log_emit(struct myco_event_log *event_log, const struct event_builder *builder,
    const char *format, ...) MYCO_PRINTF(3, 4);

/* Packs the retained events as an array of maps for myco_inspect(). */
struct msgpack_packer;
void event_log_pack(const struct myco_event_log *event_log, struct msgpack_packer *pack);

/* Subscribes to events in order, from number `from` on (0: all retained events). A gap in the
 * numbers means that the ring dropped events. An event is valid only during the callback, which may
 * remove any follower. Returns NULL if there are already EVENT_FOLLOWERS_MAX followers. */
struct event_follower;
struct event_follower *event_log_follow(
    struct myco_event_log *event_log, uint64_t from, myco_event_cb cb, void *data);
void event_log_unfollow(struct event_follower *follower);
