/* Queues each shard's new records, and decides whether to upload them or a snapshot. */
#include "core/backup/incremental_uploads.h"

#include "core/backup/cross_shard_upload_holds.h"
#include "core/backup/maintenance.h"
#include "core/capacity/free_space_report.h"
#include "core/shards/active_replicas.h"
#include "core/stream/stream.h"
#include "env/time_slice.h"
#include "store/shard_compare.h"
#include "store/shard_log_holds.h"

#define MERGE_SECTIONS_MIN 16 /* This many small uploads of a shard in a row are merged. */
/* A snapshot is due after this factor × `snapshot_segments` uploads, however small they are. */
#define SNAPSHOT_SECTIONS_FACTOR 16
#define RECORD_OVERHEAD          512 /* An upper bound of a record's memory overhead, in bytes. */
/* The bytes that a snapshot adds to an item's size in the table. */
#define ITEM_OVERHEAD                9
#define SCHEDULED_UPLOAD_WAIT_MS_MAX 5000 /* Upload now if the next upload is further away. */
#define BACKOFF_MS                   1000
/* A snapshot is due once a shard shrinks by this much, and by its new size / the divisor below. */
#define SHRINK_BYTES_FOR_SNAPSHOT_MIN ((uint64_t)16 << 20)
#define SNAPSHOT_SHRINK_DIVISOR       8

struct shard_backlog {
    uint64_t septum, epoch;
    uint32_t shard;
    struct backup_spool_queue spooled_records;
    /* The backlog has the records after offset `from`, up to `to`. Both are 0 if some were lost. */
    uint64_t from, to;
    struct backup_export *records, *snapshot;
};

struct core_replica *backup_find_local_primary(
    struct core_backup *backup, uint64_t septum, uint32_t shard, uint64_t epoch)
{
    struct core_replica *replica = core_replica_find(backup->core, septum, shard);
    if (!replica || replica->backup.loading_epoch) return NULL;
    const struct myco_replica_set *set = myco_shard_replica_set(replica->shard);
    return set->primary == backup->core->identity.id && set->epoch == epoch ? replica : NULL;
}

static struct core_replica *backlog_replica(
    struct core_backup *backup, const struct shard_backlog *outbox)
{
    return backup_find_local_primary(backup, outbox->septum, outbox->shard, outbox->epoch);
}

struct backup_shard_state *backup_get_shard_state(
    struct core_backup *backup, const struct core_replica *replica)
{
    uint64_t key = backup_replica_map_key(replica);
    return myco_map_ensure(&backup->uploads->shard_states, key, sizeof(struct backup_shard_state));
}

/* Returns whether the shard has lost records that its backup has, which can happen below
 * level=disk. New records may reuse the lost offsets, so this compares epochs. */
bool backup_has_diverged(
    const struct core_replica *replica, const struct backup_shard_state *uploaded)
{
    return uploaded->epoch &&
           myco_shard_epoch_at(replica->shard, uploaded->end_offset) != uploaded->epoch;
}

/* Whether the backup can be extended. One that ends below `offset_floor` predates a data loss. */
bool backup_can_append_records(
    const struct core_replica *replica, const struct backup_shard_state *uploaded)
{
    return uploaded->end_offset &&
           uploaded->end_offset >= myco_shard_replica_set(replica->shard)->offset_floor &&
           !backup_has_diverged(replica, uploaded);
}

/* ── Per-shard upload queues (struct shard_backlog) ── */

static void reset_backlog(struct shard_backlog *outbox, uint64_t offset)
{
    backup_spool_queue_clear(&outbox->spooled_records);
    outbox->from = outbox->to = offset;
}

static void free_outbox(struct core_backup *backup, struct shard_backlog *outbox)
{
    if (outbox->records) backup_export_free(backup, outbox->records);
    if (outbox->snapshot) backup_export_free(backup, outbox->snapshot);
    backup_spool_queue_clear(&outbox->spooled_records);
    myco_free(myco_map_del(&backup->outboxes, backup_shard_key(outbox->septum, outbox->shard)));
}

