/* Appends entries to the current segment, with one synced write at a time for all pending entries.
 *
 * After a temporary error, nothing is acknowledged. The segment is opened again and truncated to its
 * durable size, and the entries are written again from memory. Any other error fails the log. */
#include "consensus/raft/internal.h"

#include <stdio.h>

#include "base/array.h"
#include "base/fault_injection.h"
#include "base/internal_limits.h"
#include "base/mem.h"

#define RETRY_DELAY_MS 1000 /* After a temporary error. */

void myco__raft_meta_path(const struct myco_raft_log *log, char path[MYCO__RAFT_PATH_MAX])
{
    snprintf(path, MYCO__RAFT_PATH_MAX, "%s/meta", log->dir);
}

void myco__raft_segment_path(
    const struct myco_raft_log *log, uint64_t sequence, char path[MYCO__RAFT_PATH_MAX])
{
    snprintf(path, MYCO__RAFT_PATH_MAX, "%s/log-%016llx", log->dir, (unsigned long long)sequence);
}

void myco__raft_snapshot_path(
    const struct myco_raft_log *log, uint64_t index, char path[MYCO__RAFT_PATH_MAX])
{
    snprintf(path, MYCO__RAFT_PATH_MAX, "%s/snapshot-%016llx", log->dir, (unsigned long long)index);
}

struct myco__raft_io *myco__raft_io_new(struct myco_raft_log *log,
    void (*done)(struct myco_raft_log *log, int status, struct myco__raft_io *io))
{
    struct myco__raft_io *io = myco_alloc(sizeof *io);
    io->log = log;
    io->done = done;
    myco_list_append(&log->pending_ios, &io->link);
    return io;
}

void myco__raft_io_done(int status, void *data)
{
    struct myco__raft_io *io = data;
    struct myco_raft_log *log = io->log;
    if (log != NULL) {
        myco_list_remove(&io->link);
        if (log->failed == 0) io->done(log, status, io);
    }
    myco_buf_free(&io->bytes);
    myco_free(io);
}

void myco__raft_io_on_read(int status, struct myco_buf *bytes, void *data)
{
    struct myco__raft_io *io = data;
    if (status == 0) myco_buf_move(&io->bytes, bytes);
    myco__raft_io_done(status, io);
}

void myco__raft_register_segment(struct myco_raft_log *log, uint64_t sequence, uint64_t index_max)
{
    struct myco__raft_disk_state *store = &log->store;
    MYCO_ARRAY_PUSH(store->files, store->file_count, store->file_capacity,
        (struct myco__raft_segment_file){.sequence = sequence, .index_max = index_max});
}

static struct myco__raft_segment next_segment(
    const struct myco__raft_disk_state *store, uint64_t base, bool reset)
{
    struct myco__raft_segment segment = {
        .sequence = 1, .base_index = base, .obsoletes_older = reset};
    if (store->file_count > 0) {
        segment.sequence = store->files[store->file_count - 1].sequence + 1;
        segment.previous_segment_size = store->offset;
    }
    return segment;
}

/* Makes an existing file of `size` bytes the current segment. */
static int switch_segment(struct myco_raft_log *log, uint64_t sequence, uint64_t base,
    uint64_t size, struct myco_err *err)
{
    struct myco__raft_disk_state *store = &log->store;
    char path[MYCO__RAFT_PATH_MAX];
    struct myco_file *file = NULL;
    myco__raft_segment_path(log, sequence, path);
    int status = log->disk->ops->open(log->disk, path, MYCO_DISK_RESERVE, &file, err);
    if (status != 0) return status;
    myco__raft_close_file(log, &store->segment);
    store->segment = file;
    store->offset = size;
    myco__raft_register_segment(log, sequence, base);
    return 0;
}

bool myco__raft_check_write(struct myco_raft_log *log, int status, const char *operation)
{
    struct myco__raft_disk_state *store = &log->store;
    struct myco_err err;
    if (status == 0) {
        if (store->temporary_error == 0 || myco_timer_active(&store->retry_timer)) return true;
        MYCO_INFO(log->env->log, "consensus", "the consensus log can be written again", NULL);
        store->temporary_error = 0;
        return true;
    }
    myco_disk_err(&err, status, log->disk, log->dir, operation);
    if (!myco_disk_error_is_temporary(status)) {
        myco__raft_fail(log, status, "%s", err.message);
        return false;
    }
    if (store->temporary_error != status)
        MYCO_ERROR(log->env->log, "consensus",
            "this node cannot store cluster changes, and retries every second", "error=\"%s\"",
            err.message);
    store->temporary_error = status;
    if (!myco_timer_active(&store->retry_timer))
        myco_timer_start(&store->retry_timer, RETRY_DELAY_MS, 0);
    return false;
}

int myco_raft_log_disk_error(const struct myco_raft_log *log)
{
    return log->store.temporary_error;
}

static void on_write_retry_timer(void *data)
{
    struct myco_raft_log *log = data;
    myco__tail_resume(log);
    myco__raft_retry_vote_write(log);
    myco__raft_install_continue(log);
    myco__raft_flush_log_to_disk(log);
}

