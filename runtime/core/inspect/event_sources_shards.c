/* Emits events for changes of septa, shards, features, policies and workflows. Hundreds of
 * primaries can move at once, so moves with the same reason in one tick share one event. */
#include <string.h>

#include "core/common/event_log.h"
#include "core/inspect/event_sources.h"
#include "core/inspect/inspect_internal.h"
#include "core/inspect/status.h"
#include "core/member/member.h"
#include "core/object_store/store_lease.h"
#include <stdio.h>

static struct observed_septum *get_or_add_septum(
    struct myco_core *core, const struct myco_septum_record *septum)
{
    struct observed_septum *known = myco_map_get(&core->inspect->observed->septa, septum->id);
    if (known) return known;
    known = myco_alloc(sizeof *known + septum->options.shard_count * sizeof *known->primary_ids);
    memcpy(known->name, septum->name, sizeof known->name);
    known->shard_count = septum->options.shard_count;
    myco_map_put(&core->inspect->observed->septa, septum->id, known);
    return known;
}

static void emit_rename(
    struct myco_core *core, struct observed_septum *known, const struct myco_septum_record *septum)
{
    struct event_builder event = event_builder(MYCO_EVENT_SEPTUM_RENAMED, septum->name);
    if (core->joined)
        event_log_emit(
            core->event_log, &event, "septum %s was renamed to %s", known->name, septum->name);
    memcpy(known->name, septum->name, sizeof known->name);
}

void events_on_septum_changed(struct myco_core *core, const struct myco_septum_record *septum)
{
    struct observed_septum *known = myco_map_get(&core->inspect->observed->septa, septum->id);
    if (known && strcmp(known->name, septum->name) != 0) emit_rename(core, known, septum);
    if (known) return;
    get_or_add_septum(core, septum);
    if (!core->joined || septum->is_hidden) return;
    const char *kind = septum->options.kind == MYCO_SEPTUM_DURABLE ? "durable" : "cache";
    struct event_builder event = event_builder(MYCO_EVENT_SEPTUM_CREATED, septum->name);
    event_add_text(&event, "kind", kind);
    event_add_number(&event, "hyphae", septum->options.shard_count);
    event_add_number(&event, "replicas", septum->options.replica_count - 1);
    event_log_emit(core->event_log, &event, "septum %s was created: %s, %u shards, replicas %u",
        septum->name, kind, septum->options.shard_count, septum->options.replica_count - 1);
}

void events_on_septum_deleted(struct myco_core *core, const struct myco_septum_record *septum)
{
    myco_free(myco_map_del(&core->inspect->observed->septa, septum->id));
    if (!core->joined || septum->is_hidden) return;
    struct event_builder event = event_builder(MYCO_EVENT_SEPTUM_DELETED, septum->name);
    event_log_emit(core->event_log, &event, "septum %s was deleted", septum->name);
}

static void emit_move(struct myco_core *core, const struct observed_primary_moves *move)
{
    const struct myco_septum_record *septum = myco_state_septum(core->state, move->septum);
    if (!septum) return; /* The septum was deleted after the move. */
    const char *name = septum->name;
    struct event_builder event = event_builder(MYCO_EVENT_HYPHAE_MOVED, name);
    event_add_number(&event, "count", move->shard_count);
    if (move->from) event_add_text(&event, "from", core_node_name(core, move->from));
    event_add_text(&event, "to", core_node_name(core, move->to));
    event_add_number(&event, "epoch", move->epoch);
    event_add_text(&event, "reason", move->reason);
    const char *noun = move->shard_count == 1 ? "shard" : "shards",
               *to = core_node_name(core, move->to);
    if (!move->from)
        event_log_emit(core->event_log, &event, "%u %s of %s assigned to primary %s",
            move->shard_count, noun, name, to);
    else if (strcmp(move->reason, "placement") == 0)
        event_log_emit(core->event_log, &event, "%u %s of %s moved from %s to %s: rebalancing",
            move->shard_count, noun, name, core_node_name(core, move->from), to);
    else
        event_log_emit(core->event_log, &event, "%u %s of %s moved from %s to %s: %s %s",
            move->shard_count, noun, name, core_node_name(core, move->from), to,
            core_node_name(core, move->from), move->reason);
}