/* Returns the shard's upload queue, or NULL if it has none for its current epoch. */
static struct shard_backlog *find_upload_queue(
    const struct core_backup *backup, const struct core_replica *replica)
{
    struct shard_backlog *outbox = myco_map_get(&backup->outboxes, backup_replica_map_key(replica));
    return outbox && outbox->epoch == myco_shard_replica_set(replica->shard)->epoch ? outbox : NULL;
}

static struct shard_backlog *get_or_create_shard_backlog(
    struct core_backup *backup, const struct core_replica *replica)
{
    struct shard_backlog *backlog = find_upload_queue(backup, replica);
    if (backlog) return backlog;
    if ((backlog = myco_map_get(&backup->outboxes, backup_replica_map_key(replica))))
        free_outbox(backup, backlog);
    const struct backup_shard_state *uploaded = backup_get_shard_state(backup, replica);
    backlog = myco_alloc(sizeof *backlog);
    backlog->septum = replica->septum;
    backlog->shard = replica->index;
    backlog->epoch = myco_shard_replica_set(replica->shard)->epoch;
    backup_spool_queue_init(&backlog->spooled_records, backup->spool);
    if (backup_can_append_records(replica, uploaded)) reset_backlog(backlog, uploaded->end_offset);
    myco_map_put(&backup->outboxes, backup_replica_map_key(replica), backlog);
    return backlog;
}

bool backup_snapshot_is_pending(
    const struct core_backup *backup, const struct core_replica *replica)
{
    const struct shard_backlog *backlog = find_upload_queue(backup, replica);
    return backlog && backlog->snapshot;
}

/* ── The backlog ── */

/* Appends the committed records after *offset to `queue`, and advances *offset. Returns false if
 * they have left the in-memory log, or if the upload buffers are full. */
static bool copy_records(
    const struct core_replica *replica, uint64_t *offset, struct backup_spool_queue *queue)
{
    struct myco_buf bytes = {0};
    size_t chunk_size = backup_spool_chunk_size(queue->spool);
    int rc = 0;
    while (rc == 0 && *offset < myco_shard_applied_offset(replica->shard)) {
        if (bytes.size && backup_spool_is_full(queue->spool)) rc = MYCO_EFULL;
        myco_buf_clear(&bytes);
        if (rc == 0) rc = myco_shard_export_records(replica->shard, offset, chunk_size, &bytes);
        if (rc == 0) rc = backup_spool_queue_append(queue, myco_buf_as_slice(&bytes));
    }
    myco_buf_free(&bytes);
    return rc == 0;
}

/* Returns the backlog size beyond which a snapshot is cheaper than the records. */
static uint64_t backlog_limit(const struct core_backup *backup, const struct core_replica *replica)
{
    return myco_table_bytes(myco_shard_table(replica->shard)) +
           backup_spool_chunk_size(backup->spool);
}

/* Copies newly committed records to the upload backlog. If it cannot, empties it; returns false. */
static bool fill_backlog(struct shard_backlog *outbox, const struct core_replica *replica)
{
    if (outbox->to && copy_records(replica, &outbox->to, &outbox->spooled_records)) return true;
    reset_backlog(outbox, 0);
    return false;
}

/* Speeds up a snapshot in progress after a write. The snapshot retains each changed item's old
 * value until it reads it, which for a collection is far larger than the edit. */
static void speed_up_snapshot_after_write(
    struct core_backup *backup, struct backup_export *export, const struct myco_write *write)
{
    export->bytes_to_read += write->key.size + write->value.size + ITEM_OVERHEAD;
    if (write->op == MYCO_OP_EDIT && export->bytes_to_read < MYCO_TIME_SLICE_BYTES)
        export->bytes_to_read = MYCO_TIME_SLICE_BYTES;
    backup_schedule_uploads(backup->core);
}

