/* The primary's side of the scheduler, which serves requests and processes due items. */
#include "core/object_store/uploads.h"
#include "core/schedule/schedule_internal.h"

#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/system_files.h"
#include "core/schedule/schedule.h"
#include "core/serve/atomic_update.h"
#include "core/serve/serve.h"
#include "core/serve/table_scan.h"
#include "core/serve/write_receipts.h"
#include "core/shards/replicas.h"
#include "core/stream/stream.h"
#include "stream/pubsub/bus.h"
#include "stream/scheduler/due_and_priority_index.h"

#define DUE_BATCH_MAX           256 /* The most due items of a shard that one loop iteration handles. */
#define FIRINGS_IN_FLIGHT_MAX   1024 /* Due items wait while this many publishes are unconfirmed. */
#define REJECTION_METRIC_TTL_MS (5 * MYCO_DUE_INDEX_RETRY_MS)
#define STAMP_COUNTER_BITS      20
#define SUBSCRIBE_GRACE_MS      30000 /* Time for a program to subscribe after a start or a failover. */

#define INDEX_BUCKETS_PER_STEP 512  /* Buckets indexed by due time per loop iteration. */
#define FREE_ENTRIES_PER_STEP  2048 /* Due-time index entries freed per loop iteration. */

struct core_due_index {
    struct myco_deferred build_step_task;
    uint64_t load_cursor; /* The table scan's position while this index is being built. */
    bool is_loaded;
    struct myco_due_index *items;
    uint64_t epoch; /* The primary's epoch in which this index of due times was built. */
    /* The last stamp given to order items: the log time plus a counter. */
    uint64_t last_order_stamp;
    uint64_t serving_since_ms; /* The log time at which this node began to serve the shard. */
    /* Until then, messages wait for a subscriber. See myco_elapsed_ms(). */
    uint64_t subscribe_grace_end_ms;
};

/* A due item whose message is being published, or whose job is being pushed. */
struct timed_firing {
    struct myco_list link; /* In core->scheduler->firings. */
    struct myco_core *core;
    uint64_t septum, version, due_ms, now_ms;
    uint64_t target_septum; /* The septum that stores the message or the job, or 0. */
    uint32_t shard, target_shard;
    size_t key_size;
    char key[MYCO_TIMED_KEY_LENGTH_MAX];
};

/* ── The due index: each served shard's index of items by due time ── */

/* A large, unused index of items by due time. It is freed a few entries at a time. */
struct retired_due_index {
    struct myco_list link; /* In core->scheduler->retired_due_indexs. */
    struct myco_deferred deferred_free_step;
    struct myco_env *env;
    struct myco_due_index *due_index;
    uint32_t cursor;
};

static bool free_retired_entries(struct retired_due_index *retired, uint32_t count)
{
    if (!myco_due_index_free_some(retired->due_index, &retired->cursor, count)) return false;
    myco_defer_cancel(&retired->deferred_free_step);
    myco_list_remove(&retired->link);
    myco_free(retired);
    return true;
}

static void free_retired_index_step(void *data)
{
    struct retired_due_index *retired = data;
    if (!free_retired_entries(retired, FREE_ENTRIES_PER_STEP))
        myco_defer(retired->env, &retired->deferred_free_step, free_retired_index_step, retired);
}

static void retire_due_index(struct myco_core *core, struct myco_due_index *items)
{
    if (core->scheduler->closed || myco_due_index_count(items) < FREE_ENTRIES_PER_STEP) {
        myco_due_index_free(items);
        return;
    }
    struct retired_due_index *retired = myco_alloc(sizeof *retired);
    retired->env = core->env;
    retired->due_index = items;
    myco_list_append(&core->scheduler->retired_due_indexes, &retired->link);
    myco_defer(core->env, &retired->deferred_free_step, free_retired_index_step, retired);
}

void core_timed_drop_index(struct core_replica *replica)
{
    if (!replica->due_index) return;
    myco_defer_cancel(&replica->due_index->build_step_task);
    retire_due_index(replica->core, replica->due_index->items);
    myco_free(replica->due_index);
    replica->due_index = NULL;
}

