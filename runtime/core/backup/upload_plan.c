/* Builds each septum's upload plan from the persistence policy, and decides when it is due. */
#include <string.h>

#include "base/internal_limits.h"
#include "base/system_files.h"
#include "consensus/state/policy_msgpack.h"
#include "core/backup/maintenance.h"
#include "core/shards/active_replicas.h"

#define DEFAULT_UPLOAD_INTERVAL_MS       5000
#define DEFAULT_LOG_UPLOADS_PER_SNAPSHOT 16
#define HOUR_MS                          UINT64_C(3600000)
#define DEFAULT_RETENTION_MS             (7 * 24 * HOUR_MS)

/* Parses the plan's cron schedule and loads its time zone. Falls back to UTC with a warning. */

static void read_cron_schedule(struct core_backup *backup, struct backup_plan *plan,
    const msgpack_object *expression, const char *septum)
{
    char text[128] = "";
    struct myco_err err = {0};
    if (!expression || expression->type != MSGPACK_OBJECT_STR ||
        expression->via.str.size >= sizeof text)
        return;
    memcpy(text, expression->via.str.ptr, expression->via.str.size);
    int rc = myco_cron_parse(&plan->cron, text, &err);
    if (rc == 0) plan->has_cron = true;
    if (rc == 0 && plan->cron.zone[0]) plan->zone = myco_zone_read(plan->cron.zone, &err);
    if (err.message[0])
        MYCO_WARN(backup->core->env->log, "policy",
            plan->has_cron ? "cannot read the time zone of the backup schedule; using UTC"
                           : "cannot parse the backup schedule",
            "septum=%s error=\"%s\"", septum, err.message);
}

static void read_restore_point_thinning(struct backup_plan *plan, const msgpack_object *list)
{
    plan->rule_count = 0;
    if (!list || list->type != MSGPACK_OBJECT_ARRAY) return;
    for (uint32_t i = 0; i < list->via.array.size && plan->rule_count < BACKUP_THINNING_STEPS_MAX;
         i++) {
        struct myco_thinning_rule *step = &plan->thinning[plan->rule_count];
        plan->rule_count +=
            myco_doc_to_u64(myco_doc_get(&list->via.array.ptr[i], "after_ms"), &step->after_ms) &&
            myco_doc_to_u64(myco_doc_get(&list->via.array.ptr[i], "every_ms"), &step->every_ms);
    }
}

static bool was_rolled_back_automatically(const struct core_backup *backup)
{
    const struct myco_policy_version *newest =
        myco_state_policy_newest(backup->core->state, MYCO_POLICY_PERSISTENCE);
    return newest && newest->failed_version;
}

static void read_policy_result(struct core_backup *backup, struct backup_plan *plan,
    const msgpack_object *result, const char *septum)
{
    uint64_t field_value;
    plan->uses_fallback_defaults = false;
    plan->must_keep_history = was_rolled_back_automatically(backup);
    read_restore_point_thinning(plan, myco_doc_get(result, "thin"));
    read_cron_schedule(backup, plan, myco_doc_get(result, "cron"), septum);
    if (myco_doc_to_u64(myco_doc_get(result, "bytes"), &field_value)) plan->max_bytes = field_value;
    if (myco_doc_to_u64(myco_doc_get(result, "writes"), &field_value))
        plan->max_writes = field_value;
    if (myco_doc_to_u64(myco_doc_get(result, "every_ms"), &field_value))
        plan->every_ms = field_value < 50 ? 50 : field_value;
    else if (plan->max_bytes || plan->max_writes || plan->has_cron)
        plan->every_ms = 0;
    if (myco_doc_to_u64(myco_doc_get(result, "retain_ms"), &field_value))
        plan->retain_ms = field_value;
    if (myco_doc_to_u64(myco_doc_get(result, "snapshot_segments"), &field_value) && field_value)
        plan->log_uploads_per_snapshot = (uint32_t)(field_value > 1000 ? 1000 : field_value);
}