void backup_upload_backlog_copy_records(struct core_replica *replica)
{
    struct core_backup *backup = replica->core->backup;
    if (!backup || !backup->uploads->store) return;
    struct backup_shard_state *uploaded =
        myco_map_get(&backup->uploads->shard_states, backup_replica_map_key(replica));
    if (!uploaded || !uploaded->unqueued_record_bytes || !core_replica_is_primary(replica)) return;
    uploaded->unqueued_record_bytes = 0;
    struct shard_backlog *outbox = get_or_create_shard_backlog(backup, replica);
    if (outbox->to == myco_shard_applied_offset(replica->shard)) return;
    if (outbox->spooled_records.size > backlog_limit(backup, replica) ||
        backup_spool_is_full(backup->spool))
        reset_backlog(outbox, 0);
    else
        (void)fill_backlog(outbox, replica); /* An emptied backlog leads to a snapshot. */
}

/* Copies committed records to the upload queue once they fill half of the shard's in-memory log,
 * before the log can drop them. If there are fewer, they are copied only at the next upload. */
void backup_upload_backlog_on_commit(struct core_replica *replica, const struct myco_write *write)
{
    struct core_backup *backup = replica->core->backup;
    replica->backup.bytes_since_upload += write->key.size + write->value.size;
    replica->backup.writes_since_upload++;
    replica->backup.lag_bytes += write->key.size + write->value.size;
    replica->backup.lag_writes++;
    if (!replica->backup.lag_since_ms)
        replica->backup.lag_since_ms = myco_now_ms(replica->core->env) + 1;
    if (!backup || !backup->uploads->store) return;
    struct backup_shard_state *uploaded =
        myco_map_get(&backup->uploads->shard_states, backup_replica_map_key(replica));
    if (!uploaded || !core_replica_is_primary(replica)) return;
    struct shard_backlog *outbox =
        myco_list_empty(&backup->exports) ? NULL : find_upload_queue(backup, replica);
    if (outbox && outbox->snapshot && outbox->snapshot->image)
        speed_up_snapshot_after_write(backup, outbox->snapshot, write);
    if (core_shard_memory(replica) > uploaded->peak_memory_bytes)
        uploaded->peak_memory_bytes = core_shard_memory(replica);
    uploaded->unqueued_record_bytes += write->key.size + write->value.size + RECORD_OVERHEAD;
    if (uploaded->unqueued_record_bytes >= backup_spool_chunk_size(backup->spool) / 2 ||
        uploaded->unqueued_record_bytes >= myco_shard_tail_size(replica->shard) / 2)
        backup_upload_backlog_copy_records(replica);
}

/* ── Exports ── */

static struct backup_export *new_export(
    struct core_backup *backup, struct shard_backlog *outbox, bool is_snapshot)
{
    struct backup_export *export = myco_alloc(sizeof *export);
    export->backlog = outbox;
    export->head = (struct backup_section){.septum = outbox->septum,
        .shard = outbox->shard,
        .section = {.is_snapshot = is_snapshot, .epoch = outbox->epoch}};
    backup_spool_queue_init(&export->queue, backup->spool);
    myco_list_append(&backup->exports, &export->link);
    return *(is_snapshot ? &outbox->snapshot : &outbox->records) = export;
}

void backup_export_free(struct core_backup *backup, struct backup_export *export)
{
    *(export->head.section.is_snapshot ? &export->backlog->snapshot : &export->backlog->records) =
        NULL;
    if (backup->large_snapshot == export) backup->large_snapshot = NULL;
    backup_batch_remove_export(backup, export);
    backup_abandon_export_parts(backup, export);
    myco_list_remove(&export->link);
    backup_spool_queue_clear(&export->queue);
    myco_shard_image_free(export->image);
    myco_free(export->parts);
    myco_free(export);
}

/* Returns whether to split an export into several objects. All nodes must be able to load those. */
static bool needs_multipart(const struct core_backup *backup, uint64_t size)
{
    return size >= backup->object_size &&
           myco_state_feature(backup->core->state, MYCO_FEATURE_LARGE_DATA);
}

/* Records a large shard's memory and disk size, so that a restore can check that it fits. */
static void note_shard_size(struct myco_backup_section *section, const struct core_replica *replica)
{
    uint64_t memory_bytes = core_shard_memory(replica);
    uint64_t disk_bytes =
        myco_table_bytes(myco_shard_table(replica->shard)) + replica->stream.file_bytes;
    if (memory_bytes < BACKUP_SMALL_OBJECT_SIZE && disk_bytes < BACKUP_SMALL_OBJECT_SIZE) return;
    section->memory_kib = (uint32_t)(memory_bytes >> 10);
    section->disk_kib = (uint32_t)(disk_bytes >> 10);
}

