/* Three small files record what the journal must contain.
 *
 *   progress           u64 sequence, u32 CRC32C
 *   incomplete         empty
 *   DIR/inventory      u64 trimmed, then for each snapshot: u64 stream, u64 covered; u32 CRC32C
 *
 * `progress` follows the last watermark. It is written after the watermark and never synced, so
 * it can lag or be torn, but it cannot be ahead of an intact journal. A journal that ends before it
 * has lost its newest records. What remains is a valid prefix, so the journal opens, and
 * `incomplete` exists until the owner has repaired it. Both files are outside the journal's
 * directory, so that they survive when that directory is deleted or replaced.
 *
 * `inventory` is written before a segment is deleted. It lists the snapshots that replace the
 * records up to `trimmed`. A missing or older snapshot, or a missing oldest segment, leaves a hole
 * in the middle of a stream. No position of that stream can be trusted, so opening fails with
 * ECORRUPT. */
#include "store/journal_loss_check.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/err.h"
#include "base/hash.h"
#include "store/journal_internal.h"

#define PROGRESS_FILE_PATH "progress"
#define INCOMPLETE_MARKER  "incomplete"
#define PROGRESS_FILE_WRITE_INTERVAL_MS                                                            \
    50 /* The shortest interval between writes of the progress file. */
#define CRC_SIZE 4

static void append_crc(struct myco_buf *bytes)
{
    myco_buf_u32(bytes, myco_crc32c(0, bytes->data, bytes->size));
}

/* Returns a reader of the bytes before the checksum. It is `failed` if the checksum is wrong. */
static struct myco_reader crc_checked_reader(const struct myco_buf *bytes)
{
    size_t body_size = bytes->size < CRC_SIZE ? 0 : bytes->size - CRC_SIZE;
    struct myco_reader body = myco_reader(bytes->data, body_size);
    struct myco_reader crc =
        myco_reader(body_size ? bytes->data + body_size : NULL, body_size ? CRC_SIZE : 0);
    body.failed = body_size == 0 || myco_read_u32(&crc) != myco_crc32c(0, bytes->data, body_size);
    return body;
}

bool myco_journal_is_incomplete(const struct myco_journal *journal)
{
    return journal->loss_check.incomplete;
}

int myco__loss_check_save_marker(struct myco_journal *journal)
{
    struct myco_disk *disk = journal->disk;
    if (!journal->loss_check.is_marker_unsaved) return 0;
    int status = disk->ops->put_blocking(disk, INCOMPLETE_MARKER, myco_bytes("", 0), 0);
    journal->loss_check.is_marker_unsaved = status != 0;
    return status;
}

int myco_journal_mark_incomplete(struct myco_journal *journal)
{
    struct myco__journal_loss_check *audit = &journal->loss_check;
    audit->complete_sequence = 0;
    if (!audit->incomplete || audit->is_clearing) audit->is_marker_unsaved = true;
    audit->incomplete = true;
    return myco__loss_check_save_marker(journal);
}

void myco_journal_clear_incomplete_mark(struct myco_journal *journal)
{
    if (!journal->loss_check.incomplete) return;
    journal->loss_check.complete_sequence = journal->last_sequence + 1;
    myco__journal_schedule_writes(journal);
}

/* A failure to delete the file `incomplete` is harmless: the next start only does extra checks. */
static void on_incomplete_file_deleted(int status, void *data)
{
    struct myco_journal *journal = data;
    (void)status;
    journal->loss_check.is_clearing = false;
    if (journal->loss_check.complete_sequence != 0)
        journal->loss_check.incomplete = journal->loss_check.is_marker_unsaved = false;
    journal->loss_check.complete_sequence = 0;
    myco__journal_schedule_writes(journal);
}

/* Ignores errors: an outdated or half-written file is safe, and the next commit rewrites it. */
static void on_progress_written(int status, void *data)
{
    struct myco_journal *journal = data;
    (void)status;
    journal->loss_check.is_write_in_flight = false;
    myco__journal_schedule_writes(journal);
}

static void on_progress_pause_end(void *data)
{
    myco__journal_schedule_writes(data);
}