static bool add_to_due_index(const struct myco_table_item *item, void *data)
{
    struct core_due_index *due_index = data;
    struct myco_timed_record timed_record;
    if (myco_timed_read(item->value, &timed_record))
        myco_due_index_put(due_index->items, item->key, &timed_record, item->version);
    return true;
}

static void arm_due_timer(struct core_replica *replica);

/* Builds the next part of the due-time index, which is not used until it is complete. */
static void build_due_index_step(void *data)
{
    struct core_replica *replica = data;
    struct core_due_index *due_index = replica->due_index;
    unsigned bucket_count = 0;
    do {
        due_index->load_cursor = myco_table_scan_bucket(
            myco_shard_table(replica->shard), due_index->load_cursor, add_to_due_index, due_index);
    } while (due_index->load_cursor && ++bucket_count < INDEX_BUCKETS_PER_STEP);
    due_index->is_loaded = !due_index->load_cursor;
    if (due_index->is_loaded)
        arm_due_timer(replica);
    else
        myco_defer(replica->core->env, &due_index->build_step_task, build_due_index_step, replica);
}

/* Returns the shard's index of items by due time, which is rebuilt in each new epoch. New items
 * sort after those of earlier epochs, as their order comes from log time, which never decreases. */
static struct core_due_index *get_due_time_index(struct core_replica *replica)
{
    uint64_t epoch = myco_shard_replica_set(replica->shard)->epoch;
    if (replica->due_index && replica->due_index->epoch != epoch) core_timed_drop_index(replica);
    if (replica->due_index) return replica->due_index;
    struct core_due_index *due_index = replica->due_index = myco_alloc(sizeof *due_index);
    due_index->items = myco_due_index_new();
    due_index->epoch = epoch;
    due_index->serving_since_ms = core_expiry_now(replica);
    due_index->subscribe_grace_end_ms = myco_elapsed_ms(replica->core->env) + SUBSCRIBE_GRACE_MS;
    due_index->last_order_stamp = (core_expiry_now(replica) + 1) << STAMP_COUNTER_BITS;
    due_index->is_loaded = !core_needs_incremental_scan(replica);
    if (due_index->is_loaded)
        myco_table_each(myco_shard_table(replica->shard), add_to_due_index, due_index);
    else
        myco_defer(replica->core->env, &due_index->build_step_task, build_due_index_step, replica);
    return due_index;
}

static struct myco_timed_context make_timed_item_context(struct core_replica *replica)
{
    uint64_t now_ms = core_expiry_now(replica), *stamp = &replica->due_index->last_order_stamp;
    /* If the wall clock was set back before any record used the ordering stamp, lower the stamp.
     * Otherwise the next primary's stamps would start below this primary's. */
    if (*stamp >> STAMP_COUNTER_BITS > now_ms + 2) *stamp = (now_ms + 2) << STAMP_COUNTER_BITS;
    *stamp = *stamp + 1 > now_ms << STAMP_COUNTER_BITS ? *stamp + 1 : now_ms << STAMP_COUNTER_BITS;
    return (struct myco_timed_context){.now_ms = now_ms,
        .job_sequence = *stamp,
        .load_zone = core_timed_load_zone,
        .data = replica->core};
}

const struct myco_zone *core_timed_load_zone(const char *name, struct myco_err *err, void *data)
{
    struct myco_core *core = data;
    uint64_t hash = myco_hash(name, strlen(name));
    struct myco_zone *zone = myco_map_get(&core->scheduler->time_zones, hash);
    if (zone) return zone;
    zone = myco_zone_read(name, err);
    if (zone) myco_map_put(&core->scheduler->time_zones, hash, zone);
    return zone;
}

