/* The private state and functions of the Raft log, whose files are:
 *
 *     log.c                the interface: open, close, bootstrap, submit, getters
 *     step.c               passes events to libraft and executes its updates; timers; ownership
 *     validate_message.c   validates incoming messages before libraft sees them
 *     callbacks.c          calls the owner: apply, restore, changed, established, failed
 *     membership_and_leader_transfer.c  adds, promotes and removes servers; fast elections
 *     snapshot.c           takes, sends and installs snapshots
 *     commit_notice.c      notifies followers of commits without delay
 *     log_writer.c         writes segments asynchronously
 *     vote_storage.c               writes the term and vote, while messages are held back
 *     timeouts.c           the heartbeat interval, and the adaptive election timeout
 *     log_reader.c         loads the files at startup
 *     format.c             the file formats
 *     message.c, entry_codec.c the wire formats of messages and of their entries
 *     config.c             the configuration: servers and their roles
 *     entry_cache.c              the entries in memory
 *     heap.c               makes libraft's allocations abort instead of fail
 *     tail.c               receives the committed log on nodes outside the group
 *     tail_relay_outside_group.c        serves the log to such nodes
 *     tail_message.c       the wire format of tailing */
#pragma once

#include <raft.h>

#include "base/err.h"
#include "base/list.h"
#include "consensus/raft/log.h"
#include "platform/text.h"

/* Later libraft versions differ in memory ownership: review raft/step.c before changing this. */
_Static_assert(RAFT_VERSION_MAJOR == 0 && RAFT_VERSION_MINOR == 22, "written for libraft 0.22");

#define MYCO__RAFT_COMMAND_SIZE_MAX       (1u << 20)
#define MYCO__RAFT_PENDING_SIZE_MAX       (16u << 20) /* Bytes of a leader's uncommitted entries. */
#define MYCO__RAFT_SERVERS_MAX            32
#define MYCO__RAFT_TERM_JUMP              1000 /* Exceeds the terms that pass without a committed entry. */
#define MYCO__RAFT_PATH_MAX               192
#define MYCO__RAFT_ADDRESS_SIZE           17          /* An ID in hexadecimal, for libraft. */
#define MYCO__RAFT_SNAPSHOT_TRIGGER_BYTES (32u << 20) /* Log bytes that trigger a snapshot. */
#define MYCO__RAFT_LOG_KEPT_BEFORE_SNAPSHOT_BYTES_MAX                                              \
    (8u << 20) /* Log bytes kept from before a snapshot. */

/* ── Configuration (raft/config.c) ── */

struct myco__raft_config {
    uint64_t index; /* The index of the Raft log entry that holds this configuration. */
    size_t server_count;
    struct myco_raft_server servers[MYCO__RAFT_SERVERS_MAX]; /* In the order of joining. */
};

void myco__raft_config_write(struct myco_buf *buf, const struct myco__raft_config *config);
/* Decodes a configuration. Fails with EPROTO if it is malformed or invalid. */
int myco__raft_config_read(struct myco_slice bytes, struct myco__raft_config *config);
bool myco__raft_config_is_valid(const struct myco__raft_config *config);
enum myco_role myco__raft_config_role(const struct myco__raft_config *config, uint64_t id);
size_t myco__raft_config_voter_count(const struct myco__raft_config *config);
/* Converts to libraft's form, to be freed with raft_configuration_close(). */
void myco__raft_config_to_libraft(
    const struct myco__raft_config *config, struct raft_configuration *raft);
void myco__raft_config_from_libraft(
    struct myco__raft_config *config, const struct raft_configuration *raft, uint64_t index);
/* Convert a valid RAFT_CHANGE body to and from libraft's encoding. Free libraft's with raft_free(). */
void myco__raft_change_to_libraft(struct myco_slice body, struct raft_buffer *to);
void myco__raft_change_from_libraft(const struct raft_buffer *body, struct myco_buf *to);
/* Encodes a configuration for libraft. Free the result with raft_free(). */
void myco__raft_config_encode(const struct myco__raft_config *config, struct raft_buffer *to);

