/* Processes the items that are due on a shard's primary. */
#include "base/hash.h"
#include "base/internal_limits.h"
#include "base/slice.h"
#include "core/jobs/jobs_internal.h"

#include <stdio.h>
#include <string.h>

#include "core/common/subsystem.h"
#include "core/stream/stream.h"
#include "pubsub/bus.h"

#define REJECTION_METRIC_TTL_MS   (5 * MYCO_DUE_INDEX_RETRY_MS)
#define BLOCKED_SCHEDULE_RETRY_MS 60000

/* A due item whose message is being published, or whose job is being pushed. */
struct firing {
    struct myco_list link; /* In core->jobs->firings. */
    struct myco_core *core;
    uint64_t septum, version, due_ms, now_ms;
    uint64_t target_septum;  /* The septum that stores the message or the job, or 0. */
    uint64_t partition_hash; /* Identifies the partition that stores the message. */
    uint32_t shard, target_shard;
    bool is_skipped; /* The queue has an unfinished job that this one must not overlap. */
    size_t key_size;
    char key[MYCO_JOBS_KEY_LENGTH_MAX];
};

static void log_due_outcome(struct core_replica *replica, struct myco_slice key,
    const struct myco_jobs_record *current, const struct myco_jobs_outcome *outcome)
{
    struct core_token token = {0}; /* No client waits for this write. */
    /* If this write fails, the item stays due and is retried. */
    if (core_jobs_log_outcome(replica, &(struct myco_jobs_request){.key = key}, current, outcome,
            &(struct myco_fence){0}, &token))
        return;
    core_jobs_report_outcome(replica->core, key, current, outcome);
    core_jobs_on_logged(replica, key);
}

static void on_item_fired(int status, void *data)
{
    struct firing *firing = data;
    struct myco_core *core = firing->core;
    struct myco_slice key = myco_bytes(firing->key, firing->key_size);
    struct myco_jobs_outcome outcome;
    struct myco_table_item item;
    struct myco_jobs_record record;
    struct core_replica *replica;
    myco_list_remove(&firing->link);
    if (MYCO_AT_LIMIT(FIRINGS, core->jobs->firing_count--))
        myco_timer_start(&core->jobs->due_timer, 0, 0);
    if (status == 0 && core_serve_acquire(core, firing->septum, firing->shard, &replica) == 0 &&
        core_jobs_read_latest(replica, key, &item, &record) && item.version == firing->version) {
        (void)core_jobs_items_are_loaded(replica); /* Creates the index, which may be partial. */
        struct myco_jobs_context context = core_jobs_make_context(replica);
        /* Use the time when it fired. The current time would skip any run that became due since. */
        context.now_ms = firing->now_ms;
        MYCO_METRIC_ADD(core->env->metrics, TIMED_PUBLISHED, !firing->is_skipped);
        if (firing->target_septum)
            CORE_NOTIFY(
                replica->core, on_data_move, replica, firing->target_septum, firing->target_shard);
        myco_jobs_end_run(&record, &context, !firing->is_skipped, &outcome);
        log_due_outcome(replica, key, &record, &outcome);
    }
    myco_free(firing);
}

bool core_jobs_is_firing(
    const struct core_replica *replica, struct myco_slice key, uint64_t version)
{
    MYCO_LIST_EACH_OF (const struct firing, firing, &replica->core->jobs->firings_in_flight, link)
        if (firing->septum == replica->septum && firing->shard == replica->index &&
            firing->version == version &&
            myco__bytes_equal(myco_bytes(firing->key, firing->key_size), key))
            return true;
    return false;
}

/* Warns of a due item that is retried until an operator acts. */
static void record_rejection(const struct firing *firing, const char *cause)
{
    struct myco_core *core = firing->core;
    uint64_t now_ms = myco_now_ms(core->env);
    if (now_ms >= core->jobs->rejection_metric_until_ms)
        MYCO_WARN(core->env->log, "cytoplasm",
            "a stream, queue or subscriber rejects a delayed or scheduled item, which is retried",
            "key=%.*s error=\"%s\"", (int)firing->key_size, firing->key, cause);
    core->jobs->rejection_metric_until_ms = now_ms + REJECTION_METRIC_TTL_MS;
}