static void arm_due_timer(struct core_replica *replica)
{
    struct myco_core *core = replica->core;
    uint64_t next_ms = myco_due_index_next_ms(replica->due_index->items),
             now_ms = core_expiry_now(replica);
    if (!next_ms) return;
    uint64_t due_ns = myco_now_ns(core->env) + (next_ms > now_ms ? next_ms - now_ms : 0) * 1000000;
    if (myco_timer_active(&core->scheduler->due_timer) && core->scheduler->due_at_ns <= due_ns)
        return;
    core->scheduler->due_at_ns = due_ns;
    myco_timer_start_at(&core->scheduler->due_timer, due_ns);
}

void core_timed_on_commit(struct core_replica *replica, const struct myco_write *write)
{
    struct myco_table_item item;
    struct myco_timed_record timed_record;
    if (write->op == MYCO_OP_PUT &&
        myco_table_find(myco_shard_table(replica->shard), write->key, &item) &&
        myco_timed_read(item.value, &timed_record))
        myco_due_index_put(replica->due_index->items, write->key, &timed_record, item.version);
    else
        myco_due_index_remove(replica->due_index->items, write->key);
    arm_due_timer(replica);
}

/* ── Requests ── */

/* Reads the latest version of a record, even if uncommitted. Returns false if there is none. */
static bool read_latest_record(const struct core_replica *replica, struct myco_slice key,
    struct myco_table_item *item, struct myco_timed_record *timed)
{
    return myco_shard_find_latest(replica->shard, key, item) && myco_timed_read(item->value, timed);
}

/* Finds the queue's next ready job that has no uncommitted change, and sets the request's key. */
static bool choose_next_job(struct core_replica *replica, struct myco_timed_request *request,
    struct myco_table_item *item, struct myco_timed_record *timed)
{
    const struct myco_due_index_item *next;
    uint64_t now_ms = core_expiry_now(replica);
    while ((next = myco_due_index_take_job(
                replica->due_index->items, myco_timed_queue_name(request->key), now_ms))) {
        request->key = next->key;
        if (read_latest_record(replica, next->key, item, timed) && item->version == next->version)
            return true;
    }
    return false;
}

/* Logs a request's outcome, and replies. TAKE replies with the job: slice key, slice record. */
static int log_and_reply(struct myco_core *core, struct core_replica *replica,
    const struct myco_timed_request *request, const struct myco_timed_outcome *step,
    const struct myco_fence *fence, const struct core_token *token)
{
    struct myco_buf record = {0}, job_reply = {0};
    struct core_outcome outcome = {.must_log_write = step->op != MYCO_TIMED_KEEP,
        .op = step->op == MYCO_TIMED_PUT ? MYCO_OP_PUT : MYCO_OP_DEL,
        .status = step->status,
        .message = step->reason ? step->reason : "",
        .count = step->changed_count};
    if (step->op == MYCO_TIMED_PUT) myco_timed_record_write(&step->record, &record);
    outcome.value = myco_buf_unchecked_slice(&record);
    if (request->verb == MYCO_TIMED_TAKE && step->op == MYCO_TIMED_PUT) {
        myco_buf_slice(&job_reply, request->key);
        myco_buf_slice(&job_reply, outcome.value);
        outcome.reply_value = myco_buf_unchecked_slice(&job_reply);
    }
    int rc = record.failed || job_reply.failed
                 ? MYCO_ENOMEM
                 : core_log_outcome(core, replica, request->key, &outcome, fence, token);
    myco_buf_free(&record);
    myco_buf_free(&job_reply);
    return rc;
}

static int serve_listing(struct core_replica *replica, const struct myco_timed_request *request,
    const struct core_token *token)
{
    struct myco_buf page = {0};
    struct myco_result result = {.message = ""};
    if (request->verb == MYCO_TIMED_LIST) return core_timed_list(replica, request, token);
    result.count = core_timed_list_queues(replica->due_index->items, &page);
    result.value = myco_buf_unchecked_slice(&page);
    int rc = page.failed ? MYCO_ENOMEM : 0;
    if (rc == 0) token->on_result(token, &result);
    myco_buf_free(&page);
    return rc;
}

/* Checks that the shard has room for a new item. Items are grouped: one group per queue, one for
 * delayed messages, one for schedules. A group may grow while group size + all entries < 2 × the
 * shard's limit. So one group alone can use the whole limit, and a new group always finds room. */