/* ── Entries in memory (raft/entry_cache.c) ── */

struct myco__raft_entry {
    uint64_t term;
    uint64_t end_offset; /* The sum of the body sizes of this and all earlier cached entries. */
    uint32_t body_size;
    uint8_t type; /* enum raft_entry_type */
    uint8_t *body;
};

struct myco__raft_cache {
    struct myco__raft_entry *items;
    size_t count, capacity;
    uint64_t first; /* The index of items[0], or of the next entry if the cache is empty. */
    uint64_t end_offset;
};

void myco__raft_cache_free(struct myco__raft_cache *cache);
void myco__raft_cache_reset(struct myco__raft_cache *cache, uint64_t first);
uint64_t myco__raft_cache_last(const struct myco__raft_cache *cache); /* `first` - 1 if empty. */
/* Returns the cached entry at `index`, or NULL. */
struct myco__raft_entry *myco__raft_cache_at(const struct myco__raft_cache *cache, uint64_t index);
void myco__raft_cache_append(struct myco__raft_cache *cache, uint64_t term, uint8_t type,
    struct myco_slice body); /* Copies `body`. */
void myco__raft_cache_truncate_from(struct myco__raft_cache *cache, uint64_t index);
void myco__raft_cache_drop_through(struct myco__raft_cache *cache, uint64_t index);
/* Returns the total size of the bodies after index `after`. */
uint64_t myco__raft_cache_bytes_after(const struct myco__raft_cache *cache, uint64_t after);

/* ── File formats (see raft/format.c) ── */

#define MYCO__RAFT_META_SLOT_SIZE      512
#define MYCO__RAFT_META_SIZE           (2 * MYCO__RAFT_META_SLOT_SIZE)
#define MYCO__RAFT_SEGMENT_HEADER_SIZE 48
#define MYCO__RAFT_RECORD_HEADER_SIZE  40

struct myco__raft_meta {
    uint64_t sequence, self, term, vote;
    uint64_t segment, synced_size; /* The current log file, and its synced size at this save. */
};
struct myco__raft_segment {
    uint64_t sequence;
    uint64_t base_index; /* The index before the first record. */
    /* The size of the previous segment, all of which was durable. */
    uint64_t previous_segment_size;
    /* Older segments are obsolete, because a snapshot covers all entries up to `base_index`. */
    bool obsoletes_older;
};
struct myco__raft_record {
    uint32_t size, crc;
    uint8_t type;
    uint64_t index, term, synced_size;
};
struct myco__raft_snapshot {
    uint64_t index, term;
    struct myco__raft_config config;
    struct myco_slice state_bytes; /* Points into the bytes that it was read from. */
};

void myco__raft_meta_write(struct myco_buf *buf, const struct myco__raft_meta *meta);
/* Returns 0 if both stored copies are intact, 1 if one is corrupt, or ECORRUPT if both are. */
int myco__raft_meta_read(struct myco_slice bytes, struct myco__raft_meta *meta);
void myco__raft_segment_write(struct myco_buf *buf, const struct myco__raft_segment *segment);
int myco__raft_segment_read(struct myco_slice bytes, struct myco__raft_segment *segment);
void myco__raft_record_write(
    struct myco_buf *buf, uint64_t index, const struct myco__raft_entry *entry, uint64_t synced);
int myco__raft_record_read(struct myco_slice head, struct myco__raft_record *record);
void myco__raft_snapshot_write(struct myco_buf *buf, const struct myco__raft_snapshot *snapshot);
int myco__raft_snapshot_read(struct myco_slice bytes, struct myco__raft_snapshot *snapshot);

/* ── Wire formats (raft/message.c, raft/entry_codec.c) ── */

struct myco__raft_entry_view {
    uint64_t term;
    uint8_t type;
    struct myco_slice body;
};
void myco__raft_entries_write(
    struct myco_buf *buf, const struct myco__raft_entry_view *entries, size_t count);
