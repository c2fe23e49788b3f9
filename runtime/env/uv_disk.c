/* A disk whose asynchronous calls are jobs on a thread pool. env/disk.h describes the operations.
 *
 * A file's writes are queued. One job takes the whole queue, writes it in order, and syncs once for
 * all writes that need it (group commit). Writes that arrive meanwhile wait for the next job:
 *
 *     write a ─┐                                     ┌─ a's callback
 *     write b ─┼─ pending ──> in flight (a thread) ──┼─ b's callback
 *     write c ─┘                                     └─ c's callback      (on the loop, in order)
 *
 * A blocking call (close, truncate, ...) first cancels the job or waits for it, and then performs
 * the remaining writes itself. Their callbacks still run later, on the event loop. */
#include "env/uv_disk.h"

#include "base/assert.h"
#include "base/list.h"
#include "base/mem.h"
#include "env/disk_stall_meter.h"
#include "env/file_ops.h"
#include "env/open_files.h"
#include "env/thread_pool.h"
#include "platform/path.h"
#include "platform/thread.h"

#define NS_PER_BYTE_MAX 50 /* A healthy disk writes at least 20 MB/s. */
#define PREALLOC_SIZE   (UINT64_C(1) << 20)

struct uv_disk {
    struct myco_disk disk; /* must be the first member */
    struct myco_dir dir;
    struct myco_thread_pool pool;
    struct myco_open_files files;
    char *root_dir;
    char *expected_root_path; /* The absolute path that must still refer to the root, or NULL. */
    const bool *is_offline;   /* Atomic. NULL outside tests. */
    struct myco_stall_meter *stall_meter;
    bool is_closing;
    void (*on_closed)(void *data);
    void *on_closed_data;
    /* Latency is measured on the workers, so that a busy loop does not look like a slow disk. */
    myco_mutex meter_lock; /* guards the fields below, and files' active_link and since_ns */
    struct myco_disk_latency latency;
    struct myco_list active_files; /* struct uv_file whose job is queued or running */
    uint64_t last_job_finished_ns; /* when a job last finished */
};

static struct uv_disk *as_uv_disk(struct myco_disk *disk)
{
    return (struct uv_disk *)disk;
}

static void on_pool_closed(void *pool_data)
{
    struct uv_disk *disk = pool_data;
    void (*on_closed)(void *data) = disk->on_closed;
    void *data = disk->on_closed_data;
    myco__dir_close(&disk->dir);
    myco_mutex_destroy(&disk->meter_lock);
    myco_stall_meter_release(disk->stall_meter);
    myco_free(disk->root_dir);
    myco_free(disk->expected_root_path);
    myco_free(disk);
    if (on_closed != NULL) on_closed(data);
}

static void disk_close_if_idle(struct uv_disk *disk)
{
    if (disk->is_closing && disk->pool.in_flight == 0)
        myco_thread_pool_close(&disk->pool, on_pool_closed, disk);
}

/* ── Open files, and the measurement of their latency ── */

struct write_request {
    struct myco_list link;
    uint64_t offset;
    struct myco_slice bytes;
    bool needs_sync;
    int status;
    myco_disk_cb cb;
    void *data;
};

struct uv_file {
    struct myco_file file; /* must be the first member */
    int fd;
    struct myco_pool_job job;
    struct myco_list queued_writes;    /* writes that have not started yet */
    struct myco_list writes_in_flight; /* writes handed to a worker, and not collected yet */
    struct myco_list done_writes;      /* finished writes whose callbacks have not run */
    bool has_write_job;                /* from submitting the job until its `done` callback ends */
    bool closed;
    int sync_error;    /* Of a failed sync. The worker owns this while writes are in flight. */
    bool preallocates; /* opened with MYCO_DISK_RESERVE */
    uint64_t preallocated_end; /* end of the preallocated space; the worker owns it during writes */
    myco_mutex lock;
    myco_cond job_done_cond;
    bool job_done; /* guarded by `lock` */
    struct myco_list active_link;
    uint64_t job_since_ns; /* when the job was queued or, if `is_job_running`, when it started */
    bool is_job_running;
    uint64_t extra_time_ns; /* extra time that the job may take because of its size */
    uint64_t unsynced_size; /* bytes written since the last job that synced */
};