static int check_room_for_item(struct core_replica *replica, struct myco_slice key,
    enum myco_timed_kind kind, uint32_t added, struct myco_err *err)
{
    const struct myco_septum_record *septum = core_septum_of(replica);
    if (!septum || !septum->options.entries_max) return 0;
    const struct myco_due_index *items = replica->due_index->items;
    int64_t shard_entries_max =
        (int64_t)((septum->options.entries_max - 1) / septum->options.shard_count + 1);
    int64_t same_kind =
        myco_due_index_count_similar(items, key, kind) + replica->claimed_entry_count + added;
    int64_t total_entries = myco_due_index_count(items) + replica->claimed_entry_count + added;
    if (same_kind - shard_entries_max < shard_entries_max - total_entries) return 0;
    struct myco_slice queue = myco_timed_queue_name(key);
    core_septum_stats(replica->core, replica->septum)->rejected++;
    if (kind == MYCO_TIMED_JOB)
        return myco_err(err, MYCO_ENOSPC,
            "cannot push a job: the queue %.*s is full. Run or cancel its jobs, or raise the limit "
            "(pulse septum alter _timed entries=N)",
            (int)queue.size, (const char *)queue.data);
    return myco_err(err, MYCO_ENOSPC,
        "cannot store the %s: the internal septum _timed is full in shard %u. Cancel pending "
        "items, or raise the limit (pulse septum alter _timed entries=N)",
        kind == MYCO_TIMED_CRON ? "schedule" : "delayed message", replica->index);
}

/* Returns whether a "run now" request for a schedule must be retried later. Runs are identified by
 * due time, so it must wait until the previous run is published and the clock has advanced. */
static bool is_firing_now(const struct myco_timed_record *timed, uint64_t now_ms)
{
    return timed->kind == MYCO_TIMED_CRON &&
           ((timed->due_ms && timed->due_ms <= now_ms) || timed->last_fired_ms == now_ms);
}

static void report_replaced_job(
    struct myco_core *core, struct myco_slice key, const struct myco_timed_record *dead)
{
    struct myco_slice queue = myco_timed_queue_name(key);
    if (!queue.data) return;
    const char *id = (const char *)queue.data + queue.size + 1;
    MYCO_WARN(core->env->log, "cytoplasm",
        "a new job replaced a dead job (one that exhausted its retries) with the same ID; the dead "
        "job's data is discarded",
        "queue=%.*s id=%.*s attempts=%u reason=\"%.*s\"", (int)queue.size, (const char *)queue.data,
        (int)((const char *)key.data + key.size - id), id, dead->attempt_count,
        (int)dead->note.size, dead->note.size ? (const char *)dead->note.data : "");
}

static void compute_outcome(struct core_replica *replica, const struct myco_timed_request *request,
    const struct myco_timed_record *current, uint32_t added, struct myco_timed_outcome *outcome)
{
    struct myco_timed_context context = make_timed_item_context(replica);
    myco_timed_apply(request, current, &context, outcome);
    if (outcome->op != MYCO_TIMED_PUT) return;
    if (!current)
        outcome->status =
            check_room_for_item(replica, request->key, outcome->record.kind, added, &outcome->err);
    else if (request->verb == MYCO_TIMED_ADD && current->kind == MYCO_TIMED_JOB)
        report_replaced_job(replica->core, request->key, current);
}

bool core_timed_items_are_loaded(struct core_replica *replica)
{
    return get_due_time_index(replica)->is_loaded;
}

void core_timed_prepare_add(struct core_replica *replica, const struct myco_timed_request *request,
    uint32_t added, struct myco_timed_outcome *outcome)
{
    struct myco_table_item item;
    struct myco_timed_record timed;
    compute_outcome(replica, request,
        read_latest_record(replica, request->key, &item, &timed) ? &timed : NULL, added, outcome);
}

