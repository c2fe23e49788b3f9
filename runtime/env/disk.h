/* The interface to the files under one root directory. Blocking calls are for startup and recovery.
 * Asynchronous calls work off the event loop, and run their callback on the loop after the call has
 * returned. Paths are relative, use '/', and contain no '..'. A crash loses unsynced data. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/buf.h"
#include "platform/optional_result.h"

struct myco_disk; /* a root directory */
struct myco_file; /* a file that is open for reading and writing */

typedef void (*myco_disk_cb)(int status, void *data);
/* `bytes` is valid only during the callback, which may move the contents out of it. */
typedef void (*myco_disk_read_cb)(int status, struct myco_buf *bytes, void *data);
/* One file of a listing. `path` is relative to the root, and valid only during the callback. */
struct myco_disk_entry {
    const char *path;
    uint64_t size;
    uint64_t modified_ms; /* by the file system's wall clock */
};
typedef void (*myco_disk_list_cb)(
    int status, const struct myco_disk_entry *entries, size_t count, void *data);

enum {
    MYCO_DISK_CREATE = 1,    /* open: Creates a missing file and its directories, durably. */
    MYCO_DISK_EXCLUSIVE = 2, /* put: Fails with EEXISTS if the path exists. */
    MYCO_DISK_PRIVATE = 4,   /* put: Only the owner may read the file, not its group. */
    /* open: Preallocates 1 MiB past the end, if supported, so that a little more can be written
     * when the disk is full. */
    MYCO_DISK_RESERVE = 8,
};

#define MYCO_DISK_SYNC_SAMPLES 5

/* The latency of writes to open files. Whole-file calls are excluded, as they vary with size. */
struct myco_disk_latency {
    uint64_t sync_count;                      /* completed since the disk was opened */
    uint64_t sync_us[MYCO_DISK_SYNC_SAMPLES]; /* Sync n is at n % MYCO_DISK_SYNC_SAMPLES. */
    uint64_t waiting_ms;                      /* age of the oldest unfinished write, or 0 */
};

static inline void myco_disk_latency_add(struct myco_disk_latency *latency, uint64_t sync_ns)
{
    latency->sync_us[latency->sync_count++ % MYCO_DISK_SYNC_SAMPLES] = sync_ns / 1000;
}

