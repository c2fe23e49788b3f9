/* Recovery: validates the journal's files, and then replays them to the owner.
 *
 * A first pass over the segments checks them and finds the dropped streams. Then the snapshots are
 * replayed, and a second pass replays the records that no snapshot covers. Finally, the last
 * segment is truncated after its last record, and the bytes after its last watermark are rewritten.
 * They may exist only in the page cache: after a failed sync, the kernel regards them as written,
 * and another sync would not store them.
 *
 * A record is invalid if it is truncated, or has a wrong CRC or an unexpected sequence.
 * - In any segment but the last, that is corruption: each was sealed before the next began.
 * - In the last segment, it is corruption if a later watermark shows that the record was durable.
 * - Otherwise it is a torn write that was never acknowledged, and is truncated with a warning.
 *
 * Corruption fails with ECORRUPT. One limit remains: the last batch before a power failure may have
 * no watermark yet, so corruption in that batch is mistaken for a torn write. */
#include <inttypes.h>
#include <stdio.h>

#include "base/array.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/mem.h"
#include "store/journal_internal.h"
#include "store/journal_loss_check.h"
#include "store/journal_spill.h"

#define FILE_NAME_HEX_DIGITS 16
/* A larger snapshot is read in parts of this size. */
#define SNAPSHOT_PART_SIZE ((size_t)1024 * 1024)

struct journal_files {
    struct myco_journal *journal;
    uint64_t *segments, *snapshots; /* File numbers, in ascending order. */
    uint64_t *spill_ids; /* Temporary files of snapshots that an earlier run did not finish. */
    size_t segment_count, snapshot_count, spill_count;
};

struct segment_scan {
    struct myco_journal *journal;
    struct myco_err *err;
    bool is_replaying; /* Set during the second read of the segments, which replays records. */
    bool is_last_segment;
    uint64_t sequence;    /* The last record's sequence. */
    uint64_t trimmed_seq; /* The highest record number in the segments that were already deleted. */
    uint64_t valid_end;   /* The end of the segment's valid records. */
    uint64_t watermark_seq;    /* The last sequence that a marker declared durable. */
    uint64_t watermark_offset; /* The last durability marker's offset. All before it is synced. */
    bool ends_with_watermark;  /* The last record is a "durable up to here" marker. */
    struct myco_buf unmarked_tail; /* The last segment's bytes from `watermark_offset` on. */
    uint32_t nonce;
    char path[MYCO__JOURNAL_PATH_MAX];
};

static bool parse_file_name(const char *name, const char *suffix, uint64_t *number)
{
    if (strlen(name) != FILE_NAME_HEX_DIGITS + strlen(suffix)) return false;
    if (strcmp(name + FILE_NAME_HEX_DIGITS, suffix) != 0) return false;
    if (strspn(name, "0123456789abcdef") < FILE_NAME_HEX_DIGITS) return false;
    return sscanf(name, "%16" SCNx64, number) == 1;
}

static void on_listing(int status, const struct myco_disk_entry *entries, size_t count, void *data)
{
    struct journal_files *files = data;
    if (status != 0) return;
    size_t prefix_size = strlen(files->journal->dir) + 1;
    files->segments = myco_alloc(count * sizeof(uint64_t));
    files->snapshots = myco_alloc(count * sizeof(uint64_t));
    files->spill_ids = myco_alloc(count * sizeof(uint64_t));
    for (size_t i = 0; i < count; i++) {
        const char *name = entries[i].path + prefix_size;
        uint64_t number;
        if (parse_file_name(name, ".log", &number))
            files->segments[files->segment_count++] = number;
        if (parse_file_name(name, ".snap", &number))
            files->snapshots[files->snapshot_count++] = number;
        if (parse_file_name(name, MYCO__SPILL_SUFFIX, &number))
            files->spill_ids[files->spill_count++] = number;
    }
}

static int file_read_all(struct myco_file *file, struct myco_buf *bytes)
{
    const struct myco_disk_ops *ops = file->disk->ops;
    uint64_t file_size;
    int status = ops->size(file, &file_size);
    if (status != 0) return status;
    myco_buf_clear(bytes);
    if (file_size > PTRDIFF_MAX || !myco_buf_reserve(bytes, (size_t)file_size)) return MYCO_ENOMEM;
    while (status == 0 && bytes->size < file_size) {
        size_t read_size = 0;
        uint8_t *to = bytes->data + bytes->size;
        status = ops->read(file, bytes->size, to, file_size - bytes->size, &read_size);
        if (read_size == 0) break;
        bytes->size += read_size;
    }
    return status;
}