void myco__loss_check_write_files(struct myco_journal *journal)
{
    struct myco__journal_loss_check *audit = &journal->loss_check;
    const struct myco_disk_ops *ops = journal->disk->ops;
    if (audit->complete_sequence != 0 &&
        journal->durable_sequence + 1 >= audit->complete_sequence && !audit->is_clearing) {
        audit->is_clearing = true;
        ops->del(journal->disk, INCOMPLETE_MARKER, on_incomplete_file_deleted, journal);
    }
    if (audit->file == NULL || audit->is_write_in_flight ||
        audit->saved_durable_sequence == journal->watermark_seq)
        return;
    if (myco_timer_active(&audit->pause_timer) && !journal->is_closing) return;
    audit->saved_durable_sequence = journal->watermark_seq;
    myco_buf_clear(&audit->file_bytes);
    myco_buf_u64(&audit->file_bytes, audit->saved_durable_sequence);
    append_crc(&audit->file_bytes);
    audit->is_write_in_flight = true;
    myco_timer_start(&audit->pause_timer, PROGRESS_FILE_WRITE_INTERVAL_MS, 0);
    ops->write(
        audit->file, 0, myco_buf_as_slice(&audit->file_bytes), false, on_progress_written, journal);
}

int myco__loss_check_open(struct myco_journal *journal, struct myco_err *err)
{
    struct myco__journal_loss_check *audit = &journal->loss_check;
    struct myco_disk *disk = journal->disk;
    if (!audit->enabled) return 0;
    int status = myco__journal_read_file(journal, INCOMPLETE_MARKER, &audit->file_bytes, err);
    audit->incomplete = status == 0;
    if (status == 0 || status == MYCO_ENOTFOUND)
        status = myco__journal_read_file(journal, PROGRESS_FILE_PATH, &audit->file_bytes, err);
    if (status != 0 && status != MYCO_ENOTFOUND) return status;
    struct myco_reader in = crc_checked_reader(&audit->file_bytes);
    uint64_t sequence = myco_read_u64(&in);
    audit->saved_durable_sequence = status == 0 && myco_read_done(&in) ? sequence : 0;
    if (audit->saved_durable_sequence > journal->written_sequence || audit->was_deleted) {
        MYCO_ERROR(journal->env->log, "journal",
            "the journal has lost records: it was truncated, deleted or replaced by an older one. "
            "This node's shards will be repaired from other replicas before they serve requests",
            "last_record=%" PRIu64 " expected=%" PRIu64, journal->written_sequence,
            audit->saved_durable_sequence);
        status = myco_journal_mark_incomplete(journal);
        if (status != 0)
            return myco_err(err, status, "create " INCOMPLETE_MARKER ": %s", myco_strerror(status));
    }
    return disk->ops->open(disk, PROGRESS_FILE_PATH, MYCO_DISK_CREATE, &audit->file, err);
}

static const char *inventory_path(
    const struct myco_journal *journal, char path[MYCO__JOURNAL_PATH_MAX])
{
    snprintf(path, MYCO__JOURNAL_PATH_MAX, "%s/inventory", journal->dir);
    return path;
}

/* Checks that each listed snapshot is on disk and recent enough, unless its shard was deleted. */
static int check_snapshots(struct myco_journal *journal, struct myco_reader *in, uint64_t trimmed,
    const char *path, struct myco_err *err)
{
    char snapshot_path[MYCO__JOURNAL_PATH_MAX];
    journal->loss_check.trimmed_seq = myco_read_u64(in);
    if (!in->failed && trimmed > journal->loss_check.trimmed_seq)
        return myco_err(err, MYCO_ECORRUPT,
            "journal %s: the segment with record %" PRIu64 " is missing", journal->dir, trimmed);
    while (!in->failed && myco_read_left(in) > 0) {
        uint64_t id = myco_read_u64(in), covered_sequence = myco_read_u64(in);
        const struct myco__journal_stream *stream = myco_map_get(&journal->streams, id);
        uint64_t found = stream != NULL ? stream->last_sequence : 0;
        if (in->failed || found >= covered_sequence || found >= trimmed) continue;
        return myco_err(err, MYCO_ECORRUPT, "%s: the snapshot is %s",
            myco__snapshot_path(journal, id, snapshot_path),
            found == 0 ? "missing" : "older than the version that the journal requires");
    }
    if (!in->failed) return 0;
    return myco_err(err, MYCO_ECORRUPT, "%s: corrupted at offset 0: wrong size", path);
}