/* Decodes entries whose terms must not decrease, and must be between `term` (that of the preceding
 * entry) and `term_max`. The caller frees `*entries` with myco_free(). The bodies point into the
 * payload. Fails with EPROTO or ENOMEM. */
int myco__raft_entries_read(struct myco_reader *reader, uint64_t term, uint64_t term_max,
    struct myco__raft_entry_view **entries, size_t *count);

/* A decoded Raft message, validated as far as possible without this server's state. */
struct myco__raft_message {
    uint8_t type; /* enum raft_message_type */
    uint64_t term;
    uint64_t index, index_term; /* AppendEntries: the preceding entry. Else: the sender's last. */
    uint64_t commit_index;      /* Set only in a message that appends entries. */
    uint64_t rejected_index;    /* In an append result. */
    bool granted, pre_vote, disrupt_leader;
    struct myco__raft_entry_view *entries; /* For AppendEntries. Bodies point into the payload. */
    size_t entry_count;
    struct myco_slice snapshot; /* In an InstallSnapshot message: the snapshot file's content. */
};
/* Decodes a Raft message. Fails with EPROTO or ENOMEM. */
int myco__raft_message_read(struct myco_slice payload, struct myco__raft_message *msg);
void myco__raft_message_free(struct myco__raft_message *msg);
void myco__raft_message_write(struct myco_buf *buf, const struct myco__raft_message *msg);

/* ── Messages that relay the log to nodes outside the Raft group (raft/tail_message.c) ── */

#define MYCO__TAIL_ENTRIES_PER_MESSAGE_MAX 512 /* Log entries per message. */
#define MYCO__TAIL_CACHE_ENTRIES           256 /* Entries kept for relaying; up to twice this. */
#define MYCO__TAIL_CACHE_BYTES             (1u << 20) /* Bytes kept for relaying; up to twice this. */
#define MYCO__TAIL_CHUNK_SIZE              (256u << 10)
#define MYCO__TAIL_SNAPSHOT_SIZE_MAX       (1u << 30)
#define MYCO__TAIL_HINTS_MAX               16
#define MYCO__TAIL_FOLLOWERS_MAX           64 /* Most nodes to relay to. Raft servers accept fewer. */
#define MYCO__TAIL_LEADER_HOPS_MAX         32
#define MYCO__TAIL_HOPS_DISCONNECTED       255 /* `leader_hops` of a node that receives no log. */

enum myco__tail_message_kind {
    MYCO__TAIL_SUBSCRIBE = 1,
    MYCO__TAIL_ENTRIES,
    MYCO__TAIL_SNAPSHOT,
    MYCO__TAIL_NEXT_CHUNK,
    MYCO__TAIL_REJECTED,
    MYCO__TAIL_STOP,
};
struct myco__tail_message {
    uint8_t kind;
    uint64_t index, index_term;
    uint64_t term, leader, applied;        /* The sender's term, leader and applied index. */
    uint8_t leader_hops;                   /* The sender's distance from the leader. */
    uint32_t age_ms;                       /* Time since a Raft server last heard the leader. */
    struct myco__raft_entry_view *entries; /* Bodies point into the payload. */
    size_t entry_count;
    uint64_t size, offset;
    struct myco_slice chunk; /* Points into the payload. */
    uint64_t upstream_hints[MYCO__TAIL_HINTS_MAX];
    uint8_t hint_count;
};
/* Decodes a message of the log tailing protocol. Fails with EPROTO or ENOMEM. */
int myco__tail_message_read(struct myco_slice payload, struct myco__tail_message *msg);
void myco__tail_message_free(struct myco__tail_message *msg);
void myco__tail_message_write(struct myco_buf *buf, const struct myco__tail_message *msg);

/* ── Tailing: following the committed log from outside the Raft group (raft/tail*.c) ── */

struct myco__tail_follower {
    uint64_t id, next_index; /* `next_index` is the first entry not sent yet. */
};

