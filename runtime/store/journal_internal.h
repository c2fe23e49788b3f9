/* Private state of the journal. journal_format.c encodes its files, journal_recover.c reads them at
 * startup, journal.c writes batches, journal_segment.c rolls and deletes segments, and
 * journal_snapshot.c manages snapshots. */
#pragma once

#include "base/list.h"
#include "base/map.h"
#include "store/journal.h"
#include "store/journal_format.h"

#define MYCO__JOURNAL_PATH_MAX 256

/* Records that are written and synced together (group commit). */
struct myco__batch {
    struct myco_list link;
    bool is_writing; /* Nothing may be added while this is set. */
    uint64_t first_sequence, last_sequence;
    struct myco_buf bytes; /* Space for a "durable up to here" marker, then the records. */
};

struct myco__segment {
    struct myco_list link;
    uint64_t first_sequence, last_sequence; /* last_sequence < first_sequence while it is empty. */
    bool is_damaged;
};

enum myco__journal_job_kind { MYCO__JOB_SNAPSHOT, MYCO__JOB_DROP };

/* A task that writes or deletes a shard's snapshot file. The tasks of one shard run in order. */
struct myco_journal_job {
    struct myco_list link; /* In the stream's `jobs`. */
    enum myco__journal_job_kind kind;
    struct myco_journal *journal;
    struct myco__journal_stream *stream;
    uint64_t position;
    uint64_t covered_sequence; /* The snapshot replaces the records up to this one. */
    /* The shard's first record after `covered_sequence`, or 0. */
    uint64_t first_sequence_after_snapshot;
    struct myco_buf file_bytes;
    uint32_t crc;     /* The CRC of the snapshot's bytes so far. */
    size_t crc_size;  /* How many bytes of `file_bytes` the CRC covers. */
    bool is_complete; /* No more bytes will be added. */
    bool started, awaits_retry;
    struct myco__spill_file *spill; /* Temporary file, or NULL while it all fits in `file`. */
    uint64_t spilled_size;          /* The bytes moved from `file_bytes` to the temporary file. */
    bool is_cancelled; /* The job is cancelled, and only waits for its temporary file's removal. */
    myco_disk_cb on_done;
    void *data;
};

struct myco__journal_stream {
    uint64_t id;
    uint64_t last_sequence; /* The last record that was appended or is covered by its snapshot. */
    uint64_t oldest_needed; /* The first record after its snapshot, which must be kept; or 0. */
    uint64_t covered_sequence;      /* The last record that its snapshot file covers, or 0. */
    uint64_t snapshot_requested_ns; /* When a snapshot was last requested. */
    uint64_t snapshot_serial; /* Changes whenever the snapshot file may have. 0 without a file. */
    bool is_snapshot_damaged;
    struct myco_list jobs;
    struct myco_list busy_streams_link; /* In the journal's `busy_streams`, while it has jobs. */
};

/* The operation in flight on the segment file. There is at most one. */
enum myco__journal_state {
    MYCO__JOURNAL_IDLE,
    MYCO__JOURNAL_WRITING,  /* Writing a batch. */
    MYCO__JOURNAL_MARKING,  /* Writing only a note of how far the journal is durable; no sync. */
    MYCO__JOURNAL_SEALING,  /* Writing and syncing the marker that ends a segment. */
    MYCO__JOURNAL_CREATING, /* Creating the next segment. */
    MYCO__JOURNAL_WAITING,  /* Waiting to retry after a temporary error. */
    MYCO__JOURNAL_FAILED,
};

/* The state for detecting lost journal files and records (journal_loss_check.c). */
struct myco__journal_loss_check {
    bool enabled, must_exist;
    bool was_deleted; /* The journal existed before, but no segment was found. */
    bool incomplete, is_clearing;
    bool is_marker_unsaved; /* The file "incomplete" must be written before any further record. */
    uint64_t complete_sequence; /* `incomplete` ends once records before this are durable; or 0. */
    struct myco_file *file;     /* The file "progress", which stores the last durable sequence. */
    struct myco_buf file_bytes;
    uint64_t saved_durable_sequence; /* The sequence number stored in the file "progress". */
    bool is_write_in_flight;
    struct myco_timer pause_timer;
    bool uses_inventory, has_inventory;
    uint64_t trimmed_seq, trim_target; /* Deletable up to here: saved value; value being saved. */
};

struct myco_journal {
    struct myco_disk *disk;
    struct myco_env *env;
    struct myco_journal_events events;
    char dir[MYCO__JOURNAL_PATH_MAX / 2];
    uint64_t segment_size;
    size_t queued_size_max;

    uint64_t last_sequence;    /* The sequence number of the last appended record. */
    uint64_t durable_sequence; /* The last sequence that is on disk. */
    struct myco_list batches;  /* The first may be in flight, and the last is being filled. */
    struct myco__batch *spare_batch;
    size_t queued_size; /* The bytes of the records in `batches`. */