static struct uv_file *as_uv_file(struct myco_file *file)
{
    return (struct uv_file *)file;
}

static int timed_sync(struct uv_file *file)
{
    struct uv_disk *disk = as_uv_disk(file->file.disk);
    uint64_t start_ns = uv_hrtime();
    myco_stall_meter_begin(disk->stall_meter, 0);
    int status = disk->dir.change_flags ? 0 : myco__file_sync(file->fd);
    myco_stall_meter_end(disk->stall_meter, 0);
    uint64_t elapsed_ns = uv_hrtime() - start_ns;
    if (status < 0) file->sync_error = status;
    myco_mutex_lock(&disk->meter_lock);
    myco_disk_latency_add(&disk->latency, elapsed_ns);
    myco_mutex_unlock(&disk->meter_lock);
    return status;
}

/* Returns how long the job may take, given the bytes that it writes or syncs, on a slow disk. */
static uint64_t job_expected_duration_ns(struct uv_file *file)
{
    bool needs_sync = false;
    uint64_t write_size = 0;
    MYCO_LIST_EACH_OF (const struct write_request, write, &file->writes_in_flight, link) {
        write_size += write->bytes.size;
        needs_sync |= write->needs_sync;
    }
    uint64_t unsynced_size = file->unsynced_size + write_size;
    file->unsynced_size = needs_sync ? 0 : unsynced_size;
    return (needs_sync ? unsynced_size : write_size) * NS_PER_BYTE_MAX;
}

static void set_job_running(struct uv_file *file, bool running)
{
    struct uv_disk *disk = as_uv_disk(file->file.disk);
    myco_mutex_lock(&disk->meter_lock);
    if (!running) {
        myco_list_append(&disk->active_files, &file->active_link);
        file->extra_time_ns = job_expected_duration_ns(file);
    }
    file->is_job_running = running;
    file->job_since_ns = uv_hrtime();
    myco_mutex_unlock(&disk->meter_lock);
}

/* Records that a job has finished. `file` is NULL for a job on the directory. */
static void record_job_finished(struct uv_disk *disk, struct uv_file *file)
{
    myco_mutex_lock(&disk->meter_lock);
    if (file != NULL) myco_list_remove(&file->active_link);
    disk->last_job_finished_ns = uv_hrtime();
    myco_mutex_unlock(&disk->meter_lock);
}

/* A queued write adds to the latency only while the jobs ahead of it make no progress. */
static void disk_latency(struct myco_disk *base, struct myco_disk_latency *latency)
{
    struct uv_disk *disk = as_uv_disk(base);
    myco_mutex_lock(&disk->meter_lock);
    uint64_t now_ns = uv_hrtime(), oldest_ns = now_ns;
    MYCO_LIST_EACH_OF (const struct uv_file, file, &disk->active_files, active_link) {
        bool advanced = !file->is_job_running && disk->last_job_finished_ns > file->job_since_ns;
        uint64_t since_ns =
            (advanced ? disk->last_job_finished_ns : file->job_since_ns) + file->extra_time_ns;
        if (since_ns < oldest_ns) oldest_ns = since_ns;
    }
    *latency = disk->latency;
    myco_mutex_unlock(&disk->meter_lock);
    latency->waiting_ms = (now_ns - oldest_ns) / 1000000;
}

/* Preallocates more space once half of the preallocated space is used, unless the disk is full. */
static void extend_preallocation(struct uv_file *file, uint64_t end)
{
    if (!file->preallocates || end + PREALLOC_SIZE / 2 <= file->preallocated_end) return;
    if (myco_os_file_preallocate(file->fd, end, PREALLOC_SIZE) == 0)
        file->preallocated_end = end + PREALLOC_SIZE;
}