struct myco__log_tailing_state {
    struct myco_timer timer;
    uint64_t started_ms;
    /* State for receiving the log from a neighbour, the upstream node. */
    uint64_t upstream_id; /* The node that sends us the log, or 0. */
    bool awaiting_reply;
    bool is_subscription_accepted; /* The upstream has accepted this node's subscription. */
    uint64_t last_request_sent_ms; /* When the last request was sent. */
    uint64_t leader_contact_ms;    /* The last known contact of any Raft server with the leader. */
    uint64_t announced_contact_ms; /* The last direct contact that this node told others of. */
    uint8_t leader_hops;           /* Hops to the leader. */
    unsigned attempt_count;        /* Subscription attempts since the last accepted one. */
    uint64_t upstream_hints[MYCO__TAIL_HINTS_MAX];
    unsigned upstream_hint_count;
    uint64_t term, leader;           /* The Raft term and leader, as the upstream reports them. */
    uint64_t gossip_leader_id;       /* The leader according to gossip, or 0. */
    struct myco__raft_cache cache;   /* Received entries, applied or not. */
    struct myco__raft_config config; /* The newest config received; its index is 0 if none. */
    struct {
        uint64_t index, size;
        struct myco_buf bytes;
        bool complete; /* Ready to be restored. */
    } snapshot;
    uint64_t base_index, base_term; /* The last entry that a received snapshot covers. */
    bool has_tail_file;             /* The file "tail" records that this node is in a cluster. */
    bool has_version_marker;        /* See myco_raft_log_write_version_marker(). */
    bool is_paused; /* Nothing is fetched or applied until the file "tail" can be written. */
    /* State for passing the log on to other nodes. */
    struct myco__tail_follower followers[MYCO__TAIL_FOLLOWERS_MAX];
    unsigned follower_count;
    bool is_push_due;
    uint64_t last_push_ms;
    struct {
        uint64_t index, used_ms;
        struct myco_buf bytes; /* The content of a snapshot file, or empty. */
    } outgoing;
};

/* ── The log instance ── */

/* A disk operation in flight. It outlives the log if the log is closed first. */
struct myco__raft_io {
    struct myco_list link;
    struct myco_raft_log *log; /* NULL once the log is closed. */
    void (*done)(struct myco_raft_log *log, int status, struct myco__raft_io *io);
    struct myco_buf bytes; /* The data to write, or the data that was read. */
    uint64_t to, index; /* Arguments for `done`: a server ID or segment number, and a log index. */
};

struct myco__raft_segment_file {
    uint64_t sequence, index_max; /* The highest index ever written to this segment. */
};

struct myco__raft_disk_state {
    struct myco_file *meta; /* NULL after a failed write, until it is opened again. */
    struct myco_file *segment;
    struct myco__raft_meta saved;
    struct myco__raft_segment_file *files; /* Oldest first. The last one is being written. */
    size_t file_count, file_capacity;
    uint64_t offset;                  /* The end of the current segment's durable data. */
    uint64_t next_index;              /* The first index that still has to be written. */
    uint64_t write_first, write_last; /* The indexes being written; empty if superseded. */
    uint64_t write_start_ms;          /* When the last write of entries began. */
    bool is_busy;        /* A write or segment creation is running. Only one may run at a time. */
    int temporary_error; /* While it is set, `retry_timer` retries once a second. */
    bool has_torn_tail;  /* An incomplete write after `offset` must be truncated. */
    struct myco_timer retry_timer;
    struct myco_timer progress_timer; /* Runs between two writes of the log's progress. */
    bool is_writing_progress;
    char (*obsolete)[MYCO__RAFT_PATH_MAX]; /* Files to be deleted, in this order. */
    size_t obsolete_count;
    bool is_deleting_obsolete_files;
    uint64_t damaged_sequence; /* The newest segment in which the scrub found damage, or 0. */
};

#define MYCO__RAFT_MESSAGES_AWAITING_VOTE_SYNC_MAX 64

