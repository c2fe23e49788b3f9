/* The replicated Raft log. It drives libraft with raft_step(), and supplies the storage, message
 * encoding and timers. No code outside raft/ includes raft.h. Commands are opaque here; the state
 * machine (consensus/state/state.h) interprets them. */
#pragma once

#include "env/disk.h"
#include "env/env.h"

enum myco_role { MYCO_ROLE_STANDBY, MYCO_ROLE_VOTER, MYCO_ROLE_SPARE, MYCO_ROLE_NONE };
const char *myco_role_name(enum myco_role role);

struct myco_raft_server {
    uint64_t id;
    enum myco_role role;
};

#define MYCO_RAFT_LOG_SERVERS_MAX 64

static inline enum myco_role myco_raft_find_role(
    const struct myco_raft_server *servers, size_t count, uint64_t id)
{
    for (size_t i = 0; i < count; i++)
        if (servers[i].id == id) return servers[i].role;
    return MYCO_ROLE_NONE;
}

struct myco_raft_log;

struct myco_raft_log_options {
    struct myco_env *env;
    struct myco_disk *disk;
    const char *dir; /* Relative to the disk's root. Default: "consensus". */
    uint64_t self;
    unsigned election_ms;               /* Default: 100. */
    unsigned heartbeat_ms;              /* Default: 50. */
    unsigned snapshot_threshold;        /* Entries between snapshots. Default: 1,024. */
    unsigned retained_trailing_entries; /* Entries kept from before a snapshot. Default: 256. */
    bool must_exist;                    /* A directory without files is corruption. */
};

/* Except for `send` and the first `restore`, callbacks run in their own loop iteration, and never
 * inside a call from the owner. A callback must not close the log; defer that. */
struct myco_raft_log_events {
    /* Sends a message to another server, or drops it. Takes ownership of the payload. `bulk` is set
     * for snapshots. It runs inside other calls, so it must not call back into the log. */
    void (*send)(uint64_t to, bool bulk, struct myco_buf *payload, void *data);
    /* Applies a committed command, exactly once and in order. `index` and `term` name its entry. */
    void (*apply)(uint64_t index, uint64_t term, struct myco_slice command, void *data);
    /* Save and restore the whole applied state. `restore` also runs at startup, before `apply`. */
    void (*snapshot)(struct myco_buf *out, void *data);
    int (*restore)(uint64_t index, struct myco_slice bytes, struct myco_err *err, void *data);
    /* This node's leadership, the known leader or the committed configuration has changed. */
    void (*changed)(void *data);
    /* This new leader has applied its term's first entry, so it may now grant leases and roles. */
    void (*established)(uint64_t term, void *data);
    /* The disk or log has failed. This node takes no part in Raft until the log is reopened. */
    void (*failed)(int status, const char *message, void *data);
    /* Like `send`, for relaying the log to nodes outside the Raft group. NULL disables that. */
    void (*send_tail)(uint64_t to, bool bulk, struct myco_buf *payload, void *data);
    /* Iterates over directly connected peers, which can supply the log. `*cursor` starts at 0. */
    bool (*next_peer)(uint32_t *cursor, uint64_t *peer, void *data);
    /* Returns the next hop to `peer`: itself if it is a neighbour, or 0 if it is unreachable. If
     * this callback is NULL, all nodes are neighbours. */
    uint64_t (*next_hop)(uint64_t peer, void *data);
    void *data;
};

/* Loads the term, vote, snapshot and entries (blocking), restores the state, and starts. The caller
 * owns `*log`. An ECORRUPT error names the file and offset. */
int myco_raft_log_open(const struct myco_raft_log_options *options,
    const struct myco_raft_log_events *events, struct myco_raft_log **log, struct myco_err *err);
void myco_raft_log_close(struct myco_raft_log *log); /* Waits for writes. No callback follows. */
bool myco_raft_log_is_empty(const struct myco_raft_log *log); /* It was never in a cluster. */
/* Writes the initial configuration to an empty log as entry 1 of term 1, alike on all servers.
 * After a temporary disk error, the log is still empty, and the caller must repeat the call. */
int myco_raft_log_bootstrap(struct myco_raft_log *log, const struct myco_raft_server *servers,
    size_t count, struct myco_err *err);
/* Handles a Raft message. Invalid messages are dropped and counted. */
void myco_raft_log_receive(struct myco_raft_log *log, uint64_t from, struct myco_slice payload);
/* On the leader: appends the command in a batch at the end of this loop iteration. If leadership is
 * then lost, the outcome is unknown. Fails with ENOTLEADER (also during a transfer), ECLOSED (the
 * log has failed), EFULL (too many uncommitted entries) or ETOOBIG (over 1 MiB). */
int myco_raft_log_submit(struct myco_raft_log *log, struct myco_slice command);
/* Submits another node's command. That node is notified of the commit without delay. */
int myco_raft_log_submit_for(struct myco_raft_log *log, uint64_t from, struct myco_slice command);
/* On the leader: changes a server's role, or removes it with MYCO_ROLE_NONE. A server is added as a
 * spare or standby, and catches up before it becomes a voter. `changed` reports the outcome.
 * EBUSY: another change is in progress, or the leader is not established. ENOTFOUND: no such
 * server. EINVAL: `id` is the leader (transfer first), no voter would remain, or a new voter was
 * not added first. */
int myco_raft_log_assign_role(struct myco_raft_log *log, uint64_t id, enum myco_role role);
/* On the leader: transfers leadership. If `to` is 0, picks the voter with the longest log. Submits
 * are rejected until the transfer completes or an election timeout passes. Fails with ENOTLEADER,
 * EBUSY (a transfer is in progress), EINVAL (`to` is not a voter) or ENOTFOUND (no other voter). */