    enum myco__journal_state state;
    int temporary_error;    /* Set by a failed write, until a record next becomes durable. */
    struct myco_file *file; /* The last segment, or NULL if it must be reopened. */
    uint64_t end_offset;    /* The end of the successfully written data in `file`. */
    uint64_t bytes_being_written;
    uint64_t zero_filled_end; /* The file has been extended with zeros up to this offset. */
    void *zero_fill;          /* zero_fill_size zero bytes, or NULL after writing them failed. */
    size_t zero_fill_size;
    uint64_t written_sequence; /* The sequence number of the last record written to a segment. */
    uint64_t watermark_seq;    /* The last sequence that a watermark record has declared durable. */
    bool ends_with_synced_marker; /* The segment ends with a synced watermark record. */
    bool needs_roll; /* Start a new segment before the next batch, even if this is not full. */
    uint32_t nonce, next_nonce;
    uint64_t next_segment_first_sequence;
    struct myco_buf marker_buf; /* The watermark or segment header that is being written. */

    struct myco_list segments; /* Oldest first. Never empty. */
    bool is_trimming;
    uint64_t total_appended_bytes; /* Bytes of all records since the journal was opened. */

    uint64_t spill_file_counter; /* Numbers the temporary files. */
    uint64_t last_snapshot_serial;
    myco_snapshot_part_cb on_snapshot_part;
    struct myco_map streams; /* By id. */
    struct myco_list busy_streams;
    unsigned running_jobs;
    int last_job_status; /* Keeps a repeated error out of the log. */

    struct myco__journal_loss_check loss_check;

    /* The wait for further records: the last one seen, the deadline, and the iterations so far. */
    uint64_t gathered_sequence, gather_end_ns;
    unsigned gather_count;
    struct myco_deferred deferred_work;
    struct myco_timer watermark_timer, retry_timer;
    bool is_closing;
    void (*on_closed)(void *data);
    void *closed_data;
};

/* Implemented in journal.c. */
void myco__journal_schedule_writes(
    struct myco_journal *journal); /* Queues its work on the event loop. */
/* Retries failed deletions and snapshot jobs within a second. */
void myco__journal_retry_later(struct myco_journal *journal);
void myco__journal_fail_write(struct myco_journal *journal, int status);
/* Numbers and queues a record. Can fail with ENOMEM, unless the record deletes a shard's data. */
int myco__journal_enqueue(struct myco_journal *journal, struct myco__log_record *record);

/* The journal's segment files (journal_segment.c). */
const char *myco__segment_path(
    const struct myco_journal *journal, uint64_t first, char path[MYCO__JOURNAL_PATH_MAX]);
struct myco__segment *myco__segment_add(struct myco_journal *journal, uint64_t first);
struct myco__segment *myco__segment_last(const struct myco_journal *journal);
void myco__segment_header_make(
    struct myco_journal *journal, uint64_t first, uint64_t previous, struct myco_buf *buf);
void myco__segment_close(struct myco_journal *journal);
/* Extends the file with zeros, if needed, before a write that will end at `end`. */
void myco__segment_preallocate(struct myco_journal *journal, uint64_t end);
int myco__segment_reopen_and_truncate(
    struct myco_journal *journal); /* Truncates the file to `end_offset`. */
/* Writes a marker record that states what is durable. With `sync`, the marker ends the segment. */
void myco__segment_write_watermark(struct myco_journal *journal, bool sync);
void myco__segment_roll(struct myco_journal *journal, uint64_t first);
void myco__journal_delete_obsolete_segments(struct myco_journal *journal);
/* Returns the sequence number below which snapshots should replace journal records, or 0. */
uint64_t myco__segments_compaction_sequence(const struct myco_journal *journal);
void myco__segments_free(struct myco_journal *journal);

/* journal_snapshot.c */
const char *myco__spill_path(
    const struct myco_journal *journal, uint64_t number, char path[MYCO__JOURNAL_PATH_MAX]);
const char *myco__snapshot_path(
    const struct myco_journal *journal, uint64_t stream, char path[MYCO__JOURNAL_PATH_MAX]);
/* Returns the stream, creating it if necessary. */
struct myco__journal_stream *myco__stream_get(struct myco_journal *journal, uint64_t id);
void myco__stream_note_append(struct myco_journal *journal, uint64_t id, uint64_t sequence);
uint64_t myco__streams_oldest_needed_sequence(
    const struct myco_journal *journal); /* UINT64_MAX if no record is needed. */
void myco__journal_start_jobs(struct myco_journal *journal);
void myco__streams_retry_jobs(struct myco_journal *journal);
void myco__streams_request_snapshots(struct myco_journal *journal, uint64_t before);
void myco__journal_streams_free(struct myco_journal *journal);

int myco__journal_recover(struct myco_journal *journal, struct myco_err *err);
int myco__journal_read_file(
    struct myco_journal *journal, const char *path, struct myco_buf *bytes, struct myco_err *err);

/* Detection of lost journal files and records (journal_loss_check.c). */
void myco__audit_init(struct myco_journal *journal, const struct myco_journal_options *options);
/* Checks that no snapshot is missing or outdated, given that records up to `trimmed` are gone. */
int myco__audit_check_snapshots(
    struct myco_journal *journal, uint64_t trimmed, struct myco_err *err);
int myco__loss_check_open(struct myco_journal *journal, struct myco_err *err); /* After recovery. */
/* Returns whether records up to `sequence` may be deleted yet. If not, saves the snapshot list. */
bool myco__loss_check_allows_trim(struct myco_journal *journal, uint64_t sequence);
int myco__loss_check_save_marker(struct myco_journal *journal); /* Returns 0 if it is saved. */
void myco__loss_check_write_files(struct myco_journal *journal);
bool myco__loss_check_is_idle(const struct myco_journal *journal);
void myco__loss_check_free(struct myco_journal *journal);
