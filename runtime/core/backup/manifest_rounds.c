/* Decides when the leader writes manifests. Nodes upload at multiples of every_ms on the leader's
 * clock, so their uploads arrive together. The leader waits for all recently active nodes, but not
 * past any upload's deadline, and lists their uploads in one manifest.
 *
 * Every ten minutes the leader has small objects merged, and then writes a checkpoint (a full, not
 * incremental, manifest). Old restore points are checkpoints, so each needs only a few objects. */
#include "base/hash.h"
#include "core/backup/maintenance.h"

/* A node that has not uploaded for this long is not waited for. */
#define RECENT_UPLOAD_MS              15000
#define COMPACT_INTERVAL_MS           (10 * 60 * 1000)
#define EARLY_COMPACT_INTERVAL_MS_MIN 10000 /* Minimum gap between unscheduled compactions. */
#define SPARSE_CHECK_INTERVAL_MS      (5 * 60 * 1000)
#define COMPACT_WAIT_MS               30000
#define OBJECTS_TO_COMPACT_MIN        16 /* Fewer small objects are not worth a compaction. */
#define EARLY_COMPACT_OBJECTS         1024
#define STORE_LATENCY_SAMPLE_MS_MAX   20000
/* A manifest defines all septa. One without an upload follows the previous one only after this time
 * for each septum, so that changing many septa does not take quadratic time. */
#define DEFINITION_PAUSE_MS_PER_SEPTUM 1

struct uploader_round_state {
    uint64_t reported_ms, key_hash;
    bool is_in_round;
};

void backup_round_add_report(
    struct core_backup *backup, uint64_t node, const struct upload_report *report, bool is_new)
{
    struct backup_maintenance_state *maintenance = backup->maintenance;
    struct uploader_round_state *uploader =
        myco_map_ensure(&maintenance->uploaders, node, sizeof *uploader);
    uint64_t now_ms = myco_now_ms(backup->core->env), until_ms = now_ms + report->max_delay_ms;
    uploader->reported_ms = now_ms;
    uploader->key_hash = myco_hash_str(report->key);
    if (!is_new) return;
    uploader->is_in_round = true;
    if (!backup->manifest_dirty || until_ms < maintenance->defer_until_ms)
        maintenance->defer_until_ms = until_ms;
}

bool backup_round_awaits_uploads(const struct core_backup *backup)
{
    const struct backup_maintenance_state *maintenance = backup->maintenance;
    uint64_t now_ms = myco_now_ms(backup->core->env);
    bool has_upload = false, lacks_upload = false;
    MYCO_MAP_EACH (struct uploader_round_state, uploader, &maintenance->uploaders) {
        has_upload |= uploader->is_in_round;
        lacks_upload |= !uploader->is_in_round && now_ms - uploader->reported_ms < RECENT_UPLOAD_MS;
    }
    if (lacks_upload && now_ms < maintenance->defer_until_ms) return true;
    return !has_upload && !backup->flush_cb &&
           now_ms - maintenance->committed_ms <
               (uint64_t)backup->core->state->septum_count * DEFINITION_PAUSE_MS_PER_SEPTUM;
}

void backup_on_manifest_committed(struct core_backup *backup)
{
    struct backup_maintenance_state *maintenance = backup->maintenance;
    maintenance->committed_ms = myco_now_ms(backup->core->env);
    maintenance->write_latency_ms = maintenance->committed_ms - maintenance->writing_since_ms;
    maintenance->defer_until_ms = 0;
    maintenance->manifests_written++;
    backup_record_store_latency(backup, maintenance->writing_since_ms);
    MYCO_MAP_EACH_PAIR (struct uploader_round_state, uploader, node, &maintenance->uploaders) {
        if (!uploader->is_in_round &&
            maintenance->committed_ms - uploader->reported_ms >= RECENT_UPLOAD_MS)
            myco_free(myco_map_del(&maintenance->uploaders, node));
        else
            uploader->is_in_round = false;
    }
    if (!myco_chain_has_deltas(backup->uploads->chain))
        maintenance->checkpoint_ms = maintenance->committed_ms;
    maintenance->small_objects = 0;
    for (uint32_t i = 0; i < backup->manifest.object_count; i++)
        maintenance->small_objects += backup->manifest.objects[i].size < BACKUP_SMALL_OBJECT_SIZE;
    backup_rewrite_prune_marks(backup, BACKUP_REASON_NONE);
}

void backup_rounds_stop(struct core_backup *backup)
{
    struct backup_maintenance_state *maintenance = backup->maintenance;
    myco_map_free_with_values(&maintenance->uploaders);
    backup_rewrite_prune_marks(backup, BACKUP_REASON_CORRUPT);
    maintenance->defer_until_ms = maintenance->compact_until_ms = maintenance->write_latency_ms = 0;
    maintenance->corrupt_count = maintenance->superseded_loss_count = 0;
    maintenance->unreadable_takeovers = maintenance->small_objects =
        maintenance->small_after_compaction = 0;
    maintenance->is_retention_set = false;
    maintenance->last_corruption[0] = '\0';
}

static void request_checkpoint(struct core_backup *backup, uint64_t now_ms)
{
    myco_chain_request_checkpoint(backup->uploads->chain);
    backup->maintenance->checkpoint_ms = now_ms;
    backup->manifest_dirty = true;
}