int myco__journal_read_file(
    struct myco_journal *journal, const char *path, struct myco_buf *bytes, struct myco_err *err)
{
    struct myco_file *file;
    int status = journal->disk->ops->open(journal->disk, path, 0, &file, err);
    if (status != 0) return status;
    status = file_read_all(file, bytes);
    journal->disk->ops->close(file);
    return status != 0 ? myco_err(err, status, "cannot read %s: %s", path, myco_strerror(status))
                       : 0;
}

static int replay_record(struct segment_scan *walk, const struct myco__log_record *record)
{
    struct myco_journal *journal = walk->journal;
    struct myco__journal_stream *stream = myco__stream_get(journal, record->stream);
    if (record->sequence <= stream->last_sequence) return 0;
    stream->last_sequence = record->sequence;
    if (stream->oldest_needed == 0) stream->oldest_needed = record->sequence;
    int status = journal->events.on_record(
        record->stream, record->position, record->kind, record->bytes, journal->events.data);
    if (status == 0) return 0;
    return myco_err(walk->err, status,
        "%s: cannot apply record %" PRIu64 " of shard log %016" PRIx64, walk->path,
        record->sequence, record->stream);
}

static int process_record(struct segment_scan *walk, const struct myco__log_record *record)
{
    bool follows_watermark = walk->ends_with_watermark;
    walk->ends_with_watermark = record->kind == MYCO__KIND_WATERMARK;
    if (record->kind == MYCO__KIND_WATERMARK) {
        walk->watermark_seq = record->sequence;
        /* A watermark proves that the records before it were synced, but not another watermark. */
        if (!follows_watermark) walk->watermark_offset = walk->valid_end;
        return 0;
    }
    walk->sequence = record->sequence;
    if (record->kind == MYCO__KIND_DROP) {
        if (!walk->is_replaying)
            myco__stream_get(walk->journal, record->stream)->last_sequence = record->sequence;
        return 0;
    }
    return walk->is_replaying ? replay_record(walk, record) : 0;
}

static bool is_expected_record(
    const struct segment_scan *walk, const struct myco__log_record *record, uint64_t sequence)
{
    if (record->kind == MYCO__KIND_WATERMARK) {
        return record->sequence == walk->sequence && record->bytes.size == 0;
    }
    return record->sequence == sequence;
}

static int report_corruption(struct segment_scan *walk, uint64_t offset, const char *problem)
{
    return myco_err(walk->err, MYCO_ECORRUPT, "%s: corrupted at offset %" PRIu64 ": %s", walk->path,
        offset, problem);
}

static bool is_all_zeros(const uint8_t *pos, size_t size)
{
    return size == 0 || (pos[0] == 0 && memcmp(pos, pos + 1, size - 1) == 0);
}

/* Decides whether the invalid bytes at walk->valid_end are padding, a torn write or corruption. */
static int check_segment_tail(struct segment_scan *walk, struct myco_slice bytes, uint64_t sequence)
{
    const uint8_t *tail = (const uint8_t *)bytes.data + walk->valid_end;
    if (is_all_zeros(tail, bytes.size - walk->valid_end)) return 0; /* Preallocated space. */
    if (!walk->is_last_segment)
        return report_corruption(
            walk, walk->valid_end, "the journal has an invalid record in a completed segment");
    uint64_t watermark_seq = myco__find_max_watermark_sequence(bytes, walk->valid_end, walk->nonce);
    if (watermark_seq >= sequence)
        return report_corruption(
            walk, walk->valid_end, "the journal record differs from the one that was committed");
    if (!walk->is_replaying) {
        MYCO_WARN(walk->journal->env->log, "journal",
            "truncated an incomplete write at the end of the journal",
            "file=%s offset=%" PRIu64 " size=%zu", walk->path, walk->valid_end,
            bytes.size - (size_t)walk->valid_end);
    }
    return 0;
}

