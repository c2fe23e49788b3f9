/* Uploads the writes of a node that shuts down, regardless of the schedule. The node that writes
 * the manifests also stores the last changes of septa, policies and users ("definitions").
 * The targets are fixed at the start, so that later writes cannot keep the node from stopping. */
#include "core/backup/maintenance.h"
#include "core/backup/upload_backlog.h"
#include "core/shards/replicas.h"
#include "core/stream/stream.h"

/* How long a flush goes on without a successful upload. The last one outlasts a brief outage. */
#define STALL_TIMEOUT_MS      3000
#define LAST_STALL_TIMEOUT_MS 10000

bool core_backup_lacks_writes(const struct core_replica *replica)
{
    struct core_backup *backup = replica->core->backup;
    const struct backup_shard_state *uploaded =
        backup_find_shard_state(backup, replica->septum, replica->index);
    if (!uploaded || !uploaded->flush_target_offset) return false;
    if (uploaded->is_damaged || core_stream_awaits_reupload(replica)) return true;
    /* A new primary may have discarded uncommitted records since. */
    bool can_advance = uploaded->end_offset < myco_shard_last_offset(replica->shard);
    return (can_advance && uploaded->end_offset < uploaded->flush_target_offset) ||
           (myco_shard_is_serving(replica->shard) && backup_has_diverged(replica, uploaded));
}

bool core_backup_lacks_definitions(const struct myco_core *core)
{
    return core->backup->maintenance->flush.lacks_definitions;
}

static uint32_t count_unflushed_primaries(const struct myco_core *core)
{
    uint32_t count = 0;
    MYCO_MAP_EACH (struct core_replica, replica, &core->replicas)
        count += myco_shard_replica_set(replica->shard)->primary == core->identity.id &&
                 core_backup_lacks_writes(replica);
    return count;
}

static bool must_give_up(const struct core_backup *backup)
{
    struct myco_core *core = backup->core;
    const struct backup_flush *flush = &backup->maintenance->flush;
    uint64_t now_ms = myco_now_ms(core->env), leader = backup_leader_id(backup);
    bool can_reach_leader = leader == core->identity.id || core_peer_is_up(core, leader);
    uint64_t stall_ms = flush->is_last ? LAST_STALL_TIMEOUT_MS + core_backup_extra_timeout_ms(core)
                                       : STALL_TIMEOUT_MS;
    return core->failed || !core->joined || (!flush->is_last && !can_reach_leader) ||
           now_ms >= flush->deadline_ms || now_ms >= flush->progress_ms + stall_ms;
}

void backup_flush_check(struct core_backup *backup)
{
    void (*done)(void *data) = backup->flush_cb;
    struct backup_flush *flush = &backup->maintenance->flush;
    flush->lacks_definitions = backup_leader_id(backup) == backup->core->identity.id &&
                               backup->maintenance->manifests_written < flush->awaited_commits;
    if (flush->lacks_definitions && !backup->writing_manifest) backup->manifest_dirty = true;
    bool has_work = flush->lacks_definitions || count_unflushed_primaries(backup->core);
    if (has_work && !must_give_up(backup)) return;
    backup->flush_cb = NULL;
    done(backup->flush_data);
}

void core_backup_begin_flush(struct myco_core *core, bool is_last, uint64_t deadline_ms,
    void (*done)(void *data), void *data)
{
    struct core_backup *backup = core->backup;
    backup->maintenance->flush = (struct backup_flush){
        .is_last = is_last, .progress_ms = myco_now_ms(core->env), .deadline_ms = deadline_ms};
    if (backup->store && !backup_has_current_definitions(backup))
        backup->maintenance->flush.awaited_commits =
            backup->maintenance->manifests_written + 1 + backup->writing_manifest;
    backup->flush_cb = done;
    backup->flush_data = data;
    MYCO_MAP_EACH (struct core_replica, replica, &core->replicas) {
        const struct myco_septum_record *septum = core_septum_of(replica);
        if (!backup->store || !septum || septum->options.kind != MYCO_SEPTUM_DURABLE) continue;
        /* Writes in flight count, because they may still be acknowledged. */
        backup_get_shard_state(backup, replica)->flush_target_offset =
            septum->shards[replica->index].from_store ? 0 : myco_shard_last_offset(replica->shard);
    }
    backup->backoff_until_ms = 0;
    if (backup->store) backup_schedule_uploads(backup);
    backup_flush_check(backup);
}