int core_serve_timed_request(struct core_replica *replica, const struct core_request *encoded,
    const struct core_token *token)
{
    struct myco_core *core = replica->core;
    const struct myco_fence *fence = &encoded->fence;
    struct myco_timed_request request;
    struct myco_timed_outcome outcome;
    struct myco_table_item item;
    struct myco_timed_record timed;
    if (!myco_timed_request_read(encoded->value, &request)) return MYCO_EPROTO;
    if (request.record.size > CORE_TIMED_PAYLOAD_BYTES_MAX + 4096) return MYCO_ETOOBIG;
    if (fence->name && core_fence_newer_epoch(core, fence)) return MYCO_EFENCED;
    if (!core_timed_items_are_loaded(replica)) return MYCO_EUNAVAILABLE;
    if (myco_timed_request_is_query(&request)) return serve_listing(replica, &request, token);
    bool exists = request.verb == MYCO_TIMED_TAKE
                      ? choose_next_job(replica, &request, &item, &timed)
                      : read_latest_record(replica, request.key, &item, &timed);
    if (exists && request.verb == MYCO_TIMED_NOW && is_firing_now(&timed, core_expiry_now(replica)))
        return MYCO_EFULL;
    compute_outcome(replica, &request, exists ? &timed : NULL, 0, &outcome);
    if (outcome.err.code || (request.verb == MYCO_TIMED_TAKE && !exists)) {
        struct myco_result rejection = {.status = outcome.status,
            .message = outcome.err.code ? outcome.err.message : "no job is ready in the queue"};
        core_receipts_on_rejection(replica, token, outcome.status);
        token->on_result(token, &rejection);
        return 0;
    }
    return log_and_reply(core, replica, &request, &outcome, fence, token);
}

/* ── Due items ── */

/* Logs the outcome of a due item, unless its record has changed since `version`. */
static void log_due_outcome(struct core_replica *replica, struct myco_slice key, uint64_t version,
    const struct myco_timed_outcome *outcome)
{
    struct myco_buf record = {0};
    if (outcome->op == MYCO_TIMED_PUT) myco_timed_record_write(&outcome->record, &record);
    struct myco_write write = {.op = outcome->op == MYCO_TIMED_PUT ? MYCO_OP_PUT : MYCO_OP_DEL,
        .key = key,
        .value = myco_buf_unchecked_slice(&record),
        .if_version = version};
    struct core_token token = {0}; /* No client waits for this write. */
    if (outcome->err.code)
        MYCO_WARN(replica->core->env->log, "cytoplasm", "cannot compute the next run of a schedule",
            "key=%.*s error=\"%s\"", (int)key.size, (const char *)key.data, outcome->err.message);
    /* If this write fails, the item stays due and is retried. */
    if (!record.failed) core_log_write(replica->core, replica, &write, &token);
    myco_buf_free(&record);
}

static void on_item_fired(int status, void *data)
{
    struct timed_firing *firing = data;
    struct myco_core *core = firing->core;
    struct myco_slice key = myco_bytes(firing->key, firing->key_size);
    struct myco_timed_outcome outcome;
    struct myco_table_item item;
    struct myco_timed_record timed_record;
    struct core_replica *replica;
    myco_list_remove(&firing->link);
    if (core->scheduler->firing_count-- == FIRINGS_IN_FLIGHT_MAX)
        myco_timer_start(&core->scheduler->due_timer, 0, 0);
    if (status == 0 && core_serve_acquire(core, firing->septum, firing->shard, &replica) == 0 &&
        read_latest_record(replica, key, &item, &timed_record) && item.version == firing->version) {
        get_due_time_index(replica);
        struct myco_timed_context context = make_timed_item_context(replica);
        /* Use the time when it fired. The current time would skip any run that became due since. */
        context.now_ms = firing->now_ms;
        MYCO_METRIC_ADD(core->env->metrics, TIMED_PUBLISHED, 1);
        if (firing->target_septum)
            core_backup_record_data_move(replica, firing->target_septum, firing->target_shard);
        myco_timed_handle_due(&timed_record, &context, &outcome);
        log_due_outcome(replica, key, item.version, &outcome);
    }
    myco_free(firing);
}

