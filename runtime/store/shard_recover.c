/* Loads a shard from its journal or from the object store, and exports it for backups.
 *
 * The journal's snapshot (myco_shard_save_begin) has this format:
 *
 *     u64 size, or 0 for "up to the end" │ a state with its unapplied records (shard_state_codec.c)
 *
 * No snapshot is taken during a full sync: the pieces and the old state stay in the journal until
 * the sync is complete.
 *
 * The journal's records are RECORD (shard_codec.c), TRUNCATE (empty; its position is the last
 * offset that stays) and RESET (u8 first │ bytes of a state, which takes effect with its last
 * piece). A record is applied once a later one shows that it was committed. The next primary
 * decides whether the remaining records are kept.
 *
 * An exported section is u8 kind and flags (shard.h), then a state without unapplied records, or
 * one slice per record. During an import, `restore_buffer` holds an incomplete record. */
#include "store/shard_internal.h"

#include "base/err.h"
#include "store/shard_load.h"
#include "store/table_lookup.h"

/* Marks the whole log as durable, because it was just read from the disk. */
static void mark_all_durable(struct myco__log *log)
{
    log->mark_count = 0;
    log->durable_offset = log->last;
}

static bool is_shard_running(const struct myco_shard *shard)
{
    return shard->epoch > 0;
}

static int fail_shard_already_running(struct myco_err *err)
{
    return myco_err(
        err, MYCO_EINVAL, "cannot load stored data into a shard that is already running");
}

static void drop_staged_snapshot(struct myco_shard *shard)
{
    myco__staged_load_free(shard->staging);
    shard->staging = NULL;
}

struct myco_shard_image *myco_shard_save_begin(struct myco_shard *shard, struct myco_buf *out)
{
    if (shard->staging != NULL) return NULL; /* The journal holds a partial full sync. */
    if (shard->apply_progress.is_partly_applied) return NULL;
    /* During a restore, a snapshot would let the journal delete the part restored so far. */
    if (shard->restore_image != NULL) return NULL;
    myco_buf_u64(out, 0);
    return myco__shard_image_new(shard, true);
}

static int load_state_piece(struct myco_shard *shard, struct myco_slice bytes, struct myco_err *err)
{
    bool is_complete = false;
    int rc = myco__staging_parse(shard->staging, bytes, &is_complete);
    if (rc == MYCO_ENOMEM) return myco_err(err, rc, "cannot load a shard replica: out of memory");
    if (rc != 0) return myco_err(err, MYCO_ECORRUPT, "a stored shard replica is corrupted");
    if (!is_complete) return 0;
    myco__staged_load_install(shard);
    mark_all_durable(&shard->log);
    return 0;
}

int myco_shard_load_snapshot_part(
    struct myco_shard *shard, struct myco_slice part, bool first, bool last, struct myco_err *err)
{
    struct myco_reader reader = myco_reader(part.data, part.size);
    if (is_shard_running(shard)) return fail_shard_already_running(err);
    if (first) {
        myco_read_u64(&reader); /* Skip the size field: the encoded state marks its own end. */
        drop_staged_snapshot(shard);
        shard->staging = myco__snapshot_staging_new(shard);
        shard->is_unmatched_after_recovery = true;
    }
    struct myco__staged_load *staging = shard->staging;
    struct myco_slice bytes = myco_read_bytes(&reader, myco_read_left(&reader));
    bool is_complete = false;
    int rc =
        staging && !reader.failed ? myco__staging_parse(staging, bytes, &is_complete) : MYCO_EPROTO;
    if (rc == MYCO_ENOMEM) return myco_err(err, rc, "cannot load a shard's state: out of memory");
    if (rc != 0 || is_complete != last)
        return myco_err(err, MYCO_ECORRUPT, "a shard's stored state is corrupted");
    if (!last) return 0;
    myco__staged_load_install(shard);
    mark_all_durable(&shard->log);
    return 0;
}

bool myco_shard_is_receiving_state(const struct myco_shard *shard)
{
    return shard->staging != NULL && shard->sync_received > 0 && shard->epoch == shard->set.epoch;
}

const struct myco_table *myco_shard_staging_table(const struct myco_shard *shard)
{
    return shard->staging != NULL ? shard->staging->table : NULL;
}