/* Writes and syncs a batch, on a worker thread, or on the loop while no worker uses the file. */
static void perform_writes(struct uv_file *file, struct myco_list *writes)
{
    bool needs_sync = false;
    if (myco_list_empty(writes)) return;
    myco_stall_meter_begin(as_uv_disk(file->file.disk)->stall_meter, file->extra_time_ns);
    MYCO_LIST_EACH_OF (struct write_request, write, writes, link) {
        write->status = file->sync_error ? file->sync_error
                                         : myco__file_write(file->fd, write->offset, write->bytes);
        needs_sync = needs_sync || (write->needs_sync && write->status == 0);
        if (write->status == 0) extend_preallocation(file, write->offset + write->bytes.size);
    }
    int status = needs_sync ? timed_sync(file) : 0;
    myco_stall_meter_end(as_uv_disk(file->file.disk)->stall_meter, file->extra_time_ns);
    if (status == 0) return;
    MYCO_LIST_EACH_OF (struct write_request, write, writes, link)
        if (write->needs_sync && write->status == 0) write->status = status;
}

/* Runs the callbacks of completed writes. A callback may write to, flush or close the file. */
static void run_write_callbacks(struct uv_file *file)
{
    MYCO_LIST_POP_EACH (struct write_request, write, &file->done_writes, link) {
        write->cb(write->status, write->data);
        myco_free(write);
    }
}

static void file_free(struct uv_file *file)
{
    myco_mutex_destroy(&file->lock);
    myco_cond_destroy(&file->job_done_cond);
    myco_free(file);
}

static void on_file_work(struct myco_pool_job *job)
{
    struct uv_file *file = MYCO_CONTAINER(job, struct uv_file, job);
    set_job_running(file, true);
    perform_writes(file, &file->writes_in_flight);
    record_job_finished(as_uv_disk(file->file.disk), file);
    myco_mutex_lock(&file->lock);
    file->job_done = true;
    myco_cond_signal(&file->job_done_cond);
    myco_mutex_unlock(&file->lock);
}

static void start_write_job(struct uv_file *file);

/* Finishes a write job. It also runs for a job that flush_writes() cancelled and did itself. */
static void on_file_done(struct myco_pool_job *job)
{
    struct uv_file *file = MYCO_CONTAINER(job, struct uv_file, job);
    struct uv_disk *disk = as_uv_disk(file->file.disk);
    myco_list_move_all(&file->done_writes, &file->writes_in_flight);
    run_write_callbacks(file);
    file->has_write_job = false;
    if (file->closed) {
        file_free(file);
    } else if (!myco_list_empty(&file->queued_writes)) {
        start_write_job(file);
    }
    disk_close_if_idle(disk);
}

static void start_write_job(struct uv_file *file)
{
    struct uv_disk *disk = as_uv_disk(file->file.disk);
    myco_list_move_all(&file->writes_in_flight, &file->queued_writes);
    file->has_write_job = true;
    file->job_done = false;
    set_job_running(file, false);
    myco_thread_pool_submit(&disk->pool, &file->job);
}

/* Blocks until all queued writes are done. Their callbacks do not run here, but later, when the
 * file's thread-pool job completes. */
static void flush_writes(struct uv_file *file)
{
    if (!myco_list_empty(&file->writes_in_flight)) {
        if (myco_thread_pool_cancel(&as_uv_disk(file->file.disk)->pool, &file->job)) {
            perform_writes(file, &file->writes_in_flight);
            record_job_finished(as_uv_disk(file->file.disk), file);
        } else {
            myco_mutex_lock(&file->lock);
            while (!file->job_done) myco_cond_wait(&file->job_done_cond, &file->lock);
            myco_mutex_unlock(&file->lock);
        }
        myco_list_move_all(&file->done_writes, &file->writes_in_flight);
    }
    perform_writes(file, &file->queued_writes);
    myco_list_move_all(&file->done_writes, &file->queued_writes);
}