/* Starts to export a shard's data for the backup, up to its last committed record. */
static void start_export(struct core_backup *backup, struct backup_export *export,
    struct core_replica *replica, uint64_t size)
{
    export->size_bytes = size;
    export->state = needs_multipart(backup, size) ? EXPORT_LARGE : EXPORT_SMALL;
    export->head.section.to = myco_shard_applied_offset(replica->shard);
    note_shard_size(&export->head.section, replica);
    if (export->state == EXPORT_LARGE) backup_schedule_uploads(backup->core);
    backup_upload_holds_on_export(backup, replica);
}

/* Notes that all committed records are exported, so that only later writes count as new. */
static void mark_exported(
    struct core_backup *backup, struct shard_backlog *outbox, struct core_replica *replica)
{
    reset_backlog(outbox, myco_shard_applied_offset(replica->shard));
    backup_get_shard_state(backup, replica)->unqueued_record_bytes = 0;
    replica->backup.bytes_since_upload = replica->backup.writes_since_upload = 0;
    replica->backup.uploading_bytes = replica->backup.lag_bytes;
    replica->backup.uploading_writes = replica->backup.lag_writes;
    replica->backup.uploading_since_ms = myco_now_ms(replica->core->env) + 1;
}

uint8_t backup_export_format(const struct backup_export *export)
{
    return export->head.section.is_snapshot ? MYCO_EXPORT_STATE : MYCO_EXPORT_RECORDS;
}

bool backup_export_is_drained(const struct backup_export *export)
{
    return export->state != EXPORT_WAITING && !export->image && !export->queue.size;
}

bool backup_export_may_be_listed(struct core_backup *backup, const struct backup_export *export)
{
    struct core_replica *replica = backlog_replica(backup, export->backlog);
    return replica && backup_holds_allow_upload(backup, replica, export->head.section.to);
}

/* Discards a failed export of a shard. The next upload starts again where its backup ends. */
static int fail_export(struct core_backup *backup, struct backup_export *export, int status)
{
    const struct core_replica *replica = backlog_replica(backup, export->backlog);
    if (replica) {
        MYCO_WARN(backup->core->env->log, "mycel", "cannot read a shard for its backup; retrying",
            "septum=%llu hypha=%u error=\"%s\"", (unsigned long long)replica->septum,
            replica->index, myco_strerror(status));
        backup->backoff_until_ms = myco_now_ms(backup->core->env) + BACKOFF_MS;
    }
    backup_upload_now(backup->core, export->head.septum);
    backup_export_free(backup, export);
    return status;
}

/* Queues the old values that writes saved for the snapshot, then up to `size` more bytes of it. */
static int read_snapshot_into_queue(struct backup_export *export, size_t size)
{
    struct myco_buf bytes = {0};
    bool is_complete = false;
    myco_buf_reserve(&bytes, 2 * size);
    int rc = myco_image_read(export->image, size, &bytes, &is_complete);
    if (rc == 0) rc = backup_spool_queue_append(&export->queue, myco_buf_as_slice(&bytes));
    export->bytes_to_read = saturating_sub(export->bytes_to_read, max_u64(bytes.size, size));
    myco_buf_free(&bytes);
    if (!is_complete) return rc;
    myco_shard_image_free(export->image);
    export->image = NULL;
    return rc;
}

int backup_export_read(struct core_backup *backup, struct backup_export *export, size_t size,
    struct myco_buf *out, struct backup_time_slice *slice)
{
    while (out->size < size && !backup_export_is_drained(export)) {
        if (myco_time_slice_expired(backup->core->env, slice->began_ns, slice->bytes_done))
            return MYCO_EBUSY;
        if (!export->queue.size) slice->bytes_done += MYCO_TIME_SLICE_CHUNK;
        int rc = export->queue.size ? backup_spool_queue_read(&export->queue, size - out->size, out)
                                    : read_snapshot_into_queue(export, MYCO_TIME_SLICE_CHUNK);
        if (rc) return rc == MYCO_EBUSY ? rc : fail_export(backup, export, rc);
    }
    return 0;
}