struct myco__raft_vote {
    bool is_writing;             /* The term or vote is not durable yet. */
    bool awaits_retry;           /* The write failed, and the retry timer will repeat it. */
    struct myco__raft_meta meta; /* The value being written. */
    struct myco__raft_held_message {
        uint64_t to;
        bool bulk;
        struct myco_buf payload;
    } held
        [MYCO__RAFT_MESSAGES_AWAITING_VOTE_SYNC_MAX]; /* Sent in order once the vote is durable. */
    unsigned held_message_count;
};

struct myco_raft_log {
    struct myco_env *env;
    struct myco_disk *disk;
    char dir[128];
    uint64_t self;
    bool must_exist;
    bool is_recovering;    /* The log is loaded without changes, and despite a damaged end. */
    bool has_lost_records; /* Only then. */
    unsigned election_ms, heartbeat_ms, snapshot_threshold, snapshot_trailing;
    struct myco_raft_log_events events;
    struct {
        unsigned base_ms;    /* The configured election timeout, before any backoff. */
        unsigned term_count; /* Terms begun since the last stable leader. */
        uint64_t term, term_ms;
    } backoff;
    struct myco__raft_vote vote;

    struct raft raft;
    bool is_raft_initialized;
    char address[MYCO__RAFT_ADDRESS_SIZE];
    struct myco_timer timer;
    uint64_t now_ms;               /* Never decreases. */
    uint64_t timer_due_ms;         /* When `timer` fires. */
    bool is_slow_node;             /* This node is lagging, so it delays its candidacy. */
    uint64_t pause_grace_until_ms; /* After a process pause, no timeout fires until then. */
    uint64_t last_message_at_ms;   /* When the last Raft message arrived. */
    uint64_t last_timeout_ms;      /* When libraft last got a TIMEOUT event. */
    uint64_t leader_term;          /* The term in which libraft's current leader was last heard. */
    uint64_t leader_contact_ms;    /* When the Raft leader was last heard from. */
    uint64_t own_vote_term;        /* A term that this node started as the only voter. */
    uint64_t barrier_index, barrier_term; /* The leader's first entry in its term; 0 if none. */
    bool is_leadership_established;
    struct {
        uint64_t slept_ms;          /* The total duration of past sleeps in idle mode. */
        uint64_t from_ms, until_ms; /* The current idle-mode sleep, in node time; 0 if none. */
    } idle_sleep;

    struct myco__raft_cache cache;
    struct myco__raft_disk_state store;
    struct myco_list pending_ios;
    struct myco__raft_config config; /* The last committed configuration. */
    uint64_t config_scanned_index; /* Entries up to here were checked for configuration changes. */
    uint64_t applied, applied_term;
    struct myco__log_tailing_state tail;

    struct {
        uint64_t index, term; /* The last entry of libraft's newest snapshot, or 0. */
        size_t size;
        bool in_progress;
        unsigned failures;
        uint64_t retry_index;     /* After a failed snapshot, retry once this index is applied. */
        uint64_t requested_index; /* See snapshot_request.h. */
        uint64_t damaged_index;   /* The last snapshot in which the scrub found damage, or 0. */
        struct {
            uint64_t to, index, at_ms;
        } sent[MYCO__RAFT_SERVERS_MAX];
    } snapshot;
    struct {
        bool active;        /* A received snapshot is being written to disk. */
        bool needs_restore; /* The state machine has not loaded the snapshot yet. */
        enum {              /* The current stage of installing the snapshot. */
            MYCO__RAFT_INSTALL_WAIT,
            MYCO__RAFT_INSTALL_PUT,
            MYCO__RAFT_INSTALL_ROLL,
            MYCO__RAFT_INSTALL_DELETE,
        } stage;
        uint64_t replaced_index; /* The index of the previous snapshot, or 0. */
        struct raft_snapshot_metadata metadata;
        struct raft_buffer bytes; /* The content of the snapshot file. */
    } install;