static bool is_firing(const struct core_replica *replica, struct myco_slice key, uint64_t version)
{
    MYCO_LIST_EACH (link, &replica->core->scheduler->firings_in_flight) {
        const struct timed_firing *firing = MYCO_CONTAINER(link, struct timed_firing, link);
        if (firing->septum == replica->septum && firing->shard == replica->index &&
            firing->version == version && firing->key_size == key.size &&
            memcmp(firing->key, key.data, key.size) == 0)
            return true;
    }
    return false;
}

/* Publishes a due message to subscribers, unless it was changed while a stream was storing it. */
static void publish_due_message(struct timed_firing *firing, const char *id)
{
    struct myco_core *core = firing->core;
    struct myco_slice key = myco_bytes(firing->key, firing->key_size);
    struct myco_table_item item;
    struct myco_timed_record timed;
    struct core_replica *replica;
    bool is_record_same = core_serve_acquire(core, firing->septum, firing->shard, &replica) == 0 &&
                          read_latest_record(replica, key, &item, &timed) &&
                          item.version == firing->version;
    struct myco_msg msg = {.id = id};
    if (is_record_same) msg.subject = timed.subject, msg.data = timed.data;
    if (!is_record_same ||
        myco_bus_publish_deduplicated(core->bus, &msg, on_item_fired, firing, NULL))
        on_item_fired(MYCO_EUNAVAILABLE, firing); /* The item stays due. */
}

static void write_message_id(
    const struct timed_firing *firing, char id[MYCO_MESSAGE_ID_SIZE_MAX + 1])
{
    snprintf(id, MYCO_MESSAGE_ID_SIZE_MAX + 1, "%.*s@%llu", (int)firing->key_size, firing->key,
        (unsigned long long)firing->due_ms);
}

/* Warns if a stream or queue rejected a due item. It is retried, but an operator must act. */
static void record_rejection(const struct timed_firing *firing, const struct myco_result *result)
{
    struct myco_core *core = firing->core;
    uint64_t now_ms = myco_now_ms(core->env);
    if (result->status != MYCO_ENOSPC && result->status != MYCO_ETOOBIG) return;
    if (now_ms >= core->scheduler->rejection_metric_until_ms)
        MYCO_WARN(core->env->log, "cytoplasm",
            "a stream or queue rejects a delayed or scheduled item, which is retried",
            "key=%.*s error=\"%s\"", (int)firing->key_size, firing->key, result->message);
    core->scheduler->rejection_metric_until_ms = now_ms + REJECTION_METRIC_TTL_MS;
}

static void on_appended(const struct myco_result *result, void *data)
{
    struct timed_firing *firing = data;
    char id[MYCO_MESSAGE_ID_SIZE_MAX + 1];
    write_message_id(firing, id);
    record_rejection(firing, result);
    if (result->status)
        on_item_fired(result->status, firing);
    else
        publish_due_message(firing, id);
}

struct myco_slice core_timed_schedule_queue_name(const struct myco_timed_record *timed)
{
    size_t prefix_len = sizeof CORE_JOB_SUBJECT_PREFIX - 1;
    if (timed->subject.size < prefix_len) return myco_bytes(NULL, 0);
    return myco_bytes(
        (const char *)timed->subject.data + prefix_len, timed->subject.size - prefix_len);
}

static void on_job_pushed(const struct myco_result *result, void *data)
{
    record_rejection(data, result);
    on_item_fired(result->status, data);
}

/* Queues a schedule's due job. If a new primary repeats this while the job exists, it's a no-op. */
static void push_job(
    struct timed_firing *firing, const struct myco_timed_record *schedule, const char *id)
{
    char queue[MYCO_STATE_NAME_MAX + 1];
    struct myco_slice name = core_timed_schedule_queue_name(schedule);
    snprintf(queue, sizeof queue, "%.*s", (int)name.size, name.size ? (const char *)name.data : "");
    struct myco_schedule push_request = {.size = sizeof push_request,
        .verb = MYCO_SCHEDULE_PUSH,
        .queue = queue,
        .id = id + strlen("c/"),
        .data = schedule->data,
        .priority = schedule->priority,
        .retries = schedule->retries ? (int)schedule->retries : -1,
        .job_timeout_ms = schedule->timeout_ms,
        .backoff_ms = schedule->backoff_ms};
    firing->target_septum = firing->septum;
    firing->target_shard =
        myco_shard_for_key(myco_state_septum(firing->core->state, firing->septum), myco_str(queue));
    myco_core_schedule(firing->core, &push_request, on_job_pushed, firing);
}