void backup_exports_read_snapshots(struct core_backup *backup)
{
    MYCO_LIST_EACH_OF (struct backup_export, export, &backup->exports, link) {
        int rc = 0;
        while (rc == 0 && export->image && export->bytes_to_read &&
               !backup_spool_is_disk_behind(backup->spool))
            rc = read_snapshot_into_queue(
                export, min_u64(export->bytes_to_read, MYCO_TIME_SLICE_CHUNK));
        if (rc) (void)fail_export(backup, export, rc); /* It returns `rc`. */
    }
}

/* ── Snapshots ── */

static uint64_t snapshot_size(const struct core_replica *replica)
{
    const struct myco_table *table = myco_shard_table(replica->shard);
    return myco_table_bytes(table) + (uint64_t)ITEM_OVERHEAD * myco_table_count(table);
}

/* Starts a shard's snapshot for the backup. Returns false if it must wait, for example because only
 * one large snapshot is read at a time. It is then called again at each tick. */
static bool start_snapshot(
    struct core_backup *backup, struct backup_export *export, struct core_replica *replica)
{
    uint64_t snapshot_bytes = snapshot_size(replica);
    const struct backup_export *current = backup->large_snapshot;
    if (!myco_shard_is_serving(replica->shard)) return false;
    if (needs_multipart(backup, snapshot_bytes) && current && !backup_export_is_drained(current))
        return false;
    const struct backup_shard_state *shard_state = backup_get_shard_state(backup, replica);
    if (!core_stream_can_back_up(replica,
            !shard_state->end_offset || shard_state->rewrite == BACKUP_REWRITE_REQUIRED,
            export->fills_gap || shard_state->is_damaged))
        return false;
    export->image = myco_shard_export_begin(replica->shard);
    start_export(backup, export, replica, snapshot_bytes);
    if (export->state == EXPORT_LARGE) backup->large_snapshot = export;
    if (export->state == EXPORT_SMALL || !fill_backlog(export->backlog, replica))
        mark_exported(backup, export->backlog, replica);
    return true;
}

/* Small snapshots start now. Large ones wait for a tick, which starts them in request order. */
static void request_snapshot(
    struct core_backup *backup, struct shard_backlog *outbox, struct core_replica *replica)
{
    if (outbox->snapshot) return;
    struct backup_export *export = new_export(backup, outbox, true);
    if (!needs_multipart(backup, snapshot_size(replica)))
        (void)start_snapshot(backup, export, replica); /* If it must wait, a tick starts it too. */
}

/* Returns whether to upload a snapshot. One is due when the uploads since the last one reach
 * `section_limit` and the table's size, or far exceed that limit (a new primary does not know their
 * size). One is also due when the shard has shrunk, because a restore needs memory for its largest
 * size since the last snapshot, and so that deleted data leaves the store. */
static bool is_snapshot_due(const struct core_replica *replica,
    const struct backup_shard_state *uploaded, uint32_t section_limit)
{
    uint64_t table_bytes = myco_table_bytes(myco_shard_table(replica->shard)),
             memory = core_shard_memory(replica);
    if (uploaded->peak_memory_bytes > memory + SHRINK_BYTES_FOR_SNAPSHOT_MIN &&
        uploaded->peak_memory_bytes > memory + memory / SNAPSHOT_SHRINK_DIVISOR)
        return true;
    uint64_t logged_bytes = uploaded->appended_bytes + replica->backup.bytes_since_upload;
    uint64_t freed_bytes = max_u64(uploaded->peak_memory_bytes, memory) - memory;
    if (core_copy_is_mostly_obsolete(replica, max_u64(logged_bytes, freed_bytes))) return true;
    return uploaded->section_count >= section_limit &&
           (uploaded->appended_bytes >= table_bytes ||
               uploaded->section_count >= SNAPSHOT_SECTIONS_FACTOR * section_limit);
}

/* ── Records ── */

/* Queues for upload the records that the backup lacks. Returns false if some of them are gone. The
 * upload may also have earlier records: loading skips those that it already has. */
