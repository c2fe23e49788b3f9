/* A node's write-ahead log. All shards append to the same journal, so one group commit makes the
 * records of many shards durable. Each shard is a "stream" of records in it. Segment files have a
 * fixed size, and each record has a length and a CRC32C. A "watermark" record follows each commit.
 * Damage after the last watermark is an unfinished write, and is truncated with a warning; damage
 * before it is ECORRUPT. Snapshots, one file per stream, allow old segments to be deleted. */
#pragma once

#include "env/disk.h"
#include "env/env.h"

struct myco_journal;

/* Receives the next part of a snapshot. The snapshot's checksum has not been verified yet. */
typedef int (*myco_snapshot_part_cb)(
    uint64_t stream, struct myco_slice part, bool first, bool last, void *data);

struct myco_journal_options {
    struct myco_disk *disk;
    struct myco_env *env;
    const char *dir;          /* Relative to the disk's root, for example "journal". */
    uint64_t segment_size;    /* 0 means 16 MiB. */
    uint64_t queued_size_max; /* More unwritten bytes cause EFULL. 0 means 64 MiB. */
    /* If set, this callback replays large snapshots in parts, in place of on_snapshot. */
    myco_snapshot_part_cb on_snapshot_part;
    bool is_audited; /* Detect lost records (journal_loss_check.h). Only one journal per disk. */
    bool must_exist; /* The disk was in use before, so a missing journal is a lost one. */
};

struct myco_journal_events {
    /* Recovery replays each stream's snapshot, if any, and then its later records in order, each
     * with the `position` that it was written with. An error makes myco_journal_open() fail. */
    int (*on_snapshot)(uint64_t stream, uint64_t position, struct myco_slice bytes, void *data);
    int (*on_record)(
        uint64_t stream, uint64_t position, uint8_t kind, struct myco_slice bytes, void *data);
    /* Everything up to and including `sequence` is on disk. */
    void (*on_durable)(uint64_t sequence, void *data);
    /* A disk write failed, so appends since the last on_durable are not durable. After a
     * temporary error (see env/disk.h), the journal retries every second and calls on_durable when
     * it succeeds. Other errors are permanent. */
    void (*on_failed)(int status, void *data);
    /* Requests a snapshot of a shard, because its records keep a segment older than the newest four
     * from being deleted. It is called at most once per second for each shard. */
    void (*on_snapshot_wanted)(uint64_t stream, void *data);
    void *data;
};

/* Opens and replays the journal, blocking until that is done. The caller must close *journal. An
 * ECORRUPT error names the file and offset. */
int myco_journal_open(const struct myco_journal_options *options,
    const struct myco_journal_events *events, struct myco_journal **journal, struct myco_err *err);
/* Appends a copy of a record, and sets *sequence to its increasing, nonzero number. The commit
 * starts within a few loop iterations, or after the one in flight. `kind` must be below 254. Fails
 * with EFULL, ETOOBIG (over 64 MiB), ENOMEM, EIO (permanent), ECLOSED, and while a failed write
 * is retried, with ENOSPC if the disk is full, or else with EUNAVAILABLE. */
int myco_journal_append(struct myco_journal *journal, uint64_t stream, uint64_t position,
    uint8_t kind, struct myco_slice bytes, uint64_t *sequence);
/* Replaces a stream's snapshot incrementally. It covers the records that were appended before it
 * began. End or cancel it before the journal is closed or the stream is dropped. `size` is an
 * estimate, which is used to reserve memory. myco_journal_snapshot_add() copies its bytes. After an
 * error, the old snapshot stays valid. */
struct myco_journal_job;
struct myco_journal_job *myco_journal_snapshot_begin(
    struct myco_journal *journal, uint64_t stream, uint64_t position, size_t size);
void myco_journal_snapshot_add(struct myco_journal_job *job, struct myco_slice bytes);
/* To avoid a copy, append to the returned buffer and then call
 * myco_journal_snapshot_on_bytes_added(). */
struct myco_buf *myco_journal_snapshot_buffer(struct myco_journal_job *job);
void myco_journal_snapshot_on_bytes_added(struct myco_journal_job *job);
/* Returns true if the caller should wait for the disk before adding to `job` (or, if NULL, before
 * beginning a snapshot). Waiting limits the buffered data to a few MiB. */
bool myco_journal_snapshot_must_wait(
    const struct myco_journal *journal, const struct myco_journal_job *job);
/* Makes the snapshot also cover the records that were appended since it began. */
void myco_journal_snapshot_cover_new_records(struct myco_journal_job *job, uint64_t position);
void myco_journal_snapshot_end(struct myco_journal_job *job, myco_disk_cb done, void *data);
void myco_journal_snapshot_cancel(struct myco_journal_job *job);
/* Deletes the snapshot of `stream` (a shard), and allows deleting segments with its records. */
void myco_journal_drop_stream(struct myco_journal *journal, uint64_t stream);
/* Estimates the bytes of segments that cannot be deleted until the stream has a new snapshot. */
uint64_t myco_journal_pinned_bytes(const struct myco_journal *journal, uint64_t stream);
uint64_t myco_journal_durable_sequence(const struct myco_journal *journal);
uint64_t myco_journal_appended_bytes(const struct myco_journal *journal); /* Since it was opened. */
bool myco_journal_is_idle(const struct myco_journal *journal);
/* Commits the appended records and finishes the snapshots, without waiting for a full disk. Then
 * frees the journal and calls `done`. No other call is allowed afterwards. */
void myco_journal_close(struct myco_journal *journal, void (*done)(void *data), void *data);
/* Like myco_journal_close(), but reports no more events, so that their receiver can be freed. */
void myco_journal_abandon(struct myco_journal *journal, void (*done)(void *data), void *data);
/* Lets a closing journal finish without calling `done`. */
void myco_journal_cancel_close_callback(struct myco_journal *journal);