    /* The commands submitted in this loop iteration. Their bodies are owned. */
    struct myco__raft_entry_view *pending_commands;
    size_t batch_count, batch_capacity, batch_size;
    uint64_t promotion_candidate_id; /* The server that is catching up to become a voter. */
    struct {
        uint64_t to, since_ms; /* The successor (or 0), and when it began to catch up. */
    } handover;
    struct {
        struct myco_timer timer;
        uint64_t leader, term, at_ms;
    } dead_leader;
    struct {
        uint64_t term, last_index, since_ms; /* `term` is 0 if there is no mismatch. */
    } stall; /* As a follower: the leader's entries keep failing to match the end of this log. */
    struct {
        /* The follower's ID (or 0), the term, and the times of its first and last rejection. */
        uint64_t id, term, first_ms, last_ms;
    } regressed; /* A follower that keeps rejecting entries which it has acknowledged. */

    struct {
        struct myco_timer timer;
        struct myco__raft_commit_notice {
            uint64_t id, index, at_ms;
            uint64_t awaited_index; /* The log index of the follower's latest command. */
            /* On the leader: the commit index last sent to each follower, and when. */
        } notified[MYCO__RAFT_SERVERS_MAX];
    } notice;

    struct myco_deferred dispatch_task;
    bool dispatch_queued;
    struct {
        uint64_t leader, config_index;
        bool is_leader;
    } notified;
    int failed; /* 0, or the error that stopped this log. */
    bool failure_reported;
    char failure_text[256];
};

/* raft/step.c */
int myco__raft_begin_term_if_only_voter(struct myco_raft_log *log); /* Precedes the next. Blocks. */
int myco__raft_start(struct myco_raft_log *log, struct myco_err *err); /* Starts libraft. */
/* Passes an event to libraft, and performs the actions it requests. Returns libraft's status. */
int myco__raft_step(struct myco_raft_log *log, struct raft_event *event);
void myco__raft_after_step(struct myco_raft_log *log); /* Runs follow-up work and timers. */
void myco__raft_fail(struct myco_raft_log *log, int status, const char *format, ...)
    MYCO_PRINTF(3, 4);
/* Fails the log with "`action`: reason", unless libraft's `code` is 0. */
void myco__raft_fail_on_error(struct myco_raft_log *log, int code, const char *action);
uint64_t myco__raft_known_leader(const struct myco_raft_log *log); /* According to libraft, or 0. */
void myco__raft_send(
    struct myco_raft_log *log, uint64_t to, bool bulk, const struct myco__raft_message *msg);
/* Appends one entry of any type to the leader's log. Takes ownership of `body`. */
int myco__raft_submit_entry(struct myco_raft_log *log, uint8_t type, struct raft_buffer *body);
/* Copies entries for libraft, which requires all bodies in one allocation, the batch. `config`
 * replaces the body of a RAFT_CHANGE. The caller frees the returned array with myco_free(). */
struct raft_entry *myco__raft_batch_entries(
    const struct myco__raft_entry_view *views, size_t count, struct raft_buffer config);
void myco__raft_stop_timers(struct myco_raft_log *log);
uint64_t myco__raft_last_term(struct myco_raft_log *log);
bool myco__raft_is_only_voter(const struct myco_raft_log *log);
/* These use libraft's latest configuration, committed or not. An unknown ID gives NULL or false. */
struct raft_server *myco__raft_find_server(const struct myco_raft_log *log, uint64_t id);
bool myco__raft_is_voter(const struct myco_raft_log *log, uint64_t id);
void myco__raft_format_address(uint64_t id, char text[MYCO__RAFT_ADDRESS_SIZE]);
int myco__raft_translate_error(int raft_code);

/* Writes the term and vote, and blocks. Only for opening, bootstrap and recovery. */
int myco__raft_store_vote(struct myco_raft_log *log, uint64_t term, uint64_t vote);
void myco__raft_start_vote_write(struct myco_raft_log *log); /* Starts writing the term and vote. */
void myco__raft_retry_vote_write(struct myco_raft_log *log); /* Does nothing unless one failed. */
/* Takes ownership of the payload, and sends it once the term and vote are durable. */
void myco__raft_hold_message(
    struct myco_raft_log *log, uint64_t to, bool bulk, struct myco_buf *payload);
void myco__raft_vote_close(struct myco_raft_log *log);
/* Records soon how much of the log is synced, without another sync. */
void myco__raft_record_progress(void *log);