static int scan_records(struct segment_scan *walk, struct myco_slice bytes, uint64_t first)
{
    uint64_t sequence = first;
    walk->valid_end = walk->watermark_offset = MYCO__SEGMENT_HEADER_SIZE;
    walk->ends_with_watermark = false;
    for (;;) {
        struct myco__log_record record;
        size_t next;
        enum myco__log_read_result read =
            myco__log_record_read(bytes, walk->valid_end, walk->nonce, &record, &next);
        if (read == MYCO__LOG_READ_END) break;
        if (read == MYCO__LOG_READ_BAD || !is_expected_record(walk, &record, sequence)) {
            int status = check_segment_tail(walk, bytes, sequence);
            if (status != 0) return status;
            break;
        }
        int status = process_record(walk, &record);
        if (status != 0) return status;
        if (record.kind != MYCO__KIND_WATERMARK) sequence++;
        walk->valid_end = next;
    }
    if (walk->is_last_segment || walk->ends_with_watermark) return 0;
    return report_corruption(
        walk, walk->valid_end, "a completed journal segment has no end marker");
}

static int scan_segment(
    struct segment_scan *walk, uint64_t first, bool is_oldest, struct myco_buf *bytes)
{
    struct myco__segment_header header;
    myco__segment_path(walk->journal, first, walk->path);
    int status = myco__journal_read_file(walk->journal, walk->path, bytes, walk->err);
    if (status != 0) return status;
    struct myco_slice segment_bytes = myco_buf_as_slice(bytes);
    if (!myco__segment_header_read(segment_bytes, &header) || header.first_sequence != first) {
        return report_corruption(walk, 0, "the segment header is invalid");
    }
    if (is_oldest) walk->sequence = walk->trimmed_seq = header.previous_sequence;
    if (header.previous_sequence != walk->sequence || first <= header.previous_sequence) {
        return report_corruption(walk, 0, "the previous segment is missing");
    }
    walk->nonce = header.nonce;
    return scan_records(walk, segment_bytes, first);
}

static int scan_segments(struct segment_scan *walk, const struct journal_files *files)
{
    struct myco_buf bytes = {0};
    int status = 0;
    for (size_t i = 0; i < files->segment_count && status == 0; i++) {
        walk->is_last_segment = i + 1 == files->segment_count;
        status = scan_segment(walk, files->segments[i], i == 0, &bytes);
        if (status == 0 && walk->is_replaying && walk->is_last_segment)
            myco_buf_bytes(&walk->unmarked_tail, bytes.data + walk->watermark_offset,
                walk->valid_end - walk->watermark_offset);
        if (status != 0 || walk->is_replaying) continue;
        struct myco__segment *segment = myco__segment_add(walk->journal, files->segments[i]);
        if (walk->sequence >= segment->first_sequence) segment->last_sequence = walk->sequence;
    }
    myco_buf_free(&bytes);
    return status;
}

static int file_remove(struct myco_journal *journal, const char *path, struct myco_err *err)
{
    int status = journal->disk->ops->remove(journal->disk, path);
    return status != 0 ? myco_err(err, status, "cannot remove %s: %s", path, myco_strerror(status))
                       : 0;
}

struct snapshot_load {
    struct myco_journal *journal;
    struct myco_file *file;
    uint64_t size;
    struct myco__journal_stream *stream;
    struct myco__snapshot snapshot;
    struct myco_buf bytes;
    int callback_status; /* The error that the owner's callback returned. */
};

static bool is_snapshot_stale(const struct snapshot_load *load) /* The shard was deleted later. */
{
    return load->snapshot.covered_sequence < load->stream->last_sequence;
}

static int load_whole_snapshot(struct snapshot_load *load)
{
    const struct myco_journal_events *events = &load->journal->events;
    struct myco__snapshot *snapshot = &load->snapshot;
    int status = file_read_all(load->file, &load->bytes);
    if (status != 0) return status;
    bool is_valid = myco__snapshot_read(myco_buf_as_slice(&load->bytes), snapshot);
    if (!is_valid || snapshot->stream != load->stream->id) return MYCO_ECORRUPT;
    if (!is_snapshot_stale(load))
        load->callback_status = events->on_snapshot(
            snapshot->stream, snapshot->position, snapshot->bytes, events->data);
    return 0;
}

static int read_exactly(struct myco_file *file, uint64_t offset, void *bytes, size_t size)
{
    size_t read_size = 0;
    int status = file->disk->ops->read(file, offset, bytes, size, &read_size);
    return status == 0 && read_size < size ? MYCO_ECORRUPT : status;
}