struct myco_disk_ops {
    /* Blocking calls */
    int (*open)(struct myco_disk *disk, const char *path, int flags, struct myco_file **file,
        struct myco_err *err);
    /* Waits for the file's in-flight writes and closes it. Their callbacks still run. */
    void (*close)(struct myco_file *file);
    int (*size)(struct myco_file *file, uint64_t *size);
    int (*read)(struct myco_file *file, uint64_t offset, void *bytes, size_t size,
        size_t *bytes_read); /* Reads fewer bytes at the end of the file. */
    int (*truncate)(struct myco_file *file, uint64_t size); /* Also syncs the file. */
    int (*write_sync)(struct myco_file *file, uint64_t offset,
        struct myco_slice bytes); /* For small writes. Durable on return. */
    /* Deletes a file and syncs its directory. Returns 0 if the file does not exist. */
    int (*remove)(struct myco_disk *disk, const char *path);
    /* Like list(), but calls `cb` before it returns. */
    int (*list_blocking)(
        struct myco_disk *disk, const char *prefix, myco_disk_list_cb cb, void *data);
    int (*put_blocking)(
        struct myco_disk *disk, const char *path, struct myco_slice bytes, int flags);
    /* The remaining calls are asynchronous, except free_space() and latency().
     * write() writes at `offset`, and syncs if `sync` is set. `bytes` must stay valid until the
     * callback. A file's writes complete in order. */
    void (*write)(struct myco_file *file, uint64_t offset, struct myco_slice bytes, bool sync,
        myco_disk_cb cb, void *data);
    /* Writes a whole file atomically and durably: writes and syncs a temporary file, renames or
     * links it, and syncs the directory. Copies `bytes`. */
    void (*put)(struct myco_disk *disk, const char *path, struct myco_slice bytes, int flags,
        myco_disk_cb cb, void *data);
    void (*get)(struct myco_disk *disk, const char *path, uint64_t offset, uint64_t size_max,
        myco_disk_read_cb cb, void *data); /* Fails with ENOTFOUND if the file is missing. */
    /* Lists the files whose path starts with `prefix`, recursively and in sorted order. */
    void (*list)(struct myco_disk *disk, const char *prefix, myco_disk_list_cb cb, void *data);
    /* Deletes a file. Succeeds if the file does not exist. */
    void (*del)(struct myco_disk *disk, const char *path, myco_disk_cb cb, void *data);
    /* Like put(), but takes ownership of `bytes`. Optional: call it via myco_disk_put_buf(). */
    void (*put_buf)(struct myco_disk *disk, const char *path, struct myco_buf *bytes, int flags,
        myco_disk_cb cb, void *data);
    /* Returns the free space in bytes, or UINT64_MAX if unknown. Does not block. May be NULL. */
    uint64_t (*free_space)(struct myco_disk *disk);
    /* Atomically and durably replaces `to` with `from`, a closed and synced file in the same
     * directory. May be NULL. */
    void (*rename)(
        struct myco_disk *disk, const char *from, const char *to, myco_disk_cb cb, void *data);
    /* Reports the current write latency, without waiting for the disk. May be NULL. */
    void (*latency)(struct myco_disk *disk, struct myco_disk_latency *latency);
    /* Lists the open files that another program has deleted, moved or replaced. Asynchronous. The
     * entries have only a path. May be NULL. */
    void (*list_lost)(struct myco_disk *disk, myco_disk_list_cb cb, void *data);
    /* Syncs the root and its direct subdirectories, and blocks. A process that died between a
     * change of a name and its sync has left a name that a power failure would undo. May be NULL. */
    int (*sync_names)(struct myco_disk *disk);
};

struct myco_disk {
    const struct myco_disk_ops *ops;
    const char *root; /* The root's path, for messages. May be NULL. */
};
struct myco_file {
    struct myco_disk *disk;
};

/* Returns whether a call failed only because a resource is lacking for now: space or quota (ENOSPC),
 * descriptors (EMFILE), memory (ENOMEM), or a file that another program holds (EBUSY). The caller
 * retries such a call later. Any other error means that the disk cannot be trusted.
 *
 * A failed call may still have taken effect, wholly or partly, without being durable. A failed sync
 * also discards all unsynced writes of the file, although they stay readable. That file then rejects
 * all writes with the same error, so the caller must open it again and repeat those writes. */
bool myco_disk_error_is_temporary(int status);
/* Describes an error as "cannot `operation`: cause (ROOT/`path`): remedy", and returns `status`. */
MYCO_OPTIONAL_RESULT int myco_disk_err(struct myco_err *err, int status,
    const struct myco_disk *disk, const char *path, const char *operation);
/* Reads up to `size` bytes from the start of a file, and blocks. For a missing file, returns
 * ENOTFOUND and leaves `err` unchanged. */
int myco_disk_read_start(struct myco_disk *disk, const char *path, void *bytes, size_t size,
    size_t *bytes_read, struct myco_err *err);

/* Like put(), but takes ownership of `bytes`, which avoids a copy if the disk supports that. */
static inline void myco_disk_put_buf(struct myco_disk *disk, const char *path,
    struct myco_buf *bytes, int flags, myco_disk_cb cb, void *data)
{
    if (disk->ops->put_buf != NULL) {
        disk->ops->put_buf(disk, path, bytes, flags, cb, data);
        return;
    }
    disk->ops->put(disk, path, myco_buf_as_slice(bytes), flags, cb, data);
    myco_buf_free(bytes);
}

static inline uint64_t myco_disk_free_space(struct myco_disk *disk)
{
    return disk->ops->free_space != NULL ? disk->ops->free_space(disk) : UINT64_MAX;
}
