/* The private state of jobs/. Delayed messages, schedules and jobs are stored in the septum
 * `_timed`. Each queue is in one shard, whose primary alone decides which job is next. It applies a
 * request to the record's latest version, and logs a put or a delete (like serve/atomic_update.h).
 * It also processes due items, while its node has a lease. A due message is published with an ID
 * (pubsub/deduplication.c), and its record is updated only after every recipient node has
 * delivered it. A new primary may thus publish it again, and nodes discard the duplicate by its
 * ID. */
#pragma once

#include "core/jobs/jobs.h"
#include "jobs/due_and_priority_index.h"

struct core_jobs_component_state {
    struct myco_timer due_timer; /* Fires when the next item is due. */
    uint64_t due_at_ns;
    struct myco_list firings_in_flight;
    uint32_t firing_count;
    /* Until then, the metric TIMED_REJECTED reports a rejection. */
    uint64_t rejection_metric_until_ms;
    struct myco_map stalled_partitions;   /* Hash of a partition → the time of its next append */
    struct myco_map time_zones;           /* Hash of a time zone's name → struct myco_zone */
    struct myco_map queue_metrics;        /* By the hash of the name (monitoring.c). */
    bool is_changing_septum;              /* The septum _timed is being created or altered. */
    struct myco_list retired_due_indexes; /* Due-time indexes that are being freed. */
    struct core_jobs *workers;
    uint64_t random_ids[32];
    unsigned random_id_count; /* How many of them are unused. */
    bool closed;
};

/* The septum _timed holds up to 16,000,000 entries in 8 shards. A queue is in one shard, so it holds
 * at most an eighth of that. The replication factor is the default. */
#define CORE_JOBS_SEPTUM_LIMIT      "entries=16000000"
#define CORE_JOBS_SEPTUM_OPTIONS    "kind=durable hyphae=8 " CORE_JOBS_SEPTUM_LIMIT
#define CORE_JOBS_PAYLOAD_BYTES_MAX (1024u * 1024)
#define CORE_JOBS_LISTED_ITEMS_MAX  1000u
/* The prefix of the subject on which a job queue notifies its workers. An empty message signals
 * that jobs are ready. Any other message is the ID of a job that was cancelled, or a space, which no ID has, if the settings have changed or jobs that were taken ahead must return. */
#define CORE_JOB_SUBJECT_PREFIX "_jobs."
#define CORE_JOB_QUEUE_CHANGED  " "

/* A shard's index, kept while this node serves it (shard_index.c). Delayed messages and schedules
 * enter it when they commit. Jobs and queue settings enter it when they are logged, so the order of
 * the log enforces the limits, and the push, start and end of jobs can share a commit. */
struct core_due_index {
    struct myco_due_index *items;
    struct myco_map blocked_schedules; /* By the hash of the key (monitoring.c). */
    struct myco_deferred build_step_task, announcement_task;
    uint64_t load_cursor; /* The table scan's position while this index is being built. */
    bool is_scanned;
    uint64_t first_offset; /* The end of the log when the scan began. */
    uint64_t epoch;        /* The primary's epoch in which this index was built. */
    /* The last stamp given to order items: the log time plus a counter. */
    uint64_t last_order_stamp;
    uint64_t serving_since_ms; /* The log time at which this node began to serve the shard. */
    /* Until then, messages wait for a subscriber. See myco_elapsed_ms(). */
    uint64_t subscribe_grace_end_ms;
    /* The offset and time of a job's start. It is replaced by a later start once it has committed. */
    uint64_t watched_start_offset, watched_start_ms;
    /* The records in this range of offsets were indexed when they were logged. */
    uint64_t indexed_from_offset, indexed_to_offset;
    size_t last_logged_key_size;
    char last_logged_key[MYCO_JOBS_KEY_LENGTH_MAX];
};
#define CORE_SUBSCRIBE_GRACE_MS                                                                    \
    30000 /* Time for a program to subscribe after a start or failover. */

enum {
    CORE_SEND_AHEAD = 1, /* A TAKE for a job that cannot start at once (requests_and_capacity.c). */
    CORE_SEND_AFTER_PUSHES = 2, /* An outcome that must not overtake the push of its successor. */
};
/* Like myco_core_schedule(), without regard to this node's attempts. */
void core_schedule_send(struct myco_core *core, const struct myco_schedule *request, unsigned flags,
    myco_result_cb cb, void *data);

/* shard_index.c. These need a replica for which core_jobs_items_are_loaded() has been called. */
struct myco_job_queues *core_jobs_queues(const struct core_replica *replica);
struct myco_jobs_context core_jobs_make_context(struct core_replica *replica);
/* Like core_jobs_on_logged(), but the log's last record must be a write to `key` alone. The commit
 * of that record then need not index it again. */
void core_jobs_index_last_record(struct core_replica *replica, struct myco_slice key);
void core_jobs_arm_timer(struct core_replica *replica);
/* Notifies the workers of available jobs, later in this loop iteration. */
void core_jobs_announce_soon(struct core_replica *replica);
void core_jobs_free_retired_indexes(struct myco_core *core);

/* stored_records.c. Decodes a record, with a job's latest progress. Returns false if it is invalid. */
bool core_jobs_decode(const struct core_replica *replica, const struct myco_table_item *item,
    bool includes_uncommitted, struct myco_jobs_record *record);
/* Reads the latest version of a record, even if uncommitted. Returns false if there is none. */
bool core_jobs_read_latest(const struct core_replica *replica, struct myco_slice key,
    struct myco_table_item *item, struct myco_jobs_record *record);
/* Logs the outcome of a request for `current`, which may be NULL. Returns 0 if the token will get a
 * result. The caller then updates the index. */
int core_jobs_log_outcome(struct core_replica *replica, const struct myco_jobs_request *request,
    const struct myco_jobs_record *current, const struct myco_jobs_outcome *outcome,
    const struct myco_fence *fence, const struct core_token *token);

/* monitoring.c. Counts the end of an attempt, and warns of a job that dies or is discarded. */
void core_jobs_report_outcome(struct myco_core *core, struct myco_slice key,
    const struct myco_jobs_record *previous, const struct myco_jobs_outcome *outcome);
/* Records why a schedule cannot fire. A cause with the code 0 means that it can, or is deleted. */
void core_jobs_set_schedule_error(
    struct core_replica *replica, struct myco_slice key, const struct myco_err *cause);

/* Gives the septum _timed the current default limit, if it still has that of an earlier release. */
void core_jobs_upgrade_entry_limit(struct myco_core *core, const struct myco_septum_record *septum);

/* Returns the queue name of a schedule that pushes jobs. The result points into `record`. */
struct myco_slice core_jobs_schedule_queue_name(const struct myco_jobs_record *record);
void core_jobs_announce_cancellation(struct myco_core *core, const char *queue, const char *id);
void core_jobs_drop_index(struct core_replica *replica);
bool core_queue_has_worker(struct myco_core *core, const char *queue);
/* Returns whether this version of a due item is being stored or published. */
bool core_jobs_is_firing(
    const struct core_replica *replica, struct myco_slice key, uint64_t version);
void core_due_items_close(struct myco_core *core);

/* These list queues and scheduled items as sequences of MessagePack maps (listing.c). */
uint32_t core_jobs_list_queues(
    const struct myco_job_queues *queues, struct myco_buf *out); /* How many. */
/* Lists a shard's items. Returns 0 if the request has received or will receive its reply. */
int core_jobs_list(struct core_replica *replica, const struct myco_jobs_request *request,
    const struct core_token *token);