/* Replays a large snapshot in parts. It keeps reading after a callback fails, to verify the CRC. */
static int load_in_parts(struct snapshot_load *load)
{
    struct myco_journal *journal = load->journal;
    uint8_t header[MYCO__SNAPSHOT_HEADER_SIZE];
    int status = read_exactly(load->file, 0, header, sizeof(header));
    if (status != 0) return status;
    if (!myco__snapshot_header_read(header, load->size, &load->snapshot) ||
        load->snapshot.stream != load->stream->id)
        return MYCO_ECORRUPT;
    if (!myco_buf_reserve(&load->bytes, SNAPSHOT_PART_SIZE)) return MYCO_ENOMEM;
    uint32_t crc = myco__snapshot_crc_begin(header);
    for (uint64_t pos = sizeof(header); pos < load->size; pos += SNAPSHOT_PART_SIZE) {
        bool last = load->size - pos <= SNAPSHOT_PART_SIZE;
        struct myco_slice part = {load->bytes.data, last ? load->size - pos : SNAPSHOT_PART_SIZE};
        status = read_exactly(load->file, pos, load->bytes.data, part.size);
        if (status != 0) return status;
        crc = myco_crc32c(crc, part.data, part.size);
        if (!is_snapshot_stale(load) && load->callback_status == 0)
            load->callback_status = journal->on_snapshot_part(
                load->stream->id, part, pos == sizeof(header), last, journal->events.data);
    }
    return myco__snapshot_crc_matches(header, crc) ? 0 : MYCO_ECORRUPT;
}

static int replay_snapshot(struct myco_journal *journal, uint64_t id, struct myco_err *err)
{
    const struct myco_disk_ops *ops = journal->disk->ops;
    struct snapshot_load load = {.journal = journal, .stream = myco__stream_get(journal, id)};
    char path[MYCO__JOURNAL_PATH_MAX];
    int status =
        ops->open(journal->disk, myco__snapshot_path(journal, id, path), 0, &load.file, err);
    if (status != 0) return status;
    status = ops->size(load.file, &load.size);
    bool loads_in_parts = load.size > SNAPSHOT_PART_SIZE && journal->on_snapshot_part != NULL;
    if (status == 0) status = loads_in_parts ? load_in_parts(&load) : load_whole_snapshot(&load);
    ops->close(load.file);
    myco_buf_free(&load.bytes);
    if (status == MYCO_ECORRUPT)
        return myco_err(err, status, "%s: corrupted at offset 0: bad checksum", path);
    if (status != 0)
        return myco_err(err, status, "cannot read %s: %s", path, myco_strerror(status));
    if (load.callback_status != 0)
        return myco_err(
            err, load.callback_status, "%s: cannot apply the snapshot to its shard", path);
    if (is_snapshot_stale(&load)) return file_remove(journal, path, err);
    load.stream->last_sequence = load.stream->covered_sequence = load.snapshot.covered_sequence;
    load.stream->snapshot_serial = ++journal->last_snapshot_serial;
    if (journal->last_sequence < load.snapshot.covered_sequence)
        journal->last_sequence = load.snapshot.covered_sequence;
    return 0;
}

static int replay_snapshots(
    struct myco_journal *journal, const struct journal_files *files, struct myco_err *err)
{
    int status = 0;
    for (size_t i = 0; i < files->snapshot_count && status == 0; i++)
        status = replay_snapshot(journal, files->snapshots[i], err);
    for (size_t i = 0; i < files->spill_count && status == 0; i++) {
        char path[MYCO__JOURNAL_PATH_MAX];
        status = file_remove(journal, myco__spill_path(journal, files->spill_ids[i], path), err);
    }
    return status;
}