/* Returns whether to write a manifest only to expire objects, as manifests define their age. */
static bool expiry_needs_manifest(const struct core_backup *backup, uint64_t now_ms)
{
    return now_ms - backup->maintenance->committed_ms >= backup->maintenance->expiry_every_ms &&
           myco_chain_history_stats(backup->uploads->chain).dropped_objects > 0;
}

void backup_rounds_tick(struct core_backup *backup)
{
    struct backup_maintenance_state *maintenance = backup->maintenance;
    uint64_t now_ms = myco_now_ms(backup->core->env);
    if (backup->manifest_dirty || !maintenance->is_retention_set) return;
    if (now_ms - maintenance->sparse_check_ms >= SPARSE_CHECK_INTERVAL_MS &&
        myco_state_feature(backup->core->state, MYCO_FEATURE_LARGE_DATA)) {
        maintenance->sparse_check_ms = now_ms;
        backup_rewrite_mark_sparse(backup);
    }
    if (maintenance->rewrite_marks_changed) backup_leader_announce_uploads(backup, 0);
    if (maintenance->compact_until_ms) {
        if (now_ms < maintenance->compact_until_ms && backup_count_reupload_shards(backup)) return;
        maintenance->compact_until_ms = 0;
        maintenance->small_after_compaction = maintenance->small_objects;
        backup_rewrite_prune_marks(backup, BACKUP_REASON_COMPACT);
        request_checkpoint(backup, now_ms);
        return;
    }
    bool has_deltas = myco_chain_has_deltas(backup->uploads->chain);
    bool is_due =
        has_deltas && now_ms - maintenance->checkpoint_ms >= maintenance->checkpoint_every_ms;
    uint64_t since_ms = now_ms - maintenance->compacted_ms;
    uint32_t small_objects = maintenance->small_objects;
    bool is_fragmented =
        has_deltas && small_objects >= EARLY_COMPACT_OBJECTS + maintenance->small_after_compaction;
    if ((is_due && since_ms >= COMPACT_INTERVAL_MS && small_objects >= OBJECTS_TO_COMPACT_MIN) ||
        (is_fragmented && since_ms >= EARLY_COMPACT_INTERVAL_MS_MIN)) {
        maintenance->compacted_ms = now_ms;
        maintenance->compact_until_ms = now_ms + COMPACT_WAIT_MS;
        backup_rewrite_mark_all(backup, BACKUP_REASON_COMPACT);
    } else if (is_due || expiry_needs_manifest(backup, now_ms)) {
        request_checkpoint(backup, now_ms);
    }
}

/* These functions encode and decode the message UPLOADED's extra fields, which old nodes ignore. */

static void write_shard_epochs(const struct myco_manifest *manifest, struct myco_buf *out)
{
    myco_buf_u32(out, manifest->shard_count);
    for (uint32_t i = 0; i < manifest->shard_count; i++) {
        const struct myco_manifest_shard *shard = &manifest->shards[i];
        myco_buf_u64(out, backup_shard_key(shard->septum, shard->shard));
        myco_buf_u64(out, backup_stored_epoch(shard));
    }
}

static void read_uploaded_shard_epochs(struct core_backup *backup, struct myco_reader *in)
{
    for (uint32_t n = myco_read_u32(in); n > 0 && !in->failed; n--) {
        struct backup_shard_state *uploaded =
            myco_map_get(&backup->uploads->shard_states, myco_read_u64(in));
        uint64_t epoch = myco_read_u64(in);
        if (uploaded) uploaded->epoch = epoch;
    }
}

void backup_rounds_encode_leader_state(const struct core_backup *backup, struct myco_buf *out)
{
    myco_buf_u64(out, myco_now_ms(backup->core->env));
    myco_buf_u32(out, (uint32_t)backup->uploads->latency_ms);
    myco_buf_u32(out, backup->maintenance->uploaders.count);
    MYCO_MAP_EACH (struct uploader_round_state, uploader, &backup->maintenance->uploaders)
        myco_buf_u64(out, uploader->key_hash);
    write_shard_epochs(&backup->manifest, out);
    backup_rewrite_state_encode(backup, out);
}

void backup_rounds_decode_leader_state(struct core_backup *backup, struct myco_reader *in)
{
    uint64_t own_report_hash = myco_hash_str(backup->report.key);
    backup->leader_accepts_rewrites = myco_read_left(in) > 0;
    if (!backup->leader_accepts_rewrites) return;
    backup->clock_offset_ms = myco_read_u64(in) - myco_now_ms(backup->core->env);
    backup->uploads->leader_latency_ms = myco_read_u32(in);
    for (uint32_t n = myco_read_u32(in); n > 0 && !in->failed; n--)
        backup->report.is_confirmed_by_leader |= myco_read_u64(in) == own_report_hash;
    read_uploaded_shard_epochs(backup, in);
    backup_rewrite_state_decode(backup, in);
}

/* Updates the estimate of the store's latency, which rises immediately and falls gradually. */

void backup_record_store_latency(struct core_backup *backup, uint64_t began_ms)
{
    uint64_t elapsed_ms =
        min_u64(myco_now_ms(backup->core->env) - began_ms, STORE_LATENCY_SAMPLE_MS_MAX);
    backup->uploads->latency_ms =
        max_u64(elapsed_ms, (3 * backup->uploads->latency_ms + elapsed_ms) / 4);
}