static void evaluate_persistence_policy(
    struct core_backup *backup, const struct myco_septum_record *septum, struct backup_plan *plan)
{
    const struct myco_policy_engine *policy = &backup->core->policy;
    struct myco_policy_call call = {0};
    msgpack_packer pack;
    bool has_policy = myco_policy_decides(policy, backup->core->state, MYCO_POLICY_PERSISTENCE);
    *plan = (struct backup_plan){.septum = septum->id,
        .is_object_level = septum->options.object_level,
        .every_ms = DEFAULT_UPLOAD_INTERVAL_MS,
        .retain_ms = DEFAULT_RETENTION_MS,
        .thinning = {{HOUR_MS, HOUR_MS / 6}, {6 * HOUR_MS, HOUR_MS}, {48 * HOUR_MS, 6 * HOUR_MS}},
        .rule_count = 3,
        .uses_fallback_defaults = true,
        .must_keep_history = has_policy || was_rolled_back_automatically(backup),
        .log_uploads_per_snapshot = DEFAULT_LOG_UPLOADS_PER_SNAPSHOT};
    if (!has_policy) return;
    myco_pack_init(&pack, &call.input);
    msgpack_pack_map(&pack, 4);
    myco_pack_key_str(&pack, "septum", septum->name);
    myco_pack_key_str(
        &pack, "kind", septum->options.kind == MYCO_SEPTUM_DURABLE ? "durable" : "cache");
    myco_pack_key_str(&pack, "level", myco_septum_level_name(&septum->options));
    myco_pack_key_u64(&pack, "hyphae", septum->options.shard_count);
    const msgpack_object *result =
        myco_policy_call_run(&call, &backup->core->policy, MYCO_POLICY_PERSISTENCE);
    if (result)
        read_policy_result(backup, plan, result, septum->name);
    else
        MYCO_WARN(backup->core->env->log, "policy",
            "the persistence policy failed; using the built-in rule", "septum=%s reason=\"%s\"",
            septum->name, call.err.message);
    myco_policy_call_free(&call);
}

/* Returns the next multiple of `every_ms` on the leader's clock, so that all nodes upload together.
 * Skips an imminent one: clock drift can make the last upload's time seem ahead. */
static uint64_t next_aligned_upload_ms(const struct core_backup *backup, uint64_t every_ms)
{
    uint64_t now_ms = myco_now_ms(backup->core->env);
    uint64_t remaining_ms = every_ms - (now_ms + backup->clock_offset_ms) % every_ms;
    return now_ms + remaining_ms + (remaining_ms < every_ms / 25 ? every_ms : 0);
}

void backup_plan_reschedule(struct core_backup *backup, struct backup_plan *plan)
{
    plan->due_ms = plan->every_ms ? next_aligned_upload_ms(backup, plan->every_ms) : UINT64_MAX;
    plan->last_upload_ms = myco_trusted_wall_ms(backup->core->env);
    plan->next_cron_ms =
        plan->has_cron ? myco_cron_next(&plan->cron, plan->zone, plan->last_upload_ms) : 0;
}

/* Returns whether a cron upload is due. Reschedules it if the wall clock was set back. */
static bool is_cron_due(struct core_backup *backup, struct backup_plan *plan)
{
    uint64_t now_ms = myco_trusted_wall_ms(backup->core->env);
    if (!plan->has_cron) return false;
    if (now_ms < plan->last_upload_ms) {
        plan->last_upload_ms = now_ms;
        plan->next_cron_ms = myco_cron_next(&plan->cron, plan->zone, now_ms);
    }
    return plan->next_cron_ms && now_ms >= plan->next_cron_ms;
}

/* Returns whether the local primaries have enough new bytes or writes to trigger an upload. */
static bool has_enough_new_data(struct core_backup *backup, const struct backup_plan *plan)
{
    uint64_t new_bytes = 0, writes = 0;
    if (!plan->max_bytes && !plan->max_writes) return false;
    CORE_EACH_ACTIVE (replica, backup->core) {
        if (replica->septum != plan->septum || !myco_shard_is_serving(replica->shard)) continue;
        new_bytes += replica->backup.bytes_since_upload;
        writes += replica->backup.writes_since_upload;
    }
    return (plan->max_bytes && new_bytes >= plan->max_bytes) ||
           (plan->max_writes && writes >= plan->max_writes);
}

bool backup_plan_is_due(struct core_backup *backup, struct backup_plan *plan)
{
    plan->is_expedited |= myco_map_del(&backup->uploads->expedited_septa, plan->septum) != NULL;
    if (plan->is_expedited || myco_now_ms(backup->core->env) >= plan->due_ms) return true;
    if (plan->is_object_level && backup->uploads->pending_ack_count) return true;
    if (is_cron_due(backup, plan)) return true;
    return has_enough_new_data(backup, plan);
}

struct backup_plan *backup_find_upload_plan(struct core_backup *backup, uint64_t septum)
{
    for (uint32_t i = 0; i < backup->upload_plan_count; i++)
        if (backup->plans[i].septum == septum) return &backup->plans[i];
    return NULL;
}

void backup_upload_all_now(struct core_backup *backup)
{
    for (uint32_t i = 0; i < backup->upload_plan_count; i++) backup->plans[i].is_expedited = true;
    core_note_activity(backup->core);
    backup_schedule_uploads(backup->core);
}

