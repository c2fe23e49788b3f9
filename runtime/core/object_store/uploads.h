/* This node's object store, and how far each shard is backed up in it. backup/ does the uploads and
 * keeps this state current. The components below it read the state. */
#pragma once

#include "core/common/context.h"

/* The kinds of backup message. backup/backup_internal.h describes them. */
enum {
    BACKUP_MSG_REPORT = 1,
    BACKUP_MSG_REJECTED,
    BACKUP_MSG_UPLOADED,
    BACKUP_MSG_QUERY,
    BACKUP_MSG_UNUSED,
    BACKUP_MSG_WATERMARK
};
enum {
    BACKUP_MSG_START = 16,
    BACKUP_MSG_OUTCOME,
    BACKUP_MSG_FLUSH,
    BACKUP_MSG_OFFSETS,
    BACKUP_MSG_VERIFY
};
enum { BACKUP_MSG_TARGET_QUERY = 32, BACKUP_MSG_TARGET_OFFSET };

/* The store counts as unreachable after it has failed continuously for this long. */
#define BACKUP_UNREACHABLE_MS 2000

/* What the manifest contains of one shard, and the uploader's bookkeeping for that shard. */
struct backup_shard_state {
    uint64_t end_offset;
    uint64_t epoch; /* The epoch of the last record, or 0 if the leader does not send it. */
    uint32_t section_count;
    uint64_t appended_bytes;    /* The bytes that this node has uploaded since the last snapshot. */
    uint64_t peak_memory_bytes; /* The shard's peak memory use since the last snapshot. */
    /* The start offset and total size of the latest small uploads, which can be merged into one. */
    uint64_t run_from, run_bytes;
    uint32_t mergeable_section_count;
    enum { BACKUP_REWRITE_NO, BACKUP_REWRITE_IF_CHEAP, BACKUP_REWRITE_REQUIRED } rewrite;
    bool is_damaged; /* The rewrite replaces a corrupt object. */
    /* The offset from which the shard is uploaded again (reupload.c). */
    uint64_t reupload_from_offset;
    /* The estimated memory of the records not yet copied to the upload queue. */
    uint64_t unqueued_record_bytes;
    uint64_t flush_target_offset; /* The offset that the last flush waited for. */
};

struct core_backup_progress {
    CORE_OWNER(backup) struct {
        struct myco_object_store *store; /* NULL without a store, and once it is closed. */
        struct myco_timer upload_timer;  /* Starts the uploads that are due. */
        struct myco_map expedited_septa; /* The IDs of the septa whose upload is due immediately. */
        bool is_reported;                /* The leader has yet to confirm an upload. */
        uint64_t reported_since_ms;
        uint64_t known_epoch;         /* The epoch of the leader that supplied `shard_states`. */
        struct myco_map shard_states; /* backup_shard_key() → struct backup_shard_state */
        struct myco_map move_sources; /* backup_shard_key() → struct move_source */
        uint32_t pending_ack_count;
        uint64_t latency_ms, leader_latency_ms;
        uint64_t overdue_ms; /* How far the uploads are behind the policy's schedule. */
        /* The following fields are used only while this node writes the manifests. */
        uint64_t epoch; /* This node's epoch as the manifest writer, or 0. */
        struct myco_chain *chain;
        bool owns_chain, fenced;
    };
    CORE_OWNER(object_store) struct {
        uint64_t last_success_ms;
        uint64_t failing_since_ms; /* 0 if the last request to the store succeeded. */
        uint64_t stuck_until_ms;   /* Until then, an upload counts as failing repeatedly. */
        char last_error[160];
        bool outage_reported;
    };
    /* A diskless node has begun its last upload, so later writes would be lost. */
    CORE_OWNER(lifecycle) bool is_backup_final;
};

/* ── What is backed up ── */

uint64_t backup_shard_key(uint64_t septum, uint32_t shard);
uint64_t backup_replica_map_key(const struct core_replica *replica);
/* Returns NULL if nothing is known about the shard's backup. */
struct backup_shard_state *backup_find_shard_state(
    const struct myco_core *core, uint64_t septum, uint32_t shard);
/* Returns the log offset up to which the shard is backed up, as far as this node knows. */
uint64_t core_backup_offset(struct myco_core *core, uint64_t septum, uint32_t shard);
/* Returns the offset up to which the backup contains this primary's log. */
uint64_t core_backup_backed_up_offset(const struct core_replica *replica);
/* Returns whether the backup has the record that this node wrote at `offset` as the primary of
 * `epoch`. The backup may have reached that offset on a diverged log, so epochs are compared too,
 * unless the leader's release is too old to report them. `replica` is NULL if `epoch` is over. */
bool backup_has_record(const struct backup_shard_state *uploaded,
    const struct core_replica *replica, uint64_t epoch, uint64_t offset);
/* Returns whether a newer epoch's snapshot may replace a backup that reaches a higher offset. That
 * is allowed below level=disk, where a shard can lose records and resume at a lower offset. */
bool backup_may_move_end_back(const struct myco_core *core, uint64_t septum);
/* Returns the name of a septum that some node is still loading from the backup, or NULL. */
const char *backup_name_of_septum_being_loaded(const struct myco_core *core);

/* ── The store and its health ── */

struct myco_object_store *core_backup_store(struct myco_core *core); /* NULL without a store. */
/* Returns the first value of the counter that this process puts in object keys. It differs in each
 * run, so that a node restored from an old data directory does not overwrite earlier objects. */
uint64_t core_backup_object_number_base(const struct myco_core *core);
/* Returns the extra time that a write at level=object may take, given the store's latency. */
uint64_t core_backup_extra_timeout_ms(const struct myco_core *core);
/* Returns true if new data cannot reach the backup now, and writes the cause to `reason`. */
bool backup_are_uploads_blocked(struct myco_core *core, char *reason, size_t size);
/* Returns EUNAVAILABLE or EFULL, with a `reason`, if a level=object septum cannot take writes. */
int core_backup_check_writable(struct myco_core *core, char *reason, size_t size);
/* Returns whether requests to the store have failed continuously for at least `ms`. */
bool backup_has_failed_for(const struct myco_core *core, uint64_t ms);
/* These record the outcome of an object store request. A run of failures is logged only once. */
void backup_record_failure(struct myco_core *core, const char *log_message, const char *message);
void backup_record_success(struct myco_core *core);
/* Records an attempt of an upload that is retried, so that its failures are reported even while
 * other uploads succeed. The upload owns `*failing_since_ms`, which is 0 before its first attempt. */
void backup_record_attempt(struct myco_core *core, uint64_t *failing_since_ms, int status);
void backup_forget_failure(struct myco_core *core);
/* Emits one event for each time that the store becomes unreachable. */
void backup_report_outage(struct myco_core *core, uint64_t behind_bytes);

/* ── Requests to the backup ── */

/* Tells the manifest's writer that `count` objects are unused. Frees `names`, their keys. */
void core_backup_report_unused_keys(struct myco_core *core, uint32_t count, struct myco_buf *names);
uint64_t backup_leader_id(const struct myco_core *core); /* 0 if there is no leader. */
/* Sends a backup message and frees it. `to` may be this node. */
void backup_send(struct myco_core *core, uint64_t to, struct myco_buf *payload);
