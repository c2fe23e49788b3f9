/* What uv_disk.c and uv_file.c share. env/disk.h describes the operations. */
#pragma once

#include "base/list.h"
#include "env/disk_stall_meter.h"
#include "env/file_ops.h"
#include "env/open_files.h"
#include "env/thread_pool.h"
#include "platform/thread.h"

#define MYCO_DISK_NS_PER_BYTE_MAX 50 /* A healthy disk writes at least 20 MB/s. */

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

struct uv_file;

static inline struct uv_disk *as_uv_disk(struct myco_disk *disk)
{
    return (struct uv_disk *)disk;
}

int myco__uv_file_open(struct myco_disk *base, const char *path, int flags,
    struct myco_file **opened, struct myco_err *err);
void myco__uv_file_close(struct myco_file *base);
int myco__uv_file_size(struct myco_file *base, uint64_t *size);
int myco__uv_file_read(
    struct myco_file *base, uint64_t offset, void *bytes, size_t size, size_t *bytes_read);
int myco__uv_file_truncate(struct myco_file *base, uint64_t size);
int myco__uv_file_write_sync(struct myco_file *base, uint64_t offset, struct myco_slice bytes);
void myco__uv_file_write(struct myco_file *base, uint64_t offset, struct myco_slice bytes,
    bool sync, myco_disk_cb cb, void *data);
void myco__uv_disk_latency(struct myco_disk *base, struct myco_disk_latency *latency);
/* Records that a job has finished. `file` is NULL for a job on the directory. */
void myco__uv_job_finished(struct uv_disk *disk, struct uv_file *file);
void myco__uv_disk_close_if_idle(struct uv_disk *disk);