void myco__raft_log_writer_init(struct myco_raft_log *log)
{
    myco_timer_init(&log->store.retry_timer, log->env, on_write_retry_timer, log);
    myco_timer_init(&log->store.progress_timer, log->env, myco__raft_record_progress, log);
}

static void on_segment_created(struct myco_raft_log *log, int status, struct myco__raft_io *io)
{
    log->store.is_busy = false;
    if (status == 0)
        status = switch_segment(log, io->to, io->index, MYCO__RAFT_SEGMENT_HEADER_SIZE, NULL);
    if (!myco__raft_check_write(log, status, "create a segment of the consensus log")) {
        log->install.stage = MYCO__RAFT_INSTALL_WAIT;
        return;
    }
    myco__raft_install_continue(log);
    myco__raft_flush_log_to_disk(log);
}

/* Opens the current segment again, because a file whose sync has failed rejects all writes. */
static int reopen_segment(struct myco_raft_log *log)
{
    struct myco__raft_disk_state *store = &log->store;
    char path[MYCO__RAFT_PATH_MAX];
    struct myco_file *file;
    myco__raft_segment_path(log, store->files[store->file_count - 1].sequence, path);
    int status = log->disk->ops->open(log->disk, path, MYCO_DISK_RESERVE, &file, NULL);
    if (status != 0) return status;
    log->disk->ops->close(store->segment);
    store->segment = file;
    return 0;
}

/* Removes a partial write from the current segment: no earlier segment may end in one. */
static bool truncate_torn_tail(struct myco_raft_log *log)
{
    struct myco__raft_disk_state *store = &log->store;
    if (!store->has_torn_tail) return true;
    int status = reopen_segment(log);
    if (status == 0) status = log->disk->ops->truncate(store->segment, store->offset);
    store->has_torn_tail = status != 0;
    return status == 0 || myco__raft_check_write(log, status, "truncate the consensus log");
}

void myco__raft_roll_segment(struct myco_raft_log *log, uint64_t base, bool reset)
{
    if (!truncate_torn_tail(log)) {
        log->install.stage = MYCO__RAFT_INSTALL_WAIT;
        return;
    }
    struct myco__raft_segment segment = next_segment(&log->store, base, reset);
    struct myco__raft_io *io = myco__raft_io_new(log, on_segment_created);
    io->to = segment.sequence;
    io->index = base;
    log->store.is_busy = true;
    myco__raft_segment_write(&io->bytes, &segment);
    char path[MYCO__RAFT_PATH_MAX];
    myco__raft_segment_path(log, segment.sequence, path);
    log->disk->ops->put(log->disk, path, myco_buf_as_slice(&io->bytes), 0, myco__raft_io_done, io);
}

int myco__raft_write_segment_sync(
    struct myco_raft_log *log, uint64_t base, bool reset, struct myco_err *err)
{
    struct myco__raft_segment segment = next_segment(&log->store, base, reset);
    struct myco_buf bytes = {0};
    myco__raft_segment_write(&bytes, &segment);
    uint64_t last_index = myco__raft_cache_last(&log->cache);
    for (uint64_t index = base + 1; index <= last_index; index++)
        myco__raft_record_write(&bytes, index, myco__raft_cache_at(&log->cache, index), 0);
    int status = bytes.failed ? MYCO_ENOMEM : 0;
    char path[MYCO__RAFT_PATH_MAX];
    myco__raft_segment_path(log, segment.sequence, path);
    if (status == 0)
        status = log->disk->ops->put_blocking(log->disk, path, myco_buf_as_slice(&bytes), 0);
    if (status != 0) myco_err(err, status, "cannot write %s: %s", path, myco_strerror(status));
    if (status == 0) status = switch_segment(log, segment.sequence, last_index, bytes.size, err);
    myco_buf_free(&bytes);
    log->store.next_index = last_index + 1;
    return status;
}

void myco__raft_store_on_entries_changed(struct myco_raft_log *log, uint64_t from)
{
    struct myco__raft_disk_state *store = &log->store;
    if (store->next_index > from) store->next_index = from;
    /* Excludes the replaced entries from the write in flight. If they were reported as persisted,
     * libraft would acknowledge their replacements before those are on disk. */
    if (store->write_last >= from) store->write_last = from - 1;
}

static void on_entries_written(struct myco_raft_log *log, int status, struct myco__raft_io *io)
{
    struct myco__raft_disk_state *store = &log->store;
    store->is_busy = false;
    if (!myco__raft_check_write(log, status, "append to the consensus log")) {
        store->has_torn_tail = true;
        if (store->write_last >= store->write_first) store->next_index = store->write_first;
        return;
    }
    store->offset += io->bytes.size;
    myco__raft_record_progress(log);
    if (store->write_last >= store->write_first) {
        struct raft_event event = {
            .type = RAFT_PERSISTED_ENTRIES, .persisted_entries = {.index = store->write_last}};
        myco__raft_fail_on_error(log, myco__raft_step(log, &event),
            "cannot notify the Raft library that log entries were written to disk");
    }
    myco__raft_install_continue(log);
    myco__raft_after_step(log);
}