/* Publishes a due message or pushes a due job. If a stream stores the subject, the message is first
 * appended to it, with an ID that prevents duplicates. */
static void deliver_due_item(struct core_replica *replica, const struct myco_table_item *item,
    const struct myco_timed_record *timed, uint64_t now_ms)
{
    struct myco_core *core = replica->core;
    char id[MYCO_MESSAGE_ID_SIZE_MAX + 1];
    if (is_firing(replica, item->key, item->version)) return;
    struct timed_firing *firing = myco_alloc(sizeof *firing);
    *firing = (struct timed_firing){.core = core,
        .septum = replica->septum,
        .shard = replica->index,
        .version = item->version,
        .due_ms = timed->due_ms,
        .now_ms = now_ms,
        .key_size = item->key.size};
    memcpy(firing->key, item->key.data, item->key.size);
    myco_list_append(&core->scheduler->firings_in_flight, &firing->link);
    core->scheduler->firing_count++;
    write_message_id(firing, id);
    if (timed->pushes_job) {
        push_job(firing, timed, id);
        return;
    }
    uint64_t stream = core_stream_id_for_subject(core, timed->subject);
    struct core_append append = {
        .subject = timed->subject, .id = myco_str(id), .data = timed->data};
    firing->target_septum = stream;
    firing->target_shard = CORE_MOVE_ANY_SHARD;
    if (stream)
        core_stream_append(core, stream, &append, on_appended, firing);
    else
        publish_due_message(firing, id);
}

void core_timed_notify_workers(struct myco_core *core, const char *queue, const char *cancelled_id)
{
    char subject[MYCO_SUBJECT_SIZE_MAX + 1];
    snprintf(subject, sizeof subject, CORE_JOB_SUBJECT_PREFIX "%s", queue);
    myco_bus_publish(
        core->bus, myco_str(subject), myco_str(cancelled_id), myco_bytes(NULL, 0), NULL, NULL);
}

/* Returns whether a due message must wait for a subscriber. It waits only while the node starts or
 * stops, as the host subscribes after the node is ready and unsubscribes before it stops. */
static bool awaits_subscriber(
    const struct core_replica *replica, const struct myco_timed_record *timed)
{
    struct myco_core *core = replica->core;
    bool is_starting = timed->created_ms < replica->due_index->serving_since_ms &&
                       myco_elapsed_ms(core->env) < replica->due_index->subscribe_grace_end_ms;
    if (timed->pushes_job || (!is_starting && core->leave_stage == LEAVE_NONE)) return false;
    return !core_stream_id_for_subject(core, timed->subject) &&
           !myco_bus_count_receivers(core->bus, timed->subject);
}

static void process_due_item(struct core_replica *replica, const struct myco_due_index_item *next)
{
    struct myco_table_item item;
    struct myco_timed_record timed;
    struct myco_timed_outcome outcome;
    if (!read_latest_record(replica, next->key, &item, &timed) || item.version != next->version)
        return;
    if (next->kind == MYCO_TIMED_JOB && next->state == MYCO_JOB_WAITING) {
        core_timed_notify_workers(
            replica->core, myco_due_index_mark_ready(replica->due_index->items, next), NULL);
        return;
    }
    struct myco_timed_context context = make_timed_item_context(replica);
    if (!myco_timed_handle_due(&timed, &context, &outcome))
        log_due_outcome(replica, next->key, item.version, &outcome);
    else if (!awaits_subscriber(replica, &timed))
        deliver_due_item(replica, &item, &timed, context.now_ms);
}