void core_backup_invalidate_plans(struct myco_core *core, uint64_t septum)
{
    struct core_backup *backup = core->backup;
    if (!backup || !backup->uploads->store) return;
    myco_map_del(&core->uploads->expedited_septa, septum);
    bool are_all_stale = backup->are_plans_stale && !backup->changed_septa.count;
    if (!septum || are_all_stale || (backup->has_policy_failed && !backup->are_plans_stale))
        myco_map_free(&backup->changed_septa);
    else
        myco_map_put(&backup->changed_septa, septum, backup);
    backup->are_plans_stale = backup->manifest_dirty = true;
}

void backup_plans_free(struct core_backup *backup)
{
    for (uint32_t i = 0; i < backup->upload_plan_count; i++) myco_zone_free(backup->plans[i].zone);
    myco_free(backup->plans);
    myco_map_free(&backup->changed_septa);
    backup->plans = NULL;
    backup->upload_plan_count = 0;
}

static void remove_plan(struct core_backup *backup, struct backup_plan *plan)
{
    struct backup_batch *batch = &backup->batch;
    if (plan->septum == batch->septum) batch->septum = 0;
    batch->plan_index -= plan < backup->plans + batch->plan_index;
    size_t later_count = (size_t)(backup->plans + --backup->upload_plan_count - plan);
    myco_zone_free(plan->zone);
    memmove(plan, plan + 1, later_count * sizeof *plan);
}

/* Adds or replaces a septum's plan. Septa with the same retention are adjacent, to share objects.
 * The upload scan keeps its position. If it started again, a busy septum could starve the others. */
static void set_plan(struct core_backup *backup, const struct myco_septum_record *septum)
{
    struct backup_batch *batch = &backup->batch;
    struct backup_plan plan, *old_plan = backup_find_upload_plan(backup, septum->id);
    evaluate_persistence_policy(backup, septum, &plan);
    backup_plan_reschedule(backup, &plan);
    plan.is_expedited =
        old_plan && (backup_plan_is_due(backup, old_plan) || batch->septum == septum->id);
    backup->has_policy_failed |= plan.must_keep_history;
    if (old_plan && old_plan->retain_ms == plan.retain_ms) {
        myco_zone_free(old_plan->zone);
        *old_plan = plan;
        return;
    }
    if (old_plan) remove_plan(backup, old_plan);
    uint32_t index = backup->upload_plan_count++;
    for (; index > 0 && backup->plans[index - 1].retain_ms > plan.retain_ms; index--)
        backup->plans[index] = backup->plans[index - 1];
    backup->plans[index] = plan;
    batch->plan_index += index < batch->plan_index || (index == batch->plan_index && batch->septum);
}

/* Returns whether stale plans remain. Those stay in use until they are replaced. */
static bool replace_some_stale_plans(struct core_backup *backup)
{
    const struct myco_state *state = backup->core->state;
    uint32_t evaluated_count = 0;
    for (uint32_t i = 0; i < state->septum_count; i++) {
        const struct myco_septum_record *septum = state->septa[i];
        if (septum->options.kind != MYCO_SEPTUM_DURABLE ||
            !myco_map_get(&backup->changed_septa, septum->id))
            continue;
        if (MYCO_AT_LIMIT(UPLOAD_PLANS_PER_STEP, evaluated_count++)) return true;
        set_plan(backup, septum);
        myco_map_del(&backup->changed_septa, septum->id);
    }
    myco_map_free(&backup->changed_septa);
    return false;
}

void backup_plans_rebuild(struct core_backup *backup)
{
    const struct myco_state *state = backup->core->state;
    if (!backup->changed_septa.count) {
        backup->has_policy_failed = false;
        for (uint32_t i = 0; i < state->septum_count; i++)
            myco_map_put(&backup->changed_septa, state->septa[i]->id, backup);
    }
    /* A Raft snapshot can delete a septum without an event. */
    for (uint32_t i = backup->upload_plan_count; i-- > 0;)
        if (!myco_state_septum(state, backup->plans[i].septum))
            remove_plan(backup, &backup->plans[i]);
    backup->plans = myco_realloc(backup->plans, (state->septum_count + 1) * sizeof *backup->plans);
    backup->are_plans_stale = replace_some_stale_plans(backup);
    backup->maintenance->is_retention_set = false;
    MYCO_MAP_EACH (struct backup_shard_state, uploaded, &backup->uploads->shard_states) {
        if (uploaded->rewrite != BACKUP_REWRITE_REQUIRED) continue;
        backup_upload_all_now(backup);
        break;
    }
}