static void file_write(struct myco_file *base, uint64_t offset, struct myco_slice bytes, bool sync,
    myco_disk_cb cb, void *data)
{
    struct uv_file *file = as_uv_file(base);
    MYCO_ASSERT(!file->closed);
    struct write_request *write = myco_alloc(sizeof *write);
    *write = (struct write_request){
        .offset = offset, .bytes = bytes, .needs_sync = sync, .cb = cb, .data = data};
    myco_list_append(&file->queued_writes, &write->link);
    if (!file->has_write_job) start_write_job(file);
}

static int file_open(struct myco_disk *base, const char *path, int flags, struct myco_file **opened,
    struct myco_err *err)
{
    struct uv_disk *disk = as_uv_disk(base);
    myco_stall_meter_begin(disk->stall_meter, 0);
    int fd, result = myco__dir_open_file(&disk->dir, path, flags, &fd);
    myco_stall_meter_end(disk->stall_meter, 0);
    if (result < 0) {
        return myco_err(
            err, result, "cannot open %s/%s: %s", disk->root_dir, path, myco_strerror(result));
    }
    struct uv_file *file = myco_alloc(sizeof *file);
    file->file.disk = base;
    file->fd = fd;
    file->preallocates = (flags & MYCO_DISK_RESERVE) != 0;
    file->job = (struct myco_pool_job){.work = on_file_work, .done = on_file_done};
    myco_list_init(&file->queued_writes);
    myco_list_init(&file->writes_in_flight);
    myco_list_init(&file->done_writes);
    myco_mutex_init(&file->lock);
    myco_cond_init(&file->job_done_cond);
    myco_open_files_add(&disk->files, fd, path);
    *opened = &file->file;
    return 0;
}

static void file_close(struct myco_file *base)
{
    struct uv_file *file = as_uv_file(base);
    MYCO_ASSERT(!file->closed);
    flush_writes(file);
    myco_open_files_remove(&as_uv_disk(base->disk)->files, file->fd);
    myco_os_file_close(file->fd);
    file->closed = true;
    if (!file->has_write_job) file_free(file);
}

static int file_size(struct myco_file *base, uint64_t *size)
{
    flush_writes(as_uv_file(base));
    return myco__file_size(as_uv_file(base)->fd, size);
}

static int file_read(
    struct myco_file *base, uint64_t offset, void *bytes, size_t size, size_t *bytes_read)
{
    flush_writes(as_uv_file(base));
    return myco__file_read(as_uv_file(base)->fd, offset, bytes, size, bytes_read);
}

static int file_truncate(struct myco_file *base, uint64_t size)
{
    struct uv_file *file = as_uv_file(base);
    flush_writes(file);
    if (file->sync_error) return file->sync_error;
    int result = myco_os_file_truncate(file->fd, size);
    if (result < 0) return myco_err_from_errno(-result);
    file->preallocated_end = 0;
    extend_preallocation(file, size);
    return timed_sync(file);
}

static int file_write_sync(struct myco_file *base, uint64_t offset, struct myco_slice bytes)
{
    struct uv_file *file = as_uv_file(base);
    flush_writes(file);
    if (file->sync_error) return file->sync_error;
    int result = myco__file_write(file->fd, offset, bytes);
    return result == 0 ? timed_sync(file) : result;
}

/* ── Calls on the directory ── */

struct myco_stall_meter *myco_uv_disk_stall_meter(struct myco_disk *disk)
{
    return as_uv_disk(disk)->stall_meter;
}

static int disk_remove(struct myco_disk *base, const char *path)
{
    myco_open_files_expect_removal(&as_uv_disk(base)->files, path);
    myco_stall_meter_begin(as_uv_disk(base)->stall_meter, 0);
    int result = myco__dir_remove(&as_uv_disk(base)->dir, path);
    myco_stall_meter_end(as_uv_disk(base)->stall_meter, 0);
    return result;
}