static bool queue_backlog_upload(struct core_backup *backup, struct shard_backlog *outbox,
    struct core_replica *replica, uint64_t stored_offset)
{
    bool has_gap = outbox->from > stored_offset;
    if (has_gap && outbox->snapshot && outbox->snapshot->state != EXPORT_WAITING)
        return false; /* The missing records are in the snapshot being uploaded. */
    if (has_gap || outbox->to <= stored_offset) reset_backlog(outbox, stored_offset);
    if (!fill_backlog(outbox, replica)) return false;
    struct backup_export *export = new_export(backup, outbox, false);
    export->head.section.from = stored_offset;
    backup_spool_queue_move_all(&export->queue, &outbox->spooled_records);
    start_export(backup, export, replica, export->queue.size);
    mark_exported(backup, outbox, replica);
    return true;
}

/* Exports the records after offset `from` again, if still in memory, to replace their backup. */
static bool export_replacement_records(struct core_backup *backup, struct shard_backlog *outbox,
    struct core_replica *replica, uint64_t from)
{
    struct backup_export *export = new_export(backup, outbox, false);
    export->head.section.from = from;
    export->head.replaces_tail = true;
    if (!copy_records(replica, &from, &export->queue)) {
        backup_export_free(backup, export);
        return false;
    }
    start_export(backup, export, replica, export->queue.size);
    mark_exported(backup, outbox, replica);
    return true;
}

/* Uploads again the backup sections that the leader asked for. If there are none, merges the latest
 * small sections into one, provided that their records are still in memory. */
static void reupload_or_merge_sections(struct core_backup *backup, struct shard_backlog *outbox,
    struct core_replica *replica, struct backup_shard_state *uploaded)
{
    if (uploaded->rewrite) {
        bool is_small =
            myco_table_bytes(myco_shard_table(replica->shard)) < BACKUP_SMALL_OBJECT_SIZE;
        if (uploaded->reupload_from_offset &&
            export_replacement_records(backup, outbox, replica, uploaded->reupload_from_offset))
            return;
        if (uploaded->rewrite == BACKUP_REWRITE_REQUIRED || is_small) {
            request_snapshot(backup, outbox, replica);
            return;
        }
    }
    bool is_long_section_run = uploaded->mergeable_section_count >= MERGE_SECTIONS_MIN &&
                               uploaded->run_bytes >= BACKUP_SMALL_OBJECT_SIZE;
    bool must_rewrite = uploaded->rewrite && uploaded->mergeable_section_count > 1;
    if (!backup->leader_accepts_rewrites || !(is_long_section_run || must_rewrite)) return;
    /* With no new records to upload, rewrite the backup only at the leader's request. */
    if (!must_rewrite && myco_shard_applied_offset(replica->shard) == uploaded->end_offset) return;
    uploaded->mergeable_section_count = 0;
    if (uploaded->run_from < uploaded->end_offset)
        /* If the records have left memory, their backup stays as it is. */
        (void)export_replacement_records(backup, outbox, replica, uploaded->run_from);
}

/* ── Choosing the next export ── */

/* Returns the shard's data that must be uploaded before its later records, or NULL. */
static struct backup_export *next_export(const struct shard_backlog *outbox)
{
    if (outbox->records) return outbox->records;
    return outbox->snapshot && outbox->snapshot->state == EXPORT_SMALL ? outbox->snapshot : NULL;
}

/* Returns whether the backup has the data of a septum restore that was abandoned. Unlike the shard's
 * own uploads from before a loss, that data can end above `offset_floor`. */
static bool has_abandoned_source(
    const struct core_replica *replica, const struct backup_shard_state *uploaded)
{
    const struct myco_septum_record *septum = core_septum_of(replica);
    uint64_t floor = myco_shard_replica_set(replica->shard)->offset_floor;
    return septum && septum->source.septum && floor &&
           uploaded->epoch < myco_shard_epoch_at(replica->shard, floor);
}