void events_flush_shard_moves(struct myco_core *core)
{
    struct last_observed_cluster_state *observed = core->inspect->observed;
    for (uint32_t i = 0; i < observed->shard_move_count; i++) emit_move(core, &observed->moves[i]);
    observed->shard_move_count = 0;
}

static void record_primary_move(struct myco_core *core, const struct observed_primary_moves *move)
{
    struct last_observed_cluster_state *observed = core->inspect->observed;
    for (uint32_t i = 0; i < observed->shard_move_count; i++) {
        struct observed_primary_moves *batch = &observed->moves[i];
        if (batch->septum != move->septum || batch->from != move->from || batch->to != move->to ||
            strcmp(batch->reason, move->reason) != 0)
            continue;
        batch->shard_count++;
        if (batch->epoch < move->epoch) batch->epoch = move->epoch;
        return;
    }
    if (observed->shard_move_count == BATCHED_MOVES_MAX) events_flush_shard_moves(core);
    observed->moves[observed->shard_move_count++] = *move;
}

void events_on_shard(
    struct myco_core *core, const struct myco_septum_record *septum, uint32_t index)
{
    struct observed_septum *observed = get_or_add_septum(core, septum);
    const struct myco_replica_set *set = &septum->shards[index].set;
    if (index >= observed->shard_count || observed->primary_ids[index] == set->primary) return;
    uint64_t old_primary = observed->primary_ids[index];
    observed->primary_ids[index] = set->primary;
    if (!core->joined || !set->primary) return;
    const char *departure_reason =
        old_primary ? events_departure_reason(core, old_primary, 0) : NULL;
    struct observed_primary_moves move = {.septum = septum->id,
        .from = old_primary,
        .to = set->primary,
        .epoch = set->epoch,
        .shard_count = 1,
        .reason = departure_reason ? departure_reason : "placement"};
    record_primary_move(core, &move);
}

/* Emits the event for an accepted data loss, before the event for the shards' new primaries. */
void events_on_accepted_loss(struct myco_core *core, const struct myco_septum_record *septum,
    uint32_t count, const char *reason, uint64_t node)
{
    if (!core->joined) return;
    struct event_builder event = event_builder(MYCO_EVENT_HYPHAE_LOSS_ACCEPTED, septum->name);
    event_add_number(&event, "count", count);
    event_add_text(&event, "node", core_node_name(core, node));
    event_add_text(&event, "reason", reason);
    if (core->options.store_lease_ms) {
        struct core_store_lease *lease = core_store_lease(core);
        snprintf(lease->loss_report, sizeof lease->loss_report,
            "%u %s of %s lost all replicas. The writes since the last upload are lost, but none "
            "that was acknowledged at level=object",
            count, count == 1 ? "shard" : "shards", septum->name);
        lease->loss_ms = core->env->ops->wall_ms(core->env);
        event_log_emit(core->event_log, &event, "%s", lease->loss_report);
        return;
    }
    event_log_emit(core->event_log, &event,
        "%u %s of %s resumed without the last in-sync replicas; an operator accepted the data loss "
        "on node %s: %s",
        count, count == 1 ? "shard" : "shards", septum->name, core_node_name(core, node),
        *reason ? reason : "no reason was given");
}

void events_on_features(struct myco_core *core)
{
    struct myco_features active = core->state->features_active;
    struct myco_features new_features =
        myco_features_without(active, core->inspect->observed->features);
    core->inspect->observed->features = active;
    if (core->joined && myco_features_count(new_features))
        MYCO_INFO(core->env->log, "nodosum",
            "activated the features that all members support; see pulse features", "count=%u",
            myco_features_count(new_features));
    for (unsigned bit = 0; core->joined && bit < MYCO_FEATURES_CAPACITY; bit++) {
        if (!myco_features_has(new_features, bit)) continue;
        const char *name = myco_feature_name(bit) ? myco_feature_name(bit) : "?";
        struct event_builder event = event_builder(MYCO_EVENT_FEATURE_ACTIVATED, name);
        event_add_number(&event, "bit", bit);
        event_log_emit(core->event_log, &event,
            "feature %s is active: all members support it, and nodes without it cannot join", name);
    }
}