static int disk_list_blocking(
    struct myco_disk *base, const char *prefix, myco_disk_list_cb cb, void *data)
{
    struct myco_dir_listing listing = {0};
    int result = myco__dir_list(&as_uv_disk(base)->dir, prefix, &listing);
    cb(result, listing.entries, result == 0 ? listing.count : 0, data);
    myco__dir_list_free(&listing);
    return result;
}

static int disk_put_blocking(
    struct myco_disk *base, const char *path, struct myco_slice bytes, int flags)
{
    myco_open_files_expect_removal(&as_uv_disk(base)->files, path);
    myco_stall_meter_begin(as_uv_disk(base)->stall_meter, bytes.size * NS_PER_BYTE_MAX);
    int result = myco__dir_put_file(&as_uv_disk(base)->dir, path, bytes, flags);
    myco_stall_meter_end(as_uv_disk(base)->stall_meter, bytes.size * NS_PER_BYTE_MAX);
    return result;
}

static int disk_sync_names(struct myco_disk *base)
{
    return myco__dir_sync_names(&as_uv_disk(base)->dir);
}

static uint64_t disk_free_space(struct myco_disk *base)
{
    return myco_os_tree_free_space(as_uv_disk(base)->dir.tree);
}

struct dir_job {
    struct myco_pool_job work;
    struct uv_disk *disk;
    void (*run)(struct dir_job *job);      /* runs on a worker thread */
    void (*complete)(struct dir_job *job); /* runs on the event loop */
    char *path;                            /* the path, or the prefix of a listing */
    char *new_path;                        /* the target of a rename */
    struct myco_buf bytes;
    uint64_t offset, size_max;
    int flags, status;
    struct myco_dir_listing list;
    struct myco_lost_files_check *check;
    myco_disk_cb cb; /* Only one of the three callbacks is set. */
    myco_disk_read_cb read_cb;
    myco_disk_list_cb list_cb;
    void *data;
};

static bool is_root_replaced(const struct uv_disk *disk)
{
    struct myco_os_file_info at_path, opened;
    if (!disk->expected_root_path) return false;
    return myco_os_path_info(disk->expected_root_path, &at_path) < 0 ||
           myco_os_tree_info(disk->dir.tree, "", &opened) < 0 ||
           !myco_os_is_same_file(at_path.id, opened.id);
}

static bool is_unavailable(const struct uv_disk *disk)
{
    if (disk->is_offline && __atomic_load_n(disk->is_offline, __ATOMIC_ACQUIRE)) return true;
    return is_root_replaced(disk);
}

static void on_dir_job_work(struct myco_pool_job *work)
{
    struct dir_job *job = MYCO_CONTAINER(work, struct dir_job, work);
    uint64_t allowed_ns = job->bytes.size * NS_PER_BYTE_MAX;
    myco_stall_meter_begin(job->disk->stall_meter, allowed_ns);
    if (job->status == 0 && is_unavailable(job->disk)) job->status = MYCO_EUNAVAILABLE;
    if (job->status == 0) job->run(job);
    myco_stall_meter_end(job->disk->stall_meter, allowed_ns);
    record_job_finished(job->disk, NULL);
}

static void on_dir_job_done(struct myco_pool_job *work)
{
    struct dir_job *job = MYCO_CONTAINER(work, struct dir_job, work);
    struct uv_disk *disk = job->disk;
    job->complete(job);
    myco__dir_list_free(&job->list);
    myco_buf_free(&job->bytes);
    myco_free(job->path);
    myco_free(job->new_path);
    myco_free(job);
    disk_close_if_idle(disk);
}