static void process_due_items(struct myco_core *core, struct core_replica *replica)
{
    const struct myco_due_index_item *due_item;
    uint64_t now_ms = core_expiry_now(replica);
    for (unsigned done = 0;
         done < DUE_BATCH_MAX && core->scheduler->firing_count < FIRINGS_IN_FLIGHT_MAX; done++) {
        if (!(due_item = myco_due_index_pop_due(replica->due_index->items, now_ms))) break;
        process_due_item(replica, due_item);
    }
    /* If too many publishes are in flight, on_item_fired() restarts the timer instead. */
    if (core->scheduler->firing_count < FIRINGS_IN_FLIGHT_MAX) arm_due_timer(replica);
}

void core_timed_tick(struct myco_core *core)
{
    const struct myco_septum_record *septum =
        myco_state_septum_named(core->state, CORE_TIMED_SEPTUM);
    uint64_t waiting_count = 0, dead = 0;
    MYCO_METRIC_SET(core->env->metrics, TIMED_REJECTED,
        myco_now_ms(core->env) < core->scheduler->rejection_metric_until_ms);
    for (uint32_t i = 0; septum && i < septum->options.shard_count; i++) {
        struct core_replica *replica;
        if (core_serve_peek(core, septum->id, i, &replica)) {
            if (replica && !myco_shard_is_serving(replica->shard)) core_timed_drop_index(replica);
            continue;
        }
        const struct myco_due_index *items = get_due_time_index(replica)->items;
        if (!replica->due_index->is_loaded || !core->ready)
            replica->due_index->subscribe_grace_end_ms =
                myco_elapsed_ms(core->env) + SUBSCRIBE_GRACE_MS;
        if (replica->due_index->is_loaded) process_due_items(core, replica);
        waiting_count += myco_due_index_count_jobs(items, MYCO_JOB_WAITING);
        dead += myco_due_index_count_jobs(items, MYCO_JOB_DEAD);
    }
    MYCO_METRIC_SET(core->env->metrics, JOBS_WAITING, waiting_count);
    MYCO_METRIC_SET(core->env->metrics, JOBS_DEAD, dead);
}

bool core_queue_has_worker(struct myco_core *core, const char *queue)
{
    char subject[MYCO_SUBJECT_SIZE_MAX + 1];
    snprintf(subject, sizeof subject, CORE_JOB_SUBJECT_PREFIX "%s", queue);
    return myco_bus_count_receivers(core->bus, myco_str(subject)) > 0;
}

void core_timed_add_work(struct core_replica *primary, struct core_pending_work *work)
{
    struct myco_core *core = primary->core;
    if (!core_timed_items_are_loaded(primary) || core->scheduler->firing_count) {
        CORE_WORK_IN_PROGRESS(work, "a delayed message or a schedule is being processed");
        return;
    }
    const struct myco_due_index *items = primary->due_index->items;
    uint64_t next_ms = myco_due_index_next_ms(items);
    if (next_ms) core_work_due_at(work, next_ms, core_expiry_now(primary));
    struct myco_job_queue_stats queue;
    for (uint32_t cursor = 0; myco_job_queue_stats(items, &cursor, &queue);)
        if (queue.ready && core_queue_has_worker(core, queue.name))
            CORE_WORK_IN_PROGRESS(
                work, "the queue %s has a ready job, which its workers have not taken", queue.name);
}

void core_timed_close(struct myco_core *core)
{
    myco_timer_stop(&core->scheduler->due_timer);
    core->scheduler->closed = true;
    MYCO_LIST_EACH (link, &core->scheduler->retired_due_indexes)
        free_retired_entries(MYCO_CONTAINER(link, struct retired_due_index, link), UINT32_MAX);
    for (struct myco_list *link; (link = myco_list_pop(&core->scheduler->firings_in_flight));)
        myco_free(MYCO_CONTAINER(link, struct timed_firing, link));
    MYCO_MAP_EACH (struct myco_zone, zone, &core->scheduler->time_zones) myco_zone_free(zone);
    myco_map_free(&core->scheduler->time_zones);
}