static void write_batch(struct myco_raft_log *log)
{
    struct myco__raft_disk_state *store = &log->store;
    struct myco__raft_io *io = myco__raft_io_new(log, on_entries_written);
    uint64_t index = store->next_index, last = myco__raft_cache_last(&log->cache);
    size_t body_bytes = 0;
    for (; index <= last; index++) {
        const struct myco__raft_entry *entry = myco__raft_cache_at(&log->cache, index);
        if (body_bytes > 0 && MYCO_OVER_LIMIT(RAFT_WRITE_BYTES, body_bytes + entry->body_size))
            break;
        body_bytes += entry->body_size;
        myco__raft_record_write(&io->bytes, index, entry, store->offset);
    }
    store->write_first = store->next_index;
    store->write_last = index - 1;
    store->next_index = index;
    store->write_start_ms = log->now_ms;
    store->is_busy = true;
    struct myco__raft_segment_file *segment = &store->files[store->file_count - 1];
    if (segment->index_max < store->write_last) segment->index_max = store->write_last;
    if (io->bytes.failed || MYCO_FAULT("consensus.append")) {
        myco__raft_io_done(io->bytes.failed ? MYCO_ENOMEM : MYCO_EIO, io);
        return;
    }
    log->disk->ops->write(
        store->segment, store->offset, myco_buf_as_slice(&io->bytes), true, myco__raft_io_done, io);
}

void myco__raft_flush_log_to_disk(struct myco_raft_log *log)
{
    struct myco__raft_disk_state *store = &log->store;
    if (log->failed != 0 || store->is_busy || log->install.active || log->vote.is_writing) return;
    if (myco_timer_active(&store->retry_timer)) return;
    if (store->next_index > myco__raft_cache_last(&log->cache)) return;
    if (!truncate_torn_tail(log)) return;
    if (store->segment == NULL || MYCO_AT_LIMIT(RAFT_SEGMENT_BYTES, store->offset))
        myco__raft_roll_segment(log, store->next_index - 1, false);
    else
        write_batch(log);
}

/* A file that cannot be deleted stays first in the queue, because deleting a later segment would
 * leave a gap, which is corruption. It only wastes space, so the next deletion retries it. Only the
 * installation of a snapshot must wait for it. */
static void on_file_deleted(struct myco_raft_log *log, int status, struct myco__raft_io *io)
{
    struct myco__raft_disk_state *store = &log->store;
    (void)io;
    store->is_deleting_obsolete_files = false;
    if (log->install.active && log->install.stage == MYCO__RAFT_INSTALL_DELETE)
        /* The call itself schedules a retry or fails the log. */
        (void)myco__raft_check_write(log, status, "delete an obsolete file of the consensus log");
    else if (status != 0)
        MYCO_WARN(log->env->log, "consensus", "cannot delete an obsolete file of the consensus log",
            "file=%s error=%s", store->obsolete[0], myco_errname(status));
    if (status != 0) return;
    MYCO_ARRAY_REMOVE(store->obsolete, store->obsolete_count, 0, 1);
    myco__raft_delete_next_file(log);
    myco__raft_install_continue(log);
}

void myco__raft_delete_next_file(struct myco_raft_log *log)
{
    struct myco__raft_disk_state *store = &log->store;
    if (store->is_deleting_obsolete_files || store->obsolete_count == 0) return;
    store->is_deleting_obsolete_files = true;
    log->disk->ops->del(
        log->disk, store->obsolete[0], myco__raft_io_done, myco__raft_io_new(log, on_file_deleted));
}

void myco__raft_queue_delete(struct myco_raft_log *log, const char *path)
{
    struct myco__raft_disk_state *store = &log->store;
    if (log->is_recovering) return; /* The next startup finds the file again. */
    store->obsolete =
        myco_realloc(store->obsolete, (store->obsolete_count + 1) * sizeof *store->obsolete);
    snprintf(store->obsolete[store->obsolete_count++], MYCO__RAFT_PATH_MAX, "%s", path);
    myco__raft_delete_next_file(log);
}

void myco__raft_delete_segments(struct myco_raft_log *log, uint64_t max_index)
{
    struct myco__raft_disk_state *store = &log->store;
    size_t drop_count = 0;
    while (drop_count + 1 < store->file_count && store->files[drop_count].index_max <= max_index)
        drop_count++;
    for (size_t i = 0; i < drop_count; i++) {
        char path[MYCO__RAFT_PATH_MAX];
        myco__raft_segment_path(log, store->files[i].sequence, path);
        myco__raft_queue_delete(log, path);
    }
    MYCO_ARRAY_REMOVE(store->files, store->file_count, 0, drop_count);
}

void myco__raft_close_file(struct myco_raft_log *log, struct myco_file **file)
{
    if (*file != NULL) log->disk->ops->close(*file);
    *file = NULL;
}

void myco__raft_close_log_files(struct myco_raft_log *log)
{
    struct myco__raft_disk_state *store = &log->store;
    myco__raft_close_file(log, &store->segment);
    myco__raft_close_file(log, &store->meta);
    myco_free(store->files);
    myco_free(store->obsolete);
    *store = (struct myco__raft_disk_state){0};
}