static int create_first_segment(
    struct myco_journal *journal, struct journal_files *files, struct myco_err *err)
{
    char path[MYCO__JOURNAL_PATH_MAX];
    if (files->snapshot_count > 0) {
        return myco_err(err, MYCO_ECORRUPT,
            "%s: the journal has snapshots, but its segments are missing", journal->dir);
    }
    journal->loss_check.was_deleted = journal->loss_check.must_exist;
    /* The loss is recorded first, because a later start would take the new segment for the old. */
    bool is_lost = journal->loss_check.enabled && journal->loss_check.was_deleted;
    int status = is_lost ? myco_journal_mark_incomplete(journal) : 0;
    if (status != 0)
        return myco_disk_err(
            err, status, journal->disk, journal->dir, "record the loss of the journal");
    myco__segment_path(journal, 1, path);
    struct myco_buf header = {0};
    myco__segment_header_make(journal, 1, 0, &header);
    status = journal->disk->ops->put_blocking(journal->disk, path, myco_buf_as_slice(&header), 0);
    myco_buf_free(&header);
    if (status != 0)
        return myco_err(err, status, "cannot create %s: %s", path, myco_strerror(status));
    MYCO_ARRAY_APPEND(files->segments, files->segment_count, 1);
    return 0;
}

/* Returns the last used sequence number, counting any skipped before an empty last segment. */
static uint64_t last_sequence(const struct myco_journal *journal, const struct segment_scan *walk)
{
    uint64_t sequence_before_segment = myco__segment_last(journal)->first_sequence - 1;
    return walk->sequence > sequence_before_segment ? walk->sequence : sequence_before_segment;
}

static int open_last_segment(
    struct myco_journal *journal, const struct segment_scan *walk, struct myco_err *err)
{
    const struct myco_disk_ops *ops = journal->disk->ops;
    int status = ops->open(journal->disk, walk->path, 0, &journal->file, err);
    if (status != 0) return status;
    status = ops->truncate(journal->file, walk->valid_end);
    if (status != 0) {
        return myco_err(err, status, "cannot truncate %s: %s", walk->path, myco_strerror(status));
    }
    struct myco_slice unmarked_tail = myco_buf_as_slice(&walk->unmarked_tail);
    if (unmarked_tail.size > 0)
        status = ops->write_sync(journal->file, walk->watermark_offset, unmarked_tail);
    if (status != 0) {
        return myco_err(err, status, "cannot write %s: %s", walk->path, myco_strerror(status));
    }
    journal->nonce = walk->nonce;
    journal->written_sequence = walk->sequence;
    journal->end_offset = walk->valid_end;
    journal->watermark_seq = walk->watermark_seq;
    journal->ends_with_synced_marker = walk->ends_with_watermark;
    /* If a snapshot is newer than the last record, sequences have a gap, so start a new segment. */
    journal->needs_roll = journal->last_sequence > last_sequence(journal, walk);
    journal->durable_sequence = journal->last_sequence;
    return 0;
}

static int recover_files(
    struct myco_journal *journal, struct journal_files *files, struct myco_err *err)
{
    struct segment_scan scan = {.journal = journal, .err = err};
    int status = 0;
    if (files->segment_count == 0) status = create_first_segment(journal, files, err);
    if (status == 0) status = scan_segments(&scan, files);
    if (status != 0) return status;
    uint64_t valid_end = scan.valid_end;
    journal->last_sequence = last_sequence(journal, &scan);
    status = replay_snapshots(journal, files, err);
    if (status == 0) status = myco__audit_check_snapshots(journal, scan.trimmed_seq, err);
    if (status != 0) return status;
    scan.is_replaying = true;
    status = scan_segments(&scan, files);
    if (status == 0 && scan.valid_end != valid_end)
        status = report_corruption(
            &scan, scan.valid_end, "the journal segment changed while it was being read");
    if (status == 0 && scan.unmarked_tail.failed)
        status =
            myco_err(err, MYCO_ENOMEM, "cannot read %s: %s", scan.path, myco_strerror(MYCO_ENOMEM));
    if (status == 0) status = open_last_segment(journal, &scan, err);
    myco_buf_free(&scan.unmarked_tail);
    return status;
}

int myco__journal_recover(struct myco_journal *journal, struct myco_err *err)
{
    struct journal_files files = {.journal = journal};
    char prefix[MYCO__JOURNAL_PATH_MAX];
    snprintf(prefix, sizeof(prefix), "%s/", journal->dir);
    int status = journal->disk->ops->list_blocking(journal->disk, prefix, on_listing, &files);
    if (status == 0) {
        status = recover_files(journal, &files, err);
    } else {
        myco_err(err, status, "cannot list %s: %s", prefix, myco_strerror(status));
    }
    myco_free(files.segments);
    myco_free(files.snapshots);
    myco_free(files.spill_ids);
    return status;
}