bool myco_shard_record_replaces_state(uint8_t kind)
{
    return kind == MYCO__KIND_RESET;
}

void myco_shard_visit_unapplied(const struct myco_shard *shard,
    void (*visit)(const struct myco_write *write, void *data), void *data)
{
    for (size_t i = shard->log.applied_count; i < shard->log.count; i++) {
        const struct myco__record *record = myco__log_at(&shard->log, i);
        for (uint32_t j = 0; j < record->change_count; j++) visit(record->changes[j].write, data);
    }
}

int myco_shard_load_snapshot(
    struct myco_shard *shard, struct myco_slice bytes, struct myco_err *err)
{
    struct myco_reader reader = myco_reader(bytes.data, bytes.size);
    uint64_t state_size = myco_read_u64(&reader);
    if (is_shard_running(shard)) return fail_shard_already_running(err);
    if (state_size == 0) state_size = myco_read_left(&reader);
    if (reader.failed || state_size != myco_read_left(&reader)) {
        return myco_err(err, MYCO_ECORRUPT,
            "a shard's snapshot is corrupted: its size differs from the size that its header "
            "records");
    }
    int rc = myco_shard_load_snapshot_part(shard, bytes, true, true, err);
    if (rc != 0) drop_staged_snapshot(shard);
    return rc;
}

static int push_loaded_record(struct myco_shard *shard, struct myco__record *record)
{
    struct myco__log *log = &shard->log;
    if (!myco__log_reserve_record(log)) {
        myco__record_free(record);
        return MYCO_ENOMEM;
    }
    uint64_t commit_offset = record->commit < log->last ? record->commit : log->last;
    uint64_t previous_time_ms = log->time_ms;
    /* Prefetch the keys' buckets. The record is applied later, once another shows it committed. */
    for (uint32_t i = 0; i < record->change_count; i++)
        myco_table_prefetch_bucket(shard->table, record->changes[i].hash);
    myco__log_push(log, record, 0);
    if (log->time_ms > previous_time_ms) myco__shard_update_clock(shard);
    myco__log_commit(log, commit_offset);
    myco__shard_apply_committed(shard);
    return log->applied < log->commit ? MYCO_ENOMEM : 0;
}

static int load_log_record(
    struct myco_shard *shard, uint64_t offset, struct myco_slice bytes, struct myco_err *err)
{
    struct myco__record *record;
    int rc = myco__record_decode(bytes, &record);
    if (rc == MYCO_ENOMEM) return myco_err(err, rc, "cannot load a shard's record: out of memory");
    if (rc != 0) return myco_err(err, MYCO_ECORRUPT, "a shard's stored record is corrupted");
    const struct myco__log *log = &shard->log;
    bool is_duplicate = offset <= log->last && myco__log_epoch_at(log, offset) == record->epoch;
    bool is_next_record = record->offset == offset && myco__log_can_append(log, record);
    if (is_duplicate || !is_next_record) {
        uint64_t epoch = record->epoch;
        myco__record_free(record);
        if (is_duplicate) return 0;
        return myco_err(err, MYCO_ECORRUPT,
            "the shard's log is out of order: record %llu of epoch %llu does not follow record "
            "%llu",
            (unsigned long long)offset, (unsigned long long)epoch, (unsigned long long)log->last);
    }
    drop_staged_snapshot(shard);
    rc = push_loaded_record(shard, record);
    mark_all_durable(&shard->log);
    return rc == 0 ? 0 : myco_err(err, rc, "cannot load a shard's record: out of memory");
}

static int replay_truncation(struct myco_shard *shard, uint64_t offset, struct myco_err *err)
{
    if (offset < shard->log.applied) {
        return myco_err(err, MYCO_ECORRUPT,
            "the journal is corrupted: it truncates a shard at offset %llu, which would remove "
            "committed records",
            (unsigned long long)offset);
    }
    drop_staged_snapshot(shard);
    myco__log_truncate(&shard->log, offset);
    mark_all_durable(&shard->log);
    return 0;
}