static struct dir_job *job_new(struct myco_disk *base, const char *path, void *data)
{
    MYCO_ASSERT(!as_uv_disk(base)->is_closing);
    struct dir_job *job = myco_alloc(sizeof *job);
    job->disk = as_uv_disk(base);
    job->path = myco_strdup(path);
    job->data = data;
    job->work = (struct myco_pool_job){.work = on_dir_job_work, .done = on_dir_job_done};
    return job;
}

static void job_start(
    struct dir_job *job, void (*run)(struct dir_job *job), void (*complete)(struct dir_job *job))
{
    job->run = run;
    job->complete = complete;
    myco_thread_pool_submit(&job->disk->pool, &job->work);
}

static void invoke_status_callback(struct dir_job *job)
{
    job->cb(job->status, job->data);
}

static void run_put(struct dir_job *job)
{
    job->status =
        myco__dir_put_file(&job->disk->dir, job->path, myco_buf_as_slice(&job->bytes), job->flags);
    myco_buf_free(&job->bytes); /* Not on the event loop: a large free can take milliseconds. */
}

static void disk_put_buf(struct myco_disk *base, const char *path, struct myco_buf *bytes,
    int flags, myco_disk_cb cb, void *data)
{
    struct dir_job *job = job_new(base, path, data);
    myco_buf_move(&job->bytes, bytes);
    myco_open_files_expect_removal(&as_uv_disk(base)->files, path);
    if (job->bytes.failed) job->status = MYCO_ENOMEM;
    job->flags = flags;
    job->cb = cb;
    job_start(job, run_put, invoke_status_callback);
}

static void disk_put(struct myco_disk *base, const char *path, struct myco_slice bytes, int flags,
    myco_disk_cb cb, void *data)
{
    struct myco_buf bytes_copy = {0};
    myco_buf_bytes(&bytes_copy, bytes.data, bytes.size);
    disk_put_buf(base, path, &bytes_copy, flags, cb, data);
}

static void run_read_file_job(struct dir_job *job)
{
    job->status =
        myco__dir_read_file(&job->disk->dir, job->path, job->offset, job->size_max, &job->bytes);
}

static void complete_get(struct dir_job *job)
{
    if (job->status < 0) job->bytes.size = 0;
    job->read_cb(job->status, &job->bytes, job->data);
}

static void disk_get(struct myco_disk *base, const char *path, uint64_t offset, uint64_t size_max,
    myco_disk_read_cb cb, void *data)
{
    struct dir_job *job = job_new(base, path, data);
    job->offset = offset;
    job->size_max = size_max;
    job->read_cb = cb;
    job_start(job, run_read_file_job, complete_get);
}

static void run_list_dir(struct dir_job *job)
{
    job->status = myco__dir_list(&job->disk->dir, job->path, &job->list);
}

static void complete_list_dir(struct dir_job *job)
{
    job->list_cb(job->status, job->list.entries, job->status == 0 ? job->list.count : 0, job->data);
}

static void disk_list(struct myco_disk *base, const char *prefix, myco_disk_list_cb cb, void *data)
{
    struct dir_job *job = job_new(base, prefix, data);
    job->list_cb = cb;
    job_start(job, run_list_dir, complete_list_dir);
}

static void run_del(struct dir_job *job)
{
    job->status = myco__dir_remove(&job->disk->dir, job->path);
}

static void disk_delete_file(struct myco_disk *base, const char *path, myco_disk_cb cb, void *data)
{
    struct dir_job *job = job_new(base, path, data);
    job->cb = cb;
    myco_open_files_expect_removal(&as_uv_disk(base)->files, path);
    job_start(job, run_del, invoke_status_callback);
}

static void run_rename(struct dir_job *job)
{
    job->status = myco__dir_rename(&job->disk->dir, job->path, job->new_path);
}

static void disk_rename(
    struct myco_disk *base, const char *from, const char *to, myco_disk_cb cb, void *data)
{
    struct dir_job *job = job_new(base, from, data);
    job->new_path = myco_strdup(to);
    job->cb = cb;
    myco_open_files_expect_removal(&as_uv_disk(base)->files, to);
    job_start(job, run_rename, invoke_status_callback);
}