void myco__raft_set_timing(struct myco_raft_log *log, const struct myco_raft_log_options *options);
void myco__raft_update_election_timeout(struct myco_raft_log *log); /* Updates election_ms. */
/* Returns how much longer a vote request and its response take than on fast hardware. */
uint64_t myco__raft_vote_latency_ms(const struct myco_raft_log *log);

/* raft/callbacks.c */
void myco__raft_schedule_callbacks(struct myco_raft_log *log);
void myco__raft_clear_pending_commands(struct myco_raft_log *log);

/* Following the Raft log from outside the Raft group (raft/tail.c). */
int myco__tail_init(struct myco_raft_log *log, struct myco_err *err); /* Reads the file "tail". */
void myco__tail_resume(struct myco_raft_log *log); /* Retries writing the file "tail". */
void myco__tail_close(struct myco_raft_log *log);
bool myco__tail_is_enabled(const struct myco_raft_log *log);
/* Returns whether this node is in the Raft group, according to the newest known configuration. */
bool myco__tail_is_raft_server(const struct myco_raft_log *log);
void myco__tail_set_idle_sleep_ms(struct myco_raft_log *log, unsigned ms);
/* Returns whether this node is the leader, or recently received a Raft message from the leader. */
bool myco__tail_has_leader_contact(const struct myco_raft_log *log);
bool myco__tail_has_upstream(const struct myco_raft_log *log);
/* Returns whether this node is a follower that cannot store entries at the moment. */
bool myco__tail_is_blocked_by_disk(const struct myco_raft_log *log);
const struct myco__raft_config *myco__tailed_raft_config(const struct myco_raft_log *log);
void myco__tail_restore_snapshot(struct myco_raft_log *log);
/* Returns the next committed entry received from the upstream node, or NULL if there is none. */
const struct myco__raft_entry *myco__tail_next_entry(const struct myco_raft_log *log);
void myco__tail_on_applied(struct myco_raft_log *log, const struct myco__raft_entry *entry);
void myco__tail_send(struct myco_raft_log *log, uint64_t to, const struct myco__tail_message *msg);

/* Implemented in raft/tail_relay_outside_group.c. */
uint8_t myco__tail_hops_to_leader(const struct myco_raft_log *log);
void myco__tail_on_subscribe_request(
    struct myco_raft_log *log, uint64_t from, const struct myco__tail_message *msg);
void myco__tail_on_next_chunk(
    struct myco_raft_log *log, uint64_t from, const struct myco__tail_message *msg);
void myco__tail_remove_follower(struct myco_raft_log *log, uint64_t follower);
void myco__tail_push_to_followers(struct myco_raft_log *log); /* Sends newly applied entries. */
void myco__tail_server_tick(struct myco_raft_log *log, uint64_t now_ms);

/* Implemented in raft/membership_and_leader_transfer.c. */
void myco__raft_advance_membership_change(struct myco_raft_log *log);
bool myco__raft_is_transferring(const struct myco_raft_log *log); /* If so, submits fail. */
void myco__raft_fast_election_init(struct myco_raft_log *log);

/* raft/clock.c */
/* Returns the node's clock minus the time spent in idle mode. All times in this header use it. */
uint64_t myco__raft_now_ms(const struct myco_raft_log *log);
uint64_t myco__raft_to_env_time_ns(const struct myco_raft_log *log, uint64_t ms);

void myco__raft_commit_notice_init(struct myco_raft_log *log);
void myco__raft_notify_commits(struct myco_raft_log *log);
void myco__raft_record_commit_notice(
    struct myco_raft_log *log, uint64_t to, uint64_t commit, uint64_t last);
/* Returns whether a heartbeat can be skipped, because `to` is a non-voter that is up to date. */
bool myco__raft_can_skip_heartbeat(struct myco_raft_log *log, uint64_t to);

/* log.c */
int myco__raft_apply_options(
    struct myco_raft_log *log, const struct myco_raft_log_options *options, struct myco_err *err);