static int replay_reset(struct myco_shard *shard, struct myco_slice bytes, struct myco_err *err)
{
    struct myco_reader reader = myco_reader(bytes.data, bytes.size);
    bool is_first = myco_read_u8(&reader) != 0;
    if (reader.failed)
        return myco_err(
            err, MYCO_ECORRUPT, "a stored shard replica is corrupted: its journal record is empty");
    if (is_first) {
        drop_staged_snapshot(shard);
        shard->staging = myco__snapshot_staging_new(shard);
    }
    if (shard->staging == NULL) {
        return myco_err(
            err, MYCO_ECORRUPT, "a stored shard replica is corrupted: its beginning is missing");
    }
    return load_state_piece(shard, myco_read_bytes(&reader, myco_read_left(&reader)), err);
}

int myco_shard_load_record(struct myco_shard *shard, uint64_t offset, uint8_t kind,
    struct myco_slice bytes, struct myco_err *err)
{
    if (is_shard_running(shard)) return fail_shard_already_running(err);
    shard->is_unmatched_after_recovery = true;
    switch (kind) {
    case MYCO__KIND_RECORD: return load_log_record(shard, offset, bytes, err);
    case MYCO__KIND_TRUNCATE: return replay_truncation(shard, offset, err);
    case MYCO__KIND_RESET: return replay_reset(shard, bytes, err);
    default:
        return myco_err(
            err, MYCO_EVERSION, "a shard's journal has a record of unknown kind %u", kind);
    }
}

bool myco_shard_replay_to(struct myco_shard *shard, uint64_t offset)
{
    if (offset > shard->log.last) return false; /* A restore has not journaled this state yet. */
    myco__log_commit(&shard->log, offset);
    myco__shard_apply_committed(shard);
    return shard->log.applied == offset;
}

struct myco_shard_image *myco_shard_export_begin(struct myco_shard *shard)
{
    return myco__shard_image_new(shard, false);
}

int myco_shard_export_records(
    const struct myco_shard *shard, uint64_t *offset, size_t size, struct myco_buf *out)
{
    const struct myco__log *log = &shard->log;
    size_t size_before = out->size, index = myco__log_index_after(log, *offset);
    if (*offset < log->base) return MYCO_ENOTFOUND;
    for (; index < log->applied_count && out->size - size_before < size; index++) {
        const struct myco__record *record = myco__log_at(log, index);
        myco_buf_slice(out, myco_bytes(record->bytes, record->size));
        *offset = record->offset;
    }
    return out->failed ? MYCO_ENOMEM : 0;
}

static int import_record(struct myco_shard *shard, struct myco_slice bytes, struct myco_err *err)
{
    struct myco__log *log = &shard->log;
    struct myco__record *record;
    int rc = myco__record_decode(bytes, &record);
    if (rc == MYCO_ENOMEM)
        return myco_err(err, rc, "cannot load a record from the backup: out of memory");
    if (rc != 0) return myco_err(err, MYCO_ECORRUPT, "a record in the backup is corrupted");
    bool is_duplicate =
        record->offset <= log->applied ||
        (record->has_more && myco__log_epoch_at(log, record->offset) == record->epoch);
    if (is_duplicate || !myco__log_can_append(log, record)) {
        myco__record_free(record);
        if (is_duplicate) return 0;
        return myco_err(err, MYCO_ECORRUPT,
            "the backup lacks the shard's log records after offset %llu",
            (unsigned long long)log->applied);
    }
    rc = push_loaded_record(shard, record);
    myco__log_commit(log, log->last);
    myco__shard_apply_committed(shard);
    if (rc != 0 || log->applied < log->commit)
        return myco_err(err, MYCO_ENOMEM, "cannot load a record from the backup: out of memory");
    return 0;
}

static void free_restore_state(struct myco_shard *shard)
{
    myco_buf_free(&shard->restore_buffer);
    myco_shard_image_free(shard->restore_image);
    shard->restore_image = NULL;
}