int myco_raft_log_transfer_leadership(struct myco_raft_log *log, uint64_t to);
/* Marks this node as lagging. It then delays its candidacy by a second, so that others win. */
void myco_raft_log_set_slow(struct myco_raft_log *log, bool slow);
/* Stops Raft's clock for `ms` while all voters are idle, so no heartbeat is due. 0 restarts it. */
void myco_raft_log_set_idle_sleep_ms(struct myco_raft_log *log, unsigned ms);
/* Starts an election without waiting for the timeout, because the leader is known to be dead. */
void myco_raft_log_leader_died(struct myco_raft_log *log, uint64_t leader);
uint64_t myco_raft_log_leader(const struct myco_raft_log *log); /* 0 if unknown. */
bool myco_raft_log_is_leader(const struct myco_raft_log *log);
bool myco_raft_log_can_grant_leases(const struct myco_raft_log *log); /* May it grant leases yet? */
/* Returns whether this node is the leader, has applied its term's first entry, and is the only
 * voter in both the committed and the latest configuration. */
bool myco_raft_log_is_sole_voter(const struct myco_raft_log *log);
uint64_t myco_raft_log_term(const struct myco_raft_log *log);
/* Returns the temporary disk error after which the log is retrying a write, or 0. */
int myco_raft_log_disk_error(const struct myco_raft_log *log);
bool myco_raft_log_is_term_durable(const struct myco_raft_log *log); /* It survives a restart. */
uint64_t myco_raft_log_commit_index(const struct myco_raft_log *log);
uint64_t myco_raft_log_applied_index(const struct myco_raft_log *log);
uint64_t myco_raft_log_last_index(const struct myco_raft_log *log); /* Committed or not. */
/* On a follower: returns for how long it has rejected the leader's entries as not matching. */
uint64_t myco_raft_log_mismatch_ms(const struct myco_raft_log *log);
/* On the leader: gets the match index of server `id`. Returns false if it is unknown. */
bool myco_raft_log_match_index(const struct myco_raft_log *log, uint64_t id, uint64_t *match);
/* Tailing: a node outside the Raft group receives the committed log from a neighbour, so that the
 * leader's fan-out stays small in a large cluster. On such a node, the callbacks, the applied index
 * and the known leader work as they do on a member of the group. */

/* Passes on the leader known from gossip (0: ignored), so this node seeks a relay for the log. */
void myco_raft_log_tail_set_leader_hint(struct myco_raft_log *log, uint64_t leader);
/* Handles a message for relaying the log outside the Raft group. Drops and counts bad ones. */
void myco_raft_log_tail_receive(
    struct myco_raft_log *log, uint64_t from, struct myco_slice payload);
void myco_raft_log_tail_peer_down(struct myco_raft_log *log, uint64_t peer);
struct myco_raft_log_tail_status {
    unsigned leader_hops; /* Hops to the leader. 255 if disconnected. */
    unsigned follower_count;
};
void myco_raft_log_tail_status(
    const struct myco_raft_log *log, struct myco_raft_log_tail_status *tail);

/* Copies the servers of the committed configuration, and returns their number. */
size_t myco_raft_log_servers(
    const struct myco_raft_log *log, struct myco_raft_server *servers, size_t max);
/* The IDs of the voters in the committed configuration. */
struct myco_raft_voters {
    uint64_t ids[MYCO_RAFT_LOG_SERVERS_MAX];
    size_t count;
};
struct myco_raft_voters myco_raft_log_voters(const struct myco_raft_log *log);
/* Copies the servers of the latest Raft configuration, even if uncommitted. For diagnostics only:
 * elections use it, and after a restart the committed one is stale until there is a leader. */
size_t myco_raft_log_latest_servers(
    const struct myco_raft_log *log, struct myco_raft_server *servers, size_t max);
enum myco_role myco_raft_log_role(const struct myco_raft_log *log, uint64_t id);
/* Copies up to `max` IDs of the servers that elect the leader, and returns their number. The list
 * is available right after startup, and includes uncommitted changes. */
size_t myco_raft_log_server_ids(const struct myco_raft_log *log, uint64_t *ids, size_t max);

/* Reads the server ID from the log in `dir`, and a number that grows whenever that log is opened.
 * Fails with ENOTFOUND if there is no log, and with ECORRUPT. */
int myco_raft_log_read_owner(struct myco_disk *disk, const char *dir, uint64_t *id,
    uint64_t *sequence, struct myco_err *err);

/* Offline recovery of a group that has lost its majority for good (raft/quorum_loss_recovery.c). It
 * blocks. */

struct myco_raft_log_recovery {
    uint64_t last_index, last_term; /* Use these to pick the survivor with the newest log. */
    uint64_t term;                  /* The highest term seen. */
    struct myco_raft_server servers[MYCO_RAFT_LOG_SERVERS_MAX]; /* The last configuration. */
    size_t server_count;
    bool has_lost_records; /* The end of the log is damaged, and is ignored. */
};
/* Loads the log, and passes all of it to `restore` and `apply`, committed or not. The caller owns
 * `*log`, and may only call myco_raft_log_recover() and myco_raft_log_close() on it. */
int myco_raft_log_recover_open(const struct myco_raft_log_options *options,
    const struct myco_raft_log_events *events, struct myco_raft_log **log,
    struct myco_raft_log_recovery *recovery, struct myco_err *err);
/* Replaces the log with a snapshot of the recovered state, with this node as the only server. */
int myco_raft_log_recover(
    struct myco_raft_log *log, const struct myco_raft_log_recovery *recovery, struct myco_err *err);
