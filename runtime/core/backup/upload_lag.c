/* Measures how far the backup lags and whether the object store is reachable. Operators see the
 * results as metrics, a warning and two events.
 *
 * While the store is unreachable, a shard's new records are queued (incremental_uploads.h). A queue
 * that outgrows the shard's data is discarded, and the shard's next upload is a snapshot. */
#include "core/backup/maintenance.h"
#include "core/shards/active_replicas.h"
#include "core/stream/stream.h"

#define MEASURE_INTERVAL_MS 1000

void backup_lag_on_stored(struct core_backup *backup, const struct backup_section *section)
{
    struct core_replica *replica = core_replica_find(backup->core, section->septum, section->shard);
    bool is_newest =
        section->section.to >= core_backup_offset(backup->core, section->septum, section->shard);
    if (!replica || !is_newest) return;
    bool has_more = myco_shard_applied_offset(replica->shard) > section->section.to;
    replica->backup.lag_bytes =
        saturating_sub(replica->backup.lag_bytes, replica->backup.uploading_bytes);
    replica->backup.lag_writes =
        saturating_sub(replica->backup.lag_writes, replica->backup.uploading_writes);
    replica->backup.lag_since_ms = has_more ? replica->backup.uploading_since_ms : 0;
    replica->backup.uploading_bytes = replica->backup.uploading_writes = 0;
}

static bool is_manifest_pending(const struct core_backup *backup)
{
    return backup->uploads->epoch &&
           (backup->manifest_dirty || backup->writing_manifest || !backup->uploads->owns_chain);
}

/* Only a successful write ends a failure, and writes at level=object are rejected until then. So a
 * failure is forgotten if no write will follow. The store's probe still reports an outage. */
static void forget_failure_without_retry(struct core_backup *backup, uint64_t now_ms)
{
    if (!backup->uploads->failing_since_ms || backup->batch_upload.object_key_counter ||
        !myco_list_empty(&backup->exports) ||
        now_ms < backup->backoff_until_ms + MEASURE_INTERVAL_MS || is_manifest_pending(backup) ||
        core_streams_await_store(backup->core))
        return;
    backup_forget_failure(backup->core);
}

bool core_backup_has_pending_work(struct myco_core *core)
{
    const struct core_backup *backup = core->backup;
    if (!backup || !backup->uploads->store) return false;
    if (backup->maintenance->request_count || backup->maintenance->job.stage) return true;
    if (!myco_list_empty(&backup->exports) || is_manifest_pending(backup)) return true;
    CORE_EACH_ACTIVE (replica, core) {
        const struct myco_septum_record *septum = core_septum_of(replica);
        if (septum && septum->options.kind == MYCO_SEPTUM_DURABLE &&
            myco_shard_is_serving(replica->shard) &&
            core_backup_offset(core, replica->septum, replica->index) <
                myco_shard_applied_offset(replica->shard))
            return true;
    }
    return false;
}

/* Returns by how long the upload of the oldest pending write is overdue, according to `plan`. */
static uint64_t overdue_ms(struct core_backup *backup, struct backup_plan *plan, uint64_t now_ms)
{
    struct myco_env *env = backup->core->env;
    bool is_full = (plan->max_bytes && plan->backlog_bytes >= plan->max_bytes) ||
                   (plan->max_writes && plan->backlog_writes >= plan->max_writes);
    if (!is_full) plan->backlog_full_since_ms = 0;
    if (is_full && !plan->backlog_full_since_ms) plan->backlog_full_since_ms = now_ms;
    if (plan->oldest_ms > now_ms) return 0;
    uint64_t age_ms = now_ms - plan->oldest_ms, delay_ms = or_default(plan->every_ms, UINT64_MAX);
    if (plan->is_object_level) return age_ms;
    if (plan->has_cron) {
        uint64_t written_ms = myco_trusted_wall_ms(env) - age_ms;
        uint64_t due_ms = myco_cron_next(&plan->cron, plan->zone, written_ms);
        if (due_ms && due_ms - written_ms < delay_ms) delay_ms = due_ms - written_ms;
    }
    if (is_full)
        delay_ms = min_u64(delay_ms, saturating_sub(age_ms, now_ms - plan->backlog_full_since_ms));
    return saturating_sub(age_ms, delay_ms);
}

static void add_replica_lag_to_plan(struct core_backup *backup, const struct core_replica *replica)
{
    struct backup_plan *plan = backup_find_upload_plan(backup, replica->septum);
    if (!plan) return;
    plan->backlog_bytes += replica->backup.lag_bytes;
    plan->backlog_writes += replica->backup.lag_writes;
    if (replica->backup.lag_since_ms < plan->oldest_ms)
        plan->oldest_ms = replica->backup.lag_since_ms;
}

void backup_measure_lag(struct core_backup *backup)
{
    struct myco_core *core = backup->core;
    uint64_t now_ms = myco_now_ms(core->env), bytes = 0, oldest_ms = now_ms + 1;
    if (now_ms < backup->next_lag_measurement_ms) return;
    backup->next_lag_measurement_ms = now_ms + MEASURE_INTERVAL_MS;
    for (uint32_t i = 0; i < backup->upload_plan_count; i++) {
        backup->plans[i].oldest_ms = UINT64_MAX;
        backup->plans[i].backlog_bytes = backup->plans[i].backlog_writes = 0;
    }
    CORE_EACH_ACTIVE (replica, core) {
        uint64_t stored_offset = core_backup_offset(core, replica->septum, replica->index);
        const struct myco_septum_record *septum = core_septum_of(replica);
        bool durable = septum && septum->options.kind == MYCO_SEPTUM_DURABLE;
        if (!durable || stored_offset >= myco_shard_applied_offset(replica->shard))
            replica->backup.lag_bytes = replica->backup.lag_writes = replica->backup.lag_since_ms =
                0;
        if (!durable || !myco_shard_is_serving(replica->shard)) continue;
        bytes += replica->backup.lag_bytes;
        if (!replica->backup.lag_since_ms) continue;
        if (replica->backup.lag_since_ms < oldest_ms) oldest_ms = replica->backup.lag_since_ms;
        add_replica_lag_to_plan(backup, replica);
    }
    uint64_t most_overdue_ms = 0;
    for (uint32_t i = 0; i < backup->upload_plan_count; i++)
        most_overdue_ms = max_u64(most_overdue_ms, overdue_ms(backup, &backup->plans[i], now_ms));
    backup->uploads->overdue_ms = most_overdue_ms;
    MYCO_METRIC_SET(core->env->metrics, STORE_OVERDUE_MS, most_overdue_ms);
    MYCO_METRIC_SET(core->env->metrics, STORE_BEHIND_BYTES, bytes);
    MYCO_METRIC_SET(core->env->metrics, STORE_BEHIND_MS, now_ms + 1 - oldest_ms);
    backup_update_metrics(backup);
    forget_failure_without_retry(backup, now_ms);
    backup_report_outage(core, bytes);
}