/* Imports a piece of a snapshot, which replaces the table when it is complete. */
static int import_snapshot_piece(
    struct myco_shard *shard, struct myco_slice bytes, bool is_end, struct myco_err *err)
{
    struct myco__staged_load *staging = shard->staging;
    bool is_complete = false;
    if (staging == NULL)
        return myco_err(
            err, MYCO_ECORRUPT, "the beginning of a shard's snapshot is missing from the backup");
    int rc = myco__staging_parse(staging, bytes, &is_complete);
    if (rc == 0 && is_complete != is_end) rc = MYCO_ECORRUPT;
    if (rc != 0) {
        drop_staged_snapshot(shard);
        if (rc == MYCO_ENOMEM)
            return myco_err(err, rc, "cannot load a snapshot from the backup: out of memory");
        return myco_err(err, MYCO_ECORRUPT, "a shard's snapshot in the backup is corrupted");
    }
    if (!is_complete) return 0;
    myco__staged_load_install(shard);
    return 0;
}

static int import_records(
    struct myco_shard *shard, struct myco_slice bytes, bool is_end, struct myco_err *err)
{
    struct myco_buf *unparsed = &shard->restore_buffer;
    size_t pos = 0;
    myco_buf_bytes(unparsed, bytes.data, bytes.size);
    if (unparsed->failed)
        return myco_err(err, MYCO_ENOMEM, "cannot load a record from the backup: out of memory");
    while (pos < unparsed->size) {
        struct myco_reader reader = myco_reader(unparsed->data + pos, unparsed->size - pos);
        struct myco_slice record = myco_read_slice(&reader);
        if (reader.failed) break;
        int rc = import_record(shard, record, err);
        if (rc != 0) return rc;
        pos = unparsed->size - myco_read_left(&reader);
    }
    myco_buf_drop_front(unparsed, pos);
    if (!is_end) return 0;
    if (unparsed->size) return myco_err(err, MYCO_ECORRUPT, "a section of the backup is truncated");
    myco_buf_free(unparsed);
    return 0;
}

int myco_shard_import_piece(struct myco_shard *shard, uint8_t *kind, struct myco_slice piece,
    bool is_last, struct myco_err *err)
{
    struct myco_reader reader = myco_reader(piece.data, piece.size);
    bool is_first = *kind == 0;
    if (is_shard_running(shard))
        return myco_err(err, MYCO_EINVAL, "cannot import a backup into a running shard");
    if (is_first) *kind = myco_read_u8(&reader);
    int type = *kind & ~(MYCO_EXPORT_FOLLOWS | MYCO_EXPORT_MORE);
    if (type != MYCO_EXPORT_STATE && type != MYCO_EXPORT_RECORDS)
        return myco_err(err, MYCO_ECORRUPT, "a section of the backup has an unknown kind");
    if (is_first && !(*kind & MYCO_EXPORT_FOLLOWS)) {
        free_restore_state(shard);
        drop_staged_snapshot(shard);
        if (type == MYCO_EXPORT_STATE) shard->staging = myco__snapshot_staging_new(shard);
    }
    struct myco_slice bytes = myco_read_bytes(&reader, myco_read_left(&reader));
    bool is_end = is_last && !(*kind & MYCO_EXPORT_MORE);
    return type == MYCO_EXPORT_STATE ? import_snapshot_piece(shard, bytes, is_end, err)
                                     : import_records(shard, bytes, is_end, err);
}

int myco_shard_import(struct myco_shard *shard, struct myco_slice bytes, struct myco_err *err)
{
    uint8_t kind = 0;
    return myco_shard_import_piece(shard, &kind, bytes, true, err);
}

void myco_shard_import_reset(struct myco_shard *shard)
{
    if (is_shard_running(shard)) return;
    free_restore_state(shard);
    drop_staged_snapshot(shard);
    shard->log.time_ms = shard->clock_offset_ms = 0; /* Undo a corrupt record's clock change. */
    shard->staging = myco__snapshot_staging_new(shard);
    myco__staged_load_install(shard);
}