/* Publishes a due message to subscribers, unless it was changed while a stream was storing it. */
static void publish_due_message(struct firing *firing, const char *id)
{
    struct myco_core *core = firing->core;
    struct myco_slice key = myco_bytes(firing->key, firing->key_size);
    struct myco_table_item item;
    struct myco_jobs_record record;
    struct core_replica *replica;
    bool is_record_same = core_serve_acquire(core, firing->septum, firing->shard, &replica) == 0 &&
                          core_jobs_read_latest(replica, key, &item, &record) &&
                          item.version == firing->version;
    if (is_record_same) {
        struct myco_msg msg = {.subject = record.subject, .data = record.data, .id = id};
        struct myco_err err;
        if (!myco_bus_publish_deduplicated(core->bus, &msg, on_item_fired, firing, &err)) return;
        if (firing->now_ms > firing->due_ms + core->timeout_ms)
            record_rejection(firing, err.message);
    }
    on_item_fired(MYCO_EUNAVAILABLE, firing); /* The item stays due. */
}

static void write_message_id(const struct firing *firing, char id[MYCO_MESSAGE_ID_SIZE_MAX + 1])
{
    snprintf(id, MYCO_MESSAGE_ID_SIZE_MAX + 1, "%.*s@%llu", (int)firing->key_size, firing->key,
        (unsigned long long)firing->due_ms);
}

static bool is_rejection(const struct myco_result *result)
{
    return result->status == MYCO_ENOSPC || result->status == MYCO_ETOOBIG;
}

static void remember_append(const struct firing *firing, const struct myco_result *result)
{
    struct core_replica *replica = core_replica_find(firing->core, firing->septum, firing->shard);
    if (!replica || !replica->due_index) return;
    struct myco_due_index_item *item = myco_due_index_find(
        replica->due_index->items, myco_bytes(firing->key, firing->key_size), firing->version);
    if (!item) return;
    item->last_append = !result->status        ? MYCO_DUE_APPEND_STORED
                        : is_rejection(result) ? MYCO_DUE_APPEND_REJECTED
                                               : MYCO_DUE_APPEND_UNKNOWN;
}

static void on_appended(const struct myco_result *result, void *data)
{
    struct firing *firing = data;
    char id[MYCO_MESSAGE_ID_SIZE_MAX + 1];
    write_message_id(firing, id);
    if (is_rejection(result)) record_rejection(firing, result->message);
    remember_append(firing, result);
    struct myco_map *stalled = &firing->core->jobs->stalled_partitions;
    if (!result->status || is_rejection(result))
        myco_map_del_u64(stalled, firing->partition_hash);
    else if (!myco_map_get_u64(stalled, firing->partition_hash))
        myco_map_put_u64(stalled, firing->partition_hash, myco_now_ms(firing->core->env) + 1);
    if (result->status)
        on_item_fired(result->status, firing);
    else
        publish_due_message(firing, id);
}

/* An append to an unavailable partition keeps its firing until it times out. Such a partition thus
 * gets only one append per retry period, so that its backlog leaves firings for all other items. */
static void append_due_message(struct firing *firing, const struct core_append *append)
{
    struct myco_core *core = firing->core;
    struct myco_map *stalled = &core->jobs->stalled_partitions;
    uint64_t stream = firing->target_septum, now_ms = myco_now_ms(core->env);
    const struct myco_septum_record *septum = myco_state_septum(core->state, stream);
    struct myco_slice key = core_stream_partition_key(core, stream, append);
    firing->partition_hash = myco_hash_mix(stream, septum ? myco_shard_for_key(septum, key) : 0);
    uint64_t next_ms = myco_map_get_u64(stalled, firing->partition_hash);
    if (now_ms < next_ms) {
        on_item_fired(MYCO_EUNAVAILABLE, firing);
        return;
    }
    if (next_ms)
        myco_map_put_u64(stalled, firing->partition_hash, now_ms + MYCO_DUE_INDEX_RETRY_MS);
    core_stream_append(core, stream, append, on_appended, firing);
}

struct myco_slice core_jobs_schedule_queue_name(const struct myco_jobs_record *record)
{
    size_t prefix_len = sizeof CORE_JOB_SUBJECT_PREFIX - 1;
    if (record->subject.size < prefix_len) return myco_bytes(NULL, 0);
    return myco_bytes(
        (const char *)record->subject.data + prefix_len, record->subject.size - prefix_len);
}

static void on_job_pushed(const struct myco_result *result, void *data)
{
    struct firing *firing = data;
    if (is_rejection(result)) record_rejection(firing, result->message);
    firing->is_skipped = result->status == MYCO_EBUSY;
    on_item_fired(firing->is_skipped ? 0 : result->status, firing);
}