int myco__audit_check_snapshots(
    struct myco_journal *journal, uint64_t trimmed, struct myco_err *err)
{
    char path[MYCO__JOURNAL_PATH_MAX];
    struct myco_buf bytes = {0};
    journal->loss_check.trimmed_seq = trimmed;
    if (!journal->loss_check.enabled) return 0;
    int status = myco__journal_read_file(journal, inventory_path(journal, path), &bytes, err);
    journal->loss_check.uses_inventory = journal->loss_check.has_inventory = status == 0;
    struct myco_reader in = crc_checked_reader(&bytes);
    if (status == 0 && in.failed) {
        journal->loss_check.has_inventory = false;
        MYCO_WARN(journal->env->log, "journal",
            "the list of snapshots is corrupted, and will be written again", "file=%s", path);
    } else if (status == 0) {
        status = check_snapshots(journal, &in, trimmed, path, err);
    }
    myco_buf_free(&bytes);
    return status == MYCO_ENOTFOUND ? 0 : status;
}

/* Resumes deleting segments. After a failure, the retry writes the snapshot list again. */
static void on_inventory_written(int status, void *data)
{
    struct myco_journal *journal = data;
    journal->is_trimming = false;
    if (status == 0) {
        journal->loss_check.trimmed_seq = journal->loss_check.trim_target;
        journal->loss_check.has_inventory = true;
        myco__journal_delete_obsolete_segments(journal);
    } else {
        myco__journal_retry_later(journal);
    }
    myco__journal_schedule_writes(journal);
}

bool myco__loss_check_allows_trim(struct myco_journal *journal, uint64_t sequence)
{
    struct myco__journal_loss_check *audit = &journal->loss_check;
    char path[MYCO__JOURNAL_PATH_MAX];
    struct myco_buf bytes = {0};
    if (audit->has_inventory && sequence <= audit->trimmed_seq) return true;
    audit->trim_target = sequence > audit->trimmed_seq ? sequence : audit->trimmed_seq;
    if (!audit->uses_inventory) {
        audit->trimmed_seq = audit->trim_target; /* The first inventory must include this trim. */
        return true;
    }
    myco_buf_u64(&bytes, audit->trim_target);
    MYCO_MAP_EACH (struct myco__journal_stream, stream, &journal->streams) {
        if (stream->covered_sequence == 0) continue;
        myco_buf_u64(&bytes, stream->id);
        myco_buf_u64(&bytes, stream->covered_sequence);
    }
    append_crc(&bytes);
    journal->is_trimming = !bytes.failed;
    if (journal->is_trimming)
        myco_disk_put_buf(
            journal->disk, inventory_path(journal, path), &bytes, 0, on_inventory_written, journal);
    myco_buf_free(&bytes);
    return false;
}

void myco_journal_enable_file_inventory(struct myco_journal *journal)
{
    if (!journal->loss_check.enabled || journal->loss_check.uses_inventory) return;
    journal->loss_check.uses_inventory = true;
    myco__journal_delete_obsolete_segments(journal);
}

void myco__audit_init(struct myco_journal *journal, const struct myco_journal_options *options)
{
    journal->loss_check.enabled = options->is_audited;
    journal->loss_check.must_exist = options->must_exist;
    myco_timer_init(&journal->loss_check.pause_timer, journal->env, on_progress_pause_end, journal);
}

bool myco__loss_check_is_idle(const struct myco_journal *journal)
{
    return !journal->loss_check.is_write_in_flight && !journal->loss_check.is_clearing;
}

void myco__loss_check_free(struct myco_journal *journal)
{
    myco_timer_stop(&journal->loss_check.pause_timer);
    if (journal->loss_check.file != NULL) journal->disk->ops->close(journal->loss_check.file);
    myco_buf_free(&journal->loss_check.file_bytes);
}
