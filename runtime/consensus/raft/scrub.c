/* See scrub.h. The snapshot has the ID 0, and a segment has its sequence number. Each file is small
 * enough for one read. */
#include "consensus/raft/scrub.h"

#include "base/hash.h"
#include "consensus/raft/internal.h"

#define READ_SIZE ((uint64_t)1 << 30) /* More than any file has. */

bool myco_raft_log_select_file(const struct myco_raft_log *log, struct myco_file_check *check)
{
    const struct myco__raft_disk_state *store = &log->store;
    check->size = READ_SIZE;
    if (check->id == 0 && log->snapshot.index > 0 && !log->install.active) {
        check->owner.version = log->snapshot.index;
        myco__raft_snapshot_path(log, log->snapshot.index, check->path);
        return true;
    }
    if (store->file_count == 0) return false;
    uint64_t open_sequence = store->files[store->file_count - 1].sequence;
    if (check->id < store->files[0].sequence) check->id = store->files[0].sequence;
    if (check->last_id == 0) check->last_id = open_sequence;
    check->owner.is_open = check->id == open_sequence;
    if (check->owner.is_open) check->size = store->offset;
    myco__raft_segment_path(log, check->id, check->path);
    return check->id <= check->last_id;
}

static bool is_intact_segment(struct myco_slice bytes, uint64_t sequence)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    struct myco__raft_segment header;
    struct myco__raft_record record;
    if (myco__raft_segment_read(myco_read_bytes(&in, MYCO__RAFT_SEGMENT_HEADER_SIZE), &header) ||
        header.sequence != sequence)
        return false;
    while (myco_read_left(&in) > 0) {
        if (myco__raft_record_read(myco_read_bytes(&in, MYCO__RAFT_RECORD_HEADER_SIZE), &record))
            return false;
        struct myco_slice body = myco_read_bytes(&in, record.size);
        if (in.failed || myco_crc32c(0, body.data, body.size) != record.crc) return false;
    }
    return true;
}

bool myco_raft_log_verify_file(struct myco_file_check *check, struct myco_slice bytes)
{
    struct myco__raft_snapshot snapshot;
    bool is_truncated = check->owner.is_open && bytes.size < check->size;
    check->size = 0;
    if (check->id > 0) return !is_truncated && is_intact_segment(bytes, check->id);
    return myco__raft_snapshot_read(bytes, &snapshot) == 0 &&
           snapshot.index == check->owner.version;
}

bool myco_raft_log_mark_file(struct myco_raft_log *log, const struct myco_file_check *check)
{
    if (check->id == 0) {
        log->snapshot.damaged_index = check->owner.version;
        return check->owner.version == log->snapshot.index;
    }
    if (check->id < log->store.files[0].sequence) return false;
    if (check->id > log->store.damaged_sequence) log->store.damaged_sequence = check->id;
    return true;
}

/* Replaces all segments with one that has the entries after the snapshot. This blocks the loop for
 * one sync, so that the log cannot change meanwhile. */
static void rewrite_segments(struct myco_raft_log *log)
{
    struct myco__raft_disk_state *store = &log->store;
    if (log->failed != 0 || store->is_busy || store->has_torn_tail || log->install.active ||
        log->vote.is_writing || store->next_index <= myco__raft_cache_last(&log->cache))
        return;
    if (myco__raft_write_segment_sync(log, log->snapshot.index, true, NULL) == 0) {
        myco__raft_delete_segments(log, UINT64_MAX);
    } else {
        /* The new file may exist, and would hide later entries of the old one. Without an open
         * segment, the next append replaces that file. */
        myco__raft_close_file(log, &store->segment);
    }
}

unsigned myco_raft_log_repair(struct myco_raft_log *log)
{
    struct myco__raft_disk_state *store = &log->store;
    bool is_snapshot_damaged = myco__raft_is_snapshot_damaged(log);
    if (is_snapshot_damaged) {
        log->snapshot.retry_index = 0; /* An idle cluster would never reach that index. */
        myco__raft_snapshot_if_due(log);
    }
    if (store->damaged_sequence == 0) return is_snapshot_damaged;
    if (store->damaged_sequence >= store->files[0].sequence)
        rewrite_segments(log);
    else if (store->obsolete_count > 0)
        myco__raft_delete_next_file(log);
    else
        store->damaged_sequence = 0;
    return is_snapshot_damaged + (store->damaged_sequence != 0);
}