/* Implemented in raft/snapshot.c. */
bool myco__raft_is_snapshot_damaged(const struct myco_raft_log *log);
/* Appends a snapshot file with the owner's state to `out`, and sets `out->failed` on failure. */
void myco__raft_snapshot_encode_state(struct myco_raft_log *log, uint64_t index, uint64_t term,
    const struct myco__raft_config *config, struct myco_buf *out);
bool myco__raft_is_snapshot_due(const struct myco_raft_log *log);
void myco__raft_snapshot_if_due(struct myco_raft_log *log);
void myco__raft_snapshot_send(struct myco_raft_log *log, uint64_t to, uint64_t index);
/* Starts to install the snapshot in `update`, whose content is in log->install.bytes. */
void myco__raft_install_begin(struct myco_raft_log *log, struct raft_update *update);
/* Returns the rejected log index to report to libraft, lowered if a snapshot must be resent now. */
uint64_t myco__raft_fix_rejected_index(struct myco_raft_log *log, uint64_t from, uint64_t rejected);
void myco__raft_install_continue(struct myco_raft_log *log);
void myco__raft_install_free(struct myco_raft_log *log);

/* raft/log_writer.c */
/* Notes that the cached entries from index `from` on have changed and must be written. */
void myco__raft_store_on_entries_changed(struct myco_raft_log *log, uint64_t from);
/* Handles the result of a write, and returns whether it succeeded. After a temporary error, the
 * retry timer resumes all pending writes in a second. Any other error fails the log. */
bool myco__raft_check_write(struct myco_raft_log *log, int status, const char *operation);
void myco__raft_log_writer_init(struct myco_raft_log *log);
void myco__raft_flush_log_to_disk(struct myco_raft_log *log);
/* Starts a new log file after index `base`. `reset` makes all older files obsolete. */
void myco__raft_roll_segment(struct myco_raft_log *log, uint64_t base, bool reset);
/* Writes the cached entries to a new segment file, blocking until that is done. */
int myco__raft_write_segment_sync(
    struct myco_raft_log *log, uint64_t base, bool reset, struct myco_err *err);
void myco__raft_register_segment(struct myco_raft_log *log, uint64_t sequence, uint64_t index_max);
/* Deletes the segments that have no entry after `max_index`, except for the current one. */
void myco__raft_delete_segments(struct myco_raft_log *log, uint64_t max_index);
void myco__raft_queue_delete(struct myco_raft_log *log, const char *path);
void myco__raft_delete_next_file(
    struct myco_raft_log *log); /* Starts on the queue, if it is idle. */
/* Closes `*file` if it is open, and sets it to NULL. */
void myco__raft_close_file(struct myco_raft_log *log, struct myco_file **file);
void myco__raft_close_log_files(struct myco_raft_log *log);
void myco__raft_segment_path(
    const struct myco_raft_log *log, uint64_t sequence, char path[MYCO__RAFT_PATH_MAX]);
void myco__raft_snapshot_path(
    const struct myco_raft_log *log, uint64_t index, char path[MYCO__RAFT_PATH_MAX]);
void myco__raft_meta_path(const struct myco_raft_log *log, char path[MYCO__RAFT_PATH_MAX]);
struct myco__raft_io *myco__raft_io_new(struct myco_raft_log *log,
    void (*done)(struct myco_raft_log *log, int status, struct myco__raft_io *io));
void myco__raft_io_done(int status, void *io);
void myco__raft_io_on_read(int status, struct myco_buf *bytes, void *io);

/* Implemented in raft/log_reader.c. */
/* Opens and reads a whole file. The caller closes `*file`, which may be set even after an error. */
int myco__raft_read_file(struct myco_raft_log *log, const char *path, int flags,
    struct myco_file **file, struct myco_buf *bytes, struct myco_err *err);
/* Loads the term, vote, entries, file list and snapshot, whose bytes go to `state` (free it). */
int myco__raft_load(struct myco_raft_log *log, struct myco__raft_snapshot *snapshot,
    struct myco_buf *state, struct myco_err *err);