static void run_list_lost_files(struct dir_job *job)
{
    myco_files_check_for_lost(job->check, job->disk->dir.tree);
}

static void finish_listing_lost_files(struct dir_job *job)
{
    myco_lost_files_check_end(job->check, job->status, job->list_cb, job->data);
}

static void disk_list_lost_files(struct myco_disk *base, myco_disk_list_cb cb, void *data)
{
    struct dir_job *job = job_new(base, "", data);
    job->check = myco_lost_files_check_begin(&as_uv_disk(base)->files);
    job->list_cb = cb;
    job_start(job, run_list_lost_files, finish_listing_lost_files);
}

static const struct myco_disk_ops disk_ops = {
    .open = file_open,
    .close = file_close,
    .size = file_size,
    .read = file_read,
    .truncate = file_truncate,
    .write_sync = file_write_sync,
    .remove = disk_remove,
    .list_blocking = disk_list_blocking,
    .put_blocking = disk_put_blocking,
    .write = file_write,
    .put = disk_put,
    .put_buf = disk_put_buf,
    .get = disk_get,
    .list = disk_list,
    .del = disk_delete_file,
    .free_space = disk_free_space,
    .rename = disk_rename,
    .latency = disk_latency,
    .list_lost = disk_list_lost_files,
    .sync_names = disk_sync_names,
};

int myco_uv_disk_open(
    struct uv_loop_s *loop, const char *root, struct myco_disk **opened, struct myco_err *err)
{
    struct uv_disk *disk = myco_alloc(sizeof *disk);
    int result = myco__dir_open(&disk->dir, root, err);
    if (!result && (result = myco_thread_pool_open(&disk->pool, loop, err)))
        myco__dir_close(&disk->dir);
    if (result < 0) {
        myco_free(disk);
        return result;
    }
    disk->disk.ops = &disk_ops;
    disk->stall_meter = myco_stall_meter_new();
    disk->disk.root = disk->root_dir = myco_strdup(root);
    myco_mutex_init(&disk->meter_lock);
    myco_list_init(&disk->active_files);
    myco_list_init(&disk->files.list);
    *opened = &disk->disk;
    return 0;
}

void myco_uv_disk_fail_if_root_replaced(struct myco_disk *base)
{
    struct uv_disk *disk = as_uv_disk(base);
    char path[MYCO_OS_PATH_MAX];
    disk->expected_root_path =
        myco_strdup(myco_os_absolute_path(disk->root_dir, path) == 0 ? path : disk->root_dir);
}

void myco_uv_disk_use_for_test(struct myco_disk *base, const bool *is_offline)
{
    struct uv_disk *disk = as_uv_disk(base);
    disk->dir.change_flags = MYCO_OS_TEMPORARY;
    disk->is_offline = is_offline;
}

int myco_uv_disk_lock(struct myco_disk *base, struct myco_err *err)
{
    struct uv_disk *disk = as_uv_disk(base);
    int holder_pid = 0, result = myco__dir_lock(&disk->dir, &holder_pid);
    if (result == MYCO_EBUSY) {
        if (holder_pid)
            return myco_err(
                err, result, "directory %s is in use by process %d", disk->root_dir, holder_pid);
        return myco_err(err, result, "directory %s is in use by another process", disk->root_dir);
    }
    if (result == 0) return 0;
    return myco_err(
        err, result, "cannot lock directory %s: %s", disk->root_dir, myco_strerror(result));
}

void myco_uv_disk_close(struct myco_disk *base, void (*on_closed)(void *data), void *data)
{
    struct uv_disk *disk = as_uv_disk(base);
    MYCO_ASSERT(!disk->is_closing);
    MYCO_ASSERT(myco_list_empty(&disk->files.list));
    disk->is_closing = true;
    disk->on_closed = on_closed;
    disk->on_closed_data = data;
    disk_close_if_idle(disk);
}
