/* The scheduler's private state. Delayed messages, schedules and jobs are stored in the septum
 * `_timed`. Each queue is in one shard, whose primary alone decides which job is next. It applies a
 * request to the record's latest version, and logs a put or a delete (like serve/atomic_update.h).
 * It also processes due items, while its node has a lease. A due message is published with an ID
 * (stream/pubsub/deduplication.c), and its record is updated only after every recipient node has
 * delivered it. A new primary may thus publish it again, and nodes discard the duplicate by its
 * ID. */
#pragma once

#include "core/schedule/schedule.h"

struct myco_due_index;
struct myco_timed_record;

struct core_scheduler {
    struct myco_timer due_timer; /* Fires when the next item is due. */
    uint64_t due_at_ns;
    struct myco_list firings_in_flight;
    uint32_t firing_count;
    /* Until then, the metric TIMED_REJECTED reports a rejection. */
    uint64_t rejection_metric_until_ms;
    struct myco_map time_zones;           /* Hash of a time zone's name → struct myco_zone */
    bool is_creating_timed_septum;        /* The septum _timed is being created. */
    struct myco_list retired_due_indexes; /* Due-time indexes that are being freed. */
    struct core_job_attempts *attempts;
    bool closed;
};

/* The septum _timed holds up to 2,000,000 entries in 8 shards. A queue is in one shard, so it holds
 * at most an eighth of that. The replication factor is the default. */
#define CORE_TIMED_SEPTUM_OPTIONS    "kind=durable hyphae=8 entries=2000000"
#define CORE_TIMED_PAYLOAD_BYTES_MAX (1024u * 1024)
#define CORE_TIMED_LISTED_ITEMS_MAX  1000u
/* The prefix of the subject on which a job queue notifies its workers. An empty message signals
 * that jobs are ready. Any other message is the ID of a job that was cancelled. */
#define CORE_JOB_SUBJECT_PREFIX "_jobs."

struct core_due_index; /* A shard's index of items by due time, kept while this node serves it. */

/* Returns the queue name of a schedule that pushes jobs. The result points into `timed`. */
struct myco_slice core_timed_schedule_queue_name(const struct myco_timed_record *timed);
void core_timed_notify_workers(struct myco_core *core, const char *queue, const char *cancelled_id);
void core_timed_drop_index(struct core_replica *replica);
bool core_queue_has_worker(struct myco_core *core, const char *queue);
void core_timed_close(struct myco_core *core);
const struct myco_zone *core_timed_load_zone(const char *name, struct myco_err *err, void *core);

/* These list queues and scheduled items as sequences of MessagePack maps (schedule/listing.c). */
uint32_t core_timed_list_queues(
    struct myco_due_index *due_index, struct myco_buf *out); /* How many. */
/* Lists a shard's items. Returns 0 if the request has received or will receive its reply. */
int core_timed_list(struct core_replica *replica, const struct myco_timed_request *request,
    const struct core_token *token);