/* Reports an automatic policy rollback, whose reason is in `newest`. */
static void emit_policy_failed(
    struct myco_core *core, const char *kind, const struct myco_policy_version *newest)
{
    struct event_builder event = event_builder(MYCO_EVENT_POLICY_FAILED, kind);
    event_add_number(&event, "version", newest->version);
    event_add_number(&event, "failed", newest->failed_version);
    event_add_text(&event, "name", newest->name);
    event_add_text(&event, "node", newest->author);
    MYCO_METRIC_ADD(core->env->metrics, POLICY_FAILED, 1);
    event_log_emit(core->event_log, &event,
        "%s policy: version %llu failed on %s, so %s is active again: %s", kind,
        (unsigned long long)newest->failed_version, newest->author,
        newest->source_size ? newest->name : "the built-in policy",
        newest->change_reason ? newest->change_reason : "");
}

void events_on_policy(struct myco_core *core, int kind)
{
    const struct myco_policy_version *version = myco_state_policy(core->state, kind);
    const struct myco_policy_version *newest = myco_state_policy_newest(core->state, kind);
    uint64_t new_version = newest ? newest->version : 0;
    uint64_t old_version = core->inspect->observed->policy_versions[kind];
    core->inspect->observed->policy_versions[kind] = new_version;
    if (!core->joined || new_version == old_version) return;
    const char *kind_name = myco_policy_kind_name(kind), *name = version ? version->name : "";
    if (newest && newest->failed_version) {
        emit_policy_failed(core, kind_name, newest);
        return;
    }
    bool is_rollback = new_version < old_version || !version || version->restored_version;
    struct event_builder event = event_builder(
        is_rollback ? MYCO_EVENT_POLICY_ROLLED_BACK : MYCO_EVENT_POLICY_APPLIED, kind_name);
    const char *reason = newest && newest->change_reason ? newest->change_reason : "";
    event_add_text(&event, "name", name);
    event_add_number(&event, "version", new_version);
    if (newest) event_add_text(&event, "author", newest->author);
    if (!version)
        event_log_emit(core->event_log, &event, "%s policy: rolled back to the built-in policy%s%s",
            kind_name, *reason ? ": " : "", reason);
    else
        event_log_emit(core->event_log, &event,
            "%s policy: %s is active%s, version %llu, set by %s%s%s", kind_name, name,
            is_rollback ? " again" : "", (unsigned long long)new_version, version->author,
            *reason ? ": " : "", reason);
}

void myco_core_report_workflow(
    struct myco_core *core, const char *name, const char *event, const char *reason)
{
    enum myco_event_kind kind = strcmp(event, "started") == 0    ? MYCO_EVENT_WORKFLOW_STARTED
                                : strcmp(event, "failed") == 0   ? MYCO_EVENT_WORKFLOW_FAILED
                                : strcmp(event, "returned") == 0 ? MYCO_EVENT_WORKFLOW_RETURNED
                                : strcmp(event, "moved") == 0    ? MYCO_EVENT_WORKFLOW_MOVED
                                                                 : MYCO_EVENT_WORKFLOW_STOPPED;
    struct event_builder builder = event_builder(kind, name);
    if (*reason) event_add_text(&builder, "reason", reason);
    event_log_emit(
        core->event_log, &builder, "workflow %s %s%s%s", name, event, *reason ? ": " : "", reason);
}

void myco_core_report_module(
    struct myco_core *core, const char *name, unsigned event, const char *reason)
{
    static const char *const phrases[] = {"is starting", "started",
        "failed: ", "was not reloaded: ", "raised an error: ", "has a leader whose work failed: "};
    struct event_builder builder = event_builder(MYCO_EVENT_MODULE_STARTING + event, name);
    if (*reason) event_add_text(&builder, "reason", reason);
    if (builder.kind == MYCO_EVENT_MODULE_FAILED || builder.kind == MYCO_EVENT_MODULE_RELOAD_FAILED)
        MYCO_METRIC_ADD(core->env->metrics, MODULE_FAILURES, 1);
    event_log_emit(core->event_log, &builder, "%s %s %s%s",
        builder.kind == MYCO_EVENT_ELECTION_FAILED ? "election" : "module", name, phrases[event],
        reason);
}