/* Journals about `size` bytes of the restored state, in the same format as a full sync. */
static int journal_restored_state(
    struct myco_shard *shard, size_t size, bool *complete, struct myco_err *err)
{
    struct myco_buf *buffer = &shard->restore_buffer;
    uint64_t sequence = 0;
    size_t piece_size = size < MYCO__PIECE_SIZE_MAX ? size : MYCO__PIECE_SIZE_MAX;
    for (size_t done_size = 0; shard->restore_buffer_pos < buffer->size || !shard->restore_read;) {
        if (done_size >= size) return 0;
        if (shard->restore_buffer_pos == buffer->size) {
            myco_buf_clear(buffer);
            shard->restore_buffer_pos = 0;
            int rc =
                myco_image_read(shard->restore_image, piece_size, buffer, &shard->restore_read);
            if (rc != 0) {
                free_restore_state(shard); /* The image has skipped items, so start again. */
                return myco_err(err, rc, "cannot restore a shard: %s", myco_strerror(rc));
            }
        }
        size_t remaining = buffer->size - shard->restore_buffer_pos;
        if (remaining > MYCO__PIECE_SIZE_MAX) remaining = MYCO__PIECE_SIZE_MAX;
        if (remaining == 0) continue;
        struct myco_slice bytes = myco_bytes(buffer->data + shard->restore_buffer_pos, remaining);
        int rc = myco__full_sync_append_to_journal(shard, !shard->restore_begun, bytes, &sequence);
        if (rc != 0) return myco_err(err, rc, "cannot restore a shard: %s", myco_strerror(rc));
        shard->restore_begun = true;
        shard->restore_buffer_pos += remaining;
        done_size += remaining;
    }
    free_restore_state(shard);
    *complete = true;
    if (sequence > 0) myco__log_add_durable_mark(&shard->log, sequence, shard->log.last);
    shard->effects.on_state_replaced(shard->effects.data);
    myco__shard_flush(shard);
    return 0;
}

static int check_restore(const struct myco_shard *shard, uint64_t offset, struct myco_err *err)
{
    const struct myco__log *log = &shard->log;
    if (offset < log->last)
        return myco_err(err, MYCO_EINVAL,
            "cannot restore a shard: the backup ends before the shard's current log offset");
    if (offset > MYCO__OFFSET_MAX)
        return myco_err(
            err, MYCO_EINVAL, "cannot restore a shard: the log offset in the backup is too large");
    if (!is_shard_running(shard) && (shard->staging != NULL || shard->restore_buffer.size > 0))
        return myco_err(err, MYCO_ECORRUPT, "the end of a shard's data is missing from the backup");
    if (!is_shard_running(shard)) return 0;
    bool is_only_member = shard->role == MYCO__ROLE_PRIMARY && shard->member_count == 0;
    if (!is_only_member)
        return myco_err(err, MYCO_ENOTLEADER,
            "cannot restore a shard unless this node is its only in-sync replica");
    bool is_idle = shard->serving && log->applied == log->last;
    return is_idle ? 0
                   : myco_err(err, MYCO_EBUSY, "cannot restore a shard while writes are pending");
}

/* Discards all log records, and moves the log's end to `offset`. The shard's data is kept. */
static int begin_restore(struct myco_shard *shard, uint64_t offset, struct myco_err *err)
{
    struct myco__log *log = &shard->log;
    int rc = check_restore(shard, offset, err);
    if (rc != 0) return rc;
    if (!myco__log_reserve_record(log))
        return myco_err(err, MYCO_ENOMEM, "cannot restore a shard: out of memory");
    if (myco__log_is_in_multi_record_write(log)) myco__log_truncate(log, log->applied);
    log->applied = log->commit = log->last = offset;
    if (log->epoch_count > 0) log->epochs[log->epoch_count - 1].last = offset;
    myco__log_trim(log, UINT64_MAX, 0, 0);
    log->base = offset;
    log->durable_offset = 0;
    log->mark_count = 0;
    shard->restore_image = myco__shard_image_new(shard, false);
    shard->restore_begun = shard->restore_read = false;
    shard->restore_buffer_pos = 0;
    return 0;
}

int myco_shard_restore_step(
    struct myco_shard *shard, uint64_t offset, size_t size, bool *complete, struct myco_err *err)
{
    *complete = false;
    int rc = shard->restore_image != NULL ? 0 : begin_restore(shard, offset, err);
    return rc != 0 ? rc : journal_restored_state(shard, size, complete, err);
}

bool myco_shard_is_restored(const struct myco_shard *shard)
{
    const struct myco__log *log = &shard->log;
    return shard->restore_image == NULL &&
           (shard->options.level == MYCO_LEVEL_MEMORY || log->durable_offset >= log->applied);
}