/* Queues a schedule's due job. If a new primary repeats this while the job exists, it's a no-op. */
static void push_job(struct firing *firing, const struct myco_jobs_record *schedule, const char *id)
{
    char queue[MYCO_STATE_NAME_MAX + 1];
    struct myco_slice name = core_jobs_schedule_queue_name(schedule);
    snprintf(queue, sizeof queue, "%.*s", (int)name.size, name.size ? (const char *)name.data : "");
    struct myco_schedule push_request = {.size = sizeof push_request,
        .verb = MYCO_SCHEDULE_PUSH,
        .queue = queue,
        .id = id + strlen("c/"),
        .data = schedule->data,
        .priority = schedule->priority,
        .retries = schedule->retries ? (int)schedule->retries : -1,
        .job_timeout_ms = schedule->timeout_ms,
        .backoff_ms = schedule->backoff_ms,
        .key = schedule->job_key,
        .skip_overlap = schedule->skips_overlap};
    firing->target_septum = firing->septum;
    firing->target_shard =
        myco_shard_for_key(myco_state_septum(firing->core->state, firing->septum), myco_str(queue));
    myco_core_schedule(firing->core, &push_request, on_job_pushed, firing);
}

/* Publishes a due message or pushes a due job. If a stream stores the subject, the message is first
 * appended to it, with an ID that prevents duplicates. Subscribers can block it for longer than the
 * stream remembers that ID, so a retry does not append it again. */
static void deliver_due_item(struct core_replica *replica, const struct myco_table_item *item,
    const struct myco_jobs_record *record, struct myco_due_index_item *indexed, uint64_t now_ms)
{
    struct myco_core *core = replica->core;
    char id[MYCO_MESSAGE_ID_SIZE_MAX + 1];
    if (core_jobs_is_firing(replica, item->key, item->version)) return;
    struct firing *firing = myco_alloc(sizeof *firing);
    *firing = (struct firing){.core = core,
        .septum = replica->septum,
        .shard = replica->index,
        .version = item->version,
        .due_ms = record->due_ms,
        .now_ms = now_ms,
        .key_size = item->key.size};
    memcpy(firing->key, item->key.data, item->key.size);
    myco_list_append(&core->jobs->firings_in_flight, &firing->link);
    core->jobs->firing_count++;
    write_message_id(firing, id);
    if (record->pushes_job) {
        push_job(firing, record, id);
        return;
    }
    uint64_t stream = core_stream_id_for_subject(core, record->subject);
    struct core_append append = {
        .subject = record->subject, .id = myco_str(id), .data = record->data};
    firing->target_septum = stream;
    firing->target_shard = CORE_MOVE_ANY_SHARD;
    if (!stream) indexed->last_append = MYCO_DUE_APPEND_UNKNOWN;
    if (stream && indexed->last_append != MYCO_DUE_APPEND_STORED)
        append_due_message(firing, &append);
    else
        publish_due_message(firing, id);
}

/* Returns whether a due message must wait for a subscriber. It waits only while the node starts or
 * stops, as the host subscribes after the node is ready and unsubscribes before it stops. */
static bool awaits_subscriber(
    const struct core_replica *replica, const struct myco_jobs_record *record)
{
    struct myco_core *core = replica->core;
    bool is_starting = record->created_ms < replica->due_index->serving_since_ms &&
                       myco_elapsed_ms(core->env) < replica->due_index->subscribe_grace_end_ms;
    if (record->pushes_job || (!is_starting && core->leave_stage == LEAVE_NONE)) return false;
    return !core_stream_id_for_subject(core, record->subject) &&
           !myco_bus_count_receivers(core->bus, record->subject);
}

static void process_due_item(struct core_replica *replica, struct myco_due_index_item *next)
{
    struct myco_table_item item;
    struct myco_jobs_record record;
    struct myco_jobs_outcome outcome;
    struct myco_due_index *index = replica->due_index->items;
    if (!core_jobs_read_latest(replica, next->key, &item, &record) || item.version != next->version)
        return;
    if (record.kind == MYCO_JOBS_JOB && record.state == MYCO_JOB_WAITING) return;
    struct myco_jobs_context context = core_jobs_make_context(replica);
    bool fires = myco_jobs_handle_due(&record, &context, &outcome);
    core_jobs_set_schedule_error(replica, next->key, &outcome.err);
    if (outcome.err.code)
        myco_due_index_wake_at(index, next->key, context.now_ms + BLOCKED_SCHEDULE_RETRY_MS);
    else if (record.due_ms > context.now_ms) /* It was woken only to check its time zone. */
        myco_due_index_wake_at(index, next->key, record.due_ms);
    else if (!fires)
        log_due_outcome(replica, next->key, &record, &outcome);
    else if (!awaits_subscriber(replica, &record))
        deliver_due_item(replica, &item, &record, next, context.now_ms);
}