static void export_shard_changes(
    struct core_backup *backup, struct core_replica *replica, uint32_t section_limit)
{
    struct backup_shard_state *uploaded = backup_get_shard_state(backup, replica);
    uint64_t from_offset = uploaded->end_offset, to = myco_shard_applied_offset(replica->shard);
    bool must_replace = backup_has_diverged(replica, uploaded) &&
                        (backup_may_move_end_back(backup->core, replica->septum) ||
                            has_abandoned_source(replica, uploaded));
    if (!must_replace && (to < from_offset || (to == from_offset && !uploaded->rewrite))) return;
    core_activate(replica);
    struct shard_backlog *backlog = get_or_create_shard_backlog(backup, replica);
    bool can_append = backup_can_append_records(replica, uploaded);
    if (!can_append || (to > from_offset && is_snapshot_due(replica, uploaded, section_limit)))
        request_snapshot(backup, backlog, replica);
    if (!backlog->snapshot) reupload_or_merge_sections(backup, backlog, replica, uploaded);
    bool has_gap = !can_append;
    if (can_append && to > from_offset && !next_export(backlog))
        has_gap = !queue_backlog_upload(backup, backlog, replica, from_offset);
    if (!has_gap) return;
    request_snapshot(backup, backlog, replica);
    backlog->snapshot->fills_gap = true;
}

struct backup_export *backup_prepare_shard_export(
    struct core_backup *backup, struct core_replica *replica, uint32_t snapshot_segments)
{
    struct shard_backlog *backlog = find_upload_queue(backup, replica);
    if (!backlog || !next_export(backlog)) export_shard_changes(backup, replica, snapshot_segments);
    if (!(backlog = find_upload_queue(backup, replica))) return NULL;
    struct backup_export *export = next_export(backlog);
    if (backlog->snapshot) backlog->snapshot->missed_upload = true;
    if (!export || export->state != EXPORT_SMALL) return NULL;
    export->missed_upload = !backup_export_may_be_listed(backup, export);
    return export->missed_upload ? NULL : export;
}

static void tick_export(struct core_backup *backup, struct backup_export *export)
{
    uint64_t septum = export->head.septum;
    if (export->state == EXPORT_WAITING) {
        struct core_replica *replica = backlog_replica(backup, export->backlog);
        if (replica && start_snapshot(backup, export, replica) && export->state == EXPORT_SMALL)
            backup_upload_now(backup->core, septum);
    } else if (export->state == EXPORT_SMALL && export->missed_upload &&
               backup_export_may_be_listed(backup, export)) {
        const struct backup_plan *plan = backup_find_upload_plan(backup, septum);
        export->missed_upload = false;
        if (plan && plan->due_ms > myco_now_ms(backup->core->env) + SCHEDULED_UPLOAD_WAIT_MS_MAX)
            backup_upload_now(backup->core, septum);
    }
}

static void free_unused_queues(struct core_backup *backup)
{
    /* An empty queue records where an upload in flight ends, so free it only when idle. */
    bool is_idle = !backup->report.section_count && !backup->batch.in_progress;
    MYCO_MAP_EACH (struct shard_backlog, outbox, &backup->outboxes) {
        bool is_empty = !outbox->records && !outbox->snapshot && !outbox->spooled_records.size;
        if ((is_empty && is_idle) || !backlog_replica(backup, outbox)) free_outbox(backup, outbox);
    }
}

void backup_upload_queues_tick(struct core_backup *backup)
{
    if (backup->queue_tick_count++ % core_tick_period(backup->core) == 0)
        free_unused_queues(backup);
    MYCO_LIST_EACH_OF (struct backup_export, export, &backup->exports, link)
        tick_export(backup, export);
    backup_spool_tick(backup->spool);
}

bool backup_has_multipart_uploads(const struct core_backup *backup)
{
    MYCO_LIST_EACH_OF (const struct backup_export, export, &backup->exports, link) {
        if (export->state == EXPORT_SMALL) continue;
        if (!backup_export_is_drained(export) || export->stored_count < export->part_count)
            return true;
    }
    return false;
}

void backup_shard_backlogs_close(struct core_backup *backup)
{
    MYCO_MAP_EACH (struct shard_backlog, outbox, &backup->outboxes) free_outbox(backup, outbox);
    myco_map_free(&backup->outboxes);
}