static void process_due_items(struct myco_core *core, struct core_replica *replica)
{
    struct myco_due_index_item *due_item;
    uint64_t now_ms = core_expiry_now(replica);
    for (unsigned done = 0; !MYCO_AT_LIMIT(DUE_ITEMS_PER_STEP, done) &&
                            !MYCO_AT_LIMIT(FIRINGS, core->jobs->firing_count);
         done++) {
        if (!(due_item = myco_due_index_pop_due(replica->due_index->items, now_ms))) break;
        process_due_item(replica, due_item);
    }
    myco_job_queues_advance(
        core_jobs_queues(replica), myco_elapsed_ms(core->env), MYCO_LIMIT(DUE_ITEMS_PER_STEP));
    core_jobs_announce_soon(replica);
    /* If too many publishes are in flight, on_item_fired() restarts the timer instead. */
    if (!MYCO_AT_LIMIT(FIRINGS, core->jobs->firing_count)) core_jobs_arm_timer(replica);
}

void core_jobs_tick(struct myco_core *core)
{
    const struct myco_septum_record *septum =
        myco_state_septum_named(core->state, CORE_JOBS_SEPTUM);
    uint64_t waiting_count = 0, dead = 0, blocked_count = 0;
    MYCO_METRIC_SET(core->env->metrics, TIMED_REJECTED,
        myco_now_ms(core->env) < core->jobs->rejection_metric_until_ms);
    for (uint32_t i = 0; septum && i < septum->options.shard_count; i++) {
        struct core_replica *replica;
        if (core_serve_peek(core, septum->id, i, &replica)) {
            if (replica && !myco_shard_is_serving(replica->shard)) core_jobs_drop_index(replica);
            continue;
        }
        bool is_loaded = core_jobs_items_are_loaded(replica);
        if (!is_loaded || !core->ready)
            replica->due_index->subscribe_grace_end_ms =
                myco_elapsed_ms(core->env) + CORE_SUBSCRIBE_GRACE_MS;
        if (is_loaded) process_due_items(core, replica);
        if (i == 0) core_jobs_upgrade_entry_limit(core, septum);
        waiting_count += myco_job_queues_count(core_jobs_queues(replica), MYCO_JOB_WAITING);
        dead += myco_job_queues_count(core_jobs_queues(replica), MYCO_JOB_DEAD);
        blocked_count += replica->due_index->blocked_schedules.count;
    }
    MYCO_METRIC_SET(core->env->metrics, JOBS_WAITING, waiting_count);
    MYCO_METRIC_SET(core->env->metrics, JOBS_DEAD, dead);
    MYCO_METRIC_SET(core->env->metrics, SCHEDULES_BLOCKED, blocked_count);
}

void core_jobs_add_due_work(struct core_replica *primary, struct core_pending_work *work)
{
    struct myco_core *core = primary->core;
    if (!core_jobs_items_are_loaded(primary) || core->jobs->firing_count) {
        CORE_WORK_IN_PROGRESS(work, "a delayed message or a schedule is being processed");
        return;
    }
    const struct myco_job_queues *queues = core_jobs_queues(primary);
    uint64_t next_ms = myco_due_index_next_ms(primary->due_index->items);
    if (next_ms) core_work_due_at(work, next_ms, core_expiry_now(primary));
    if (myco_job_queues_next_ms(queues) != UINT64_MAX)
        core_work_due_at(work, myco_job_queues_next_ms(queues), myco_elapsed_ms(core->env));
    struct myco_job_queue_stats queue;
    for (uint32_t cursor = 0; myco_job_queues_each(queues, &cursor, &queue);)
        if (queue.can_start_job && core_queue_has_worker(core, queue.name))
            CORE_WORK_IN_PROGRESS(
                work, "the queue %s has a ready job, which its workers have not taken", queue.name);
}

void core_due_items_close(struct myco_core *core)
{
    myco_timer_stop(&core->jobs->due_timer);
    core->jobs->closed = true;
    core_jobs_free_retired_indexes(core);
    MYCO_LIST_POP_EACH (struct firing, firing, &core->jobs->firings_in_flight, link)
        myco_free(firing);
    MYCO_MAP_EACH (struct myco_zone, zone, &core->jobs->time_zones) myco_zone_free(zone);
    myco_map_free(&core->jobs->time_zones);
    myco_map_free(&core->jobs->stalled_partitions);
}
